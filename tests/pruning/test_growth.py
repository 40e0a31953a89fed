"""``--selection grow``, from the command line and from Python to the samples that stage 2 keeps."""

from __future__ import annotations

import shutil

import numpy as np
import pytest
import torch
from sklearn.datasets import load_digits

from decentralized import main_pruned
from decentralized.pruning.choosing import short_trainings as brief
from decentralized.pruning.rules import growth
from decentralized.storage.run_files import read_partition
from decentralized.workers.worker_vision import Fleet
from tests.command import Killed, arguments, load, prune, refused
from tests.pruning.test_selection import NOISY, read_kept, train

BY_IF = ("--pruning_algorithm", "if", "--train_ratio", "0.3", "--no-control")
COVER = (*BY_IF, "--selection", "cover")
GROW = (*BY_IF, "--selection", "grow")
GROWN = "stage2_if_0.3_grow"


def list_kept(run):
    return np.concatenate([worker.samples for worker in run.workers])


@pytest.fixture
def short_trainings(monkeypatch):
    """Record the ids of the samples that each short training gets."""
    seen = []
    train_briefly = brief.train_briefly

    def record(stage1, kept_ids, *others):
        seen.append(set(kept_ids.tolist()))
        return train_briefly(stage1, kept_ids, *others)

    monkeypatch.setattr(brief, "train_briefly", record)
    return seen


@pytest.mark.parametrize("flags", [("--prune_scope", "global"), ("--prune_steps", "2")])
def test_flags_that_a_growth_cannot_follow_are_refused(tmp_path, capsys, flags):
    line = refused(capsys, main_pruned.main(arguments(tmp_path, *GROW, *flags)))
    assert "--selection grow" in line and f"contradicts {flags[0]}" in line


@pytest.mark.slow
def test_a_language_model_is_refused_before_it_is_trained(tmp_path, capsys):
    (tmp_path / "book.txt").write_text(" ".join(f"line {i * i} of a book." for i in range(400)))
    flags = ("--dataset_name", "text", "--dataset_path", tmp_path / "book.txt", "--model", "gpt", "--context", "16")
    words = arguments(tmp_path, *flags, "--pruning_algorithm", "delete", "--selection", "grow")
    assert "--selection grow needs" in refused(capsys, main_pruned.main(words))
    assert not (tmp_path / "run/stage1").exists()


@pytest.mark.slow
def test_each_worker_grows_from_its_cover_to_its_share_and_the_result_states_the_cost(
    tmp_path, capsys, short_trainings
):
    folder = prune(tmp_path, *COVER)
    capsys.readouterr()
    prune(tmp_path, *GROW, "--no-quiet")
    printed = capsys.readouterr()
    assert "up to 4 trainings" in printed.out
    assert "growing the kept samples" in printed.err
    assert load(folder / "comparison.json")["trainings"] == 4

    cover = folder / "stage2_if_0.3_cover"
    stages = [*short_trainings, read_kept(folder / GROWN)]
    assert len(stages) == 7 and all(before < after for before, after in zip(stages, stages[1:], strict=False))
    assert stages[0] < read_kept(cover) != stages[-1]
    assert len(stages[0]) == pytest.approx(len(stages[-1]) / 2, abs=4)
    for whole, covered, grown in zip(*map(read_partition, (folder / "stage1", cover, folder / GROWN)), strict=True):
        assert len(grown) == len(covered) and set(grown) < set(whole)


@pytest.mark.ci_every(3)
@pytest.mark.slow
@pytest.mark.parametrize(
    "flags",
    [
        ("--epochs", "3"),  # 9 rounds
        ("--max_rounds", "1"),
        ("--epochs", "8", "--max_rounds", "5", "--warmup_step", "2", "--scheduler", "multistep", "--milestones", "1"),
        ("--epochs", "3", "--restarts", "1", "--local_steps", "2"),
        ("--epochs", "3", "--protocol", "fedavg", "--fraction_fit", "0.5"),
        ("--epochs", "3", "--protocol", "chained"),
        ("--protocol", "scaffold"),
    ],
)
def test_a_share_costs_at_most_four_times_the_steps_of_stage_1(tmp_path, monkeypatch, flags):
    steps = []
    make_step = Fleet.step

    def count_step(fleet, numbers, lr, workers=None):
        steps.append(fleet.num_workers if workers is None else len(workers))
        return make_step(fleet, numbers, lr, workers)

    monkeypatch.setattr(Fleet, "step", count_step)
    prune(tmp_path, *flags, "--stage", "1")
    stage1_steps = sum(steps)
    prune(tmp_path, *flags, *COVER)  # scores and the check of labels, which any cover needs
    steps.clear()
    folder = prune(tmp_path, *flags, *GROW)
    assert 3 <= sum(steps) / stage1_steps <= 4
    assert load(folder / "comparison.json")["trainings"] == pytest.approx(sum(steps) / stage1_steps, abs=0.01)


@pytest.mark.slow
def test_an_interrupted_growth_repeats_no_addition_and_keeps_the_same_samples(tmp_path, monkeypatch, short_trainings):
    expected = read_kept(prune(tmp_path, *GROW, name="whole") / GROWN)
    uninterrupted = short_trainings.copy()
    short_trainings.clear()
    choose_additions = growth.choose_additions

    def die_in_third_addition(*given):
        if len(short_trainings) == 3:
            raise Killed
        return choose_additions(*given)

    with monkeypatch.context() as patch, pytest.raises(Killed):
        patch.setattr(growth, "choose_additions", die_in_third_addition)
        prune(tmp_path, *GROW)
    short_trainings.clear()
    folder = prune(tmp_path, *GROW, "--resume")
    assert read_kept(folder / GROWN) == expected and short_trainings == uninterrupted[2:]

    min(folder.glob("influence/growth-*")).write_bytes(b"damaged")
    assert read_kept(prune(tmp_path, *GROW, "--resume") / GROWN) == expected


@pytest.mark.slow
def test_the_same_samples_serve_another_network_and_a_shorter_stage_2(tmp_path, short_trainings):
    kept = read_kept(prune(tmp_path, *GROW) / GROWN)
    short_trainings.clear()
    shutil.rmtree(tmp_path / "run" / GROWN)
    stage2 = prune(tmp_path, *GROW, "--model_B", "mlp_smooth", "--stage2_epochs", "1") / GROWN
    config = load(stage2 / "config.json")["config"]
    assert (config["model"], config["epochs"]) == ("mlp_smooth", 1)
    assert read_kept(stage2) == kept and not short_trainings


@pytest.mark.slow
def test_an_experiment_grows_each_share_and_leaves_random_pruning_uniform(tmp_path, short_trainings):
    flags = ("--train_ratio", "0.3", "0.2", "--pruning_algorithm", "if", "random")
    folder = prune(tmp_path, *flags, "--selection", "grow", "--stage2_epochs", "1", "--no-control")
    assert len(short_trainings) == 2 * 6
    names = {path.name for path in folder.glob("stage2*")}
    assert names == {GROWN, "stage2_if_0.2_grow", "stage2_random_0.3", "stage2_random_0.2"}


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("share", [0.2, 0.7])
def test_wrong_labels_stay_out_as_from_a_cover(tmp_path, share):
    prune(tmp_path, *NOISY, *COVER, "--train_ratio", share)
    folder = prune(tmp_path, *NOISY, *GROW, "--train_ratio", share)
    flipped = set(load(folder / "stage1/corruption.json")["flipped"])
    covered, grown = (len(flipped & read_kept(folder / f"stage2_if_{share}{end}")) for end in ("_cover", "_grow"))
    assert grown <= covered < 0.5 * share * len(flipped)


@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
@pytest.mark.slow
def test_a_rare_class_keeps_its_share_though_the_model_misses_it(tmp_path):
    rng = np.random.default_rng(0)
    is_rare = rng.random(1200) < 0.06
    features = rng.normal(size=(1200, 6))
    features[is_rare, :3] += 0.5
    run = train((features, is_rare.astype(int)), tmp_path, epochs=5)
    grown = run.prune("if", keep=0.2, selection="grow", control=False)
    assert is_rare[list_kept(grown)].sum() >= 0.95 * 0.2 * is_rare[list_kept(run)].sum()


@pytest.mark.release
def test_regression_beats_the_cover_and_leaves_out_gross_errors(tmp_path):
    features = np.random.default_rng(0).normal(size=(1000, 4)).astype(np.float32)
    targets = features[:, 0] * features[:, 1]
    run = train((features, targets), tmp_path / "clean", epochs=10)
    grown = run.prune("if", keep=0.1, selection="grow", control=False)
    assert grown.summary["test_rmse"] < run.prune("if", keep=0.1, control=False).summary["test_rmse"]
    is_wrong = np.arange(1000) % 25 == 0
    run = train((features, targets + 20 * is_wrong), tmp_path / "wrong", epochs=10)
    assert not is_wrong[list_kept(run.prune("if", keep=0.1, selection="grow", control=False))].any()


@pytest.mark.release
@pytest.mark.filterwarnings("ignore:scores of 'if' may be unreliable")
def test_multi_label_beats_chance(tmp_path):
    images, digits = load_digits(return_X_y=True)
    labels = np.stack([digits % 2 == 0, digits > 4, np.isin(digits, [0, 6, 8, 9]), digits == 3], 1).astype(int)
    run = train((images, labels), tmp_path, seed=1, epochs=10, eval_every=1000)
    grown = run.prune("if", keep=0.15, selection="grow", control=False)
    assert grown.summary["test_macro_auroc"] > run.prune("random", keep=0.15).summary["test_macro_auroc"] + 0.005


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.parametrize(
    ("flags", "additions"),
    [({"protocol": "ridge", "epochs": 1}, 3), ({"trainable": "head"}, 6), ({"protocol": "local"}, 6)],
)
def test_ridge_a_frozen_network_and_workers_that_train_alone(tmp_path, short_trainings, flags, additions):
    run = train("digits", tmp_path, model="mlp", max_train=300, **{"epochs": 2} | flags)
    grown = run.prune("cascade", keep=0.3, selection="grow", control=False)
    assert len(short_trainings) == additions and len(list_kept(grown)) == pytest.approx(90, abs=2)
    assert load(grown.stage / "config.json")["pruning"]["trainings"] == 4


@pytest.mark.slow
def test_the_report_suggests_growing_and_a_program_hears_of_its_cost(tmp_path, capsys):
    run = train("digits", tmp_path, model="mlp", epochs=10, max_train=300)
    run.prune("cascade", keep=0.05, control=False, quiet=False)
    assert "often keeps better samples" not in capsys.readouterr().err
    assert "often keeps better samples" in run.report().read_text()
    run.prune("cascade", keep=0.3, selection="grow", control=False, quiet=False)
    assert "cost: up to 4 trainings" in capsys.readouterr().err


@pytest.mark.slow
def test_the_cover_chooses_where_a_short_training_diverges(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(brief, "train_briefly", lambda stage1, *_: torch.full_like(stage1.run.final(), torch.nan))
    folder = prune(tmp_path, *GROW)
    assert capsys.readouterr().err.count("a short training diverged") == 1
    assert read_kept(folder / GROWN) == read_kept(prune(tmp_path, *COVER) / "stage2_if_0.3_cover")
