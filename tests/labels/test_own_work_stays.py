"""A model never corrects the labels that it is tested on, and no command overwrites what a person has edited."""

from __future__ import annotations

import pandas as pd
import pytest

import decentralized as dl
from decentralized import check_labels, main
from decentralized.extras.corrections.correction_file import read_corrections
from decentralized.extras.corrections.matching import match_corrections
from decentralized.training.core.data_split import load_data
from decentralized.utils.args import Config
from tests.command import arguments, prune, refused, train
from tests.extras.checked.cheap_tables import make_animals, read_csv

CHECK = "part,sample,source,owner,label,suggested,probability"
CLEANED = "source,label,corrected_label,corrected_probability,is_checked,is_called_wrong,label_reason"


@pytest.mark.parametrize(
    ("header", "row", "is_applied"),
    [
        (f"{CHECK},model_suggested", "{part},0,,,{old},{new},0.1,{new}", False),
        (f"{CHECK},model_suggested", "{part},0,,,{old},{new},0.1,{new}.0", False),
        (f"{CHECK},model_suggested", "{part},0,,,{old},{new},0.1,{other}", True),
        (f"{CHECK},model_suggested", "{part},0,,,{old},{new},0.1,{old}", True),
        (f"{CHECK},model_suggested", "{part},0,,,{old},{new},0.1,", True),
        (CHECK, "{part},0,,,{old},{new},0.1", False),
        ("part,sample,label,suggested,probability", "{part},0,{old},{new},0.1", True),
        (CLEANED, "{source},{old},{new},0.9,False,True,odd; the check suggests {new}", False),
        (CLEANED, "{source},{old},{new},0.9,False,True,odd; the check suggests {other}", True),
        (CLEANED, "{source},{old},{new},0.9,False,False,", True),
    ],
)
def test_only_a_models_own_suggestions_for_the_test_set_are_skipped(tmp_path, header, row, is_applied):
    data = load_data(Config(quiet=True))
    parts = {"train": (data.targets_n, data.sources), "test": (data.test_targets_m, data.test_sources)}
    lines = [header]
    for part, (labels, sources) in parts.items():
        old, new, other = ((int(labels[0]) + step) % 10 for step in range(3))
        lines.append(row.format(part=part, source=f'"{sources[0]}"', old=old, new=new, other=other))
    (tmp_path / "c.csv").write_text("\n".join(lines))
    corrections = match_corrections(read_corrections(str(tmp_path / "c.csv")), data)
    assert corrections.is_changed_s[[0, corrections.first_test]].tolist() == [True, is_applied]
    assert corrections.skipped_tests == (not is_applied)


@pytest.fixture
def checked_run(tmp_path):
    """Return a checked run on a table in which every tenth label is wrong, and its flags."""
    table, true = make_animals(300)
    table["label"] = true
    table.loc[::10, "label"] = table["label"][::10].map({"ant": "bee", "bee": "ant", "=fly": "ant"})
    table.to_csv(tmp_path / "t.csv", index=False)
    flags = "--dataset_path", str(tmp_path / "t.csv"), "--model", "linear", "--epochs", "10", "--partition", "iid"
    run = train(tmp_path, *flags).parent
    assert check_labels.main([str(run), "--no-plots", "--quiet"]) == 0
    return run, flags


@pytest.mark.slow
def test_a_dataframe_and_a_cleaned_table_keep_the_given_test_labels(checked_run, tmp_path):
    run, _ = checked_run
    review = dl.open(run).check_labels(quiet=True)
    doubted = review[(review["part"] == "test") & (review["label"] != review["suggested"])]
    flags = {"model": "linear", "epochs": 1, "workers": 2, "results_dir": tmp_path, "quiet": True}
    second = dl.train(tmp_path / "t.csv", corrections=review, **flags).check_labels(quiet=True)
    assert len(doubted) and set(second["part"][second["label"] != second["original"]]) <= {"train", "val"}

    cleaned = read_csv(run / "cleaned.csv")
    rows = doubted["source"].str.rpartition(" ")[2].astype(int) - 2
    cleaned["split"] = pd.Series("test", rows).reindex(cleaned.index, fill_value="train")
    cleaned.loc[rows.iloc[0], "is_checked"] = "True"  # a person confirms one suggestion
    cleaned.to_csv(tmp_path / "again.csv", index=False)
    path = str(tmp_path / "again.csv")
    data = load_data(Config(dataset_name="table", dataset_path=path, label_column="corrected_label", quiet=True))
    expected = cleaned["label"].mask(cleaned["is_checked"] == "True", cleaned["corrected_label"])[sorted(rows)]
    assert [data.task.names[c] for c in data.test_targets_m] == expected.tolist()


@pytest.mark.slow
def test_edited_tables_stay_and_unedited_ones_are_replaced(checked_run, tmp_path):
    run, flags = checked_run
    names = ["columns", "label_check", "scores"]

    def write_all():
        train(tmp_path, *flags, "--overwrite")
        prune(tmp_path, *flags, "--stage", "1", "--pruning_algorithm", "if")
        assert check_labels.main([str(run), "--no-plots", "--quiet"]) == 0

    write_all()
    assert not list(run.glob("*_2.csv"))
    for name in names:
        (run / f"{name}.csv").write_text("my notes")
    write_all()
    assert [(run / f"{name}.csv").read_text() for name in names] == ["my notes"] * 3
    assert sorted(path.stem for path in run.glob("*_2.csv")) == [f"{name}_2" for name in names]


@pytest.mark.slow
def test_a_cut_list_is_refused_and_a_resumed_pruning_restores_it(tmp_path, capsys):
    flags = "--pruning_algorithm random --train_ratio 0.6".split()
    run = prune(tmp_path, *flags)
    kept, sources = run / "stage2_random_0.6" / "kept_samples.txt", run / "stage1" / "sources.txt"
    whole = {path: path.read_text() for path in (kept, sources)}
    for path, text in whole.items():
        path.write_text(text[: len(text) // 2])
    assert "is cut off after" in refused(capsys, main.main(arguments(tmp_path, "--keep_samples", kept, name="cut")))
    prune(tmp_path, *flags, "--resume")
    assert {path: path.read_text() for path in whole} == whole

    edited = whole[kept].split("\n", 2)[2]  # a person's own list has no count
    kept.write_text(edited)
    train(tmp_path, "--keep_samples", kept, name="edited")
    prune(tmp_path, *flags, "--resume")
    assert kept.read_text() == edited
