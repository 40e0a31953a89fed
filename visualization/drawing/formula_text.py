"""Find the formulas in a figure's text, and keep each on one line."""

from __future__ import annotations

import re
import textwrap

# Pandoc's rule, which leaves prices alone: no space just inside the dollars, and no digit after the second one.
FORMULA = re.compile(r"((?<!\\)\$(?!\s)(?:\\.|[^$\\\n])+(?<!\s)\$(?!\d))")
GLUE = "\0"  # stands for a space at which no line may end


def fill_line(line: str, letters: int, break_long_words: bool) -> str:
    """Break a line at spaces outside its formulas, into lines of so many letters."""
    glued = FORMULA.sub(lambda formula: formula[0].replace(" ", GLUE), line)
    filled = textwrap.fill(glued, letters, break_long_words=break_long_words, break_on_hyphens=False)
    return filled.replace(GLUE, " ")
