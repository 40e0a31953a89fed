"""Codes for missing numbers, columns that name the owner, and the tables of earlier runs are not learned from."""

import numpy as np
import pandas as pd
import pytest
import torch

from decentralized.extras.tables.columns.encoding import encode_given
from decentralized.extras.tables.columns.misleading_values import find_codes
from decentralized.extras.tables.columns.row_sources import read_sources
from tests.extras.tables.columns.made_up import get_features, get_kinds, has_note, make_people, read, read_new, save


@pytest.mark.parametrize("real, codes", [
    (range(20, 90), [-999, -998, 9999]), (range(1, 6), [99]), (range(0, 90_000, 500), [-999]),
    (range(18, 90), [-1] * 3), (np.linspace(-5, 30), [-99.9] * 3), ([*range(120), 99, 99], []), ([-1, 0, 1] * 9, []),
    ([0] * 9 + [*range(1990, 2020)], []), ([199, 299, 499, 999] * 9, []), ([95, 96, 97, 98, 99] * 9, []),
])  # fmt: skip
def test_codes_are_told_from_real_values(real, codes):
    values = np.array([*real, *codes, np.nan])
    assert values[find_codes(values)].tolist() == codes


def test_a_code_is_missing_in_training_and_in_new_rows(tmp_path):
    people = make_people(sugar=["5,5", "6,25", "9999,00", "7"])
    data = read(tmp_path, people, ";")
    assert get_features(data).sugar.isna().sum() == 30 and has_note(data, "9999", "sugar", "--no-find_missing")
    assert np.isnan(read_new(tmp_path, data, pd.DataFrame({"age": [30], "sugar": [9999]}))[0].sugar[0])
    features = encode_given(torch.tensor([9999.0, 9999.0]), data.reading | {"given": ["age", "sugar"]})
    assert features.nan_to_num(-1).tolist() == [9999, -1, 1]
    for options in ({"find_missing": False}, {"missing_values": ("",)}):
        assert get_features(read(tmp_path, people, ";", **options)).sugar.max() == 9999


@pytest.mark.slow
def test_a_column_that_is_constant_at_each_simulated_owner_is_left_out(tmp_path):
    people = make_people(site=["a", "b"], beds=[120, 450], smokes=["x", "", ""])
    data = read(tmp_path, people, owner_column="site")
    assert get_kinds(data)["beds"] == "left out" and has_note(data, "constant at each owner", "beds")
    assert get_kinds(data)["smokes"] == "category"
    assert get_kinds(read(tmp_path, people, owner_column="site", category_columns=("beds",)))["beds"] != "left out"


def test_the_tables_of_an_earlier_run_are_left_out(tmp_path):
    (tmp_path / "run/stage1").mkdir(parents=True)
    (tmp_path / "run/stage1/config.json").touch()
    for name in ("rows.csv", "run/label_check.csv"):
        save(tmp_path / name, make_people())
    sources, notes = read_sources(tmp_path, ["outcome"])
    assert len(sources) == 1 and notes == ["the results of earlier runs are left out: run"]
