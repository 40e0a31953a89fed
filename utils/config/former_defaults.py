"""Parts of the presets (presets.py) as functions, for the released programs that call them (former_names.txt)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config import preset_conditions
from decentralized.utils.config.legacy import guess_chosen_settings
from decentralized.utils.config.preset_loop import Situation, apply_presets
from decentralized.utils.config.presets import PRESETS, is_table_for_sgd
from decentralized.utils.config.second_network import CONTEXT
from decentralized.utils.stored.formats import Rules

Flags = Mapping[str, Any]


def apply_some(flags: Flags, first: str, last: str = "") -> dict[str, Any]:
    """Return the values of the presets from the first name to the last."""
    names = [preset.name for preset in PRESETS]
    return apply_presets(PRESETS[names.index(first) : names.index(last or first) + 1], Config, flags).values


def choose_photo_augment(flags: Flags, epochs: float) -> dict[str, str]:
    values = Config.apply_presets({**flags, "epochs": epochs}).values
    return {name: value for name, value in values.items() if name == "photo_augment"}


def choose_context(model: str) -> dict[str, Any]:
    length = preset_conditions.find_context(Situation(Config, {"model": model}))
    return {} if length is None else {"context": length}


def choose_recipe(given: Flags) -> dict[str, Any]:
    return apply_some(given, "recipe skewed")


def choose_published_training(flags: Flags, rules: Rules) -> dict[str, Any]:
    return apply_some({**flags, "rules": rules}, "fine-tuning", "ResNet under gossip")


def choose_fine_tuning(flags: Flags) -> dict[str, Any]:
    return apply_some({"pretrained": True, "trainable": "all", **flags}, "fine-tuning", "rate for more momentum")


def choose_quick_training(flags: Flags) -> dict[str, Any]:
    return apply_some({**flags, "model_A": None, "model": "cnn_quick"}, "quick network", "quick SGD")


def needs_sgd(flags: Flags) -> bool:
    return is_table_for_sgd(Situation(Config, flags))


def may_use_adam(flags: Flags) -> bool:
    has_rate_of_sgd = "lr" in flags and "optimizer" not in flags
    return flags.get("trainable", "all") == "all" and not has_rate_of_sgd and not needs_sgd(flags)


def choose_table_network(flags: Flags) -> str:
    unnamed = {name: value for name, value in flags.items() if name not in ("model", "model_A")}
    return str(apply_some({**unnamed, "dataset_name": "table"}, "tables", "named network for tables")["model"])


def choose_table_optimizer(flags: Flags) -> dict[str, Any]:
    return apply_some({**flags, "model": "mlp_table"}, "SGD for tables", "AdamW for tables")


def choose_table_length(flags: Flags) -> dict[str, Any]:
    return apply_some({**flags, "dataset_name": "table"}, "shards of a table", "epochs by the rows")


def may_weigh_owners(flags: Flags) -> bool:
    return bool(apply_some(flags, "weights by samples"))


def list_chosen_settings(recorded: Flags) -> dict[str, Any]:
    context = {name: recorded[name] for name in CONTEXT if name in recorded}
    return context | guess_chosen_settings(recorded, context)
