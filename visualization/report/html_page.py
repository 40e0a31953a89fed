"""What a report is made of, and how it becomes one HTML file that needs no other.

A report has large figures, a summary and sections, and a section a list of parts; ``page.html`` has a macro for each
kind of part.
"""

from __future__ import annotations

import json
import math
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from urllib.parse import quote

from decentralized.storage.run_files import PathLike, strict_json, write_atomically
from decentralized.visualization.drawing.picture import Picture

MOST_BYTES = 2_900_000  # of a whole report, in characters; browsers on phones take that
MOST_ROWS = 500  # of a table
HERE = Path(__file__).parent


@dataclass(frozen=True)
class Text:
    """A paragraph; of a ``kind`` that the page shows in its own way: '', 'good', 'bad', 'unknown' or 'note'. In the
    summary, ``details`` stand below it, each on a line of its own."""

    text: str
    kind: str = ""
    template: str = "text"
    details: Sequence[str] = ()


@dataclass(frozen=True)
class Headline:
    """A large figure at the top of the page, with its name and a note."""

    name: str
    value: str
    note: str = ""


@dataclass(frozen=True)
class Commands:
    """Lines to be typed, each with what it does."""

    lines: Sequence[tuple[str, str]]
    template: str = "commands"


@dataclass(frozen=True)
class Cell:
    """A figure of a table: what is read, and what is sorted by."""

    shown: str
    value: float | None = None
    href: str = ""

    def __post_init__(self) -> None:
        if self.value is not None and not math.isfinite(self.value):  # not known: it sorts last
            object.__setattr__(self, "shown", "–")
            object.__setattr__(self, "value", None)


@dataclass(frozen=True)
class Table:
    """Columns with names, and rows of texts or cells, as many as the report may show; a reader sorts them."""

    caption: str
    head: Sequence[str]
    rows: Sequence[Sequence[str | Cell]]
    template: str = "table"

    @property
    def shown(self) -> Sequence[Sequence[Cell]]:
        """The rows that the page has, all of them cells."""
        return [[cell if isinstance(cell, Cell) else Cell(str(cell)) for cell in row] for row in self.rows[:MOST_ROWS]]

    @property
    def left_out(self) -> int:
        """How many it has not."""
        return max(0, len(self.rows) - MOST_ROWS)


@dataclass(frozen=True)
class Review:
    """Samples whose labels a reader keeps, changes or leaves out; the fields are those of ``schema.LabelReview``."""

    kind: str
    names: Sequence[str]
    samples: Sequence[Mapping[str, Any]]
    earlier: Sequence[Mapping[str, str]]
    template: str = "review"

    @property
    def data(self) -> str:
        """Return what the script needs to write the file of corrections."""
        columns = "part", "sample", "source", "original", "label", "suggested"
        samples = [{name: sample[name] for name in columns} for sample in self.samples]
        return as_json({"kind": self.kind, "names": self.names, "samples": samples, "earlier": self.earlier})


@dataclass(frozen=True)
class Section:
    """A heading and what is under it; ``closed``: shown when asked for. ``is_leading``: if it is the first
    section, it stands above the summary."""

    title: str
    parts: Sequence[Any]
    closed: bool = False
    is_leading: bool = False

    @property
    def anchor(self) -> str:
        """What links point to."""
        return "".join(letter if letter.isalnum() else "-" for letter in self.title.lower())


@dataclass(frozen=True)
class Report:
    """A whole report: large figures, a leading section, the summary, then the other sections;
    ``data``: its records, for scripts."""

    title: str
    summary: Sequence[Text]
    sections: Sequence[Section]
    data: dict[str, Any] = field(default_factory=dict)
    headlines: Sequence[Headline] = ()


def number(value: float | None, spec: str = ".4g", unit: str = "") -> Cell:
    """A figure of a table; one that is not known sorts last."""
    if value is None or not math.isfinite(value):
        return Cell("–")
    return Cell(f"{value:{spec}}{unit}".replace("-", "−"), float(value))


def address(path: Path, page: Path) -> str:
    """Where a page finds a file beside it."""
    return "./" + quote(os.fsencode(Path(os.path.relpath(path, page.parent)).as_posix()))


def write(report: Report, path: PathLike) -> Path:
    """Render ``report`` and replace the file at ``path``. Pictures for which no room is left are linked, not shown."""
    path = Path(path)
    sections, linked = _fitting(report, path)
    has_review = any(isinstance(part, Review) for section in sections for part in section.parts)
    scripts = ["page.js", "page.review.js"] if has_review else ["page.js"]
    script = "".join((HERE / name).read_text(encoding="utf-8") for name in scripts)
    text = render(
        "page.html", report=report, sections=sections, linked=linked, data=as_json(report.data),
        css=(HERE / "page.css").read_text(encoding="utf-8"), script=script,
    )  # fmt: skip
    write_atomically(path, lambda file: file.write(text.encode(errors="replace")))  # a folder need not be UTF-8
    return path


def render(name: str, **values: Any) -> str:
    """A template of this folder, filled in; what is no markup of ours is escaped."""
    from jinja2 import Environment, FileSystemLoader, StrictUndefined

    found = Environment(
        loader=FileSystemLoader(HERE), autoescape=True, undefined=StrictUndefined, trim_blocks=True, lstrip_blocks=True
    )
    return found.get_template(name).render(**values)


def as_json(data: dict[str, Any]) -> str:
    """JSON that can stand in a script element: nothing in it ends the element."""
    text = json.dumps(strict_json(data), separators=(",", ":"), allow_nan=False)
    return text.replace("<", "\\u003c").replace("&", "\\u0026")


def _fitting(report: Report, path: Path) -> tuple[list[Section], list[tuple[str, str]]]:
    """The sections with the pictures that there is room for, the first ones first; and of the others alt text and
    address."""
    room = MOST_BYTES - len(as_json(report.data)) - sum(
        len(repr(part)) for section in report.sections for part in section.parts if not isinstance(part, Picture)
    )  # fmt: skip
    linked, sections = [], []
    for section in report.sections:
        parts = []
        for part in section.parts:
            if isinstance(part, Picture):
                size = part.path.stat().st_size * 4 // 3
                if size > room:
                    linked.append((part.alt, address(part.path, path)))
                    continue
                room -= size
            parts.append(part)
        sections.append(replace(section, parts=parts))
    return [section for section in sections if section.parts], linked
