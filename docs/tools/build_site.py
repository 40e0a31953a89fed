"""Build the pages as a site with search, in build/site/ (`make docs`).

Pages link to each other and to other files by their paths in the repository, so that the links work on GitHub. The site
is therefore built from build/pages/, a copy of the pages in the same layout. The copy also has every file that a page
links to. A browser would download a source file or a notebook instead of showing it, so such a file becomes a page too.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from docs.tools import ROOT

PAGES = ("README.md", "CONTRIBUTING.md", "docs/**/*.md", "examples/*/README.md", "ledger/contracts/README.md")
THEME = "docs/theme"
COPY = "build/pages"  # docs_dir of mkdocs.yml
SITE = "build/site"  # site_dir of mkdocs.yml
# The files that become pages, by their suffix, with the language that colours them.
LANGUAGES = {
    ".py": "python", ".ipynb": "python", ".vy": "python", ".sh": "bash", ".toml": "toml", ".yml": "yaml",
    ".cff": "yaml", ".json": "json", ".txt": "text", "": "text",
}  # fmt: skip
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"
BLOCK_OR_LINK = re.compile(r"^```.*?^```|\]\((?P<path>[^)\s#:]+)(?=[)#])", re.DOTALL | re.MULTILINE)


def list_pages(root: Path) -> list[str]:
    """List the pages of the site by their paths in the repository."""
    return sorted(path.relative_to(root).as_posix() for pattern in PAGES for path in root.glob(pattern))


def find_nav_faults(root: Path) -> list[str]:
    """Return a line for each page that the nav lacks, and for each entry of the nav that has no page."""
    nav = (root / "mkdocs.yml").read_text(encoding="utf-8").partition("\nnav:\n")[2]
    entries = set(re.findall(r"^ *- .*?(\S+\.md)$", nav, re.MULTILINE))
    pages = set(list_pages(root))
    faults = [f"{page} is missing from the nav of mkdocs.yml: add it." for page in sorted(pages - entries)]
    faults += [f"the nav of mkdocs.yml names {entry}, which is not a page." for entry in sorted(entries - pages)]
    return faults


def copy_pages(root: Path) -> None:
    """Copy the pages, the files that they link to and the theme's files into the folder that the site is built from."""
    shutil.rmtree(root / COPY, ignore_errors=True)
    shutil.copytree(root / THEME, root / COPY / THEME)
    waiting = [root / page for page in list_pages(root)]
    copied: set[Path] = set()
    while waiting:
        source = waiting.pop()
        if source not in copied:
            copied.add(source)
            waiting += copy_file(source, root)


def copy_file(source: Path, root: Path) -> list[Path]:
    """Copy one file, as a page if it is text. Return the files that it links to."""
    name = source.relative_to(root).as_posix()
    target = root / COPY / name
    target.parent.mkdir(parents=True, exist_ok=True)
    if source.suffix != ".md" and source.suffix not in LANGUAGES:
        shutil.copyfile(source, target)
        return []

    text = source.read_text(encoding="utf-8")
    if source.suffix != ".md":
        text = format_as_page(name, text)
        target = target.with_name(f"{target.name}.md")
    text, linked_files = follow_links(text, source.parent, root)
    target.write_text(text, encoding="utf-8")
    return linked_files


def format_as_page(name: str, text: str) -> str:
    """Return a source file or a notebook as Markdown."""
    suffix = Path(name).suffix
    if suffix != ".ipynb":
        return f"{NOT_SEARCHED}# {name}\n\n````{LANGUAGES[suffix]}\n{text.rstrip()}\n````\n"
    parts = []
    for cell in json.loads(text)["cells"]:
        content = "".join(cell["source"])
        parts.append(content if cell["cell_type"] == "markdown" else f"```{LANGUAGES[suffix]}\n{content}\n```")
    parts.append(f"To run this notebook, open `{name}` of the repository in Jupyter.")
    return NOT_SEARCHED + "\n\n".join(parts) + "\n"


def follow_links(text: str, folder: Path, root: Path) -> tuple[str, list[Path]]:
    """Return a page whose links to source files lead to their pages, and all files that the page links to."""
    linked_files = []

    def follow_link(match: re.Match[str]) -> str:
        if match["path"] is None:  # a block of code
            return match[0]
        file = Path(os.path.normpath(folder / match["path"]))
        if not file.is_file() or not file.is_relative_to(root):
            raise FileNotFoundError(f"a page in {folder} links to {match['path']}, which is no file of the repository.")
        linked_files.append(file)
        return f"{match[0]}.md" if file.suffix in LANGUAGES else match[0]

    return BLOCK_OR_LINK.sub(follow_link, text), linked_files


def build_site(root: Path) -> int:
    """Build the site of a repository. Return the exit code: a fault in the nav, a link or an anchor fails."""
    faults = find_nav_faults(root)
    try:
        copy_pages(root)
    except FileNotFoundError as error:
        faults.append(str(error))
    for fault in faults:
        print(f"error: {fault}", file=sys.stderr)
    if faults:
        return 2
    return subprocess.run([sys.executable, "-m", "zensical", "build", "--clean", "--strict"], cwd=root).returncode


if __name__ == "__main__":
    sys.exit(build_site(ROOT))
