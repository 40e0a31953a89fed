"""Runs of published networks: their folder is complete, and they are bound to the weights that they train on."""

import shutil

import numpy as np
import pandas as pd
import pytest
import torch

import decentralized as dl
from decentralized.training import predict
from decentralized.utils.errors import UsageError
from tests.command import says
from tests.extras.hub.test_published_networks import (
    LABELS,
    PROCESSORS,
    TOKENS_BT,
    of_timm,  # noqa: F401, a fixture
    publish,
    run_alone,
)
from tests.training.setup.test_start_weights import STILL, UNMATCHED, continue_run, train

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings(f"error:{UNMATCHED}"),
    pytest.mark.filterwarnings("error:--weights"),
    pytest.mark.filterwarnings("ignore:the model always gives"),
]
IMAGES = torch.randint(256, (60, 3, 12, 12), generator=torch.Generator().manual_seed(0), dtype=torch.uint8)
CLASSES = np.array(list(LABELS.values()) * 20)


@pytest.fixture(autouse=True)
def own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def write_texts(file, labels=CLASSES):
    draw = np.random.default_rng(0)
    texts = [" ".join(draw.choice("the film was good bad fine dull a".split(), 6)) for _ in labels]
    pd.DataFrame({"text": texts, "label": labels}).to_csv(file, index=False)
    return file


def prepare(tmp_path, name):
    """Publish a network, and return its name, data for it with their flags, and inputs."""
    publish(tmp_path / "net", name)
    if name in PROCESSORS:
        return f"hf:{tmp_path / 'net'}", (IMAGES, CLASSES), {}, IMAGES[:3]
    return f"hf:{tmp_path / 'net'}", write_texts(tmp_path / "texts.csv"), {"dataset_name": "text"}, TOKENS_BT


@pytest.mark.ci_every(2)
@pytest.mark.ci_every(2)
@pytest.mark.parametrize(
    "name, trainable",
    [
        ("bert", "lora"), ("distilbert", "head"), ("tuned", "all"), ("tuned_gpt2", "lora"), ("gpt2", "lora"),
        ("llama", "all"), ("vit", "lora"), ("dinov2", "head"), ("resnet", "all"),
    ],
)  # fmt: skip
def test_the_folder_is_complete_and_its_model_trains_on(tmp_path, name, trainable):
    model, data, flags, inputs = prepare(tmp_path, name)
    flags |= {"partition": "iid"}
    first = train(tmp_path, data, model, trainable=trainable, epochs=2, lr=0.01, **flags)
    expected = first.model(inputs)
    for k, more in enumerate(("lora", "all") if name != "resnet" else ("head",)):
        second = continue_run("file", first, data, trainable=more, name=f"file {k}", **flags)
        torch.testing.assert_close(second.model(inputs), expected, atol=1e-4, rtol=1e-4)
    shutil.rmtree(tmp_path / "net")
    moved = dl.open(shutil.move(first.folder, tmp_path / "moved"))
    assert torch.equal(moved.model(inputs), expected) and moved.workers[1].model(inputs).shape == expected.shape
    third = continue_run("module", moved, data, trainable="head" if name == "resnet" else "all", **flags)
    torch.testing.assert_close(third.model(inputs), expected, atol=1e-4, rtol=1e-4)
    assert predict.open_model(third.folder).blueprint["model"] == model  # and not the name of an object


def test_a_changed_processor_changes_no_stored_model_and_ends_the_run(tmp_path, transformers):
    model, data, _, inputs = prepare(tmp_path, "resnet")
    first = train(tmp_path, data, model, epochs=1)
    expected = first.model(inputs)
    kind, settings = PROCESSORS["resnet"]
    getattr(transformers, kind)(**settings | {"size": {"shortest_edge": 24}}).save_pretrained(tmp_path / "net")
    assert torch.equal(dl.open(first.folder).model(inputs), expected)
    with pytest.raises(UsageError, match="pretrained weights differ"):
        train(tmp_path, data, model, epochs=1)


def test_a_run_is_bound_to_its_published_weights(tmp_path):
    model, data, _, _ = prepare(tmp_path, "tuned")
    first = train(tmp_path, data, model, trainable="all", epochs=1)
    assert set(first.record["published"]) == {"revision", "digest"}
    assert train(tmp_path, data, model, trainable="all", epochs=2).summary["epochs"] == 2
    publish(tmp_path / "net", "tuned", seed=1)
    for go_on in (lambda: train(tmp_path, data, model, trainable="all", epochs=3), lambda: first.scores("if")):
        with pytest.raises(UsageError, match="pretrained weights differ"):
            go_on()


@pytest.mark.parametrize("trainable", ["lora", "head", "all"])
def test_a_tuned_classifier_keeps_its_classes(tmp_path, trainable):
    """They are published as pos, neg, mixed, and a run sorts them."""
    expected_BC = torch.stack(run_alone(publish(tmp_path / "net", "tuned")))
    run = train(tmp_path, write_texts(tmp_path / "a.csv"), f"hf:{tmp_path / 'net'}", trainable=trainable, **STILL)
    torch.testing.assert_close(run.model(TOKENS_BT), expected_BC[:, [2, 1, 0]], atol=1e-6, rtol=1e-4)


def test_a_tuned_classifier_names_the_classes_that_differ(tmp_path):
    expected_BC = torch.stack(run_alone(publish(tmp_path / "net", "tuned")))
    data = write_texts(tmp_path / "a.csv", ["NEG", "POS"] * 30)
    with says("no class mixed"):
        run = train(tmp_path, data, f"hf:{tmp_path / 'net'}", **STILL)
    torch.testing.assert_close(run.model(TOKENS_BT), expected_BC[:, [1, 0]], atol=1e-6, rtol=1e-4)
    with says("its outputs are pos, neg, mixed, so its last layer is new"):
        train(tmp_path, write_texts(tmp_path / "b.csv", ["cat", "dog"] * 30), run.config["model"], "pets", epochs=1)
    with says("new class for other"):
        more = continue_run("module", run, write_texts(data, ["NEG", "POS", "other"] * 20), dataset_name="text")
    torch.testing.assert_close(more.model(TOKENS_BT)[:, :2], run.model(TOKENS_BT))
    assert len(predict.open_model(more.folder).blueprint["hub"]["config"]["id2label"]) == 3


@pytest.mark.ci_every(2)
@pytest.mark.parametrize("size", [None, 32])
def test_a_frozen_network_of_timm_trains_on_at_its_size(tmp_path, of_timm, size):  # noqa: F811
    flags = {"image_size": size} if size else {}
    first = train(tmp_path, (IMAGES, CLASSES), "timm:test_vit.r160_in1k", protocol="ridge", epochs=1, **flags)
    assert first.record["published"]["digest"] and ("sizes" in first.model.blueprint) == (size is None)
    for way in ("file", "module"):
        second = continue_run(way, first, (IMAGES, CLASSES), name=way)
        torch.testing.assert_close(second.model(IMAGES[:3]), first.model(IMAGES[:3]), atol=1e-3, rtol=1e-3)


def test_an_exported_adapter_is_a_network_to_start_from(tmp_path):
    model, data, _, inputs = prepare(tmp_path, "tuned")
    first = train(tmp_path, data, model, epochs=2)
    second = train(tmp_path, data, f"hf:{first.export(tmp_path / 'adapter', adapter=True)}", "second", **STILL)
    torch.testing.assert_close(second.model(inputs), first.model(inputs), atol=1e-5, rtol=1e-4)
