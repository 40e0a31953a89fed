"""--stage2_from stage1."""

import shutil
from collections import Counter
from types import SimpleNamespace

import pytest
import torch
from safetensors.torch import load_file
from scipy import sparse
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.data.core.batches import Samples
from decentralized.experiments.cell_prunings import Prunings
from decentralized.labels.checked_run import choose_judging_rounds
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.pruning.stage2 import continuation, stage2_course
from decentralized.pruning.stage2.stage2_settings import configure_stage2
from decentralized.scoring.stage1 import open_stage1
from decentralized.training.storage.kept_models import choose_rounds
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import TOPOLOGIES
from decentralized.visualization.plot_utils import draw_stage_losses
from tests.command import Killed, arguments, kill_in_round, load, metrics, prune, refused, same_tensors, summary
from tests.pruning.tables import choose_for_auto
from tests.runs import digits_job

CONTINUE = ("--stage2_from", "stage1")
OTHER_NETWORK = "--model_B linear --stage2_epochs 1 --stage2_from initial"
HALF = ("--pruning_algorithm", "if", "--train_ratio", "0.5", "--epochs", "8", "--eval_every", "6")
AUTO = ("--pruning_algorithm", "if", "--train_ratio", "auto")
PAIRS = ("--flip_labels", "0.2", "--flip_kind", "pairs", "--max_train", "600", "--epochs", "12")
STAGES = ("stage2_if_0.5_continued", "stage2_random_0.5_continued", "stage2_noprune_control_continued")


def open_run(folder, *flags):
    return open_stage1(parse(PruningConfig, arguments(folder, *flags), ""))


@pytest.fixture(scope="module", autouse=True)
def allow_few_steps():
    """Let these tiny runs continue for a quarter, as long ones do. test_stage2_plan.py has the lower limit."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(stage2_course, "FEWEST_STEPS", 1)
        patch.setattr(continuation, "FEWEST_STEPS", 1)
        yield


@pytest.fixture(scope="module")
def continued(tmp_path_factory):
    return prune(tmp_path_factory.mktemp("continued"), *HALF, *CONTINUE)


def test_the_start_mixes_the_parameters_and_keeps_the_buffers(tmp_path):
    stage1 = open_run(tmp_path, "--model", "cnn_quick", "--engine", "loop", "--max_train", "64", "--epochs", "1")
    (tmp_path / "start").write_bytes(continuation.format_start(stage1))
    start, final = load_file(tmp_path / "start"), load_file(stage1.run_dir / "model.safetensors")
    initial = dict(stage1.job.model.named_parameters())
    assert any("running_mean" in name for name in start)
    for name, tensor in start.items():
        torch.testing.assert_close(tensor, 0.75 * final[name] + 0.25 * initial.get(name, final[name]))


def test_both_controls_continue_alike_and_judge(continued):
    assert summary(continued / "stage1")["rounds"] == 24
    assert [summary(continued / name)["rounds"] for name in STAGES] == [6, 6, 6]
    [first_loss] = {metrics(continued / name)[0]["consensus_test_loss"] for name in STAGES}
    before = metrics(continued / "stage1")
    assert before[-1]["consensus_test_loss"] < first_loss < before[0]["consensus_test_loss"]
    verdict = load(continued / "comparison_if_0.5_continued.json")["verdict"]
    for words in ("random pruning of the same size", "all samples for as many steps", "still act through the weights"):
        assert words in verdict


def test_the_curves_go_on_where_stage_1_ends(continued):
    axes = draw_stage_losses(continued).axes[0]
    assert [tuple(line.get_xdata()[[0, -1]]) for line in axes.lines] == [(0, 8), (8, 10), (8, 10), (8, 10)]
    assert [(text.get_text().strip(), text.get_position()[0]) for text in axes.texts] == [("pruning", 8)]


def test_it_stands_beside_a_full_retraining_and_another_length(continued, copy_run, tmp_path):
    run = copy_run(continued)
    prune(tmp_path, *HALF, "--no-control")
    prune(tmp_path, *HALF, *CONTINUE, "--stage2_epochs", "1", "--no-control")
    for name, rounds in {"if_0.5": 24, "if_0.5_continued": 6, "if_0.5_continued_epochs1": 3}.items():
        assert load(run / f"comparison_{name}.json")["stage2"]["rounds"] == rounds
    assert "still act" not in load(run / "comparison_if_0.5.json")["verdict"]
    assert metrics(run / "stage2_if_0.5")[0] == metrics(run / "stage1")[0]


@pytest.mark.slow
def test_a_resumed_run_and_a_replay_without_stage_1_have_the_same_bits(continued, tmp_path, monkeypatch):
    flags = *HALF, *CONTINUE, "--no-control", "--checkpoint_every", "2"
    with monkeypatch.context() as patch, pytest.raises(Killed):
        kill_in_round(patch, 24 + 4)
        prune(tmp_path, *flags)
    moved = (prune(tmp_path, *flags, "--resume") / STAGES[0]).rename(tmp_path / "moved")
    shutil.rmtree(tmp_path / "run")
    words = ["--config", moved / "config.json", "--results_dir", tmp_path, "--run_name", "replay", "--no-plots"]
    assert main.main(words) == 0
    for stage in moved, tmp_path / "replay/stage1":
        assert same_tensors(stage / "model.safetensors", continued / STAGES[0] / "model.safetensors")


@pytest.mark.parametrize(
    "flags, expected",
    [
        ("--scheduler multistep --milestones 2 3 --warmup_step 8", {"milestones": (0.5, 0.75), "warmup_step": 2}),
        ("--scheduler exponential --gamma 0.5 --stage2_epochs 2", {"milestones": (0.5, 1, 1.5), "epochs": 2}),
        ("--max_rounds 6 --restarts 1", {"epochs": 0.5, "max_rounds": None, "restarts": ()}),
        ("--warmup_step 8 --stage2_epochs 1 --stage2_from initial", {"warmup_step": 2}),
        (f"{OTHER_NETWORK} --warmup_step 8", {"warmup_step": 2}),
        (f"{OTHER_NETWORK} --scheduler exponential --gamma 0.5", {"milestones": (0.25, 0.5, 0.75), "gamma": 0.5}),
        (f"{OTHER_NETWORK} --warmup_step 8 --model_B_settings warmup_step=6", {"warmup_step": 6}),
        (f"{OTHER_NETWORK} --scheduler exponential --model_B_settings scheduler=cosine", {"milestones": ()}),
    ],
)
def test_the_schedule_shrinks_with_the_stage(tmp_path, flags, expected):
    config = configure_stage2(open_run(tmp_path, "--epochs", "4", *CONTINUE, *flags.split()), 1.0, None)
    assert {name: getattr(config, name) for name in expected} == expected


@pytest.mark.parametrize(
    "flags", ["--model_B linear", "--init per_worker", "--protocol ridge", "--protocol local", "--dp_noise 1"]
)
def test_what_cannot_continue_is_refused_before_any_training(tmp_path, capsys, flags):
    line = refused(capsys, main_pruned.main(arguments(tmp_path, *CONTINUE, *flags.split())))
    assert "--stage2_from stage1" in line and flags.split()[0] in line
    assert not list(tmp_path.rglob("config.json"))


def test_workers_that_never_meet_are_refused(tmp_path, capsys, monkeypatch):
    monkeypatch.setitem(TOPOLOGIES, "apart", lambda num_workers, **_: (sparse.eye_array(num_workers, format="csr"),))
    flags = arguments(tmp_path, *CONTINUE, "--mode", "apart")
    assert "needs an averaged model" in refused(capsys, main_pruned.main(flags))


def test_the_start_of_another_network_is_refused(continued, tmp_path, capsys):
    flags = "--model", "linear", "--start_weights", continued / STAGES[0] / "start_weights.safetensors"
    assert "does not fit this network" in refused(capsys, main.main(arguments(tmp_path, *flags)))


def test_nothing_is_trained_if_nothing_goes(tmp_path, monkeypatch):
    choose_for_auto(monkeypatch, lambda stage1: stage1.job.train_ids)
    assert not list(prune(tmp_path, *AUTO, *CONTINUE).glob("stage2*"))


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("flags", [AUTO, ("--wrong_labels", "drop")])
def test_given_epochs_are_trained_once_if_nothing_goes(tmp_path, monkeypatch, capsys, flags):
    choose_for_auto(monkeypatch, lambda stage1: stage1.job.train_ids)
    run = prune(tmp_path, *flags, *CONTINUE, "--stage2_epochs", "2")
    comparison = load(run / "comparison.json")
    assert comparison["saved"] == {"samples": [300, 300], "rounds": [6, 6]}
    assert len(list(run.glob("stage2*"))) == 1
    assert "nothing was removed, so no difference" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("flags, is_trained", [(CONTINUE, True), ((), False)])
def test_a_correction_of_no_label_only_continues(tmp_path, capsys, flags, is_trained):
    run = prune(tmp_path, "--wrong_labels", "relabel", "--stage2_epochs", "1", "--no-control", *flags)
    assert bool(list(run.glob("stage2*"))) == is_trained
    assert ("so stage 2 only continues" if is_trained else "nothing to train again") in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("flags", [(), ("--checked_labels", "val")])
def test_each_model_reads_a_sample_once_while_samples_are_chosen(tmp_path, monkeypatch, flags):
    stage1 = open_run(tmp_path, *AUTO, "--num_workers", "7", *flags)
    readings, plain = Counter(), Samples.plain

    def count_readings(samples, ids):
        readings.update(ids.tolist() if samples.inputs_n is stage1.job.samples.inputs_n else [])
        return plain(samples, ids)

    monkeypatch.setattr(Samples, "plain", count_readings)
    limit_changes = "decentralized.extras.checked.refit.checked_judgement.limit_changes"
    monkeypatch.setattr(limit_changes, lambda _, first, *rest: first)
    select_kept_samples(stage1, "if", "auto")
    for ids in stage1.job.train_ids, stage1.job.val_ids:
        assert readings[int(ids[-1])] == len(choose_rounds(stage1.summary["rounds"]))


def test_the_controls_weight_the_workers_as_stage_2_does(tmp_path):
    run = prune(tmp_path, *HALF, *CONTINUE, "--prune_scope", "global", "--worker_weights", "equal")
    weights = [load(stage / "config.json")["config"]["worker_weights"] for stage in sorted(run.glob("stage*"))]
    assert weights[0] != "samples" and weights[1:] == ["samples"] * 3
    assert "give stage 1 --worker_weights samples" in load(run / "comparison.json")["verdict"]


@pytest.mark.slow
def test_it_beats_both_controls_and_a_long_retraining_names_the_flag(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(continuation, "LONG_SECONDS", 0)
    comparison = load(prune(tmp_path, *PAIRS, *AUTO, *CONTINUE) / "comparison.json")
    assert comparison["over_random"][1] > 0 and comparison["over_equal_steps"][1] > 0
    for stage in (tmp_path / "run").glob("stage2_*"):  # or the weights alone could explain the gain
        assert load(stage / "config.json")["config"]["worker_weights"] == "samples"
    prune(tmp_path, *PAIRS, "--pruning_algorithm", "random")
    assert "--stage2_from" not in capsys.readouterr().err
    prune(tmp_path, *PAIRS, *AUTO, "--no-control")
    assert capsys.readouterr().err.count("--stage2_from stage1") == 1


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.parametrize(
    "flags",
    [
        "--pruning_algorithm if random --selection top",
        "--pruning_algorithm random --seeds 2 --protocol fedavg",
        "--wrong_labels drop --flip_labels 0.2",
        "--wrong_labels relabel --flip_labels 0.2 --checked_labels val",
    ],
)
def test_every_kind_of_stage_2_continues(tmp_path, capsys, flags):
    stages = list(prune(tmp_path, "--epochs", "8", "--eval_every", "24", *CONTINUE, *flags.split()).rglob("stage2_*"))
    caveat = "the old labels may still affect it" if "relabel" in flags else "still act through the weights"
    assert len(stages) > 1 and caveat in capsys.readouterr().out
    for stage in stages:
        assert stage.name.endswith("_continued") and (stage / "start_weights.safetensors").is_file()
        assert 4 * summary(stage)["rounds"] == summary(stage.parent / "stage1")["rounds"]


@pytest.mark.slow
@pytest.mark.parametrize("trainable", ["all", "head", "lora"])
def test_without_the_initial_part_a_program_starts_at_its_model(tmp_path, monkeypatch, trainable):
    monkeypatch.setattr(stage2_course, "LEARNED_SHARE", 1.0)
    monkeypatch.setattr("decentralized.training.runner.check_new_run", lambda config: None)  # random weights serve
    run = dl.train(load_digits(return_X_y=True), "mlp", epochs=4, trainable=trainable, results_dir=tmp_path, quiet=True)
    pruned = run.prune("random", keep=0.5, stage2_from="stage1", control=False)
    assert pruned.history.consensus_val_loss.iloc[0] == pytest.approx(run.history.consensus_val_loss.iloc[-1], rel=1e-5)


@pytest.mark.parametrize("epochs, is_large, count", [(8, True, 3), (12, True, 8), (8, False, 8)])
def test_three_models_check_only_a_short_training_of_a_large_run(epochs, is_large, count):
    job = digits_job()
    job.sample_products = 10**10 if is_large else 1
    rounds = choose_judging_rounds(SimpleNamespace(job=job, summary={"rounds": 640, "epochs": epochs}))
    assert (len(rounds), rounds[-1]) == (count, 640)


def test_a_retraining_of_a_continued_stage_says_where_it_starts(continued, copy_run, capsys):
    stage = copy_run(continued) / STAGES[0]
    assert main_pruned.main(["--stage1_dir", stage, "--pruning_algorithm", "random", "--no-plots"]) == 0
    assert "removed samples still act" in capsys.readouterr().err
    assert same_tensors(stage / "start_weights.safetensors", stage / "stage2_random_0.95/start_weights.safetensors")


@pytest.mark.slow
def test_a_seed_that_loses_nothing_stays_at_its_result(tmp_path, monkeypatch):
    def keep_sound(stage1):
        return stage1.job.train_ids[50 * stage1.config.seed :]

    choose_for_auto(monkeypatch, keep_sound)
    run = prune(tmp_path, *AUTO, *CONTINUE, "--epochs", "8", "--seeds", "2")
    comparison = load(run / "comparison.json")
    assert comparison["saved"]["rounds"] == [24, 6] and comparison["over_equal_steps"]
    curve = draw_stage_losses(run).axes[0].lines[-1]
    stages = "seed-0/stage1", "seed-1/stage2_if_auto_continued"
    losses = [metrics(run / stage)[-1]["consensus_test_loss"] for stage in stages]
    assert "2 epochs" in curve.get_label() and curve.get_xydata()[-1] == pytest.approx([10, sum(losses) / 2])


@pytest.mark.parametrize("flags, length", [({}, 1), ({"stage2_from": "stage1"}, 0.25), ({"stage2_epochs": 4}, 0.5)])
def test_the_estimated_time_of_an_experiment_follows_the_length_of_stage_2(flags, length):
    prunings = Prunings([{"pruning_algorithm": "random"}], ())
    assert prunings.estimate_cost(PruningConfig(epochs=8, control=False, **flags)) == 1 + length
