"""Read how a published network is to be used: the size of its images, the ends of its texts, and their pooling."""

from __future__ import annotations

import dataclasses
import importlib
import warnings
from collections.abc import Mapping, Sequence
from typing import Any

import torch
from PIL import Image
from torch import Tensor

from decentralized.networks.architectures.hub_wrappers import ACTIVATIONS, POOLINGS, Processor
from decentralized.utils.errors import UsageError
from decentralized.utils.hub import CONFIG, read_settings, read_tokenizer
from decentralized.utils.stored.formats import FORMAT, Rules

BILINEAR = 2  # as Pillow numbers interpolations
WARPED_FROM = 384  # pixels, from which on the processor of ConvNeXt and ResNet does not crop
OTHER_CROP = 0.015  # of white: the mean difference in a ramp that no interpolation explains
EMBEDDING = "sentence_embedding"  # what sentence-transformers calls the pooled tokens
POOLING_FLAGS = {"cls": "cls_token", "max": "max_tokens", "mean": "mean_tokens", "weightedmean": "weightedmean_tokens"}


def read_image_size(processor: Any) -> tuple[tuple[int, int], tuple[tuple[float, ...], tuple[float, ...]]]:
    """Return the height and the width of the images that a network expects, and the mean and the deviation of each
    channel."""
    crop, whole = getattr(processor, "crop_size", None), processor.size
    size = dict(crop if crop and getattr(processor, "do_center_crop", True) else whole)
    side = size.get("shortest_edge") or 224
    height, width = (int(size.get(name) or side) for name in ("height", "width"))
    mean, std = (tuple(float(value) for value in values) for values in (processor.image_mean, processor.image_std))
    return (height, width), (mean, std)


def read_processor(processor: Any, shape: Sequence[int], rules: int = FORMAT) -> Processor:
    """Return what an image processor of transformers does to images of this shape."""
    if hasattr(processor, "data_config"):
        return read_timm_processor(processor.data_config, shape, rules)
    asked, share = dict(processor.size), getattr(processor, "crop_pct", None)
    if type(processor).__name__.startswith("Levit"):
        share = 224 / 256
    side, crop = asked.get("shortest_edge"), getattr(processor, "crop_size", None)
    whole = (side, side) if side else (asked.get("height") or 224, asked.get("width") or 224)
    is_cropped = crop and getattr(processor, "do_center_crop", True)
    kept = (dict(crop)["height"], dict(crop)["width"]) if crop and is_cropped else whole
    if side and (is_cropped or not share or side < WARPED_FROM):
        size = scale_shorter_side(shape, int(side / (share or 1)))
    else:
        size = int(whole[0] / (share or 1)), int(whole[1] / (share or 1))
        size = whole if side else size
    size = max(size[0], kept[0]), max(size[1], kept[1])
    is_normalized = getattr(processor, "do_normalize", True) and getattr(processor, "image_mean", None)
    mean, std = (processor.image_mean, processor.image_std) if is_normalized else ([0.0] * 3, [1.0] * 3)
    corner = [(length - part) // 2 for length, part in zip(size, kept, strict=True)]
    mode = "bilinear" if getattr(processor, "resample", None) == BILINEAR else "bicubic"
    return Processor(list(size), [*corner, *kept], mode, list(mean), list(std), shape[0])


def follow_processor(name: str, processor: Any, read: Processor, shape: Sequence[int]) -> Processor:
    """Return what was read of a processor, with the colours that it really gives. Warn where it still makes something
    else of an image: its class may have steps of its own."""
    if len(read.mean) != 3:
        return read

    def process(image_3HW: Tensor) -> Tensor:
        picture = Image.fromarray((255 * image_3HW).round().byte().permute(1, 2, 0).numpy())
        return processor(picture, return_tensors="pt").pixel_values[0].float()

    def process_colour(*colour: float) -> Tensor:
        found_3HW = process(torch.tensor(colour)[:, None, None].expand(3, *shape[1:]))
        return found_3HW[:, found_3HW.shape[1] // 2, found_3HW.shape[2] // 2]

    black_3, white_3, red_3 = process_colour(0, 0, 0), process_colour(1, 1, 1), process_colour(1, 0, 0)
    is_flipped = bool(((red_3 - black_3) / (white_3 - black_3))[2] > 0.5)
    std_3 = 1 / (white_3 - black_3)
    mean_3, std_3 = (value_3.flip(0) if is_flipped else value_3 for value_3 in (-black_3 * std_3, std_3))
    if not torch.allclose(torch.stack([mean_3, std_3]), torch.tensor([read.mean, read.std]).float(), atol=1e-4):
        mean, std = ([float(f"{value:.5g}") for value in values.tolist()] for values in (mean_3, std_3))
        read = dataclasses.replace(read, mean=mean, std=std)
    read = dataclasses.replace(read, is_flipped=is_flipped)
    down_HW, across_HW = torch.meshgrid(*(torch.linspace(0, 1, side) for side in shape[1:]), indexing="ij")
    image_3HW = torch.stack([down_HW, across_HW, 1 - down_HW])
    scaled_3HW = (image_3HW - mean_3[:, None, None]) / std_3[:, None, None]
    own_3HW, theirs_3HW = dataclasses.replace(read, channels=3).prepare_images(scaled_3HW[None])[0], process(image_3HW)
    if own_3HW.shape != theirs_3HW.shape or (own_3HW - theirs_3HW).abs().mean() * std_3.mean() > OTHER_CROP:
        kind = type(processor).__name__
        warnings.warn(f"hf:{name}: images are not resized and cropped exactly as its {kind} does", stacklevel=2)
    return read


def read_timm_processor(settings: Mapping[str, Any], shape: Sequence[int], rules: int = FORMAT) -> Processor:
    """Return what timm does to images of this shape for evaluation, by a network's ``pretrained_cfg``."""
    kept = settings["input_size"][1:]
    height, width = (int(length / (settings.get("crop_pct") or 0.875)) for length in kept)
    if settings.get("crop_mode") == "border" and Rules(rules).has_all_published_settings:
        size = scale_to_fit(shape, height, width)
    else:
        is_scaled = height == width and settings.get("crop_mode") != "squash"
        size = scale_shorter_side(shape, height) if is_scaled else (height, width)
        size = max(size[0], kept[0]), max(size[1], kept[1])
    margins = [length - part for length, part in zip(size, kept, strict=True)]
    corner = [round(margin / 2) if margin > 0 else int(margin / 2) for margin in margins]  # as timm crops and pads
    mode = "bilinear" if settings.get("interpolation") == "bilinear" else "bicubic"
    return Processor(list(size), [*corner, *kept], mode, list(settings["mean"]), list(settings["std"]), shape[0])


def scale_shorter_side(shape: Sequence[int], side: int) -> tuple[int, int]:
    """Return the height and the width of an image whose shorter side is resized to this length."""
    height, width = shape[-2:]
    return (side, int(side * width / height)) if height <= width else (int(side * height / width), side)


def scale_to_fit(shape: Sequence[int], height: int, width: int) -> tuple[int, int]:
    """Return the height and the width of an image that is resized until it just fits into a frame."""
    ratio = max(shape[-2] / height, shape[-1] / width)
    return max(1, round(shape[-2] / ratio)), max(1, round(shape[-1] / ratio))


def read_pooling(name: str, rules: int = FORMAT) -> tuple[list[str], list[dict[str, Any]], list[str]] | None:
    """Return the poolings of a sentence encoder, the steps after them, and the folder of each step; None of another
    network. Raises UsageError where it has a module that is not known here."""
    modules = read_settings(name, "modules.json")
    if not modules:
        return None
    pooling: list[str] = []
    steps: list[dict[str, Any]] = []
    folders = []
    for module in modules:
        kind, folder = module["type"].rpartition(".")[2], module["path"]
        if kind in ("Transformer", "Dropout"):
            continue
        if kind not in ("Pooling", "Dense", "Normalize"):
            raise UsageError(f"hf:{name} has a module {kind}, which is not supported: choose another network.")
        said = {} if kind == "Normalize" else read_settings(name, f"{folder}/{CONFIG}", is_needed=True)
        if kind == "Pooling":
            flagged = [one for one in POOLINGS if said.get(f"pooling_mode_{POOLING_FLAGS.get(one, one)}")]
            named = said.get("pooling_mode") or flagged
            pooling = [named] if isinstance(named, str) else named
            continue
        if Rules(rules).has_all_published_settings:
            check_module(name, kind, said or read_settings(name, f"{folder}/{CONFIG}") or {})
        step = {"type": kind}
        if kind == "Dense":
            activation = said.get("activation_function", "Tanh").rpartition(".")[2]
            if activation not in ACTIVATIONS:
                raise UsageError(f"hf:{name} has a layer {activation}, which is not supported: choose another network.")
            step |= {key: said[key] for key in ("in_features", "out_features")}
            step |= {"bias": said.get("bias", True), "activation": activation}
        steps.append(step)
        folders.append(folder)
    if not pooling or not set(pooling) <= set(POOLINGS):
        raise UsageError(f"hf:{name} pools its tokens by none of {', '.join(POOLINGS)}: choose another network.")
    return pooling, steps, folders


def check_module(name: str, kind: str, settings: Mapping[str, Any]) -> None:
    """Raise UsageError where a module of a sentence encoder adds its input to its output, or works on something else
    than the embedding of the text."""
    keys = ("module_input_name", "module_output_name")
    unsupported = [key for key in keys if settings.get(key) not in (None, EMBEDDING)]
    if settings.get("use_residual"):
        unsupported.append("use_residual")
    if unsupported:
        raise UsageError(
            f"hf:{name} has a module {kind} with {unsupported[0]}, which is not supported: choose another network."
        )


def list_tokens(config: Any, key: str) -> list[int]:
    """Return the tokens that a configuration names under a key such as ``eos_token_id``, as far as it knows them."""
    named = getattr(config, key, None)
    tokens = named if isinstance(named, list | tuple) else [named]
    return [token for token in dict.fromkeys(tokens) if token is not None and 0 <= token < config.vocab_size]


def read_text_ends(name: str) -> tuple[list[int], list[int]]:
    """Return the tokens that a network expects before and after a text."""
    rules: Any = importlib.import_module("tokenizers").Tokenizer.from_str(read_tokenizer(name))
    rules.no_padding()
    found = rules.encode("a")
    own = [k for k, is_special in enumerate(found.special_tokens_mask) if not is_special]
    return found.ids[: own[0]], found.ids[own[-1] + 1 :]


def check_tokens(name: str, config: Any, vocabulary: int, steps: int = 0) -> None:
    """Raise UsageError where texts have more tokens than a network knows, or are longer than it reads."""
    if vocabulary > config.vocab_size:
        raise UsageError(
            f"hf:{name} knows {config.vocab_size:,} tokens, not {vocabulary:,}: use --tokenizer hf:{name}."
        )
    most = getattr(config, "max_position_embeddings", None)
    if most is not None and steps > max(most, 0):
        raise UsageError(f"hf:{name} reads at most {most} tokens, not {steps}: use a smaller --context.")


def check_length(name: str, network: Any, steps: int, ends: int = 0) -> None:
    """Raise UsageError where texts of so many tokens, with so many ``ends`` around them, are longer than a network
    reads. RoBERTa and MPNet number their positions from the token for padding on."""
    most = getattr(network.config, "max_position_embeddings", None)
    if most is None or most < 0:
        return
    positions = getattr(getattr(network.base_model, "embeddings", None), "position_embeddings", None)
    padding = getattr(positions, "padding_idx", None)
    most -= ends + (0 if padding is None else padding + 1)
    if steps > most:
        raise UsageError(f"hf:{name} reads at most {most} tokens of a text, not {steps}: use --context {most}.")
