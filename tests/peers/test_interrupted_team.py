"""A team that a released version began (tests/released/interrupted_team.py) is finished with the same bits."""

import contextlib
import platform
import sys
from pathlib import Path

import pandas as pd
import pytest
import safetensors.torch
import torch

from decentralized.peers.team_file import read_team
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.score_files import read_scores
from tests.command import load, metrics
from tests.peers.stored_teams import copy_team
from tests.released.interrupted_team import (
    OWNERS,
    PATIENCE,
    PEERS,
    find_free_address,
    spell_owner_command,
    start_python,
)


@pytest.fixture
def folder(tmp_path):
    """Copy the team. Its listener moves to a port that is free."""
    copy = copy_team("9291de0/interrupted", tmp_path)
    stored_address = read_team(copy / "team.json").cards[0].address
    free_address = find_free_address()
    for path in copy / "team.json", copy / "keys" / f"{OWNERS[0]}.card":
        path.write_text(path.read_text().replace(stored_address, free_address))
    return copy


def run_owners(folder, command):
    """Let all owners type a command, each in its own process."""
    with contextlib.ExitStack() as running:
        commands = [PEERS + spell_owner_command(command, name) for name in OWNERS]
        processes = [running.enter_context(start_python(folder, words)) for words in commands]
        assert [process.wait(PATIENCE) for process in processes] == [0] * len(OWNERS)


def has_same_kernels(run):
    """Return whether this machine rounds as the one did that stored the run."""
    record = load(run.stage1.path / "config.json")
    stored_kernels = "linux", record["machine"], record["versions"]["torch"]
    if stored_kernels != (sys.platform, platform.machine(), torch.__version__):
        return False
    return "GenuineIntel" not in Path("/proc/cpuinfo").read_text()  # there the released code differs in a last bit too


def test_the_team_is_stored_in_the_middle_of_its_rounds(folder):
    assert any(folder.glob("*/mailboxes/*.message"))
    for name in OWNERS:
        stage = RunFolder(folder / name).stage1
        assert any(stage.checkpoints_path.iterdir())
        assert not stage.is_finished


@pytest.mark.slow
def test_the_owners_finish_and_score_with_the_same_bits(folder):
    runs = {name: RunFolder(folder / name) for name in OWNERS}
    first_lines = {name: metrics(run.stage1.path)[:2] for name, run in runs.items()}
    run_owners(folder, "train")
    run_owners(folder, "score")

    expected_model = safetensors.torch.load_file(folder / "expected" / "model.safetensors")
    expected_scores = pd.read_csv(folder / "expected" / "scores.csv", float_precision="round_trip")
    for name, run in runs.items():
        tolerance = 0 if has_same_kernels(run) else 1e-4
        model = safetensors.torch.load_file(run.stage1.model_path)
        torch.testing.assert_close(model, expected_model, rtol=0, atol=tolerance)
        scores = read_scores(run.locate_scores("cascade"))["scores"].tolist()
        own_expected_scores = expected_scores.score[expected_scores.owner == name].tolist()
        assert scores == pytest.approx(own_expected_scores, rel=0, abs=tolerance)
        assert metrics(run.stage1.path)[:2] == first_lines[name]
