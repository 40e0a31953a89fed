"""The end of a team's run: the common model, its figures, and who was left out on the way.

Legend: D floats of a row, k test samples of an owner.
"""

from __future__ import annotations

import warnings
from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np
from torch import Tensor

from decentralized.peers.exchange.pools import Pool
from decentralized.peers.exchange.post import FINISH
from decentralized.peers.learning.team_job import TeamJob
from decentralized.training.measuring.owner_figures import compute_answers
from decentralized.training.protocols import load_protocol
from decentralized.utils.stored.checked_json import Ids
from decentralized.workers.fleet import Fleet

SHOWN_RANGES = 6


@dataclass(frozen=True)
class Absences:
    """List the rounds in which an owner went on without each other one, by its name: the first and the last of each
    stretch, counted from 1."""

    stretches: dict[str, Ids]


@dataclass(frozen=True)
class Ending:
    """Hold the model [1, D], its first metric on the test samples of each owner here and on those of all, and a
    sentence for each owner that was left out."""

    model_1D: Tensor
    own_values: list[float]
    team_value: float
    absences: list[str]


def finish_run(job: TeamJob, fleet: Fleet, pool: Pool) -> Ending:
    """Average the final rows, and measure that model. Owners that never communicate keep their own."""
    pool.enter(FINISH)
    protocol, task = load_protocol(job.config), job.dataset.task
    models_HD = protocol.model(fleet) if protocol.has_consensus(job) else fleet.rows_RD
    answers = [compute_answers(job, fleet, model_1D)[0] for model_1D in models_HD.split(1)]
    own_values, terms, power = [], [], 2 if task.metric.name == "rmse" else 1
    for h, share in enumerate(job.shares):
        ids_k = np.array(share.test_ids)
        with warnings.catch_warnings(action="ignore"):  # of means over no known values
            value = task.score(answers[h % len(answers)].predicted_m[ids_k], job.dataset.test_targets_m[ids_k].numpy())
        own_values.append(value)
        terms.append(len(ids_k) * np.array([value**power, 1.0]) if np.isfinite(value) else np.zeros(2))
    total, count = pool.add(terms)
    left_out = {pool.names[k]: find_stretches(rounds) for k, rounds in getattr(fleet, "left_out", {}).items()}
    absences = describe_absences(pool.share([Absences(left_out)] * len(job.shares)), pool)
    return Ending(models_HD[:1], own_values, float(total / count) ** (1 / power) if count else np.nan, absences)


def find_stretches(rounds: Iterable[int]) -> list[int]:
    """Return the first and the last round of each stretch of consecutive ones, counted from 1."""
    ends: list[int] = []
    for r in sorted(rounds):
        if ends and ends[-1] == r:
            ends[-1] = r + 1
        else:
            ends += [r + 1, r + 1]
    return ends


def describe_absences(found: dict[int, Absences], pool: Pool) -> list[str]:
    """Return who has finished without whom, and who has left out whom in which rounds."""
    gone = [k for k in range(len(pool.names)) if k not in pool.present]
    lines = [f"the run was finished without {pool.name_owners(gone)}"] * bool(gone)
    for k, own in found.items():
        for name in (name for name in pool.names if own.stretches.get(name)):
            pairs = list(zip(own.stretches[name][::2], own.stretches[name][1::2], strict=False))
            shown = ", ".join(f"{first:,}" + f" to {last:,}" * (last > first) for first, last in pairs[:SHOWN_RANGES])
            count, more = sum(last - first + 1 for first, last in pairs), ", ..." * (len(pairs) > SHOWN_RANGES)
            lines.append(f"{pool.names[k]} left out {name} in {count:,} round{'s' * (count > 1)} ({shown}{more})")
    return lines
