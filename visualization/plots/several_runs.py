"""Several runs on one sheet, side by side or as seeds of one configuration: their curves, and their test results.

Legend: T logged rounds, S seeds, R rows.
"""

from __future__ import annotations

import hashlib
import math
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter, MaxNLocator

from decentralized.storage.checked_json import damaged
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import PathLike, read_predictions
from decentralized.storage.stage_folders import first_stage
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.wording import count_noun
from decentralized.visualization.drawing import measures
from decentralized.visualization.drawing.measures import Measure, Shown
from decentralized.visualization.drawing.method_looks import Look, style_stages
from decentralized.visualization.drawing.style import (
    BLUE,
    GREY,
    SKY,
    Lines,
    category,
    choose_curve,
    draw_mean_curve,
    legend_below,
    line,
    loss_scale,
    note,
    round_ticks,
    save,
    series,
    styled,
    wrap_name,
)
from decentralized.visualization.reading.compared_stages import choose_compared_stages, identify_run, read_pruning
from decentralized.visualization.reading.run_names import group_seeds
from decentralized.visualization.reading.stage_groups import UNFINISHED, StageGroup, add_progress

UNSCORED = ("random", "noprune", "drop", "relabel", "drop_workers")  # prunings in which no sample's score has a say
EPOCHS_PANEL = 2  # the number of the curves over epochs on a sheet of several runs
LONGEST_ENTRY = 80  # letters of a line in a legend
LONGEST_FILE_NAME = 80  # letters of the runs' names in that of their sheet


def plot_compare(runs: Sequence[PathLike], out: PathLike, loss: bool = False) -> Path:
    """Draw several runs on one sheet and write it to ``out``, as :func:`draw_runs` does."""
    return save(draw_runs(runs, loss), out)


def draw_runs(runs: Sequence[PathLike], loss: bool = False, names: Sequence[str] | None = None) -> Figure:
    """Draw several runs on one sheet.

    ``runs``: folders of runs, which stand for both of their stages, or of single stages. Seeds are shown as mean and
    standard deviation. ``loss``: in the place of their metric. ``names``: what to call them; by default the settings in
    which they differ. Raises UsageError where they are not measured alike.
    """
    return draw_groups(find_compared_stages(runs, names), loss)


def draw_groups(groups: dict[str, StageGroup], loss: bool = False) -> Figure:
    """Draw named stages on one sheet, each as the mean of its seeds."""
    stages = [stage for group in groups.values() for stage in group.stages]
    shown = common_measures(stages)
    measure = shown.loss if loss else shown.metric
    lines = {name: group.read_curves() for name, group in groups.items()}
    finals = {name: load_group_final(group, measure) for name, group in groups.items()}
    return draw_compare(lines, finals, measure, any(map(was_pruned, stages)), style_groups(list(groups.values())))


def find_compared_stages(runs: Sequence[PathLike], names: Sequence[str] | None) -> dict[str, StageGroup]:
    """Return the stages of these folders by name. Raises UsageError where one is named twice."""
    _resolve([first_stage(run) for run in runs])
    return choose_compared_stages(runs, names)


def style_groups(groups: Sequence[StageGroup]) -> list[Look]:
    """Return the look of each stage: the colour of its method, and the dashes of its run."""
    prunings = [read_pruning(group) for group in groups]
    runs = [identify_run(group) for group in groups]
    return style_stages([one.get("algorithm") for one in prunings], runs, [one.get("ratio", 1) for one in prunings])


def was_pruned(stage: PathLike) -> bool:
    """Return whether scores, and so the validation samples, decided what a stage trains on."""
    pruning = RunFolder(stage).read_setup()["pruning"]
    return pruning is not None and pruning.get("algorithm") not in UNSCORED


def common_measures(stages: Sequence[PathLike]) -> Shown:
    """Return the measures that these stages share. Raises UsageError where they differ in it."""
    shown = [measures.read_shown(stage) for stage in stages]
    if any(one.loss == measures.OTHER_LOSS for one in shown):  # of the user's
        shown = [replace(one, loss=measures.OTHER_LOSS) for one in shown]
    for stage, other in zip(stages, shown, strict=True):
        if other.both != shown[0].both:
            metrics = [f"{path}: {one.metric.words}{one.metric.units}" for path, one in
                       ((stages[0], shown[0]), (stage, other))]  # fmt: skip
            raise UsageError(f"runs on one sheet must be measured alike ({', '.join(metrics)}); name runs of one task")
    return shown[0]


@styled
def draw_compare(
    runs: dict[str, Sequence[Lines]],
    finals: dict[str, Final],
    measure: Measure = measures.ACCURACY,
    chosen: bool = False,
    looks: Sequence[Look] | None = None,
) -> Figure:
    """Draw the test results of several runs, and validation curves over epochs and, where logged, over simulated
    time and bytes sent.

    ``runs``: for each the metrics lines of its seeds, one or more. ``virtual_seconds`` and ``bytes`` of a line count
    from the start of the run. Curves are those of the averaged model, or of the workers' mean where one of the
    runs has no averaged model. ``chosen``: validation samples decided what some of the runs train on. ``looks``: of
    the curves; by default each has a colour of its own.
    """
    is_loss = measure.name == "loss"
    key, of = choose_curve([lines for each in runs.values() for lines in each], measure.name)
    panels = [("epoch", "epoch", "Over epochs")]
    panels += [("virtual_seconds", "simulated time (s)", "Over simulated time")]
    panels += [("bytes", "bytes sent", "Over bytes sent")]
    logged = {x for x, *_ in panels if any(len(series(lines, x, key)[0]) for each in runs.values() for lines in each)}
    panels = [panel for panel in panels if panel[0] in logged | {"epoch"}]
    left, row = (5.2, 0.36) if any(one.remark for one in finals.values()) else (4.0, 0.26)  # inches
    if (name_lines := max(len(wrap_name(name, LONGEST_ROW_NAME).splitlines()) for name in runs)) > 1:
        row += 0.16 * (name_lines - 1)
    left = max(left, 2.9 + 0.07 * min(LONGEST_ROW_NAME, max(map(len, runs))))
    figure = Figure(figsize=(left + 3.3 * len(panels), max(4.0, 1.6 + row * len(runs))))
    final, *all_axes = figure.subplots(1, 1 + len(panels), width_ratios=(3, *[4] * len(panels)))
    looks = looks or [category(k) for k in range(len(runs))]
    draw_finals(final, [finals[name] for name in runs], list(runs), looks, measure)
    final.set_title(f"Test {measure.words}")
    for axes, (x, label, title) in zip(all_axes, panels, strict=True):
        if axes is not all_axes[0]:
            axes.sharey(all_axes[0])
            axes.tick_params(axis="y", labelleft=False)
        missing = 0
        for look, (name, each) in zip(looks, runs.items(), strict=True):
            entry = add_progress(wrap_name(name, LONGEST_ENTRY), finals[name].progress)
            missing += not draw_mean_curve(axes, each, x, key, alpha=0.15, label=entry, linewidth=2, **look)
        axes.set(xlabel=label, title=title)
        if missing:
            text = f"not logged: {missing} of {len(runs)} runs"
            axes.text(0.98, 0.03, text, transform=axes.transAxes, ha="right", color="#666666", size=9)
        bytes_scale(axes) if x == "bytes" else round_ticks(axes, most=5, whole=x != "virtual_seconds")
    choice = "\n(its samples were used for pruning)" * chosen
    all_axes[0].set_ylabel(f"validation {measure.words}{measure.units}, {of}{choice}")
    loss_scale(all_axes[0]) if is_loss else measures.metric_scale(all_axes[0], measure)
    if any(len(each) > 1 for each in runs.values()):
        all_axes[0].set_title("Over epochs, ± deviation over seeds")
    if len({look["color"] for look in looks}) < len(runs):  # else the colours of the rows say it
        legend_below(figure, all_axes[0])
    return figure


def bytes_scale(axes: Axes) -> None:
    """Make the x axis logarithmic from the smallest message on, and zero at the left: little traffic stays readable."""
    x = np.concatenate([curve.get_xdata() for curve in axes.lines] or [np.empty(0)])
    sent = x[x > 0]
    axes.xaxis.set_major_formatter(EngFormatter(unit="B", sep=" "))
    if not len(sent):
        axes.set_xticks([0])
        return
    low, high = math.floor(math.log10(sent.min())), math.ceil(math.log10(sent.max()))
    axes.set_xscale("symlog", linthresh=10.0**low, linscale=0.4)
    axes.xaxis.set_major_formatter(EngFormatter(unit="B", sep=" "))
    axes.set_xticks([0, *10.0 ** np.arange(low, high + 1, max(1, -(-(high - low) // 4)))])
    axes.set_xlim(-0.1 * 10.0**low, 1.3 * sent.max())
    axes.minorticks_off()


def plot_seeds(run_dirs: Sequence[PathLike], out: PathLike) -> Path:
    """Draw the runs of several seeds as mean and standard deviation and write the picture to ``out``."""
    return save(draw_runs_of_seeds(run_dirs), out)


def draw_runs_of_seeds(run_dirs: Sequence[PathLike]) -> Figure:
    """Draw the runs of several seeds as mean and standard deviation. Runs with other settings get their own curves."""
    _resolve(run_dirs)
    shown = common_measures(run_dirs)
    if len(groups := group_seeds(run_dirs)) > 1:
        say(f"these runs differ in more than their seed, so {len(groups)} curves are drawn: {'; '.join(groups)}")
        return draw_groups({name: StageGroup(stages) for name, stages in groups.items()})
    group = StageGroup([Path(path) for path in run_dirs])
    left_out = [RunFolder(stage).read_evaluations() for stage in group.stages if stage not in group.averaged]
    return draw_seeds(group.read_curves(), load_group_final(group, shown.metric), shown, left_out)


@styled
def draw_seeds(
    runs: Sequence[Lines], final: Final | None = None, shown: Shown | None = None, left_out: Sequence[Lines] = ()
) -> Figure:
    """Draw the mean over seeds (thick), its sample standard deviation (band) and each seed (thin).

    Validation loss and metric of the averaged model (the workers' mean where there is none) over the epochs
    that all seeds logged; ``final``: the test figures at the end. ``shown``: what they are, accuracies unless given.
    ``left_out``: unfinished seeds, which are dotted and no part of the mean.
    """
    shown = shown or Shown()
    mean = add_progress("mean of the seeds", final.progress if final else "")
    figure = Figure(figsize=(9, 3.8))
    for axes, measure in zip(figure.subplots(1, 2), shown.both, strict=True):
        key, of = choose_curve(runs, measure.name)
        for k, lines in enumerate(runs):
            line(axes, *series(lines, "epoch", key), color=SKY, linewidth=0.9, label=None if k else "each seed")
        for k, lines in enumerate(left_out):
            label = None if k else f"{UNFINISHED} seed"
            line(axes, *series(lines, "epoch", key), color=GREY, linewidth=1.2, linestyle=":", label=label)
        look = {"color": BLUE, "linewidth": 2.4, "label": mean}
        common = draw_mean_curve(axes, runs, "epoch", key, alpha=0.2, band="± standard deviation", **look)
        units = measure.units if measure is shown.metric else ""
        axes.set(xlabel="epoch", ylabel=f"validation {measure.words}{units}, {of}")
        axes.set_title(f"Validation {measure.words} of {count_noun(len(runs), 'seed')}")
        round_ticks(axes)
        loss_scale(axes) if measure is shown.loss else measures.metric_scale(axes, measure)
        if not common:
            note(axes, "no round that all seeds logged")
    if final is not None and np.isfinite(final.mean):
        metric = shown.metric
        spread = f" ± {metric.text(np.std(final.values_S, ddof=1))}" if len(runs) > 1 else ""
        said = f"Test {metric.words} at the end: {metric.text(final.mean)}{spread}{metric.units}"
        figure.suptitle(said, x=0.01, ha="left", fontsize=11)
    legend_below(figure, figure.axes[0])
    return figure


def _resolve(run_dirs: Sequence[PathLike]) -> list[Path]:
    """Return the directories without links. Raises UsageError where two are the same."""
    paths = [Path(path).resolve() for path in run_dirs]
    if len(set(paths)) < len(paths):
        raise UsageError("a run is named twice; name each run once")
    return paths


def compare_path(run_dirs: Sequence[PathLike], loss: bool = False) -> Path:
    """Return the default path of the sheet of these runs: in the folder that they share, under a name made of theirs,
    so that another comparison gets another file."""
    folder = shared_folder(run_dirs)
    paths = [os.path.relpath(path, folder) for path in run_dirs]
    names = [path.removesuffix(f"{os.sep}stage1") for path in paths]
    text = "_vs_".join(names)
    name = re.sub(r"[^\w.=+-]", "_", text, flags=re.ASCII)[:LONGEST_FILE_NAME]
    if name != text or any("vs" in name for name in names):  # other runs could end up with the same
        name += "_" + hashlib.sha256(os.fsencode("\0".join(names))).hexdigest()[:8]
    return folder / f"compare_{name}{'_loss' * loss}.png"


def seeds_path(run_dirs: Sequence[PathLike]) -> Path:
    """Return the default path of the sheet of these seeds: in the folder that they share."""
    return shared_folder(run_dirs) / "seeds.png"


def shared_folder(run_dirs: Sequence[PathLike]) -> Path:
    """Return the innermost folder that has all these stage directories.

    Raises UsageError where no picture can be written there.
    """
    folder = Path(os.path.commonpath([Path(path).absolute().parent for path in run_dirs]))
    if folder == folder.parent or not os.access(folder, os.W_OK):
        raise UsageError(f"no sheet can be put in {folder}, the folder that the runs share; say where with --out FILE")
    here = Path.cwd()
    return folder.relative_to(here) if folder.is_relative_to(here) else folder


LONGEST_ROW_NAME = 34  # letters of a line
NORMAL_95 = 1.959963984540054


@dataclass(frozen=True)
class Final:
    """A test figure at the end: of one run with the ends of its interval where they are known, or of each seed."""

    values_S: np.ndarray  # float; NaN: not finished, or not finite
    interval: tuple[float, float] | None = None  # of one run: 95 %, over the test samples
    progress: str = ""  # what is to be said of unfinished or missing seeds
    is_unfinished: bool = False  # no seed has ended
    best_rounds: tuple[int, ...] = ()  # of the seeds that have gone back to one

    @property
    def remark(self) -> str:
        """Return what is said below its name; a single unfinished run says so in the place of its value."""
        return "" if self.is_unfinished and self.progress == UNFINISHED else self.progress

    @property
    def mean(self) -> float:
        return float(np.mean(self.values_S)) if len(self.values_S) else float("nan")

    @property
    def ends(self) -> tuple[float, float] | None:
        """The ends of the bar: the interval of one run, mean ± standard deviation of several."""
        if len(self.values_S) < 2:
            return self.interval
        deviation = float(np.std(self.values_S, ddof=1))
        return (self.mean - deviation, self.mean + deviation) if np.isfinite(deviation) else None


def load_final(run_dirs: Sequence[PathLike], measure: Measure = measures.ACCURACY) -> Final:
    """The test figure of a run with its interval, or that of each of its seeds. Raises UsageError where a record is
    damaged; a run that is not finished has none."""
    results = [RunFolder(path).read_result() for path in run_dirs]
    values = [result and (result.loss if measure.name == "loss" else result.value) for result in results]
    values_S, path = np.array(values, dtype=float), RunFolder(run_dirs[0]).predictions_path
    best_rounds = tuple(one.rounds for one in results if one and one.rounds < one.rounds_trained)
    final = Final(values_S, best_rounds=best_rounds)
    if len(results) > 1 or not results[0] or measure.name == "loss":
        return final
    if not measure.is_accuracy or not path.is_file():
        ends = results[0].interval
        return replace(final, interval=(ends[0], ends[1])) if len(ends) == 2 and np.isfinite(ends).all() else final
    targets_m, predicted_m = read_predictions(run_dirs[0])
    if targets_m.ndim != 1 or not len(targets_m) or predicted_m.ndim != 1:
        raise damaged(path, "'targets' and 'predicted' must be lists, and not empty")
    return replace(final, interval=wilson_interval(int((targets_m == predicted_m).sum()), len(targets_m)))


def load_group_final(group: StageGroup, measure: Measure) -> Final:
    """Return the test figure of the seeds that make the mean of a group, with what is to be said of the others."""
    final = load_final(group.averaged, measure)
    return replace(final, progress=group.describe_progress(), is_unfinished=group.averaged == group.unfinished)


def wilson_interval(right: int, count: int) -> tuple[float, float]:
    """The ends of the 95 % interval of a share, ``right`` of ``count`` (Wilson 1927): inside [0, 1] and of sensible
    width also near its ends. Of test samples it covers the choice of the samples, not that of the seed."""
    share, z2 = right / count, NORMAL_95**2
    middle = (share + z2 / (2 * count)) / (1 + z2 / count)
    half = NORMAL_95 * math.sqrt(share * (1 - share) / count + z2 / (4 * count**2)) / (1 + z2 / count)
    return max(0.0, middle - half), min(1.0, middle + half)


def bars_say(finals: Sequence[Final]) -> str:
    """What the bars of these rows are, in words; empty where there are none."""
    said = []
    if any(len(final.values_S) == 1 and final.interval for final in finals):
        said.append("bar: 95 % interval over the test samples")
    counts = sorted({len(final.values_S) for final in finals if len(final.values_S) > 1 and not final.is_unfinished})
    if counts:
        said.append(f"bar: ± standard deviation over {', '.join(map(str, counts))} seeds")
    return "\n".join(said)


def draw_finals(
    axes: Axes,
    finals: Sequence[Final],
    names: Sequence[str],
    looks: Sequence[dict[str, Any]],
    measure: Measure = measures.ACCURACY,
    size: float = 7,
) -> None:
    """A row each, the first on top: its bar, a dot a seed, and the figure in words at the right edge.
    ``size``: of a mark, in points."""
    for row, (final, look) in enumerate(zip(finals, looks, strict=True)):
        color = look["color"]
        if final.ends:
            axes.hlines(row, *final.ends, color=color, linewidth=min(2.2, 0.3 * size))
        if len(final.values_S) > 1:
            spread = np.linspace(-0.14, 0.14, len(final.values_S))
            axes.scatter(final.values_S, row + spread, s=(0.43 * size) ** 2, color=color, alpha=0.5, linewidths=0)
        fill = look.get("markerfacecolor", color)
        axes.plot([final.mean], [row], look.get("marker", "o"), color=color, markerfacecolor=fill, markersize=size)
        known = np.isfinite(final.mean)
        text = measure.text(final.mean) if known else UNFINISHED if final.is_unfinished else "no value"
        axes.text(1.02, row, text, transform=axes.get_yaxis_transform(), va="center", size=9)
    axes.set_ylim(len(names) - 0.4, -0.6)
    axes.set_yticks(range(len(names)))
    axes.tick_params(axis="y", left=False)
    axes.grid(False, axis="y")
    labels = [(wrap_name(name, LONGEST_ROW_NAME), final.remark) for name, final in zip(names, finals, strict=True)]
    axes.set_yticklabels(["\n".join(filter(None, label)) for label in labels])
    axes.margins(x=0.08)
    axes.xaxis.set_major_locator(MaxNLocator(4, steps=[1, 2, 5, 10]))
    measures.number_axis(axes.xaxis, measure)
    if measure.is_accuracy:
        low, high = axes.get_xlim()
        least = max(0.0, 0.02 - (high - low)) / 2  # small differences stay small
        axes.set_xlim(low - least, high + least)
    said = [f"test {measure.words} at the end{measure.units}", measure.direction.removeprefix(", "), bars_say(finals)]
    axes.set_xlabel("\n".join(filter(None, said)))
