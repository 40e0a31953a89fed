"""A program that follows the user docs of commit 9291de0a keeps working, except for what CHANGELOG.md lists."""

from __future__ import annotations

import argparse
import contextlib
import importlib
import os
import re
import subprocess
import sys
from functools import cache
from unittest import mock

import pytest
import torch

from decentralized.utils import registry
from decentralized.utils.config.parser import ALIASES
from tests import ROOT
from tests.api.test_api import SHORTER
from tests.pages import read_blocks
from tests.project.parsers import find_parser

STORED = "tests/released/9291de0a"
PAGES = {"readme": "README.md", "api": "docs/manual/api.md", "own-ideas": "docs/manual/own-ideas.md"}
REMOVED_FLAGS = {"--rules", "--tensorboard", "--no-tensorboard", "--no-model_A", "--sweep"}
NAMES = {  # each with the members that the docs show
    "train": "",
    "experiment": "",
    "influence": "",
    "open": "",
    "attribution.harm.find_harmful_samples": "",
    "communication.linear_round.Line": "",
    "data.core.arrays.Arrays": "sources owners vocabulary",
    "data.dataset_loader.load_dataset": "",
    "data.tasks.classification.Classification": "",
    "data.tasks.language.Language": "",
    "data.tasks.multilabel.Multilabel": "",
    "data.tasks.regression.Regression": "of",
    "training.measuring.observers.Observer": "begin round evaluation",
    "training.predict.open_model": "",
    "training.protocols.gossip.Gossip": "rows_alone mixing after states",
    "training.setup.build.build": "",
    "training.setup.privacy.epsilon": "",
    "training.trainer.train": "",
    "utils.config.pruning_flags.PruningConfig": "",
    "utils.errors.UsageError": "",
    "utils.registry.DATASETS": "",
    "Run": """
        audit check_labels classes clean_labels explain history influence model origins plot predict predict_proba prune
        report scores summary test_samples workers
    """,
    "Experiment": "plot table",
    # A scoring method gets one, and does not import it.
    "scoring.recorded_run.RecordedRun": """
        final forwards sample_losses sample_outputs targets_n worker_of_n validation_gradient sample_products
    """,
}
MODULES = """
    data.index data.resize decentralized federated.demo federated.superlink homogeneous ledger peers training.export
    training.grid training.job training.predict valuation visualization.plot_utils visualization.report
    visualization.runs visualization.samples
""".split()


def mark_page(name: str) -> object:
    """Return the case of a page. While its blocks are today's, the test of that page runs them in CI."""
    is_unchanged = read_blocks(f"{STORED}-{name}.md") == read_blocks(PAGES[name])
    return pytest.param(name, marks=pytest.mark.release if is_unchanged else pytest.mark.slow)


@pytest.mark.filterwarnings("ignore::UserWarning")  # the tests of today's pages expect each of them
@pytest.mark.parametrize("name", [mark_page(name) for name in PAGES])
def test_the_blocks_of_a_page_run(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    blocks = read_blocks(f"{STORED}-{name}.md")
    page: dict = {"__name__": "page"}
    with contextlib.ExitStack() as stack:
        for names in (registry.DATASETS, registry.INFLUENCE, registry.PROTOCOLS, registry.TOPOLOGIES):
            stack.enter_context(mock.patch.dict(names))
        stack.enter_context(torch.random.fork_rng(devices=[]))
        torch.manual_seed(0)  # the pages build their modules without a seed
        for block in blocks:
            for full, short in SHORTER.items():
                block = block.replace(full, short)
            exec(compile(block, PAGES[name], "exec"), page)  # noqa: S102
    assert page["run"].summary["test_accuracy"] > 0.7


@pytest.mark.parametrize("path", NAMES)
def test_a_name_is_imported_with_its_members(path):
    module, _, name = f"decentralized.{path}".rpartition(".")
    value = getattr(importlib.import_module(module), name)
    assert not [member for member in NAMES[path].split() if not hasattr(value, member)]


@cache
def read_stored_flags() -> dict[str, set[str]]:
    """Return the flags of each command and subcommand."""
    text = (ROOT / f"{STORED}-flags.txt").read_text()
    flags: dict[str, set[str]] = {}
    for command, words in re.findall(r"^\[(.+)\]\n([^\[]*)", text, re.MULTILINE):
        flags[command] = set()
        for word in words.split():
            flags[command] |= {word} if word.startswith("--") else flags[word]
    return flags


def list_flags(command: str, parser: argparse.ArgumentParser) -> dict[str, set[str]]:
    """Return the flags that a command and its subcommands take today."""
    flags = {command: {flag for action in parser._actions for flag in action.option_strings}}
    flags[command] |= {f"--{alias}" for alias, name in ALIASES.items() if f"--{name}" in flags[command]}
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, subparser in action.choices.items():
                flags |= list_flags(f"{command} {name}", subparser)
    return flags


@pytest.mark.parametrize("name", sorted({command.split()[0] for command in read_stored_flags()}))
def test_a_command_has_its_flags(name):
    today = list_flags(name, find_parser(name))
    for command, flags in read_stored_flags().items():
        if command.split()[0] == name:
            assert not flags - today[command] - REMOVED_FLAGS, command


@pytest.mark.slow
@pytest.mark.parametrize("module", MODULES)
def test_a_module_starts_in_a_checkout(module):
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    words = [sys.executable, "-m", module, "--help"]
    process = subprocess.run(words, cwd=ROOT, env=environment, capture_output=True, text=True)
    if module.startswith("federated.") and re.search("lacks the package '(flwr|uvicorn)'", process.stderr):
        return  # it has got as far as Flower, which has an environment of its own
    assert process.returncode == 0, process.stderr
    assert "usage:" in process.stdout
