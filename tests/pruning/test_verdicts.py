"""A verdict says what was compared: the selection, the length of stage 2, the seeds, and doubts about the scores."""

from __future__ import annotations

import pytest

from decentralized import main_pruned
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import describe_verdict, name_pruning, suggest_pruning, title_comparison
from decentralized.storage.run_result import Metric
from decentralized.visualization.report import write_report

LOSS = {"algorithm": "if", "selection": "cover", "ratio": 0.5, "over_stage1": (-0.073, -0.1, -0.04)}


@pytest.mark.parametrize(
    ("pruning", "name"),
    [({"algorithm": "if", "selection": "grow"}, "IF (grown)"), ({"algorithm": "dice"}, "DICE (top)"),
     ({"algorithm": "random"}, "random"), ({"algorithm": "delete", "steps": 2}, "Delete (top) in 2 steps")],
)  # fmt: skip
def test_a_pruning_is_named_with_its_selection(pruning, name):
    assert name_pruning(pruning) == name


def test_an_older_record_names_a_shorter_stage_2_in_rounds():
    heading, loss, _, caveat = describe_verdict(LOSS | {"saved": {"rounds": [10, 4]}}, Metric()).splitlines()
    assert heading.startswith("pruning by IF (cover) with 4 rounds instead of 10;")
    assert loss == "  worse than training on all samples (-7.3 points [-10.0, -4.0])"
    assert "stage 2 was shorter" in caveat


def test_two_seeds_are_too_few_and_three_are_not():
    of_two, of_three = (describe_verdict(LOSS | {"seeds": seeds}, Metric()) for seeds in (2, 3))
    assert "two seeds are too few to tell" in of_two and "-7.3 points over" in of_two and "[" not in of_two
    assert "too few" not in of_three and "over 3 seeds" in of_three


@pytest.mark.parametrize(("share", "flags"), [(0.5, []), (0.3, ["--selection grow"])])
def test_the_share_decides_what_is_suggested(share, flags):
    lines = suggest_pruning(LOSS, share)
    assert all(flag in line for flag, line in zip(flags, lines, strict=True))


def test_nothing_is_suggested_where_nothing_was_lost():
    assert not suggest_pruning(LOSS | {"over_stage1": (-0.01, -0.03, 0.01)}, 0.2)


@pytest.mark.slow
def test_a_shorter_stage_2_and_unreliable_scores_are_in_terminal_title_and_report(tmp_path, capsys):
    words = f"--results_dir {tmp_path} --run_name run --model mlp --max_train 400 --alpha 0.1 --epochs 5 --no-plots"
    pruning = "--pruning_algorithm if --train_ratio 0.5 --stage2_epochs 2 --no-control --selection top"
    assert main_pruned.main(f"{words} {pruning}".split()) == 0
    shown = capsys.readouterr().out
    page = write_report(tmp_path / "run").read_text().split('id="summary"')[1].split("</section>")[0]
    for text in ("IF (top) with 2 epochs instead of 5", "has not converged"):
        assert text in shown and text in page
    assert f"--stage1_dir {tmp_path / 'run' / 'stage1'} --audit" in page
    record = RunFolder.read_comparison(tmp_path / "run" / "comparison.json")
    assert title_comparison(record).startswith("IF (top), 50 % kept, 2 epochs instead of 5: ")
