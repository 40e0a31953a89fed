"""Reports show the stored scores and prunings that this version would no longer make."""

import shutil

import pandas as pd
import pytest

import decentralized as dl
from decentralized.pruning.outputs.score_table import write_score_table
from decentralized.scoring.reliability import read_audited_lds
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage.pruning_sentences import explain_selections
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.visualization.reading.sample_scores import load_rows
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.command import read_files

RELEASED = ROOT / "tests" / "released"


def test_a_pruning_by_the_selection_influence_is_named_and_explained(tmp_path):
    folder = shutil.copytree(RELEASED / "2cb8928" / "digits", tmp_path / "run")
    assert "IF (influence selection)" in write_report(folder).read_text(encoding="utf-8")
    assert explain_selections(["influence"])[0].startswith("influence selection: the absolute scores")


@pytest.mark.slow
def test_outdated_scores_stay_in_place_and_are_not_used(tmp_path):
    folder = shutil.copytree(RELEASED / "5cf48c2" / "weighted", tmp_path / "run")
    before = read_files(folder / "influence" / "cascade.zarr")
    stage1 = open_stage1(make_config(PruningConfig, {"stage1_dir": str(folder), "quiet": True}))
    assert (folder / "audit.json").is_file() and read_audited_lds(stage1, "cascade") is None
    assert not pd.read_csv(write_score_table(stage1)).columns.str.startswith("score_cascade").any()

    scores = dl.open(folder).scores("cascade", quiet=True).dropna()
    assert [row.score for row in load_rows(folder) if row.score] == scores[scores != 0].tolist()
    assert read_files(folder / "influence" / "cascade.zarr") == before
    assert "New scores replace cascade.zarr" in write_report(folder).read_text(encoding="utf-8")
