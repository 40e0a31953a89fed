"""Owners who share a mistake, and the advice for each worker."""

import numpy as np
import pytest
import torch

from decentralized.attribution.disputes import Dispute, find_disputes
from decentralized.attribution.worker_advice import (
    Profiles,
    count_excess,
    name_main_classes,
    name_sole_class,
    tabulate_workers,
)
from decentralized.attribution.worker_harm import WorkerSums, judge_workers
from decentralized.storage.worker_sentences import describe_worker_verdict, name_dropped
from decentralized.utils.dirichlet import dirichlet_partition


def dispute(changes, bad, alpha=100.0, seed=0, distance=7.0, site_shift=0.0):
    """Return the disputes among eight owners of five Gaussian classes, if the first owners change some labels."""
    generator = torch.Generator().manual_seed(seed)
    truth_m = torch.arange(1200) % 5
    owner_m = torch.zeros_like(truth_m)
    for owner, shard in enumerate(dirichlet_partition(truth_m.numpy(), 8, alpha=alpha, seed=seed)):
        owner_m[torch.as_tensor(shard)] = owner
    features_mF = torch.randn(1200, 32, generator=generator) + distance / 2**0.5 * torch.eye(32)[truth_m]
    features_mF += site_shift * torch.randn(8, 32, generator=generator)[owner_m]
    label_m = truth_m.clone()
    for old, new in changes.items():
        label_m[(owner_m < bad) & (truth_m == old)] = new
    return find_disputes(iter(features_mF.split(500)), owner_m, label_m)


def test_a_minority_with_one_mistake_is_found():
    assert dispute({4: 1}, bad=3) == [Dispute([0, 1, 2], 1, [3, 4, 5, 6, 7], 4, True)]
    assert {tuple(one.owners) for one in dispute({4: 1, 1: 4}, bad=3) if one.is_minority} == {(0, 1, 2)}


@pytest.mark.parametrize(("changes", "bad"), [({4: 1}, 4), ({4: 1}, 5), ({4: 1, 1: 4}, 4)])
def test_groups_of_about_equal_size_only_dispute(changes, bad):
    disputes = dispute(changes, bad)
    assert disputes and not any(one.is_minority for one in disputes)
    assert {disputes[0].label, disputes[0].other_label} == {1, 4}


@pytest.mark.parametrize("data", [{"alpha": 0.1}, {"alpha": 0.8, "distance": 1.5}, {"site_shift": 1.0}])
def test_skew_close_classes_and_different_sites_are_no_dispute(data):
    assert not any(dispute({}, 0, seed=seed, **data) for seed in range(10))


def test_sites_that_differ_in_all_of_their_ordered_classes_are_no_dispute():
    owner_m, label_m = torch.arange(1600) % 8, torch.arange(1600) // 400
    features_mF = torch.randn(1600, 8, generator=torch.Generator().manual_seed(0))
    features_mF[:, 0] += 5 * label_m + 3 * (owner_m < 3)
    assert not find_disputes(iter([features_mF]), owner_m, label_m)


def tabulate(scores, suspects, size=200, sole_class=""):
    verdict = judge_workers([WorkerSums(score, 1e-4, 1.0) for score in scores], [size] * len(scores), G=100)
    names = list(map(str, range(len(scores))))
    size_N, suspects_N = np.full(len(scores), size), np.array(suspects)
    excess_N = count_excess(size_N[:, None], suspects_N[:, None])
    profiles = Profiles(names, size_N, suspects_N, names, [], excess_N, [sole_class] * len(names))
    return tabulate_workers(profiles, verdict)


def test_the_advice_follows_the_harm_and_the_suspect_labels():
    table = tabulate([0.2, 0.3, -0.5, 0.2, 0.2, 0.2, 0.2], [2, 80, 190, 0, 4, 0, 0])
    assert table.advice.tolist() == ["keep", "clean", "drop", *["keep"] * 4]
    assert table.reason[1].startswith("40 % of its labels") and table.suspect_share[1] == 0.4
    assert (table.is_harmful == (table.high < table.others_score) & (table.high < 0)).all()


def test_the_reason_has_the_excess_that_decided():
    assert "40 % of its labels are suspect, 30 points more" in tabulate([0.1] * 3, [20, 80, 20]).reason[1]


@pytest.mark.parametrize(("suspects", "advice"), [(4, "drop"), (68, "clean"), (120, "drop")])
def test_a_harmful_worker_with_many_suspects_is_cleaned_without_an_excess(suspects, advice):
    assert tabulate([0.2, -0.5, 0.2], [suspects] * 3).advice.tolist() == ["keep", advice, "keep"]


@pytest.mark.parametrize(("suspects", "advice"), [(0, "keep"), (np.nan, "keep"), (120, "clean")])
def test_the_only_worker_that_teaches_a_class_is_never_dropped(suspects, advice):
    total_C = np.array([100, 100, 0])
    assert name_sole_class(np.array([60, 30, 0]), total_C, "abc") == ""
    table = tabulate([0.2, -0.5, 0.2], [0, suspects, 0], sole_class=name_sole_class([60, 2, 0], total_C, "abc"))
    assert table.advice[1] == advice and "alone teaches class b" in table.reason[1]


def test_equal_noise_under_skew_is_no_excess():
    true_NC = np.array([[900, 0, 0], [0, 450, 450], [0, 450, 450]])
    suspects_NC = 0.1 * (true_NC.sum(1, keepdims=True) - true_NC)
    assert count_excess(0.8 * true_NC + suspects_NC, suspects_NC).max() < 1e-9


def test_a_worse_worker_hides_no_other():
    assert tabulate([0.1] * 4, [0, 50, 190, 4]).advice.tolist() == ["keep", "clean", "clean", "keep"]


def test_noise_everywhere_a_tiny_shard_and_a_missing_check_advise_no_cleaning():
    for suspects, size in ([60, 70, 55], 200), ([1, 0, 0], 4), ([np.nan] * 3, 200):
        assert set(tabulate([0.1] * 3, suspects, size).advice) == {"keep"}


def test_suspect_labels_of_a_badly_learned_class_are_no_excess():
    counts_NC = np.array([[300, 10, 10], [20, 200, 100], [20, 200, 100]])
    of_its_own_class, of_a_shared_class = np.zeros((2, 3, 3))
    of_its_own_class[0, 0], of_a_shared_class[:, 1] = 120, 0.3 * counts_NC[:, 1]
    assert count_excess(counts_NC, of_its_own_class).max() <= 0
    assert count_excess(counts_NC, of_a_shared_class).max() < 1e-9


def test_the_main_classes_are_those_of_which_a_worker_has_the_largest_shares():
    counts_C, total_C = np.array([50, 9, 0]), np.array([500, 10, 70])
    assert name_main_classes(counts_C, total_C, "abc") == "b (90 %); a (10 %)"
    assert name_main_classes(counts_C, None, "abc") == "a; b"


def test_the_line_gives_no_all_clear_beside_a_dispute_or_suspect_labels():
    record = {"workers": list("abcd"), "harmful": [], "obstacle": None, "advice": ["keep"] * 4}
    tie = {"owners": [0, 1], "label": "cat", "opponents": [2, 3], "other_label": "dog", "is_minority": False}
    line = describe_worker_verdict(record | {"disputes": [tie, tie | {"owners": [2, 3], "opponents": [0, 1]}]})
    assert line.startswith("workers a and b give the label cat to what is class dog at workers c and d;")
    assert line.count("trusted labels") == 1 and not name_dropped(record)
    unclean = record | {"advice": ["keep", "clean", "keep", "keep"]}
    assert "suspect at worker b" in describe_worker_verdict(unclean)
    assert name_dropped(unclean | {"harmful": [1, 2], "advice": ["keep", "clean", "drop", "keep"]}) == ("c",)
