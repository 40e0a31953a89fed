"""Keep the state of the calling program and that of a call of the API apart."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import torch

from decentralized.api.inputs.leases import hold_leases
from decentralized.api.keywords import name_keywords
from decentralized.utils.process.command import restore_settings


@contextlib.contextmanager
def enter_call(*user_values: object) -> Iterator[None]:
    """Run the block as one call of the API. Messages leave the names in ``user_values`` as they are."""
    with restore_settings(), name_keywords(*user_values), hold_leases(), enable_gradients():
        yield


@contextlib.contextmanager
def enable_gradients() -> Iterator[None]:
    """Switch gradients on for the block, also inside the program's ``no_grad`` or ``inference_mode``."""
    is_threaded = torch.autograd.is_multithreading_enabled()  # inference_mode overwrites this setting
    with torch.inference_mode(False), torch.enable_grad(), torch.autograd.set_multithreading_enabled(is_threaded):
        yield
