"""What the docs name exists: links with their anchors, files and modules. So do the pages that the source cites."""

from __future__ import annotations

import ast
import json
import os
import re
from functools import cache
from pathlib import Path

import pytest

from tests import ROOT

DOCS = sorted(path.relative_to(ROOT).as_posix() for path in ROOT.glob("docs/**/*.md"))
EXAMPLES = sorted(path.relative_to(ROOT).as_posix() for path in ROOT.glob("examples/*/README.md"))
PAGES = ["README.md", "CONTRIBUTING.md", *DOCS, *EXAMPLES, "examples/tutorial.ipynb", "ledger/contracts/README.md"]
PAGES += ["SECURITY.md", "CHANGELOG.md"]
OF_TODAY = [page for page in PAGES if page != "CHANGELOG.md"]  # it also names what is gone
# Folders of the repository. A run writes others, such as results/, which the pages name too.
FOLDERS = {path.parent.name for path in ROOT.glob("*/__init__.py")} | {"docs", "examples", "requirements"}
BLOCK = re.compile(r"^```.*?^```", re.DOTALL | re.MULTILINE)
LINK = re.compile(r"\]\(([^)\s]+)\)")
OF_THE_READER = {"ideas.py", "my.py", "my_net.py", "model_predict.py", "FILE.py", "requirements/NAME.txt"}


@cache
def read(page: str | Path) -> str:
    """Return the text of a page, or that of the cells of a notebook."""
    text = (ROOT / page).read_text(encoding="utf-8")
    if str(page).endswith(".ipynb"):
        return "\n\n".join("".join(cell["source"]) for cell in json.loads(text)["cells"])
    return text


def find_anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub gives to the headings of a page."""
    headings = re.findall(r"^#+ (.+)$", BLOCK.sub("", read(page)), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def find_quoted(page: str) -> list[str]:
    """Return what a page has in backticks, outside its blocks."""
    return re.findall(r"`([^`]+)`", BLOCK.sub("", read(page)))


@cache
def list_files() -> list[Path]:
    """Return the files of the repository, without caches and the stored runs of released versions."""
    files = [path for path in ROOT.iterdir() if path.is_file()]
    for top in sorted(FOLDERS):
        for folder, folders, names in os.walk(ROOT / top):
            folders[:] = [name for name in folders if name not in ("__pycache__", "released", "results")]
            files += [Path(folder, name) for name in names]
    return files


def is_defined(dotted: str) -> bool:
    """Return whether this is a module, or a name at the top of one. Nothing is imported."""
    parts = dotted.split(".")
    path = ROOT
    if ROOT.joinpath(*parts).with_suffix(".py").is_file():  # its folder may have no __init__.py
        return True
    if parts[0] == "decentralized" and parts[1:] and parts[1] in (*FOLDERS, "main", "main_pruned"):
        parts.pop(0)
    while parts and (path / parts[0] / "__init__.py").is_file():
        path /= parts.pop(0)
    file = path / f"{parts.pop(0)}.py" if parts and (path / f"{parts[0]}.py").is_file() else path / "__init__.py"
    if not parts:
        return True
    names = set()
    for node in ast.walk(ast.parse(read(file))):
        if isinstance(node, ast.FunctionDef | ast.ClassDef):
            names.add(node.name)
        elif isinstance(node, ast.alias):
            names.add(node.asname or node.name)
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            names.add(node.id)
    return parts[0] in names


@pytest.mark.parametrize("page", PAGES)
def test_links_lead_to_files_and_their_headings(page):
    broken = []
    for link in LINK.findall(BLOCK.sub("", read(page))):
        if "://" in link:
            continue
        name, _, anchor = link.partition("#")
        target = (ROOT / page).parent / name if name else ROOT / page
        if not target.exists() or anchor and anchor not in find_anchors(target):
            broken.append(link)
    assert not broken


@pytest.mark.parametrize("page", OF_TODAY)
def test_paths_exist(page):
    """A path begins at the top of the repository. A source file without a folder is one of that name anywhere."""
    names = {path.name for path in list_files()}
    quoted = {word for text in find_quoted(page) for word in text.split()}
    typed = {word for block in BLOCK.findall(read(page)) for word in block.split()}
    missing = []
    for word in sorted(quoted | typed):
        path = word.partition(":")[0].strip("(),.")
        if path in OF_THE_READER or not re.fullmatch(r"[\w./-]+", path):
            continue
        if "/" not in path:
            is_missing = path.endswith((".py", ".vy")) and path not in names
        else:
            is_missing = (path.partition("/")[0] in FOLDERS or path.endswith(".py")) and not (ROOT / path).exists()
        if is_missing:
            missing.append(path)
    assert not missing


@pytest.mark.parametrize("page", OF_TODAY)
def test_modules_exist(page):
    dotted = rf"(?<![\w./-])(?:{'|'.join(sorted(FOLDERS))})(?:\.\w+)+"
    named = {name for text in find_quoted(page) for name in re.findall(dotted, text)}
    named |= set(re.findall(rf"(?:-m|from|import)\s+({dotted})", read(page)))
    files = (".txt", ".csv", ".json", ".jsonl", ".md", ".npz", ".png", ".py")
    assert not [name for name in sorted(named) if not name.endswith(files) and not is_defined(name)]


@pytest.mark.parametrize("page", OF_TODAY)
def test_examples_import_from_the_package(page):
    assert not re.findall(rf"\bfrom (?:{'|'.join(sorted(FOLDERS - {'decentralized'}))})[\w.]* import \w+", read(page))


def test_pages_that_the_source_cites_exist():
    sources = [ROOT / "Makefile", *(path for path in list_files() if path.suffix in (".py", ".toml", ".txt", ".sh"))]
    cited = {(path.name, page) for path in sources for page in re.findall(r"\bdocs/[\w/-]+\.md", read(path))}
    assert cited and not [(name, page) for name, page in sorted(cited) if page not in DOCS]


def test_headings_that_the_source_cites_exist():
    sources = [path for path in list_files() if path.suffix == ".py" and ROOT / "tests" not in path.parents]
    cited = {link for path in sources for link in re.findall(r"\b(docs/[\w/-]+\.md)#([\w-]+)", read(path))}
    assert not [(page, anchor) for page, anchor in sorted(cited) if anchor not in find_anchors(ROOT / page)]


def test_the_list_of_pages_is_complete():
    listed = {f"docs/{link}" for link in LINK.findall(read("docs/README.md"))}
    further_reference = {page for page in DOCS if page.startswith("docs/reference/")} - {"docs/reference/commands.md"}
    assert set(DOCS) - further_reference - listed == {"docs/README.md"}


WORD_LIMITS = {"README.md": 1200, "docs/manual/": 32_000, "docs/details/": 11_000, "docs/measurements/": 19_000}


@pytest.mark.parametrize("place", WORD_LIMITS)
def test_the_docs_stay_below_their_limits(place):
    """Cut a topic to make room, and never squeeze a sentence."""
    assert sum(len(read(page).split()) for page in PAGES if page.startswith(place)) < WORD_LIMITS[place]
