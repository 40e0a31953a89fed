"""Ridge on MiniLM beside logistic regression. BANKING77 names a folder with train.csv and test.csv of 20 intents."""

import json
import os

import pytest

from decentralized.benchmarks.learning.sentences import main
from decentralized.extras.hub.hub_files import read_tokenizer
from decentralized.utils.errors import UsageError
from tests import import_beside_torchvision


@pytest.mark.slow
def test_ridge_on_minilm_is_within_a_point_of_logistic_regression(tmp_path):
    """In the mean of ten seeds: single ones differ by up to 1.75 points, which are 7 texts."""
    import_beside_torchvision("transformers")
    if not os.path.isdir(folder := os.environ.get("BANKING77", "")):
        pytest.skip("BANKING77 names no folder")
    try:
        read_tokenizer("sentence-transformers/all-MiniLM-L6-v2")
    except UsageError:
        pytest.skip("the model hub cannot be reached")
    assert main(["--dataset_path", folder, "--label_column", "category", "--out", str(tmp_path / "found.json")]) == 0
    found = {name: sum(values) / 10 for name, values in json.loads((tmp_path / "found.json").read_text()).items()}
    assert found["logistic regression"] > 0.965 and found["ridge"] >= found["logistic regression"] - 0.01
