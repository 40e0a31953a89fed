"""The benchmark of growing, and its picture."""

from __future__ import annotations

import pytest

from decentralized.benchmarks.pruning import against_cover
from tests.command import load


@pytest.mark.release
def test_few_grown_digits_beat_the_cover_and_serve_another_network(tmp_path, capsys):
    out = tmp_path / "out.json"
    flags = ["--model", "mlp", "--epochs", "20", "--runs", "2", "--shares", "0.05", "--model_B", "mlp_smooth"]
    assert against_cover.main([*flags, "--out", str(out)]) == 0
    measured = load(out)
    for results in (measured["results"], measured["model_B"]):
        assert sum(results["grow, 0.05"]) > sum(results["cover, 0.05"]) > sum(results["random, 0.05"])
    assert "mlp_smooth, test accuracy with all samples" in capsys.readouterr().out
