"""Functions in a user's own files: ``--model my_net.py:build``, and data sets, algorithms, graphs and scoring methods
likewise; and the options that such functions take: ``--option beta=0.3``.

Only what was named for this process runs. Records, model files and job files name such functions too; to run them
because a file says so would hand the machine to whoever wrote the file.
"""

from __future__ import annotations

import ast
import contextlib
import hashlib
import importlib
import importlib.util
import inspect
import json
import os
import re
import reprlib
import sys
from collections.abc import Iterable, Mapping
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType
from typing import Any

from decentralized.utils.errors import UsageError, spell_flags, unknown_name
from decentralized.utils.files import check_text
from decentralized.utils.local_imports import find_local_imports

NAMED = re.compile(r"(?P<file>.+\.py):(?P<function>[A-Za-z_]\w*)")

CODE = (
    "allow your own functions that the run or file refers to. Your code runs only if you list it here"  # help of --code
)

_named: dict[str, list[Path]] = {}  # the files of 'my_net.py:build' in any folder; the latest one is last
_imported: dict[str, tuple[Path, bytes]] = {}  # the file and the text of each module that they have imported
_sources: dict[str, bytes] = {}  # of the files as they were loaded, by the names of their modules

WORDS = {"true": True, "false": False, "none": None, "null": None}  # values of options, in any letter case
Declared = dict[str, Any]  # the default of each option of a function; NEEDED where it has none
NEEDED = inspect.Parameter.empty


class _Loader(SourceFileLoader):
    """Load a file from its text: cached bytecode misses an edit within the same second."""

    def get_code(self, fullname: str) -> CodeType:
        _sources[fullname] = self.get_data(self.path)
        return self.source_to_code(_sources[fullname], self.path)


def is_own(name: object) -> bool:
    """Whether a name is that of a function in a file."""
    return isinstance(name, str) and NAMED.fullmatch(name) is not None


def file_of(name: str) -> Path:
    """Return the file that such a name means here: that very file if it was named, and else the latest one of its name.
    Files may have moved since they were recorded."""
    path = Path(name.rpartition(":")[0])
    named = _named.get(short(name), [path])
    same = [one for one in named if one.absolute().parts[-len(path.parts) :] == path.parts and one.is_file()]
    return path if path in same else (same or named)[-1]


def digest_own(name: str) -> str:
    """Return a short digest of a function's file and of its imports."""
    path = file_of(name)
    texts = [file.read_bytes() for file in (path, *find_local_imports(path).values()) if file.is_file()]
    return hashlib.sha256(b"\0".join(texts)).hexdigest()[:16]


def choose_by_digest(name: str, digest: str | None) -> str:
    """Return the whole name of a recorded function, if one of the named files has this digest. Else return the name."""
    function = name.rpartition(":")[2]
    names = [f"{path}:{function}" for path in _named.get(short(name), ())]
    return next((one for one in reversed(names) if digest_own(one) == digest), name)


def short(name: str) -> str:
    """The name without folders."""
    return name.replace("\\", "/").rpartition("/")[2]


def allow(name: str) -> None:
    """Let a function run that the user has named. Its file is loaded again if it was edited since."""
    path = Path(name.rpartition(":")[0])
    _named[short(name)] = [*(one for one in _named.get(short(name), ()) if one != path), path]
    with contextlib.suppress(OSError, KeyError, ValueError):  # it is missing, or was not loaded
        if _sources[_name_module(path)] != path.read_bytes() or _list_stale_imports(path):
            del sys.modules[_name_module(path)]


def _list_stale_imports(path: Path) -> list[str]:
    """Return the modules beside a file that were loaded from another text, or from another folder."""
    now = _read_imports(path)
    return [module for module in now if _imported.get(module, now[module]) != now[module]]


def _read_imports(path: Path) -> dict[str, tuple[Path, bytes]]:
    return {module: (file, file.read_bytes()) for module, file in find_local_imports(path).items()}


def _name_module(path: Path) -> str:
    return "own_code_" + re.sub(r"\W", "_", str(path.resolve()))


def read_source(name: str) -> bytes:
    """Return the text from which a function was loaded."""
    return _sources[_name_module(file_of(name))]


def allow_all(names: Iterable[str]) -> None:
    """Those that ``--code`` names. Raises :class:`UsageError` where one is none."""
    for name in names:
        if not is_own(name):
            raise UsageError(f"--code {name}: use FILE.py:FUNCTION.")
        allow(name)


def list_allowed() -> list[str]:
    """Return the functions that may run here, with absolute paths for a process in another folder."""
    return [f"{path.absolute()}:{name.rpartition(':')[2]}" for name, paths in _named.items() for path in paths]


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
    module_name = _name_module(path)
    if module_name not in sys.modules:
        spec = importlib.util.spec_from_file_location(module_name, path, loader=_Loader(module_name, str(path)))
        assert spec is not None and spec.loader is not None
        module = sys.modules[module_name] = importlib.util.module_from_spec(spec)
        sys.path.insert(0, str(path.parent))  # what the file imports may lie beside it, a package `utils` too
        if _list_stale_imports(path):
            for imported in find_local_imports(path):  # all of them, since they import each other
                sys.modules.pop(imported, None)
        _imported.update(_read_imports(path))
        if "torchvision" in path.read_text(encoding="utf-8", errors="replace"):
            importlib.import_module("decentralized.utils.torchvision_shim")  # it may not load by itself
        try:
            spec.loader.exec_module(module)
        except BaseException:
            del sys.modules[module_name]
            raise
    found = getattr(sys.modules[module_name], function, None)
    if not callable(getattr(found, "score", found)) and not callable(found):  # a Method has its function there
        there = [k for k, value in vars(sys.modules[module_name]).items() if k[0] != "_" and callable(value)]
        raise unknown_name(f"function in {path}", function, there)
    return found


# ---- options --------------------------------------------------------------------------------------------------------


def parse_options(words: Iterable[str], flag: str = "--option") -> dict[str, Any]:
    """Return the values of words NAME=VALUE by name; the last one of a name counts."""
    options = {}
    for word in words:
        check_text(flag, str(word))
        name, equals, text = str(word).partition("=")
        if not equals or not (name := name.strip().replace("-", "_")).isidentifier():
            raise UsageError(f"{spell_flags(flag)} {word}: use NAME=VALUE, as in beta=0.3.")
        options[name] = parse_value(text)
    return options


def parse_value(text: str) -> Any:
    """Return the number, truth value, None or list that a text spells, or else the text."""
    if text.lower() in WORDS:
        return WORDS[text.lower()]
    if re.fullmatch(r"[+-]?(inf|infinity|nan)", text.lower()):
        return float(text)
    for parse in (json.loads, ast.literal_eval):
        with contextlib.suppress(ValueError, SyntaxError, TypeError, RecursionError, MemoryError):
            return json.loads(json.dumps(parse(text)))
    return text


def format_options(options: Mapping[str, Any] | Iterable[str], flag: str = "--option") -> tuple[str, ...]:
    """Return options as a configuration holds them: words NAME=VALUE, sorted, with one spelling for each value."""
    if not isinstance(options, Iterable):
        raise UsageError(
            f"{spell_flags(flag)} is {reprlib.repr(options)}: give names with values, as in {{'beta': 0.3}}."
        )
    if isinstance(options, Mapping):
        options = [f"{name}={_format_value(name, value)}" for name, value in options.items()]
    values = parse_options([options] if isinstance(options, str) else options, flag)
    return tuple(f"{name}={_format_value(name, values[name])}" for name in sorted(values))


def _format_value(name: str, value: Any) -> str:
    value = os.fspath(value) if isinstance(value, os.PathLike) else value
    if isinstance(value, str) and value.isprintable() and parse_value(value) == value:
        return value
    try:
        return json.dumps(value, allow_nan=False, separators=(",", ":"), default=lambda array: array.tolist())
    except (ValueError, TypeError, AttributeError) as error:
        raise UsageError(
            f"--option {name} is {reprlib.repr(value)}: use a finite number, a text, True, False, None or a list of "
            "these."
        ) from error


def list_options(function: Any, given: int = 0) -> Declared:
    """List the parameters that a function or class takes by name, after the first ``given`` ones."""
    try:
        parameters = list(inspect.signature(function).parameters.values())
    except (TypeError, ValueError):  # it is no function, which its caller says
        return {}
    named = [one for k, one in enumerate(parameters) if k >= given or one.kind is one.KEYWORD_ONLY]
    return {one.name: one.default for one in named if one.kind in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY)}


def list_network_options(build: Any) -> Declared:
    """List the options of a function (outputs, shape) -> network, or those that its attribute ``options`` has."""
    declared = build.options if isinstance(getattr(build, "options", None), dict) else list_options(build, 2)
    return {name: default for name, default in declared.items() if name != "pretrained"}  # which its flag sets


def is_whole_method(method: Any) -> bool:
    """Return whether a scoring method takes (trajectory, options, progress), and not the trajectory alone."""
    if not callable(method):
        return True
    parameters = list(inspect.signature(method).parameters.values())[:3]
    return sum(one.default is NEEDED and one.kind <= one.POSITIONAL_OR_KEYWORD for one in parameters) == 3


def list_method_options(method: Any) -> Declared:
    """List the options of a scoring method: a Method, or a function."""
    function = method if callable(method) else getattr(method, "score", None)
    declared = list_options(function, 3 if is_whole_method(method) else 1)
    return {name: default for name, default in declared.items() if name not in ("options", "progress")}


def choose_options(declared: Declared, options: Mapping[str, Any], taker: str) -> dict[str, Any]:
    """Return those of the options that a function declares. Raise :class:`UsageError` where it needs another, or has a
    number or a truth value as the default of one that is neither."""
    for name, default in declared.items():
        if default is NEEDED and name not in options:
            raise UsageError(f"{taker} has no default for its parameter {name}: add --option {name}=VALUE.")
        if isinstance(default, int | float) and not isinstance(options.get(name), int | float | None):
            kind = "True or False" if isinstance(default, bool) else f"a number, such as its default {default}"
            raise UsageError(f"--option {name} is {reprlib.repr(options[name])}, but {taker} takes {kind}.")
    return {name: value for name, value in options.items() if name in declared}
