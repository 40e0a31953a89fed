"""Check that the model file of a run answers as the run has measured: a few test samples go through both.

Legend: m checked samples, K outputs, D floats a row.
"""

from __future__ import annotations

import contextlib
import re
import warnings
from pathlib import Path

import torch
from torch import Tensor

from decentralized.data.core.file_search import displayable
from decentralized.training.core.prepared_job import Job
from decentralized.training.prediction.trained_model import TrainedModel, open_model
from decentralized.utils.errors import UsageError, in_short
from decentralized.utils.process.command import compute_once
from decentralized.utils.registry import DECODERS
from decentralized.workers.evaluation import compute_outputs

CHECKED = 4  # test samples
ROUNDING, LOW_PRECISION = 2e-3, 0.1  # of the largest output: in float32, and with --amp or TensorFloat-32
LARGEST_TABLE = 2**20  # bytes of a table that is read again for its rows
SOURCE = re.compile(r"(.*?)(, line \d+)?")


def check_model_file(job: Job, model_1D: Tensor, path: Path) -> str | None:
    """Return in what the model in a file differs from the one that was measured; None where it does not. Of the runs
    of a command that have one network and one data set, only the first is checked, unless it differs."""
    arguments = (job.config.model, job.config.trainable, job.config.smooth_layers, job.dataset.fingerprint)
    checked = compute_once("check of the model file", arguments, lambda: {"is_same": False})
    if checked["is_same"]:
        return None
    ids_m = torch.arange(min(CHECKED, len(job.dataset.test_targets_m)))
    measured_mK = compute_outputs(job.engine, model_1D, job.test_samples, ids_m)[0].cpu().double()
    try:
        with warnings.catch_warnings(), torch.random.fork_rng(devices=[]):
            warnings.simplefilter("ignore")  # the run has said it
            model = open_model(path)
            found_mK = model.outputs(read_test_inputs(job, model, len(ids_m))).double()
    except Exception as error:  # a network of the user's may raise anything, and the run is not to be lost
        return f"it cannot be applied ({in_short(error).rstrip('.')})"
    if found_mK.shape != measured_mK.shape:
        return f"its outputs have the shape {tuple(found_mK.shape[1:])}, not {tuple(measured_mK.shape[1:])}"
    is_finite_mK = measured_mK.isfinite()
    largest = float(measured_mK.abs().where(is_finite_mK, 0.0).max())
    difference = float((found_mK - measured_mK).abs().where(is_finite_mK, 0.0).max())
    is_rough = job.config.amp or (job.config.tf32 and job.execution.device != "cpu")
    if difference <= (LOW_PRECISION if is_rough else ROUNDING) * max(largest, 1.0):
        checked["is_same"] = True
        return None
    return f"its outputs for {len(ids_m)} test samples, of up to {largest:.3g}, are off by up to {difference:.3g}"


def read_test_inputs(job: Job, model: TrainedModel, count: int) -> Tensor:
    """Return the first test samples as the model makes them of what a program gave or of their files; as the data set
    holds them where there are neither."""
    data = job.dataset
    raw = data.raw_test_inputs
    if raw is not None and len(raw) >= count:
        with contextlib.suppress(UsageError):  # a few dark images look like those of another scale
            return model.samples.store(raw[:count])
    found = read_sources(model, job.config.dataset_path, data.test_sources[:count])
    return data.test_inputs_m[:count] if found is None else found


def read_sources(model: TrainedModel, dataset_path: str | None, sources: tuple[str, ...]) -> Tensor | None:
    """Return the samples that lie in these files, or lines of tables; None where they cannot be had quickly."""
    if dataset_path is None or model.kind not in DECODERS or model.task.per_position:
        return None
    root = Path(dataset_path).expanduser()
    places = []
    files = set()
    for source in sources:
        name, line = SOURCE.fullmatch(source).groups("")  # type: ignore[union-attr]
        file = root if root.is_file() else root / name
        if not file.is_file():
            return None
        is_part_of_file = file == root or bool(line)
        if is_part_of_file and (model.kind in ("images", "audio") or file.stat().st_size > LARGEST_TABLE):
            return None
        places.append(displayable(str(file)) + line)
        files.add(str(file))
    try:
        found, inputs = model.read_files(sorted(files))
    except UsageError:  # such as a table of texts without a header, which only a training reads
        return None
    row_of = {displayable(place): row for row, place in enumerate(found)}
    return inputs[[row_of[place] for place in places]] if row_of.keys() >= set(places) else None
