"""What the JSON files of a run hold, as types that are checked when they are read; summary.json is in run_result.py.

Records are dictionaries, because users' plots get them as such. Legend: N workers, M groups of the audit, R ratios.
"""

from __future__ import annotations

import math
import sys
from pathlib import Path
from typing import Annotated, Any, TypedDict

from decentralized.storage.checked_json import (
    Array,
    Count,
    Deviations,
    Ends,
    Estimate,
    Ids,
    Indices,
    Key,
    KnownNumbers,
    Number,
    Numbers,
    Positive,
    Record,
)
from decentralized.storage.run_result import Metric, StoredMetric, find_metric

CURVES = ("epoch", "train_loss", "val_loss", "consensus_val_loss", "consensus_distance", "virtual_seconds", "bytes")
STAGES = ("stage1", "stage2", "control", "equal_steps")  # of a pruning; the last: all samples for --stage2_epochs
One = Annotated[Positive, Key(default=1)]
Evaluation = dict[str, Any]  # a line of metrics.jsonl, whose keys depend on the metric


class StoredTask(TypedDict):
    kind: str
    metrics: list[StoredMetric]
    names: list[str]


class NetworkStage(TypedDict):
    share: float
    parameters: Count
    blocks: list[str]


class Setup(TypedDict):
    """config.json. ``config``: the value of every flag."""

    config: Annotated[dict[str, Any], Key(default={})]
    task: StoredTask | None
    pruning: dict[str, Any] | None
    owners: list[str] | None
    stages: list[NetworkStage] | None


class Corruption(TypedDict):
    """corruption.json: the samples and workers that were made bad on purpose."""

    flipped: Ids
    bad_workers: Ids


class Matrix(TypedDict):
    receiver: Indices
    sender: Indices
    weight: KnownNumbers


class Graph(TypedDict):
    """topology.json."""

    num_workers: Positive
    matrices: list[Matrix]
    mode: str
    spectral_gap: float | None


class NodeView(TypedDict):
    """node_view_<method>.json. ``table``: [N, N]."""

    worker_influence: Numbers
    algorithm: str
    bad_workers: Annotated[Ids, Key(default=[])]
    hops: One
    is_centred: bool | None
    doubt: str | None  # why the scores may be unreliable
    table: Array | None


class Dispute(TypedDict):
    """Some ``owners`` give a ``label`` to what their ``opponents`` give the ``other_label``."""

    owners: list[Count]
    label: str
    opponents: list[Count]
    other_label: str
    is_minority: bool


class WorkerVerdict(TypedDict):
    """workers.json. It has either the ``scores`` [N] with their intervals, or the ``obstacle`` to a verdict."""

    workers: list[str]
    scores: Numbers | None
    low: Numbers | None
    high: Numbers | None
    harmful: Annotated[Ids, Key(default=[])]
    obstacle: str | None
    advice: list[str] | None  # this and the following: from format 20 on
    disputes: list[Dispute] | None


class AuditedMethod(TypedDict):
    predicted: Numbers
    lds: Number
    interval: Ends | None
    title: str | None
    is_centred: bool | None


class Audit(TypedDict):
    """audit.json of one run. ``actual``, and ``predicted`` of each method: [M]."""

    methods: dict[str, AuditedMethod]
    actual: Numbers
    target: str
    fraction: float
    objective: Annotated[str, Key(default="loss")]
    ceiling: float | None


class Loser(TypedDict):
    """A class or a worker (``kind``) whose ``metric`` is measurably worse after stage 2 than after stage 1."""

    kind: str
    name: str
    metric: str
    before: float
    after: float


class Refit(TypedDict):
    """A model whose last layer is fitted to the checked samples. ``lead``: of the refitted stage 2 over it, or over
    stage 1 if it is that model. Over several seeds, the results are means."""

    test_accuracy: Number
    test_loss: Number | None
    lead: Estimate
    folder: str | None


class Comparison(TypedDict):
    """comparison_<method>_<share>.json. ``runs``, ``figures``: for each of STAGES the folder and the test metric of
    each seed, or None. ``epochs``, ``models``: of both stages, where they differ. ``doubt``: why the scores may be
    unreliable. ``trainings``: the cost of ``--selection grow``."""

    algorithm: str
    ratio: float
    steps: One
    folds: One
    seeds: One
    selection: str | None
    losers: Annotated[list[Loser], Key(default=[])]
    verdict: str | None
    over_stage1: Estimate | None
    over_random: Estimate | None
    over_equal_steps: Estimate | None
    test_losses: Numbers | None  # of the same network on all samples, and of the new model
    loss_change: Estimate | None
    fallbacks: Count | None  # the seeds in which auto has given up its stage 2
    validation_losses: Numbers | None  # which have decided that, of one seed
    epochs: list[float] | None
    models: list[str] | None
    is_distilled: bool | None
    is_centred: bool | None
    is_continued: bool | None
    is_auto: bool | None
    is_reweighted: bool | None
    lacks_own_tests: bool | None  # its results are without the test samples of the dropped owners
    check_failure: str | None
    no_harm: list[str] | None
    is_by_label_check: bool | None  # auto has found no harmful sample
    is_by_magnitude: bool | None  # the negated scores would keep the same samples
    triage: dict[str, list[float]] | None  # the shares for which each of its rules has chosen
    control_flags: list[str] | None  # that repeat the pruning beside random scores
    missed_classes: list[str] | None
    refits: dict[str, Refit] | None
    judge: str | None
    judge_accuracy: float | None
    removed_by: dict[str, Count] | None
    saved: dict[str, list[Count]] | None
    doubt: str | None
    is_guessing: bool | None
    has_picked_checks: bool | None
    trainings: float | None
    metric: Metric
    runs: dict[str, list[Path] | None]
    figures: dict[str, Array | None]


class ExperimentStage(TypedDict):
    """A training. ``name``: of its column. ``share``: None where it has all samples. ``value``: its test result."""

    name: str
    folder: str
    share: float | None
    value: Number | None
    over_random: Estimate | None
    method: str | None  # this and the following: from format 11 on, of prunings by scores
    selection: str | None
    over_random_scores: Estimate | None
    flipped: Count | None  # labels that were flipped on purpose, among its samples
    label_note: str | None  # why labels that seem wrong have stayed
    check_notes: list[str] | None  # what limits the label check
    tie_note: str | None  # how many of the kept samples ties have decided
    check_failure: str | None  # why the labels were not checked
    no_harm: list[str] | None  # what follows where the test of harm has found nothing
    is_by_label_check: bool | None
    is_by_magnitude: bool | None
    triage: dict[str, list[float]] | None
    is_reweighted: bool | None  # unlike in stage 1, its workers count by their samples
    for_shares: list[str] | None  # whose control on all samples it is, if there are several
    is_centred: bool | None  # its scores, of DICE or Delete
    judge: str | None  # of --check_with
    judge_accuracy: float | None
    removed_by: dict[str, Count] | None  # the judge, and the scores
    fallbacks: Count | None  # 1 if auto has given it up
    is_auto: bool | None  # its share is what --train_ratio auto has left
    costs: dict[str, float] | None  # from format 20 on: rounds, bytes and seconds
    table: str | None  # the file by which its selection has chosen


class ExperimentScores(TypedDict):
    """The scores of a method. Older versions have not timed them."""

    path: str
    seconds: float | None


class ExperimentRun(TypedDict):
    """One setting with one seed. Its ``folder`` is relative to the record, and its stages to that folder."""

    folder: str
    settings: dict[str, str]
    seed: Count
    metric: StoredMetric
    training: str  # how stage 2 differs from stage 1
    is_guessing: bool
    has_picked_checks: bool | None
    stages: list[ExperimentStage]
    scores: dict[str, ExperimentScores] | None  # by method; this and the following: from format 20 on
    samples: str | None  # a digest that runs share if an id means the same sample
    split: str | None  # one of the shards and of their planted noise


class Experiment(TypedDict):
    """experiment.json."""

    name: str
    command: str
    runs: list[ExperimentRun]
    failed: list[str]
    turn: Count | None  # counts the commands that wrote an experiment into this folder


class Suspect(TypedDict):
    """A sample whose label may be wrong. ``content``: its text, or the values of its row."""

    part: str
    sample: str
    source: str
    owner: str
    label: str
    suggested: str
    probability: Number
    is_wrong: bool
    content: str


class Tally(TypedDict):
    """The labels of a part of the data or of an owner: how many seem wrong, and how many are called so."""

    name: str
    samples: Count
    estimate: Number
    called: Count


class ReviewedSample(Suspect):
    """A suspect with all digits of its labels. ``original``: its label before the run's corrections. ``picture``: what
    follows 'data:image/' in the address of its picture, if it has one. ``twin_labels``: the other labels of samples
    that equal it. ``predicted``: the class that it looks like, if it belongs to a confusion. ``link``: the address
    of its image file."""

    original: str
    picture: str
    link: str | None
    twin_labels: list[str] | None
    predicted: str | None


class LabelReview(TypedDict):
    """What the report offers for review. ``kind`` and ``names``: of the task. ``earlier``: the run's corrections of all
    other samples, as rows of a file of corrections."""

    kind: str
    names: list[str]
    samples: list[ReviewedSample]
    earlier: list[dict[str, str]]


class LabelCheck(TypedDict):
    """label_check.json. ``lines``: the result in sentences."""

    lines: list[str]
    has_wrong_labels: bool
    is_unsure: bool
    parts: list[Tally]
    owners: list[Tally]
    suspects: list[Suspect]
    review: LabelReview | None


class SampleCounts(TypedDict):
    """influence/counts.json: how many samples are wrong or harmful, and by which ``rules`` they are wrong."""

    lines: list[str]
    rules: str


class Share(TypedDict):
    share: float
    change: Number
    interval: Ends


class Shares(TypedDict):
    """How held-out parts of the validation set judged the shares that a pruning could have kept."""

    algorithm: str
    chosen: float
    folds: Count
    shares: list[Share]


class SweptMethod(TypedDict):
    mean_R: Annotated[Numbers, Key("test_{}")]
    deviation_R: Annotated[Deviations | None, Key("test_{}_std")]


class Unpruned(TypedDict):
    mean: Annotated[float, Key("test_{}")]
    deviation: Annotated[float | None, Key("test_{}_std")]


class Sweep(TypedDict):
    """sweep.json: the test metric by the share of samples kept, with standard deviations over seeds."""

    ratios: KnownNumbers
    methods: dict[str, SweptMethod]
    stage1: Unpruned
    equal_steps: Unpruned | None
    selection: str | None
    epochs: list[float] | None
    models: list[str] | None
    is_distilled: bool | None
    is_centred: bool | None
    is_continued: bool | None
    judge: str | None
    judge_accuracy: float | None
    no_harm: list[str] | None
    triage: dict[str, list[float]] | None
    trainings: float | None
    seeds: Positive | None
    metric: Metric


class Cause(TypedDict):
    label: str
    worker: Count
    text: str | None
    source: str | None


class Explanation(TypedDict):
    """An entry of explain.json: a prediction, and the training samples behind it."""

    query: str
    source: str | None
    text: str | None
    predicted: str
    probability: float | None
    truth: str | None
    harmed: list[Cause]
    helped: list[Cause]


# ---- records whose values depend on each other --------------------------------------------------


def convert_evaluations(lines: list[Record], metric: str) -> list[Evaluation]:
    """Return the curves that plots show; what is not finite is None or, in the lists by worker, NaN."""
    evaluations, workers = [], None
    for line in lines:
        found: Evaluation = {"round": float(line.get("round", float))}
        for key in filter(line.has, (*CURVES, "consensus_test_loss", f"val_{metric}", f"consensus_val_{metric}")):
            found[key] = None if math.isnan(value := line.get(key, Number)) else float(value)
        for key in filter(line.has, ("worker_val_loss", f"worker_val_{metric}")):
            found[key] = line.get(key, Numbers).tolist()
            workers = len(found[key]) if workers is None else workers
            line.check_length(f"{line.name}.{key}", found[key], workers)
        evaluations.append(found)
    return evaluations


def pick_numbers(line: dict[str, Any]) -> Evaluation:
    """Return the finite numbers of a line of metrics.jsonl, which include those that an observer has added."""
    numbers = {key: value for key, value in line.items() if type(value) in (int, float)}
    return {key: float(value) for key, value in numbers.items() if abs(value) <= sys.float_info.max}


def convert_graph(record: Record) -> Graph:
    """Return a graph whose matrices have a row for each worker."""
    graph = record.convert(Graph)
    workers = graph["num_workers"]
    record.check(graph["matrices"], "it has no matrix")
    for k, matrix in enumerate(graph["matrices"]):
        name = f"matrices[{k}]"
        receiver_E, sender_E = matrix["receiver"], matrix["sender"]
        _check_workers(record, f"{name}.receiver", receiver_E, workers)
        _check_workers(record, f"{name}.sender", sender_E, workers)
        record.check(len(set(receiver_E.tolist())) == workers, f"{name} has no row for some of the {workers} workers")
        record.check(len(receiver_E) == len(sender_E) == len(matrix["weight"]), f"the lists of {name} differ in length")
    return graph


def convert_node_view(record: Record) -> NodeView:
    """Return the influence of the workers' data, with a square table."""
    import numpy as np

    view, rows = record.convert(NodeView, table=None), record.get("table", list[Numbers] | None)
    workers = len(view["worker_influence"])
    _check_workers(record, "bad_workers", view["bad_workers"], workers)
    if rows is not None:
        is_square = all(len(part) == workers for part in (rows, *rows))
        record.check(is_square, f"table is not a table of {workers} x {workers} numbers")
        view["table"] = np.array(rows)
    return view


def convert_worker_verdict(record: Record) -> WorkerVerdict:
    """Return a verdict with a score and an interval for each worker, or with none."""
    verdict = record.convert(WorkerVerdict)
    workers = len(verdict["workers"])
    _check_workers(record, "harmful", verdict["harmful"], workers)
    disputants = [k for one in verdict["disputes"] or () for k in (*one["owners"], *one["opponents"])]
    record.check(max(disputants, default=0) < workers >= len(verdict["advice"] or ()), "it names unknown workers")
    if verdict["obstacle"] is None:
        columns = verdict["scores"], verdict["low"], verdict["high"]
        is_whole = all(column is not None and len(column) == workers for column in columns)
        record.check(is_whole, f"scores, low and high are not lists of {workers} numbers")
    return verdict


def convert_audit(record: Record) -> Audit:
    """Return an audit with a prediction of each retraining by each method."""
    audit = record.convert(Audit)
    for name, method in audit["methods"].items():
        record.check_length(f"methods.{name}.predicted", method["predicted"], len(audit["actual"]))
    return audit


def convert_comparison(record: Record) -> Comparison:
    """Return a comparison of one run or over seeds, whose figures are stored in different places."""
    import numpy as np

    is_over_seeds, runs = record.has("seeds"), record.get("runs", Record)
    metric = find_metric(record if is_over_seeds or not record.has("stage1") else record.get("stage1", Record))
    found = record.convert(Comparison, metric=metric, runs=dict.fromkeys(STAGES), figures=dict.fromkeys(STAGES))
    for stage in filter(runs.has, STAGES):
        found["runs"][stage] = [Path(record.path).parent / name for name in runs.get(stage, list[str])]
        record.check_length(f"runs.{stage}", found["runs"][stage], found["seeds"])
        key = f"test_{metric.name}"
        if part := record.get(f"{stage}_{key}" if is_over_seeds else stage, Record | None):
            values_S = part.get("values", Numbers) if is_over_seeds else np.array([part.get(key, Number)], float)
            record.check_length(f"{part.name}.values", values_S, found["seeds"])
            found["figures"][stage] = values_S
    _check_both_stages(record, {"epochs": found["epochs"], "models": found["models"], **(found["saved"] or {})})
    _check_both_stages(record, {"test_losses": found["test_losses"], "validation_losses": found["validation_losses"]})
    has_both = all(found["figures"][stage] is not None for stage in ("stage1", "stage2"))
    record.check(has_both, f"it has no test {metric.words} of stage 1 or stage 2")
    return found


def convert_sweep(record: Record) -> Sweep:
    """Return a sweep with a result of each method for each ratio."""
    metric = find_metric(record)
    record.metric = metric.name
    sweep = record.convert(Sweep, metric=metric)
    _check_both_stages(record, {"epochs": sweep["epochs"], "models": sweep["models"]})
    for name, method in sweep["methods"].items():
        for end, values_R in ("", method["mean_R"]), ("_std", method["deviation_R"]):
            record.check_length(f"methods.{name}.test_{metric.name}{end}", values_R, len(sweep["ratios"]))
    return sweep


def _check_both_stages(record: Record, pairs: dict[str, Any]) -> None:
    for name, pair in pairs.items():
        record.check(pair is None or len(pair) == 2, f"{name} needs one value for each of the two stages")


def _check_workers(record: Record, name: str, ids: Array | list[int], workers: int) -> None:
    record.check(max(ids, default=-1) < workers, f"{name} is not a list of whole numbers from 0 to {workers - 1}")
