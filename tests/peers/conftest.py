"""Tests of real owners need the packages of requirements/peers.txt, which 'make test-all' installs."""

from importlib.util import find_spec

import pytest

collect_ignore_glob = [] if find_spec("cryptography") and find_spec("grpc") else ["test_*.py", "links/*"]


@pytest.fixture
def bare_results(monkeypatch):
    """Leave out the check of labels, the simple models and the waits for the disk: most of a small run's time."""
    monkeypatch.setattr("os.fsync", lambda _: None)
    monkeypatch.setattr("decentralized.peers.learning.own_results.check_own_labels", lambda *_: None)
    monkeypatch.setattr("decentralized.training.measuring.final_result.compare_with_simple_models", lambda *_: {})
