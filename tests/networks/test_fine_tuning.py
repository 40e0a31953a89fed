"""Published networks start from all their weights, and take the user's images."""


import numpy as np
import pytest
import torch
import torch.nn.functional as F
from PIL import Image
from safetensors.torch import load_file
from torch import nn

import decentralized as dl
from decentralized import networks
from decentralized.attribution.method import score_samples
from decentralized.networks.fine_tuning import adapt_network
from decentralized.networks.pretrained import find_stem
from decentralized.training import export
from decentralized.training.core.data_split import load_data
from decentralized.training.measuring.final_result import write_model
from decentralized.training.prediction.trained_model import open_model
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import make_config
from decentralized.valuation.args import ValuationConfig
from tests import import_beside_torchvision
from tests.command import same_tensors, train
from tests.runs import digits_job, finite_difference, recorded

TINY = "--num_workers 2 --max_train 40 --val_fraction 0.01 --epochs 1 --engine loop --channels_last".split()


def configure(**flags):
    return make_config(Config, {"model": "resnet18", "num_workers": 2, "max_train": 60, "quiet": True, **flags})


def answer(job):
    with torch.no_grad():
        return job.model.eval()(job.test_samples.plain(torch.arange(3))[0])


def make_small_network():
    torch.manual_seed(0)
    network = nn.Sequential(nn.Conv2d(1, 3, 4, 4), nn.BatchNorm2d(3), nn.Tanh(), nn.AdaptiveAvgPool2d(2), nn.Flatten())
    network[1].running_var.fill_(4)
    return network.append(nn.Linear(12, 10))


@pytest.mark.parametrize("engine", ["loop", "vmap"])
def test_cascade_is_the_derivative_of_a_fine_tuning(engine):
    network = make_small_network().double()
    adapt_network(network, 10, {"side": 16, "has_fixed_statistics": True, "feature_norm": 64})
    job = digits_job(network, engine=engine, num_workers=2, max_train=64, batch_size=8, epochs=1, lr=1e-4)
    scores_n = score_samples("cascade", recorded(job))
    sample = int(scores_n.abs().argmax())
    assert scores_n[sample] == pytest.approx(-finite_difference(job, sample), rel=1e-4)


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("name", ["resnet18", "torchvision:resnet18"])
def test_grey_images_get_the_published_features_and_a_zero_head(name, publish):
    published = import_beside_torchvision("torchvision").models.resnet18().eval()
    published.load_state_dict(torch.load(publish(name), weights_only=True))
    job = build(configure(model=name, pretrained=True, image_size=48))
    assert job.samples.shape == (1, 8, 8) and job.samples.mean_C.item() == pytest.approx(0.449)
    images = job.samples.plain(torch.arange(3))[0]
    expected = networks.features(published, F.interpolate(images, 48, mode="bilinear").expand(-1, 3, -1, -1))
    torch.testing.assert_close(networks.features(job.model.eval(), images, "avgpool"), expected, atol=1e-4, rtol=1e-4)
    assert not answer(job).any()
    on_other_samples = build(configure(model=name, pretrained=True, image_size=48, max_train=80, seed=1))
    assert torch.equal(job.initial_ND, on_other_samples.initial_ND)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
def test_a_fine_tuning_keeps_the_statistics_in_stages_too_and_is_continued(tmp_path, publish, capsys):
    published = torch.load(publish("shufflenet"), weights_only=True)
    flags = [*TINY, "--pretrained", "--image_size", "32"]
    run_dir = train(tmp_path, *flags, "--model", "shufflenet", "--no-quiet")
    said = capsys.readouterr().err
    assert "fine-tuning: published first layer" in said and "--warmup_step" not in said
    state = load_file(run_dir / "model.safetensors")
    assert all(torch.equal(state[key], published[key]) for key in published if "running" in key)
    assert not torch.equal(state["conv5.1.bias"], published["conv5.1.bias"])

    run = dl.open(run_dir.parent)
    assert len(run.predict(np.zeros((2, 1, 50, 40), np.uint8))) == 2
    again = dl.train("digits", model=run.model, workers=2, max_train=40, max_rounds=1, plots=False, quiet=True,
                     val_fraction=0.01, results_dir=tmp_path)  # fmt: skip
    assert again.config["lr"] == run.config["lr"]
    assert torch.equal(again.workers[1].model.network.conv5[1].running_var, published["conv5.1.running_var"])

    publish("resnet18")
    whole = train(tmp_path, *flags, "--model", "resnet18", "--batch_parts", "2", "--batches", "equal", name="whole")
    split = train(tmp_path, *flags, "--model", "resnet18", "--stages", "2", "--microbatches", "2", name="split")
    assert same_tensors(whole / "model.safetensors", split / "model.safetensors")


@pytest.mark.slow
def test_an_export_takes_the_images_of_the_user(tmp_path, publish):
    runtime = pytest.importorskip("onnxruntime")
    publish("squeezenet")
    run = dl.open(train(tmp_path, *TINY, "--pretrained", "--image_size", "32", "--model", "squeezenet").parent)
    assert export.main([run.folder, tmp_path / "model.onnx"]) == 0
    images = load_data(Config()).test_inputs_m[:4]
    logits = runtime.InferenceSession(tmp_path / "model.onnx").run(None, {"inputs": images.numpy()})[0]
    np.testing.assert_allclose(logits, run.model(images).detach(), atol=1e-3)


@pytest.mark.ci_every(2)
@pytest.mark.slow
def test_the_model_of_a_run_decides_the_first_layer_and_the_head(tmp_path, publish):
    publish("resnet18")
    first = build(configure(pretrained=True, image_size=32))
    nn.init.normal_(networks.head(first.model).weight, std=0.1)
    path = tmp_path / "model.safetensors"
    write_model(first, first.make_fleet(), first.engine.rows([first.model], torch.float32), path)
    assert find_stem(open_model(path).network)[1].kernel_size == (7, 7)
    for flags in ({}, {"pretrained": True, "image_size": 32}):
        torch.testing.assert_close(answer(build(configure(weights=str(path), **flags))), answer(first))
    assert configure(weights=str(path)).lr == first.config.lr


@pytest.mark.slow
@pytest.mark.parametrize("classes, pretrained", [(10, True), (10, False), (1000, True)])
def test_a_file_of_torchvision_decides_them_too(classes, pretrained, tmp_path, publish):
    state = torch.load(publish("resnet18"), weights_only=True)
    state |= {name: 2 * state[name][:classes] for name in ("fc.weight", "fc.bias")}
    state["conv1.weight"].abs_()
    torch.save(state, tmp_path / "own.pth")
    model = build(configure(weights=str(tmp_path / "own.pth"), pretrained=pretrained)).model
    torch.testing.assert_close(model.conv1.weight, state["conv1.weight"].sum(1, keepdim=True))
    if classes == 10:
        assert torch.equal(model.fc.weight, state["fc.weight"])
    else:
        assert not model.fc.weight.any()


@pytest.mark.slow
def test_a_frozen_network_gets_only_its_first_layer_and_a_size(publish):
    stem = torch.load(publish("resnet18"), weights_only=True)["conv1.weight"]
    job = build(configure(pretrained=True, trainable="head", image_size=16))
    torch.testing.assert_close(job.frozen.body.conv1.weight, stem.sum(1, keepdim=True))
    assert list(job.blueprint["adaptation"]) == ["stem_side", "side"] and job.config.lr == Config.lr


@pytest.mark.parametrize(
    "sizes, side", [([(16, 16)], 16), ([(50, 50)], 40), ([(16, 16), (20, 20)], 40), ([(9, 20)], 40)]
)
def test_only_small_square_images_of_one_size_are_left_to_the_network(sizes, side, tmp_path):
    for i in range(12):
        (tmp_path / str(i % 2)).mkdir(exist_ok=True)
        pixels = np.random.default_rng(i).integers(256, size=sizes[i % len(sizes)], dtype=np.uint8)
        Image.fromarray(pixels).save(tmp_path / str(i % 2) / f"{i}.png")
    assert load_data(configure(dataset_path=str(tmp_path), pretrained=True, image_size=40)).inputs_n.shape[-1] == side


def test_flags_win_over_the_defaults_of_fine_tuning():
    assert configure(pretrained=True).lr == 0.004
    assert configure(pretrained=True, lr=0.05).lr == 0.05
    assert configure(pretrained=True, momentum=0.9).lr < 0.004
    assert configure(pretrained=True, model="squeezenet").optimizer == "sgd"


def test_recipes_and_applications_keep_the_small_rate():
    assert configure(pretrained=True, recipe="skewed").lr == 0.004
    valuation = make_config(ValuationConfig, {"model": "resnet18", "pretrained": True})
    assert valuation.lr <= 0.004 and valuation.epochs == ValuationConfig.epochs


@pytest.mark.slow
def test_a_regression_is_stable_and_its_bare_weights_keep_their_head(tmp_path, publish):
    publish("squeezenet")
    images = load_data(Config()).inputs_n[:200]
    data = images.numpy(), images.float().mean((1, 2, 3)).numpy()
    flags = dict(model="squeezenet", pretrained=True, image_size=32, workers=2, quiet=True, results_dir=tmp_path)
    run = dl.train(data, partition="iid", **flags)
    losses = run.history["consensus_val_loss"]
    assert losses.max() < 2 * losses.iloc[0]
    torch.save(run.model.network.state_dict(), tmp_path / "bare.pt")
    again = dl.train(data, weights=tmp_path / "bare.pt", trainable="head", lr=1e-9, max_rounds=1, **flags)
    np.testing.assert_allclose(again.predict(data[0][:5]), run.predict(data[0][:5]), rtol=1e-3)


class KeepsStatistics(nn.Sequential):
    def train(self, mode=True):
        super().train(mode)
        self[1].eval()
        return self


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("how", ["the layer", "in train()", "the whole network"])
def test_a_batch_norm_in_evaluation_keeps_its_statistics(how, tmp_path, capsys):
    network = make_small_network()
    if how == "in train()":
        network = KeepsStatistics(*network)
    else:
        (network[1] if how == "the layer" else network).eval()
    run = dl.train("digits", model=network, workers=2, max_train=64, epochs=2, plots=False, results_dir=tmp_path)
    layer = run.workers[0].model.network[1]
    is_fixed = how != "the whole network"
    assert bool((layer.running_var == 4).all()) == is_fixed == ("BatchNorm keeps" in capsys.readouterr().err)
    assert layer.bias.any() and run.scores("cascade").abs().max() > 0


@pytest.mark.slow
@pytest.mark.parametrize("name", ["resnet18", "resnet50"])
def test_residual_branches_start_at_zero_where_weights_will_be_loaded(name):
    block = networks.load_model(name, 10, (1, 8, 8), is_from_scratch=False).layer1[1]
    inputs = torch.rand(2, block.conv1.in_channels, 4, 4)
    assert torch.equal(block(inputs), inputs)
    assert configure().warmup_step > 0
