"""Write the verdict on the workers of a run (scoring/worker_scores.py), and the advice for each.

    results/<run_name>/workers.csv     a profile of each worker
    results/<run_name>/workers.json    the verdict for the report and the figures, or why there is none

Legend: N workers, C classes, n samples.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from decentralized.attribution.worker_advice import (
    Profiles,
    count_excess,
    name_main_classes,
    name_sole_class,
    tabulate_workers,
)
from decentralized.attribution.worker_harm import WorkerVerdict
from decentralized.labels.record_store import read_record
from decentralized.pruning.choosing.stored_harm import has_fair_validation
from decentralized.scoring.stage1 import Stage1
from decentralized.scoring.worker_scores import judge_run
from decentralized.storage.cleaned_files import write_sparing_edits
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.storage.stopwatch import CHOOSING, count_time
from decentralized.utils.errors import UsageError
from decentralized.visualization.reading.sample_scores import owners_of
from decentralized.visualization.spreadsheet import encode_frame


@count_time(CHOOSING)
def load_worker_verdict(stage1: Stage1) -> WorkerVerdict:
    """Return the verdict, which a command computes once. Raise :class:`UsageError` with the reason if there is none."""
    if not has_fair_validation(stage1):
        raise UsageError("the trusted samples seem picked by hand")

    def judge() -> WorkerVerdict | str:
        try:
            return judge_run(stage1)
        except UsageError as error:  # impossible scores have cost as much as a verdict
            return str(error)

    verdict = stage1.job.once(f"verdict on workers by the {stage1.job.objective}", judge)
    if isinstance(verdict, str):
        raise UsageError(verdict)
    return verdict


def list_worker_names(stage1: Stage1) -> list[str]:
    """Return what scores.csv calls the workers."""
    return owners_of(stage1.run_dir, stage1.run.num_workers)


def read_profiles(stage1: Stage1) -> Profiles:
    """Return what the shards and a stored label check say of the workers."""
    data, shards = stage1.job.dataset, [shard.numpy() for shard in stage1.job.shards]
    record = read_record(stage1)
    names = list(data.task.names) if data.task.one_class else []
    class_n = data.targets_n.numpy() if names else np.zeros(len(data.targets_n), int)
    is_wrong_n = record.is_wrong_n if record.has_check else np.full(len(class_n), np.nan)
    counts_NC = np.array([np.bincount(class_n[shard], minlength=len(names) or 1) for shard in shards])
    suspects_NC = np.array([np.bincount(class_n[shard], is_wrong_n[shard], len(names) or 1) for shard in shards])
    main_classes = [name_main_classes(counts_C, counts_NC.sum(0), names) if names else "" for counts_C in counts_NC]
    excess_N = count_excess(counts_NC, suspects_NC)
    sound_NC = counts_NC - np.nan_to_num(suspects_NC)
    total_C = sound_NC.sum(0)
    sole_classes = [name_sole_class(total_C - sound_C, total_C, names) for sound_C in sound_NC]
    workers = list_worker_names(stage1)
    return Profiles(workers, counts_NC.sum(1), suspects_NC.sum(1), main_classes, names, excess_N, sole_classes)


def write_worker_table(stage1: Stage1) -> None:
    """Write both files."""
    folder, profiles = RunFolder(stage1.folder), read_profiles(stage1)
    record: dict[str, Any] = {"workers": profiles.names}
    verdict = None
    try:
        verdict = load_worker_verdict(stage1)
    except UsageError as error:
        record["obstacle"] = str(error).rstrip(".")
    table = tabulate_workers(profiles, verdict)
    if verdict is not None:
        record |= {"scores": verdict.score_N.tolist(), "low": verdict.low_N.tolist(), "high": verdict.high_N.tolist()}
        record |= {"harmful": np.flatnonzero(verdict.is_harmful_N).tolist(), "advice": table.advice.tolist()}
        record["disputes"] = [
            one._asdict() | {name: profiles.class_names[getattr(one, name)] for name in ("label", "other_label")}
            for one in verdict.disputes
        ]
    write_json(folder.worker_verdict_path, record)
    write_sparing_edits(folder.worker_table_path, encode_frame(table))
