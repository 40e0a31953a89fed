"""Write the pages of the reference that show the Python API.

MAIN_OBJECTS and BUILDING_BLOCKS list the API. Signatures and docstrings are read from the source files, because their
form at run time depends on the versions of Python and of the libraries.
"""

from __future__ import annotations

import ast
import importlib
import re
import sys
from collections.abc import Collection
from functools import cache
from pathlib import Path
from typing import Any

from decentralized.utils.args import Config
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
# The objects of python.md, by their headings there.
MAIN_OBJECTS = {
    "dl.train": "decentralized.train",
    "dl.experiment": "decentralized.experiment",
    "dl.influence": "decentralized.influence",
    "dl.open": "decentralized.open",
    "Run": "decentralized.Run",
    "Experiment": "decentralized.Experiment",
    "Worker": "decentralized.api.run_object.Worker",
    "Model": "decentralized.extras.prediction.model_object.Model",
}
# The further names that the manual shows, each with the members that it shows.
BUILDING_BLOCKS = {
    "decentralized.attribution.harm.find_harmful_samples": "",
    "decentralized.communication.linear_round.Line": "__init__",
    "decentralized.communication.linear_round.Nonlinear": "",
    "decentralized.data.core.arrays.Arrays": (
        "inputs_n targets_n test_inputs_m test_targets_m task sources owners vocabulary"
    ),
    "decentralized.data.dataset_loader.load_dataset": "",
    "decentralized.data.tasks.classification.Classification": "__init__",
    "decentralized.data.tasks.language.Language": "__init__",
    "decentralized.data.tasks.multilabel.Multilabel": "__init__",
    "decentralized.data.tasks.regression.Regression": "of",
    "decentralized.training.measuring.observers.Observer": "begin round evaluation",
    "decentralized.training.predict.open_model": "",
    "decentralized.training.protocols.gossip.Gossip": "rows_alone states mixing after",
    "decentralized.training.setup.build.build": "",
    "decentralized.training.setup.privacy.epsilon": "",
    "decentralized.training.trainer.train": "",
    "decentralized.utils.config.pruning_flags.PruningConfig": "",
    "decentralized.utils.errors.UsageError": "",
    "decentralized.utils.registry.DATASETS": "",
}

MAIN_INTRODUCTION = """\
This page lists the functions and classes that most programs need. The [manual](../manual/api.md) shows them at work.
The [building blocks](building-blocks.md) are for programs that add an algorithm, a data set or a callback.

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
This page lists the names that the manual uses beside the [Python API](python.md), by the module that you import them
from. A class has only the members that the manual shows. Its other members, and all other modules, may change in any
version.

The name of a tensor ends with a letter for each of its dimensions. For example, `rows_ND` has N rows and D columns."""


def write_python_pages() -> dict[str, str]:
    """Return the text of each page by the name of its file."""
    main_blocks = [MAIN_INTRODUCTION]
    for heading, path in MAIN_OBJECTS.items():
        main_blocks += [f"## {heading}", *describe_object(path, "###")]
        if heading == "dl.train":
            main_blocks += [KEYWORDS, format_keywords()]
        if heading == "Run":
            main_blocks += ["### Keywords of the methods", RUN_KEYWORDS]

    other_blocks = [BLOCKS_INTRODUCTION]
    for path, members in BUILDING_BLOCKS.items():
        module_name, _, name = path.rpartition(".")
        if f"## {module_name}" not in other_blocks:
            other_blocks.append(f"## {module_name}")
        other_blocks += [f"### {name}", *describe_object(path, "####", members.split())]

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


# ---- the source ------------------------------------------------------------------------------------------------------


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


def describe_object(path: str, level: str, members: Collection[str] | None = None) -> list[str]:
    """Return the blocks on what a dotted path names. ``level`` and ``members``: see :func:`describe_class`."""
    module_name, _, name = path.rpartition(".")
    value: Any = getattr(importlib.import_module(module_name), name)
    if isinstance(value, type):
        return describe_class(value, level, members)
    if callable(value):
        function = read_source(value.__module__)[0][value.__name__]
        assert isinstance(function, Function)
        return [fence(format_signature(name, function), "python"), *format_text(ast.get_docstring(function))]

    definitions, lines = read_source(module_name)
    comment = make_sentence(format_line(find_comment(definitions[name], lines)))
    return [wrap(comment), wrap(f"*Names:* {quote_all(value)}.")]


def describe_class(kind: type, level: str, members: Collection[str] | None) -> list[str]:
    """Return the blocks on a class, also on the members that it inherits from classes of the project.

    ``level``: of the headings of its methods. ``members``: those that are shown, or None for all public ones."""
    node = read_source(kind.__module__)[0][kind.__name__]
    assert isinstance(node, ast.ClassDef)
    methods: dict[str, Function] = {}
    attributes: dict[str, str] = {}
    for base in reversed(kind.__mro__):
        if not base.__module__.startswith("decentralized."):
            continue
        definitions, lines = read_source(base.__module__)
        base_node = definitions.get(base.__name__)  # a class that a function has made has no source
        for member in getattr(base_node, "body", []):
            name = find_defined_name(member)
            if name is None or not is_shown(name, members):
                continue
            if not isinstance(member, Function):
                attributes[name] = format_attribute(member, lines)
            elif not is_setter(member):
                methods[name] = member
    if missing := set(members or ()) - methods.keys() - attributes.keys():
        raise LookupError(f"{kind.__name__} has no {', '.join(sorted(missing))}, which BUILDING_BLOCKS lists.")

    constructor = methods.pop("__init__", None)
    blocks = [fence(format_class(kind, node, constructor, list(attributes.values())), "python")]
    blocks += format_text(ast.get_docstring(node))
    if constructor is not None:
        blocks += format_text(ast.get_docstring(constructor))
    if constructor is not None and members is None:
        blocks += describe_set_attributes(constructor)
    if issubclass(kind, Config):
        blocks.append("Its fields are the [flags of `prune`](prune.md). Pass them as keywords.")
    for name, method in methods.items():
        heading = f"{kind.__name__}.{name}".replace("__", r"\_\_")
        blocks += [f"{level} {heading}", fence(format_member(method), "python")]
        blocks += format_text(ast.get_docstring(method))
    return blocks


def is_shown(name: str, members: Collection[str] | None) -> bool:
    """Return whether a member is among those that are listed, or public where none are."""
    if members is not None:
        return name in members
    return not name.startswith("_") or name in ("__init__", "__call__")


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
