"""``--selection influence``: its rule, its default, and the shortcuts of large runs."""

import dataclasses
import tracemalloc

import numpy as np
import pytest
import torch

import decentralized as dl
from decentralized.attribution.dice import score_worker_pairs
from decentralized.attribution.method import score_samples
from decentralized.pruning.choosing.kept_samples import keep_share
from decentralized.pruning.rules import balanced_removal
from decentralized.pruning.rules.balanced_removal import Influences, order_group, remove_balanced, shorten_features
from decentralized.training.labels.pruning_doubts import suspect_labels
from decentralized.training.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import arguments, load, prune

pytestmark = pytest.mark.filterwarnings("ignore:scores of 'if'")


@pytest.fixture(scope="module")
def noisy(tmp_path_factory):
    flags = "--flip_labels", "0.15", "--max_train", "700", "--epochs", "12", "--val_fraction", "0.3"
    return open_stage1(parse(PruningConfig, arguments(tmp_path_factory.mktemp("noisy"), *flags), ""))


def test_whitened_gradients_have_the_products_of_the_dense_inverse():
    features, logits, residuals = torch.randn(3, 30, 4, generator=torch.Generator().manual_seed(0)).double()
    inputs = torch.cat([features, torch.ones(30, 1)], 1)
    fisher = sum(p.diag() - p.outer(p) for p in logits.softmax(1)) / 30
    factors = [part + 0.1 * part.diagonal().mean() * torch.eye(len(part)) for part in (fisher, inputs.T @ inputs / 30)]
    gradients = (residuals[:, :, None] * inputs[:, None]).flatten(1)
    expected = gradients @ torch.kron(*factors).inverse() @ gradients.T
    left, right = balanced_removal.whiten_gradients(features, logits.softmax(1), residuals)
    assert (left @ left.T) * (right @ right.T) == pytest.approx(expected.numpy(), abs=1e-3)


def draw_influences(count):
    generator = np.random.default_rng(0)
    influences = Influences(generator.normal(0.2, 1, (count, 3)), generator.normal(0.2, 1, (count, 5)))
    return influences, generator.integers(6, size=count), generator.random(count) < 0.4


def test_the_order_is_a_spread_then_the_largest_absolute_scores_then_the_misclassified():
    scores = np.arange(20.0, 0, -1) * (-1) ** np.arange(20)
    order = order_group(scores, np.arange(20) == 0, 0.6).argsort()
    assert order[:8].tolist() == [2, 6, 10, 13, 17, 1, 3, 4] and order[-1] == 0


def test_removed_influences_cancel_across_blocks_and_each_group_loses_its_number(monkeypatch):
    monkeypatch.setattr(balanced_removal, "BLOCK", 200)
    influences, groups, is_planned = draw_influences(5000)
    tracemalloc.start()
    is_removed = remove_balanced(influences, groups, is_planned)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    balanced, random = (np.linalg.norm(influences[0][one].T @ influences[1][one]) for one in (is_removed, is_planned))
    assert balanced < random / 30 and peak < 5000**2 / 10
    assert np.array_equal(np.bincount(groups, is_removed), np.bincount(groups, is_planned))


def test_shortened_features_keep_their_inner_products():
    features = torch.rand(6, 3000, generator=torch.Generator().manual_seed(0))
    short = shorten_features(features)
    assert short.shape == (6, 512) and torch.allclose(short @ short.T, features @ features.T, rtol=0.2)


@pytest.mark.parametrize("share", [0.6, 0.1])
def test_workers_and_classes_keep_their_shares_without_wrong_labels(noisy, share):
    kept = keep_share(noisy, noisy.scores("if")[0], share, "influence").numpy()
    is_wrong, labels = suspect_labels(noisy) > 0, noisy.job.dataset.targets_n.numpy()
    assert is_wrong.sum() > 30 and not is_wrong[kept].any()
    for shard in noisy.job.shards:
        sound = shard.numpy()[~is_wrong[shard.numpy()]]
        is_kept = np.isin(sound, kept)
        assert is_kept.sum() == round(share * len(shard))
        assert np.abs(np.bincount(labels[sound], is_kept - is_kept.mean())).max() < 2


def test_the_size_of_the_scores_decides_and_not_their_sign(noisy):
    scores = noisy.scores("random")[0]
    kept, by_negative, by_reversed = (keep_share(noisy, one, 0.6, "influence") for one in (scores, -scores, 1 - scores))
    assert torch.equal(kept, by_negative)
    assert scores[kept].mean() > scores[noisy.job.train_ids].mean() > scores[by_reversed].mean()


def test_the_default_follows_the_share_and_the_format(noisy):
    assert {noisy.choose_selection(share) for share in (0.95, 0.6, 0.5)} == {"triage"}
    job = dataclasses.replace(noisy.job, execution=dataclasses.replace(noisy.job.execution, rules=11))
    former = dataclasses.replace(noisy, job=job)
    assert [former.choose_selection(share) for share in (0.95, 0.6, 0.5)] == ["influence", "influence", "cover"]
    older = dataclasses.replace(noisy.job, execution=dataclasses.replace(noisy.job.execution, rules=9))
    assert dataclasses.replace(noisy, job=older).choose_selection(0.6) == "cover"


@pytest.mark.slow
def test_a_sweep_names_the_selection_of_each_share_before_it_trains(tmp_path, capsys):
    folder = prune(tmp_path, *"--sweep 0.7 0.3 --methods if --prune_steps 2 --no-quiet --rules 11".split())
    start = capsys.readouterr().err.partition("data      ")[0]
    assert "selection influence (70 % kept): the absolute" in start and "selection cover (30 % kept)" in start
    assert load(folder / "stage2_if_0.7_steps2/config.json")["pruning"]["selection"] == "influence"
    assert load(folder / "sweep.json")["selection"] == "cover or influence"


@pytest.mark.slow
def test_regression_says_that_it_uses_the_cover(tmp_path, capsys):
    inputs = np.random.default_rng(0).normal(size=(500, 4))
    run = dl.train((inputs, inputs.sum(1)), model="mlp", epochs=5, workers=2, results_dir=tmp_path, quiet=True)
    assert "IF (cover)" in run.prune("if", keep=0.6, selection="influence", control=False).verdict
    assert "needs one class per sample, so the cover is used" in capsys.readouterr().err


@pytest.mark.slow
def test_the_shortcuts_of_a_large_run_hardly_change_the_results(noisy, monkeypatch):
    def measure():
        scores = [score_samples(method, noisy.run) for method in ("delete", "dice")]
        return *scores, score_worker_pairs(noisy.run).flatten()

    exact = measure()
    monkeypatch.setattr("decentralized.training.measuring.evaluation_plan.SHORT_PRODUCTS", 0)
    monkeypatch.setattr("decentralized.training.scoring.recorded_run.DRAWN", 120)
    for before, after, least in zip(exact, measure(), (0.999, 0.9, 0.9), strict=True):
        assert not np.array_equal(before, after) and np.corrcoef(before, after)[0, 1] > least
        assert np.linalg.norm(after) == pytest.approx(np.linalg.norm(before), rel=0.4)
