"""Decide how a run adapts a published network for images (networks/fine_tuning.py), and say it."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from torch import Tensor

from decentralized.data.core.file_search import listed
from decentralized.data.tasks.task import Task
from decentralized.networks import head
from decentralized.networks.fine_tuning import (
    FEATURE_NORM,
    HAVE_TWO_STEMS,
    HEAD,
    PUBLISHED_STEM,
    REGRESSION_NORM,
    SMALL_STEM,
    SMALLEST_SIDE,
    Adaptation,
    NormalizeFeatures,
    enlarge_shape,
    find_stem_kernel,
    keep_published_stem,
)
from decentralized.networks.frozen_parts import list_fixed_layers
from decentralized.networks.input_size import read_required_size
from decentralized.networks.weight_files import read_state
from decentralized.training.core.prepared_job import Job
from decentralized.training.core.start_model import find_meaning_of_weights
from decentralized.utils.args import Config
from decentralized.utils.config.network_kinds import is_fine_tuning, is_published
from decentralized.utils.errors import spell_flags
from decentralized.utils.process.progress import say_once
from decentralized.utils.registry import NETWORKS, PRETRAINED, load

SIDE = 128  # a ResNet then has the feature maps, and the cost, of its form for 32 pixels
SQUEEZENET_SIDE = 16  # of smaller images, half of its layers see a single pixel


def plan_adaptation(config: Config, task: Task, shape: tuple[int, ...]) -> Adaptation:
    """Return how a run's network is adapted."""
    if not is_published(config.model):
        return {}
    if config.weights:
        return follow_weights(config, task, shape)
    if is_fine_tuning(vars(config)):
        return plan_fine_tuning(config, task)
    if config.pretrained:
        return plan_frozen(config, shape)
    return {"side": SQUEEZENET_SIDE} if config.model == "squeezenet" and max(shape) < SQUEEZENET_SIDE else {}


def plan_frozen(config: Config, shape: tuple[int, ...]) -> Adaptation:
    """Return the published first layer, for which small images are enlarged. timm's networks do that themselves."""
    adaptation = keep_published_stem(config.model)
    if not config.model.startswith("timm:"):
        if max(shape) < (side := choose_side(config)):
            adaptation["side"] = side
    return adaptation


def choose_side(config: Config) -> int:
    """Return the side to which a pretrained network enlarges smaller images."""
    return max(SMALLEST_SIDE, config.image_size or read_required_size(config.model) or SIDE)


def follow_weights(config: Config, task: Task, shape: tuple[int, ...]) -> Adaptation:
    """Let the file of ``--weights`` decide the first layer and the head."""
    start = find_meaning_of_weights(config)
    if start is not None and "adaptation" in start.blueprint:
        adaptation: Adaptation = start.blueprint["adaptation"].copy()
        if "side" in adaptation and config.image_size:
            adaptation["side"] = max(config.image_size, min(SMALLEST_SIDE, adaptation["side"]))
        if "feature_norm" in adaptation and start.task.kind != task.kind:
            adaptation["feature_norm"] = choose_feature_norm(task)
        return adaptation

    state = read_state(Path(str(config.weights)))
    kernel = find_stem_kernel(state)
    if config.model in HAVE_TWO_STEMS and kernel == 3:
        return {"stem_side": SMALL_STEM} if max(shape) > SMALL_STEM else {}
    if start is None and not config.pretrained and not config.quiet:
        say_once(spell_flags("if --weights come from ImageNet, add --pretrained for their normalization and defaults"))
    if any(f".{HEAD}." in name for name in state):
        return plan_fine_tuning(config, task)
    if start is None and is_fine_tuning(vars(config)):
        adaptation = plan_fine_tuning(config, task)
        if has_fitting_head(config, state, task.num_outputs):
            del adaptation["feature_norm"]  # the file's head fits, and has learned from plain features
        return adaptation
    return keep_published_stem(config.model) if kernel or config.pretrained else {}


def has_fitting_head(config: Config, state: Mapping[str, Tensor], num_outputs: int) -> bool:
    """Return whether the tensors of ``--weights`` include a head for so many outputs."""
    if config.model.startswith("timm:"):
        load(NETWORKS, config.model, "model")  # refuses an unknown name, and names a missing package
        from decentralized.extras.hub.timm_heads import has_timm_head

        return has_timm_head(state, config.model.removeprefix("timm:"), num_outputs)
    return any(tensor.dim() == 2 and len(tensor) == num_outputs for tensor in state.values())


def choose_feature_norm(task: Task) -> float:
    """Return the length of the features that suits the loss of a task."""
    return REGRESSION_NORM if task.kind == "regression" else FEATURE_NORM


def plan_fine_tuning(config: Config, task: Task) -> Adaptation:
    """Return all adaptations."""
    adaptation = Adaptation(side=choose_side(config), has_fixed_statistics=True, feature_norm=choose_feature_norm(task))
    if config.model in PRETRAINED:
        adaptation["stem_side"] = PUBLISHED_STEM
    return adaptation


def describe_adaptation(job: Job) -> str | None:
    """Return a line on the fine-tuning, or on the fixed statistics of a user's network; None for other runs."""
    config = job.config
    adaptation = job.blueprint.get("adaptation", {})
    if layers := job.blueprint.get("fixed_statistics"):
        return f"BatchNorm keeps its statistics where your code has called eval(): {listed(layers, most=3)}"
    if not adaptation.get("has_fixed_statistics") or config.trainable != "all":
        return None

    is_new = config.pretrained and not config.weights
    parts = ["published first layer and normalization" if is_new else "first layer as loaded"]
    shape = job.samples.shape
    if len(shape) == 3 and (enlarged := enlarge_shape(shape, adaptation["side"])) != shape:
        parts.append(f"batches enlarged to {enlarged[2]}x{enlarged[1]} pixels (--image_size)")
    if list_fixed_layers(job.model):
        parts.append("fixed BatchNorm statistics")
    if any(isinstance(layer, NormalizeFeatures) for layer in job.model.modules()):
        parts.append(f"head {'as loaded' if head(job.model).weight.any() else 'from zero'} on normalized features")
    flags = f"--lr {config.lr:g} --momentum {config.momentum:g} --epochs {config.epochs:g}"
    start = "; the start depends on no training sample" if is_new else ""
    return f"fine-tuning: {', '.join(parts)}; {flags}{start}"
