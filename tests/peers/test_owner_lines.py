"""What an owner reads: its texts as written, its name, and advice that applies. And a check without a connection."""

import socket

import pandas as pd
import pytest

from decentralized.attribution.cascade import check_possible
from decentralized.peers.__main__ import main
from decentralized.peers.commands import shorten_texts
from decentralized.visualization.reading.sample_scores import load_rows
from tests.peers.teams import SmallTeam


def make_questions(k):
    texts = [f"My card {100 * k + i} didn't {'arrive' if i % 2 else 'Work'}!" for i in range(40)]
    return pd.DataFrame({"text": texts, "label": ["broken", "late"] * 20})


def make_text_team(folder, flags):
    paths = [folder / f"{k}.csv" for k in range(2)]
    for k, path in enumerate(paths):
        make_questions(k).to_csv(path, index=False)
    return SmallTeam(folder, paths, f"--dataset_name text {flags}")


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::decentralized.utils.errors.ConstantAnswerWarning")
def test_scores_show_the_owner_by_name_and_texts_as_written(tmp_path, capsys, bare_results):
    tokenizers = pytest.importorskip("tokenizers")
    words = ["[UNK]", "my", "card", "didn", "'", "t", "arrive", "work", "!", *map(str, range(140))]
    tokenizer = tokenizers.Tokenizer(tokenizers.models.WordLevel({word: i for i, word in enumerate(words)}, "[UNK]"))
    tokenizer.normalizer = tokenizers.normalizers.Lowercase()
    tokenizer.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    tokenizer.save(str(tmp_path / "tokenizer.json"))
    team = make_text_team(tmp_path, f"--tokenizer {tmp_path}/tokenizer.json --epochs 1")
    team.finish()  # so that the training reads the cache
    team.finish("train", "score")
    rows = shorten_texts(load_rows(team.runs[1].path, "cascade"), team.runs[1])
    assert {row.owner for row in rows} == {"graz"}
    assert [row.text for row in rows] == [make_questions(1).text[int(row.source.split()[-1]) - 2] for row in rows]
    said = capsys.readouterr().err
    assert "add a column split" in said and "this is not private" in said and "unit" not in said


def test_ridge_is_not_told_to_lower_its_learning_rate():
    with pytest.warns(UserWarning, match="use more training and validation samples") as warned:
        check_possible(norm=100.0, loss=0.1, has_steps=False)
    assert "--lr" not in str(warned[0].message)


@pytest.mark.slow
def test_an_offline_check_opens_no_connection_and_says_what_to_download(tmp_path, capsys, monkeypatch):
    constants = pytest.importorskip("huggingface_hub.constants")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
    attempts = []

    def refuse_connection(*arguments, **_):
        attempts.append(arguments)
        raise OSError("no network in this test")

    monkeypatch.setattr(socket, "getaddrinfo", refuse_connection)
    monkeypatch.setattr(socket.socket, "connect", refuse_connection)
    make_text_team(tmp_path, "--tokenizer hf:someone/words")
    assert main("check team.json --dataset_path 0.csv --offline") == 2
    assert "first run 'hf download someone/words'" in capsys.readouterr().err
    assert not attempts and not constants.HF_HUB_OFFLINE
