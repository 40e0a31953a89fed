"""Find how much memory a device has free, and refuse work that needs more."""

from __future__ import annotations

import gc
import os
import warnings

import torch

from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import free_memory
from decentralized.workers.parallel import distributed

SPARE = 0.9  # of what is free may be taken by as many workers as a message names: batches and layers need some too


def check_room(config: Config, least: int, most: int, device: torch.device) -> None:
    """The same for so many bytes a worker on a device: at ``least``, and at ``most``."""
    N, world = config.num_workers, distributed.world()
    here = -(-N // world)
    free = free_on(device)
    if here * least > free:  # what an earlier run has left behind is not gone before somebody looks
        gc.collect()
        free = free_on(device)
    if here * most <= free:
        return
    fit, where = int(SPARE * free / most) * world, "memory" if device.type == "cpu" else "the GPU's memory"
    fitting = f"--num_workers {fit} fits" if fit else "use a smaller --model or --image_size"
    needed, certain = (least, "need") if here * least > free else (most, "may need up to")
    text = f"{N} workers with {config.model} {certain} {here * needed / 1e9:.2g} GB of {where}, but only "
    text += f"{free / 1e9:.2g} GB are free: {fitting}."
    if here * least > free:
        raise UsageError(text)
    warnings.warn(text, stacklevel=1)


def free_on(device: torch.device) -> int:
    """Bytes that this process can still get there."""
    if device.type == "cpu":
        return free_memory(processes=int(os.environ.get("LOCAL_WORLD_SIZE", "1")))
    torch.cuda.empty_cache()
    return torch.cuda.mem_get_info(device)[0]
