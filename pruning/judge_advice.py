"""Say how to train the judge's own network, where it classifies clearly better than the run's model."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from scipy.stats import fisher_exact

from decentralized.training.core.judge_features import choose_training_side
from decentralized.training.labels.pretrained_judge import CHANCE
from decentralized.training.labels.record_store import Run
from decentralized.training.labels.sample_record import SampleRecord
from decentralized.utils.args import Config, PartitionFlags, ShardFlags
from decentralized.utils.config.data_flags import ColumnFlags
from decentralized.utils.config.fields import select_group
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.stored.cleaned_files import find_unedited
from decentralized.utils.stored.folder_reader import RunFolder

# With these, a new run has the same samples in the same parts.
SAME_SAMPLES = ("checked_labels", "val_fraction", "max_train", "seed", "num_workers", "device", "results_dir")


def advise_judge_network(run: Run, check: SampleRecord, comparison: dict[str, Any] | None = None) -> list[str]:
    """Return the commands that lead to that network's predictions, or no line. ``comparison``: of the new model."""
    judge, tests = check.judge, len(run.job.dataset.test_targets_m)
    if judge is None or judge.is_blind or check.are_checks_picked:
        return []
    accuracy = ((comparison.get("refits") or comparison)["stage2"] if comparison else run.summary)["test_accuracy"]
    right, judge_right = round(accuracy * tests), round(judge.test_accuracy * tests)
    if fisher_exact([[judge_right, tests - judge_right], [right, tests - right]], "greater").pvalue >= CHANCE:
        return []
    name = name_new_run(run)
    flags = list_data_flags(run) | {"model": judge.name, "protocol": "ridge", "run_name": name}
    flags |= {"corrections": find_unedited(RunFolder(run.folder).cleaned_path)}
    if side := choose_training_side(judge.name):
        flags["image_size"] = side
    return [
        f"the judge is clearly better than the model ({100 * judge.test_accuracy:.1f} against {100 * accuracy:.1f} %). "
        "To train its network on the corrected labels, and to predict with it:",
        f"  python -m decentralized train {' '.join(format_flag(*flag) for flag in flags.items())}",
        f"  python -m decentralized predict {quote_word(Path(run.config.results_dir, name))} FILES",
    ]


def name_new_run(run: Run) -> str:
    """Return a name that no run has."""
    first_name = name = f"{RunFolder(run.folder.resolve()).unpruned.path.name}_by_{run.config.judge}"
    number = 1
    while Path(run.config.results_dir, name).exists():
        number += 1
        name = f"{first_name}_{number}"
    return name


def list_data_flags(run: Run) -> dict[str, Any]:
    """Return the flags that give the samples of a run, without those that have their defaults."""
    config = run.config
    values = {"dataset_name": config.dataset_name, "dataset_path": config.dataset_path}
    for group in ColumnFlags, PartitionFlags, ShardFlags:
        values |= select_group(config, group)
    values |= {name: getattr(config, name) for name in SAME_SAMPLES}
    if config.has_added_checks:
        values["checked_labels"] = "val"
    defaults = Config.choose_defaults({name: values[name] for name in ("dataset_name", "dataset_path")})
    return {name: value for name, value in values.items() if value != defaults.get(name, getattr(Config, name))}


def format_flag(name: str, value: Any) -> str:
    """Return a flag with its value, as a shell takes it."""
    if isinstance(value, bool):
        return f"--{name}" if value else f"--no-{name}"
    return " ".join([f"--{name}", *map(quote_word, value if isinstance(value, tuple) else [value])])
