"""A team reads cells and classes as their pooled data would be read."""

import numpy as np
import pandas as pd
import pytest

from tests.peers.teams import SmallTeam, make_patients
from tests.peers.test_agreement import FLAGS, agree

pytestmark = [
    pytest.mark.usefixtures("bare_results"),
    pytest.mark.filterwarnings("ignore:the model always gives the same prediction"),
]


@pytest.mark.slow
def test_what_one_owner_sees_in_its_cells_holds_for_all(tmp_path):
    def add_columns(table, **columns):
        return table.assign(**{name: np.resize(cells, len(table)) for name, cells in columns.items()})

    bonn = add_columns(make_patients(0), fee=["950", "1.2K"], hired=["28.06.66", "28.06.71"], zip=[531, 532, 533])
    graz = add_columns(make_patients(1), fee=["2K", "3.5K"], hired=["28.06.55", "28.06.56"], zip=[801, 802])
    graz["label"] = graz.label.str.title()
    data = SmallTeam(tmp_path, [bonn, graz], FLAGS).finish("train")[1].job.dataset
    *_, fee, hired, code = data.reading["columns"]
    assert data.task.names == ("Sick", "Well") and code["values"] == ["531", "532", "533", "801", "802"]
    assert fee["has_multipliers"] and fee["scales"][0][-1] == pytest.approx(3500, rel=0.05)
    assert hired["is_past"] and hired["scales"][0][-1] < 3 * 365


def test_listed_classes_and_letters_of_different_owners_are_not_merged(tmp_path):
    tables = [make_patients(0), make_patients(1).replace({"sick": "Sick"})]
    assert len(agree(tmp_path / "listed", tables, classes=["sick", "Sick", "well"]).dataset.task.names) == 3
    tables = [make_patients(k).replace({"sick": letter}) for k, letter in enumerate("Aa")]
    assert agree(tmp_path / "letters", tables).dataset.task.names == ("A", "a", "well")


@pytest.mark.slow
def test_an_owner_keeps_the_test_texts_of_a_class_that_others_train(tmp_path):
    for k, trained in enumerate(["ab", "abc"]):
        rows = [(f"text {i} of {k} about {label}", label, "train") for label in trained for i in range(10)]
        rows += [(f"test {i} of {k} about {label}", label, "test") for label in "abc" for i in range(4)]
        pd.DataFrame(rows, columns=["text", "label", "split"]).to_csv(tmp_path / f"{k}.csv", index=False)
    data = agree(tmp_path, [tmp_path / "0.csv", tmp_path / "1.csv"], "--epochs 1 --layers 1 --width 16").dataset
    assert data.test_targets_m.bincount().tolist() == [8, 8, 8]
    assert any("which other owners must train: c" in note for note in data.notes)
