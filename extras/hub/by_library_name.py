"""Networks of installed libraries by their names there: ``--model torchvision:NAME`` and ``--model timm:NAME``.

Their last layer is made for the number of outputs, their first one for the channels of the images. A convolution as the
last layer becomes a linear one, and so do several heads (timm_heads.py).
"""

from __future__ import annotations

import dataclasses
import importlib
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from torch import Tensor, nn

from decentralized.extras.hub.hub_files import GATED, WEIGHTS, is_gated
from decentralized.extras.hub.hub_settings import read_timm_processor
from decentralized.extras.hub.hub_wrappers import Processor
from decentralized.extras.hub.timm_heads import attach_head, has_unusual_head, list_head_names
from decentralized.networks.pretrained import digest_published
from decentralized.utils.errors import UsageError, unknown_name

POSITIONS = re.compile("pos_embed|rel_pos|relative_position|attention_biases")  # in the names of timm's tensors
Build = Callable[[int, tuple[int, ...]], nn.Module]


class PoolIfNeeded(nn.AdaptiveAvgPool2d):
    """Skip a pooling that changes nothing, because CUDA has no deterministic derivative for it."""

    output_size: tuple[int, int]

    def forward(self, maps_BCHW: Tensor) -> Tensor:
        # torch.fx passes no tensor, and TorchScript knows no super().
        if isinstance(maps_BCHW, Tensor) and list(maps_BCHW.shape[-2:]) == list(self.output_size):
            return maps_BCHW
        return nn.functional.adaptive_avg_pool2d(maps_BCHW, self.output_size)


def of_torchvision(name: str) -> Build:
    """A classification network of torchvision."""
    from decentralized.utils.torchvision_shim import torchvision  # takes seconds: only where it is needed

    models = torchvision.models
    names = models.list_models(module=models)
    if name not in names:
        raise unknown_name("network of torchvision", name, names)

    def build(num_outputs: int, shape: tuple[int, ...]) -> nn.Module:
        options: dict[str, object] = {"num_classes": num_outputs}
        if name.startswith("vit_"):
            options["image_size"] = shape[-1]
        if name in ("googlenet", "inception_v3"):
            options |= {"aux_logits": False, "init_weights": True}
        model = _built(f"torchvision:{name}", shape, lambda: models.get_model(name, weights=None, **options))
        if not any(isinstance(module, nn.Linear) for module in model.modules()):  # SqueezeNet
            last = [module for module in model.modules() if isinstance(module, nn.Conv2d)][-1]
            head = nn.Linear(last.in_channels, num_outputs)
            nn.init.normal_(head.weight, std=0.01)
            nn.init.zeros_(head.bias)
            model.classifier = nn.Sequential(nn.Dropout(0.5), nn.AdaptiveAvgPool2d(1), nn.Flatten(), head)
        if isinstance(model, models.VGG | models.AlexNet):
            model.avgpool = PoolIfNeeded(model.avgpool.output_size)
        return with_channels(model, shape[0])

    return build


def of_timm(name: str) -> Build:
    """A network of timm, where that is installed: ``NAME``, or ``NAME.TAG`` of certain weights. One that
    ``is_frozen`` resizes and crops images as timm does for these weights."""
    from decentralized.utils.torchvision_shim import torchvision  # noqa: F401  timm imports it

    try:
        timm: Any = importlib.import_module("timm")
    except ImportError as error:
        raise UsageError(f"--model timm:{name} needs the package timm: pip install timm.") from error
    architecture, _, tag = name.partition(".")
    if architecture not in timm.list_models():
        raise unknown_name("network of timm", architecture, timm.list_models())
    tags = [known.partition(".")[2] for known in timm.list_pretrained(f"{architecture}.*")]
    if tag and tag not in tags:
        raise unknown_name(f"set of weights for timm:{architecture}", tag, tags)

    def build(
        num_outputs: int,
        shape: tuple[int, ...],
        pretrained: bool = False,
        is_frozen: bool = False,
        ignores_border: bool = False,  # this and the next two are for stored models: networks/model_upgrade.py
        keeps_timm_head: bool = False,
        has_reset_head: bool = False,
    ) -> nn.Module:
        if pretrained and not tags:
            raise UsageError(
                f"timm has no pretrained weights for {name}: use --no-pretrained, or choose another network."
            )
        options = {"num_classes": num_outputs, "in_chans": shape[0], "pretrained": pretrained}

        def create() -> nn.Module:
            if is_frozen:  # as its weights were trained; grey images get their colours
                return timm.create_model(name, **options | ({"in_chans": None} if shape[0] == 1 else {}))
            try:
                return timm.create_model(name, img_size=shape[1:], **options)
            except TypeError:  # those that take images of any size do not know img_size
                return timm.create_model(name, **options)

        try:
            model: Any = _built(f"timm:{name}", shape, create)
        except OSError as error:
            if is_gated(error):
                raise UsageError(f"cannot download the weights of timm:{name}: {GATED}.") from error
            reason = str(error).partition("\n")[0]
            raise UsageError(
                f"cannot download the weights of timm:{name} ({reason.rstrip('.')}): use --no-pretrained."
            ) from error
        if not hasattr(model, "reset_classifier"):
            raise UsageError(f"timm:{name} is an encoder without a classifier: choose another network.")
        processor = read_timm_processor(model.pretrained_cfg, shape, ignores_border) if is_frozen else None
        if pretrained:
            model.published = identify_timm_weights(model, processor)
        if not keeps_timm_head and has_unusual_head(model):
            attach_head(model, num_outputs)
        elif pretrained or has_reset_head:  # timm keeps a published head of as many classes
            model.reset_classifier(num_outputs)
        if pretrained:
            model.has_new_head = True
            mean_C, std_C = (model.pretrained_cfg[key] for key in ("mean", "std"))
            model.pixels = tuple(
                tuple(value_C) if shape[0] == len(value_C) else (sum(value_C) / len(value_C),) * shape[0]
                for value_C in (mean_C, std_C)
            )
        if processor:
            model.register_forward_pre_hook(processor)  # a hook, so that the tensors keep timm's names
        return model

    return build


def identify_timm_weights(model: Any, processor: Processor | None) -> dict[str, str | None]:
    """Return the revision and the digest of what timm has loaded. Its head is not used. Its tables of positions are
    left out too: they are interpolated for other sizes of images, which machines round differently."""
    said = model.pretrained_cfg
    heads = list_head_names(said.get("classifier"))
    prefixes = tuple(f"{head}." for head in heads)
    state = {key: value for key, value in model.state_dict().items() if not key.startswith(prefixes)}
    loaded = {key: value for key, value in state.items() if not POSITIONS.search(key)}
    digest = digest_published(loaded, [said["mean"], said["std"], processor and dataclasses.asdict(processor)])
    hub, file = said.get("hf_hub_id"), None
    if hub and not said.get("file"):
        file = importlib.import_module("huggingface_hub").try_to_load_from_cache(hub, WEIGHTS)
    return {"revision": Path(file).parent.name if isinstance(file, str) else None, "digest": digest}


def _built(name: str, shape: tuple[int, ...], create: Callable[[], nn.Module]) -> nn.Module:
    """A network, or a line on why it does not take such images."""
    try:
        return create()
    except OSError:  # a download, whose errors are ValueErrors too
        raise
    except (ValueError, AssertionError, RuntimeError) as error:
        size = " x ".join(map(str, shape[1:]))
        raise UsageError(f"{name} does not accept images of {size} pixels ({error}): change --image_size.") from error


def with_channels(model: nn.Module, channels: int) -> nn.Module:
    """The network with a first convolution for so many channels."""
    name, first = next((name, m) for name, m in model.named_modules() if isinstance(m, nn.Conv2d))
    if first.in_channels != channels:
        path, _, leaf = name.rpartition(".")
        same: dict[str, Any] = {key: getattr(first, key) for key in ("kernel_size", "stride", "padding")}
        fresh = nn.Conv2d(channels, first.out_channels, **same, bias=first.bias is not None)
        setattr(model.get_submodule(path), leaf, fresh)
    return model
