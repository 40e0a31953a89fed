"""No fold shows an owner fewer than five samples of the others."""

import itertools
import re

import numpy as np
import pytest

from decentralized.peers.pruning.validation_folds import Validation, deal_own_samples, deal_samples, describe_shortage


@pytest.mark.parametrize(
    "sizes, folds", [((60, 60, 60), 10), ((25, 900), 5), ((24, 900), 0), ((35, 0, 35), 7), ((500, 0, 0), 0)]
)
def test_there_are_as_many_folds_as_the_samples_allow(sizes, folds):
    assert Validation(sizes, is_checked=True).folds == folds


def test_each_fold_hides_five_samples_or_the_advice_says_what_is_missing():
    for sizes in itertools.product((0, 3, 12, 13, 26, 70), repeat=3):
        validation = Validation(sizes, is_checked=True)
        if validation.folds:
            for others in itertools.combinations(deal_samples(sizes, validation.folds), 2):
                assert np.bincount(np.concatenate(others), minlength=validation.folds).min() >= 5
        else:
            missing = dict(re.findall(r"([ABC]) (\d+)", describe_shortage(validation, "ABC")))
            enough = [size + int(missing.get(name, 0)) for name, size in zip("ABC", sizes, strict=True)]
            assert Validation(enough, is_checked=True).folds


def test_an_owner_permutes_its_rows_and_its_folds_keep_their_sizes():
    validation = Validation((60, 45, 60), is_checked=True)
    in_turn = deal_samples(validation.sizes_N, 10)
    for owner in range(3):
        folds = deal_own_samples(validation, owner, 0)
        assert (folds != in_turn[owner]).mean() > 0.7 and sorted(folds) == sorted(in_turn[owner])
        assert (folds == deal_own_samples(validation, owner, 0)).all()
