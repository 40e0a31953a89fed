"""Each owner's result on its own test samples: in the summary, the terminal, the overview and the report."""

import json
import shutil
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from matplotlib.backends.backend_agg import FigureCanvasAgg
from PIL import Image
from sklearn.metrics import roc_auc_score

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.storage.owner_results import compare_owners, describe_owners
from decentralized.storage.run_files import read_summary
from decentralized.storage.run_result import Result
from decentralized.training.core.data_split import load_data
from decentralized.training.prediction.trained_model import open_model
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.visualization import samples
from decentralized.visualization.plots.explanations import draw_explanations
from decentralized.visualization.report import write_report

HOSTILE = r"<b>$\x$</b>"
TESTED = {HOSTILE: 30, "north": 40, "only ill": 10, "untested": 0, "visitor": 20}


def write_table(folder: Path) -> Path:
    """Write patients whose outcome depends on age, in the north with the opposite sign."""
    rng = np.random.default_rng(0)
    trained = [HOSTILE] * 120 + ["north"] * 60 + ["only ill"] * 30 + ["untested"] * 20
    owners = np.array([*trained, *(name for name, count in TESTED.items() for _ in range(count))])
    age, weight = rng.normal(size=(2, len(owners))).round(2)
    is_ill = (np.where(owners == "north", -age, age) + rng.normal(0, 0.4, len(owners)) > 0) | (owners == "only ill")
    split = ["train"] * len(trained) + ["test"] * sum(TESTED.values())
    columns = {"age": age, "weight": weight, "site": owners, "outcome": np.where(is_ill, "ill", "well"), "split": split}
    pd.DataFrame(columns).to_csv(folder / "patients.csv", index=False)
    return folder / "patients.csv"


def list_flags(folder: Path, data: Path, *flags: object) -> list[str]:
    usual = ("--results_dir", folder, "--run_name", "run", "--threads", 1, "--epochs", 8, "--quiet", "--no-plots")
    return [*map(str, ("--dataset_path", data, *usual, *flags))]


def train_table(folder: Path, *flags: object, label: str = "outcome", command=main) -> Path:
    table = ("--label_column", label, "--owner_column", "site", "--model", "mlp")
    assert command.main(list_flags(folder, write_table(folder), *table, *flags)) == 0
    return folder / "run"


def read_test_rows(folder: Path) -> pd.DataFrame:
    return pd.read_csv(folder / "patients.csv").query("split == 'test'")


def predict_test_rows(stage: Path):
    """Return the stored model's outputs for the test samples."""
    data = load_data(parse(Config, ["--config", str(stage / "config.json")], ""))
    return open_model(stage / "model.safetensors").outputs(data.test_inputs_m).double()


def list_cut_texts(figure) -> list[str]:
    """List the titles and legends that reach beyond the figure."""
    canvas = FigureCanvasAgg(figure)
    canvas.draw()
    texts = [*figure.texts, *(axes._left_title for axes in figure.axes)]
    texts += [text for axes in figure.axes if axes.get_legend() for text in axes.get_legend().get_texts()]
    boxes = [(text.get_window_extent(canvas.get_renderer()), text.get_text()) for text in texts]
    return [text for box, text in boxes if box.x0 < -1 or box.x1 > figure.bbox.x1 + 1]


def test_figures_are_those_of_each_owners_rows(tmp_path):
    stage = train_table(tmp_path) / "stage1"
    summary, rows, outputs = read_summary(stage), read_test_rows(tmp_path), predict_test_rows(stage)
    rows = rows.assign(is_well=rows.outcome == "well", well=outputs.softmax(1)[:, 1].numpy())
    rows = rows.assign(is_right=(rows.well > 0.5) == rows.is_well)
    owners = {owner["name"]: owner for owner in summary["owners"]}
    assert summary["test_auroc"] == pytest.approx(roc_auc_score(rows.is_well, rows.well))
    assert {name: owner["test_samples"] for name, owner in owners.items()} == TESTED
    assert [owner["worker"] for owner in owners.values()] == [0, 1, 2, 3, None]
    for name, own in rows.groupby("site"):
        assert owners[name]["test_accuracy"] == pytest.approx(own.is_right.mean())
        area = None if name == "only ill" else pytest.approx(roc_auc_score(own.is_well, own.well))
        assert owners[name]["test_auroc"] == area
    assert owners["untested"]["test_accuracy"] is None
    assert summary["own_test_accuracy"] == pytest.approx(rows.query("site != 'visitor'").is_right.mean())


@pytest.mark.slow
def test_an_owner_that_loses_by_joining_reads_that(tmp_path, capsys):
    run = train_table(tmp_path, "--compare_alone", "--epochs", 30)
    printed = capsys.readouterr().out
    alone, together = (read_summary(run / name) for name in ("alone", "stage1"))
    own, joined = (summary["owners"][1]["test_accuracy"] for summary in (alone, together))
    assert own > 0.75 and joined < 0.5
    lone = alone["owners"][alone["model_of_worker"]]  # the stored model of the baseline is this owner's
    rows = read_test_rows(tmp_path).assign(said=predict_test_rows(run / "alone").argmax(1).numpy())
    rows = rows[rows.site == lone["name"]]
    assert lone["test_accuracy"] == pytest.approx((rows.said == (rows.outcome == "well")).mean())
    line = " ".join(next(line for line in printed.splitlines() if line.startswith("  north")).split())
    assert line.startswith(f"north 40 {100 * own:.1f} % -> {100 * joined:.1f} %")
    assert line.endswith(f"{100 * alone['worker_test_accuracy'][1]:.1f} % -> {100 * together['test_accuracy']:.1f} %")
    assert "on average" not in printed and "AUROC" in printed

    figure = dl.open(run).plot("overview")
    assert [label.get_text() for label in figure.axes[2].get_yticklabels()][1::3] == ["north (40)", "visitor (20)"]
    assert [curve.get_xdata()[1] for curve in figure.axes[2].lines[:2]] == [own, joined]
    assert figure.axes[3].get_title(loc="left").startswith("4  On all 100 test samples\n") and not list_cut_texts(
        figure
    )
    page = write_report(run).read_text(encoding="utf-8")
    assert HOSTILE not in page and r"&lt;b&gt;$\x$&lt;/b&gt;" in page and "rows of patients.csv" in page
    assert f"on its own test samples; together {100 * together['own_test_accuracy']:.1f} %" in page


@pytest.mark.slow
def test_values_over_seeds(tmp_path, capsys):
    run = train_table(tmp_path, "--compare_alone", "--seeds", 2, label="weight")
    seeds = [read_summary(run / f"seed-{seed}" / "stage1") for seed in (0, 1)]
    with np.load(run / "seed-0" / "stage1" / "predictions.npz") as stored:
        errors = stored["predicted"][:, 0] - read_test_rows(tmp_path).weight
    assert seeds[0]["owners"][1]["test_rmse"] == pytest.approx(np.sqrt(np.mean(errors[30:70] ** 2)), rel=1e-5)
    assert seeds[0]["own_test_rmse"] == pytest.approx(np.sqrt(np.mean(errors[:80] ** 2)), rel=1e-5)
    mean = np.mean([seed["owners"][1]["test_rmse"] for seed in seeds])
    assert read_summary(run)["owners"][1]["test_rmse"] == pytest.approx(mean) and "test_auroc" not in seeds[0]
    assert f"-> {mean:.4g}" in capsys.readouterr().out
    assert "Test RMSE by owner, mean of 2 seeds" in write_report(run).read_text(encoding="utf-8")


@pytest.mark.slow
def test_titles_of_large_values_fit(tmp_path):
    table = pd.read_csv(write_table(tmp_path))
    table.assign(cost=40_000 + 9_000 * table.age).to_csv(tmp_path / "costs.csv", index=False)
    assert main.main(list_flags(tmp_path, tmp_path / "costs.csv", "--label_column", "cost", "--compare_alone")) == 0
    for name in ("overview", "predictions"):
        assert not list_cut_texts(dl.open(tmp_path / "run").plot(name))


@pytest.mark.slow
def test_a_summary_without_owners_opens_with_their_names(tmp_path):
    run = train_table(tmp_path, "--compare_alone")
    for stage in ("stage1", "alone"):
        older = {key: value for key, value in read_summary(run / stage).items() if not key.startswith("own")}
        (run / stage / "summary.json").write_text(json.dumps(older))
    gain = dl.open(run).plot("overview").axes[2]
    assert gain.get_yticklabels()[1].get_text() == "1 north" and "all test samples" in gain.get_title(loc="left")
    assert "mean of the workers, on all test samples" in write_report(run).read_text(encoding="utf-8")


def write_texts(folder: Path) -> tuple[Path, tuple[str, ...]]:
    rows = [
        (
            f"{('good', 'bad')[k % 2]} thing {k}",
            "ab"[k % 2],
            ("anna", "ben", "anna")[k % 3],
            "test" if k < 12 else "train",
        )
        for k in range(72)
    ]
    pd.DataFrame(rows, columns=["text", "label", "clinic", "split"]).to_csv(folder / "texts.csv", index=False)
    return folder / "texts.csv", ("--owner_column", "clinic", "--layers", "1", "--width", "16")


def write_images(folder: Path) -> tuple[Path, tuple[str, ...]]:
    (folder / "images").mkdir()
    rng, lines = np.random.default_rng(0), ["file,labels,clinic,split"]
    for k in range(72):
        Image.fromarray(rng.integers(0, 100 + 150 * (k % 2), (8, 8), np.uint8)).save(folder / "images" / f"{k}.png")
        lines.append(f"{k}.png,{'ab'[k % 2]},{('anna', 'ben', 'anna')[k % 3]},{'test' if k < 12 else 'train'}")
    (folder / "images" / "manifest.csv").write_text("\n".join(lines))
    return folder / "images", ("--owner_column", "clinic", "--model", "mlp")


@pytest.mark.slow
@pytest.mark.parametrize("write", [write_texts, write_images])
def test_owners_of_texts_and_images(write, tmp_path, capsys):
    data, flags = write(tmp_path)
    assert main.main(list_flags(tmp_path, data, *flags, "--epochs", 2, "--compare_alone")) == 0
    stage = tmp_path / "run" / "stage1"
    with np.load(stage / "predictions.npz") as stored:
        hits = stored["predicted"] == stored["targets"]
    anna, ben = read_summary(stage)["owners"]
    assert (anna["name"], anna["test_samples"], ben["name"], ben["test_samples"]) == ("anna", 8, "ben", 4)
    assert ben["test_accuracy"] == hits[1::3].mean() and "better for" in capsys.readouterr().out
    assert json.loads((stage / "config.json").read_text())["config"]["worker_weights"] == "samples"


def make_result(names: list[str], value: float, samples: int = 2, **more: object) -> Result:
    owners = [
        {"name": name, "worker": k, "test_samples": samples, "test_accuracy": value} for k, name in enumerate(names)
    ]
    return Result.of(
        {"test_accuracy": value, "own_test_accuracy": value, "test_samples": 200, "owners": owners, **more}
    )


def test_the_terminal_gets_plain_short_lines():
    names = ["red\x1b[31m\nline", "x" * 500, *map(str, range(98))]
    alone = make_result(names, 0.75, has_consensus=False, worker_test_accuracy=[0.5] * 100)
    lines = describe_owners(compare_owners([(make_result(names, 0.5), alone)])).split("\n")
    assert len(lines) == 55 and max(map(len, lines)) < 120 and all(line.isprintable() for line in lines)
    assert lines[52].strip() == "(50 more in summary.json)"
    assert lines[-1].endswith("75.0 % alone and 50.0 % together: better for 0 of 100, worse for 100")


def test_what_is_not_known_is_said():
    text = describe_owners(compare_owners([(make_result(["a", "b"], 0.5, samples=0), None)]))
    assert "no test sample has an owner" in text and "--compare_alone" in text and "->" not in text


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:only .* validation samples")
def test_explanations_show_the_values_of_rows(tmp_path, capsys):
    run = train_table(tmp_path, "--explain", 3, "--pruning_algorithm", "cascade", command=main_pruned)
    table, record = pd.read_csv(tmp_path / "patients.csv"), json.loads((run / "explain.json").read_text())
    values = [f"age = {row.age:g}; weight = {row.weight:g}" for row in table.itertuples()]
    [query] = record["queries"]
    shown = [values[230 + 3], values[query["harmed"][0]["id"]], values[query["helped"][0]["id"]]]
    drawn = "\n".join(text.get_text() for text in draw_explanations(record, np.empty(0), np.empty(0)).texts)
    for place in (capsys.readouterr().out, drawn, write_report(run).read_text(encoding="utf-8")):
        assert all(text in place for text in shown)
    frame = dl.open(run).explain([3])
    assert set(frame.query_values) == {shown[0]} and list(frame.sample_values) == [values[i] for i in frame["sample"]]
    moved = shutil.move(run, tmp_path / "moved")
    (tmp_path / "patients.csv").unlink()
    capsys.readouterr()
    assert samples.main([str(moved), "--lowest", "1"]) == 0
    line = capsys.readouterr().out.splitlines()[1]
    assert line.endswith(values[int(line.split()[0])])
