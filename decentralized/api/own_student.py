"""Check and record a network that a program passes as ``model_B``, as ``train`` does for ``model``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from decentralized.api.changed_code import check_answers, read_answers, write_answers
from decentralized.api.module_inputs import find_unscaled_form
from decentralized.api.user_network import write_start
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError


def check_student_inputs(student: Any, config: PruningConfig) -> None:
    """Refuse a student that cannot take the inputs of stage 1."""
    if not callable(student) or not config.scale:
        return
    if find_unscaled_form(student, vars(config) | {"model": config.model_B, "config": None}):
        raise UsageError("model_B fails on standardized inputs, which stage 1 has: train stage 1 with scale=False.")


def record_student(name: str, stage: Path) -> None:
    """Store what ``dl.open`` needs of a student's stage. Raise UsageError if other code has trained a reused stage."""
    folder = RunFolder(stage)
    if not folder.is_stage2 or not folder.is_finished or folder.read_setup()["config"].get("model") != name:
        return
    write_start(name, stage.parent)
    if read_answers(stage) is None:
        write_answers(stage)
    check_answers(stage)
