"""Compare each owner's models on its own test samples: alone, together and personal, and say which one to use.

The terminal, the overview and the report all show this table, for simulated and for real owners.

Legend: m test samples, k test samples of an owner, S seeds.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from decentralized.storage.checked_json import damaged
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.owner_results import MOST_PRINTED, format_figure
from decentralized.storage.run_files import read_own_tests, read_predictions
from decentralized.storage.run_result import Interval, Metric
from decentralized.storage.sentences import align_columns, shorten_name
from decentralized.utils.statistics import FEWEST_TO_COMPARE, paired_interval

BASELINES = ("alone", "together")
MODELS = (*BASELINES, "personal")
BASELINE_WORDS = {"alone": "training alone", "together": "the averaged model"}
NETWORK = "neural network"
FEWEST_OF_CLASS = 5  # test samples, for a recommendation
MAIN_CLASSES = 5  # only so many of an owner's commonest classes need them: among many classes, some are always rare
RARE_CLASS = f"the test set is too small to tell which model is best: a class has fewer than {FEWEST_OF_CLASS} samples"
UNKNOWN: Interval = (math.nan, math.nan, math.nan)

Arrays = Mapping[str, np.ndarray]


@dataclass(frozen=True)
class OwnRow:
    """Hold the results of an owner on its own test samples; NaN where there is none.

    alone_model: which model stands for "alone"; empty where there is none
    values, losses: the run's metric and the loss of each of ``MODELS``
    loss_gains: by how much the personal model's loss is lower than that of each of ``BASELINES``
    accuracy_gains: by how much its accuracy is higher; unknown in a regression
    constant_models: those that are right on just the samples of one class, as a constant answer is
    """

    name: str
    samples: int
    alone_model: str
    values: Mapping[str, float]
    losses: Mapping[str, float]
    loss_gains: Mapping[str, Interval]
    accuracy_gains: Mapping[str, Interval]
    has_rare_class: bool = False
    constant_models: frozenset[str] = frozenset()


@dataclass(frozen=True)
class OwnTable:
    """Hold a row for each owner in the order of the workers, as means over seeds.

    total: over the test samples of all owners that have trained
    has_named_owners: else the test samples were dealt to simulated workers by their mixes of classes
    lacks_networks: ``--compare_alone`` would add the networks that are trained alone
    """

    metric: Metric
    owners: list[OwnRow]
    total: OwnRow
    has_named_owners: bool
    lacks_networks: bool
    seeds: int = 1

    @property
    def rows(self) -> list[OwnRow]:
        """Return the rows to show. A single owner needs no total."""
        return self.owners if len(self.owners) == 1 else [*self.owners, self.total]

    @property
    def baseline(self) -> str:
        """Return what the personal models are compared with where there is room for one interval."""
        return "alone" if any(owner.alone_model for owner in self.owners) else "together"


@dataclass(frozen=True)
class Advice:
    """Hold which model an owner should use: a sentence, a few words for a plot, and good, bad or unknown."""

    sentence: str
    label: str
    kind: str


# ---- numbers ------------------------------------------------------------------------------------------


def compare_own_models(stages: Sequence[RunFolder]) -> OwnTable | None:
    """Read the table of a stage, or of one stage for each seed; None without personal models or own test samples."""
    if not stages or not all(stage.is_finished and stage.own_tests_path.is_file() for stage in stages):
        return None
    tables = []
    for stage in stages:
        try:
            tables.append(compare_seed(stage))
        except (KeyError, IndexError, TypeError, ValueError) as error:
            raise damaged(stage.own_tests_path, "it or the file of that name in alone/ lacks results") from error
    first = tables[0]
    if not first.total.samples:
        return None
    rows_by_name: dict[str, list[OwnRow]] = {}
    for table in tables:
        for row in table.owners:
            rows_by_name.setdefault(row.name, []).append(row)
    return OwnTable(
        metric=first.metric,
        owners=[average_rows(rows) for rows in rows_by_name.values()],
        total=average_rows([table.total for table in tables]),
        has_named_owners=first.has_named_owners,
        lacks_networks=any(table.lacks_networks for table in tables),
        seeds=len(tables),
    )


def compare_seed(stage: RunFolder) -> OwnTable:
    """Return the table of one seed."""
    tests, metric = read_own_tests(stage), stage.read_metric()
    if (labels_m := read_test_classes(stage)) is not None:
        tests["label"] = labels_m
    baseline = stage.parent.alone
    networks = read_own_tests(baseline) if baseline.is_finished and baseline.own_tests_path.is_file() else None
    if networks is not None and not np.array_equal(networks["owner"], tests["owner"]):
        networks = None
    alone_models = [choose_alone_model(tests, networks, number) for number in range(len(tests["simple_names"]))]

    owner_m = tests["owner"]
    is_network_m = np.isin(owner_m, [number for number, model in enumerate(alone_models) if model == NETWORK])
    for kind in ("loss", "score"):
        network_m = np.nan if networks is None else networks[f"network_{kind}"]
        tests[f"alone_{kind}"] = np.where(is_network_m, network_m, tests[f"simple_{kind}"])

    has_named_owners = bool(tests["has_named_owners"])
    owners = []
    for number, name in enumerate(tests["names"].tolist()):
        alone_model = alone_models[number] if number < len(alone_models) else ""
        owners.append(measure_row(name, alone_model, tests, np.flatnonzero(owner_m == number), metric))
    total_name = "all owners" if has_named_owners else "all workers"
    if len(owners) > len(alone_models):
        total_name = "all that trained"
    trained_ids = np.flatnonzero((owner_m >= 0) & (owner_m < len(alone_models)))
    total = measure_row(total_name, "", tests, trained_ids, metric)
    return OwnTable(metric, owners, total, has_named_owners, networks is None and bool(tests["can_train_alone"]))


def read_test_classes(stage: RunFolder) -> np.ndarray | None:
    """Return the class [m] of each test sample; None in other tasks."""
    targets_m = read_predictions(stage)[0] if stage.predictions_path.is_file() else None
    return targets_m if targets_m is not None and targets_m.ndim == 1 else None


def has_rare_class(labels_k: np.ndarray | None) -> bool:
    """Return whether test samples have only one class, or too few samples of one, to compare models."""
    if labels_k is None:
        return False
    counts = sorted(np.unique(labels_k, return_counts=True)[1].tolist())
    return len(counts) < 2 or min(counts[-MAIN_CLASSES:]) < FEWEST_OF_CLASS


def choose_alone_model(tests: Arrays, networks: Arrays | None, owner: int) -> str:
    """Return the name of an owner's better model alone, judged by held-out samples that are not test samples."""
    simple_name = str(tests["simple_names"][owner])
    if networks is None:
        return simple_name
    if not simple_name or networks["held_out_loss"][owner] < tests["held_out_loss"][owner]:
        return NETWORK
    return simple_name


def measure_row(name: str, alone_model: str, tests: Arrays, ids_k: np.ndarray, metric: Metric) -> OwnRow:
    """Return the results on these test samples."""
    if not len(ids_k):
        unknown, no_gains = dict.fromkeys(MODELS, math.nan), dict.fromkeys(BASELINES, UNKNOWN)
        return OwnRow(name, 0, "", unknown, unknown, no_gains, no_gains)
    losses = {model: tests[f"{model}_loss"][ids_k] for model in MODELS}
    scores = {model: tests[f"{model}_score"][ids_k] for model in MODELS}
    known = max(1.0, float(tests["known"][ids_k].sum()))
    values = {model: float(scores_k.sum()) / known for model, scores_k in scores.items()}
    accuracy_gains = dict.fromkeys(BASELINES, UNKNOWN)
    if metric.is_share:
        accuracy_gains = {model: measure_gain(scores["personal"], scores[model], 1.0) for model in BASELINES}
    else:
        values = {model: math.sqrt(value) for model, value in values.items()}
    labels_k = tests["label"][ids_k] if "label" in tests else None
    constant_models = []
    for model, scores_k in scores.items():
        if labels_k is not None and np.array_equal(scores_k, labels_k == labels_k[scores_k.argmax()]):
            constant_models.append(model)
    return OwnRow(
        name=name,
        samples=len(ids_k),
        alone_model=alone_model,
        values=values,
        losses={model: float(losses_k.mean()) for model, losses_k in losses.items()},
        loss_gains={model: measure_gain(losses[model], losses["personal"], None) for model in BASELINES},
        accuracy_gains=accuracy_gains,
        has_rare_class=has_rare_class(labels_k),
        constant_models=frozenset(constant_models),
    )


def measure_gain(a_k: np.ndarray, b_k: np.ndarray, largest: float | None) -> Interval:
    """Return the mean of a - b, with its paired interval where the samples are enough for one."""
    if not np.isfinite(a_k).all() or not np.isfinite(b_k).all():
        return UNKNOWN
    mean, low, high = paired_interval(a_k, b_k, largest)
    return (mean, low, high) if len(a_k) >= FEWEST_TO_COMPARE else (mean, math.nan, math.nan)


def average_rows(seeds: Sequence[OwnRow]) -> OwnRow:
    """Return the means over seeds. The ends of intervals are averaged too, because seeds share the test samples."""

    def average_intervals(intervals: list[Interval]) -> Interval:
        mean, low, high = np.mean(intervals, axis=0).tolist()
        return mean, low, high

    alone_models = {row.alone_model for row in seeds}
    return OwnRow(
        name=seeds[0].name,
        samples=round(sum(row.samples for row in seeds) / len(seeds)),
        alone_model=seeds[0].alone_model if len(alone_models) == 1 else "varies by seed",
        values={model: float(np.mean([row.values[model] for row in seeds])) for model in MODELS},
        losses={model: float(np.mean([row.losses[model] for row in seeds])) for model in MODELS},
        loss_gains={model: average_intervals([row.loss_gains[model] for row in seeds]) for model in BASELINES},
        accuracy_gains={model: average_intervals([row.accuracy_gains[model] for row in seeds]) for model in BASELINES},
        has_rare_class=any(row.has_rare_class for row in seeds),
        constant_models=frozenset(model for row in seeds for model in row.constant_models),
    )


# ---- words --------------------------------------------------------------------------------------------


def advise_owner(row: OwnRow) -> Advice:
    """Return which model an owner should use. A difference is clear where the interval of the loss excludes 0."""
    if not row.samples:
        return Advice("without test samples of its own, the best model is not known", "no test samples", "unknown")
    if row.has_rare_class:
        return Advice(RARE_CLASS, "too few to tell", "unknown")
    if not math.isfinite(row.losses["personal"]):
        return recommend_model(row, "together", "use the averaged model; there is no personal model", "unknown")
    gains = {model: gain for model, gain in row.loss_gains.items() if math.isfinite(gain[0])}
    winners = [model for model, (_, _, high) in gains.items() if high < 0]
    if winners:
        best = min(winners, key=lambda model: row.losses[model])
        words = f"the {row.alone_model} trained alone" if best == "alone" else BASELINE_WORDS[best]
        if best == "alone" and row.alone_model == "varies by seed":
            words = "a model trained alone"
        return recommend_model(row, best, f"use {words}; it is clearly better than the personal model", "bad")
    beaten = [BASELINE_WORDS[model] for model, (_, low, _) in gains.items() if low > 0]
    if not beaten:
        return Advice("the test set is too small to tell which model is best", "too few to tell", "unknown")
    sentence = f"use the personal model; it is clearly better than {' and '.join(beaten)}"
    if undecided := [BASELINE_WORDS[model] for model in gains if BASELINE_WORDS[model] not in beaten]:
        sentence += f", and the test set is too small to tell it from {undecided[0]}"
    return recommend_model(row, "personal", sentence, "good")


def recommend_model(row: OwnRow, model: str, sentence: str, kind: str) -> Advice:
    """Return the advice to use a model, unless that model always gives the same answer."""
    if model in row.constant_models:
        return Advice(f"no model is recommended: the best one ({model}) always gives the same answer", "none", "bad")
    return Advice(sentence, f"use {model}", kind)


def list_advice(table: OwnTable) -> list[str]:
    """Return a sentence for each group of owners that get the same advice."""
    names_by_sentence: dict[str, list[str]] = {}
    for row in table.owners:
        name = shorten_name(row.name) if table.has_named_owners else f"worker {row.name}"
        names_by_sentence.setdefault(advise_owner(row).sentence, []).append(name)
    lines = []
    for sentence, names in names_by_sentence.items():
        if len(names) > MOST_PRINTED:
            names = [*names[:MOST_PRINTED], f"and {len(names) - MOST_PRINTED:,} more"]
        lines.append(f"{', '.join(names)}: {sentence}")
    return lines


def format_loss(loss: float) -> str:
    """Return a loss; a dash where it is unknown."""
    return f"{loss:.3f}" if math.isfinite(loss) else "-"


def format_loss_gain(gain: Interval) -> str:
    """Return a difference of losses, with its interval where it has one."""
    mean, low, high = gain
    if not math.isfinite(mean):
        return "-"
    return f"{mean:+.3f} [{low:+.3f}, {high:+.3f}]" if math.isfinite(low) else f"{mean:+.3f}"


def title_table(table: OwnTable) -> str:
    """Return what the table shows."""
    unit = f" in {table.metric.unit}" if table.metric.unit else ""
    whose = "each owner's own test samples" if table.has_named_owners else "test samples like each worker's own"
    seeds = f", mean of {table.seeds} seeds" if table.seeds > 1 else ""
    return f"{table.metric.words}{unit} (and loss) on {whose}{seeds}"


def describe_total(table: OwnTable) -> str:
    """Return the metric of all owners on their own test samples."""
    values = {model: value for model, value in table.total.values.items() if math.isfinite(value)}
    return ", ".join(f"{table.metric.format(value)} {model}" for model, value in values.items())


def describe_missing_networks(table: OwnTable) -> str:
    """Return how to get the networks that are trained alone; empty where they are there."""
    return "no network was trained alone: --compare_alone adds that" if table.lacks_networks else ""


def describe_own_table(table: OwnTable) -> str:
    """Return the table for the terminal, and which model each owner should use."""
    noun = "owner" if table.has_named_owners else "worker"
    cells = [[noun, "samples", *MODELS, f"loss saved over {table.baseline}", "trained alone"]]
    for row in table.rows:
        results = [format_result(table.metric, row, model) for model in MODELS]
        gain = format_loss_gain(row.loss_gains[table.baseline])
        cells.append([shorten_name(row.name), f"{row.samples:,}", *results, gain, row.alone_model])
    if (more := len(table.owners) - MOST_PRINTED) > 1:
        cells[1 + MOST_PRINTED : -1] = [[f"({more:,} more in the report)", *[""] * (len(cells[0]) - 1)]]
    lines = [f"{title_table(table)}, and how much the personal model lowers the loss (95 % interval):"]
    lines += [f"  {line}" for line in align_columns(cells).split("\n")]
    lines += [*list_advice(table), describe_missing_networks(table)]
    return "\n".join(filter(None, lines))


def format_result(metric: Metric, row: OwnRow, model: str) -> str:
    """Return the metric of an owner's model with its loss in parentheses; a dash where it is unknown."""
    if not math.isfinite(row.values[model]):
        return "-"
    return f"{format_figure(metric, row.values[model])} ({format_loss(row.losses[model])})"
