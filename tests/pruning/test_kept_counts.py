"""The workers' kept samples add up to the share that is named."""

import numpy as np
from hypothesis import given, settings, strategies as st

from decentralized.pruning.rules.kept_counts import count_kept, describe_true_share


def test_equal_small_shards_do_not_round_alike():
    assert [sum(count_kept([10] * 40, share)) for share in (0.16, 0.24)] == [64, 96]


@settings(max_examples=50, derandomize=True, deadline=None)
@given(st.lists(st.integers(0, 60), min_size=1, max_size=12).filter(any), st.floats(0.01, 1), st.floats(0.01, 1))
def test_counts_add_up_stay_near_each_share_and_grow_with_it(sizes, one, other):
    smaller, larger = (np.array(count_kept(sizes, share)) for share in sorted((one, other)))
    assert larger.sum() == max(round(max(one, other) * sum(sizes)), np.count_nonzero(sizes))
    assert (smaller <= larger).all() and (larger <= sizes).all() and ((smaller > 0) == (np.array(sizes) > 0)).all()


def test_a_share_that_cannot_be_met_gets_a_warning():
    assert describe_true_share(0.06, 40, 400).endswith("keeps 40 of 400 samples, which is 10.0 %")
    assert describe_true_share(0.16, 64, 400) == describe_true_share(0.5, 4, 7) == ""
