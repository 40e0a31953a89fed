"""The runs in a folder as rows: a row for each stage of a run, with all its seeds."""

from __future__ import annotations

import contextlib
import dataclasses
import math
import os
import re
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import KEEPING_ALL, UNSCORED, get_selection
from decentralized.storage.run_files import PathLike, read_json
from decentralized.storage.run_result import Metric
from decentralized.storage.stage_folders import seeds_of, stages_of
from decentralized.storage.upgrade import upgrade_length, upgrade_test_corrections
from decentralized.utils.config.conditions import name_option
from decentralized.utils.config.pruning_flags import OF_SCORES, PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import BASELINES
from decentralized.utils.user_code import parse_options
from decentralized.visualization.drawing.measures import setting_text
from decentralized.visualization.reading.stage_groups import group_stages, is_by_label_check, is_control

DEEPEST = 6  # folders below the one that is named
PRUNED = ("prune_steps", "val_folds", "prune_scope", "stage2_from", *OF_SCORES)  # these say how a stage 2 was pruned
TELLING = ("dataset_path", *PRUNED)  # of what changes no results by itself these say how a run was trained, and
MACHINE = ("machine", "split")  # these groups how fast
# 'pruning' and 'kept' say what a stage 2 was, and a row is all seeds.
OWN_FILES = ("keep_samples", "new_labels")  # of a stage 2; in other runs, they are the user's choice
ASIDE = {"seed", "seeds", "soft_labels", "start_weights", "sweep"} | {
    flag.name for flag in dataclasses.fields(PruningConfig)
    if not flag.metadata["changes_results"] and flag.name not in TELLING and flag.metadata["group"] not in MACHINE
}  # fmt: skip
FIGURES = ("result", "seeds", "rounds", "bytes", "seconds", "LDS")  # columns of what was measured
PREPARING = ("image_size", "image_fit", "sound_seconds", "sample_rate", "tokenizer", "vocabulary", "context")


@dataclass
class Row:
    """Hold a run, or its seeds together. ``values``: the result of each seed, in the unit of ``metric``.
    ``test_digests``: those of the inputs and the labels of its test set, where they are recorded.
    ``unfinished``: how many seeds have begun and not ended; ``progress`` says it in words. ``options``: the keys of
    ``config`` that are options of the user's code. ``test_corrections``: a digest of what corrections did to the test
    set, or ''."""

    name: str
    folder: Path
    config: dict[str, Any]
    metric: dict[str, Any]
    values: list[float]
    rounds: float
    bytes: float
    seconds: float
    lds: dict[str, float] = field(default_factory=dict)
    test_digests: tuple[str, str] | None = None
    unfinished: int = 0
    progress: str = ""
    options: tuple[str, ...] = ()
    test_corrections: str = ""
    is_centred: bool | None = None  # the scores that have pruned it
    is_control: bool = False
    is_by_label_check: bool = False  # no score has removed a sample

    @property
    def source(self) -> tuple[str, str]:
        """Return the name and the path of the data."""
        return setting_text(self.config.get("dataset_name")), setting_text(self.config.get("dataset_path"))

    @property
    def mean(self) -> float:
        """Return the mean of the metric over seeds; NaN where no seed has ended."""
        return statistics.mean(self.values) if self.values else math.nan

    @property
    def deviation(self) -> float:
        """Return its sample standard deviation; NaN for a single seed."""
        return statistics.stdev(self.values) if len(self.values) > 1 else math.nan

    @property
    def best(self) -> tuple[str, float]:
        """Return the method whose scores predict retraining best, and its LDS."""
        known = {name: value for name, value in self.lds.items() if name != "random" and math.isfinite(value)}
        name = max(known, key=known.__getitem__, default="")
        return name, known.get(name, math.nan)


def find_runs(root: PathLike) -> list[Row]:
    """Return the runs in ``root`` and the folders below it, by name. Raises UsageError where there are none or one
    is damaged."""
    root = Path(root)
    if not root.is_dir():
        raise UsageError(f"there is no folder {root}; name the one that holds runs, such as results")
    rows = [row for folder in _find_run_folders(root, DEEPEST) for row in rows_of(folder, root)]
    if not rows:
        raise UsageError(f"there is no run in {root}: python main.py makes one")
    return rows


def _find_run_folders(folder: Path, depth: int) -> list[Path]:
    """Return the run folders in a folder, itself included, by name. Search at most ``depth`` levels below it."""
    if RunFolder(folder).has_metrics:  # a stage of a run
        return [RunFolder(folder).parent.path]
    subfolders = sorted(path for path in folder.iterdir() if path.is_dir() and not path.is_symlink())
    seeds_and_stages = list(filter(_is_seed_or_stage, subfolders))
    output_names = ["influence", "plots", "jobs"]  # what a run in this folder writes beside its stages
    if seeds_and_stages:
        output_names.append("alone")
    other_folders = [path for path in subfolders if path not in seeds_and_stages and path.name not in output_names]
    other_folders = [path for path in other_folders if not RunFolder(path).is_refit]

    inner_runs = _search_subfolders(other_folders, depth)
    if stages_of(folder) or (seeds_of(folder) and not inner_runs):
        return [folder, *sorted(inner_runs)]
    inner_runs += _search_subfolders(seeds_and_stages, depth)  # a run may be called seed-5, beside others
    return sorted(inner_runs)


def _search_subfolders(subfolders: Sequence[Path], depth: int) -> list[Path]:
    """Return the run folders in these subfolders of a folder, unless its ``depth`` is used up."""
    if depth == 0:
        return []
    return [run for path in subfolders for run in _find_run_folders(path, depth - 1)]


def _is_seed_or_stage(folder: Path) -> bool:
    """Return whether a folder is named like a seed or a stage of a run."""
    is_of_team = any(stage.path.parent == folder for stage in RunFolder(folder).list_team_stages())
    return RunFolder(folder).is_seed or is_of_team or re.match(r"stage\d", folder.name) is not None


def rows_of(folder: Path, root: Path) -> list[Row]:
    """Return the row of a run, and of each of its prunings."""
    lds = {name: mean for name, (mean, _) in RunFolder(folder).read_lds().items()}
    rows = []
    for name, group in group_stages(folder).items():
        stages = list(map(RunFolder, group.stages))
        label = folder.resolve().name if folder in (root, root.parent) else os.path.relpath(folder, root)
        row = read_row(label if stages[0].is_stage1 else f"{label} {name}", folder, stages)
        row.lds = lds if stages[0].is_stage1 else {}
        if group.unfinished:
            row.unfinished, row.progress = len(group.unfinished), group.describe_progress()
        rows.append(row)
    return rows


def read_row(label: str, folder: Path, stages: Sequence[RunFolder]) -> Row:
    """Read the row of a stage, with all its seeds."""
    config, options = read_settings(stages[0])
    config["seeds"] = len(stages)
    pruning = stages[0].read_setup()["pruning"] or {}
    if pruning.get("is_auto"):
        config["kept"] = round(statistics.mean(read_settings(stage)[0]["kept"] or 1.0 for stage in stages), 3)
    earlier_costs = [stage.read_earlier_costs() for stage in stages if stage.is_finished]
    results = [result for stage in stages if (result := stage.read_result())]
    if results:
        config = upgrade_length(config, next(stage for stage in stages if stage.is_finished).read_summary())
    metric = vars(results[0].metric if results else Metric(""))
    values = [float(one.value) for one in results if one.value is not None and one.metric.name == metric["name"]]

    def mean(name: str) -> float:
        totals = [getattr(result, name) + costs[name] for result, costs in zip(results, earlier_costs, strict=True)]
        known = [total for total in totals if not math.isnan(total)]
        return statistics.mean(known) if known else math.nan

    costs = mean("rounds"), mean("bytes"), mean("seconds")
    row = Row(label, folder, config, metric, values, *costs, options=options)
    row.is_centred = pruning.get("is_centred")
    row.is_control = is_control(stages[0].path)
    row.is_by_label_check = is_by_label_check([stage.path for stage in stages])
    record = read_json(stages[0].config_path) if stages[0].has_run else {}
    with contextlib.suppress(KeyError, TypeError):  # the record has no digests
        data = record["identity"]["data"]
        row.test_digests = str(data["test_inputs"]), str(data["test_labels"])
        if config.get("corrections"):
            row.test_corrections = str(upgrade_test_corrections(record)["test_corrections"])
    return row


def read_settings(stage: RunFolder) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Read the settings of a stage and how it was pruned. Also return which of them are options of the user's code."""
    setup = stage.read_setup()
    pruning = setup["pruning"] or {}
    config = {name: value for name, value in setup["config"].items() if pruning or name not in PRUNED}
    config = {name: value for name, value in config.items() if name not in OF_SCORES or has_scored(pruning, name)}
    words = config.pop("option", None)
    user_options = parse_options(words) if isinstance(words, list) else {}
    options = {_name_column(name): value for name, value in user_options.items()}
    config |= options
    config["pruning"] = pruning.get("algorithm")
    config["selection"] = get_selection(pruning)
    config["kept"] = 1.0 if config["pruning"] in KEEPING_ALL else pruning.get("ratio")
    return config, tuple(options)


def has_scored(pruning: Mapping[str, Any], setting: str) -> bool:
    """Return whether one of OF_SCORES concerns the method of a pruning. Most of them begin with the name of theirs."""
    method = str(pruning.get("algorithm")).removesuffix("_published").removesuffix("_centred")
    if setting in ("objective", "target"):
        return method not in (*UNSCORED, *BASELINES)
    return setting.startswith(f"{method}_") and not pruning.get("is_centred")


def _name_column(option: str) -> str:
    """Return the name of the column of an option, which no other column has."""
    is_taken = option in ("run", "name", "data", "metric", "pruning", "kept", *FIGURES)
    return f"option.{option}" if is_taken else name_option(option, PruningConfig)


def has_same_data(a: Row, b: Row) -> bool:
    """Return whether two runs were tested on the same samples, be they moved or prepared in another way. Without
    recorded digests, name and path decide."""
    if a.test_corrections != b.test_corrections:
        return False
    if a.test_digests is None or b.test_digests is None:
        return a.source == b.source
    if a.test_digests == b.test_digests:
        return True
    has_same_labels = a.source == b.source and a.test_digests[1] == b.test_digests[1]
    return has_same_labels and any(a.config.get(name) != b.config.get(name) for name in PREPARING)


def number_data(rows: Sequence[Row]) -> list[int]:
    """Return for each run a number that it shares with the runs on the same data, whatever the order of the rows."""
    firsts: list[Row] = []
    numbers = [0] * len(rows)
    for k, row in sorted(enumerate(rows), key=lambda item: (not item[1].test_digests, item[1].source, item[1].name)):
        numbers[k] = next((n for n, first in enumerate(firsts) if has_same_data(first, row)), len(firsts))
        if numbers[k] == len(firsts):
            firsts.append(row)
    return numbers


def list_settings(rows: Sequence[Row]) -> list[str]:
    """Return the settings that say how any of these runs was trained, in the order of the flags."""
    return list(dict.fromkeys(name for row in rows for name in row.config if name not in ASIDE))


def differing(rows: Sequence[Row]) -> list[str]:
    """Return the settings in which the runs that have them differ, in the order of the flags. A run without an option
    differs from one that sets it."""
    names = list_settings(rows)
    options = {name for row in rows for name in row.options}
    having = {name: [row for row in rows if name in row.config or name in options] for name in names}
    having |= {name: [row for row in having.get(name, ()) if not row.config.get("pruning")] for name in OWN_FILES}
    return [name for name in names if len({setting_text(row.config.get(name)) for row in having[name]}) > 1]


def group_comparable(rows: Sequence[Row]) -> list[list[Row]]:
    """Return the runs that have a result, in groups of the same data and metric."""
    groups: dict[tuple[int, str], list[Row]] = {}
    for row, number in zip(rows, number_data(rows), strict=True):
        if not math.isnan(row.mean):
            groups.setdefault((number, row.metric["name"]), []).append(row)
    return list(groups.values())


def find_best(rows: Sequence[Row]) -> list[Row]:
    """Return the best run of each group with the same data and metric, or all that share its result. A group of one
    has no best."""
    best = []
    for group in group_comparable(rows):
        choose = max if group[0].metric["higher_is_better"] else min
        mean = choose(row.mean for row in group)
        best += [row for row in group if row.mean == mean and len(group) > 1]
    return best
