"""The defaults of every command that trains. This file says what a command line trains.

``choose_defaults`` settles one setting after another. A flag replaces the default of its own setting. Later defaults
are functions of the settled values, and cannot tell a flag from a default. So a flag that repeats a default changes
nothing. The one exception is a table's length: if it is given, the run keeps its last round.

docs/measurements/networks-results.md has what they reach.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import SimpleNamespace as Settings
from typing import Any, NamedTuple, TypeVar

from decentralized.utils.args import Config
from decentralized.utils.config import data_facts, network_kinds
from decentralized.utils.config.augmentation import may_augment_photos
from decentralized.utils.config.network_kinds import (
    BATCH_NORM_FAMILIES,
    QUICK_NETWORKS,
    QUICK_RESNETS,
    RESNETS,
    TABLE_NETWORKS,
    read_hub_family,
)
from decentralized.utils.config.recipes import PUBLISHED, PUBLISHED_TRAINING, SKEWED
from decentralized.utils.config.skew_flags import may_use
from decentralized.utils.config.subject import find_subject
from decentralized.utils.registry import BUILT_IN, NEIGHBOURS, SERVERLESS, SERVERS, find_built_in, get_reader_name

C = TypeVar("C", bound=Config)

SGD = ("sgd", "nesterov")
ADAM = ("adam", "adamw")
LONG_EPOCHS = 20
FEWEST_EPOCHS, MOST_EPOCHS = 10, 40  # of a quick ResNet
TRAINED_PIXELS = 650_000 * 32 * 32  # which take it about twenty minutes of one core
LARGE_SIDE = 48  # pixels, from which the default network halves the images
LOW_MOMENTUM = 0.6  # more drives the workers apart at the large rates of the quick networks and of a fine-tuning


class ProvisionalName(str):
    """Name a default network that the width of a table or the size of images may still replace."""


def choose_defaults(command: type[Config], flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the defaults that follow from these flags, in the order in which they are settled.

    All other settings have the default of their flag. A command such as ``valuation`` declares some flags again with
    defaults of its own, which then count as given."""
    declared = {field.name: field.default for field in dataclasses.fields(command)}
    own = {name: value for name, value in declared.items() if value != getattr(Config, name, value)}
    s = Settings(**{**declared, **flags}, application=command.application)
    defaults = {}

    def settle(name: str, choose: Callable[[Settings], object]) -> None:
        if name not in flags and name not in own:
            is_by_recipe = s.recipe == PUBLISHED and name in PUBLISHED_TRAINING
            defaults[name] = PUBLISHED_TRAINING[name] if is_by_recipe else choose(s)
            setattr(s, name, defaults[name])

    # 1. The data.
    settle("dataset_name", data_facts.recognize_data)
    s.data, s.subject = get_reader_name(s.dataset_name), find_subject(s.dataset_name)
    settle("owner_column", s.subject.find_owner_column)

    # 2. The network. Its kind decides whether the files of a text are its owners.
    settle("model", choose_network)
    if s.application == "valuation" and s.owner_column:  # it values the named owners, and else draws its own
        del own["partition"]
    settle("partition", lambda s: choose_partition(s) or s.partition)
    settle("alpha", lambda s: Config.concentration if is_preference(s) else Config.alpha)
    settle("concentration", lambda s: s.alpha if is_preference(s) else Config.concentration)

    # 3. The way of fine-tuning.
    settle("trainable", choose_trainable)
    settle("pretrained", needs_published_weights)
    settle("tokenizer", lambda s: s.model if is_hub_text(s) else Config.tokenizer)
    settle("context", lambda s: (is_hub_text(s) and network_kinds.find_context(s.model)) or Config.context)
    settle("mirrored_weights", lambda s: network_kinds.is_new_squeezenet(s) and not s.smooth_layers)
    s.is_fine_tuning = network_kinds.is_fine_tuning(vars(s)) or is_hub_fine_tuning(vars(s))

    # 4. The algorithm. --recipe skewed is measured in docs/measurements/algorithms-results.md.
    settle("protocol", lambda s: "qg" if s.recipe == SKEWED and not prefers_adam(s) else "gossip")
    settle("qg_momentum", choose_qg_momentum)
    settle("mode", choose_graph)
    settle("neighbors", lambda s: s.subject.neighbors)

    # 5. The optimizer.
    settle("optimizer", choose_optimizer)
    settle("momentum", lambda s: LOW_MOMENTUM if has_low_momentum(s) else Config.momentum)

    # 6. The rest.
    s.training = choose_training(s)
    for name in Training._fields:
        settle(name, lambda s, name=name: getattr(s.training, name))  # type: ignore[misc]
    settle("keep_best", lambda s: "patience" not in flags and s.subject.may_keep_best(s))
    settle("gamma", choose_gamma)
    settle("worker_weights", choose_worker_weights)
    settle("batches", lambda s: "proportional" if suits(s, "batches", *NEIGHBOURS, "local") else "equal")
    settle("batch_norm", lambda s: "shared" if suits(s, "batch_norm", *SERVERLESS, *SERVERS) else "local")
    settle("logit_adjustment", choose_logit_adjustment)
    settle("photo_augment", choose_photo_augmentation)
    settle("min_shard", lambda s: s.subject.min_shard)
    return defaults


def find_default(command: type[Config], settings: Mapping[str, Any], name: str) -> Any:
    """Return the value that one of these settings would have without its flag."""
    others = {other: value for other, value in settings.items() if other != name}
    return choose_defaults(command, others).get(name, getattr(command, name))


def is_default(config: Config, name: str) -> bool:
    """Return whether a setting has the value that follows from the others."""
    return bool(getattr(config, name) == find_default(type(config), vars(config), name))


# ---- 2. the network and the workers ----------------------------------------------------------------------------------


def choose_network(s: Settings) -> str:
    """Return the network for the kind of data."""
    if network := s.subject.choose_network(s):
        return network
    if network := data_facts.find_array_network(s):
        return (network_kinds.find_table_network(s.weights) if Path(s.weights or "").is_file() else None) or network
    # The quick networks have BatchNorm, which DP-SGD forbids, and which fails if an owner has only one class.
    may_normalize = s.dp_noise is None and not s.owner_column and s.partition != "natural"
    if not may_normalize or not data_facts.has_photographs(s):
        return "cnn"
    if s.weights and (network := data_facts.ask_data("start", s)) in QUICK_NETWORKS:
        return str(network)
    return "cnn_quick" if s.application else ProvisionalName("resnet_quick")  # an application trains many times


def choose_partition(s: Settings) -> str | None:
    """Return "natural" if the data have owners, and the workers are as many. None means a Dirichlet partition."""
    if not s.subject.has_owners(s) or s.dirichlet is not None or s.nonIID is not None:
        return None
    return "natural" if s.num_workers is None or s.num_workers == data_facts.count_owners(s) else None


def is_preference(s: Settings) -> bool:
    """Return whether the partition is ``preference``."""
    return s.partition == "preference" or bool(s.nonIID and not s.dirichlet)


# ---- 3. the way of fine-tuning ---------------------------------------------------------------------------------------


def choose_trainable(s: Settings) -> str:
    """Return which parameters are trained. Ridge regression is also a way of fine-tuning, and is never a default."""
    if s.protocol == "ridge":
        return "head"
    if s.model.startswith("hf:"):  # from a few hundred images, training all layers was up to 25 points worse
        return "lora" if s.subject.has_tokens else "head"
    return "all"


def needs_published_weights(s: Settings) -> bool:
    """Return whether the published weights are the reason to name this network."""
    is_frozen = network_kinds.is_published(s.model) and s.trainable != "all" and not s.weights
    return bool(s.model.startswith("hf:") or is_frozen)


def is_hub_fine_tuning(flags: Mapping[str, Any]) -> bool:
    """Return whether these flags train a whole image network of the hub from its weights, at a small rate."""
    if not str(flags.get("model")).startswith("hf:"):
        return False
    has_texts = find_subject(flags.get("dataset_name")).has_tokens
    if flags.get("trainable") != "all" or not flags.get("pretrained", True) or has_texts:
        return False
    return not BATCH_NORM_FAMILIES.search(read_hub_family(flags["model"]))


def is_hub_text(s: Settings) -> bool:
    """Return whether a network of the hub reads texts."""
    return bool(s.subject.has_tokens and s.model.startswith("hf:"))


# ---- 4. the algorithm, and 5. the optimizer --------------------------------------------------------------------------


def choose_graph(s: Settings) -> str:
    """Return the graph. On ``base``, a few rounds give the exact average."""
    if s.recipe == SKEWED or s.protocol == "ridge":
        return "base"
    return s.subject.graph


def choose_qg_momentum(s: Settings) -> float:
    """Return the momentum of ``qg``. Large rates need less."""
    return 0.7 if s.protocol == "qg" and (s.recipe == SKEWED or is_quick(s)) else Config.qg_momentum


def prefers_adam(s: Settings) -> bool:
    """Return whether the network learns much better with AdamW. SqueezeNet stays near chance under SGD."""
    is_whole_squeezenet = s.model == "squeezenet" and s.trainable == "all" and not s.is_fine_tuning
    is_adam_network = is_whole_squeezenet or s.model in (*TABLE_NETWORKS, "gpt_smooth")
    return s.subject.prefers_adam or s.trainable == "lora" or is_adam_network


def choose_optimizer(s: Settings) -> str:
    """Return the best optimizer for the network that the algorithm can run. A valuation differentiates only SGD."""
    if is_quick(s) and s.protocol != "qg":
        return "nesterov"
    is_unknown = s.protocol not in BUILT_IN and not s.subject.prefers_adam and s.trainable != "lora"
    needs_sgd = s.protocol in ("qg", "fedprox", "scaffold") or is_unknown or s.application
    return "adamw" if prefers_adam(s) and not needs_sgd else "sgd"


def is_quick(s: Settings) -> bool:
    """Return whether a quick network trains as it was tuned. Other algorithms do not bear its large rate."""
    return s.model in QUICK_NETWORKS and s.trainable == "all" and s.protocol in ("gossip", "qg", "local")


def has_low_momentum(s: Settings) -> bool:
    """Return whether the network's own rate is made for ``LOW_MOMENTUM``."""
    return s.optimizer not in ADAM and (s.is_fine_tuning or (is_quick(s) and s.optimizer in SGD))


# ---- 6. the rest -----------------------------------------------------------------------------------------------------


class Training(NamedTuple):
    """Hold the rest of a training. A batch is that of one worker, and a warm-up counts rounds."""

    epochs: float | None = 40  # None: see fit_to_data
    batch_size: int = 32
    lr: float = 0.05
    eps: float = 1e-8
    wd: float = 5e-4
    scheduler: str = "cosine"
    warmup_step: int = 0


def choose_training(s: Settings) -> Training:
    """Return the training that suits the data, the network and the optimizer."""
    if s.is_fine_tuning:
        return plan_fine_tuning(s)
    usual = Training(**s.subject.plan_training(s))
    if s.recipe == SKEWED and s.optimizer not in ADAM and s.model not in QUICK_NETWORKS:
        usual = usual._replace(batch_size=16, lr=0.2)
    training = plan_for_network(s, usual)
    if s.protocol == "ridge":
        return training._replace(epochs=1)
    if s.trainable == "lora":
        return training._replace(lr=0.01, eps=0.01)  # with the usual eps, its scores are meaningless
    return training


def plan_for_network(s: Settings, usual: Training) -> Training:
    """Return the ``usual`` training with the changes that the network needs."""
    is_whole = s.trainable == "all"
    match s.model:
        case "resnet18" | "resnet34" | "resnet50" if is_whole:
            # On a thin ResNet18, batches of 16 gained two to three points over 32. Nesterov gained little more.
            return usual._replace(batch_size=16, warmup_step=10)
        case "cnn_quick" | "squeezenet_bn":
            return speed_up(s, usual._replace(epochs=10, batch_size=16), wd=4e-4)
        case "resnet_quick" | "resnet_quick_64":
            epochs = FEWEST_EPOCHS if s.restarts or s.milestones else None  # these count epochs
            # On CIFAR-10, a linear schedule gained half a point over a cosine one, and a larger rate or decay nothing.
            return speed_up(s, usual._replace(epochs=epochs, scheduler="linear"), wd=1e-3)
        case "squeezenet" if is_whole and s.optimizer in ADAM:
            return usual._replace(batch_size=8, lr=0.002, warmup_step=40)
        case "squeezenet" if is_whole:
            return usual._replace(warmup_step=40)
        case "mlp_table" | "mlp_wide" if s.optimizer in ADAM:  # plain Adam would add the decay to the gradient
            return usual._replace(lr=0.03, eps=0.03, wd=0.03 if s.optimizer == "adamw" else usual.wd)
        case "mlp_table" | "mlp_wide":
            return usual._replace(lr=0.005)  # it may diverge at the usual rate
        # With the following rates, scores predict retraining (docs/manual/influence.md).
        case "cnn_smooth_stem":  # small steps keep the curvature low, and the decay prevents memorizing
            return usual._replace(epochs=20, batch_size=8, lr=0.004, wd=0.02)
        case "resnet9_smooth":
            return usual._replace(lr=0.004, wd=0.1)
        case "resnet9_pooled" | "resnet18_smooth":
            return usual._replace(lr=0.1)
        case "gpt_smooth":
            return usual._replace(lr=0.02, eps=0.01)
    return usual


def speed_up(s: Settings, training: Training, wd: float) -> Training:
    """Return the training of a quick network, with its large rate where that suits."""
    return training._replace(lr=keep_step_size(s, 0.5), wd=wd) if has_low_momentum(s) else training


def plan_fine_tuning(s: Settings) -> Training:
    """Return the training of all layers from published weights."""
    if s.model.startswith("hf:"):  # its transformers diverge at the usual rates
        rate = 5e-6 if s.optimizer in ADAM else keep_step_size(s, 4e-5)
    elif s.optimizer in ADAM:
        rate = 1e-4
    else:
        rate = keep_step_size(s, 0.01 if network_kinds.has_large_weights(s.model) else 0.004)
    return Training(epochs=3, batch_size=16, lr=rate, warmup_step=3)


def keep_step_size(s: Settings, rate: float) -> float:
    """Return a ``rate`` for ``LOW_MOMENTUM``, lowered so that more momentum makes steps of the same size."""
    return round(rate * (1 - s.momentum) / (1 - LOW_MOMENTUM), 9) if LOW_MOMENTUM < s.momentum < 1 else rate


def choose_gamma(s: Any) -> float | None:
    """Return the factor of a decay. The exponential one leaves a hundredth of the rate at the end of the schedule."""
    if s.scheduler != "exponential":
        return Config.gamma
    epochs = s.restarts[0] if s.restarts else s.epochs
    return None if epochs is None else float(f"{0.01 ** (1 / max(epochs, 1)):.5g}")


def choose_worker_weights(s: Settings) -> str:
    """Return "samples" wherever that can run. A user's own optimizer or algorithm may cancel the weights."""
    needs_equal_steps = s.dp_noise is not None or s.aggregation != "mean"
    is_known = s.optimizer in (*SGD, *ADAM) and find_built_in(s.protocol) in SERVERLESS
    return "samples" if is_known and not needs_equal_steps else "equal"


def suits(s: Settings, remedy: str, *protocols: str) -> bool:
    """Return whether a remedy for skew can run, and the algorithm is one of these, which it is known not to hurt."""
    return may_use(s, remedy) and find_built_in(s.protocol) in protocols


def choose_logit_adjustment(s: Settings) -> float:
    """Return half an adjustment for our own quick networks. It changes the loss, so others keep the plain one.

    Only SqueezeNet cannot do without it: on SVHN, its workers otherwise learn nothing but their class shares."""
    is_quick_network = s.model in QUICK_NETWORKS and s.trainable == "all"
    is_wanted = s.recipe == SKEWED or is_quick_network or network_kinds.is_new_squeezenet(s)
    return 0.5 if is_wanted and suits(s, "logit_adjustment", "gossip", "qg") else 0.0


def choose_photo_augmentation(s: Settings) -> str | None:
    """Return the augmentation of photographs. Crops slow learning down, and pay only in a long training.

    They cost a thin ResNet18 six points in 10 epochs, and gained four in 20.
    None leaves the choice to the network (augmentation.py)."""
    if not may_augment_photos(vars(s)) or s.is_fine_tuning:
        return None
    if s.model in RESNETS and s.epochs < LONG_EPOCHS:
        return "flip"
    return "crop_flip" if s.model in ("cnn_quick", "squeezenet_bn") and s.epochs >= LONG_EPOCHS else None


# ---- what the data decide once they are read -------------------------------------------------------------------------


def needs_data_size(config: Config) -> bool:
    """Return whether some setting waits for the size of the data."""
    return config.epochs is None or config.min_shard is None or isinstance(config.model, ProvisionalName)


def fit_to_data(config: C, rows: int, columns: int, shape: Sequence[int]) -> C:
    """Return the configuration with the network and the length for so many training samples of this shape.

    ``columns``: of a table."""
    if config.model in QUICK_RESNETS:
        config = fit_to_images(config, rows, *shape[-2:])
    else:
        config = find_subject(config.dataset_name).fit_training(config, rows, columns)
    if config.gamma is None:
        config = dataclasses.replace(config, gamma=choose_gamma(config))
    return config


def fit_to_images(config: C, images: int, height: int, width: int = 1) -> C:
    """Return the configuration of a quick ResNet with its kind, and with a length that takes a fixed time."""
    if isinstance(config.model, ProvisionalName):
        is_large = min(height, width) >= LARGE_SIDE
        config = dataclasses.replace(config, model="resnet_quick_64" if is_large else "resnet_quick")
    if config.epochs is not None:
        return config
    pixels = height * width / (4 if config.model == "resnet_quick_64" else 1)
    epochs = round(TRAINED_PIXELS / (images * pixels))
    return dataclasses.replace(config, epochs=min(max(epochs, FEWEST_EPOCHS), MOST_EPOCHS))
