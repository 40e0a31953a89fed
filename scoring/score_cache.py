"""The scores of a run's samples for the validation set. Each is computed once, and then read.
``--overwrite`` computes those again that its command uses.

    results/<run_name>/influence/<method>.zarr           scores
    results/<run_name>/influence/folds-*.safetensors     a method's influences for the test of harm

Legend: n samples of the data set, F and G folds of the validation set.
"""

from __future__ import annotations

import json
import shutil
import time
import warnings
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Protocol

import torch
from torch import Tensor

from decentralized.attribution.if_variants import ConvergenceWarning
from decentralized.attribution.method import Options, load_method, score_samples
from decentralized.data.dataset_loader import Dataset
from decentralized.scoring import formulas, own_methods, scoring_needs
from decentralized.scoring.method_limits import check_classes, check_method, select_options
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.formats import NewerFormat
from decentralized.storage.pruning_sentences import spell_method
from decentralized.storage.run_files import write_sources
from decentralized.storage.score_files import describe_weights, import_zarr, read_scores, write_scores
from decentralized.storage.stopwatch import CHOOSING, count_time
from decentralized.storage.tensor_files import Unfinished, load_tensor
from decentralized.training.core.prepared_job import Job
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError, WrongScores
from decentralized.utils.process.progress import bar
from decentralized.utils.random import permutations, uniform
from decentralized.utils.registry import (
    BASELINES,
    DEEP_METHOD,
    INFLUENCE,
    RANDOM_SCORES,
    get_selection_entry,
    is_baseline,
    is_of_user,
)

HARM_FOLDS = 50  # each costs a product with every sample's gradient


class TrainedRun(Protocol):
    """Say what identifies a finished training."""

    config: PruningConfig
    folder: Path
    job: Job
    final_state: str


class ScoredRun(TrainedRun, Protocol):
    """Say what the cache needs of a ``Stage1`` (stage1.py), which calls it."""

    run: RecordedRun

    @property
    def selection(self) -> str: ...

    def label(self, method: str) -> str: ...

    def describe_code(self, method: str) -> dict[str, str]: ...


@count_time(CHOOSING)
def load_scores(stage1: ScoredRun, method: str, fold: tuple[int, int] | None = None) -> tuple[Tensor, Path]:
    """Return the scores [n] of a method and the path where they are stored. They are computed unless they were stored
    under the same settings. ``fold`` (f, F): by the f-th of F folds of the validation set."""
    run, config = stage1.run, stage1.config
    check_method(config, method)
    formulas.announce_formula(config, method)
    settings = list_score_settings(stage1, method)
    if fold is not None:
        settings["fold"] = list(fold)
    is_renewed = must_renew(stage1, digest_json(settings))
    if not is_renewed and (stored := find_stored_scores(stage1, settings)):
        return stored
    import_zarr()
    check_classes(config, method)
    scoring_needs.check_scoring_memory(config, stage1.job, method)
    name = stage1.label(method)
    label = spell_method(name) if fold is None else f"{spell_method(name)}, fold {fold[0] + 1} of {fold[1]}"
    val_ids = run.val_ids if fold is None else select_fold(run, *fold)
    options = select_options(config, method)
    digest = digest_json([settings, run.job.execution.to_json()])[:12]
    unfinished = Unfinished(RunFolder(stage1.folder).influence_path / f"{name}-{digest}.unfinished")
    if is_renewed:
        unfinished.remove()
    is_quiet = config.quiet or method in ("random", RANDOM_SCORES)  # which take no time
    start = time.monotonic()
    try:
        with bar(load_method(method).ticks(run, options), f"scoring with {label}", "step", is_quiet) as ticks:
            with run.judged_by(val_ids, unfinished=unfinished):
                scores_n = score_samples(method, run, options, ticks.update)
            run.finish_replay()
    except WrongScores:
        unfinished.remove()  # or the next command would go on from wrong sums
        raise
    finally:
        run.release()
    if not bool(scores_n[run.worker_of_n.cpu() >= 0].isfinite().all()):
        raise UsageError(
            f"the scores of {method} are not finite: train with a smaller --lr, or use another --pruning_algorithm."
        )
    path = store_scores(stage1, settings, scores_n, time.monotonic() - start)
    unfinished.remove()
    return scores_n, path


@count_time(CHOOSING)
def load_fold_influences(stage1: ScoredRun, method: str) -> Tensor:
    """Return a method's influences [G, n] on folds of the validation set. The same pass gives its scores."""
    run, config, scorer = stage1.run, stage1.config, load_method(method)
    settings = list_score_settings(stage1, method)

    def compute_influences() -> Tensor:
        assert scorer.score_folds is not None
        import_zarr()
        scoring_needs.check_scoring_memory(config, stage1.job, method)
        options = select_options(config)
        folds = draw_harm_folds(run.val_ids, config.seed)
        start = time.monotonic()
        with bar(scorer.ticks(run, options), f"scoring with {spell_method(method)}", "step", config.quiet) as ticks:
            scores_n, influences_Gn = scorer.score_folds(run, options, ticks.update, folds)
        run.release()
        if torch.equal(run.val_ids, stage1.job.val_ids):
            if must_renew(stage1, digest_json(settings)) or not find_stored_scores(stage1, settings):
                store_scores(stage1, settings, scores_n, time.monotonic() - start)
        return influences_Gn.float()

    path = locate_folds(stage1, method, run.val_ids, select_options(config))
    return load_result(stage1, path, "influences", compute_influences).double()


def must_renew(run: TrainedRun, name: str) -> bool:
    """Return whether ``--overwrite`` asks to compute a stored result again. It does so once in a command."""
    renewed: set[str] = run.job.once("renewed results", set)
    if not run.config.overwrite or name in renewed:
        return False
    renewed.add(name)
    return True


def load_result(run: TrainedRun, path: Path, name: str, compute: Callable[[], Tensor]) -> Tensor:
    """Return a stored tensor. Compute it if it is missing or damaged, or if ``--overwrite`` asks for that."""
    if must_renew(run, path.name):
        path.unlink(missing_ok=True)
    return load_tensor(path, name, compute)


def locate_folds(stage1: TrainedRun, method: str, val_ids: Tensor, options: Options) -> Path:
    """Return the file of a method's influences on the folds. A pruning and the check of labels share it."""
    read = {name: getattr(options, name) for name in load_method(method).reads if name != "objective"}
    read |= describe_loss(stage1.job, method)
    run = stage1.job.identity["digest"], stage1.final_state
    digest = digest_json([run, method, read, digest_tensors({"ids": val_ids})])
    return RunFolder(stage1.folder).influence_path / f"folds-{digest[:12]}.safetensors"


def draw_harm_folds(val_ids: Tensor, seed: int) -> tuple[Tensor, ...]:
    """Return the ids of the folds on which kfac tests for harm."""
    return split_validation(val_ids, min(len(val_ids), HARM_FOLDS), seed)


def locate_scores(stage1: ScoredRun, settings: dict[str, Any]) -> tuple[Path, Path]:
    """Return the path of a method's first scores, and the path of further ones with these settings."""
    folder, name = RunFolder(stage1.folder).influence_path, settings["method"]
    return folder / f"{name}.zarr", folder / f"{name}-{digest_json(settings)[:12]}.zarr"


def list_unscored(stage1: ScoredRun, method: str) -> Tensor:
    """Return the training samples without a score: those that were in no batch have had no influence."""
    return torch.arange(0) if method in BASELINES else stage1.run.undrawn_ids


def find_stored_scores(stage1: ScoredRun, settings: dict[str, Any]) -> tuple[Tensor, Path] | None:
    """Return the scores [n] that were stored under these settings, and their path."""
    for path in filter(Path.exists, locate_scores(stage1, settings)):
        stored = read_sound_scores(path)
        if stored is not None and stored["settings"] == json.loads(json.dumps(settings)):
            scores_n = torch.zeros(len(stage1.run.worker_of_n), dtype=torch.float64)
            scores_n[torch.from_numpy(stored["sample_id"])] = torch.from_numpy(stored["scores"])
            return scores_n, path
    return None


def store_scores(stage1: ScoredRun, settings: dict[str, Any], scores_n: Tensor, seconds: float) -> Path:
    """Write new scores that took so long, and return their path. They replace those with the same settings."""
    if "code" in settings:
        own_methods.delete_other_scores(stage1.folder, settings["method"], settings["code"])
    first, further = locate_scores(stage1, settings)
    path = further if "fold" in settings or first.exists() else first
    if replaced := find_stored_scores(stage1, settings):
        path = replaced[1]
    worker_n = stage1.run.worker_of_n.cpu()
    write_sample_scores(path, stage1.folder, stage1.job.dataset, worker_n, scores_n, settings, seconds)
    return path


def has_rows(data: Dataset) -> bool:
    """Return whether samples are rows of values, which are shown as text."""
    return data.inputs_n.dim() == 3 and data.inputs_n.shape[1] == 1


def write_sample_scores(
    path: Path, folder: Path, data: Dataset, worker_n: Tensor, scores_n: Tensor, settings: dict[str, Any],
    seconds: float | None = None,
) -> None:  # fmt: skip
    """Write the scores of the samples that a worker has trained on. Of a table, also write the values of each row into
    the run's ``folder``, for the lists that are made from records alone."""
    if has_rows(data) and not RunFolder(folder).rows_path.is_file():
        write_sources(folder, data.kind.describe(data, data.inputs_n), RunFolder.rows_path)
    ids = (worker_n >= 0).nonzero()[:, 0]
    arrays = {"scores": scores_n[ids].numpy(), "sample_id": ids.numpy(), "worker": worker_n[ids].numpy()}
    write_scores(path, arrays, settings, seconds=seconds)


def load_scores_by_fold(stage1: ScoredRun, method: str, F: int) -> Tensor:
    """Return the scores [F, n] of a method by each of F folds of the validation set."""
    return torch.stack([load_scores(stage1, method, fold=(f, F))[0] for f in range(F)])


def load_pruning_scores(stage1: ScoredRun, method: str) -> Tensor:
    """Return the numbers [n] by which a method prunes: its scores or, with ``--val_folds``, their t statistics."""
    F = stage1.config.val_folds
    scorer, selection = load_method(method), get_selection_entry(stage1.selection)
    if (
        scorer.score_folds and selection.has_harm_test and stage1.job.dataset.task.one_class
    ):  # so that one pass serves both
        load_fold_influences(stage1, method)
    if scorer.limits.has_ties:  # ids may be sorted by class
        counts_n = load_scores(stage1, method)[0]
        return counts_n + 1e-6 * uniform(stage1.config.seed, "ties", torch.arange(len(counts_n))).double()
    with warnings.catch_warnings():
        if not selection.is_ranking:  # the comparison records the doubt
            warnings.simplefilter("ignore", ConvergenceWarning)
        if F == 1 or not scorer.limits.is_influence:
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
    return split_validation(val_ids, F, run.job.config.seed)[f]


def split_validation(val_ids: Tensor, F: int, seed: int) -> tuple[Tensor, ...]:
    """Return the ids of F random folds."""
    order = permutations(torch.tensor([len(val_ids)]), seed, "validation folds", torch.tensor([[0]]))
    return val_ids[order[0]].tensor_split(F)


def list_score_settings(stage1: ScoredRun, method: str) -> dict[str, Any]:
    """Return all that the scores of a method depend on: the run, its length and final state, and the options that the
    method reads."""
    options, defaults, reader = select_options(stage1.config, method), Options(), load_method(method)
    if is_of_user(INFLUENCE, method):  # it may read any; its own are part of its name
        read = {name: value for name, value in vars(options).items() if name != "own"}
        for name in ("kfac_checkpoints", "is_centred", "is_weighted"):  # older scores lack them
            if read[name] == getattr(defaults, name):
                del read[name]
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
        **describe_loss(stage1.job, method),
    }


def describe_loss(job: Job, method: str) -> dict[str, bool]:
    """Return the entry that tells kfac's results from those of older versions, which ignored adjusted logits."""
    return {"is_adjusted": True} if method == DEEP_METHOD and job.class_counts_C is not None else {}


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
