"""Compute what a frozen pretrained network sees in the images of a run, at a size that suits both.

Legend: n training and validation samples by id, m judged samples, s all samples, F features.
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import re
import statistics
from pathlib import Path
from typing import Any

import torch
from PIL import Image
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.batches import Samples
from decentralized.data.readers.image_files import NeedsImageSize
from decentralized.extras.hub.hub_wrappers import Processor
from decentralized.networks import load_model
from decentralized.networks.input_size import read_input_size, read_required_size
from decentralized.training.core.data_split import load_data
from decentralized.training.core.frozen_features import FrozenNetwork, collect_features, cut_network
from decentralized.training.core.prepared_job import Job
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import cores
from decentralized.utils.process.progress import say_once
from decentralized.utils.registry import NETWORKS, load

SMALLEST_SIDE = 100  # smaller images are enlarged to about this; 224 pixels would cost five times as much
LARGEST_SIDE = 224
MEASURED_FILES = 50
STRIDE = 32  # of a network without patches


def check_judged_data(data: Arrays) -> None:
    """Refuse other data than images with one class each."""
    if not (data.pictures and data.task.one_class and data.channels in (1, 3)):
        raise UsageError("--check_with needs grey or colour images with one class each: remove the flag.")


def compute_features(job: Job, name: str) -> Tensor:
    """Return the features [m, F] of the training, validation and test samples. They are cached."""
    config, data = job.config, job.dataset
    images = read_full_images(config, data)
    network = open_network(name, images)
    network.device = job.initial_ND.device
    network.is_mixed = config.has_bfloat16_features
    if not config.quiet:
        _, _, height, width = network.body.processor.crop  # type: ignore[misc, union-attr]
        say_once(f"the judge, a pretrained network that checks labels, sees the images at {width}x{height} pixels")
    tests = dataclasses.replace(network.samples, inputs_n=images.test_inputs_m, targets_n=images.test_targets_m)

    n = len(images.targets_n)
    ids_m = torch.cat([job.train_ids, job.val_ids, len(data.targets_n) + torch.arange(len(data.test_targets_m))])
    places_m = match_samples(data, images)[ids_m]
    wanted = {"train": places_m[places_m < n], "test": places_m[places_m >= n] - n}
    parts = {"train": network.samples, "test": tests}
    features = collect_features(network, parts, wanted, config.threads or cores(), config.quiet)
    features_mF = torch.cat([features["train"], features["test"]])[places_m]
    if not features_mF.isfinite().all():
        raise UsageError(f"the features of {name} are not finite: choose another network.")
    return features_mF


def read_full_images(config: Config, data: Arrays) -> Arrays:
    """Return the images as pixels, read again if the run may have shrunk them."""
    plain = dataclasses.replace(config, weights=None, scale=True)
    if not config.scale:
        data = load_data(plain)
    check_judged_data(data)
    if not (config.image_size or config.weights) or min(data.inputs_n.shape[2:]) >= LARGEST_SIDE:
        return data
    side = min(max(SMALLEST_SIDE, measure_usual_side(config, data)), LARGEST_SIDE)
    try:
        return load_data(plain, image_size=side, may_stay_small=True)
    except NeedsImageSize as error:
        raise UsageError(f"--check_with cannot hold all images at {side} pixels in memory: use fewer.") from error


def measure_usual_side(config: Config, data: Arrays) -> int:
    """Return the median longer side of some image files. Images that are no files may have any size."""
    sides = []
    for source in data.sources[:: max(1, len(data.sources) // MEASURED_FILES)]:
        path = Path(config.dataset_path or "").expanduser() / source
        with contextlib.suppress(OSError, ValueError), Image.open(path) as image:
            sides.append(max(image.size))
    return statistics.median_high(sides or [LARGEST_SIDE])


def match_samples(data: Arrays, images: Arrays) -> Tensor:
    """Return the place [s] of each sample among the images. At another size, a reader may draw another test set."""
    sources, read_sources = (*data.sources, *data.test_sources), (*images.sources, *images.test_sources)
    if sources == read_sources:
        return torch.arange(len(sources))
    places = {source: place for place, source in enumerate(read_sources)}
    if missing := [source for source in sources if source not in places]:
        raise UsageError(f"the image {missing[0]} cannot be read at its full size: restore it.")
    return torch.tensor([places[source] for source in sources])


def open_network(name: str, images: Arrays) -> FrozenNetwork:
    """Return a pretrained network without its head, which resizes these images itself."""
    load_network = load_timm_network if name.startswith("timm:") else load_hub_network
    try:
        model = load_network(name, tuple(images.inputs_n.shape[1:]))
        mean_C, std_C = map(torch.tensor, model.processor.pixels)
        return cut_network(model, Samples(images.inputs_n, images.targets_n, mean_C, std_C))
    except UsageError as error:
        cause = re.sub(r"--model |(: |, or )use --no-pretrained.*", "", str(error))  # that advice is for stage 1
        raise UsageError(f"--check_with: {cause}") from error


def digest_network(name: str) -> str:
    """Return the digest of a pretrained network's weights and settings. Raise UsageError if it cannot be loaded."""
    if name.startswith("timm:"):
        model: Any = load_timm_network(name, (3, LARGEST_SIDE, LARGEST_SIDE))
        return str(model.published["digest"])
    return str(open_hub_network(name).digest_encoder())


def open_hub_network(name: str) -> Any:
    """Return the function that builds a network of transformers. Refuse one that is not for images."""
    build = load(NETWORKS, name, "model")
    if getattr(build, "takes", "") == "texts":
        raise UsageError(f"{name} is not a network for images: choose one, such as hf:facebook/dinov2-small.")
    return build


def load_hub_network(name: str, shape: tuple[int, ...]) -> Any:
    """Return a network of transformers. It keeps its own size if it refuses a smaller one."""
    open_hub_network(name)
    model: Any = load_model(name, 2, shape, pretrained=True, seed=0).eval()
    own_side = max(model.processor.crop[2:])
    patch = getattr(model.network.config, "patch_size", None)
    side = choose_side(shape, own_side, patch if isinstance(patch, int) else STRIDE)
    processor = dataclasses.replace(model.processor, size=(side, side), crop=(0, 0, side, side))
    with contextlib.suppress(ValueError, RuntimeError, AssertionError), torch.no_grad():
        trial = copy.deepcopy(model.network)  # a Swin shrinks its windows for good
        trial(pixel_values=processor.prepare_images(torch.zeros(1, *shape)))
        model.processor = processor
    return model


def load_timm_network(name: str, shape: tuple[int, ...]) -> Any:
    """Return a network of timm. DINO has learned from small crops too, whatever size timm ties its weights to."""
    side = None if "dino" in name else read_required_size(name)
    side = side or choose_side(shape, read_input_size(name) or LARGEST_SIDE, 14 if "patch14" in name else STRIDE)
    model: Any = load_model(name, 2, (3, side, side), pretrained=True, seed=0)
    mean_C, std_C = model.pixels
    model.processor = Processor((side, side), (0, 0, side, side), "bicubic", mean_C, std_C, channels=shape[0])
    model.register_forward_pre_hook(model.processor)
    return model


def choose_side(shape: tuple[int, ...], own_side: int, stride: int) -> int:
    """Return the side at which a network sees images of this shape: a multiple of its stride."""
    side = min(max(SMALLEST_SIDE, *shape[1:]), LARGEST_SIDE)
    return min(own_side, stride * round(side / stride))


def choose_training_side(name: str) -> int | None:
    """Return the ``--image_size`` at which to train a judge's network; None if its own size suits. timm ties DINO's
    weights to 518 pixels, which would cost five times as much."""
    return LARGEST_SIDE if name.startswith("timm:") and "dino" in name else None


def try_judge(name: str, job: Job) -> None:
    """Raise :class:`UsageError` if this network cannot judge the images of a job."""
    open_network(name, read_full_images(job.config, job.dataset))
