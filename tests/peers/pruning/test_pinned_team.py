"""Pin what a team sends while it agrees and prunes, and what it stores.

python -m tests.peers.pruning.test_pinned_team    write pinned_team.json anew
"""

import json
import re
import tempfile
from itertools import groupby
from pathlib import Path

import pytest

from decentralized.peers.exchange.post import AGREE
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_partition
from tests.command import load
from tests.peers.pruning.test_team_pruning import FLAGS, ask, make_animals, train_team

PINNED = Path(__file__).with_name("pinned_team.json")
PRUNINGS = Pruning("if", "auto"), Pruning("cascade", "0.6")


def count_bytes(message):
    """Return the size of a message. A float in a record counts as one byte, since rounding changes its digits."""
    if message.startswith(b'{"') and message.isascii():
        message = re.sub(rb"-?\d+(\.\d+(e[-+]\d+)?|e[-+]\d+)", b"0", message)
    return len(message)


def describe_team(folder):
    """Return the messages of the first owner, and the samples and results of each pruning."""
    tables = [make_animals(k).assign(fur=lambda rows: (rows.x > 3).map({True: "red", False: "grey"})) for k in range(3)]
    team = train_team(folder, tables, f"{FLAGS} --dtype float64 --worker_weights equal --batches equal")
    agreed = sorted(path.name for path in (team.runs[0].path / "journal" / str(AGREE)).iterdir())
    sent = []

    def keep_size(k, moment, place, messages, senders):
        if k == 0 and moment == "before":
            sent.append((place.phase, sum(map(count_bytes, messages.values()))))

    team.finish(*map(ask, PRUNINGS), watch=keep_size)
    lines = {"exchanges to agree": len(agreed)}
    lines["phase, bytes, repeats"] = str([(*message, len(list(same))) for message, same in groupby(sent)])
    for pruning in PRUNINGS:
        for k, run in enumerate(team.runs):
            for name in "pruned", "random":
                ids = read_partition(RunFolder(run.path / pruning.name / name))[k]
                lines[f"{pruning.name}, {name}, owner {k}"] = f"{len(ids)} ids with the sum {ids.sum()}"
        losses = load(run.path / pruning.name / "verdict.json")["team"]["losses"]
        lines[f"{pruning.name}, losses"] = " ".join(f"{loss:.4f}" for loss in losses)
    return lines


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:scores of 'if' may be", "ignore:the model always gives the same")
def test_a_team_agrees_and_prunes_as_pinned(tmp_path):
    assert describe_team(tmp_path) == load(PINNED)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        PINNED.write_text(json.dumps(describe_team(Path(folder)), indent=1) + "\n")
