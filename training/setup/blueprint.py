"""Say how the network of a run is built, for the run itself and for its model file (networks/model_files.py)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from torch import nn

from decentralized.networks.frozen_parts import list_fixed_layers
from decentralized.training.core.start_model import find_meaning_of_weights, find_start, warn_unmatched
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import list_takers, select_taken
from decentralized.utils.config.network_kinds import QUICK_NETWORKS
from decentralized.utils.registry import NETWORKS, knows
from decentralized.utils.user_code import digest_own, is_own, parse_options, short


def plan_network(config: Config, sizes: Mapping[str, int]) -> dict[str, Any]:
    """Return the name, the sizes and the options by which a run builds its network.

    If ``--weights`` come from a run of the same network, take them from that run, unless flags say otherwise. Warn
    where the flags do not match the model that the run starts from."""
    plan = _plan_from_flags(config, sizes)
    start = find_start(config)
    if start is None or not start.blueprint:
        return plan
    earlier = start.blueprint
    _warn_of_other_smoothness(config, earlier)

    if find_meaning_of_weights(config) is None:  # the start is no file but an earlier run.model, which is built already
        if config.trainable == "lora" and earlier.get("lora_rank", config.lora_rank) != config.lora_rank:
            warn_unmatched(f"its LoRA matrices keep their rank {earlier['lora_rank']}")
        return plan

    name, earlier_name = plan["model"], earlier["model"]
    are_both_from_hub = name.startswith("hf:") and earlier_name.startswith("hf:")
    if name == earlier_name or are_both_from_hub:
        return _inherit_settings(plan, earlier)
    if has_lasting_name(name) and has_lasting_name(earlier_name):  # the name of an object says nothing
        warn_unmatched(f"its network is {earlier_name}, not {name}")
    return plan


def _plan_from_flags(config: Config, sizes: Mapping[str, int]) -> dict[str, Any]:
    """Return the plan of a network that starts from no earlier run."""
    options = select_taken(config.option, list_takers(networks=[config.model])) if config.option else ()
    return {
        "model": short(config.model) if is_own(config.model) else config.model,
        "smooth_layers": config.smooth_layers,
        "sizes": dict(sizes),
        "options": parse_options(options),
    }


def _warn_of_other_smoothness(config: Config, earlier: Mapping[str, Any]) -> None:
    """Warn if ``--smooth_layers`` differs from the earlier run. A smooth ``run.model`` needs no flag to stay smooth."""
    was_smooth = bool(earlier.get("smooth_layers"))
    if config.smooth_layers and not was_smooth:
        warn_unmatched("it was trained without --smooth_layers")
    elif was_smooth and not config.smooth_layers and config.weights:
        warn_unmatched("it was trained with --smooth_layers")


def _inherit_settings(plan: dict[str, Any], earlier: Mapping[str, Any]) -> dict[str, Any]:
    """Return a plan with the smooth layers of an earlier run, and its sizes and options where the plan sets none."""
    earlier_sizes = earlier.get("sizes", {})
    sizes = {name: size for name, size in plan["sizes"].items() if name != "is_frozen"}
    if "heads" in sizes and sizes["heads"] != earlier_sizes.get("heads", 0):
        warn_unmatched(f"it was trained with --heads {earlier_sizes.get('heads', 'at its default')}")
    return plan | {
        "smooth_layers": plan["smooth_layers"] and earlier.get("smooth_layers", True),
        "sizes": earlier_sizes | sizes,
        "options": earlier.get("options", {}) | plan["options"],
    }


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
    if plan["model"] in QUICK_NETWORKS:  # a state_dict has no format, and that of an older version lacks this entry
        blueprint["sizes"] = {"head_scale": None} | blueprint.get("sizes", {})
    if plan["model"].startswith("hf:"):
        from decentralized.extras.hub.hugging_face import describe_network

        if (description := describe_network(model)) is not None:
            blueprint["hub"] = description
    if config.smooth_layers:
        blueprint.setdefault("smooth_layers", True)
    if config.trainable == "lora":
        blueprint.setdefault("lora_rank", config.lora_rank)
    if is_own(config.model):  # it may have drawn what is no parameter
        blueprint["start"] = seed
        blueprint["code"] = digest_own(config.model)
    if hasattr(NETWORKS.get(config.model), "meaning"):  # a program may have frozen layers of it
        blueprint["frozen"] = [name for name, parameter in model.named_parameters() if not parameter.requires_grad]
    if "has_fixed_statistics" not in blueprint.get("adaptation", {}) and (layers := list_fixed_layers(model)):
        blueprint["fixed_statistics"] = layers
    linear = [name for name, module in model.named_modules() if isinstance(module, nn.Linear)]
    if linear and getattr(model, "head_name", None) not in (None, linear[-1]):
        blueprint["head"] = model.head_name
    return blueprint


def has_longer_texts(blueprint: Mapping[str, Any], shape: tuple[int, ...]) -> bool:
    """Return whether texts have more tokens than the network was built for that is trained further."""
    return len(shape) == len(blueprint.get("built_for", ())) == 1 and shape[0] > blueprint["built_for"][0]
