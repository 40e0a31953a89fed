"""What a table gets without flags: network, optimizer, length, scaling, and a bound on predictions."""

import numpy as np
import pandas as pd
import pytest
import torch

import decentralized as dl
from decentralized.benchmarks.learning import table_defaults
from decentralized.data.core.transforms import standardize
from decentralized.data.tasks.regression import Regression
from decentralized.data.tasks.task import task_of
from decentralized.extras.tables.table_defaults import choose_table_epochs
from decentralized.storage.run_files import read_json
from decentralized.training.core.data_split import resolve_workers
from decentralized.training.setup.build import build
from decentralized.training.storage.run_folder import name_run
from decentralized.utils.args import Config
from decentralized.utils.config.defaults import choose_defaults
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests import ROOT

OLD_MODEL = ROOT / "tests" / "released" / "5cf48c2" / "table" / "stage1" / "model.safetensors"


def make_patients(rows):
    random = np.random.default_rng(0)
    table = pd.DataFrame({"age": random.integers(25, 90, rows), "glucose": random.normal(100, 20, rows).round()})
    return table, (table.age - 57) / 19 + (table.glucose - 100) / 20


def train(table, folder, **flags):
    table.to_csv(folder / "rows.csv", index=False)
    run = dl.train(folder / "rows.csv", label_column="y", results_dir=folder / "runs", quiet=True, threads=1, **flags)
    return run, read_json(run.stage / "summary.json")


@pytest.mark.parametrize(("words", "expected"), [
    ("", ("mlp_table", "adamw", 0.03, 0.03, None)),
    ("--lr 0.01 --epochs 40", ("mlp_table", "adamw", 0.01, 0.03, 40)),
    ("--optimizer adam --lr 0.001", ("mlp_table", "adam", 0.001, 0.03, None)),
    ("--protocol scaffold", ("mlp_table", "sgd", 0.005, 1e-8, None)),
    ("--optimizer sgd --lr 0.1", ("mlp_table", "sgd", 0.1, 1e-8, None)),
    ("--protocol qg --model mlp_table", ("mlp_table", "sgd", 0.005, 1e-8, None)),
    ("--model mlp", ("mlp", "sgd", 0.02, 1e-8, None)),
    (f"--weights {OLD_MODEL}", ("mlp", "sgd", 0.02, 1e-8, None)),
    ("--dp_noise 1", ("mlp_table", "adamw", 0.03, 0.03, 40)),
    ("--restarts 10", ("mlp_table", "adamw", 0.03, 0.03, 40)),
], ids=range(10))  # fmt: skip
def test_defaults_follow_the_flags(words, expected):
    for kind in (Config, PruningConfig)[: 1 if "dp_noise" in words else 2]:
        config = parse(kind, ["--dataset_name", "table", *words.split()], "")
        assert (config.model, config.optimizer, config.lr, config.eps, config.epochs) == expected


def test_data_frames_have_the_defaults_of_files():
    of_frames = choose_defaults(Config, {"dataset_name": "table-0a1b2c"})
    assert of_frames == choose_defaults(Config, {"dataset_name": "table"})


@pytest.mark.parametrize(("rows", "epochs"), [(36, 150), (1024, 100), (25_600, 20), (256_000, 2), (5_000_000, 1)])
def test_small_tables_get_enough_steps_and_large_ones_few_epochs(rows, epochs):
    assert choose_table_epochs(rows, 8, 32) == epochs


def test_fifty_rows_are_split_over_eight_workers(tmp_path):
    table, risk = make_patients(50)
    table.assign(y=risk > 0).to_csv(tmp_path / "rows.csv", index=False)
    config = resolve_workers(parse(Config, ["--dataset_path", str(tmp_path / "rows.csv"), "--label_column", "y"], ""))
    job = build(config)
    assert (len(job.shards), job.total_steps, job.execution.engine) == (8, 150, "vmap")
    assert name_run(resolve_workers(config)) == name_run(job.config)


def test_clipping_keeps_small_values_and_bounds_all():
    values = torch.tensor([[[0.0, 0.3, 4.0, -3e38, torch.nan]]])
    found = standardize(values, torch.zeros(5), torch.ones(5), is_clipped=True)
    assert found.flatten().tolist() == pytest.approx([0, 0.3 / 1.01**0.5, 2.4, -3, 0, 1])


@pytest.mark.parametrize(("values", "expected"), [([0, 1, 9], True), ([-1, 1, 9], False), ([100, 101, 109], False)])
def test_values_near_zero_that_are_never_negative_bound_predictions(values, expected):
    values_m1 = torch.tensor(values, dtype=torch.float32)[:, None]
    task = task_of(Regression.of(["y"], values_m1).bound_by(values_m1).record())
    assert ("is_nonnegative" in task.record()) == expected
    outputs_m1, targets_m21 = torch.tensor([[-50.0], [0], [1]]), torch.stack([values_m1, values_m1 + 1], 1)
    predicted_m1 = task.predicted(outputs_m1)
    assert bool(predicted_m1.min() == 0) == expected
    rmse = task.of_outputs(outputs_m1[None], task.encoded(targets_m21))["rmse"].item()
    assert rmse == pytest.approx(task.score(predicted_m1.numpy(), targets_m21.numpy()), rel=1e-5)


@pytest.mark.simple_models
@pytest.mark.slow
@pytest.mark.parametrize("model", ["mlp_table", "mlp"])
def test_extreme_cells_do_not_flatten_a_column(tmp_path, model):
    table, risk = make_patients(400)
    table.loc[[5, 77], "glucose"], table.loc[[9, 101], "age"] = 99999, 9999
    _, summary = train(table.assign(y=risk > 0), tmp_path, model=model)
    assert min(summary["test_accuracy"], summary["simple_models"]["logistic regression"]) > 0.9
    assert "model_difference" not in summary


@pytest.mark.slow
def test_skewed_costs_are_predicted_well_and_never_below_zero(tmp_path):
    table, risk = make_patients(500)
    costs = np.exp(6 + risk).round(2)
    run, summary = train(table.assign(y=costs), tmp_path)
    assert run.predict(tmp_path / "rows.csv").min() >= 0 and summary["test_skill"] > 0.8


@pytest.mark.simple_models
@pytest.mark.slow
def test_the_benchmark_compares_with_simple_models(tmp_path):
    assert table_defaults.main(["--tables", "wine", "--splits", "1", "--out", str(tmp_path / "found.json")]) == 0
    [found] = read_json(tmp_path / "found.json")["wine"]
    assert min(found["network"], found["linear"], found["trees"]) > 0.9 and found["rounds"] == 150
    assert table_defaults.main(["--tables_dir", str(tmp_path)]) == 2


def make_wide_table(rows, columns):
    table = pd.DataFrame(np.random.default_rng(0).normal(size=(rows, columns)).round(2)).add_prefix("gene")
    return table.assign(y=table.gene0 > table.gene1)


@pytest.mark.release
def test_a_wide_table_gets_a_network_that_ignores_noise(tmp_path):
    run, summary = train(make_wide_table(250, 120), tmp_path, compare_alone=False)
    assert run.config["model"] == "mlp_wide" and summary["test_accuracy"] > 0.85
    words = ["--dataset_path", str(tmp_path / "rows.csv")]
    assert resolve_workers(parse(Config, [*words, "--model", "mlp_table"], "")).model == "mlp_table"
    assert parse(Config, [*words, "--weights", str(run.stage / "model.safetensors")], "").model == "mlp_wide"
