"""The longer conditions and the computed values of the presets (presets.py). Some of them look at files."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.utils.config.network_defaults import QUICK_NETWORKS, is_fine_tuning, is_hub_fine_tuning, is_published
from decentralized.utils.config.preset_loop import Computed, Situation
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import compute_once
from decentralized.utils.registry import NETWORKS, RECOGNITION, SERVERLESS, find_built_in, is_table_data, knows, load

TABLE_NETWORKS = ("mlp_table", "mlp_wide")  # they train alike
NOT_IMAGES = {"air", "timeseries", "text", "table", "audiofolder"}
RECOGNIZED_BY = ("dataset_path", "text_column", "label_column")
LONGEST_CONTEXT = 512  # of a default: some encoders state 32,768 tokens, and every text is padded to the longest
# timm's recipes A1 to A3, its default for ResNets, leave larger weights. A step of the same size changes them less.
# ResNet50 is unstable at the higher rate.
LARGE_WEIGHTS = re.compile(r"timm:resnet18d?(\.a[123]_in1k)?")


class ProvisionalName(str):
    """The name of a default network, which the data may still replace. A name that the user gives is final."""


# ---- data ------------------------------------------------------------------------------------------------------------


def has_column_file(now: Situation) -> bool:
    """Return whether ``--columns`` describes a table."""
    has_table = now.given.get("dataset_path") or is_table_data(now.given.get("dataset_name"))
    return bool(now.given.get("columns") and has_table)


def find_owner_column(now: Situation) -> str | None:
    """Return the column of the owners that ``--columns`` names."""
    return load(RECOGNITION, "columns", "recognition")(now.given["columns"]).get("owner_column")


def has_owner_column(now: Situation) -> bool:
    """Return whether a column names the owners, and the command has no partition of its own."""
    return bool(now.flags.get("owner_column")) and now.command.partition is None


def has_unnamed_data(now: Situation) -> bool:
    """Return whether only a path says what the data are."""
    return now.given.get("dataset_path") is not None and "dataset_name" not in now.flags


def recognize_data(now: Situation) -> str:
    """Return the name of the reader for the given path."""
    arguments = [now.given.get(name) for name in RECOGNIZED_BY]
    recognize = load(RECOGNITION, "data", "recognition")
    return compute_once("kind of data", arguments, lambda: recognize(*arguments))


def has_alpha_for_preference(now: Situation) -> bool:
    """Return whether ``--alpha`` is given for the partition ``preference``, which has its own default."""
    return "alpha" in now.given and is_preference(now.given)


def is_preference(flags: Mapping[str, Any]) -> bool:
    """Return whether these flags ask for the partition ``preference``."""
    return flags.get("partition") == "preference" or bool(flags.get("nonIID") and not flags.get("dirichlet"))


def is_scoring_images(now: Situation) -> bool:
    """Return whether the command is main_pruned.py, and its data are images."""
    return hasattr(now.command, "image_defaults") and now.data not in NOT_IMAGES


# ---- tables ----------------------------------------------------------------------------------------------------------


def has_weight_file(now: Situation) -> bool:
    """Return whether ``--weights`` names a file."""
    return Path(now.given.get("weights") or "").is_file()


def is_network_open(now: Situation) -> bool:
    """Return whether no flag decides the network of a table."""
    return not (now.scored_network or now.given.get("model") or has_weight_file(now))


def find_named_table_network(now: Situation) -> str | None:
    """Return the network for tables that ``--model_A`` names, or whose weights ``--weights`` holds."""
    name = now.scored_network or now.given.get("model")
    if not name and has_weight_file(now):
        name = load(RECOGNITION, "weights", "recognition")(Path(now.given["weights"]))
    return name if name in TABLE_NETWORKS else None


def may_widen_network(now: Situation) -> bool:
    """Return whether the data may still replace the default network of a table."""
    return now.values.get("model") == "mlp_table" and not now.scored_network and not now.given.get("weights")


def has_rate_and_optimizer(now: Situation, _: str) -> bool:
    """Return whether the user has chosen both, and so means the usual constants. A recipe has a rate."""
    return "optimizer" in now.given and "lr" in now.flags


def spare_plain_adam(decay: float) -> Computed:
    """Return a weight decay for AdamW. Plain Adam does not get it, because it would add it to the gradient."""
    text = f"{decay:g}, except under adam"
    return Computed(text, lambda now: None if now.given.get("optimizer") == "adam" else decay)


# ---- texts -----------------------------------------------------------------------------------------------------------


def is_language_model(now: Situation) -> bool:
    """Return whether the user has named a network that models language."""
    try:
        return bool(now.scored_network or "model" in now.given) and models_language(now.network)
    except UsageError:  # a file that is not there is an error where the network is built
        return False


def models_language(model: str) -> bool:
    """Return whether a network models language: it says so itself. An unknown one is refused later."""
    return knows(NETWORKS, model) and getattr(load(NETWORKS, model, "model"), "learns", "") == "language"


def find_context(now: Situation) -> int | None:
    """Return the length at which the publisher of a sentence encoder cuts texts; None for other networks."""
    try:
        length = None if "context" in now.given else load(NETWORKS, now.model, "model").find_text_length()
    except UsageError:  # said where the network is built
        return None
    return None if length is None else min(length, LONGEST_CONTEXT)


# ---- published networks ----------------------------------------------------------------------------------------------


def spare_weights(rate: float) -> Computed:
    """Return the rate of a recipe. It is made for random weights, and would destroy published ones."""

    def choose_rate(now: Situation) -> float | None:
        flags = {**now.given, "model": now.given.get("model_A") or now.given.get("model")}
        return None if is_fine_tuning(flags) or is_hub_fine_tuning(flags) else rate

    return Computed(f"{rate:g}, except in a fine-tuning", choose_rate)


def is_frozen_published(now: Situation) -> bool:
    """Return whether only some layers of a network of torchvision or timm are trained."""
    return is_published(now.model) and now.flags.get("trainable", "all") != "all"


def has_large_weights(now: Situation) -> bool:
    """Return whether the published weights of the network are unusually large."""
    return bool(LARGE_WEIGHTS.fullmatch(now.network))


def has_more_momentum(now: Situation) -> bool:
    """Return whether the user has given more momentum than the presets so far."""
    return now.values["momentum"] < now.given.get("momentum", 0) < 1


def keep_step_size(now: Situation) -> float:
    """Return the rate at which the given momentum makes steps as large as the presets so far."""
    return round(now.values["lr"] * (1 - now.given["momentum"]) / (1 - now.values["momentum"]), 9)


# ---- workers ---------------------------------------------------------------------------------------------------------


def may_weigh_workers(now: Situation) -> bool:
    """Return whether weighting the workers by their samples is known to help. Of a user's optimizer nothing is known,
    and sites of time series gain nothing (docs/manual/algorithms.md)."""
    settings = {"protocol": now.command.protocol, "optimizer": now.command.optimizer, **now.settings}
    network = settings.get("model_A") or settings.get("model")
    is_wanted = settings.get("partition") == "natural" or settings.get("model") in TABLE_NETWORKS
    is_wanted = is_wanted or network in QUICK_NETWORKS or is_fine_tuning(settings | {"model": network})
    if not is_wanted or now.data in ("air", "timeseries"):
        return False
    is_known = settings["optimizer"] in ("sgd", "nesterov", "adam", "adamw")
    return is_known and find_built_in(str(settings["protocol"])) in SERVERLESS
