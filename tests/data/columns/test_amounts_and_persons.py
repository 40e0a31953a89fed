"""Counts and amounts are not suspected of naming persons, and ids still are."""

import numpy as np
import pandas as pd
import pytest

from tests.data.columns.made_up import has_note, read


def make_films(name):
    """Return films whose budget in today's money follows from their year and a round budget."""
    draw = np.random.default_rng(0)
    year = draw.integers(1990, 2000, 400)
    millions = draw.choice([1, 2, 3, 5, 8, 12, 20, 30, 50, 90, 150], 400)
    today = (millions * 1e6 * 1.03 ** (2013 - year)).astype(int)
    films = {"year": year, "period": year // 3, "millions": millions, name: today}
    return pd.DataFrame(films).assign(outcome=draw.integers(0, 2, 400))


def make_visits(name, ids):
    """Return five visits of each of 60 persons, who were admitted in the order of their ids."""
    draw = np.random.default_rng(0)
    who = np.repeat(np.arange(60), 5)
    measured = draw.normal(size=(60, 4))[who] + draw.normal(0, 0.1, (300, 4))
    visits = pd.DataFrame(measured.round(2), columns=list("abcd"))
    return visits.assign(**{name: np.array(ids)[who]}, admitted=who + 0.5, outcome=draw.integers(0, 2, 60)[who])


@pytest.mark.parametrize("name", ["budget_2013$", "v7"])
def test_a_budget_is_no_person(tmp_path, name):
    assert not has_note(read(tmp_path, make_films(name)), "--group_column")


@pytest.mark.parametrize("name", ["rooms", "phone_calls"])
def test_a_count_that_other_columns_follow_is_no_person(tmp_path, name):
    draw = np.random.default_rng(1)
    count = draw.integers(1, 40, 300)
    frame = pd.DataFrame({name: count, "area": 20.5 * count, "tax": np.sqrt(count)})
    frame["outcome"] = draw.integers(0, 2, 300)
    assert not has_note(read(tmp_path, frame), "--group_column")


@pytest.mark.parametrize(("name", "ids"), [
    ("kennung", range(60)),
    ("kennung", np.sort(np.random.default_rng(2).choice(10**6, 60, replace=False))),
    ("kennung", [*range(1, 51), *range(9001, 9011)]),
    ("payment_id", range(100, 6100, 100)),
], ids=["counted", "drawn", "two sites", "named"])  # fmt: skip
@pytest.mark.fast_cases(1)
def test_numbers_of_persons_are_still_found(tmp_path, name, ids):
    visits = make_visits(name, ids).assign(income=np.repeat(np.arange(60) * 7919 % 1009, 5))
    assert has_note(read(tmp_path, visits), f"--group_column {name}")
