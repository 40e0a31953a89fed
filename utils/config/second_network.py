"""Give ``--model_B`` its own defaults.

It takes those settings of stage 1 that are not the defaults of that network, and then ``--model_B_settings``.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Mapping
from types import SimpleNamespace as Settings
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.data_facts import ask_data
from decentralized.utils.config.defaults import choose_defaults, choose_gamma, is_default
from decentralized.utils.config.fields import check_value
from decentralized.utils.config.from_record import recorded_fields
from decentralized.utils.config.network_kinds import QUICK_RESNETS, is_published
from decentralized.utils.config.subject import find_subject
from decentralized.utils.errors import unknown_name
from decentralized.utils.registry import NETWORKS, is_of_user, load
from decentralized.utils.user_code import format_options, parse_options

OF_A_NETWORK = (
    "optimizer", "lr", "momentum", "eps", "wd", "batch_size", "epochs", "warmup_step", "worker_weights", "pretrained",
    "trainable", "image_size", "photo_augment", "scheduler", "logit_adjustment", "mirrored_weights",
)  # fmt: skip
OF_WEIGHTS = ("pretrained", "trainable")  # without published weights, --trainable would freeze random ones


def choose_second_settings(config: Any) -> dict[str, Any]:
    """Return the settings that ``--model_B`` does not take from stage 1."""
    first = config.plain()
    asked = read_network_settings(config.model_B_settings)
    if config.model_B.startswith("hf:") and find_subject(config.dataset_name).has_tokens:
        return asked  # both stages read the same tokens, so such a network goes with the settings of stage 1

    following = [name for name in (*OF_A_NETWORK, "gamma") if is_default(first, name)]
    if first.epochs == find_fitted_epochs(first, first.model):
        following.append("epochs")
    if first.pretrained and has_published_weights(first.model) and not has_published_weights(config.model_B):
        following += OF_WEIGHTS
    flags = {name: value for name, value in vars(first).items() if name not in following}
    flags |= {"model": config.model_B, "weights": None, **asked}
    settings = choose_defaults(Config, flags) | asked
    if config.stage2_epochs and "photo_augment" not in flags:  # which follows the length of this training
        settings["photo_augment"] = choose_defaults(Config, flags | {"epochs": config.stage2_epochs})["photo_augment"]
    settings.pop("keep_best", None)  # as in stage 1, unless the length is given
    if "epochs" in asked:
        settings["keep_best"] = False
    if settings.get("epochs", first.epochs) is None:  # the data decide, as the rows of a table have in stage 1
        settings["epochs"] = find_fitted_epochs(first, config.model_B) or first.epochs
        if settings.get("gamma", first.gamma) is None:
            settings["gamma"] = choose_gamma(Settings(**vars(first) | settings | {"restarts": ()}))
    if settings.get("epochs", first.epochs) != first.epochs:
        settings["restarts"] = ()
    return settings | {"weights": None, "config": None}


def find_fitted_epochs(config: Config, model: str) -> float | None:
    """Return the default length of a quick ResNet on the data of a run. Return None for other networks."""
    return ask_data("epochs", Settings(**vars(config) | {"model": model})) if model in QUICK_RESNETS else None


def divide_flags(flags: Mapping[str, Any], recorded: Mapping[str, Any]) -> Mapping[str, Any]:
    """Move the flags that can only mean ``--model_B`` into ``--model_B_settings``. ``recorded``: the settings of the
    run that the flags name."""
    first, second = flags.get("model", recorded.get("model")), flags.get("model_B")
    if second in (None, first):
        return flags
    moved: list[str] = []
    if flags.get("stage1_dir"):
        moved += OF_A_NETWORK
    elif recorded and "config" not in flags:  # a repeated command has the flags of stage 1 too
        moved += [name for name in OF_A_NETWORK if flags.get(name) != recorded.get(name)]
    if flags.get("pretrained") and has_published_weights(second) and not has_published_weights(first):
        moved += OF_WEIGHTS
    settings = {name: flags[name] for name in moved if flags.get(name) is not None}
    if not settings:
        return flags
    settings |= read_network_settings(flags.get("model_B_settings", ()))
    kept = {name: value for name, value in flags.items() if name not in moved}
    return kept | {"model_B_settings": format_options(settings)}


def read_network_settings(words: Iterable[str]) -> dict[str, Any]:
    """Return the values of ``--model_B_settings`` by name. Raise :class:`UsageError` for a bad name or value."""
    settings = parse_options(words, "--model_B_settings")
    for name, value in settings.items():
        if name not in OF_A_NETWORK:
            raise unknown_name("setting in --model_B_settings", name, OF_A_NETWORK)
        recorded_fields("--model_B_settings", {"config": {name: value}, "execution": {}}, Config)  # checks the type
        check_value(Config.__dataclass_fields__[name], value)
    return settings


def has_published_weights(model: str | None) -> bool:
    """Return whether ``--pretrained`` can apply to a network."""
    if model is None:
        return False
    if is_of_user(NETWORKS, model):
        return "pretrained" in inspect.signature(load(NETWORKS, model, "model")).parameters
    return is_published(model) or model.startswith("hf:")
