"""Pin the kept samples and the three CSV files.

python -m tests.pruning.test_pinned_files    write pinned_files.json.xz anew
"""

import contextlib
import io
import json
import lzma
import tempfile
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from decentralized import main_pruned
from tests.extras.checked.cheap_tables import FLAGS, NAMES, check_rows, make_animals

PINNED = Path(__file__).with_name("pinned_files.json.xz")
CASES = ["expert", "none", "val"]  # the checked labels
COMMANDS = [
    "--pruning_algorithm if --train_ratio auto",
    "--pruning_algorithm kfac --train_ratio 0.5",
    "--wrong_labels relabel",
    "--pruning_algorithm random --train_ratio 0.7",
    "--wrong_labels drop",
]


def write_files(checked):
    """Run all commands in the current folder, and return the text of the files after each."""
    table, true = make_animals(400)
    rng = np.random.default_rng(1)
    table["label"] = np.where(rng.random(400) < 0.25, rng.choice(NAMES, 400), table.label)
    if checked == "expert":
        table = check_rows(table, true, 200)
    else:
        table["split"] = np.repeat(["val", "test", "train"], [150, 50, 200])
        table.loc[:179, "label"] = true[:180]
    table.to_csv("t.csv", index=False)
    words = [*FLAGS, *"--dataset_path t.csv --run_name run --dtype float64 --no-control".split()]
    words += [] if checked == "none" else ["--checked_labels", checked]
    texts = {}
    for command in COMMANDS:
        assert main_pruned.main([*words, *command.split()]) == 0
        for name in ("scores.csv", "cleaned.csv", "label_check.csv"):
            if (path := Path("results/run", name)).exists():
                texts[f"{name} after {command}"] = path.read_text(encoding="utf-8-sig")
    return texts


def read_rows(text):
    table = pd.read_csv(io.StringIO(text))
    return table.sort_values("source", ignore_index=True) if "source" in table else table


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES)
def test_the_files_are_the_pinned_ones(case, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pinned, texts = json.loads(lzma.decompress(PINNED.read_bytes()))[case], write_files(case)
    assert list(texts) == list(pinned)
    for name in pinned:
        table, expected = read_rows(texts[name]), read_rows(pinned[name])
        assert [column for column in table if column in expected] == list(expected), name
        assert len(table.columns) == len(expected.columns) or name.startswith("scores.csv")
        for column in expected:
            if table[column].dtype == float:
                is_same = np.isclose(table[column], expected[column], atol=0.01, equal_nan=True)
            else:
                is_same = table[column].fillna("") == expected[column].fillna("")
            assert (~is_same).sum() <= 4, (name, column)  # another processor may round a near tie the other way


if __name__ == "__main__":
    files = {}
    for case in CASES:
        with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
            files[case] = write_files(case)
    PINNED.write_bytes(lzma.compress(json.dumps(files).encode()))
