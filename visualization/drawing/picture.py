"""A plot that was saved, as a page shows it."""

from __future__ import annotations

import base64
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Picture:
    """A PNG file. ``alt``: what it shows, for whom cannot see it; ``of``: the record, where each has its picture."""

    path: Path
    alt: str
    template: str = "picture"
    of: str = ""

    @property
    def source(self) -> str:
        """The file as a data URL."""
        return f"data:image/png;base64,{base64.b64encode(self.path.read_bytes()).decode()}"
