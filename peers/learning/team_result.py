"""The end of a team's run: the common model, its figures, and who was left out on the way.

Legend: D floats of a row, H owners here, m test samples here, k test samples of an owner.
"""

from __future__ import annotations

import warnings
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import numpy as np
from torch import Tensor

from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.exchange.pools import Pool
from decentralized.peers.learning.common_round import enter_final_exchanges
from decentralized.peers.learning.team_job import Share, TeamJob
from decentralized.storage.checked_json import Ids
from decentralized.training.measuring.owner_figures import compute_answers
from decentralized.training.protocols import load_protocol
from decentralized.utils.wording import count_noun
from decentralized.workers.worker_vision import Fleet

SHOWN_RANGES = 6


@dataclass(frozen=True)
class Absences:
    """List the rounds in which an owner went on without each other one, by its name: the first and the last of each
    stretch, counted from 1."""

    stretches: dict[str, Ids]


@dataclass(frozen=True)
class ModelFile:
    """Give the digest of an owner's model file."""

    digest: str


@dataclass(frozen=True)
class Ending:
    """Hold the model [1, D], its first metric on the test samples of each owner here and on those of all, and a
    sentence for each owner that was left out."""

    model_1D: Tensor
    own_values: list[float]
    team_value: float
    absences: list[str]


def finish_run(job: TeamJob, fleet: Fleet, pool: Pool) -> Ending:
    """Average the owners' final models, and test the result. Owners that never communicate keep their own models; of
    these the result holds that of the first owner here."""
    enter_final_exchanges(job, pool)
    protocol = load_protocol(job.config)
    has_consensus = protocol.has_consensus(job)
    models_HD = protocol.model(fleet) if has_consensus else fleet.rows_RD
    predictions = [compute_answers(job, fleet, model_1D)[0].predicted_m for model_1D in models_HD.split(1)]
    if has_consensus:
        predictions = [predictions[0] for _ in job.shares]  # one model answers for all owners here
    own_values = [score_share(job, *pair) for pair in zip(job.shares, predictions, strict=True)]
    team_value = average_values(job, own_values, pool)

    left_out = fleet.left_out if isinstance(fleet, PeerFleet) else {}
    own_absences = Absences({pool.names[k]: find_stretches(rounds) for k, rounds in left_out.items()})
    absences = describe_absences(pool.share([own_absences] * len(job.shares)), pool)
    return Ending(models_HD[:1], own_values, team_value, absences)


def score_share(job: TeamJob, share: Share, predicted_m: np.ndarray) -> float:
    """Return the first metric on the test samples of one owner."""
    ids_k = np.array(share.test_ids, dtype=np.int64)
    with warnings.catch_warnings(action="ignore"):  # of means over no known values
        return job.dataset.task.score(predicted_m[ids_k], job.dataset.test_targets_m[ids_k].numpy())


def average_values(job: TeamJob, own_values: list[float], pool: Pool) -> float:
    """Return the mean of all owners' first metric, weighted by their test samples. An RMSE is averaged as a square."""
    power = 2 if job.dataset.task.metric.name == "rmse" else 1
    terms = []
    for share, value in zip(job.shares, own_values, strict=True):
        terms.append(len(share.test_ids) * np.array([value**power, 1.0]) if np.isfinite(value) else np.zeros(2))
    total, count = pool.add(terms)
    return float(total / count) ** (1 / power) if count else np.nan


def compare_model_files(digest: str, pool: Pool) -> list[str] | None:
    """Return the owners whose model file has another digest than this owner's. Return None if this owner has
    written another file since they compared, as after an upgrade."""
    files = pool.share([ModelFile(digest)])
    if files[pool.here[0]].digest != digest:
        return None
    return [pool.names[k] for k, file in files.items() if file.digest != digest and k not in pool.here]


def find_stretches(rounds: Iterable[int]) -> list[int]:
    """Return the first and the last round of each stretch of consecutive ones, counted from 1."""
    ends: list[int] = []
    for r in sorted(rounds):
        if ends and ends[-1] == r:
            ends[-1] = r + 1
        else:
            ends += [r + 1, r + 1]
    return ends


def describe_absences(absences: dict[int, Absences], pool: Pool) -> list[str]:
    """Return who has finished without whom, and who has left out whom in which rounds."""
    lines = []
    gone = [k for k in range(len(pool.names)) if k not in pool.present]
    if gone:
        lines.append(f"the run was finished without {pool.name_owners(gone)}")
    for k, record in absences.items():
        for name in pool.names:
            if ends := record.stretches.get(name):
                lines.append(f"{pool.names[k]} left out {name} in {describe_stretches(ends)}")
    return lines


def describe_stretches(ends: Sequence[int]) -> str:
    """Return the number of rounds and the first stretches, as in '4 rounds (1 to 3, 6)'."""
    stretches = list(zip(ends[::2], ends[1::2], strict=False))
    shown = [f"{first:,} to {last:,}" if last > first else f"{first:,}" for first, last in stretches[:SHOWN_RANGES]]
    if len(stretches) > SHOWN_RANGES:
        shown.append("...")
    count = sum(last - first + 1 for first, last in stretches)
    return f"{count_noun(count, 'round')} ({', '.join(shown)})"
