"""The cells of a grid differ only in what is varied."""

import csv

import pandas as pd
import pytest

from decentralized import main, main_pruned
from decentralized.experiments.cells import list_cells
from decentralized.experiments.several_values import GridConfig
from decentralized.experiments.training_grid import plan_grid
from decentralized.training.core.data_split import resolve_workers
from decentralized.utils.config.conditions import without_effect
from decentralized.utils.errors import UsageError


def list_configs(line):
    return [cell.config for cell in list_cells(line.split(), GridConfig)[1]]


def list_differences(configs):
    """Return the settings that differ between the cells on which they have an effect."""
    names = configs[0].changing_results()
    values = {name: {getattr(c, name) for c in configs if not any(without_effect(c, {name: None}))} for name in names}
    return {name for name in names if len(values[name]) > 1}


@pytest.mark.parametrize(("line", "varied", "shared"), [
    ("--dataset_name cifar10 --protocol gossip fedavg", "protocol", {"optimizer": "sgd", "lr": 0.05}),
    ("--dataset_name cifar10 --protocol fedavg gossip", "protocol", {"optimizer": "sgd", "lr": 0.05}),
    ("--dataset_name cifar10 --epochs 10 30", "epochs", {"lr": 0.5}),
    ("--dataset_name cifar10 --momentum 0.6 0.9", "momentum", {"lr": 0.125}),
    ("--model resnet18 --aggregation mean median", "aggregation", {"worker_weights": "equal"}),
    ("--model squeezenet --protocol gossip qg", "protocol", {"optimizer": "sgd"}),
    ("--model mlp --protocol gossip ridge", "protocol", {"trainable": "head", "mode": "base"}),
    ("--dataset_name cifar10 --mode ring all", "mode", {"optimizer": "nesterov", "lr": 0.5}),
])  # fmt: skip
def test_the_cells_share_defaults_that_all_can_run(line, varied, shared):
    configs = list_configs(line)
    assert list_differences(configs) == {varied}
    assert all(shared.items() <= vars(config).items() for config in configs)


@pytest.mark.parametrize("varied", ["protocol gossip qg", "batch_size 2 64", "partition natural iid"])
def test_the_cells_share_what_a_table_decides(tmp_path, varied):
    rows = pd.DataFrame({"x": range(600), "z": [0.5, 0.1, 0.7, 0.2] * 150, "site": list("pqr") * 200})
    rows.assign(label=list("aabbb") * 120).to_csv(tmp_path / "rows.csv", index=False)
    configs = list_configs(f"--dataset_path {tmp_path / 'rows.csv'} --owner_column site --{varied}")
    assert list_differences([resolve_workers(config) for config in configs]) == {varied.split()[0]}


def test_each_network_keeps_its_own_defaults():
    configs = list_configs("--model mlp cnn_quick --mode ring all")
    assert {(config.model, config.lr) for config in configs} == {("mlp", 0.05), ("cnn_quick", 0.5)}


@pytest.mark.parametrize("line", ["--protocol fedavg --mode ring all", "--protocol fedavg local --mode all"])
def test_a_flag_that_every_cell_ignores_is_refused(line):
    with pytest.raises(UsageError, match="--mode has no effect"):
        list_configs(line)


def test_a_cell_goes_without_a_flag_that_it_ignores():
    cells = plan_grid("--model cnn_quick --protocol gossip fedavg --mode all".split()).cells
    assert [cell.config.mode for cell in cells] == ["all", "ring"]


@pytest.mark.slow
@pytest.mark.parametrize("script", [main, main_pruned])
def test_the_table_shows_the_defaults_that_follow_from_a_varied_network(tmp_path, capsys, script):
    line = f"--model mlp mlp_table --epochs 2 --num_workers 2 --no-plots --threads 1 --results_dir {tmp_path}"
    assert script.main(line + (" --pruning_algorithm random" if script is main_pruned else "")) == 0
    table = capsys.readouterr().out
    assert all(word in table for word in ("adamw", "sgd", "0.03", "0.05"))


@pytest.mark.slow
def test_the_cells_share_the_formula_of_dice(tmp_path):
    line = "--pruning_algorithm dice --train_ratio 0.8 --model mlp --num_workers 4 --epochs 2 4 --no-plots --no-control"
    assert main_pruned.main(f"{line} --cluster local:1 --results_dir {tmp_path}") == 0
    [path] = tmp_path.glob("*/scores.csv")
    with path.open(encoding="utf-8-sig") as file:
        formulas = {cell for row in csv.DictReader(file) for name, cell in row.items() if name.startswith("formula")}
    assert formulas - {""} == {"published"}
