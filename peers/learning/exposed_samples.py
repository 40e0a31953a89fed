"""Find out, before the sums of a ridge regression leave, whether they would reveal a sample.

An owner can subtract its own part from the total. If the rest has no more samples than features, it can test whether a
given sample is among them. If the rest has a single sample of a class, the sum of that class is that sample's features.

The owners first add their counts, which the sums would show anyway. Each then says whether it could do either.

Legend: C classes, n training samples of this owner.
"""

from __future__ import annotations

import numpy as np

from decentralized.data.core.file_search import listed
from decentralized.peers.exchange.pools import Disagreement, LinkedPool
from decentralized.peers.learning.team_job import TeamJob
from decentralized.utils.errors import show_text


def find_exposure(job: TeamJob, weights_n: np.ndarray, features: int, unit: str, pool: LinkedPool) -> str | None:
    """Return what the sums of so many features would reveal, or None. All owners get the same answer.

    ``weights_n``: each training sample's share of a row of the sums. ``unit``: what such rows are, in the plural."""
    task = job.dataset.task
    counts_C: np.ndarray = np.zeros(0)
    if task.one_class:
        counts_C = np.bincount(job.dataset.targets_n[job.train_ids], weights_n, minlength=task.num_outputs)
    own_counts = np.rint([weights_n.sum(), *counts_C])
    other_rows, *others_C = pool.count([own_counts]) - own_counts
    testing_owners, *reading_owners_C = pool.count([[other_rows <= features, *np.equal(others_C, 1)]])
    if testing_owners:
        return (
            "the largest owner could test whether a given sample is in the others' data, since these have no more "
            f"training {unit} than there are features ({features:,})"
        )
    if classes := [show_text(task.names[c]) for c in np.flatnonzero(reading_owners_C)]:
        return (
            "an owner could read the features of a sample, since all others together have only one of its class "
            f"({listed(classes, most=5)})"
        )
    return None


def check_ridge_sums(job: TeamJob, pool: LinkedPool) -> None:
    """Raise Disagreement where the sums of ``--protocol ridge`` would reveal a sample."""
    if exposure := find_exposure(job, np.ones(len(job.train_ids)), job.samples.shape[0], "samples", pool):
        raise Disagreement(
            f"the sums of --protocol ridge were not sent: {exposure}. Add samples, or train the last layer in rounds, "
            "with a team file that has --protocol gossip --trainable head."
        )
