"""Choose and name the stages that a figure compares: both stages of one run, or those of several runs.

This reads the stages themselves, since an unfinished one has no comparison yet.
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import KEEPING_ALL, describe_kept, name_pruning, name_stage2
from decentralized.storage.stage_folders import first_stage, is_stage, no_run, seeds_of, stages_of
from decentralized.storage.team_stages import STAGE2_FOLDER
from decentralized.utils.errors import UsageError
from decentralized.utils.files import PathLike
from decentralized.utils.registry import AUTO
from decentralized.visualization.reading.run_names import name_rows, read_seeds_row
from decentralized.visualization.reading.stage_groups import (
    StageGroup,
    group_named_folders,
    group_stages,
    is_by_label_check,
    is_control,
)

MOST_PRUNINGS = 6  # of a run, in a figure that has not asked for all of them


# ---- one run ------------------------------------------------------------------------------------


def find_run(folder: Path) -> Path:
    """Return the folder of a run, given itself or one of its stages. A stage 2 that was pruned again is a run."""
    folder = enter_team_pruning(folder)
    if not is_stage(folder) or RunFolder(folder).has_stage2:
        return folder
    return RunFolder(folder if folder.name not in ("", "..") else folder.resolve()).parent.path


def enter_team_pruning(folder: Path) -> Path:
    """Return stage 2 for the folder of a team's pruning, and any other folder as it is."""
    for path in folder / STAGE2_FOLDER, folder, folder.resolve() / STAGE2_FOLDER, folder.resolve():  # it may be "."
        if RunFolder(path).is_team_stage and is_stage(path):
            return path
    return folder


def choose_stages(folder: Path) -> list[StageGroup]:
    """Return stage 1 of a run and its prunings, or only the stage 2 that ``folder`` is.

    Controls are left out unless there is nothing else. Raises UsageError where stage 1 is missing.
    """
    folder = enter_team_pruning(folder)
    run = find_run(folder)
    groups = group_stages(run)
    if not groups and not is_stage(folder):
        raise no_run(folder)
    if folder != run and RunFolder(folder.resolve()).is_stage2:
        prunings = [StageGroup([folder])]
    else:
        prunings = list_prunings(run)
    if not prunings and is_stage(folder):
        return [StageGroup([folder])]
    if is_stage(run):
        return [StageGroup([run]), *prunings]
    return [groups.get(RunFolder(run).stage1.path.name) or _find_other_stage1(run), *prunings]


def list_prunings(run: Path) -> list[StageGroup]:
    """Return the stages 2 in the folder of a run. Controls are left out unless there is nothing else."""
    groups = [group for group in _group_inner_stages(run).values() if RunFolder(group.stages[0]).is_stage2]
    return [group for group in groups if not all(map(is_control, _list_own_stages(group)))] or groups


def _group_inner_stages(run: Path) -> dict[str, StageGroup]:
    """Return the stages in the folder of a run by name, even if that folder is a stage itself."""
    if not is_stage(run):
        return group_stages(run)
    return {stage.path.name: StageGroup([stage.path]) for stage in RunFolder(run).list_stages() if stage.has_metrics}


def _list_own_stages(group: StageGroup) -> list[Path]:
    """Return the stages 2 of a group. Under auto, stage 1 stands in for the seeds that lose nothing."""
    return [stage for stage in group.stages if not RunFolder(stage).is_stage1]


def add_random_controls(groups: Sequence[StageGroup]) -> list[StageGroup]:
    """Return stage 1, the random controls of the prunings after it, and these prunings. A continued pruning also
    gets its control on all samples."""
    stage1, *prunings = groups
    if not prunings:
        return [stage1]
    if RunFolder(prunings[0].stages[0]).is_team_stage:
        return [stage1, *_list_team_controls(stage1, prunings), *prunings]
    wanted = {("random", read_pruning(group).get("ratio"), _read_continuation(group)) for group in prunings}
    wanted |= {("noprune", 1, continuation) for _, _, continuation in wanted if continuation}
    names = {stage.name for group in prunings for stage in group.stages}
    controls = []
    for name, group in _group_inner_stages(identify_run(prunings[0])).items():
        pruning = read_pruning(group)
        if name not in names and (pruning.get("algorithm"), pruning.get("ratio"), _read_continuation(group)) in wanted:
            controls.append(group)
    return [stage1, *controls, *prunings]


def _list_team_controls(stage1: StageGroup, prunings: Sequence[StageGroup]) -> list[StageGroup]:
    """Return the controls in the folders of a team's prunings. Of those that are alike, one is enough."""
    stages = [stage for group in prunings for stage in stages_of(group.stages[0].parent) if is_control(stage)]
    controls = [StageGroup([stage]) for stage in stages if StageGroup([stage]) not in prunings]
    return list({describe_pruning(group, stage1): group for group in controls}.values())


def _read_continuation(group: StageGroup) -> tuple[object, object] | None:
    """Read what a continued stage shares with its controls; None if it starts anew."""
    if not read_pruning(group).get("first_epoch"):
        return None
    config = RunFolder((_list_own_stages(group) or group.stages)[0]).read_setup()["config"]
    return config.get("stage2_epochs"), config.get("worker_weights")


def _find_other_stage1(run: Path) -> StageGroup:
    """Return the stage 1 that --stage1_dir named, as the comparisons have it."""
    paths = [path for one in seeds_of(run) or [run] for path in RunFolder(one).list_comparisons()[:1]]
    stages = [stage for path in paths for stage in RunFolder.read_comparison(path)["runs"]["stage1"] or ()]
    if not stages:
        raise UsageError(f"{run} has no stage 1: name its folder and that of stage 2 to draw both")
    return StageGroup(stages)


def limit_prunings(groups: Sequence[StageGroup], latest: str = "") -> list[StageGroup]:
    """Return all prunings or, of too many, the smallest share of each method and the stage with the name ``latest``."""
    if len(groups) <= MOST_PRUNINGS:
        return list(groups)
    smallest: dict[tuple[object, object], StageGroup] = {}
    for group in sorted(groups, key=lambda group: read_pruning(group).get("ratio", 1)):
        pruning = read_pruning(group)
        smallest.setdefault((pruning.get("algorithm"), pruning.get("selection")), group)
    return [group for group in groups if group in smallest.values() or group.stages[0].name == latest]


def read_pruning(group: StageGroup) -> dict[str, Any]:
    """Read how a stage was pruned; empty for a stage 1."""
    prunings = (RunFolder(stage).read_setup()["pruning"] for stage in group.stages)
    return dict(next(filter(None, prunings), {}))  # under auto, stage 1 stands in for the seeds that lose nothing


def name_shares(groups: Sequence[StageGroup]) -> list[str]:
    """Return the share of each stage after the first, as the title of a panel. It is empty for a training on all
    samples, and for all stages unless they have several shares."""
    shares = [""]
    for pruning in map(read_pruning, groups[1:]):
        is_pruned = pruning.get("algorithm") not in KEEPING_ALL and "ratio" in pruning
        shares.append(describe_kept(AUTO if pruning.get("is_auto") else pruning["ratio"]) if is_pruned else "")
    return shares if len(set(shares) - {""}) > 1 else [""] * len(groups)


def name_stages(groups: Sequence[StageGroup]) -> list[str]:
    """Return the names of stage 1 and of the prunings after it."""
    first = describe_pruning(groups[0], groups[0]) or "all samples"  # a stage 2 can be pruned again
    return [f"stage 1: {first}", *(f"stage 2: {name}" for name in _name_prunings(groups))]


def _name_prunings(groups: Sequence[StageGroup]) -> list[str]:
    """Return a different name for each stage after the first."""
    names = [describe_pruning(group, groups[0]) for group in groups[1:]]
    is_clear = all(names) and len(set(names)) == len(names)
    return names if is_clear else _name_by_settings(groups[1:])


def describe_pruning(group: StageGroup, stage1: StageGroup) -> str:
    """Return method and share of a pruning, and how its training differs from stage 1; empty where none is recorded."""
    prunings = [RunFolder(stage).read_setup()["pruning"] or {} for stage in group.averaged]
    try:
        share = statistics.mean(pruning["ratio"] if pruning else 1 for pruning in prunings)
        first = read_pruning(group)
    except (KeyError, TypeError):
        return ""
    if "algorithm" not in first:
        return ""
    changes: dict[str, Any] = {"is_distilled": prunings[0].get("is_distilled")}
    if _read_continuation(group):
        changes["is_continued"] = True
        group = StageGroup(_list_own_stages(group))
    epochs = [_read_epochs(stage1), _read_epochs(group)]
    if None not in epochs:
        changes["epochs"] = epochs
    models = [RunFolder(one.stages[0]).read_setup()["config"].get("model") for one in (stage1, group)]
    if all(models) and models[0] != models[1]:
        changes["models"] = models
    return name_stage2({"algorithm": first["algorithm"], "ratio": share, **changes}, name_method(group))


def name_method(group: StageGroup) -> str:
    """Return what has chosen the samples of a stage, such as "IF (cover)"."""
    pruning = read_pruning(group)
    if "algorithm" not in pruning:
        return "all samples"
    if is_by_label_check(group.stages):
        return name_pruning(pruning | {"is_by_label_check": True})
    return name_pruning(pruning | {"is_control": any(map(is_control, group.stages))})


def _read_epochs(group: StageGroup) -> float | None:
    """Read the mean length of the seeds of a stage; None unless all of them have ended."""
    epochs = []
    for stage in map(RunFolder, group.stages):
        result = stage.read_result()
        if not result or not result.epochs > 0:
            return None
        has_gone_back = stage.read_setup()["config"].get("keep_best")  # to its best round, which the summary counts
        epochs.append(result.epochs * result.rounds_trained / result.rounds if has_gone_back else result.epochs)
    return None if group.missing else round(statistics.mean(epochs), 2)


def _name_by_settings(groups: Sequence[StageGroup]) -> list[str]:
    return name_rows([read_seeds_row(group.stages) for group in groups])


# ---- several runs -------------------------------------------------------------------------------


def choose_compared_stages(folders: Sequence[PathLike], names: Sequence[str] | None = None) -> dict[str, StageGroup]:
    """Return the stages of these folders by their names, which say in which settings they differ.

    The folder of a run stands for its stage 1 and its prunings, unless one of its stages is named too. ``names``: one
    for each folder or for each curve. The same stage of several seeds is one group, unless there is nothing else or
    each has a name. Raises UsageError where the names do not fit.
    """
    named = group_named_folders([first_stage(folder) for folder in folders])
    if len(named) == 1 or len(names or ()) == len(folders):
        named = group_named_folders([first_stage(folder) for folder in folders], is_merged=False)
    stage_folders = {Path(folder).resolve() for folder in folders if is_stage(folder)}
    runs = [[group, *_list_unnamed_prunings(group, stage_folders)] for group in named.values()]
    groups = [group for run in runs for group in run]
    if names is None:
        names = _name_by_settings(groups)
    elif len(names) == len(runs):
        names = [text for name, run in zip(names, runs, strict=True) for text in _extend_name(name, run)]
    if len(names) != len(groups) or len(set(names)) < len(names):
        raise UsageError(f"--names takes a different name for each of the {len(runs)} runs")
    return dict(zip(names, groups, strict=True))


def _list_unnamed_prunings(first: StageGroup, stage_folders: set[Path]) -> list[StageGroup]:
    """Return the prunings that follow a stage 1; none if the user has named any stage of its run."""
    parents = {stage.resolve().parent for stage in first.stages}
    if RunFolder(first.stages[0]).is_team_stage or any(RunFolder(one).parent.path in parents for one in stage_folders):
        return []
    run = first.stages[0].parent if len(parents) == 1 else first.stages[0].parent.parent
    return limit_prunings([group for group in list_prunings(run) if first.stages[0] not in group.stages])


def _extend_name(name: str, run: Sequence[StageGroup]) -> list[str]:
    """Return a user's name of a run for its stage 1, and that name with each pruning."""
    return [name, *(f"{name}, {pruning}" for pruning in _name_prunings(run))]


def identify_run(group: StageGroup) -> Path:
    """Return the folder that both stages of a run have in common."""
    folder = RunFolder(group.stages[0].resolve()).parent
    is_of_seeds = len(group.stages) + group.missing > 1
    return folder.parent.path if is_of_seeds and folder.is_seed else folder.path
