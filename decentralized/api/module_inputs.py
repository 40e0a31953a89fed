"""How the module of a program takes its samples."""

from __future__ import annotations

from typing import Any


def fit_inputs(model: Any, settings: dict[str, Any]) -> dict[str, Any]:
    """Return these keywords, with those under which the module accepts the samples that they name."""
    return settings
