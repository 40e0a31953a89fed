"""The interface of attribution methods."""

import doctest

import pytest

from decentralized.attribution import method
from decentralized.utils.registry import INFLUENCE


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
def test_the_example_of_a_method_runs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(INFLUENCE, "next_step", None)  # the example registers it
    assert doctest.testmod(method).failed == 0
    assert INFLUENCE["next_step"] is not None
