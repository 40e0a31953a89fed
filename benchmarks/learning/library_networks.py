"""Try the smallest network of every classification family of torchvision, and a small one of 20 families of timm.

    python -m benchmarks.learning.library_networks
    python -m benchmarks.learning.library_networks --models timm:dla34 --starts random

Two workers make one step on a few random images. The model file must then give the test predictions and the test loss
that the run has recorded, and IF must score every training sample. Random weights stand in for the published ones, so
nothing is downloaded. The command skips the networks that its record lists as working.
"""

from __future__ import annotations

import importlib
import json
import os
import tempfile
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from pathlib import Path
from unittest import mock

import numpy as np
import torch
from torch import nn

import decentralized as dl
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.networks.input_size import read_required_size
from decentralized.storage.run_files import read_predictions
from decentralized.utils.errors import UsageError, in_short

OF_TORCHVISION = """
    alexnet convnext_tiny densenet121 efficientnet_b0 efficientnet_v2_s googlenet inception_v3 maxvit_t mnasnet0_5
    mobilenet_v2 mobilenet_v3_small regnet_y_400mf resnet18 resnext50_32x4d shufflenet_v2_x0_5 squeezenet1_1 swin_t
    swin_v2_t vgg11 vit_b_16 wide_resnet50_2
""".split()
OF_TIMM = """
    convnext_atto deit_tiny_distilled_patch16_224 dla46x_c dpn68 edgenext_xx_small efficientformerv2_s0
    efficientnet_lite0 efficientvit_b0 fastvit_t8 ghostnet_100 levit_128s mobilenetv3_small_050 mobilevit_xxs
    regnetx_002 repvit_m0_9 resnet10t resnetv2_18 swiftformer_xs swin_tiny_patch4_window7_224 vit_tiny_patch16_224
""".split()
MODELS = (*(f"timm:{name}" for name in OF_TIMM), *(f"torchvision:{name}" for name in OF_TORCHVISION))
STARTS = ("pretrained", "random")
SIDE = 96  # Inception needs 75 pixels
WORKS = "works"


class Options(OwnOptions):
    models: tuple[str, ...] = option(MODELS, "the networks")
    starts: tuple[str, ...] = option(("pretrained",), "the weights that they start from", names=STARTS)
    out: str = option("results/benchmarks/library_networks.json", "the record, from which the command resumes")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print a row for each network and start."""
    path = Path(options.out)
    record = json.loads(path.read_text(encoding="utf-8")) if path.is_file() else {}
    yield Table(["network", "start", "result"])
    for start in options.starts:
        results = record.setdefault(start, {})
        for model in options.models:
            if results.get(model) != WORKS:
                results[model] = try_network(model, is_pretrained=start == "pretrained")
                yield record
            yield [model, start, results[model]]


def try_network(model: str, is_pretrained: bool) -> str:
    """Return that a network works, or why it does not."""
    try:
        side = read_required_size(model) or SIDE
        with tempfile.TemporaryDirectory() as folder:
            with publish_stand_in(model, side, Path(folder)) if is_pretrained else nullcontext():
                check_run(model, side, is_pretrained, Path(folder))
    except UsageError as error:
        return f"refused: {error}"
    except Exception as error:
        traceback.print_exc()
        return f"FAILED: {in_short(error)}"
    return WORKS


def check_run(model: str, side: int, is_pretrained: bool, folder: Path) -> None:
    """Train, reload and score a network. Raise an AssertionError if a result is wrong."""
    images = np.random.default_rng(0).integers(256, size=(8, 3, side, side), dtype=np.uint8)
    labels = np.arange(8) % 2
    run = dl.train(
        (images[:6], labels[:6], images[6:], labels[6:]), model=model, pretrained=is_pretrained,
        image_size=side, workers=2, partition="iid", val_fraction=0.34, batch_size=2, max_rounds=1,
        lr=1e-3, engine="loop", plots=False, quiet=True, results_dir=folder,
    )  # fmt: skip
    outputs_2C = run.model(torch.from_numpy(images[6:])).detach()  # built from the model file
    np.testing.assert_array_equal(outputs_2C.argmax(1), read_predictions(run.stage)[1])
    # The run has evaluated in another memory layout, and deep random networks magnify the rounding.
    loss = nn.functional.cross_entropy(outputs_2C, torch.from_numpy(labels[6:]))
    np.testing.assert_allclose(loss, run.history["consensus_test_loss"].iloc[-1], rtol=1e-3)
    scores = run.scores("if").dropna()
    assert len(scores) == 4 and np.isfinite(scores).all() and scores.any(), f"the scores are {list(scores)}"


@contextmanager
def publish_stand_in(model: str, side: int, folder: Path) -> Iterator[None]:
    """Let a library find random weights in place of its published ones."""
    from decentralized.utils.torchvision_shim import torchvision

    library, _, name = model.partition(":")
    torch.manual_seed(0)
    if library == "timm":
        timm = importlib.import_module("timm")
        path = folder / "published.pth"
        save_stand_in(timm.create_model(name), side, path)
        create = partial(timm.create_model, pretrained_cfg_overlay={"file": str(path), "custom_load": False})
        with mock.patch.object(timm, "create_model", create):
            yield
    else:
        url = torchvision.models.get_model_weights(name).DEFAULT.url
        options = {"aux_logits": False, "init_weights": False} if name in ("googlenet", "inception_v3") else {}
        save_stand_in(torchvision.models.get_model(name, **options), side, folder / "hub/checkpoints" / Path(url).name)
        with mock.patch.dict(os.environ, TORCH_HOME=str(folder)):
            yield


@torch.no_grad()
def save_stand_in(network: nn.Module, side: int, path: Path) -> None:
    """Save a network with the statistics of one batch. Under BatchNorm's initial ones, features vanish or explode."""
    torch.optim.swa_utils.update_bn([torch.randn(4, 3, side, side)], network)
    path.parent.mkdir(parents=True, exist_ok=True)
    torch.save(network.state_dict(), path)


if __name__ == "__main__":
    raise SystemExit(main())
