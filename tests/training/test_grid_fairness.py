"""A grid warns of the settings that differ without being varied, and its remedy ends the warning."""

import csv
import warnings

import pytest

from decentralized import main_pruned
from decentralized.training.grid import GridConfig, list_cells
from decentralized.training.grid_fairness import warn_of_unequal_cells

RESNET = "--dataset_name cifar10 --model resnet18 --epochs 10"


def list_warnings(line):
    _, cells = list_cells(line.split(), GridConfig)
    with warnings.catch_warnings(action="always", record=True) as seen:
        warn_of_unequal_cells(cells)
    return [str(warning.message) for warning in seen]


@pytest.mark.parametrize(
    ("line", "names"),
    [
        (f"{RESNET} --protocol gossip fedavg", "batch_size worker_weights augment"),
        (f"{RESNET} --num_workers 1 8", "batch_size augment"),
        (f"{RESNET} --aggregation mean median", "batch_size worker_weights augment"),
        ("--model cnn_quick --protocol gossip fedavg", "optimizer lr momentum wd"),
        ("--model cnn_quick resnet_quick", "batch_size scheduler wd"),
        ("--dataset_name cifar10 --model cnn_quick --epochs 10 30", "augment"),
    ],
)
def test_the_remedy_makes_the_cells_equal(line, names):
    [warning] = list_warnings(line)
    differences, _, remedy = warning.partition("; to make them equal, add ")
    assert all(f"{name} (" in differences for name in names.split()), warning
    assert list_warnings(f"{line} {remedy}") == []


@pytest.mark.parametrize(
    "line",
    [
        "--model mlp --lr 0.1 0.2",
        "--model mlp --protocol gossip fedavg",
        "--model mlp --partition preference --alpha 0.1 1",
        f"{RESNET} --mode ring all",
        "--model cnn_quick --epochs 10 30",  # the digits are not augmented
    ],
)
def test_a_fair_grid_gets_no_warning(line):
    assert list_warnings(line) == []


@pytest.mark.slow
def test_the_formula_of_dice_counts_as_a_setting_and_has_a_column(tmp_path, capsys):
    line = "--pruning_algorithm dice --train_ratio 0.8 --model mlp --num_workers 4 --epochs 2 4 --no-plots --no-control"
    line += " --cluster local:1"
    assert main_pruned.main(f"{line} --results_dir {tmp_path / 'mixed'}") == 0
    assert "score_formula (published, centred); to make them equal, add --score_formula published" in (
        capsys.readouterr().err
    )
    for name, column in ("table.csv", "DICE (triage) formula"), ("scores.csv", "formula_dice"):
        [path] = (tmp_path / "mixed").glob(f"*/{name}")
        with path.open(encoding="utf-8-sig") as file:
            assert {row[column] for row in csv.DictReader(file)} == {"published", "centred"}
    assert main_pruned.main(f"{line} --score_formula published --results_dir {tmp_path / 'equal'}") == 0
    assert "not varied" not in capsys.readouterr().err
