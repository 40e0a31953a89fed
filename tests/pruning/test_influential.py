"""The rule of triage for large data, on arrays and in commands."""

import numpy as np
import pandas as pd
import pytest

from decentralized.attribution import harm
from decentralized.pruning.rules import influential
from decentralized.pruning.rules.influential import Demand, choose_skipped_share, is_large, measure_sizes
from decentralized.pruning.rules.triage import WRONG, place_influential
from decentralized.storage.pruning_sentences import describe_verdict
from decentralized.storage.run_result import Metric
from tests.command import load, prune
from tests.pruning.tables import CLEAN, IDS

SIZES = IDS + 1.0
LEARNED = np.ones(240)
HARDEST_MISCLASSIFIED = np.where(IDS >= 216, 200.0 - IDS, 1)  # the largest sizes have the lowest margins
FLAGS = ("--pruning_algorithm", "if", "--train_ratio", "0.5", "--no-control", "--epochs", "4")


def keep_half(margins=LEARNED, sizes=SIZES, is_global=False, **changes):
    samples = CLEAN.assign(size=sizes, margin=margins, early_margin=margins, **changes)
    places = place_influential(samples, 0.5, is_global)
    return set(np.argsort(places, kind="stable")[:120].tolist())


def test_each_class_of_each_worker_keeps_its_largest_sizes():
    assert keep_half() == set(range(120, 240))
    kept = keep_half(sizes=SIZES + 1000 * (IDS % 6 == 0))
    assert np.bincount([i % 6 for i in kept]).tolist() == [20] * 6


def test_in_a_global_scope_the_workers_compete_within_each_class():
    kept = keep_half(sizes=SIZES + 1000 * (IDS % 2), is_global=True)
    assert sum(i % 2 for i in kept) == 118  # the other worker is not emptied


def test_clean_labels_lose_their_lowest_margins_and_noisy_ones_all_misclassified_samples():
    kept = keep_half(HARDEST_MISCLASSIFIED)
    assert {216, 217, 218} <= kept and not {237, 238, 239} & kept
    assert keep_half(HARDEST_MISCLASSIFIED, doubt=np.full(240, 0.1)) == set(range(96, 216))


def test_noise_at_one_worker_does_not_concern_the_other():
    kept, clean = keep_half(HARDEST_MISCLASSIFIED, doubt=0.1 * (IDS % 2)), keep_half(HARDEST_MISCLASSIFIED)
    assert {i for i in kept if i % 2 == 0} == {i for i in clean if i % 2 == 0} and kept != clean


def test_a_helpful_sample_is_never_skipped():
    assert keep_half(HARDEST_MISCLASSIFIED, doubt=np.full(240, 0.1), is_helpful=IDS >= 216) == set(range(120, 240))


def test_a_class_that_was_not_learned_keeps_its_share_with_the_best_margins():
    kept = keep_half(np.where(IDS % 3 == 0, -SIZES, 1), doubt=np.full(240, 0.1))
    assert {i for i in kept if i % 3 == 0} == set(range(0, 120, 3))


def test_margins_order_a_class_without_influence():
    assert keep_half(margins=SIZES, sizes=np.zeros(240)) == set(range(120))


def test_harmful_samples_and_wrong_labels_go_first_whatever_their_size():
    samples = CLEAN.assign(is_harmful=IDS > 236, is_wrong=IDS > 233, size=SIZES, early_margin=LEARNED)
    places = place_influential(samples, 0.5)
    assert IDS[places >= WRONG].tolist() == list(range(234, 240))


def test_a_label_that_was_learned_late_is_skipped_only_under_noise():
    samples = CLEAN.assign(size=SIZES, early_margin=HARDEST_MISCLASSIFIED)
    clean = place_influential(samples, 0.5)
    noisy = place_influential(samples.assign(doubt=0.1), 0.5)
    assert clean[216:].max() < 0.5 < noisy[216:].min()


def test_the_cut_grows_with_the_removed_share_and_the_noise():
    skipped = [choose_skipped_share(kept_share, noise=0) for kept_share in (1, 0.9, 0.5, 0.3)]
    assert skipped == pytest.approx([0, 0.15, 0.75, 1])
    assert choose_skipped_share(0.9, noise=0.015) == 0.5
    assert choose_skipped_share(0.9, noise=0.1) == 1


def test_influences_of_both_signs_do_not_cancel():
    assert measure_sizes(np.array([[3.0, -3.0], [1.0, 1.0]])).tolist() == [3, 1]


def test_small_data_and_small_classes_keep_the_cover():
    demands = [Demand(0.5, 12_000, 10), Demand(0.6, 1295, 10), Demand(0.6, 11_500, 100), Demand(0.05, 50_000, 10)]
    assert [is_large(demand) for demand in demands] == [True, False, False, False]


@pytest.fixture
def low_border(monkeypatch):
    monkeypatch.setattr(influential, "FEWEST_KEPT", 100)
    monkeypatch.setattr(influential, "FEWEST_OF_CLASS", 1)


def read_kept(stage):
    return (stage / "kept_samples.txt").read_text().splitlines()[1:]


def test_a_command_keeps_larger_sizes_than_it_removes(tmp_path, low_border):
    flags = (*FLAGS, "--epochs", "10", "--partition", "iid")  # the few misclassified samples are skipped
    samples = pd.read_csv(prune(tmp_path, *flags) / "scores.csv")
    # A sample competes with the others of its class at its worker.
    ranks_m = samples.groupby(["worker", "label"])["size_if"].rank(pct=True)
    is_kept_m = samples["kept_if_0.5"]
    assert ranks_m[is_kept_m].mean() > ranks_m[~is_kept_m].mean() + 0.25  # 0.5 if none is skipped, 0 at random


@pytest.mark.slow
@pytest.mark.parametrize(
    "flags",
    ["", "--prune_scope global", "--prune_steps 2", "--pruning_algorithm kfac", "--pruning_algorithm el2n",
     "--pruning_algorithm dice", "--epochs 12", "--protocol fedavg", "--class_weights balanced"],
)  # fmt: skip
def test_a_command_says_that_it_has_kept_the_influential_half(tmp_path, capsys, low_border, flags):
    folder = prune(tmp_path, *FLAGS, *flags.split())
    assert "triage kept the most influential samples" in capsys.readouterr().out
    [stage] = folder.glob("stage2_*")
    kept = read_kept(stage)
    assert len(kept) == 150 and load(folder / "comparison.json")["triage"] == {"influential": [0.5]}
    prune(tmp_path, *FLAGS, *flags.split(), "--overwrite")  # from the stored record
    assert read_kept(stage) == kept


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["--train_ratio 0.2", ""])
def test_the_cover_stays_for_few_samples_and_without_folds(tmp_path, capsys, monkeypatch, low_border, flags):
    if not flags:
        monkeypatch.setattr(harm, "FEWEST_FOLDS", 1000)
    prune(tmp_path, *FLAGS, *flags.split())
    assert "triage kept a representative subset" in capsys.readouterr().out


def test_random_scores_do_not_claim_to_keep_influential_samples():
    record = {"algorithm": "if", "ratio": 0.5, "over_random": (0.0, -0.1, 0.1), "triage": {"influential": [0.5]}}
    accuracy = Metric("accuracy")
    assert "most influential samples" in describe_verdict(record, accuracy)
    verdict = describe_verdict(record | {"algorithm": "random_scores"}, accuracy)
    assert "influential" not in verdict and "after removing misclassified ones" in verdict


@pytest.mark.slow
def test_several_shares_name_the_rule_of_each(tmp_path, capsys, low_border):
    prune(tmp_path, "--pruning_algorithm", "if", "--train_ratio", "0.5", "0.2", "--no-control")
    shown = capsys.readouterr().out
    assert "triage at 20 % kept a representative" in shown and "triage at 50 % kept the most influential" in shown
