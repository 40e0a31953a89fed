"""Draw an owner's losses in all trainings. The team's model exists only at their end, so it has no curve."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.peers.pruning.team_verdict import Verdict, name_models
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.visualization.drawing import style
from decentralized.visualization.drawing.method_looks import style_stages
from decentralized.visualization.drawing.stage_axis import explain_stage2
from decentralized.visualization.plot_utils import Curve, draw_loss_curves
from decentralized.visualization.plots.several_runs import common_measures

TITLES = {
    "training": "Your model on the samples it trains on",
    "workers": "Your model on your validation samples,\nwhich may have guided stage 2",
}


def plot_own_losses(stages: Sequence[Path], pruning: Pruning, verdict: Verdict, path: Path) -> Path:
    """Write the figure of stage 1, stage 2 and the controls, and return its path."""
    methods = [None, pruning.method, *verdict.controls]
    looks = style_stages(methods, runs=[0] * len(stages))
    names = name_models(pruning, verdict.controls)
    evaluations = [RunFolder(stage).read_evaluations() for stage in stages]
    if pruning.is_continued:
        first_epoch = evaluations[0][-1]["epoch"]
        evaluations[1:] = [[line | {"epoch": first_epoch + line["epoch"]} for line in run] for run in evaluations[1:]]
    curves = []
    for run, name, loss, look, method in zip(evaluations, names, verdict.team.losses, looks, methods, strict=True):
        curves.append(Curve(f"{name}: {loss:.3f}", [run], look, method))
    figure = draw_loss_curves(curves, common_measures(stages[:1]).loss, list(TITLES))
    with style.style():
        for axes, title in zip(figure.axes, TITLES.values(), strict=True):
            axes.set_title(title)
        step = "correction" if pruning.method == "relabel" else "pruning"
        figure.suptitle(f"Loss before and after the team's {step}")
        heading = "final loss of the team's model on all owners' test samples"
        figure.legends[0].set_title("\n".join([heading, *explain_stage2(figure.axes)]))
    figure.set_figheight(4.4)
    return style.save(figure, path)
