"""kfac on runs, the choice of the method that explains, and audits with repeats."""

from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest
import torch
from sklearn.datasets import load_diabetes

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.attribution import kfac
from decentralized.scoring import kfac_scores
from decentralized.scoring.averaged_models import read_models
from decentralized.scoring.retrain import reseed_job, run_retrainings, train_replicas
from decentralized.scoring.score_cache import describe_loss
from decentralized.storage.run_files import read_json
from decentralized.storage.score_sentences import describe_audit, judge_correlation
from decentralized.training.core.data_split import load_data
from decentralized.training.core.final_pass import attach_network
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.statistics import compute_ceiling
from tests.runs import digits_job, recorded

SMALL = {"workers": 3, "epochs": 3, "max_train": 150, "quiet": True, "threads": 1}


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    return dl.train("digits", model="mlp", results_dir=tmp_path_factory.mktemp("runs"), **SMALL)


@pytest.mark.filterwarnings("ignore:scores of 'if'")
@pytest.mark.parametrize("method", ["kfac", "cascade", "if", "delete"])
def test_an_explanation_has_the_ends_of_the_whole_matrix(run, method):
    matrix = run.influence(np.array([4, 2]), method=method)
    assert matrix.index.tolist() == ["test 4", "test 2"] and matrix.iloc[0].isna().equals(run.scores("kfac").isna())
    table = run.explain([4], method=method)
    sums = table.attrs.pop("workers")["test 4"]
    assert sum(sums) == pytest.approx(matrix.loc["test 4"].sum(), abs=1e-4 * matrix.loc["test 4"].abs().sum())
    assert table.attrs == matrix.attrs == {"method": method, "quantity": "margin" if method == "kfac" else "loss"}
    assert table["sample"][:5].tolist() == matrix.loc["test 4"].nlargest(5).index.tolist()


@pytest.mark.slow
def test_the_report_and_the_output_name_the_method(run, capsys):
    words = ["--stage1_dir", str(run.folder), "--explain", "0", "--no-plots"]
    assert main_pruned.main(words) == 0 and "exact derivative (cascade)" in capsys.readouterr().out
    assert main_pruned.main([*words, "--methods", "kfac"]) == 0
    line = "influence through all layers (kfac); a positive score raises the margin"
    assert line in capsys.readouterr().out and line in run.report().read_text()
    assert main_pruned.main([*words, "--methods", "el2n"]) == 2


def test_new_runs_take_kfac_where_cascade_would_warn(tmp_path, capsys):
    run = dl.train("digits", model="cnn", results_dir=tmp_path, **SMALL | {"epochs": 1})
    assert main_pruned.main(["--stage1_dir", str(run.folder), "--explain", "0", "--no-plots"]) == 0
    assert read_json(run.folder / "explain.json")["method"] == "kfac"
    assert "use kfac, or cnn_smooth_stem" not in capsys.readouterr().err


def test_explain_takes_the_run_of_main(tmp_path):
    words = ["--results_dir", str(tmp_path), "--max_train", "100", "--max_rounds", "2", "--no-plots", "--quiet"]
    assert main.main(words) == 0 and main_pruned.main([*words, "--explain", "3"]) == 0
    assert [read_json(folder / "explain.json")["method"] for folder in tmp_path.glob("digits*")] == ["kfac"]


@pytest.mark.parametrize("flags", [{"protocol": "fedasync"}, {"aggregation": "median", "byzantine": "1:noise"}])
def test_algorithms_without_a_derivative_are_scored_by_their_own_model(tmp_path, flags):
    run = dl.train("digits", model="mlp", results_dir=tmp_path, **SMALL, **flags)
    assert run.explain(range(359), kfac_checkpoints=2).attrs["method"] == "kfac"
    losses = [query["loss"] for query in read_json(run.folder / "explain.json")["queries"]]
    assert np.mean(losses) == pytest.approx(run.summary["test_loss"], rel=1e-4)
    assert run.scores("kfac").count() == 150
    with pytest.raises(UsageError, match="kfac"):
        run.explain([0], method="cascade")


@pytest.mark.parametrize("aggregation", ["mean", "median"])
def test_checkpoints_are_evenly_spaced_and_end_with_the_final_model(aggregation):
    job = digits_job(aggregation=aggregation)
    run = recorded(job, is_differentiated=False)
    for k, model in enumerate(read_models(run, 3, "nodes"), 1):
        expected = train_replicas(job, k * run.rounds // 3, job.sample_weights_n[None]).consensus()
        torch.testing.assert_close(model, expected)
    assert k == 3


def test_the_final_model_needs_no_replay_and_checkpoints_are_summed(run, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("decentralized.training.core.prepared_job.Job.make_fleet", None)
        assert run.influence([0]).count(axis=1).item() == 150
    monkeypatch.setattr(kfac_scores, "score_model", lambda job, *_: torch.ones(1, len(job.sample_weights_n)))
    assert run.influence([0], kfac_checkpoints=3).max(axis=None) == 3


@pytest.mark.parametrize(
    ("flags", "ratio"),
    [
        ({}, 3),
        ({"worker_weights": "samples"}, 1),
        ({"protocol": "fedavg"}, 1),
        ({"protocol": "fedavg", "server_weights": "equal"}, 3),
    ],
)
def test_samples_weigh_as_in_the_loss_that_is_minimized(flags, ratio):
    job = digits_job(num_workers=2, partition="sizes", sizes=(1, 3), **flags)
    weights = kfac_scores.weigh_samples(job, job.shards)
    assert weights[job.shards[0][0]] / weights[job.shards[1][0]] == pytest.approx(ratio, rel=0.05)


@pytest.mark.parametrize("strength", [0.0, 1.0])
def test_gradients_are_those_of_the_loss_that_was_trained(strength):
    job = digits_job(num_workers=3, alpha=0.1, logit_adjustment=strength)
    run, train = recorded(job), kfac_scores.batch_training(job)
    model_1D = run.final()[:1]
    network = attach_network(job, model_1D[0])
    inputs, targets = train.read(job.train_ids)
    residuals_mC = torch.func.grad(lambda outputs: train.loss(outputs, targets).sum())(network(inputs).detach())
    torch.testing.assert_close(residuals_mC, run.last_layer(torch.eye(3)[0]).train_residuals[:])
    assert bool(describe_loss(job, "kfac")) == bool(strength) and not describe_loss(job, "if")


def test_a_worker_that_trains_alone_is_explained_by_its_own_samples(tmp_path):
    run = dl.train("digits", model="mlp", protocol="local", results_dir=tmp_path, **SMALL)
    assert set(run.explain([0, 1], "kfac").worker) == {run.summary["model_of_worker"]}


@pytest.mark.slow
def test_a_regression_is_scored_by_its_loss_under_the_names_of_its_rows(tmp_path):
    frame = load_diabetes(as_frame=True).frame.rename(index="patient {}".format)
    run = dl.train(frame, label_column="target", model="linear", results_dir=tmp_path, **SMALL | {"epochs": 60})
    matrix = run.influence(pd.Index([0, 1]))
    assert matrix.columns.equals(frame.index) and matrix.attrs["quantity"] == "loss"
    assert matrix.iloc[0].corr(run.influence([0], "cascade").iloc[0]) > 0.6


def test_a_repeat_has_other_weights_and_batches_on_the_same_shards():
    job = digits_job()
    other = reseed_job(job, 0)
    assert all(map(torch.equal, job.shards, other.shards)) and torch.equal(job.val_ids, other.val_ids)
    assert not torch.equal(job.initial_ND, other.initial_ND) and job.batches.seed != other.batches.seed
    work = {"rounds": 2, "target": "nodes", "removed": [[]]}
    assert run_retrainings(job, work | {"repeat": 0}) == run_retrainings(other, work) != run_retrainings(job, work)


@pytest.mark.slow
def test_an_audit_with_repeats_has_the_ceiling(run):
    table = run.audit(methods=["kfac"], audit_repeats=2, audit_groups=6, audit_fraction=0.5, audit_queries=3)
    values = [pd.Series(read_json(path)["values"]).drop("0") for path in run.folder.glob("retrainings-*")]
    r = values[0].corr(values[1], method="spearman")
    assert r > 0 and table.ceiling.item() == pytest.approx((2 * r / (1 + r)) ** 0.5)
    assert f"{table.ceiling.item():.3f}" in describe_audit(read_json(run.folder / "audit.json"))
    assert "ceiling" in run.report().read_text()


def test_the_words_judge_against_the_ceiling():
    assert compute_ceiling(-0.2, 2) == 0
    assert [judge_correlation(0.45, 0.2, 0.6, ceiling) for ceiling in (None, 0.8, 0.55)] == ["poor", "fair", "good"]
    assert judge_correlation(0.1, -0.2, 0.4, 0.9) == "no better than chance"
    assert "noise" in judge_correlation(0.1, -0.2, 0.4, 0.2)


@pytest.mark.slow
def test_the_padding_of_a_language_model_adds_no_curvature(tmp_path, monkeypatch):
    for k, part in enumerate(["train"] * 30 + ["val", "test"]):
        (tmp_path / "texts" / part).mkdir(parents=True, exist_ok=True)
        (tmp_path / "texts" / part / f"{k}.txt").write_text(f"Day {k} was {'very ' * (k % 5)}wet.")
    sizes = {"layers": 1, "heads": 2, "width": 8, "context": 23, "workers": 2, "epochs": 1}
    run = dl.train(tmp_path / "texts", model="gpt", partition="iid", results_dir=tmp_path, quiet=True, **sizes)
    find_counted = kfac.find_counted
    monkeypatch.setattr(kfac, "find_counted", spy := Mock(wraps=find_counted))
    with pytest.warns(UserWarning):  # of the embeddings, and of the few validation samples
        assert run.scores("kfac").abs().max() > 0
    loss, outputs, ids = spy.call_args.args
    data = load_data(Config(dataset_name="text", dataset_path=str(tmp_path / "texts"), model="gpt", context=23))
    targets = data.targets_n[ids]
    assert (targets < 0).any() and torch.equal(find_counted(loss, outputs, ids).any(2), targets >= 0)
