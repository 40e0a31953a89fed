"""The finished prunings in an owner's folder, as its report shows them."""

from __future__ import annotations

from pathlib import Path

from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.peers.pruning.team_verdict import ACCURACY, PRUNED, Verdict, conclude_verdict, name_models
from decentralized.storage.checked_json import Record, read_json
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.stage_folders import stages_of
from decentralized.visualization.drawing.picture import Picture
from decentralized.visualization.report.html_page import Cell, Headline, Table, Text, number

FIGURE = "loss.png"


def read_pruning_verdict(folder: RunFolder) -> tuple[Pruning, Verdict]:
    """Return the pruning in a folder, and what it has shown."""
    verdict = Record(folder.verdict_path, read_json(folder.verdict_path)).convert(Verdict)
    method, _, share = folder.path.name.removeprefix("pruning_").partition("_")
    return verdict.pruning or Pruning(method, share), verdict


def list_pruning_headlines(run: RunFolder) -> list[Headline]:
    """Return the team's accuracy after each pruning that has trained a model."""
    headlines = []
    for folder in run.list_team_prunings():
        pruning, verdict = read_pruning_verdict(folder)
        team = verdict.team
        if verdict.has_new_model:
            note = f"of the team; the model is in {folder.path.name}"
            step = "correcting" if pruning.method == "relabel" else "pruning"
            headlines.append(Headline(f"accuracy after {step}", ACCURACY.format(team.accuracies[PRUNED]), note))
    return headlines


def summarize_prunings(run: RunFolder) -> list[Text]:
    """Return the verdict of each pruning."""
    texts = []
    for folder in run.list_team_prunings():
        pruning, verdict = read_pruning_verdict(folder)
        heading, *details = "\n".join(conclude_verdict(verdict, pruning)).splitlines()
        texts.append(Text(f"{folder.path.name}: {heading}", details=[*map(str.strip, details), *verdict.notes]))
    return texts


def list_pruning_parts(run: RunFolder) -> list[Table | Picture]:
    """Return the table and the figure of each pruning."""
    parts: list[Table | Picture] = []
    for folder in run.list_team_prunings():
        parts.append(tabulate_models(*read_pruning_verdict(folder)))
        if stages_of(folder):
            parts.append(Picture(plot_losses(folder.path), "Your losses before and after the team's pruning"))
    return parts


def plot_losses(folder: Path) -> Path:
    """Draw the figure of a pruning as that of a simulation, unless it is up to date. Return its path."""
    from decentralized.visualization.drawing.redrawing import is_up_to_date  # these load matplotlib
    from decentralized.visualization.drawing.style import save
    from decentralized.visualization.plot_utils import draw_stage_losses

    path = folder / FIGURE
    if is_up_to_date(path, [RunFolder(folder).verdict_path]):
        return path
    return save(draw_stage_losses(folder, has_both=True), path)


def tabulate_models(pruning: Pruning, verdict: Verdict) -> Table:
    """Return a row for each model, with the team's results and the owner's part."""
    rows = []
    for model, name in enumerate(name_models(pruning, verdict)[: len(verdict.team.losses)]):
        row: list[str | Cell] = [name]
        for results in verdict.team, verdict.own:
            row.append(number(results.training_samples[model], ",d"))
            row += [number(100 * results.accuracies[model], ".1f", " %"), number(results.losses[model], ".3f")]
        rows.append(row)
    head = [f"{whose} {column}" for whose in ("team's", "your") for column in ("samples", "test accuracy", "test loss")]
    return Table(f"Pruning with {pruning.flags}", ["trained on", *head], rows)
