"""``--stage2_from stage1`` in a simulation: the file and the record of its start, and when to suggest the flag."""

from __future__ import annotations

from decentralized.labels.checked_run import prepare_check
from decentralized.pruning.stage2.stage2_course import FEWEST_STEPS, LENGTH, mix_start
from decentralized.scoring.stage1 import FinishedRun
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.start_row import format_start_row
from decentralized.training.protocols import load_protocol
from decentralized.utils.process.progress import say_once

LONG_SECONDS = 300  # of a stage 2, above which a line names the flag


def format_start(stage1: FinishedRun) -> bytes:
    """Return the file for ``--start_weights``."""
    start_D = mix_start(stage1.job, prepare_check(stage1).read_final_models()[0])
    return format_start_row(stage1.job.engine.layout, start_D)


def describe_start(stage1: FinishedRun) -> dict[str, float]:
    """Return the epoch at which the curves of a continued stage 2 begin, for its config.json."""
    if not stage1.config.is_continued:
        return {}
    return {"first_epoch": RunFolder(stage1.run_dir).read_first_epoch() + stage1.summary["epochs"]}


def suggest_continuing(stage1: FinishedRun) -> None:
    """Name the flag before a long stage 2 that could take it."""
    config, summary = stage1.config, stage1.summary
    if config.is_continued or config.stage2_epochs or config.find_continuation_obstacle():
        return
    is_long = summary["seconds"] > LONG_SECONDS and LENGTH * stage1.job.total_steps >= FEWEST_STEPS
    if is_long and load_protocol(config).has_consensus(stage1.job):
        say_once("this stage 2 takes as long as stage 1: --stage2_from stage1 needs a quarter of the steps")
