"""Name the flags that repeat a pruning beside random scores. Only that shows what the scores add to a selection."""

from __future__ import annotations

import dataclasses
from typing import Any

from decentralized.scoring.stage1 import FinishedRun, choose_objective
from decentralized.utils.args import Config
from decentralized.utils.config.pruning_flags import AuditFlags, PruningConfig, StageFlags
from decentralized.utils.registry import INFLUENCE, OF_OBJECT, RANDOM_SCORES, Share, is_of_user, is_own_selection
from decentralized.utils.user_code import is_own

OTHER_JOBS = ("choose_ratio", "methods", "explain", "edges", "audit_repeats", "control")


def list_control_flags(stage1: FinishedRun, share: Share) -> list[str]:
    """Return the words to put beside the flag that names the run; none if only a program can open that."""
    config = stage1.config
    if has_program_objects(config):
        return []
    flags: dict[str, Any] = {"pruning_algorithm": (config.prunes_by, RANDOM_SCORES), "train_ratio": share}
    of_others = [field.name for group in (Config, StageFlags, AuditFlags) for field in dataclasses.fields(group)]
    defaults = {field.name: field.default for field in dataclasses.fields(PruningConfig)}
    defaults["objective"] = choose_objective(dataclasses.replace(config, objective=None), stage1.job)
    for name, default in defaults.items():
        value = getattr(config, name)
        is_of_pruning = name not in of_others and value not in (None, default)
        if name not in (*flags, *OTHER_JOBS) and (is_of_pruning or is_own(value)):  # a record alone runs no code
            flags[name] = value
    return [word for name, value in flags.items() for word in spell_flag(name, value)]


def has_program_objects(config: PruningConfig) -> bool:
    """Return whether a program has passed objects, which no command line can name."""
    names = config.dataset_name, config.model, config.model_B, config.protocol, config.loss
    method = str(config.prunes_by)
    if is_of_user(INFLUENCE, method) and not is_own(method):
        return True
    if is_own_selection(config.selection) and not is_own(config.selection):
        return True
    return any(OF_OBJECT.search(name) for name in names if name)


def spell_flag(name: str, value: object) -> list[str]:
    """Return the words of a flag."""
    if value is True:
        return [f"--{name}"]
    values = value if isinstance(value, tuple) else [value]
    return [f"--{name}", *(str(one).removesuffix(".0") if isinstance(one, float) else str(one) for one in values)]
