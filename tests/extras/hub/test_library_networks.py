"""Networks of torchvision and timm load their states, and end in one linear layer."""

import json
from functools import partial

import pytest
import safetensors.torch
import torch
from torch import nn

from decentralized import networks
from decentralized.attribution.method import score_samples
from decentralized.extras.hub.by_library_name import PoolIfNeeded, of_torchvision
from decentralized.extras.hub.timm_heads import has_timm_head
from decentralized.extras.personal.owner_fit import compute_hidden
from decentralized.networks.architectures.states import update_names
from decentralized.networks.fine_tuning import NormalizedHead
from decentralized.networks.kernels import guard_narrow_strided_layers
from decentralized.networks.model_files import read_metadata
from decentralized.networks.pretrained import load_pretrained
from decentralized.networks.randomness import is_random
from decentralized.networks.weight_files import copy_weights, read_state
from decentralized.training.setup.build import build
from decentralized.training.setup.execution import choose_layout
from decentralized.training.setup.start_weights import read_weights
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS
from decentralized.valuation.features import features_of
from tests import import_beside_torchvision
from tests.networks.test_fine_tuning import configure, make_small_network
from tests.runs import digits_job, recorded

SHAPE = (3, 32, 32)
TIMM_HEAD = {"keeps_timm_head": True}
SHALLOW = {
    "deit_tiny_distilled_patch16_224": {"depth": 1},
    "repvit_m0_9": {"depth": (1, 1, 1, 1), "embed_dim": (16, 16, 16, 16)},
    "resnetv2_18": {"layers": (1, 1, 1, 1), "channels": (16, 16, 16, 16)},
}


@pytest.fixture
def models():
    return import_beside_torchvision("torchvision").models


@pytest.fixture
def timm(monkeypatch):
    """Return timm, with shallow networks and without downloads."""
    timm = import_beside_torchvision("timm")
    create = timm.create_model
    monkeypatch.setattr(timm, "create_model", lambda name, pretrained=False, **k: create(name, **k, **SHALLOW[name]))
    return timm


def check_reloading(model, name, path):
    networks.save_model(model.state_dict(), path, {"model": name, "num_outputs": 4, "input_shape": SHAPE})
    images = torch.rand(2, *SHAPE)
    assert torch.equal(networks.load_model(path)(images), model.eval()(images))


@pytest.mark.slow
def test_a_network_that_asks_for_the_version_of_its_state(publish, tmp_path):
    name = "torchvision:mnasnet0_5"
    path = publish(name)
    model = networks.load_model(name, 4, SHAPE, pretrained=True)
    assert copy_weights(model, read_state(path), name)[0] == ["classifier.1.weight", "classifier.1.bias"]
    check_reloading(model, name, tmp_path / "model.safetensors")
    model.classifier[0].p = 0.0
    assert not is_random(model, torch.rand(2, *SHAPE))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["vit_b_16", "densenet121"])
def test_files_with_the_former_names_of_torchvision(name, models, tmp_path, monkeypatch):
    if name == "vit_b_16":
        create = partial(models.VisionTransformer, 32, 16, 1, 1, 8, 8)
        former_names = {"mlp.0": "mlp.linear_1", "mlp.3": "mlp.linear_2"}
    else:
        create = partial(models.DenseNet, 4, (2,), 4)
        former_names = {"norm1": "norm.1", "conv2": "conv.2"}
    state = published = create().state_dict()
    for current, former in former_names.items():
        published = {key.replace(current, former): tensor for key, tensor in published.items()}
    monkeypatch.setattr(torch.hub, "load_state_dict_from_url", lambda *_, **__: published)
    model = create()
    load_pretrained(model, name, "no_head")
    torch.testing.assert_close(model.state_dict(), state)

    torch.save({f"net.{key}": tensor for key, tensor in published.items()}, tmp_path / "own.pth")
    assert read_weights(tmp_path / "own.pth", model, has_meaning=False).keys() == state.keys()


def test_a_network_with_the_former_names_keeps_them():
    model = nn.Linear(1, 1)
    for name in ("linear_1", "mlp", "encoder_layer_0"):
        model = nn.ModuleDict({name: model})
    assert update_names(model.state_dict(), model).keys() == model.state_dict().keys()


@pytest.mark.slow
@pytest.mark.parametrize("name, channels", [("googlenet", 3), ("inception_v3", 1)])
def test_inceptions_get_pixels_from_minus_one_to_one(name, channels, monkeypatch):
    model = nn.Sequential(nn.Conv2d(channels, 2, 1))
    monkeypatch.setattr(torch.hub, "load_state_dict_from_url", lambda *_, **__: model.state_dict())
    load_pretrained(model, name, "fc")
    assert model.pixels == ((0.5,) * channels,) * 2


@pytest.mark.slow
@pytest.mark.parametrize("name", SHALLOW)
def test_one_linear_layer_computes_what_the_heads_of_timm_did(name, timm, tmp_path):
    original = networks.load_model(f"timm:{name}", 4, SHAPE, sizes=TIMM_HEAD).eval()
    for key, parameter in original.named_parameters():
        if key.startswith("head"):
            nn.init.normal_(parameter, std=0.1)
    model = networks.load_model(f"timm:{name}", 4, SHAPE, pretrained=True).eval()
    assert model.state_dict().keys() != original.state_dict().keys()
    model.load_state_dict(original.state_dict())
    images = torch.rand(2, *SHAPE)
    torch.testing.assert_close(networks.head(model)(networks.features(model, images)), original(images))
    check_reloading(model, f"timm:{name}", tmp_path / "model.safetensors")
    assert has_timm_head(original.state_dict(), name, 4) and not has_timm_head(original.state_dict(), name, 16)


@pytest.mark.slow
def test_a_replaced_convolution_works_with_the_methods_of_timm(timm):
    model = networks.load_model("timm:resnetv2_18", 4, SHAPE).eval()
    images = torch.rand(2, *SHAPE)
    assert torch.equal(model.forward(images), model(images))
    model.reset_classifier(5)
    model.load_state_dict(model.state_dict())
    assert model(images).shape == (2, 5)


@pytest.mark.slow
def test_a_state_of_repvit_with_one_head_loads(timm):
    original = networks.load_model("timm:repvit_m0_9", 4, SHAPE, pretrained=True, sizes=TIMM_HEAD)
    model = networks.load_model("timm:repvit_m0_9", 4, SHAPE, pretrained=True)
    model.load_state_dict(original.state_dict())
    images = torch.rand(4, *SHAPE)
    torch.testing.assert_close(model(images), original(images))


@pytest.mark.slow
def test_two_heads_are_named_as_the_cause(timm, monkeypatch):
    def create(outputs, shape):
        return timm.create_model("deit_tiny_distilled_patch16_224", num_classes=outputs, in_chans=shape[0], img_size=32)

    monkeypatch.setitem(NETWORKS, "distilled", create)
    with pytest.raises(UsageError, match="averages two heads"):
        build(configure(model="distilled", pretrained=False, image_size=32))


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*torch.jit.script")
def test_changed_layers_compile_with_torchscript(timm):
    layers = nn.Sequential(nn.Conv2d(3, 4, 1, 2), PoolIfNeeded((6, 6)))
    guard_narrow_strided_layers(layers)
    images = torch.rand(2, *SHAPE)
    for model in (layers, networks.load_model("timm:repvit_m0_9", 4, SHAPE)):
        torch.testing.assert_close(torch.jit.script(model)(images), model(images))


@pytest.mark.slow
@pytest.mark.parametrize("classes", [10, 1000])
def test_a_checkpoint_of_timm_keeps_a_head_that_fits(classes, timm, tmp_path):
    state = timm.create_model("resnetv2_18", num_classes=classes).state_dict()
    torch.save(state, tmp_path / "own.pth")
    config = configure(model="timm:resnetv2_18", weights=str(tmp_path / "own.pth"), pretrained=True, image_size=32)
    head = build(config).model.head.fc.linear_head
    if classes == 10:
        assert torch.equal(head.weight, state["head.fc.weight"].flatten(1))
    else:
        assert isinstance(head, NormalizedHead) and not head.weight.any()


@pytest.mark.slow
@pytest.mark.parametrize("pretrained, adaptation", [(True, {"feature_norm": 64}), (True, {}), (False, {})])
def test_a_repvit_of_format_11_loads_with_one_head_or_two(pretrained, adaptation, timm, tmp_path):
    model = networks.load_model("timm:repvit_m0_9", 4, SHAPE, pretrained, sizes=TIMM_HEAD, adaptation=adaptation)
    nn.init.normal_(networks.head(model).weight)
    path = tmp_path / "model.safetensors"
    stored = {"model": "timm:repvit_m0_9", "num_outputs": 4, "input_shape": SHAPE, "adaptation": adaptation}
    safetensors.torch.save_file(model.state_dict(), path, {"network": json.dumps(stored | {"format": 11})})
    images = torch.rand(2, *SHAPE)
    assert torch.equal(networks.load_model(path)(images), model.eval()(images))
    assert read_metadata(path)["sizes"]["has_reset_head"] == pretrained  # --weights builds the network by them


@pytest.mark.slow
@pytest.mark.parametrize("name, side", [("alexnet", 6), ("vgg11_bn", 7)])
def test_a_pooling_that_changes_nothing_is_skipped(name, side):
    create = of_torchvision(name)
    with torch.device("meta"):
        pool = create(4, (3, 224, 224)).avgpool
    maps = torch.rand(1, 2, side, side)
    assert pool(maps) is maps
    assert torch.equal(pool(maps[..., :4]), nn.AdaptiveAvgPool2d(side)(maps[..., :4]))


@pytest.mark.parametrize("channels, stride, is_safe", [(3, 2, False), (12, 2, False), (16, 2, True), (3, 1, True)])
def test_a_layout_in_which_pytorch_crashes_is_avoided(channels, stride, is_safe):
    model = nn.Conv2d(channels, 48, 1, stride)
    assert choose_layout(configure(), model) is (None if is_safe else False)
    guard_narrow_strided_layers(model)
    assert model(torch.rand(2, 8, 8, channels).movedim(-1, 1)).is_contiguous() != is_safe
    if not is_safe:
        with pytest.warns(UserWarning, match="channels_last has no effect"):
            assert choose_layout(configure(channels_last=True), model) is False


def test_a_guarded_convolution_gets_all_its_arguments():
    class Scaled(nn.Conv2d):
        def forward(self, maps, factor=1):
            return factor * super().forward(maps)

    layer, maps = Scaled(3, 4, 1, 2), torch.rand(1, 3, 4, 4)
    guard_narrow_strided_layers(layer)
    assert torch.equal(layer(maps, 2), 2 * layer(maps))


@pytest.mark.filterwarnings("ignore:scores of 'if' may be unreliable")
def test_samples_are_embedded_in_pieces_that_fit():
    def refuse_large_pieces(_, inputs):
        if len(inputs[0]) > 10:
            raise torch.OutOfMemoryError

    def embed_samples(is_memory_small):
        job = digits_job(make_small_network().double(), num_workers=2, max_train=64, batch_size=8, epochs=1)
        run = recorded(job)
        if is_memory_small:
            job.model.register_forward_pre_hook(refuse_large_pieces)
        scores_n = score_samples("if", run)
        features = [embed(job.model.eval(), job.samples, job.train_ids) for embed in (features_of, compute_hidden)]
        return scores_n, list(run.embed_shards()), features

    torch.testing.assert_close(embed_samples(True), embed_samples(False), equal_nan=True)
