"""Call a module that was trained elsewhere as its program does.

Legend: B batch, C outputs.
"""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import Callable, Mapping
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.api.inputs.streamed_samples import RaggedField, Stream, find_largest
from decentralized.api.modules.guessed_task import LogitWatch, keep_outputs
from decentralized.api.modules.sample_losses import FAILURES, Positions
from decentralized.attribution.kfac import Batches, Loss
from decentralized.utils.errors import UsageError
from decentralized.utils.process.devices import is_out_of_memory, list_autocasts
from decentralized.utils.process.progress import say_once

TOKEN_FIELDS = ("input_ids", "attention_mask", "token_type_ids")  # in the order in which programs pack them


class ForeignNetwork(nn.Module):
    """Call a program's module as it expects, and return one tensor [B, C, ...]."""

    def __init__(self, model: nn.Module):
        super().__init__()
        # These wrappers would run the layers compiled, or in other threads.
        model = getattr(model, "_orig_mod", model)
        model = model.module if isinstance(model, nn.DataParallel | nn.parallel.DistributedDataParallel) else model
        self.model = getattr(model, "_orig_mod", model)
        self.autocasts = list_autocasts()  # the program's, which are for the forward pass alone
        self.positions: Positions | None = None
        self.convert: Callable[[Tensor], Tensor] = keep_outputs

    @property
    def is_of_transformers(self) -> bool:
        """Return whether the module is a model of transformers, perhaps with adapters."""
        return hasattr(self.model, "can_generate")

    @property
    def is_generative(self) -> bool:
        """Return whether it is such a model that writes text."""
        return bool(getattr(self.model, "can_generate", bool)())

    @property
    def has_encoder(self) -> bool:
        """Return whether it is an encoder with a decoder, such as T5."""
        return getattr(getattr(self.model, "config", None), "is_encoder_decoder", False)

    def forward(self, batch: tuple[Any, int]) -> Tensor:
        """Return the outputs for the inputs of so many samples."""
        inputs, B = batch
        try:
            with LogitWatch() as watch, contextlib.ExitStack() as precision:
                for device_type, dtype in self.autocasts.items():
                    precision.enter_context(torch.autocast(device_type, dtype, cache_enabled=False))
                outputs = self.call_model(inputs)
        except RaggedField:
            raise
        except (*FAILURES, KeyError) as error:
            if is_out_of_memory(error):
                raise
            cause = str(error).partition("\n")[0]
            raise UsageError(f"the model fails on the inputs, which it gets unchanged: {cause}") from error
        if isinstance(outputs, Mapping):
            outputs = outputs.get("logits", outputs)
        elif isinstance(outputs, tuple | list) and len(outputs) == 1:
            outputs = outputs[0]
        if not isinstance(outputs, Tensor):
            raise UsageError(f"the model returns a {type(outputs).__name__}: wrap it, so that it returns its logits.")
        if outputs.dim() < 2 and B in (1, outputs.numel()):  # it has squeezed them
            outputs = outputs.reshape(B, -1)
        if outputs.shape[:1] != (B,):
            raise UsageError(
                f"the model returns the shape {list(outputs.shape)} for {B} samples: it needs a row for each."
            )
        outputs = outputs.to(torch.promote_types(outputs.dtype, torch.float32))
        logits = None if self.convert is keep_outputs else watch.find_logits(outputs)
        return self.convert(outputs) if logits is None else logits

    def call_model(self, inputs: Any) -> Any:
        """Pass the inputs in the form that the module takes."""
        if isinstance(inputs, list):  # one argument, or several
            with contextlib.suppress(TypeError, AttributeError):
                return self.model(inputs)
            return self.model(*inputs)
        return self.pass_fields(inputs) if isinstance(inputs, Mapping) else self.model(inputs)

    def pass_fields(self, inputs: Mapping[str, Any]) -> Any:
        """Pass the fields that the module names as keywords. If it names none, pass the only tensor, or else all."""
        parameters = inspect.signature(self.model.forward).parameters
        takes_any = any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values())
        tensors = [key for key, value in inputs.items() if isinstance(value, Tensor)]
        keywords = [key for key in inputs if key in parameters or (takes_any and key in tensors)]
        for key in keywords or tensors or inputs:
            if isinstance(inputs[key], RaggedField):
                raise inputs[key]
        if not keywords and len(tensors) != 1:
            return self.model(inputs)
        if self.is_of_transformers and (weights := [key for key in keywords if "weight" in key]):
            say_once(f"the field {weights[0]} goes to the model, and does not weight the loss")
        if unused := [str(key) for key in inputs if key not in (keywords or tensors)]:
            say_once(f"the model does not take these fields, which are left out: {', '.join(unused)}")
        return self.model(**{key: inputs[key] for key in keywords}) if keywords else self.model(inputs[tensors[0]])

    def place(self, value: Any) -> Any:
        """Return tensors on the module's device, and floats in its precision."""
        if isinstance(value, Mapping):
            return {key: self.place(item) for key, item in value.items()}
        if isinstance(value, tuple | list):
            return [self.place(item) for item in value]
        if not isinstance(value, Tensor):
            return value
        parameter = next(self.parameters())
        return value.to(parameter.device, parameter.dtype if value.is_floating_point() else value.dtype)

    def read_batch(self, stream: Stream, positions_B: Tensor) -> tuple[tuple[Any, int], Any]:
        """Return what :meth:`forward` takes of some samples, and their targets."""
        inputs, targets = stream.read(positions_B.tolist())
        inputs = self.place(inputs)
        if self.is_of_transformers and getattr(self.model, "main_input_name", "") == "input_ids":
            parts = [inputs] if isinstance(inputs, Tensor) else inputs
            if isinstance(parts, list) and len(parts) <= len(TOKEN_FIELDS):
                if len(parts) == 3 and parts[1].sum() < parts[2].sum():  # the types of tokens precede the mask
                    parts = [parts[0], parts[2], parts[1]]
                inputs = dict(zip(TOKEN_FIELDS, parts, strict=False))
        if targets is not None:
            parameter = next(self.parameters())
            precision = torch.promote_types(parameter.dtype, torch.float32)  # as the outputs have
            targets = targets.to(parameter.device, precision if targets.is_floating_point() else targets.dtype)
            targets = self.positions.align_labels(inputs, targets) if self.positions else targets
        return (inputs, len(positions_B)), targets

    def batch_stream(self, stream: Stream, loss: Loss) -> Batches:
        """Return samples as kfac takes them."""
        return Batches(
            torch.arange(len(stream.names)),
            lambda positions_B: self.read_batch(stream, positions_B),
            loss,
            largest_ids=find_largest(stream),
            has_ignored_outputs=True,
        )
