"""``--train_ratio auto`` hands back stage 1 if its stage 2 has done harm."""

from __future__ import annotations

import math

import numpy as np
import pytest

from decentralized.pruning.stage2.fallback import ValidationSums, should_fall_back, sum_validation


@pytest.mark.parametrize(
    ("stage2_loss", "won", "lost", "falls_back"),
    [(60, 4, 3, True), (math.nan, 0, 0, True), (60, 25, 3, False), (40, 0, 9, False), (50, 0, 0, False)],
)
def test_only_a_higher_loss_without_a_clear_gain_falls_back(stage2_loss, won, lost, falls_back):
    assert should_fall_back(ValidationSums(200, 50, stage2_loss, won, lost)) == falls_back


def test_the_sums_of_two_owners_add_up_to_those_of_all_samples():
    losses_2v = np.array([[1.0, 2, 3, 4], [2, 2, 2, 8]])
    hits_2v = np.array([[0, 0, 1, 1], [1, 1, 1, 0]], bool)
    parts = [sum_validation(losses_2v[:, own], hits_2v[:, own]) for own in (slice(1), slice(1, None), slice(0))]
    assert ValidationSums(*np.sum(parts, axis=0)) == sum_validation(losses_2v, hits_2v) == (4, 10, 14, 2, 1)
    assert not should_fall_back(parts[-1])
