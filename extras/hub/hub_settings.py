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

from decentralized.extras.hub.hub_files import CONFIG, MODULES, SENTENCE_SETTINGS, read_settings, read_tokenizer
from decentralized.extras.hub.hub_wrappers import ACTIVATIONS, POOLINGS, Processor
from decentralized.utils.errors import UsageError, show_text

BILINEAR = 2  # as Pillow numbers interpolations
WARPED_FROM = 384  # pixels, from which on the processor of ConvNeXt and ResNet does not crop
OTHER_CROP = 0.015  # of white: the mean difference in a ramp that no interpolation explains
EMBEDDING = "sentence_embedding"  # what sentence-transformers calls the pooled tokens
UNLIMITED = 10**9  # a tokenizer without a limit states a length above this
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


def read_processor(processor: Any, shape: Sequence[int]) -> Processor:
    """Return how an image processor of transformers resizes, crops and normalizes images of this shape."""
    if hasattr(processor, "data_config"):
        return read_timm_processor(processor.data_config, shape)
    crop_size = _read_crop_size(processor)
    kept_height, kept_width = crop_size or _read_stated_size(processor)
    height, width = _find_resized_size(processor, shape, is_cropped=crop_size is not None)
    height, width = max(height, kept_height), max(width, kept_width)
    top, left = (height - kept_height) // 2, (width - kept_width) // 2

    is_normalized = getattr(processor, "do_normalize", True) and getattr(processor, "image_mean", None)
    return Processor(
        size=[height, width],
        crop=[top, left, kept_height, kept_width],
        mode="bilinear" if getattr(processor, "resample", None) == BILINEAR else "bicubic",
        mean=list(processor.image_mean) if is_normalized else [0.0] * 3,
        std=list(processor.image_std) if is_normalized else [1.0] * 3,
        channels=shape[0],
    )


def _read_crop_size(processor: Any) -> tuple[int, int] | None:
    """Return the height and the width of a processor's centre crop, or None if it has no such setting."""
    crop_size = getattr(processor, "crop_size", None)
    if not crop_size or not getattr(processor, "do_center_crop", True):
        return None
    sizes = dict(crop_size)
    return sizes["height"], sizes["width"]


def _read_stated_size(processor: Any) -> tuple[int, int]:
    """Return the height and the width in a processor's setting ``size``. A shortest edge stands for a square."""
    sizes = dict(processor.size)
    if side := sizes.get("shortest_edge"):
        return side, side
    return sizes.get("height") or 224, sizes.get("width") or 224


def _find_resized_size(processor: Any, shape: Sequence[int], is_cropped: bool) -> tuple[int, int]:
    """Return the height and the width to which a processor resizes an image of this shape before it crops."""
    kept_share = getattr(processor, "crop_pct", None)
    if type(processor).__name__.startswith("Levit"):
        kept_share = 224 / 256
    divisor = kept_share or 1
    side = dict(processor.size).get("shortest_edge")
    if not side:
        height, width = _read_stated_size(processor)
        return int(height / divisor), int(width / divisor)
    is_warped_to_square = kept_share and not is_cropped and side >= WARPED_FROM
    if is_warped_to_square:
        return side, side
    return scale_shorter_side(shape, int(side / divisor))


def follow_processor(name: str, processor: Any, read: Processor, shape: Sequence[int]) -> Processor:
    """Correct the settings that were ``read`` from a processor by running it on test images.

    The class of a processor may have steps that its settings do not show. Its colours are measured and adopted. Warn if
    it also resizes or crops differently."""
    if len(read.mean) != 3:
        return read
    mean_3, std_3, is_flipped = _measure_colours(processor, shape)
    if not torch.allclose(torch.stack([mean_3, std_3]), torch.tensor([read.mean, read.std]).float(), atol=1e-4):
        read = dataclasses.replace(read, mean=_round_values(mean_3), std=_round_values(std_3))
    read = dataclasses.replace(read, is_flipped=is_flipped)

    down_HW, across_HW = torch.meshgrid(*(torch.linspace(0, 1, side) for side in shape[1:]), indexing="ij")
    ramp_3HW = torch.stack([down_HW, across_HW, 1 - down_HW])
    normalized_3HW = (ramp_3HW - mean_3[:, None, None]) / std_3[:, None, None]
    ours_3HW = dataclasses.replace(read, channels=3).prepare_images(normalized_3HW[None])[0]
    theirs_3HW = _run_processor(processor, ramp_3HW)
    if ours_3HW.shape != theirs_3HW.shape or (ours_3HW - theirs_3HW).abs().mean() * std_3.mean() > OTHER_CROP:
        kind = type(processor).__name__
        warnings.warn(f"hf:{name}: images are not resized and cropped exactly as its {kind} does", stacklevel=2)
    return read


def _measure_colours(processor: Any, shape: Sequence[int]) -> tuple[Tensor, Tensor, bool]:
    """Return the mean [3] and the deviation [3] by which a processor normalizes, and whether it swaps red and blue."""

    def process_colour(red: float, green: float, blue: float) -> Tensor:
        image_3HW = torch.tensor([red, green, blue])[:, None, None].expand(3, *shape[1:])
        result_3HW = _run_processor(processor, image_3HW)
        return result_3HW[:, result_3HW.shape[1] // 2, result_3HW.shape[2] // 2]

    black_3 = process_colour(0, 0, 0)
    white_3 = process_colour(1, 1, 1)
    red_3 = process_colour(1, 0, 0)
    std_3 = 1 / (white_3 - black_3)
    mean_3 = -black_3 * std_3
    is_red_last = ((red_3 - black_3) / (white_3 - black_3))[2] > 0.5
    if is_red_last:
        return mean_3.flip(0), std_3.flip(0), True
    return mean_3, std_3, False


def _run_processor(processor: Any, image_3HW: Tensor) -> Tensor:
    """Return what a processor makes of an image with values from 0 to 1."""
    picture = Image.fromarray((255 * image_3HW).round().byte().permute(1, 2, 0).numpy())
    return processor(picture, return_tensors="pt").pixel_values[0].float()


def _round_values(values: Tensor) -> list[float]:
    return [float(f"{value:.5g}") for value in values.tolist()]


def read_timm_processor(settings: Mapping[str, Any], shape: Sequence[int], ignores_border: bool = False) -> Processor:
    """Return what timm does to images of this shape for evaluation, by a network's ``pretrained_cfg``."""
    kept = settings["input_size"][1:]
    height, width = (int(length / (settings.get("crop_pct") or 0.875)) for length in kept)
    if settings.get("crop_mode") == "border" and not ignores_border:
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


def is_sentence_encoder(name: str) -> bool:
    """Return whether a network lists a module that pools its tokens."""
    modules = read_settings(name, MODULES) or []
    return any(module["type"].rpartition(".")[2] == "Pooling" for module in modules)


def read_stated_length(name: str, config: Any) -> int | None:
    """Return after how many tokens, with the special ones, the publisher of a sentence encoder cuts a text. Return None
    if it states no length."""
    length = (read_settings(name, SENTENCE_SETTINGS) or {}).get("max_seq_length")
    if length is None:  # newer versions of sentence-transformers leave it to the tokenizer
        length = (read_settings(name, "tokenizer_config.json") or {}).get("model_max_length")
    if length is None or length > UNLIMITED:
        return None
    positions = getattr(config, "max_position_embeddings", None) or 0
    return int(min(length, positions) if positions > 0 else length)


def warn_of_ignored_settings(name: str, config: Any) -> None:
    """Warn of what the publisher of a sentence encoder does to a text or to its embedding, and a run does not."""
    settings = read_settings(name, "config_sentence_transformers.json") or {}
    inputs = (read_settings(name, SENTENCE_SETTINGS) or {}).get("modality_config") or {}
    reasons = []
    if prompt := (settings.get("prompts") or {}).get(settings.get("default_prompt_name")):
        reasons.append(f"puts {show_text(prompt)!r} before each text (add it to your texts)")
    if "message" in inputs:
        reasons.append("puts each text into a chat template")
    if width := settings.get("truncate_dim"):
        reasons.append(f"keeps only the first {width} features")
    if "AutoModel" in (getattr(config, "auto_map", None) or {}):
        reasons.append("runs code of its own")
    if reasons:
        warnings.warn(f"hf:{name}: embeddings differ from the publisher's, who {' and '.join(reasons)}", stacklevel=2)


def read_pooling(name: str) -> tuple[list[str], list[dict[str, Any]], list[str]] | None:
    """Read how a sentence encoder turns its tokens into one embedding. Return None for any other network.

    Return the names of its poolings, the steps after them, and the folder of each step. Raise UsageError for a module
    that is not supported."""
    modules = read_settings(name, MODULES)
    if not modules:
        return None
    poolings: list[str] = []
    steps = []
    folders = []
    for module in modules:
        kind = module["type"].rpartition(".")[2]
        folder = module["path"]
        if kind == "Pooling":
            poolings = _read_pooling_names(name, folder)
        elif kind in ("Dense", "Normalize"):
            steps.append(_read_step(name, kind, folder))
            folders.append(folder)
        elif kind not in ("Transformer", "Dropout"):
            raise UsageError(f"hf:{name} has a module {kind}, which is not supported: choose another network.")
    if not poolings or not set(poolings) <= set(POOLINGS):
        raise UsageError(f"hf:{name} pools its tokens by none of {', '.join(POOLINGS)}: choose another network.")
    return poolings, steps, folders


def _read_pooling_names(name: str, folder: str) -> list[str]:
    """Return the poolings of a Pooling module, whose settings either name them or have a flag for each."""
    settings = read_settings(name, f"{folder}/{CONFIG}", is_needed=True)
    if named := settings.get("pooling_mode"):
        return [named] if isinstance(named, str) else named
    return [pooling for pooling in POOLINGS if settings.get(f"pooling_mode_{POOLING_FLAGS.get(pooling, pooling)}")]


def _read_step(name: str, kind: str, folder: str) -> dict[str, Any]:
    """Describe a Dense or Normalize module as :class:`PooledClassifier` takes it."""
    settings_file = f"{folder}/{CONFIG}"
    if kind == "Normalize":
        check_module(name, kind, read_settings(name, settings_file) or {})
        return {"type": kind}

    settings = read_settings(name, settings_file, is_needed=True)
    check_module(name, kind, settings)
    activation = settings.get("activation_function", "Tanh").rpartition(".")[2]
    if activation not in ACTIVATIONS:
        raise UsageError(f"hf:{name} has a layer {activation}, which is not supported: choose another network.")
    return {
        "type": kind,
        "in_features": settings["in_features"],
        "out_features": settings["out_features"],
        "bias": settings.get("bias", True),
        "activation": activation,
    }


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
