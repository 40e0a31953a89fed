"""Defaults of the command line that follow from other flags: from the data, the network, the algorithm, or a recipe."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.utils.config.augmentation import choose_photo_augment
from decentralized.utils.config.network_defaults import (
    FROM_RANDOM_WEIGHTS,
    GOSSIP_RECIPE,
    QUICK_NETWORKS,
    choose_fine_tuning,
    has_gossip_recipe,
    is_fine_tuning,
    is_hub_fine_tuning,
)
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.command import compute_once
from decentralized.utils.process.progress import say_once
from decentralized.utils.registry import (
    BUILT_IN,
    NETWORKS,
    RECOGNITION,
    SERVERLESS,
    find_built_in,
    get_reader_name,
    knows,
    load,
)
from decentralized.utils.stored.formats import FORMAT, Rules, resolve_network

EPOCHS = 40  # the general default
SERIES = {
    "partition": "natural", "model": "lstm_ar", "mode": "exponential", "neighbors": 8, "epochs": 10, "batch_size": 8,
    "lr": 0.2,
}  # fmt: skip
OF_DATA: dict[str, dict[str, Any]] = {
    "air": {**SERIES, "epochs": 6},
    "timeseries": SERIES,
    "text": {"model": "transformer", "optimizer": "adamw", "lr": 0.001, "epochs": 10, "batch_size": 8},
    "table": {"model": "mlp", "lr": 0.02},
}
OF_NETWORKS: dict[str, dict[str, Any]] = {  # with which scores predict retraining
    "resnet9_smooth": {"lr": 0.004, "batch_size": 32, "wd": 0.1},
    "resnet9_pooled": {"lr": 0.1, "batch_size": 32},
    "resnet18_smooth": {"lr": 0.1, "batch_size": 32},
    "gpt_smooth": {"optimizer": "adamw", "lr": 0.02, "eps": 0.01},
}
SQUEEZENET = {"optimizer": "adamw", "lr": 0.002, "batch_size": 8}  # without BatchNorm it stays near chance under SGD
QUICK_LENGTH: dict[str, Any] = {"epochs": 10, "batch_size": 16}  # measured in docs/measurements/pruning-results.md
QUICK_SGD = {"optimizer": "nesterov", "lr": 0.5, "momentum": 0.6, "wd": 4e-4}  # more momentum drives workers apart
# Those of resnet_quick differ, and are measured in docs/measurements/networks-results.md.
QUICK_RESNET_LENGTH = {"epochs": 10, "batch_size": 32, "scheduler": "linear"}
QUICK_RESNET_SGD = QUICK_SGD | {"wd": 1e-3}
TABLE_NETWORKS = ("mlp_table", "mlp_wide")  # they train alike
TABLE_ADAM = {"optimizer": "adamw", "lr": 0.03, "eps": 0.03}  # of mlp_table; with this eps scores predict retraining
TABLE_DECAY, TABLE_SGD_RATE = 0.03, 0.005  # of mlp_table, under AdamW and under SGD
TABLE_EPOCHS, FEWEST_STEPS, MOST_STEPS = 100, 150, 2000  # measured in docs/measurements/networks-results.md
WIDE_COLUMNS = 40  # a wide table has at least so many,
WIDE_ROWS = 10  # and at most so many training rows for each
TAKE_ADAMW = set(BUILT_IN) - {"qg", "fedprox", "scaffold"}  # algorithms; nothing is known of a user's own
LORA = {"optimizer": "adamw", "lr": 0.01, "eps": 0.01}  # with which scores predict retraining
LONGEST_CONTEXT = 512  # of a default: some encoders state 32,768 tokens, and every text is padded to the longest
RIDGE = {"trainable": "head", "mode": "base", "epochs": 1}  # one pass over the data, and averages that are exact
RECIPES: dict[str, dict[str, Any]] = {  # measured in docs/measurements/algorithms-results.md
    "skewed": {
        "protocol": "qg", "mode": "base", "batch_size": 16, "lr": 0.2, "qg_momentum": 0.7, "worker_weights": "samples",
    },
}  # fmt: skip

RECOGNIZED_BY = ("dataset_path", "text_column", "label_column")


class ProvisionalName(str):
    """The name of a default network, which the data may still replace. A name that the user gives is final."""


def find_defaults(given: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return two groups of defaults that follow from the ``given`` flags: what the data and the algorithm need and a
    recipe stands for, and what suits them, which a command may replace by defaults of its own."""
    rules, needed = Rules(given.get("rules") or FORMAT), {}
    if rules.has_recognized_data and given.get("dataset_path") is not None and "dataset_name" not in given:
        recognize, asked = load(RECOGNITION, "data", "recognition"), [given.get(name) for name in RECOGNIZED_BY]
        asked.append(max(rules, Rules.before("has_one_table_path")))  # older formats recognize data alike
        needed["dataset_name"] = compute_once(f"kind of data in format {asked[-1]}", asked, lambda: recognize(*asked))
    needed |= choose_concentration(given, recorded={})
    needed |= choose_recipe(given)
    if given.get("protocol") == "ridge":
        needed |= RIDGE

    # What suits the data, the network and its trained part; later lines replace earlier ones.
    name, model = given.get("dataset_name", needed.get("dataset_name")), str(given.get("model"))
    name = get_reader_name(name)
    suitable = dict(OF_DATA.get(str(name), {})) if rules.has_defaults_by_data else {}
    if suitable and name == "table" and "owner_column" in given:
        suitable["partition"] = "natural"
    scored = given.get("model_A") if rules.has_head_on_map else None
    if name == "table" and rules.has_table_defaults:
        suitable |= choose_table_length({**needed, **given})
        model = str(scored or given.get("model") or choose_table_network({**needed, **given}))
        suitable["model"] = model if model in TABLE_NETWORKS else "mlp"
        if model == "mlp_table" and rules.has_wide_table_default and not scored and not given.get("weights"):
            suitable["model"] = ProvisionalName(model)
    if model in TABLE_NETWORKS or scored in TABLE_NETWORKS:
        suitable |= choose_table_optimizer({**needed, **given})
    if suitable and name == "text" and (scored or "model" in given):
        with contextlib.suppress(UsageError):  # a file that is not there is an error where the network is built
            suitable |= {"partition": "natural"} if models_language(scored or model, rules) else {}
    if model.startswith("hf:"):  # its weights are the reason to name it
        suitable |= {"pretrained": True, "trainable": "head"}
        if name == "text":
            suitable |= {"trainable": "lora", "tokenizer": model}
        if name == "text" and rules.has_stated_length and "context" not in given:
            suitable |= choose_context(model)
    is_frozen = {**needed, **given}.get("trainable", "all") != "all"
    if model.startswith("timm:") and is_frozen and not given.get("weights") and rules.has_published_use:
        suitable["pretrained"] = True
    suitable |= OF_NETWORKS.get(resolve_network(scored or model, rules), {})
    suitable |= choose_published_training({**needed, **given, "model": scored or model}, rules)
    if (scored or model) in QUICK_NETWORKS:
        suitable |= choose_quick_training({**needed, **given, "model": scored or model})
    if {**suitable, **needed, **given}.get("trainable") == "lora":  # --lr alone means the usual AdamW
        suitable |= {"optimizer": "adamw"} if "lr" in given else LORA
    flags = {**needed, **given, "model": scored or model}
    suitable |= choose_photo_augment(flags, epochs={"epochs": EPOCHS, **suitable, **flags}["epochs"])
    return needed, suitable


def choose_concentration(given: Mapping[str, Any], recorded: Mapping[str, Any]) -> dict[str, Any]:
    """Return a given ``--alpha`` as the concentration of the partition ``preference``, which has its own default."""
    flags = {**recorded, **given}
    is_preference = flags.get("partition") == "preference" or (flags.get("nonIID") and not flags.get("dirichlet"))
    if is_preference and "alpha" in given and Rules(flags.get("rules") or FORMAT).has_alpha_for_preference:
        return {"concentration": given["alpha"]}
    return {}


def choose_context(model: str) -> dict[str, Any]:
    """Return the length at which the publisher of a sentence encoder cuts texts, and nothing for other networks."""
    try:
        length = load(NETWORKS, model, "model").find_text_length()
    except UsageError:  # said where the network is built
        return {}
    return {} if length is None else {"context": min(length, LONGEST_CONTEXT)}


def choose_recipe(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the flags of ``--recipe``. Its rate is made for random weights, and would destroy published ones."""
    recipe = dict(RECIPES.get(str(given.get("recipe")), {}))
    flags = {**given, "model": given.get("model_A") or given.get("model")}
    if recipe and (is_fine_tuning(flags) or is_hub_fine_tuning(flags)):
        recipe.pop("lr", None)
    return recipe


def choose_published_training(flags: Mapping[str, Any], rules: Rules) -> dict[str, Any]:
    """Return the defaults of a published network for images, and none for other networks."""
    if is_fine_tuning(flags) or is_hub_fine_tuning(flags):
        return choose_fine_tuning(flags)
    defaults: dict[str, Any] = {}
    if flags["model"] == "squeezenet" and rules.has_adam_for_squeezenet and may_use_adam(flags):
        defaults |= SQUEEZENET
    if rules.has_gentle_start and flags.get("trainable", "all") == "all":
        defaults |= FROM_RANDOM_WEIGHTS.get(flags["model"], {})
    if has_gossip_recipe(flags):
        defaults |= GOSSIP_RECIPE
    return defaults


def choose_quick_training(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the defaults of the QUICK_NETWORKS. Their large rate suits only gossip SGD with their own momentum."""
    is_resnet = flags.get("model") == "resnet_quick"
    length, sgd = (QUICK_RESNET_LENGTH, QUICK_RESNET_SGD) if is_resnet else (QUICK_LENGTH, QUICK_SGD)
    is_sgd = flags.get("optimizer", "sgd") in ("sgd", "nesterov")
    has_own_momentum = flags.get("momentum", QUICK_SGD["momentum"]) == QUICK_SGD["momentum"]
    is_gossip = flags.get("protocol", "gossip") in ("gossip", "local")
    if is_sgd and has_own_momentum and is_gossip and flags.get("trainable", "all") == "all":
        return length | sgd
    return length


def may_use_adam(flags: Mapping[str, Any]) -> bool:
    """Return whether Adam suits a whole network under these flags: they ask for it, or nothing in them needs SGD or was
    chosen for it."""
    if flags.get("trainable", "all") != "all":
        return False
    if "optimizer" in flags:
        return flags["optimizer"] in ("adam", "adamw")
    return not flags.keys() & {"lr", "momentum"} and flags.get("protocol", "gossip") in TAKE_ADAMW


def needs_sgd(flags: Mapping[str, Any]) -> bool:
    """Return whether these flags ask for another optimizer than Adam, or were chosen for SGD."""
    return not may_use_adam({name: value for name, value in flags.items() if name not in ("lr", "trainable")})


def choose_table_network(flags: Mapping[str, Any]) -> str:
    """Return the network for a table. It is ``mlp`` where ``--weights`` are those of one, under SGD, at whose usual
    rates ``mlp_table`` may diverge, and where it is split into stages."""
    if flags.get("weights") and Path(flags["weights"]).is_file():
        return load(RECOGNITION, "weights", "recognition")(Path(flags["weights"])) or "mlp"
    return "mlp" if needs_sgd(flags) or flags.get("stages", 1) > 1 else "mlp_table"


def choose_table_optimizer(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the optimizer of ``mlp_table``. ``--lr`` alone keeps it; ``--optimizer`` with ``--lr`` means the usual
    constants."""
    if needs_sgd(flags):
        return {"lr": TABLE_SGD_RATE}
    if flags.keys() >= {"optimizer", "lr"}:
        return {}
    return TABLE_ADAM if flags.get("optimizer") == "adam" else TABLE_ADAM | {"wd": TABLE_DECAY}


def choose_table_length(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return None for the settings that follow from the number of rows. Epochs do not where other flags count in them,
    or where each one costs privacy."""
    has_usual_epochs = any(flags.get(name) for name in ("restarts", "milestones", "dp_noise"))
    return {"min_shard": None} if has_usual_epochs else {"min_shard": None, "epochs": None}


def choose_table_epochs(rows: int, workers: int, batch_size: int) -> int:
    """Return the epochs for so many training rows: a hundred passes over them, within limits on the steps of a worker,
    and one epoch at least."""
    steps_per_pass = rows / (workers * batch_size)
    steps = min(max(TABLE_EPOCHS * steps_per_pass, FEWEST_STEPS), MOST_STEPS)
    epochs = math.ceil(steps / math.ceil(steps_per_pass))
    return epochs if epochs < 20 else round(epochs, -1)  # a few more rows seldom change the name of a run


def choose_network_by_width(rows: int, columns: int) -> str:
    """Return the default network for so many training rows, and say so if the table is wide."""
    if columns < WIDE_COLUMNS or rows > WIDE_ROWS * columns:
        return "mlp_table"
    say_once(f"{columns:,} columns are many for {rows:,} rows: the network is mlp_wide; --model mlp_table changes it")
    return "mlp_wide"


def describe_recipe(given: Mapping[str, Any]) -> str | None:
    """Return a line with the flags that ``--recipe`` stands for, or None without one."""
    name = given.get("recipe")
    if name not in RECIPES:
        return None
    flags = " ".join(f"{name_flag(flag)} {value}" for flag, value in choose_recipe(given).items() if flag not in given)
    return f"--recipe {name} stands for {flags}"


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


def models_language(model: str, rules: int = FORMAT) -> bool:
    """Return whether a network models language: it says so itself. (Until format 3 the defaults for that were those of
    ``gpt`` alone.)"""
    if not Rules(rules).has_declared_language or not knows(NETWORKS, model):  # an unknown one is refused later
        return model == "gpt"
    build = load(NETWORKS, model, "model")
    if model.startswith("hf:") and not Rules(rules).has_decoders_as_encoders:
        return bool(build.find_kind(rules) == "language")
    return getattr(build, "learns", "") == "language"


def may_weigh_owners(flags: Mapping[str, Any]) -> bool:
    """Return whether workers are the owners of the data under these flags, and can be weighted by their samples. Noise
    and robust rules are made for steps of equal size, and of a user's optimizer nothing is known."""
    is_wanted = flags.get("partition") == "natural" or flags.get("model") in TABLE_NETWORKS  # else other shares count
    model = flags.get("model_A") or flags.get("model")
    is_wanted |= model in QUICK_NETWORKS or is_fine_tuning({**flags, "model": model})
    if not is_wanted or not Rules(flags.get("rules") or FORMAT).has_weighted_owners:
        return False
    if get_reader_name(flags.get("dataset_name")) in ("air", "timeseries"):
        return False  # sites gain nothing by it: docs/manual/algorithms.md
    if flags.get("dp_noise") is not None or flags.get("aggregation", "mean") != "mean" or flags.get("num_workers") == 1:
        return False
    is_known = flags["optimizer"] in ("sgd", "nesterov", "adam", "adamw")
    return is_known and find_built_in(str(flags["protocol"])) in SERVERLESS
