"""``--explain``: scores for single predictions against finite differences of the whole training, and what users get."""

from __future__ import annotations

import numpy as np
import pytest
import torch
from PIL import Image
from torch import nn

from decentralized import main_pruned
from decentralized.attribution.cascade import differentiate_run
from decentralized.attribution.method import score_samples
from decentralized.extras.explain import spread_over_classes
from decentralized.scoring.method_limits import select_options
from decentralized.scoring.query_scores import score_predictions, select_test_samples
from decentralized.scoring.retrain import train_replicas
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import NETWORKS
from tests.command import arguments, load, refused
from tests.runs import digits_job, recorded

QUERIES = torch.arange(4)


def normalized(outputs, shape):
    return nn.Sequential(
        nn.Conv2d(1, 3, 3), nn.BatchNorm2d(3), nn.Tanh(), nn.Flatten(), nn.Dropout(0.1), nn.Linear(108, outputs)
    )


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("engine", ["loop", "vmap"])
@pytest.mark.parametrize("settings", [
    {"model": "mlp_smooth"}, {"model": "mine"}, {"model": "mlp_smooth", "optimizer": "nesterov", "local_steps": 2},
    {"model": "mlp_smooth", "protocol": "fedavg", "fraction_fit": 0.7}, {"model": "mlp_smooth", "protocol": "d2"},
    {"model": "mlp_smooth", "protocol": "tracking"}, {"model": "cnn", "channels_last": True},
], ids=lambda s: " ".join(map(str, s.values())))  # fmt: skip
def test_scores_of_a_query_are_derivatives(monkeypatch, settings, engine):
    """Of the loss of each test sample under the averaged model, all queries at once."""
    monkeypatch.setitem(NETWORKS, "mine", normalized)
    job = digits_job(num_workers=3, epochs=2, max_train=90, partition="iid", batch_size=10, engine=engine, **settings)
    run = recorded(job)
    final_ND = run.final()
    _, gradient_QD = run.derivatives.gradients_of(final_ND.mean(0, keepdim=True), job.test_samples, QUERIES)
    scores_Qn = -differentiate_run(run, (gradient_QD[:, None] / 3).expand(-1, 3, -1).contiguous())
    i, values = int(job.train_ids[7]), []
    for sign in (1, -1):
        weights_n = job.sample_weights_n.double()
        weights_n[i] += sign * 1e-5
        row_1D = train_replicas(job, run.rounds, weights_n[None]).consensus()
        values.append(run.derivatives.gradients_of(row_1D, job.test_samples, QUERIES)[0])
    torch.testing.assert_close(-scores_Qn[:, i], (values[0] - values[1]) / 2e-5, rtol=1e-5, atol=1e-9)


def test_networks_that_cannot_be_batched_have_gradients_of_samples(monkeypatch):
    """PyTorch's own recurrent layers: one sample after the other."""

    class Rows(nn.Module):
        def __init__(self, outputs, shape):
            super().__init__()
            self.cells, self.head = nn.GRU(8, 6, batch_first=True), nn.Linear(6, outputs)

        def forward(self, images):
            return self.head(self.cells(images[:, 0])[0][:, -1])

    monkeypatch.setitem(NETWORKS, "mine", Rows)
    run = recorded(digits_job(model="mine", num_workers=2, epochs=1, max_train=60, partition="iid"))
    samples, row_1D = run.job.test_samples, run.final()[:1]
    losses_Q, gradient_QD = run.derivatives.gradients_of(row_1D, samples, QUERIES)
    loss, gradient_1D = run.derivatives.validation_gradient(row_1D, samples, QUERIES)
    torch.testing.assert_close(gradient_QD.mean(0), gradient_1D[0])
    torch.testing.assert_close(losses_Q.mean(), loss.mean())


def score_test_samples(stage1, method, ids_Q):
    return score_predictions(stage1, method, select_test_samples(stage1.job, ids_Q.tolist()))


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:scores of 'if' may be unreliable")
@pytest.mark.parametrize("method", ["cascade", "dice", "delete", "if"])
def test_scores_of_queries_add_up(folder, method):
    """Scores by the mean loss of some test samples are the means of those by each of them."""
    config = parse(PruningConfig, [*arguments(folder), "--target", "consensus"], "")
    stage1, ids_Q = open_stage1(config), torch.tensor([3, 14, 15])
    each_Qn = score_test_samples(stage1, method, ids_Q)
    with stage1.run.judged_by(ids_Q, stage1.job.test_samples):
        all_n = score_samples(method, stage1.run, select_options(config))
    assert all_n.abs().max() > 0
    torch.testing.assert_close(each_Qn.mean(0), all_n, rtol=1e-3, atol=1e-4 * float(all_n.abs().max()))


@pytest.mark.slow
@pytest.mark.parametrize("method", ["dice", "delete"])
def test_scores_of_queries_for_the_model_of_one_worker(tmp_path, method):
    """Workers that never communicate have no averaged model, so an audit judges the model of one worker."""
    words = "--model mlp --protocol local --num_workers 3 --epochs 2 --max_train 150 --objective loss --quiet".split()
    config = parse(PruningConfig, [*words, "--no-plots", "--results_dir", str(tmp_path)], "")
    stage1, ids_Q = open_stage1(config), torch.tensor([3, 14, 15])
    each_Qn = score_test_samples(stage1, method, ids_Q)
    one_by_one_Qn = torch.cat([score_test_samples(stage1, method, id_1) for id_1 in ids_Q.split(1)])
    assert stage1.model_of_worker is not None
    assert each_Qn.abs().max() > 0
    torch.testing.assert_close(each_Qn, one_by_one_Qn, rtol=1e-3, atol=1e-4 * float(each_Qn.abs().max()))


@pytest.fixture
def folder(copy_run, pruned_run):
    """The results folder with a copy of a run that has not been compared."""
    run = copy_run(pruned_run)
    (run / "comparison.json").unlink()
    return run.parent


@pytest.mark.slow
def test_wrong_predictions_and_what_is_behind_them(folder, capsys):
    assert main_pruned.main([*arguments(folder, "--explain", "wrong"), "--plots"]) == 0
    said, record = capsys.readouterr().out, load(folder / "run" / "explain.json")
    predictions = np.load(folder / "run/stage1/predictions.npz")
    wrong = np.flatnonzero(predictions["targets"] != predictions["predicted"])
    wrong = spread_over_classes(wrong.tolist(), predictions["targets"][wrong].tolist())
    assert [one["query"] for one in record["queries"]] == [f"test {i}" for i in wrong]
    one, i = record["queries"][0], int(wrong[0])
    assert one["truth"] == str(predictions["targets"][i]) and one["predicted"] == str(predictions["predicted"][i])
    assert 0 < one["probability"] <= 1 and one["loss"] > 0
    scores = [s["score"] for s in one["harmed"]] + [s["score"] for s in reversed(one["helped"])]
    assert len(scores) == 10 and scores == sorted(scores) and scores[4] < 0 < scores[5]
    assert f"sample {one['harmed'][0]['id']} " in said and (folder / "run" / "explain.png").is_file()
    page = (folder / "run" / "report.html").read_text()
    assert "Why the model predicted this" in page and "influence of the samples is not known" not in page
    assert not (folder / "run" / "comparison.json").exists()  # nothing was pruned


def test_files_are_explained_by_what_the_model_says(folder, tmp_path):
    Image.fromarray((np.arange(64).reshape(8, 8) * 4).astype(np.uint8)).save(tmp_path / "a.png")
    assert main_pruned.main(arguments(folder, "--explain", str(tmp_path / "a.png"))) == 0
    [one] = load(folder / "run" / "explain.json")["queries"]
    assert one["truth"] is None and one["query"].endswith("a.png") and one["helped"]
    assert one["helped"][0]["label"] == one["predicted"]


@pytest.mark.slow
def test_memory_for_fewer_queries_changes_no_number(folder):
    found = []
    for memory in ("4", "0.0001"):
        assert main_pruned.main(arguments(folder, "--explain", "3", "1", "4", "--memory_gb", memory)) == 0
        found.append(load(folder / "run" / "explain.json")["queries"])
    for a, b in zip(*found, strict=True):
        assert a["query"] == b["query"] and [s["id"] for s in a["helped"]] == [s["id"] for s in b["helped"]]
        np.testing.assert_allclose(a["workers"], b["workers"], rtol=1e-3, atol=1e-6)


@pytest.mark.parametrize("words,said", [(["9999"], "samples are 0 to"), (["nowhere.png"], "does not exist")])
def test_what_is_not_there_is_a_line(folder, capsys, words, said):
    assert said in refused(capsys, main_pruned.main(arguments(folder, "--explain", *words)))


@pytest.mark.slow
def test_a_table_of_a_series_is_no_query(tmp_path, capsys):
    (tmp_path / "data").mkdir()
    table = tmp_path / "data" / "a.csv"
    table.write_text("step,load\n" + "".join(f"{t},{t % 7}\n" for t in range(90)))
    flags = ["--dataset_name", "timeseries", "--dataset_path", str(table.parent), "--results_dir", str(tmp_path)]
    words = [*flags, "--run_name", "run", "--epochs", "1", "--quiet", "--no-plots", "--explain", str(table)]
    assert "give numbers of test samples" in refused(capsys, main_pruned.main(words))


def test_a_missing_file_is_said_before_anything_is_trained(tmp_path, capsys):
    assert "does not exist" in refused(capsys, main_pruned.main(arguments(tmp_path, "--explain", "nowhere.png")))
    assert not list(tmp_path.rglob("stage1"))


@pytest.mark.slow
@pytest.mark.parametrize("asked,warned", [(["--explain", "3"], False), (["--edges"], True)])
def test_few_validation_samples_matter_where_they_judge(folder, capsys, monkeypatch, asked, warned):
    monkeypatch.setattr("decentralized.scoring.stage1.FEW_VALIDATION_SAMPLES", 10**6)
    assert main_pruned.main(arguments(folder, *asked)) == 0
    assert ("scores overfit them" in capsys.readouterr().err) == warned
