"""One page for every run: report.html beside its stages, which opens from disk, in any browser, without a network. A
file here writes one section of it, or one kind of page."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.stage_folders import no_run, seeds_of, stages_of
from decentralized.utils.files import PathLike
from decentralized.utils.registry import PAGES, load

if TYPE_CHECKING:
    from decentralized.visualization.report.html_page import Report


def draw_run(run_dirs: Sequence[PathLike], folder: PathLike) -> Path:
    """The plots of each run (a seed each), one of all seeds, and the report, whose path is returned."""
    from decentralized.visualization.drawing.failed_figure import warn_of_failure
    from decentralized.visualization.plots.figures import update_plots
    from decentralized.visualization.plots.several_runs import plot_seeds

    for run_dir in run_dirs:
        update_plots(run_dir)
    if len(run_dirs) > 1:
        with warn_of_failure(picture := Path(folder, "seeds.png")):
            plot_seeds(run_dirs, picture)
        return write_report(folder)
    return write_report(folder, *run_dirs)


def write_report(folder: PathLike, stage1: PathLike | None = None) -> Path:
    """Write report.html into the folder of a run (results/NAME) and of each of its seeds, and return its path.

    Pass ``stage1`` if the scored stage is in another folder. Raises UsageError if there is no run, a record is damaged,
    or the file cannot be written.
    """
    from decentralized.visualization.reading.compared_stages import enter_team_pruning
    from decentralized.visualization.report.html_page import write

    folder = Path(folder)
    if RunFolder(team_stage := enter_team_pruning(folder)).is_team_stage:
        folder = RunFolder(team_stage).parent.path
    if RunFolder(folder).has_metrics:
        folder, stage1 = folder.parent, folder if RunFolder(folder).is_stage1 else stage1
    return write(_report_of(folder, Path(stage1) if stage1 else None), RunFolder(folder).report_path)


def _report_of(folder: Path, stage1: Path | None) -> Report:
    """The report of the kind of folder that this is."""
    from decentralized.visualization.report.run_page import report_of
    from decentralized.visualization.report.seeds_page import report_of_seeds

    for marker in PAGES:
        if any(folder.glob(marker)):
            return load(PAGES, marker, "page")(folder)
    seeds, stages = seeds_of(folder), stages_of(folder)
    if stage1 or (stages and not seeds):
        return report_of(folder, stage1 or stages[0])
    if not seeds:
        raise no_run(folder)
    for seed in seeds:
        write_report(seed)
    return report_of_seeds(folder, seeds)
