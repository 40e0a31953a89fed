"""Write docs/reference/ from the parsers and the docstrings (`make reference`).

The pages are committed, so that they can be read on GitHub. They must come out the same on every machine, with every
version of Python, and whichever optional packages are installed.
"""

from __future__ import annotations

from docs.tools import ROOT
from docs.tools.command_pages import write_command_pages
from docs.tools.python_pages import write_python_pages

FOLDER = ROOT / "docs" / "reference"


def write_pages() -> dict[str, str]:
    """Return the text of each page of the reference by the name of its file."""
    return write_command_pages() | write_python_pages()


def save_pages() -> None:
    """Replace the pages in docs/reference/."""
    pages = write_pages()
    FOLDER.mkdir(exist_ok=True)
    for old_page in FOLDER.glob("*.md"):
        old_page.unlink()
    for name, text in pages.items():
        (FOLDER / name).write_text(text, encoding="utf-8", newline="\n")


if __name__ == "__main__":
    save_pages()
