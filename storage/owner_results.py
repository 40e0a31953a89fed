"""What each owner of data gains over training alone, as a table and a sentence for the terminal, plots and reports."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean
from typing import NamedTuple

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_result import Metric, OwnerResult, Result
from decentralized.storage.sentences import align_columns, shorten_name

MOST_PRINTED = 50  # owners
AUROC = Metric("auroc")


class Pair(NamedTuple):
    """A figure of an owner's model trained alone, and of the run's model; NaN where there is none."""

    alone: float
    together: float


@dataclass(frozen=True)
class OwnerGain:
    """The metric and the AUROC of an owner on its ``own`` test samples, and the metric on ``all``. ``is_worker``: it
    has trained."""

    name: str
    is_worker: bool
    samples: int
    own: Pair
    auroc: Pair
    all: Pair


@dataclass(frozen=True)
class OwnerGains:
    """The owners of a run, as means over its seeds. ``total``: those that have trained, each on its own test samples.
    ``samples``: all test samples. Without a consensus the run's model of an owner is that of its worker."""

    metric: Metric
    owners: list[OwnerGain]
    total: OwnerGain
    samples: int
    has_consensus: bool
    seeds: int = 1

    @property
    def has_alone(self) -> bool:
        """Return whether owners were also trained alone."""
        return math.isfinite(self.total.all.alone)

    @property
    def has_own_samples(self) -> bool:
        """Return whether any test sample has an owner."""
        return any(owner.samples for owner in self.owners)

    @property
    def has_auroc(self) -> bool:
        """Return whether any owner has an AUROC."""
        return any(math.isfinite(owner.auroc.together) for owner in self.owners)

    @property
    def model(self) -> str:
        """Return what the run's model is called."""
        return "together" if self.has_consensus else "in this run"

    def list_columns(self) -> list[tuple[str, Metric, list[Pair]]]:
        """List the figures that are known, each with its heading, its metric, and the pairs of owners and total."""
        rows, columns = [*self.owners, self.total], []
        if self.has_own_samples:
            columns.append(("on its own", self.metric, [row.own for row in rows]))
        if self.has_auroc:
            columns.append(("AUROC on its own", AUROC, [row.auroc for row in rows]))
        return [*columns, (f"on all {self.samples:,}", self.metric, [row.all for row in rows])]


def read_gains(stages: Sequence[RunFolder]) -> OwnerGains | None:
    """Read the gains of a stage, or of one stage for each seed; None where its workers are not owners."""
    results = [(stage.read_result(), stage.parent.alone.read_result()) for stage in stages]
    return compare_owners([(together, alone) for together, alone in results if together])


def compare_owners(seeds: Sequence[tuple[Result, Result | None]]) -> OwnerGains | None:
    """Return the gains from the result of each seed and that of its workers alone; None where they name no owners.
    A baseline counts only where all seeds have one."""
    if not seeds or not all(result.owners for result, _ in seeds):
        return None
    has_alone = all(alone is not None and alone.owners and not alone.has_consensus for _, alone in seeds)
    by_name: dict[str, list[OwnerGain]] = {}
    totals = []
    for result, alone in seeds:
        owners, total = _compare_seed(result, alone if has_alone else None)
        totals.append(total)
        for owner in owners:
            by_name.setdefault(owner.name, []).append(owner)
    first, owners = seeds[0][0], [_average(found) for found in by_name.values()]
    return OwnerGains(first.metric, owners, _average(totals), first.test_samples, first.has_consensus, len(seeds))


def _compare_seed(result: Result, alone: Result | None) -> tuple[list[OwnerGain], OwnerGain]:
    """Return the gain of each owner, and the total gain of those that have trained."""
    alone_by_name = {owner["name"]: owner for owner in alone.owners} if alone else {}

    def compare_owner(owner: OwnerResult) -> OwnerGain:
        owner_alone = alone_by_name.get(owner["name"])
        value_alone = owner_alone["value"] if owner_alone else None
        auroc_alone = owner_alone["test_auroc"] if owner_alone else None
        worker = owner["worker"]
        return OwnerGain(
            name=owner["name"],
            is_worker=worker is not None,
            samples=owner["test_samples"],
            own=Pair(_or_nan(value_alone), _or_nan(owner["value"])),
            auroc=Pair(_or_nan(auroc_alone), _or_nan(owner["test_auroc"])),
            all=Pair(_get_value_on_all(alone, worker), _get_value_on_all(result, worker)),
        )

    owners = [compare_owner(owner) for owner in result.owners]
    workers = [owner for owner in owners if owner.is_worker]
    total = OwnerGain(
        name="all owners" if len(workers) == len(owners) else "all that trained",
        is_worker=True,
        samples=sum(owner.samples for owner in workers),
        own=Pair(_or_nan(alone and alone.own_value), _or_nan(result.own_value)),
        auroc=Pair(math.nan, math.nan),
        all=Pair(_or_nan(alone and alone.value), _or_nan(result.value)),
    )
    return owners, total


def _get_value_on_all(run: Result | None, worker: int | None) -> float:
    """Return the metric on all test samples of the model that a worker ends with; NaN where it is not known."""
    if run is None:
        return math.nan
    if run.has_consensus:
        return _or_nan(run.value)
    if run.workers_N is None or worker is None or worker >= len(run.workers_N):
        return math.nan
    return float(run.workers_N[worker])


def _or_nan(value: object) -> float:
    return float(value) if isinstance(value, int | float) else math.nan


def _average(seeds: Sequence[OwnerGain]) -> OwnerGain:
    """Return the means of an owner's figures over seeds."""
    own, auroc, on_all = (
        Pair(*map(fmean, zip(*(getattr(one, name) for one in seeds), strict=True))) for name in ("own", "auroc", "all")
    )
    return OwnerGain(seeds[0].name, seeds[0].is_worker, seeds[0].samples, own, auroc, on_all)


# ---- in words -------------------------------------------------------------------------------------------------------


def format_figure(metric: Metric, value: float) -> str:
    """Return a value without its unit; a dash where it is undefined."""
    return metric.format(value, with_unit=False) if math.isfinite(value) else "-"


def describe_gain(gains: OwnerGains) -> str:
    """Return what the owners gain on their own test samples, and how many of them do; empty where that is not known."""
    metric, (alone, together) = gains.metric, gains.total.own
    if not gains.has_own_samples:
        return "no test sample has an owner, so what an owner gains on its own data is not known"
    if not math.isfinite(alone + together):
        return ""
    sign = 1 if metric.higher_is_better else -1
    changes = [sign * (one.own.together - one.own.alone) for one in gains.owners if math.isfinite(sum(one.own))]
    better, worse = sum(change > 1e-9 for change in changes), sum(change < -1e-9 for change in changes)
    return (
        f"on their own test samples the owners have {metric.words} {metric.format(alone)} alone and "
        f"{metric.format(together)} {gains.model}: better for {better} of {len(changes)}, worse for {worse}"
    )


def describe_owners(gains: OwnerGains) -> str:
    """Return a table with a line for each owner, and what they gain."""
    metric, columns = gains.metric, gains.list_columns()

    def format_pair(measure: Metric, pair: Pair) -> str:
        if not gains.has_alone or not any(map(math.isfinite, pair)):
            return format_figure(measure, pair.together)
        return " -> ".join(format_figure(measure, value) for value in pair)

    rows = [
        [shorten_name(owner.name), f"{owner.samples:,}", *(format_pair(of, pairs[k]) for _, of, pairs in columns)]
        for k, owner in enumerate([*gains.owners, gains.total])
    ]
    if (more := len(gains.owners) - MOST_PRINTED) > 1:
        rows[MOST_PRINTED:-1] = [[f"({more:,} more in summary.json)", *[""] * (1 + len(columns))]]
    whose = "averaged model" if gains.has_consensus else "its worker's model"
    models = f"alone -> {gains.model} ({whose})" if gains.has_alone else whose
    unit = f" in {metric.unit}" if metric.unit else ""
    seeds = f", mean of {gains.seeds} seeds" if gains.seeds > 1 else ""
    table = align_columns([["owner", "test samples", *(heading for heading, _, _ in columns)], *rows])
    lines = [f"test {metric.words}{unit} by owner, {models}{seeds}:", *(f"  {line}" for line in table.split("\n"))]
    if gain := describe_gain(gains):
        lines.append(gain)
    if gains.has_consensus and not gains.has_alone:
        lines.append("--compare_alone adds what each owner reaches alone")
    return "\n".join(lines)
