"""Tell where each setting of a run comes from, in its config.json and in a line or two at its start.

A configuration holds only values. So the running command remembers here which flags its user has given.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from decentralized.utils.args import Config
from decentralized.utils.config.augmentation import resolve_augmentation
from decentralized.utils.config.conditions import without_effect
from decentralized.utils.config.guessed_origins import guess_is_default
from decentralized.utils.config.parser import read_source
from decentralized.utils.config.preset_conditions import ProvisionalName
from decentralized.utils.config.preset_loop import Preset, Situation
from decentralized.utils.config.second_network import list_second_flags
from decentralized.utils.errors import name_flag
from decentralized.utils.process.command import is_in_command, undo_at_end
from decentralized.utils.stored.origin_names import COMPUTED, GIVEN
from decentralized.utils.wording import spell_list


class Request(NamedTuple):
    """Hold what the user has asked of a command, and what the record that it names holds."""

    command: type[Config]
    given: Mapping[str, Any]
    recorded: Mapping[str, Any]
    recorded_origins: Mapping[str, str] | None


_requests: list[Request] = []  # the last one is that of the running command


def remember_flags(command: type[Config], given: Mapping[str, Any]) -> None:
    """Keep the user's flags until the running command ends, or remembers others."""
    if is_in_command():
        _requests.append(Request(command, given, *read_source(command, given)))
        undo_at_end(_requests.pop)


def trace_presets(config: Config) -> Situation | None:
    """Return what the presets have made of the user's flags for this run; None if they had no say."""
    if not _requests:
        return None
    command, given, recorded, recorded_origins = _requests[-1]
    if config.model == given.get("model_B") and config.keep_samples:
        second_flags = list_second_flags(given, recorded, recorded_origins)
        if second_flags is not None:
            return Config.apply_presets(second_flags)
    if recorded:
        return None
    return command.apply_presets(given)


def find_origins(config: Config) -> dict[str, str] | None:
    """Return the origin of each setting that changes results and is no general default; None if that is unknown."""
    if not _requests or (_requests[-1].recorded and _requests[-1].recorded_origins is None):
        return None
    _, given, recorded, recorded_origins = _requests[-1]
    now = trace_presets(config)
    general = Config()
    origins = {}
    for name in general.changing_results():
        value = getattr(config, name)
        flags = ("model", "model_A", "model_B") if name == "model" else (name,)
        if any(flag in given and given[flag] == value for flag in flags):
            origins[name] = GIVEN
        elif now and name in now.defaults and has_preset_value(config, now, name):
            origins[name] = now.origins[name].name
        elif recorded_origins and name in recorded_origins and recorded.get(name) == value:
            origins[name] = recorded_origins[name]
        elif value != getattr(general, name):
            origins[name] = COMPUTED
    return origins


def is_preset(config: Config, name: str) -> bool:
    """Return whether a setting is a default, and not the user's choice."""
    origins = find_origins(config)
    return guess_is_default(vars(config), name) if origins is None else origins.get(name) not in (GIVEN, COMPUTED)


def has_preset_value(config: Config, now: Situation, name: str) -> bool:
    """Return whether a run has the value of a preset, or the one that the preset has left to the data."""
    value = now.values[name]
    return value is None or isinstance(value, ProvisionalName) or getattr(config, name) == value


def describe_presets(config: Config, now: Situation | None) -> list[str]:
    """Return a line with the presets that a run has taken, and one for each that a flag has switched off."""
    if now is None:
        return []
    used = [now.origins[name] for name in now.defaults if has_preset_value(config, now, name)]
    names = [preset.name for preset in now.applied if preset in used and not preset.is_silent]
    lines = [f"presets   {', '.join(names)}"] if names else []
    lines += [describe_switch(config, now, preset, flags) for preset, flags in now.switched_off]
    return list(filter(None, lines))


def describe_switch(config: Config, now: Situation, preset: Preset, flags: list[str]) -> str:
    """Return which flags have switched a preset off, and the values that differ for that; empty if none does."""
    flags = [flag for flag in flags if flag in now.flags]
    forced = force_preset(now, preset)
    changes = []
    for name in forced.defaults | now.defaults:
        value, other = (resolve_default(config, situation, name) for situation in (now, forced))
        if value != other and not any(without_effect(config, {name: None})):
            changes.append(f"{name} {spell_value(name, value)} (not {spell_value(name, other)})")
    if not changes or not flags:
        return ""
    verb = "switch" if len(flags) > 1 else "switches"
    given = spell_list([name_flag(flag) for flag in flags])
    return f"{given} {verb} off the preset '{preset.name}': {', '.join(changes)}"


def resolve_default(config: Config, now: Situation, name: str) -> object:
    """Return the value that a setting has unless it is given."""
    if name == "photo_augment":  # without a preset, it follows the network
        return resolve_augmentation({**vars(config), name: None, **now.settings}, has_colour_images=True)
    return now.defaults.get(name, getattr(now.command, name))


def force_preset(now: Situation, preset: Preset) -> Situation:
    """Return what would be if no flag had switched this preset off, nor the presets that it leads to."""
    already_off = [other for other, _ in now.switched_off]
    still_off = [other for other, _ in now.command.apply_presets(now.given, [preset]).switched_off]
    return now.command.apply_presets(now.given, [preset, *(other for other in still_off if other not in already_off)])


def spell_value(name: str, value: object) -> str:
    """Return a value of a preset in words."""
    if value is None:
        return "by the data" if name in ("epochs", "min_shard") else "as usual"
    return f"{value:g}" if isinstance(value, float) else str(value)
