"""Losses, scoring methods and algorithms that a program passes as objects: they get names that flags can hold."""

from __future__ import annotations

from typing import Any

from decentralized.api.modules.user_loss import register_loss, reopen_loss


def register_ideas(settings: dict[str, Any]) -> dict[str, Any]:
    """Return these keywords, with a name in place of each such object."""
    if "loss" in settings:
        settings = settings | {"loss": register_loss(settings["loss"])}
    return settings


def name_method(method: Any) -> str:
    """Return the name of a scoring method."""
    return str(method)


def reopen_ideas(config: dict[str, Any], ideas: dict[str, Any]) -> None:
    """Register again the objects that the run with these flags was made with."""
    reopen_loss(config, ideas.pop("loss", None))
    if ideas:
        raise TypeError(f"unknown keyword {next(iter(ideas))}.")
