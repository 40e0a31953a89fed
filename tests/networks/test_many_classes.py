"""The head of a quick network follows the number of classes, and stored ones stay as they were."""

import json

import numpy as np
import pytest
import torch

from decentralized import main
from decentralized.data.tasks.classification import Classification
from decentralized.networks import features, load_model
from decentralized.networks.model_upgrade import upgrade_model
from decentralized.storage.upgrade import upgrade_settings
from decentralized.training.core.meaning import Meaning, decode_meaning
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.network_kinds import QUICK_NETWORKS
from decentralized.utils.config.parser import parse

SHAPE = (3, 16, 16)
IMAGES = torch.randn(4, *SHAPE, generator=torch.Generator().manual_seed(0))


@pytest.mark.parametrize("name", QUICK_NETWORKS)
@pytest.mark.parametrize(("classes", "scale"), [(2, 1), (10, 1), (40, 2), (250, 5)])
def test_more_classes_get_longer_features_and_the_same_first_outputs(name, classes, scale):
    network, older = (load_model(name, classes, SHAPE, seed=0, sizes=sizes) for sizes in ({}, {"head_scale": 1.0}))
    assert torch.allclose(features(network, IMAGES), scale * features(older, IMAGES), atol=1e-6)
    assert torch.allclose(network(IMAGES), older(IMAGES), atol=0 if scale == 1 else 1e-5, rtol=0)


def test_older_runs_and_models_keep_their_head_and_their_augmentation(tmp_path):
    stored = {"model": "cnn_quick", "num_outputs": 100, "input_shape": SHAPE}
    assert upgrade_model(tmp_path / "model", stored | {"format": 19})["sizes"] == {"head_scale": 1}
    assert "sizes" not in upgrade_model(tmp_path / "model", stored | {"format": 20})
    settings = upgrade_settings({"model": "cnn_quick", "dataset_name": "svhn"}, 19)
    assert (settings["head_scale"], settings["photo_augment"]) == (1, "none")
    assert not {"head_scale", "photo_augment"} & set(upgrade_settings({"model": "cnn", "dataset_name": "cifar10"}, 19))


@pytest.mark.slow
def test_a_run_keeps_its_scale_in_its_model_and_when_it_goes_on(tmp_path):
    images = np.random.default_rng(0).integers(256, size=(400, 3, 8, 8), dtype=np.uint8)
    np.savez(tmp_path / "images.npz", x=images, y=np.arange(400) % 40)
    flags = "--model cnn_quick --num_workers 2 --run_name run --quiet --no-plots --no-compare_alone".split()
    flags += ["--dataset_path", str(tmp_path / "images.npz"), "--results_dir", str(tmp_path)]
    assert main.main([*flags, "--epochs", "1", "--head_scale", "1"]) == 0
    assert main.main([*flags, "--epochs", "2", "--resume"]) == 0
    stage = tmp_path / "run" / "stage1"
    assert json.loads((stage / "config.json").read_text())["config"]["head_scale"] == 1
    assert load_model(stage / "model.safetensors")[-2].deviation == 0.1

    further = ["--dataset_path", str(tmp_path / "images.npz"), "--weights", str(stage / "model.safetensors")]
    job = build(parse(Config, [*further, "--quiet"], ""))
    assert job.config.model == "cnn_quick" and job.model[-2].deviation == 0.1


@pytest.mark.parametrize(("sizes", "scale"), [({}, 1), ({"sizes": {"head_scale": None}}, None)])
def test_the_state_dict_of_an_older_model_says_its_scale(sizes, scale):
    meaning = Meaning(SHAPE, torch.zeros(3), torch.ones(3), Classification("ab"), {}, {"model": "cnn_quick", **sizes})
    assert decode_meaning(meaning.mean_C, meaning.std_C, meaning.encode()).blueprint["sizes"] == {"head_scale": scale}
