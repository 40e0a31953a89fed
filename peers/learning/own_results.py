"""Write the files of a real owner, as an ordinary run has them: the record, the model, its result beside that of
training alone, the check of its labels, and its scores.

Legend: n samples of the owner, D floats of a row.
"""

from __future__ import annotations

import hashlib
import warnings
from collections.abc import Sequence
from typing import Any, cast

import numpy as np
import torch
from torch import Tensor

from decentralized.data.display import describe_inputs, texts_of
from decentralized.peers.learning.own_rounds import count_rounds
from decentralized.peers.learning.team_job import TeamJob, isolate_job
from decentralized.peers.learning.team_result import Ending
from decentralized.peers.learning.team_ridge import sum_shard
from decentralized.training.labels.label_check import check_labels
from decentralized.training.labels.label_listing import tabulate_labels
from decentralized.training.labels.label_results import write_results
from decentralized.training.labels.model_outputs import OTHER_SUMS
from decentralized.training.measuring.final_result import FEWEST_TO_COMPARE, measure_lead, save_result
from decentralized.training.scoring.stage1 import FinishedRun, has_rows
from decentralized.training.setup.build import describe
from decentralized.training.storage import checkpoint
from decentralized.training.storage.described_columns import write_columns
from decentralized.training.storage.listed_copies import write_copies
from decentralized.training.trainer import LONGEST_TEXT, train
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.stored import run_files
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.score_files import describe_weights, write_scores
from decentralized.workers.evaluation import evaluate_rows, predictions


def write_record(job: TeamJob, run: RunFolder, names: Sequence[str], fingerprint: str) -> None:
    """Write what is known before the training. The shards of other owners are empty."""
    stage, data, [share] = run.stage1, job.dataset, job.shares
    run_files.write_json(stage.topology_path, job.topology.to_json())
    shards = [share.train_ids.numpy()[: None if k == share.owner else 0] for k in range(len(names))]
    run_files.write_partition(stage, shards)
    run_files.write_labels(stage, data.task.strata(data.targets_n).numpy(), data.task.stratum_names(data.targets_n))
    run_files.write_sources(stage, data.sources)
    if data.vocabulary:
        run_files.write_sources(stage, texts_of(data, data.inputs_n, LONGEST_TEXT), RunFolder.texts_path.name)
    write_columns(job, stage.path)
    write_copies(job, stage.path)
    team = {"fingerprint": fingerprint, "owner": names[share.owner]}
    run_files.write_json(stage.config_path, describe(job) | {"owners": list(names), "team": team})


def train_alone(job: TeamJob, run: RunFolder, model_1D: Tensor) -> dict[str, Any]:
    """Train on the own samples alone, in an ordinary run. Return its first metric, and the lead of the team's model
    over it with a paired 95 % interval."""
    alone, task, targets_m = isolate_job(job), job.dataset.task, job.dataset.test_targets_m.numpy()
    if not job.config.quiet:
        say("training alone, for comparison")
    try:
        with warnings.catch_warnings(action="ignore"):  # such as that it always gives one class
            summary = train(alone, run.alone.path)
    except UsageError as error:
        warnings.warn(f"the baseline, this owner alone, was not trained: {error}", stacklevel=2)
        return {}
    found = {"alone": summary[f"test_{task.metric.name}"], "alone_auroc": summary.get("test_auroc")}
    if len(targets_m) >= FEWEST_TO_COMPARE:
        ids_m, alone_m = torch.arange(len(targets_m)), run_files.read_predictions(run.alone)[1]
        together_m = predictions(job.engine, model_1D, job.test_samples, ids_m)[0].cpu().numpy()
        found["lead"] = list(measure_lead(task, together_m, alone_m, targets_m))
    return found


def write_result(job: TeamJob, run: RunFolder, ending: Ending, seconds: float, team: dict[str, Any]) -> None:
    """Write the model, the predictions for the own test samples and, last, the summary. ``team``: what that says of
    the team."""
    alone, ids_m = isolate_job(job), torch.arange(len(job.dataset.test_targets_m))
    figures = evaluate_rows(job.engine, ending.model_1D, job.test_samples, ids_m)
    summary: dict[str, Any] = {f"test_{name}": value_1.item() for name, value_1 in figures.items()}
    summary |= {f"worker_test_{name}": value_1.tolist() for name, value_1 in figures.items()}
    summary |= {
        "test_samples": len(ids_m), "metric": vars(job.dataset.task.metric), "has_consensus": True,
        "epochs": job.config.epochs, "rounds": count_rounds(job), "rounds_trained": count_rounds(job),
        "stopped_early": False, "consensus_distance": None,
        "seconds": seconds, "bytes": team["sent_bytes"], "team": team,
    }  # fmt: skip
    save_result(alone, alone.make_fleet(), ending.model_1D, run.stage1.path, summary)


def digest_model(stage: RunFolder) -> str:
    """Return the beginning of the SHA-256 of a model file, for owners to compare."""
    with open(stage.model_path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:16]


def check_own_labels(job: TeamJob, run: RunFolder, model_1D: Tensor, total_S: Tensor | None) -> None:
    """Judge the own labels by the owner's models during the run and the team's at its end; in a ridge regression by
    the sums ``total_S`` of all owners. Say why where that is not possible."""
    alone, rounds = isolate_job(job), count_rounds(job)
    if total_S is not None:
        alone.once(OTHER_SUMS, lambda: total_S - sum_shard(job, job.train_ids))
    fleet = alone.make_fleet()
    fleet.rows_RD.copy_(model_1D)
    final = checkpoint.Checkpoint(rounds, checkpoint.snapshot(fleet), {})
    config = cast(PruningConfig, alone.config)
    try:
        check = check_labels(FinishedRun(config, run.path, run.stage1.path, alone, {"rounds": rounds}, final, ""))
    except UsageError as error:
        say(f"the labels are not checked: {error}")
        return
    write_results(check, tabulate_labels(check), job.config.plots)


def write_own_scores(job: TeamJob, run: RunFolder, scores_n: Tensor, without: Sequence[str]) -> None:
    """Write the scores of the training samples. ``without``: owners whose part of the recursion is missing."""
    [share], ids = job.shares, job.train_ids.numpy()
    if has_rows(job.dataset):
        run_files.write_sources(run, describe_inputs(job.dataset, job.dataset.inputs_n), RunFolder.rows_path)
    settings: dict[str, Any] = {"method": "cascade", "options": {"target": "nodes", "objective": job.objective}}
    settings |= {"run": job.identity["digest"], "rounds": count_rounds(job), "without": list(without)}
    arrays = {"scores": scores_n.numpy()[ids], "sample_id": ids, "worker": np.full(len(ids), share.owner)}
    write_scores(run.locate_scores("cascade"), arrays, settings | describe_weights(vars(job.config), "cascade"))
