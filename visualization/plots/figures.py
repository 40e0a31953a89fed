"""The table of figures: what each one needs, how it is drawn, where it stands in the report, and what it shows.

A new plot takes a drawing function and an entry in FIGURES. The commands, ``Run.plot`` and the reports read the table.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import Literal

from matplotlib.figure import Figure

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import spell_method
from decentralized.storage.run_files import PathLike, read_confusion
from decentralized.storage.stage_folders import is_stage, seeds_of, stages_of
from decentralized.utils.registry import PLOTS
from decentralized.visualization.drawing.failed_figure import warn_of_failure
from decentralized.visualization.drawing.picture import Picture
from decentralized.visualization.drawing.redrawing import is_up_to_date, pause_garbage_collection
from decentralized.visualization.drawing.style import add_owner_key, save
from decentralized.visualization.plot_utils import draw_run_losses
from decentralized.visualization.plots import training_plots
from decentralized.visualization.plots.audit_plots import draw_audit, draw_sweep
from decentralized.visualization.plots.class_plots import draw_class_mix, draw_confusion
from decentralized.visualization.plots.graph_influence import draw_run_edges, draw_run_node_view
from decentralized.visualization.plots.overview import draw_overview
from decentralized.visualization.plots.prediction_plots import draw_areas, draw_run_predicted
from decentralized.visualization.plots.pruning_plots import draw_all_comparisons, draw_run_comparison, prunings
from decentralized.visualization.plots.score_plots import draw_run_scores
from decentralized.visualization.reading.run_records import Records
from decentralized.visualization.reading.stage_groups import UNFINISHED, add_progress


@dataclass(frozen=True)
class Plot:
    """Describe a figure of a run.

    section: heading in the report that it stands under, known or new; without one it is not in the report
    alt: what it shows, for readers who cannot see it
    needs: files without which there is no figure, in the folder of the run or in that of its stage; "a|b" needs
        either of two
    draw: makes the figure from the records of a run, or returns None where they have nothing to show. Without it a
        command draws the figure, which knows more than the records.
    of: 'stage' has a figure for every training, in its folder plots; 'run' has one in the folder of the run
    has_all_stages: it also reads the stages 2, and is out of date when one of them changes
    """

    section: str = ""
    alt: str = ""
    needs: tuple[str, ...] = ()
    draw: Callable[..., Figure | None] | None = None
    of: Literal["stage", "run"] = "stage"
    has_all_stages: bool = False


# By the name of the PNG file, in the order of the report. A star in the name makes a figure of each file that the star
# in the first need finds: the drawing function gets this file too, and {} in ``alt`` is what the star stands for.
FIGURES: dict[str, Plot] = {
    "overview": Plot(
        section="Overview",
        alt="Classes of each worker on the graph, validation curves of the workers, and their gain over training alone",
        needs=("metrics.jsonl", "partition.npz", "labels.npz"),
        draw=draw_overview,
    ),
    "training": Plot(  # the report has these curves as SVG, and those of the consensus distance
        needs=("metrics.jsonl",),
        draw=lambda run: training_plots.draw_training(run.lines, shown=run.shown),
    ),
    "consensus_distance": Plot(
        needs=("metrics.jsonl",),
        draw=lambda run: training_plots.draw_consensus_distance(run.lines),
    ),
    "class_mix": Plot(
        section="Data and owners",
        alt="Share of each class in each worker's samples",
        needs=("partition.npz", "labels.npz"),
        draw=lambda run: draw_class_mix(run.class_counts, run.labels[1], run.shown, run.names),
    ),
    "topology": Plot(
        section="Graph",
        alt="Communication graph, coloured by the metric of each worker",
        needs=("topology.json",),
        draw=training_plots.draw_run_topology,
    ),
    "node_view_*": Plot(
        section="Graph",
        alt="Influence of each worker's data, from the pruning by {}",
        needs=("node_view_*.json", "topology.json"),
        draw=draw_run_node_view,
        of="run",
    ),
    "edges": Plot(
        section="Graph",
        alt="Scores of the edges of the graph over time",
        needs=("influence/edges.zarr", "topology.json"),
        draw=draw_run_edges,
        of="run",
    ),
    "confusion": Plot(
        section="Predictions",
        alt="Confusion matrix and accuracy by class on the test set",
        needs=("confusion.npz",),
        draw=lambda run: draw_confusion(*read_confusion(run.stage)),
    ),
    "predictions": Plot(
        section="Predictions",
        alt="Predicted against true regression targets of the test samples",
        needs=("predictions.npz",),
        draw=draw_run_predicted,
    ),
    "auroc": Plot(
        section="Predictions",
        alt="Area under the ROC curve of each label",
        needs=("summary.json",),
        draw=lambda run: draw_areas(run.result.areas) if run.result.areas else None,
    ),
    "finetune": Plot(
        section="Predictions",
        alt="Each worker before and after fine-tuning on its own data",
        needs=("summary.json",),
        draw=lambda run: add_owner_key(training_plots.draw_finetune(found), run.names)
        if (found := run.result.finetune) else None,
    ),
    "stages": Plot(
        section="Predictions",
        alt="How the network is cut into stages",
        needs=("config.json",),
        draw=training_plots.draw_run_stages,
    ),
    "label_check": Plot(
        section="Wrong labels",
        alt="The samples whose labels are most likely wrong, with the suggested labels",
    ),
    "explain": Plot(
        section="Why the model predicted this",
        alt="Predictions, and the training samples with the lowest and the highest scores for each of them",
    ),
    "scores_*": Plot(
        section="Scores",
        alt="Distribution of the scores of {}, by class and worker",
        needs=("influence/*.zarr", "labels.npz"),
        draw=draw_run_scores,
        of="run",
    ),
    "extremes_*": Plot(
        section="Scores",
        alt="The samples with the highest and the lowest scores by {}",
    ),
    "audit": Plot(
        section="Scores compared with retraining",
        alt="Predicted against actual change of the validation error or loss, for each method",
        needs=("audit.json", "metrics.jsonl"),
        draw=lambda run: draw_audit(run.audit, run.shown.loss),
        of="run",
    ),
    "comparison": Plot(
        section="Pruning and retraining",
        alt="All prunings of this run side by side",
        needs=("comparison*.json",),
        draw=lambda run: draw_all_comparisons(prunings(run.comparisons)) if run.comparisons else None,
        of="run",
        has_all_stages=True,
    ),
    "comparison_*": Plot(
        section="Pruning and retraining",
        alt="Stage 1, random control and stage 2: {}",
        needs=("comparison_*.json",),
        draw=draw_run_comparison,
        of="run",
    ),
    "loss": Plot(
        section="Pruning and retraining",
        alt="Loss over epochs of stage 1 and of stage 2",
        needs=("comparison*.json|sweep.json",),
        draw=draw_run_losses,
        of="run",
        has_all_stages=True,
    ),
    "sweep": Plot(
        section="Pruning and retraining",
        alt="Test metric by share of samples kept",
        needs=("sweep.json",),
        draw=lambda run: draw_sweep(run.run_folder.read_sweep()),
        of="run",
    ),
    "seeds": Plot("Seeds", "Curves of all seeds, their mean and standard deviation"),
}
BUILT_IN = dict(FIGURES)
FIGURES |= {name: Plot(*words) for name, words in PLOTS.items()}


def draw_figures(stage: PathLike) -> dict[str, Figure]:
    """Draw the figures of a stage directory, by name. Raises UsageError where it is not one, or a record is damaged."""
    path = Path(stage)
    RunFolder(path).check_stage()
    figures = {name: draw() for name, _, draw in _find("stage", Records(path.parent, path))}
    return {name: figure for name, figure in figures.items() if figure is not None}


def list_figures(folder: PathLike) -> dict[str, Callable[[], Figure | None]]:
    """Return the figures that a run or one of its stages may have, by name, each with a function that draws it.

    The function returns None where the records have nothing to show.
    """
    path = Path(folder)
    if is_stage(path):
        run = Records(path.parent, path)
    else:
        run = Records(path, next(iter(stages_of(path)), None))
    kinds = ("stage", "run") if is_stage(run.stage) else ("run",)
    return {name: draw for of in kinds for name, _, draw in _find(of, run)}


def plot_run(run_dir: PathLike) -> list[Path]:
    """Draw the plots of a stage, such as results/NAME/stage1, into its folder ``plots``, and return their paths."""
    with pause_garbage_collection():
        return [save(figure, Path(run_dir, "plots", f"{name}.png")) for name, figure in draw_figures(run_dir).items()]


def update_plots(run_dir: PathLike) -> None:
    """Write those figures of a stage directory that are missing, or older than its records."""
    stage = Path(run_dir)
    RunFolder(stage).check_stage()
    _update("stage", Records(stage.parent, stage), stage / "plots")


def update_figures(folder: PathLike) -> Iterator[Path]:
    """Yield the figures of a run, of its stages and of its seeds, the loss first. Draw those that are out of date."""
    runs = [Path(folder), *seeds_of(folder)]
    stages = [stage for run in runs for stage in stages_of(run)]
    of_runs = [partial(_update, "run", Records(run), run) for run in runs]
    of_stages = [partial(_update, "stage", Records(stage.parent, stage), stage / "plots") for stage in stages]
    first = of_runs[0](only="loss") or of_stages[0](only="training")
    yield from first
    for update in (*of_stages, *of_runs):
        yield from (picture for picture in update() if picture not in first)


def plot_folder(folder: PathLike, stage: PathLike | None = None, written: Collection[Path] | None = None) -> list[Path]:
    """Write the figures of what was computed of a run, or of its seeds, into its folder and return their paths.

    stage: the training, where it is not stage1 in the folder
    written: draw only figures of these records, unless they are up to date
    """
    run = Records(Path(folder), Path(stage) if stage else None)
    return _update("run", run, run.folder, written, is_forced=written is None)


def _update(
    of: str,
    run: Records,
    folder: Path,
    written: Collection[Path] | None = None,
    only: str = "",
    is_forced: bool = False,
) -> list[Path]:
    """Write the figures that are not up to date into a folder. Return their paths, and those of the others. ``only``:
    the name of a single figure. ``is_forced``: none counts as up to date."""
    of_training = [path for path in run.stage.glob("*") if path.is_file()]
    of_training.append(run.run_folder.alone.summary_path)
    stages = [RunFolder(stage) for one in (run.folder, *seeds_of(run.folder)) for stage in stages_of(one)]
    of_stages = [path for stage in stages for path in (stage.metrics_path, stage.summary_path)]
    pictures = []
    with pause_garbage_collection():
        for name, records, draw in _find(of, run):
            if only not in ("", name) or (written is not None and set(written).isdisjoint(records)):
                continue
            if name in FIGURES and FIGURES[name].has_all_stages:
                records = [*records, *of_stages]
            picture = folder / f"{name}.png"
            if not is_forced and _is_built_in(name) and is_up_to_date(picture, [*records, *of_training]):
                pictures.append(picture)
                continue
            with warn_of_failure(picture):
                if (figure := draw()) is not None:
                    pictures.append(save(figure, picture))
    return pictures


def _is_built_in(name: str) -> bool:
    """Return whether a figure is one of this file. That of a user may change with its code, or read any file."""
    return any(fnmatchcase(name, pattern) and FIGURES.get(pattern) is plot for pattern, plot in BUILT_IN.items())


def _find(of: str, run: Records) -> Iterator[tuple[str, list[Path], Callable[[], Figure | None]]]:
    """Return name, records and drawing function of each figure whose records are there."""
    for name, plot in FIGURES.items():
        found = [[path for pattern in need.split("|") for path in run.find(pattern)] for need in plot.needs]
        if plot.draw is None or plot.of != of or not all(found):
            continue
        if "*" in name:
            records = {name.replace("*", _read_star(plot.needs[0], path)): [path] for path in found[0]}
        else:
            records = {name: [path for paths in found for path in paths]}
        for file, paths in records.items():
            draw = partial(plot.draw, run, *(paths[:1] if "*" in name else ()))
            is_unfinished = of == "stage" and not run.stage_folder.is_finished
            yield file, paths, partial(_draw_unfinished, draw) if is_unfinished else draw


def _draw_unfinished(draw: Callable[[], Figure | None]) -> Figure | None:
    """Draw a figure of a stage that has not ended, and say so below its curves."""
    figure = draw()
    for axes in figure.axes if figure else ():
        if axes.get_xlabel() in ("round", "epoch"):
            axes.xaxis.label.set_text(add_progress(axes.get_xlabel(), f"training {UNFINISHED}"))
    return figure


def _read_star(pattern: str, path: Path) -> str:
    """Return what the star in a pattern stands for in a path."""
    return path.stem.removeprefix(Path(pattern).stem.rstrip("*"))


def find_pictures(*folders: Path) -> dict[str, list[Picture]]:
    """Find the figures that were drawn in these folders, by section of the report."""
    found: dict[str, list[Picture]] = {}
    for name, plot in FIGURES.items():
        for path in [path for folder in folders for path in sorted(folder.glob(f"{name}.png"))]:
            of = _read_star(name, path) if "*" in name else ""
            subject = ", ".join(map(spell_method, of.split("_")))
            found.setdefault(plot.section, []).append(Picture(path, plot.alt.format(subject), of=of))
    found.pop("", None)
    return found
