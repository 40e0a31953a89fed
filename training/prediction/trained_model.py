"""A trained model: the one object that turns raw inputs into answers.

Legend: k samples, C channels or features, K outputs, H height, W width, T steps, F features.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.data.core.kinds import SampleKind, describe_samples
from decentralized.data.tasks.task import Task
from decentralized.networks import read_trained
from decentralized.networks.kernels import avoid_fused_attention, avoid_nnpack
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.meaning import Meaning, read_meaning
from decentralized.training.prediction.run_notes import read_run_notes
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DECODERS, load

BATCH = 128


@dataclass
class TrainedModel:
    """Hold a network in evaluation mode, with what its model file records about the training samples.

    ``mean_C`` and ``std_C`` standardize the inputs. They refer to each channel of images, with pixels from 0 to 1, or
    to each feature of sequences.
    """

    network: nn.Module
    input_shape: tuple[int, ...]
    mean_C: Tensor
    std_C: Tensor
    task: Task
    reading: Mapping[str, Any] = field(default_factory=dict)  # how files became its samples
    features: Mapping[str, list[float]] | None = None  # mean and deviation of those that --trainable head standardized
    blueprint: Mapping[str, Any] = field(default_factory=dict)  # how the network is built
    privacy: Mapping[str, Any] | None = None  # what a team with --epsilon has recorded

    @property
    def samples(self) -> SampleKind:
        """Return a description of the samples that the model takes."""
        return describe_samples(self.input_shape, self.reading)

    @property
    def meaning(self) -> Meaning:
        """Return everything that the model knows apart from its weights: scaling, task, columns and architecture."""
        return Meaning(self.input_shape, self.mean_C, self.std_C, self.task, self.reading, self.blueprint)

    @property
    def kind(self) -> str:
        """Return the kind of the training data, such as 'images' or 'table', or '' if it is not known."""
        return self.reading.get("kind") or ("images" if self.samples.name == "images" else "")

    @torch.no_grad()
    def outputs(self, inputs: Tensor) -> Tensor:
        """Return the network's outputs [k, K] for k samples.

        The samples have the form in which data sets hold them: uint8 images [k, C, H, W], float32 sequences [k, T, F],
        or int32 tokens [k, T]. Audio clips may have any number of steps T. The other forms that
        :mod:`data.core.user_arrays` converts are accepted too.

        Raises :class:`UsageError` if the samples do not fit the network.
        """
        samples = self.samples
        inputs = samples.check(inputs)
        if not len(inputs):
            return torch.empty(0, *self.task.output_shape(self.input_shape))
        with avoid_fused_attention(), avoid_nnpack():
            parts = (samples.normalize(part, self.mean_C, self.std_C) for part in inputs.split(BATCH))
            return torch.cat([self.network(part) for part in parts])

    def predicted(self, inputs: Tensor) -> Tensor:
        """Return classes [k], multi-label probabilities [k, K], or regression predictions in the unit of the data."""
        return self.task.predicted(self.outputs(inputs))

    def probabilities(self, inputs: Tensor) -> Tensor | None:
        """Return the probabilities [k, K] of the classes or labels, or None for regression."""
        return self.task.probabilities(self.outputs(inputs))

    def read_files(self, files: Sequence[str]) -> tuple[list[str], Tensor]:
        """Read files as the training did, and return the source of each sample and the samples.

        A source is a file name, for a table with a line number. Raises UsageError if a file cannot be read.
        """
        if self.kind not in DECODERS:
            remedy = "forecast with python -m training.predict" if self.kind == "series" else "pass arrays, not files"
            raise UsageError(f"this run was trained on {self.kind or 'arrays'}: {remedy}.")
        return load(DECODERS, self.kind, "kind of data")(list(files), self.samples)

    def decode(self, files: list[str]) -> Tensor:
        """Return the samples in files as data sets hold them: see :meth:`read_files`."""
        return self.read_files(files)[1]

    def of_texts(self, texts: list[str]) -> Tensor:
        """Return texts as the tokens that the network takes."""
        from decentralized.extras.texts.text_dataset import encode_texts

        return encode_texts(texts, self.samples)


def model_file(path: str | Path) -> Path:
    """The file that a model, or the folder of a run, names."""
    inside = [RunFolder(path).model_path, RunFolder(path).stage1.model_path]
    return next((file for file in inside if file.is_file()), Path(path))


def open_model(path: str | Path) -> TrainedModel:
    """Return the model in a run's ``model.safetensors``. ``path`` is that file or the run's folder.

    Raises :class:`UsageError` if the file is missing or damaged. A model file that does not describe its
    samples also needs its run and the run's data.
    """
    path = model_file(path)
    network, said = read_trained(path)
    if "mean" not in said:
        said = read_run_notes(Path(path).parent) | said
    meaning = read_meaning(said)
    if meaning is None:
        raise UsageError(
            f"{path} does not contain the normalization of its samples and the names of its outputs: give the "
            "model.safetensors of a run."
        )
    return TrainedModel(network.float(), **vars(meaning), features=said.get("features"), privacy=said.get("privacy"))
