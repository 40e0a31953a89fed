"""Tokens a second of a small language model, against a plain PyTorch loop on the same batches.

    python -m benchmarks.speed.text                                   `gpt` as it is by default, one worker and eight
    python -m benchmarks.speed.text --width 64 --layers 2 --context 64

The loop trains the same network with torch.optim.AdamW, all cores on one model; for several workers it takes one model
after the other, and averages nothing. Both take turns in one process, and the median of their ratios counts.
"""

from __future__ import annotations

import argparse
import os
import random
import sys
import tempfile
import time
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

os.environ.setdefault("OMP_NUM_THREADS", "1")  # before torch loads

if TYPE_CHECKING:
    from decentralized.training.core.prepared_job import Job


def ours(job: Job, steps: int) -> Callable[[], float]:
    """A function that makes so many steps of each worker, and returns the seconds."""
    from decentralized.training.protocols import load_protocol

    protocol = load_protocol(job.config.protocol)
    rounds = protocol.run(job.make_fleet(), job)

    def turn() -> float:
        start = time.perf_counter()
        for _ in range(steps):
            next(rounds)
        return time.perf_counter() - start

    return turn


def plain(job: Job, steps: int) -> Callable[[], float]:
    """The same by a loop."""
    import copy

    import torch
    import torch.nn.functional as F

    from decentralized.utils.process.machine import cores

    config, tokens_nT, targets_nT = job.config, job.samples.inputs_n.long(), job.samples.targets_n.long()
    models = [copy.deepcopy(job.model).float().train() for _ in range(config.num_workers)]
    optimizers = [torch.optim.AdamW(model.parameters(), lr=config.lr, weight_decay=config.wd) for model in models]

    def turn() -> float:
        torch.set_num_threads(cores())
        start = time.perf_counter()
        for _ in range(steps):
            for model, optimizer, shard in zip(models, optimizers, job.shards, strict=True):
                batch = shard[torch.randint(len(shard), (config.batch_size,))]
                outputs = model(tokens_nT[batch])
                loss = F.cross_entropy(outputs.flatten(0, 1), targets_nT[batch].flatten(), ignore_index=-1)
                optimizer.zero_grad()
                loss.backward()
                optimizer.step()
        passed = time.perf_counter() - start
        torch.set_num_threads(1)
        return passed

    return turn


def main(argv: list[str] | None = None) -> int:
    """Parse, measure, print."""
    from decentralized.benchmarks.common import median_ratio, take_turns
    from decentralized.training.setup.build import build
    from decentralized.utils.config import Config
    from decentralized.utils.config.parser import parse
    from decentralized.utils.errors import UsageError, refusal

    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.speed.text", description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--turns", type=int, default=7, help="turns of each side [7]")
    parser.add_argument("--steps", type=int, default=10, help="steps a turn [10]")
    asked, rest = parser.parse_known_args(argv)
    warnings.simplefilter("ignore")
    with tempfile.TemporaryDirectory() as folder:
        letters = random.Random(0)  # what is learned does not matter here
        Path(folder, "a.txt").write_text("".join(letters.choices("abcdefgh \n", k=2_000_000)), encoding="utf-8")
        try:
            for workers in (1, 8):
                flags = f"--dataset_name text --model gpt --partition iid --num_workers {workers} --epochs 99 --quiet"
                where = ["--dataset_path", folder]
                job = build(parse(Config, [*flags.split(), *where, *rest], __doc__, varied=True))
                sides = {"here": ours(job, asked.steps), "loop": plain(job, asked.steps)}
                times = take_turns(sides, asked.turns + 1)
                here, loop = (times[side][1:] for side in ("here", "loop"))  # the first turn warms up
                tokens = asked.steps * workers * job.config.batch_size * job.samples.inputs_n.shape[1]
                print(
                    f"{workers} worker{'s' * (workers > 1)}: {tokens / sorted(here)[len(here) // 2]:,.0f} tokens a "
                    f"second, {median_ratio(loop, here):.2f} times a plain loop",
                    flush=True,
                )
        except UsageError as error:
            return refusal(error)
    return 0


if __name__ == "__main__":
    sys.exit(main())
