"""The quick ways for many columns give what the ways for one column, and for several owners, give."""

import numpy as np
import pytest

from decentralized.data.columns.leaks import LabelMatch, match_classes, say_given_away
from decentralized.data.columns.quantiles import measure_scale, search_scale
from decentralized.data.tables.table_files import read_table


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
