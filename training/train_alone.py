"""The baseline of a decentralized run: each worker trains alone, on its own data, with the same settings.

results/<run_name>/alone/    an ordinary run with --protocol local, beside stage1/
"""

from __future__ import annotations

import contextlib
import dataclasses
import warnings
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.stopwatch import CONTROLS, count_time
from decentralized.training.runner import train_run
from decentralized.training.storage.same_run import check_comparable
from decentralized.training.storage.stored_run import read_run_record
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import drop_unused_options
from decentralized.utils.errors import ConstantAnswerWarning, UsageError
from decentralized.utils.process.progress import say, within
from decentralized.workers.parallel import distributed

MOST_UNASKED_WORK = 3 * 10**11  # multiplications in the forward passes of a baseline: some 20 seconds on 2 cores
LEAST_SAMPLE_WORK = 1_500_000  # of one sample: below it, the time goes into handling batches


def train_baselines(config: Config, summary: dict[str, Any], run_dirs: list[Path]) -> None:
    """Train the baseline of each run of a command (one for each seed) where ``--compare_alone`` asks for it or, by
    default, where plots are drawn, the model has learned and the work is small. A baseline that cannot be trained
    causes a warning. ``summary``: of the runs."""
    if not wants_baseline(config):
        return
    first = distributed.run_on_rank_0(partial(read_run_record, run_dirs[0]))["config"]
    keep_best = dataclasses.replace(config, keep_best=bool(first.get("keep_best"))).ends_at_best
    epochs = first["epochs"] if keep_best else summary["epochs"]  # the baseline finds its own best round
    if config.compare_alone is None:
        if summary.get("is_guessing"):  # a failed training needs no comparison
            return
        if not distributed.run_on_rank_0(partial(is_trained_unasked, run_dirs, epochs)):
            if not config.quiet and distributed.rank() == 0:
                say(
                    "the workers are not also trained alone, because that would double the work: --compare_alone adds "
                    "this baseline"
                )
            return
    for seed, run_dir in enumerate(run_dirs, start=config.seed):
        stored = distributed.run_on_rank_0(partial(read_run_record, run_dir))
        alone = dataclasses.replace(
            config, protocol="local", seed=seed, seeds=1, resume=True, overwrite=False, ledger=None, order="atc",
            aggregation="mean", byzantine=None, on_bad_worker="stop", finetune=0, patience=0,
            epochs=epochs, max_rounds=None, restarts=tuple(stored["config"].get("restarts", ())),
            photo_augment=stored["config"].get("photo_augment"), batch_norm="local", logit_adjustment=0.0,
            keep_best=keep_best, batches=distributed.run_on_rank_0(partial(choose_batches, run_dir)),
            recorded_reading=tuple(stored["config"].get("recorded_reading", ())),
        )  # fmt: skip
        with guard_baseline("each worker alone"), within("each worker alone"), count_time(CONTROLS):
            if not distributed.run_on_rank_0(partial(has_baseline, run_dir)):
                check_comparable(dataclasses.replace(config, seed=seed, seeds=1), run_dir)
            train_run(drop_unused_options(alone), RunFolder(run_dir).parent.alone.path)


def choose_batches(run_dir: Path) -> str:
    """Return the ``--batches`` under which every worker makes whole epochs, or those of a baseline that has begun."""
    alone = RunFolder(run_dir).parent.alone
    if alone.has_run:
        return str(read_run_record(alone.path)["config"].get("batches", "equal"))
    return "proportional"


def has_baseline(run_dir: Path) -> bool:
    """Return whether the baseline of a stage 1 has ended."""
    return RunFolder(run_dir).parent.alone.is_finished


def wants_baseline(config: Config) -> bool:
    """Return whether the flags ask for the baseline, or leave it to the size of the work."""
    if config.num_workers == 1 or config.protocol in ("local", "ridge"):
        return False
    return config.plots if config.compare_alone is None else config.compare_alone


def is_trained_unasked(run_dirs: list[Path], epochs: float) -> bool:
    """Return whether the baselines of these runs are little work, or were all begun before."""
    if all(RunFolder(run_dir).parent.alone.has_run for run_dir in run_dirs):
        return True
    work = read_run_record(run_dirs[0]).get("work")
    if work is None:  # an older run, which has not recorded it
        return False
    epoch_work = work["samples"] * max(work["sample_products"], LEAST_SAMPLE_WORK)
    return len(run_dirs) * epochs * epoch_work <= MOST_UNASKED_WORK


@contextlib.contextmanager
def guard_baseline(name: str) -> Iterator[None]:
    """Turn the failure of a baseline into a warning, so that the run which it is compared with is not lost."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", ConstantAnswerWarning)  # as a worker with one class causes it
            yield
    except UsageError as error:
        warnings.warn(f"the baseline, {name}, was not trained: {error}", stacklevel=2)


def read_baseline(folder: Path) -> float | None:
    """Return the test metric of the baseline of a run, or its mean over seeds; None where there is none."""
    runs = [RunFolder(folder), *RunFolder(folder).list_seeds()]
    found = [result.value for run in runs if (result := run.alone.read_result())]
    return None if not found or None in found else sum(value or 0.0 for value in found) / len(found)
