"""main_pruned.py scores a named run with that run's own settings."""

from __future__ import annotations

import re

import pytest

from decentralized.storage.formats import FORMAT
from decentralized.storage.run_files import write_json
from decentralized.training.storage.run_folder import find_run_folder
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import arguments, load, train

PLAIN = {"model": "cnn", "batch_size": 32, "lr": 0.05, "wd": 5e-4, "epochs": 40}


def taken(config) -> dict:
    return {name: getattr(config, name) for name in PLAIN}


def parsed(words: str) -> PruningConfig:
    return parse(PruningConfig, words.split(), "", varied=True)


def test_a_run_of_that_name_is_scored_with_its_own_settings(tmp_path):
    words = f"--results_dir {tmp_path} --run_name run"
    own = PLAIN | {"model": "mlp", "epochs": 3}
    path = find_run_folder(parsed(words)) / "stage1" / "config.json"
    path.parent.mkdir(parents=True)
    write_json(path, {"config": Config(**own).to_json(), "execution": {}, "identity": {}, "format": FORMAT})
    assert taken(parsed(words)) == own
    assert taken(parsed(f"{words} --stage 1 --overwrite")) == PLAIN  # it is replaced
    assert taken(parsed(f"{words} --lr 0.1")) == own | {"lr": 0.1}  # it is refused later


@pytest.mark.slow
def test_a_run_of_main_is_scored_and_its_network_warned_about(tmp_path, capsys):
    few = ("--model", "cnn", "--batch_size", "99", "--max_rounds", "1", "--max_train", "80", "--flip_labels", "0.2")
    run_dir = train(tmp_path, *few)
    words = arguments(tmp_path, *few[4:], "--pruning_algorithm", "if", "--no-control", "--selection", "top")
    start = words.index("--epochs")
    del words[start : start + 2], words[: words.index("--engine")]  # no network, no length
    from decentralized import main_pruned

    assert main_pruned.main(words) == 0
    said = capsys.readouterr()
    settings = [load(path / "config.json")["config"] for path in (run_dir, tmp_path / "run" / "stage2_if_0.95_top")]
    assert [(one["model"], one["batch_size"], one["epochs"]) for one in settings] == [("cnn", 99, 2)] * 2
    [line] = [line for line in said.err.splitlines() if "unlikely to predict retraining" in line]
    assert line.startswith("warning: scores of IF") and "ReLU or max-pooling" in line
    assert re.search(r"wrong labels: \d+ % of the samples with the lowest scores by IF, 20 % of all samples", said.out)
