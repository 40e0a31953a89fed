"""How private a run is: what ``--dp_noise`` cannot go with, and the epsilon that its steps come to.

A run is (epsilon, delta)-differentially private for a sample of a worker's shard: whatever anybody concludes from all
rows that this worker ever sends is at most e^epsilon times as likely as without that sample, but for a chance of delta
(Dwork and Roth 2014). The accountant is Opacus's (Renyi differential privacy of the subsampled Gaussian mechanism;
Mironov et al., arXiv 1908.10530). It takes every sample to be drawn into each batch by chance, and so it is
(:class:`data.core.batches.Batches`, ``poisson``).

Legend: N workers.
"""

from __future__ import annotations

import warnings
from functools import cache
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError, advise_extra
from decentralized.workers.private_step import Privacy
from decentralized.workers.tuning import splits


def privacy_of(config: Config) -> Privacy | None:
    """What local steps may show of a sample; None: all of it."""
    return None if config.dp_noise is None else Privacy(config.dp_noise, config.dp_clip)


def by_chance(config: Config) -> bool:
    """Whether samples are drawn into batches by chance: those of private runs."""
    return config.dp_noise is not None


def check_accountant(config: Config) -> None:
    """Raises :class:`UsageError` where the package that counts epsilon is missing."""
    if not config.dp_noise:
        return
    try:
        import opacus.accountants  # noqa: F401
    except ImportError as error:
        raise UsageError(f"--dp_noise needs a package that computes epsilon: {advise_extra('privacy')}.") from error


def make_private(config: Config, model: nn.Module) -> None:
    """Ready the network for gradients of single samples, in place, where the run is private. Raises
    :class:`UsageError` where that cannot be."""
    if config.dp_noise is None:
        return
    if not splits(model):
        raise UsageError(
            f"--dp_noise cannot be combined with BatchNorm ({config.model}), which mixes the samples of a batch: use a "
            "network without it, such as cnn, mlp, squeezenet or lstm."
        )
    if config.finetune:
        raise UsageError(
            "--finetune cannot be combined with --dp_noise: epsilon would not cover its steps. Remove one of them."
        )
    if config.ledger:
        raise UsageError(
            "--ledger cannot be combined with --dp_noise: others could compute the noise from the ledger. Remove one "
            "of them."
        )
    if (config.batch_parts or 1) > 1:
        raise UsageError(
            "--batch_parts cannot be combined with --dp_noise, which clips each sample separately: remove "
            "--batch_parts."
        )
    for module in model.modules():  # vmap does not know PyTorch's fused recurrent kernels
        if hasattr(module, "fused"):
            module.fused = False


def steps_made(job: Job, rounds: int) -> Tensor:
    """Local steps of each worker in that many rounds [N]."""
    protocol, steps_N = load_protocol(job.config), torch.zeros(len(job.shards), dtype=torch.int64)
    for r in range(rounds):
        steps_N += protocol.plan(job, r).steps_N
    return steps_N


def spent(job: Job, steps_N: Tensor) -> dict[str, Any]:
    """What summary.json says of a private run after so many local steps of each worker: ``epsilon`` and ``delta`` of
    the ``worker`` whose samples are protected least, and ``worker_epsilon``, ``worker_delta`` of each. Without noise
    nothing is protected: epsilon is None."""
    config = job.config
    found = {"noise": config.dp_noise, "clip": config.dp_clip, "epsilon": None}
    if not config.dp_noise:
        return found
    lengths, sizes = job.batches.lengths_N.tolist(), job.batches.sizes_N.tolist()
    deltas = [config.dp_delta or 1 / (10 * n) for n in lengths]
    counted = [
        (size / n, steps) if job.batches.poisson else (1.0, steps_in_passes(n, size, steps))
        for n, size, steps in zip(lengths, sizes, steps_N.tolist(), strict=True)
    ]
    each = [epsilon(config.dp_noise, *found, delta) for found, delta in zip(counted, deltas, strict=True)]
    worst = max(range(len(each)), key=each.__getitem__)
    return found | {
        "epsilon": each[worst], "delta": deltas[worst], "worker": worst, "worker_epsilon": each, "worker_delta": deltas,
    }  # fmt: skip


def steps_in_passes(n: int, size: int, steps: int) -> int:
    """Steps on all n samples that show as much of one as ``steps`` of batches in passes over a shuffled shard, where
    it is not left to chance whether it is seen: one for each pass. Where a batch may run on into the next pass it can
    have a sample twice: 2 C at once show as much as C in 4 steps, so that each pass counts twice."""
    return -(-steps * size // n) * (1 if n % size == 0 else 2)


@cache
def epsilon(noise: float, rate: float, steps: int, delta: float) -> float:
    """Return the epsilon of DP-SGD at ``delta``, after ``steps`` steps that each use the share ``rate`` of the samples.

    ``noise`` is the noise multiplier. The result is the smallest bound over the orders that Opacus's ``RDPAccountant``
    tries. Every order gives a valid bound. The bounds first fall and then rise, so a bisection needs only a tenth of
    the orders. That matters if each of hundreds of workers has its own rate.
    """
    from opacus.accountants import RDPAccountant
    from opacus.accountants.analysis.rdp import compute_rdp, get_privacy_spent

    orders = sorted(RDPAccountant.DEFAULT_ALPHAS)

    @cache
    def bound(i: int) -> float:
        rdp = compute_rdp(q=rate, noise_multiplier=noise, steps=steps, orders=orders[i : i + 1])
        return float(get_privacy_spent(orders=orders[i : i + 1], rdp=rdp, delta=delta)[0])

    if steps == 0:
        return 0.0
    low, high = 0, len(orders) - 1
    with warnings.catch_warnings():  # that the only order is the largest one
        warnings.simplefilter("ignore")
        while low < high:
            middle = (low + high) // 2
            low, high = (low, middle) if bound(middle) <= bound(middle + 1) else (middle + 1, high)
        return bound(low)
