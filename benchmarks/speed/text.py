"""Tokens a second of a small language model, against a plain PyTorch loop on the same batches.

    python -m benchmarks.speed.text                                   `gpt` as it is by default, one worker and eight
    python -m benchmarks.speed.text --width 64 --layers 2 --context 64

The loop trains the same network with torch.optim.AdamW, all cores on one model; for several workers it takes one model
after the other, and averages nothing. Both take turns in one process, and the median of their ratios counts.
"""

from __future__ import annotations

import copy
import random
import statistics
import warnings
from collections.abc import Callable
from functools import partial

import torch
import torch.nn.functional as F

from decentralized.benchmarks.common import median_ratio, take_warm_turns, time_calls
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.process.machine import cores


def ours(job: Job, steps: int) -> Callable[[], float]:
    """A function that makes so many steps of each worker, and returns the seconds."""
    protocol = load_protocol(job.config)
    rounds = protocol.run(job.make_fleet(), job)
    return partial(time_calls, lambda: next(rounds), steps)


def plain(job: Job, steps: int) -> Callable[[], float]:
    """The same by a loop."""
    config, tokens_nT, targets_nT = job.config, job.samples.inputs_n.long(), job.samples.targets_n.long()
    models = [copy.deepcopy(job.model).float().train() for _ in range(config.num_workers)]
    optimizers = [torch.optim.AdamW(model.parameters(), lr=config.lr, weight_decay=config.wd) for model in models]

    def make_step() -> None:
        for model, optimizer, shard in zip(models, optimizers, job.shards, strict=True):
            batch = shard[torch.randint(len(shard), (config.batch_size,))]
            outputs = model(tokens_nT[batch])
            loss = F.cross_entropy(outputs.flatten(0, 1), targets_nT[batch].flatten(), ignore_index=-1)
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()

    def turn() -> float:
        torch.set_num_threads(cores())
        passed = time_calls(make_step, steps)
        torch.set_num_threads(1)
        return passed

    return turn


class Options(FurtherOptions):
    turns: int = option(7, "turns of each side", POSITIVE)
    steps: int = option(10, "steps a turn", POSITIVE)


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Let both sides take turns on a random text."""
    warnings.simplefilter("ignore")
    letters = random.Random(0)  # what is learned does not matter here
    (options.folder / "a.txt").write_text("".join(letters.choices("abcdefgh \n", k=2_000_000)), encoding="utf-8")
    for workers in (1, 8):
        flags = f"--dataset_name text --model gpt --partition iid --num_workers {workers} --epochs 99 --quiet"
        job = build(options.parse_further(Config, *flags.split(), "--dataset_path", str(options.folder)))
        times = take_warm_turns({"here": ours(job, options.steps), "loop": plain(job, options.steps)}, options.turns)
        tokens = options.steps * workers * job.config.batch_size * job.samples.inputs_n.shape[1]
        rate, ratio = tokens / statistics.median_high(times["here"]), median_ratio(times["loop"], times["here"])
        yield f"{workers} worker{'s' * (workers > 1)}: {rate:,.0f} tokens a second, {ratio:.2f} times a plain loop"


if __name__ == "__main__":
    raise SystemExit(main())
