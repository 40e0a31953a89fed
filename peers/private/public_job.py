"""Build the job of a private run from its team file alone, and write its model file.

This job holds placeholders instead of samples, and does not know where the owner's data are. The records of the
greeting and the model file are made from it, so they cannot depend on a person.

Legend: F features of the frozen network, D floats of a row.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.kinds import Tokens
from decentralized.data.dataset_loader import Dataset
from decentralized.data.fingerprint import take_fingerprint
from decentralized.data.tasks.classification import Classification
from decentralized.extras.tables.columns.encoding import find_scaling
from decentralized.peers.private.noisy_scaling import Layer, Scaling, TableScaling
from decentralized.peers.private.private_samples import SampleForm
from decentralized.training.core.data_split import DataSplit
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.final_result import write_model
from decentralized.training.setup.build import build_on_split
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError

PLACEHOLDERS = 4
PIXEL_MEAN = 0.5  # for networks that publish none
PIXEL_DEVIATION = 0.25
MOST_WEIGHTS = 1_000_000  # of the trained layer; the noise of one round then takes about 15 seconds


def build_public_job(config: Config, form: SampleForm, classes: Sequence[str]) -> Job:
    """Return the job with the team's frozen network. Its features are not scaled yet."""
    if config.dataset_path is not None:
        raise ValueError("the public job must not know an owner's data")
    ids = torch.arange(PLACEHOLDERS)

    def leave_unscaled(features_nF: Tensor) -> tuple[Tensor, Tensor]:
        return torch.zeros(features_nF.shape[1]), torch.ones(features_nF.shape[1])

    dataset = make_placeholders(config, form, classes)
    split = DataSplit(dataset, ids, ids, [ids] * config.num_workers, None, {}, measure_features=leave_unscaled)
    job = build_on_split(dataclasses.replace(config, quiet=True), split, may_pad_rows=False)
    if job.engine.layout.num_parameters > MOST_WEIGHTS:
        raise UsageError(
            f"--epsilon trains at most {MOST_WEIGHTS:,} weights, but the last layer has "
            f"{job.engine.layout.num_parameters:,}: use fewer classes, or a network with fewer features."
        )
    return dataclasses.replace(job, config=config)


def make_placeholders(config: Config, form: SampleForm, classes: Sequence[str]) -> Dataset:
    """Return a data set of the team's form that holds constants."""
    shape = (PLACEHOLDERS, *form.shape)
    if config.dataset_name == "table":
        inputs_n = torch.zeros(shape)
        mean_C, std_C = find_scaling(form.reading)
    elif config.dataset_name == "text":
        inputs_n = torch.ones(shape, dtype=torch.int32)
        mean_C, std_C = Tokens.measure_scaling(inputs_n)
    else:
        inputs_n = torch.zeros(shape, dtype=torch.uint8)
        mean_C = torch.full(form.shape[:1], PIXEL_MEAN)
        std_C = torch.full(form.shape[:1], PIXEL_DEVIATION)
    labels_n = torch.arange(PLACEHOLDERS) % len(classes)
    task = Classification(classes)
    arrays = Arrays(inputs_n, labels_n, inputs_n, labels_n, task, reading=form.reading, vocabulary=form.vocabulary)
    return Dataset(
        **vars(arrays), name=config.dataset_name, mean_C=mean_C, std_C=std_C, fingerprint=take_fingerprint(arrays)
    )


def apply_scaling(job: Job, scaling: Scaling) -> Job:
    """Return the job with the scaling that the noisy sums have given."""
    frozen = job.frozen
    assert frozen is not None
    if isinstance(scaling, TableScaling):
        mean_C, std_C = find_scaling(scaling.reading)
        dataset = dataclasses.replace(job.dataset, reading=scaling.reading, mean_C=mean_C, std_C=std_C)
        samples = dataclasses.replace(frozen.samples, mean_C=mean_C, std_C=std_C)
        return dataclasses.replace(job, dataset=dataset, frozen=dataclasses.replace(frozen, samples=samples))
    mean_F = torch.from_numpy(scaling.mean_norm * scaling.direction_F).float()
    std_F = torch.full_like(mean_F, scaling.typical_norm / len(mean_F) ** 0.5)
    return dataclasses.replace(job, frozen=dataclasses.replace(frozen, mean_F=mean_F, std_F=std_F))


def make_row(job: Job, layer: Layer) -> Tensor:
    """Return the model [1, D] of a scaled job, whose last layer takes standardized features."""
    assert job.frozen is not None
    weight_CF = torch.from_numpy(layer.weight_CF)
    state = {
        "weight": weight_CF * job.frozen.std_F,
        "bias": torch.from_numpy(layer.bias_C) + (weight_CF * job.frozen.mean_F).sum(1),
    }
    model_1D = job.initial_ND[:1].clone()
    for entry in job.engine.layout.entries:
        entry.view(model_1D[0]).copy_(state[entry.name])
    return model_1D


def write_public_model(job: Job, model_1D: Tensor, path: Path, privacy: Mapping[str, Any]) -> None:
    """Write the model file, with a record of its ``privacy``. Models that are trained further do not inherit it."""
    write_model(job, job.make_fleet(), model_1D, path, notes={"privacy": dict(privacy)})
