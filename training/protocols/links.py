"""The averages that a round really makes: those of the graph without absent workers and lost messages, and at the end
the average of all workers.

Both directions of a link fail together, and what a worker would have got from its neighbour it takes from its own
parameters: W stays symmetric, and the mean of all workers stays what it was.

Legend: N workers.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import torch
from scipy import sparse

from decentralized.communication.matrix_checks import ROW_SUM_TOLERANCE
from decentralized.training.core.prepared_job import Job
from decentralized.utils.errors import UsageError
from decentralized.utils.random import uniform

BEST_ROUND = "averaged_after"  # in job.decisions: the round at which --patience has ended a run with --final_average


@dataclass(frozen=True)
class Exchange:
    """Hold what workers exchange in a round: ``sent`` has an entry for each message, ``mixing`` the weights of those
    that arrive (None: there are no messages), and ``present_N`` says which workers take part."""

    sent: sparse.csr_array | None
    mixing: sparse.csr_array | None
    present_N: np.ndarray


def is_final_average(job: Job, r: int, rounds: int) -> bool:
    """Return whether workers average all their models in round ``r``: after the last one, also where ``--max_rounds``
    or ``--patience`` says which that is, and where a run has ended before it was made longer."""
    if not job.config.final_average:
        return False
    early = (job.config.max_rounds, *job.decisions.get(BEST_ROUND, ()))
    return r + 1 in (rounds, *job.restarts) or r + 1 in early


def average_without(N: int, isolated: set[int]) -> sparse.csr_array:
    """Return the matrix of the final average where some workers are isolated: these keep their own parameters."""
    is_heard_N = ~np.isin(np.arange(N), list(isolated))
    return sparse.csr_array(np.outer(is_heard_N, is_heard_N) / max(1, is_heard_N.sum()) + np.diag(~is_heard_N))


def choose_exchange(job: Job, r: int, rounds: int, W: sparse.csr_array | None) -> Exchange:
    """Return what workers exchange in round ``r`` of ``rounds``, where the algorithm has the mixing matrix W."""
    config, N = job.config, job.config.num_workers
    if is_final_average(job, r, rounds):
        mean = job.once("mean of all workers", lambda: sparse.csr_array(np.full((N, N), 1 / N)))
        return Exchange(mean, mean, np.ones(N, dtype=bool))
    if W is None:
        return Exchange(None, None, ~choose_failing(job, "absent workers", r, N, config.absent_workers))
    if config.absent_workers or config.lost_messages:
        return job.once(f"exchange {r}", lambda: draw_failures(job, r, W))
    return Exchange(W, W, np.ones(N, dtype=bool))


def choose_failing(job: Job, name: str, r: int, count: int, share: float) -> np.ndarray:
    """Return which of ``count`` things fail in round ``r``, each with the probability ``share``."""
    return (uniform(job.config.seed, name, r, torch.arange(count)) < share).numpy()


def draw_failures(job: Job, r: int, W: sparse.csr_array) -> Exchange:
    """Return what is left of an exchange, by the seed of the run. Raises UsageError of a directed graph, in which the
    mean would change."""
    config, N = job.config, job.config.num_workers
    if np.abs((W - W.T).data).max(initial=0) > ROW_SUM_TOLERANCE:
        raise UsageError(
            f"--absent_workers and --lost_messages need an undirected graph, unlike --mode {config.mode} here: use "
            "--mode ring, grid, torus, tree, all or random."
        )
    links = sparse.coo_array(sparse.triu(W, k=1))
    is_absent_N = choose_failing(job, "absent workers", r, N, config.absent_workers)
    is_lost = choose_failing(job, "lost messages", r, len(links.data), config.lost_messages)
    is_sent = ~(is_absent_N[links.row] | is_absent_N[links.col])
    return Exchange(keep_links(links, is_sent), keep_links(links, is_sent & ~is_lost), ~is_absent_N)


def keep_links(links: sparse.coo_array, is_kept: np.ndarray) -> sparse.csr_array:
    """Return the mixing matrix with some of the links: a worker adds the weights of the others to its own."""
    rows, columns, weights = links.row[is_kept], links.col[is_kept], links.data[is_kept]
    places = np.r_[rows, columns], np.r_[columns, rows]
    between = sparse.coo_array((np.tile(weights, 2), places), shape=links.shape)
    return sparse.csr_array(between + sparse.diags_array(1 - between.sum(axis=1)))
