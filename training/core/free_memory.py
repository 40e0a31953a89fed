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

SPARE = 0.9  # of what is free may be taken by as many workers as a message names


def check_room(
    config: Config, least: int, most: int, device: torch.device, shared: tuple[int, int] = (0, 0), purpose: str = "",
    remedy: str = "",
) -> None:  # fmt: skip
    """Refuse workers that cannot have their ``least`` bytes each, and warn if they cannot have their ``most``.
    ``shared``: the least and the most bytes that they need together besides. ``remedy``: other flags that help."""
    N, world = config.num_workers, distributed.world()
    here = -(-N // world)
    minimum = here * least + shared[0]
    estimate = here * most + shared[1]
    free = free_on(device)
    if estimate > free:  # what an earlier run has left behind is not gone before somebody looks
        gc.collect()
        free = free_on(device)
    if estimate <= free:
        return
    fit = int((SPARE * free - shared[1]) / most) * world
    fitting = f"--num_workers {fit} fits" if fit > 0 else "use a smaller --model, --image_size or --batch_size"
    where = "memory" if device.type == "cpu" else "the GPU's memory"
    needed = f"need at least {minimum / 1e9:.3g}" if minimum > free else f"may need up to {estimate / 1e9:.3g}"
    text = f"{N} workers with {config.model} {needed} GB of {where}{purpose}, but only {free / 1e9:.3g} GB are free: "
    text += f"{fitting}{remedy}."
    if minimum > free:
        raise UsageError(text)
    warnings.warn(text, stacklevel=1)


def free_on(device: torch.device) -> int:
    """Bytes that this process can still get there."""
    if device.type == "cpu":
        return free_memory(processes=int(os.environ.get("LOCAL_WORLD_SIZE", "1")))
    torch.cuda.empty_cache()
    return torch.cuda.mem_get_info(device)[0]


def limit_to_device(memory: float, device: torch.device) -> float:
    """Return a budget of bytes, or less if a GPU has not so many free."""
    return min(memory, SPARE * free_on(device)) if device.type == "cuda" else memory
