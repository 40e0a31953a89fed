"""``cnn_quick``, and the line that recommends it."""

import dataclasses

import pytest
import torch

import decentralized as dl
from decentralized.networks import load_model
from decentralized.training import export
from decentralized.training.run_start import describe_slow_training
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from tests.command import LONGER, load, prune, same_tensors, train, train_until_killed

QUICK = ("--model", "cnn_quick", "--engine", "threads")


@pytest.mark.parametrize("channels", [1, 3])
def test_it_takes_images_of_8_to_64_pixels_and_200_classes(channels):
    for side in (8, 9, 10, 19, 20, 28, 33, 64):
        shape = channels, side, 72 - side
        assert load_model("cnn_quick", 200, shape, seed=0)(torch.ones(1, *shape)).shape == (1, 200)


@pytest.mark.parametrize("flags", [(), ("--optimizer", "adam"), ("--momentum", "0.9"), ("--protocol", "scaffold")])
def test_its_large_learning_rate_comes_only_with_its_optimizer(flags):
    config = parse(Config, [*QUICK, *flags], "")
    assert (config.epochs, config.lr) == (10, Config.lr if flags else 0.5)


def test_flip_mirrors_without_cropping():
    samples = build(Config(model="mlp", augment="flip")).samples
    ids = torch.arange(20)
    plain, augmented = samples.plain(ids)[0], samples.training(ids[None], ids[None])[0][0]
    is_same, is_mirrored = ((augmented == one).flatten(1).all(1) for one in (plain, plain.flip(-1)))
    assert (is_same | is_mirrored).all() and is_same.any() and is_mirrored.any()


def test_a_training_of_hours_names_it():
    job = build(Config(model="cnn", threads=1))
    assert describe_slow_training(job, 240) is None
    job.sample_products = 5 * 10**9
    assert "hours on 1 CPU core: --model cnn_quick" in describe_slow_training(job, 240)
    job.config = dataclasses.replace(job.config, max_rounds=2)
    assert describe_slow_training(job, 240) is None


@pytest.mark.slow
def test_it_resumes_prunes_and_exports(tmp_path):
    quick = *QUICK, "--eval_every", "100"
    whole = train(tmp_path, *LONGER, *quick, name="whole")
    train_until_killed(tmp_path, 12, *quick)
    flags = "--resume", "--pruning_algorithm", "if", "--train_ratio", "0.6", "--no-control"
    folder = prune(tmp_path, *LONGER, *quick, *flags)
    assert same_tensors(whole / "model.safetensors", folder / "stage1/model.safetensors")
    assert load(folder / "comparison.json")["stage2"]["test_accuracy"] > 0.8
    run = dl.open(folder)
    for scores in (run.scores("dice", dice_rounds=1), run.scores("delete", delete_checkpoints=1)):
        assert scores.count() == run.scores("if").count()
        assert scores.std() > 0
    assert export.main([str(folder), str(tmp_path / "model.onnx")]) == 0
