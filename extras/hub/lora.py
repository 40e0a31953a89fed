"""``--trainable lora``: a frozen network with trained matrices of a low rank beside its linear layers (LoRA, Hu et al.
2022), by the library peft. The last layer of a classifier is new, so it is trained as a whole."""

from __future__ import annotations

import warnings
from typing import Any

import torch
from torch import nn

from decentralized.extras.hub.hub_files import import_library
from decentralized.networks.trial_pass import find_head
from decentralized.utils.errors import UsageError

LINEAR = ("Linear", "Conv1D")  # transformers calls the layers of GPT-2 so


def add_lora(model: nn.Module, rank: int, seed: int | None = None) -> nn.Module:
    """Freeze a network in place, without dropout, and add the trained matrices; return the network. One that has such
    matrices already keeps them."""
    if any("lora_" in name for name, _ in model.named_parameters()):
        return model
    peft = import_library("peft", "--trainable lora")
    place, last = find_head(model)
    targets = [name for name, layer in model.named_modules() if type(layer).__name__ in LINEAR and layer is not last]
    if not targets:
        raise UsageError("--trainable lora needs linear layers inside the network: use --trainable head.")
    named = model.named_parameters(remove_duplicate=False)
    is_tied = any(last.weight is tensor for name, tensor in named if not name.startswith(f"{place}."))
    model.requires_grad_(False)
    for module in model.modules():
        if isinstance(module, nn.Dropout):
            module.p = 0.0
    with torch.random.fork_rng(devices=[]), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # about layers that hold their weights as GPT-2 does
        if seed is not None:
            torch.default_generator.manual_seed(seed)
        peft.inject_adapter_in_model(peft.LoraConfig(r=rank, lora_alpha=2 * rank, target_modules=targets), model)
    for module in model.modules():
        if isinstance(module, nn.TransformerEncoderLayer):
            module.register_forward_pre_hook(prevent_fusion)
    if not is_tied:
        last.requires_grad_(True)
    return model


def prevent_fusion(layer: nn.Module, inputs: tuple[Any, ...]) -> None:
    """Do nothing. Without a hook, PyTorch evaluates an encoder layer by one kernel, which skips the added matrices."""
