"""Runs are named by the settings that differ, and their table fits the terminal."""

from __future__ import annotations

from pathlib import Path

import pytest

from decentralized.visualization.reading.run_names import name_rows
from decentralized.visualization.reading.run_rows import Row
from decentralized.visualization.run_table import choose_columns, table

ACCURACY = {"name": "accuracy", "unit": "", "higher_is_better": True}
FOLDER = "digits_mlp_ring8_dirichlet0.1_epochs10_seed0"
PRUNED = {"pruning": "if", "selection": "cover", "kept": 0.5}


def make_row(parent: str = "results", **settings: object) -> Row:
    usual = {"dataset_name": "digits", "model": "mlp", "mode": "ring", "num_workers": 8, "alpha": 0.1, "epochs": 10.0}
    config = usual | {"run_name": f"{FOLDER}/seed-0"} | settings  # as --seeds records it
    return Row(FOLDER, Path(parent, FOLDER), config, ACCURACY, [0.9777], 10, 1e6, 1)


@pytest.mark.parametrize(
    ("other", "names"),
    [({"mode": "all"}, ["ring", "all-to-all"]), ({"num_workers": 4}, ["8 workers", "4 workers"]),
     (PRUNED, ["all samples", "IF (cover), 50 % kept"]), ({"parent": "old"}, ["results", "old"])],
)  # fmt: skip
def test_runs_are_named_by_what_differs(other, names):
    assert name_rows([make_row(), make_row(**other)]) == names


@pytest.mark.parametrize(
    ("one", "other", "names"),
    [({"logit_adjustment": 1.0}, {"logit_adjustment": 0.0}, ["logit adjustment 1", "logit adjustment 0"]),
     ({"logit_adjustment": 1.0}, {}, ["logit adjustment 1", ""]),  # a run from before that flag
     ({"logit_adjustment": 0.0}, {}, ["", ""]), ({"seed": 0}, {"seed": 1}, ["seed 0", "seed 1"]),
     ({"threads": 1}, {"threads": 2}, ["", ""]), ({"seed": 0, "seeds": 2}, {"seed": 2}, ["", ""])],
)  # fmt: skip
def test_no_setting_that_changes_results_is_hidden(one, other, names):
    rows = [make_row(**one), make_row(mode="all", **other)]
    expected = [", ".join(filter(None, pair)) for pair in zip(("ring", "all-to-all"), names, strict=True)]
    assert name_rows(rows) == expected
    assert len(choose_columns(rows)) == len(table(rows).split("test accuracy")[0].split()) + 1 == 2 + any(names)


def test_a_table_for_a_paper_has_no_folders_of_seeds():
    rows = [make_row(), make_row(**PRUNED), make_row(**PRUNED | {"selection": "top"}), make_row(mode="all")]
    assert choose_columns(rows) == ["mode", "pruning", "kept", "result"]


@pytest.mark.parametrize("width", [60, 80, 160])
def test_the_table_fits_the_terminal_and_keeps_what_was_varied(width, monkeypatch):
    monkeypatch.setenv("COLUMNS", str(width))
    other = make_row(model="timm:resnet18.a1_in1k", num_workers=4, alpha=0.5, epochs=5.0)
    text = table([make_row(), make_row(**PRUNED), make_row(mode="all"), other])
    assert max(map(len, text.splitlines())) <= width and FOLDER not in text
    assert all(words in text for words in ("all-to-all", "IF (cover)", "97.8 %", "timm:resnet18.a1_in1k"))
