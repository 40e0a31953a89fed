"""When a flag counts: each says so where it is declared (``when=``), or its group does, by one of these
or one that stands beside it.

Only flags that were given on the command line are looked at, neither defaults nor what ``--config`` replays. One that
does nothing is warned about in a line.
"""

from __future__ import annotations

import dataclasses
import os
import warnings
from collections.abc import Iterator, Mapping
from typing import Any

from decentralized.utils.config.fields import When, declared
from decentralized.utils.registry import NEIGHBOURS, SERVERLESS, find_built_in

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
    listed = " or ".join(filter(None, (", ".join(values[:-1]), values[-1])))
    if name == "protocol":
        return When(lambda c: has_flags_of(c, *values), f"it needs --protocol {listed}")
    return When(lambda c: getattr(c, name) in values, f"it needs --{name} {listed}")


# ---- conditions that several subjects share ----------------------------------------------------------------

SEVERAL = When(lambda c: c.num_workers != 1, "a single worker has no neighbours")
STEPS = When(lambda c: c.protocol != "ridge", "--protocol ridge makes no steps")
SENDS = When(lambda c: find_built_in(c.protocol) != "local", "--protocol local has no communication")
WITHOUT_SERVER = only("protocol", *SERVERLESS)
EXCHANGED = only("protocol", "gossip", "qg", "d2", "tracking")


# ---- what is said ------------------------------------------------------------------------------------------


def check_given(config: Any, given: Mapping[str, Any]) -> None:
    """Warn once for each flag of those ``given`` on the command line (by name, with their values) that does nothing
    here. (Of several processes that train together the first one warns.)"""
    for name, row in without_effect(config, given) if os.environ.get("RANK", "0") == "0" else ():
        spelt = f"--no-{name}" if given[name] is False else f"--{name}"
        warnings.warn(f"{spelt} has no effect here: {row.needs.format(**vars(config))}", stacklevel=3)


def without_effect(config: Any, given: Mapping[str, Any]) -> Iterator[tuple[str, When]]:
    """The given flags that do nothing, each with the first condition that does not hold. (A switch that is off already
    and is switched off once more does what it says.)"""
    defaults = {f.name: f.default for f in dataclasses.fields(config)}
    for name in given:
        if isinstance(given[name], bool) and given[name] == defaults[name]:
            continue
        row = next((row for row in declared(type(config), name, "when") if not row.counts(config)), None)
        if row is not None:
            yield name, row
