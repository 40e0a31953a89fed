"""The flag that a user means who types the word of another tool, or misspells one.

The words are those of Flower, FedML, FedLab, PFLlib, NIID-Bench, Hugging Face's Trainer, Lightning, timm, Opacus and
PyTorch's examples, and what people say.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterable
from pathlib import Path

from decentralized.utils.errors import nearest

ALIKE = 0.6  # a misspelling and the flag that is suggested for it, where 1 is equal
NEARLY_EQUAL = 0.8  # a misspelling and a word of another tool

HINTS = tomllib.loads(Path(__file__).with_name("suggestions.toml").read_text(encoding="utf-8"))
FLAG = re.compile(r"--(\w+)")


def suggest_flag(name: str, names: Iterable[str]) -> str | None:
    """Return a hint such as "Did you mean --mode?" for a flag that does not exist, or None. ``name`` and ``names``, the
    flags that do exist, have no dashes in front."""
    flags = {flag.replace("-", "_"): f"--{flag}" for flag in names}
    hints = flags | {
        word: hint
        for hint, words in HINTS.items()
        for word in words.split()
        if word not in flags and flags.keys() >= set(FLAG.findall(hint))
    }
    name = name.replace("-", "_")
    near = nearest(name, hints, NEARLY_EQUAL) or nearest(name, flags, ALIKE)
    return f"Did you mean {hints[near]}?" if near else None
