"""Train the runs of a command, one for each seed: each begins, continues from its last checkpoint, gets more epochs, or
has ended already."""

from __future__ import annotations

import dataclasses
import math
import statistics
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

import numpy as np

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_result, write_json
from decentralized.storage.run_result import BESIDE, Metric
from decentralized.storage.upgrade import read_run_config
from decentralized.training.core.data_split import resolve_workers
from decentralized.training.core.prepared_job import Execution, Job
from decentralized.training.core.run_identity import announce_older_record
from decentralized.training.measuring.observers import check_logs
from decentralized.training.protocols import check_algorithm, load_protocol
from decentralized.training.setup.build import build
from decentralized.training.setup.memory_check import check_memory
from decentralized.training.setup.privacy import check_accountant
from decentralized.training.storage.more_epochs import lengthen_run, plan_longer_job
from decentralized.training.storage.run_folder import delete_run, find_run_folder, lock_run_folder, name_run
from decentralized.training.storage.same_run import check_comparable, check_same_run
from decentralized.training.storage.stored_run import check_other_seeds, read_stored_run, use_stored_length
from decentralized.training.trainer import train
from decentralized.utils.args import Config
from decentralized.utils.config.fields import marked
from decentralized.utils.config.new_run import check_lora, check_new_data, check_new_run
from decentralized.utils.errors import LEDGER, UsageError, check_installed, name_flag
from decentralized.utils.process.progress import say_once, within
from decentralized.workers.parallel import distributed

C = TypeVar("C", bound=Config)
MakeNotes = Callable[[Job, Path], dict[str, Any]]  # more entries for the record of a job that is trained in a folder


def train_run(config: Config, run_dir: Path, make_notes: MakeNotes | None = None) -> dict[str, Any]:
    """Train in ``run_dir`` as the configuration says, and return the summary. A finished run is not trained again.
    Raises :class:`UsageError` as :func:`prepare_run` does."""
    job = prepare_run(config, run_dir)
    if job is None:
        return distributed.run_on_rank_0(lambda: read_result(run_dir))
    return train(job, run_dir) if make_notes is None else train(job, run_dir, notes=make_notes(job, run_dir))


def prepare_run(
    config: Config, run_dir: Path, execution: Execution | None = None, check: Callable[[Job], None] = check_memory
) -> Job | None:
    """Return the job that may now be trained in ``run_dir``, or None where the run has ended. A run that
    ``--overwrite`` replaces is deleted here, after everything that could refuse the new one. ``execution``: how a run
    that begins is executed (default: chosen for this machine). ``check`` refuses a job that does not fit into memory.

    Raises :class:`UsageError` where the folder holds another run, where the configuration does not fit the data or the
    machine, and where a package is missing.
    """
    config = resolve_workers(config)
    check_packages(config)
    stored = read_stored_run(config, run_dir)
    if stored is not None:
        stored.check_signed_execution()
    if config.ledger and config.patience:
        raise UsageError("--ledger signs the last round, but --patience keeps the best one: remove one of them.")
    job = build(config, execution) if stored is None else stored.build_job()
    if stored is None and RunFolder(run_dir).is_stage1:
        check_new_run(config)
        if not config.recorded_reading:  # a further seed of an older run must read the data as that did
            check_new_data(job.dataset.notes)
    elif stored is None and getattr(config, "model_B", None):
        check_lora(config)
    check_algorithm(job)
    check(job)
    if stored is None:
        announce_older_record(config)
        delete_run(run_dir, successor=job.identity["digest"])
        return job
    check_same_run(run_dir, job)
    if stored.config.epochs < config.epochs:
        return lengthen_run(job, run_dir, config.epochs, config.keep_best)
    if stored.is_finished and job.config.all_simple_models:
        from decentralized.extras.simple_models.simple_comparison import add_simple_models

        distributed.run_on_rank_0(lambda: add_simple_models(job, run_dir))
    if config.personal and not distributed.run_on_rank_0(RunFolder(run_dir).personal_path.is_dir):
        return dataclasses.replace(job, config=dataclasses.replace(job.config, personal=True))  # which adds them
    return None if stored.is_finished else job


def check_packages(config: Config) -> None:
    """Raises :class:`UsageError` where a package is missing that the run needs, even if only at its end."""
    check_logs(config)
    if config.ledger:
        if not load_protocol(config).rows_alone:
            raise UsageError(
                f"--ledger cannot be combined with --protocol {config.protocol}, which sends more than parameters: "
                "remove --ledger."
            )
        check_installed(LEDGER, "ledger", name_flag("ledger"))
    check_accountant(config)


def check_same_command(config: Config) -> None:
    """Raises :class:`UsageError` on all processes unless they were started with the same settings."""
    own = marked(Config, "own")
    distributed.check_same_on_all_ranks({f"--{k}": v for k, v in config.to_json().items() if k not in own}, "settings")


def each_seed(config: C) -> Iterator[C]:
    """Yield the configuration of each of ``--seeds``. Several have a folder each, which is locked until the next one is
    asked for."""
    distributed.run_on_rank_0(lambda: check_other_seeds(config))
    if config.seeds == 1:
        yield config
        return
    if config.keep_samples and (config.flip_labels or config.worker_flips or config.bad_data):
        say_once(
            "warning: each seed flips other labels, but --keep_samples names the same samples for all of them: to "
            "prune each seed, use main_pruned.py with --seeds"
        )
    name, first = name_run(config), RunFolder(find_run_folder(config)).locate_seed(config.seed)
    for seed in range(config.seed, config.seed + config.seeds):
        own = RunFolder(name).locate_seed(seed).path.name
        one = follow_first_seed(dataclasses.replace(config, seed=seed, seeds=1, run_name=f"{name}/{own}"), first)
        folder = find_run_folder(one)
        label = within(f"seed {seed} ({seed - config.seed + 1} of {config.seeds})")
        with lock_run_folder(folder), label:
            yield one


def follow_first_seed(config: C, first: RunFolder) -> C:
    """Return the configuration of a seed that joins an extended run: with the first one's restarts and augmentation."""

    def read_first() -> dict[str, Any] | None:
        is_new = not RunFolder(find_run_folder(config)).stage1.path.exists()
        is_joining = config.resume and is_new and first.stage1.has_run
        return read_run_config(first.stage1.config_path).get("config") if is_joining else None

    if not (stored := distributed.run_on_rank_0(read_first)):
        return config
    as_first = use_stored_length(config, stored)
    restarts = as_first.restarts
    if as_first.epochs < config.epochs:  # an experiment plans all seeds before it extends the first
        job = build(resolve_workers(dataclasses.replace(as_first, seed=stored["seed"], quiet=True)))
        restarts = plan_longer_job(job, config.epochs).config.restarts
        job.engine.close()
    names = ("photo_augment", "separate_tests", "head_scale", "mirrored_weights", "recorded_reading")
    kept = {name: getattr(as_first, name) for name in names}
    return dataclasses.replace(config, restarts=restarts, **kept)


def train_seeds(config: Config, make_notes: MakeNotes | None = None) -> tuple[dict[str, Any], list[Path]]:
    """Train a run for each of ``--seeds``. Return the summary (means and standard deviations for several) and the
    folders of the runs."""
    config, summaries, run_dirs = resolve_workers(config), [], []
    stages = [run.stage1 for run in RunFolder(find_run_folder(config)).locate_seeds(config.seed, config.seeds)]
    if len(stages) > 1 and config.resume and not distributed.run_on_rank_0(lambda: all(s.is_finished for s in stages)):
        for seed, stage in enumerate(stages, start=config.seed):
            check_comparable(dataclasses.replace(config, seed=seed, seeds=1), stage.path)
    for one in each_seed(config):
        run_dirs.append(RunFolder(find_run_folder(one)).stage1.path)
        summaries.append(train_run(one, run_dirs[-1], make_notes))
    if len(summaries) == 1:
        return summaries[0], run_dirs
    summary = summarize_seeds(summaries)
    if distributed.rank() == 0:
        write_json(RunFolder(find_run_folder(config)).summary_path, summary)
    return summary, run_dirs


def average_owners(summaries: list[dict[str, Any]], key: str) -> dict[str, Any]:
    """Return the figures of the owners as means over seeds. ``key``: of the metric."""

    def average(values: list[float | None]) -> float | None:
        known = [value for value in values if value is not None]
        return statistics.mean(known) if len(known) == len(values) else None

    by_name: dict[str, list[dict[str, Any]]] = {}
    for owner in (owner for one in summaries for owner in one["owners"]):
        by_name.setdefault(owner["name"], []).append(owner)
    owners = [
        seeds[0] | {name: average([one.get(name) for one in seeds]) for name in (key, "test_auroc") if name in seeds[0]}
        for seeds in by_name.values()
    ]
    return {"owners": owners, f"own_{key}": average([one[f"own_{key}"] for one in summaries])}


def summarize_seeds(summaries: list[dict[str, Any]]) -> dict[str, Any]:
    """Return the means and standard deviations of the summaries of several seeds."""
    first = summaries[0]
    metric = Metric.of(first)
    summary = {"seeds": len(summaries), "metric": vars(metric), "has_consensus": first.get("has_consensus", True)}
    optional = [*(f"test_{name}" for name in BESIDE), "rounds_trained"]
    in_all = [key for key in optional if all(key in one for one in summaries)]
    always = ("test_loss", "consensus_distance", "epochs", "rounds", "seconds")
    for key in (f"test_{metric.name}", *in_all, *always):
        values = [one[key] for one in summaries]
        is_known = all(value is not None and math.isfinite(value) for value in values)
        summary[key] = statistics.mean(values) if is_known else None
        summary[f"{key}_std"] = statistics.stdev(values) if is_known else None
    left_out = list(dict.fromkeys(name for one in summaries for name in one.get("simple_models_left_out", ())))
    if left_out:  # by any seed
        summary["simple_models_left_out"] = left_out
    for kind in ("simple_forecasts", "simple_models"):
        if all(kind in one for one in summaries):
            names = [name for name in first[kind] if name not in left_out]
            summary[kind] = {name: statistics.mean(one[kind][name] for one in summaries) for name in names}
    if all("leads" in one for one in summaries):  # seeds share the test samples, so their intervals hardly shrink
        names = [name for name in first["leads"] if name not in left_out]
        leads = {name: np.array([one["leads"][name] for one in summaries], dtype=float) for name in names}
        summary["leads"] = {name: leads_S3.mean(0).tolist() for name, leads_S3 in leads.items()}
    if all("owners" in one for one in summaries):
        summary |= average_owners(summaries, f"test_{metric.name}")
    for key in ("constant_answer", "model_difference", "compared_by", "attack_remedy"):
        if found := [one[key] for one in summaries if key in one]:
            summary[key] = found[0]
    if all(one.get("is_guessing") for one in summaries):
        summary["is_guessing"] = True
    if private := [one["privacy"] for one in summaries if "privacy" in one]:
        summary["privacy"] = max(private, key=lambda found: found["epsilon"] or 0)
    return summary
