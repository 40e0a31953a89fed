"""Rounds in which all workers are absent, and the final average of runs that end before their last round."""

import pytest
import torch

from decentralized import main
from decentralized.attribution.cascade import score_edges
from decentralized.attribution.method import score_samples
from decentralized.scoring.query_scores import score_predictions, select_test_samples
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.scoring.retrain import train_replicas
from decentralized.scoring.stage1 import open_stage1
from decentralized.training import trainer
from decentralized.training.protocols import load_protocol
from decentralized.training.storage import checkpoint
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import Killed, arguments, metrics, refused, summary, train
from tests.runs import digits_job, finite_difference, recorded

PROTOCOLS = ["gossip", "qg", "d2", "tracking"]
ABSENT = dict(num_workers=2, absent_workers=0.6, max_train=96, batch_size=8, epochs=2, mode="all")
PATIENT = "--final_average --patience 2 --min_delta 0.3 --eval_every 2 --epochs 8 --scheduler constant".split()
PATIENT += "--engine loop --num_workers 5".split()


def count_empty_rounds(job):
    protocol = load_protocol(job.config.protocol)
    return sum(protocol.plan(job, r).num_steps == 0 for r in range(protocol.rounds(job)))


def read_rows(run_dir):
    return checkpoint.latest(run_dir / checkpoint.FOLDER).tensors["rows"]


@pytest.mark.ci_every(3)
@pytest.mark.slow
@pytest.mark.parametrize("more", [{}, {"optimizer": "adamw", "lr": 0.01, "eps": 0.01}], ids=["sgd", "adamw"])
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_rounds_without_workers_are_trained_replayed_and_differentiated(protocol, more, tmp_path):
    job = digits_job(protocol=protocol, **ABSENT, **(more if protocol != "qg" else {"optimizer": "nesterov"}))
    assert count_empty_rounds(job) >= 2
    assert trainer.train(job, tmp_path)["rounds"] == 12
    run = recorded(job)
    assert torch.equal(job.engine.layout.canonical(run.final()), read_rows(tmp_path))
    scores = score_samples("cascade", run)
    i = int(scores.abs().argmax())
    assert -scores[i].item() == pytest.approx(finite_difference(job, i), rel=1e-5)
    assert len(score_edges(run).helped_TE) == 12
    assert all(score_samples(method, run).isfinite().all() for method in ("dice", "delete"))


@pytest.mark.slow
def test_a_prediction_is_explained_through_rounds_without_workers(tmp_path):
    stage1 = open_stage1(PruningConfig(**ABSENT, model="mlp", eval_every=1, results_dir=str(tmp_path), quiet=True))
    unknown = [line["train_loss"] is None for line in metrics(stage1.run_dir)[1:]]
    assert sum(unknown) == count_empty_rounds(stage1.job) > 0
    assert score_predictions(stage1, "cascade", select_test_samples(stage1.job, [0, 1])).abs().sum(1).min() > 0


def test_a_run_ends_when_all_workers_are_isolated(tmp_path, capsys):
    words = arguments(tmp_path, *"--on_bad_worker isolate --lr 1e14 --epochs 6 --absent_workers 0.2".split())
    assert "all workers have been isolated" in refused(capsys, main.main(words))


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_max_rounds_ends_with_the_average(protocol, tmp_path):
    found = summary(train(tmp_path, "--protocol", protocol, "--final_average", "--max_rounds", "4"))
    assert found["rounds"] == 4 and found["consensus_distance"] < 1e-5
    assert len(set(found["worker_test_accuracy"])) == 1


def test_the_average_leaves_out_isolated_workers_only():
    job = digits_job(final_average=True, on_bad_worker="isolate", num_workers=6, max_train=192, epochs=3)
    fleet = job.make_fleet()
    fleet.isolated = {2}
    assert len(list(load_protocol("gossip").run(fleet, job))) == 3
    assert fleet.consensus_distance() < 1e-9


@pytest.mark.slow
@pytest.mark.parametrize("flags", [
    "--protocol gossip", "--protocol tracking --absent_workers 0.3", "--protocol d2", "--protocol qg --eval_every 1",
    "--optimizer adam --lr 0.01 --lost_messages 0.2",
])  # fmt: skip
def test_patience_ends_as_max_rounds_at_the_best_round(flags, tmp_path):
    """To the bit, and so do the replay and a retraining."""
    flags = [*PATIENT, *flags.split()]
    run_dir = train(tmp_path, *flags)
    found, rows = summary(run_dir), read_rows(run_dir)
    assert found["averaged_after"] == [found["rounds"]] and found["rounds"] < found["rounds_trained"]
    assert found["consensus_distance"] < 1e-5 and len(set(found["worker_test_accuracy"])) == 1
    cut = train(tmp_path, *flags, "--patience", 0, "--min_delta", 0, "--max_rounds", found["rounds"], name="cut")
    assert torch.equal(rows, read_rows(cut))
    job = open_stage1(parse(PruningConfig, ["--stage1_dir", str(run_dir)], "")).job
    again = train_replicas(job, found["rounds"], job.sample_weights_n[None]).rows_RD
    assert torch.equal(again, RecordedRun(job, found["rounds"]).final())
    assert torch.equal(job.engine.layout.canonical(again), rows)


@pytest.mark.slow
def test_a_kill_after_the_average_changes_nothing(tmp_path, monkeypatch):
    def kill(*_):
        raise Killed

    whole = train(tmp_path, *PATIENT, name="whole")
    with monkeypatch.context() as patch, pytest.raises(Killed):
        patch.setattr(trainer, "save_result", kill)
        train(tmp_path, *PATIENT)
    resumed = train(tmp_path, *PATIENT, "--resume")
    assert summary(resumed) == summary(whole) and torch.equal(read_rows(resumed), read_rows(whole))


@pytest.mark.slow
def test_more_epochs_continue_from_the_round_without_the_average(tmp_path):
    """So that the recorded settings replay the longer run."""
    flags = [*PATIENT, "--patience", "50", "--min_delta", "0.5", "--lr", "0.02"]
    short = summary(train(tmp_path, *flags, "--epochs", "4"))
    run_dir = train(tmp_path, *flags, "--epochs", "12", "--resume")
    assert short["averaged_after"] < summary(run_dir)["averaged_after"]
    words = ["--config", run_dir / "config.json", "--results_dir", tmp_path, "--run_name", "again"]
    assert main.main(words) == 0 and torch.equal(read_rows(tmp_path / "again" / "stage1"), read_rows(run_dir))
