"""Batches that are prepared in blocks are those of single steps."""

import dataclasses

import pytest
import torch
from torch import nn

from decentralized.networks.shared_norms import share_statistics
from decentralized.workers.engines import upcoming_batches
from decentralized.workers.engines.shared_statistics import ServerRounds
from decentralized.workers.engines.upcoming_batches import UpcomingBatches
from tests.helpers import small_fleet, small_samples


def walk(fleet, steps):
    """Return what each step gets, and the lengths of the blocks."""
    upcoming, lengths = UpcomingBatches(fleet.batches.reach), []

    def prepare(steps_N):
        lengths.append(steps_N.numel() // fleet.num_workers)
        schedule = fleet.schedule(steps_N)
        return schedule, fleet.batch(fleet.rows_of(), schedule)

    taken = [upcoming.take(step + torch.arange(fleet.num_workers), prepare) for step in steps]
    return taken, lengths


def make_fleet(batch_size, channels_last=False):
    network = nn.Sequential(nn.Conv2d(3, 2, 3), nn.BatchNorm2d(2), nn.Flatten(), nn.Linear(72, 4)).double()
    share_statistics(network, 0.25)
    return small_fleet(
        network,
        lengths=(23, 11, 26),
        batch_size=batch_size,
        samples=small_samples(shape=(3, 8, 8), augmentation="crop_flip", channels_last=channels_last),
        weights_Mn=torch.linspace(0, 1, 120).view(2, 60),
        server_rounds=ServerRounds(torch.tensor([3, 4, 5]), 6),
    )


@pytest.mark.parametrize(("batch_size", "channels_last"), [(torch.tensor([3, 2, 4]), True), (3, False), (40, True)])
def test_a_batch_is_the_same_in_any_block(batch_size, channels_last):
    steps = [*range(25), 7, 8, 9, 9, 3, 4]
    taken, _ = walk(make_fleet(batch_size, channels_last), steps)
    plain = make_fleet(batch_size, channels_last)
    for step, (schedule, batch) in zip(steps, taken, strict=True):
        expected = plain.schedule(step + torch.arange(3))
        torch.testing.assert_close(schedule, expected, rtol=0, atol=0)
        expected_batch = dataclasses.asdict(plain.batch(plain.rows_of(), expected))
        torch.testing.assert_close(dataclasses.asdict(batch), expected_batch, rtol=0, atol=0)


def test_blocks_grow_while_steps_follow_each_other(monkeypatch):
    assert walk(make_fleet(2), [*range(13), 40, 41])[1] == [1, 2, 4, 5, 5, 1, 2]  # the shortest shard lasts five steps
    monkeypatch.setattr(upcoming_batches, "MOST_INPUTS", 3 * (6 * 2 * 3 * 8 * 8))
    assert walk(make_fleet(2), range(9))[1] == [1, 2, 3, 3]
