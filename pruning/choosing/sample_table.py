"""Put what is known of each training sample into one table, which is all that a selection sees of a run.

Each step adds its columns. A selection's line in utils/registry.py says which steps it needs.

    train        worker, label (the number of the class), has_weight
    score        score: positive where a sample helps
    harm test    is_harmful, is_helpful; for IF and kfac also the mean influence on the folds, and its influence_error
    label check  is_wrong, doubt (the probability of that), margin (the label's probability minus the likeliest other)
    large data   size (of the influence), learned (the label's mean probability in training);
                 of the final model: is_misclassified, validation_error
    errors       under the worker's own model: error, probability (of the label), rival_lead (of the likeliest class)
                 from the label check: suspicion (the order of the wrong labels), is_contradicted, is_memorized
    mean margin  mean_margin (over the training)

Legend: n samples of the data set, m rows, k of a worker, N workers, D floats of a model, F features, C outputs.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import partial

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.labels.checked_run import CheckedRun, prepare_check
from decentralized.labels.margins import load_margins
from decentralized.labels.pruning_doubts import find_contradicted, find_memorized, suspect_labels
from decentralized.labels.record_store import load_record
from decentralized.labels.sample_record import SampleRecord
from decentralized.pruning.choosing import short_trainings
from decentralized.pruning.choosing.learned_samples import measure_learned, tabulate_record
from decentralized.pruning.choosing.lone_samples import add_second_samples
from decentralized.pruning.choosing.stored_harm import has_folds, load_fold_statistics, record_harm
from decentralized.pruning.choosing.stored_tables import remember_array
from decentralized.pruning.rules.influential import is_large
from decentralized.pruning.rules.request import Request, ShortTrainings, list_kept
from decentralized.scoring.selections import read_cutoff
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.pruning_sentences import COVER, INFLUENTIAL, UNSCORED
from decentralized.training.core.new_labels import view_labels
from decentralized.training.core.prepared_job import Job
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar, say_once
from decentralized.utils.registry import AUTO, AUTO_SELECTION, Share, get_selection_entry


def make_request(
    stage1: Stage1, method: str, scores_n: Tensor, share: Share, selection: str, scored: Stage1 | None = None
) -> Request:
    """Return what a selection needs. ``scored``: the run of the scores, if ``--prune_steps`` has pruned stage 1."""
    scored = scored or stage1
    config, data, entry = stage1.config, stage1.job.dataset, get_selection_entry(selection)
    ids_m = torch.cat(scored.job.shards)
    samples = tabulate_scores(scored.job, ids_m, scored.run.worker_of_n.cpu()[ids_m].numpy(), scores_n[ids_m].numpy())
    if entry.has_label_check:
        samples = add_check(samples, load_record(stage1, is_pruning=True))
    if entry.has_harm_test:
        samples = add_tested_harm(samples, stage1, scored, method, scores_n, share)
    targets_mC = None
    if entry.reads == "errors":
        samples = add_errors(samples, stage1, scored)
        if not data.task.one_class:
            targets_mC = view_labels(data.task.encoded(data.targets_n), data.task.kind)[ids_m].numpy()
    if entry.reads == "mean margin" and data.task.one_class:
        samples = samples.assign(mean_margin=load_margins(stage1)[ids_m.numpy()])
    trainings = None
    if entry.count_trainings:
        plan = short_trainings.plan_growth(stage1)
        trainings = ShortTrainings(plan.additions, partial(train_on_kept, stage1, plan))
    return Request(
        samples,
        share,
        sizes_N=[len(shard) for shard in stage1.job.shards],
        selection=selection,
        is_global=config.prune_scope == "global",
        may_empty_workers=config.may_have_idle_workers and config.prune_steps == 1,
        seed=config.seed,
        kind=data.task.kind,
        classes=data.task.num_outputs,
        targets_mC=targets_mC,
        features=lambda: embed_final(scored)[0],
        record=lambda: tabulate_record(prepare_check(stage1)),
        cutoff=read_cutoff(config),
        trainings=trainings,
        remember=partial(remember_array, stage1, scored.final_state, samples),
    )


# ---- the columns of a simulation and of a real owner -----------------------------------------------------------------


def tabulate_scores(job: Job, ids_m: Tensor, workers_m: np.ndarray | int, scores_m: np.ndarray) -> pd.DataFrame:
    """Return the table of these samples, with the columns that every selection gets."""
    columns = {
        "worker": workers_m,
        "label": job.dataset.task.strata(job.dataset.targets_n)[ids_m].numpy(),
        "has_weight": job.sample_weights_n[ids_m].numpy() > 0,
        "score": scores_m,
    }
    return pd.DataFrame(columns, index=pd.Index(ids_m.numpy(), name="id"))


def add_check(samples: pd.DataFrame, record: SampleRecord) -> pd.DataFrame:
    """Return the table with the verdicts of a label check."""
    ids_m = samples.index
    samples = samples.assign(is_wrong=record.is_wrong_n[ids_m], doubt=record.doubt_n[ids_m])
    return samples.assign(margin=record.margin_n[ids_m]) if record.run.job.dataset.task.one_class else samples


def add_harm(samples: pd.DataFrame, record: SampleRecord, method: str) -> pd.DataFrame:
    """Return the table with a method's harm."""
    is_harmful_n, is_helpful_n = record.harm[method]
    return samples.assign(is_harmful=is_harmful_n[samples.index], is_helpful=is_helpful_n[samples.index])


def add_sizes(
    samples: pd.DataFrame, run: CheckedRun, method: str, read_fold_sizes: Callable[[], pd.Series | np.ndarray | None]
) -> pd.DataFrame:
    """Return the table with what triage ranks large data by. Too few validation samples give IF no sizes."""
    sizes_m = read_fold_sizes() if has_folds(method) else samples.score.abs()
    if sizes_m is None:
        return samples
    return samples.assign(size=sizes_m).join(run.job.once("learned", lambda: measure_learned(run)))


def needs_sizes(record: SampleRecord, share: Share, samples: int) -> bool:
    """Return whether triage ranks by influence. What fails a label check would fail the pass for this too."""
    return share != AUTO and is_large(samples) and not record.failure


# ---- the further columns of a simulation -----------------------------------------------------------------------------


def add_tested_harm(
    samples: pd.DataFrame, stage1: Stage1, scored: Stage1, method: str, scores_n: Tensor, share: Share
) -> pd.DataFrame:
    """Make the test of harm, and return the table with all that triage needs of it."""
    record = record_harm(stage1, scored, method, scores_n)
    samples = add_harm(samples, record, stage1.label(method))
    if has_folds(method) and (samples.is_harmful | samples.is_helpful).any():
        samples = samples.join(load_fold_statistics(scored, method).drop(columns="size", errors="ignore"))
    if not needs_sizes(record, share, len(stage1.job.train_ids)):
        return samples
    return add_sizes(samples, prepare_check(stage1), method, lambda: load_fold_statistics(scored, method).get("size"))


def list_rules(stage1: Stage1, methods: Iterable[str], shares: Iterable[Share]) -> dict[str, dict[str, list[float]]]:
    """Return what records say of triage: the shares for which each rule has chosen."""
    shares_of_rule: dict[str, set[float]] = defaultdict(set)
    for share, method in itertools.product(shares, set(methods) - set(UNSCORED)):
        if share != AUTO and share != 1 and stage1.choose_selection(share) == AUTO_SELECTION:
            shares_of_rule[name_rule(stage1, method, share)].add(share)
    rules = {rule: sorted(shares_of_rule[rule]) for rule in sorted(shares_of_rule)}
    return {"triage": rules} if rules else {}


def name_rule(stage1: Stage1, method: str, share: float) -> str:
    """Return the rule by which triage chooses among the sound samples."""
    if not needs_sizes(load_record(stage1, is_pruning=True), share, len(stage1.job.train_ids)):
        return COVER
    return COVER if has_folds(method) and "size" not in load_fold_statistics(stage1, method) else INFLUENTIAL


def add_errors(samples: pd.DataFrame, stage1: Stage1, scored: Stage1) -> pd.DataFrame:
    """Return the table with what the label check and each worker's own model say of its samples."""
    ids_m, outputs_mC = samples.index, embed_final(scored)[1]
    samples = samples.assign(
        suspicion=suspect_labels(stage1)[ids_m],
        is_contradicted=find_contradicted(stage1)[ids_m],
        is_memorized=find_memorized(stage1)[ids_m],
        error=measure_errors(scored.job, outputs_mC),
    )
    if not stage1.job.dataset.task.one_class:
        return samples
    probabilities_mC = outputs_mC.softmax(1).numpy()
    probabilities_m = probabilities_mC[np.arange(len(samples)), samples.label]
    return samples.assign(probability=probabilities_m, rival_lead=probabilities_mC.max(1) - probabilities_m)


def measure_errors(job: Job, outputs_mC: Tensor) -> np.ndarray:
    """Return the size [m] of a model's error on each sample: the norm of the loss's gradient at the outputs."""
    task = job.dataset.task
    targets_m = task.encoded(job.dataset.targets_n)[torch.cat(job.shards)]
    return task.residuals(outputs_mC, targets_m).norm(dim=1).numpy()


def embed_final(run: Stage1) -> tuple[np.ndarray, Tensor]:
    """Return the features [m, F] and the outputs [m, C] of each sample under the final model of its worker."""
    features_mF, outputs_mC = run.job.once("features of selections", lambda: embed_samples(run))
    if not (np.isfinite(features_mF).all() and outputs_mC.isfinite().all()):
        raise UsageError("the outputs of a worker are not finite, so no cover is found: use a smaller --lr.")
    return features_mF, outputs_mC


def embed_samples(run: Stage1, rows_ND: Tensor | None = None) -> tuple[np.ndarray, Tensor]:
    """Return the same under any models of the workers."""
    features, outputs = [], []
    with bar(len(run.job.train_ids), "computing features", "sample", run.config.quiet) as ticks:
        for features_kF, outputs_kC in run.run.embed_shards(rows_ND):
            features.append(features_kF)
            outputs.append(outputs_kC)
            ticks.update(len(features_kF))
    return torch.cat(features).numpy(), torch.cat(outputs)


def train_on_kept(
    stage1: Stage1, plan: short_trainings.GrowthPlan, table: pd.DataFrame
) -> tuple[np.ndarray, np.ndarray]:
    """Train briefly on the kept rows. Return the features [m, F] and the errors [m] of all rows."""
    if not stage1.config.quiet:
        say_once(f"growing the kept samples from a cover, in {plan.additions} additions")
    priorities_n = torch.zeros(len(stage1.job.dataset.targets_n), dtype=torch.float64)
    priorities_n[table.index.tolist()] = torch.tensor(table.priority.to_numpy())
    ids = add_second_samples(stage1.job, torch.from_numpy(list_kept(table)), priorities_n)
    with bar(plan.rounds, f"training on {len(ids):,} samples", "round", stage1.config.quiet) as ticks:
        rows_ND = short_trainings.train_briefly(stage1, ids.numpy(), plan.rounds, ticks.update)
    features_mF, outputs_mC = embed_samples(stage1, rows_ND)
    return features_mF, measure_errors(stage1.job, outputs_mC)
