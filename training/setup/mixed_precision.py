"""Make ``--amp`` safe on a CPU: warn where it is slow, suggest it where it is fast, and avoid missing kernels.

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
from decentralized.workers.tuning import is_small_network

SLOWDOWNS = {
    Support.NATIVE: "this processor has no AMX, without which bfloat16 gains little or nothing",
    Support.EMULATED: "this processor only emulates bfloat16, and a step takes two to three times as long",
    Support.FORWARD_ONLY: "this processor has no fast gradients in bfloat16, and a step can take ten times as long",
    Support.FALLBACK: "PyTorch has no fast bfloat16 on this processor, and a step can take ten times as long",
}
TIME_FACTORS = {
    Support.AMX: 0.5, Support.AMD: 0.7, Support.NATIVE: 1.0, Support.EMULATED: 3.0, Support.FORWARD_ONLY: 8.0,
    Support.FALLBACK: 8.0,
}  # fmt: skip
LONG_TRAINING_HOURS = 0.05


def warn_of_slow_amp(config: Config, model: nn.Module) -> None:
    """Warn if ``--amp`` slows this network down on this CPU."""
    if not config.amp or config.dtype != "float32":
        return
    if reason := explain_slowdown(config, model, bfloat16.find_support()):
        warnings.warn(f"--amp probably slows the run down, because {reason}: start a run without it", stacklevel=2)


def explain_slowdown(config: Config, model: nn.Module, support: Support) -> str | None:
    """Return why bfloat16 is slower than float32 here, or None if it is faster."""
    if support in SLOWDOWNS:
        return SLOWDOWNS[support]
    has_judge = bool(getattr(config, "check_with", None))  # which gains more than a small network loses
    if is_small_network(model, config.batch_size) and not has_judge:
        return "this network is too small to gain from bfloat16"
    return None


def estimate_time_factor(job: Job) -> float:
    """Return roughly how long a convolutional network's step takes on this CPU, in steps of float32."""
    is_mixed = job.engine.autocast is not None and job.config.dtype == "float32"
    return TIME_FACTORS[bfloat16.find_support()] if is_mixed else 1.0


def suggest_amp(job: Job, hours: float) -> str | None:
    """Return a line that suggests ``--amp`` for a training of so many hours, or None if it would gain little."""
    config = job.config
    is_possible = job.execution.device == "cpu" and config.dtype == "float32" and config.stages == 1
    has_convolutions = any(isinstance(module, nn.Conv2d) for module in job.model.modules())
    if config.amp or not is_possible or not has_convolutions or hours < LONG_TRAINING_HOURS:
        return None
    support = bfloat16.find_support()
    if support in SLOWDOWNS:
        return None
    share = round(100 * TIME_FACTORS[support])
    return f"this processor is fast in bfloat16: a new run with --amp may take only {share} % of the time"


def avoid_missing_kernels(config: Config, model: nn.Module) -> None:
    """Switch oneDNN off where autocast would ask it for a kernel in bfloat16 that it lacks.

    These are an LSTM (pytorch/pytorch#88136), and the gradient of a convolution (pytorch/pytorch#148861)."""
    is_mixed = config.has_bfloat16_features if config.trainable == "head" else config.amp
    if not is_mixed:
        return
    support = bfloat16.find_support()
    lacks_lstm = support in (Support.FORWARD_ONLY, Support.FALLBACK)
    has_lstm = any(isinstance(module, nn.LSTM) for module in model.modules())
    lacks_gradients = support is Support.FORWARD_ONLY and config.trainable != "head"
    if lacks_gradients or (has_lstm and lacks_lstm):
        undo_at_end(partial(setattr, torch.backends.mkldnn, "enabled", torch.backends.mkldnn.enabled))
        torch.backends.mkldnn.enabled = False  # type: ignore[assignment]
