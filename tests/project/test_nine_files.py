"""The nine files that a newcomer reads first do the work of the experiment."""

import ast
import dataclasses
import runpy
import sys

import pytest

from decentralized.main import has_pruning_flag
from decentralized.utils.args import Config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.visualization.plots import figures
from tests import ROOT
from tests.command import SMALL

WORK = {  # in reading order, with functions that the experiment must call
    "main.py": "main report",
    "utils/args.py": "check",
    "data/dataset_loader.py": "load_dataset",
    "utils/dirichlet.py": "dirichlet_partition",
    "workers/worker_vision.py": "step train_chunk mix consensus",
    "training/trainer.py": "run _train_rounds",
    "main_pruned.py": "main run",
    "utils/influence.py": "score_by_last_layer score_with_ekfac",
    "visualization/plot_utils.py": "draw_run_losses draw_loss_curves",
}


def test_each_file_is_short_and_names_the_next():
    for name, following in zip(WORK, [*WORK, "docs/development/design.md"][1:], strict=True):
        lines = (ROOT / name).read_text().splitlines()
        assert len(lines) <= 550, name
        assert f"Read next: {following}" in lines[0], name


@pytest.mark.slow
def test_both_scripts_call_functions_of_each_file(tmp_path, monkeypatch):
    monkeypatch.setattr(figures, "FIGURES", {"loss": figures.FIGURES["loss"]})  # a profiled drawing is slow
    called = set()
    flags = [*SMALL, "--threads", "1", "--results_dir", tmp_path]  # the profile sees only this thread
    train, prune = (runpy.run_path(str(ROOT / script))["main"] for script in ("main.py", "main_pruned.py"))
    sys.setprofile(lambda frame, *_: called.add((frame.f_code.co_filename, frame.f_code.co_name)))
    try:
        assert train(flags) == 0
        assert prune([*flags, "--pruning_algorithm", "if", "--stage", "2", "--plots"]) == 0
    finally:
        sys.setprofile(None)
    expected = {(str(ROOT / name), function) for name, functions in WORK.items() for function in functions.split()}
    assert sorted(expected - called) == []


@pytest.mark.slow
def test_an_editor_finds_what_the_files_import():
    import jedi

    for name in WORK:
        script = jedi.Script(path=ROOT / name, project=jedi.Project(ROOT), environment=jedi.InterpreterEnvironment())
        for node in ast.walk(ast.parse((ROOT / name).read_text())):
            if isinstance(node, ast.ImportFrom) and node.module.startswith("decentralized"):
                for alias in node.names:
                    assert script.goto(alias.lineno, alias.col_offset, follow_imports=True), (name, alias.name)


def test_flags_keep_their_order():
    """The names of runs follow it."""
    order = (ROOT / "tests" / "released" / "field_order.txt").read_text().split()
    for config_class in Config, PruningConfig:
        assert [field.name for field in dataclasses.fields(config_class) if field.name in order] == order


@pytest.mark.parametrize("words, is_pruning", [("--audit", True), ("--no-control", True), ("--train-ratio=1", True),
                                               ("--stages 2 --no-plots --cluster local:2", False)])  # fmt: skip
def test_main_hands_the_flags_of_pruning_on(words, is_pruning):
    assert has_pruning_flag(words.split()) == is_pruning
