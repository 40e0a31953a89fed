"""The published baselines, and a user's own selection."""

import numpy as np
import pandas as pd
import pytest
import torch

import decentralized as dl
from decentralized import main_pruned
from decentralized.attribution.method import Options, score_samples
from decentralized.networks import head
from decentralized.pruning.rules.geometry import choose_centers, herd
from decentralized.pruning.rules.request import Request, select
from decentralized.pruning.rules.score_strata import keep_strata
from decentralized.scoring.difficulty_scores import count_forgetting, imitate_learning, measure_dual, measure_el2n
from decentralized.training.core.final_pass import attach_network
from decentralized.utils.errors import UsageError
from decentralized.workers.learning_record import Learning
from tests.command import arguments, prune, refused
from tests.runs import digits_job, recorded


def make_record(probabilities_dm):
    """Return the record of samples of class 0, with these probabilities at each draw."""
    p_dm = torch.tensor(probabilities_dm, dtype=torch.float32).clamp(1e-6, 1 - 1e-6)
    return imitate_learning(torch.stack([p_dm, 1 - p_dm], 2).log(), torch.zeros(p_dm.shape[1], dtype=torch.int64))


@pytest.mark.parametrize("epochs, draw", [(1, 1), (4, 2), (100, 10), (300, 20)])
def test_el2n_is_the_norm_of_the_error_after_a_tenth_of_the_epochs(epochs, draw):
    record = make_record([[1, 0.5, 0.25] if epoch + 1 == draw else [0, 0, 0] for epoch in range(epochs)])
    assert measure_el2n(record) / 2**0.5 == pytest.approx([0, 0.5, 0.75], abs=1e-3)


def test_forgetting_counts_events_and_ranks_what_is_never_learned_highest():
    record = make_record([[0, 1, 1, 0], [1, 0, 0, 0], [1, 1, 1, 0], [1, 1, 0, 0]])
    assert count_forgetting(record).tolist() == [0, 1, 2, 4]


def test_a_sample_that_no_step_drew_is_not_hard():
    record = Learning.empty(2)
    record.add(np.array([0]), np.array([[2.0], [1.0], [0.0]]))
    for scores_m in measure_el2n(record), count_forgetting(record), measure_dual(record)[0]:
        assert scores_m[0] > scores_m[1] == 0


def test_dual_averages_windows_of_ten_among_the_first_thirty_epochs():
    p_dm = np.random.default_rng(0).uniform(0.1, 0.9, (40, 3))
    windows = [p_dm[first : first + 10].std(0, ddof=1) * (1 - p_dm[first : first + 10].mean(0)) for first in range(21)]
    scores_m, means_m = measure_dual(make_record(p_dm))
    assert scores_m == pytest.approx(np.mean(windows, 0), abs=1e-3)
    assert means_m == pytest.approx(p_dm[:30].mean(0), abs=1e-3)


def test_dual_draws_easier_samples_for_a_smaller_share():
    means_m = np.linspace(0, 1, 2000)
    record = pd.DataFrame({"dual": means_m * (1 - means_m) ** 3, "early_learned": means_m})
    samples = pd.DataFrame({"worker": np.zeros(2000, int)})
    half, few = (select(Request(samples, share, [2000], "dual", record=lambda: record)) for share in (0.5, 0.05))
    assert means_m[half.is_kept].mean() < 0.4 and means_m[few.is_kept].mean() > 0.6


def test_herding_follows_the_mean_and_k_center_reaches_the_outliers():
    features_kF = np.array([[0.0], [1.0], [-2.0], [9.0], [-8.0], [0.5]])
    assert herd(features_kF, 4) == [0, 5, 1, 2]
    assert choose_centers(features_kF, 4) == [0, 3, 4, 2]


def test_margin_and_grand_follow_their_definitions():
    run = recorded(digits_job(model="mlp", num_workers=2, max_train=40, batch_size=20, epochs=1))
    network = attach_network(run.job, run.final().mean(0))
    i = int(run.job.train_ids[3])
    inputs, label = run.job.samples.plain(torch.tensor([i]))
    layer = head(network).requires_grad_()
    outputs_1C = network(inputs)
    gradients = torch.autograd.grad(torch.nn.functional.cross_entropy(outputs_1C, label), [layer.weight, layer.bias])
    norm = torch.cat([gradient.flatten() for gradient in gradients]).norm()
    p_C = outputs_1C[0].detach().softmax(0)
    margin = p_C[label] - p_C[torch.arange(10) != label].max()
    assert score_samples("grand", run, Options())[i] == pytest.approx(float(norm), rel=1e-4)
    assert score_samples("margin", run, Options())[i] == pytest.approx(float(1 - margin), rel=1e-4)


@pytest.mark.slow
def test_the_baselines_prune_without_snapshots(tmp_path):
    flags = "--pruning_algorithm margin grand --selection dual herding kcenter --train_ratio 0.5 --no-control".split()
    folder = prune(tmp_path, *flags)
    kept = pd.read_csv(folder / "scores.csv").filter(like="kept_")
    assert (kept.sum() == 150).all() and len(kept.T) == 6 and len(kept.T.drop_duplicates()) == 3
    assert not (folder / "stage1" / "trajectory").exists()


@pytest.mark.slow
def test_an_option_sets_the_cut_of_ccs(tmp_path, capsys):
    flags = "--pruning_algorithm el2n --train_ratio 0.5 --no-control --selection ccs".split()
    assert "cutoff" in refused(capsys, main_pruned.main(arguments(tmp_path, *flags, "--option", "cutoff=2")))
    prune(tmp_path, *flags)
    table = pd.read_csv(prune(tmp_path, *flags, "top", "--option", "cutoff=0.5") / "scores.csv")
    for _, rows in table.groupby("worker"):
        is_kept = rows["kept_el2n_0.5_ccs_cutoff0.5"]
        assert rows.mean_margin[is_kept].min() >= rows.mean_margin.nsmallest(len(rows) // 2).max()
    assert not table["kept_el2n_0.5_ccs"].equals(table["kept_el2n_0.5_ccs_cutoff0.5"])


@pytest.mark.slow
def test_an_own_rule_gets_the_features_and_the_record(finished_run, copy_run):
    def slowest(samples, count, features, record):
        assert features.shape == (len(samples), 64) and record.index.equals(samples.index)
        return record.el2n.nlargest(count).index

    run = dl.open(copy_run(finished_run))
    run.prune("el2n", keep=0.5, selection=slowest, control=False)
    table = pd.read_csv(run.folder / "scores.csv")
    is_kept = table.filter(like="kept_").iloc[:, 0]
    ranges = table.groupby(["worker", is_kept]).score_el2n.agg(["min", "max"]).unstack()
    assert (ranges["min", True] >= ranges["max", False]).all()


def test_ccs_drops_the_hardest_and_spreads_over_the_other_scores():
    scores_n = np.linspace(0, 1, 1000) ** 3
    ids = keep_strata([np.arange(1000)], [100], scores_n, seed=0)
    assert len(set(ids)) == 100 and ids.max() < 700
    assert np.histogram(scores_n[ids], bins=5, range=(0, scores_n[699]))[0].tolist() == [20] * 5


@pytest.mark.slow
def test_top_keeps_the_hardest_and_neither_it_nor_ccs_checks_labels(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr("decentralized.labels.label_check.judge_in_two_fits", None)
    flags = "--pruning_algorithm el2n forgetting --selection top ccs --train_ratio 0.5".split()
    table = pd.read_csv(prune(tmp_path, *flags) / "scores.csv")
    assert capsys.readouterr().out.count("in one of the runs, ties decide") == 1
    assert [name for name in table if name.startswith("kept_random_scores")] == ["kept_random_scores_0.5_ccs"]
    for method in ("el2n", "forgetting"):
        for _, rows in table.groupby("worker"):
            scores, is_kept = rows[f"score_{method}"], rows[f"kept_{method}_0.5_top"]
            assert scores[is_kept].min() >= scores[~is_kept].max()
            assert rows[f"kept_{method}_0.5_ccs"].sum() == is_kept.sum()


@pytest.mark.parametrize("is_own_first", [True, False])
def test_a_function_that_is_called_like_a_baseline_keeps_its_scores(finished_run, copy_run, is_own_first, capsys):
    def el2n(trajectory):
        print("scoring")
        return trajectory.targets_n

    run = dl.open(copy_run(finished_run))
    methods = [el2n, "el2n"] if is_own_first else ["el2n", el2n]
    scores = {method: run.scores(method) for method in methods * 2}
    assert scores[el2n].max() == 9 and scores["el2n"].max() < 2**0.5 and scores[el2n].name == "el2n"
    assert capsys.readouterr().out == "scoring\n" and len(list(run.folder.glob("influence/el2n*"))) == 2


def test_el2n_refuses_a_regression_before_it_trains(tmp_path):
    X = np.random.default_rng(0).normal(size=(400, 3))
    with pytest.raises(UsageError, match="el2n needs one class"):
        dl.experiment((X, X.sum(1)), methods=["if", "el2n"], workers=2, results_dir=tmp_path, quiet=True)
    assert not list(tmp_path.rglob("config.json"))


@pytest.mark.parametrize(
    ("result", "cause"),
    [("samples.index[:count] + 9999", "is unknown"), ("[samples.index[0]] * count", "is repeated"),
     ("samples.index[:3]", "it returned 3."), ("samples.score > -1", "returned [True"), ("None", "returned None")],
)  # fmt: skip
def test_a_bad_result_of_a_rule_is_refused(finished_run, copy_run, tmp_path, capsys, result, cause):
    copy_run(finished_run)
    (tmp_path / "my.py").write_text(f"def rule(samples, count):\n    return {result}\n")
    flags = "--pruning_algorithm", "el2n", "--selection", f"{tmp_path}/my.py:rule", "--no-control"
    assert cause in refused(capsys, main_pruned.main(arguments(tmp_path, *flags)))


@pytest.mark.slow
def test_an_edited_rule_trains_again_only_if_it_keeps_other_samples(tmp_path):
    flags = "--pruning_algorithm", "el2n", "--selection", f"{tmp_path}/my.py:rule", "--no-control"
    for result in ("index[:count]", "head(count)", "tail(count)", "index[-count:]"):
        (tmp_path / "my.py").write_text(f"def rule(samples, count):\n    return samples.{result}\n")
        folder = prune(tmp_path, *flags)
    first, second = (np.loadtxt(stage / "kept_samples.txt") for stage in sorted(folder.glob("stage2_*")))
    assert first.mean() < second.mean()
