"""A person or a copy is on one side of a drawn split, also in DataFrames and arrays."""

import numpy as np
import pytest

from decentralized.api.inputs.user_data import register_data
from decentralized.api.inputs.user_frames import collect_frames
from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.holdout import split_validation, validation_split
from tests.extras.tables.columns.test_persons import WHO, make_visits


def count_divided(given, unit_k):
    """Count the persons or originals that have samples in several parts."""
    parts = [given.rows[ids] for ids in validation_split(given.arrays, 0.2, seed=1)]
    if not given.arrays.has_given_test:
        parts.append(np.array(given.test_index))
    units = [set(unit_k[rows]) for rows in parts]
    return sum(map(len, units)) - len(set.union(*units))


def test_a_frame_loses_its_names_and_the_copy_of_its_label():
    frames = collect_frames(make_visits("Surname").assign(later=lambda rows: rows.outcome == 1))
    frames.register()
    given = frames.describe(ReadOptions())
    assert [column["name"] for column in given.arrays.reading["columns"]] == list("abcd")
    assert count_divided(given, WHO) == 0


@pytest.mark.parametrize("has_test", [False, True])
def test_the_persons_of_a_frame_for_an_own_network_stay_together(has_test):
    visits = make_visits("patient_id", range(60), noise=9)
    X, y = visits.drop(columns="outcome"), visits.outcome
    given = register_data((X, y, X[:9], y[:9]) if has_test else (X, y))
    assert count_divided(given, WHO) == 0 and given.arrays.inputs_n.shape[-1] == 5
    assert not has_test or list(given.test_index) == list(range(9))


@pytest.mark.parametrize("shape", [(4,), (1, 12, 12)])
def test_copies_in_arrays_stay_together(shape):
    given = register_data((np.random.default_rng(0).random((60, *shape))[WHO], WHO % 2))
    assert count_divided(given, WHO) == 0 and len(given.test_index) == 60


def test_arrays_whose_rows_are_equal_by_chance_are_drawn_by_their_places():
    given = register_data((np.random.default_rng(0).integers(0, 2, (300, 6)), WHO % 2))
    _, test_ids = split_validation(given.arrays.targets_n.new_tensor(WHO % 2), 0.2, seed=0)
    assert list(given.test_index) == test_ids.tolist() and given.arrays.digest_n is None
