"""What was released is there and means what it meant: flags, functions, classes and names of tests/released/api.json.

A new flag or command must join the list; anything else is free to add.
A deliberate correction of a default, or of what else is said below, goes into the list by hand.
"""

from __future__ import annotations

import ast
import contextlib
import re
from collections.abc import Iterator
from typing import Any
from unittest import mock

import pytest
import torch

from decentralized.utils import registry
from decentralized.utils.args import Config
from tests.project.released_api import Flag, is_command, list_unlisted_commands, now, released


def test_nothing_that_was_released_is_gone():
    found: dict[str, list[str]] = {}  # what is wrong, and with what: many commands have the flags of main.py
    for name, then in released().items():
        try:
            wrong = list((changed_flags if is_command(name) else changed)(then, now(name)))
        except (ImportError, AttributeError, KeyError) as error:
            wrong = [f"it is gone ({error})"]
        for what in wrong:
            found.setdefault(what, []).append(name)
    if found:
        lines = (f"{names[0]}{' and others' * (len(names) > 1)}: {what}" for what, names in found.items())
        pytest.fail("\n".join(lines), pytrace=False)


def test_every_command_and_every_flag_is_listed():
    commands = {name: flags for name, flags in released().items() if is_command(name)}
    missing = list_unlisted_commands(commands)
    for name, flags in commands.items():
        if flags:  # else they are another project's
            missing += [f"{name} {flag}" for flag in now(name) if flag not in flags]
    assert not missing, "run 'python -m tests.project.released_api'"


def changed_flags(then: dict[str, Flag], here: dict[str, Flag]) -> Iterator[str]:
    """What is wrong for those who type what was right."""
    spelled = {name: flag for names, flag in here.items() for name in names.split(", ")}
    for names, flag in then.items():
        missing = [name for name in names.split(", ") if name not in spelled]
        if missing:
            yield f"{missing[0]} is gone"
            continue
        name = names.split(", ")[0]
        found = spelled[name]
        wider = (flag["takes"].replace("+", "*"), flag["takes"].replace("whole number", "number"))  # what was right is
        if found["takes"] not in (flag["takes"], *wider):
            yield f"{name} takes {found['takes']}, and took {flag['takes']}"
        if found.get("default") != flag.get("default"):
            yield f"{name} is {found.get('default')} by default, and was {flag.get('default')}"
        if "choices" in found and "choices" not in flag:
            yield f"{name} takes no other than {', '.join(found['choices'])}"
        for choice in flag.get("choices", ()):
            if choice not in found.get("choices", (choice,)):
                yield f"{name} {choice} is gone"
        if "required" in found and "required" not in flag:
            yield f"{name} has to be given"
    known = {name for names in then for name in names.split(", ")}
    subcommands = {find_subcommand(names) for names in then}
    for names, flag in here.items():
        if find_subcommand(names) in ("", *subcommands) and not known & set(names.split(", ")):
            if "required" in flag or ("argument" in names and flag["takes"][-1] not in "?*"):
                yield f"{names} has to be given"


def find_subcommand(names: str) -> str:
    """Return the words before a flag or an argument: 'train' of 'train --key'."""
    return re.split(r"-|argument", names)[0].strip()


def changed(then: Any, here: Any) -> Iterator[str]:
    """What is wrong for programs that were right."""
    if type(then) is not type(here):
        yield f"it is {here}, and was {then}"
    elif isinstance(then, list):
        yield from (f"{name} is gone" for name in then if name not in here)
    elif isinstance(then, dict):
        members, written = members_of(here), then.get("to write", ())
        yield from (f"a subclass has to have {name}" for name in here.get("to write", ()) if name not in written)
        for name, member in members_of(then).items():
            if name not in members:
                yield f"{name} is gone"
            else:
                yield from (f"{name}: {what}" for what in changed(member, members[name]))
    elif then.startswith("(") and here.startswith("("):
        yield from changed_call(then, here)
    elif then != here and not (then == VALUE and here.startswith("= ")):
        yield f"it is {here.removeprefix('= ')}, and was {then.removeprefix('= ')}"


VALUE = "a value"


def members_of(entry: dict[str, Any]) -> dict[str, str]:
    """The members of a class by name."""
    return dict.fromkeys(entry.get("has", ()), VALUE) | {k: v for k, v in entry.items() if k not in ("has", "to write")}


def changed_call(then: str, here: str) -> Iterator[str]:
    """What is wrong with calls that were right."""
    old, new = arguments_of(then), arguments_of(here)
    for name, (place, default) in old.items():
        if name not in new:
            yield f"its argument '{name}' is gone"
        elif place is not None and new[name][0] != place:
            yield f"its argument '{name}' is not the {place}. any more"
        elif default is not None and new[name][1] != default:
            yield f"its argument '{name}' is {new[name][1]} by default, and was {default}"
    for name, (_, default) in new.items():
        if name not in old and default is None:
            yield f"its argument '{name}' has to be given"


def arguments_of(text: str) -> dict[str, tuple[int | None, str | None]]:
    """The arguments in '(a, b=1, *, c, **d)': the place of each, None where it is given by name alone, and its default,
    None where there is none."""
    function = ast.parse(f"def f{text}: pass").body[0]
    assert isinstance(function, ast.FunctionDef)
    given = function.args
    first = [*given.posonlyargs, *given.args]
    defaults = [*[None] * (len(first) - len(given.defaults)), *given.defaults, *given.kw_defaults]
    found: dict[str, tuple[int | None, str | None]] = {}
    for i, (argument, default) in enumerate(zip([*first, *given.kwonlyargs], defaults, strict=True)):
        found[argument.arg] = (i + 1 if i < len(first) else None, ast.unparse(default) if default else None)
    rest = {"*": given.vararg, "**": given.kwarg}
    return found | {f"{stars}{argument.arg}": (None, "") for stars, argument in rest.items() if argument}


# ---- programs that add something of their own ---------------------------------------------------------------------


def test_what_a_program_registers_is_given_what_it_was():
    """Functions as programs wrote them, which take all that they were offered."""
    from decentralized.communication.mixing_weights import metropolis_hastings
    from decentralized.data.core.arrays import Arrays
    from decentralized.data.tasks.classification import Classification
    from decentralized.networks import load_model
    from decentralized.training.setup.build import build
    from decentralized.workers.optimizers import SGD

    given = {}

    def data(path, options):
        given["data"] = options.image_size, options.download, options.progress, options.history, options.horizon
        pictures, labels = torch.arange(6400).to(torch.uint8).view(100, 1, 8, 8), torch.arange(100) % 2
        return Arrays(pictures, labels, pictures, labels, Classification(("a", "b")))

    def network(outputs, shape):
        given["network"] = outputs, shape
        return load_model("mlp", outputs, shape)

    def shards(labels_n, num_workers, seed, alpha, min_shard, self_balancing, node_datasize, sizes, shards_per_worker,
               owner_n):  # fmt: skip
        given["shards"] = alpha, min_shard, self_balancing, node_datasize, sizes, shards_per_worker, owner_n
        return [torch.arange(k, len(labels_n), num_workers).numpy() for k in range(num_workers)]

    def graph(num_workers, seed, path, neighbors, base_neighbors, torus, branches, positions_NX, **_):
        given["graph"] = path, neighbors, base_neighbors, torus, branches, positions_NX
        return (metropolis_hastings(torch.ones(num_workers, num_workers).numpy()),)

    def optimizer(momentum, weight_decay, beta2, eps):
        given["optimizer"] = momentum, weight_decay, beta2, eps
        return SGD(momentum, weight_decay)

    own = {"DATASETS": data, "NETWORKS": network, "PARTITIONS": shards, "TOPOLOGIES": graph, "OPTIMIZERS": optimizer}
    with contextlib.ExitStack() as registered:
        for name, function in own.items():
            registered.enter_context(mock.patch.dict(getattr(registry, name), own=function))
        build(Config(dataset_name="own", model="own", partition="own", mode="own", optimizer="own", num_workers=4))
    assert given == {
        "data": (None, False, True, 14, 3),
        "network": (2, (1, 8, 8)),
        "shards": (0.8, 10, False, None, (), 2, None),
        "graph": (None, 3, 1, (), 2, None),
        "optimizer": (0.9, 5e-4, 0.999, 1e-8),
    }


# ---- the test itself can fail -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "then, here, what",
    [
        ("(a, b=1, *, c=2)", "(a, b=1, d=0, *, e=5, c=2, **f)", None),
        ("(a, *, b)", "(a, b=1)", None),
        ("(a)", "(*, a)", "'a' is not the 1. any more"),
        ("(a, b=1)", "(b=1, a=0)", "'a' is not the 1. any more"),
        ("(a, b=1)", "(a, c=1)", "'b' is gone"),
        ("(a, b=1)", "(a, b=2)", "'b' is 2 by default, and was 1"),
        ("(a, b=1)", "(a, b)", "'b' is None by default"),
        ("(a)", "(a, b)", "'b' has to be given"),
        ("(a, **b)", "(a, c=1)", "'**b' is gone"),
        (["x", "y"], ["y", "z", "x"], None),
        (["x", "y"], ["y"], "x is gone"),
        ({"has": ["a"], "b": "()", "c": "= 1"}, {"a": "= 2", "b": "(d=1)", "c": "= 1", "has": ["e"]}, None),
        ({"has": ["a"]}, {"a": "()"}, "a: it is (), and was a value"),
        ({"has": ["a"]}, {}, "a is gone"),
        ({"b": "()"}, {"b": "(c)"}, "b: its argument 'c' has to be given"),
        ({"c": "= 1"}, {"c": "= 2"}, "c: it is 2, and was 1"),
        ({"to write": ["b"]}, {"to write": ["b", "c"]}, "a subclass has to have c"),
    ],
)
def test_what_breaks_programs_is_said(then, here, what):
    found = list(changed(then, here))
    assert found == [] if what is None else what in found[0]


@pytest.mark.parametrize(
    "change, what",
    [
        ({"--more": {"takes": "text"}, "--lr": {"takes": "number", "default": 0.1, "choices": [0.1, 1, 2]}}, None),
        ({"--lr": None}, "--lr is gone"),
        ({"--quiet, --no-quiet": None, "--quiet": {"takes": "True or False?"}}, "--no-quiet is gone"),
        ({"--lr": {"takes": "number", "default": 0.2, "choices": [0.1, 1]}}, "--lr is 0.2 by default, and was 0.1"),
        ({"--lr": {"takes": "number", "default": 0.1, "choices": [0.1]}}, "--lr 1 is gone"),
        ({"--lr": {"takes": "text", "default": 0.1, "choices": [0.1, 1]}}, "--lr takes text, and took number"),
        ({"argument 1": {"takes": "text", "choices": ["a"]}}, "argument 1 takes no other than a"),
        ({"argument 1": {"takes": "text", "required": True}}, "argument 1 has to be given"),
        ({"argument 2": {"takes": "text"}}, "argument 2 has to be given"),
        ({"--new": {"takes": "text", "required": True}}, "--new has to be given"),
        ({"train argument 2": {"takes": "text"}}, "train argument 2 has to be given"),
        ({"invite argument 1": {"takes": "text"}}, None),
    ],
)
def test_what_breaks_commands_is_said(change, what):
    then = {
        "argument 1": {"takes": "text"},
        "train argument 1": {"takes": "text"},
        "--lr": {"takes": "number", "default": 0.1, "choices": [0.1, 1]},
        "--quiet, --no-quiet": {"takes": "True or False?"},
    }
    here = {name: flag for name, flag in (then | change).items() if flag is not None}
    assert list(changed_flags(then, here)) == ([] if what is None else [what])
