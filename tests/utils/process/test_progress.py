"""Bars and when a run is evaluated: what a person sees while it trains."""

from __future__ import annotations

import itertools
import re
from types import SimpleNamespace
from unittest.mock import patch

import pytest
import torch
from hypothesis import given, strategies as st

from decentralized import main, main_pruned
from decentralized.scoring import score_cache
from decentralized.training.measuring.evaluation_plan import (
    FEWEST_TIMES,
    LEAST_SAMPLES,
    LEAST_TIMES,
    SHARE,
    SHARE_OF_SHORT_RUNS,
    SHORT,
    SHORT_PRODUCTS,
    plan_evaluations,
)
from decentralized.utils.process import progress
from decentralized.utils.process.command import command as as_command
from decentralized.utils.process.progress import bar, within
from decentralized.workers.evaluation import evenly_spread
from tests import command
from tests.command import arguments, prune, train


@pytest.fixture
def terminal(monkeypatch):
    """Take the captured stderr for a terminal."""
    monkeypatch.setattr(progress, "has_terminal", lambda: True)


def test_bars_say_what_they_are_part_of(capsys, terminal):
    with within("run 2 of 3"), within("stage 2"), bar(4, "gossip 8 workers") as ticks:
        ticks.update(4)
    with bar(1, "alone") as ticks:
        ticks.update()
    shown = capsys.readouterr().err
    assert "run 2 of 3: stage 2: gossip 8 workers: 100%" in shown and "\ralone: 100%" in shown.replace("\n", "\r")


def test_a_log_gets_a_line_now_and_then(capsys, monkeypatch):
    """Whoever writes it: a long piece of work, or many short ones."""
    seconds = itertools.count()
    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: now))

    @as_command
    def work(argv):
        nonlocal now
        for length in map(int, argv):
            with within(f"run of {length}"), bar(length, "gossip", "round") as ticks:
                for _ in range(length):
                    now = next(seconds)
                    ticks.update()
                    ticks.set_postfix({"loss": "0.5"})

    def told(*lengths):
        monkeypatch.setattr(progress.LogBar, "pause", 10.0)
        monkeypatch.setattr(progress.LogBar, "last_line", now)
        work(lengths)
        return [line.split(" [")[0] for line in capsys.readouterr().err.splitlines()]

    now = next(seconds)
    assert told(9) == told(9) == []
    assert told(200) == [f"run of 200: gossip: {n / 2:3.0f}% {n}/200" for n in (10, 30, 70, 130, 190)]
    assert told(*[8] * 9) == [f"run of 8: gossip:  {n}/8" for n in ("25% 2", "75% 6", "75% 6")]


@pytest.mark.parametrize("label", ["stage 2", "a long name of a run " * 4])
def test_the_bar_and_the_loss_fit_into_80_columns(terminal, label):
    with within(label), bar(8, "gossip 8 workers", "round") as ticks:
        ticks.ncols = 79
        ticks.set_postfix_str("validation loss 0.123, accuracy 0.978, consensus distance 0.0012")
        assert len(str(ticks)) <= 79
        assert re.search(r"\|.{10}\| validation loss 0.123(, \S+ left)?$", str(ticks))
        ticks.ncols = 250
        assert "consensus distance 0.0012, 0/8" in str(ticks)


def test_a_line_of_a_log_says_what_a_bar_says(capsys, monkeypatch):
    monkeypatch.setattr(progress.LogBar, "pause", 0.0)
    with bar(8, "gossip", "round", initial=1) as ticks:
        ticks.set_postfix({"loss": "0.5", "accuracy": "0.9"}, refresh=False)
        ticks.update()
    [line] = capsys.readouterr().err.splitlines()
    assert re.fullmatch(r"gossip:  25% 2/8 \[00:00<.*round/s, loss=0.5, accuracy=0.9\]", line)
    with bar(8, "gossip", quiet=True) as ticks:
        ticks.update()
    assert capsys.readouterr().err == ""


@pytest.mark.slow
def test_the_seeds_are_counted(tmp_path, capsys, terminal):
    words = [w for w in arguments(tmp_path, "--epochs", "1", "--seeds", "2") if w != "--quiet"]
    assert main_pruned.main([*words, "--pruning_algorithm", "random"]) == 0
    shown = capsys.readouterr().err
    for seed in (0, 1):
        assert f"seed {seed} ({seed + 1} of 2): retraining (stage 2): gossip 4 workers" in shown


# ---- evaluations ------------------------------------------------------------------------------------------------


def job_like(train: int, val: int, test: int, epochs: float, products: int = 10**5) -> SimpleNamespace:
    return SimpleNamespace(
        sample_products=products,
        train_ids=torch.arange(train),
        val_ids=torch.arange(val),
        test_samples=SimpleNamespace(targets_n=torch.arange(test)),
        whole_N=torch.tensor([train]),
        config=SimpleNamespace(epochs=epochs, num_workers=10),
    )


@pytest.mark.slow
@given(
    train=st.integers(10, 10**6), val=st.integers(1, 10**5), test=st.integers(1, 10**5),
    epochs=st.floats(0.1, 500), rounds=st.integers(1, 10**5), workers=st.integers(0, 2000),
    products=st.integers(0, 10**10), curve=st.integers(0, 1000),
)  # fmt: skip
def test_evaluating_costs_its_share_at_most(train, val, test, epochs, rounds, workers, products, curve):
    job = job_like(train, val, test, epochs, products)
    with patch("decentralized.training.measuring.evaluation_plan.has_costly_curves", return_value=False):
        plan = plan_evaluations(job, rounds, workers, None, curve_samples=curve)
    assert 1 <= plan.every <= rounds
    assert 1 <= plan.of_workers <= val and 1 <= plan.of_workers_test <= test
    if workers:
        assert plan.of_workers >= min(val, LEAST_SAMPLES)
    training = 3 * epochs * train
    short = min(SHARE_OF_SHORT_RUNS * training, SHORT, SHORT_PRODUCTS / max(1, products))
    allowed = max(SHARE * training, short)
    tested = test + workers * plan.of_workers_test
    if workers and plan.of_workers_test > min(test, LEAST_SAMPLES):
        assert tested <= allowed / 4 * 1.001
    allowed -= min(tested, allowed / 2)
    least = val + curve + workers * min(val, LEAST_SAMPLES)
    is_fewest = plan.every >= rounds / FEWEST_TIMES  # these are made in any case
    assert rounds / plan.every * least <= allowed * 1.001 or is_fewest
    if plan.every > -(-rounds // min(rounds, max(epochs, LEAST_TIMES))):  # no fewer than that makes necessary
        assert rounds / (plan.every - 1) * least > allowed * 0.999
    if workers and plan.of_workers > LEAST_SAMPLES:
        assert -(-rounds // plan.every) * (val + curve + workers * plan.of_workers) <= allowed * 1.001


@pytest.mark.parametrize("train, products, is_cut", [(1800, 6e8, True), (45_000, 6e8, False), (1800, 1e6, False)])
def test_only_short_runs_of_large_networks_evaluate_less(train, products, is_cut, monkeypatch):
    job = job_like(train, 200, 1000, 2, products)
    plan = plan_evaluations(job, 24, 10, None)
    monkeypatch.setattr("decentralized.training.measuring.evaluation_plan.has_costly_curves", lambda job: False)
    uncut = plan_evaluations(job, 24, 10, None)
    assert plan.every > uncut.every and plan.of_workers < uncut.of_workers if is_cut else plan == uncut
    assert plan.of_workers_test == uncut.of_workers_test


def test_a_job_of_five_minutes_spends_its_share_and_no_more():
    """18 epochs of 18,000 pictures on 16 CNN workers: with the test about 4 % in forward passes."""
    job = job_like(18_000, 2_000, 4_000, 18, products=5_866_112)
    plan = plan_evaluations(job, 648, 16, None)
    times = -(-648 // plan.every)
    passes = times * (2_000 + 16 * plan.of_workers) + 4_000 + 16 * plan.of_workers_test
    assert times >= 8 and passes <= 0.045 * 3 * 18 * 18_000


@given(count=st.integers(1, 500), most=st.integers(1, 600))
def test_a_spread_part_has_no_gaps(count, most):
    ids = evenly_spread(torch.arange(count), most)
    assert len(ids) == min(count, most) and ids[0] == 0
    steps = torch.cat([ids, torch.tensor([count])]).diff()
    assert steps.max() - steps.min() <= 1


@pytest.mark.slow
def test_few_epochs_still_give_ten_points(tmp_path):
    rows = command.metrics(train(tmp_path, "--epochs", "6", "--max_train", "1280", "--num_workers", "2"))
    assert len(rows) >= 11 and rows[-1]["epoch"] == 6


def test_the_evaluations_that_a_user_asks_for_are_made():
    job = job_like(1000, 100_000, 1000, 10)
    assert plan_evaluations(job, 100, 8, 7).every == 7
    assert plan_evaluations(job, 100, 8, 7).of_workers == LEAST_SAMPLES
    assert plan_evaluations(job, 100, 8, None).every == 100 / FEWEST_TIMES


# ---- scoring ----------------------------------------------------------------------------------------------------


@pytest.mark.ci_every(3)
@pytest.mark.slow
@pytest.mark.parametrize("memory", [pytest.param("4", marks=pytest.mark.slow), "1e-9"])
@pytest.mark.parametrize("snapshots", [True, False])
def test_the_bar_of_cascade_ends_where_it_says(tmp_path, monkeypatch, memory, snapshots):
    """Each step is counted once replayed and once walked back, however often it is replayed."""

    seen = []

    class Counted:
        def __init__(self, total):
            self.total, self.n = total, 0
            seen.append(self)

        def __enter__(self):
            return self

        def __exit__(self, *_):
            return None

        def update(self, ticks=1):
            self.n += ticks
            assert self.n <= self.total

    monkeypatch.setattr(score_cache, "bar", lambda total, *_: Counted(total))
    if not snapshots:
        monkeypatch.setattr("decentralized.scoring.stage1.has_room_for_states", lambda *_: False)
    for method in ("cascade", "dice", "delete", "if", "random"):
        flags = "--memory_gb", memory, "--no-control", "--epochs", "4", "--selection", "top"
        prune(tmp_path, "--pruning_algorithm", method, *flags)
        assert seen[-1].n == seen[-1].total > 0, method


def test_testing_many_workers_shows_a_bar(tmp_path, monkeypatch, capsys, terminal):
    monkeypatch.setattr("decentralized.training.ending.LONG_TEST", 100)
    words = [w for w in arguments(tmp_path) if w != "--quiet"]
    assert main.main(words) == 0
    assert "testing: 100%" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.simple_models
def test_the_fit_of_simple_models_is_announced(tmp_path, capsys):
    (tmp_path / "rows.csv").write_text("size,label\n" + "".join(f"{k % 2 + k / 97},{k % 2}\n" for k in range(60)))
    flags = arguments(tmp_path, "--dataset_path", tmp_path / "rows.csv", "--num_workers", "1", "--epochs", "20")
    assert main.main([flag for flag in flags if flag != "--quiet"]) == 0
    assert "fitting logistic regression and gradient boosting for comparison" in capsys.readouterr().err
