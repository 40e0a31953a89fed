"""What an owner sends, what it accepts, and what a team's file may say."""

import json

import numpy as np
import pytest

from decentralized.peers.__main__ import main
from decentralized.peers.exchange.masks import COUNTS, STATISTICS, TENSORS
from decentralized.peers.exchange.post import AGREE, TRAIN
from decentralized.peers.team_file import configure_owner, read_team
from decentralized.utils.errors import UsageError
from tests.command import refused
from tests.peers.teams import SmallTeam, make_patients

pytestmark = [
    pytest.mark.usefixtures("bare_results"),
    pytest.mark.filterwarnings("ignore:the model always gives the same prediction"),  # after so few rounds
]
FLAGS = "--model mlp --epochs 1"


@pytest.mark.slow
def test_no_message_holds_a_marked_sample_and_sums_are_masked(tmp_path):
    tables, sent = [make_patients(k) for k in range(3)], []
    tables[0] = tables[0].assign(name=[f"Marked Person{i}" for i in range(45)])
    tables[0].loc[:3, ["age", "pain"]] = 61.234567, "markedly rare"
    team = SmallTeam(tmp_path, tables, FLAGS)
    team.finish("train", "score", watch=lambda k, moment, place, messages, _: sent.extend(messages.values()))
    marks = [b"Marked P", b"markedly", b"61.234567", b"bonn.csv", np.float64(61.234567).tobytes()]
    marks.append(np.float32([61.234567, 0]).tobytes())  # as the first two features of its row
    assert not [mark for mark in marks for message in sent if mark in message]
    histograms = [np.frombuffer(message, "<i8") for message in sent if len(message) >= 8 * 10370]
    assert histograms and min(np.median(np.abs(counts.astype(float))) for counts in histograms) > 1e18


@pytest.mark.slow
@pytest.mark.parametrize("phase, index, damage, line", [
    (TRAIN, 0, lambda data: data[:-4], "bytes instead of"),
    (TRAIN, 0, lambda data: b"", "has 0 bytes instead of"),
    (TRAIN, 0, lambda data: np.float32("nan").tobytes() + data[4:], "numbers that are not finite"),
    (TRAIN, 0, lambda data: data + b"1234", "too large"),
    (AGREE, 5, lambda data: data.replace(b'"train": ', b'"train": -'), "not the expected record"),
    (AGREE, 5, lambda data: b"\x80\x04K\x01.", "not the expected record"),
    (AGREE, 8, lambda data: data[:-1], "bytes instead of"),
])  # fmt: skip
def test_a_bad_message_ends_the_command_with_its_senders_name(tmp_path, phase, index, damage, line):
    def spoil(k, moment, place, messages, senders):
        if (k, moment, place.phase, place.index) == (1, "before", phase, index):
            messages[0] = damage(messages[0])

    error = SmallTeam(tmp_path, [make_patients(0), make_patients(1)], FLAGS).run("train", watch=spoil)[0]
    assert isinstance(error, UsageError) and line in str(error) and ("graz" in str(error) or line == "too large")


@pytest.mark.parametrize(
    "form, values", [(COUNTS, [0, 7, 2**40]), (TENSORS, [-1.5, 2**-32, 1e8]), (STATISTICS, [-1e30, 2**-80])]
)
def test_masks_cancel_and_overflow_is_refused(form, values):
    words, mask = form.encode(np.array(values), 2), form.draw_mask(b"secret", "a sum", len(values))
    total = form.unpack(form.pack(words + mask)) + form.unpack(form.pack(words - mask))
    assert form.decode(form.unpack(form.pack(total))).tolist() == [2 * value for value in values]
    assert form.pack(mask) != form.pack(form.draw_mask(b"secret", "another sum", len(values)))
    for bad in (1e120 if form is STATISTICS else 1e60, np.nan):
        with pytest.raises(UsageError, match="cannot be masked"):
            form.encode(np.array([bad]), 2)


@pytest.fixture
def cards(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert main("key bonn --address 127.0.0.1:7400") == main("key graz") == main("key lyon") == 0
    return "keys/bonn.card keys/graz.card"


@pytest.mark.fast_cases(5)
@pytest.mark.parametrize("flags, line", [
    ("--protocol fedasync", "simulated clock"), ("--dp_noise 1", "from the seed"), ("--tokenizer bpe", "learned"),
    ("--patience 3", "common decision"), ("--flip_labels 0.1", "as they are"), ("--stages 2", "not a flag of a team"),
    ("--corrections c.csv", "each owner adds its own"),
    ("--log wandb", "not a flag of a team"), ("--dataset_path here", "not a flag of a team"), ("--lr -1", "--lr"),
    ("--protocol d2 --skip_after 5", "plain --protocol gossip"), ("--classes a", "two names"),
    ("--epoch 3", "--epochs"),
    ("keys/graz.card", "the same name"), ("keys/lyon.key", "private key"), ("--weights keys/lyon.card", "safetensors"),
])  # fmt: skip
def test_what_a_team_cannot_have_is_refused_with_its_reason(cards, capsys, tmp_path, flags, line):
    assert line in refused(capsys, main(f"team {cards} {flags}")) and not (tmp_path / "team.json").exists()


def test_a_team_needs_two_owners_and_an_address(cards, capsys):
    assert "one must listen" in refused(capsys, main("team keys/graz.card keys/lyon.card"))
    assert "2 to 64 owners" in refused(capsys, main("team keys/bonn.card"))
    assert main(f"team {cards}") == 0 and "exists" in refused(capsys, main(f"team {cards}"))
    assert "say who you are with --key" in refused(capsys, main("train team.json"))
    assert "is not in team.json" in refused(capsys, main("train team.json --key keys/lyon.key"))
    assert "first run" in refused(capsys, main("score team.json --key keys/graz.key"))
    assert "not a team file" in refused(capsys, main("train keys/bonn.card"))


def test_the_file_runs_no_code_and_names_no_place(cards, tmp_path):
    (tmp_path / "net.py").write_text("open('ran', 'w').close()\ndef build(outputs, shape): ...\n")
    assert main(f"team {cards} --model net.py:build") == 0
    (tmp_path / "ran").unlink(missing_ok=True)
    path, record = tmp_path / "team.json", json.loads((tmp_path / "team.json").read_text())
    (tmp_path / "other").mkdir()
    (tmp_path / "other" / "net.py").write_text("open('ran', 'w').close()\n")
    with pytest.raises(UsageError, match="runs only if you allow it"):
        configure_owner(read_team(path), [])
    with pytest.raises(UsageError, match="is not the file that the team agreed on for --model"):
        configure_owner(read_team(path), ["other/net.py:build"])
    for flags in ({"results_dir": "elsewhere"}, {"columns": "../secret.csv"}, {"config": "x.json"}, {"epochs": "3"}):
        path.write_text(json.dumps(record | {"config": flags, "files": {"columns": "0"}}))
        with pytest.raises(UsageError, match=next(iter(flags))):
            configure_owner(read_team(path), [])
    assert not (tmp_path / "ran").exists()


def test_owners_agree_on_what_their_code_imports(cards, tmp_path):
    (tmp_path / "net.py").write_text("def build(outputs, shape):\n    import team_blocks\n")
    (tmp_path / "team_blocks.py").write_text("WIDTH = 4\n")
    assert main(f"team {cards} --model net.py:build") == 0
    team = read_team(tmp_path / "team.json")
    assert configure_owner(team, ["net.py:build"]).model == "net.py:build"
    (tmp_path / "team_blocks.py").write_text("WIDTH = 8\n")
    with pytest.raises(UsageError, match="the module team_blocks that --model imports is missing beside"):
        configure_owner(team, ["net.py:build"])
    assert main("next team.json --model net.py:build --out second.json") == 0
    assert configure_owner(read_team(tmp_path / "second.json"), ["net.py:build"]).model == "net.py:build"


def test_an_owner_listens_only_where_it_has_said(cards, tmp_path, capsys):
    assert main(f"team {cards}") == 0
    path = tmp_path / "team.json"
    path.write_text(path.read_text().replace('"address": null', '"address": "127.0.0.1:7401"'))
    assert "which your card does not say" in refused(capsys, main("train team.json --key keys/graz.key"))


def test_an_owner_may_move_but_nothing_else_may_change(cards, tmp_path):
    assert main(f"team {cards} --epochs 3") == 0
    path = tmp_path / "team.json"
    text, digest = path.read_text(), read_team(path).digest
    for old, new, is_same in (("127.0.0.1:7400", "127.0.0.2:7401", True), ('"epochs": 3', '"epochs": 4', False)):
        path.write_text(text.replace(old, new))
        assert old in text and (read_team(path).digest == digest) == is_same
