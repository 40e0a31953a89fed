"""What ``python -m benchmarks.speed.rounds --long`` measures, on little."""

import dataclasses

import pytest

from decentralized.benchmarks.speed import rounds, rounds_long
from decentralized.utils.args import Config
from decentralized.utils.registry import PROTOCOLS

LITTLE = Config(num_workers=4, max_train=120, quiet=True)


@pytest.mark.parametrize("protocol", [name for name in PROTOCOLS if name != "ridge"])  # it makes no steps
def test_every_protocol_can_be_measured(protocol):
    config = dataclasses.replace(LITTLE, protocol=protocol, **rounds_long.NEEDED.get(protocol, {}))
    cost = rounds_long.cost_of(config, 3)
    assert 0 < cost.plan < cost.round and cost.evaluation > 0 and cost.memory > 0


def test_the_table_has_the_figures_of_the_shortest_run_and_ratios(monkeypatch, capsys):
    monkeypatch.setattr(rounds_long, "PROTOCOLS", ["gossip"])
    monkeypatch.setattr(rounds_long, "in_own_process", lambda config, R: rounds_long.Cost(0.1 * R, 2.0, 3.0, 400.0 + R))
    assert rounds.main(["--long", "10", "20", "50"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[2] == "| gossip | 1, x 2.00, x 5.00 | 2, x 1.00, x 1.00 | 3, x 1.00, x 1.00 | 410, x 1.02, x 1.10 |"


def test_a_run_of_one_round_is_refused(capsys):
    assert rounds.main(["--long", "100", "1"]) == 2
    assert capsys.readouterr().err.count("\n") == 1
