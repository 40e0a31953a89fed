"""The benchmark of one large owner beside small ones."""

from __future__ import annotations

import pandas as pd
import pytest

from decentralized.benchmarks.learning.unequal_owners import main, write_table


def test_owners_have_the_stated_sizes(tmp_path):
    write_table(tmp_path / "owners.csv", small_owners=2)
    sizes = pd.read_csv(tmp_path / "owners.csv").groupby(["split", "owner"]).size().to_dict()
    assert sizes == {("test", "large"): 1500, ("train", "large"): 900, ("train", "small 0"): 8, ("train", "small 1"): 8}


@pytest.mark.release
def test_weighting_by_samples_beats_equal_weights(capsys):
    assert main(["--runs", "1", "--epochs", "10", "--threads", "1"]) == 0
    rows = [line.split("|") for line in capsys.readouterr().out.splitlines() if " % |" in line]
    accuracy = {row[1].strip(): float(row[2].strip(" %")) for row in rows}
    assert accuracy["samples"] > accuracy["equal"]
