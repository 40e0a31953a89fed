"""The start of a command does each piece of work once."""

from unittest.mock import Mock

from decentralized.extras.tables.files import header_rows, headers
from tests.command import train
from tests.extras.checked.cheap_tables import make_animals


def test_each_cell_of_a_header_is_judged_once(tmp_path, monkeypatch):
    table, _ = make_animals(400)
    table.to_csv(tmp_path / "animals.csv", index=False)
    monkeypatch.setattr(headers, "_vote_on_name", vote := Mock(wraps=headers._vote_on_name))
    monkeypatch.setattr(header_rows, "judge_cell", judge := Mock(wraps=header_rows.judge_cell))
    train(tmp_path, "--dataset_path", tmp_path / "animals.csv")
    for question in (vote, judge):
        asked = [call.args[:2] for call in question.call_args_list]
        assert asked and len(set(asked)) == len(asked)
