"""Make ``--amp`` safe on a CPU: warn where it is slow, suggest it where it is fast, and avoid a missing kernel.

It is never switched on unasked, because results must not depend on the machine.
The times are measured in docs/measurements/performance.md.
"""

from __future__ import annotations

import warnings
from functools import partial

import torch
from torch import nn

from decentralized.training.core.prepared_job import Job
from decentralized.utils.args import Config
from decentralized.utils.process import bfloat16
from decentralized.utils.process.bfloat16 import Support
from decentralized.utils.process.command import undo_at_end
from decentralized.workers.tuning import BATCHED_WORKERS, rule

SLOWDOWNS = {
    Support.NATIVE: "this processor has no AMX, without which bfloat16 gains little or nothing",
    Support.EMULATED: "this processor only emulates bfloat16, and a step takes two to three times as long",
    Support.FALLBACK: "PyTorch has no fast bfloat16 on this processor, and a step can take ten times as long",
}
LONG_TRAINING_HOURS = 0.05


def prepare_cpu_for_amp(config: Config, model: nn.Module) -> None:
    """Warn if ``--amp`` slows this network down on this CPU, and switch off a kernel that would fail."""
    if not config.amp or config.dtype != "float32":
        return
    support = bfloat16.find_support()
    if reason := explain_slowdown(config, model, support):
        warnings.warn(f"--amp probably slows the run down, because {reason}: remove it", stacklevel=2)

    # Autocast asks oneDNN for an LSTM in bfloat16 even where it has none (pytorch/pytorch#88136).
    if support is Support.FALLBACK and any(isinstance(module, nn.LSTM) for module in model.modules()):
        undo_at_end(partial(setattr, torch.backends.mkldnn, "enabled", torch.backends.mkldnn.enabled))
        torch.backends.mkldnn.enabled = False  # type: ignore[assignment]


def explain_slowdown(config: Config, model: nn.Module, support: Support) -> str | None:
    """Return why bfloat16 is slower than float32 here, or None if it is faster."""
    if support is not Support.AMX:
        return SLOWDOWNS[support]
    has_judge = bool(getattr(config, "check_with", None))  # which gains more than a small network loses
    is_small = rule(model, BATCHED_WORKERS, "cpu", batch_size=config.batch_size) == "vmap"
    return "this network is too small to gain from bfloat16" if is_small and not has_judge else None


def suggest_amp(job: Job, hours: float) -> str | None:
    """Return a line that suggests ``--amp`` for a training of so many hours, or None if it would gain little."""
    config = job.config
    is_possible = job.execution.device == "cpu" and config.dtype == "float32" and config.stages == 1
    has_convolutions = any(isinstance(module, nn.Conv2d) for module in job.model.modules())
    if config.amp or not is_possible or not has_convolutions or hours < LONG_TRAINING_HOURS:
        return None
    if bfloat16.find_support() is not Support.AMX:
        return None
    return "this processor has AMX: a new run with --amp may take only half the time"
