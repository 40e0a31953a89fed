"""The rule of triage for large data, on arrays and in commands."""

import numpy as np
import pandas as pd
import pytest

from decentralized.attribution import harm
from decentralized.pruning.rules import influential
from decentralized.pruning.rules.influential import choose_skipped_share, measure_sizes
from decentralized.pruning.rules.request import Request, list_kept, select
from decentralized.pruning.rules.triage import WRONG, place_influential
from decentralized.storage.pruning_sentences import describe_verdict
from decentralized.storage.run_result import Metric
from tests.command import load, prune
from tests.pruning.tables import CLEAN, IDS

# The model has memorized all samples. The later it has learned one, the larger is its influence.
MEMORIZED = CLEAN.assign(size=IDS + 1.0, learned=1 - IDS / 240, is_misclassified=False, validation_error=0.0)
FLAGS = ("--pruning_algorithm", "if", "--train_ratio", "0.5", "--no-control", "--epochs", "4")


def keep(share=0.5, is_global=False, **changes):
    request = Request(MEMORIZED.assign(**changes), share, [120, 120], "triage", is_global, classes=3)
    return set(list_kept(select(request)).tolist())


def test_the_hardest_samples_are_skipped_although_the_model_has_memorized_them():
    assert keep() == set(range(120, 240))
    assert keep(validation_error=0.2) == set(range(88, 208))


def test_the_cut_grows_with_the_removed_share_and_the_error():
    skipped = [choose_skipped_share(kept_share, 0, validation_error=0.1) for kept_share in (1, 0.5, 0.1)]
    assert skipped == pytest.approx([0, 0.066, 0.226], abs=1e-3)
    assert choose_skipped_share(0.1, training_error=0.2, validation_error=0.1) == pytest.approx(0.18)
    assert keep(is_misclassified=IDS < 48) == set(range(96, 216))
    assert keep(0.25, validation_error=0.7) == set(range(60))  # the easiest


def test_the_sizes_and_the_record_both_order_the_others():
    assert keep(size=0.0) == keep(learned=0.5) == set(range(120, 240))
    kept = keep(size=1.0 * (IDS // 6 % 2))
    assert set(range(66, 72)) <= kept and not set(range(168, 174)) & kept


def test_an_easy_class_keeps_half_of_its_share_and_a_rare_one_all():
    kept = keep(size=0.0, learned=np.where(IDS % 3 == 0, 1, 0.5 - IDS / 1000))
    assert sum(i % 3 == 0 for i in kept) == 20
    labels = np.where(IDS < 24, 3, IDS % 3)
    assert sum(i < 24 for i in keep(label=labels)) == 12


def test_a_class_that_was_not_learned_keeps_its_easiest_samples():
    kept = keep(learned=np.where(IDS % 3 == 0, 0.1, 1) - IDS / 2400, validation_error=0.55)
    assert {i for i in kept if i % 3 == 0} == set(range(0, 60, 3))


def test_workers_compete_only_in_a_global_scope():
    changes = {"size": IDS + 1000.0 * (IDS % 2), "learned": 0.5}
    assert keep(**changes) == set(range(120, 240))
    assert sum(i % 2 for i in keep(is_global=True, **changes)) == 118  # the other worker is not emptied


def test_a_helpful_sample_is_never_skipped():
    assert set(range(216, 240)) <= keep(validation_error=0.2, is_helpful=IDS >= 216)


def test_harmful_samples_and_wrong_labels_go_first_whatever_their_size():
    places = place_influential(MEMORIZED.assign(is_harmful=IDS > 236, is_wrong=IDS > 233), 0.5)
    assert IDS[places >= WRONG].tolist() == list(range(234, 240))


def test_influences_of_both_signs_do_not_cancel():
    assert measure_sizes(np.array([[3.0, -3.0], [1.0, 1.0]])).tolist() == [3, 1]


@pytest.fixture
def low_border(monkeypatch):
    monkeypatch.setattr(influential, "FEWEST_SAMPLES", 100)


def read_kept(stage):
    return (stage / "kept_samples.txt").read_text().splitlines()[1:]


def test_a_command_keeps_larger_sizes_than_it_removes(tmp_path, low_border):
    flags = (*FLAGS, "--epochs", "10", "--partition", "iid")  # the few hardest samples are skipped
    samples = pd.read_csv(prune(tmp_path, *flags) / "scores.csv")
    ranks_m = samples.groupby("worker")["size_if"].rank(pct=True)
    is_kept_m = samples["kept_if_0.5"]
    assert ranks_m[is_kept_m].mean() > ranks_m[~is_kept_m].mean() + 0.25  # 0.5 if none is skipped, 0 at random


@pytest.mark.slow
@pytest.mark.parametrize(
    "flags",
    ["", "--prune_scope global", "--prune_steps 2", "--pruning_algorithm kfac", "--pruning_algorithm el2n",
     "--pruning_algorithm dice", "--epochs 12", "--protocol fedavg", "--class_weights balanced",
     "--max_rounds 1", "--pruning_algorithm margin"],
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
@pytest.mark.parametrize("flags", ["--max_train 90", ""])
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
    assert "influential" not in verdict and "after removing the hardest ones" in verdict


@pytest.mark.slow
def test_the_kept_models_stand_in_for_a_missing_record(tmp_path, monkeypatch, low_border):
    flags = *FLAGS, "--epochs", "10"
    recorded = pd.read_csv(prune(tmp_path, *flags) / "scores.csv").learned
    monkeypatch.setattr("decentralized.training.storage.stored_learning.make_recorder", lambda *_: None)
    imitated = pd.read_csv(prune(tmp_path, *flags, name="without") / "scores.csv").learned
    assert 0.7 < recorded.corr(imitated) < 0.9999
