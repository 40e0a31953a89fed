"""Networks of installed libraries by their names there: ``--model torchvision:NAME`` and ``--model timm:NAME``.

Their last layer is made for the number of outputs, their first one for the channels of the images; a convolution as the
last layer becomes a linear one, which is the same network with its pooling first.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable
from typing import Any

from torch import nn

from decentralized.utils.errors import UsageError, unknown_name

Build = Callable[[int, tuple[int, ...]], nn.Module]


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
        return with_channels(model, shape[0])

    return build


def of_timm(name: str) -> Build:
    """A network of timm, where that is installed: ``NAME``, or ``NAME.TAG`` of certain weights."""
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

    def build(num_outputs: int, shape: tuple[int, ...], pretrained: bool = False) -> nn.Module:
        if pretrained and not tags:
            raise UsageError(
                f"timm has no pretrained weights for {name}: remove --pretrained, or choose another network."
            )
        options = {"num_classes": num_outputs, "in_chans": shape[0], "pretrained": pretrained}

        def create() -> nn.Module:
            try:
                return timm.create_model(name, img_size=shape[1:], **options)
            except TypeError:  # those that take images of any size do not know img_size
                return timm.create_model(name, **options)

        try:
            model: Any = _built(f"timm:{name}", shape, create)
        except OSError as error:
            reason = str(error).partition("\n")[0]
            raise UsageError(
                f"cannot download the weights of timm:{name} ({reason.rstrip('.')}): remove --pretrained."
            ) from error
        if pretrained:  # timm fits the first layer to the channels, and keeps a head of as many classes
            model.reset_classifier(num_outputs)
            model.has_new_head = True
            mean_C, std_C = (model.pretrained_cfg[key] for key in ("mean", "std"))
            model.pixels = tuple(
                tuple(value_C) if shape[0] == len(value_C) else (sum(value_C) / len(value_C),) * shape[0]
                for value_C in (mean_C, std_C)
            )
        return model

    return build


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
