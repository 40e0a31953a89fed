"""Schedules against torch.optim.lr_scheduler; early stopping and its resume."""

import itertools
import json
import math

import pytest
import torch
from hypothesis import given, settings, strategies as st

from decentralized.utils.args import Config
from decentralized.utils.early_stopping import EarlyStopping
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import SCHEDULERS
from decentralized.utils.scheduler import learning_rate

torch_schedulers = torch.optim.lr_scheduler


def torch_rates(make_scheduler, base_lr, rounds):
    optimizer = torch.optim.SGD([torch.zeros(1)], lr=base_lr)
    scheduler = make_scheduler(optimizer)
    rates = []
    for _ in range(rounds):
        rates.append(optimizer.param_groups[0]["lr"])
        optimizer.step()
        scheduler.step()
    return rates


def rates(name, rounds, **settings):
    settings = {"base_lr": 0.1, "rounds_per_epoch": 1, "total_rounds": rounds} | settings
    return [learning_rate(name, r, **settings) for r in range(rounds)]


def test_linear_equals_torch():
    theirs = torch_rates(lambda o: torch_schedulers.LinearLR(o, 1.0, 0.0, total_iters=12), 0.1, 12)
    assert rates("linear", 12) == pytest.approx(theirs, rel=1e-12)


def test_multistep_equals_torch():
    theirs = torch_rates(lambda o: torch_schedulers.MultiStepLR(o, [3, 7], gamma=0.2), 0.1, 12)
    assert rates("multistep", 12, gamma=0.2, milestones=[3, 7]) == pytest.approx(theirs, rel=1e-12)


def test_exponential_equals_torch_stepped_once_an_epoch():
    theirs = torch_rates(lambda o: torch_schedulers.ExponentialLR(o, gamma=0.9), 0.1, 10)
    ours = rates("exponential", 40, rounds_per_epoch=4, gamma=0.9)
    assert ours[::4] == pytest.approx(theirs, rel=1e-12)
    assert ours[:4] == [0.1] * 4  # a staircase


@pytest.mark.parametrize("rounds", [1, 10, 37])
def test_cosine_equals_torch_and_ends_at_zero(rounds):
    theirs = torch_rates(lambda o: torch_schedulers.CosineAnnealingLR(o, T_max=rounds), 0.1, rounds)
    assert rates("cosine", rounds) == pytest.approx(theirs, rel=1e-9)
    settings = {"base_lr": 0.1, "rounds_per_epoch": 1, "total_rounds": rounds}
    assert learning_rate("cosine", rounds, **settings) == 0.0
    assert learning_rate("cosine", rounds + 5, **settings) == 0.0


@pytest.mark.parametrize("name", SCHEDULERS)
def test_warm_up_multiplies_every_schedule(name):
    settings = {"gamma": 0.5, "milestones": [2.0, 6.0]}
    plain, warm = rates(name, 10, **settings), rates(name, 10, warmup_step=4, **settings)
    ramp = [1 / 4, 2 / 4, 3 / 4] + [1.0] * 7
    assert warm == [rate * factor for rate, factor in zip(plain, ramp, strict=True)]


def test_a_milestone_falls_on_its_round():
    """rounds_per_epoch = steps / local_steps is rarely exact in binary; the round must be."""
    for steps, local_steps, milestone in itertools.product(range(1, 21), range(1, 21), range(1, 11)):
        first = -(-steps * milestone // local_steps)  # the first round at or past it, in integers
        settings = {"base_lr": 1.0, "rounds_per_epoch": steps / local_steps, "total_rounds": 1}
        settings |= {"gamma": 0.5, "milestones": [milestone]}
        assert learning_rate("multistep", first - 1, **settings) == 1.0
        assert learning_rate("multistep", first, **settings) == 0.5


@pytest.mark.parametrize(
    "settings, message",
    [
        ({"milestones": [5, 3]}, "--milestones.*5 3"),
        ({"milestones": [3, 3]}, "--milestones"),
        ({"milestones": [-1, 3]}, "--milestones"),
        ({"milestones": [math.nan]}, "--milestones"),
    ],
)
def test_bad_settings(settings, message):
    with pytest.raises(UsageError, match=message):
        rates("multistep", 1, **settings)


def test_unknown_schedule_names_the_nearest():
    with pytest.raises(UsageError, match="Did you mean 'cosine'"):
        rates("cosin", 1)


def stops(stopper, losses, done=0):
    return [stopper.update(loss, r) for r, loss in enumerate(losses, done + 1)]


def test_stops_after_patience_rounds_without_improvement():
    assert stops(EarlyStopping(2), [1.0, 0.9, 0.9, 0.95]) == [False, False, False, True]
    assert stops(EarlyStopping(2), [1.0, 1.1, 0.9, 1.0, 1.0]) == [False] * 4 + [True]


def test_min_delta_is_what_an_improvement_must_exceed():
    losses = [1.0, 0.75, 0.625, 0.5]  # exact in binary
    assert stops(EarlyStopping(1, min_delta=0.125), losses) == [False, False, True, False]
    assert stops(EarlyStopping(1, min_delta=0.0), losses) == [False] * 4


def test_zero_patience_never_stops():
    assert not any(stops(EarlyStopping(0), [1.0] + [2.0, math.nan] * 20))


@pytest.mark.parametrize("bad", [math.nan, math.inf])
def test_a_loss_that_is_no_number_is_no_improvement(bad):
    stopper = EarlyStopping(2)
    assert stops(stopper, [bad, 1.0, bad, bad]) == [False, False, False, True]
    assert stopper.best == 1.0


@settings(max_examples=100, deadline=None)
@given(
    st.lists(st.one_of(st.floats(0, 2), st.just(math.nan), st.just(math.inf)), max_size=20),
    st.integers(0, 20),
    st.integers(0, 4),
    st.floats(0, 0.5),
)
def test_resumed_is_the_same(losses, cut, patience, min_delta):
    whole = EarlyStopping(patience, min_delta)
    first, second = EarlyStopping(patience, min_delta), EarlyStopping(patience, min_delta)
    resumed = stops(first, losses[:cut])
    second.load_state_dict(json.loads(json.dumps(first.state_dict(), allow_nan=False)))
    resumed += stops(second, losses[cut:], cut)
    assert resumed == stops(whole, losses)
    assert second.state_dict() == whole.state_dict()


@pytest.mark.parametrize(
    "name, value",
    [("gamma", 0.0), ("gamma", 1.5), ("gamma", math.nan), ("lr", 0.0), ("lr", math.nan), ("warmup_step", -1),
     ("patience", -1), ("min_delta", -0.1), ("min_delta", math.nan)],
)  # fmt: skip
def test_the_configuration_refuses_bad_rates_and_stops(name, value):
    with pytest.raises(UsageError, match=f"--{name} .* must be"):
        Config(**{name: value})
