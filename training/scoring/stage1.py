"""Stage 1, the run that is scored: which one it is, its training, and the scores of its samples.

    results/<run_name>/stage1/                    the trained run, with the states that scoring replays from
    results/<run_name>/influence/<method>.zarr    scores

Legend: n samples of the data set, m training samples, F folds of the validation set.
"""

from __future__ import annotations

import dataclasses
import json
import shutil
import warnings
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, cast

import numpy as np
import torch
from torch import Tensor

from decentralized.attribution.if_variants import ConvergenceWarning, load_ekfac
from decentralized.attribution.method import Options, load_method, score_samples
from decentralized.data.dataset_loader import Dataset
from decentralized.data.display import as_plotted, describe_inputs
from decentralized.former_names import forward_names
from decentralized.pruning.selections import check_selection, choose_selection
from decentralized.training.core.data_split import load_data
from decentralized.training.core.prepared_job import Job
from decentralized.training.core.validation_set import (
    advise_more_validation,
    say_drawn_validation,
    warn_of_missing_classes,
)
from decentralized.training.protocols import check_differentiable, load_protocol
from decentralized.training.runner import check_packages, prepare_run
from decentralized.training.scoring import own_methods, scoring_needs
from decentralized.training.scoring.outdated import set_outdated_scores_aside
from decentralized.training.scoring.recorded_run import RecordedRun
from decentralized.training.scoring.scoring_needs import has_room_for_states
from decentralized.training.setup.build import build
from decentralized.training.storage import checkpoint
from decentralized.training.storage.resolve import find_pruning_folder, use_model_a
from decentralized.training.storage.run_folder import find_run_folder
from decentralized.training.storage.same_run import check_same_run
from decentralized.training.storage.stored_run import StoredRun, read_stored_run
from decentralized.training.trainer import train
from decentralized.utils.config.from_record import stage1_at
from decentralized.utils.config.pruning_flags import IF, PruningConfig
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar, say, within
from decentralized.utils.random import permutations, uniform
from decentralized.utils.registry import DIFFICULTIES, INFLUENCE, Share, get_selection_entry, is_baseline, is_of_user
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.formats import NewerFormat
from decentralized.utils.stored.run_files import read_result, write_sources
from decentralized.utils.stored.score_files import describe_weights, import_zarr, read_scores, write_scores
from decentralized.utils.stored.stopwatch import CHOOSING, count_time
from decentralized.utils.stored.tensor_files import Unfinished

FEW_VALIDATION_SAMPLES = 30

Introduce = Callable[[PruningConfig, Job], None]


@dataclass
class FinishedRun:
    """A finished stage 1 with its ``final`` checkpoint; the other fields are those of :class:`Stage1`."""

    config: PruningConfig
    folder: Path
    run_dir: Path
    job: Job
    summary: dict[str, Any]
    final: checkpoint.Checkpoint
    final_state: str


@dataclass
class Stage1:
    """A finished stage 1, opened for scoring. ``folder``: where its scores and stage 2 are. ``final_state``: the digest
    of the final checkpoint's tensors."""

    config: PruningConfig
    folder: Path
    run_dir: Path
    job: Job
    run: RecordedRun
    summary: dict[str, Any]
    final_state: str
    _codes: dict[str, str | None] = dataclasses.field(default_factory=dict, repr=False)

    @property
    def model_of_worker(self) -> int | None:
        """The worker whose model is the run's; None where it is the mean of all."""
        return self.summary.get("model_of_worker")

    @property
    def default_selection(self) -> str:
        """Return how scores select ``--train_ratio`` of the samples where no flag says it."""
        return choose_selection(self.config, self.job, self.config.train_ratio, asked=None)

    @property
    def selection(self) -> str:
        """Return how scores select ``--train_ratio`` of the samples."""
        return self.choose_selection(self.config.train_ratio)

    def choose_selection(self, ratio: Share) -> str:
        """Return how scores select this share of the samples."""
        return choose_selection(self.config, self.job, ratio, self.config.selection)

    def scores(self, method: str) -> tuple[Tensor, Path]:
        """Return the scores [n] of a method and the path where they are stored."""
        return load_scores(self, method)

    def label(self, method: str) -> str:
        """Return the name of a method in files and records."""
        return own_methods.label_method(self.config, method)

    def describe_code(self, method: str) -> dict[str, str]:
        """Return what records say of the code of a user's method, as it was before it ran: it may count or cache."""
        if method not in self._codes:
            self._codes[method] = own_methods.digest_method(method)
        return {"code": code} if (code := self._codes[method]) else {}

    def describe_rule(self) -> dict[str, str]:
        """Return the same for a user's selection."""
        key = f"selection {self.config.selection}"
        if key not in self._codes:
            self._codes[key] = own_methods.digest_selection(self.config.selection)
        return {"rule": code} if (code := self._codes[key]) else {}

    def read_finished_run(self) -> FinishedRun:
        """Return this run with its last checkpoint."""
        final = read_final_state(self.run_dir, self.job, self.summary)
        return FinishedRun(self.config, self.folder, self.run_dir, self.job, self.summary, final, self.final_state)

    def job_on(self, kept_ids: Tensor) -> Job:
        """Build the run on these training samples only."""
        job = build(dataclasses.replace(self.config, quiet=True, config=None), self.job.execution, kept_ids)
        job.decisions.update(self.job.decisions)
        return dataclasses.replace(job, objective=self.job.objective)

    def retrain_on(self, kept_ids: Tensor) -> Stage1:
        """Train on these samples only, in memory, and return that run."""
        job = self.job_on(kept_ids)
        run = RecordedRun(job, self.run.rounds, memory_limit=self.config.memory_gb * 1e9)
        with bar(run.num_steps, "retraining on the kept samples", "step", self.config.quiet) as ticks:
            final_state = digest_tensors({"rows": run.final(ticks.update)})
        return dataclasses.replace(self, job=job, run=run, final_state=final_state)

    def scores_on(self, kept_ids: Tensor, method: str) -> Tensor:
        """Train on these samples only, and return the scores [n] to prune by in that run; -inf for other samples."""
        step = self.retrain_on(kept_ids)
        return load_pruning_scores(step, method).where(step.run.worker_of_n.cpu() >= 0, -torch.inf)


# ---- open and train -------------------------------------------------------------------------------------------------


def open_stage1(config: PruningConfig, introduce: Introduce | None = None) -> Stage1:
    """Open the finished stage 1 of a configuration for scoring. Where there is none, it is trained first.
    ``introduce`` is called before that training.

    Raises :class:`UsageError` where it is half finished, of another configuration, or, with ``--stage1_dir``, missing.
    """
    config = select_methods(config)
    check_scorable(config)
    found = open_finished_run(config, introduce)
    folder, run_dir, summary, final = found.folder, found.run_dir, found.summary, found.final
    if summary.get("isolated"):
        raise UsageError(
            f"workers {summary['isolated']} were isolated during the run {run_dir}, so it cannot be scored."
        )
    if not all(map(len, found.job.shards)):
        raise UsageError(f"a worker of {run_dir} has no samples, so it cannot be scored: score its stage 1.")
    if found.config.soft_labels:
        raise UsageError(f"{run_dir} was distilled, so it cannot be scored: score its stage 1.")
    objective = choose_objective(found.config, found.job)
    config = dataclasses.replace(select_methods(found.config), objective=objective)
    job = dataclasses.replace(found.job, objective=objective)
    warn_of_few_judges(config, job)
    run = RecordedRun(job, summary["rounds"], run_dir, config.memory_gb * 1e9)
    run.set_final(final.tensors)
    set_outdated_scores_aside(folder, config)
    return Stage1(config, folder, run_dir, job, run, summary, found.final_state)


def warn_of_few_judges(config: PruningConfig, job: Job) -> None:
    """Warn where the validation samples are too few for any score, or for the scores of a class."""
    if config.only_explains:
        return
    if not config.quiet:
        say_drawn_validation(job.dataset)
    if len(job.val_ids) < FEW_VALIDATION_SAMPLES:
        advice = advise_more_validation(job.dataset)
        warnings.warn(f"only {len(job.val_ids)} validation samples: scores overfit them; {advice}", stacklevel=3)
    warn_of_missing_classes(job.dataset, job.train_ids, job.val_ids)


def open_finished_run(config: PruningConfig, introduce: Introduce | None = None) -> FinishedRun:
    """Open stage 1 as :func:`open_stage1` does, whether or not its samples can be scored."""
    config = use_model_a(config)
    check_packages(config)
    folder = find_pruning_folder(config)
    run_dir = RunFolder(folder).stage1.path if config.stage1_dir is None else stage1_at(config.stage1_dir)
    if RunFolder(run_dir).is_refit:
        stage = run_dir.with_name(run_dir.name.removeprefix("refit_"))
        raise UsageError(f"{run_dir} is a refitted model, and no training: check, score or prune {stage}.")
    stored = finish_stage1(config, run_dir, introduce)
    config, summary = cast(PruningConfig, stored.config), read_result(run_dir)
    job = stored.build_job()
    check_same_run(run_dir, job)
    final = read_final_state(run_dir, job, summary)
    job.decisions.update(final.state.get("decisions", {}))
    return FinishedRun(config, folder, run_dir, job, summary, final, digest_tensors(final.tensors))


def read_final_state(run_dir: Path, job: Job, summary: dict[str, Any]) -> checkpoint.Checkpoint:
    """Return the last checkpoint of a finished run."""
    try:
        return checkpoint.read_round(run_dir / checkpoint.FOLDER, summary["rounds"], job.identity["digest"])
    except ValueError as error:
        raise UsageError(
            f"the last checkpoint of {run_dir} is missing or damaged: train the run again with --stage 1 --overwrite."
        ) from error


def finish_stage1(config: PruningConfig, run_dir: Path, introduce: Introduce | None = None) -> StoredRun:
    """Return the finished run in ``run_dir``. Train it where there is none; with ``--resume`` also finish it, or train
    it for more epochs."""
    if config.stage1_dir is not None and not RunFolder(run_dir).has_run:
        raise UsageError(
            f"--stage1_dir {run_dir}: this folder contains no run. Check its name, or remove the flag to train one."
        )
    stored = read_stage1(config, run_dir)
    if stored is None:
        say(f"training the model to be scored (stage 1) in {run_dir}")
    elif stored.config.epochs < config.epochs:
        if not config.resume:
            raise UsageError(
                f"stage 1 in {run_dir} has {stored.config.epochs:g} epochs, not {config.epochs:g}: add epochs with "
                f"--resume, use it as it is with --epochs {stored.config.epochs:g}, or start another run with "
                "--run_name NAME."
            )
    elif stored.is_finished:
        return stored
    elif config.resume:
        say(f"finishing the model to be scored (stage 1) in {run_dir}")
    else:
        raise UsageError(f"stage 1 in {run_dir} is incomplete: finish it with --resume.")
    run_stage1(dataclasses.replace(config, overwrite=False), run_dir, introduce)
    stored = read_stage1(config, run_dir)
    assert stored is not None
    return stored


def read_stage1(config: PruningConfig, run_dir: Path) -> StoredRun | None:
    """Return the run in ``run_dir``, or None where there is none. Whether it is resumed or overwritten is asked later:
    these flags are about stage 2, too."""
    try:
        stored = read_stored_run(dataclasses.replace(config, resume=True, overwrite=False), run_dir)
    except UsageError as error:
        hint = " (Flags that are not given are taken from that run.)" if config.stage1_dir else ""
        raise UsageError(f"{error}{hint}") from error
    if stored is None:
        return None
    as_asked = dataclasses.replace(stored.config, resume=config.resume, overwrite=config.overwrite)
    return dataclasses.replace(stored, config=as_asked)


def run_stage1(
    config: PruningConfig, run_dir: Path | None = None, introduce: Introduce | None = None
) -> dict[str, Any]:
    """Train stage 1 with the states that scoring replays from, and return its summary."""
    config = use_model_a(config)
    if not config.wrong_labels:
        check_scorable(config)
    run_dir = run_dir or RunFolder(find_run_folder(config)).stage1.path
    job = prepare_run(config, run_dir, check=partial(scoring_needs.check_command_memory, config))
    if job is None:
        return read_result(run_dir)
    scoring_needs.check_score_files(config)
    if introduce:
        introduce(config, job)
    with within("stage 1"):
        return train(job, run_dir, snapshots=scoring_needs.is_replayed(config) and has_room_for_states(job, run_dir))


def check_scorable(config: PruningConfig) -> None:
    """Raises :class:`UsageError` where no influence method could score the run, before it is trained."""
    check_differentiable(config)
    for method in filter(None, (config.prunes_by, *(config.methods if config.audit or config.sweep else ()))):
        if is_of_user(INFLUENCE, method):
            load_method(method)
            own_methods.label_method(config, method)
        check_classes(config, method)
    if config.distill and not (task := load_data(config).task).one_class:
        raise UsageError(f"--distill needs one class per sample, but the task is {task.kind}: remove the flag.")
    check_selection(config)
    if config.if_backend == "pydvl" and IF.counts(config):
        load_ekfac()
    if config.edges and not load_protocol(config).has_edges:
        raise UsageError(
            f"--edges needs an algorithm that averages neighbours, unlike --protocol {config.protocol}: use gossip, "
            "qg, d2, tracking or choco."
        )


def check_classes(config: PruningConfig, method: str) -> None:
    """Refuse EL2N and forgetting for other tasks than classification."""
    if method in DIFFICULTIES and is_baseline(method) and not (task := load_data(config).task).one_class:
        raise UsageError(f"{method} needs one class per sample, but the task is {task.kind}: use another method.")


def select_methods(config: PruningConfig) -> PruningConfig:
    """Return the configuration with the methods that can score the algorithm of its run: all but those that need local
    steps, where there are none. Raises :class:`UsageError` where one of these was chosen. A user's method that prunes
    is compared with the usual ones."""
    has_steps, asked, first = load_protocol(config).has_steps, config.methods, config.prunes_by or "noprune"

    def is_fit(name: str) -> bool:
        return has_steps or name == "noprune" or not load_method(name).needs_steps

    if asked == PruningConfig.methods:
        is_compared = is_of_user(INFLUENCE, first) and (config.audit or bool(config.sweep))
        asked = tuple(dict.fromkeys((*filter(is_fit, asked), *[first] * is_compared)))
    if unfit := [name for name in (first, *asked) if not is_fit(name)]:
        raise UsageError(describe_missing_steps(unfit[0], config))
    return config if asked == config.methods else dataclasses.replace(config, methods=asked)


def describe_missing_steps(method: str, config: PruningConfig) -> str:
    """Return why a method does not fit an algorithm without local steps."""
    return (
        f"{method} scores trainings in steps, but --protocol {config.protocol} makes none: use cascade, which is exact "
        "here."
    )


# ---- scores ---------------------------------------------------------------------------------------------------------


@count_time(CHOOSING)
def load_scores(stage1: Stage1, method: str, fold: tuple[int, int] | None = None) -> tuple[Tensor, Path]:
    """Return the scores [n] of a method and the path where they are stored. They are computed unless they were stored
    under the same settings. ``fold`` (f, F): by the f-th of F folds of the validation set."""
    run, config, folder = stage1.run, stage1.config, RunFolder(stage1.folder).influence_path
    if load_method(method).needs_steps and not run.num_steps:
        if method != "if":  # which reads only the final model, as if steps had led there
            raise UsageError(describe_missing_steps(method, config))
        warnings.warn(describe_missing_steps(method, config), stacklevel=2)
    settings = list_score_settings(stage1, method)
    if fold is not None:
        settings["fold"] = list(fold)
    settings = json.loads(json.dumps(settings))
    worker_n = run.worker_of_n.cpu()
    name = stage1.label(method)
    paths = (folder / f"{name}.zarr", folder / f"{name}-{digest_json(settings)[:12]}.zarr")
    for path in filter(Path.exists, paths):
        stored = read_sound_scores(path)
        if stored is not None and stored["settings"] == settings:
            scores_n = torch.zeros(len(worker_n), dtype=torch.float64)
            scores_n[torch.from_numpy(stored["sample_id"])] = torch.from_numpy(stored["scores"])
            return scores_n, path
    import_zarr()
    check_classes(config, method)
    scoring_needs.check_scoring_memory(config, stage1.job, method)
    label = name if fold is None else f"{name}, fold {fold[0] + 1} of {fold[1]}"
    judges = run.val_ids if fold is None else select_fold(run, *fold)
    options = select_options(config)
    digest = digest_json([settings, run.job.execution.to_json()])[:12]
    unfinished = Unfinished(folder / f"{name}-{digest}.unfinished")
    with bar(load_method(method).ticks(run, options), f"scoring with {label}", "step", config.quiet) as ticks:
        with run.judged_by(judges, unfinished=unfinished):
            scores_n = score_samples(method, run, options, ticks.update)
        run.finish_replay()
    run.release()
    ids = (worker_n >= 0).nonzero()[:, 0]
    if not bool(scores_n[ids].isfinite().all()):
        raise UsageError(
            f"the scores of {method} are not finite: train with a smaller --lr, or use another --pruning_algorithm."
        )
    if "code" in settings:
        own_methods.delete_other_scores(stage1.folder, name, settings["code"])
    path = paths[0] if fold is None and not paths[0].exists() else paths[1]
    write_sample_scores(path, stage1.folder, stage1.job.dataset, worker_n, scores_n, settings)
    unfinished.remove()
    return scores_n, path


def has_rows(data: Dataset) -> bool:
    """Return whether samples are rows of values, which are shown as text."""
    return data.inputs_n.dim() == 3 and data.inputs_n.shape[1] == 1


def write_sample_scores(
    path: Path, folder: Path, data: Dataset, worker_n: Tensor, scores_n: Tensor, settings: dict[str, Any]
) -> None:
    """Write the scores of the samples that a worker has trained on. Of a table, also write the values of each row into
    the run's ``folder``, for the lists that are made from records alone."""
    if has_rows(data) and not RunFolder(folder).rows_path.is_file():
        write_sources(folder, describe_inputs(data, data.inputs_n), RunFolder.rows_path)
    ids = (worker_n >= 0).nonzero()[:, 0]
    arrays = {"scores": scores_n[ids].numpy(), "sample_id": ids.numpy(), "worker": worker_n[ids].numpy()}
    write_scores(path, arrays, settings)


def load_scores_by_fold(stage1: Stage1, method: str, F: int) -> Tensor:
    """Return the scores [F, n] of a method by each of F folds of the validation set."""
    return torch.stack([load_scores(stage1, method, fold=(f, F))[0] for f in range(F)])


def load_pruning_scores(stage1: Stage1, method: str) -> Tensor:
    """Return the numbers [n] by which a method prunes: its scores or, with ``--val_folds``, their t statistics."""
    F = stage1.config.val_folds
    if method == "forgetting" and is_baseline(method):  # most counts are tied, and ids may be sorted by class
        counts_n = load_scores(stage1, method)[0]
        return counts_n + 1e-6 * uniform(stage1.config.seed, "ties", torch.arange(len(counts_n))).double()
    with warnings.catch_warnings():
        if not get_selection_entry(stage1.selection).is_ranking:  # the comparison records the doubt
            warnings.simplefilter("ignore", ConvergenceWarning)
        if F == 1 or method == "random" or is_baseline(method):
            return load_scores(stage1, method)[0]
        scores_Fn = load_scores_by_fold(stage1, method, F)
    if is_of_user(INFLUENCE, method) and bool((scores_Fn == scores_Fn[0]).all()):
        raise UsageError(f"{stage1.label(method)} does not depend on the validation samples: remove --val_folds.")
    return compute_t_statistics(scores_Fn)


def compute_t_statistics(scores_Fn: Tensor) -> Tensor:
    """Return the mean over folds in units of its standard error [n]; 0 where all are equal."""
    error_n = scores_Fn.std(0) / len(scores_Fn) ** 0.5
    return torch.where(error_n > 0, scores_Fn.mean(0) / error_n, 0.0)


def select_fold(run: RecordedRun, f: int, F: int) -> Tensor:
    """Return the ids of the f-th of F folds of the validation set, which the run's seed draws."""
    val_ids = run.job.val_ids
    if F > 1 and len(val_ids) < 2 * F:
        raise UsageError(
            f"--val_folds {F} needs at least {2 * F} validation samples, but there are {len(val_ids)}: use --val_folds "
            f"{len(val_ids) // 2}."
        )
    order = permutations(torch.tensor([len(val_ids)]), run.job.config.seed, "validation folds", torch.tensor([[0]]))
    return val_ids[order[0]].tensor_split(F)[f]


def list_score_settings(stage1: Stage1, method: str) -> dict[str, Any]:
    """Return all that the scores of a method depend on: the run, its length and final state, and the options that the
    method reads."""
    options, defaults, reader = select_options(stage1.config), Options(), load_method(method)
    if is_of_user(INFLUENCE, method):  # it may read any; its own are part of its name
        read = {name: value for name, value in vars(options).items() if name != "own"}
    else:
        newer = [name for name in reader.reads_newer if getattr(options, name) != getattr(defaults, name)]
        read = {name: getattr(options, name) for name in (*reader.reads, *newer)}
    return {
        "method": stage1.label(method),
        "options": read,
        **stage1.describe_code(method),
        **({"is_built_in": True} if is_baseline(method) else {}),
        "run": stage1.run.job.identity["digest"],
        "rounds": stage1.run.rounds,
        "final_state": stage1.final_state,
        **describe_weights(vars(stage1.config), method),
    }


def choose_objective(config: PruningConfig, job: Job) -> str:
    """Return by what validation samples judge models. Raises :class:`UsageError` of an error without classes.

    Classifiers are judged by the expected error. A few wrong validation labels dominate the loss of a good model, so a
    training sample with the same mistake would look helpful.
    """
    has_classes = job.dataset.task.one_class
    if config.objective == "error" and not has_classes:
        raise UsageError("--objective error needs one class per sample: use --objective loss.")
    is_error = has_classes and job.execution.rules.is_judged_by_error and not config.loss
    return config.objective or ("error" if is_error else "loss")


def describe_objective(config: PruningConfig) -> dict[str, str]:
    """Return what scores refer to, as records have it. (Before format 5 that was always the loss.)"""
    return {"target": config.target} | ({"objective": "error"} if config.objective == "error" else {})


def select_options(config: PruningConfig) -> Options:
    """Return the options of a configuration that are about scoring."""
    names = {field.name for field in dataclasses.fields(Options)}
    values = {name: value for name, value in vars(config).items() if name in names and value is not None}
    return Options(**values, own=own_methods.list_own_options(config))


def read_sound_scores(path: Path, *names: Sequence[str]) -> dict[str, Any] | None:
    """Read scores. Damaged ones are deleted with a warning, so that new ones take their place; then return None."""
    try:
        return read_scores(path, *names)
    except NewerFormat:
        raise
    except UsageError as error:
        warnings.warn(str(error), stacklevel=2)
        shutil.rmtree(path, ignore_errors=True)
        return None


def sheet_of(job: Job, scores_m: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray, np.ndarray, list[str]]:
    """Return what a contact sheet of the training samples shows, by their scores in the order of ``job.train_ids``: all
    inputs as plots take them, strata, the scores, the samples' ids and the names of the strata."""
    data = job.dataset
    strata_n, names = data.task.strata(data.targets_n).numpy(), data.task.stratum_names(data.targets_n)
    plotted_n = as_plotted(data, data.inputs_n)
    if has_rows(data):
        plotted_n = np.array(describe_inputs(data, data.inputs_n), dtype=object)
    return plotted_n, strata_n, scores_m, job.train_ids.numpy(), names


forward_names(__name__)
