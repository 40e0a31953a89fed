"""Say how the network of a run is built, for the run itself and for its model file (networks/model_files.py)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from torch import nn

from decentralized.networks import find_head
from decentralized.networks.architectures.hugging_face import describe_network
from decentralized.training.core.start_model import find_meaning_of_weights, find_start, warn_unmatched
from decentralized.utils.config import Config
from decentralized.utils.config.conditions import list_takers, select_taken
from decentralized.utils.registry import NETWORKS, knows
from decentralized.utils.user_code import is_own, parse_options, short


def plan_network(config: Config, sizes: Mapping[str, int]) -> dict[str, Any]:
    """Return the name, the rules and the sizes by which a run builds its network. With ``--weights`` of a run of the
    same network these are that run's, unless flags say otherwise."""
    name = short(config.model) if is_own(config.model) else config.model
    plan: dict[str, Any] = {"model": name, "rules": int(config.rules_in_force), "sizes": dict(sizes)}
    taken = select_taken(config.option, list_takers(networks=[config.model])) if config.option else ()
    plan["options"], start = parse_options(taken), find_start(config)
    if start is None or not (then := start.blueprint):
        return plan
    is_smooth = bool(then.get("smooth_layers"))
    if is_smooth != config.smooth_layers and (config.weights or not is_smooth):
        warn_unmatched(f"it was trained {'with' if is_smooth else 'without'} --smooth_layers")
    if find_meaning_of_weights(config) is None:  # run.model is its own network
        if config.trainable == "lora" and then.get("lora_rank", config.lora_rank) != config.lora_rank:
            warn_unmatched(f"its LoRA matrices keep their rank {then['lora_rank']}")
        return plan
    if then["model"] != name and not all(one.startswith("hf:") for one in (name, then["model"])):
        if has_lasting_name(name) and has_lasting_name(then["model"]):  # the name of an object says nothing
            warn_unmatched(f"its network is {then['model']}, not {name}")
        return plan
    old, plan["options"] = then.get("sizes", {}), then.get("options", {}) | plan["options"]
    if sizes.get("heads", 0) != old.get("heads", 0) and "heads" in sizes:
        warn_unmatched(f"it was trained with --heads {old.get('heads', 'at its default')}")
    return plan | {"rules": then["rules"], "sizes": old | {k: v for k, v in sizes.items() if k != "is_frozen"}}


def find_continued_blueprint(config: Config) -> dict[str, Any]:
    """Return the blueprint of the ``run.model`` that a run trains further; none of other networks, and none where only
    the program that passed it can build it."""
    meaning = getattr(NETWORKS.get(config.model), "meaning", None)
    if meaning is None or find_start(config) is None or not (name := meaning.blueprint.get("model")):
        return {}
    return {"built_for": list(meaning.input_shape), **meaning.blueprint} if has_lasting_name(name) else {}


def has_lasting_name(name: str) -> bool:
    """Return whether every program knows a network by this name: it is built in, of a library, or in a file."""
    return knows(NETWORKS, name) and isinstance(NETWORKS.get(name, ""), str)


def describe_blueprint(
    config: Config, model: nn.Module, plan: Mapping[str, Any], seed: int, shape: tuple[int, ...]
) -> dict[str, Any]:
    """Return all that builds this network again. ``plan``: what it was built by; ``seed``: with which; ``shape``: of
    the samples that it is trained on."""
    blueprint = {key: value for key, value in plan.items() if value and key not in ("shares_frozen", "head", "frozen")}
    if tuple(plan.get("built_for", ())) == shape or has_longer_texts(plan, shape):
        del blueprint["built_for"]
    if plan["model"].startswith("hf:") and (description := describe_network(model)) is not None:
        blueprint["hub"] = description
    if config.smooth_layers:
        blueprint["smooth_layers"] = True
    if config.trainable == "lora":
        blueprint.setdefault("lora_rank", config.lora_rank)
    if is_own(config.model):  # it may have drawn what is no parameter
        blueprint["start"] = seed
    if hasattr(NETWORKS.get(config.model), "meaning"):  # a program may have frozen layers of it
        blueprint["frozen"] = [name for name, parameter in model.named_parameters() if not parameter.requires_grad]
    linear = [name for name, module in model.named_modules() if isinstance(module, nn.Linear)]
    if linear and find_head(model)[0] != linear[-1]:
        blueprint["head"] = find_head(model)[0]
    return blueprint


def has_longer_texts(blueprint: Mapping[str, Any], shape: tuple[int, ...]) -> bool:
    """Return whether texts have more tokens than the network was built for that is trained further."""
    return len(shape) == len(blueprint.get("built_for", ())) == 1 and shape[0] > blueprint["built_for"][0]
