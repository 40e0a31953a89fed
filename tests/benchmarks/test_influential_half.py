"""The benchmark of triage, on the digits."""

import pytest

from decentralized.benchmarks.pruning import influential_half
from decentralized.benchmarks.pruning.influential_half import ALL, MARGIN, Choice, Setting


@pytest.mark.slow
def test_each_choice_gets_a_row_and_a_second_command_trains_nothing(tmp_path, monkeypatch, capsys):
    choices = (*map(Choice, ["if", MARGIN]), Choice(ALL, 1.0, has_half_of_steps=True))
    monkeypatch.setitem(influential_half.SETTINGS, "digits", Setting("", "--model mlp --epochs 4", choices, seeds=1))
    assert influential_half.main(["--results_dir", str(tmp_path)]) == 0
    table = capsys.readouterr().out
    assert all(choice.name in table for choice in choices)
    monkeypatch.setattr(influential_half, "open_stage1", None)
    assert influential_half.main(["--results_dir", str(tmp_path)]) == 0
    assert capsys.readouterr().out == table
