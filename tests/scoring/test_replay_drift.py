"""A replay that misses the stored run gives no scores."""

import pytest

from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import WrongScores
from decentralized.workers.worker_vision import Fleet
from tests.command import arguments

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:scores of 'if' may be")]


def test_only_methods_that_replay_are_refused_and_only_while_it_drifts(tmp_path, monkeypatch):
    stage1 = open_stage1(parse(PruningConfig, arguments(tmp_path, "--max_rounds", "1"), ""))
    step = Fleet.step
    with monkeypatch.context() as patch:
        patch.setattr(Fleet, "step", lambda fleet, steps, lr, *more: step(fleet, steps, 2 * lr, *more))
        for _ in range(2):  # the first refusal does not use the check up
            with pytest.raises(WrongScores, match="the replay differs from the stored run"):
                stage1.scores("cascade")
        assert not list(tmp_path.rglob("*.zarr"))
        assert stage1.scores("if")[0].any()
    assert stage1.scores("cascade")[0].any()


def test_a_replay_averages_by_the_rule_of_the_training(tmp_path):
    flags = "--aggregation", "median", "--max_rounds", "3", "--pruning_algorithm", "if"
    run = open_stage1(parse(PruningConfig, arguments(tmp_path, *flags), "")).run
    [(_, rows)] = run.forwards([run.num_steps])
    assert rows.equal(run.final())
