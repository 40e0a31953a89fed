"""Draw runs again, from their records alone: ``python -m visualization.plot_utils [RUN ...]``.

``figures.py`` lists the figures of a run.
"""

from __future__ import annotations

import argparse
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

from matplotlib.figure import Figure

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import PathLike
from decentralized.storage.stage_folders import first_stage, is_stage, no_run, seeds_of, stages_of, stages_of_seeds
from decentralized.utils.args import Config
from decentralized.utils.config.parser import Parser
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.process.command import command
from decentralized.utils.process.progress import say
from decentralized.visualization.drawing.paper_figure import COLUMN, ONE_COLUMN, fit_figure
from decentralized.visualization.drawing.redrawing import is_up_to_date
from decentralized.visualization.drawing.stage_axis import X_AXES
from decentralized.visualization.drawing.style import FORMATS, save
from decentralized.visualization.experiment_agreement import draw_agreement
from decentralized.visualization.experiment_figures import PLOTS, SCREEN_WIDTH, draw_accuracy, draw_experiment
from decentralized.visualization.experiment_page import find_agreement, locate_beside, write_joined_table
from decentralized.visualization.plot_utils import draw_losses, draw_stage_losses
from decentralized.visualization.plots import several_runs
from decentralized.visualization.plots.audit_plots import draw_sweep
from decentralized.visualization.plots.figures import FIGURES, list_figures, plot_folder, plot_run, update_figures
from decentralized.visualization.plots.several_runs import plot_compare, plot_seeds
from decentralized.visualization.reading.compared_stages import enter_team_pruning, find_run

__all__ = ["draw", "main", "plot_compare", "plot_folder", "plot_run", "plot_seeds"]

SMALLEST, LARGEST = 1.0, 50.0  # inches of a figure

EXAMPLES = """
examples:
  python -m visualization.plot_utils results/NAME             all stages of a run (of all its seeds), each to its
                                                              plots folder; also the plots of prunings, audits
                                                              and sweeps, and one that compares the seeds; figures that
                                                              are up to date stay
  python -m visualization.plot_utils results/NAME/stage1      one stage
  python -m visualization.plot_utils results/A results/B      several runs with their prunings on one sheet, in the
                                                              folder that they share: results/compare_A_vs_B.png (a
                                                              folder of seeds: mean and deviation; --loss: loss)
  python -m visualization.plot_utils results/A/stage*         the stages of a run on one sheet
  python -m visualization.plot_utils --seeds results/A results/B --out AB.png
                                                              runs that differ in the seed: mean and deviation
  python -m visualization.plot_utils results/A/seed-*/stage1 results/A/seed-*/stage2_if_0.85
                                                              a mean and deviation over seeds for each stage
for a paper, as PDF or SVG with editable text (a caption goes into FILE.caption.txt):
  python -m visualization.plot_utils results/NAME --loss --out loss.pdf
                                                              the loss of stage 1 and stage 2, means over seeds
                                                              with bands, in the size of a column
  python -m visualization.plot_utils results/A results/B --curves workers training --out losses.pdf
                                                              the loss of the workers' own models on the validation
                                                              samples, and their training loss
  python -m visualization.plot_utils results/NAME --out figure.pdf --plot training --panels 2 --width 3.4
  python -m visualization.plot_utils results/A results/B --out AB.pdf --names "my run" baseline --title ""
  python -m visualization.plot_utils EXPERIMENT --plot accuracy --names ideas.mine=Ours --out accuracy.pdf
  python -m visualization.plot_utils OURS BASE --plot accuracy --methods if/triage el2n/ccs random --out accuracy.pdf
                                                              chosen methods of several experiments in one panel
  python -m visualization.plot_utils OURS BASE --out table.tex
                                                              one table for several experiments
"""


@command
def main(argv: Sequence[str] | None = None) -> None:
    """Draw the named runs again."""
    parser = Parser(
        prog="python -m visualization.plot_utils",
        description="Draw the plots of a run again, or compare several runs in one figure (a sheet).\n"
        "The command prints the names of the files that it writes.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "runs",
        nargs="*",
        metavar="RUN",
        help="folder of a run (results/NAME) or of one of its stages. Folders of experiments draw the curves of all "
        "their experiments, and a record such as FOLDER/experiment-2.json draws only its own (default: the latest "
        "run in results)",
    )
    parser.add_argument(
        "--seeds",
        action="store_true",
        help="draw only the mean and standard deviation of the runs that differ in nothing but their seed",
    )
    parser.add_argument(
        "--out",
        metavar="FILE",
        type=Path,
        help="write the figure to this .pdf, .svg or .png file, or the table of experiments to this .tex file, and "
        "replace the file if it exists (default for several runs: compare_<names>.png or seeds.png in the folder that "
        "holds the runs)",
    )
    parser.add_argument(
        "--loss",
        action="store_true",
        help="for one run, draw only the loss of both stages and their final results: loss.png in the run's folder, "
        "or without the training loss for --out. For several runs, draw the loss instead of the metric",
    )
    parser.add_argument(
        "--curves",
        nargs="+",
        metavar="KIND",
        help="draw only curves, with one panel for each kind of loss that you name: test or validation (of the "
        "averaged model), workers (mean validation loss of the workers' own models), or training. Any "
        "other name draws that number of metrics.jsonl, such as one that an Observer has added. With --plot "
        "accuracy, workers draws the mean test result of the workers' own models, and worst_worker the worst",
    )
    parser.add_argument(
        "--x",
        choices=X_AXES,
        default="epoch",
        help="what the x axis of the losses counts: epochs, the bytes that all workers have sent, or simulated time. "
        "Another axis than epoch draws only the losses, into a file with its name",
    )
    paper = parser.add_argument_group("figures for a paper")
    paper.add_argument(
        "--plot",
        nargs="+",
        metavar="NAME",
        help="which figures of one run to draw, such as overview or training. An unknown name prints all names "
        "(default with --out: overview, or training if the run has no overview)",
    )
    paper.add_argument(
        "--methods",
        nargs="+",
        default=[],
        metavar="NAME",
        help="of experiments, show only these prunings, and in one panel whatever their selection. Name a method, a "
        "selection or an experiment, or several with slashes, as in if/top or random/NAME",
    )
    paper.add_argument(
        "--panels", nargs="+", type=int, metavar="N", help="draw only these panels of the figure, counted from 1"
    )
    paper.add_argument(
        "--title",
        nargs="+",
        metavar="TEXT",
        help='a title for the figure, or one for each panel; "" removes all titles, and $x^2$ is a formula',
    )
    paper.add_argument(
        "--names",
        nargs="+",
        metavar="TEXT",
        help="names of the runs or stages in the legend, in the order in which you gave them. For an experiment, "
        "name all curves, or some as OLD=NEW",
    )
    paper.add_argument(
        "--width",
        type=float,
        metavar="INCHES",
        help=f"width of the figure in inches; {ONE_COLUMN} fits one column of many journals. Up to a width of "
        f"{COLUMN}, a figure of several runs shows only the curves over epochs, unless you give --panels",
    )
    paper.add_argument(
        "--height", type=float, metavar="INCHES", help="height of the figure in inches (default: chosen from the width)"
    )
    args = parser.parse_args(argv)
    is_latest = not args.runs
    args.runs = args.runs or [str(find_latest_run(Path(Config.results_dir)))]
    experiments = _find_experiments(args)
    formats = [*FORMATS, "tex"] if experiments else FORMATS
    if args.out and (args.out.suffix.lower().removeprefix(".") not in formats or args.out.is_dir()):
        raise UsageError(f"--out {args.out}: give the name of a .pdf, .svg or .png file, such as figure.pdf")
    for name in ("width", "height"):
        if getattr(args, name) is not None and not SMALLEST <= getattr(args, name) <= LARGEST:
            raise UsageError(f"--{name} {getattr(args, name):g}: give inches from {SMALLEST:g} to {LARGEST:g}")
    paper_words = {"panels": args.panels, "title": args.title, "width": args.width, "height": args.height}
    given = [f"--{name}" for name, value in paper_words.items() if value is not None]
    if args.curves and (args.seeds or args.plot) and not (experiments and args.plot in (["accuracy"], ["loss"])):
        raise UsageError("--curves is for the loss of both stages or of several runs, without --seeds and --plot")
    if args.x != "epoch" and (args.seeds or args.plot not in (None, ["loss"])):
        raise UsageError("--x is for the loss of both stages or of several runs, without --seeds and --plot")
    if is_latest:
        say(f"drawing the latest run, {args.runs[0]}")
    if experiments:
        print(_redraw_experiment(args, experiments))
        return
    if args.plot == ["sweep"] and len(args.runs) == 1 and RunFolder(args.runs[0]).sweep_path.is_file() and args.out:
        figure = draw_sweep(RunFolder(args.runs[0]).read_sweep(), args.width or 2 * ONE_COLUMN, args.names)
        figure.set_figheight(args.height or figure.get_figheight())
        print(save(fit_figure(figure, panels=args.panels or (), titles=args.title), args.out))
        return
    args.loss |= len(args.runs) == 1 and not args.plot and has_only_losses(Path(args.runs[0]))
    is_of_stages = args.loss and len(args.runs) == 1 and not args.seeds and not args.plot
    is_of_stages = is_of_stages or bool(args.curves) or args.x != "epoch"
    is_sheet = len(args.runs) > 1 and not args.seeds
    if is_of_stages:
        args.width = args.width or (ONE_COLUMN if args.out or args.curves else None)  # else it is the report's loss.png
    elif is_sheet and args.width and args.width <= COLUMN and len(args.title or ()) <= 1:
        args.panels = args.panels or [several_runs.EPOCHS_PANEL]  # all of them would be higher than a page

    def write(figure: Figure, path: Path) -> Path:
        """Fit a figure into the paper, if there is one, and write it."""
        if given or args.width:
            fit_figure(figure, args.width, args.height, args.panels or (), args.title)
        return save(figure, path)

    paths: Iterable[Path]
    if is_of_stages:
        paths = [_draw_losses(args, write)]
    elif args.plot or (args.out and len(args.runs) == 1 and not args.seeds and not seeds_of(args.runs[0])):
        paths = _draw_chosen(args, given, write)
    elif given and len(args.runs) == 1 and not args.seeds and not args.out:
        raise UsageError(f"{given[0]} needs --out FILE: the plots of a run and its report stay as they are")
    elif args.names and (args.seeds or len(args.runs) == 1):
        raise UsageError("--names is for a sheet of several runs, or for the stages of one with --loss")
    elif len(args.runs) == 1 and not args.seeds and not args.out:
        paths = _update_run(Path(args.runs[0]))
    else:
        paths = draw(args.runs, args.seeds, args.out, args.loss, args.names, write)
    for path in paths:
        print(str(path).encode(errors="backslashreplace").decode(), flush=True)  # a path need not be UTF-8


def find_latest_run(results: Path) -> Path:
    """Return the run or the experiment in a folder that has trained last. Raise UsageError where there is none."""
    times = {}
    for folder in sorted(results.glob("*/")):
        stages = [stage for run in (folder, *seeds_of(folder)) for stage in stages_of(run)]
        records = [RunFolder(stage).metrics_path for stage in stages] + RunFolder(folder).list_experiments()
        if records:
            times[folder] = max(record.stat().st_mtime for record in records)
    if not times:
        raise UsageError(f"there is no run in {results}: train one with python main.py, or name the folder of a run")
    return max(times, key=times.__getitem__)


def has_only_losses(folder: Path) -> bool:
    """Return whether a folder is of an owner's pruned run. Its other figures are in its report."""
    return any(stage.has_metrics for stage in RunFolder(find_run(folder)).list_team_stages())


def draw(
    folders: Sequence[PathLike],
    seeds: bool,
    out: Path | None,
    loss: bool = False,
    names: Sequence[str] | None = None,
    write: Callable[[Figure, Path], Path] = save,
) -> list[Path]:
    """Draw what a user names on the command line and return the files. ``write`` saves the sheet of several runs."""
    if loss and (seeds or len(folders) == 1):
        raise UsageError("--loss is for several runs or both stages of one; all other plots show the loss anyway")
    if seeds:
        stages = stages_of_seeds(folders)
        return [write(several_runs.draw_runs_of_seeds(stages), out or several_runs.seeds_path(stages))]
    if len(folders) > 1:
        figure = several_runs.draw_runs(folders, loss, names)
        return [write(figure, out or several_runs.compare_path([first_stage(folder) for folder in folders], loss))]
    (folder,) = folders
    stages, of_seeds = stages_of(folder), seeds_of(folder)
    if not stages and not of_seeds:
        raise no_run(folder)
    stages += [stage for seed in of_seeds for stage in stages_of(seed)]
    pictures = [picture for stage in stages for picture in plot_run(stage)]
    pictures += [picture for run in (*of_seeds, folder) for picture in plot_folder(run)]
    if of_seeds:
        figure = several_runs.draw_runs_of_seeds(stages_of_seeds(folders))
        pictures.append(write(figure, out or Path(folder, "seeds.png")))
    return pictures


def _update_run(folder: Path) -> Iterator[Path]:
    """Yield the figures of a run as they are ready."""
    if not stages_of(folder) and not seeds_of(folder):
        raise no_run(folder)
    yield from update_figures(folder)
    if seeds_of(folder):
        stages, picture = stages_of_seeds([folder]), folder / "seeds.png"
        if not is_up_to_date(picture, [path for stage in stages for path in stage.glob("*.json*")]):
            save(several_runs.draw_runs_of_seeds(stages), picture)
        yield picture


def _find_experiments(args: argparse.Namespace) -> list[Path]:
    """Return the records that the command names; none if it names runs. A run stands for the experiments that have
    pruned it, if the flags or the other folders ask for experiments."""
    records = {}
    for path in map(Path, args.runs):
        is_record = path in RunFolder(path.parent).list_experiments()
        records[path] = [path] if is_record else RunFolder(path).list_experiments_by_turn()
    is_table = args.out and args.out.suffix.lower() == ".tex"
    if not (any(records.values()) or args.methods or is_table or args.plot in (["accuracy"], ["agreement"])):
        return []
    records = {path: own or RunFolder(path / "experiment").list_experiments_by_turn() for path, own in records.items()}
    others = [path for path, own in records.items() if not own]
    if others and (args.methods or len(others) < len(records)):
        raise UsageError(f"{others[0]} holds no experiment: name only folders that have an experiment.json")
    return list({record.resolve(): record for own in records.values() for record in own}.values())


def _redraw_experiment(args: argparse.Namespace, record_paths: Sequence[Path]) -> Path:
    """Draw one figure with the curves of these experiments, or write their table. Return the file."""
    if args.seeds or args.panels or args.title or len(args.curves or ()) > 1:
        raise UsageError(
            "an experiment takes only --plot, --methods, --names, --out, --x, its size and one kind of --curves"
        )
    if args.out and args.out.suffix.lower() == ".tex":
        if args.plot or args.curves or args.names or args.width or args.height or args.x != "epoch":
            raise UsageError(f"--out {args.out} writes the table, which takes only --methods")
        return write_joined_table(args.out, record_paths, args.methods)
    if not args.out and (args.methods or len(args.runs) > 1):
        raise UsageError("give --out FILE: the figures of an experiment and its report stay as they are")
    kind = args.curves[0] if args.curves else None
    if args.plot and (len(args.plot) > 1 or args.plot[0] not in PLOTS):
        raise unknown_name("plot", " ".join(args.plot), PLOTS)
    if args.plot == ["agreement"]:
        if args.methods or len(args.runs) > 1:
            raise UsageError("--plot agreement draws all methods of one experiment: name one, without --methods")
        record_paths = record_paths[-1:]
        if (table := find_agreement(record_paths[0])) is None:
            raise UsageError("the experiment has no scores to compare: run it with several methods, settings or seeds")
        figure = draw_agreement(table, args.width or SCREEN_WIDTH)
    elif args.plot == ["accuracy"]:
        figure = draw_accuracy(record_paths, args.width, args.names, args.methods, kind)
    elif not (args.curves or args.out or args.width):
        figure = draw_experiment(record_paths, width=SCREEN_WIDTH, names=args.names, has_both=True, x=args.x)
    else:
        figure = draw_experiment(record_paths, kind, args.width, args.names, x=args.x, methods=args.methods)
    if args.height:
        figure.set_figheight(args.height)
    name = _name_file([*(args.plot or ["loss"]), *(args.curves or ()), *_name_axis(args)])
    if len(record_paths) > 1:  # the figures of each experiment stay as they are
        return save(figure, args.out or record_paths[0].with_name(f"{name}_all.png"))
    return save(figure, args.out or locate_beside(record_paths[0], f"{name}.png"))


def _name_file(words: Sequence[str]) -> str:
    """Return the stem of a file. The name of a logged number may have any letter, as in train/norm."""
    return re.sub(r"[^\w-]", "_", "_".join(words))


def _name_axis(args: argparse.Namespace) -> list[str]:
    """Return the word for the x axis in the name of a file, unless it is the usual one."""
    return [] if args.x == "epoch" else [args.x]


def _draw_losses(args: argparse.Namespace, write: Callable[[Figure, Path], Path]) -> Path:
    """Draw the loss curves of one run or of several, and return the file."""
    kinds = list(dict.fromkeys(args.curves or []))
    if len(args.runs) == 1:
        folder = Path(args.runs[0])
        figure = draw_stage_losses(folder, args.names, kinds, has_both=not (kinds or args.out or args.width), x=args.x)
    else:
        figure = draw_losses(several_runs.find_compared_stages(args.runs, args.names), kinds, x=args.x)
    if args.out:
        return write(figure, args.out)
    if len(args.runs) == 1:
        stage = enter_team_pruning(folder)
        path = (stage.parent if RunFolder(stage).is_team_stage else find_run(folder)) / "loss.png"
    else:
        path = several_runs.compare_path([first_stage(run) for run in args.runs], loss=True)
    words = [*kinds, *_name_axis(args)]
    return write(figure, path.with_stem(_name_file([path.stem, *words])) if words else path)


def _draw_chosen(args: argparse.Namespace, given: Sequence[str], write: Callable[[Figure, Path], Path]) -> list[Path]:
    """Draw some figures of a run: into --out, or where its plots are."""
    if args.names and args.plot == ["sweep"] and not args.out:
        raise UsageError("--names needs --out FILE: the plots of a run and its report stay as they are")
    if len(args.runs) > 1 or args.seeds or args.loss or args.names:
        raise UsageError("--plot is for figures of one run; name one run, without --seeds, --loss and --names")
    if given and not args.out:
        raise UsageError(f"{given[0]} needs --out FILE: the plots of a run and its report stay as they are")
    (folder,) = map(Path, args.runs)
    stages, of_seeds = stages_of(folder), seeds_of(folder)
    if not stages and not of_seeds:
        raise no_run(folder)
    figures = list_figures(folder)
    if of_seeds:
        figures["seeds"] = lambda: several_runs.draw_runs_of_seeds(stages_of_seeds([folder]))
    drawn: dict[str, Figure] = {}
    if not args.plot and (figure := figures.get("overview", lambda: None)()):
        drawn["overview"] = figure
    default_names = [] if drawn else ["training"]
    for name in dict.fromkeys(args.plot or default_names):
        if name not in figures:
            hint = f" To plot one training, name a seed, such as {of_seeds[0]}." if of_seeds else ""
            raise UsageError(f"{unknown_name('plot', name, figures)}{hint}")
        if (figure := figures[name]()) is None:
            raise UsageError(f"{folder} has nothing to show in '{name}'")
        drawn[name] = figure
    paths, home = [], folder.parent if is_stage(folder) else folder
    for name, figure in drawn.items():
        is_of_stage = name in FIGURES and FIGURES[name].of == "stage" and name != "seeds"
        path = args.out or (stages[0] / "plots" if is_of_stage else home) / f"{name}.png"
        if args.out and len(drawn) > 1:
            path = path.with_stem(f"{path.stem}_{name}")
        paths.append(write(figure, path))
    return paths
