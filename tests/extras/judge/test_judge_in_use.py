"""Keep a judge's labels across commands, and notice a judge that has changed."""

import shlex
import shutil
import warnings

import pandas as pd
import pytest

from decentralized import check_labels, main, main_pruned
from decentralized.training import predict
from tests.command import arguments, load, prune, refused, train
from tests.extras.hub.test_published_networks import publish
from tests.extras.judge.made_up_judge import JUDGE, count_wrong_labels, use_made_up_judge, write_scenes
from tests.extras.judge.test_pretrained_judge import judge, photos  # noqa: F401

CHECKED = "--checked_labels", "val"
RELABEL = "--wrong_labels", "relabel", "--no-control"


def judge_run(tmp_path, monkeypatch, *flags):
    use_made_up_judge(monkeypatch)
    data = write_scenes(tmp_path / "photos")
    run = train(tmp_path, *data, *flags).parent
    assert check_labels.main([run, *JUDGE, "--no-plots"]) == 0
    return run, data


def test_a_later_pruning_keeps_the_labels_of_the_judge(tmp_path, monkeypatch, capsys):
    run, data = judge_run(tmp_path, monkeypatch, *CHECKED)
    assert check_labels.main([run, *JUDGE, "--no-plots"]) == 0 and not list(run.glob("cleaned_*"))
    prune(tmp_path, *data, *CHECKED, "--pruning_algorithm", "random", "--train_ratio", 0.8)
    assert "the labels of the judge made-up stay in" in capsys.readouterr().err
    assert count_wrong_labels(run, "cleaned_by_made-up.csv") == 0 < count_wrong_labels(run)


def test_the_labels_of_a_judge_of_an_older_version_are_kept_too(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("decentralized.pruning.outputs.removal_reasons.keep_judged_labels", lambda run, record: None)
        run, _ = judge_run(tmp_path, monkeypatch)
    assert check_labels.main([run, "--no-plots"]) == 0
    assert count_wrong_labels(run, "cleaned_by_made-up.csv") == 0 < count_wrong_labels(run)


def test_a_label_that_was_checked_later_wins_over_the_cleaned_list(tmp_path, monkeypatch):
    use_made_up_judge(monkeypatch)
    data = write_scenes(tmp_path / "photos", scenes=(120, 0, 0))
    run = train(tmp_path, *data).parent
    assert check_labels.main([run, *JUDGE, "--no-plots"]) == 0
    sheet = pd.read_csv(run / "to_check.csv")
    sheet.assign(checked=sheet.source.str.extract(r"([a-z]+)_\d")[0]).to_csv(tmp_path / "sheet.csv", index=False)
    for file in "cleaned.csv", "label_check.csv":
        flags = "--checked_labels", tmp_path / "sheet.csv", "--corrections", run / file
        assert (train(tmp_path, *data, *flags, name=file) / "summary.json").is_file()


def test_the_cleaned_list_corrects_a_new_run(tmp_path, monkeypatch, capsys):
    run, data = judge_run(tmp_path, monkeypatch, *CHECKED)
    train(tmp_path, *data, *CHECKED, "--corrections", run / "cleaned.csv", "--no-quiet", name="again")
    output = capsys.readouterr().err
    assert "12 relabelled and 0 left out" in output and "warning: --corrections" not in output
    code = main.main(arguments(tmp_path, "--dataset_path", run / "cleaned.csv", name="listed"))
    assert f"--corrections {run / 'cleaned.csv'}" in refused(capsys, code)


@pytest.mark.parametrize("file", ["cleaned.csv", "label_check.csv"])
def test_corrections_ask_for_the_checked_labels_of_their_run(file, tmp_path, monkeypatch, capsys):
    use_made_up_judge(monkeypatch)
    data = write_scenes(tmp_path / "photos", scenes=(60, 30, 0))
    run = train(tmp_path, *data, *CHECKED).parent
    assert check_labels.main([run, *JUDGE, "--no-plots"]) == 0
    train(tmp_path, *data, "--corrections", run / file, name="again")
    output = capsys.readouterr().err
    assert "had --checked_labels val: repeat that flag" in output and "older version" not in output


def test_test_labels_that_a_model_has_written_are_skipped(tmp_path, monkeypatch, capsys):
    use_made_up_judge(monkeypatch)
    data = write_scenes(tmp_path / "photos", scenes=(120, 0, 0))
    run = train(tmp_path, *data).parent
    assert check_labels.main([run, *JUDGE, "--no-plots"]) == 0
    train(tmp_path, *data, "--corrections", run / "cleaned.csv", name="again")
    assert "(in the test set: 0 and 0); a model's suggestions for" in capsys.readouterr().err


@pytest.mark.slow
def test_a_judge_is_known_by_its_weights(photos, tmp_path, capsys):  # noqa: F811
    def correct(folder, *flags):
        run = prune(tmp_path, *photos, *CHECKED, *RELABEL, "--check_with", f"hf:{tmp_path / folder}", *flags)
        return load(run / "comparison.json")["judge"], count_wrong_labels(run)

    blind = publish(tmp_path / "a/best", "dinov2")
    blind.embeddings.patch_embeddings.projection.weight.data.zero_()
    blind.save_pretrained(tmp_path / "a/best")
    prune(tmp_path, *photos, *CHECKED, *RELABEL, "--check_with", f"hf:{tmp_path / 'a/best'}")
    assert count_wrong_labels(tmp_path / "run") == 60
    publish(tmp_path / "a/best", "dinov2")
    label, wrong = correct("a/best")
    assert wrong == 0 and label.startswith("best-") and "has changed" in capsys.readouterr().err

    publish(tmp_path / "b/best", "dinov2", seed=1)
    assert correct("b/best")[0] not in (label, "best")
    shutil.copytree(tmp_path / "a/best", tmp_path / "copy")
    shutil.rmtree(tmp_path / "a")
    assert correct("copy") == correct("a/best", "--resume") == (label, 0)
    assert len(list(tmp_path.glob("run/stage2_*"))) == 2


@pytest.mark.slow
def test_the_printed_commands_lead_to_the_predictions_of_the_judge(judge, photos, tmp_path, capsys):  # noqa: F811
    words = arguments(tmp_path, *photos, *CHECKED, "--check_with", judge, "--lr", 1e-7, "--wrong_labels", "drop")
    assert main_pruned.main([*words, "--no-control"]) == 0
    lines = capsys.readouterr().out.splitlines()
    training, predicting = (shlex.split(line)[4:] for line in lines if line.startswith("  python -m decentralized"))
    with warnings.catch_warnings(action="error"):
        assert main.main([*training, "--no-plots"]) == 0
    assert "warning" not in capsys.readouterr().err
    assert predict.main([predicting[0], str(photos[1] / "test/red")]) == 0
    predictions = capsys.readouterr().out
    assert predictions.count("red_") == 20 and "green" not in predictions and "blue" not in predictions


def test_no_command_is_printed_for_a_judge_that_is_not_better(tmp_path, monkeypatch, capsys):
    use_made_up_judge(monkeypatch)
    run = train(tmp_path, *write_scenes(tmp_path / "photos", test_shift=1)).parent
    assert check_labels.main([run, *JUDGE, "--no-plots"]) == 0
    output = capsys.readouterr().out
    assert "decentralized train" not in output and f"decentralized predict {run / 'stage1'} FILES" in output
