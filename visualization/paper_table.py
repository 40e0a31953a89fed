"""A table of runs for a paper: LaTeX with booktabs, or Markdown.

Names, paths and settings are users' text and may hold any letter; none of them is markup here.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from decentralized.utils.errors import UsageError
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import write_atomically
from decentralized.utils.stored.run_result import spell_metric
from decentralized.visualization.grid_summary import spell_flag
from decentralized.visualization.runs import Row, differing, find_best, spell_setting

DIGITS = 4  # significant ones of the largest result; accuracies have two decimals of a percentage
UNKNOWN = "–"

# A file that a paper reads with \input begins after \documentclass, which LaTeX has redefined by then.
LATEX_START = r"""% \input{%NAME%} in a paper that loads booktabs, or compile this file alone.
\expandafter\ifx\csname @twoclasseserror\endcsname\documentclass
  \def\finishtable{}%
\else
  \def\finishtable{\end{document}}
  \documentclass{article}
  \usepackage{booktabs}
  \pagestyle{empty}
  \begin{document}
\fi
"""
LATEX = {
    "\\": r"\textbackslash{}", "{": r"\{", "}": r"\}", "$": r"\$", "&": r"\&", "#": r"\#", "%": r"\%", "_": r"\_",
    "^": r"\textasciicircum{}", "~": r"\textasciitilde{}", "<": r"\textless{}", ">": r"\textgreater{}",
    "|": r"\textbar{}", '"': r"\textquotedbl{}", "`": r"\textasciigrave{}", "'": r"\textquotesingle{}",
    "-": "-{}", "[": "{[}", "*": "{*}", "±": r"$\pm$", "–": "--", "−": "$-$", "…": r"\ldots{}",
}  # fmt: skip


@dataclass(frozen=True)
class _Table:
    """Hold the texts of a table as they are read, without markup."""

    head: list[str]
    rows: list[list[str]]
    is_best: list[bool]

    def find_numbers(self) -> list[bool]:
        """Return for each column whether it stands at the right: results, and what else is numbers only."""
        columns = zip(self.head, *self.rows, strict=True)
        number = re.compile(r"[-+−]?[\d.]+(e[-+]?\d+)?( ± [\d.]+)?")
        return [all(number.fullmatch(text) or text == UNKNOWN for text in texts) for _, *texts in columns]


def write_paper_table(path: Path, rows: Sequence[Row]) -> Path:
    """Write a table of runs: settings that differ, and mean and deviation of the metric over seeds, the best in bold.

    The suffix of the path decides on the format. Raises UsageError where it is neither .tex nor .md.
    """
    formats: dict[str, Callable[[_Table], str]] = {".tex": _write_latex, ".md": _write_markdown}
    if path.suffix.lower() not in formats:
        raise UsageError(f"--table {path}: give the name of a .tex (LaTeX) or .md (Markdown) file")
    text = formats[path.suffix.lower()](_read_rows(rows)).replace("%NAME%", re.sub(r"[^\w.-]", "", path.name))
    write_atomically(path, lambda file: file.write(text.encode(errors="replace")))
    return path


def _read_rows(rows: Sequence[Row]) -> _Table:
    settings = differing(rows)
    of_grid = all(RunFolder(row.folder).parent.grid_path.is_file() for row in rows)
    values = [[_spell_value(row.config.get(name)) for name in settings] for row in rows]
    has_names = not of_grid or len({tuple(line) for line in values}) < len(rows)  # a grid's are its settings
    has_seeds = any(len(row.values) > 1 for row in rows)
    metrics = {row.metric["name"]: row.metric for row in rows if row.values}
    headings = {name: _name_metric(name, metric["unit"]) for name, metric in metrics.items()}
    result = next(iter(headings.values())) if len(headings) == 1 else "test result"
    head = ["run"] * has_names + [*map(spell_flag, settings), result] + ["seeds"] * has_seeds
    lines = []
    for row, line in zip(rows, values, strict=True):
        text = _spell_result(row, [other for other in rows if other.metric["name"] == row.metric["name"]])
        if len(headings) > 1 and row.values:
            text = f"{headings[row.metric['name']].removeprefix('test ')}: {text}"
        lines.append([row.name] * has_names + [*line, text] + [str(len(row.values))] * has_seeds)
    best = find_best(rows) if len(rows) > 1 else []
    is_best = [any(row is one for one in best) for row in rows]
    return _Table([name[:1].upper() + name[1:] for name in head], lines, is_best)


def _name_metric(name: str, unit: str) -> str:
    units = "%" if name == "accuracy" else unit
    return f"test {spell_metric(name)}" + f" ({units})" * bool(units)


def _spell_value(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return spell_setting(value) or UNKNOWN


def _spell_result(row: Row, alike: Sequence[Row]) -> str:
    """Return mean and deviation, with as many decimals as the other rows of this metric have."""
    if math.isnan(row.mean):
        return UNKNOWN
    factor, decimals = (100, 2) if row.metric["name"] == "accuracy" else (1, 0)
    if factor == 1:
        largest = max((abs(one.mean) for one in alike if math.isfinite(one.mean)), default=0) or 1
        decimals = max(0, DIGITS - 1 - math.floor(math.log10(largest)))
    spread = "" if math.isnan(row.deviation) else f" ± {factor * row.deviation:.{decimals}f}"
    return f"{factor * row.mean:.{decimals}f}{spread}"


def _write_latex(table: _Table) -> str:
    columns = "".join("r" if is_number else "l" for is_number in table.find_numbers())
    lines = [" & ".join(map(escape_latex, table.head)) + r" \\", r"\midrule"]
    for row, is_best in zip(table.rows, table.is_best, strict=True):
        cells = map(escape_latex, row)
        lines.append(" & ".join(rf"\textbf{{{cell}}}" if is_best else cell for cell in cells) + r" \\")
    body = "\n".join([rf"\begin{{tabular}}{{{columns}}}", r"\toprule", *lines, r"\bottomrule", r"\end{tabular}"])
    return f"{LATEX_START}{body}\n\\finishtable\n"


def _write_markdown(table: _Table) -> str:
    rule = ["---:" if is_number else "---" for is_number in table.find_numbers()]
    lines = [list(map(escape_markdown, table.head)), rule]
    for row, is_best in zip(table.rows, table.is_best, strict=True):
        cells = map(escape_markdown, row)
        lines.append([f"**{cell}**" if is_best else cell for cell in cells])
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def _clean_text(text: str) -> str:
    """Return a text on one line, without control characters."""
    return "".join(letter for letter in " ".join(text.split()) if letter.isprintable()) or UNKNOWN


def escape_latex(text: str) -> str:
    """Return a text that LaTeX prints as it is."""
    return "".join(LATEX.get(letter, letter) for letter in _clean_text(text))


def escape_markdown(text: str) -> str:
    """Return a text that Markdown shows as it is, also in a cell of a table."""
    return re.sub(r"([\\`*_{}\[\]<>#|~$&!])", r"\\\1", _clean_text(text))
