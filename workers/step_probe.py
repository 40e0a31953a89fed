"""Make a few steps on a tiny problem, to notice that somebody has changed what the step computes.

The problem is fixed, and is solved on the CPU in float64. So the result depends on the code of the step and on the
optimizer, but not on the network, the data, the device or the threads of a run. Runs store the result, so a change of
this problem needs a new format (docs/development/formats.md).

Legend: n samples, P trainable floats, K numbers of a result.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import torch
from torch import Tensor, nn

from decentralized.data.core.batches import Batches, FeatureSamples
from decentralized.data.tasks.classification import Classification
from decentralized.networks.randomness import seed_global_generators
from decentralized.workers.engines.engine import Engine
from decentralized.workers.engines.row_layout import RowLayout
from decentralized.workers.optimizers import Optimizer
from decentralized.workers.worker_vision import Fleet

SAMPLES = 6
FEATURES = 4
HIDDEN = 5
CLASSES = 3
STEPS = 3
RATE = 0.01
INPUT_SCALE = 100.0  # gives the first gradient a norm of over 20, so that the usual bounds of clipping act
STORED = 4  # numbers
ROUNDING = 1e-7  # relative; processors differ by about 1e-14


def make_pattern(*shape: int) -> Tensor:
    """Return irregular numbers between -1 and 1. Unlike random ones, no version of PyTorch changes them."""
    places = torch.arange(1, math.prod(shape) + 1, dtype=torch.float64, device="cpu")
    return places.square().sin().view(shape)


def make_probe(optimizer: Optimizer, weights_n: Tensor | None = None) -> Fleet:
    """Return one worker at the start of the tiny problem. ``weights_n``: of its samples (default: 1)."""
    with torch.device("meta"):  # which draws no weights
        network = nn.Sequential(nn.Linear(FEATURES, HIDDEN), nn.Tanh(), nn.Linear(HIDDEN, CLASSES))
    layout = RowLayout(network)
    row_P = make_pattern(layout.P)
    row_P[: FEATURES * HIDDEN] /= INPUT_SCALE
    ids_n = torch.arange(SAMPLES)
    samples = FeatureSamples(
        INPUT_SCALE * make_pattern(SAMPLES, FEATURES), ids_n % CLASSES, torch.zeros(1), torch.ones(1),
        dtype=torch.float64, task=Classification(tuple(map(str, range(CLASSES)))), is_trained=True,
    )  # fmt: skip
    return Fleet(
        Engine(network, layout, "loop"), row_P, samples, Batches([ids_n], SAMPLES, seed=0), optimizer=optimizer,
        weights_Mn=None if weights_n is None else weights_n[None],
    )  # fmt: skip


def make_step(probe: Fleet, t: int) -> None:
    """Make step t. A changed step may draw random numbers, which are then the same each time."""
    with torch.random.fork_rng(devices=[]), seed_global_generators(t), torch.enable_grad():
        torch.default_generator.manual_seed(t)
        probe.train_chunk([0], probe.batch([0], probe.schedule(torch.tensor([t]))), RATE, torch.zeros(1))


@torch.inference_mode(False)
def probe_step(optimizer: Optimizer) -> list[float]:
    """Return a few projections [K] of how the steps move the parameters."""
    probe = make_probe(optimizer)
    start_P = probe.rows_RD[0].clone()
    try:
        for t in range(STEPS):
            make_step(probe, t)
    except Exception:  # a changed step may fit only its author's network, and must still train that
        return []
    result_K = make_pattern(STORED, len(start_P)) @ (probe.rows_RD[0] - start_P)
    return result_K.tolist() if result_K.isfinite().all() else []


def is_same_result(stored: Sequence[float], now: Sequence[float]) -> bool:
    """Return whether two results of :func:`probe_step` differ only by rounding."""
    return len(stored) == len(now) and math.dist(stored, now) <= ROUNDING * math.hypot(*now)
