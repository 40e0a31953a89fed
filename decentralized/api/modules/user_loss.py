"""Losses that a program passes as objects. They are registered under a name that follows from their code."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from decentralized.api.inputs.leases import register_entry
from decentralized.api.modules.code_digest import digest_code
from decentralized.extras.own_loss import remove_reduction
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import LOSSES
from decentralized.utils.user_code import allow, is_own, short


def name_loss(loss: Any) -> tuple[str, Any]:
    """Return the name of a loss, and the loss as runs call it. Raise UsageError for what is none."""
    function = getattr(loss, "func", loss)
    word = re.sub(r"[^\w]", "", getattr(function, "__name__", type(function).__name__))
    loss = remove_reduction(word, loss)
    return f"{word}-{digest_code(loss)[:6]}", loss


def register_loss(loss: Any) -> str | None:
    """Register a loss and return its name. A name stays as it is."""
    if loss is None or isinstance(loss, str):
        return loss
    name, loss = name_loss(loss)
    register_entry(LOSSES, name, loss)
    return name


def reopen_loss(config: Mapping[str, Any], loss: Any) -> None:
    """Register the loss of a run again. Raise UsageError where it is another one."""
    if loss is None:
        return
    if (then := config.get("loss")) is None:
        raise UsageError("the run was trained with the usual loss of its task: remove loss.")
    name, loss = (loss, None) if isinstance(loss, str) else name_loss(loss)
    if short(name) != short(then):
        raise UsageError(
            f"the run was trained with the loss {then}, not {name}: pass that loss, with its original code."
        )
    if is_own(name):
        allow(name)
    elif loss is not None:
        register_entry(LOSSES, name, loss)
