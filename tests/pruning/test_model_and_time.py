"""A result names the model to use, and what it cost."""

import contextlib
import re
from types import SimpleNamespace

import pytest

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.pruning.outputs.training_plan import describe_plan
from decentralized.storage import stopwatch
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.later_model import list_later_models
from decentralized.training import export, predict
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.process.progress import LogBar
from decentralized.visualization.reading.run_rows import find_runs
from decentralized.visualization.report import write_report
from tests.command import arguments, load, prune, refused
from tests.extras.checked.cheap_tables import FLAGS, check_rows, make_animals

TABLE, TRUE = make_animals()

pytestmark = pytest.mark.filterwarnings("ignore:scores of 'if'")


def run_on_table(folder, *flags, table=TABLE):
    table.to_csv(folder / "t.csv", index=False)
    words = [*FLAGS, "--dataset_path", folder / "t.csv", "--results_dir", folder, "--run_name", "run", *flags]
    assert main_pruned.main(words) == 0
    return folder / "run"


def test_a_pruning_announces_its_trainings_and_ends_with_its_model_and_time(tmp_path, capsys):
    run = run_on_table(tmp_path, "--pruning_algorithm", "if", "--train_ratio", "0.5", "--stage2_epochs", "4")
    printed, said = capsys.readouterr()
    plan = (
        "plan: train on all samples (stage 1); retrain on 50 % of the samples (stage 2), and on as many random samples "
        "as a control; as a control, train on all samples for as many steps"
    )
    assert said.splitlines().count(plan) == 1 and f"model: {run / 'stage2_if_0.5'}\n" in printed
    shares = r"training \d+ %; choosing samples \d+ %; controls \d+ %; .*"
    assert re.fullmatch(rf"time: \d+ s \({shares}\)", said.splitlines()[-1])
    assert "saved" not in printed
    [times] = load(run / "times.json")["commands"]
    assert 0 < times["training"] + times["choosing"] + times["controls"] < times["whole"]

    assert main_pruned.main(["--stage1_dir", run, "--pruning_algorithm", "random", "--no-plots"]) == 0
    assert "plan: retrain on 95 % of the samples (stage 2)\n" in capsys.readouterr().err
    page = write_report(run).read_text()
    assert "2 commands: training" in page and page.index("after pruning") < page.index("of stage 1")
    assert "random, 95 % kept: the model is in stage2_random_0.95" in page
    assert page.index("of the samples kept") < page.index("workers trained")


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("flags, model", [
    ("--pruning_algorithm if --train_ratio 0.5 --no-control", "stage2_if_0.5"),
    ("--wrong_labels relabel", "refit_stage2_relabel"),
])  # fmt: skip
def test_the_folder_of_a_run_stands_for_stage_1_and_names_the_later_model(tmp_path, capsys, flags, model):
    run = run_on_table(tmp_path, "--checked_labels", "expert", *flags.split(), table=check_rows(TABLE, TRUE))
    capsys.readouterr()
    assert dl.open(run).stage == run / "stage1" and predict.main([run, tmp_path / "t.csv"]) == 0
    assert capsys.readouterr().err.count(f"for the new model, give {run / model}") == 2
    assert dl.open(run / "stage1").stage == run / "stage1" and predict.main([run / model, tmp_path / "t.csv"]) == 0
    assert "using stage 1" not in capsys.readouterr().err
    assert len(names := [row.name for row in find_runs(run)]) == len(set(names))


def test_a_damaged_comparison_does_not_hide_the_later_model(pruned_run, copy_run):
    run = copy_run(pruned_run)
    for path in run.glob("comparison*.json"):
        path.write_text("{")
    assert list_later_models(RunFolder(run)) == [run / "stage2_random_0.95"]


def test_the_verdict_names_a_class_that_the_new_model_never_gets_right(tmp_path, capsys):
    table = check_rows(TABLE.replace("ant", "bee"), TRUE)
    run_on_table(tmp_path, "--checked_labels", "expert", "--pruning_algorithm", "random", table=table)
    assert "the new model gets no test sample of the class 'ant' right" in capsys.readouterr().out


def test_a_command_that_trains_nothing_announces_nothing_and_stores_no_time(tmp_path, capsys):
    words = [word for word in arguments(tmp_path) if word != "--quiet"]
    assert main.main(words) == 0
    times = (tmp_path / "run/times.json").read_bytes()
    capsys.readouterr()
    assert main.main([*words, "--resume"]) == 0
    assert "plan:" not in capsys.readouterr().err and (tmp_path / "run/times.json").read_bytes() == times
    assert "overwrite" in refused(capsys, main.main(words))
    prune(tmp_path, "--stage", "1", "--overwrite")
    assert len(load(tmp_path / "run/times.json")["commands"]) == 1


def test_the_outermost_part_counts_also_after_an_interruption(tmp_path, monkeypatch):
    clock = iter([0, 1, 4, 10])
    monkeypatch.setattr(stopwatch, "take_start_time", clock.__next__)
    monkeypatch.setattr(stopwatch, "time", type("Clock", (), {"monotonic": clock.__next__}))
    with pytest.raises(KeyboardInterrupt), stopwatch.time_command(tmp_path):
        with stopwatch.count_time(stopwatch.CONTROLS), stopwatch.count_time(stopwatch.TRAINING):
            raise KeyboardInterrupt
    times = stopwatch.read_times(tmp_path)
    assert times == [{"whole": 10, "controls": 3}]
    assert stopwatch.describe_shares(times) == "controls 30 %; loading, drawing and the rest 70 %"


@pytest.mark.parametrize("parts, expected", [
    ("training controls", {"training": 5, "controls": 2}),
    ("training training", {"training": 7}),
    ("choosing training controls", {"choosing": 7}),
    ("controls training controls", {"controls": 7}),
])  # fmt: skip
def test_a_control_counts_as_such_inside_a_plain_training(tmp_path, monkeypatch, parts, expected):
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    monkeypatch.setattr(stopwatch, "time", clock)
    *outer_parts, inner_part = parts.split()
    with stopwatch.time_command(tmp_path), contextlib.ExitStack() as blocks:
        for part in outer_parts:
            blocks.enter_context(stopwatch.count_time(part))
        clock.now += 1
        with stopwatch.count_time(inner_part):
            clock.now += 2
        clock.now += 4
    [times] = stopwatch.read_times(tmp_path)
    assert {part: times[part] for part in stopwatch.PARTS if part in times} == expected


@pytest.mark.slow
def test_several_seeds_are_listed_and_each_has_its_model(tmp_path, capsys):
    run = prune(tmp_path, "--pruning_algorithm", "random", "--seeds", "2")
    assert capsys.readouterr().out.count("/stage2_random_0.95\n") == 2
    assert "random, 95 % kept</" in write_report(run).read_text().partition("Results by seed")[2]
    assert dl.open(run).seeds and f"give {run / 'seed-0/stage2_random_0.95'}" in capsys.readouterr().err
    assert "a model for each seed" in refused(capsys, predict.main([run, "new.npy"]))


@pytest.mark.parametrize("flags, trainings", [
    ("--wrong_labels drop --seeds 2", " for each of 2 seeds: retrain without the wrong labels (stage 2), and on as "
     "many random samples as a control"),
    ("--wrong_labels relabel --resume", ", skipping what is finished: retrain on the corrected labels (stage 2)"),
    ("--wrong_labels relabel --checked_labels val", ": retrain on the corrected labels (stage 2); refit the last "
     "layer, if there are enough trusted samples"),
    ("--train_ratio auto --no-control", ": retrain without harmful samples and wrong labels (stage 2)"),
    ("--train_ratio auto --stage2_from stage1 --stage2_epochs 2", ": continue training for 2 epochs without harmful "
     "samples and wrong labels (stage 2), and on as many random samples as a control; as a control, train on all "
     "samples for as many steps (--no-control trains no control)"),
    ("--wrong_labels relabel --stage2_from stage1 --stage2_epochs 1", ": continue training for 1 epoch on the "
     "corrected labels (stage 2); as a control, train on all samples for as many steps"),
])  # fmt: skip
def test_the_plan_follows_the_flags(tmp_path, flags, trainings):
    config = parse(PruningConfig, arguments(tmp_path, *flags.split()), "", varied=True)
    assert describe_plan(config).replace("train on all samples (stage 1); ", "") == f"plan{trainings}"


@pytest.mark.slow
def test_bars_differ_and_the_record_has_the_doubt(tmp_path, capsys, monkeypatch):
    pytest.importorskip("onnxruntime")
    names, begin = [], LogBar.__init__
    monkeypatch.setattr(LogBar, "__init__", lambda bar, **given: names.append(given["desc"]) or begin(bar, **given))
    run = prune(tmp_path, "--model", "cnn", "--pruning_algorithm", "if", "--plots", "--no-quiet")
    trainings = [name for name in names if "gossip" in name]
    assert len(set(trainings)) == len(trainings) == 3
    assert "ReLU" in load(run / "node_view_if.json")["doubt"]
    assert export.main([run, tmp_path / "model.onnx"]) == 0 and "using stage 1" in capsys.readouterr().err
