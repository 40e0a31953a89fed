"""Every archived model predicts what tests/released/predictions.json has recorded of it."""

import re

import pytest

from tests import ROOT, import_beside_torchvision
from tests.released.predictions import compute_record, list_models, read_records

RECORDS = read_records()
FAST = [
    "models/table_lists_12", "models/text_lists", "models/table_commas_7", "models/rough_layers",
    "models/resnet9_smooth", "9de65e4/amp/stage1",
]  # fmt: skip
LIBRARIES = {"timm_": "timm", "hub": "transformers", "durations": "openpyxl"}  # by a word in the model's name
DECIMAL = re.compile(r"(-?\d+\.\d+(?:e[-+]\d+)?)")
# Probabilities are printed with four decimals, and another processor may round the last one the other way.
TOLERANCE = {"rel": 1e-4, "abs": 2e-4}


@pytest.fixture(autouse=True)
def own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.chdir(ROOT)  # the paths in the records are relative


def split_decimals(lines):
    """Return the texts between the decimal numbers of some lines, and these numbers."""
    parts = DECIMAL.split("\n".join(lines))
    return parts[::2], [float(part) for part in parts[1::2]]


def test_every_archived_model_has_a_record():
    assert list_models() == sorted(RECORDS), "run python -m tests.released.predictions"


@pytest.mark.fast_cases(len(FAST))
@pytest.mark.parametrize("name", list(dict.fromkeys([*FAST, *RECORDS])))
def test_a_model_predicts_as_recorded(name):
    for word, library in LIBRARIES.items():
        if word in name:
            import_beside_torchvision(library)
    then = RECORDS[name]
    now = compute_record(name, then["commands"])
    assert now["outputs"] == pytest.approx(then["outputs"], **TOLERANCE)
    for arguments, recorded in then["commands"].items():
        printed = now["commands"][arguments]
        texts, numbers = split_decimals(printed["lines"])
        recorded_texts, recorded_numbers = split_decimals(recorded["lines"])
        assert texts == recorded_texts
        assert numbers == pytest.approx(recorded_numbers, **TOLERANCE)
        assert printed["count"] == recorded["count"]
        assert printed["mean"] == pytest.approx(recorded["mean"], **TOLERANCE)
