"""The networks: ``load_model`` builds, pretrains or reads one; ``head`` and ``features`` cut it in two.

To add a network, write a function ``(num_outputs, input_shape) -> nn.Module`` in architectures/ whose last layer is an
``nn.Linear``, and add one line to ``utils.registry.NETWORKS``. It takes pictures, unless its attribute ``takes`` says
'sequences', 'texts' or 'anything'. Its dropout draws by the seed of the run (:mod:`networks.randomness`).

Legend: B batch, F inputs of the head, T steps; an input shape is (channels, height, width) of pictures,
(T, features + 1) of sequences, whose last column says which steps are there, or (T,) of texts, whose tokens are int64.
"""

from __future__ import annotations

import difflib
import inspect
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Literal

import torch
from torch import Tensor, nn
from torch.nn.parameter import is_lazy

from decentralized.networks.architectures.states import load_state
from decentralized.networks.architectures.torchvision_models import initialize_resnet, zero_residual_branches
from decentralized.networks.fine_tuning import (
    RESNETS,
    Adaptation,
    adapt_network,
    choose_built_shape,
    keep_published_stem,
)
from decentralized.networks.frozen_parts import fix_evaluating_layers, fix_statistics, share_frozen_parts
from decentralized.networks.kernels import guard_narrow_strided_layers, stop_compiling
from decentralized.networks.local_batch_norm import stop_synchronizing
from decentralized.networks.model_files import read_model_file, write_model_file
from decentralized.networks.own_forms import EMBEDDINGS, arrange_inputs, check_one_input, complete_outputs, restore_form
from decentralized.networks.own_outputs import select_logits
from decentralized.networks.pretrained import is_counter, load_pretrained
from decentralized.networks.randomness import seed_global_generators
from decentralized.networks.trial_pass import find_head as find_head
from decentralized.utils.config.data_flags import SMALLEST_IMAGE
from decentralized.utils.errors import UsageError, in_short
from decentralized.utils.registry import NETWORKS, PRETRAINED, is_of_user, load
from decentralized.utils.user_code import choose_by_digest, choose_options, is_own, list_network_options, short

SHOWN_LAYERS = 24  # of a network that lacks the one that was asked for


def load_model(
    name: str | Path,
    num_outputs: int | None = None,
    input_shape: Sequence[int] | None = None,
    pretrained: bool = False,
    seed: int | None = None,
    sizes: Mapping[str, int] | None = None,
    smooth: bool | Literal["partly"] = False,
    form: Mapping[str, Any] | None = None,
    options: Mapping[str, Any] | None = None,
    adaptation: Adaptation | None = None,
    is_from_scratch: bool = True,
) -> nn.Module:
    """A network on the CPU: a fresh one by its name in ``NETWORKS``, or a trained one by its file.

    A ``name`` that ends in ``.safetensors`` is a file of :func:`save_model`: see :func:`read_trained`
    (``num_outputs`` and ``input_shape`` may be left out, and must fit where they are given).

    With a ``seed`` the initialization is a pure function of it, and the global generators are neither
    read nor changed; without one it draws from torch's global generator.

    ``pretrained`` starts from published weights: torchvision's of ImageNet, or those that the function which builds
    the network loads where it has an argument ``pretrained``. See :mod:`networks.pretrained`.

    ``sizes``: further arguments of the function that builds it, by name; others are left out. ``smooth``: replace ReLU
    and max-pooling (:func:`networks.architectures.smooth.smooth_layers`). ``form``: of inputs that it gets as a
    program gave them (:mod:`networks.own_forms`). ``options``: of ``--option``; a user's function gets those that it
    declares. ``adaptation``: of a published network (:mod:`networks.fine_tuning`); by default a pretrained one gets
    only its published first layer.
    ``is_from_scratch``: false where the caller will load weights, or freeze some.

    Raises UsageError: unknown name, impossible shape, weights that cannot be had, a damaged file.
    """
    if str(name).endswith(".safetensors"):
        model, said = read_trained(name)
        saved_classes, saved_shape = said["num_outputs"], said["input_shape"]
        if num_outputs not in (None, saved_classes):
            raise UsageError(f"{name} has {saved_classes} outputs, but the data need {num_outputs}.")
        if input_shape is not None and tuple(input_shape) != saved_shape:
            raise UsageError(
                f"{name} was trained on samples of shape {saved_shape}, but the data have {tuple(input_shape)}: add "
                f"--image_size {saved_shape[-1]}, or use another network."
            )
        return model

    build = load(NETWORKS, str(name), "model")
    if num_outputs is None or input_shape is None:
        raise UsageError(f"network '{name}' needs num_outputs and input_shape.")
    takes = getattr(build, "takes", "anything" if is_own(name) else "pictures")
    if len(input_shape) == 2 and min(input_shape[0], input_shape[1] - 1) < SMALLEST_IMAGE:
        takes = getattr(build, "takes_short", takes)
    shape = tuple(input_shape if form is None else form["shape"])
    if form is None or form["is_image"]:
        shape = _taken_shape(str(name), takes, num_outputs, shape)
    if isinstance(build, nn.Module):
        raise UsageError(
            f"{name} is a network instance: give a function (outputs, shape) -> nn.Module that creates it."
        )
    try:
        signature = inspect.signature(build)
        sizes = {size: value for size, value in (sizes or {}).items() if size in signature.parameters}
        if is_of_user(NETWORKS, str(name)):
            declared = {key: one for key, one in list_network_options(build).items() if key not in sizes}
            choose_options(declared, options or {}, f"the model {short(str(name))}")
            sizes |= {key: one for key, one in (options or {}).items() if key in list_network_options(build)}
        signature.bind(num_outputs, tuple(input_shape), **sizes)
    except TypeError as error:
        raise UsageError(
            f"{name} is not a function (outputs, shape) -> nn.Module: write one that creates the network."
        ) from error
    published = PRETRAINED.get(str(name)) or str(name).partition("torchvision:")[2]
    by_itself = {"pretrained": True} if pretrained and "pretrained" in signature.parameters else {}
    if pretrained and not (published or by_itself):
        raise UsageError(
            f"there are no pretrained weights for '{name}': remove --pretrained, or choose from: "
            f"{', '.join(PRETRAINED)}, torchvision:NAME, timm:NAME, hf:NAME."
        )
    if adaptation is None:
        adaptation = keep_published_stem(str(name)) if pretrained else {}
    with ExitStack() as stack:
        stack.enter_context(torch.device("cpu"))
        if seed is not None:
            stack.enter_context(torch.random.fork_rng(devices=[]))
            torch.default_generator.manual_seed(seed)  # torch.manual_seed would reseed the GPUs as well
            stack.enter_context(seed_global_generators(seed))
        create = build if form is None else getattr(build, "build_bare", build)
        model = create(num_outputs, choose_built_shape(shape, adaptation), **sizes, **by_itself)
        if not isinstance(model, nn.Module):
            raise UsageError(f"{name} returns a {type(model).__name__}: it must return the network, an nn.Module.")
        if name in RESNETS and not pretrained:
            is_plain = not smooth and not is_of_user(NETWORKS, str(name))  # smooth layers want weights that move little
            if is_from_scratch and is_plain:
                initialize_resnet(model)
            else:
                zero_residual_branches(model)
        check_one_input(str(name), model)
        stop_synchronizing(model)
        if next(model.parameters(), None) is None:
            raise UsageError(f"{name} has no parameters, so there is nothing to train: end it with an nn.Linear.")
        if is_of_user(NETWORKS, str(name)):
            fix_evaluating_layers(model)
            stop_compiling()
        whole = model if form is None else restore_form(model, form)
        if any(is_lazy(tensor) for tensor in model.parameters()):
            give_sizes(name, whole, shape if form is None else input_shape)
    if pretrained and published:
        load_pretrained(model, published, find_head(model)[0])
    adapt_network(model, num_outputs, adaptation)
    guard_narrow_strided_layers(model)
    if smooth:
        from decentralized.networks.architectures.smooth import smooth_layers

        smooth_layers(model, is_partial=smooth == "partly")
    if form is None and len(shape) > len(input_shape):
        whole = SequenceAsPicture(model)
    if is_own(name) or callable(NETWORKS.get(str(name))):
        inputs_1 = blank(whole, input_shape) + 1
        arrange_inputs(whole, inputs_1)
        select_logits(whole, inputs_1, num_outputs)
        if num_outputs <= 2:
            complete_outputs(whole, inputs_1, num_outputs)
    return whole


def blank(model: nn.Module, shape: Sequence[int], device: str = "cpu") -> Tensor:
    """A sample [1, ...] of this shape that says nothing, as the network takes it: tokens, where it embeds them."""
    embeds = len(shape) == 1 and any(isinstance(module, EMBEDDINGS) for module in model.modules())
    dtype = torch.int64 if embeds else next(model.parameters()).dtype
    return torch.zeros(1, *shape, dtype=dtype, device=device)


def give_sizes(name: str, model: nn.Module, shape: Sequence[int]) -> None:
    """Let layers such as ``nn.LazyLinear`` see a sample, of which they take their sizes."""
    mode = model.training
    try:
        with torch.no_grad():
            model.eval()(blank(model, shape))
    except (RuntimeError, ValueError, LookupError, AssertionError, TypeError, AttributeError) as error:
        size = " x ".join(map(str, shape))
        raise UsageError(f"{name} does not accept samples of {size} ({in_short(error)}).") from error
    model.train(mode)
    if without := [key for key, tensor in model.named_parameters() if is_lazy(tensor)]:
        raise UsageError(
            f"{name}: the size of {without[0]} is undefined, because the outputs do not depend on it: remove it."
        )


def in_precision(model: nn.Module, dtype: torch.dtype) -> None:
    """Give a network that is not in float32 the precision in which it trains, in place: rows hold one."""
    tensors = [tensor for tensor in (*model.parameters(), *model.buffers()) if tensor.is_floating_point()]
    if any(tensor.dtype != torch.float32 for tensor in tensors):
        for tensor in tensors:
            tensor.data = tensor.data.to(dtype)


def head(model: nn.Module) -> nn.Linear:
    """The last linear layer, which turns :func:`features` into logits. Raises UsageError without one."""
    return find_head(model)[1]


def features(model: nn.Module, images: Tensor, layer: str | None = None) -> Tensor:
    """The inputs [B, F] of the head: ``head(model)(features(model, images)) == model(images)``; or, flattened, the
    output of the ``layer`` of that name among the model's ``named_modules()``.

    Runs the whole forward pass, in the mode (train or eval) that the model is in. Two threads may call it
    at once on two copies of a model, not on the same one. Raises UsageError: no such layer, or one that gives no
    tensor with a row for each sample.
    """
    seen: list[Tensor] = []
    if layer is None:
        hook = head(model).register_forward_pre_hook(lambda _, inputs: seen.append(inputs[0]))
    else:
        hook = _layer(model, layer).register_forward_hook(lambda _, __, output: seen.append(_rows(output, images)))
    try:
        model(images)
    finally:
        hook.remove()
    if not seen or seen[-1] is None:
        what = "is not used in the forward pass" if not seen else "does not return a tensor with one row per sample"
        raise UsageError(f"layer '{layer}' {what}: choose another.")
    return seen[-1]


def _rows(output: object, images: Tensor) -> Tensor | None:
    """A layer's output [B, F]; None where it is none. Copied: what comes next may change it in place,
    as the last ReLU of DenseNet does."""
    if not isinstance(output, Tensor) or output.dim() == 0 or len(output) != len(images):
        return None
    return output.clone().flatten(1) if output.dim() > 1 else output.clone()[:, None]


def _layer(model: nn.Module, name: str) -> nn.Module:
    layers = dict(model.named_modules())
    names = [known for known in layers if known]
    if name not in names:
        near = difflib.get_close_matches(name, names, n=SHOWN_LAYERS, cutoff=0.3)
        shown = [*near, *(known for known in names if known not in near)]
        more = f" and {len(names) - SHOWN_LAYERS} more" if len(names) > SHOWN_LAYERS else ""
        raise UsageError(f"there is no layer '{name}'. Choose from: {', '.join(shown[:SHOWN_LAYERS])}{more}.")
    return layers[name]


def save_model(
    model_state: Mapping[str, Tensor], path: str | Path, metadata: Mapping[str, Any], frozen: Collection[str] = ()
) -> None:
    """Write a ``state_dict`` as one safetensors file, atomically, in canonical layout.

    ``metadata`` (networks/model_files.py) is kept as JSON under one key: safetensors writes several
    keys in random order, and equal models should be equal files. Integer counters may be left out of the state.
    ``frozen``: tensors that are left to stage 1 of the run, where that has the same.
    """
    missing = {"model", "num_outputs", "input_shape"} - set(metadata)
    if missing:
        raise ValueError(f"metadata lacks {sorted(missing)}")
    write_model_file(Path(path), model_state, metadata, frozen)


class SequenceAsPicture(nn.Module):
    """A network for pictures, given sequences [B, T, F + 1] (a spectrogram, say): one channel of T x F pixels."""

    def __init__(self, network: nn.Module):
        super().__init__()
        self.network = network

    def forward(self, sequences: Tensor) -> Tensor:
        """Outputs [B, C]."""
        return self.network(sequences[..., :-1].unsqueeze(-3))


def _taken_shape(name: str, takes: str, num_outputs: int, shape: tuple[int, ...]) -> tuple[int, ...]:
    """The shape of what the network gets; :class:`UsageError` where it cannot take such samples."""
    if num_outputs < 1:
        raise UsageError(f"a network needs at least one output, not {num_outputs}.")
    if len(shape) not in (1, 2, 3) or min(shape) < 1:
        raise UsageError(f"shape {shape} must be (channels, height, width), (steps, features + 1) or (tokens,).")
    if (takes == "texts") != (len(shape) == 1) and takes != "anything":
        if takes == "texts":
            raise UsageError(f"--model {name} needs texts: remove --model, or use --dataset_name text.")
        raise UsageError(f"--model {name} does not accept texts: use transformer, or gpt for a language model.")
    if len(shape) == 1:
        return shape
    if takes == "sequences" and len(shape) == 3:
        raise UsageError(
            f"--model {name} needs sequences (time series, audio), but the data are images: use cnn or mlp."
        )
    if len(shape) == 2:
        if takes != "pictures":
            return shape
        shape = 1, shape[0], shape[1] - 1
        if min(shape[1:]) < SMALLEST_IMAGE:
            raise UsageError(
                f"--model {name} needs images, or sequences with at least {SMALLEST_IMAGE} steps and features, but "
                f"these have {shape[1]} and {shape[2]}: use lstm, gru or mlp."
            )
    if min(shape[1:]) < SMALLEST_IMAGE:
        raise UsageError(
            f"images of {shape[1]} x {shape[2]} pixels are too small for the networks: add --image_size "
            f"{SMALLEST_IMAGE} or more."
        )
    return shape


def read_trained(path: str | Path) -> tuple[nn.Module, dict[str, Any]]:
    """The network of a :func:`save_model` file in eval mode, and what the file says of it (``num_outputs``,
    ``input_shape`` and the notes that were given).

    Nothing is unpickled. Raises UsageError if the file is missing, damaged or of a newer format.
    """
    state, metadata = read_model_file(Path(path))
    name, model = metadata["model"], build_from_blueprint(metadata, metadata["num_outputs"], metadata["input_shape"])
    beside = {key: buffer for key, buffer in model.named_buffers() if key in state and key not in model.state_dict()}
    try:
        missing, unexpected = load_state(model, state, strict=False)
        for key, buffer in beside.items():  # load_state_dict knows no buffers that are not persistent
            buffer.copy_(state[key])
    except RuntimeError as error:  # a tensor of another shape
        raise UsageError(f"{path} does not match its network '{name}': write it again.") from error
    floats = [name for name, buffer in model.named_buffers() if buffer.is_floating_point()]  # all that older files have
    own = {name for name in (*dict(model.named_parameters()), *floats) if not is_counter(name)}
    if set(unexpected) - set(beside) or own & set(missing):  # tied weights are stored once
        raise UsageError(f"{path} does not match its network '{name}': write it again.")
    return model.eval(), metadata


def build_from_blueprint(blueprint: Mapping[str, Any], num_outputs: int, input_shape: Sequence[int]) -> nn.Module:
    """Return the network that a model file describes (:mod:`networks.model_files`), without its trained weights."""
    start, sizes, smooth = blueprint.get("start", 0), blueprint.get("sizes"), blueprint.get("smooth_layers", False)
    shape = tuple(blueprint.get("built_for", input_shape))
    form = blueprint.get("form")
    if "hub" in blueprint:
        from decentralized.extras.hub.hugging_face import rebuild_network
        from decentralized.networks.architectures.smooth import smooth_layers

        model = rebuild_network(blueprint["hub"], num_outputs, shape)
        if smooth:
            smooth_layers(model, is_partial=smooth == "partly")
        model = model if form is None else restore_form(model, form)
    else:
        name = choose_by_digest(blueprint["model"], blueprint.get("code"))
        model = load_model(
            name, num_outputs, shape, seed=start, sizes=sizes, smooth=smooth, form=form,
            options=blueprint.get("options"), adaptation=blueprint.get("adaptation"),
        )  # fmt: skip
    fix_statistics(model, blueprint.get("fixed_statistics", ()))
    if "head" in blueprint:
        model.head_name = blueprint["head"]
    if "lora_rank" in blueprint:
        from decentralized.extras.hub.lora import add_lora

        add_lora(model, blueprint["lora_rank"])
    in_precision(model, torch.float32)
    if "frozen" in blueprint:
        frozen = set(blueprint["frozen"])
        for name, parameter in model.named_parameters():
            parameter.requires_grad_(name not in frozen)
    return share_frozen_parts(model) if blueprint.get("shares_frozen") else model


if __name__ == "networks":  # python -m has imported it from the top of a checkout
    from decentralized.module_finder import replace_package

    replace_package(__name__)
