"""Compare a stage 2 with stage 1 and with its controls, on the test samples.

    results/<run_name>/comparison_<method>_<ratio>.json    comparison.json: the last one

Legend: m test samples.
"""

from __future__ import annotations

import contextlib
import warnings
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from decentralized.data.tasks.task import Task
from decentralized.labels.checked_run import prepare_check
from decentralized.labels.checked_samples import has_picked_checks
from decentralized.labels.record_store import load_record
from decentralized.pruning.choosing.sample_table import list_rules
from decentralized.pruning.choosing.stored_harm import explain_missing_harm, finds_harmful_samples, ignores_sign
from decentralized.pruning.stage2.fallback import should_fall_back
from decentralized.pruning.stage2.folders import comparison_name, find_stage2, label_judge
from decentralized.pruning.stage2.losing_groups import find_losers, list_missed_classes
from decentralized.pruning.stage2.paired_results import compare
from decentralized.pruning.stage2.remaining_tests import ALL_TESTS, Tests, find_remaining_tests, retest
from decentralized.pruning.stage2.sample_results import (
    compare_losses,
    measure_test_losses,
    open_trainings,
    validate_stages,
)
from decentralized.pruning.stage2.score_control import list_control_flags
from decentralized.pruning.stage2.stage2_record import (
    count_steps_and_folds,
    describe_check_failure,
    describe_selection,
    name_judge,
)
from decentralized.pruning.stage2.stage2_run import Trained
from decentralized.pruning.stage2.stage2_settings import read_basis, resolve_course
from decentralized.scoring.own_methods import describe_formula
from decentralized.scoring.reliability import doubt_pruning_scores
from decentralized.scoring.stage1 import FinishedRun, Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import (
    DROP_WORKERS,
    UNSCORED,
    describe_verdict,
    has_joint_causes,
    is_unchanged,
)
from decentralized.storage.run_files import read_json, read_partition, read_predictions, read_result, write_json
from decentralized.storage.run_result import BESIDE, Interval, Metric, Result
from decentralized.storage.upgrade import has_former_selections, read_run_config
from decentralized.training.measuring.final_result import measure_lead
from decentralized.training.measuring.guessing import is_guessing
from decentralized.utils.config.pruning_flags import HARMFUL
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import AUTO, RANDOM_SCORES, Share
from decentralized.utils.user_code import is_own, short

Predictions = tuple[np.ndarray, np.ndarray, np.ndarray]


def compare_stages(
    stage1: FinishedRun,
    method: str,
    ratio: Share,
    stage2: tuple[dict[str, Any], Path],
    random: tuple[dict[str, Any] | None, Path | None] = (None, None),
    shares: dict[str, Any] | None = None,
    equal_steps: tuple[dict[str, Any], Path] | None = None,
) -> dict[str, Any]:
    """Compare stage 2 with stage 1 and with its controls, write the comparison, and return it.

    ``stage2`` and the controls are each a summary and a folder. ``random`` was pruned at random, and ``equal_steps``
    trained on all samples for as many steps as stage 2."""
    tests = find_remaining_tests(stage1, stage2[1]) if method == DROP_WORKERS else ALL_TESTS
    summary, run_dir = retest(stage1, stage2, tests)
    before, _ = retest(stage1, (stage1.summary, stage1.run_dir), tests)
    control, control_dir = random
    if control and control_dir:
        control, _ = retest(stage1, (control, control_dir), tests)
    equal_steps = equal_steps and retest(stage1, equal_steps, tests)
    task = stage1.job.dataset.task
    difference = _subtract_summaries(task, summary, before)
    if run_dir != stage1.run_dir and resolve_course(stage1).is_continued:  # its time comes on top of stage 1's
        difference["seconds"] = summary["seconds"]
    predictions = read_both_predictions(task, stage1.run_dir, run_dir, tests)
    over_stage1 = predictions and compare_predictions(task, *predictions)
    over_random = None if control_dir is None else measure_difference(task, run_dir, control_dir, tests)
    over_equal_steps = equal_steps and measure_difference(task, run_dir, equal_steps[1], tests)
    unpruned = equal_steps if stage1.config.has_other_network else (before, stage1.run_dir)
    losers = []
    if unpruned:
        is_stage1 = unpruned[1] == stage1.run_dir
        paired = predictions if is_stage1 else read_both_predictions(task, unpruned[1], run_dir, tests)
        targets_m = stage1.job.dataset.test_targets_m.numpy()[tests]
        losers = find_losers(unpruned[0], summary, task.names, targets_m, paired[1:] if paired else ())
    record: dict[str, Any] = {
        "algorithm": method,
        "ratio": 1.0 if method == "noprune" else ratio,
        **count_steps_and_folds(stage1.config, method),
        **describe_selection(stage1, method, ratio),
        **describe_formula(stage1.config, method),
        **describe_check_failure(stage1, method, ratio),
        **({} if run_dir == stage1.run_dir else describe_training_change(stage1)),
        "seed": stage1.config.seed,
        "shares": shares,
        "runs": {
            "stage1": [_name_stage(stage1.run_dir, stage1.folder)],
            "stage2": [_name_stage(run_dir, stage1.folder)],
            "control": control_dir and [_name_stage(control_dir, stage1.folder)],
        },
        "stage1": before,
        "stage2": summary,
        "control": control,
        "difference": difference,
        "over_stage1": over_stage1,
        "over_random": over_random,
        "losers": losers,
        "saved": {
            "samples": [len(stage1.job.train_ids), sum(map(len, read_partition(run_dir)))],
            "rounds": [one["rounds_trained" if stage1.config.ends_at_best else "rounds"] for one in (before, summary)],
        },
    }
    if record["ratio"] == AUTO:
        samples, kept = record["saved"]["samples"]
        record |= {"ratio": kept / samples, "is_auto": True}
    if tests is not ALL_TESTS:
        record["lacks_own_tests"] = True
    if record["ratio"] == 1:
        record.pop("is_distilled", None)
    worker_weights = stage1.config.worker_weights, RunFolder(run_dir).read_setup()["config"].get("worker_weights")
    if worker_weights == ("equal", "samples") and stage1.config.num_workers > 1:
        record["is_reweighted"] = True
    if equal_steps:
        record |= {"equal_steps": equal_steps[0], "over_equal_steps": over_equal_steps}
        record["runs"]["equal_steps"] = [_name_stage(equal_steps[1], stage1.folder)]
    if unpruned and task.metric.higher_is_better:  # an error or a perplexity is a loss itself
        may_fall_back = ratio == AUTO and method not in (*UNSCORED, RANDOM_SCORES)  # a control shows what chance does
        record |= compare_models(stage1, unpruned, stage2, may_fall_back, tests)
    if isinstance(stage1, Stage1) and method not in UNSCORED and ratio != 1:
        record |= describe_rule(stage1, run_dir, ratio)
        record |= explain_missing_harm(stage1, method, ratio)
        if ratio == AUTO and not finds_harmful_samples(stage1, method):
            record["is_by_label_check"] = True
        if ignores_sign(stage1, str(stage1.config.prunes_by), ratio):
            record["is_by_magnitude"] = True
        if has_joint_causes(record):
            record["control_flags"] = list_control_flags(stage1, ratio)
        if doubt := doubt_pruning_scores(stage1, method):
            record["doubt"] = doubt
    record |= describe_judging(stage1, method, ratio)
    if "judge" in record and method not in UNSCORED:
        record["removed_by"] = count_removers(stage1, run_dir)
    if missed := list_missed_classes(stage2[0]):
        record["missed_classes"] = missed
    if is_guessing(stage1.job.dataset, stage1.summary):
        record["is_guessing"] = True
    if has_picked_checks(prepare_check(stage1)):
        record["has_picked_checks"] = True
    record["verdict"] = describe_verdict(record, Metric.of(before))
    write_comparison(stage1.folder, locate_compared(stage1.folder, record), record)
    return record


def compare_models(
    stage1: FinishedRun, unpruned: Trained, stage2: Trained, may_fall_back: bool, tests: Tests
) -> dict[str, Any]:
    """Return the change of the test loss from the same network on all samples, and whether stage 2 gives way to it."""
    if stage2[1] == unpruned[1]:
        return {"test_losses": [stage2[0]["test_loss"]] * 2}
    try:
        before, after = open_trainings(stage1, unpruned, stage2)
    except UsageError as error:
        if may_fall_back:
            raise
        warnings.warn(f"the test losses are not compared: {error}", stacklevel=2)
        return {}
    entries = compare_losses(measure_test_losses(before)[tests], measure_test_losses(after)[tests])
    if may_fall_back and should_fall_back(sums := validate_stages(before, after)):
        entries["fallbacks"] = 1
        entries["validation_losses"] = [sums.stage1_loss / sums.samples, sums.stage2_loss / sums.samples]
    return entries


def describe_judging(stage1: FinishedRun, method: str, ratio: Share) -> dict[str, Any]:
    """Return the name and the own accuracy of the pretrained judge of a stage 2, if it has one."""
    if method == "random" or not name_judge(stage1.config, method, ratio):
        return {}
    judge = load_record(stage1, is_pruning=True).judge
    assert judge is not None
    return {"judge": stage1.config.judge, "judge_accuracy": judge.test_accuracy}


def count_removers(stage1: FinishedRun, run_dir: Path) -> dict[str, int]:
    """Count the removed samples whose label the judge calls wrong, and the others, which the scores have chosen."""
    removed = np.setdiff1d(stage1.job.train_ids.numpy(), np.concatenate(read_partition(run_dir)))
    by_judge = int(load_record(stage1, is_pruning=True).is_wrong_n[removed].sum())
    return {"judge": by_judge, "scores": len(removed) - by_judge}


def _name_stage(stage: Path, folder: Path) -> str:
    """Return the path of a stage from the folder of its comparison. A stage 2 that is pruned again is that folder."""
    return "." if stage == folder else stage.name


def locate_compared(folder: Path, record: dict[str, Any]) -> Path:
    """Return the folder that a comparison is named after. It does not exist where ``auto`` has removed nothing."""
    if is_unchanged(record) and record["algorithm"] == DROP_WORKERS:
        return RunFolder(folder).locate_stage2(f"without_{HARMFUL}").path
    if is_unchanged(record):
        path = find_stage2(folder, record["algorithm"], AUTO, folds=record["folds"])
        return path.with_name(path.name + label_judge(record.get("judge", "")))
    return folder / record["runs"]["stage2"][0]


def _subtract_summaries(task: Task, after: dict[str, Any], before: dict[str, Any]) -> dict[str, float | None]:
    """Return the change of each result from one summary to the other; None where either value is unknown."""
    shared_keys = [f"test_{name}" for name in BESIDE if f"test_{name}" in after and f"test_{name}" in before]
    differences: dict[str, float | None] = {}
    for key in (f"test_{task.metric.name}", *shared_keys, "test_loss", "consensus_distance", "seconds"):
        is_known = after[key] is not None and before[key] is not None
        differences[key] = after[key] - before[key] if is_known else None
    return differences


def describe_training_change(stage1: FinishedRun) -> dict[str, Any]:
    """Return the ``epochs`` and the ``models`` of both stages, each only where they differ, for a record."""
    config = stage1.config
    changes: dict[str, Any] = {"is_distilled": True} if config.distill else {}
    course = resolve_course(stage1)
    if course.is_continued:
        changes["is_continued"] = True
    trained_epochs = read_basis(stage1).trained_epochs
    if course.is_continued or course.epochs not in (None, trained_epochs):
        changes["epochs"] = [trained_epochs, course.epochs]
    elif not config.stage2_epochs and (epochs := config.changes_for_model_b.get("epochs")):
        changes["epochs"] = [config.epochs, epochs]  # also equal ones: with other batches, the rounds differ
    if config.model_B and config.model_B != config.model:
        changes["models"] = [short(model) if is_own(model) else model for model in (config.model, config.model_B)]
    return changes


def measure_difference(task: Task, run_dir: Path, other_dir: Path, tests: Tests = ALL_TESTS) -> Interval | None:
    """Return the first metric of one run minus that of another, with an interval over the test samples; None where
    their predictions cannot be compared."""
    predictions = read_both_predictions(task, other_dir, run_dir, tests)
    return predictions and compare_predictions(task, *predictions)


def compare_predictions(task: Task, targets_m: np.ndarray, other_m: np.ndarray, new_m: np.ndarray) -> Interval:
    """Return the lead of the new predictions in the first metric. Unlike an accuracy, most metrics are no sums."""
    if not task.one_class:
        return measure_lead(task, new_m, other_m, targets_m)
    new, other = (pd.DataFrame({"is_right": predicted_m == targets_m}) for predicted_m in (new_m, other_m))
    return compare(new, other)["is_right"]


def read_both_predictions(task: Task, run_dir: Path, other_dir: Path, tests: Tests = ALL_TESTS) -> Predictions | None:
    """Return the targets of the test samples and what each run predicts. Return None where a run did not record its
    predictions (an older version made it), and with a warning where they are damaged."""
    if not all(RunFolder(folder).predictions_path.exists() for folder in (run_dir, other_dir)):
        return None
    try:
        (targets_m, a_m), (others_m, b_m) = (read_sound_predictions(task, one) for one in (run_dir, other_dir))
    except UsageError as error:
        warnings.warn(f"no confidence interval: {error}", stacklevel=2)
        return None
    if not np.array_equal(targets_m, others_m, equal_nan=targets_m.dtype.kind == "f"):
        return None
    return targets_m[tests], a_m[tests], b_m[tests]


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


def describe_rule(stage1: Stage1, run_dir: Path, ratio: Share) -> dict[str, Any]:
    """Return what records say of triage. Of an older version's pruning, only its stored comparison knows the rule."""
    if not has_former_selections(read_run_config(RunFolder(run_dir).config_path)):
        return list_rules(stage1, [str(stage1.config.prunes_by)], [ratio])
    with contextlib.suppress(UsageError, KeyError):
        return {"triage": read_json(run_dir.with_name(f"{comparison_name(run_dir)}.json"))["triage"]}
    return {}
