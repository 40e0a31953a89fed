"""Stage 1, the run that is scored: which one it is, its training, and how it is opened.

    results/<run_name>/stage1/    the trained run, with the states that scoring replays from

Legend: n samples of the data set, m training samples.
"""

from __future__ import annotations

import contextlib
import dataclasses
import re
import warnings
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import numpy as np
from torch import Tensor

from decentralized.attribution.if_variants import load_ekfac
from decentralized.attribution.method import load_method
from decentralized.scoring import own_methods, scoring_needs
from decentralized.scoring.difficulty_scores import attach_learning
from decentralized.scoring.method_limits import (
    can_follow_mixing,
    check_classes,
    check_derivative,
    check_explainer,
    check_lines,
    check_loss_for_pydvl,
    describe_missing_steps,
    find_scoring_obstacle,
    list_named_methods,
    needs_derivative,
)
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.scoring.score_cache import has_rows, load_scores
from decentralized.scoring.scoring_needs import has_room_for_states
from decentralized.scoring.selections import check_selection, choose_selection
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_result
from decentralized.training.core.data_split import load_data, resolve_workers
from decentralized.training.core.prepared_job import Job
from decentralized.training.core.validation_set import (
    advise_more_validation,
    say_drawn_validation,
    warn_of_missing_classes,
)
from decentralized.training.protocols import load_protocol
from decentralized.training.runner import check_packages, prepare_run
from decentralized.training.setup.build import build
from decentralized.training.storage import checkpoint
from decentralized.training.storage.resolve import find_pruning_folder, separate_added_checks
from decentralized.training.storage.run_folder import find_run_folder
from decentralized.training.storage.same_run import CannotGoOn, check_same_network, check_same_run, check_same_training
from decentralized.training.storage.stored_run import StoredRun, advise_other_run, read_stored_run
from decentralized.training.trainer import train
from decentralized.utils.config.from_record import stage1_at
from decentralized.utils.config.pruning_flags import IF, PruningConfig
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar, say, within
from decentralized.utils.registry import INFLUENCE, Share, is_of_user
from decentralized.workers.learning_record import without_learning

FEW_VALIDATION_SAMPLES = 30

Introduce = Callable[[PruningConfig, Job], None]


@dataclass
class FinishedRun:
    """A finished stage 1. ``folder``: where its scores and stage 2 are. ``final``: its last checkpoint, if that is held
    in memory. ``final_state``: the digest of that checkpoint's tensors."""

    config: PruningConfig
    folder: Path
    run_dir: Path
    job: Job
    summary: dict[str, Any]
    final: checkpoint.Checkpoint | None
    final_state: str

    def read_final(self) -> checkpoint.Checkpoint:
        """Return the last checkpoint."""
        return self.final or read_final_state(self.run_dir, self.job, self.summary)


@dataclass(init=False)
class Stage1(FinishedRun):
    """A finished stage 1, opened for scoring."""

    run: RecordedRun
    _codes: dict[str, str | None] = dataclasses.field(repr=False)

    def __init__(
        self,
        config: PruningConfig,
        folder: Path,
        run_dir: Path,
        job: Job,
        run: RecordedRun,
        summary: dict[str, Any],
        final_state: str,
        _codes: dict[str, str | None] | None = None,
        final: checkpoint.Checkpoint | None = None,
    ):
        super().__init__(config, folder, run_dir, job, summary, final, final_state)
        self.run = run
        self._codes = {} if _codes is None else _codes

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
        final = self.read_final()
        return FinishedRun(self.config, self.folder, self.run_dir, self.job, self.summary, final, self.final_state)

    def job_on(self, kept_ids: Tensor) -> Job:
        """Build the run on these training samples only."""
        job = build(dataclasses.replace(self.config, quiet=True, config=None), self.job.execution, kept_ids)
        job.decisions.update(self.job.decisions)
        return dataclasses.replace(job, objective=self.job.objective)

    def retrain_on(self, kept_ids: Tensor) -> Stage1:
        """Train on these samples only, in memory, and return that run."""
        job = self.job_on(kept_ids)
        run = RecordedRun(job, self.run.rounds, memory_limit=self.config.memory_gb * 1e9, is_differentiated=False)
        with bar(run.num_steps, "retraining on the kept samples", "step", self.config.quiet) as ticks:
            final_state = digest_tensors({"rows": run.final(ticks.update)})
        return dataclasses.replace(self, job=job, run=run, final_state=final_state)


# ---- open and train -------------------------------------------------------------------------------------------------


def open_stage1(config: PruningConfig, introduce: Introduce | None = None, is_replayed: bool = True) -> Stage1:
    """Open the finished stage 1 of a configuration for scoring. Where there is none, it is trained first.
    ``introduce`` is called before that training. ``is_replayed``: false where only its last model will be used, so that
    an older run need not train as it did.

    Raises :class:`UsageError` where it is half finished, of another configuration, or, with ``--stage1_dir``, missing.
    """
    config = select_methods(config)
    check_scorable(config)
    found = open_finished_run(config, introduce, is_replayed)
    folder, run_dir, summary, final = found.folder, found.run_dir, found.summary, found.read_final()
    obstacle = find_scoring_obstacle(found.job, summary, run_dir)
    if obstacle and (needs_derivative(config) or not config.only_explains):
        raise UsageError(obstacle)
    objective = choose_objective(found.config, found.job)
    config = dataclasses.replace(select_methods(found.config, found.job), objective=objective)
    job = dataclasses.replace(found.job, objective=objective)
    warn_of_small_validation(config, job)
    run = RecordedRun(job, summary["rounds"], run_dir, config.memory_gb * 1e9, is_differentiated=False)
    run.set_final(final.tensors)
    return Stage1(config, folder, run_dir, job, run, summary, found.final_state)


def warn_of_small_validation(config: PruningConfig, job: Job) -> None:
    """Warn where the validation samples are too few for any score, or for the scores of a class."""
    if config.only_explains:
        return
    if not config.quiet:
        say_drawn_validation(job.dataset)
    if len(job.val_ids) < FEW_VALIDATION_SAMPLES:
        advice = advise_more_validation(job.dataset)
        warnings.warn(f"only {len(job.val_ids)} validation samples: scores overfit them; {advice}", stacklevel=3)
    warn_of_missing_classes(job.dataset, job.train_ids, job.val_ids)


def open_finished_run(
    config: PruningConfig, introduce: Introduce | None = None, is_replayed: bool = True
) -> FinishedRun:
    """Open stage 1 as :func:`open_stage1` does, whether or not its samples can be scored."""
    config = resolve_workers(separate_added_checks(config, find_pruning_folder))
    check_packages(config)
    folder = find_pruning_folder(config)
    run_dir = RunFolder(folder).stage1.path if config.stage1_dir is None else stage1_at(config.stage1_dir)
    if RunFolder(run_dir).is_refit:
        stage = run_dir.with_name(run_dir.name.removeprefix("refit_"))
        raise UsageError(f"{run_dir} is a refitted model, and no training: check, score or prune {stage}.")
    stored = finish_stage1(config, run_dir, introduce)
    config, summary = cast(PruningConfig, stored.config), read_result(run_dir)
    if stored.is_signed and not config.ledger:  # which decides on the formula of DICE and Delete
        config = dataclasses.replace(config, ledger=RunFolder(run_dir).read_setup()["config"]["ledger"])
    with advise_for_stage1(config):
        job = stored.build_job()
        check_same_run(run_dir, job)
    if is_replayed:
        check_same_training(run_dir, job)
    else:
        check_same_network(run_dir, job)
    if job.config.all_simple_models:
        from decentralized.extras.simple_models.simple_comparison import add_simple_models

        add_simple_models(job, run_dir)
    if config.check_with:
        from decentralized.extras.judge.known_judges import recognize_judge

        config = recognize_judge(config, folder)
    if config.has_added_checks:
        from decentralized.extras.checked.added_checks import trust_held_out_labels

        job = trust_held_out_labels(job)
    check_continuation(config, job)
    final = read_final_state(run_dir, job, summary)
    job.decisions.update(final.state.get("decisions", {}))
    attach_learning(job, final.tensors)
    return FinishedRun(config, folder, run_dir, job, summary, final, digest_tensors(without_learning(final.tensors)))


@contextlib.contextmanager
def advise_for_stage1(config: PruningConfig) -> Iterator[None]:
    """Correct the advice of a training's refusal: in a pruning, --overwrite replaces only stage 2."""
    try:
        yield
    except CannotGoOn:
        raise
    except UsageError as error:
        advice = "--overwrite in the command that trained it" if config.stage1_dir else "--stage 1 --overwrite"
        message = re.sub("(?<!--stage 1 )--overwrite", advice, str(error))
        if config.stage1_dir:
            message = message.replace("--run_name NAME", "--run_name NAME in the command that trained it")
        error.args = (message,)
        raise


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
        if seeds := RunFolder(run_dir).list_seeds():
            raise UsageError(f"--stage1_dir {run_dir} has a run for each seed: name one, such as {seeds[0].path}.")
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
                f"--resume, use it as it is with --epochs {stored.config.epochs:g}, or "
                f"{advise_other_run(config, run_dir)}."
            )
    elif stored.is_finished:
        return stored
    elif config.resume:
        say(f"finishing the model to be scored (stage 1) in {run_dir}")
    else:
        raise UsageError(f"stage 1 in {run_dir} is incomplete: finish it with --resume.")
    with advise_for_stage1(config):
        run_stage1(dataclasses.replace(config, overwrite=False), run_dir, introduce)
    stored = read_stage1(config, run_dir)
    assert stored is not None
    return stored


def read_stage1(config: PruningConfig, run_dir: Path) -> StoredRun | None:
    """Return the run in ``run_dir``, or None where there is none. Whether it is resumed or overwritten is asked later:
    these flags are about stage 2, too."""
    try:
        with advise_for_stage1(config):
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
    config = resolve_workers(config)
    if not config.wrong_labels:
        check_scorable(config)
    run_dir = run_dir or RunFolder(find_run_folder(config)).stage1.path

    def check_job(job: Job) -> None:
        check_continuation(config, job)
        check_lines(select_methods(config, job), job)
        scoring_needs.check_command_memory(config, job)
        if config.check_with and config.stage == 2:  # it may fail, which must show before the training
            from decentralized.extras.judge.judge_features import try_judge

            try_judge(config.check_with, job)

    job = prepare_run(config, run_dir, check=check_job)
    if job is None:
        return read_result(run_dir)
    scoring_needs.check_score_files(config)
    if introduce:
        introduce(config, job)
    scoring_needs.check_disk(job, run_dir)
    has_snapshots = scoring_needs.is_replayed(config, job) and has_room_for_states(job, run_dir)
    with within("stage 1"):
        return train(job, run_dir, snapshots=has_snapshots)


def check_continuation(config: PruningConfig, job: Job) -> None:
    """Raise :class:`UsageError` where stage 2 is to continue from a model that stage 1 does not have."""
    if config.is_continued and not load_protocol(job.config).has_consensus(job):
        raise UsageError("--stage2_from stage1 needs an averaged model, but not all workers are connected.")


def check_scorable(config: PruningConfig) -> None:
    """Raises :class:`UsageError` where no influence method could score the run, before it is trained."""
    if needs_derivative(config):
        check_derivative(config)
    if config.explains_by:
        check_explainer(config.explains_by)
    for method in list_named_methods(config):
        if is_of_user(INFLUENCE, method):
            load_method(method)
            own_methods.label_method(config, method)
        check_classes(config, method)
    if config.distill and not (task := load_data(config).task).one_class:
        raise UsageError(f"--distill needs one class per sample, but the task is {task.kind}: remove the flag.")
    check_selection(config)
    if config.if_backend == "pydvl" and IF.counts(config):
        check_loss_for_pydvl(config)
        load_ekfac()
    if config.edges and not load_protocol(config).has_edges:
        raise UsageError(
            f"--edges needs an algorithm that averages neighbours, unlike --protocol {config.protocol}: use gossip, "
            "qg, d2, tracking or choco."
        )


def select_methods(config: PruningConfig, job: Job | None = None) -> PruningConfig:
    """Return the configuration with the methods that can score the algorithm of its run: all but those that need local
    steps, where there are none. Raises :class:`UsageError` where one of these was chosen. A user's method that prunes
    is compared with the usual ones. A comparison leaves out those of them that cannot follow the mixing."""
    has_steps, asked, first = load_protocol(config).has_steps, config.methods, config.prunes_by or "noprune"

    def is_fit(name: str) -> bool:
        return has_steps or name == "noprune" or not load_method(name).needs_steps

    if asked == PruningConfig.methods:
        if config.audit:
            asked = tuple(name for name in asked if can_follow_mixing(config, name, job))
        is_compared = is_of_user(INFLUENCE, first) and config.audit
        asked = tuple(dict.fromkeys((*filter(is_fit, asked), *[first] * is_compared)))
    if unfit := [name for name in (first, *asked) if not is_fit(name)]:
        raise UsageError(describe_missing_steps(unfit[0], config))
    return config if asked == config.methods else dataclasses.replace(config, methods=asked)


def choose_objective(config: PruningConfig, job: Job) -> str:
    """Return by what validation samples judge models. Raises :class:`UsageError` of an error without classes.

    Classifiers are judged by the expected error. A few wrong validation labels dominate the loss of a good model, so a
    training sample with the same mistake would look helpful.
    """
    has_classes = job.dataset.task.one_class
    if config.objective == "error" and not has_classes:
        raise UsageError("--objective error needs one class per sample: use --objective loss.")
    is_error = has_classes and not config.loss
    return config.objective or ("error" if is_error else "loss")


def describe_objective(config: PruningConfig) -> dict[str, str]:
    """Return what scores refer to, as records have it."""
    return {"target": config.target} | ({"objective": "error"} if config.objective == "error" else {})


def sheet_of(job: Job, scores_m: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray, np.ndarray, list[str]]:
    """Return what a contact sheet of the training samples shows, by their scores in the order of ``job.train_ids``: all
    inputs as plots take them, strata, the scores, the samples' ids and the names of the strata."""
    data = job.dataset
    strata_n, names = data.task.strata(data.targets_n).numpy(), data.task.stratum_names(data.targets_n)
    plotted_n = data.kind.as_plotted(data, data.inputs_n)
    if has_rows(data):
        plotted_n = np.array(data.kind.describe(data, data.inputs_n), dtype=object)
    return plotted_n, strata_n, scores_m, job.train_ids.numpy(), names
