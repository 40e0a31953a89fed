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

from decentralized.training.core.prepared_job import Execution
from decentralized.training.runner import train_run
from decentralized.training.storage.stored_run import read_run_record
from decentralized.utils.config import Config
from decentralized.utils.config.conditions import drop_unused_options
from decentralized.utils.errors import ConstantAnswerWarning, UsageError
from decentralized.utils.process.progress import within
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.workers.parallel import distributed

CHEAP = 20  # seconds that a run may have taken for its baseline to be trained without being asked for


def train_baselines(config: Config, summary: dict[str, Any], run_dirs: list[Path]) -> None:
    """Train the baseline of each run of a command (one for each seed) where ``--compare_alone`` asks for it or, by
    default, where it takes a few seconds. A baseline that cannot be trained causes a warning. ``summary``: of the
    runs."""
    is_asked = config.compare_alone
    if is_asked is None:
        is_asked = distributed.share_json(config.plots and summary["seconds"] * len(run_dirs) <= CHEAP)
    if not is_asked or config.num_workers == 1 or config.protocol in ("local", "ridge"):
        return
    for seed, run_dir in enumerate(run_dirs, start=config.seed):
        stored = distributed.run_on_rank_0(partial(read_run_record, run_dir))
        alone = dataclasses.replace(
            config, protocol="local", seed=seed, seeds=1, resume=True, overwrite=False, ledger=None, order="atc",
            aggregation="mean", byzantine=None, on_bad_worker="stop", finetune=0, patience=0,
            epochs=summary["epochs"], max_rounds=None, restarts=tuple(stored["config"].get("restarts", ())),
            rules=Execution(**stored["execution"]).rules,
        )  # fmt: skip
        with guard_baseline("each worker alone"), within("each worker alone"):
            train_run(drop_unused_options(alone), RunFolder(run_dir).parent.alone.path)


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
