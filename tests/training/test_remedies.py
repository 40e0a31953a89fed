"""Follow the remedy that a warning or a refusal prints, and see that it works."""

import html
import re
import shlex
import shutil

import pytest

import decentralized as dl
from decentralized import main, main_pruned
from tests.command import arguments, load, refused, summary, train

LENGTH = re.compile(r"warning: .*never reached.*: use (.*)")


def list_remedies(folder, capsys, flags, name):
    stage = train(folder, *flags.split(), name=name)
    return stage, LENGTH.findall(capsys.readouterr().err)


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("flags", ["--max_rounds 33", "--protocol fedavg --max_rounds 7"])
def test_the_remedy_ends_a_warning_on_the_length(tmp_path, capsys, flags):
    _, [remedy] = list_remedies(tmp_path, capsys, flags, "warned")
    stage, further = list_remedies(tmp_path, capsys, f"{flags} {remedy}", "mended")
    assert further == []
    assert summary(stage)["rounds"] == int(flags.split()[-1])


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize(
    "flags",
    ["--local_steps 3 --max_rounds 2", "--scheduler multistep --epochs 8", "--scheduler exponential --gamma 0.9",
     "--patience 2", "--protocol fedavg --local_epochs 2"],
)  # fmt: skip
def test_an_ordinary_run_gets_no_such_warning(tmp_path, capsys, flags):
    assert list_remedies(tmp_path, capsys, flags, "run")[1] == []


@pytest.mark.parametrize("word", ["prune_ratio", "pruning_rate", "drop_fraction"])
def test_a_hint_says_that_the_share_is_kept(capsys, word):
    assert "--train_ratio (the share of the samples to keep" in refused(capsys, main_pruned.main([f"--{word}", "0.3"]))


@pytest.mark.slow
@pytest.mark.parametrize("selection", ["", "--selection top"])
def test_a_pruning_with_other_scores_is_told_only_what_works(tmp_path, capsys, copy_run, finished_run, selection):
    def prune(run, flags=""):
        return main_pruned.main(f"--stage1_dir {run} --pruning_algorithm if --train_ratio 0.5 {selection} {flags}")

    run = copy_run(finished_run)
    assert prune(run) == 0
    assert "continue it with --resume" in refused(capsys, prune(run)) and prune(run, "--resume") == 0
    refusal = refused(capsys, prune(run, "--objective loss"))
    assert "--resume" not in refusal and "--run_name" not in refusal and f"in a copy of {run}" in refusal
    assert prune(shutil.copytree(run, tmp_path / "copy"), "--objective loss --overwrite") == 0
    kept = [next(folder.glob("stage2_if*/kept_samples.txt")).read_text() for folder in (run, tmp_path / "copy")]
    assert kept[0] != kept[1]


def test_another_seed_beside_a_stored_stage_1_is_sent_to_its_command(tmp_path, capsys, copy_run, pruned_run):
    run = copy_run(pruned_run)
    refusal = refused(capsys, main_pruned.main(f"--stage1_dir {run} --pruning_algorithm random --seed 1"))
    assert "different --seed" in refusal and "repeat the command that trained it" in refusal
    assert "--resume" not in refusal and "--overwrite" not in refusal
    assert main.main(arguments(tmp_path, "--seed", "1", name="other")) == 0


@pytest.mark.slow
def test_a_run_that_is_overwritten_with_another_seed_can_be_pruned_again(tmp_path):
    flags = {"model": "mlp", "workers": 2, "max_train": 200, "epochs": 2, "plots": False, "quiet": True}
    flags |= {"results_dir": tmp_path, "run_name": "run", "overwrite": True}
    first = dl.train("digits", **flags).prune("random", keep=0.5)
    dl.train("digits", **flags)  # the same run, whose pruning stays
    assert (tmp_path / "run/stage2_random_0.5").is_dir()
    second = dl.train("digits", seed=1, **flags).prune("random", keep=0.5)
    assert (first.config["seed"], second.config["seed"]) == (0, 1)
    assert dl.open(tmp_path / "run/replaced-1/stage2_random_0.5").config["seed"] == 0


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["--train_ratio 0.3", "--train_ratio 0.5 --selection cover --stage2_epochs 1"])
def test_the_reports_command_separates_the_scores_from_the_selection(capsys, copy_run, finished_run, flags):
    run = copy_run(finished_run)
    assert main_pruned.main(f"--stage1_dir {run} --pruning_algorithm if {flags} --plots") == 0
    shown = capsys.readouterr().out
    page = html.unescape((run / "report.html").read_text())
    [command] = re.findall("To see what the scores add: python main_pruned.py ([^<]*)", page)
    selection = "cover" if "cover" in flags else "triage"
    assert f"{selection} also has rules that ignore the scores, such as the label check" in shown
    assert "--pruning_algorithm if random_scores" in command and "random_scores" not in shown
    before = {path.name: load(path / "summary.json") for path in run.glob("stage2*")}
    assert main_pruned.main([*shlex.split(command), "--no-plots"]) == 0
    assert "without real scores" in capsys.readouterr().out
    after = {path.name: load(path / "summary.json") for path in run.glob("stage2*")}
    [new] = after.keys() - before.keys()
    assert "random_scores" in new and before.items() <= after.items()


def test_a_run_without_end_is_refused_unless_its_rounds_are_limited(tmp_path, capsys):
    assert "use fewer --epochs" in refused(capsys, main.main(arguments(tmp_path, "--epochs", "1e9")))
    assert summary(train(tmp_path, "--epochs", "1e9", "--max_rounds", "2"))["rounds"] == 2
