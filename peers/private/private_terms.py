"""Decide what the team file of a private run says. All that the run depends on besides noisy sums stands in it.

Flags are allowed by a list, so a flag that is added to main.py later is refused here until someone has checked it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from decentralized.peers.private.codebook import Codebook, check_classes, check_codebook, read_codebook
from decentralized.utils.config.network_kinds import is_published
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.registry import NETWORKS, load
from decentralized.utils.user_code import is_own

SMALLEST_EPSILON = 0.1
LARGEST_EPSILON = 100.0
TABLE_NETWORK = "linear"

COMMON_FLAGS = ("dataset_name", "model", "trainable", "seed")
FROZEN_FLAGS = ("pretrained", "label_column", "group_column")
ALLOWED_FLAGS = {
    "table": COMMON_FLAGS,
    "imagefolder": (*COMMON_FLAGS, *FROZEN_FLAGS, "image_size", "image_fit"),
    "text": (*COMMON_FLAGS, *FROZEN_FLAGS, "text_column", "tokenizer", "context", "layers", "width", "heads"),
}
FROM_PUBLIC_NUMBERS = (
    "the rounds, the learning rate and the clipping follow from epsilon and the noisy count of persons"
)
IN_CODEBOOK = "the codebook (--columns) says how a table is read"
ONLY_CLASSES = "labels must be classes; regression and multi-label targets are not supported"
REASONS = {
    **dict.fromkeys(("epochs", "lr", "batch_size", "optimizer", "momentum", "local_steps"), FROM_PUBLIC_NUMBERS),
    **dict.fromkeys(("protocol", "mode", "recipe"), "every round is one noisy sum of all owners' gradients"),
    **dict.fromkeys(("ignore_columns", "category_columns", "missing_values"), IN_CODEBOOK),
    "weights": "they may have been trained on the same persons without noise; use published or seeded weights",
    "class_weights": "it would need exact counts of the classes",
    "label_kind": ONLY_CLASSES,
}


@dataclass(frozen=True)
class Privacy:
    """Hold the epsilon against one curious owner, and the codebook if the data are a table."""

    epsilon: float
    codebook: Codebook | None = None


def plan_private_run(
    epsilon: float, given: Mapping[str, Any], classes: Sequence[str] | None, codebook: Codebook | None = None
) -> tuple[Privacy, dict[str, Any], list[str]]:
    """Return the privacy terms, the complete flags of main.py, and the classes. Raise UsageError if any is missing.

    ``codebook``: that of the team's previous run, which counts unless ``given`` names another."""
    check_epsilon(epsilon)
    flags = dict(given)
    if flags.get("label_kind") == "classes":
        del flags["label_kind"]
    if "columns" in flags:
        codebook = read_codebook(Path(flags.pop("columns")).expanduser())
    flags.setdefault("trainable", "head")
    if codebook is None:
        complete_frozen_flags(flags, has_classes=classes is not None)
        return Privacy(epsilon), flags, list(classes or ())

    for name, column in (("label_column", codebook.label), ("group_column", codebook.group)):
        if flags.pop(name, column) != column:
            raise UsageError(f"{name_flag(name)} contradicts the codebook: give that column its kind in the codebook.")
    if classes is not None and list(classes) != codebook.classes:
        raise UsageError("--classes contradicts the codebook: list the classes as the values of its label.")
    flags.setdefault("dataset_name", "table")
    flags.setdefault("model", TABLE_NETWORK)
    return Privacy(epsilon, codebook), flags, codebook.classes


def complete_frozen_flags(flags: dict[str, Any], has_classes: bool) -> None:
    """Add the kind of data, which must not be recognized from an owner's files, to the flags for images or texts."""
    if "model" not in flags or flags.get("dataset_name") == "table":
        raise UsageError(
            "--epsilon guesses nothing from the owners' data. For a table, give a codebook with --columns (the command "
            "'codebook' drafts one). For images or texts, give a pretrained network with --model, and --classes."
        )
    if not has_classes:
        raise UsageError(f"--epsilon needs --classes, since no owner may name its own ({ONLY_CLASSES}).")
    model = flags["model"]
    check_public_weights(model)
    if "dataset_name" not in flags:
        takes_texts = getattr(load(NETWORKS, model, "model"), "takes", "") == "texts"
        has_text_flags = bool(flags.keys() & {"text_column", "tokenizer", "context"})
        flags["dataset_name"] = "text" if takes_texts or has_text_flags else "imagefolder"
    if "pretrained" in flags or model == "linear":  # which has no frozen layer
        return
    if not is_published(model) and not model.startswith("hf:"):
        raise UsageError(
            f"--model {model} has no published weights, so the privacy budget would be spent on frozen random ones: "
            "name a published network, such as resnet18 or hf:NAME, or add --no-pretrained."
        )
    flags["pretrained"] = True


def check_private_terms(privacy: Privacy, flags: Mapping[str, Any], classes: Sequence[str] | None) -> None:
    """Raise UsageError unless the guarantee covers a team file with these terms."""
    check_epsilon(privacy.epsilon)
    kind = str(flags.get("dataset_name"))
    if kind not in ALLOWED_FLAGS or (kind == "table") != (privacy.codebook is not None):
        raise UsageError("--epsilon trains on a table with a codebook, or on images or texts without one.")
    for name in flags:
        if name not in ALLOWED_FLAGS[kind]:
            reason = REASONS.get(name, "the guarantee does not cover it for this kind of data")
            raise UsageError(f"a team with --epsilon cannot have {name_flag(name)}: {reason}.")
    if flags.get("trainable") != "head":
        raise UsageError("--epsilon trains only the last layer: remove --trainable.")
    check_classes(classes or (), "--classes")
    check_public_weights(str(flags.get("model")))
    check_public_tokenizer(str(flags.get("tokenizer", "bytes")))
    if privacy.codebook is not None:
        check_codebook(privacy.codebook)
        if flags.get("model") != TABLE_NETWORK:
            raise UsageError("--epsilon trains a linear model on a table: remove --model.")
        if list(classes or ()) != privacy.codebook.classes:
            raise UsageError("the classes in the team file differ from those in its codebook: make the file again.")


def check_epsilon(epsilon: float) -> None:
    """Raise UsageError of an epsilon outside the supported range."""
    if not SMALLEST_EPSILON <= epsilon <= LARGEST_EPSILON:
        raise UsageError(f"--epsilon is {epsilon:g}: choose from {SMALLEST_EPSILON:g} to {LARGEST_EPSILON:g}.")


def check_public_weights(model: str) -> None:
    """Raise UsageError where a network could bring weights that were trained on an owner's data."""
    if is_own(model) or model.endswith(".safetensors") or is_local(model):
        raise UsageError(
            f"--epsilon starts only from published or seeded weights, but --model {model} is a local file or folder: "
            "name a built-in network, hf:NAME or timm:NAME."
        )


def check_public_tokenizer(tokenizer: str) -> None:
    """Raise UsageError where a tokenizer could have been learned from an owner's texts."""
    if tokenizer != "bytes" and (not tokenizer.startswith("hf:") or is_local(tokenizer)):
        raise UsageError("--epsilon needs a published tokenizer: use --tokenizer bytes or hf:NAME.")


def is_local(name: str) -> bool:
    """Return whether a library would take the name of a published network for a folder on this machine."""
    library, _, inner_name = name.partition(":")
    if library == "timm":
        return inner_name.startswith("local-dir:")
    return library == "hf" and Path(inner_name).expanduser().exists()
