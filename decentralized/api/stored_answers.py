"""Record and compare the answers of a run's model for a few made-up inputs. By these a change of the
network's code is noticed without the data, before it is applied to the old weights."""

from __future__ import annotations

import contextlib
from pathlib import Path

import numpy as np
import torch

from decentralized.api.behaviour import leave_no_trace
from decentralized.api.sketches import Figure, parse_values, sketch_numbers
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, write_json
from decentralized.storage.tensor_files import read_tensor_file
from decentralized.training.prediction.trained_model import TrainedModel, avoid_fused_attention, open_model
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError

SAMPLES, TEXTS = 8, 2
ROUNDING = 1e-3  # share of the answers


def compute_answers(trained: TrainedModel) -> Figure:
    """Return the figure of a network's outputs for inputs that follow from their shape alone."""
    shape, draws = trained.input_shape, np.random.RandomState(0)
    if len(shape) == 1:
        inputs = torch.from_numpy(draws.randint(2, size=(TEXTS, *shape))).long()  # tokens of every vocabulary
    elif "form" in trained.reading:  # any of them may be an id
        inputs = torch.from_numpy(draws.randint(2, size=(SAMPLES, *shape))).float()
    else:
        sizes = np.geomspace(0.5, 4, SAMPLES).reshape(-1, *(1,) * len(shape))  # beside 1, that of scaled samples
        inputs = torch.from_numpy(sizes * draws.standard_normal((SAMPLES, *shape))).float()
    if len(shape) == 2:
        inputs[..., -1] = 1.0  # no step is padding
    with leave_no_trace(), avoid_fused_attention(), torch.no_grad(), torch.autocast("cpu", enabled=False):
        torch.default_generator.manual_seed(0)
        return Figure(sketch_numbers([trained.network(inputs)]), ROUNDING)


def identify_model(stage: Path) -> str:
    """Return a digest of the model of a stage, whose description holds one of its weights."""
    return digest_json(read_tensor_file(RunFolder(stage).model_path, lambda _: False)[1])


def write_answers(stage: Path) -> None:
    """Record the answers of the model that was just trained in a stage."""
    with contextlib.suppress(Exception), leave_no_trace():  # a network need not take made-up inputs
        answers = compute_answers(open_model(RunFolder(stage).model_path)).format_values()
        write_json(RunFolder(stage).answers_path, {"model": identify_model(stage), "answers": answers})


def read_answers(stage: Path) -> np.ndarray | None:
    """Return the recorded answers, or None where there are none of the model that the stage holds now."""
    try:
        record = read_json(RunFolder(stage).answers_path)
        return parse_values(record["answers"]) if record["model"] == identify_model(stage) else None
    except (OSError, ValueError, KeyError, AttributeError):
        return None


def has_other_answers(stage: Path, trained: TrainedModel | None = None) -> bool:
    """Return whether the model of a stage answers otherwise than it did. ``trained``: it, if it is open."""
    if (then := read_answers(stage)) is None:
        return False
    with leave_no_trace():
        trained = trained or open_model(RunFolder(stage).model_path)
    try:
        return not compute_answers(trained).is_near(then)
    except Exception:  # it took these inputs when it was trained
        return True


def check_answers(stage: Path, trained: TrainedModel | None = None) -> None:
    """Raise UsageError where the model of a stage answers otherwise than it did."""
    first = find_answering_stage(stage)
    if has_other_answers(first, trained if first == stage else None):
        raise UsageError(
            f"the network of {stage} has changed since the run was trained (its weights give other predictions): "
            "restore its code and settings and open the run with dl.open(folder, model=...), or train again."
        )


def find_answering_stage(stage: Path) -> Path:
    """Return the stage that holds the answers of a stage's network: the first one, unless ``model_B`` was another."""
    first = find_first_stage(stage)
    if first == stage:
        return stage
    networks = {RunFolder(path).read_setup()["config"].get("model") for path in (first, stage)}
    return first if len(networks) == 1 else stage


def find_first_stage(stage: Path) -> Path:
    """Return the stage that a pruned one was made from, however often it was pruned; any other itself."""
    folder = RunFolder(stage)
    return folder.unpruned.stage1.path if folder.is_stage2 else stage
