"""A run of an older version keeps the columns and the split that its guesses gave it."""

import json

import numpy as np
import pandas as pd
import pytest

from decentralized.storage.formats import FORMAT
from decentralized.utils.config.from_record import read_recorded
from tests.extras.tables.columns.made_up import get_kinds, read
from tests.extras.tables.columns.test_persons import DRINKS, UNKNOWN_NAMES, list_parts, make_visits

COLUMNS = """column,kind,notation,unit,missing,example,remark
name,category,,,,Flat White,names persons
earlier,left out,,,,5,a copy of the label
id,number,,,,3,
region,owner,,,NA,EU,
label,value,point,,,5.5,
"""


def recall(folder, run_format):
    """Return the setting of a run whose user has edited the kind of one column."""
    (folder / "columns.csv").write_text(COLUMNS)
    path = folder / "stage1" / "config.json"
    path.parent.mkdir()
    path.write_text(json.dumps({"format": run_format, "identity": {}, "config": {"dataset_name": "table"}}))
    return tuple(read_recorded(str(path))["config"].get("recorded_reading", []))


@pytest.mark.parametrize("run_format", [19, 20, FORMAT])
def test_only_an_older_run_keeps_the_deleted_guesses(tmp_path, run_format):
    draw = np.random.default_rng(0)
    size = draw.lognormal(5, 1.5, 140).round(1)
    drinks = [drink.lower() for drink in DRINKS]
    sales = pd.DataFrame({"name": drinks * 20, "earlier": draw.normal(size=140), "size": size, "label": 2 * size})
    sales = sales.assign(label=sales.label + sales.earlier, id=np.arange(140) % 10)
    sales = sales.assign(region=draw.choice(["EU", "AS", "NA"], 140))
    data = read(tmp_path, sales, owner_column="region", recorded_reading=recall(tmp_path, run_format))
    is_older = run_format == 19
    assert [get_kinds(data)[name] == "left out" for name in ("name", "earlier")] == [is_older] * 2
    assert (get_kinds(data)["id"] == "number") == is_older
    assert (list_parts(data) == list_parts(read(tmp_path, sales, group_column="name"))) == is_older
    assert ("linear" not in data.reading) == ("NA" not in data.owners.names) == is_older


@pytest.mark.parametrize(("count", "kind"), [(30, "category"), (31, "left out")])
def test_an_older_run_keeps_what_the_number_of_full_names_has_decided(tmp_path, count, kind):
    visits = make_visits("name", np.resize(UNKNOWN_NAMES[:count], 60))
    data = read(tmp_path, visits, recorded_reading=recall(tmp_path, 20))
    assert get_kinds(data)["name"] == kind and (data.group_n is None) == (kind == "category")
