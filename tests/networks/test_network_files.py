"""Networks as files: trained ones come back, pretrained ones are found; nothing is unpickled."""

import json
import re
import urllib.error
from pathlib import Path

import numpy as np
import pytest
import safetensors.torch
import torch
from torch import nn

from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification
from decentralized.networks import PRETRAINED, load_model, save_model
from decentralized.networks.fine_tuning import keep_published_stem
from decentralized.storage.formats import FORMAT
from decentralized.storage.run_files import read_predictions
from decentralized.training.prediction.trained_model import open_model
from decentralized.training.setup.build import build
from decentralized.training.trainer import train
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS
from decentralized.utils.torchvision_shim import torchvision
from tests import import_beside_torchvision
from tests.networks.test_networks import states_equal

pytestmark = pytest.mark.numpy1  # also runs with NumPy 1

# Trained networks as files -----------------------------------------------------------------------------

METADATA = {"model": "shufflenet", "num_outputs": 5, "input_shape": [3, 16, 16]}
IMAGENET = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)  # mean and deviation of the pixels, as torchvision says


@pytest.fixture
def saved(tmp_path: Path) -> tuple[nn.Module, Path]:
    """A network with lived-in BatchNorm statistics, and its file."""
    model = load_model("shufflenet", 5, (3, 16, 16), seed=0)
    model(torch.rand(4, 3, 16, 16))
    path = tmp_path / "stage1" / "model.safetensors"
    save_model(model.state_dict(), path, METADATA | {"seed": 7})
    return model.eval(), path


@pytest.mark.slow
def test_save_and_load_round_trip(saved):
    model, path = saved
    images = torch.rand(3, 3, 16, 16)
    before = torch.get_rng_state()
    for loaded in (load_model(path), load_model(str(path), 5, [3, 16, 16])):
        assert not loaded.training and states_equal(model, loaded)
        with torch.no_grad():
            assert torch.equal(model(images), loaded(images))
    assert torch.equal(torch.get_rng_state(), before)
    with safetensors.safe_open(path, framework="pt") as file:
        said = json.loads(file.metadata()["network"])
    assert len(said.pop("digest")) == 64 and said.pop("format") == FORMAT
    assert said == {"model": "shufflenet", "num_outputs": 5, "input_shape": [3, 16, 16], "seed": 7}
    again = path.with_name("again.safetensors")
    save_model(dict(reversed(model.state_dict().items())), again, dict(reversed(said.items())))
    assert again.read_bytes() == path.read_bytes()
    again.unlink()
    assert [file.name for file in path.parent.iterdir()] == [path.name]  # no temporary file is left


@pytest.mark.slow
def test_a_state_of_views_without_counters_in_channels_last_can_be_saved(saved):
    """As the fleet holds it: float tensors that are views into one row, integer counters elsewhere."""
    model, path = saved
    state = {key: value for key, value in model.state_dict().items() if value.is_floating_point()}
    row = torch.cat([value.permute(0, 2, 3, 1).reshape(-1) if value.dim() == 4 else value.reshape(-1)
                     for value in state.values()])  # fmt: skip
    views, start = {}, 0
    for key, value in state.items():
        part, start = row[start : start + value.numel()], start + value.numel()
        if value.dim() == 4:
            o, i, h, w = value.shape
            views[key] = part.view(o, h, w, i).permute(0, 3, 1, 2)
        else:
            views[key] = part.view(value.shape)
    save_model(views, path, METADATA)
    loaded = load_model(path).state_dict()
    assert all(torch.equal(loaded[key], value) for key, value in state.items())


@pytest.mark.slow
def test_files_that_do_not_fit_are_refused_in_one_line(saved, tmp_path):
    model, path = saved
    good = path.read_bytes()
    state, right = model.state_dict(), METADATA

    def message(file, *args):
        with pytest.raises(UsageError) as caught:
            load_model(file, *args)
        assert "\n" not in str(caught.value) and str(file) in str(caught.value)
        return str(caught.value)

    assert "no model file" in message(tmp_path / "missing.safetensors")
    for place in range(9, len(good), len(good) // 50):  # one bit, of the header or of a weight
        path.write_bytes(good[:place] + bytes([good[place] ^ 1]) + good[place + 1 :])
        message(path)
    path.write_bytes(good)
    assert "5 outputs" in message(path, 6)
    assert "--image_size 16" in message(path, 5, (3, 32, 32))
    for cut in (0, 4, 100, len(good) - 1):
        path.write_bytes(good[:cut])
        assert "damaged" in message(path)
    path.write_bytes(np.random.default_rng(0).bytes(1000))
    assert "damaged" in message(path)
    odd = [json.dumps(right | part) for part in ({"num_outputs": "five"}, {"input_shape": 3})]
    for said in (None, "", "[", "[]", "{}", *odd):
        safetensors.torch.save_file(state, path, metadata=said if said is None else {"network": said})
        assert "the name of its network" in message(path)
    for metadata in (right | {"num_outputs": 6}, right | {"model": "cnn"}):
        save_model(state, path, metadata)
        assert "does not match" in message(path)
    save_model({key: value for key, value in state.items() if key != "fc.bias"}, path, right)
    assert "does not match" in message(path)
    save_model(state, path, right | {"model": "shuflenet"})
    with pytest.raises(UsageError, match="Did you mean 'shufflenet'"):
        load_model(path)
    with pytest.raises(ValueError, match="metadata lacks"):
        save_model(state, path, {"model": "shufflenet"})


# Pretrained weights ------------------------------------------------------------------------------------


@pytest.fixture
def hub(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty cache of weights, and no network."""

    def no_network(*args, **kwargs):
        raise urllib.error.URLError("no route to host")

    monkeypatch.setattr(torch.hub, "download_url_to_file", no_network)
    monkeypatch.setattr(torch.hub, "get_dir", lambda: str(tmp_path))
    (tmp_path / "checkpoints").mkdir()
    return tmp_path / "checkpoints"


def _weights_file(hub: Path, name: str) -> Path:
    url = torchvision.models.get_model_weights(PRETRAINED[name]).DEFAULT.url
    return hub / url.rpartition("/")[2]


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize(
    ("name", "shape", "head", "summed"),
    [
        ("squeezenet", (3, 32, 32), "classifier.2", None),
        ("shufflenet", (3, 32, 32), "fc", None),
        ("shufflenet", (1, 32, 32), "fc", "conv1.0.weight"),  # over the three colours
        ("resnet18", (3, 32, 32), "fc", None),
        ("resnet18", (3, 96, 96), "fc", None),
    ],
)
def test_all_but_the_head_is_loaded(hub, name, shape, head, summed):
    published = torchvision.models.get_model(PRETRAINED[name]).state_dict()
    torch.save({key: torch.full_like(value, 2) for key, value in published.items()}, _weights_file(hub, name))
    model = load_model(name, 1000, shape, pretrained=True, seed=0)  # as many classes as ImageNet has
    plain = load_model(name, 1000, shape, seed=0, adaptation=keep_published_stem(name), is_from_scratch=False)
    for key, value in model.state_dict().items():
        if key.rpartition(".")[0] == head:
            assert torch.equal(value, plain.state_dict()[key]), key
        else:
            assert (value == (6 if key == summed else 2)).all(), key


@pytest.mark.slow
@pytest.mark.parametrize("shape", [(1, 32, 32), (3, 96, 96)])
def test_pretrained_densenet_knows_the_old_names_in_torchvisions_file(hub, shape):
    """The published file says 'denselayer1.norm.1.weight' and has no counters; modules say 'denselayer1.norm1'."""
    published = torchvision.models.densenet121().state_dict()
    old = {
        re.sub(r"(denselayer\d+\.(?:norm|conv))([12])", r"\1.\2", key): torch.full_like(value, 2)
        for key, value in published.items()
        if not key.endswith("num_batches_tracked")
    }
    assert "features.denseblock1.denselayer1.norm.1.running_mean" in old and not set(old) <= set(published)
    torch.save(old, _weights_file(hub, "densenet121"))
    model = load_model("densenet121", 1000, shape, pretrained=True, seed=0)
    plain = load_model("densenet121", 1000, shape, seed=0, adaptation=keep_published_stem("densenet121")).state_dict()
    for key, value in model.state_dict().items():
        if key.rpartition(".")[0] == "classifier" or key.endswith("num_batches_tracked"):
            assert torch.equal(value, plain[key]), key
        else:
            assert (value == (6 / shape[0] if key == "features.conv0.weight" else 2)).all(), key
    odd = {key.replace("norm.1", "norm.3"): value for key, value in old.items()}
    torch.save(odd, _weights_file(hub, "densenet121"))
    with pytest.raises(UsageError, match="does not contain weights of densenet121"):
        load_model("densenet121", 1000, shape, pretrained=True)


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
@pytest.mark.parametrize(("name", "shape"), [("squeezenet", (3, 32, 32)), ("resnet18", (3, 8, 8))])
def test_pixels_are_normalized_as_the_first_layer_knows_them(hub, monkeypatch, tmp_path, name, shape):
    """The model's file says how, so that it predicts as it was tested."""
    torch.save(torchvision.models.get_model(PRETRAINED[name]).state_dict(), _weights_file(hub, name))
    pictures = torch.randint(0, 100, (60, *shape), generator=torch.manual_seed(0), dtype=torch.uint8)
    labels = torch.arange(60) % 2
    arrays = Arrays(pictures[:40], labels[:40], pictures[40:], labels[40:], Classification(("a", "b")))
    monkeypatch.setitem(DATASETS, "dark", lambda path, options: arrays)
    config = Config(dataset_name="dark", model=name, pretrained=True, num_workers=2, min_shard=2, epochs=1,
                    lr=1e-3, quiet=True, threads=1, image_size=shape[-1])  # fmt: skip
    job = build(config)
    mean_C, std_C = map(torch.tensor, IMAGENET)
    train(job, tmp_path / "run")
    model = open_model(tmp_path / "run" / "model.safetensors")
    for samples in (job.samples, job.test_samples, model):
        assert torch.equal(samples.mean_C, mean_C) and torch.equal(samples.std_C, std_C)
    found = read_predictions(tmp_path / "run")[1]
    np.testing.assert_allclose(model.predicted(pictures[40:]).numpy(), found, atol=1e-5)


@pytest.mark.slow
def test_pretrained_networks_take_sequences_as_pictures(hub):
    """A spectrogram has one channel: all but the first convolution and the head is theirs."""
    published = torchvision.models.get_model("resnet18").state_dict()
    torch.save({key: torch.full_like(value, 2) for key, value in published.items()}, _weights_file(hub, "resnet18"))
    state = load_model("resnet18", 10, (32, 33), pretrained=True, seed=0).state_dict()
    assert (state["network.layer1.0.conv1.weight"] == 2).all() and not (state["network.conv1.weight"] == 2).any()


def test_pretrained_weights_that_cannot_be_had(hub):
    file = _weights_file(hub, "squeezenet")

    def message():
        with pytest.raises(UsageError) as caught:
            load_model("squeezenet", 10, (3, 32, 32), pretrained=True)
        assert str(file) in str(caught.value) or (file.name in str(caught.value) and str(hub) in str(caught.value))
        return str(caught.value)

    assert "put squeezenet1_1" in message()
    file.write_bytes(b"half a download")
    assert "delete the file" in message()
    torch.save(torchvision.models.shufflenet_v2_x1_0().state_dict(), file)
    assert "does not contain weights of squeezenet1_1" in message()
    for name in ("cnn", "mlp"):
        with pytest.raises(UsageError, match=f"no pretrained weights for '{name}'"):
            load_model(name, 10, (3, 32, 32), pretrained=True)


@pytest.mark.slow
@pytest.mark.parametrize(("channels", "mean"), [(3, (0.485, 0.456, 0.406)), (1, (0.449,))])
def test_networks_of_timm_start_from_their_published_weights(channels, mean):
    import_beside_torchvision("timm")
    try:
        model = load_model("timm:resnet18.a1_in1k", 1000, (channels, 64, 64), pretrained=True, seed=0)
    except UsageError as error:
        if "cannot download" not in str(error):
            raise
        pytest.skip("the model hub cannot be reached")
    plain = load_model("timm:resnet18", 1000, (channels, 64, 64), seed=0)
    assert model.pixels[0] == pytest.approx(mean) and not hasattr(plain, "pixels")
    published = load_model("timm:resnet18", 10, (3, 64, 64), pretrained=True, seed=1).state_dict()
    own = model.state_dict()
    same = [key for key, value in own.items() if torch.equal(value, published[key])]
    assert set(own) - set(same) == {"fc.weight", "fc.bias"} | ({"conv1.weight"} if channels == 1 else set())
    assert torch.allclose(own["conv1.weight"].sum(1), published["conv1.weight"].sum(1), atol=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "words"), [
    ("resnet18.a9", "set of weights for timm:resnet18 'a9'"), ("coatnet_0_224", "no pretrained weights for coatnet_0"),
    ("resnet19", r"Did you mean 'resnet18'\? Choose from: (\w+, ){19}\w+ and 1?,?\d+ more"),
])  # fmt: skip
def test_names_that_timm_does_not_know(name, words):
    import_beside_torchvision("timm")
    with pytest.raises(UsageError, match=words):
        load_model(f"timm:{name}", 10, (3, 224, 224), pretrained=True)


class _Bomb:
    """Unpickled, it would write a file."""

    def __init__(self, path: Path):
        self.path = path

    def __reduce__(self):
        return Path.touch, (self.path,)


def test_a_weights_file_is_never_unpickled(hub):
    torch.save({"fc.weight": _Bomb(hub / "boom")}, _weights_file(hub, "resnet18"))
    with pytest.raises(UsageError, match="cannot be read"):
        load_model("resnet18", 10, (3, 32, 32), pretrained=True)
    assert not (hub / "boom").exists()
