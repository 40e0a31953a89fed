"""Real owners train through the trainer of simulations, and get its records, its observers and its end of a run."""

import pandas as pd
import pytest

import decentralized as dl
from decentralized.peers.page import describe_result
from decentralized.storage.run_files import read_metrics, read_summary
from decentralized.training.storage import checkpoint
from tests.peers.teams import SmallTeam, make_patients

pytestmark = pytest.mark.filterwarnings("ignore:the model always gives the same prediction")  # after so few rounds
SGD = "--model mlp --epochs 2 --batch_size 16"


def make_team(folder, flags, count=2):
    return SmallTeam(folder, [make_patients(k) for k in range(count)], flags)


@pytest.mark.slow
def test_metrics_count_what_the_owner_has_sent(tmp_path, bare_results):
    team = make_team(tmp_path, SGD)
    owner, _ = team.finish("train")
    last_line = read_metrics(team.runs[0].stage1)[-1]
    assert last_line["messages"] == last_line["round"] == 6  # one row to one neighbour in each round
    assert last_line["bytes"] == 6 * owner.fleet.rows_RD.nbytes
    assert not any(name.startswith(("worker_", "consensus_")) for name in last_line)  # it has only its own model
    assert read_summary(team.runs[0].stage1)["has_consensus"]


@pytest.mark.slow
def test_owners_that_never_communicate_claim_no_consensus(tmp_path):
    team = make_team(tmp_path, f"{SGD} --protocol local")
    team.finish("train")
    for k, run in enumerate(team.runs):
        summary = read_summary(run.stage1)
        assert not summary["has_consensus"]
        assert summary["model_of_worker"] == k
        assert "only you have this model" in "\n".join(describe_result(run)[0])
        assert len(dl.open(run.path).predict(team.paths[k])) == len(make_patients(k))


@pytest.mark.slow
@pytest.mark.parametrize("flags", [SGD, "--model linear --protocol ridge"])
def test_the_check_of_labels_names_the_owner_and_needs_no_kept_model(tmp_path, flags):
    team = make_team(tmp_path, flags)

    def lose_models(k, moment, place, messages, senders):
        if k == 1:
            checkpoint.delete(checkpoint.stored(team.runs[k].stage1.models_path))

    team.finish("train", watch=lose_models)
    for k, run in enumerate(team.runs):
        table = pd.read_csv(run.label_table_path)
        assert set(table.owner) == {team.names[k]}
        assert len(table) == len(make_patients(k))


@pytest.mark.slow
def test_an_owner_logs_to_tensorboard(tmp_path, bare_results):
    reader = pytest.importorskip("tensorboard.backend.event_processing.event_accumulator")
    team = make_team(tmp_path, SGD)
    team.finish("train", flags={"log": ("tensorboard",)})
    stage = team.runs[1].stage1
    events = reader.EventAccumulator(str(stage.path / "tensorboard")).Reload()
    losses = [line["val_loss"] for line in read_metrics(stage)]
    assert [event.value for event in events.Scalars("val_loss")] == pytest.approx(losses)
