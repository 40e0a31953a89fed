"""Show the final test result of each training beside the loss curves, as the printed table has it.

A training may return the model of an earlier round, so no result is taken from the end of a curve.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np
from matplotlib.axes import Axes
from matplotlib.ticker import MaxNLocator

from decentralized.visualization.drawing.measures import Measure
from decentralized.visualization.drawing.method_looks import Look
from decentralized.visualization.drawing.style import wrap_name
from decentralized.visualization.plots.several_runs import Final, draw_finals, load_group_final, wilson_interval
from decentralized.visualization.reading.stage_groups import StageGroup
from decentralized.visualization.reading.stage_verdicts import Compared, find_role

LONGEST_NAME = 22  # letters of a line
MARGIN = 0.06  # of the shared scale, so that no mark is cut off


class Panel(NamedTuple):
    """Hold an empty panel, and the trainings that it is to show."""

    axes: Axes
    finals: Sequence[Final]
    names: Sequence[str]
    looks: Sequence[Look]
    metric: Measure


def read_finals(groups: Sequence[StageGroup], comparisons: Sequence[Compared], metric: Measure) -> list[Final]:
    """Read the result of each group. It is that of its summaries, unless it was compared on other test samples: on
    those of the whole team, or without those of dropped owners."""
    finals = [load_group_final(group, metric) for group in groups]
    for record in comparisons:
        samples = record.get("test_samples")
        roles = [find_role(record, group) for group in groups]
        lacks_tests = record.get("lacks_own_tests") and "stage2" in roles
        for place, role in enumerate(roles):
            if role and (samples or lacks_tests):
                values_S = np.array(record["figures"][role])
                interval = wilson_interval(round(samples * values_S[0]), samples) if samples else None
                finals[place] = replace(finals[place], values_S=values_S, interval=interval)
    return finals


def draw_panels(panels: Sequence[Panel], is_labelled: bool, mark_size: float) -> None:
    """Draw a mark and a bar for each training, on one scale for each metric. Narrow panels are not ``is_labelled`` with
    names and values: the legend explains their marks."""
    for axes, finals, names, looks, metric in panels:
        draw_finals(axes, finals, names, looks, metric, mark_size)
        axes.set_yticklabels([wrap_name(name, LONGEST_NAME) for name in names])
        axes.set_xlabel(metric.label("test").replace(", ", ",\n"))
        if metric.is_accuracy:
            axes.xaxis.set_major_formatter(lambda share, _: f"{100 * share:.4g}%")
        if not is_labelled:
            axes.tick_params(axis="y", labelleft=False)
            axes.xaxis.set_major_locator(MaxNLocator(2, steps=[1, 2, 3, 4, 5, 10]))
            for value in list(axes.texts):
                value.remove()
    for metric in {panel.metric for panel in panels}:
        alike = [panel.axes for panel in panels if panel.metric == metric]
        limits = [limit for axes in alike for limit in axes.get_xlim()]
        margin = MARGIN * (max(limits) - min(limits))
        for axes in alike:
            axes.set_xlim(min(limits) - margin, max(limits) + margin)


def describe_panels(finals: Sequence[Final]) -> list[str]:
    """Return what the marks and the bars are, for a caption."""
    if not finals:
        return []
    notes = ["beside the curves is the final test result of each training"]
    if any(final.best_rounds for final in finals):
        notes.append("a result is that of the best round, which may lie before the end of its curve")
    if any(final.best_rounds and len(final.values_S) == 1 for final in finals):
        notes.append("a ring marks such a round")
    if any(len(final.values_S) > 1 for final in finals):
        notes.append("a bar is the mean ± standard deviation of the seeds, and a small dot is one seed")
    if any(len(final.values_S) == 1 and final.interval for final in finals):
        notes.append("a bar is the 95 % interval of one training over the test samples")
    if any(final.ends for final in finals):
        notes.append("tests of differences are paired, so they can tell trainings apart whose bars overlap")
    return notes
