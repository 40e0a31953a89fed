"""Settings that benchmarks train: each is a name, and the flags of main.py that it changes."""

from __future__ import annotations

import contextlib
import dataclasses
import io
from collections.abc import Callable, Sequence
from typing import Any

from decentralized.benchmarks.harness import C, Ended

Changes = dict[str, Any]

ALGORITHMS: dict[str, Changes] = {
    "gossip": {},
    "gossip, cta": {"order": "cta"},
    "gossip, base graph": {"mode": "base"},
    "gossip, one-peer exponential": {"mode": "exponential_one_peer"},
    "quasi-global momentum": {"protocol": "qg", "optimizer": "nesterov"},
    "D2": {"protocol": "d2"},
    "gradient tracking": {"protocol": "tracking"},
    "CHOCO, top 5 %": {"protocol": "choco", "compression": "top_k", "compression_share": 0.05},
    "CHOCO, 4 bits": {"protocol": "choco", "compression": "quantize", "compression_bits": 4},
    "RelaySGD, tree": {"protocol": "relay", "mode": "tree"},
    "push-sum, exponential": {"protocol": "pushsum", "mode": "exponential"},
    "DiLoCo, 10 steps": {"protocol": "diloco", "optimizer": "adamw", "local_steps": 10},
    "FedAvg": {"protocol": "fedavg"},
    "FedProx": {"protocol": "fedprox"},
    "SCAFFOLD": {"protocol": "scaffold"},
    "all-reduce": {"mode": "all"},
    "alone": {"protocol": "local"},
}


def spell_changes(changes: Changes) -> list[str]:
    """Return the changes as words of a command line."""
    return [word for name, value in changes.items() for word in (f"--{name}", str(value))]


def name_folder(setting: str) -> str:
    """Return the name of a setting as that of a folder."""
    return "".join(letter if letter.isalnum() else "_" for letter in setting)


def vary_seed(config: C, count: int) -> list[C]:
    """Return the configurations of so many single runs, with seeds from that of ``config`` on."""
    return [dataclasses.replace(config, seed=config.seed + k, seeds=1) for k in range(count)]


def run_quietly(main: Callable[..., int], words: Sequence[object]) -> None:
    """Run a command without its output and plots. Where it refuses, end the benchmark with its exit code."""
    with contextlib.redirect_stdout(io.StringIO()):
        if code := main([*words, "--quiet", "--no-plots"]):
            raise Ended(code)
