"""Fixtures of private teams."""

import pytest


@pytest.fixture
def short_runs(monkeypatch):
    """Make three rounds, and leave out the results that stay on an owner's machine."""
    monkeypatch.setattr("decentralized.peers.private.noisy_rounds.FEWEST_ROUNDS", 3)
    monkeypatch.setattr("decentralized.peers.private_run.write_local_results", lambda *_, **__: None)
