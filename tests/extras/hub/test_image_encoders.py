"""The networks that people name as judges give the features that transformers gives. All are tiny and random."""

from types import SimpleNamespace

import httpx
import pytest
import torch
from PIL import Image

import decentralized as dl
from decentralized.extras.judge.judge_features import digest_network, open_network
from decentralized.networks import features, load_model
from decentralized.utils.errors import UsageError
from tests.extras.hub.test_published_networks import COLOURS, SIZES, TEXT, check_rebuilt, publish

pytestmark = pytest.mark.slow

VISION = SIZES | {"image_size": 16, "patch_size": 8}
DUAL = {"vision_config": VISION, "text_config": TEXT | {"bos_token_id": 0, "eos_token_id": 2}}
SWIN = {"embed_dim": 8, "depths": [1, 1, 1, 1], "num_heads": [1, 1, 1, 1]}


def publish_encoder(transformers, folder, kind, options, side=16):
    torch.manual_seed(0)
    kind = getattr(transformers, kind)
    network = kind(kind.config_class(**options)).eval()
    network.save_pretrained(folder)
    processor = transformers.ViTImageProcessor(size={"height": side, "width": side}, **COLOURS)
    processor.save_pretrained(folder)
    return network, processor


def judge_images(name, images):
    frozen = open_network(name, SimpleNamespace(inputs_n=images, targets_n=torch.zeros(len(images))))
    return frozen.compute_inputs(images)


def draw_images(side):
    return torch.randint(255, (2, 3, side, side), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))


@pytest.mark.parametrize("kind, options", [
    ("CLIPModel", DUAL), ("CLIPVisionModelWithProjection", VISION), ("SiglipModel", DUAL),
    ("SiglipVisionModel", VISION), ("DINOv3ViTModel", VISION | {"num_register_tokens": 2}),
    ("DINOv3ConvNextModel", {"hidden_sizes": [8], "depths": [1]}),
])  # fmt: skip
def test_an_encoder_gives_its_pooled_output(kind, options, transformers, tmp_path):
    network, processor = publish_encoder(transformers, tmp_path / "hub", kind, options)
    images = draw_images(16)
    pixels = processor([Image.fromarray(image.permute(1, 2, 0).numpy()) for image in images], return_tensors="pt")
    expected = getattr(network, "vision_model", network)(**pixels).pooler_output
    name = f"hf:{tmp_path / 'hub'}"
    torch.testing.assert_close(judge_images(name, images), expected, atol=1e-4, rtol=1e-4)

    model = load_model(name, 3, (3, 16, 16), pretrained=True, seed=0).eval()
    torch.testing.assert_close(features(model, pixels.pixel_values), expected)
    assert digest_network(name) == digest_network(name)
    check_rebuilt(model, 3, pixels.pixel_values, tmp_path / "hub")


@pytest.mark.parametrize("trainable", ["all", "lora"])
def test_dinov3_is_fine_tuned_without_random_positions(trainable, transformers, tmp_path):
    options = VISION | {"num_register_tokens": 2, "pos_embed_shift": 0.1, "pos_embed_jitter": 1.5}
    publish_encoder(transformers, tmp_path / "hub", "DINOv3ViTModel", options)
    flags = {"model": f"hf:{tmp_path / 'hub'}", "trainable": trainable, "workers": 2, "epochs": 1, "max_train": 40}
    runs = [dl.train(**flags, results_dir=tmp_path / name, quiet=True) for name in "ab"]
    assert runs[0].summary["test_loss"] == runs[1].summary["test_loss"]


def test_a_swin_that_refuses_small_images_gets_its_own_size(transformers, tmp_path):
    network, processor = publish_encoder(transformers, tmp_path, "SwinModel", SWIN, side=224)
    images = torch.nn.functional.interpolate(draw_images(2).float(), 128, mode="bilinear").byte()
    pixels = processor([Image.fromarray(image.permute(1, 2, 0).numpy()) for image in images], return_tensors="pt")
    expected = network(**pixels).pooler_output
    torch.testing.assert_close(judge_images(f"hf:{tmp_path}", images), expected, atol=0.02, rtol=0)


@pytest.mark.parametrize("kind", ["DeiTForImageClassificationWithTeacher", "ViTMAEModel"])
def test_a_network_without_one_pooled_output_is_refused_with_its_twin(kind, transformers, tmp_path):
    publish_encoder(transformers, tmp_path, kind, VISION)
    with pytest.raises(UsageError, match="as timm:NAME"):
        judge_images(f"hf:{tmp_path}", draw_images(16))


def test_a_folder_may_begin_with_a_tilde(tmp_path, monkeypatch):
    publish(tmp_path / "tiny", "dinov2")
    monkeypatch.setenv("HOME", str(tmp_path))
    assert digest_network("hf:~/tiny") == digest_network(f"hf:{tmp_path / 'tiny'}")


@pytest.mark.parametrize("name", ["timm:test_resnet.r160_in1k", "hf:owner/gated"])
def test_a_gated_repository_names_the_login(name, transformers, monkeypatch):
    from huggingface_hub.errors import GatedRepoError

    def refuse(*_, **__):
        raise GatedRepoError("401", response=httpx.Response(401, request=httpx.Request("GET", "http://127.0.0.1")))

    monkeypatch.setattr("timm.models._hub.hf_hub_download", refuse)
    monkeypatch.setattr("transformers.utils.hub.hf_hub_download", refuse)
    with pytest.raises(UsageError, match="hf auth login"):
        judge_images(name, draw_images(16))
