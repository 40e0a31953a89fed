"""The loss figure has the results and the verdict of the printed table, and names what has removed the samples."""

import pytest

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import describe_verdict, name_pruning
from decentralized.storage.run_files import read_json, write_json
from decentralized.storage.run_result import Metric
from decentralized.visualization.plot_utils import draw_stage_losses
from decentralized.visualization.reading.compared_stages import choose_stages, name_stages
from decentralized.visualization.reading.run_names import spell_settings
from decentralized.visualization.reading.run_rows import find_runs
from tests.visualization.test_stage_losses import IF, make_stage


def update(path, **entries):
    write_json(path, read_json(path) | entries)


def compare(run, name=IF, **entries):
    """Write a comparison in which stage 1 has 30 % and stage 2 has 20 %."""
    record = {"algorithm": name.split("_")[1], "ratio": 0.85, "runs": {"stage1": ["stage1"], "stage2": [name]}}
    record |= {"stage1": {"test_accuracy": 0.3}, "stage2": {"test_accuracy": 0.2}, "over_stage1": [-0.1, -0.15, -0.05]}
    write_json(run / f"comparison_{name.removeprefix('stage2_')}.json", record | entries)


@pytest.fixture
def run(tmp_path):
    make_stage(tmp_path, "stage1", 3)
    make_stage(tmp_path, IF, 2)
    return tmp_path


def read_results(figure):
    return [text.get_text() for text in figure.axes[-1].texts]


def test_the_results_are_those_of_the_summaries_and_the_caption_has_the_verdict(run):
    compare(run, no_harm=["a caveat"])
    figure = draw_stage_losses(run, has_both=True)
    assert [label.get_text() for label in figure.axes[2].get_yticklabels()] == ["all samples", "IF (top)"]
    assert read_results(figure) == ["30.0 %", "20.0 %"] and "best round" not in figure.get_label()
    assert figure.get_label().endswith("worse than training on all samples (-10.0 points [-15.0, -5.0]).")


def test_a_regression_has_its_interval_and_may_be_of_an_earlier_round(run):
    for stage, rounds in ("stage1", 12), (IF, 6):
        results = {"test_rmse": 5, "test_rmse_interval": [4, 7], "metric": vars(Metric("rmse", False))}
        update(run / stage / "summary.json", **results, rounds=rounds, epochs=rounds / 6, rounds_trained=24)
        update(run / stage / "config.json", config={"keep_best": True})
    figure = draw_stage_losses(run)
    assert [bar.get_segments()[0][:, 0].tolist() for bar in figure.axes[1].collections] == [[4, 7], [4, 7]]
    assert "best round" in figure.get_label() and "instead of" not in figure.legends[0].texts[1].get_text()
    assert "A ring marks" in figure.get_label() and len(figure.axes[0].collections) == 2


def test_without_dropped_owners_the_results_are_those_of_the_remaining_test_samples(run):
    compare(run, lacks_own_tests=True, stage1={"test_accuracy": 0.5}, stage2={"test_accuracy": 0.4})
    assert read_results(draw_stage_losses(run, has_both=True)) == ["50.0 %", "40.0 %"]


def test_a_stage_that_is_being_trained_anew_has_neither_result_nor_verdict(run):
    compare(run)
    (run / IF / "summary.json").unlink()
    figure = draw_stage_losses(run, has_both=True)
    assert read_results(figure) == ["30.0 %", "unfinished"] and "worse than" not in figure.get_label()


def prune_automatically(run, method, **entries):
    stage = make_stage(run, f"stage2_{method}_auto", 2)
    pruning = {"algorithm": method, "ratio": 0.85, "selection": "triage", "is_auto": True}
    update(stage / "config.json", pruning=pruning)
    compare(run, stage.name, **pruning | entries)


@pytest.mark.parametrize("entries, name", [
    ({"is_by_label_check": True}, "label check"), ({}, "IF (triage)"),
    ({"no_harm": ["none"]}, "label check"),  # as older runs record it
    ({"no_harm": ["none"], "is_auto": False}, "IF (triage)"),  # the scores have filled a given share
])  # fmt: skip
def test_a_pruning_is_named_after_the_label_check_if_no_score_has_removed_a_sample(tmp_path, entries, name):
    make_stage(tmp_path, "stage1", 3)
    prune_automatically(tmp_path, "if", **entries)
    record = RunFolder.read_comparison(tmp_path / "comparison_if_auto.json")
    assert name_pruning(record) == name and describe_verdict(record, Metric()).startswith(f"pruning by {name};")
    assert name_stages(choose_stages(tmp_path))[1] == f"stage 2: {name}, 85 % kept"
    assert spell_settings(find_runs(tmp_path), "pruning") == ["none", name]


def test_two_methods_that_leave_all_to_the_label_check_stay_apart(tmp_path):
    make_stage(tmp_path, "stage1", 3)
    for method in "if", "el2n":
        prune_automatically(tmp_path, method, is_by_label_check=True)
    names = name_stages(choose_stages(tmp_path))[1:]
    assert names == [f"stage 2: label check (for {method}), 85 % kept" for method in ("EL2N", "IF")]
