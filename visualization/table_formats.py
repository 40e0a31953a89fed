"""Write columns of cells as text for a terminal, as Markdown, or as LaTeX with booktabs.

run_table.py and experiment_table.py say what the cells are, and spreadsheet.py writes CSV. Names, paths and settings
are users' text and may hold any letter; none of them is markup here.
"""

from __future__ import annotations

import math
import re
import textwrap
import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from decentralized.storage.run_files import write_atomically
from decentralized.storage.run_result import Metric
from decentralized.storage.sentences import align_columns
from decentralized.utils.process.progress import say
from decentralized.visualization.drawing.fonts import measure_text

UNKNOWN = "–"
NARROWEST = 14  # letters of a column that is wrapped in a terminal
GAP = 2  # letters between the columns of align_columns
NUMBER = re.compile(r"[-+−]?[\d.]+(e[-+]?\d+)?( ± [\d.]+| %)?")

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

TEXT_WIDTH = 5.5 * 72.27  # points
FONT_SIZES = (9, 8)  # points; the second where the first is too wide
LATEX_GAP = 7  # points between two columns
LONGEST_HEADING, LONGEST_VALUE = 12, 20  # letters of a line
# Widths in Computer Modern, as shares of the font's size. They are rounded up, and Times is narrower.
LETTER_WIDTHS = {
    **dict.fromkeys(" ,.:;'ijlf-", 0.35), **dict.fromkeys("()Irst", 0.42), **dict.fromkeys("0123456789acegoz", 0.535),
    **dict.fromkeys("bdhknpquvxy_", 0.6), **dict.fromkeys("ABCDEFGHJKLNOPQRSTUVXYZw", 0.83), "±": 0.65,
}  # fmt: skip
OTHER_WIDTH = 1.0
BOLD_WIDTH, MARK_WIDTH = 1.16, 0.8  # of the plain text, and of the font's size


@dataclass(frozen=True)
class LatexCell:
    """Hold the lines of a cell as LaTeX, and its width in sizes of the font."""

    lines: list[str]
    width: float


Column = list[str]  # the heading, and then a text for each row
LatexColumn = list[LatexCell]  # the heading comes first


def name_metric(metric: Metric) -> str:
    """Return the name of a metric with the unit of its cells."""
    unit = "%" if metric.is_share else metric.unit
    return f"{metric.words} ({unit})" if unit else metric.words


# ---- for a terminal ------------------------------------------------------------------------------


def _measure_column(column: Column) -> int:
    return max(map(measure_text, column))


def measure_table(columns: Sequence[Column]) -> int:
    return sum(map(_measure_column, columns)) + GAP * (len(columns) - 1)


def format_text(columns: Sequence[Column], width: float = math.inf) -> str:
    """Return columns side by side. Where they exceed the width, the texts of the widest ones go on in further lines."""
    widths = [_measure_column(column) for column in columns]
    excess = measure_table(columns) - width
    while excess > 0 and max(widths) > NARROWEST:
        widths[widths.index(max(widths))] -= 1
        excess -= 1
    wrapped = [[_wrap(text, room) for text in column] for column, room in zip(columns, widths, strict=True)]
    return align_columns(list(zip(*wrapped, strict=True)), is_left=True)


def _wrap(text: str, width: int) -> str:
    """Return a text as lines of this width, of which the later ones are indented."""
    if measure_text(text) <= width:
        return text
    letters = width if measure_text(text) <= len(text) else width // 2  # letters of East Asia are twice as wide
    return textwrap.fill(text, letters, subsequent_indent=" ", break_on_hyphens=False)


# ---- for a paper ---------------------------------------------------------------------------------


def write_markup(path: Path, columns: Sequence[Column], is_bold: Sequence[bool]) -> None:
    """Write a table as LaTeX if the path ends in .tex, and else as Markdown. ``is_bold``: for each row.

    Columns that hold only numbers stand at the right.
    """
    is_latex = path.suffix.lower() == ".tex"
    escape = escape_latex if is_latex else escape_markdown
    bold = r"\textbf{%s}" if is_latex else "**%s**"
    is_right = [all(NUMBER.fullmatch(text) or text in ("", UNKNOWN) for text in column[1:]) for column in columns]
    head, *rows = (list(map(escape, texts)) for texts in zip(*columns, strict=True))
    for row, is_row_bold in zip(rows, is_bold, strict=True):
        if is_row_bold:
            row[:] = [bold % cell for cell in row]
    if is_latex:
        sides = "".join("r" if is_number else "l" for is_number in is_right)
        write_latex_file(path, _frame_tabular(sides, [_join_cells(head)], list(map(_join_cells, rows))), comments=())
    else:
        rule = ["---:" if is_number else "---" for is_number in is_right]
        _write_text(path, "".join(f"| {' | '.join(row)} |\n" for row in (head, rule, *rows)))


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
    _write_text(path, text)


def _write_text(path: Path, text: str) -> None:
    write_atomically(path, lambda file: file.write(text.encode(errors="replace")))


def _frame_tabular(sides: str, head: Sequence[str], body: Sequence[str]) -> str:
    """Return a tabular with these lines between its rules."""
    lines = [r"\toprule", *head, r"\midrule", *body, r"\bottomrule"]
    return "\n".join([rf"\begin{{tabular}}{{{sides}}}", *lines, r"\end{tabular}"])


def _join_cells(cells: Sequence[str]) -> str:
    return " & ".join(cells) + r" \\"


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


# ---- LaTeX that fits the page --------------------------------------------------------------------


def _measure_latex(text: str) -> float:
    """Return about how wide LaTeX sets a text, in sizes of the font."""
    return sum(LETTER_WIDTHS.get(letter, OTHER_WIDTH) for letter in text)


def make_text(text: str, letters: int) -> LatexCell:
    """Return a cell with a text in lines of about so many letters. Only a very long name breaks, if possible after an
    underscore or a dot."""
    lines = [""]
    longest = max(letters, LONGEST_VALUE)
    for word in re.split("(?= )", text.replace(" %", "%")):
        for part in re.split(r"(?<=[_.])(?=[A-Za-z])", word) if len(word.strip()) > longest else [word]:
            if len(lines[-1] + part) <= letters:
                lines[-1] += part
            else:
                lines += textwrap.wrap(part.strip(), longest)
    lines = [line for line in lines if line] or [UNKNOWN]
    return LatexCell(list(map(escape_latex, lines)), max(map(_measure_latex, lines)))


def make_column(heading: str, values: Sequence[str]) -> LatexColumn:
    """Return a column of texts."""
    return [make_text(heading, LONGEST_HEADING), *(make_text(value, LONGEST_VALUE) for value in values)]


def make_number(mean: str, deviation: str, marks: str, is_bold: bool) -> LatexCell:
    """Return a cell with a mean, its deviation unless that is empty, and raised marks."""
    latex = rf"\mathbf{{{_write_number(mean)}}}" if is_bold else _write_number(mean)
    width = _measure_latex(mean) * (BOLD_WIDTH if is_bold else 1)
    if deviation:
        latex += rf" \pm {_write_number(deviation)}"
        width += _measure_latex(f" ± {deviation}")
    if marks:
        latex += f"^{{{marks}}}"
    return LatexCell([f"${latex}$"], width + MARK_WIDTH * len(marks))


def _write_number(number: str) -> str:
    """Return a number for a formula, where the e of 1e+04 would be a variable."""
    digits, _, power = number.partition("e")
    return rf"{digits}\mathrm{{e}}{{{int(power)}}}" if power else digits


def choose_font_size(columns: Sequence[LatexColumn]) -> int:
    """Return the largest size in which these columns fit the page, or else the smallest."""
    return next((size for size in FONT_SIZES if _fits(columns, size)), FONT_SIZES[-1])


def format_parts(
    factors: Sequence[LatexColumn], results: Sequence[LatexColumn], title: str, size: int, repeated: int = 0
) -> list[str]:
    """Return tabulars that fit the page. Each repeats the factors, beside a part of the results. It also has the first
    ``repeated`` results, unless they leave no room for another."""
    shared, rest = results[:repeated], results[repeated:]
    if not rest or not all(_fits([*factors, *shared, column], size) for column in rest):
        shared, rest = [], results
    parts = _split_results([*factors, *shared], rest, size)
    return [_format_tabular(factors, [*shared, *part], title, size) for part in parts]


def stack_tabulars(tabulars: Sequence[str], size: int) -> str:
    """Return tabulars below each other, in a font of this size."""
    look = rf"\begingroup\fontsize{{{size}}}{{{size + 2}}}\selectfont\setlength{{\tabcolsep}}{{{LATEX_GAP / 2:g}pt}}%"
    return "\n".join([look, "\n\\par\\medskip\\noindent\n".join(tabulars) + r"\endgroup"])


def _measure_points(columns: Sequence[LatexColumn], size: float) -> float:
    """Return the points that these columns take in a font of this size."""
    return sum(size * max(cell.width for cell in column) + LATEX_GAP for column in columns) - LATEX_GAP


def _fits(columns: Sequence[LatexColumn], size: float) -> bool:
    """Return whether these columns fit the page."""
    return _measure_points(columns, size) <= TEXT_WIDTH


def _split_results(
    factors: Sequence[LatexColumn], results: Sequence[LatexColumn], size: float
) -> list[Sequence[LatexColumn]]:
    """Return the results in as few parts of about equal length as fit beside the factors."""
    for count in range(1, len(results) + 1):
        length = math.ceil(len(results) / count)
        parts = [results[start : start + length] for start in range(0, len(results), length)]
        if all(_fits([*factors, *part], size) for part in parts):
            break
    return parts


def _format_tabular(factors: Sequence[LatexColumn], results: Sequence[LatexColumn], title: str, size: float) -> str:
    """Return one tabular, with the title above its results."""
    head, *rows = zip(*factors, *results, strict=True)
    lines = []
    if title:
        letters = int(_measure_points(results, size) / size * len(title) / _measure_latex(title))
        for line in make_text(title, letters).lines:
            lines.append("& " * len(factors) + rf"\multicolumn{{{len(results)}}}{{c}}{{{line}}} \\")
        lines.append(rf"\cmidrule{{{len(factors) + 1}-{len(head)}}}")
    lines += _format_row(head, is_head=True)
    body = [line for row in rows for line in _format_row(row)]
    return _frame_tabular("@{}" + "l" * len(head) + "@{}", lines, body)


def _format_row(cells: Sequence[LatexCell], is_head: bool = False) -> list[str]:
    """Return the lines of a row. Short headings stand at its bottom, and other cells at its top."""
    height = max(len(cell.lines) for cell in cells)
    columns = []
    for cell in cells:
        empty = [""] * (height - len(cell.lines))
        columns.append([*empty, *cell.lines] if is_head else [*cell.lines, *empty])
    return [_join_cells(texts) for texts in zip(*columns, strict=True)]
