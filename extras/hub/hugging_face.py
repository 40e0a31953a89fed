"""Networks of the Hugging Face hub, or of a folder: ``--model hf:NAME``.

Image classifiers such as ``facebook/dinov2-small`` resize and crop images as their processor does, a batch at a time.
Text encoders such as ``distilbert/distilbert-base-uncased`` classify texts, and decoders such as
``distilbert/distilgpt2`` model language, both with their own tokenizer.

A pretrained network has ``published``, its revision and digest. A tuned classifier also has ``published_head``: the
``names`` of its classes, and the ``weight`` and the ``bias`` of their rows.
"""

from __future__ import annotations

import dataclasses
import importlib
import json
import warnings
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.extras.hub.hub_encoders import PooledImageClassifier, is_dual_encoder, needs_own_head
from decentralized.extras.hub.hub_files import MODULES, ask_hub, import_library, read_settings
from decentralized.extras.hub.hub_library_heads import list_library_builders
from decentralized.extras.hub.hub_settings import (
    check_length,
    check_tokens,
    follow_processor,
    is_sentence_encoder,
    list_tokens,
    read_pooling,
    read_processor,
    read_stated_length,
    read_text_ends,
    warn_of_ignored_settings,
)
from decentralized.extras.hub.hub_weights import Source, clean_config
from decentralized.extras.hub.hub_wrappers import (
    DecoderClassifier,
    EndingLanguageModel,
    ImageClassifier,
    LanguageModel,
    PooledClassifier,
    ProcessedImageClassifier,
    StochasticDepth,
    TextClassifier,
    freeze_unused,
    make_head,
)
from decentralized.networks.architectures.states import load_state
from decentralized.utils.errors import UsageError, in_short

DECODERS = ("LMHeadModel", "ForCausalLM")  # how the names of language models end
# In training, DINOv3 moves its positions at random. No replay could repeat that.
RANDOM_POSITIONS = ("pos_embed_rescale", "pos_embed_shift", "pos_embed_jitter")
PROCESSOR = "preprocessor_config.json"
TEXT_SETTINGS = ("vocabulary", "before", "after")
# Of each wrapper: the class of transformers that makes its network, and the further arguments that a description keeps.
WRAPPERS: dict[type[nn.Module], tuple[str, tuple[str, ...]]] = {
    ImageClassifier: ("AutoModelForImageClassification", ("size", "pixels")),
    ProcessedImageClassifier: ("AutoModelForImageClassification", ()),
    PooledImageClassifier: ("AutoModel", ()),
    TextClassifier: ("AutoModelForSequenceClassification", TEXT_SETTINGS),
    DecoderClassifier: ("AutoModelForSequenceClassification", TEXT_SETTINGS),
    PooledClassifier: ("AutoModel", (*TEXT_SETTINGS, "pooling", "steps")),
    LanguageModel: ("AutoModelForCausalLM", ()),
    EndingLanguageModel: ("AutoModelForCausalLM", ("vocabulary", "begin", "ends")),
}


def load_network(name: str) -> Callable[..., nn.Module]:
    """Return the function that makes a network of the hub, or of a folder."""
    source = Source.open(name)
    name, config = source.name, source.config

    def build(
        num_outputs: int, shape: tuple[int, ...], vocabulary: int = 0, pretrained: bool = False, library_head: str = ""
    ) -> nn.Module:
        kind = library_head or find_kind(source)
        sizes = (num_outputs, shape) if kind == "images" else (num_outputs, shape, vocabulary)
        if kind != "images" and not vocabulary:
            raise UsageError(f"hf:{name} needs the number of tokens: give sizes={{'vocabulary': N}}.")
        if library_head:
            builders = list_library_builders(importlib.import_module("transformers"), name, config)
            return builders[kind](*sizes, pretrained)
        own = dataclasses.replace(source, loaded={}, missing=set())
        model = BUILDERS[kind](own, *sizes, pretrained)
        if pretrained:
            settings = {key: value for key, value in list_settings(model).items() if key != "vocabulary"}
            model.published = own.identify(settings)
        model = finish_network(model, shape)
        warn_of_random_layers(model, own)
        return model

    own_kind = find_kind(source)
    if own_kind != "images":
        build.takes = "texts"  # type: ignore[attr-defined]
    if own_kind == "language":
        build.learns = "language"  # type: ignore[attr-defined]
    is_of_timm = config.model_type == "timm_wrapper"
    build.family = config.architecture if is_of_timm else config.model_type  # type: ignore[attr-defined]
    build.digest_encoder = partial(digest_encoder, source)  # type: ignore[attr-defined]
    build.find_text_length = partial(find_text_length, source)  # type: ignore[attr-defined]
    build.positions = getattr(config, "max_position_embeddings", None) or 0  # type: ignore[attr-defined]
    return build


def find_kind(source: Source) -> str:
    """Return what a network is for: 'images', 'texts' with labels, or 'language'."""
    config = source.config
    if hasattr(config, "image_size") or hasattr(config, "num_channels") or config.model_type == "timm_wrapper":
        return "images"
    if is_dual_encoder(config):
        return "images"
    if not source.architecture.endswith(DECODERS):
        return "texts"
    if find_sentence_encoder(source):
        return "texts"
    return "language"


def find_sentence_encoder(source: Source) -> str | None:
    """Return the name of the sentence encoder that a network is or adapts. Return None for any other network."""
    if source.architecture.endswith("ForSequenceClassification"):  # it has a head in the place of the pooling
        return None
    owner = source.find_owner(MODULES)
    return owner if ask_hub(owner, partial(is_sentence_encoder, owner)) else None


def find_text_length(source: Source) -> int | None:
    """Return how many tokens of a text a sentence encoder is made for, without the special ones around them. Return
    None for any other network, and for one that does not say."""
    owner = find_sentence_encoder(source)
    if owner is None:
        return None
    length = ask_hub(owner, partial(read_stated_length, owner, source.config))
    if length is None:
        return None
    before, after = read_text_ends(source.name)
    return max(1, length - len(before) - len(after))


def warn_of_other_embeddings(source: Source, token_count: int) -> None:
    """Warn where a sentence encoder will not give its publisher's embeddings of texts with so many tokens."""
    owner = find_sentence_encoder(source)
    if owner is None:
        return
    ask_hub(owner, partial(warn_of_ignored_settings, owner, source.config))
    length = find_text_length(source)
    if length is not None and token_count > length:
        warnings.warn(
            f"hf:{source.name} is made for {length:,} tokens of a text, but gets up to {token_count:,}, so embeddings "
            f"of long texts differ from the publisher's: use --context {length}",
            stacklevel=2,
        )


def get_maker(wrapper: type[nn.Module]) -> Any:
    """Return the class of transformers that makes the network of a wrapper."""
    return getattr(importlib.import_module("transformers"), WRAPPERS[wrapper][0])


def build_image_classifier(source: Source, num_outputs: int, shape: tuple[int, ...], is_pretrained: bool) -> nn.Module:
    """Return an image classifier behind its processor."""
    if shape[0] not in (1, 3):
        raise UsageError(f"hf:{source.name} takes images with 1 or 3 channels, not {shape[0]}.")
    owner, reader = source.find_owner(PROCESSOR), importlib.import_module("transformers")
    processor = ask_hub(owner, lambda: reader.AutoImageProcessor.from_pretrained(owner, trust_remote_code=False))
    wrapper = choose_image_wrapper(source)
    network = create_image_network(source, wrapper, is_pretrained)
    steps = ask_hub(owner, partial(read_processor, processor, shape))
    settings = dataclasses.asdict(ask_hub(owner, partial(follow_processor, owner, processor, steps, shape)))
    if wrapper is ProcessedImageClassifier:
        return fit_head(ProcessedImageClassifier(network, **settings), source, num_outputs)
    try:
        model: Any = PooledImageClassifier(network, num_outputs, **settings)
    except (RuntimeError, TypeError, ValueError) as error:
        raise UsageError(
            f"hf:{source.name} cannot classify images ({in_short(error)}): use its version in timm, as timm:NAME."
        ) from error
    model.has_new_head = is_pretrained
    return model


def choose_image_wrapper(source: Source) -> type[nn.Module]:
    """Return the module that makes a classifier of an image network."""
    return PooledImageClassifier if needs_own_head(source.config, source.architecture) else ProcessedImageClassifier


def create_image_network(source: Source, wrapper: type[nn.Module], is_pretrained: bool) -> Any:
    """Return the network of transformers within a wrapper. Of CLIP and its kin, that is the half for images."""
    if wrapper is PooledImageClassifier and is_dual_encoder(source.config):
        source.config = source.config.vision_config
    for name in RANDOM_POSITIONS:
        if getattr(source.config, name, None) is not None:
            setattr(source.config, name, None)
    return source.create_network(get_maker(wrapper), is_pretrained)


def digest_encoder(source: Source) -> str:
    """Return the digest of the weights and settings of an image network, which is loaded but not run."""
    own = dataclasses.replace(source, loaded={}, missing=set())
    with torch.random.fork_rng(devices=[]):
        create_image_network(own, choose_image_wrapper(own), is_pretrained=True)
    return str(own.identify(read_settings(own.find_owner(PROCESSOR), PROCESSOR))["digest"])


def build_text_classifier(
    source: Source, num_outputs: int, shape: tuple[int, ...], vocabulary: int, is_pretrained: bool
) -> nn.Module:
    """Return a tuned classifier with its own head, or else a new linear layer on the embedding of a text: that of a
    sentence encoder, or the mean of the tokens. So no hidden layer is random."""
    before, after = read_text_ends(source.name)
    check_tokens(source.name, source.config, vocabulary - 1)
    is_tuned = source.architecture.endswith("ForSequenceClassification")
    network = source.create_network(get_maker(TextClassifier if is_tuned else PooledClassifier), is_pretrained)
    check_length(source.name, network, shape[0], len(before) + len(after))
    if is_tuned:
        wrapper = DecoderClassifier if hasattr(network, "score") else TextClassifier
        return fit_head(wrapper(network, vocabulary, before, after), source, num_outputs)
    warn_of_other_embeddings(source, shape[0])
    owner = source.find_owner(MODULES)
    pooling, steps, folders = ask_hub(owner, partial(read_pooling, owner)) or (["mean"], [], [])
    model: Any = PooledClassifier(network, vocabulary, before, after, pooling, steps, num_outputs)
    for step, folder, layer in zip(steps, folders, model.layers, strict=True):
        if is_pretrained and step["type"] == "Dense":
            found = source.read_weights(f"{folder}/model", f"{folder}/pytorch_model", owner)
            state = {key.removeprefix("linear."): tensor for key, tensor in found.items()}
            ask_hub(owner, partial(load_state, layer[0], state))
            source.loaded |= {f"{folder}.{key}": tensor for key, tensor in state.items()}
    model.has_new_head = is_pretrained
    return model


def build_language_model(
    source: Source, num_outputs: int, shape: tuple[int, ...], vocabulary: int, is_pretrained: bool
) -> nn.Module:
    """Return a decoder that begins and ends texts with its own tokens; one that has none gets a new one."""
    check_tokens(source.name, source.config, vocabulary - 1)
    network = source.create_network(get_maker(LanguageModel), is_pretrained)
    check_length(source.name, network, shape[0])
    if ends := list_tokens(source.config, "eos_token_id"):
        return EndingLanguageModel(network, vocabulary, [*list_tokens(source.config, "bos_token_id"), *ends][0], ends)
    network.resize_token_embeddings(vocabulary, mean_resizing=False)
    return LanguageModel(network)


BUILDERS: dict[str, Callable[..., Any]] = {
    "images": build_image_classifier, "texts": build_text_classifier, "language": build_language_model,
}  # fmt: skip


def fit_head(model: Any, source: Source, num_outputs: int) -> nn.Module:
    """Give a classifier a last layer with ``num_outputs`` outputs, and return the classifier.

    If its files had a trained last layer, keep a copy of that as ``published_head``."""
    network = model.network
    config = network.config
    linear_layers = [(name, layer) for name, layer in network.named_modules() if isinstance(layer, nn.Linear)]
    head_name, head = linear_layers[-1] if linear_layers else ("", None)

    is_pretrained = bool(source.loaded)
    is_head_loaded = is_pretrained and f"{head_name}.weight" not in source.missing
    if is_head_loaded and head is not None and head.out_features == config.num_labels:
        model.published_head = _copy_head(head, config)

    has_other_size = config.num_labels != num_outputs
    model.has_new_head = is_pretrained and (bool(source.missing) or has_other_size)
    if has_other_size:
        _replace_head(network, head_name, head, num_outputs)
    return model


def _copy_head(head: nn.Linear, config: Any) -> dict[str, Any]:
    """Return the names of the classes of a last layer, and copies of its weight and bias."""
    names = [str(config.id2label[k]) for k in range(config.num_labels)]
    bias_C: Tensor | None = None if head.bias is None else head.bias.detach().clone()
    return {"names": names, "weight": head.weight.detach().clone(), "bias": bias_C}


def _replace_head(network: Any, head_name: str, head: nn.Linear | None, num_outputs: int) -> None:
    """Replace the last layer of a network by a new, random one with ``num_outputs`` outputs."""
    second_head = getattr(network, "cls_classifier", None)  # a distilled DeiT has two
    if isinstance(second_head, nn.Linear):
        network.cls_classifier = make_head(second_head.in_features, num_outputs)
    network.config.num_labels = num_outputs
    network.num_labels = num_outputs
    if hasattr(network, "timm_model"):
        network.timm_model.reset_classifier(num_outputs)
    elif head is not None:
        parent_name, _, attribute = head_name.rpartition(".")
        new_head = make_head(head.in_features, num_outputs, has_bias=head.bias is not None)
        setattr(network.get_submodule(parent_name), attribute, new_head)


def finish_network(model: nn.Module, shape: Sequence[int]) -> nn.Module:
    """Freeze what a classifier does not use; return the network, for training."""
    if isinstance(model, LanguageModel):
        return model.train()
    replace_drop_paths(model)
    return freeze_unused(model, torch.zeros(1, *shape, dtype=torch.int64 if len(shape) == 1 else torch.float32))


def replace_drop_paths(model: Any) -> None:
    """Replace the stochastic depth of transformers by one whose draws follow the seed of a run."""
    for name, layer in list(model.named_modules()):
        kind = type(layer)
        if kind.__module__.startswith("transformers.") and kind.__name__.endswith("DropPath") and layer.drop_prob:
            model.set_submodule(name, StochasticDepth(layer.drop_prob))


def warn_of_random_layers(model: Any, source: Source) -> None:
    """Name the layers below the head that a network uses although its files have no weights of their shape."""
    network = model.network
    body = {id(tensor) for tensor in network.base_model.parameters()}
    if hasattr(network, "timm_model"):  # which holds its head
        body -= {id(tensor) for tensor in network.timm_model.get_classifier().parameters()}
    named = network.named_parameters()
    drawn = [name for name, tensor in named if name in source.missing and tensor.requires_grad and id(tensor) in body]
    if drawn:
        more = f" and {len(drawn) - 1} more" if len(drawn) > 1 else ""
        warnings.warn(
            f"hf:{source.name} has no weights that fit {drawn[0]}{more}, which begin at random: check its files",
            stacklevel=2,
        )


def list_settings(model: Any) -> dict[str, Any]:
    """Return the arguments of a wrapper beside its network and its number of outputs."""
    if isinstance(model, ProcessedImageClassifier):
        return dataclasses.asdict(model.processor)
    return {key: model.filling + 1 if key == "vocabulary" else getattr(model, key) for key in WRAPPERS[type(model)][1]}


def describe_network(model: Any) -> dict[str, Any] | None:
    """Return what :func:`rebuild_network` needs, as JSON and without paths: the ``wrapper``, its ``settings`` and the
    ``config`` of transformers. None where the module is no ``hf:`` network."""
    if type(model) not in WRAPPERS:
        return None
    config = clean_config(json.loads(model.network.config.to_json_string(use_diff=False)))
    settings = json.loads(json.dumps(list_settings(model)))
    return {"wrapper": type(model).__name__, "settings": settings, "config": config}


def rebuild_network(description: Mapping[str, Any], num_outputs: int, input_shape: Sequence[int]) -> nn.Module:
    """Return the network of a description, whose weights are yet to be loaded: they are zeros. Neither the hub nor a
    folder is read, and no code is run but that of transformers and timm. Raises UsageError where these do not know the
    network."""
    transformers = import_library("transformers", "a network of the Hugging Face hub")
    transformers.utils.logging.set_verbosity_error()
    try:
        wrapper = {kind.__name__: kind for kind in WRAPPERS}[description["wrapper"]]
        said, settings = clean_config(description["config"]), dict(description["settings"])
        if ":" in said.get("architecture", ""):  # timm would read the hub or a folder
            raise ValueError(f"{said['architecture']} is no architecture of timm")
        config = transformers.CONFIG_MAPPING[said["model_type"]].from_dict(said)
        with torch.device("cpu"), torch.random.fork_rng(devices=[]):
            with importlib.import_module("transformers.initialization").no_init_weights():
                network = get_maker(wrapper).from_config(config, trust_remote_code=False).float()
            network.tie_weights()
            for parameter in network.parameters():
                parameter.detach().zero_()
            if wrapper is ImageClassifier:
                settings = {"size": tuple(settings["size"]), "pixels": tuple(map(tuple, settings["pixels"]))}
            if wrapper in (PooledClassifier, PooledImageClassifier):
                settings["num_outputs"] = num_outputs
            model: Any = wrapper(network, **settings)
            if not isinstance(model, LanguageModel):
                model.has_new_head = False
            return finish_network(model, input_shape)
    except (AttributeError, ImportError, KeyError, RuntimeError, TypeError, ValueError) as error:
        raise UsageError(
            f"transformers {transformers.__version__} cannot build the stored network ({type(error).__name__}: "
            f"{in_short(error)}): update transformers, or write the model again."
        ) from error
