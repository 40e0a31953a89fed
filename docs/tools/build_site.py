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

PAGES = (
    "README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "docs/**/*.md", "examples/*/README.md",
    "ledger/contracts/README.md",
)  # fmt: skip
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


def copy_pages(root: Path) -> list[str]:
    """Copy the pages, the files that they link to and the theme's files. Return a line for each link to no file."""
    shutil.rmtree(root / COPY, ignore_errors=True)
    shutil.copytree(root / THEME, root / COPY / THEME)
    waiting = [root / page for page in list_pages(root)]
    seen = set(waiting)
    faults = []
    while waiting:
        source = waiting.pop()
        for link in copy_file(source, root):
            file = Path(os.path.normpath(source.parent / link))
            if not file.is_file() or not file.is_relative_to(root):
                faults.append(f"{source.relative_to(root)} links to {link}, which is not a file of the repository.")
            elif file not in seen:
                seen.add(file)
                waiting.append(file)
    return faults


def copy_file(source: Path, root: Path) -> list[str]:
    """Copy one file, as a page if it is text. Return the relative paths that it links to."""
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
    target.write_text(BLOCK_OR_LINK.sub(redirect_link, text), encoding="utf-8")
    return [link for link in BLOCK_OR_LINK.findall(text) if link]


def redirect_link(match: re.Match[str]) -> str:
    """Return a link to a source file as a link to its page. Other links and blocks of code stay as they are."""
    is_source_file = match["path"] is not None and Path(match["path"]).suffix in LANGUAGES
    return f"{match[0]}.md" if is_source_file else match[0]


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


def build_site(root: Path) -> int:
    """Build the site of a repository. Return the exit code: a fault in the nav, a link or an anchor fails."""
    faults = find_nav_faults(root) + copy_pages(root)
    for fault in faults:
        print(f"error: {fault}", file=sys.stderr)
    if faults:
        return 2
    return subprocess.run([sys.executable, "-m", "zensical", "build", "--clean", "--strict"], cwd=root).returncode


if __name__ == "__main__":
    sys.exit(build_site(ROOT))
