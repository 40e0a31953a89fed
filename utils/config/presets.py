"""The defaults of all commands that train: general ones, and an ordered table of presets that replace them.

A flag that the user gives always wins. A preset applies if its condition holds, unless one of the flags under
``unless`` switches all of it off. A later preset replaces the values of an earlier one, unless that one is final.

``--model_B`` goes through the same table once more, as if main.py trained it, and takes OF_A_NETWORK from the result.

preset_loop.py applies the table. The values are measured in docs/measurements/networks-results.md.
"""

from __future__ import annotations

from typing import Any

from decentralized.utils.config import preset_conditions as rule
from decentralized.utils.config.augmentation import FEWEST_EPOCHS_WITH_CROPS, may_augment_photos
from decentralized.utils.config.network_defaults import QUICK_NETWORKS, RESNETS
from decentralized.utils.config.preset_conditions import TABLE_NETWORKS, ProvisionalName
from decentralized.utils.config.preset_loop import (
    GIVEN,
    NOT_NONE,
    SET,
    Computed,
    Condition,
    Preset,
    Situation,
    Switch,
    equal_to,
    on_data,
    other_than,
    with_flag,
    with_network,
    without_optimizer,
)
from decentralized.utils.registry import BUILT_IN

# What holds without any preset. Eight workers then gossip on a ring, and colour photographs get 'crop_flip'.
# A batch is that of one worker, and a warm-up counts steps. Stage 2 trains as stage 1 does.
GENERAL: dict[str, Any] = {
    "model": "cnn", "epochs": 40, "batch_size": 32, "optimizer": "sgd", "lr": 0.05, "momentum": 0.9, "wd": 5e-4,
    "scheduler": "cosine", "warmup_step": 0, "worker_weights": "equal",
}  # fmt: skip
OF_A_NETWORK = (  # the settings that --model_B does not take from stage 1
    "optimizer", "lr", "momentum", "eps", "wd", "batch_size", "epochs", "warmup_step", "worker_weights", "pretrained",
    "trainable", "image_size", "photo_augment", "scheduler",
)  # fmt: skip

# ---- values that other files read too --------------------------------------------------------------------------------

IMAGE_DEFAULTS = {"model": "cnn_smooth_stem", "batch_size": 8, "lr": 0.004, "wd": 0.02, "epochs": 20}
EXCLUDING = {  # flags that choose another network, optimizer or length than these
    *IMAGE_DEFAULTS, "model_A", "model_B", "pretrained", "weights", "optimizer", "momentum", "restarts", "milestones",
    "recipe",
}  # fmt: skip
RECIPES: dict[str, dict[str, Any]] = {  # measured in docs/measurements/algorithms-results.md
    "skewed": {
        "protocol": "qg", "mode": "base", "batch_size": 16, "lr": 0.2, "qg_momentum": 0.7, "worker_weights": "samples",
    },
}  # fmt: skip
OF_NETWORKS: dict[str, dict[str, Any]] = {  # with which scores predict retraining
    "resnet9_smooth": {"lr": 0.004, "batch_size": 32, "wd": 0.1},
    "resnet9_pooled": {"lr": 0.1, "batch_size": 32},
    "resnet18_smooth": {"lr": 0.1, "batch_size": 32},
    "gpt_smooth": {"optimizer": "adamw", "lr": 0.02, "eps": 0.01},
}
FINE_TUNING_SGD = {"lr": 0.004, "momentum": 0.6}
HUB_SGD = {"lr": 4e-5, "momentum": 0.6}  # the hub's transformers diverge at the usual rates
GOSSIP_RECIPE = {"batch_size": 16, "worker_weights": "samples"}

# ---- conditions and switches that several presets share --------------------------------------------------------------

SERIES = on_data("air", "timeseries")
TABLE = on_data("table")
TEXT = on_data("text")
TABLE_NETWORK = Condition(
    f"--model {' or '.join(TABLE_NETWORKS)}", lambda now: now.model in TABLE_NETWORKS or now.network in TABLE_NETWORKS
)
HUB = Condition("--model hf:NAME", lambda now: now.model.startswith("hf:"))
OF_HUB = Condition("from the hub", lambda now: now.network.startswith("hf:"))
FINE_TUNING = Condition("a published network trains all layers from its weights", lambda now: now.is_fine_tuning)
FROM_RANDOM = Condition("from random weights", lambda now: not any(map(now.flags.get, ("pretrained", "weights"))))
NOT_TUNED = Condition("no fine-tuning", lambda now: not now.is_fine_tuning)
BY_ADAM = with_flag("optimizer", "adam", "adamw")
BY_SGD = Condition("SGD", lambda now: not BY_ADAM.holds(now))
LORA = Condition("--trainable lora", lambda now: now.settings.get("trainable") == "lora")
PHOTOGRAPHS = Condition("photographs with --augment auto", lambda now: may_augment_photos(now.flags))
LONG = PHOTOGRAPHS & Condition(
    f"{FEWEST_EPOCHS_WITH_CROPS} epochs or more",
    lambda now: now.settings.get("epochs", GENERAL["epochs"]) >= FEWEST_EPOCHS_WITH_CROPS,
)
SHORT = PHOTOGRAPHS & Condition(f"below {FEWEST_EPOCHS_WITH_CROPS} epochs", lambda now: not LONG.holds(now))

TAKE_ADAMW = set(BUILT_IN) - {"qg", "fedprox", "scaffold"}  # algorithms; nothing is known of a user's own
NEEDS_SGD = Switch(
    "qg, fedprox, scaffold or your own", lambda now, flag: now.flags.get(flag, "gossip") not in TAKE_ADAMW
)
FOR_SGD = {  # flags that ask for SGD, or were chosen for it
    "optimizer": other_than("adam", "adamw"),
    "momentum": without_optimizer(GIVEN),
    "protocol": without_optimizer(NEEDS_SGD),
}
BY_OWNERS = {"partition": "natural"}
OWN_PARTITION = dict.fromkeys(("partition", "dirichlet", "nonIID", "num_workers"), GIVEN)
FROZEN = {"trainable": other_than("all")}
# Noise and robust rules are made for steps of equal size, and the privacy of a run depends on its batch.
EQUAL_STEPS = {"dp_noise": NOT_NONE, "aggregation": other_than("mean"), "num_workers": equal_to(1)}
# The large rate of the quick networks suits only gossip with their own momentum. More drives the workers apart.
NOT_QUICK_SGD = {
    "optimizer": other_than("sgd", "nesterov"), "momentum": other_than(0.6), "protocol": other_than("gossip", "local"),
    **FROZEN,
}  # fmt: skip
QUICK_SGD = {"optimizer": "nesterov", "lr": 0.5, "momentum": 0.6}


def is_table_for_sgd(now: Situation) -> bool:
    """Return whether a flag asks for SGD."""
    return any(switch.is_hit(now, flag) for flag, switch in FOR_SGD.items())


# ---- the table -------------------------------------------------------------------------------------------------------

# An optimizer, a rate or a momentum is usually a paper's, and was chosen for the general defaults.
# RESNETS are resnet18, resnet34 and resnet50.
RESNET_UNDER_GOSSIP = Preset(
    "ResNet under gossip", with_network(*RESNETS) & FROM_RANDOM, GOSSIP_RECIPE,
    unless={
        "optimizer": GIVEN, "lr": GIVEN, "momentum": GIVEN, "recipe": SET, "protocol": other_than("gossip"), **FROZEN,
        **EQUAL_STEPS,
    },
)  # fmt: skip

PRESETS = (
    # 1. What stands for further flags.
    Preset(
        "file of columns", Condition("--columns", rule.has_column_file),
        {"dataset_name": "table", "owner_column": Computed("as the file says", rule.find_owner_column)},
        is_final=True, is_silent=True,
    ),
    Preset(
        "kind of data", Condition("--dataset_path without --dataset_name", rule.has_unnamed_data),
        {"dataset_name": Computed("as the files show", rule.recognize_data)},
        is_final=True, is_silent=True,
    ),
    Preset(
        "alpha for preferences", Condition("--partition preference with --alpha", rule.has_alpha_for_preference),
        {"concentration": Computed("as --alpha", lambda now: now.given["alpha"])},
        is_final=True, is_silent=True,
    ),
    Preset(  # scores predict this training (docs/manual/influence.md)
        "reliable scores", Condition("main_pruned.py on images", rule.is_scoring_images), IMAGE_DEFAULTS,
        unless=dict.fromkeys(sorted(EXCLUDING), GIVEN), is_final=True,
    ),
    *(
        Preset(f"recipe {name}", with_flag("recipe", name), values | {"lr": rule.spare_weights(values["lr"])},
               is_final=True)
        for name, values in RECIPES.items()
    ),
    Preset(  # one pass over the data, and averages that are exact
        "ridge regression", with_flag("protocol", "ridge"), {"trainable": "head", "mode": "base", "epochs": 1},
        is_final=True,
    ),

    # 2. What suits the data.
    Preset(
        "time series", SERIES,
        {"model": "lstm_ar", "mode": "exponential", "neighbors": 8, "epochs": 10, "batch_size": 8, "lr": 0.2},
    ),
    Preset("air quality", on_data("air"), {"epochs": 6}),
    Preset("a worker for each site", SERIES, BY_OWNERS, unless=OWN_PARTITION),
    Preset(
        "transformer and AdamW for texts", TEXT,
        {"model": "transformer", "optimizer": "adamw", "lr": 0.001, "epochs": 10, "batch_size": 8},
    ),
    Preset(
        "a worker for each text", TEXT & Condition("a language model", rule.is_language_model),
        BY_OWNERS, unless=OWN_PARTITION,
    ),
    Preset("tables", TABLE, {"model": "mlp", "lr": 0.02}),
    Preset(
        "a worker for each owner of rows", TABLE & Condition("--owner_column", lambda now: "owner_column" in now.flags),
        BY_OWNERS, unless=OWN_PARTITION,
    ),
    Preset("shards of a table", TABLE, {"min_shard": None}, is_silent=True),
    Preset(  # the other flags count in epochs, or each epoch costs privacy
        "epochs by the rows", TABLE, {"epochs": None},
        unless=dict.fromkeys(("restarts", "milestones", "dp_noise"), SET),
    ),
    Preset(  # at the usual rates of SGD, mlp_table may diverge
        "network for tables", TABLE & Condition("no network is named", rule.is_network_open),
        {"model": "mlp_table"}, unless={**FOR_SGD, "stages": other_than(1)},
    ),
    Preset(
        "named network for tables", TABLE & Condition("--model_A or --weights", rule.find_named_table_network),
        {"model": Computed("as these say", rule.find_named_table_network)}, is_silent=True,
    ),
    Preset(
        "network by the width", TABLE & Condition("the default is mlp_table", rule.may_widen_network),
        {"model": Computed("mlp_wide for many columns", lambda _: ProvisionalName("mlp_table"))},
    ),

    # 3. What suits the network.
    Preset("SGD for tables", TABLE_NETWORK & Condition("flags for SGD", is_table_for_sgd), {"lr": 0.005}),
    Preset(  # with this eps, scores predict retraining
        "AdamW for tables", TABLE_NETWORK,
        {"optimizer": "adamw", "lr": 0.03, "eps": 0.03, "wd": rule.spare_plain_adam(0.03)},
        unless={**FOR_SGD, "lr": Switch("with --optimizer", rule.has_rate_and_optimizer)},
    ),
    Preset("published weights", HUB, {"pretrained": True, "trainable": "head"}),  # they are the reason to name it
    Preset(
        "LoRA for texts", HUB & TEXT, {"trainable": "lora", "tokenizer": Computed("its own", lambda now: now.model)}
    ),
    Preset(
        "published length of texts", HUB & TEXT, {"context": Computed("as published", rule.find_context)},
    ),
    Preset(
        "frozen network", Condition("a network of torchvision or timm with frozen layers", rule.is_frozen_published),
        {"pretrained": True}, unless={"weights": SET},
    ),
    *(Preset(f"tuned for {name}", with_network(name), values) for name, values in OF_NETWORKS.items()),
    Preset("fine-tuning", FINE_TUNING, {"epochs": 3, "batch_size": 16, "warmup_step": 3}),
    Preset("fine-tuning by Adam", FINE_TUNING & BY_ADAM, {"lr": 1e-4}),
    Preset("fine-tuning by SGD", FINE_TUNING & BY_SGD, FINE_TUNING_SGD),
    Preset("Adam for the hub", FINE_TUNING & OF_HUB & BY_ADAM, {"lr": 5e-6}),
    Preset("SGD for the hub", FINE_TUNING & OF_HUB & BY_SGD, HUB_SGD),
    Preset(
        "large weights", FINE_TUNING & BY_SGD & Condition("timm's ResNet18", rule.has_large_weights), {"lr": 0.01},
    ),
    Preset(
        "rate for more momentum", FINE_TUNING & BY_SGD & Condition("a larger --momentum", rule.has_more_momentum),
        {"lr": Computed("smaller, for steps of the same size", rule.keep_step_size)},
    ),
    Preset(  # without BatchNorm, it stays near chance under SGD
        "AdamW for SqueezeNet", with_network("squeezenet") & NOT_TUNED,
        {"optimizer": "adamw", "lr": 0.002, "batch_size": 8},
        unless={**FOR_SGD, "lr": without_optimizer(GIVEN), "recipe": without_optimizer(SET), **FROZEN},
    ),
    Preset(
        "warm-up of SqueezeNet", with_network("squeezenet") & NOT_TUNED, {"warmup_step": 40},
        unless=FROZEN,
    ),
    Preset(
        "warm-up of a ResNet", with_network(*RESNETS) & NOT_TUNED, {"warmup_step": 10},
        unless=FROZEN,
    ),
    RESNET_UNDER_GOSSIP,
    Preset("quick network", with_network("cnn_quick", "squeezenet_bn"), {"epochs": 10, "batch_size": 16}),
    Preset("quick SGD", with_network("cnn_quick", "squeezenet_bn"), QUICK_SGD | {"wd": 4e-4}, unless=NOT_QUICK_SGD),
    Preset("quick ResNet", with_network("resnet_quick"), {"epochs": 10, "batch_size": 32, "scheduler": "linear"}),
    Preset("SGD of the quick ResNet", with_network("resnet_quick"), QUICK_SGD | {"wd": 1e-3}, unless=NOT_QUICK_SGD),
    Preset("AdamW for LoRA", LORA, {"optimizer": "adamw"}),
    Preset("rate for LoRA", LORA, {"lr": 0.01, "eps": 0.01}, unless={"lr": GIVEN}),  # then scores predict retraining

    # 4. Crops slow learning down, and pay only once a network begins to memorize its images. Without a preset, the
    # quick networks and fine-tunings only flip their photographs, and resnet_quick also shifts them. LONG means 20
    # epochs or more.
    Preset(
        "crops for a long training", with_network(*QUICK_NETWORKS) & LONG, {"photo_augment": "crop_flip"},
    ),
    Preset(
        "shifts for a long training", with_network("resnet_quick") & LONG, {"photo_augment": "shift_flip"},
    ),
    Preset(
        "no crops for a short training",
        Condition("ResNet under gossip", lambda now: RESNET_UNDER_GOSSIP in now.applied) & SHORT,
        {"photo_augment": "flip"},
    ),

    # 5. Who the workers are, and how much each counts.
    Preset(
        "a worker for each owner",
        on_data("text", "imagefolder", "audiofolder") & Condition("--owner_column", rule.has_owner_column),
        BY_OWNERS, unless=OWN_PARTITION, is_for_all=True,
    ),
    Preset(
        "weights by samples",
        Condition("no server, and owners, a fine-tuning, a quick network or one for tables", rule.may_weigh_workers),
        {"worker_weights": "samples"}, unless=EQUAL_STEPS, is_for_all=True,
    ),
)  # fmt: skip
SET_BY_PRESETS = {name for preset in PRESETS for name in preset.values}
