"""Simple models that would take long beside the training are left out, until --all_simple_models asks for them."""

import re
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import LogisticRegression

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.multilabel import Multilabel
from decentralized.extras.simple_models import simple_costs, simple_models
from decentralized.extras.simple_models.simple_models import Variant, choose_affordable_models, list_variants
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_summary
from decentralized.storage.run_result import Metric, Result
from decentralized.storage.sentences import compare_forecasts
from decentralized.storage.stopwatch import read_times
from decentralized.training.runner import summarize_seeds
from decentralized.visualization.report import write_report
from tests.command import load
from tests.peers.private.private_teams import make_table_team
from tests.peers.teams import SmallTeam, make_patients

pytestmark = [pytest.mark.simple_models, pytest.mark.filterwarnings("ignore:the model always gives the same")]

LINEAR, TREES = "logistic regression", "gradient boosting"
LEFT_OUT = "simple_models_left_out"
ADVICE = "not compared with gradient boosting, which would take long to fit: add "
QUICK = {"model": "mlp", "num_workers": 2, "partition": "iid", "epochs": 1, "threads": 1}


@pytest.fixture
def costly_trees(monkeypatch):
    """Let boosting seem costly on any table, and put quick models in its place."""
    monkeypatch.setattr(simple_costs, "estimate_histogram_boosting", lambda *_: 100.0)
    monkeypatch.setattr(simple_models, "make_exact_boosting", lambda _: LogisticRegression())
    monkeypatch.setattr("sklearn.ensemble.HistGradientBoostingClassifier", LogisticRegression)


@pytest.fixture
def table(tmp_path):
    make_patients(0, 150).to_csv(tmp_path / "table.csv", index=False)
    return tmp_path / "table.csv"


def make_task(kind, outputs):
    return kind(tuple(map(str, range(outputs))))


@pytest.mark.parametrize("rows, numbers, indicators, task, expected", [
    (4480, 384, 0, make_task(Classification, 10), [LINEAR]),
    (300, 2000, 0, make_task(Classification, 2), [LINEAR]),
    (300_000, 20, 0, make_task(Classification, 2), [LINEAR]),
    (3000, 40, 0, make_task(Multilabel, 20), [LINEAR]),
    (10_000, 100, 0, make_task(Multilabel, 100), []),
    (1100, 300, 0, make_task(Classification, 2), [LINEAR]),  # of its two variants, one alone would be affordable
    (1100, 40, 260, make_task(Classification, 2), [LINEAR, TREES]),  # as many columns, but most of them categories
    (3000, 40, 0, make_task(Classification, 2), [LINEAR, TREES]),
    (546, 19, 50, make_task(Classification, 19), [LINEAR, TREES]),  # the shape of the soybean table
])  # fmt: skip
def test_the_size_of_a_table_decides(rows, numbers, indicators, task, expected):
    values_F = np.array([3] * numbers + [2] * indicators, dtype=np.int32)
    inputs_nF = np.arange(rows, dtype=np.int32)[:, None] % values_F
    variants = list_variants(SimpleNamespace(task=task, reading={"kind": "table"}), inputs_nF)
    assert choose_affordable_models(variants, simple_costs.LEAST_BUDGET) == expected


@pytest.mark.parametrize("texts, classes, expected", [(1000, 4, [LINEAR]), (1000, 200, []), (50_000, 2, [])])
def test_the_size_of_texts_decides(texts, classes, expected):
    data = SimpleNamespace(task=make_task(Classification, classes), reading={})
    variants = list_variants(data, np.array(["word " * 40] * texts, dtype=object))
    assert choose_affordable_models(variants, simple_costs.LEAST_BUDGET) == expected


def test_the_budget_is_for_all_models_with_all_their_variants():
    variants = [Variant(LINEAR, None, 3), Variant(TREES, None, 4), Variant(TREES, None, 4)]
    assert choose_affordable_models(variants, 10) == [LINEAR]
    assert choose_affordable_models(variants, 12) == [LINEAR, TREES]


def test_a_long_training_affords_more():
    def choose(epochs, patience=0):
        config = SimpleNamespace(all_simple_models=False, patience=patience, ends_at_best=False)
        job = SimpleNamespace(config=config, train_ids=range(4480), sample_products=82_506)
        return simple_costs.choose_budget(job, RunFolder("stage1"), epochs)

    assert choose(1) == choose(1000, patience=3) == 10
    assert choose(1000) == pytest.approx(1000 * 4480 * simple_costs.estimate_training_sample(82_506) / 2)


def test_a_model_does_not_beat_all_if_one_is_left_out():
    compared = {"forecasts": {LINEAR: 0.5}, "leads": {LINEAR: (0.4, 0.3, 0.5)}}
    assert compare_forecasts(Result(Metric(), 0.9, **compared))[1]
    text, is_better = compare_forecasts(Result(Metric(), 0.9, **compared, left_out_models=[TREES]))
    assert not is_better and TREES not in text


def test_the_advice_adds_the_model_to_a_finished_run(tmp_path, table, costly_trees, capsys):
    def run(name, *flags):
        words = [word for flag, value in QUICK.items() for word in (f"--{flag}", value)]
        words += ["--dataset_path", table, "--results_dir", tmp_path, "--run_name", name, "--no-plots"]
        assert main.main([*words, *flags]) == 0
        return read_summary(tmp_path / name / "stage1"), capsys.readouterr()

    before, output = run("a")
    assert before[LEFT_OUT] == [TREES] and list(before["simple_models"]) == list(before["leads"]) == [LINEAR]
    assert output.err.count(ADVICE) == 1 and TREES not in output.out
    assert "controls" in read_times(tmp_path / "a")[0]
    assert ADVICE in write_report(tmp_path / "a").read_text()
    assert run("a", "--resume")[0] == before

    advised_flags = re.findall(r"--\w+", output.err.partition(ADVICE)[2].splitlines()[0])
    after, output = run("a", *advised_flags)
    assert LEFT_OUT not in after and TREES in output.out and ADVICE not in output.err
    assert after["seconds"] == before["seconds"] and len(read_times(tmp_path / "a")) == 1  # nothing was trained
    asked, _ = run("b", "--all_simple_models", "--compare_alone")
    assert (asked["simple_models"], asked["leads"]) == (after["simple_models"], after["leads"])
    first, second = (load(tmp_path / name / "stage1" / "config.json") for name in "ab")
    assert first["identity"] == second["identity"]
    assert "simple_models" not in read_summary(tmp_path / "b" / "alone")


def test_a_program_adds_the_model_to_each_seed(tmp_path, table, costly_trees, capsys):
    flags = {**QUICK, "seeds": 2, "results_dir": tmp_path, "quiet": True}
    run = dl.train(pd.read_csv(table), **flags)
    assert run.summary[LEFT_OUT] == [TREES] and f"{ADVICE}all_simple_models=" in capsys.readouterr().err
    first_summary = run.seeds[0].summary
    again = dl.train(pd.read_csv(table), **flags, all_simple_models=True)
    assert again.folder == run.folder and LEFT_OUT not in again.summary and TREES in again.summary["leads"]
    mixed = summarize_seeds([again.seeds[1].summary, first_summary])
    assert mixed[LEFT_OUT] == [TREES] and list(mixed["simple_models"]) == list(mixed["leads"]) == [LINEAR]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:only .* validation samples")
def test_a_finished_pruning_adds_the_model_to_stage_1(tmp_path, table, costly_trees, capsys):
    words = [word for flag, value in QUICK.items() for word in (f"--{flag}", value)]
    words += ["--dataset_path", table, "--results_dir", tmp_path, "--run_name", "a", "--no-plots"]
    words += ["--pruning_algorithm", "random"]
    assert main_pruned.main(words) == 0
    assert capsys.readouterr().err.count(ADVICE) == 1
    [pruned] = (tmp_path / "a").glob("stage2_*")
    assert not read_summary(pruned).keys() & {"simple_models", LEFT_OUT}  # no output of a pruning would show them
    assert main_pruned.main([*words, "--resume", "--all_simple_models"]) == 0
    assert TREES in read_summary(tmp_path / "a" / "stage1")["leads"]
    assert len(read_times(tmp_path / "a")) == 1  # nothing was trained


@pytest.mark.slow
@pytest.mark.parametrize("is_private", [False, True])
def test_an_owner_adds_the_model_to_its_finished_run(tmp_path, costly_trees, capsys, is_private):
    tables = [make_patients(k, 150) for k in range(2)]
    if is_private:
        team = make_table_team(tmp_path, [one.assign(patient=range(150), pain="mild") for one in tables])
    else:
        team = SmallTeam(tmp_path, tables, "--model mlp --epochs 1")
    commands = () if is_private else ("train",)
    team.finish(*commands)
    assert f"{ADVICE}--all_simple_models\n" in capsys.readouterr().err
    team.finish(*commands, flags={"all_simple_models": True})
    summary = read_summary(team.runs[0].stage1)
    assert LEFT_OUT not in summary and TREES in summary["simple_models"]
