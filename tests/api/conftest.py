"""Tests of the Python API. Their runs have a few dozen samples and a round or two, which the API rightly warns of."""

from pathlib import Path

import pytest

OF_TINY_RUNS = (
    r"ignore:only \d+ validation samples",
    "ignore:the model always gives the same prediction",
    "ignore:scores of .* may be unreliable",
)


def pytest_itemcollected(item):
    """Ignore these warnings in the tests of this folder. ``pytest.warns`` still sees them."""
    if Path(__file__).parent in item.path.parents:
        item.add_marker(pytest.mark.filterwarnings(*OF_TINY_RUNS))
