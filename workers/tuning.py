"""Which execution a run gets: by rule, so that the same command gives the same bits on a busy machine too.

The rule reads shapes, device and the number of workers, never a clock; ``benchmarks.speed.rule`` compares it
with the fastest. Only ``--engine measure`` times the candidates. Whatever was chosen is recorded, and reused by resume,
replay, audit and stage 2.
"""

from __future__ import annotations

import copy
import dataclasses
import time
from dataclasses import dataclass

import numpy as np
import torch
from scipy import sparse
from torch import Tensor, nn

from decentralized.data.core.batches import Batches, Samples
from decentralized.networks import blank
from decentralized.networks.frozen_parts import is_fixed
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import restore_settings
from decentralized.utils.process.devices import make_cudnn_deterministic, set_tf32
from decentralized.workers.engines.engine import DEVICE_ERRORS, Engine, cuts_batches
from decentralized.workers.engines.row_layout import RowLayout
from decentralized.workers.engines.step_graph import GRAPH_ERRORS, RecordingFailed, compare_with_loop
from decentralized.workers.optimizers import SGD, Optimizer
from decentralized.workers.worker_vision import Fleet

# Linear layers of all workers as one batched product: measured on MLPs of 5 thousand to 2 million parameters and
# 1 to 64 workers, two threads. With 8 workers 2.5 x one by one at 5 thousand, 1.25 x at 100 thousand, 0.8 x at 200.
BATCHED_PARAMETERS, BATCHED_WORKERS = 150_000, 8
# Recurrent networks have a fused kernel that vmap does not know. Processor time of a worker's step, kernel on threads
# over plain operators batched (air, 14 steps, 64 units, 2 threads): LSTM at 32 samples 0.56 with 1 worker, 1.13 with 8,
# 1.26 with 69; at 64 samples 1.06 with 8; at 128 0.78 with 8 and 0.68 with 69. GRU at 32: 1.74 with 8, 2.6 with 69.
RECURRENT_BATCH = 64
# A part of a batch must be worth handing to a thread: at least these multiplications in all, and for each weight,
# since each part makes gradients of all weights, which have to be added. Processor time of a step in two parts over
# that of a whole one: CNN (3 x 32 x 32, 32 samples) 1.16, SqueezeNet 0.98, CNN on the digits 1.55 (32 samples) and 1.27
# (128), wide MLP 1.6 (32), 1.33 (128) and 1.12 (512).
PART_PRODUCTS, PART_PRODUCTS_A_WEIGHT = 20_000_000, 64
TRIAL_ROWS, GPU_TRIAL_ROWS = 128, 64
CHECKED_ROWS = 3  # workers on which a graph is compared with the loop
CHECKED_RATES = (1e-3, 5e-4, 2e-3)  # they differ, since a graph may keep the rate that it was recorded with
TRIAL = SGD(0.9)  # what a step is timed with unless somebody says otherwise


def choose_execution(
    model: nn.Module,
    samples: Samples,
    batches: Batches,
    engine: str,
    channels_last: bool | None,
    threads: int,
    device: torch.device,
    autocast: torch.dtype | None,
    optimizer: Optimizer = TRIAL,
    private: bool = False,
) -> tuple[str, bool]:
    """The engine's name and whether convolutions are laid out channels_last.

    ``engine`` 'auto' and ``channels_last`` None follow the rule; 'measure' times local steps of a part of the fleet.
    ``private``: whether steps are (:mod:`workers.private_step`).
    """
    if private and engine in ("graph", "measure"):
        raise UsageError(f"--engine {engine} does not support --dp_noise: use --engine auto.")
    if engine == "graph" and device.type != "cuda":
        raise UsageError(f"--engine graph needs a GPU, but this run uses '{device}': use --engine auto.")
    has_convolutions = any(p.dim() == 4 for p in model.parameters())
    layout = has_convolutions if channels_last is None else channels_last
    if layout and (reason := find_failure(model, samples, "loop", True)) and not find_failure(model, samples, "loop"):
        if channels_last:
            raise UsageError(f"--channels_last does not support this network ({reason}): remove the flag.")
        layout = channels_last = False
    workers = len(batches.lengths_N)
    trial = Trial(model, samples, batches, threads, device, autocast, optimizer)
    if engine == "measure":
        layouts = [layout] if channels_last is not None or not has_convolutions else [True, False]
        names = ["graph", "loop"] if device.type == "cuda" else ["threads"]
        names += [] if has_convolutions else ["vmap"]
        candidates = [(n, c) for n in names for c in layouts]
        name, layout = fastest(trial, candidates)
    else:
        batch_size = round(batches.sizes_N.double().mean().item())
        auto = engine == "auto"
        name = rule(model, workers, device.type, autocast, batch_size, private) if auto else engine
        if name == "vmap" and (reason := cannot_batch(model, samples)):
            if not auto:
                raise UsageError(f"--engine vmap does not support this network ({reason}): use --engine threads.")
            name = "graph" if device.type == "cuda" and not private else "threads"
    if name == "graph":
        try:
            check_recording(trial, layout)
        except GRAPH_ERRORS:
            if engine != "auto":
                raise
            name = "loop"
    return name, layout


def adapt_engine(name: str, device_type: str, may_record: bool = True) -> str:
    """Return an engine that the user did not ask for, or what replaces it where no graph can be used."""
    if name == "graph" and device_type != "cuda":
        return "threads"
    return "loop" if name == "graph" and not may_record else name


def rule(
    model: nn.Module, workers: int, device_type: str, autocast: torch.dtype | None = None, batch_size: int = 1,
    private: bool = False,
) -> str:
    """The engine for this number of workers with this network: many small linear networks are batched, recurrent
    ones where batches are small; other steps are recorded as a graph on a GPU, unless they are private, and spread
    over threads elsewhere (batched convolutions become grouped ones: half as fast on a CPU)."""
    only_linear = all(p.dim() <= 2 for p in model.parameters()) and not any(
        b.is_floating_point() for b in model.buffers()
    )
    small = sum(p.numel() for p in model.parameters()) <= BATCHED_PARAMETERS
    kernel = device_type == "cpu" and batch_size > RECURRENT_BATCH and any(hasattr(m, "fused") for m in model.modules())
    kernel |= device_type == "cpu" and any(isinstance(m, nn.Embedding) for m in model.modules())  # attention's
    if only_linear and small and workers >= BATCHED_WORKERS and autocast is None and not kernel:
        return "vmap"
    if device_type == "cuda":
        return "loop" if private else "graph"
    return "threads"


def is_small_network(model: nn.Module, batch_size: int) -> bool:
    """Return whether a step on a CPU spends more time on calling operators than on their arithmetic."""
    return rule(model, BATCHED_WORKERS, "cpu", batch_size=batch_size) == "vmap"


def cannot_batch(model: nn.Module, samples: Samples) -> str | None:
    """Why a step of several workers with this network cannot run as one, as those of PyTorch's recurrent layers."""
    return find_failure(model, samples, "vmap")


def find_failure(model: nn.Module, samples: Samples, name: str, channels_last: bool = False) -> str | None:
    """Return why an engine with this layout cannot train or evaluate a network, such as one that calls ``view``."""
    engine = Engine(model, RowLayout(model, channels_last), name)
    rows_nD = engine.rows([model] * (2 if engine.batched else 1), samples.dtype)
    inputs_2 = samples.plain(torch.tensor([0, -1], device=samples.targets_n.device))[0].cpu()
    if inputs_2.dim() == 4:
        inputs_2 = inputs_2.clone(memory_format=torch.channels_last if channels_last else torch.contiguous_format)
    inputs_n2 = inputs_2.expand(len(rows_nD), *inputs_2.shape)
    try:
        with torch.random.fork_rng(devices=[]), torch.enable_grad():
            leaves = engine.leaves(rows_nD)
            torch.autograd.grad(engine.outputs(leaves, rows_nD, inputs_n2, train=True).sum(), leaves, allow_unused=True)
            engine.outputs(engine.leaves(rows_nD), rows_nD, inputs_n2, train=False)
    except (RuntimeError, AssertionError) as error:
        return str(error).partition("\n")[0].partition(". ")[0].rstrip(".")
    return None


def batch_parts(
    model: nn.Module, image_shape: tuple[int, ...], batch_size: int, at_once: int, threads: int, engine: str
) -> int:
    """Parts that every batch is cut into, for threads that would idle where only ``at_once`` workers train at a time:
    as many as each of these workers has threads, if a part is worth one."""
    parts = threads // at_once
    if parts < 2 or not cuts_batches(engine) or not splits(model):
        return 1
    weights = sum(p.numel() for p in model.parameters())
    least = max(PART_PRODUCTS, PART_PRODUCTS_A_WEIGHT * weights)
    return max(1, min(parts, batch_size * products(model, image_shape) // least))


def splits(model: nn.Module) -> bool:
    """Whether the gradient of a batch is the sum of its parts': BatchNorm's statistics need the whole batch, and so do
    draws of a network that puts its samples second."""
    normalizes = any(isinstance(m, nn.modules.batchnorm._BatchNorm) and not is_fixed(m) for m in model.modules())
    return not normalizes and getattr(model, "draws", "sample") == "sample"


def products(model: nn.Module, image_shape: tuple[int, ...]) -> int:
    """Multiplications of a forward pass of one sample by weights of at least two dimensions: each is used once for
    every float of a layer's output but those of the channels that it makes."""
    counts: list[int] = []

    def count(module: nn.Module, _: object, output_1: Tensor | tuple[Tensor, ...]) -> None:
        output_1 = output_1 if isinstance(output_1, Tensor) else output_1[0]
        counts.extend(output_1.numel() // p.shape[0] * p.numel() for p in module.parameters(False) if p.dim() > 1)

    model = copy.deepcopy(model).eval()
    for module in model.modules():
        module.register_forward_hook(count)
    with torch.no_grad():
        model(blank(model, image_shape))
    return sum(counts)


@dataclass(frozen=True)
class Trial:
    """What executions are tried on: a part of a run's fleet."""

    model: nn.Module
    samples: Samples
    batches: Batches
    threads: int
    device: torch.device
    autocast: torch.dtype | None
    optimizer: Optimizer

    def fleet(self, name: str, channels_last: bool) -> Fleet:
        """With this engine and layout: 2 workers a thread where each is a chunk of its own, up to 128 where they are
        batched, up to 64 on a GPU."""
        engine = Engine.on(self.device, self.model, name, self.threads, channels_last, self.autocast)
        row_D = torch.zeros(engine.layout.D, dtype=self.samples.dtype)
        engine.layout.write(self.model, row_D)
        samples = dataclasses.replace(self.samples, channels_last=channels_last).to(self.device)  # a copy where needed
        rows = GPU_TRIAL_ROWS if self.device.type == "cuda" else TRIAL_ROWS if name == "vmap" else 2 * self.threads
        rows = min(rows, len(self.batches.lengths_N))
        part = Batches(self.batches.shards[:rows], self.batches.sizes_N[:rows], self.batches.seed)
        return Fleet(engine, row_D.to(self.device), samples, part, optimizer=self.optimizer)


def check_recording(trial: Trial, channels_last: bool) -> None:
    """Raise RecordingFailed unless recorded steps move a few workers and their momentum as plain steps do."""
    batches = Batches(trial.batches.shards[:CHECKED_ROWS], trial.batches.sizes_N[:CHECKED_ROWS], trial.batches.seed)

    def train_by(name: str) -> tuple[Tensor, ...]:
        fleet = dataclasses.replace(trial, threads=1, batches=batches).fleet(name, channels_last)
        start_D, rows = fleet.rows_RD[0].clone(), fleet.num_rows
        ring = sparse.csr_array((np.eye(rows) + np.roll(np.eye(rows), 1, 1)) / 2)
        for t, rate in enumerate(CHECKED_RATES):
            fleet.step(torch.full((fleet.num_workers,), t), rate)
            if t < 2:
                fleet.mix(ring)
        change_RD, P = (fleet.rows_RD - start_D).cpu(), fleet.engine.layout.P
        return change_RD[:, :P], change_RD[:, P:], fleet.state_RS.cpu()

    with restore_settings():
        set_tf32(False)
        make_cudnn_deterministic()  # with cuDNN's defaults, two equal steps of a ResNet differ by over 1 %
        # In one norm, the momentum and BatchNorm's statistics would hide the small change of the parameters.
        for plain_RX, recorded_RX in zip(train_by("loop"), train_by("graph"), strict=True):
            compare_with_loop(recorded_RX, plain_RX, "steps")


def fastest(trial: Trial, candidates: list[tuple[str, bool]]) -> tuple[str, bool]:
    """The candidate whose step takes the least time; those that cannot run this network are left out."""
    seconds, problem = {}, None
    for candidate in candidates:
        try:
            seconds[candidate] = time_step(trial, candidate)
        except RecordingFailed:
            raise
        except UsageError as error:
            problem = error
        except RuntimeError as error:  # a network that cannot be batched; nothing else may be hidden
            if candidate[0] != "vmap" or isinstance(error, DEVICE_ERRORS):
                raise
            problem = error
    if not seconds:
        raise problem
    return min(seconds, key=seconds.__getitem__)


def time_step(trial: Trial, candidate: tuple[str, bool]) -> float:
    """Seconds of a worker's step, timed on a part of the fleet: the best of three after one that is not timed."""
    fleet = trial.fleet(*candidate)
    steps_N = torch.zeros(fleet.num_workers, dtype=torch.int64)
    best = float("inf")
    for _ in range(4):
        start = time.perf_counter()
        fleet.step(steps_N, 1e-3)
        if trial.device.type == "cuda":
            torch.cuda.synchronize(trial.device)
        best = min(best, time.perf_counter() - start)
    fleet.engine.close()
    return best / fleet.num_rows
