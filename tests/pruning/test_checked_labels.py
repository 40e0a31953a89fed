"""From cheap labels over a sheet of checks to the refitted model and the cleaned table."""

import csv
import shutil

import numpy as np
import pandas as pd
import pytest
from torch import nn

import decentralized as dl
from decentralized import check_labels, main, main_pruned
from decentralized.training import predict
from decentralized.utils.errors import UsageError
from tests.command import arguments, load, prune, refused, same_tensors
from tests.extras.checked.cheap_tables import FLAGS, check_rows, find_rows, make_animals, read_csv

TABLE, TRUE = make_animals()
RELABEL = "--wrong_labels", "relabel"

pytestmark = pytest.mark.filterwarnings("ignore:scores of 'if'")


def run_command(command, folder, name, *flags, table="t.csv"):
    words = [*FLAGS, "--quiet", "--dataset_path", folder / table, "--results_dir", folder, "--run_name", name, *flags]
    return command.main(list(map(str, words)))


def fill_in(path):
    sheet = read_csv(path)
    sheet["checked"] = TRUE[find_rows(sheet.source)]
    sheet.to_csv(path, index=False)
    return sheet


def list_labels(column):
    return column.str.removeprefix("'").to_numpy()


@pytest.fixture(scope="module")
def corrected(tmp_path_factory):
    folder = tmp_path_factory.mktemp("corrected")
    check_rows(TABLE, TRUE).to_csv(folder / "t.csv", index=False)
    assert run_command(main_pruned, folder, "run", "--checked_labels", "expert", *RELABEL) == 0
    return folder / "run"


def test_the_labels_are_corrected_and_the_table_has_the_alternatives(corrected, capsys):
    assert main_pruned.main(["--stage1_dir", corrected, *RELABEL, "--no-plots"]) == 0
    printed = capsys.readouterr().out
    for row in ("the trusted samples alone  ", "stage 1, refitted  ", "stage 2, refitted  ", "before correcting"):
        assert row in printed
    assert f"model: {corrected / 'refit_stage2_relabel'}" in printed and "better than training on all" in printed
    cleaned = read_csv(corrected / "cleaned.csv")
    assert (list_labels(cleaned.corrected_label) == TRUE).mean() > 0.98 > 0.85 > (TABLE.label == TRUE).mean()
    assert (cleaned.is_checked == "True").tolist() == [True] * 120 + [False] * 380
    check = read_csv(corrected / "label_check.csv")
    assert (check.label == check.suggested)[check.part != "train"].all()
    counts = load(corrected / "label_check.json")["wrong_counts"]
    assert counts["samples"] == 60 and counts["before"] > 8 and counts["after"] <= 2


@pytest.mark.parametrize("stage", ["stage1", "stage2_relabel"])
def test_a_refitted_model_has_its_own_predictions_and_results(corrected, stage, capsys):
    refit = dl.open(corrected / f"refit_{stage}")
    rows = find_rows(read_csv(corrected / "label_check.csv").query("part == 'test'").source)
    accuracy = (refit.predict(TABLE.iloc[rows][list("xyz")]) == TRUE[rows]).mean()
    assert accuracy == pytest.approx(refit.summary["test_accuracy"]) and accuracy > 0.9
    assert load(corrected / "comparison.json")["refits"][stage[:6]]["test_accuracy"] == refit.summary["test_accuracy"]
    assert not same_tensors(refit.stage / "model.safetensors", corrected / stage / "model.safetensors")
    assert predict.main([str(refit.folder), str(corrected.parent / "t.csv")]) == 0
    assert len(capsys.readouterr().out.splitlines()) == 501
    with pytest.raises(UsageError, match="is a refitted model, and no training"):
        refit.check_labels()


def test_a_class_that_no_checked_sample_has_is_named_and_survives(tmp_path, capsys):
    table = check_rows(TABLE, TRUE)
    table.assign(expert=table.expert.where(TRUE != "=fly")).to_csv(tmp_path / "t.csv", index=False)
    assert run_command(main_pruned, tmp_path, "run", "--checked_labels", "expert", *RELABEL) == 0
    assert "lack the class =fly" in capsys.readouterr().out
    cleaned = read_csv(tmp_path / "run/cleaned.csv")
    assert set(list_labels(cleaned.corrected_label)[TRUE == "=fly"]) == {"=fly"}
    flies = TABLE[TRUE == "=fly"][list("xyz")]
    assert (dl.open(tmp_path / "run/refit_stage2_relabel").predict(flies) == "=fly").mean() > 0.9


def test_test_labels_decide_nothing(tmp_path):
    split = np.repeat(["val", "test", "train"], [60, 60, 380])
    for name, true in ("a", TRUE), ("b", np.where(split == "test", np.roll(TRUE, 1), TRUE)):
        check_rows(TABLE, true).assign(split=split).to_csv(tmp_path / "t.csv", index=False)
        assert run_command(main_pruned, tmp_path, name, "--checked_labels", "expert", *RELABEL) == 0
    assert same_tensors(*(tmp_path / name / "refit_stage2_relabel/model.safetensors" for name in "ab"))
    first, second = (read_csv(tmp_path / name / "cleaned.csv")[120:] for name in "ab")
    assert first.equals(second)


@pytest.mark.slow
def test_two_sheets_go_back_and_a_filled_one_is_never_overwritten(tmp_path, capsys):
    TABLE.assign(split="train").to_csv(tmp_path / "t.csv", index=False)
    assert run_command(main, tmp_path, "first", "--no-compare_alone") == 0
    assert check_labels.main([str(tmp_path / "first"), "--no-plots", "--quiet"]) == 0
    first = fill_in(path := tmp_path / "first/to_check.csv")
    assert list(first) == ["source", "checked", *"xyz", "label", "split"]
    assert first.split.value_counts().to_dict() == {"val": 125, "test": 125}
    assert check_labels.main([str(tmp_path / "first"), "--no-plots", "--quiet"]) == 0
    assert read_csv(path).equals(first) and "to_check_2.csv" in capsys.readouterr().out

    first[:100].to_csv(path, index=False)
    assert run_command(main_pruned, tmp_path, "second", "--checked_labels", path, *RELABEL) == 0
    path.unlink()  # the run has a copy
    assert check_labels.main([str(tmp_path / "second"), "--no-plots", "--quiet"]) == 0
    second = read_csv(path := tmp_path / "second/to_check.csv")
    assert (second.split[:200] == "train").all() and (second.checked[:200] == "").all()
    assert second[200:].set_index("source").split.to_dict() == first[:100].set_index("source").split.to_dict()
    certainty = read_csv(tmp_path / "second/cleaned.csv").corrected_probability.astype(float)
    assert certainty[find_rows(second.source[:200])].max() <= certainty.drop(find_rows(second.source)).min()

    fill_in(path)
    assert run_command(main_pruned, tmp_path, "third", "--checked_labels", path, *RELABEL) == 0
    cleaned = read_csv(tmp_path / "third/cleaned.csv")
    is_checked = cleaned.is_checked == "True"
    assert is_checked.sum() == 300 and (list_labels(cleaned.corrected_label) == TRUE)[is_checked].all()
    assert load(tmp_path / "third/stage1/summary.json")["test_samples"] == 50
    TABLE[1:].to_csv(tmp_path / "t.csv", index=False)
    assert "have changed" in refused(capsys, run_command(main, tmp_path, "fourth", "--checked_labels", path))


@pytest.mark.slow
def test_too_few_checks_get_further_random_rows_and_any_edited_sheet_stays(tmp_path, capsys):
    check_rows(TABLE, TRUE, 6).to_csv(tmp_path / "t.csv", index=False)
    assert run_command(main, tmp_path, "few", "--checked_labels", "expert", "--no-compare_alone") == 0
    words = [str(tmp_path / "few"), "--no-plots", "--quiet"]
    assert check_labels.main(words) == 0
    sheet = read_csv(path := tmp_path / "few/to_check.csv")
    assert set(sheet.split) == {"val", "test"} and sheet.source.is_unique and (sheet.checked != "").sum() == 6
    sheet.assign(note="hard").to_csv(path, index=False)
    assert check_labels.main(words) == check_labels.main(words) == 0
    assert "note" in read_csv(path) and len(list(tmp_path.glob("few/to_check*"))) == 2
    assert "need a new stage 1" in refused(
        capsys, main_pruned.main(["--stage1_dir", tmp_path / "few", *RELABEL, "--checked_labels", path])
    )


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
def test_the_cleaned_table_has_every_cell_as_typed_and_trains_without_its_additions(tmp_path):
    table = check_rows(TABLE, TRUE).assign(note=" a; b ", empty="", is_checked="007").astype(str)
    table.loc[200, "note"], table.loc[201, "label"], table.loc[202, "x"] = 'two\n"lines"', "", "1.50"
    table.to_csv(tmp_path / "t.csv", index=False, sep=";")
    flags = "--checked_labels expert --pruning_algorithm if --train_ratio auto --no-control".split()
    assert run_command(main_pruned, tmp_path, "run", *flags) == 0
    with (tmp_path / "run/cleaned.csv").open(newline="") as file:
        header, *rows = csv.reader(file)
    added = ["corrected_label_2", "corrected_probability_2", "is_checked_2", "is_removed_2", "removal_reason_2"]
    added.append("is_called_wrong_2")
    assert header == [*table, *added, "label_reason_2", "removed_by_2"]
    rows = [row[:-2] for row in rows]
    assert [row[:-6] for row in rows] == table.replace("=fly", "'=fly").to_numpy().tolist()
    assert rows[201][-6:] == ["", "", "False", "False", "", "False"]
    removed = [row for row in rows if row[-3] == "True"]
    assert len(removed) == (~pd.read_csv(tmp_path / "run/scores.csv").kept_if_auto).sum() > 50
    assert {row[-2] for row in removed} <= {"harmful", "wrong label"}

    shutil.copy(tmp_path / "run/cleaned.csv", tmp_path)
    for label in ("label", added[0]):
        run = dl.train(tmp_path / "cleaned.csv", label_column=label, epochs=1, results_dir=tmp_path, quiet=True)
        features = [column["name"] for column in run._trained.reading["columns"]]
        assert not {*added, "label", "expert"} & set(features) and "x" in features


def test_all_commands_share_one_check_that_test_labels_do_not_change(tmp_path):
    rng = np.random.default_rng(0)
    labels = np.where(rng.random(500) < 0.25, rng.permutation(TRUE), TRUE)
    split = np.repeat(["test", "train"], [150, 350])
    tables = {}
    for name, tested in ("a", labels), ("b", TRUE):
        table = TABLE.assign(label=np.where(split == "test", tested, labels), split=split)
        table.to_csv(tmp_path / "t.csv", index=False)
        assert run_command(main_pruned, tmp_path, name, *"--pruning_algorithm if --train_ratio auto".split()) == 0
        after_pruning = read_csv(tmp_path / name / "cleaned.csv")
        tables[name] = dl.open(tmp_path / name).check_labels(quiet=True).set_index(["part", "sample"]).sort_index()
        assert after_pruning.equals(read_csv(tmp_path / name / "cleaned.csv"))
    assert tables["a"].loc["train"].equals(tables["b"].loc["train"])
    is_wrong = tables["a"].label != tables["a"].suggested
    assert is_wrong["test"].sum() > 15
    assert pd.read_csv(tmp_path / "a/scores.csv").is_wrong_if.tolist() == is_wrong["train"].tolist()


@pytest.mark.ci_every(2)
@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("form", ["array", "series", "column", "file"])
def test_python_takes_missing_values_and_names_the_rows_as_the_program_does(tmp_path, form):
    checked = np.where(np.arange(500) % 4 == 0, TRUE, None)
    frame = TABLE.set_axis(np.arange(500) + 1000)
    data = (frame[list("xyz")], frame.label) if form == "array" else frame
    if form == "series":
        checked = pd.Series(checked, frame.index).dropna()[::-1]
    elif form == "column":
        data, checked = frame.assign(expert=checked), "expert"
    elif form == "file":
        frame.to_csv(data := tmp_path / "t.csv", index=False)
    flags = {"workers": 2, "epochs": 8, "lr": 0.1, "optimizer": "sgd", "results_dir": tmp_path, "quiet": True}
    run = dl.train(data, "linear", checked_labels=checked, **flags)
    best = run.clean_labels("relabel")
    assert best.folder.name == "refit_stage2_relabel" and "refitting" in best.verdict
    assert (best.predict(frame[list("xyz")]) == TRUE).mean() > 0.97
    if form != "file":
        assert len(run.test_samples) == 62 and (run.test_samples % 4 == 0).all()
        assert run.scores("if").notna().tolist() == (np.arange(500) % 4 > 0).tolist()
        table = run.check_labels().query("part == 'train'")
        assert (table.label.to_numpy() == frame.label[table["sample"]].to_numpy()).all()


@pytest.mark.release
def test_memorized_random_mistakes_are_found_at_least_as_well_as_without_checks(tmp_path):
    flags = "--flip_labels 0.3 --max_train 1295 --epochs 100 --eval_every 10000".split()
    right = {}
    for name, more in ("plain", ()), ("checked", ("--checked_labels", "val")):
        cleaning = "--wrong_labels drop --no-control --stage2_epochs 1".split()
        folder = prune(tmp_path, *flags, *more, *cleaning, name=name)
        check = pd.read_csv(folder / "label_check.csv").query("part == 'train'")
        flipped = check["sample"].isin(load(folder / "stage1/corruption.json")["flipped"])
        right[name] = ((check.label != check.suggested) == flipped).mean()
    assert right["checked"] >= right["plain"] > 0.75


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("flags", ["--seeds 3 --plots", "--model_B linear", "--protocol ridge", "--protocol local"])
def test_other_runs_are_corrected_too(tmp_path, capsys, flags):
    confused = "--flip_labels 0.2 --flip_kind pairs --max_train 900 --checked_labels val".split()
    confused += [] if "ridge" in flags else ["--epochs", "8"]
    assert main_pruned.main(arguments(tmp_path, *confused, *RELABEL, *flags.split())) == 0
    printed, record = capsys.readouterr(), load(tmp_path / "run/comparison.json")
    if flags == "--protocol local":
        assert "no model is refitted" in printed.err and "refits" not in record
        return
    assert record["refits"]["stage2"]["lead"][0] > 0.1 and "stage 2, refitted" in printed.out
    assert "--plots" not in flags or "the trusted samples alone" in (tmp_path / "run/report.html").read_text()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
@pytest.mark.parametrize("kind", ["one logit", "no bias", "no linear layer"])
def test_a_programs_own_network_is_refitted_where_it_can_be(tmp_path, kind):
    X, y = TABLE[list("xyz")].to_numpy(), (TABLE.label == "ant").to_numpy(int)
    layers = {
        "one logit": [nn.Linear(3, 8), nn.Tanh(), nn.Linear(8, 1)],
        "no bias": [nn.Linear(3, 8), nn.Tanh(), nn.Linear(8, 2, bias=False)],
        "no linear layer": [nn.Unflatten(1, (3, 1)), nn.Conv1d(3, 2, 1), nn.Flatten()],
    }
    checked = np.where(np.arange(500) < 150, TRUE == "ant", np.nan)
    flags = {"workers": 2, "epochs": 10, "results_dir": tmp_path, "quiet": True}
    run = dl.train((X, y), nn.Sequential(*layers[kind]), checked_labels=checked, **flags)
    best = run.clean_labels("relabel")
    assert best.folder.name.startswith("refit") == (kind != "no linear layer")
    assert (best.predict(X) == (TRUE == "ant")).mean() > 0.95 > (run.predict(X) == (TRUE == "ant")).mean()


@pytest.mark.slow
def test_a_refitted_model_is_exported(corrected, tmp_path):
    pytest.importorskip("onnxruntime")
    for name in ("stage2_relabel", "refit_stage2_relabel"):
        dl.open(corrected / name).export(tmp_path / f"{name}.onnx")  # which refuses an export that predicts otherwise
    assert len({path.read_bytes() for path in tmp_path.glob("*.onnx")}) == 2
