"""Let ``--check_with`` take ``--checked_labels val`` for a run that was trained without it. The split stays."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from decentralized.data.checked.checked_parts import list_given_parts
from decentralized.data.checked.checked_reading import has_true_labels
from decentralized.data.checked.checked_rows import VAL
from decentralized.data.core.arrays import Checks
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.prepared_job import Job
from decentralized.utils.config.from_record import stage1_at
from decentralized.utils.config.pruning_flags import JudgeWithAddedChecks, PruningConfig
from decentralized.utils.errors import UsageError


def separate_added_checks(config: PruningConfig, find_folder: Callable[[PruningConfig], Path]) -> PruningConfig:
    """Return the configuration of the stored run, if it lacks the checked labels. They then belong to the judge."""
    if not config.check_with or config.checked_labels != VAL or config.stage == 1:
        return config
    added = replace(config, checked_labels=None, check_with=JudgeWithAddedChecks(config.check_with))
    if config.stage1_dir:
        stages = [RunFolder(stage1_at(config.stage1_dir))]
    else:
        stages = [stage for one in (config, added) for stage in RunFolder(find_folder(one)).list_first_stages()]
    is_added = stages and stages[0].is_finished and not stages[0].read_setup()["config"].get("checked_labels")
    return added if is_added else config


def trust_held_out_labels(job: Job) -> Job:
    """Return the job whose validation and test labels count as checked. Refuse if they are cheap labels."""
    data = job.dataset
    are_given = data.val_n is not None and list_given_parts(data)[-1] != ""
    if not are_given and not has_true_labels(job.config):
        part = "validation" if data.val_n is None else "test"
        raise UsageError(
            f"--checked_labels val cannot be added, because this run drew its {part} samples from the training data: "
            "repeat its command with that flag and another --run_name."
        )
    return replace(job, dataset=replace(data, checks=Checks({})))
