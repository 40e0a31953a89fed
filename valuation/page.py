"""The report of ``python -m valuation``: what the data of institutions are worth."""

from __future__ import annotations

from pathlib import Path

import numpy as np

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_record
from decentralized.storage.run_result import spell_metric
from decentralized.visualization.plots.figures import find_pictures
from decentralized.visualization.report.html_page import Cell, Report, Section, Table, Text, number
from decentralized.visualization.report.page_frame import list_added_sections, list_last_sections, make_page

FREE = ("equal", "size")  # values that need no model: what others must beat
METHOD_HEAD = ("method", "relative L1 error", "cosine", "took")


def report_of_valuation(folder: Path) -> Report:
    """The report of ``python -m valuation`` (one seed). Raises UsageError where a record is damaged."""
    path = folder / "valuation.json"
    record = read_record(path, "institutions", "sizes", "metric", "utility", "empty", "truth", "methods", "rounds")
    names, methods, truth, metric = (record[key] for key in ("institutions", "methods", "truth", "metric"))
    words = spell_metric(metric)
    said = [
        Text(
            f"The data of {len(names)} owners together are worth {record['utility'] - record['empty']:.4g} of {words}: "
            f"{record['utility']:.4g} with all, {record['empty']:.4g} with none."
        )
    ]
    if truth is None:
        said.append(Text("Values were not compared with Shapley values by retraining: add --truth.", "unknown"))
    elif methods:
        off = {name: found["relative_l1"] for name, found in methods.items() if found.get("relative_l1") is not None}
        free = min((off[name] for name in FREE if name in off), default=None)
        best = min((name for name in off if name not in FREE), key=lambda name: off[name], default=None)
        if best is not None:
            text = (
                f"The method closest to the Shapley values from retraining is {best.replace('_', ' ')}, with a "
                "relative L1 error "
            )
            text += f"of {off[best]:.1%}"
            beats = free is None or off[best] < free
            text += f"; equal shares, or shares by size, have {free:.1%}" if free is not None else ""
            said.append(
                Text(f"{text}. This is one seed; --seeds 3 gives confidence intervals.", "good" if beats else "bad")
            )
        most, least = (names[int(find(truth))] for find in (np.argmax, np.argmin))
        said.append(Text(f"According to retraining, the data of {most} are worth most, and the data of {least} least."))
    head = ["owner", "samples", *(["by retraining"] if truth is not None else []), *methods]
    rows = [
        [
            Cell(name, k), Cell(f"{record['sizes'][k]:,}", record["sizes"][k]),
            *([number(truth[k], "+.4f")] if truth is not None else []),
            *(number(found["values"][k], "+.4f") for found in methods.values()),
        ]
        for k, name in enumerate(names)
    ]  # fmt: skip
    judged = [
        [name, number(found.get("relative_l1"), ".1%"), number(found.get("cosine"), ".3f"),
         number(found.get("seconds"), ".3g", " s")]
        for name, found in methods.items()
    ]  # fmt: skip
    drawn = find_pictures(folder / "plots", folder)
    sections = [
        Section("Values", [*drawn.get("Values", []), Table(f"Values, in {words}", head, rows)]),
        Section("Methods", [Table("Error against Shapley values by retraining", METHOD_HEAD, judged),
                            *drawn.get("Methods", [])]),
        Section("Samples", drawn.get("Samples", [])),
        *list_added_sections(folder, drawn),
        *list_last_sections(folder, "valuation"),
    ]  # fmt: skip
    return make_page(folder, "valuation", said, sections, {"valuation": record})


def report_of_valuations(folder: Path) -> Report:
    """The report of ``python -m valuation`` over several seeds. Raises UsageError where a record is damaged."""
    record = read_record(RunFolder(folder).summary_path, "seeds", "methods")
    methods, seeds = record["methods"], record["seeds"]
    rows = []
    for name, figures in methods.items():
        cells = [_mean(figures.get(key), spec) for key, spec in (("relative_l1", ".1%"), ("cosine", ".3f"))]
        rows.append([name, *cells, _mean(figures.get("kendall_tau"), ".2f")])
    said = [Text(f"Values of owners' data by {len(methods) or 'several'} methods, over {len(seeds)} seeds.")]
    off = {name: one["relative_l1"] for name, one in methods.items() if one.get("relative_l1")}
    if off:
        best = min(off, key=lambda name: off[name][0])
        error = f"{_mean(off[best], '.1%').shown} in relative L1 error"
        said.append(Text(f"Nearest to the Shapley values by retraining: {best}, off by {error}."))
    else:
        said.append(Text("Values were not compared with Shapley values by retraining: add --truth.", "unknown"))
    each = [[Cell(f"seed {seed}", seed, href=RunFolder("").locate_seed(seed).report_path.as_posix())]
            for seed in seeds]  # fmt: skip
    caption = "Error against Shapley values by retraining, with 95 % intervals over seeds"
    drawn = find_pictures(folder / "plots")
    sections = [
        Section("Methods", [Table(caption, (*METHOD_HEAD[:3], "Kendall's tau"), rows),
                            *drawn.get("Values", []), *drawn.get("Methods", [])]),
        Section("Seeds", [Table("Reports by seed", ["seed"], each)]),
        *list_last_sections(folder, "valuation", RunFolder(folder).locate_seed(seeds[0]).path),
    ]  # fmt: skip
    return make_page(folder, "valuation", said, sections, {"summary": record})


def _mean(found: list[float] | None, spec: str) -> Cell:
    """A mean with the ends of its interval."""
    if not found:
        return Cell("–")
    mean, low, high = found
    ends = f" [{low:{spec}}, {high:{spec}}]" if low is not None else ""
    return Cell(f"{mean:{spec}}{ends}".replace("-", "−"), mean)
