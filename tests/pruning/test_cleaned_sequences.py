"""cleaned.csv against what the last model has trained on, after random sequences of commands."""

import random

import numpy as np
import pandas as pd
import pytest

from decentralized import check_labels, main, main_pruned
from decentralized.scoring.stage1 import open_finished_run
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import load

ROWS = 150  # that train
COLUMNS = ["label", "corrected_label", "is_removed", "removed_by", "is_called_wrong", "label_reason"]
COMMANDS = {
    "auto": "--pruning_algorithm if --train_ratio auto",
    "share": "--pruning_algorithm dice --train_ratio 0.8",
    "random": "--pruning_algorithm random --train_ratio 0.9",
    "compare": "--pruning_algorithm if delete --train_ratio 0.85",
    "drop": "--wrong_labels drop",
    "relabel": "--wrong_labels relabel",
}


def train_table(folder, *flags):
    """Train on three clusters, in which every eighth training label is wrong."""
    true = np.arange(ROWS + 90) % 3
    table = pd.DataFrame(4 * np.eye(3)[true] + np.random.default_rng(0).normal(size=(len(true), 3)), columns=[*"xyz"])
    table["label"] = np.array([*"abc"])[(true + ((table.index % 8 == 0) & (table.index < ROWS))) % 3]
    table["split"] = np.repeat(["train", "val", "test"], [ROWS, 60, 30])
    table.to_csv(folder / "table.csv", index=False)
    words = "--model linear --num_workers 2 --partition iid --epochs 8 --lr 0.05 --run_name run --no-plots --quiet"
    assert main.main(["--dataset_path", folder / "table.csv", "--results_dir", folder, *words.split(), *flags]) == 0
    return folder / "run"


def read_cleaned(run):
    return pd.read_csv(run / "cleaned.csv", dtype=str, keep_default_na=False).head(ROWS)


def run_command(run, name, capsys):
    """Return the folder of the last model."""
    flags = ["--stage1_dir", run, "--no-control", "--no-plots", "--quiet", "--resume"]
    assert main_pruned.main([*flags, *COMMANDS[name].split()]) == 0
    if "nothing to train again" in capsys.readouterr().out:
        return run
    stage = load(run / "comparison.json")["runs"]["stage2"][0]
    return run if stage == "stage1" else run / stage


@pytest.mark.slow
@pytest.mark.ci_every(3)
@pytest.mark.parametrize("seed", range(6))
def test_the_file_says_what_the_last_model_trained_on(seed, tmp_path, capsys):
    generator = random.Random(seed)
    run, inherited = train_table(tmp_path), None
    for name in generator.choices(list(COMMANDS), k=4):
        model = run_command(run, name, capsys)
        if generator.random() < 0.3:
            assert check_labels.main([run, "--no-plots"]) == 0
        job = open_finished_run(make_config(PruningConfig, {"stage1_dir": str(model)})).job
        table = read_cleaned(run).reindex(columns=COLUMNS, fill_value="")
        is_kept = table.index.isin(job.train_ids.tolist())
        assert table.is_removed.eq("True").tolist() == (~is_kept).tolist() == table.removed_by.ne("").tolist()

        is_changed = (table.corrected_label != table.label) & table.corrected_label.ne("")
        assert is_changed.tolist() == table.is_called_wrong.eq("True").tolist() == table.label_reason.ne("").tolist()
        is_as_trained = table.corrected_label == np.array([*"abc"])[job.dataset.targets_n[:ROWS]]
        assert is_as_trained[is_kept if name == "relabel" else is_kept & ~is_changed].all()
        if inherited is not None:
            assert table.loc[inherited.index, inherited.columns].equals(inherited)
        if generator.random() < 0.6:
            run = model
            if name != "random":  # which checks no label
                inherited = table.loc[~is_kept & is_changed, ["corrected_label", "label_reason"]]


def test_a_correction_keeps_the_verdicts_of_the_pruning_before_it(tmp_path, capsys):
    pruned = run_command(train_table(tmp_path), "auto", capsys)
    run_command(pruned, "relabel", capsys)
    first, second = read_cleaned(pruned.parent), read_cleaned(pruned)
    is_removed = first.is_removed == "True"
    verdicts = ["corrected_label", "corrected_probability", "is_called_wrong", "label_reason"]
    assert first.is_called_wrong[is_removed].eq("True").sum() > 10
    assert second.loc[is_removed, verdicts].equals(first.loc[is_removed, verdicts])
    assert second.removed_by[is_removed].str.match(r"label check, .* kept: wrong label").all()


@pytest.mark.slow
def test_the_file_follows_new_labels(tmp_path, capsys):
    (tmp_path / "labels.txt").write_text("0 0\n1 2\n")  # mends the first label, and spoils the second
    run = train_table(tmp_path, "--new_labels", tmp_path / "labels.txt")
    corrected = run_command(run, "relabel", capsys)
    run_command(corrected, "share", capsys)
    for folder in run, corrected:
        rows = read_cleaned(folder).loc[:1, ["label", "corrected_label", "is_called_wrong"]]
        assert rows.values.tolist() == [["a", "a", "False"], ["c", "b", "True"]]


@pytest.mark.slow
def test_a_stage_without_verdicts_inherits_those_of_its_run(tmp_path, capsys):
    run = train_table(tmp_path)
    flags = "--pruning_algorithm random --train_ratio 0.6".split()
    assert main_pruned.main(["--stage1_dir", run, "--no-plots", *flags]) == 0
    assert check_labels.main([run, "--no-plots"]) == 0
    [stage] = run.glob("stage2_*")
    run_command(stage, "relabel", capsys)
    assert set(read_cleaned(stage).query("is_removed == 'True'").is_called_wrong) == {"True", "False"}


@pytest.mark.slow
def test_rows_that_the_user_left_out_count_as_removed(tmp_path, capsys):
    (tmp_path / "drop.txt").write_text("1\n")
    (tmp_path / "fix.csv").write_text('source,label,suggested,leave_out\n"table.csv, line 2",b,,yes\n')
    run = train_table(tmp_path, "--drop_samples", tmp_path / "drop.txt", "--corrections", tmp_path / "fix.csv")
    run_command(run, "relabel", capsys)
    removed = read_cleaned(run).query("is_removed == 'True'")
    assert removed.removed_by.to_dict() == {0: "your corrections", 1: "your list of dropped samples"}
