"""docs/details/files.md names every value that runs record, and no others."""

import re

import pytest

from decentralized import main
from decentralized.storage.run_files import read_metrics, read_summary
from tests import ROOT

RUNS = {
    "one": "", "local": "--protocol local", "tuned": "--finetune 1", "bad": "--byzantine 1:sign_flip",
    "air": "--dataset_name air --partition iid --max_rounds 2", "seeds": "--seeds 2",
}  # fmt: skip
ELSEWHERE = {  # of several processes, private and failing runs, and tables
    "crossed_bytes", "processes", "privacy", "isolated", "simple_models", "averaged_after", "constant_answer",
    "compared_by", "test_auroc", "owners", "own_test_METRIC", "model_difference", "is_guessing",
    "simple_models_left_out",
}  # fmt: skip
METRICS = re.compile("_(accuracy|rmse|mae|skill)(?=$|_)")


def read_fields(heading: str) -> set[str]:
    """Return the names in the first column of the table that follows a line of the page."""
    page = (ROOT / "docs" / "details" / "files.md").read_text()
    table = page[page.index(heading) :].split("\n\n")[1]
    names = [name for row in table.splitlines()[2:] for name in re.findall("`([^`]+)`", row.split("|")[1])]
    return {METRICS.sub("_METRIC", name) for name in names}


@pytest.fixture(scope="module")
def recorded(tmp_path_factory) -> tuple[set[str], set[str]]:
    """Return the fields that runs of several kinds write, with METRIC for the name of a metric."""
    folder, lines, summaries = tmp_path_factory.mktemp("runs"), set(), set()
    words = f"--model mlp --epochs 1 --max_train 300 --num_workers 4 --quiet --no-plots --results_dir {folder}"
    for name, flags in RUNS.items():
        assert main.main([*words.split(), "--run_name", name, *flags.split()]) == 0
        stage = folder / name / ("" if name == "seeds" else "stage1")
        summaries |= read_summary(stage).keys()
        lines |= set() if name == "seeds" else {key for line in read_metrics(stage) for key in line}
    lines, summaries = ({METRICS.sub("_METRIC", key) for key in keys} for keys in (lines, summaries))
    return lines, {"FIELD_std" if key.endswith("_std") else key for key in summaries}


@pytest.mark.slow
def test_every_field_is_in_the_reference(recorded):
    lines, summaries = recorded
    assert lines == read_fields("A line of `metrics.jsonl`")
    assert summaries | ELSEWHERE == read_fields("`summary.json` has the result")
