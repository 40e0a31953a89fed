"""Tables with few rows, or with a label that no row has, are read."""

import numpy as np
import pandas as pd
import pytest

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.holdout import validation_split
from decentralized.data.labelling.label_targets import encode_findings
from decentralized.extras.tables.feature_table import table
from decentralized.extras.tables.roles.label_flags import read_findings


def read(tmp_path, frame, label):
    frame.to_csv(tmp_path / "rows.csv", index=False)
    return table(tmp_path / "rows.csv", ReadOptions(label_column=label))


@pytest.mark.parametrize("rows, sizes", [(20, (14, 2, 4)), (5, (3, 1, 1))])
def test_a_small_regression_holds_out_only_its_shares(tmp_path, rows, sizes):
    power = np.random.default_rng(0).normal(100, 20, rows)
    arrays = read(tmp_path, pd.DataFrame({"power": power, "price": 199.5 * power}), "price")
    train_ids, val_ids = validation_split(arrays, 0.1, seed=0)
    assert (len(train_ids), len(val_ids), len(arrays.test_targets_m)) == sizes


def test_a_finding_that_no_row_has_is_left_out_with_a_note(tmp_path):
    lab = np.random.default_rng(0).normal(size=40)
    frame = pd.DataFrame({"lab": lab, "stroke": (lab > 0).astype(int), "embolism": 0, "alive": "yes"})
    arrays = read(tmp_path, frame, "stroke,embolism,alive")
    assert arrays.task.names == ("alive", "stroke")
    assert arrays.targets_n[:, 0].all()
    assert "labels that no training sample has are left out: embolism" in arrays.notes


def test_findings_that_no_row_has_at_all_leave_nothing_to_learn():
    findings = read_findings(pd.DataFrame({"stroke": ["0", "no"], "gout": ["0", ""]}))
    _, targets, notes = encode_findings(findings, [True, True])
    assert targets.tolist() == [[0, 0], [255, 0]]
    assert "nothing to learn" in notes[0]
