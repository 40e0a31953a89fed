"""Every table, figure and page of an experiment, for any number of methods, seeds, shares and settings."""

import itertools
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import decentralized as dl
from decentralized.experiments.experiment_plan import write_agreement
from decentralized.storage.run_files import read_json, write_json
from decentralized.storage.run_result import Metric
from decentralized.visualization import experiment_page, plot_command
from decentralized.visualization.plots import figures
from decentralized.visualization.report import draw_run
from tests.visualization.test_stage_losses import make_stage

SAMPLES = 30
SHAPES = 24


def make_run(folder, generator, methods, shares, selections, has_controls):
    """Write the trainings of one setting and seed, and return the entries of its stages."""
    prunings = list(itertools.product(methods, selections))
    if has_controls:
        prunings = [("random", None), *(("random_scores", one) for one in selections if one != "top"), *prunings]
    stages = [{"name": "all samples", "folder": "stage1", "share": None}]
    for (method, selection), share in itertools.product(prunings, shares):
        stage = {"name": f"{method} ({selection})" if selection else method, "share": share}
        stage |= {"folder": f"stage2_{method}_{share}_{selection}", "method": selection and method}
        stages.append(stage | {"selection": selection, "over_random": [0.0, -0.1, 0.1]})
    for stage in stages:
        stage["value"] = float(generator.choice([0.8, 0.85, 0.9, 0.91]))  # with ties
        path = make_stage(folder, stage["folder"], 3 + generator.random(), epochs=1) / "summary.json"
        write_json(path, read_json(path) | {"worker_test_accuracy": [stage["value"], stage["value"] - 0.2]})
    return stages


def make_experiment(folder, generator, methods, seeds, shares, axes, selections=("triage",), missing=0.0):
    """Write an experiment, and return its record. ``missing``: the chance that a run has failed."""
    has_controls = generator.random() < 0.8
    runs = []
    for number, (*values, seed) in enumerate(itertools.product(*axes.values(), range(seeds))):
        if runs and generator.random() < missing:
            continue
        stages = make_run(folder / f"run{number}", generator, methods, shares, selections, has_controls)
        if generator.random() < missing:
            stages[-1]["value"] = None  # it has diverged
        scores = {method: {"path": method, "seconds": 1.0} for method in methods}
        run = {"folder": f"run{number}", "settings": dict(zip(axes, values, strict=True)), "seed": seed}
        run |= {"metric": vars(Metric()), "is_guessing": bool(generator.random() < missing / 3), "training": ""}
        runs.append(run | {"stages": stages, "scores": scores, "samples": "same", "split": str(seed)})
    write_json(folder / "experiment.json", {"name": "", "command": "", "runs": runs, "failed": []})
    return folder / "experiment.json"


@pytest.fixture(autouse=True)
def random_samples(monkeypatch):
    """Stand in for the stored scores, shards and labels."""
    generator = np.random.default_rng(0)
    usual_m = generator.normal(size=SAMPLES)
    patches = {
        "experiments.agreement.read_score_series": lambda _: pd.Series(usual_m + generator.normal(size=SAMPLES)),
        "experiments.agreement.read_partition": lambda _: [generator.permutation(SAMPLES)[: SAMPLES // 2]],
        "visualization.experiment_page.tabulate_kept_shares": lambda _: [],
    }
    for name, function in patches.items():
        monkeypatch.setattr(f"decentralized.{name}", function)


@pytest.mark.slow
@pytest.mark.ci_every(4)
@pytest.mark.parametrize("seed", range(SHAPES))
def test_an_experiment_of_any_shape_ends_with_all_its_files(tmp_path, seed):
    generator = np.random.default_rng(seed)
    methods = ["if", "dice", "my.own"][: generator.choice([1, 1, 2, 3])]
    shares = [0.3, 0.6][: generator.integers(1, 3)]
    axes = dict([("mode", ["ring", "all"]), ("alpha", ["0.1", "1"])][: generator.choice([0, 1, 1, 2])])
    selections = [["triage"], ["top"], ["top", "ccs"]][generator.integers(3)]
    seeds = int(generator.integers(1, 5))
    path = make_experiment(tmp_path, generator, methods, seeds, shares, axes, selections, generator.choice([0, 0.3]))
    write_agreement(path)
    printed = experiment_page.publish_experiment(path, has_plots=True)

    plots = ["loss"]
    if len(shares) > 1:
        plots.append("accuracy")
    if (tmp_path / "agreement.csv").is_file():
        plots.append("agreement")
    names = {"table.csv", "table.tex", "report.html", *(f"{plot}.{kind}" for plot in plots for kind in ("png", "pdf"))}
    assert names <= {file.name for file in tmp_path.iterdir()} and "nan" not in printed.replace(str(tmp_path), "")
    assert (tmp_path / "verdict.tex").is_file() == ("pooled over" in printed)
    table = pd.read_csv(tmp_path / "table.csv")
    assert table["all samples worst worker"].tolist() == pytest.approx(table["all samples mean"] - 0.2)
    assert table["all samples mean worker"].tolist() == pytest.approx(table["all samples mean"] - 0.1)
    assert set(methods) <= set(dl.open(tmp_path).table.method)

    make_experiment(tmp_path / "other", generator, ["if"], 3, [0.6], {})
    for flags in ["--plot", "accuracy", "--curves", "worst_worker", "--out", "a.pdf"], ["--out", "both.tex"]:
        words = [tmp_path, tmp_path / "other", "--methods", "if", *flags[:-1], tmp_path / flags[-1]]
        assert plot_command.main(list(map(str, words))) == 0


def fail(*_, **__):
    raise TypeError("a fault")


def test_a_figure_that_fails_costs_an_experiment_nothing_else(tmp_path, monkeypatch):
    path = make_experiment(tmp_path, np.random.default_rng(0), ["if"], 1, [0.3, 0.6], {})
    for name in "loss.png", "loss.pdf":
        (tmp_path / name).write_text("of an earlier command")
    monkeypatch.setattr(experiment_page, "draw_experiment", fail)
    with pytest.warns(UserWarning, match=r"loss.png is left out \(TypeError: a fault\)"):
        printed = experiment_page.publish_experiment(path, has_plots=True)
    assert "accuracy.png and accuracy.pdf" in printed and "loss.p" not in printed
    assert (tmp_path / "report.html").is_file() and not list(tmp_path.glob("loss.*"))


@pytest.mark.slow
def test_a_figure_that_fails_costs_a_run_nothing_else(finished_run, copy_run, monkeypatch):
    run = copy_run(finished_run)
    training = figures.FIGURES["training"]
    monkeypatch.setattr(figures, "FIGURES", {"faulty": replace(training, draw=fail), "training": training})
    with pytest.warns(UserWarning, match="is left out"):
        assert draw_run([run / "stage1"], run).is_file()
    assert [path.name for path in run.glob("stage1/plots/*.png")] == ["training.png"]
