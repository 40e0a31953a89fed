"""Write the table of an experiment for a paper: a column for each factor that varies, and one for each training.

A factor that all rows share is stated once, in the heading. If the columns are too wide for the page, they go on in a
further table below.
"""

from __future__ import annotations

import math
import re
import textwrap
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from decentralized.storage import pruning_sentences, sentences
from decentralized.storage.run_result import Metric
from decentralized.utils.registry import RANDOM_SCORES
from decentralized.visualization.experiment_results import Entry, Setting
from decentralized.visualization.experiment_table import describe_table, has_prunings, list_columns, name_heading
from decentralized.visualization.paper_table import UNKNOWN, escape_latex, write_latex_file
from decentralized.visualization.reading.run_names import (
    name_data_and_network,
    number_alike,
    phrase_flags,
    spell_flag,
    spell_value,
)

TEXT_WIDTH = 5.5 * 72.27  # points
FONT_SIZES = (9, 8)  # points; the second where the first is too wide
GAP = 7  # points between two columns
LONGEST_HEADING, LONGEST_VALUE = 12, 20  # letters of a line
# Widths in Computer Modern, as shares of the font's size. They are rounded up, and Times is narrower.
LETTER_WIDTHS = {
    **dict.fromkeys(" ,.:;'ijlf-", 0.35), **dict.fromkeys("()Irst", 0.42), **dict.fromkeys("0123456789acegoz", 0.535),
    **dict.fromkeys("bdhknpquvxy_", 0.6), **dict.fromkeys("ABCDEFGHJKLNOPQRSTUVXYZw", 0.83), "±": 0.65,
}  # fmt: skip
OTHER_WIDTH = 1.0
BOLD_WIDTH, MARK_WIDTH = 1.16, 0.8  # of the plain text, and of the font's size
HEADINGS = {"alpha": "alpha", "num_workers": "workers"}  # shorter than the words of legends

Row = tuple[Setting, str]  # with its selection


@dataclass(frozen=True)
class Cell:
    """Hold the lines of a cell as LaTeX, and its width in sizes of the font."""

    lines: list[str]
    width: float


Column = list[Cell]  # the heading comes first


def write_latex(path: Path, settings: Sequence[Setting], notes: Sequence[str]) -> None:
    """Write the table. The best pruning of each row is bold. The caption and the notes are comments."""
    rows = [(setting, selection) for setting in settings for selection in setting.list_selections()]
    factors, constants = split_factors(rows)
    factor_columns = [make_column(heading, values) for heading, values in factors]
    headings, statistic = name_headings(settings)
    metrics = {setting.metric for setting in settings}
    title = ", ".join([f"test {name_metric(metrics.pop()) if len(metrics) == 1 else 'result'}", *constants, *statistic])
    if has_prunings(settings):
        results = [make_results(heading, label, rows) for label, heading in headings.items()]
    else:  # the one column of a grid needs no title above it
        results = [[make_text(title, 2 * LONGEST_VALUE), *make_results("", next(iter(headings)), rows)[1:]]]
        title = ""
    size = next((size for size in FONT_SIZES if fits([*factor_columns, *results], size)), FONT_SIZES[-1])
    parts = split_results(factor_columns, results, size)
    tables = [format_tabular(factor_columns, part, title, size) for part in parts]
    tables += tabulate_unequal_trainings(settings, size)
    look = rf"\begingroup\fontsize{{{size}}}{{{size + 2}}}\selectfont\setlength{{\tabcolsep}}{{{GAP / 2:g}pt}}%"
    body = "\n".join([look, "\n\\par\\medskip\\noindent\n".join(tables) + r"\endgroup"])
    subject = name_data_and_network([entry.stages[0] for setting in settings for entry in setting.entries.values()])
    comments = [subject, describe_table(settings), "bold: the best pruned mean" if title else "", *notes]
    write_latex_file(path, body, [comment for comment in comments if comment])


def tabulate_unequal_trainings(settings: Sequence[Setting], size: float) -> list[str]:
    """Return further tables with what the settings differ in besides the factors, such as the defaults of networks."""
    if not settings[0].training:
        return []
    by_flags = {phrase_flags(setting.flags): setting.training for setting in settings}
    names = [make_column("setting", list(by_flags))]
    columns = [
        make_column(spell_flag(name), [spell_value(name, training[name]) for training in by_flags.values()])
        for name in settings[0].training
    ]
    return [format_tabular(names, part, "", size) for part in split_results(names, columns, size)]


def split_factors(rows: Sequence[Row]) -> tuple[list[tuple[str, list[str]]], list[str]]:
    """Return the heading and the values of each factor that varies, and a phrase for each of the others."""
    factors = []  # the heading, the values, and the phrase for the first value
    for flag in dict.fromkeys(flag for setting, _ in rows for flag in setting.flags):
        typed = [setting.flags.get(flag, UNKNOWN) for setting, _ in rows]
        values = number_alike([spell_value(flag, value) for value in typed], typed)
        factors.append((HEADINGS.get(flag, spell_flag(flag)), values, phrase_flags({flag: typed[0]})))
    first, first_selection = rows[0]
    shares = [pruning_sentences.format_share(setting.share) for setting, _ in rows]
    factors.append(("kept", shares, pruning_sentences.describe_kept(first.share) if first.share != 1 else ""))
    selections = [selection or UNKNOWN for _, selection in rows]
    factors.append(("selection", selections, first_selection and f"selection: {first_selection}"))
    factors.append(("metric", [name_metric(setting.metric) for setting, _ in rows], ""))
    varied = [(heading, values) for heading, values, _ in factors if len(set(values)) > 1]
    return varied, [phrase for _, values, phrase in factors if phrase and len(set(values)) == 1]


def name_headings(settings: Sequence[Setting]) -> tuple[dict[str, str], list[str]]:
    """Return the heading of each training by its label, and a phrase for what those of all methods would repeat."""
    headings = {label: name_heading(settings, label) for label in list_columns(settings)}
    entries = [entry for setting in settings for entry in setting.entries.values()]
    methods = [entry for entry in entries if entry.selection and entry.method != RANDOM_SCORES]
    if methods and all(all(entry.is_by_magnitude_S) and not entry.is_by_label_check for entry in methods):
        return {label: label for label in headings}, ["by the magnitude of the scores"]
    return headings, []


def name_metric(metric: Metric) -> str:
    """Return the name of a metric with the unit of its cells."""
    unit = "%" if metric.is_share else metric.unit
    return f"{metric.words} ({unit})" if unit else metric.words


# ---- cells ---------------------------------------------------------------------------------------


def measure_text(text: str) -> float:
    """Return about how wide LaTeX sets a text, in sizes of the font."""
    return sum(LETTER_WIDTHS.get(letter, OTHER_WIDTH) for letter in text)


def make_text(text: str, letters: int) -> Cell:
    """Return a cell with a text in lines of at most so many letters. A name breaks after an underscore or a dot."""
    lines = [""]
    for word in re.split(r"(?= )|(?<=[_.])(?=[A-Za-z])", text.replace(" %", "%")):
        if len(lines[-1] + word) <= letters:
            lines[-1] += word
        else:
            lines += textwrap.wrap(word.strip(), letters)
    lines = [line for line in lines if line] or [UNKNOWN]
    return Cell(list(map(escape_latex, lines)), max(map(measure_text, lines)))


def make_column(heading: str, values: Sequence[str]) -> Column:
    """Return a column of texts."""
    return [make_text(heading, LONGEST_HEADING), *(make_text(value, LONGEST_VALUE) for value in values)]


def make_results(heading: str, label: str, rows: Sequence[Row]) -> Column:
    """Return the column of one kind of training."""
    column = [make_text(heading, LONGEST_HEADING)]
    for setting, selection in rows:
        entries = setting.select_entries(selection)
        if label not in entries:
            column.append(make_text(UNKNOWN, 1))
            continue
        has_star = heading.endswith("*)") and any(entries[label].is_by_magnitude_S)
        column.append(make_result(setting, entries[label], label in find_best(setting, entries), has_star))
    return column


def make_result(setting: Setting, entry: Entry, is_best: bool, has_star: bool) -> Cell:
    """Return the mean and the deviation without their unit, and the marks."""
    if not math.isfinite(entry.mean):
        return make_text("not finite", LONGEST_VALUE)
    mean = setting.metric.format(entry.mean, with_unit=False).removesuffix(" %")
    deviation = sentences.format_value(setting.metric, entry.mean, entry.deviation).rpartition(" ± ")[2]
    latex = rf"\mathbf{{{write_number(mean)}}}" if is_best else write_number(mean)
    width = measure_text(mean) * (BOLD_WIDTH if is_best else 1)
    if entry.deviation is not None:
        latex += rf" \pm {write_number(deviation)}"
        width += measure_text(f" ± {deviation}")
    if marks := setting.choose_mark(entry) + ("*" if has_star else ""):
        latex += f"^{{{marks}}}"
    return Cell([f"${latex}$"], width + MARK_WIDTH * len(marks))


def write_number(number: str) -> str:
    """Return a number for a formula, where the e of 1e+04 would be a variable."""
    digits, _, power = number.partition("e")
    return rf"{digits}\mathrm{{e}}{{{int(power)}}}" if power else digits


def find_best(setting: Setting, entries: Mapping[str, Entry]) -> list[str]:
    """Return the prunings with the best mean, as far as the table shows it."""
    means = {name: entry.mean for name, entry in entries.items() if entry.is_pruned and math.isfinite(entry.mean)}
    if setting.is_guessing or setting.has_picked_checks or not means:
        return []
    best = max(means.values()) if setting.metric.higher_is_better else min(means.values())
    return [name for name, mean in means.items() if setting.metric.format(mean) == setting.metric.format(best)]


# ---- the layout ----------------------------------------------------------------------------------


def measure_columns(columns: Sequence[Column], size: float) -> float:
    """Return the points that these columns take in a font of this size."""
    return sum(size * max(cell.width for cell in column) + GAP for column in columns) - GAP


def fits(columns: Sequence[Column], size: float) -> bool:
    """Return whether these columns fit the page."""
    return measure_columns(columns, size) <= TEXT_WIDTH


def split_results(factors: Sequence[Column], results: Sequence[Column], size: float) -> list[Sequence[Column]]:
    """Return the results in as few parts of about equal length as fit beside the factors."""
    for count in range(1, len(results) + 1):
        length = math.ceil(len(results) / count)
        parts = [results[start : start + length] for start in range(0, len(results), length)]
        if all(fits([*factors, *part], size) for part in parts):
            break
    return parts


def format_tabular(factors: Sequence[Column], results: Sequence[Column], title: str, size: float) -> str:
    """Return one tabular, with the title above its results."""
    head, *rows = zip(*factors, *results, strict=True)
    lines = [rf"\begin{{tabular}}{{@{{}}{'l' * len(head)}@{{}}}}", r"\toprule"]
    if title:
        letters = int(measure_columns(results, size) / size * len(title) / measure_text(title))
        for line in make_text(title, letters).lines:
            lines.append("& " * len(factors) + rf"\multicolumn{{{len(results)}}}{{c}}{{{line}}} \\")
        lines.append(rf"\cmidrule{{{len(factors) + 1}-{len(head)}}}")
    lines += [*format_row(head, is_head=True), r"\midrule"]
    lines += [line for row in rows for line in format_row(row)]
    return "\n".join([*lines, r"\bottomrule", r"\end{tabular}"])


def format_row(cells: Sequence[Cell], is_head: bool = False) -> list[str]:
    """Return the lines of a row. Short headings stand at its bottom, and other cells at its top."""
    height = max(len(cell.lines) for cell in cells)
    columns = []
    for cell in cells:
        empty = [""] * (height - len(cell.lines))
        columns.append([*empty, *cell.lines] if is_head else [*cell.lines, *empty])
    return [" & ".join(texts) + r" \\" for texts in zip(*columns, strict=True)]
