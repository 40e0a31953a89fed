"""The figure of ``plot_utils --loss``: the losses of both stages of a run, or of several runs, over epochs."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from matplotlib.figure import Figure

from decentralized.utils.errors import UsageError
from decentralized.visualization.plots.pruning_plots import draw_losses
from decentralized.visualization.reading.compared_stages import (
    add_random_controls,
    choose_stages,
    find_run as find_run,  # programs take it from here
    name_stages,
)


def draw_stage_losses(
    folder: Path, names: Sequence[str] | None = None, kinds: Sequence[str] = ()
) -> Figure:
    """Draw these ``kinds`` of loss of the stages that :func:`choose_stages` finds, under these ``names``."""
    groups = choose_stages(folder)
    if names is None or len(names) != len(groups):  # names for these alone leave the controls out
        groups = add_random_controls(groups)
    own_names = name_stages(groups)
    names = own_names if names is None else names
    if len(names) != len(groups) or len(set(names)) < len(names):
        raise UsageError(f"--names takes a different name for each of the {len(groups)} curves: {'; '.join(own_names)}")
    return draw_losses(dict(zip(names, groups, strict=True)), kinds, is_one_run=True)
