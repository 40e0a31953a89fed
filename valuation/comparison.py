"""How near values of institutions come to the truth, and the tables that say so.

Cosine similarity, which is usual, is a weak judge: equal shares reach 0.987 where the truth is (8, 10, 12). So beside
it stand the relative L1 error, sum |v - phi| / sum |phi|, the largest error, and Kendall's tau.

Legend: N institutions.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
from scipy import stats

from decentralized.storage.sentences import align_columns
from decentralized.utils.statistics import mean_interval

FIGURES = ("cosine", "relative_l1", "max_error", "kendall_tau")


def judged(values_N: np.ndarray, truth_N: np.ndarray) -> dict[str, float | None]:
    """The four figures; None where one is not defined."""
    norms = float(np.linalg.norm(values_N) * np.linalg.norm(truth_N))
    tau = stats.kendalltau(values_N, truth_N).statistic if np.ptp(values_N) and np.ptp(truth_N) else np.nan
    return {
        "cosine": float(values_N @ truth_N) / norms if norms else None,
        "relative_l1": float(np.abs(values_N - truth_N).sum() / np.abs(truth_N).sum()) if truth_N.any() else None,
        "max_error": float(np.abs(values_N - truth_N).max()),
        "kendall_tau": float(tau) if np.isfinite(tau) else None,
    }


def table(record: dict[str, Any]) -> str:
    """What is printed of one seed: a line a method."""
    rows = [["", *_name_owners(record), "cosine", "rel. L1", "largest error", "Kendall tau", "seconds"]]
    if record["truth"] is not None:
        blanks = [""] * len(FIGURES)
        rows.append(["Shapley value", *_format_values(record["truth"]), *blanks, _cell(record["truth_seconds"], 1)])
    if record.get("truth_error") is not None:
        rows.append(["standard error", *_format_values(record["truth_error"])])
    for name, found in record["methods"].items():
        figures = [_cell(found.get(figure), digits) for figure, digits in zip(FIGURES, (4, 3, 4, 2), strict=True)]
        rows.append([name, *_format_values(found["values"]), *figures, _cell(found["seconds"], 1)])
    return align_columns(rows)


def _format_values(values: Sequence[float]) -> list[str]:
    return [f"{value:.4f}" for value in values]


def describe_most_valuable(record: dict[str, Any]) -> str:
    """Return whose data are worth most and least: by the Shapley values, or else by the first method."""
    if record["truth"] is not None:
        basis = "Shapley value" if record.get("truth_error") is None else "estimated Shapley value"
        values_N = np.round(record["truth"], 4)
    elif record["methods"]:
        method = next(iter(record["methods"]))
        basis = f"the estimate of {method}"
        values_N = np.round(record["methods"][method]["values"], 4)
    else:
        return "no method could value these data"
    if np.ptp(values_N) == 0:
        return f"by {basis}, the data of all owners are worth the same"
    names_N = np.array(_name_owners(record))
    most = " and ".join(names_N[values_N == values_N.max()])
    least = " and ".join(names_N[values_N == values_N.min()])
    return f"by {basis}, the data of {most} are worth most, and those of {least} least"


def _name_owners(record: dict[str, Any]) -> list[str]:
    return [f"owner {name}" if name.isdigit() else name for name in record["institutions"]]


def over_seeds(records: Sequence[dict[str, Any]]) -> dict[str, dict[str, list[float | None]]]:
    """Mean and 95 % interval of each figure of each method over seeds."""
    found: dict[str, dict[str, list[float | None]]] = {}
    for name in records[0]["methods"]:
        for figure in FIGURES:
            values = [record["methods"][name].get(figure) for record in records]
            if any(value is None for value in values):
                continue
            found.setdefault(name, {})[figure] = list(mean_interval(values))
    return found


def table_over_seeds(summary: dict[str, dict[str, list[float | None]]], seeds: int) -> str:
    """A line a method: mean and interval."""
    rows = [[f"over {seeds} seeds", "cosine", "relative L1 error", "Kendall tau"]]
    for name, figures in summary.items():
        cells = [_interval(figures.get(figure), digits) for figure, digits in
                 (("cosine", 4), ("relative_l1", 3), ("kendall_tau", 2))]  # fmt: skip
        rows.append([name, *cells])
    return align_columns(rows)


def _cell(value: float | None, digits: int) -> str:
    return "-" if value is None else f"{value:.{digits}f}"


def _interval(values: Sequence[float | None] | None, digits: int) -> str:
    if values is None:
        return "-"
    mean, low, high = values
    return f"{mean:.{digits}f} [{low:.{digits}f}, {high:.{digits}f}]"
