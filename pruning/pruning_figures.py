"""The figures that main_pruned.py draws at its end. matplotlib is loaded only when there is something to draw."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

from decentralized.pruning.stage2_run import comparison_name
from decentralized.training.scoring.stage1 import Stage1, sheet_of
from decentralized.utils.stored.folder_reader import RunFolder


def draw(stage1: Stage1, results: dict[str, Any], method: str | None, run_dir: Path | None) -> None:
    """Draw the figures of what a command recorded, unless they are up to date. ``run_dir``: its stage 2."""
    from decentralized.visualization.plots.figures import plot_folder, update_plots

    folder = RunFolder(stage1.folder)
    written = [folder.path / f"{name}.json" for name in results]
    if stage1.config.edges:
        written.append(folder.edges_path)
    if stage1.config.explain:
        written.append(folder.explain_path)
    update_plots(stage1.run_dir)
    if run_dir is not None:
        if RunFolder(run_dir).has_run:  # auto trains none where nothing goes
            update_plots(run_dir)
        written.append(folder.path / f"{comparison_name(run_dir)}.json")
    if run_dir is not None and method is not None and method != "noprune":
        written.append(_draw_extreme_samples(stage1, method))
        written.append(folder.locate_node_view(stage1.label(method)))
    plot_folder(folder.path, stage1.run_dir, written)


def _draw_extreme_samples(stage1: Stage1, method: str) -> Path:
    """Draw the samples with the highest and the lowest scores, and return the path of the scores."""
    from decentralized.visualization.drawing.redrawing import is_up_to_date
    from decentralized.visualization.plots.contact_sheet import plot_contact_sheet

    job = stage1.job
    scores_n, path = stage1.scores(method)
    picture = stage1.folder / f"extremes_{path.stem}.png"
    if not is_up_to_date(picture, [path]):
        samples = sheet_of(job, scores_n[job.train_ids].numpy())
        flipped = set(job.corruption.get("flipped", [])) or None
        doubt = RunFolder(stage1.folder).read_score_doubt(stage1.label(method))
        plot_contact_sheet(*samples, picture, flipped, path.stem, job.dataset.sources, doubt)
    return path


def print_figures(folder: Path, results: dict[str, Any], method: str | None = None) -> None:
    """Print where the figures of a sweep, of an audit and of the workers' scores are."""
    figures = {"test result by kept share": "sweep", "scores against retraining": "audit"}
    figures = {what: name for what, name in figures.items() if name in results}
    if method not in (None, "random"):
        figures["scores by worker"] = f"node_view_{method}"
    for what, name in figures.items():
        if (picture := folder / f"{name}.png").is_file():
            print(f"{what}: {picture}")


def describe_loss_curves(folder: Path, has_plots: bool) -> str:
    """Return a line that says where the loss curves of both stages are, or how to draw them."""
    picture = folder / "loss.png"
    if has_plots and not picture.is_file() and not RunFolder(folder).has_stage2:  # auto has removed nothing
        picture = RunFolder(folder).stage1.path / "plots" / "training.png"
    if has_plots and picture.is_file():
        return f"loss curves: {picture}"
    return f"loss curves: python -m visualization.plot_utils {shlex.quote(str(folder))} --loss"
