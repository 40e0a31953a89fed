"""The start of a command does each piece of work once, however many formats there are."""

from unittest.mock import Mock

from decentralized import main
from decentralized.data.tables import header_rows, headers
from decentralized.training.storage import legacy
from tests.command import SMALL, train
from tests.data.checked.cheap_tables import make_animals


def test_only_the_formats_of_stored_runs_are_configured(tmp_path, monkeypatch):
    words = [*SMALL, "--results_dir", tmp_path]
    assert main.main([*words, "--rules", 12]) == 0
    monkeypatch.setattr(legacy, "make_config", configure := Mock(wraps=legacy.make_config))
    train(tmp_path, name="another")
    assert not configure.called
    assert main.main([*words, "--resume"]) == 0
    assert [call.args[1]["rules"] for call in configure.call_args_list] == [12]


def test_each_cell_of_a_header_is_judged_once(tmp_path, monkeypatch):
    table, _ = make_animals(400)
    table.to_csv(tmp_path / "animals.csv", index=False)
    monkeypatch.setattr(headers, "_vote_on_name", vote := Mock(wraps=headers._vote_on_name))
    monkeypatch.setattr(header_rows, "judge_cell", judge := Mock(wraps=header_rows.judge_cell))
    train(tmp_path, "--dataset_path", tmp_path / "animals.csv")
    assert vote.call_count == judge.call_count == table.shape[1]
