"""Prune: remove the samples with the lowest scores, train again (stage 2), and measure what that was worth.

    results/<run_name>/stage2_<method>_<ratio>/            the run on the samples that were kept
    results/<run_name>/comparison_<method>_<ratio>.json    that run, stage 1 and a random pruning of the same size;
                                                           comparison.json: the last one
    results/<run_name>/sweep.json                          several methods at several ratios

Legend: n samples of the data set, m test samples, F folds of the validation set, R ratios, T retrainings.
"""

from __future__ import annotations

import contextlib
import dataclasses
import math
import operator
import warnings
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.attribution.dice import score_worker_pairs, select_steps
from decentralized.data.tasks.task import Task
from decentralized.training.measuring.final_result import measure_lead
from decentralized.training.runner import prepare_run
from decentralized.training.scoring.retrain import (
    StoredResults,
    choose_fleet_size,
    compute_objective,
    mask_samples,
    train_replicas,
)
from decentralized.training.scoring.stage1 import (
    FinishedRun,
    Stage1,
    compute_t_statistics,
    describe_objective,
    find_pruning_folder,
    load_pruning_scores,
    load_scores,
    load_scores_by_fold,
    select_fold,
)
from decentralized.training.storage.stored_run import (
    compare_settings,
    is_continued,
    list_other_settings,
    read_run_record,
)
from decentralized.training.trainer import train
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar, say, within
from decentralized.utils.statistics import mean_interval
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import (
    read_json,
    read_partition,
    read_predictions,
    read_result,
    write_atomically,
    write_json,
)
from decentralized.utils.stored.run_result import BESIDE, Interval, Metric, Result
from decentralized.utils.stored.score_files import describe_weights, is_outdated
from decentralized.utils.stored.sentences import CLEANINGS, describe_choice, describe_differences

WITHOUT_SHARE = ("noprune", *CLEANINGS)  # stages 2 whose names have none


def prune(
    stage1: Stage1, method: str, ratio: float, reuse: bool = False, shares: dict[str, Any] | None = None
) -> dict[str, Any]:
    """Train stage 2 and its random control (``--no-control``: without), compare them, and return the comparison, which
    is also written. ``reuse``: as of :func:`run_stage2`. ``shares``: how the ratio was chosen, for the record."""
    control = control_dir = None
    if method != "noprune" and ratio < 1:
        load_pruning_scores(stage1, method)  # first: they are kept where training is interrupted
    if stage1.config.control and method not in ("random", "noprune") and ratio < 1:
        try:  # first, so that one which is refused costs nothing
            with within("random control"):
                control, control_dir = run_stage2(stage1, "random", ratio, reuse=True)
        except UsageError as error:
            raise UsageError(f"{error} (This is the run with random pruning; --no-control omits it.)") from error
    with within("stage 2"):
        summary, run_dir = run_stage2(stage1, method, ratio, reuse)
    return compare_stages(stage1, method, ratio, (summary, run_dir), (control, control_dir), shares)


def compare_stages(
    stage1: Stage1 | FinishedRun,
    method: str,
    ratio: float,
    stage2: tuple[dict[str, Any], Path],
    random: tuple[dict[str, Any] | None, Path | None] = (None, None),
    shares: dict[str, Any] | None = None,
) -> dict[str, Any]:
    """Write and return the comparison of stage 2 with stage 1 and a random control, each a summary and a folder."""
    (summary, run_dir), (control, control_dir) = stage2, random
    task, before = stage1.job.dataset.task, stage1.summary
    in_both = [f"test_{name}" for name in BESIDE if f"test_{name}" in summary and f"test_{name}" in before]
    keys = (f"test_{task.metric.name}", *in_both, "test_loss", "consensus_distance", "seconds")
    is_known = {key: summary[key] is not None and before[key] is not None for key in keys}
    over_stage1 = measure_difference(task, run_dir, stage1.run_dir)
    over_random = None if control_dir is None else measure_difference(task, run_dir, control_dir)
    metric = Metric.of(before)
    verdict = describe_differences(method, metric, over_stage1, over_random, "over the test samples")
    record = {
        "algorithm": method,
        "ratio": 1.0 if method == "noprune" else ratio,
        **count_steps_and_folds(stage1.config, method),
        "seed": stage1.config.seed,
        "shares": shares,
        "runs": {
            "stage1": [stage1.run_dir.name],
            "stage2": [run_dir.name],
            "control": control_dir and [control_dir.name],
        },
        "stage1": before,
        "stage2": summary,
        "control": control,
        "difference": {key: summary[key] - before[key] if is_known[key] else None for key in keys},
        "over_stage1": over_stage1,
        "over_random": over_random,
        "verdict": verdict,
    }
    write_comparison(stage1.folder, run_dir, record)
    return record


def sweep(stage1: Stage1) -> dict[str, Any]:
    """Train stage 2 of all ``--methods`` at all ratios of ``--sweep``. Return their test metrics, and write
    sweep.json."""
    config = stage1.config
    runs = [(method, ratio) for method in config.methods for ratio in config.sweep]
    key = f"test_{stage1.job.dataset.task.metric.name}"
    values: dict[str, list[float]] = {method: [] for method in config.methods}
    for i, (method, ratio) in enumerate(runs):
        with within(f"run {i + 1} of {len(runs)}, {method}, {ratio:.4g} kept"):
            values[method].append(run_stage2(stage1, method, ratio, reuse=True)[0][key])
    record = {
        "ratios": list(config.sweep),
        "methods": {method: {key: values[method], f"{key}_std": None} for method in config.methods},
        "stage1": {key: stage1.summary[key]},
        "metric": vars(Metric.of(stage1.summary)),
    }
    write_json(RunFolder(stage1.folder).sweep_path, record)
    return record


# ---- stage 2 --------------------------------------------------------------------------------------------------------


def run_stage2(stage1: Stage1, method: str, ratio: float, reuse: bool = False) -> tuple[dict[str, Any], Path]:
    """Train on the samples that a method keeps, for as many rounds as stage 1. Return the summary and the run's folder.

    Stage 2 is an ordinary run with ``--keep_samples``: its config.json replays it. ``reuse``: take a finished stage 2
    made under the same settings without asking (the sweep does). One that was trained as a control is taken the first
    time that it is asked for, and said to be there.
    """
    how = count_steps_and_folds(stage1.config, method)
    run_dir = find_stage2(stage1.folder, method, ratio, **how)
    is_stored = RunFolder(run_dir).has_run
    stored = read_json(RunFolder(run_dir).config_path).get("pruning") if is_stored else None
    weights = describe_weights(vars(stage1.config), method) if ratio < 1 else {}
    is_by_old_scores = weights and isinstance(stored, dict) and is_outdated(stored, vars(stage1.config))
    if is_by_old_scores and not stage1.config.overwrite:
        say(f"{run_dir} was pruned by scores that ignored the weights of the samples: --overwrite prunes it again")
        ids, weights = torch.from_numpy(np.sort(np.concatenate(read_partition(run_dir)))), {}
    else:
        ids = select_kept_samples(stage1, method, ratio)
    pruning = {
        "algorithm": method,
        "ratio": ratio,
        **{name: count for name, count in how.items() if count > 1},
        "scope": stage1.config.prune_scope,
        "kept": len(ids),
        "kept_digest": digest_tensors({"ids": ids}),
        "stage1": stage1.final_state,
        **weights,
    }
    files = {} if method == "noprune" else {"keep_samples": list_kept_samples(ids, method)}
    return train_stage2(stage1, run_dir, pruning, files, reuse)


def list_kept_samples(ids: Tensor, method: str) -> str:
    """Return the text of a file for ``--keep_samples``."""
    return f"# {len(ids)} samples that {method} keeps\n" + "\n".join(map(str, ids.tolist())) + "\n"


def train_stage2(
    stage1: Stage1 | FinishedRun, run_dir: Path, pruning: dict[str, Any], files: dict[str, str], reuse: bool
) -> tuple[dict[str, Any], Path]:
    """Train or finish the stage 2 that the record ``pruning`` describes, and return its summary and its folder.
    ``files``: the texts of the files by which it differs from stage 1, by their flags."""
    folder = RunFolder(run_dir)
    stored = read_json(folder.config_path).get("pruning") if folder.has_run else None
    paths = {"keep_samples": folder.kept_samples_path, "new_labels": folder.new_labels_path}
    unfinished = {flag: run_dir.with_name(f"{run_dir.name}.{paths[flag].stem}.tmp") for flag in files}
    named: dict[str, Any] = {flag: str(path) for flag, path in unfinished.items()}
    config = dataclasses.replace(configure_stage2(stage1, pruning["ratio"], None), **named)
    is_same = is_same_pruning(stored, pruning)
    if is_same and reuse and not config.overwrite:
        config = dataclasses.replace(config, resume=True)
    if folder.has_run and not is_same and config.resume:
        raise UsageError(f"{run_dir} was pruned with other settings: replace it with --overwrite.")
    try:
        for flag, text in files.items():
            write_atomically(unfinished[flag], operator.methodcaller("write", text.encode()))
        if is_same and not (config.resume or config.overwrite) and is_only_control(run_dir):
            if not list_other_settings(config, read_json(folder.config_path)):
                say(f"reusing {run_dir} as the run with random pruning")
                return read_result(run_dir), run_dir
        if is_continued(config, run_dir):
            compare_settings(config, run_dir, read_run_record(run_dir))  # epochs too: a finished stage 2 gets no more
            if folder.is_finished:
                return read_result(run_dir), run_dir
        job = prepare_run(config, run_dir, stage1.job.execution if config.model == stage1.config.model else None)
        assert job is not None  # it has not ended
        for flag, path in unfinished.items():
            run_dir.mkdir(exist_ok=True)
            named[flag] = str(path.replace(paths[flag]))
        job.config = dataclasses.replace(job.config, **named)
    finally:
        for path in unfinished.values():
            path.unlink(missing_ok=True)
    return train(job, run_dir, notes={"pruning": pruning}), run_dir


def configure_stage2(stage1: Stage1 | FinishedRun, ratio: float, kept: Path | None) -> PruningConfig:
    """Return stage 1's configuration with ``--model_B``, on the samples that the file ``kept`` lists: as many rounds as
    stage 1 made, or ``--stage2_epochs``."""
    config = stage1.config
    rounds, rounds_trained = (stage1.summary.get(name) for name in ("rounds", "rounds_trained"))
    is_cut = stage1.summary["stopped_early"] or rounds_trained is not None and rounds < rounds_trained
    changes: dict[str, Any] = {"max_rounds": rounds} if is_cut else {}  # --patience ended stage 1 before its time
    if config.stage2_epochs is not None:
        changes = {"epochs": config.stage2_epochs, "restarts": (), "max_rounds": None}
    if config.chooses:
        changes |= {"choose_ratio": (), "train_ratio": ratio}  # the record says what it was made with
    changes["rules"] = int(stage1.job.execution.rules)  # also with another network, and under --overwrite
    model, keep_samples = config.model_B or config.model, None if kept is None else str(kept)
    return dataclasses.replace(config, model=model, patience=0, keep_samples=keep_samples, ledger=None, **changes)


def is_same_pruning(then: dict[str, Any] | None, now: dict[str, Any]) -> bool:
    """Return whether a stage 2 was pruned as it would be now. Format 1 names no stage 1 and says --stage2_epochs, which
    is a setting of the run."""
    if then is not None and "stage2_epochs" in then:
        now = {**now, "stage2_epochs": then["stage2_epochs"]}
        del now["stage1"]
    return then == now


def is_only_control(run_dir: Path) -> bool:
    """Return whether a finished run was trained as the random control of other prunings, and nobody has asked for it.
    (Who does names ``random`` in the settings, a sweep among its methods, and gets a comparison of it.)"""
    is_finished = all((run_dir / f"{name}.json").exists() for name in ("config", "summary"))
    if not is_finished or run_dir.with_name(f"{comparison_name(run_dir)}.json").exists():
        return False
    record = read_json(RunFolder(run_dir).config_path)
    try:
        config, pruning = record["config"], record["pruning"]
        is_swept = pruning["ratio"] in config["sweep"] and "random" in config["methods"]
        return pruning["algorithm"] == "random" != config["pruning_algorithm"] and not is_swept
    except (KeyError, TypeError):  # no pruning, or one of before there were controls
        return False


def find_stage2(folder: Path, method: str, ratio: float, steps: int = 1, folds: int = 1) -> Path:
    """Return the folder of a stage 2; ``steps`` and ``folds``: see :func:`count_steps_and_folds`."""
    how = (f"_steps{steps}" if steps > 1 else "") + (f"_folds{folds}" if folds > 1 else "")
    return RunFolder(folder).locate_stage2(method if method in WITHOUT_SHARE else f"{method}_{ratio:g}{how}").path


def count_steps_and_folds(config: PruningConfig, method: str) -> dict[str, int]:
    """Return in how many ``steps`` a method prunes, and by how many ``folds``; random scores need one of each."""
    if method in ("random", *WITHOUT_SHARE):
        return {"steps": 1, "folds": 1}
    return {"steps": config.prune_steps, "folds": config.val_folds}


# ---- which samples are kept -----------------------------------------------------------------------------------------


def select_kept_samples(stage1: Stage1, method: str, ratio: float) -> Tensor:
    """Return the ids of the samples that stage 2 trains on. With ``--prune_steps`` K they are scored K times, and each
    step keeps the same share of what the step before has left."""
    if method == "noprune" or ratio == 1:
        return stage1.job.train_ids
    config, worker_n = stage1.config, stage1.run.worker_of_n.cpu()
    scores_n = load_pruning_scores(stage1, method)
    steps = count_steps_and_folds(config, method)["steps"]
    for step in range(1, steps):
        with within(f"pruning step {step + 1} of {steps}"):
            kept_ids = select_best(scores_n, worker_n, ratio ** (step / steps), config.prune_scope)
            scores_n = stage1.scores_on(kept_ids, method)
    return select_best(scores_n, worker_n, ratio, config.prune_scope)


def select_best(scores_n: Tensor, worker_of_n: Tensor, ratio: float, scope: str = "worker") -> Tensor:
    """Return the ids of the samples to keep, ascending: the highest-scored ``ratio`` of each worker, or of all samples
    together (then every worker keeps its best one at least).

    Raises :class:`UsageError` where a worker would be left with nothing.
    """
    ids = (worker_of_n >= 0).nonzero()[:, 0]
    workers = worker_of_n[ids]
    # Descending by score, then by id: ties do not depend on the sort.
    order = torch.from_numpy(np.lexsort((ids.numpy(), -scores_n[ids].numpy())))
    is_kept = torch.zeros(len(ids), dtype=torch.bool)
    for k in workers.unique().tolist():
        own = order[workers[order] == k]
        count = round(ratio * len(own)) if scope == "worker" else 1
        if count == 0:
            raise UsageError(
                f"--train_ratio {ratio} would remove all {len(own)} samples of worker {k}: use at least "
                f"{1 / len(own):.2g}, or --prune_scope global."
            )
        is_kept[own[:count]] = True
    if scope == "global":
        others = order[~is_kept[order]]
        is_kept[others[: max(0, round(ratio * len(ids)) - int(is_kept.sum()))]] = True
    return ids[is_kept]


# ---- which ratio is kept --------------------------------------------------------------------------------------------


def choose_ratio(stage1: Stage1, method: str) -> tuple[float, dict[str, Any]]:
    """Return the ratio of ``--choose_ratio`` to keep, and the record of the choice: the one that lowers the loss most
    on parts of the validation set that its scores have not seen, if the 95 % t interval of the change excludes zero;
    1 where none does.

    Scores fit the quirks of the samples that judge them, and their sums promise gains that are not there (digits
    without wrong labels, 143 validation samples: docs/measurements/influence-results.md). So each fold of the
    validation set judges the prunings that the other folds propose, by a retraining without these samples:
    cross-fitting.
    """
    config, worker_n, ids = stage1.config, stage1.run.worker_of_n.cpu(), stage1.job.train_ids
    F, ratios = count_choosing_folds(config), sorted(set(config.choose_ratio), reverse=True)
    scores_Fn = load_scores_by_fold(stage1, method, F)
    removed = [ids[:0]]  # of the whole run; then of each ratio, for each fold what the others propose
    for ratio in ratios:
        for f in range(F):
            others_Fn = torch.cat([scores_Fn[:f], scores_Fn[f + 1 :]])
            by_n = others_Fn.mean(0) if config.val_folds == 1 else compute_t_statistics(others_Fn)
            removed.append(ids[~torch.isin(ids, select_best(by_n, worker_n, ratio, config.prune_scope))])
    losses_TF = measure_losses_by_fold(stage1, removed, F)
    with np.errstate(invalid="ignore"):
        changes_RF = losses_TF[1:].reshape(-1, F, F).diagonal(axis1=1, axis2=2) - losses_TF[0]
    rows = []
    for ratio, changes_F in zip(ratios, changes_RF, strict=True):
        is_finite = np.isfinite(changes_F).all()  # a retraining that diverged is no gain
        mean, low, high = mean_interval(changes_F.tolist()) if is_finite else (math.inf,) * 3
        rows.append({"share": ratio, "change": mean, "interval": [low, high], "changes": changes_F.tolist()})
    better = [row for row in rows if row["interval"][1] < 0]
    chosen = min(better, key=lambda row: row["change"])["share"] if better else 1.0
    samples = len(stage1.job.val_ids)
    record = {"algorithm": method, "folds": F, "validation_samples": samples, "shares": rows, "chosen": chosen}
    say(describe_choice(record))
    return chosen, record


def count_choosing_folds(config: PruningConfig) -> int:
    """Return how many folds judge ratios: ``--val_folds``, or 5 where that is less than 3 (what one fold judges, two
    others at least propose by their agreement)."""
    return config.val_folds if config.val_folds > 2 else 5


def measure_losses_by_fold(stage1: Stage1, removed: list[Tensor], F: int) -> np.ndarray:
    """Return the validation objective on each fold after a retraining without each of ``removed`` [T, F]. Results are
    stored after every fleet."""
    config, job, rounds = stage1.config, stage1.job, stage1.run.rounds
    digest = digest_tensors({str(t): ids for t, ids in enumerate(removed)})
    settings = {"rounds": rounds, **describe_objective(config), "folds": F, "removed": digest}
    results = StoredResults(stage1, "shares", settings)
    size = choose_fleet_size(job, len(removed), config.memory_gb * 1e9) * F
    fleets = results.list_missing([part.tolist() for part in torch.arange(len(removed) * F).split(size)])
    with bar(len(fleets) * rounds, "--choose_ratio: retrainings", "round", config.quiet) as ticks:
        for fleet in fleets:
            off = [removed[i // F].tolist() for i in fleet[::F]]
            made = train_replicas(job, rounds, mask_samples(job.sample_weights_n, off), ticks.update)
            losses = [compute_objective(job, made, config.target, select_fold(stage1.run, f, F)) for f in range(F)]
            results.add(fleet, torch.stack(losses, dim=1).flatten().tolist())
    return np.array([results.values[i] for i in range(len(removed) * F)]).reshape(-1, F)


# ---- checks before anything is scored or trained --------------------------------------------------------------------


def check_stage2(config: PruningConfig) -> None:
    """Raises :class:`UsageError` where stage 2 is stored already and no flag says what becomes of it. (Whether a
    control is the answer shows once the samples to keep are known.)"""
    is_decided = config.resume or config.overwrite or config.audit or config.sweep or config.chooses
    if config.prunes_by and not is_decided:
        how = count_steps_and_folds(config, config.prunes_by)
        run_dir = find_stage2(find_pruning_folder(config), config.prunes_by, config.train_ratio, **how)
        if not is_only_control(run_dir):
            is_continued(config, run_dir)


def check_ratios(stage1: Stage1) -> None:
    """Raises :class:`UsageError` where a ratio would leave a worker with nothing, or folds would be too small."""
    config, worker_n = stage1.config, stage1.run.worker_of_n.cpu()
    is_pruned = config.prunes_by not in (None, "noprune")
    if is_pruned or config.sweep:
        select_fold(stage1.run, 0, config.val_folds)
    if config.chooses and len(stage1.job.val_ids) < 2 * (F := count_choosing_folds(config)):
        raise UsageError(
            f"--choose_ratio needs at least {2 * F} validation samples, but there are {len(stage1.job.val_ids)}: raise "
            "--val_fraction."
        )
    flags = {"--sweep": config.sweep}
    if config.chooses:
        flags["--choose_ratio"] = config.choose_ratio
    elif is_pruned:
        flags["--train_ratio"] = (config.train_ratio,)
    for flag, ratios in flags.items():
        for ratio in ratios:
            try:
                select_best(torch.zeros(len(worker_n)), worker_n, ratio, config.prune_scope)
            except UsageError as error:
                raise UsageError(str(error).replace("--train_ratio", flag, 1)) from error


# ---- what it was worth ----------------------------------------------------------------------------------------------


def measure_difference(task: Task, run_dir: Path, other_dir: Path) -> Interval | None:
    """Return the first metric of one run minus that of another, with an interval over the test samples. Return None
    where a run did not record its predictions (an older version made it), and with a warning where they are damaged."""
    if not all(RunFolder(folder).predictions_path.exists() for folder in (run_dir, other_dir)):
        return None
    try:
        (targets_m, a_m), (others_m, b_m) = (read_sound_predictions(task, one) for one in (run_dir, other_dir))
    except UsageError as error:
        warnings.warn(f"no confidence interval: {error}", stacklevel=2)
        return None
    if not np.array_equal(targets_m, others_m, equal_nan=targets_m.dtype.kind == "f"):
        return None
    return measure_lead(task, a_m, b_m, targets_m)


def read_sound_predictions(task: Task, run_dir: Path) -> tuple[np.ndarray, np.ndarray]:
    """Return the targets [m, ...] of the test samples and a run's predictions [m, ...]. Raises :class:`UsageError`
    where the run's summary has another metric than they do."""
    targets_m, predicted_m = read_predictions(run_dir)
    recorded, found = Result.of(read_result(run_dir)).value, None
    with contextlib.suppress(ValueError, IndexError, TypeError):  # predictions of another shape
        found = task.score(predicted_m, targets_m) if len(targets_m) else None
    if found is None or recorded is None or not np.isclose(found, recorded, rtol=1e-4, atol=1e-6):
        raise UsageError(
            f"{RunFolder(run_dir).predictions_path} does not match the {task.metric.name} in the summary of the run."
        )
    return targets_m, predicted_m


def write_comparison(folder: Path, run_dir: Path, record: dict[str, Any]) -> None:
    """Write the comparison of the stage 2 in ``run_dir``, under its name and as the last one."""
    write_json(folder / f"{comparison_name(run_dir)}.json", record)
    write_json(RunFolder(folder).last_comparison_path, record)


def comparison_name(run_dir: Path) -> str:
    """Return the name of the files that compare a stage 2, without their endings."""
    return f"comparison_{run_dir.name.removeprefix('stage2_')}"


def write_node_view(stage1: Stage1, method: str) -> Path:
    """Write node_view_<method>.json, and return its path: the scores summed by worker and, for ``dice`` where plots are
    drawn, the N x N table of how much worker j's data helped worker k within r hops (it costs as much as the scores).
    """
    config, worker_n = stage1.config, stage1.run.worker_of_n.cpu()
    scores_n, _ = load_scores(stage1, method)
    is_held = worker_n >= 0
    sums_N = torch.zeros(stage1.run.num_workers, dtype=torch.float64)
    sums_N.index_add_(0, worker_n[is_held], scores_n[is_held])
    table = None
    if method == "dice" and config.plots:
        steps = len(select_steps(stage1.run.num_steps, config.dice_hops, config.dice_rounds))
        with bar(steps, "influence between workers (dice)", "step", config.quiet) as ticks:
            table = score_worker_pairs(stage1.run, config.dice_hops, config.dice_rounds, ticks.update).tolist()
    record = {
        "algorithm": method,
        "worker_influence": sums_N.tolist(),
        "table": table,
        "hops": None if table is None else config.dice_hops,
        "bad_workers": stage1.job.corruption.get("bad_workers", []),
    }
    path = RunFolder(stage1.folder).locate_node_view(method)
    write_json(path, record)
    return path
