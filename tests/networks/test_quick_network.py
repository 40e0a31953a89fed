"""``cnn_quick``, ``resnet_quick`` and ``squeezenet_bn``, and the lines that recommend them."""

import dataclasses

import pytest
import torch
from PIL import Image

import decentralized as dl
from decentralized.networks import load_model
from decentralized.training import export
from decentralized.training.run_start import describe_slow_training, introduce_run
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.network_kinds import QUICK_NETWORKS
from decentralized.utils.config.parser import parse
from tests.command import LONGER, load, prune, same_tensors, train, train_until_killed

QUICK = ("--model", "cnn_quick", "--engine", "threads")


@pytest.mark.parametrize("name", QUICK_NETWORKS)
@pytest.mark.parametrize("channels", [1, 3])
def test_it_takes_images_of_8_to_64_pixels_and_200_classes(name, channels):
    for side in (8, 9, 10, 19, 20, 28, 33, 64):
        shape = channels, side, 72 - side
        assert load_model(name, 200, shape, seed=0)(torch.ones(1, *shape)).shape == (1, 200)


@pytest.mark.parametrize("flags", [(), ("--optimizer", "adam"), ("--protocol", "scaffold")])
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


@pytest.mark.release
def test_it_resumes_prunes_and_exports(tmp_path):
    quick = *QUICK, "--eval_every", "100", "--max_train", "160", "--val_fraction", "0.03"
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


def test_both_get_the_same_defaults_for_photographs(tmp_path):
    for k in range(60):
        (tmp_path / str(k % 2)).mkdir(exist_ok=True)
        Image.new("RGB", (8, 8), (4 * k, 0, 255 - k)).save(tmp_path / str(k % 2) / f"{k}.png")
    flags = "--dataset_path", str(tmp_path), "--num_workers", "2", "--no-dirichlet"
    quick, squeezed = (parse(Config, [*flags, "--model", name], "") for name in ("cnn_quick", "squeezenet_bn"))
    assert dataclasses.replace(quick, model="squeezenet_bn") == squeezed
    assert (squeezed.optimizer, squeezed.worker_weights) == ("nesterov", "samples")
    assert build(squeezed).samples.augmentation == "flip"


@pytest.mark.slow
def test_squeezenet_bn_has_the_modules_of_squeezenet():
    def list_kernels(name):
        return [weight.shape for weight in load_model(name, 10, (3, 32, 32)).parameters() if weight.dim() == 4]

    assert list_kernels("squeezenet_bn")[1:] == list_kernels("squeezenet")[1:]


@pytest.mark.slow
@pytest.mark.parametrize("is_pretrained", [False, True])
def test_squeezenet_names_it_only_from_random_weights(is_pretrained, publish, tmp_path, capsys):
    publish("squeezenet")
    introduce_run(build(Config(model="squeezenet", pretrained=is_pretrained, lr=0.001, num_workers=2)), 1, tmp_path)
    assert "".join(capsys.readouterr()).count("squeezenet_bn") == (0 if is_pretrained else 1)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:scores of 'if'")
def test_squeezenet_bn_learns_and_is_scored_split_and_exported(tmp_path):
    flags = "--model squeezenet_bn --engine loop --num_workers 2 --max_train 100 --epochs 4 --val_fraction 0.03".split()
    flags += "--batches equal --batch_norm local --logit_adjustment 0".split()  # as in stages
    whole = train(tmp_path, *flags, "--eval_every", "100")
    assert load(whole / "summary.json")["test_accuracy"] > 0.5
    split = train(tmp_path, *flags, "--eval_every", "100", "--stages", "2", name="split")
    assert same_tensors(whole / "model.safetensors", split / "model.safetensors")
    run = dl.open(whole.parent)
    methods = {"if": {}, "kfac": {}, "dice": {"dice_rounds": 1}, "delete": {"delete_checkpoints": 1}}
    for method, options in methods.items():
        scores = run.scores(method, **options)
        assert scores.count() == 100 and scores.std() > 0
    assert export.main([str(whole.parent), str(tmp_path / "model.onnx")]) == 0


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:scores of '.*' may be")
def test_resnet_quick_is_pruned_continued_scored_and_exported(tmp_path):
    flags = "--model resnet_quick --engine loop --num_workers 2 --max_train 300 --epochs 2".split()
    flags += "--flip_labels 0.2 --eval_every 100 --pruning_algorithm if --train_ratio auto --no-control".split()
    folder = prune(tmp_path, *flags, "--stage2_from", "stage1", "--stage2_epochs", 1)
    assert load(folder / "comparison.json")["stage2"]["test_accuracy"] > 0.7
    run = dl.open(folder)
    assert run.check_labels().attrs["suspects"] > 10
    for method, options in {"kfac": {}, "dice": {"dice_rounds": 1}, "delete": {"delete_checkpoints": 1}}.items():
        scores = run.scores(method, **options)
        assert scores.count() == 300 and scores.std() > 0
    assert export.main([str(folder), str(tmp_path / "model.onnx")]) == 0


def test_a_module_that_was_saved_without_its_deviation_gives_the_same_outputs():
    network, images = load_model("cnn_quick", 3, (1, 8, 8), seed=0).eval(), torch.arange(128.0).view(2, 1, 8, 8)
    expected = network[:-1](images)
    del network[-2].deviation
    assert torch.equal(network[:-1](images), expected)
