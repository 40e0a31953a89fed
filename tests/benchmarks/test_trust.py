"""The table of trust: what is measured is kept, and how metasmoothness and LDS go together."""

from __future__ import annotations

import json
import subprocess
import sys

import numpy as np
import pytest
from hypothesis import given, strategies as st

from decentralized.benchmarks.scores import trust
from decentralized.benchmarks.scores.trust_plot import GOOD, plot_trust, threshold, together
from decentralized.scoring import retrain
from tests import ROOT
from tests.forked_python import run_python

POINTS = st.lists(st.tuples(st.floats(-1, 1), st.floats(-1, 1)), min_size=1, max_size=12)


def a_line(setting: str, seed: int, smooth: float, lds: float) -> dict:
    of = {method: [lds, lds - 0.1, min(1, lds + 0.1)] for method in trust.METHODS}
    seconds = dict.fromkeys(("training", *trust.METHODS), 1.0)
    return {"round": 1, "setting": setting, "seed": seed, "flags": trust.flags(setting, []), "accuracy": 0.9,
            "gradient_ratio": 0.05 + 0.05 * seed, "seconds": seconds,
            "smoothness": {"0.01": smooth, "0.05": smooth}, "lds": {"0.01": of, "0.05": of}}  # fmt: skip


@given(POINTS)
def test_no_other_threshold_makes_fewer_errors(points):
    smooth, lds = map(np.array, zip(*points, strict=True))

    def errors(at: float) -> int:
        return int((lds[smooth < at] > GOOD).sum() + (lds[smooth >= at] <= GOOD).sum())

    assert errors(threshold(smooth, lds)) <= min(errors(at) for at in (-1.1, 1.1, *smooth, *(smooth + 1e-9)))


@pytest.mark.pixels
def test_the_table_and_the_picture_are_of_what_is_there(tmp_path, capsys):
    out = tmp_path / "trust.jsonl"
    lines = [a_line("MLP", 0, 0.9, 0.98), a_line("MLP", 1, 0.8, 0.9), a_line("CNN", 0, 0.1, 0.4)]
    out.write_text("".join(json.dumps(line) + "\n" for line in lines) + '{"setting": "CNN", "se')  # cut by a kill
    assert trust.main(["--table", "--out", str(out)]) == 0
    said = capsys.readouterr().out.splitlines()
    assert "| MLP | 0.900 | 0.85 / 0.85 | 0.08 | 0.94 / 0.94 |" in said[2] and "above 0.45" in said[-3]
    assert said[-2] == (
        "LDS of if with a gradient ratio from 0.08 on: 0.90 (0.90 to 0.90, 2 points); with a smaller one: 0.69 "
        "(0.40 to 0.98, 4 points)"
    )
    assert out.with_suffix(".png").stat().st_size > 10_000
    assert trust.main(["--table", "--settings", "MLP, IID", "--out", str(out)]) == 2
    assert trust.main(["--table", "--fractions", "0.05", "--out", str(out)]) == 0
    said = capsys.readouterr().out
    assert "metasmoothness, 5 %" in said and "| MLP | 0.900 | 0.85 | 0.08 | 0.94 |" in said
    assert trust.main(["--table", "--fractions", "0.1", "--out", str(out)]) == 2  # the record has none of these
    assert trust.main(["--table", "--fractions", "1.5", "--out", str(out)]) == 2


def test_one_point_is_a_picture_too(tmp_path):
    line = a_line("MLP", 0, 0.9, 0.98)
    assert plot_trust([line], tmp_path / "one.png").exists() and "2 points" in together([line])


@pytest.mark.release
def test_what_is_there_is_not_measured_again(tmp_path):
    """In a process of its own: flags take the names of networks when they are imported."""
    words = ["--settings", "MLP", "smooth, GELU", "--seeds", "1", "--out", str(tmp_path / "trust.jsonl"), "--epochs",
             "2", "--max_train", "64", "--num_workers", "2", "--audit_groups", "4"]  # fmt: skip
    words += ["--fractions", "0.05", "--audit_queries", "0"]
    command = ["-m", "benchmarks.scores.trust", *words]
    done = subprocess.run([sys.executable, *command], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    first = (tmp_path / "trust.jsonl").read_text()
    assert done.stdout == run_python(command, ROOT) and "smooth, GELU" in done.stdout
    assert (tmp_path / "trust.jsonl").read_text() == first
    line = json.loads(first.splitlines()[0])
    assert line["setting"] == "MLP" and -1 <= line["smoothness"]["0.05"] <= 1 and len(line["lds"]["0.05"]["if"]) == 3


@pytest.mark.slow
def test_what_a_stopped_one_has_retrained_is_kept(tmp_path, monkeypatch):
    words = ["--settings", "MLP", "--seeds", "1", "--out", str(tmp_path / "trust.jsonl"), "--epochs", "2",
             "--max_train", "200", "--num_workers", "4", "--audit_groups", "4"]  # fmt: skip
    retrained, real = [], retrain.train_replicas

    def stops_in_the_second_audit(job, rounds, masks_Mn, *rest):
        if sum(retrained) >= 6:
            raise KeyboardInterrupt
        retrained.append(len(masks_Mn))
        return real(job, rounds, masks_Mn, *rest)

    monkeypatch.setattr("decentralized.scoring.audit.compare_mask_with_removal", lambda *_: None)
    monkeypatch.setattr("decentralized.scoring.audit.train_replicas", stops_in_the_second_audit)
    assert trust.main(words) == 130
    [kept] = (tmp_path / "trust.jsonl.runs").glob("*/seconds.json")
    seconds = json.loads(kept.read_text())
    monkeypatch.setattr(
        "decentralized.scoring.audit.train_replicas", lambda *a: retrained.append(len(a[2])) or real(*a)
    )
    assert trust.main(words) == 0
    assert sum(retrained) == 2 * 5  # the whole run and four groups, of 1 and of 5 %
    assert json.loads((tmp_path / "trust.jsonl").read_text())["seconds"] == seconds
    assert not list((tmp_path / "trust.jsonl.runs").iterdir())


@pytest.mark.slow
def test_a_part_is_measured_as_in_a_full_audit(tmp_path, capsys):
    out = tmp_path / "trust.jsonl"
    words = ["--settings", "MLP", "--seeds", "1", "--out", str(out), "--epochs", "2", "--max_train", "200",
             "--num_workers", "4", "--audit_groups", "12", "--fractions", "0.3", "--audit_queries", "0"]  # fmt: skip
    for only in (["--only", "accuracy"], ["--only", "cascade"], [], ["--only", "cascade"]):
        assert trust.main([*words, *only]) == 0
    accuracy, cascade, full = map(json.loads, out.read_text().splitlines())  # the last command measures nothing
    assert accuracy["accuracy"] == full["accuracy"] and not accuracy["lds"]
    value, low, high = full["lds"]["0.3"]["cascade"]
    assert cascade["lds"] == {"0.3": {"cascade": [value, low, high]}}
    assert f"| MLP | 0 | {full['accuracy']:.3f} | {value:.2f} [{low:.2f}, {high:.2f}] |" in capsys.readouterr().out


@pytest.mark.release
def test_language_models_are_measured_by_perplexity(tmp_path, capsys):
    (books := tmp_path / "books").mkdir()
    for step in (3, 7):
        (books / f"{step}.txt").write_text(" ".join(map(str, range(0, 400 * step, step))))
    out = tmp_path / "trust.jsonl"
    words = ["--settings", "GPT, smooth", "--seeds", "1", "--out", str(out), "--dataset_path", str(books),
             "--context", "16", "--width", "16", "--epochs", "1", "--audit_groups", "16", "--fractions", "0.01"]
    assert trust.main(words) == 2 and "--only cascade" in capsys.readouterr().err
    assert trust.main([*words, "--only", "cascade"]) == 0
    line = json.loads(out.read_text())
    assert line["perplexity"] < 30 and line["lds"]["0.01"]["cascade"][0] > 0.8
    assert "| test perplexity |" in capsys.readouterr().out
