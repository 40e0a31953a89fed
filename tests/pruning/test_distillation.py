"""--distill."""

from types import SimpleNamespace

import pytest
import torch
import torch.nn.functional as F
from safetensors.torch import load_file
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.data.tasks.classification import Classification
from decentralized.training.core.soft_labels import format_soft_labels, read_soft_targets
from tests.command import Killed, arguments, kill_in_round, prune, refused, summary

FIFTH = ("--pruning_algorithm", "random", "--train_ratio", "0.2")


def test_the_loss_is_hintons_from_the_file_of_logits_on(tmp_path):
    student, teacher = torch.randn(2, 5, 3, generator=torch.Generator().manual_seed(0))
    labels = torch.tensor([0, 1, 2, 1, 0])
    soft = (teacher / 2).softmax(1)
    expected = 0.1 * F.cross_entropy(student, labels)
    expected += 0.9 * 4 * F.kl_div((student / 2).log_softmax(1), soft, reduction="batchmean")
    task = Classification("abc")
    ids = torch.tensor([3, 0, 4, 1, 2])
    (tmp_path / "logits").write_bytes(format_soft_labels(ids, teacher[ids]))
    targets = read_soft_targets(str(tmp_path / "logits"), SimpleNamespace(task=task, targets_n=labels), ids)
    losses = task.losses(student[None], targets[None])
    assert losses.mean() == pytest.approx(expected)


@pytest.mark.slow
def test_the_teacher_is_the_model_of_stage_1_and_helps_a_small_share(tmp_path):
    X, y = load_digits(return_X_y=True)
    data = X[:1400], y[:1400], X[1400:], y[1400:]
    run = dl.train(data, "mlp", epochs=40, eval_every=1000, results_dir=tmp_path, quiet=True)
    plain, distilled = (run.prune("random", keep=0.05, distill=distill) for distill in (False, True))
    stored = load_file(distilled.folder / "soft_labels.safetensors")
    assert stored["logits"].softmax(1).numpy() == pytest.approx(run.predict_proba(X[stored["ids"]]), abs=1e-5)
    assert distilled.summary["test_accuracy"] > plain.summary["test_accuracy"]
    assert "still act" in distilled.verdict and "still act" not in plain.verdict


@pytest.mark.slow
def test_engines_stages_a_resumed_run_and_a_replay_agree(tmp_path, monkeypatch):
    prune(tmp_path, "--stage", "1", "--checkpoint_every", "2")
    with monkeypatch.context() as patch, pytest.raises(Killed):
        kill_in_round(patch, 4)
        prune(tmp_path, *FIFTH, "--distill", "--checkpoint_every", "2")
    stage = prune(tmp_path, *FIFTH, "--distill", "--resume") / "stage2_random_0.2_distilled"
    for flags in (["--engine", "loop"], ["--engine", "vmap"], ["--engine", "threads", "--stages", "2"]):
        words = ["--config", stage / "config.json", "--results_dir", tmp_path, "--run_name", flags[1], "--no-plots"]
        assert main.main([*words, *flags]) == 0
        loss = summary(tmp_path / flags[1] / "stage1")["test_loss"]
        assert loss == pytest.approx(summary(stage)["test_loss"], rel=1e-4)


@pytest.mark.slow
def test_both_controls_are_distilled_and_all_samples_are_not(tmp_path, capsys):
    flags = "--pruning_algorithm el2n random --selection ccs --model_B linear --stage2_epochs 1 --distill".split()
    stages = prune(tmp_path, *flags).glob("stage2_*")
    is_distilled = {stage.name.split("_0.95")[0]: (stage / "soft_labels.safetensors").exists() for stage in stages}
    assert is_distilled.pop("stage2_noprune_epochs1_linear") is False and list(is_distilled.values()) == [True] * 3
    assert "still act" in capsys.readouterr().out


@pytest.mark.parametrize("flags", ["--dp_noise 1", "--loss my.py:loss", "--protocol ridge", "--wrong_labels drop"])
def test_what_cannot_be_distilled_is_refused(tmp_path, capsys, flags):
    line = refused(capsys, main_pruned.main(arguments(tmp_path, "--distill", *flags.split())))
    assert f"--distill cannot be combined with {flags.split()[0]}" in line


def test_another_file_is_refused(tmp_path, capsys):
    (tmp_path / "file").write_text("0 0.5 0.5")
    assert "ids and logits" in refused(capsys, main.main(arguments(tmp_path, "--soft_labels", str(tmp_path / "file"))))
