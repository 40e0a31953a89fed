"""A table of runs for a paper: LaTeX with booktabs, or Markdown.

Names, paths and settings are users' text and may hold any letter; none of them is markup here.
"""

from __future__ import annotations

import math
import re
import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from decentralized.storage.run_files import write_atomically
from decentralized.storage.run_result import spell_metric
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.visualization.paper_columns import choose_columns
from decentralized.visualization.reading.run_names import name_data, spell_flag, spell_settings
from decentralized.visualization.reading.run_rows import FIGURES, Row, find_best, group_comparable
from decentralized.visualization.reading.stage_groups import add_progress
from decentralized.visualization.reading.varied_settings import list_left_out
from decentralized.visualization.run_table import read_columns, spell_column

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
  \setlength{\textwidth}{5.5in}
  \setlength{\parindent}{0pt}
  \begin{document}
\fi
"""
XELATEX_FONT = r"""  \usepackage{fontspec}
  \setmainfont{DejaVu Serif}
  \tracinglostchars=3  % a letter that the font lacks is an error
"""
LATEX = {
    "\\": r"\textbackslash{}", "{": r"\{", "}": r"\}", "$": r"\$", "&": r"\&", "#": r"\#", "%": r"\%", "_": r"\_",
    "^": r"\textasciicircum{}", "~": r"\textasciitilde{}", "<": r"\textless{}", ">": r"\textgreater{}",
    "|": r"\textbar{}", '"': r'\texttt{"}', "`": r"\textasciigrave{}", "'": r"\textquotesingle{}",
    "[": "{[}", "*": "{*}", "±": r"$\pm$", "–": "--", "−": "$-$", "…": r"\ldots{}",
    "≤": r"$\leq$", "≥": r"$\geq$", "≈": r"$\approx$",
}  # fmt: skip
# pdfLaTeX has Greek only in formulas. It has no commands for the letters that look Latin.
GREEK = r"""\alpha \beta \gamma \delta \varepsilon \zeta \eta \theta \iota \kappa \lambda \mu \nu \xi o \pi \rho
    \varsigma \sigma \tau \upsilon \varphi \chi \psi \omega \vartheta \phi \epsilon \Gamma \Delta \Theta \Lambda \Xi \Pi
    \Sigma \Upsilon \Phi \Psi \Omega""".split()
LATEX |= {letter: f"${name}$" for letter, name in zip("αβγδεζηθικλμνξοπρςστυφχψωϑϕϵΓΔΘΛΞΠΣΥΦΨΩ", GREEK, strict=True)}
LATEX |= dict(zip("ΑΒΕΖΗΙΚΜΝΟΡΤΧ", "ABEZHIKMNOPTX", strict=True))
# Without packages, pdfLaTeX stops at these letters: all but ASCII, most of Latin, and some punctuation.
FOREIGN = re.compile("[^\0-\u017fȘșȚț—‘’“”†‡•‰€™]|[«»ÐÞðþĄąĐđĘęĦħĮįĸĿŀŉŊŋŦŧŲųſ]")


@dataclass(frozen=True)
class _Table:
    """Hold the texts of a table as they are read, without markup."""

    head: list[str]
    rows: list[list[str]]
    is_best: list[bool]

    def find_numbers(self) -> list[bool]:
        """Return for each column whether it stands at the right: results, and what else is numbers only."""
        columns = zip(self.head, *self.rows, strict=True)
        number = re.compile(r"[-+−]?[\d.]+(e[-+]?\d+)?( ± [\d.]+| %)?")
        return [all(number.fullmatch(text) or text == UNKNOWN for text in texts) for _, *texts in columns]


def write_paper_table(path: Path, rows: Sequence[Row], columns: Sequence[str] | None = None) -> Path:
    """Write a table of runs, with mean and deviation of the metric over seeds; the best on the same data in bold.

    ``columns``: names as for --columns; by default those that tell the runs apart. The suffix of the path decides on
    the format. Raises UsageError where it is neither .tex nor .md.
    """
    if path.suffix.lower() not in (".tex", ".md"):
        raise UsageError(f"--table {path}: give the name of a .tex (LaTeX) or .md (Markdown) file")
    table = _read_rows(rows, _list_columns(rows, columns))
    if path.suffix.lower() == ".tex":
        write_latex_file(path, _write_latex(table), comments=())
    else:
        write_atomically(path, lambda file: file.write(_write_markdown(table).encode(errors="replace")))
    return path


def list_notes(rows: Sequence[Row], columns: Sequence[str] | None = None) -> list[str]:
    """Return lines for the author of a table: which data the numbered names mean, and which settings it leaves out."""
    shown, notes = _list_columns(rows, columns), dict[str, str]()
    for name, row in zip(name_data(rows), rows, strict=True):
        if "data" in shown and re.search(r" \(\d+\)$", name):
            notes.setdefault(name, f"{name} is {row.source[1] or row.source[0]}, as in the run {row.name}")
    lines = sorted(notes.values())
    if not columns and (left_out := list_left_out(rows, shown)):
        lines.append(f"Left out, though the runs differ in them: {', '.join(left_out)}.")
        lines.append(f"--columns chooses; this table has --columns {' '.join(shown)}")
    return lines


def _list_columns(rows: Sequence[Row], columns: Sequence[str] | None) -> list[str]:
    return read_columns(rows, columns) if columns else choose_columns(rows)


def _read_rows(rows: Sequence[Row], columns: Sequence[str]) -> _Table:
    head, *lines = zip(*(_spell_column(rows, column) for column in columns), strict=True)
    best = find_best(rows) if "result" in columns else []
    is_best = [any(row is one for one in best) for row in rows]
    cells = [[text or UNKNOWN for text in line] for line in lines]
    return _Table([name[:1].upper() + name[1:] if name[:1].isascii() else name for name in head], cells, is_best)


def _spell_column(rows: Sequence[Row], column: str) -> list[str]:
    """Return the heading of a column, and then its text for each run."""
    if column == "result":
        return _spell_results(rows)
    if column in ("run", "run_name", "data", *FIGURES):
        return spell_column(rows, column)
    return [spell_flag(column), *spell_settings(rows, column)]


def _spell_results(rows: Sequence[Row]) -> list[str]:
    """Return the heading of the results, and then each; with its metric where these differ."""
    headings = [_name_metric(row.metric["name"], row.metric["unit"]) if row.values else "" for row in rows]
    alike = {id(row): group for group in group_comparable(rows) for row in group}
    texts = [_spell_result(row, alike.get(id(row), ())) for row in rows]
    if len(different := set(filter(None, headings))) == 1:
        return [f"test {different.pop()}", *texts]
    pairs = zip(headings, texts, strict=True)
    return ["test result", *(f"{name}: {text}" if name else text for name, text in pairs)]


def _name_metric(name: str, unit: str) -> str:
    units = "%" if name == "accuracy" else unit
    return f"{spell_metric(name)} ({units})" if units else spell_metric(name)


def _spell_result(row: Row, alike: Sequence[Row]) -> str:
    """Return mean and deviation, with as many decimals as the rows of the same data and metric have."""
    if math.isnan(row.mean):
        return row.progress or UNKNOWN
    factor, decimals = (100, 2) if row.metric["name"] == "accuracy" else (1, 0)
    if factor == 1:
        largest = max((abs(one.mean) for one in alike if math.isfinite(one.mean)), default=0) or 1
        decimals = max(0, DIGITS - 1 - math.floor(math.log10(largest)))
    spread = "" if math.isnan(row.deviation) else f" ± {factor * row.deviation:.{decimals}f}"
    return add_progress(f"{factor * row.mean:.{decimals}f}{spread}", row.progress)


def write_latex_file(path: Path, body: str, comments: Sequence[str]) -> None:
    """Write the LaTeX of any table, after these comments. Say so, also in a comment, if it needs XeLaTeX."""
    name = re.sub(r"[^\w.-]", "", path.name)
    start = LATEX_START.replace("%NAME%", name)
    if letters := list(dict.fromkeys(FOREIGN.findall(body))):
        note = (
            f"pdfLaTeX cannot print {' '.join(letters[:5])}: compile {name} with XeLaTeX, and name a font that has "
            r"these letters in \setmainfont"
        )
        say(note)
        comments = [note, *comments]
        start = start.replace("  \\pagestyle", XELATEX_FONT + "  \\pagestyle")
    text = "".join(f"% {_clean_text(comment)}\n" for comment in comments)
    text += f"{start}{body}\n\\finishtable\n"
    write_atomically(path, lambda file: file.write(text.encode(errors="replace")))


def _write_latex(table: _Table) -> str:
    columns = "".join("r" if is_number else "l" for is_number in table.find_numbers())
    lines = [" & ".join(map(escape_latex, table.head)) + r" \\", r"\midrule"]
    for row, is_best in zip(table.rows, table.is_best, strict=True):
        cells = map(escape_latex, row)
        lines.append(" & ".join(rf"\textbf{{{cell}}}" if is_best else cell for cell in cells) + r" \\")
    return "\n".join([rf"\begin{{tabular}}{{{columns}}}", r"\toprule", *lines, r"\bottomrule", r"\end{tabular}"])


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
    text = unicodedata.normalize("NFC", _clean_text(text))  # an accent may be a character of its own
    text = re.sub("-(?=[-–])", "-\0", text)  # two hyphens would become a dash
    return "".join(LATEX.get(letter, letter) for letter in text).replace("\0", "{}")


def escape_markdown(text: str) -> str:
    """Return a text that Markdown shows as it is, also in a cell of a table."""
    return re.sub(r"([\\`*_{}\[\]<>#|~$&!])", r"\\\1", _clean_text(text))
