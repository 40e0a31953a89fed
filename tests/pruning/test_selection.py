"""``--selection``, from the command line and from Python to the samples that stage 2 keeps."""

from __future__ import annotations

import dataclasses

import numpy as np
import pytest
from sklearn.datasets import load_digits
from torch import nn

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.labels.pruning_doubts import suspect_labels
from decentralized.pruning.choosing.sample_table import make_request
from decentralized.pruning.rules.cover import rank_samples
from decentralized.pruning.rules.kept_counts import count_kept
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage.run_files import read_partition
from decentralized.storage.score_files import read_scores
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import arguments, load, prune, refused, summary

HALF = ("--pruning_algorithm", "if", "--train_ratio", "0.5", "--no-control")
NOISY = ("--flip_labels", "0.2", "--max_train", "600", "--epochs", "15")


def read_kept(stage):
    return set(np.concatenate(read_partition(stage)).tolist())


def select_highest(folder, share):
    record, kept = read_scores(folder / "influence/if.zarr"), set()
    for worker, count in enumerate(count_kept(np.bincount(record["worker"]), share)):
        mine = record["worker"] == worker
        kept |= set(record["sample_id"][mine][np.argsort(-record["scores"][mine])[:count]])
    return kept


def train(data, folder, **flags):
    return dl.train(data=data, results_dir=folder, quiet=True, threads=1, **{"workers": 4, "epochs": 20} | flags)


@pytest.mark.slow
def test_other_selections_than_the_default_get_a_suffix(tmp_path):
    folder = prune(tmp_path, *HALF)
    assert [path.name for path in folder.glob("stage2*")] == ["stage2_if_0.5"]
    for selection in ("cover", "top"):
        prune(tmp_path, *HALF, "--selection", selection, "--resume")
    cover, top = folder / "stage2_if_0.5_cover", folder / "stage2_if_0.5_top"
    assert set(folder.glob("stage2*")) == {folder / "stage2_if_0.5", cover, top}
    assert read_kept(top) == select_highest(folder, 0.5) != read_kept(cover)
    assert list(map(len, read_partition(cover))) == list(map(len, read_partition(top)))
    assert load(folder / "comparison_if_0.5_cover.json")["selection"] == "cover"


def test_global_pruning_keeps_the_highest_scores_and_random_pruning_is_uniform(copy_run, pruned_run, capsys):
    results = copy_run(pruned_run).parent
    folder = prune(results, *HALF, "--prune_scope", "global", "--selection", "top")
    record = read_scores(folder / "influence/if.zarr")
    assert read_kept(folder / "stage2_if_0.5_top") == set(record["sample_id"][np.argsort(-record["scores"])[:150]])
    prune(results, "--pruning_algorithm", "random", "--selection", "top", "--resume")
    assert "--selection" in capsys.readouterr().err and not list(folder.glob("influence/cover*"))
    words = arguments(results, *HALF, "--prune_scope", "global", "--selection", "grow")
    assert "contradicts --prune_scope global" in refused(capsys, main_pruned.main(words))


@pytest.mark.slow
def test_language_models_keep_the_highest_scores(tmp_path, capsys):
    (tmp_path / "book.txt").write_text(" ".join(f"line {i * i} of a book." for i in range(150)))
    flags = ("--dataset_name", "text", "--dataset_path", tmp_path / "book.txt", "--model", "gpt", "--context", "16")
    flags += ("--max_rounds", "2", "--engine", "auto", "--pruning_algorithm", "delete", "--no-control")
    assert "use top" in refused(capsys, main_pruned.main(arguments(tmp_path, *flags, "--selection", "cover")))
    assert not (tmp_path / "run/stage1").exists()
    assert "selection" not in load(prune(tmp_path, *flags) / "comparison_delete_0.95.json")


@pytest.mark.slow
def test_a_cover_is_stored_and_smaller_shares_are_parts_of_larger_ones(tmp_path, monkeypatch, capsys):
    folder = prune(tmp_path, *HALF)
    with monkeypatch.context() as patch:
        patch.setattr("decentralized.pruning.rules.triage.place_samples", None)
        prune(tmp_path, "--train_ratio", "0.55", "0.5", "0.2", "--pruning_algorithm", "if", "--no-control")
    small, half, large = (read_kept(folder / f"stage2_if_{share}") for share in (0.2, 0.5, 0.55))
    assert small < half < large and "IF (triage)" in capsys.readouterr().out
    (stored,) = folder.glob("influence/cover-*")
    stored.write_bytes(b"damaged")
    prune(tmp_path, *HALF, "--resume")
    assert read_kept(folder / "stage2_if_0.5") == half


@pytest.mark.slow
def test_steps_and_the_choice_of_a_share_use_the_cover(tmp_path):
    folder = prune(tmp_path, *HALF[:2], "--train_ratio", "0.7", "--no-control")
    prune(tmp_path, *HALF[:2], "--train_ratio", "0.49", "--prune_steps", "2", "--no-control")
    assert read_kept(folder / "stage2_if_0.49_steps2") < read_kept(folder / "stage2_if_0.7")
    assert len(list(folder.glob("influence/cover-*"))) == 2
    changes = []
    for selection in ("triage", "top"):
        prune(tmp_path, *HALF[:2], "--choose_ratio", "0.5", "--selection", selection, "--no-control")
        changes.append(load(folder / "comparison.json")["shares"]["shares"][0]["changes"])
    assert changes[0] != changes[1] and len(list(folder.glob("influence/cover-*"))) == 2 + 5


@pytest.mark.slow
def test_wrong_labels_go_first_and_test_labels_have_no_say(tmp_path):
    folder = prune(tmp_path, *NOISY, *HALF[:2], "--train_ratio", "0.75", "--no-control", "--selection", "cover")
    flipped = set(load(folder / "stage1/corruption.json")["flipped"])
    kept = read_kept(folder / "stage2_if_0.75_cover")
    assert len(flipped & kept) < 0.3 * len(flipped)
    stage1 = open_stage1(parse(PruningConfig, arguments(tmp_path, *NOISY), "", varied=True))
    suspicion = suspect_labels(stage1)
    assert not suspicion[list(kept)].any()
    tests = stage1.job.test_samples
    stage1.job.test_samples = dataclasses.replace(tests, targets_n=tests.targets_n * 0)
    stage1.job.dataset = dataclasses.replace(stage1.job.dataset, test_targets_m=stage1.job.dataset.test_targets_m * 0)
    stage1.folder = tmp_path / "without the stored record"
    assert (suspect_labels(stage1) == suspicion).all() and (suspicion > 0).sum() > 0.7 * len(flipped)


@pytest.mark.filterwarnings("ignore:scores of 'if' may be unreliable")
@pytest.mark.filterwarnings("ignore:--drop_samples. 161 of 200 ids are not training samples")
@pytest.mark.slow
def test_a_worker_chooses_by_its_own_scores_among_the_samples_that_are_not_dropped(tmp_path):
    (tmp_path / "ids.txt").write_text(" ".join(map(str, range(200))))
    words = arguments(tmp_path, "--drop_samples", tmp_path / "ids.txt")
    stage1 = open_stage1(parse(PruningConfig, words, "", varied=True))
    scores, first = stage1.scores("if")[0], stage1.job.shards[0]
    changed = scores.clone()
    changed[first] = changed[first].flip(0)
    ranks, other_ranks = (rank_samples(make_request(stage1, "if", one, 0.5, "cover")) for one in (scores, changed))
    assert (ranks != other_ranks)[: len(first)].any() and (ranks == other_ranks)[len(first) :].all()
    assert first.min() >= 200


@pytest.mark.slow
def test_a_rare_class_survives_a_cover_and_is_named_where_it_does_not(tmp_path):
    rng = np.random.default_rng(0)
    y, X = (rng.random(1200) < 0.06) * 1, rng.normal(size=(1200, 6))
    X[y == 1, :3] += 1.2
    run = train((X, y), tmp_path, val_fraction=0.3, lr=0.02, worker_weights="equal")

    def count_ill(one):
        return y[np.concatenate([worker.samples for worker in one.workers])].sum()

    for keep in (0.85, 0.2):
        covered = run.prune("cascade", keep=keep, selection="cover", control=False)
        assert count_ill(covered) >= 0.95 * keep * count_ill(run)
        assert count_ill(run.prune("cascade", keep=keep, control=False)) >= keep * count_ill(run) - 2  # workers round
    assert "class '1' (recall from" in run.prune("cascade", keep=0.85, selection="top").verdict


@pytest.mark.slow
@pytest.mark.parametrize("is_explained", [True, False])
def test_extreme_values_survive_where_the_inputs_explain_them_and_go_first_elsewhere(tmp_path, is_explained):
    rng = np.random.default_rng(0)
    X = rng.normal(size=(1000, 6))
    is_extreme = (X[:, 0] if is_explained else rng.normal(size=1000)) > 1.5
    run = train((X, is_extreme * rng.normal(20, 5, 1000) + 0.3 * X[:, 1]), tmp_path, epochs=10)
    before, after = (
        is_extreme[np.concatenate([worker.samples for worker in one.workers])].sum()
        for one in (run, run.prune("if", keep=0.85, control=False))
    )
    assert after > 0.75 * before if is_explained else after < 0.15 * before


@pytest.mark.release
def test_a_cover_of_values_beats_chance(tmp_path):
    X = np.random.default_rng(0).normal(size=(1000, 4)).astype(np.float32)
    run = train((X, X[:, 0] * X[:, 1]), tmp_path)
    cover, chance = (run.prune(name, keep=0.1).summary["test_rmse"] for name in ("if", "random"))
    assert cover < chance


@pytest.mark.release
def test_a_cover_of_findings_beats_chance(tmp_path):
    X, y = load_digits(return_X_y=True)
    labels = np.stack([y % 2 == 0, y > 4, np.isin(y, [0, 6, 8, 9]), y == 3], 1) * 1
    run = train((X, labels), tmp_path, seed=1, eval_every=1000)
    cover = run.prune("if", keep=0.2, control=False).summary["test_macro_auroc"]
    chance = run.prune("random", keep=0.2).summary["test_macro_auroc"]
    assert cover > chance + 0.005


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.parametrize("flags", [*({"protocol": name} for name in ("local", "ridge", "fedavg")), {"model": "own"}])
def test_other_algorithms_and_a_network_without_a_linear_layer(tmp_path, flags):
    if "model" in flags:
        flags = {"model": nn.Sequential(nn.Conv2d(1, 10, 8), nn.Flatten())}
    epochs = None if flags.get("protocol") == "ridge" else 2
    run = train("digits", tmp_path, **{"model": "mlp", "epochs": epochs, "max_train": 300} | flags)
    pruned = run.prune("cascade", keep=0.5, control=False)
    assert load(pruned.stage / "config.json")["pruning"]["selection"] == "triage"
    assert sum(len(worker.samples) for worker in pruned.workers) == pytest.approx(150, abs=2)


# ---- what was saved -------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_shorter_stage_2_is_compared_with_all_samples_for_as_many_steps(tmp_path, capsys):
    above = prune(tmp_path, *HALF[:4], "--stage2_epochs", "1", "--seeds", "2", "--plots")
    folder, said = above / "seed-0", capsys.readouterr().out
    record, shorter = load(folder / "comparison.json"), folder / "stage2_noprune_epochs1"
    assert read_kept(shorter) == read_kept(folder / "stage1")
    assert summary(shorter)["rounds"] == record["stage2"]["rounds"] == record["stage1"]["rounds"] / 2
    gain = record["stage2"]["test_accuracy"] - summary(shorter)["test_accuracy"]
    assert record["over_equal_steps"][0] == pytest.approx(gain)
    assert "and stage 2 made 3 rounds after the 6 of stage 1" in said
    for one in (folder, above):
        assert "all samples for as many steps" in load(one / "comparison.json")["verdict"]
        assert "all samples for as many steps" in (one / "report.html").read_text()


@pytest.mark.slow
def test_all_samples_are_those_of_stage_1_on_the_network_of_stage_2(tmp_path):
    folder = prune(tmp_path, *HALF[:4], "--stage2_epochs", "2", "--model_B", "mlp_smooth")
    assert load(folder / "stage2_noprune_epochs2_mlp_smooth/config.json")["config"]["model"] == "mlp_smooth"
    half = folder / "stage2_if_0.5"
    assert main_pruned.main(["--stage1_dir", str(half), *HALF[:4], "--stage2_epochs", "1", "--no-plots"]) == 0
    assert read_kept(half / "stage2_noprune_epochs1") == read_kept(half)


def test_the_table_counts_the_samples_and_claims_no_saved_time(copy_run, pruned_run, capsys):
    folder = prune(copy_run(pruned_run).parent, "--pruning_algorithm", "random", "--resume")
    said = " ".join(capsys.readouterr().out.split())
    assert f"random, 95 % kept {len(read_kept(folder / 'stage2_random_0.95'))} " in said and "saved" not in said


# ---- main.py, then main_pruned.py -----------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_pruning_takes_the_run_of_main(tmp_path, capsys):
    same = ["--results_dir", str(tmp_path), "--max_train", "200", "--max_rounds", "2", "--no-plots"]
    words = [*same, "--pruning_algorithm", "if", "--stage", "2"]
    assert main.main(same) == 0
    (folder,) = (path for path in tmp_path.iterdir() if path.is_dir())
    capsys.readouterr()
    assert main_pruned.main(words) == 0
    assert "unlikely to predict" not in capsys.readouterr().err
    assert load(folder / "stage2_if_0.95/config.json")["config"]["model"] == "cnn"
    assert main_pruned.main([*words, "--selection", "top"]) == 0
    assert "ReLU or max-pooling" in capsys.readouterr().err
    assert main_pruned.main([*same, "--edges"]) == 0 and "--model cnn_smooth_stem" in capsys.readouterr().err
    assert list(tmp_path.glob("*/stage1")) == [folder / "stage1"]
