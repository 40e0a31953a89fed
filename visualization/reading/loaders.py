"""Records as the pictures need them, every value checked: a damaged file is one line of text, never a traceback.

``null`` in a record stands for a figure that was not finite and comes back as NaN; where a picture cannot
do without the figure, it counts as damage.
Legend: N workers, n samples, M groups of the audit, R ratios, E edges.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np

from decentralized.utils.errors import UsageError
from decentralized.utils.stored.checked_json import Record, damaged
from decentralized.utils.stored.run_files import (
    PathLike,
    Run,
    metric_from,
    metric_in,
    read_json,
    read_labels,
    read_partition,
    read_predictions,
)
from decentralized.utils.stored.run_result import BESIDE
from decentralized.visualization.drawing.measures import ACCURACY, Measure, Shown, shown_of
from decentralized.visualization.reading.legacy import with_runs

CURVES = ("epoch", "train_loss", "val_loss", "consensus_val_loss", "consensus_distance", "virtual_seconds", "bytes")
UNSCORED = ("random", "noprune")  # ways of pruning in which no score has a say
STAGES = ("stage1", "stage2", "control")  # of a pruning


# ---- a stage directory --------------------------------------------------------------------------


def load_shown(run_dir: PathLike) -> Shown:
    """What pictures of a stage show: as config.json says, or summary.json, or, of older runs, accuracy."""
    path = Path(run_dir, "config.json")
    record = Record(path, read_json(path)) if path.is_file() else None
    if record is not None and record.has("task"):
        task = record.part("task")
        metrics = task.parts("metrics")
        if not metrics:
            raise damaged(path, "task.metrics is empty")
        return shown_of(task.text("kind"), Measure(**metric_from(metrics[0])), tuple(task.texts("names")))
    path = Path(run_dir, "summary.json")
    metric = Measure(**metric_in(Record(path, read_json(path)))) if path.is_file() else ACCURACY
    return Shown() if metric == ACCURACY else shown_of("", metric)


def load_lines(run_dir: PathLike) -> list[dict[str, Any]]:
    """The lines of metrics.jsonl with the curves that pictures show; what is not finite is None or, in the
    lists by worker, NaN."""
    path, workers, name = Path(run_dir, "metrics.jsonl"), None, load_shown(run_dir).metric.name
    curves = (*CURVES, f"val_{name}", f"consensus_val_{name}")
    lines = []
    for k, values in enumerate(Run(run_dir).metrics, start=1):
        record = Record(path, values, f"line {k}")
        line: dict[str, Any] = {"round": record.number("round")}
        for key in filter(record.has, curves):
            value = record.number(key, known=False)
            line[key] = None if np.isnan(value) else value
        for key in filter(record.has, ("worker_val_loss", f"worker_val_{name}")):
            values_N = record.numbers(key, workers)
            workers = len(values_N)
            line[key] = values_N.tolist()
        lines.append(line)
    return lines


def load_summary(run_dir: PathLike) -> dict[str, Any]:
    """Of summary.json the figures that pictures show: ``test_<metric>``, ``test_loss``, ``worker_test_<metric>`` [N],
    ``finetune``, ``auroc`` (by finding; NaN: not known), what stands ``beside`` accuracy by its name, and the
    ``commonest`` answer and the share of samples that it is right on, each None where the stage has none."""
    path = Path(run_dir, "summary.json")
    record = Record(path, read_json(path))
    of_model, of_workers = (f"{who}_{load_shown(run_dir).metric.name}" for who in ("test", "worker_test"))
    areas = record.part("test_auroc_by_class") if record.has("test_auroc_by_class") else None
    common = record.part("commonest") if record.has("commonest") else None
    return {
        of_model: record.number(of_model) if record.has(of_model) else None,
        "beside": {n: record.number(f"test_{n}") for n in BESIDE if record.has(f"test_{n}")},
        "commonest": common and (common.text("name"), common.number("share")),
        "test_loss": record.number("test_loss") if record.has("test_loss") else None,
        of_workers: record.numbers(of_workers) if record.has(of_workers) else None,
        "finetune": _finetune(record.part("finetune")) if record.has("finetune") else None,
        "auroc": None if areas is None else {name: areas.number(name, known=False) for name in areas.values},
    }


def _finetune(record: Record) -> dict[str, Any]:
    before_N = record.numbers("before")
    return {
        "before": before_N,
        "after": record.numbers("after", len(before_N)),
        "epochs": record.count("epochs"),
        "head_only": bool(record.values.get("head_only")),
    }


def load_right(run_dir: PathLike) -> tuple[int, int] | None:
    """How many test samples the run's model is right on, and of how many; None where predictions.npz is not there."""
    path = Path(run_dir, "predictions.npz")
    if not path.is_file():
        return None
    targets_m, predicted_m = read_predictions(run_dir)
    if targets_m.ndim != 1 or not len(targets_m) or predicted_m.ndim != 1:
        raise damaged(path, "'targets' and 'predicted' must be lists, and not empty")
    return int((targets_m == predicted_m).sum()), len(targets_m)


def load_values(run_dir: PathLike) -> tuple[np.ndarray, np.ndarray]:
    """Of a regression the test targets (float [m, 2, C]: values, and the forecast to beat) and what the run's model
    predicts (float [m, C])."""
    targets_m2C, predicted_mC = (values.astype(np.float64) for values in read_predictions(run_dir))
    if targets_m2C.ndim != 3 or targets_m2C.shape[1] != 2 or targets_m2C[:, 0].shape != predicted_mC.shape:
        raise damaged(Path(run_dir, "predictions.npz"), "'targets' must be [m, 2, C] and 'predicted' [m, C]")
    return targets_m2C, predicted_mC


def was_pruned(run_dir: PathLike) -> bool:
    """Whether scores, and so the validation samples, decided what the run trains on."""
    path = Path(run_dir, "config.json")
    if not path.is_file():
        return False
    record = Record(path, read_json(path))
    return record.has("pruning") and record.part("pruning").values.get("algorithm") not in UNSCORED


def load_topology(run_dir: PathLike) -> dict[str, Any]:
    """The graph of topology.json: its matrices by receiver, sender and weight [E]."""
    path = Path(run_dir, "topology.json")
    record = Record(path, read_json(path))
    workers, matrices = record.count("num_workers", least=1), []
    for matrix in record.parts("matrices"):
        receiver_E = matrix.indices("receiver", below=workers)
        if len(np.unique(receiver_E)) < workers:
            raise damaged(path, f"{matrix.name} has no row for some of the {workers} workers")
        sender_E = matrix.indices("sender", below=workers)
        weight_E = matrix.numbers("weight", known=True)
        if not len(receiver_E) == len(sender_E) == len(weight_E):
            raise damaged(path, f"the lists of {matrix.name} differ in length")
        matrices.append({"receiver": receiver_E, "sender": sender_E, "weight": weight_E})
    if not matrices:
        raise damaged(path, "it has no matrix")
    gap = record.number("spectral_gap") if record.has("spectral_gap") else None
    return {"mode": record.text("mode"), "num_workers": workers, "matrices": matrices, "spectral_gap": gap}


def load_partition(run_dir: PathLike, samples: int) -> list[np.ndarray]:
    """The sample ids of each worker, all of them among the data set's ``samples``."""
    path, shards = Path(run_dir, "partition.npz"), read_partition(run_dir)
    if not shards:
        raise damaged(path, "it holds no worker")
    if any(ids.ndim != 1 or ids.dtype.kind != "i" or ids.min(initial=0) < 0 for ids in shards):
        raise damaged(path, "sample ids must be whole numbers from 0 on")
    largest = max(int(ids.max(initial=-1)) for ids in shards)
    if largest >= samples:
        raise UsageError(
            f"partition.npz names sample {largest}, labels.npz ends at {samples - 1}: "
            "they are of different runs; restore one of them"
        )
    return shards


def load_labels(run_dir: PathLike) -> tuple[np.ndarray, list[str]]:
    """The label of each sample id (int64 [n]) and a name for each class that occurs."""
    path, (labels_n, names) = Path(run_dir, "labels.npz"), read_labels(run_dir)
    if labels_n.ndim != 1 or labels_n.dtype.kind != "i" or labels_n.min(initial=0) < 0:
        raise damaged(path, "labels must be whole numbers from 0 on")
    if labels_n.max(initial=0) >= len(names):
        raise damaged(path, f"label {labels_n.max(initial=0)} has no class name")
    return labels_n, names


# ---- influence ----------------------------------------------------------------------------------


def load_corruption(run_dir: PathLike) -> dict[str, Any]:
    """What was made bad on purpose: ``flipped`` sample ids and ``bad_workers``; empty if nothing was."""
    path = Path(run_dir, "corruption.json")
    if not path.exists():
        return {"flipped": [], "bad_workers": []}
    record = Record(path, read_json(path))
    return {key: record.indices(key).tolist() for key in ("flipped", "bad_workers")}


def load_node_view(path: PathLike) -> dict[str, Any]:
    """``node_view_<algorithm>.json``; ``table`` is float64 [N, N] or None."""
    record = Record(path, read_json(path))
    influence_N = record.numbers("worker_influence")
    workers = len(influence_N)
    return {
        "algorithm": record.text("algorithm"),
        "worker_influence": influence_N,
        "bad_workers": record.indices("bad_workers", below=workers).tolist() if record.has("bad_workers") else [],
        "hops": record.count("hops") if record.has("hops") else 1,
        "table": record.table("table", workers) if record.has("table") else None,
    }


def load_audit(folder: PathLike) -> dict[str, Any]:
    """audit.json: ``actual`` [M], and ``predicted`` [M], ``lds`` and ``interval`` of each method (NaN: undefined)."""
    path = Path(folder, "audit.json")
    record = Record(path, read_json(path))
    parts, actual_M, methods = record.part("methods"), record.numbers("actual"), {}
    for name in parts.values:
        method = parts.part(name)
        methods[name] = {
            "predicted": method.numbers("predicted", len(actual_M)),
            "lds": method.number("lds", known=False),
            "interval": method.numbers("interval", 2).tolist() if method.has("interval") else None,
        }
    target, fraction = record.text("target"), record.number("fraction")
    objective = record.text("objective") if record.has("objective") else "loss"
    return {"target": target, "objective": objective, "fraction": fraction, "actual": actual_M, "methods": methods}


def load_comparison(path: PathLike) -> dict[str, Any]:
    """comparison_<method>_<ratio>.json, of one run or over seeds.

    ``runs`` and ``figures``: for ``stage1``, ``stage2`` and ``control`` (None: there is none) the stage directories
    and their figures of the ``metric`` on the test set, a list with an entry a seed. ``over_stage1``, ``over_random``:
    mean and ends of the interval (NaN: not known), or None.
    """
    record, folder = Record(path, with_runs(Path(path), read_json(path))), Path(path).parent
    several = record.has("seeds")
    seeds = record.count("seeds", least=1) if several else 1
    runs, figures = record.part("runs"), {}
    metric = Measure(**metric_in(record if several or not record.has("stage1") else record.part("stage1")))
    dirs = {name: [folder / run for run in runs.texts(name)] if runs.has(name) else None for name in STAGES}
    for name, there in dirs.items():
        if there is not None and len(there) != seeds:
            raise damaged(path, f"runs.{name} is not of length {seeds}")
        key = f"{name}_test_{metric.name}" if several else name
        part = record.part(key) if there is not None and record.has(key) else None
        if part is None:
            figures[name] = None
        elif several:
            figures[name] = part.numbers("values", seeds)
        else:
            figures[name] = np.array([part.number(f"test_{metric.name}", known=False)])
    if figures["stage1"] is None or figures["stage2"] is None:
        raise damaged(path, f"it has no test {metric.words} of stage 1 or stage 2")
    over = {key: record.numbers(key, 3) if record.has(key) else None for key in ("over_stage1", "over_random")}
    return {
        "algorithm": record.text("algorithm"),
        "ratio": record.number("ratio"),
        **{key: record.count(key, least=1) if record.has(key) else 1 for key in ("steps", "folds")},
        "seeds": seeds,
        "runs": dirs,
        "metric": metric,
        "figures": figures,
        "verdict": record.text("verdict") if record.has("verdict") else None,
        **over,
    }


def load_sweep(folder: PathLike) -> dict[str, Any]:
    """sweep.json: ``ratios`` [R], the test figures [R] (of the ``metric``) of each method and that of stage 1, their
    standard deviations over ``seeds`` seeds (None: not known)."""
    path = Path(folder, "sweep.json")
    record = Record(path, read_json(path))
    ratio_R, parts, stage1 = record.numbers("ratios", known=True), record.part("methods"), record.part("stage1")
    metric = Measure(**metric_in(record))
    key, methods = f"test_{metric.name}", {}
    for name in parts.values:
        method = parts.part(name)
        known = method.has(f"{key}_std")
        methods[name] = {
            key: method.numbers(key, len(ratio_R)),
            f"{key}_std": method.numbers(f"{key}_std", len(ratio_R), least=0) if known else None,
        }
    known = stage1.has(f"{key}_std")
    full = {
        key: stage1.number(key),
        f"{key}_std": stage1.number(f"{key}_std") if known else None,
    }
    seeds = record.count("seeds", least=1) if record.has("seeds") else None
    return {"ratios": ratio_R, "methods": methods, "stage1": full, "metric": metric, "seeds": seeds}
