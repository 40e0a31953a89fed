"""Pictures of influence: the audit, and how good models are by share kept; all from records.

Positive scores helped.
Legend: n samples, M groups of the audit, R ratios.
"""

from __future__ import annotations

import numpy as np
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.ticker import MaxNLocator

from decentralized.storage.pruning_sentences import describe_stage2_training, name_unpruned, spell_method
from decentralized.storage.schema import Audit, Sweep
from decentralized.visualization.drawing.fonts import plain
from decentralized.visualization.drawing.measures import LOSS, Measure
from decentralized.visualization.drawing.method_looks import style_method, style_methods
from decentralized.visualization.drawing.panel_grid import Names
from decentralized.visualization.drawing.style import BLACK, GREY, power_ticks, styled
from decentralized.visualization.plots.share_curves import Level, ShareCurve, SharePanel, draw_share_panels

# ---- audit --------------------------------------------------------------------------------------


@styled
def draw_audit(audit: Audit, loss: Measure = LOSS) -> Figure:
    """Draw a panel for each method: predicted (own scale) against actual change of F for each masked group.

    Grey lines: zero; dashed: predicted = actual. Either is left out where it is out of view, or nearly. Retrainings
    that diverged have no place on it and are counted above it.
    """
    methods, actual_M = audit["methods"], np.array(audit["actual"], dtype=float)
    columns = min(3, max(1, len(methods)))
    rows = -(-max(1, len(methods)) // columns)
    figure = Figure(figsize=(max(5.6, 3.3 * columns), 0.7 + 3.1 * rows))
    panels = figure.subplots(rows, columns, sharey=True, squeeze=False).ravel()
    has_diagonal = False
    unit = "probability" if audit.get("objective") == "error" else loss.unit
    for axes, (name, method) in zip(panels, methods.items(), strict=False):
        predicted_M = np.array(method["predicted"], dtype=float)
        look = style_method(name)
        axes.axhline(0, color=GREY, linewidth=1)
        axes.axvline(0, color=GREY, linewidth=1)
        axes.scatter(predicted_M, actual_M, s=26, color=look["color"], marker=look["marker"], alpha=0.75, linewidths=0)
        for set_limits, values_M in (axes.set_xlim, predicted_M), (axes.set_ylim, actual_M):
            set_limits(*_padded(values_M))
        low, high = max(axes.get_xlim()[0], axes.get_ylim()[0]), min(axes.get_xlim()[1], axes.get_ylim()[1])
        if high - low > 0.3 * max(np.ptp(axes.get_xlim()), np.ptp(axes.get_ylim())) and name != "random":
            axes.plot([low, high], [low, high], color=BLACK, linewidth=1.2, linestyle=(0, (5, 3)), zorder=1)
            has_diagonal = True
        lds, low, high = np.array([method.get("lds"), *(method.get("interval") or (None, None))], dtype=float)
        text = f"LDS {lds:.2f}" if np.isfinite(lds) else "LDS undefined"
        text += f" [{low:.2f}, {high:.2f}]" if np.isfinite(low) and np.isfinite(high) else ""
        axes.set_title(f"{plain(spell_method(name, method.get('is_centred')))}: {text.replace('-', '−')}")
        axes.xaxis.set_major_locator(MaxNLocator(5, steps=[1, 2, 2.5, 5, 10]))
        if name == "random":  # its scores are numbers without a meaning
            axes.set(xticks=[], xlabel="random scores")
        else:
            power_ticks(axes.xaxis, "predicted change", unit)
    for axes in panels[len(methods) :]:
        axes.axis("off")
    for axes in panels[::columns]:
        power_ticks(axes.yaxis, "actual change", unit)
    gone = int((~np.isfinite(actual_M)).sum())
    if has_diagonal:
        diagonal = Line2D([], [], color=BLACK, linewidth=1.2, linestyle=(0, (5, 3)), label="predicted = actual")
        figure.legend(handles=[diagonal], loc="outside lower center")
    whose = {"nodes": "mean over the workers", "consensus": "averaged model"}.get(audit["target"], "")
    figure.suptitle(
        f"{len(actual_M)} retrainings, each without {100 * audit['fraction']:.3g}% of the samples\n"
        f"Change of the validation {plain(audit.get('objective', 'loss'), 40)} ({whose or plain(audit['target'], 40)})"
        + f"; {gone} diverged" * (gone > 0),
        x=0.01, ha="left", fontsize=11,
    )  # fmt: skip
    return figure


def _padded(values: np.ndarray) -> tuple[float, float]:
    values = values[np.isfinite(values)]
    if not len(values):
        return -1.0, 1.0
    pad = 0.07 * np.ptp(values) or max(abs(values[0]), 1e-6)
    return values.min() - pad, values.max() + pad


# ---- sweep --------------------------------------------------------------------------------------


def draw_sweep(sweep: Sweep, width: float = 6.8, names: Names = None) -> Figure:
    """Draw the test result of stage 2 over the share of samples kept, with a line for each method."""
    curves = []
    looks = style_methods(list(sweep["methods"]))
    for (name, method), look in zip(sweep["methods"].items(), looks, strict=True):
        label = spell_method(name, sweep.get("is_centred"))
        curves.append(ShareCurve(label, sweep["ratios"], method["mean_R"], method["deviation_R"], look))
    unpruned = dict(zip(name_unpruned(sweep).values(), (sweep["stage1"], sweep.get("equal_steps")), strict=True))
    levels = [Level(name, result["mean"], result["deviation"]) for name, result in unpruned.items() if result]
    notes = [describe_stage2_training(sweep)]
    if selection := sweep.get("selection"):
        notes.append(f"selection: {selection.replace(' or ', ' at the small shares, otherwise ')}")
    panel = SharePanel("", Measure.wrap(sweep["metric"]), levels, curves)
    return draw_share_panels([panel], width, sweep["seeds"] or 1, notes, names)
