"""Every selection works on a table alone, and scores.csv shows that table."""

import numpy as np
import pandas as pd
import pytest

from decentralized.pruning.rules import influential
from decentralized.pruning.rules.request import Request, ShortTrainings, list_kept, select
from decentralized.utils.registry import list_selections
from tests.command import load, prune
from tests.pruning.tables import CLEAN, FEATURES, IDS

GENERATOR = np.random.default_rng(1)
SAMPLES = CLEAN.assign(
    score=GENERATOR.normal(size=240),
    is_wrong=IDS < 12,
    doubt=0.9 * (IDS < 12),
    suspicion=1.0 * (IDS < 12),
    is_contradicted=IDS < 12,
    is_memorized=False,
    error=GENERATOR.random(240),
    probability=0.9,
    rival_lead=0.0,
    mean_margin=GENERATOR.random(240),
).set_axis(pd.Index(1000 + 2 * IDS, name="id"))
RECORD = pd.DataFrame({"dual": 1 - IDS / 240, "early_learned": 0.5}, SAMPLES.index)
PAIRS = "--max_train 600 --epochs 8 --flip_labels 0.2 --flip_kind pairs --no-control".split()


def choose(selection, samples=SAMPLES, errors_m=np.ones(240), **changes):  # noqa: B008
    trainings = ShortTrainings(3, lambda table: (FEATURES, errors_m))
    settings = {"classes": 3, "features": lambda: FEATURES, "record": lambda: RECORD, "trainings": trainings}
    settings |= changes
    return select(Request(samples, 0.25, [120, 120], selection, **settings))


@pytest.mark.parametrize("selection", list_selections())
def test_a_selection_does_what_its_entry_declares(selection):
    entry, table = list_selections()[selection], choose(selection)
    assert table.groupby("worker").is_kept.sum().tolist() == [30, 30]
    assert table[list(SAMPLES)].equals(SAMPLES)
    assert table.is_wrong[table.is_kept].any() != entry.has_label_check
    negated = choose(selection, SAMPLES.assign(score=-SAMPLES.score))
    assert negated.is_kept.equals(table.is_kept) == (entry.ignores_sign or entry.ignores_scores)


def test_a_growth_adds_what_the_small_model_gets_wrong():
    table = choose("grow", errors_m=2.0 * (IDS % 3 == 1))
    assert set(table.label[table.addition > 0]) == {1} and (table.addition == 0).sum() == 30


@pytest.mark.parametrize("selection", ["top", "triage"])
def test_an_owner_with_its_own_rows_keeps_what_a_simulation_keeps(selection):
    own = [choose(selection, SAMPLES[IDS % 2 == k], features=lambda k=k: FEATURES[k::2]) for k in range(2)]
    assert list_kept(pd.concat(own)).tolist() == list_kept(choose(selection)).tolist()


@pytest.mark.parametrize("method", ["if", "dice"])
def test_the_columns_of_the_file_give_the_same_samples_again(tmp_path, monkeypatch, method):
    monkeypatch.setattr(influential, "FEWEST_SAMPLES", 100)
    folder = prune(tmp_path, *PAIRS, "--pruning_algorithm", method, "--train_ratio", "0.5")
    shown = pd.read_csv(folder / "scores.csv", index_col="id", float_precision="round_trip")
    samples = shown.rename(columns=lambda name: name.removesuffix(f"_{method}"))
    samples = samples.assign(worker=samples.worker - samples.worker.min(), has_weight=True)
    table = select(Request(samples, 0.5, np.bincount(samples.worker).tolist(), "triage", classes=10))
    assert table.is_kept.equals(shown[f"kept_{method}_0.5"]) and table.priority.equals(shown[f"priority_{method}_0.5"])
    assert samples.is_harmful.any() and "is_by_magnitude" not in load(folder / "comparison.json")
    assert samples["size"].equals(samples.score.abs()) == (method == "dice")
    if method == "if":
        harmful = samples[samples.is_harmful]
        assert (harmful.influence < -harmful.influence_error).all()


@pytest.mark.slow
def test_a_pruning_by_other_numbers_gets_its_own_columns(tmp_path):
    flags = "--pruning_algorithm delete --selection top --no-control --train_ratio".split()
    prune(tmp_path, *flags, "0.5")
    shown = pd.read_csv(prune(tmp_path, *flags, "0.6", "--val_folds", "2") / "scores.csv")
    [own] = shown.filter(like="score_delete_0.")
    assert "0.6" in own and not shown.filter(like="priority").columns.size
    ranges = shown.groupby(["worker", own.replace("score", "kept")])[own].agg(["min", "max"]).unstack()
    assert (ranges["min", True] >= ranges["max", False]).all()


@pytest.mark.slow
@pytest.mark.parametrize("method", ["if", "kfac"])
def test_overwrite_scores_and_tests_again_but_resume_does_not(tmp_path, monkeypatch, method):
    flags = *PAIRS, "--pruning_algorithm", method, "--train_ratio", "auto"
    before = pd.read_csv(prune(tmp_path, *flags) / "scores.csv")
    monkeypatch.setattr("decentralized.attribution.if_variants.DAMPING", 0.03)
    monkeypatch.setattr("decentralized.attribution.kronecker.DAMPING", 1.0)
    assert pd.read_csv(prune(tmp_path, *flags, "--resume") / "scores.csv").equals(before)
    after = pd.read_csv(prune(tmp_path, *flags, "--overwrite") / "scores.csv")
    assert list(after) == list(before)
    for column in f"score_{method}", f"influence_{method}":
        assert not np.allclose(after[column], before[column], atol=0)


@pytest.mark.slow
def test_headings_say_magnitude_only_where_the_sign_has_no_say(tmp_path, capsys):
    flags = *PAIRS, *"--pruning_algorithm if el2n --train_ratio 0.5".split()
    prune(tmp_path, *flags, "--flip_labels", "0", "0.2")
    head, clean, noisy, *notes = capsys.readouterr().out.partition("\nsetting ")[2].splitlines()
    assert "IF (magnitude*)" in head and "EL2N (magnitude)" in head
    assert clean.count("*") == 1 and "*" not in noisy
    prune(tmp_path, *flags, "--selection", "top", name="top")
    assert "(magnitude" not in capsys.readouterr().out
