"""When a flag counts: each says so where it is declared (``when=``), or its group does, by one of these
or one that stands beside it.

Only flags that were given on the command line are looked at, neither defaults nor what ``--config`` replays.
idle_flags.py reports those that do nothing. An ``--option`` counts where the user's code declares it, and is an error
elsewhere.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from decentralized.utils.config.fields import When, declared
from decentralized.utils.errors import UsageError, name_flag, nearest, spell_flags
from decentralized.utils.registry import (
    INFLUENCE,
    NEIGHBOURS,
    NETWORKS,
    PROTOCOLS,
    SERVERLESS,
    find_built_in,
    get_selection_entry,
    is_of_user,
    load,
)
from decentralized.utils.user_code import list_method_options, list_network_options, list_options, parse_options, short
from decentralized.utils.wording import spell_list

# ---- algorithms --------------------------------------------------------------------------------------------


def has_flags_of(c: Any, *protocols: str) -> bool:
    """Return whether the algorithm of a configuration takes the flags of one of these. One that derives from no
    built-in algorithm may take any."""
    return c.protocol in protocols or find_built_in(c.protocol) in (*protocols, None)


def asks_graph(c: Any) -> bool:
    """Return whether the algorithm of a configuration asks who is whose neighbour."""
    if has_flags_of(c, *NEIGHBOURS, "ridge"):
        return True
    return has_flags_of(c, "chained") and c.chain_order in ("shortest", "policy")


def only(name: str, *values: Any) -> When:
    """Return the condition that another flag has one of these values."""
    listed = spell_list(values, "or")
    if name == "protocol":
        return When(lambda c: has_flags_of(c, *values), f"it needs --protocol {listed}")
    return When(lambda c: getattr(c, name) in values, f"it needs --{name} {listed}")


# ---- conditions that several subjects share ----------------------------------------------------------------

SEVERAL = When(lambda c: c.num_workers != 1, "a single worker has no neighbours")
STEPS = When(lambda c: c.protocol != "ridge", "--protocol ridge makes no steps")
MAY_RETURN = When(  # to the best round
    lambda c: not (c.patience or c.max_rounds or c.ledger) and c.dp_noise is None,
    "--patience, --max_rounds, --ledger and --dp_noise decide where a run ends",
)
SENDS = When(lambda c: find_built_in(c.protocol) != "local", "--protocol local has no communication")
WITHOUT_SERVER = only("protocol", *SERVERLESS)
EXCHANGED = only("protocol", "gossip", "qg", "d2", "tracking")


# ---- options of the user's code ----------------------------------------------------------------------------

Takers = dict[str, list[str]]  # the names of options, by the code that declares them


def list_takers(protocol: str | None = None, networks: Iterable[Any] = (), methods: Iterable[Any] = ()) -> Takers:
    """List the options of those of these that are the user's code. Raise :class:`UsageError` where it may not run."""
    kinds: list[tuple[Any, Any, Iterable[Any], str]] = [
        (PROTOCOLS, list_options, [protocol], "algorithm"),
        (NETWORKS, list_network_options, networks, "model"),
        (INFLUENCE, list_method_options, methods, "scoring method"),
    ]
    return {
        f"the {kind} {short(name)}": list(declare(load(registry, name, kind)))
        for registry, declare, names, kind in kinds for name in names if name and is_of_user(registry, name)
    }  # fmt: skip


def list_training_takers(c: Any) -> Takers:
    """List the options of the algorithm and the network of a configuration."""
    return list_takers(c.protocol, [c.model])


def list_later_takers(c: Any) -> Takers:
    """List the options of what follows the training: scoring methods, the selection, and the network of stage 2."""
    if not hasattr(c, "stage2_option"):
        return {}
    takers = list_takers(None, [c.model_B], (c.pruning_algorithm, *c.methods))
    if options := get_selection_entry(c.selection).options:
        takers[f"the selection {c.selection}"] = list(options)
    return takers


def select_taken(words: Iterable[str], takers: Takers) -> tuple[str, ...]:
    """Return those of the words NAME=VALUE whose name is declared."""
    return tuple(word for word in words if any(word.partition("=")[0] in names for names in takers.values()))


def drop_unused_options(c: Any) -> Any:
    """Return a configuration whose algorithm or network was replaced, without the options of the former one."""
    return dataclasses.replace(c, option=select_taken(c.option, list_training_takers(c))) if c.option else c


def name_option(name: str, config_class: Any) -> str:
    """Return what tables and grids call an option: its name, or option.NAME where a flag has that."""
    return f"option.{name}" if hasattr(config_class, name) else name


def check_options(c: Any, words: Iterable[str], later: Iterable[str] = ()) -> None:
    """Raise :class:`UsageError` of an option that nobody declares. ``later``: those that are not for the training."""
    for name in parse_options(words):
        if not select_taken([name], takers := list_training_takers(c)):
            raise refuse_option(c, name, takers | list_later_takers(c))
    for name in parse_options(later):
        if not select_taken([name], takers := list_later_takers(c)):
            raise refuse_option(c, name, takers, "--stage2_option")


def refuse_option(c: Any, name: str, takers: Takers, given: str = "--option") -> UsageError:
    """Return the error for an option that nobody declares, with the option or flag that may be meant."""
    similar_option = nearest(name, [option for options in takers.values() for option in options])
    similar_flag = nearest(name, [field.name for field in dataclasses.fields(c)], 0.85)
    hint = ""
    if similar_option:
        hint = f" Did you mean '{similar_option}'?"
    elif similar_flag:
        hint = f" Did you mean the flag {name_flag(similar_flag)}?"
    listed = "; ".join(f"{taker} takes {', '.join(names) or 'none'}" for taker, names in takers.items())
    return UsageError(
        f"nothing takes {spell_flags(given)} {name}.{hint} Options are keyword arguments of your own algorithm, "
        f"network or scoring method: {listed or 'all are built in here'}."
    )


# ---- flags without effect ----------------------------------------------------------------------------------


def without_effect(config: Any, given: Mapping[str, Any]) -> Iterator[tuple[str, When]]:
    """The given flags that do nothing, each with the first condition that does not hold. (A switch that is off already
    and is switched off once more does what it says.)"""
    defaults = {f.name: f.default for f in dataclasses.fields(config)}
    for name in given:
        if isinstance(given[name], bool) and given[name] == defaults[name]:
            continue
        conditions = declared(type(config), name, "when")  # type: ignore[arg-type]
        row = next((row for row in conditions if not row.counts(config)), None)
        if row is not None:
            yield name, row
