"""Workers that never communicate have no common model: what a run reports are means over their own models."""

from __future__ import annotations

import dataclasses

import numpy as np
import pytest
import torch
from scipy import sparse

from decentralized import main
from decentralized.communication.topology import Topology
from decentralized.training.prediction.trained_model import open_model
from decentralized.training.storage import checkpoint
from decentralized.training.trainer import train as train_job
from decentralized.visualization.report import write_report
from decentralized.workers.evaluation import predictions
from tests.command import arguments, load, metrics, prune, summary, train
from tests.runs import digits_job

FLAGS = ("--protocol", "local", "--epochs", "8", "--lr", "0.2", "--eval_every", "8")


@pytest.mark.slow
def test_figures_are_means_over_the_workers(tmp_path, capsys):
    run_dir = train(tmp_path, *FLAGS)
    found, lines = summary(run_dir), metrics(run_dir)
    job = digits_job(model="mlp", dtype="float32", num_workers=4, max_train=300, protocol="local", epochs=8)
    rows_ND = job.engine.layout.from_canonical(checkpoint.latest(run_dir / "checkpoints").tensors["rows"])
    targets_m = job.dataset.test_targets_m
    right_Nm = predictions(job.engine, rows_ND, job.test_samples, torch.arange(len(targets_m))) == targets_m
    own_N = right_Nm.double().mean(1)
    np.testing.assert_allclose(found["worker_test_accuracy"], own_N)
    assert found["test_accuracy"] == pytest.approx(own_N.mean().item())
    assert found["test_loss"] == pytest.approx(np.mean(found["worker_test_loss"]))
    of_classes = [right_Nm[:, targets_m == c].double().mean().item() for c in range(10)]
    np.testing.assert_allclose(list(found["test_accuracy_by_class"].values()), of_classes)
    assert found["test_balanced_accuracy"] == pytest.approx(np.mean(of_classes))
    assert f"{100 * found['test_accuracy']:.1f} % (mean of the workers' own models" in capsys.readouterr().out

    assert not any(name.startswith("consensus_val") for line in lines for name in line)
    assert lines[-1]["val_loss"] == pytest.approx(np.mean(lines[-1]["worker_val_loss"]))
    best = int(np.argmin(lines[-1]["worker_val_loss"]))
    predicted_m = torch.as_tensor(open_model(run_dir / "model.safetensors").predicted(job.dataset.test_inputs_m))
    assert torch.equal(predicted_m == targets_m, right_Nm[best])
    assert not (run_dir / "predictions.npz").exists() and not (run_dir / "confusion.npz").exists()


def test_the_workers_see_the_whole_test_set(tmp_path):
    """However short the run is: its figures are compared with those of other runs and of simple forecasts."""
    found = summary(train(tmp_path, "--protocol", "local", "--max_train", "100", "--epochs", "1"))
    assert found["worker_test_samples"] == found["test_samples"]


@pytest.mark.slow
def test_explanations_are_of_the_model_that_is_stored(tmp_path):
    """That of the best worker, whose predictions no sample of another one has changed."""
    run = prune(tmp_path, *FLAGS, "--epochs", "3", "--explain", "wrong")
    best, found = summary(run / "stage1")["model_of_worker"], load(run / "explain.json")["queries"]
    assert best == int(np.argmin(metrics(run / "stage1")[-1]["worker_val_loss"]))
    assert found and all(one["predicted"] != one["truth"] for one in found)
    assert all(share == 0 for one in found for k, share in enumerate(one["workers"]) if k != best)


@pytest.mark.slow
def test_an_audit_of_predictions_is_about_the_same_model(tmp_path):
    run = prune(tmp_path, *FLAGS, "--audit", "--audit_groups", "4", "--audit_queries", "5", "--methods", "cascade")
    assert load(run / "audit.json")["queries"]["methods"]["cascade"]["mean"] > 0.7


@pytest.mark.slow
def test_one_worker_is_its_own_consensus(tmp_path):
    run_dir = train(tmp_path, *FLAGS, "--num_workers", "1")
    found = summary(run_dir)
    assert found["has_consensus"] and found["worker_test_accuracy"] == [found["test_accuracy"]]
    assert (run_dir / "predictions.npz").exists()


@pytest.mark.parametrize("protocol, has_consensus", [("gossip", False), ("choco", False), ("fedavg", True)])
def test_a_graph_of_two_parts_has_no_consensus(tmp_path, protocol, has_consensus):
    """Files with such a graph are refused; graphs of own code may have it."""
    job = digits_job(num_workers=4, protocol=protocol, epochs=1)
    halves = sparse.block_diag([np.full((2, 2), 0.5)] * 2, format="csr")
    job = dataclasses.replace(job, topology=Topology("halves", 4, (sparse.csr_array(halves),)))
    found = train_job(job, tmp_path / "run")
    assert found["has_consensus"] == has_consensus
    if not has_consensus:
        assert found["test_accuracy"] == pytest.approx(np.mean(found["worker_test_accuracy"]))


@pytest.mark.slow
def test_patience_watches_the_mean_of_the_workers(tmp_path):
    run_dir = train(tmp_path, *FLAGS, "--eval_every", "2", "--lr", "1", "--patience", "99")
    losses = {line["round"]: line["val_loss"] for line in metrics(run_dir) if line["round"]}
    assert summary(run_dir)["rounds"] == min(losses, key=losses.get)


@pytest.mark.slow
def test_seeds_and_their_report_say_whose_figures_they_are(tmp_path, capsys):
    assert main.main(arguments(tmp_path, "--protocol", "local", "--epochs", "1", "--seeds", "2")) == 0
    assert "mean of the workers' own models" in capsys.readouterr().out
    assert load(tmp_path / "run" / "summary.json")["has_consensus"] is False
    for folder in (tmp_path / "run", tmp_path / "run" / "seed-0"):
        text = write_report(folder).read_text()
        assert "own models" in text and "averaged model" not in text


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize(
    "flags, said",
    [
        (("--warmup_step", "7"), "--warmup_step 7 is longer than the 6 rounds of the run"),
        (("--warmup_step", "5", "--max_rounds", "4"), "--warmup_step 5 is longer than the 4 rounds of the run"),
        (("--warmup_step", "4", "--restarts", "1"), "--warmup_step 4 is longer than the 3 rounds between --restarts"),
        (("--scheduler", "multistep", "--milestones", "1", "2"), "--milestones 2 come after the 2 epochs of the run"),
        (("--warmup_step", "6"), ""),
        (("--scheduler", "multistep", "--milestones", "1"), ""),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, tuple) else "",
)
def test_a_schedule_longer_than_the_run_is_said(tmp_path, capsys, flags, said):
    train(tmp_path, *flags)
    warned = [line for line in capsys.readouterr().err.splitlines() if line.startswith("warning: --")]
    assert len(warned) == bool(said) and all(said in line for line in warned)
