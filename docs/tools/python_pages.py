"""Write the pages of the reference that show the Python API.

The API is what tests/released/api.json lists, and what the programs in the manual import. Signatures and docstrings are
read from the source files, because their form at run time depends on the versions of Python and of the libraries.
"""

from __future__ import annotations

import ast
import importlib
import json
import re
import sys
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from decentralized.former_names import MOVED_APART
from decentralized.utils.args import Config
from docs.tools import ROOT
from docs.tools.command_flags import read_train_flags
from docs.tools.command_pages import group_flags
from docs.tools.markdown_text import (
    fence,
    format_line,
    format_page,
    format_table,
    format_text,
    make_anchor,
    make_sentence,
    quote_all,
    wrap,
)

Function = ast.FunctionDef
LONGEST_SIGNATURE = 88  # characters; a longer signature has a line for each argument
IMPORT = re.compile(r"^from (decentralized[\w.]*) import (\w+(?:, \w+)*)", re.MULTILINE)
# The objects of python.md, by their headings there. All others are building blocks.
MAIN_OBJECTS = {
    "dl.train": "decentralized.train",
    "dl.experiment": "decentralized.experiment",
    "dl.influence": "decentralized.influence",
    "dl.open": "decentralized.open",
    "Run": "decentralized.Run",
    "Experiment": "decentralized.Experiment",
    "Worker": "decentralized.api.run_object.Worker",
    "Model": "decentralized.training.prediction.model_object.Model",
    "UsageError": "decentralized.utils.errors.UsageError",
}

MAIN_INTRODUCTION = """\
This page lists the functions and classes that most programs need. The [manual](../manual/api.md) shows them at work.
The [building blocks](building-blocks.md) are for programs that add an algorithm, a data set or a scoring method.

```python
import decentralized as dl
```"""

KEYWORDS = """\
### Keywords

Each [flag of the command `train`](train.md) is also a keyword of `dl.train`. For example, `--batch_size 16` becomes
`batch_size=16`. A switch takes `True` or `False`, and a flag with several values takes a list. The arguments `workers`
and `graph` stand for `--num_workers` and `--mode`.

The defaults are those of the flags, with two exceptions. `plots` is `False`. `resume` is `True` unless you pass
`overwrite=True`."""

RUN_KEYWORDS = "The methods that have `**flags` take the [flags of the command `prune`](prune.md) as keywords."

BLOCKS_INTRODUCTION = """\
This page lists the functions, classes and registries below the [Python API](python.md), by the module that you import
them from. You need them to [try your own ideas](../manual/own-ideas.md) or to
[extend the project](../development/extending.md). A *registry* holds the names that a flag accepts.

The name of a tensor ends with a letter for each of its dimensions. For example, `rows_ND` has N rows and D columns.

Later versions keep everything that `tests/released/api.json` lists. Other members of these classes may change."""


@dataclass(frozen=True)
class Entry:
    """A function, a class or a registry, with the module that programs import it from."""

    module: str
    name: str
    value: Any


def write_python_pages() -> dict[str, str]:
    """Return the text of each page by the name of its file."""
    main_entries = {heading: load_entry(path) for heading, path in MAIN_OBJECTS.items()}
    entries = list_entries()
    classes = [entry.value for entry in entries if isinstance(entry.value, type)]

    main_blocks = [MAIN_INTRODUCTION]
    for heading, entry in main_entries.items():
        main_blocks += [f"## {heading}", *describe_entry(entry, "###", classes)]
        if heading == "dl.train":
            main_blocks += [KEYWORDS, format_keywords()]
        if heading == "Run":
            main_blocks += ["### Keywords of the methods", RUN_KEYWORDS]

    main_objects = {id(entry.value) for entry in main_entries.values()}
    other_blocks = [BLOCKS_INTRODUCTION]
    for entry in entries:
        if id(entry.value) in main_objects:
            continue
        if f"## {entry.module}" not in other_blocks:
            other_blocks.append(f"## {entry.module}")
        other_blocks += [f"### {entry.name}", *describe_entry(entry, "####", classes)]

    return {
        "python.md": format_page("Python API", main_blocks),
        "building-blocks.md": format_page("Python building blocks", other_blocks),
    }


def format_keywords() -> str:
    """Return the table of the keywords of dl.train."""
    rows = []
    for group, flags in group_flags(list(read_train_flags().values())).items():
        rows.append([f"[{group}](train.md#{make_anchor(group)})", quote_all(flag.name for flag in flags)])
    return format_table(["subject", "keywords"], rows)


# ---- what belongs to the API ----------------------------------------------------------------------------------------


def load_entry(path: str) -> Entry:
    """Import what a dotted path names. The path may be a former one."""
    module_name, _, name = path.rpartition(".")
    module = importlib.import_module(module_name)
    return Entry(module.__name__, name, getattr(module, name))


def list_entries() -> list[Entry]:
    """List each object of the API once: as the manual imports it, or else under the name that it has today."""
    released = json.loads((ROOT / "tests" / "released" / "api.json").read_text(encoding="utf-8"))
    paths = [name for name in released if "." in name and " " not in name]  # the other names are commands
    entries = {}
    for entry in map(load_entry, paths):
        entries[id(entry.value)] = find_origin(entry)
    for page in sorted(ROOT.glob("docs/manual/*.md")):
        for module, names in IMPORT.findall(page.read_text(encoding="utf-8")):
            for name in names.split(", "):
                entry = load_entry(f"{module}.{name}")
                entries[id(entry.value)] = entry
    return sorted(entries.values(), key=lambda entry: (entry.module, entry.name.lower()))


def find_origin(entry: Entry) -> Entry:
    """Return an object under the module and the name with which the source defines it."""
    if callable(entry.value):
        return Entry(entry.value.__module__, entry.value.__name__, entry.value)
    later_places = MOVED_APART.get(entry.module.removeprefix("decentralized."), "").split()
    # The registry comes first, since other modules give its tables further names.
    for module_name in ("decentralized.utils.registry", entry.module, *map("decentralized.{}".format, later_places)):
        for name, value in vars(importlib.import_module(module_name)).items():
            if value is entry.value:
                return Entry(module_name, name, value)
    return entry


@cache
def read_source(module_name: str) -> tuple[dict[str, ast.stmt], list[str]]:
    """Return the definitions at the top of a module by their names, and the lines of its file."""
    text = Path(str(sys.modules[module_name].__file__)).read_text(encoding="utf-8")
    definitions = {name: node for node in ast.parse(text).body if (name := find_defined_name(node))}
    return definitions, text.splitlines()


def find_defined_name(node: ast.stmt) -> str | None:
    """Return the name that a statement defines, if it defines one."""
    if isinstance(node, Function | ast.ClassDef):
        return node.name
    target = node.targets[0] if isinstance(node, ast.Assign) else getattr(node, "target", None)
    return target.id if isinstance(target, ast.Name) else None


def find_comment(node: ast.stmt, lines: list[str]) -> str:
    """Return the comment at the end of the first line of a statement."""
    return re.sub(r" *\b(noqa|type|fmt):.*", "", lines[node.lineno - 1].partition("  # ")[2])


# ---- functions, classes and registries ------------------------------------------------------------------------------


def describe_entry(entry: Entry, level: str, classes: list[type]) -> list[str]:
    """Return the blocks on an object. ``level``: of the headings of its members. ``classes``: all that are listed."""
    origin = find_origin(entry)
    definitions, lines = read_source(origin.module)
    node = definitions[origin.name]
    if isinstance(node, ast.ClassDef):
        return describe_class(entry.value, level, classes)
    if isinstance(node, Function):
        is_command = any(ast.unparse(decorator) == "command" for decorator in node.decorator_list)
        if is_command:  # the decorator changes the signature
            signature = f"{entry.name}(argv: Sequence[object] | str | None = None) -> int"
        else:
            signature = format_signature(entry.name, node)
        return [fence(signature, "python"), *format_text(ast.get_docstring(node))]

    names = f"*Names:* {quote_all(entry.value)}." if entry.value else "This registry starts empty."
    comment = make_sentence(format_line(find_comment(node, lines)))
    return [wrap(text) for text in (comment, names) if text]


def describe_class(kind: type, level: str, classes: list[type]) -> list[str]:
    """Return the blocks on a class, with the members that it inherits from classes that have no entry."""
    node = read_source(kind.__module__)[0][kind.__name__]
    assert isinstance(node, ast.ClassDef)
    listed_bases = [base for base in kind.__mro__[1:] if base in classes]
    methods: dict[str, Function] = {}
    attributes: dict[str, str] = {}
    for base in reversed(kind.__mro__):
        is_listed_elsewhere = any(issubclass(listed, base) for listed in listed_bases)
        is_group_of_flags = issubclass(kind, Config) and base is not kind
        if not base.__module__.startswith("decentralized.") or is_listed_elsewhere or is_group_of_flags:
            continue
        definitions, lines = read_source(base.__module__)
        base_node = definitions.get(base.__name__)  # a class that a function has made has no source
        for member in getattr(base_node, "body", []):
            name = find_defined_name(member)
            if name is None or (name.startswith("_") and name not in ("__init__", "__call__")):
                continue
            if isinstance(member, Function):
                if not is_setter(member):
                    methods[name] = member
            elif not issubclass(kind, Config):
                attributes[name] = format_attribute(member, lines)

    constructor = methods.pop("__init__", None)
    blocks = [fence(format_class(kind, node, constructor, list(attributes.values())), "python")]
    blocks += format_text(ast.get_docstring(node))
    if constructor is not None:
        blocks += format_text(ast.get_docstring(constructor))
        blocks += describe_set_attributes(constructor)
    if issubclass(kind, Config):
        command = "train" if kind is Config else "prune"
        blocks.append(f"Its fields are the [flags of `{command}`]({command}.md).")
    for name, method in methods.items():
        heading = f"{kind.__name__}.{name}".replace("__", r"\_\_")
        blocks += [f"{level} {heading}", fence(format_member(method), "python")]
        blocks += format_text(ast.get_docstring(method))
    return blocks


def describe_set_attributes(constructor: Function) -> list[str]:
    """Return a paragraph with the public attributes that a constructor sets, or nothing if it sets none."""
    names = set()
    for node in ast.walk(constructor):
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and ast.unparse(node.value) == "self":
            names.add(node.attr)
    public_names = sorted(name for name in names if not name.startswith("_"))
    return [wrap(f"*Attributes:* {quote_all(public_names)}.")] if public_names else []


def is_setter(method: Function) -> bool:
    """Return whether a method sets a property."""
    return any(ast.unparse(decorator).endswith(".setter") for decorator in method.decorator_list)


def format_class(kind: type, node: ast.ClassDef, constructor: Function | None, attributes: list[str]) -> str:
    """Return the head of a class with its attributes and the signature of its constructor."""
    bases = ", ".join(map(ast.unparse, node.bases)) if not issubclass(kind, Config) else ""
    lines = [f"@{ast.unparse(decorator)}" for decorator in node.decorator_list]
    lines.append(f"class {node.name}({bases})" if bases else f"class {node.name}")
    members = list(attributes)
    if constructor is not None:
        members += format_signature("__init__", constructor, is_method=True).splitlines()
    return "\n".join([*lines, *(f"    {member}" for member in members)])


def format_attribute(node: ast.stmt, lines: list[str]) -> str:
    """Return a field or a constant of a class with its comment."""
    comment = find_comment(node, lines)
    return f"{ast.unparse(node)}  # {comment}" if comment else ast.unparse(node)


def format_member(method: Function) -> str:
    """Return the signature of a method, or the name and the type of a property."""
    decorators = [ast.unparse(decorator) for decorator in method.decorator_list]
    if any(decorator.endswith("property") for decorator in decorators):
        return f"{method.name}: {ast.unparse(method.returns)}" if method.returns else method.name
    shown = [f"@{name}" for name in decorators if name in ("abstractmethod", "classmethod", "staticmethod")]
    return "\n".join([*shown, format_signature(method.name, method, is_method="staticmethod" not in decorators)])


def format_signature(name: str, function: Function, is_method: bool = False) -> str:
    """Return the name of a function with its arguments and its result. A method is shown without ``self``."""
    arguments = list_arguments(function.args)[1 if is_method else 0 :]
    result = f" -> {ast.unparse(function.returns)}" if function.returns else ""
    signature = f"{name}({', '.join(arguments)}){result}"
    if len(signature) <= LONGEST_SIGNATURE:
        return signature
    return "\n".join([f"{name}(", *(f"    {argument}," for argument in arguments), f"){result}"])


def list_arguments(arguments: ast.arguments) -> list[str]:
    """List the arguments of a function as they are written, with their types and defaults."""
    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [None] * (len(positional) - len(arguments.defaults)) + arguments.defaults
    parts = list(map(format_argument, positional, defaults))
    if arguments.posonlyargs:
        parts.insert(len(arguments.posonlyargs), "/")
    if arguments.vararg or arguments.kwonlyargs:
        parts.append(f"*{format_argument(arguments.vararg)}" if arguments.vararg else "*")
    parts += map(format_argument, arguments.kwonlyargs, arguments.kw_defaults)
    if arguments.kwarg:
        parts.append(f"**{format_argument(arguments.kwarg)}")
    return parts


def format_argument(argument: ast.arg, default: ast.expr | None = None) -> str:
    """Return one argument with its type and its default."""
    return f"{ast.unparse(argument)} = {ast.unparse(default)}" if default else ast.unparse(argument)
