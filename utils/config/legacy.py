"""Serve older runs: find the format by whose defaults they began, and guess the origins that they have not recorded."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.defaults import find_defaults
from decentralized.utils.config.from_record import read_recorded
from decentralized.utils.config.presets import GOSSIP_RECIPE, IMAGE_DEFAULTS, OF_A_NETWORK, RESNET_UNDER_GOSSIP
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.folder_reader import RunFolder


def rules_begun(folder: Path, config: Config) -> int | None:
    """The format by whose defaults the results in a folder were begun, 2 at least, if the command line of ``config``
    can have begun them; None where there are none, or damaged ones. (Until format 3 --dataset_path did not say which
    data set it is, so a run of another one may be meant where the path has the same name.)"""
    run = RunFolder(folder)
    places = [*run.list_first_stages(), run, *run.list_seeds()]  # applications have no stages
    path = next((place.config_path for place in places if place.has_run), None)
    try:
        record = read_recorded(str(path)) if path else None
    except UsageError:  # said where it is read
        return None
    if record is None:
        return None
    then, paths = record["config"], [record["config"].get("dataset_path"), config.dataset_path]
    if then.get("dataset_name") != config.dataset_name and len({Path(path or "").resolve().name for path in paths}) > 1:
        return None
    return max(2, record["execution"].get("rules") or then.get("rules") or 2)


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
    causes = ("dataset_name", "model", "protocol", "pretrained", "trainable", "rules", "epochs")
    needed, suitable = find_defaults({key: settings[key] for key in causes if key in settings and key != name})
    return bool(settings[name] == (suitable | needed).get(name, getattr(Config, name)))


def describe_chosen_optimizer(settings: Mapping[str, Any]) -> str | None:
    """Return a line for the start of a run whose network or data have another default optimizer than SGD, with the
    other defaults that come with it. Return None where the run does not use such a default."""
    if settings["optimizer"] in ("sgd", "nesterov") or settings["protocol"] == "ridge":
        return None
    leading = ("dataset_name", "model", "protocol", "pretrained", "trainable", "rules")
    _, suitable = find_defaults({name: settings[name] for name in leading})
    if suitable.get("optimizer") != settings["optimizer"]:
        return None
    chosen = [name for name in ("lr", "batch_size", "eps", "wd") if suitable.get(name) == settings[name]]
    values = ", ".join(f"{name} {settings[name]:g}" for name in chosen)
    details = f" ({values})" if values else ""
    return f"optimizer AdamW{details} instead of SGD: the default for this network; --optimizer changes it"
