"""Compare what every run records, also one that an older version or a command began: its identity, its graph
and its losses."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.api.behaviour import COMPUTED, MADE, TRAINED, copy_job, list_numbers, make_whole_fleet, widen_share
from decentralized.api.sketches import Figure, digest_exactly, sketch_numbers
from decentralized.communication.topology import Topology
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_metrics
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol

DATA = "the data"
START, FIRST = "the loss at the start", "the first evaluation"
IDENTITY = {"data": DATA, "shards": "the shards", "frozen": "the frozen weights"}
FEW_STEPS, SMALL_SHARE = 32, 0.1  # a run is trained again up to its first evaluation where that takes one of these
TINY_LOSS = 1e-6  # which is rounding, however sure a network is


def sketch_setup(identity: Mapping[str, Any], topology: Topology) -> dict[str, Figure]:
    """Return the figures of what a run, stored or not, is made of."""
    figures = {name: digest_exactly(identity.get(part)) for part, name in IDENTITY.items() if identity}
    return figures | {"the graph": Figure(sketch_numbers(map(list_numbers, topology.matrices)), MADE)}


def read_first_losses(stage: Path) -> dict[str, np.ndarray]:
    """Return the figures of the first two evaluations of a stored run, as far as it has them."""
    lines = read_metrics(stage)[:2] if RunFolder(stage).has_metrics else []
    keys = {START: ["consensus_val_loss"], FIRST: ["consensus_val_loss", "consensus_distance"]}
    found = {name: [line.get(key) for key in keys[name]] for name, line in zip(keys, lines, strict=False)}
    return {name: take_logarithms(values) for name, values in found.items() if None not in values}


def take_logarithms(values: list[Any]) -> np.ndarray:
    """Return numbers whose differences are shares of these values, however unlike they are in size."""
    return np.log(np.abs(values) + TINY_LOSS)


def measure_first_losses(job: Job, stage: Path, is_nudged: bool) -> dict[str, Figure]:
    """Return the same of a job: the second evaluation only where it is soon reached, and is not the end of the run."""
    job, protocol = copy_job(job, is_nudged), load_protocol(job.config)
    fleet, lines = make_whole_fleet(job), read_metrics(stage)[:2] if RunFolder(stage).has_metrics else []

    def make_figure(share: float, *further: float) -> Figure:
        loss = fleet.evaluate(job.samples, job.val_ids, protocol.model(fleet))["loss"].item()
        return Figure(take_logarithms([loss, *further]), MADE, widen_share(job, share))

    figures = {START: make_figure(COMPUTED)}
    rounds, done = protocol.rounds(job), lines[1]["round"] if len(lines) > 1 else 0
    if 0 < done < rounds and done / rounds <= max(SMALL_SHARE, FEW_STEPS / job.total_steps):
        for _ in itertools.islice(protocol.run(fleet, job), done):
            pass
        figures[FIRST] = make_figure(TRAINED, fleet.consensus_distance().item())
    return figures
