"""The loss of stage 1 and of stage 2 in one panel: a mean over seeds for each, with a band.

It reads the stages themselves, since an unfinished one has no comparison yet.
"""

from __future__ import annotations

import statistics
import textwrap
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from matplotlib.figure import Figure

from decentralized.utils.errors import UsageError
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.sentences import describe_pruning_method
from decentralized.utils.stored.stage_folders import is_stage, no_run, seeds_of
from decentralized.visualization.drawing.fonts import plain
from decentralized.visualization.drawing.style import (
    LONGEST_LABEL,
    Lines,
    category,
    choose_curve,
    draw_mean_curve,
    loss_scale,
    note_if_empty,
    round_ticks,
    series,
    styled,
)
from decentralized.visualization.plots.several_runs import common_measures, was_pruned
from decentralized.visualization.reading.stage_groups import StageGroup, add_progress, group_stages

CONTROLS = ("random", "noprune")  # trained beside a pruning, to judge it
SIZE = (4.25, 3.0)  # inches on a screen; fitted into a column of 3.4 it is 2.4 high
LONGEST_LINE = 24  # letters along the height of the panel


def find_run(folder: Path) -> Path:
    """Return the folder of a run, given itself or one of its stages."""
    if not is_stage(folder):
        return folder
    return folder.parent if folder.name not in ("", "..") else folder.resolve().parent


def choose_stages(folder: Path) -> list[StageGroup]:
    """Return stage 1 of a run and its prunings, or only the stage 2 that ``folder`` is.

    Controls are left out unless there is nothing else. Raises UsageError where stage 1 or stage 2 is missing.
    """
    run = find_run(folder)
    groups = group_stages(run)
    if not groups and not is_stage(folder):
        raise no_run(folder)
    second = [group for name, group in groups.items() if RunFolder(name).is_stage2]
    if is_stage(folder) and RunFolder(folder.resolve()).is_stage2:
        second = [StageGroup([folder])]
    if not second:
        raise UsageError(
            f"{folder} has no stage 2, which main_pruned.py trains; --loss draws both stages of a run, or several runs"
        )
    first = groups.get(RunFolder(run).stage1.path.name) or _find_other_stage1(run)
    return [first, *([group for group in second if not all(map(_is_control, group.stages))] or second)]


def _find_other_stage1(run: Path) -> StageGroup:
    """Return the stage 1 that --stage1_dir named, as the comparisons have it."""
    paths = [path for one in seeds_of(run) or [run] for path in RunFolder(one).list_comparisons()[:1]]
    stages = [stage for path in paths for stage in RunFolder.read_comparison(path)["runs"]["stage1"] or ()]
    if not stages:
        raise UsageError(f"{run} has no stage 1: name its folder and that of stage 2 to draw both")
    return StageGroup(stages)


def _is_control(stage: Path) -> bool:
    """Return whether a stage 2 was trained only for comparison with other prunings."""
    folder = RunFolder(stage)
    setup = folder.read_setup()
    method = (setup["pruning"] or {}).get("algorithm")
    is_compared = folder.parent.locate_comparison(stage.name.partition("_")[2]).is_file()
    return method in CONTROLS and setup["config"].get("pruning_algorithm") != method and not is_compared


def name_stages(groups: Sequence[StageGroup]) -> list[str]:
    """Return the names of stage 1 and of the prunings after it; those of their folders where records say too little."""
    names = [_name_pruning(group) for group in groups]
    names[0] = names[0] or "stage 1: all samples"  # a stage 2 can be pruned again
    pairs = zip(names, groups, strict=True)
    return [name if name and names.count(name) == 1 else group.stages[0].resolve().name for name, group in pairs]


def _name_pruning(group: StageGroup) -> str:
    """Return method and share of a pruning; empty where they are not recorded."""
    prunings = [RunFolder(stage).read_setup()["pruning"] or {} for stage in group.averaged]
    try:
        ratio = statistics.mean(pruning["ratio"] for pruning in prunings)
        return f"stage 2: {describe_pruning_method(prunings[0])}, {100 * ratio:.4g} % kept"
    except (KeyError, TypeError):
        return ""


@styled
def draw_stage_losses(folder: Path, names: Sequence[str] | None = None) -> Figure:
    """Draw the validation loss over epochs of the stages that :func:`choose_stages` finds, under these ``names``."""
    groups = choose_stages(folder)
    found = name_stages(groups)
    names = found if names is None else names
    if len(names) != len(found) or len(set(names)) < len(names):
        raise UsageError(f"--names takes a different name for each of the {len(found)} curves: {'; '.join(found)}")
    stages = [stage for group in groups for stage in group.stages]
    loss = common_measures(stages).loss
    curves = [group.read_curves() for group in groups]
    key, whose = choose_curve([lines for seeds in curves for lines in seeds], loss.name)
    figure = Figure(figsize=SIZE)
    axes = figure.subplots()
    for k, (name, group, seeds) in enumerate(zip(names, groups, curves, strict=True)):
        remarks = [group.describe_progress(), "until the first seed ends" * _has_other_ends(seeds, key)]
        label = add_progress(plain(name, LONGEST_LABEL), "; ".join(filter(None, remarks)))
        look: dict[str, Any] = {"linestyle": "--", "zorder": 3} if k == 0 else {}  # seen where stage 2 runs alike
        draw_mean_curve(axes, seeds, "epoch", key, alpha=0.2, label=label, linewidth=1.8, **category(k) | look)
    axes.set(xlabel="epoch", ylabel=textwrap.fill(f"validation loss{loss.units}", LONGEST_LINE))
    round_ticks(axes)
    limits = axes.get_ylim()
    loss_scale(axes)
    if axes.get_yscale() == "linear":  # from zero on, the bands would be too thin in so low a panel
        axes.set_ylim(max(0.0, limits[0]), limits[1])
    note_if_empty(axes)
    most = max(map(len, curves))
    said = [f"{whose}: mean ± standard deviation of {most} seeds" if most > 1 else f"{whose} of one seed"]
    said += ["validation samples were used for pruning"] * any(map(was_pruned, stages))
    figure.legend(loc="outside lower center", title="\n".join(said), title_fontsize=9)
    return figure


def _has_other_ends(seeds: Sequence[Lines], key: str) -> bool:
    """Return whether the curves of seeds differ in length, as after early stopping or divergence."""
    return len({series(lines, "round", key)[0].max(initial=0) for lines in seeds}) > 1
