"""Stage 1 records how it learns each sample."""

import dataclasses

import numpy as np
import pytest
import torch

from decentralized import main
from decentralized.training.storage import checkpoint
from decentralized.training.storage.stored_learning import make_recorder
from decentralized.workers import learning_record
from decentralized.workers.learning_record import EARLY_DRAWS, ERROR_DRAWS, Learning, Recorder, read_learning
from decentralized.workers.private_step import Privacy
from tests.command import LONGER, arguments, summary, train, train_until_killed
from tests.helpers import small_fleet
from tests.runs import digits_job

LENGTHS = (7, 15, 3, 15)  # the first batch wraps around its shard, and the third is padded


def record_fleet(**options):
    fleet = small_fleet(lengths=LENGTHS, **options)
    fleet.recorder = Recorder(fleet.batches.shards, fleet.owned, fleet.samples.targets_n, fleet.batches.width, 4)
    return fleet


def read_last(run_dir):
    return read_learning(checkpoint.read_round(run_dir / checkpoint.FOLDER, summary(run_dir)["rounds"]).tensors)


def is_same(one: Learning, other: Learning) -> bool:
    return all(np.array_equal(a, b) for a, b in zip(one, other, strict=True))


@pytest.mark.parametrize("engine", ["loop", "vmap", "graph"])
def test_the_record_has_what_the_steps_saw_and_changes_no_bit(engine, monkeypatch):
    monkeypatch.setattr(learning_record, "BLOCK_STEPS", 4)
    fleet, plain = record_fleet(engine=engine), small_fleet(lengths=LENGTHS, engine=engine)
    fleet.samples.targets_n[::3] = plain.samples.targets_n[::3] = 0  # wrong labels get forgotten
    seen = [[] for _ in range(sum(LENGTHS))]
    for t in range(35):
        steps_N, workers = torch.full((4,), t), [0, 2] if t % 5 == 3 else [0, 1, 2, 3]
        for k in workers:
            batch = plain.batch([k], plain.schedule(steps_N))
            rows_1D = plain.rows_RD[k : k + 1]
            outputs_BC = plain.engine.outputs(plain.engine.leaves(rows_1D), rows_1D, batch.inputs, train=True)[0]
            for i, p_C in zip(batch.ids[0, : LENGTHS[k]], outputs_BC.detach().softmax(1), strict=False):
                seen[i].append(p_C.numpy())
        fleet.step(steps_N, 0.3, workers)
        plain.step(steps_N, 0.3, workers)

    assert torch.equal(fleet.rows_RD, plain.rows_RD)
    record = read_learning(fleet.recorder.copy_tensors())
    assert record.forgotten_m.any()
    for i, draws in enumerate(seen):
        p_dC, label = np.array(draws), int(fleet.samples.targets_n[i])
        is_right_d = p_dC.argmax(1) == label
        errors = [np.linalg.norm(p_dC[d - 1] - np.eye(4)[label]) if d <= len(draws) else 0 for d in ERROR_DRAWS]
        assert record.draws_m[i] == len(draws)
        assert record.probability_sums_m[i] == pytest.approx(p_dC[:, label].sum(), abs=1e-4)
        assert record.forgotten_m[i] == (is_right_d[:-1] > is_right_d[1:]).sum()
        assert np.exp(-record.losses_mH[i, : len(draws)]) == pytest.approx(p_dC[:EARLY_DRAWS, label], abs=2e-3)
        assert record.errors_mE[i] == pytest.approx(errors, abs=2e-3)


def test_a_killed_run_has_the_record_of_a_whole_one(tmp_path):
    whole = train(tmp_path, *LONGER, name="whole")
    resumed = train_until_killed(tmp_path, 7)
    assert main.main(arguments(tmp_path, *LONGER, "--resume")) == 0
    assert read_last(whole).draws_m.min() >= 6 and is_same(read_last(resumed), read_last(whole))


@pytest.mark.slow
def test_more_epochs_continue_the_record(tmp_path):
    flags = "--scheduler", "constant", "--no-final_average"
    whole = train(tmp_path, *flags, "--epochs", "4", name="whole")
    train(tmp_path, *flags)
    assert is_same(read_last(train(tmp_path, *flags, "--epochs", "4", "--resume")), read_last(whole))


@pytest.mark.slow
@pytest.mark.parametrize("average", ["--final_average", "--no-final_average"])
def test_the_record_ends_with_the_round_that_the_run_returns(tmp_path, average):
    flags = "--epochs", "60", "--flip_labels", "0.5", "--eval_every", "3", average
    stopped = train(tmp_path, *flags, "--patience", "2")
    rounds = summary(stopped)["rounds"]
    assert rounds < summary(stopped)["rounds_trained"]
    assert is_same(read_last(stopped), read_last(train(tmp_path, *flags, "--max_rounds", rounds, name="cut")))


def test_only_a_stage_1_without_privacy_is_recorded(tmp_path):
    job = digits_job()
    fleet = job.make_fleet()
    assert make_recorder(job, fleet, tmp_path / "stage1") is not None
    assert make_recorder(job, fleet, tmp_path / "stage2_if_0.5") is None
    assert make_recorder(dataclasses.replace(job, privacy=Privacy(1.0, 1.0)), fleet, tmp_path / "stage1") is None
