"""The same stage of several seeds as one group: which of them make its mean, and what is said of the others.

An unfinished stage, one without a summary, would cut a mean over the rounds that all seeds logged. So it counts only
where no seed has finished.
"""

from __future__ import annotations

import glob
import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from decentralized.storage import pruning_sentences
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json
from decentralized.storage.schema import Evaluation
from decentralized.storage.stage_folders import is_stage, seeds_of, seeds_or_stage, stages_of
from decentralized.utils.files import PathLike

UNFINISHED = "unfinished"
CONTROLS = ("random", "noprune")  # trained beside a pruning, to judge it


@dataclass(frozen=True)
class StageGroup:
    """Hold a stage of each seed that has begun it. ``missing``: how many further seeds of the run have not."""

    stages: Sequence[Path]
    missing: int = 0

    @property
    def unfinished(self) -> list[Path]:
        """Return the stages that have not ended."""
        return [stage for stage in self.stages if not RunFolder(stage).is_finished]

    @property
    def averaged(self) -> list[Path]:
        """Return the stages that make the mean: the finished ones, or all where there are none."""
        unfinished = self.unfinished
        return [stage for stage in self.stages if stage not in unfinished] or unfinished

    def read_curves(self) -> list[list[Evaluation]]:
        """Read the evaluations of the stages that make the mean. A continued stage counts on from stage 1's costs."""
        folders = list(map(RunFolder, self.averaged))
        continued = [folder for folder in folders if folder.read_first_epoch()]
        if not continued:
            return [folder.read_evaluations() for folder in folders]
        first_epoch = statistics.fmean(folder.read_first_epoch() for folder in continued)  # early stopping varies it
        moments = [{"epoch": line.get("epoch"), "round": line.get("round")} for line in continued[0].read_evaluations()]
        curves = []
        for folder in folders:
            costs = folder.read_earlier_costs()
            lines = [add_costs(line, costs) for line in folder.read_evaluations()]
            if not folder.read_first_epoch():  # auto has removed nothing, so this seed stays at its last result
                lines = [line | moment for line in lines[-1:] for moment in moments]
            curves.append([line | {"epoch": first_epoch + (line.get("epoch") or 0)} for line in lines])
        return curves

    def describe_progress(self) -> str:
        """Return how many seeds are unfinished or lack the stage; empty where all have finished it."""
        unfinished = len(self.unfinished)
        seeds = len(self.stages) + self.missing
        if not unfinished:
            return f"{self.missing} of {seeds} seeds missing" if self.missing else ""
        state = "diverged" if all(RunFolder(stage).has_diverged for stage in self.unfinished) else UNFINISHED
        if seeds == 1:
            return state
        text = f"{unfinished} of {seeds} seeds {state}"
        if unfinished < len(self.stages):
            text += " and left out"
        if self.missing:
            text += f", {self.missing} missing"
        return text


def is_control(stage: Path) -> bool:
    """Return whether a stage 2 was trained only for comparison with other prunings."""
    folder = RunFolder(stage)
    setup = folder.read_setup()
    method = (setup["pruning"] or {}).get("algorithm")
    is_compared = folder.parent.locate_comparison(stage.name.partition("_")[2]).is_file()
    return method in CONTROLS and setup["config"].get("pruning_algorithm") != method and not is_compared


def is_by_label_check(stages: Sequence[Path]) -> bool:
    """Return whether only the label check has removed samples, in this stage 2 of each seed."""
    for stage in map(RunFolder, stages):
        pruning = stage.read_setup()["pruning"] or {}
        path = stage.parent.locate_comparison(stage.path.name.removeprefix("stage2_"))
        if pruning.get("is_auto") and path.is_file():
            pruning = dict(RunFolder.read_comparison(path))
        if not pruning_sentences.is_by_label_check(pruning):
            return False
    return True


def add_costs(line: Evaluation, costs: dict[str, float]) -> Evaluation:
    """Return an evaluation with earlier time and bytes added. It has none where those are unknown."""
    totals = {name: line[name] + cost for name, cost in costs.items() if line.get(name) is not None}
    return line | {name: None if math.isnan(total) else total for name, total in totals.items()}


def add_progress(text: str, progress: str) -> str:
    """Return a name or a result, followed by what is to be said of the progress of its seeds."""
    return f"{text} ({progress})" if progress else text


def group_stages(folder: PathLike) -> dict[str, StageGroup]:
    """Return the stages of a run, or of all its seeds, by the name of their folder; stage 1 comes first."""
    runs = seeds_of(folder) or [Path(folder)]
    found: dict[str, list[Path]] = {}
    for stage in (stage for run in runs for stage in stages_of(run)):
        found.setdefault(RunFolder(stage).stage_name, []).append(stage)
    for name in [name for name in found if "_auto" in name or "_without_harmful" in name]:
        found[name] += [stage.path for stage in list_unpruned_seeds(Path(folder), name)]
    names = sorted(found, key=lambda name: (not RunFolder(name).is_stage1, name))
    return {name: StageGroup(found[name], len(runs) - len(found[name])) for name in names}


def list_unpruned_seeds(folder: Path, stage_name: str) -> list[RunFolder]:
    """Return stage 1 of the seeds in which nothing was removed, so that it stands for this stage 2."""
    pruning = glob.escape(stage_name.removeprefix("stage2_").removesuffix("_continued").removesuffix("_random"))
    if pruning.startswith("random_auto"):  # a control has no comparison of its own
        pruning = "*_auto*"
    stages = []
    for seed in seeds_of(folder):
        comparisons = map(read_json, seed.glob(f"comparison_{pruning}.json"))
        if not (seed / stage_name).exists() and any(map(pruning_sentences.is_unchanged, comparisons)):
            stages.append(RunFolder(seed).stage1)
    return stages


def group_named_folders(folders: Sequence[PathLike], is_merged: bool = True) -> dict[Path, StageGroup]:
    """Return a group for each folder that a user names, by its path.

    ``is_merged``: the stages RUN/seed-S/STAGE of several seeds become one group, whose path is RUN/STAGE.
    """
    found: dict[Path, list[Path]] = {}
    for folder in map(Path, folders):
        stage = folder.resolve()
        is_of_seed = is_merged and is_stage(stage) and RunFolder(stage.parent).is_seed
        found.setdefault(stage.parents[1] / stage.name if is_of_seed else stage, []).append(folder)
    return {
        path if len(named) > 1 else named[0]: StageGroup([stage for one in named for stage in seeds_or_stage(one)])
        for path, named in found.items()
    }
