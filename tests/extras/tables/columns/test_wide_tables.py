"""The quick ways for many columns give what the ways for one column, and for several owners, give."""

import numpy as np
import pandas as pd
import pytest

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.columns.leaks import LabelMatch, match_classes, say_given_away
from decentralized.extras.tables.columns.quantiles import measure_scale, search_scale
from decentralized.extras.tables.feature_table import table
from decentralized.extras.tables.files.headers import names_columns
from decentralized.extras.tables.files.table_files import read_table


@pytest.mark.parametrize("seed", range(8))
def test_sorted_values_give_the_scale_of_the_histograms(seed):
    rng = np.random.default_rng(seed)
    values = rng.normal(rng.choice([0, 2000]), 10.0 ** rng.integers(-3, 9), rng.integers(1, 60))
    for usual in (values, np.where(rng.random(len(values)) < 0.8, values[0], values), values * np.nan):
        search = search_scale([usual])
        histograms = next(search)
        with pytest.raises(StopIteration) as end:
            while True:
                histograms = search.send(histograms[0])
        assert measure_scale([usual]) == end.value.value[0]


def test_a_copy_of_the_label_is_found_in_any_block():
    rng = np.random.default_rng(0)
    class_R = np.arange(200) % 2
    values = {f"x{k}": rng.normal(size=200) for k in range(400)}
    values["x3"] = np.where(class_R, 1.0, np.nan)
    values["x399"] = np.array(["no", "yes"], dtype=object)[class_R]
    copies = {name: match for name, match in match_classes(values, class_R).items() if match.is_copy}
    assert copies == dict.fromkeys(["x3", "x399"], LabelMatch(rows=200, unusual=100, errors=0))
    assert say_given_away(values, "label", class_R, is_value=False)[0].startswith("x3, x399 alone")


@pytest.mark.parametrize("separator", ",\t")
def test_a_wide_table_has_the_same_cells_with_and_without_quotes(tmp_path, separator):
    rows = [[f"g{k}" for k in range(150)], [" 1 ", "", *"7" * 148], [], ["2"] * 140]
    text = "\n".join(map(separator.join, rows))
    (tmp_path / "plain.csv").write_text(text)
    (tmp_path / "quoted.csv").write_text(text.replace("g0", '"g0"'))
    plain, quoted = (read_table(tmp_path / name) for name in ("plain.csv", "quoted.csv"))
    assert plain.cells.equals(quoted.cells) and plain.cells.shape == (3, 150)
    assert plain.line_R.tolist() == quoted.line_R.tolist() == [1, 2, 4]


def test_numbers_that_name_persons_are_found_among_counts(tmp_path):
    rng = np.random.default_rng(0)
    frame = pd.DataFrame(rng.integers(0, 99, (30, 40))).add_prefix("g")
    frame["mrn"] = rng.integers(10**5, 10**6, 15).repeat(2)
    frame["reach"] = [f"+49{number}" for number in rng.integers(10**9, 10**10, 30)]
    frame.assign(label=["ill", "well"] * 15).to_csv(tmp_path / "genes.csv", index=False)
    rows = table(tmp_path / "genes.csv", ReadOptions()).description
    assert [row[0] for row in rows if "names persons" in row[-1]] == ["mrn", "reach"]


def test_dates_in_different_orders_are_no_header():
    below = pd.DataFrame([["14/01/2020", "01/14/2020", "01/15/2020"]] * 4, dtype=object)
    assert not names_columns(pd.Series(["13/01/2020", "01/13/2020", "x2"]), below)
    assert names_columns(pd.Series(["x0", "x1", "x2"]), below)
