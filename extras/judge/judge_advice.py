"""Say how to train the judge's own network, where it classifies clearly better than the run's model."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from scipy.stats import fisher_exact

from decentralized.extras.judge.judge_features import choose_training_side
from decentralized.extras.judge.pretrained_judge import CHANCE
from decentralized.labels.label_listing import has_seen_tests
from decentralized.labels.sample_record import SampleRecord
from decentralized.scoring.stage1 import FinishedRun
from decentralized.storage.cleaned_files import find_unedited
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.later_model import locate_new_model
from decentralized.storage.pruning_sentences import find_result
from decentralized.utils.args import Config, PartitionFlags, ShardFlags
from decentralized.utils.config.data_flags import ColumnFlags
from decentralized.utils.config.fields import select_group
from decentralized.utils.process.shell_words import quote_word

# With these, a new run has the same samples in the same parts.
SAME_SAMPLES = "checked_labels image_fit val_fraction max_train seed num_workers device results_dir".split()


def advise_judge_network(run: FinishedRun, check: SampleRecord, comparison: dict[str, Any] | None = None) -> list[str]:
    """Return the commands that lead to the best model's predictions. ``comparison``: of the new model."""
    judge = check.judge
    if judge is None or judge.is_blind or check.are_checks_picked:
        return []
    reason = compare_with_model(run, check, comparison)
    if not reason:
        model = run.run_dir
        if comparison and find_result(comparison) != "stage1":
            model = locate_new_model(run.folder, comparison)
        return [f"to predict: {format_prediction(model)}"]
    name = name_new_run(run)
    flags = list_data_flags(run) | {"model": judge.name, "protocol": "ridge", "run_name": name}
    flags |= {"corrections": find_unedited(RunFolder(run.folder).cleaned_path)}
    if side := choose_training_side(judge.name):
        flags["image_size"] = side
    return [
        f"{reason}. To train its network on the corrected labels, and to predict with it:",
        f"  python -m decentralized train {' '.join(format_flag(*flag) for flag in flags.items())}",
        f"  {format_prediction(Path(run.config.results_dir, name))}",
    ]


def compare_with_model(run: FinishedRun, check: SampleRecord, comparison: dict[str, Any] | None) -> str:
    """Return why the judge's network may be the better model, or nothing."""
    assert check.judge is not None
    tests, judge_accuracy = len(run.job.dataset.test_targets_m), check.judge.test_accuracy
    summary = (comparison.get("refits") or comparison)[find_result(comparison)] if comparison else run.summary
    accuracy = summary["test_accuracy"]
    right, judge_right = round(accuracy * tests), round(judge_accuracy * tests)
    if fisher_exact([[judge_right, tests - judge_right], [right, tests - right]], "greater").pvalue < CHANCE:
        return f"the judge is clearly better than the model ({100 * judge_accuracy:.1f} against {100 * accuracy:.1f} %)"
    if has_seen_tests(check):
        return "the model has trained on the scenes of the test, so the judge may well be better on new ones"
    return ""


def format_prediction(model: Path) -> str:
    """Return the command that applies a model."""
    return f"python -m decentralized predict {quote_word(model)} FILES"


def name_new_run(run: FinishedRun) -> str:
    """Return a name that no run has."""
    folder = RunFolder(run.folder.resolve()).unpruned
    own_name = f"{folder.path.parent.name}_{folder.path.name}" if folder.is_seed else folder.path.name
    first_name = name = f"{own_name}_by_{run.config.judge}"
    number = 1
    while Path(run.config.results_dir, name).exists():
        number += 1
        name = f"{first_name}_{number}"
    return name


def list_data_flags(run: FinishedRun) -> dict[str, Any]:
    """Return the flags that give the samples of a run, without those that have their defaults."""
    config = run.config
    values = {"dataset_name": config.dataset_name, "dataset_path": config.dataset_path}
    for group in ColumnFlags, PartitionFlags, ShardFlags:
        values |= select_group(config, group)
    values |= {name: getattr(config, name) for name in SAME_SAMPLES}
    if config.has_added_checks:
        values["checked_labels"] = "val"
    return {name: value for name, value in values.items() if value != getattr(Config, name)}


def format_flag(name: str, value: Any) -> str:
    """Return a flag with its value, as a shell takes it."""
    if isinstance(value, bool):
        return f"--{name}" if value else f"--no-{name}"
    return " ".join([f"--{name}", *map(quote_word, value if isinstance(value, tuple) else [value])])
