"""Where workers are owners, samples count alike: the default, and the steps that carry it out."""


import numpy as np
import pandas as pd
import pytest
import torch

from decentralized import main
from decentralized.storage.run_files import read_summary
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.valuation.args import ValuationConfig
from decentralized.valuation.institutions import institution_tests
from tests.runs import digits_job

TABLE = "--dataset_name table --owner_column site"


@pytest.mark.parametrize(("flags", "weights"), [
    (TABLE, "samples"), (f"{TABLE} --protocol diloco", "samples"), ("--dataset_name text --owner_column a", "samples"),
    ("--dataset_name imagefolder --partition natural", "samples"), (f"{TABLE} --worker_weights equal", "equal"),
    (f"{TABLE} --dp_noise 1", "equal"), (f"{TABLE} --protocol fedavg", "equal"),
    (f"{TABLE} --protocol local", "equal"), (f"{TABLE} --aggregation median", "equal"),
    ("--dataset_name air", "samples"), ("--dataset_name table --model mlp", "samples"), ("", "samples"),
])  # fmt: skip
def test_the_default(flags, weights):
    assert parse(Config, flags.split(), "").worker_weights == weights


def move(engine, **settings):
    """Return how far three local steps move each of two workers, whose weights are 0.25 and 1.75."""
    job = digits_job(partition="sizes", sizes=(1, 7), num_workers=2, max_train=160, engine=engine, **settings)
    fleet = job.make_fleet()
    for step in range(3):
        fleet.step(torch.full((2,), step), 1e-9)
    return fleet.rows_RD - job.initial_ND


@pytest.mark.fast_cases(4)
@pytest.mark.parametrize("engine", ["loop", "vmap"])
@pytest.mark.parametrize(("optimizer", "eps"), [("sgd", 1e-8), ("adam", 1e-4), ("adamw", 0.1)])
def test_steps_are_in_proportion_to_shards(optimizer, eps, engine):
    equal, weighted = (move(engine, optimizer=optimizer, eps=eps, wd=0, worker_weights=w) for w in ("equal", "samples"))
    torch.testing.assert_close(weighted, equal * torch.tensor([[0.25], [1.75]]), rtol=1e-3, atol=1e-14)


def write_clinics(folder):
    """Write a hospital with 900 training rows and all test rows, and seven clinics with 8; return the flags."""
    rng = np.random.default_rng(0)
    inputs = rng.normal(size=(2456, 20))
    table = pd.DataFrame(inputs.round(2), columns=[f"m{k}" for k in range(20)])
    table["outcome"] = np.where(inputs @ rng.normal(size=20) / 4.5 + rng.normal(0, 0.4, 2456) > 0, "ill", "well")
    table["site"] = [f"clinic {k // 8}" for k in range(56)] + ["central"] * 2400
    table.assign(split=["train"] * 956 + ["test"] * 1500).to_csv(folder / "clinics.csv", index=False)
    return [
        *f"{TABLE} --label_column outcome --model mlp --threads 1".split(),
        f"--dataset_path={folder / 'clinics.csv'}",
    ]


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("optimizer", ["--optimizer sgd --lr 0.02", "--optimizer adamw --lr 0.005"])
def test_small_clinics_do_not_outweigh_a_hospital(optimizer, tmp_path, capsys):
    flags = [*write_clinics(tmp_path), *optimizer.split(), "--epochs=40", "--no-plots", f"--results_dir={tmp_path}"]
    assert main.main([*flags, "--run_name", "samples"]) == 0
    assert "weighted by its number of samples" in "".join(capsys.readouterr())
    assert main.main([*flags, "--run_name", "equal", "--worker_weights", "equal"]) == 0
    weighted, equal = (read_summary(tmp_path / name / "stage1")["test_accuracy"] for name in ("samples", "equal"))
    assert weighted > max(0.87, equal + 0.015)


@pytest.mark.slow
def test_owners_without_test_rows_are_valued(tmp_path):
    job = build(
        parse(ValuationConfig, [*write_clinics(tmp_path), "--partition=natural", "--num_workers=8"], "").training()
    )
    with pytest.warns(UserWarning, match="clinic 0 has no test samples of its own"):
        tests = institution_tests(job)
    assert job.config.worker_weights == "equal" and all(map(len, tests))
    assert sorted(torch.cat(tests).tolist()) == list(range(1500))
