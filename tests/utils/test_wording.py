"""Counts with their nouns, and bytes with their units."""

import numpy as np
import pytest

from decentralized.utils.wording import count_noun, format_bytes, inflect_noun, spell_list


@pytest.mark.parametrize(
    ("count", "text"),
    [(0, "0 rows"), (1, "1 row"), (1.0, "1 row"), (0.5, "0.5 rows"), (np.int64(1234567), "1,234,567 rows")],
)
def test_only_a_count_of_one_takes_the_singular(count, text):
    assert count_noun(count, "row") == text


def test_an_irregular_plural_is_given():
    assert [count_noun(count, "class", "classes") for count in (1, 2)] == ["1 class", "2 classes"]
    assert [inflect_noun(count, "copy", "copies") for count in (1, 2)] == ["copy", "copies"]


@pytest.mark.parametrize(
    ("count", "text"),
    [
        (0, "0 B"),
        (999, "999 B"),
        (1500, "1.5 kB"),
        (999_400, "999 kB"),
        (999_900, "1 MB"),
        (12_345_678, "12.3 MB"),
        (999_999_999, "1 GB"),
        (2.5e15, "2,500 TB"),
    ],
)
def test_bytes_are_rounded_before_their_unit_is_chosen(count, text):
    assert format_bytes(count) == text


def test_a_list_has_commas_and_one_conjunction():
    assert [spell_list(list("abc")[:count]) for count in (1, 2, 3)] == ["a", "a and b", "a, b and c"]
    assert spell_list(("a", "b"), "or") == "a or b"
