"""docs/reference/ is what its generator writes today, and no flag or part of the API is missing from it."""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import json
import os
import re
import runpy
import subprocess
import sys
from unittest import mock

import pytest

from decentralized.api.run_object import Run
from decentralized.commands import COMMANDS
from decentralized.utils import registry
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from docs.tools.command_flags import Command, read_flags, read_train_flags
from docs.tools.command_pages import describe_conditions, format_flags
from docs.tools.markdown_text import format_table, format_text
from docs.tools.python_pages import BUILDING_BLOCKS
from docs.tools.write_reference import FOLDER, write_pages
from tests import ROOT
from tests.project.parsers import find_parser


@pytest.fixture(scope="module")
def pages() -> dict[str, str]:
    """The pages as the generator writes them, without the names that other tests have added to the registries."""
    with contextlib.ExitStack() as stack:
        for name, entries in runpy.run_path(registry.__file__).items():
            if name.isupper() and isinstance(entries, dict):
                stack.enter_context(mock.patch.dict(getattr(registry, name), entries, clear=True))
        return write_pages()


def test_the_reference_is_up_to_date(pages):
    saved = {path.name: path.read_text(encoding="utf-8") for path in FOLDER.glob("*.md")}
    stale = sorted(name for name in saved | pages if saved.get(name) != pages.get(name))
    assert not stale, "docs/reference/ is out of date: run 'make reference', and commit the result."


def find_section(text: str, heading: str) -> str:
    """Return the part of a page from a heading of the second level to the next one."""
    return text.split(f"\n## {heading}\n")[1].partition("\n## ")[0]


def list_documented_flags(text: str, pages: dict[str, str]) -> set[str]:
    """Return the flags that have a row in a text, and those for which the text refers to the page on main.py."""
    first_cells = " ".join(re.findall(r"^\| (`.*?) \| ", text, re.MULTILINE))
    flags = set(re.findall(r"`(--[\w-]+)", first_cells))
    for name in re.findall(r"\[`--(\w+)`\]\(train\.md#", text):
        flags |= {f"--{name}", f"--no-{name}"}
    if "takes the [flags of `train`](train.md)" in text:
        flags |= list_documented_flags(pages["train.md"].partition("## Defaults")[0], pages)
    return flags


def list_missing_flags(parser: argparse.ArgumentParser, text: str, pages: dict[str, str]) -> list[str]:
    """List the flags and the subcommands' flags of a parser that a text lacks."""
    documented = list_documented_flags(text, pages)
    missing = []
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, subparser in action.choices.items():
                missing += list_missing_flags(subparser, find_section(text, name), pages)
        elif action.dest != "help":
            missing += [flag for flag in action.option_strings if flag.startswith("--") and flag not in documented]
    return missing


@pytest.mark.parametrize("name", COMMANDS)
def test_no_flag_is_missing(name, pages):
    """The parsers are found in another way than by the generator: as a user starts the command."""
    page, anchor = re.search(rf"\[`{name}`\]\(([\w.]+)#?(\w*)\)", pages["commands.md"]).groups()
    text = find_section(pages[page], anchor) if anchor else pages[page]
    parser = find_parser(name)
    assert len(parser._actions) > 1
    assert not list_missing_flags(parser, text, pages)


def test_a_missing_flag_is_noticed(pages):
    without_row = re.sub(r"\| `--offline`.*\n", "", pages["peers.md"])
    assert set(list_missing_flags(find_parser("peers"), without_row, pages)) == {"--offline"}


def test_a_row_has_default_choices_and_condition(pages):
    row = re.search(r"^\| `--order NAME` \| (.*?) \| (.*) \|$", pages["train.md"], re.MULTILINE)
    assert row[1] == "`atc`"
    assert "*Choices:* `atc`, `cta`." in row[2]
    assert "`--protocol gossip`" in row[2].partition("*Condition:*")[2]


def test_shared_flags_are_not_repeated(pages):
    assert [name for name, text in pages.items() if "| `--outer_lr" in text] == ["train.md"]


def test_every_keyword_of_train_is_listed(pages):
    keywords = find_section(pages["python.md"], "dl.train")
    assert not [field.name for field in dataclasses.fields(Config) if f"`{field.name}`" not in keywords]


def test_every_member_of_a_run_is_listed(pages):
    section = find_section(pages["python.md"], "Run")
    names = [name for name in vars(Run) if not name.startswith("_")]
    assert not [name for name in names if f"### Run.{name}\n" not in section]
    assert "`folder`" in section and "`verdict`" in section


def test_every_name_that_the_manual_imports_is_a_building_block():
    text = "".join(page.read_text() for page in [ROOT / "README.md", *ROOT.glob("docs/manual/*.md")])
    imports = re.findall(r"^from (decentralized[\w.]*) import (\w+(?:, \w+)*)", text, re.MULTILINE)
    paths = {f"{module}.{name}" for module, names in imports for name in names.split(", ")}
    assert paths and paths <= BUILDING_BLOCKS.keys()


def test_a_stated_default_replaces_that_of_the_machine():
    parser = argparse.ArgumentParser()
    parser.add_argument("--threads", type=int, default=64, metavar="N", help="threads (default: one per core)")
    assert format_flags(read_flags(Command(parser))).endswith("| `--threads N` | one per core | Threads. |")


def test_a_condition_names_no_value_of_one_run():
    warnings = ["it needs --scheduler multistep, not {scheduler}", "--model {model} has a fixed size"]
    expected = "It needs `--scheduler multistep`. It has no effect where the chosen `--model` has a fixed size."
    assert describe_conditions(warnings) == expected


def test_text_does_not_become_markup():
    assert format_text("Return x * y [N] of <b> and ``a*b``.") == [r"Return x \* y \[N\] of &lt;b> and `a*b`."]
    assert format_table(["flag"], [["`--sites a|b`"]]).endswith(r"| `--sites a`\|`b` |")


def test_docstrings_come_out_alike_with_and_without_their_indentation():
    """Python 3.13 removes it."""
    assert format_text("Run.\n\n    python a.py    fast\n") == format_text("Run.\n\npython a.py    fast\n")


ELSEWHERE = """
import json, sys

for name in sys.argv[1:]:
    sys.modules[name] = None  # so that importing it fails

from docs.tools.write_reference import write_pages
print(json.dumps(write_pages()))
"""
OPTIONAL = """
    cryptography dask distributed flwr grpc onnx onnxruntime opacus opendp peft securesystemslib stable_baselines3
    gymnasium tensorboard timm tokenizers transformers vyper wandb web3
""".split()


@pytest.mark.slow
def test_the_pages_are_the_same_on_another_machine(pages):
    """It has one core, a narrow terminal, another order of sets and no optional packages."""
    environment = {**os.environ, "LOKY_MAX_CPU_COUNT": "1", "COLUMNS": "40", "PYTHONHASHSEED": "7"}
    words = [sys.executable, "-c", ELSEWHERE, *OPTIONAL]
    process = subprocess.run(words, cwd=ROOT, env=environment, capture_output=True, text=True)
    assert process.returncode == 0, process.stderr
    assert json.loads(process.stdout) == pages


def test_the_default_of_a_flag_is_that_of_a_command_without_flags():
    flags, config = read_train_flags(), parse(Config, [], "")
    for name in ("batches", "batch_norm", "worker_weights", "model"):
        assert flags[name].default == f"`{getattr(config, name)}`"
