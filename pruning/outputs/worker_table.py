"""Write the verdict on the workers of a run (scoring/worker_scores.py).

    results/<run_name>/workers.csv     a row for each worker; without a verdict, only its name
    results/<run_name>/workers.json    the same for the report and the figures, or why there is no verdict

Legend: N workers.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from decentralized.attribution.worker_harm import WorkerVerdict, list_verdict_rows
from decentralized.pruning.choosing.stored_harm import has_fair_validation
from decentralized.scoring.stage1 import Stage1
from decentralized.scoring.worker_scores import judge_run
from decentralized.storage.cleaned_files import write_sparing_edits
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.storage.stopwatch import CHOOSING, count_time
from decentralized.utils.errors import UsageError
from decentralized.visualization.reading.sample_scores import owners_of
from decentralized.visualization.spreadsheet import encode_table


@count_time(CHOOSING)
def load_worker_verdict(stage1: Stage1) -> WorkerVerdict:
    """Return the verdict, which a command computes once. Raise :class:`UsageError` with the reason if there is none."""
    if not has_fair_validation(stage1):
        raise UsageError("the trusted samples seem picked by hand")
    return stage1.job.once(f"verdict on workers by the {stage1.job.objective}", lambda: judge_run(stage1))


def list_worker_names(stage1: Stage1) -> list[str]:
    """Return what scores.csv calls the workers."""
    return owners_of(stage1.run_dir, stage1.run.num_workers)


def write_worker_table(stage1: Stage1) -> None:
    """Write both files."""
    folder, names = RunFolder(stage1.folder), list_worker_names(stage1)
    record: dict[str, Any] = {"workers": names}
    verdict = None
    try:
        verdict = load_worker_verdict(stage1)
        record |= {"scores": verdict.score_N.tolist(), "low": verdict.low_N.tolist(), "high": verdict.high_N.tolist()}
        record["harmful"] = np.flatnonzero(verdict.is_harmful_N).tolist()
    except UsageError as error:
        record["obstacle"] = str(error).rstrip(".")
    write_json(folder.worker_verdict_path, record)
    write_sparing_edits(folder.worker_table_path, encode_table(list_verdict_rows(names, verdict)))
