"""Processor seconds for the features of a frozen text encoder, against a plain loop over texts sorted by length.

    python -m benchmarks.speed.text_features --dataset_path TEXTS

The loop passes batches of 32 texts to the same network, each padded to its longest text. Both use one thread and take
turns. Our time includes the probes and the writing of the cache. Further flags are those of main.py.
"""

from __future__ import annotations

import os
import statistics
import tempfile
import time
from unittest import mock

import torch
from torch import Tensor, nn

from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.data.core.batches import TokenSamples
from decentralized.networks import load_model
from decentralized.training.core.data_split import load_data
from decentralized.training.core.frozen_features import BATCH, freeze_network
from decentralized.training.core.text_batches import measure_lengths
from decentralized.utils.args import Config

FLAGS = "--model hf:sentence-transformers/all-MiniLM-L6-v2 --trainable head --dataset_name text --quiet".split()


class Options(FurtherOptions):
    runs: int = option(3, "turns of both", POSITIVE)


def time_features(model: nn.Module, tokens_nT: Tensor, test_tokens_mT: Tensor) -> float:
    """Return the processor seconds that a run with an empty cache needs for its features."""
    samples, test_samples = (
        TokenSamples(tokens, torch.zeros(len(tokens)), torch.zeros(1), torch.ones(1))
        for tokens in (tokens_nT, test_tokens_mT)
    )
    with tempfile.TemporaryDirectory() as cache, mock.patch.dict(os.environ, XDG_CACHE_HOME=cache):
        start = time.process_time()
        freeze_network(model, samples, test_samples, torch.arange(len(tokens_nT)), threads=1, quiet=True)
        return time.process_time() - start


@torch.no_grad()
def time_sorted_loop(model: nn.Module, tokens_kT: Tensor, lengths_k: Tensor) -> float:
    """Return the processor seconds of the plain loop."""
    start = time.process_time()
    for ids_b in lengths_k.argsort(descending=True).split(BATCH):
        model(tokens_kT[ids_b, : int(lengths_k[ids_b].max())].long())
    return time.process_time() - start


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Time both on all training and test texts."""
    torch.set_num_threads(1)
    config = options.parse_further(Config, *FLAGS)
    data = load_data(config)
    tokens_kT = torch.cat([data.inputs_n, data.test_inputs_m])
    lengths_k = measure_lengths(tokens_kT, data.vocabulary - 1)
    sizes = {"vocabulary": data.vocabulary}
    model = load_model(config.model, 2, tokens_kT.shape[1:], config.pretrained, config.seed, sizes).eval()
    yield f"{len(lengths_k):,} texts of {lengths_k.float().mean():.0f} tokens on average, and {lengths_k.max()} at most"
    yield Table(["turn", "features", "sorted loop", "ratio"])
    ratios = []
    for turn in range(1, options.runs + 1):
        own_seconds = time_features(model, data.inputs_n, data.test_inputs_m)
        loop_seconds = time_sorted_loop(model, tokens_kT, lengths_k)
        ratios.append(own_seconds / loop_seconds)
        yield [turn, f"{own_seconds:.1f} s", f"{loop_seconds:.1f} s", f"{ratios[-1]:.2f}"]
    yield ["median", "", "", f"{statistics.median(ratios):.2f}"]


if __name__ == "__main__":
    raise SystemExit(main())
