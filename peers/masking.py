"""Decide whether a team's rounds are masked sums (exchange/masked_rounds.py), and say what follows from that.

The team file decides, from its flags and its number of owners. So every owner knows before it connects what the others
will see, and nothing in anybody's data can switch the masks off.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from decentralized.utils.registry import NEIGHBOURS

FEWEST_OWNERS = 3
AVERAGING_ALGORITHMS = ("gossip", "qg", "fedavg", "fedprox", "scaffold", "diloco", "ridge")  # all end a round alike
# What the flags that can make a round average fewer than all owners must be
AVERAGING_FLAGS = {"order": "atc", "fraction_fit": 1.0, "absent_workers": 0.0, "lost_messages": 0.0}
NEEDS_ALL_OWNERS = "the masks of a sum cancel only with all owners, and a second sum would show the missing update"
# Masked rounds of N owners send N - 1 times as much as a ring. At these limits, an owner sends 34 MB in each round of
# 'cnn' on images of 32 pixels, and 270 MB with 'resnet18'.
MOST_OWNERS = 16
MOST_OWNERS_OF_LARGE_NETWORK = 4
LARGE_NETWORKS = ("resnet18", "resnet34", "resnet50", "densenet121", "vgg11", "mlp_deep")  # 4 to 24 million parameters
LIBRARIES = ("torchvision:", "timm:", "hf:")  # whose networks count as large


def find_mask_obstacle(flags: Mapping[str, Any], skip_after: float | None, owners: int) -> str | None:
    """Return why the rounds of a team cannot be masked sums, or None."""
    if owners < FEWEST_OWNERS:
        return "of two owners, each can subtract its own part from a sum"
    if skip_after is not None:
        return "--skip_after leaves owners out, and masks cancel only with all"
    algorithm = flags.get("protocol", "gossip")
    if algorithm not in AVERAGING_ALGORITHMS:
        return f"masks need a --protocol that averages all owners in every round ({', '.join(AVERAGING_ALGORITHMS)})"
    if algorithm in NEIGHBOURS and flags.get("mode", "all") != "all":
        return "masks need the graph of --mode all"
    others = [name for name, needed in AVERAGING_FLAGS.items() if flags.get(name, needed) != needed]
    if flags.get("recipe") == "skewed":
        others.append("recipe")
    return f"masks need the same average of all owners in every round, which --{others[0]} prevents" if others else None


def has_default_graph(flags: Mapping[str, Any]) -> bool:
    """Return whether the owners average in a graph that no flag names: a ring, or with masks the complete one."""
    return flags.get("protocol", "gossip") in NEIGHBOURS and "mode" not in flags


def measure_traffic_growth(flags: Mapping[str, Any], owners: int) -> int:
    """Return by which factor masks multiply the traffic. A masked number has 8 bytes instead of 4."""
    return owners - 1 if has_default_graph(flags) else 2


def has_large_messages(flags: Mapping[str, Any]) -> bool:
    """Return whether the team trains all layers of a large network."""
    model = str(flags.get("model", ""))
    trainable = flags.get("trainable", "head" if model.startswith("hf:") else "all")
    return trainable == "all" and (model in LARGE_NETWORKS or model.startswith(LIBRARIES))


def is_traffic_too_large(flags: Mapping[str, Any], owners: int) -> bool:
    """Return whether masks cost so much that a team gets them only if it asks."""
    most_owners = MOST_OWNERS_OF_LARGE_NETWORK if has_large_messages(flags) else MOST_OWNERS
    return has_default_graph(flags) and owners > most_owners


def describe_masks(choice: bool | None, flags: Mapping[str, Any], skip_after: float | None, owners: int) -> str:
    """Return what masks cost, or why there are none and what others then see. ``choice``: as the team file has it."""
    growth = measure_traffic_growth(flags, owners)
    obstacle = find_mask_obstacle(flags, skip_after, owners)
    if flags.get("protocol") == "ridge":  # whose one sum is always masked
        return f"of no use: {obstacle}" if obstacle else "on: the others see only the total of all owners' sums"
    if flags.get("protocol") == "local":
        return "off: the owners do not average, and see each other's models only with 'score'"
    if choice:
        return (
            f"on: the others see only each round's average (secure aggregation). This sends {growth} times as many "
            "bytes, and if an owner stops, all wait for it (to avoid both: --no-secure_aggregation)"
        )
    if choice is False:
        reason = "the team has chosen --no-secure_aggregation"
    elif obstacle:
        reason = obstacle
    elif is_traffic_too_large(flags, owners):
        reason = f"they would send {growth} times as many bytes (to accept that: --secure_aggregation)"
    else:
        reason = "this team file was made without them ('next' makes one with masks)"
    return f"off: {reason}. Your neighbours see your parameters in every round, which can reveal the samples of a batch"
