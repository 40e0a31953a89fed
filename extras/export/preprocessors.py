"""The tokenizer or the image processor of an export for transformers, which prepare raw inputs as the run did."""

from __future__ import annotations

import dataclasses
import importlib
from typing import Any

from decentralized.extras.hub.hub_settings import BILINEAR
from decentralized.extras.hub.hub_wrappers import EndingLanguageModel, LanguageModel, Processor
from decentralized.extras.texts.tokens import BYTES
from decentralized.training.prediction.trained_model import TrainedModel
from decentralized.utils.errors import UsageError

END_OF_TEXT = "<|end of text|>"  # the token around texts, where a language model had none of its own


def make_tokenizer(trained: TrainedModel) -> Any:
    """Return the tokenizer of the run, which also adds the tokens that its network gets around a text."""
    tokenizers, transformers = map(importlib.import_module, ("tokenizers", "transformers"))
    wrapper: Any = trained.network
    if trained.reading.get("tokenizer", BYTES) == BYTES:
        raise UsageError("the run has no tokenizer.json: export it to a file that ends in .onnx")
    rules, named = tokenizers.Tokenizer.from_str(trained.reading["tokenizer"]), {}
    rules.no_truncation()
    rules.no_padding()
    after: list[int] = []
    if isinstance(wrapper, EndingLanguageModel):
        before, named = [wrapper.begin], {"bos_token": wrapper.begin, "eos_token": wrapper.ends[0]}
    elif isinstance(wrapper, LanguageModel):
        rules.add_special_tokens([END_OF_TEXT])
        before = [rules.token_to_id(END_OF_TEXT)]
        named = {"bos_token": before[0], "eos_token": before[0]}
    else:
        before, after = wrapper.before, wrapper.after
    padding = getattr(wrapper.network.config, "pad_token_id", None)
    special = [token for token, added in rules.get_added_tokens_decoder().items() if added.special]
    choices = [token for token in (padding, *special) if token is not None and rules.id_to_token(max(token, 0))]
    if unused := [token for token in choices if token == padding or token not in after]:  # decoders skip padding
        named["pad_token"] = unused[0]
    first, last = ([f"#{token}" for token in tokens] for tokens in (before, after))
    around = [{"id": f"#{token}", "ids": [token], "tokens": [rules.id_to_token(token)]} for token in {*before, *after}]
    rules.post_processor = tokenizers.processors.TemplateProcessing(
        single=[*first, "$A", *last], pair=[*first, "$A", *last, "$B:1", *last], special_tokens=around
    )
    return transformers.PreTrainedTokenizerFast(
        tokenizer_object=rules, model_input_names=["input_ids", "attention_mask"],
        model_max_length=trained.input_shape[0] + (0 if isinstance(wrapper, LanguageModel) else len(before + after)),
        **{name: rules.id_to_token(token) for name, token in named.items()},
    )  # fmt: skip


def make_image_processor(trained: TrainedModel) -> Any:
    """Return a processor of transformers where one resizing is all that the run does, and else one with both steps."""
    from decentralized.extras.export.fitting_processor import FittingImageProcessor  # imports transformers

    wrapper: Any = trained.network
    reading, (C, H, W) = trained.reading, trained.input_shape
    fit = reading.get("fit", "crop") if "size" in reading else None
    mean, std = trained.mean_C.tolist(), trained.std_C.tolist()
    if hasattr(wrapper, "processor"):
        second = wrapper.processor
    else:  # of older formats: it resizes, and repeats a grey channel
        second = Processor(wrapper.size, [0, 0, *wrapper.size], "bicubic", [0.0] * 3, [1.0] * 3, C, is_bounded=False)
    is_one_step = [*second.size, *second.crop] == [H, W, 0, 0, H, W] and fit in (None, "stretch")
    is_one_step = is_one_step and not second.is_flipped
    if is_one_step and C == 3 and not reading.get("levels") and not hasattr(wrapper.network, "timm_model"):
        return importlib.import_module("transformers").ViTImageProcessor(
            size={"height": H, "width": W}, resample=BILINEAR, image_mean=mean, image_std=std, do_convert_rgb=True
        )
    settings = {"shape": [C, H, W], "fit": fit, "mean": mean, "std": std, "second_step": dataclasses.asdict(second)}
    settings |= {"ground": reading.get("ground"), "levels": reading.get("levels")}
    settings["size"] = {"needs trust_remote_code=True": 0}  # so that other classes fail, instead of using defaults
    return FittingImageProcessor.from_dict(settings)
