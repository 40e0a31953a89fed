"""Give ``--model_B`` its own defaults. Only the command line knows which flags the user gave, so the result is kept in
``--model_B_settings``, which records and other processes get too."""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.guessed_origins import guess_chosen_settings
from decentralized.utils.config.network_defaults import is_published
from decentralized.utils.config.presets import OF_A_NETWORK
from decentralized.utils.config.pruning_flags import read_network_settings
from decentralized.utils.registry import NETWORKS, is_of_user, load
from decentralized.utils.stored.origin_names import COMPUTED, GIVEN
from decentralized.utils.user_code import format_options

CONTEXT = (  # what the defaults of a network also depend on
    "dataset_name", "protocol", "recipe", "partition", "num_workers", "aggregation", "dp_noise",
)  # fmt: skip


def divide_flags(
    given: Mapping[str, Any], recorded: Mapping[str, Any], origins: Mapping[str, str] | None = None
) -> Mapping[str, Any]:
    """Return the flags for stage 1, with the settings of ``--model_B``. ``recorded``: the settings of the run that
    ``--stage1_dir`` or ``--config`` names. ``origins``: theirs, if that run has recorded them."""
    second_flags = list_second_flags(given, recorded, origins)
    if second_flags is None:
        return given
    defaults = Config.choose_defaults(second_flags)
    if "tokenizer" in defaults:  # both stages read the same tokens, so such a network goes with stage 1's settings
        return given
    if second_flags.get("stage2_epochs"):  # which is the length of this training
        of_length = Config.choose_defaults(second_flags | {"epochs": second_flags["stage2_epochs"]})
        defaults["photo_augment"] = of_length.get("photo_augment")
    settings = {name: (defaults | second_flags).get(name, getattr(Config, name)) for name in OF_A_NETWORK}
    settings = {name: value for name, value in settings.items() if value is not None}  # the data decide the others

    first, second = name_first_network(given, recorded), second_flags["model"]
    first_flags = dict(given)
    if recorded and "config" not in given:  # stage 1 is finished, so these flags can only mean stage 2
        first_flags = {name: value for name, value in given.items() if name not in OF_A_NETWORK}
    if second_flags.get("pretrained") and has_published_weights(second) and not has_published_weights(first):
        first_flags = drop_pretraining(first_flags)
    has_same_schedule = settings["scheduler"] == {**recorded, **first_flags}.get("scheduler", Config.scheduler)
    if has_same_schedule and "resnet_quick" not in (first, second):  # no other network has a default schedule
        del settings["scheduler"]  # it then follows stage 1
    return first_flags | {"model_B_settings": format_options(settings)}


def list_second_flags(
    given: Mapping[str, Any], recorded: Mapping[str, Any], origins: Mapping[str, str] | None
) -> dict[str, Any] | None:
    """Return the flags with which ``--model_B`` goes through the presets; None if it has the settings of stage 1."""
    flags = {**recorded, **given}
    first = name_first_network(given, recorded)
    second = flags.get("model_B") if "config" in given else given.get("model_B")
    if second in (None, first):
        return None

    chosen = {name: recorded[name] for name in CONTEXT if name in recorded}
    if origins is None:
        chosen |= guess_chosen_settings(recorded, context=chosen)
    else:
        chosen |= {name: recorded[name] for name in OF_A_NETWORK if origins.get(name) in (GIVEN, COMPUTED)}
    if "config" in given:
        stored = read_network_settings(recorded.get("model_B_settings", ()))
        if second != recorded.get("model_B"):
            stored = {"pretrained": True} if stored.get("pretrained") else {}
        elif not stored and "model_B" not in given:  # a program has made the record, with one set of settings
            return None
        chosen |= stored
    second_flags = chosen | dict(given) | {"model": second, "model_A": None, "weights": None}
    if second_flags.get("pretrained") and has_published_weights(first) and not has_published_weights(second):
        second_flags = drop_pretraining(second_flags)
    return second_flags | read_network_settings(given.get("model_B_settings", ()))


def name_first_network(given: Mapping[str, Any], recorded: Mapping[str, Any]) -> str | None:
    """Return the network of stage 1, if a flag or a record names it."""
    flags = {**recorded, **given}
    return flags.get("model_A") or flags.get("model")


def drop_pretraining(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the flags of a network that starts from random weights. ``--trainable`` would freeze these."""
    return {name: value for name, value in flags.items() if name not in ("pretrained", "trainable")}


def has_published_weights(model: str | None) -> bool:
    """Return whether ``--pretrained`` can apply to a network."""
    if model is None:
        return False
    if is_of_user(NETWORKS, model):
        return "pretrained" in inspect.signature(load(NETWORKS, model, "model")).parameters
    return is_published(model) or model.startswith("hf:")
