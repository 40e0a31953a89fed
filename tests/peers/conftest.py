"""Tests of real owners. They need the packages of requirements/peers.txt, which requirements/dev.txt includes."""

import pytest


@pytest.fixture
def bare_results(monkeypatch):
    """Leave out the check of labels, which takes most of a small run's time."""
    monkeypatch.setattr("decentralized.peers.learning.own_results.check_own_labels", lambda *_: None)
