"""Find the files that a user's file imports from its own folder, without running any of them."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

from decentralized.module_finder import PACKAGE, TOP_LEVEL

PROJECT = Path(__file__).resolve().parents[1]


def find_local_imports(file: Path) -> dict[str, Path]:
    """Return these files by the names of their modules, with those that they import in turn.

    This project is left out, although a user's file may lie in its folder: an upgrade must not stop a run."""
    file = file.resolve()
    ours = {PACKAGE, *TOP_LEVEL} if file.parent == PROJECT else {PACKAGE}
    found: dict[str, Path] = {}
    unread: list[tuple[Path, tuple[str, ...]]] = [(file, ())]
    while unread:
        for parts in list_imports(*unread.pop()):
            if parts[0] in ours or ".".join(parts) in found:
                continue
            stem = file.parent.joinpath(*parts)
            path = next(filter(Path.is_file, [stem / "__init__.py", stem.with_suffix(".py")]), file)
            if path != file:
                found[".".join(parts)] = path
                unread.append((path, path.parent.relative_to(file.parent).parts))
    return dict(sorted(found.items()))


def list_imports(file: Path, package: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    """Yield the dotted name of each module that a file of this package may import, and of each package above it."""
    try:
        nodes = list(ast.walk(ast.parse(file.read_bytes())))
    except (OSError, SyntaxError, ValueError):  # said where the file is loaded
        return
    names: list[tuple[str, ...]] = []
    for node in nodes:
        if isinstance(node, ast.Import):
            names += [tuple(alias.name.split(".")) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) + 1 - node.level] if node.level else ()
            module = node.module.split(".") if node.module else []
            names += [(*base, *module, alias.name) for alias in node.names]
    for parts in names:
        for length in range(1, len(parts) + 1):
            yield parts[:length]
