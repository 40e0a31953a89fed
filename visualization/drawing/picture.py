"""A plot that was saved, as a page shows it."""

from __future__ import annotations

import base64
from dataclasses import dataclass
from pathlib import Path

from decentralized.visualization.drawing.captions import locate_caption


@dataclass(frozen=True)
class Picture:
    """A PNG file. ``alt``: what it shows, for whom cannot see it; ``of``: the record, where each has its picture."""

    path: Path
    alt: str
    template: str = "picture"
    of: str = ""

    @property
    def caption(self) -> str:
        """Return the caption that was saved beside it, or nothing."""
        path = locate_caption(self.path)
        return path.read_text(encoding="utf-8", errors="replace").strip() if path.is_file() else ""

    @property
    def source(self) -> str:
        """The file as a data URL."""
        return f"data:image/png;base64,{base64.b64encode(self.path.read_bytes()).decode()}"
