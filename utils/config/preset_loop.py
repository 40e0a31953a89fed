"""Apply a table of presets (presets.py) to the flags of a command, and keep the origin of each value."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, NamedTuple

from decentralized.utils.config.network_defaults import is_fine_tuning, is_hub_fine_tuning
from decentralized.utils.registry import get_reader_name


class Condition(NamedTuple):
    """Say when a preset applies, in words and as a test."""

    text: str
    holds: Callable[[Situation], object]

    def __and__(self, other: Condition) -> Condition:
        return Condition(f"{self.text}, {other.text}", lambda now: self.holds(now) and other.holds(now))


class Switch(NamedTuple):
    """Say which values of a flag switch a preset off. The test gets the flag's name."""

    text: str
    is_hit: Callable[[Situation, str], object]


class Computed(NamedTuple):
    """Describe a value that is not a constant. If its function returns None, the preset leaves the setting alone."""

    text: str
    compute: Callable[[Situation], object]


@dataclass(frozen=True, eq=False)
class Preset:
    """Hold defaults that belong together."""

    name: str
    when: Condition
    values: Mapping[str, Any]  # None leaves a setting to the data
    unless: Mapping[str, Switch] = field(default_factory=dict)
    is_final: bool = False  # later presets take its values for flags, and cannot replace them
    is_for_all: bool = False  # it also suits a command with defaults of its own, as a final one does
    is_silent: bool = False  # it only reads the user's input, so no line names it


@dataclass
class Situation:
    """Hold what the presets know, and what they have decided so far."""

    command: Any  # the class of the configuration
    given: Mapping[str, Any]
    final: dict[str, Any] = field(default_factory=dict)
    values: dict[str, Any] = field(default_factory=dict)
    origins: dict[str, Preset] = field(default_factory=dict)
    applied: list[Preset] = field(default_factory=list)
    switched_off: list[tuple[Preset, list[str]]] = field(default_factory=list)  # with the flags that have done that

    @property
    def flags(self) -> dict[str, Any]:
        """Return the given flags, and those that final presets stand for."""
        return {**self.final, **self.given}

    @property
    def settings(self) -> dict[str, Any]:
        """Return the given flags, and the values of all presets so far."""
        return {**self.values, **self.given}

    @property
    def defaults(self) -> dict[str, Any]:
        """Return the values that no given flag replaces."""
        return {name: value for name, value in self.values.items() if name not in self.given}

    @property
    def data(self) -> str:
        """Return the name of the data set or of its reader."""
        return get_reader_name(self.given.get("dataset_name", self.final.get("dataset_name")))

    @property
    def scored_network(self) -> str | None:
        """Return ``--model_A``, the network of stage 1."""
        return self.given.get("model_A")

    @property
    def model(self) -> str:
        """Return ``--model``. For a table, that is the network which is trained."""
        if self.data == "table":
            return str(self.scored_network or self.given.get("model") or self.values.get("model"))
        return str(self.given.get("model"))

    @property
    def network(self) -> str:
        """Return the network that is trained."""
        return self.scored_network or self.model

    @property
    def network_flags(self) -> dict[str, Any]:
        """Return the flags, with that network as the model."""
        return self.flags | {"model": self.network}

    @cached_property
    def is_fine_tuning(self) -> bool:
        """Return whether all layers of a published network are trained from its weights."""
        return is_fine_tuning(self.network_flags) or is_hub_fine_tuning(self.network_flags)


def apply_presets(
    presets: Sequence[Preset], command: type, given: Mapping[str, Any], forced: Sequence[Preset] = ()
) -> Situation:
    """Return what the presets make of the given flags. No flag switches the ``forced`` ones off."""
    now = Situation(command, given)
    for preset in presets:
        if not preset.when.holds(now):
            continue
        switches = [flag for flag, switch in preset.unless.items() if switch.is_hit(now, flag)]
        if switches and preset not in forced:
            now.switched_off.append((preset, switches))
            continue
        now.applied.append(preset)
        for name, value in compute_values(preset, now).items():
            if name not in now.final:
                now.values[name] = value
                now.origins[name] = preset
            if preset.is_final:
                now.final.setdefault(name, value)
    return now


def compute_values(preset: Preset, now: Situation) -> dict[str, Any]:
    """Return the values of a preset in this situation."""
    values = {}
    for name, value in preset.values.items():
        if not isinstance(value, Computed):
            values[name] = value
        elif (computed := value.compute(now)) is not None:
            values[name] = computed
    return values


def protect_own_defaults(now: Situation, own_names: Collection[str]) -> Situation:
    """Return the situation of a command that has its own defaults for these settings, such as ``valuation``.

    The presets were tuned together. So if one of them would replace such a default, all are left out. Only a
    fine-tuning keeps its other values, because it needs its small rate."""
    optional = [preset for preset in now.applied if not (preset.is_final or preset.is_for_all)]
    if not any(name in own_names for preset in optional for name in preset.values):
        return now
    if not now.is_fine_tuning:
        return apply_presets([preset for preset in now.applied if preset not in optional], now.command, now.given)
    for name in own_names:
        if now.origins.get(name) in optional:
            del now.values[name], now.origins[name]
    return now


# ---- the words of the table ------------------------------------------------------------------------------------------

GIVEN = Switch("", lambda now, flag: flag in now.given)
SET = Switch("", lambda now, flag: now.flags.get(flag))
NOT_NONE = Switch("", lambda now, flag: now.flags.get(flag) is not None)


def other_than(*values: object) -> Switch:
    """Return the switch by any value but these."""
    text = f"other than {' or '.join(map(str, values))}"
    return Switch(text, lambda now, flag: now.flags.get(flag, values[0]) not in values)


def equal_to(value: object) -> Switch:
    """Return the switch by one value."""
    return Switch(str(value), lambda now, flag: now.flags.get(flag) == value)


def without_optimizer(switch: Switch) -> Switch:
    """Return a switch that does nothing if the user has chosen the optimizer."""
    text = f"{switch.text} without --optimizer".strip()
    return Switch(text, lambda now, flag: "optimizer" not in now.given and switch.is_hit(now, flag))


def on_data(*names: str) -> Condition:
    """Return the condition that the data set or its reader is one of these."""
    return Condition(f"--dataset_name {' or '.join(names)}", lambda now: now.data in names)


def with_network(*names: str) -> Condition:
    """Return the condition that one of these networks is trained."""
    return Condition(f"--model {' or '.join(names)}", lambda now: now.network in names)


def with_flag(flag: str, *values: object) -> Condition:
    """Return the condition that a flag has one of these values."""
    return Condition(f"--{flag} {' or '.join(map(str, values))}", lambda now: now.flags.get(flag) in values)
