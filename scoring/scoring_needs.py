"""Find out before stage 1 what scoring will need: memory, zarr, and states on the disk.

A matrix holds the parameters of all workers. benchmarks/pruning/peak_memory.py compares the estimates with real peaks.
"""

from __future__ import annotations

import dataclasses
import shutil
import warnings
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from decentralized.attribution.method import Memory, load_method
from decentralized.scoring.method_limits import plan_explainer, select_options
from decentralized.storage.pruning_sentences import UNSCORED
from decentralized.storage.score_files import import_zarr
from decentralized.training.core.free_memory import check_room
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import find_derivative_obstacle, load_protocol
from decentralized.training.setup import memory_check
from decentralized.training.setup.build import build
from decentralized.training.setup.memory_check import MemoryNeeds
from decentralized.training.storage import checkpoint, kept_models
from decentralized.utils.config.new_run import check_lora
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import compute_once
from decentralized.utils.process.progress import say
from decentralized.utils.registry import EXACT_METHOD
from decentralized.utils.wording import format_bytes
from decentralized.workers.derivatives import KEPT, KEPT_ON_GPU, piece_size
from decentralized.workers.optimizers import Adam, state_size

OF_ADAM = 10  # further matrices: the derivatives of two steps, and the adjoints of both moments


def list_scoring_methods(config: PruningConfig, job: Job | None = None) -> list[str]:
    """Return the methods by which a command scores. A bare ``--stage 1`` names none."""
    methods = [config.pruning_algorithm if config.stage == 1 else config.prunes_by]
    if config.audit:
        methods += config.methods
    if config.edges:
        methods.append(EXACT_METHOD)
    if config.explain:
        methods.append(plan_explainer(config, job) if job else config.explains_by or EXACT_METHOD)
    return [method for method in methods if method]


def find_memory(config: PruningConfig, method: str) -> Memory | None:
    """Return what a method holds during a replay, or None if it makes none. Explanations use published formulas."""
    if method in UNSCORED:
        return None
    return load_method(method).memory(select_options(config, "" if config.explain else method))


def reads_snapshots(config: PruningConfig, method: str) -> bool:
    """Return whether a method goes back to states of all workers."""
    memory = find_memory(config, method)
    return memory is not None and memory.has_snapshots


def plan_for_methods(config: PruningConfig, methods: Sequence[str]) -> PruningConfig:
    """Return the configuration with the method that needs most, so that its stage 1 serves all of them."""
    by_needs = sorted(methods, key=lambda method: (reads_snapshots(config, method), find_memory(config, method) or ()))
    return dataclasses.replace(config, pruning_algorithm=by_needs[-1]) if methods else config


def is_replayed(config: PruningConfig, job: Job | None = None) -> bool:
    """Return whether stage 1 may be replayed: by one of the command's methods, or by a later command."""
    if config.wrong_labels or find_derivative_obstacle(config):
        return False
    return any(reads_snapshots(config, method) for method in list_scoring_methods(config, job) or [EXACT_METHOD])


def check_score_files(config: PruningConfig) -> None:
    """Raise ImportError if the command will write scores, and the installed zarr cannot."""
    methods = set(list_scoring_methods(config)) - set(UNSCORED)
    if methods and config.train_ratio != 1 and not config.explain:
        import_zarr()


def check_command_memory(config: PruningConfig, job: Job) -> None:
    """Refuse a command whose stage 1, scores or stage 2 cannot fit into memory, and warn if they may not."""
    memory_check.check_memory(job)
    for method in list_scoring_methods(config, job):
        check_scoring_memory(config, job, method)
    if config.stage == 2 and config.model_B not in (None, config.model) and config.trainable != "head":
        changes: dict[str, Any] = {"model": config.model_B, "config": None, **config.changes_for_model_b}
        second_config = dataclasses.replace(config, **changes)  # refuses settings that contradict each other
        check_lora(second_config)
        try:
            second = build(second_config)
        except UsageError:  # it may need its own options; stage 2 reports what is wrong
            return
        memory_check.check_memory(second)


def check_scoring_memory(config: PruningConfig, job: Job, method: str) -> None:
    """Check the memory for a method, once in a command. Without a replay, scores need no more than the training."""
    memory = find_memory(config, method)
    if memory is None or not load_protocol(config).has_steps:
        return
    needs = estimate_scoring(config, job, method)
    other = "--methods kfac" if config.only_explains else "--pruning_algorithm if"
    remedy = f"; {other} or {memory.remedy} needs less" if memory.remedy else f"; {other} needs less"

    def check() -> None:
        device = job.initial_ND.device
        check_room(config, needs.least, needs.most, device, needs.passes, f" to score by {method}", remedy)

    compute_once(f"memory for {method}", (needs.least, config.num_workers), check)


def estimate_scoring(config: PruningConfig, job: Job, method: str) -> MemoryNeeds:
    """Return what a method holds on the device."""
    training = memory_check.estimate_training(job)
    memory = find_memory(config, method)
    if memory is None:
        return training
    row = job.initial_ND[0].nbytes
    is_cpu = job.initial_ND.device.type == "cpu"
    least, most = memory.least, memory.most
    if isinstance(job.optimizer, Adam):
        most += OF_ADAM
    kept = (KEPT if is_cpu else KEPT_ON_GPU) * job.samples.dtype.itemsize
    piece = min(piece_size(job.samples, job.model), len(job.val_ids)) * memory_check.count_activation_bytes(job)
    passes = training.passes[1] + int(memory_check.BACKWARD * job.engine.threads * min(kept, piece))
    if memory.has_hessians:
        passes += 2 * training.passes[1]  # Hessian-vector products
        most += 3 if job.engine.recorded else 0
    if memory.has_states:
        matrix = config.num_workers * row
        passes += int(min(max(config.memory_gb * 1e9, 2 * matrix), job.total_steps * matrix))
    stored = memory_check.count_stored_bytes(job)
    return MemoryNeeds(stored + least * row, training.most + most * row, (training.passes[0], passes))


def count_needed_bytes(job: Job, run_dir: Path) -> int:
    """Return the least that stage 1 takes on the disk: its checkpoints while it writes one, and the kept models."""
    row_floats = job.initial_ND.shape[1]
    checkpoint_floats = job.config.num_workers * (row_floats + state_size(job.optimizer, job.engine.layout))
    models = 1 + len(kept_models.plan_kept_rounds(job, run_dir, load_protocol(job.config).rounds(job)))
    return ((checkpoint.KEEP + 1) * checkpoint_floats + models * row_floats) * job.initial_ND.element_size()


def measure_free_bytes(run_dir: Path) -> int:
    """Return the free space on the disk of a folder, which need not exist yet."""
    existing = next(path for path in (run_dir.absolute(), *run_dir.absolute().parents) if path.exists())
    return shutil.disk_usage(existing).free


def check_disk(job: Job, run_dir: Path) -> None:
    """Warn before a new training whose files will not fit."""
    needed, free = count_needed_bytes(job, run_dir), measure_free_bytes(run_dir)
    if needed > free and not checkpoint.stored(run_dir / checkpoint.FOLDER):
        warnings.warn(
            f"the checkpoints and models of stage 1 need about {format_bytes(needed)}, but only {format_bytes(free)} "
            "are free: free some disk space, or choose another --results_dir",
            stacklevel=2,
        )


def has_room_for_states(job: Job, run_dir: Path) -> bool:
    """Return whether sqrt(T) states fit on the disk. Say how much they take where that is much."""
    protocol = load_protocol(job.config)
    rounds = protocol.rounds(job)
    states = (min(rounds, job.config.max_rounds or rounds) - 1) // checkpoint.snapshot_interval(rounds)
    fleet = job.make_fleet(job.sample_weights_n[None])
    protocol.start(fleet, job)
    state_bytes = checkpoint.count_bytes(fleet)
    free = measure_free_bytes(run_dir)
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
