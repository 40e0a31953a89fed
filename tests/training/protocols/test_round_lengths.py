"""The last round has only the work that is left, so a run ends at its epochs."""

import json

import pytest
import torch

from decentralized.attribution.method import score_samples
from decentralized.training.protocols import count_epochs, has_whole_rounds, load_protocol
from decentralized.training.protocols.gossip import Gossip
from decentralized.valuation.coalitions import train_coalitions
from decentralized.visualization.reading.run_rows import find_runs
from tests.command import load, metrics, same_tensors, summary, train
from tests.runs import digits_job, finite_difference, recorded

SETTINGS = dict(model="mlp_tiny", num_workers=4, partition="iid", max_train=250, batch_size=16)  # 4 steps an epoch


def make_job(**settings):
    return digits_job(**SETTINGS | settings)


def list_steps(job, protocol=None):
    protocol = protocol or load_protocol(job.config)
    return [protocol.plan(job, r).num_steps for r in range(protocol.rounds(job))]


def run_job(job):
    fleet = job.make_fleet()
    events = list(load_protocol(job.config).run(fleet, job))
    return fleet, events


@pytest.mark.parametrize("settings, steps", [
    (dict(epochs=4, local_steps=100), [16]),
    (dict(epochs=4, local_steps=7), [7, 7, 2]),
    (dict(epochs=4, local_steps=8), [8, 8]),
    (dict(epochs=1.1, local_steps=3, protocol="local"), [3, 2]),
    (dict(epochs=5, local_steps=3, protocol="diloco", restarts=(1, 2.5)), [3, 1, 3, 3, 3, 3, 3, 1]),
    (dict(epochs=5, local_epochs=2, protocol="fedavg"), [8, 8, 4]),
    (dict(epochs=2, local_epochs=3, protocol="fedprox"), [8]),
    (dict(epochs=2, fraction_fit=0.75, protocol="scaffold"), [4, 4, 3]),
    (dict(epochs=2.1, local_epochs=0.7, protocol="fedavg"), [3, 3, 3]),  # the quotient is 3.0000000000000004
    (dict(epochs=2, local_epochs=3, protocol="chained"), [12, 12, 8]),
    (dict(epochs=2, local_epochs=3, buffer_size=2, protocol="fedasync"), [12, 4]),
])  # fmt: skip
def test_the_last_round_has_what_is_left(settings, steps):
    job = make_job(**settings)
    assert list_steps(job) == steps
    assert count_epochs(job, load_protocol(job.config), len(steps)) == settings["epochs"]
    assert has_whole_rounds(job) == (steps == [8, 8])
    assert job.restarts == ([2, 4] if "restarts" in settings else [])


@pytest.mark.parametrize("long, fitting", [
    (dict(protocol="qg", local_steps=30), dict(local_steps=8)),
    (dict(protocol="diloco", local_steps=30), dict(local_steps=8)),
    (dict(protocol="scaffold", local_epochs=3), dict(local_epochs=2)),
    (dict(protocol="fedasync", buffer_size=4, speed_spread=2.0, local_epochs=3), dict(local_epochs=2)),
])  # fmt: skip
def test_a_shortened_round_equals_a_full_one_of_that_length(long, fitting):
    fleet, [event] = run_job(make_job(epochs=2, **long))
    expected, [expected_event] = run_job(make_job(epochs=2, **long | fitting))
    assert torch.equal(fleet.rows_RD, expected.rows_RD) and torch.equal(fleet.state_RS, expected.state_RS)
    assert all(torch.equal(fleet.extra[name], state) for name, state in expected.extra.items())
    assert event.seconds == pytest.approx(expected_event.seconds)


def test_short_rounds_skip_no_batch():
    alone = dict(protocol="local", scheduler="constant", epochs=3)
    fleet, _ = run_job(make_job(local_steps=5, restarts=(1,), **alone))
    assert torch.equal(fleet.rows_RD, run_job(make_job(**alone))[0].rows_RD)


def test_a_subclass_with_its_own_number_of_rounds_makes_full_ones():
    class Inherits(Gossip):
        pass

    class Longer(Gossip):
        def rounds(self, job):
            return 2 * super().rounds(job)

    job = make_job(epochs=2, local_steps=5)
    assert list_steps(job, Inherits()) == [5, 3] and list_steps(job, Longer()) == [5, 5, 5, 5]


@pytest.mark.parametrize("settings", [dict(protocol="qg", local_steps=3), dict(protocol="scaffold", local_epochs=1.5)])
def test_cascade_differentiates_a_short_round(settings):
    job = make_job(epochs=2, scheduler="constant", **settings)
    run, sample = recorded(job), int(job.train_ids[0])
    assert run.num_steps == 8
    assert abs(score_samples("cascade", run)[sample]) == pytest.approx(abs(finite_difference(job, sample)), rel=1e-4)


def test_a_coalition_ends_with_the_same_short_round():
    job = make_job(protocol="fedavg", server_weights="equal", epochs=3, local_epochs=2, engine="threads")
    trained = train_coalitions(job, [(0, 1, 2, 3)])
    assert trained.rounds == [2] and torch.equal(trained.rows_CD[0], run_job(job)[0].rows_RD[0])


def test_records_have_the_epochs_that_were_made(tmp_path):
    stage = train(tmp_path, "--local_steps", 4)  # an epoch has 3 steps
    assert [line["epoch"] for line in metrics(stage)] == pytest.approx([0, 4 / 3, 2])
    assert summary(stage)["epochs"] == 2 and [row.config["epochs"] for row in find_runs(tmp_path)] == [2]

    older_summary = load(stage / "summary.json") | {"epochs": 2.67, "asked_epochs": 2}
    (stage / "summary.json").write_text(json.dumps(older_summary))
    assert [row.config["epochs"] for row in find_runs(tmp_path)] == [2.67]


@pytest.mark.slow
@pytest.mark.parametrize("flags, restarts", [
    ("--local_steps 4", [2]), ("--local_steps 2", []), ("--protocol fedasync --local_epochs 3", [2]),
])  # fmt: skip
def test_a_run_that_gets_more_epochs_can_be_replayed(tmp_path, flags, restarts):
    flags = ["--scheduler", "constant", *flags.split()]
    train(tmp_path, *flags)
    stage = train(tmp_path, *flags, "--epochs", 5, "--resume")
    assert load(stage / "config.json")["config"]["restarts"] == restarts and summary(stage)["epochs"] == 5
    again = train(tmp_path, "--config", stage / "config.json", "--epochs", 5, name="again")
    assert same_tensors(stage / "model.safetensors", again / "model.safetensors")
