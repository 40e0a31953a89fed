"""Say what ``--recipe published`` stands for: the methods of the papers, without our changes.

It only replaces defaults, so a flag overrides it. The recipe ``skewed`` depends on the network, and is in defaults.py.
"""

from __future__ import annotations

import dataclasses
from typing import Any

from decentralized.utils.registry import AUTO

PUBLISHED, SKEWED = "published", "skewed"
PUBLISHED_TRAINING = {"worker_weights": "equal", "batches": "equal", "batch_norm": "local", "logit_adjustment": 0.0}
PUBLISHED_PRUNING = {"score_formula": "published", "objective": "loss", "selection": "top"}
PUBLISHED_SELECTIONS = ("top", "ccs", "dual", "herding", "kcenter")


def follow_recipe(config: Any) -> Any:
    """Return a configuration with the recipe's values for those flags of a pruning that are not set."""
    if config.recipe != PUBLISHED or not hasattr(config, "prunes_by"):
        return config
    values = {name: value for name, value in PUBLISHED_PRUNING.items() if getattr(config, name) is None}
    if config.train_ratio == AUTO or config.prunes_by in (None, "random", "noprune"):  # these rank nothing
        values.pop("selection", None)
    return dataclasses.replace(config, **values)


def describe_variant(step: str, recipe: str | None, deviations: dict[str, Any]) -> str:
    """Return the line that says whose variant a step is. ``deviations``: its settings that are not as published."""
    if not deviations:
        return f"variant   published {step}"
    if recipe == PUBLISHED:
        return f"variant   our {step}, because of {' '.join(f'--{name} {value}' for name, value in deviations.items())}"
    if recipe:
        return f"variant   our {step}, under --recipe {recipe}"
    return f"variant   our {step}" + (" (--recipe published runs the textbook)" if step == "training" else "")
