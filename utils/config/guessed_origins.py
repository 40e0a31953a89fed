"""Guess which settings were chosen, where a record has no origins: that of a program's own Config, or an older one."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.defaults import find_defaults
from decentralized.utils.config.presets import GOSSIP_RECIPE, IMAGE_DEFAULTS, OF_A_NETWORK, RESNET_UNDER_GOSSIP


def guess_chosen_settings(recorded: Mapping[str, Any], context: Mapping[str, Any]) -> dict[str, Any]:
    """Return those settings of a recorded run's network that are not its defaults."""
    if not recorded:
        return {}
    flags = {**context, **{name: recorded[name] for name in ("model", "pretrained", "weights") if recorded.get(name)}}
    defaults = Config.choose_defaults(flags)
    if IMAGE_DEFAULTS.items() <= recorded.items():
        defaults |= IMAGE_DEFAULTS
    names = [name for name in OF_A_NETWORK if name in recorded and name != "photo_augment"]  # it follows the length
    chosen = {name: recorded[name] for name in names if recorded[name] != defaults.get(name, getattr(Config, name))}
    if has_gossip_recipe(flags) and not has_gossip_recipe(flags | chosen):
        # The chosen optimizer has brought the general defaults with it.
        general = [name for name in GOSSIP_RECIPE if chosen.get(name) == getattr(Config, name)]
        chosen = {name: value for name, value in chosen.items() if name not in general}
    return chosen


def has_gossip_recipe(flags: Mapping[str, Any]) -> bool:
    """Return whether these flags lead to the preset of a ResNet under gossip."""
    return RESNET_UNDER_GOSSIP in Config.apply_presets(flags).applied


def guess_is_default(settings: Mapping[str, Any], name: str) -> bool:
    """Return whether a recorded setting has the value that follows from the data, the network and the algorithm."""
    if name == "concentration" and settings[name] == settings.get("alpha"):
        return True
    has_image_defaults = settings.get("model") == IMAGE_DEFAULTS["model"]  # of main_pruned.py
    if has_image_defaults and name in IMAGE_DEFAULTS and settings[name] == IMAGE_DEFAULTS[name]:
        return True
    causes = ("dataset_name", "model", "protocol", "pretrained", "trainable", "epochs")
    needed, suitable = find_defaults({key: settings[key] for key in causes if key in settings and key != name})
    return bool(settings[name] == (suitable | needed).get(name, getattr(Config, name)))
