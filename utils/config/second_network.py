"""Give ``--model_B`` its own defaults. Only the command line knows which flags the user gave, so the result is kept in
``--model_B_settings``, which records and other processes get too."""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.network_defaults import GOSSIP_RECIPE, has_gossip_recipe, is_published
from decentralized.utils.config.pruning_flags import IMAGE_DEFAULTS, OF_A_NETWORK, read_network_settings
from decentralized.utils.registry import NETWORKS, is_of_user, load
from decentralized.utils.stored.formats import FORMAT, Rules
from decentralized.utils.user_code import format_options

CONTEXT = (  # what the defaults of a network also depend on
    "dataset_name", "protocol", "recipe", "partition", "num_workers", "aggregation", "dp_noise", "rules",
)  # fmt: skip


def divide_flags(given: Mapping[str, Any], recorded: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the flags for stage 1, with the settings of ``--model_B``. ``recorded``: the settings of the run that
    ``--stage1_dir`` or ``--config`` names."""
    flags = {**recorded, **given}
    first = flags.get("model_A") or flags.get("model")
    second = flags.get("model_B") if "config" in given else given.get("model_B")
    if second in (None, first) or not Rules(flags.get("rules") or FORMAT).has_own_second_network:
        return given

    chosen = list_chosen_settings(recorded)
    if "config" in given:
        stored = read_network_settings(recorded.get("model_B_settings", ()))
        if second != recorded.get("model_B"):
            stored = {"pretrained": True} if stored.get("pretrained") else {}
        elif not stored and "model_B" not in given:  # a program has made the record, with one set of settings
            return given
        chosen |= stored
    second_flags = chosen | dict(given) | {"model": second, "model_A": None, "weights": None}
    first_flags = dict(given)
    if recorded and "config" not in given:  # stage 1 is finished, so these flags can only mean stage 2
        first_flags = {name: value for name, value in given.items() if name not in OF_A_NETWORK}

    if second_flags.get("pretrained"):
        is_first_published = first is not None and has_published_weights(first)
        if is_first_published != has_published_weights(str(second)):
            from_random_weights = second_flags if is_first_published else first_flags
            from_random_weights.pop("pretrained", None)
            from_random_weights.pop("trainable", None)  # which would freeze them

    explicit = read_network_settings(given.get("model_B_settings", ()))
    second_flags |= explicit
    defaults = Config.choose_defaults(second_flags)
    if "tokenizer" in defaults:  # both stages read the same tokens, so such a network goes with stage 1's settings
        return given
    if second_flags.get("stage2_epochs"):  # which is the length of this training
        of_length = Config.choose_defaults(second_flags | {"epochs": second_flags["stage2_epochs"]})
        defaults["photo_augment"] = of_length.get("photo_augment")
    settings = {name: (defaults | second_flags).get(name, getattr(Config, name)) for name in OF_A_NETWORK}
    settings = {name: value for name, value in settings.items() if value is not None}  # the data decide the others
    has_same_schedule = settings["scheduler"] == {**recorded, **first_flags}.get("scheduler", Config.scheduler)
    if has_same_schedule and "resnet_quick" not in (first, second):  # no other network has a default schedule
        del settings["scheduler"]  # as in the settings that format 17 has stored
    return first_flags | {"model_B_settings": format_options(settings)}


def list_chosen_settings(recorded: Mapping[str, Any]) -> dict[str, Any]:
    """Return the context of a recorded run, and those settings of its network that are not its defaults."""
    if not recorded:
        return {}
    context = {name: recorded[name] for name in CONTEXT if name in recorded}
    network = {name: recorded[name] for name in ("model", "pretrained", "weights") if recorded.get(name)}
    defaults = Config.choose_defaults(context | network)
    if IMAGE_DEFAULTS.items() <= recorded.items():
        defaults |= IMAGE_DEFAULTS
    names = [name for name in OF_A_NETWORK if name in recorded and name != "photo_augment"]  # it follows the length
    chosen = {name: recorded[name] for name in names if recorded[name] != defaults.get(name, getattr(Config, name))}
    if has_gossip_recipe(context | network) and not has_gossip_recipe(context | network | chosen):
        # The chosen optimizer has brought the general defaults with it.
        general = [name for name in GOSSIP_RECIPE if chosen.get(name) == getattr(Config, name)]
        chosen = {name: value for name, value in chosen.items() if name not in general}
    return context | chosen


def has_published_weights(model: str) -> bool:
    """Return whether ``--pretrained`` can apply to a network."""
    if is_of_user(NETWORKS, model):
        return "pretrained" in inspect.signature(load(NETWORKS, model, "model")).parameters
    return is_published(model) or model.startswith("hf:")
