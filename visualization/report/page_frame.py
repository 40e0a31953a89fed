"""What the pages of applications share, and the sections that applications add to other pages."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.registry import SECTIONS, load
from decentralized.visualization.drawing.measures import setting_text
from decentralized.visualization.reading.run_records import read_optional
from decentralized.visualization.report.html_page import Commands, Picture, Report, Section, Table, Text


def list_added_sections(folder: Path, drawn: dict[str, list[Picture]]) -> list[Section]:
    """List the sections of applications that left records in a folder; they take their pictures out of ``drawn``."""
    return [load(SECTIONS, marker, "section")(folder, drawn) for marker in SECTIONS if any(folder.glob(marker))]


def list_last_sections(folder: Path, application: str, run: Path | None = None) -> list[Section]:
    """How to repeat it, and the settings; ``run``: the seed whose config.json has them, where there are several."""
    path = RunFolder(run or folder).config_path
    config = read_optional(path).get("config") or {}
    flags = [[f"--{name}", setting_text(value)] for name, value in config.items() if value not in (None, [], "")]
    lines = [
        (f"python -m {application} --config {quote_word(path)}", "repeats this run"),
        (f"python -m visualization.report {quote_word(folder)}", "writes this page again"),
    ]
    return [
        Section("How to repeat it", [Commands(lines)]),
        Section("Settings", [Table("Flags", ["flag", "value"], flags)], closed=True),
    ]


def make_page(
    folder: Path, application: str, said: list[Text], sections: list[Section], data: dict[str, Any]
) -> Report:
    """Make the page of an application from its sentences, sections and records."""
    data["config"] = read_optional(RunFolder(folder).config_path)
    folder = folder.resolve()
    title = f"{folder.parent.name}: {folder.name}" if folder.name == application else folder.name
    return Report(title, said, [section for section in sections if section.parts], data)
