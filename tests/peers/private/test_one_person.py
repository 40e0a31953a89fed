"""Removing or spoiling one person changes nothing that whole teams send, except each sum by its bound at most.

A later sum depends on the earlier totals, which all owners know. So the second run gets the noise under which each
owner releases the same words as in the first. Then every byte that is sent must be the same, and so must the model.
"""

import json
from collections import defaultdict

import numpy as np
import pytest

from decentralized.peers.private import private_pool
from tests.peers.private.private_teams import OWNER, PrivateTeam, make_table_team, make_visits
from tests.peers.teams import write_images

pytestmark = [
    pytest.mark.slow,
    pytest.mark.usefixtures("short_runs"),
]


class HeldNoise:
    """Stand for OpenDP. Record each owner's exact sums, and repeat what the first run has released."""

    def __init__(self):
        self.generators = defaultdict(lambda: np.random.default_rng(OWNER.number))
        self.released = {}
        self.sums = defaultdict(list)

    def __call__(self, values_X, deviation):
        k = OWNER.number
        place = k, len(self.sums[k])
        self.sums[k].append(values_X)
        if place not in self.released:
            self.released[place] = values_X + self.generators[k].normal(0, deviation, len(values_X))
        return self.released[place]


@pytest.fixture
def compare_runs(monkeypatch):
    """Return a function that runs a team before and after each change of the second owner's data."""
    noise = HeldNoise()
    monkeypatch.setattr(private_pool, "add_secret_noise", noise)
    monkeypatch.setattr("decentralized.peers.owner_state.secrets.token_hex", lambda count: "ab" * count)
    monkeypatch.setattr("decentralized.peers.private_run.derive_coin_secret", lambda key, nonce: key.name.encode())

    def run(team):
        noise.sums = defaultdict(list)
        team.finish()
        seen = dict(team.sent), team.read_models(), noise.sums
        team.forget_run()
        return seen

    def compare(team, changes):
        """Return by how much each change has moved each of the second owner's sums."""
        messages, models, sums = run(team)
        assert len(models) == 1 and len(sums[1]) >= 5
        moves = []
        for change in changes:
            change()
            other_messages, other_models, other_sums = run(team)
            assert other_messages == messages and other_models == models
            assert all(np.array_equal(a, b) for k in (0, 2) for a, b in zip(sums[k], other_sums[k], strict=True))
            moves.append([np.linalg.norm(a - b) for a, b in zip(sums[1], other_sums[1], strict=True)])
        moves = np.array(moves)
        assert (moves <= 1 + 1e-9).all()
        is_in_training = moves[:, :-1].max(1) > 1e-9
        is_in_test = moves[:, -1] > 1e-9
        assert not (is_in_training & is_in_test).any()
        return is_in_training, is_in_test

    return compare


def test_a_table(tmp_path, compare_runs):
    team = make_table_team(tmp_path)
    table = make_visits(1)
    whole_file = team.paths[1].read_bytes()
    removals = [lambda p=p: team.write(1, table[table["patient"] != f"p{p}"]) for p in range(8)]
    new_rows = [
        b"1e300,agony,-inf,sick,new\n",
        b"50,mild,70,a class that no other has,new\n",
        b'50,"mild,70,sick,new\n',
        b"\xff\xfe\x00,mild;70;sick;new\n",
        b'"50,5",MILD,70 bpm,well,new\n' * 40,
    ]
    additions = [lambda row=row: team.paths[1].write_bytes(whole_file + row) for row in new_rows]
    is_in_training, is_in_test = compare_runs(team, removals + additions)
    assert (is_in_training | is_in_test)[:8].all() and is_in_training.any() and is_in_test.any()


def test_texts(tmp_path, compare_runs):
    def list_lines(k):
        rows = [{"text": f"day {i} was {'very ' * (i % 4)}{word}", "label": word} for i in range(8) for word in classes]
        return [json.dumps(row | {"author": f"{k} {i // 2}"}) for i, row in enumerate(rows)]

    classes = ["wet", "dry"]
    paths = [tmp_path / f"{k}.jsonl" for k in range(3)]
    for k, path in enumerate(paths):
        path.write_text("\n".join(list_lines(k)))
    flags = "--model transformer --no-pretrained --layers 1 --heads 2 --width 8 --context 32 --group_column author"
    team = PrivateTeam(tmp_path, paths, flags, classes=classes, epsilon=3)
    lines = list_lines(1)
    versions = [
        lines[2:],
        lines[:6] + lines[8:],
        [json.dumps({"text": "much longer than all others " * 50, "label": "wet", "author": "new"}), *lines],
        ['{"text": "cut off', *lines],
    ]
    changes = [lambda version=version: paths[1].write_text("\n".join(version)) for version in versions]
    is_in_training, is_in_test = compare_runs(team, changes)
    assert (is_in_training | is_in_test).tolist() == [True, True, True, False]


def test_images(tmp_path, compare_runs):
    folders = [write_images(tmp_path / f"images-{k}", ["cat", "dog"], count=5, seed=k) for k in range(3)]
    flags = "--model cnn --no-pretrained --image_size 8"
    team = PrivateTeam(tmp_path, folders, flags, classes=["cat", "dog"], epsilon=3)
    file = folders[1] / "cat" / "0.png"
    is_in_training, is_in_test = compare_runs(team, [file.unlink, lambda: file.write_bytes(b"not an image")])
    assert (is_in_training | is_in_test).all()
