"""Find out before stage 1 what scoring will need: memory, zarr, and states on the disk.

A matrix holds the parameters of all workers. benchmarks/pruning/peak_memory.py compares the estimates with real peaks.
"""

from __future__ import annotations

import dataclasses
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from decentralized.training.core.free_memory import check_room
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.setup import memory_check
from decentralized.training.setup.build import build
from decentralized.training.setup.memory_check import MemoryNeeds
from decentralized.training.storage import checkpoint
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import compute_once
from decentralized.utils.process.progress import say
from decentralized.utils.stored.score_files import import_zarr
from decentralized.workers.derivatives import KEPT, KEPT_ON_GPU, piece_size
from decentralized.workers.optimizers import Adam

NO_REPLAY = ("noprune", "random", "random_scores", "if")
MATRICES = {"delete": (2, 3), "dice": (4, 5), "cascade": (5, 8)}  # certain and estimated, beside the replayed workers
OF_USER = (0, 3)
OF_ADAM = 10  # further matrices: the derivatives of two steps, and the adjoints of both moments


def list_scoring_methods(config: PruningConfig) -> list[str]:
    """Return the methods by which a command scores. A bare ``--stage 1`` names none."""
    methods = [config.pruning_algorithm if config.stage == 1 else config.prunes_by]
    if config.audit or config.sweep:
        methods += config.methods
    if config.edges or config.explain:
        methods.append("cascade")
    return [method for method in methods if method]


def plan_for_methods(config: PruningConfig, methods: Sequence[str]) -> PruningConfig:
    """Return the configuration with the method that needs most, so that its stage 1 serves all of them."""
    by_needs = sorted(methods, key=lambda method: () if method in NO_REPLAY else MATRICES.get(method, OF_USER))
    return dataclasses.replace(config, pruning_algorithm=by_needs[-1]) if methods else config


def is_replayed(config: PruningConfig) -> bool:
    """Return whether stage 1 may be replayed: by one of the command's methods, or by a later command."""
    methods = list_scoring_methods(config) or ["cascade"]
    return not config.wrong_labels and not set(methods) <= set(NO_REPLAY)


def check_score_files(config: PruningConfig) -> None:
    """Raise ImportError if the command will write scores, and the installed zarr cannot."""
    methods = set(list_scoring_methods(config)) - {"noprune", "random"}
    if methods and config.train_ratio != 1 and not config.explain:
        import_zarr()


def check_command_memory(config: PruningConfig, job: Job) -> None:
    """Refuse a command whose stage 1, scores or stage 2 cannot fit into memory, and warn if they may not."""
    memory_check.check_memory(job)
    for method in list_scoring_methods(config):
        check_scoring_memory(config, job, method)
    if config.stage == 2 and config.model_B not in (None, config.model) and config.trainable != "head":
        changes: dict[str, Any] = {"model": config.model_B, "config": None, **config.changes_for_model_b}
        second_config = dataclasses.replace(config, **changes)  # refuses settings that contradict each other
        try:
            second = build(second_config)
        except UsageError:  # it may need its own options; stage 2 reports what is wrong
            return
        memory_check.check_memory(second)


def check_scoring_memory(config: PruningConfig, job: Job, method: str) -> None:
    """Check the memory for a method, once in a command. Without a replay, scores need no more than the training."""
    if method in NO_REPLAY or not load_protocol(config).has_steps:
        return
    needs = estimate_scoring(config, job, method)
    lower = {"cascade": " or a lower --memory_gb", "dice": " or fewer --dice_hops" if config.dice_hops > 1 else ""}
    remedy = f"; --pruning_algorithm if{lower.get(method, '')} needs less"

    def check() -> None:
        device = job.initial_ND.device
        check_room(config, needs.least, needs.most, device, needs.passes, f" to score by {method}", remedy)

    compute_once(f"memory for {method}", (needs.least, config.num_workers), check)


def estimate_scoring(config: PruningConfig, job: Job, method: str) -> MemoryNeeds:
    """Return what a method holds on the device."""
    training = memory_check.estimate_training(job)
    if method in NO_REPLAY:
        return training
    row = job.initial_ND[0].nbytes
    is_cpu = job.initial_ND.device.type == "cpu"
    least, most = MATRICES.get(method, OF_USER)
    if isinstance(job.optimizer, Adam):
        most += OF_ADAM
    kept = (KEPT if is_cpu else KEPT_ON_GPU) * job.samples.dtype.itemsize
    piece = min(piece_size(job.samples, job.model), len(job.val_ids)) * memory_check.count_activation_bytes(job)
    passes = training.passes[1] + int(memory_check.BACKWARD * job.engine.threads * min(kept, piece))
    if method == "cascade" or (method == "dice" and config.dice_hops > 1):
        passes += 2 * training.passes[1]  # Hessian-vector products
        most += 3 if job.engine.recorded else 0
        most += config.dice_hops if method == "dice" else 0
    if method == "cascade":  # the states between two snapshots
        matrix = config.num_workers * row
        passes += int(min(max(config.memory_gb * 1e9, 2 * matrix), job.total_steps * matrix))
    stored = memory_check.count_stored_bytes(job)
    return MemoryNeeds(stored + least * row, training.most + most * row, (training.passes[0], passes))


def has_room_for_states(job: Job, run_dir: Path) -> bool:
    """Return whether sqrt(T) states fit on the disk. Say how much they take where that is much."""
    protocol = load_protocol(job.config)
    rounds = protocol.rounds(job)
    states = (min(rounds, job.config.max_rounds or rounds) - 1) // checkpoint.snapshot_interval(rounds)
    fleet = job.make_fleet(job.sample_weights_n[None])
    protocol.start(fleet, job)
    state_bytes = checkpoint.count_bytes(fleet)
    existing = next(path for path in (run_dir.absolute(), *run_dir.absolute().parents) if path.exists())
    free = shutil.disk_usage(existing).free
    if states * state_bytes > 1e9:
        say(
            f"scoring needs {states} states of {state_bytes / 1e9:.2f} GB on disk ({states * state_bytes / 1e9:.1f} GB "
            f"in total; {free / 1e9:.0f} GB are free)"
        )
    if states * state_bytes > 0.8 * free:
        say(
            "not enough disk space for the states: scoring replays the training from the start instead (up to one more "
            "training)"
        )
        return False
    return True
