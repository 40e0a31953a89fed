"""The lines of graph files as formats 1 to 7 read them."""

from __future__ import annotations

import re

EDGE_DATA = re.compile(r"\s*\{(?:'weight': ([\d.e+-]+))?\}$")
ENDS = (("source", "target"), ("from", "to"), ("i", "j"), ("u", "v"))


def split_older_lines(text: str) -> list[tuple[int, list[str]]]:
    """Return the number and the words of each line that has any."""
    lines = [(k, line.partition("#")[0].strip()) for k, line in enumerate(text.split("\n"), start=1)]
    lines = [(number, EDGE_DATA.sub(r" \1", line.replace('"', "")).strip()) for number, line in lines if line]
    if all(";" in line for _, line in lines) and any("," in line for _, line in lines):  # decimal commas
        return [(number, re.split(r"\s*;\s*", line.replace(",", "."))) for number, line in lines]
    return [(number, re.split(r"\s*[,;]\s*|\s+", line)) for number, line in lines]


def drop_older_names(rows: list[tuple[int, list[str]]]) -> tuple[list[tuple[int, list[str]]], bool]:
    """Return the rows without the names around the matrix of a data frame, and whether the first line calls the columns
    as the two ends of an edge."""
    names = rows[0][1]
    if names[0] == "" and names == ["", *(words[0] for _, words in rows[1:])]:
        rows = [(number, words[1:]) for number, words in rows[1:]]
    has_ends = tuple(word.lower() for word in names[:2]) in ENDS
    return rows[has_ends:], has_ends
