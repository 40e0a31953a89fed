"""The ResNets' training, and an augmentation that follows the length of a training and then stays."""

import dataclasses

import numpy as np
import pytest
from PIL import Image

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.args import Config
from decentralized.utils.config import defaults
from decentralized.utils.config.augmentation import resolve_augmentation
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import load, same_tensors
from tests.small_networks import shrink_networks

RECIPE, GENERAL = (16, "samples", "flip"), (32, "samples", "crop_flip")


def describe(config):
    return config.batch_size, config.worker_weights, resolve_augmentation(vars(config), has_colour_images=True)


def configure(flags, kind=Config):
    return parse(kind, f"--dataset_name cifar10 {flags}".split(), "")


def read_augmentation(stage):
    return resolve_augmentation(Config().to_json() | load(stage / "config.json")["config"], has_colour_images=True)


@pytest.mark.parametrize("model", ["resnet18", "resnet34", "resnet50"])
def test_resnets_get_the_recipe_and_keep_their_optimizer_and_epochs(model):
    assert describe(configure(f"--model {model} --epochs 4")) == RECIPE
    config = configure(f"--model {model}")
    assert describe(config) == (16, "samples", "crop_flip")
    for name in ("optimizer", "lr", "momentum", "wd", "epochs"):
        assert getattr(config, name) == getattr(Config, name)


@pytest.mark.parametrize("flags, expected", [
    ("--lr 0.1", RECIPE), ("--optimizer adam", RECIPE), ("--protocol d2", RECIPE), ("--model densenet121", GENERAL),
    ("--protocol fedavg", (16, "equal", "flip")), ("--aggregation median", (16, "equal", "flip")),
])  # fmt: skip
def test_the_recipe_follows_the_network_and_not_the_optimizer(flags, expected):
    assert describe(configure(f"--model resnet18 --epochs 4 {flags}")) == expected


@pytest.mark.parametrize("flags, augmentation", [
    ("", "shift_flip"), ("--epochs 35", "shift_flip"), ("--augment flip", "flip"),
    ("--dataset_name svhn", "shift_flip"),  # until the images show a direction
])  # fmt: skip
def test_the_quick_resnet_shifts_photographs_at_any_length(flags, augmentation):
    assert describe(configure(f"--model resnet_quick {flags}"))[2] == augmentation


@pytest.mark.parametrize("flags, expected", [
    ("--model resnet18 --epochs 4 --batch_size 64", (64, "samples", "flip")),
    ("--model resnet18 --epochs 4 --augment crop", (16, "samples", "crop")),
    ("--model resnet18 --epochs 4 --augment auto", RECIPE),
    ("--model resnet18 --epochs 4 --dataset_name mnist", (16, "samples", "none")),
    ("--model resnet18 --epochs 19", RECIPE),
    ("--model resnet18 --epochs 20", (16, "samples", "crop_flip")),
    ("--model cnn_quick", RECIPE),
    ("--model cnn_quick --epochs 20", (16, "samples", "crop_flip")),
    ("--model squeezenet_bn --epochs 200", (16, "samples", "crop_flip")),
    ("--model cnn --epochs 4", GENERAL),
])  # fmt: skip
def test_augmentation_follows_the_length(flags, expected):
    assert describe(configure(flags)) == expected


@pytest.mark.parametrize("flags, expected", [
    ("--model resnet18 --epochs 4 --model_B cnn", GENERAL),
    ("--model cnn_quick --model_B resnet18", (16, "samples", "crop_flip")),
    ("--model cnn_quick --model_B resnet18 --stage2_epochs 4", RECIPE),
    ("--model resnet18 --epochs 4 --model_B cnn_quick --stage2_epochs 30", (16, "samples", "crop_flip")),
])  # fmt: skip
def test_another_network_in_stage_2_chooses_for_itself(flags, expected):
    config = configure(flags, PruningConfig)
    assert describe(dataclasses.replace(config, model=config.model_B, **config.changes_for_model_b)) == expected


@pytest.mark.parametrize("flags, images, side, expected", [
    ("", 65_931, 32, ("resnet_quick", 10, "shift_flip")),
    ("", 45_000, 32, ("resnet_quick", 14, "shift_flip")),
    ("", 10_800, 32, ("resnet_quick", 40, "shift_flip")),
    ("", 27_000, 64, ("resnet_quick_64", 24, "crop_flip")),
    ("", 3000, 224, ("resnet_quick_64", 18, "crop_flip")),
    ("--epochs 3", 27_000, 64, ("resnet_quick_64", 3, "crop_flip")),
    ("--model resnet_quick", 27_000, 64, ("resnet_quick", 10, "shift_flip")),
    ("--model cnn_quick", 500, 64, ("cnn_quick", 10, "flip")),
    ("--scheduler multistep --milestones 5", 500, 32, ("resnet_quick", 10, "shift_flip")),
])  # fmt: skip
def test_the_network_and_the_length_follow_the_images(flags, images, side, expected):
    config = defaults.fit_to_data(configure(flags), images, 0, (3, side, side))
    assert (config.model, config.epochs, describe(config)[2]) == expected
    assert not config.keep_best and not defaults.needs_data_size(config)


@pytest.fixture
def photos(tmp_path, monkeypatch):
    """Return the flags of a small run on photographs, in which three epochs are long."""
    monkeypatch.setattr(defaults, "LONG_EPOCHS", 3)
    monkeypatch.chdir(tmp_path)
    shrink_networks(monkeypatch)
    rng = np.random.default_rng(0)
    for k in range(80):
        (tmp_path / "photos" / str(k % 2)).mkdir(parents=True, exist_ok=True)
        Image.fromarray(rng.integers(0, 120 + 120 * (k % 2), (8, 8, 3), np.uint8)).save(f"photos/{k % 2}/{k}.png")
    return "--dataset_path photos --num_workers 2 --partition iid --no-plots --quiet --threads 1 --run_name run".split()


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("model", ["cnn_quick", "resnet18"])
def test_an_extended_run_keeps_its_augmentation_in_all_its_trainings(model, photos, tmp_path):
    flags = [*photos, "--model", model]
    assert main.main([*flags, "--epochs", "1"]) == 0
    longer = [*flags, "--epochs", "3", "--resume"]
    assert main.main([*longer, "--compare_alone"]) == 0
    assert main_pruned.main([*longer, "--pruning_algorithm", "random", "--train_ratio", "0.8"]) == 0
    stages = [path.parent for path in tmp_path.glob("results/run/*/config.json")]
    assert len(stages) == 3
    assert {read_augmentation(stage) for stage in stages} == {"flip"}

    assert main.main(["--config", "results/run/stage1/config.json", "--run_name", "replay", "--no-plots"]) == 0
    assert same_tensors(*(tmp_path / f"results/{name}/stage1/model.safetensors" for name in ("run", "replay")))


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("command, words", [
    (main_pruned, "--pruning_algorithm random --train_ratio 0.8 0.9"), (main, ""),
])  # fmt: skip
def test_a_further_seed_is_augmented_as_the_first(command, words, photos, tmp_path, capsys):
    flags = [*photos, "--model", "cnn_quick", *words.split()]
    assert command.main([*flags, "--epochs", "1", "--seeds", "2"]) == 0
    assert command.main([*flags, "--epochs", "3", "--seeds", "3", "--resume"]) == 0
    assert [read_augmentation(stage) for stage in tmp_path.glob("results/**/seed-?/stage1")] == ["flip"] * 3
    records = tmp_path.glob("results/run/seed-?/stage1/config.json")
    assert [load(path)["config"]["restarts"] for path in records] == [[1.0]] * 3
    assert command.main([*flags, "--seeds", "3", "--resume", "--epochs", "3", "--photo_augment", "crop_flip"]) == 0
    assert "keeps the augmentation" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_short_stage_2_keeps_the_crops_of_a_long_stage_1(photos, tmp_path):
    assert main.main([*photos, "--model", "cnn_quick", "--epochs", "3"]) == 0
    pruning = "--pruning_algorithm random --train_ratio 0.8 --stage2_from stage1 --stage2_epochs 1 --no-plots"
    assert main_pruned.main(["--stage1_dir", "results/run", *pruning.split()]) == 0
    stages = RunFolder(tmp_path / "results/run").list_stages()
    assert len(stages) > 1
    assert {read_augmentation(stage.path) for stage in stages} == {"crop_flip"}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("channels, options, is_said", [
    (3, {}, True), (1, {}, False), (3, {"augment": "none"}, False), (3, {"scale": False}, False),
])  # fmt: skip
def test_a_line_names_augment_for_colour_arrays(channels, options, is_said, tmp_path, capsys):
    images = np.random.default_rng(0).random((60, channels, 8, 8), np.float32)
    dl.train((images, np.arange(60) % 2), model="cnn_quick", workers=2, epochs=1, results_dir=tmp_path, **options)
    assert ("gain from augment flip" in capsys.readouterr().err) == is_said
