"""What the project offers, as text: every flag of its commands, and to programs functions, classes and names.

tests/released/api.json lists what was released, and test_released_api.py holds the project to it.

    python -m tests.project.released_api                  write the list anew, with new flags and commands
    python -m tests.project.released_api data.task.Task   and this, which is new in it

A function is its arguments, a registry its names. A class is its methods, its constants, and what else an object 'has';
'()' makes one. A flag is what it takes (? + *: how many, as argparse says), its default and its choices; a command may
have the flags that another has ('like'), except those that are null.
"""

from __future__ import annotations

import argparse
import ast
import contextlib
import dataclasses
import importlib
import inspect
import json
import re
import runpy
import signal
import sys
import tomllib
import types
import warnings
from collections.abc import Collection, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any
from unittest import mock

from decentralized.commands import COMMANDS
from decentralized.utils.stored.formats import FORMAT
from tests import ROOT

LIST = ROOT / "tests" / "released" / "api.json"
ALL = "all of its choices"  # a default that grows with them
CORES = "one per core"  # a default that follows the machine, as its help says
Flag = dict[str, Any]

# ---- the command line -----------------------------------------------------------------------------------------------


class Reached(BaseException):
    """A command asks its parser: what comes after is not run."""


def parser_of(command: str) -> argparse.ArgumentParser:
    """The first parser that a command asks: 'python main.py', 'python -m data.index', or a script of pyproject.toml,
    which may have a subcommand: 'decentralized export'."""
    words = [command] if command.startswith("python ") else command.split()

    def reached(parser: argparse.ArgumentParser, *_: object, **__: object) -> None:
        raise Reached(parser)

    with contextlib.ExitStack() as changed:
        for what, name, new in (
            (argparse.ArgumentParser, "parse_known_args", reached),
            (signal, "signal", mock.DEFAULT),
            (sys, "argv", [*words, "--help"]),
            (sys, "path", [str(ROOT), *sys.path]),
            (sys, "excepthook", sys.excepthook),
        ):
            changed.enter_context(mock.patch.object(what, name, new))
        changed.enter_context(mock.patch.dict("utils.registry.NETWORKS"))  # a benchmark adds some of its own
        changed.enter_context(warnings.catch_warnings(action="ignore"))
        try:
            if command.startswith("python "):
                module = command.split()[-1].removesuffix(".py")
                if module in sys.modules:  # another test has imported it, and runpy cannot run it under a former name
                    changed.callback(sys.modules.__setitem__, module, sys.modules.pop(module))
                runpy.run_module(module, run_name="__main__")
            else:
                place = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"][words[0]]
                module, _, function = place.partition(":")
                getattr(importlib.import_module(module), function)()
        except Reached as found:
            return found.args[0]
        except SystemExit:  # it is another project's command, with a fence around it
            pass
        except ModuleNotFoundError as error:  # and that is not installed
            if (ROOT / str(error.name).split(".")[0]).exists():
                raise
    return argparse.ArgumentParser()


def flags_of(parser: argparse.ArgumentParser) -> dict[str, Flag]:
    """What may be typed: flags by all their names, other arguments by their places, those of subcommands by both."""
    found: dict[str, Flag] = {}
    settings = settings_of(parser)
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, further in action.choices.items():
                found |= {f"{name} {flag}": said for flag, said in flags_of(further).items()}
        elif action.dest != "help":
            place = f"argument {sum(name.startswith('argument') for name in found) + 1}"
            found[", ".join(action.option_strings) or place] = about(action, settings.get(action.dest, {}))
    return found


def settings_of(parser: argparse.ArgumentParser) -> dict[str, Flag]:
    """Defaults and choices where flags are the fields of a configuration, whose parser does not know them."""
    from decentralized.utils.args import Config

    kinds = [Config]
    for kind in kinds:
        kinds += kind.__subclasses__()
        if {f.name for f in dataclasses.fields(kind)} == {action.dest for action in parser._actions} - {"help"}:
            made = kind()
            return {
                f.name: {"default": getattr(made, f.name), "choices": f.metadata["choices"]}
                for f in dataclasses.fields(kind)
            }
    return {}


def about(action: argparse.Action, setting: Flag) -> Flag:
    """A flag in a few words."""
    choices = setting.get("choices") or action.choices
    default = setting.get("default", None if action.default is argparse.SUPPRESS else action.default)
    default = list(default) if isinstance(default, tuple) else default
    default = default.as_posix() if isinstance(default, Path) else default
    found: Flag = {"takes": taken(action)}
    if default is not None:
        found["default"] = ALL if choices and default == list(choices) else default
    if default is not None and re.search(r"one (a|per) core", action.help or ""):
        found["default"] = CORES
    if choices:
        found["choices"] = list(choices)
    if action.required and action.option_strings:
        found["required"] = True
    return found


def taken(action: argparse.Action) -> str:
    """What follows a flag: text, or the kind of number that it makes of text."""
    if action.nargs == 0:
        return "nothing"
    if any(name.startswith("--no-") for name in action.option_strings):
        return f"True or False{action.nargs}"
    made = action.type if callable(action.type) else str
    kind = "other text"
    for text, name in (("1", "whole number"), ("0.5", "number"), ("text", "text")):
        with contextlib.suppress(ValueError, TypeError, argparse.ArgumentTypeError):
            made(text)
            kind = name
    return f"{kind}{action.nargs or ''}"


# ---- programs -------------------------------------------------------------------------------------------------------


class Written(str):
    """A default as it is written."""

    __repr__ = str.__str__


def written(value: object) -> Written:
    """A value as a program would write it; '...' where it has no name."""
    if isinstance(value, tuple):
        return Written(f"({''.join(f'{written(one)}, ' for one in value).rstrip()})")
    plain = value is None or isinstance(value, bool | int | float | str)
    name = repr(value) if plain else getattr(value, "__name__", "")
    return Written(name if plain or name.isidentifier() else "...")


def arguments(function: Any, bound: bool = False) -> str:
    """'(a, b=1, *, c)'; ``bound``: without the first."""
    empty, signature = inspect.Parameter.empty, inspect.signature(function)
    parameters = [
        p.replace(annotation=empty, default=empty if p.default is empty else written(p.default))
        for p in list(signature.parameters.values())[bound:]
    ]
    text = str(signature.replace(parameters=parameters, return_annotation=empty))
    return text.replace(f"rules={FORMAT}", "rules=FORMAT")  # the current one, whichever that is


@cache
def tree_of(module: str) -> ast.Module:
    """The source of a module."""
    return ast.parse(inspect.getsource(sys.modules[module]))


def set_by(kind: type) -> Iterator[str]:
    """The attributes that the methods of a class set."""
    for node in ast.walk(tree_of(kind.__module__)):
        if isinstance(node, ast.ClassDef) and node.name == kind.__name__:
            for inner in ast.walk(node):
                if isinstance(inner, ast.Attribute) and isinstance(inner.ctx, ast.Store):
                    if ast.unparse(inner.value) == "self":
                        yield inner.attr


def class_of(kind: type) -> dict[str, Any]:
    """The public members of a class; 'to write': those that a subclass has to bring."""
    found: dict[str, Any] = {}
    fields = {f.name: None for f in dataclasses.fields(kind)} if dataclasses.is_dataclass(kind) else {}
    # Those of a configuration are listed as flags.
    has = {} if hasattr(kind, "changing_results") else {name: None for name in fields if not name.startswith("_")}
    if not issubclass(kind, BaseException) and not getattr(kind, "_is_protocol", False):
        found["()"] = arguments(kind) if has or not fields else "(**flags)"
    if to_write := vars(kind).get("__abstractmethods__"):
        found["to write"] = sorted(to_write)
    for one in reversed([one for one in kind.__mro__ if (ROOT / one.__module__.split(".")[0]).exists()]):
        for name in (*inspect.get_annotations(one), *set_by(one), *vars(one)):
            value = inspect.getattr_static(kind, name, None)
            if name.startswith("_") or name in fields:
                continue
            if isinstance(value, classmethod | staticmethod | types.FunctionType):
                found[name] = arguments(getattr(kind, name), isinstance(value, types.FunctionType))
            elif isinstance(value, bool | int | float | str):
                found[name] = f"= {written(value)}"
            else:
                has[name] = None
    return found | ({"has": list(has)} if has else {})


def offered(path: str) -> Any:
    """What a program gets by an import path: see above."""
    module, _, name = path.rpartition(".")
    value = getattr(importlib.import_module(module), name)
    if isinstance(value, type):
        return class_of(value)
    if isinstance(value, Mapping | tuple):
        return list(value)
    return arguments(value) if callable(value) else "value"


# ---- the list -------------------------------------------------------------------------------------------------------


def released() -> dict[str, Any]:
    """The list, with all flags of every command."""
    listed = json.loads(LIST.read_text())
    for name, entry in listed.items():
        while "like" in entry:
            entry = listed[entry["like"]] | {flag: about for flag, about in entry.items() if flag != "like"}
        listed[name] = {k: v for k, v in entry.items() if v is not None} if is_command(name) else entry
    return listed


@cache
def now(name: str) -> Any:
    """What is offered by that name of the list."""
    return flags_of(parser_of(name)) if is_command(name) else offered(name)


def is_command(name: str) -> bool:
    """Whether a name of the list is typed, not imported."""
    return "." not in name or " " in name


def list_unlisted_commands(listed: Collection[str]) -> list[str]:
    """The commands that these names lack. Benchmarks are no interface, except those that are listed already."""
    return [f"decentralized {name}" for name in COMMANDS if f"decentralized {name}" not in listed]


def write(new: Collection[str]) -> None:
    """Write the list anew. Of a class that is listed already only the members that are."""
    listed = json.loads(LIST.read_text()) if LIST.exists() else {}
    new = [*new, *list_unlisted_commands(listed)]
    # Commands first: runpy cannot run a module that has been imported by its former name.
    entries: dict[str, Any] = {name: now(name) for name in sorted({*listed, *new}, key=is_command, reverse=True)}
    whole = dict(entries)
    for name in listed.keys() - set(new):
        then, entry = listed[name], entries[name]
        if not then:  # another project's flags
            entries[name] = then
        elif "like" in then:
            alike = whole[then["like"]]
            own = {k: entry.get(k) for k in alike | entry if alike.get(k) != entry.get(k)}
            entries[name] = {"like": then["like"]} | own
        elif isinstance(then, dict) and not is_command(name):
            entries[name] = {k: v for k, v in entry.items() if k in then}
            if "has" in then:
                entries[name]["has"] = [attribute for attribute in entry["has"] if attribute in then["has"]]
    ordered = sorted(entries.items(), key=lambda item: (not is_command(item[0]), "like" in item[1], item[0]))
    LIST.write_text(lines(dict(ordered), 2) + "\n")


def lines(value: Any, depth: int, indent: str = "") -> str:
    """JSON with a line for each entry down to a depth."""
    if depth == 0 or not isinstance(value, dict) or not value:
        return json.dumps(value)
    entries = (f"{indent}  {json.dumps(k)}: {lines(v, depth - 1, indent + '  ')}" for k, v in value.items())
    return "{\n" + ",\n".join(entries) + f"\n{indent}}}"


if __name__ == "__main__":
    sys.path.insert(0, str(ROOT))
    write(sys.argv[1:])
