"""Functions in a user's own files: ``--model my_net.py:build``, and data sets, algorithms and graphs likewise.

Only what was named for this process runs. Records, model files and job files name such functions too; to run them
because a file says so would hand the machine to whoever wrote the file.
"""

from __future__ import annotations

import importlib
import importlib.util
import re
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from decentralized.utils.errors import UsageError, unknown_name

NAMED = re.compile(r"(?P<file>.+\.py):(?P<function>[A-Za-z_]\w*)")

CODE = "your own functions that the file refers to; they run only if they are listed here"  # help of --code

_named: dict[str, Path] = {}  # 'my_net.py:build' without folders, as files may have moved since they were recorded


def is_own(name: object) -> bool:
    """Whether a name is that of a function in a file."""
    return isinstance(name, str) and NAMED.fullmatch(name) is not None


def file_of(name: str) -> Path:
    """The file that such a name means here."""
    found = NAMED.fullmatch(name)
    assert found is not None
    return _named.get(short(name), Path(found["file"]))


def short(name: str) -> str:
    """The name without folders."""
    return name.replace("\\", "/").rpartition("/")[2]


def allow(name: str) -> None:
    """The user has named this function, so it may run."""
    _named[short(name)] = Path(name.rpartition(":")[0])


def allow_all(names: Iterable[str]) -> None:
    """Those that ``--code`` names. Raises :class:`UsageError` where one is none."""
    for name in names:
        if not is_own(name):
            raise UsageError(f"--code {name}: use FILE.py:FUNCTION.")
        allow(name)


def load_own(name: str, kind: str) -> Any:
    """The function. Raises :class:`UsageError` where it was not named for this process, or is not there; what goes
    wrong in the file itself comes as it is, with its traceback."""
    if short(name) not in _named:
        raise UsageError(
            f"the {kind} {short(name)} is your own code, which runs only if you allow it: repeat its flag (main.py, "
            "main_pruned.py), or add --code FILE.py:FUNCTION (predict, export, job, check_labels)."
        )
    path, function = file_of(name).resolve(), name.rpartition(":")[2]
    if not path.is_file():
        raise UsageError(f"{name}: the file {path} does not exist: check the path.")
    module_name = "own_code_" + re.sub(r"\W", "_", str(path))
    if module_name not in sys.modules:
        spec = importlib.util.spec_from_file_location(module_name, path)
        assert spec is not None and spec.loader is not None
        module = sys.modules[module_name] = importlib.util.module_from_spec(spec)
        sys.path.insert(0, str(path.parent))  # what the file imports may lie beside it, a package `utils` too
        if "torchvision" in path.read_text(encoding="utf-8", errors="replace"):
            importlib.import_module("decentralized.utils.torchvision_shim")  # it may not load by itself
        try:
            spec.loader.exec_module(module)
        except BaseException:
            del sys.modules[module_name]
            raise
    found = getattr(sys.modules[module_name], function, None)
    if not callable(found):
        there = [k for k, value in vars(sys.modules[module_name]).items() if k[0] != "_" and callable(value)]
        raise unknown_name(f"function in {path}", function, there)
    return found
