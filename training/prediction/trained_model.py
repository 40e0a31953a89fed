"""Open the model that a run stored, with all that prepares its inputs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.batches import Samples, SequenceSamples
from decentralized.data.core.file_search import displayable
from decentralized.data.core.user_arrays import samples_of
from decentralized.data.readers.image_files import Reading, decode_as
from decentralized.data.tasks.task import Task, task_of
from decentralized.networks import read_trained
from decentralized.training.prediction.legacy import notes_of_run
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.folder_reader import RunFolder

# Legend: k files, C channels, K classes, H height, W width, T steps, F features.
BATCH = 128


@dataclass
class TrainedModel:
    """A network in evaluation mode, and what its file says of the samples that it was trained on. ``mean_C`` and
    ``std_C``: of pixels scaled to [0, 1] by channel, or of the features of sequences."""

    network: nn.Module
    input_shape: tuple[int, ...]
    mean_C: Tensor
    std_C: Tensor
    task: Task
    reading: Mapping[str, Any] = field(default_factory=dict)  # how files became its samples
    features: Mapping[str, list[float]] | None = None  # mean and deviation of those that --trainable head standardized

    @torch.no_grad()
    def outputs(self, inputs: Tensor) -> Tensor:
        """What the network says [k, K] of samples as data sets hold them: images, uint8 [k, C, H, W], sequences,
        float32 [k, T, F] (of audio clips any number of steps), or the tokens of texts, int32 [k, T]; or in another form
        that :mod:`data.core.user_arrays` knows.

        Raises :class:`UsageError` for other samples than the network takes.
        """
        if len(self.input_shape) == 1:
            if inputs.is_floating_point() or inputs.dim() != 2:
                raise UsageError(f"the model needs tokens [k, T], not {inputs.dtype} of shape {tuple(inputs.shape)}.")
            return torch.cat([self.network(part.long()) for part in inputs.split(BATCH)])
        pictures = len(self.input_shape) == 3
        kind, dtype = (Samples, torch.uint8) if pictures else (SequenceSamples, torch.float32)
        shape = self.input_shape if pictures else (self.input_shape[0], self.input_shape[1] - 1)
        [inputs], _ = samples_of([inputs])
        if self.kind == "audio" and inputs.dim() == 3:
            inputs = self._as_long(inputs)
        if inputs.dtype != dtype or tuple(inputs.shape[1:]) != shape:
            raise UsageError(
                f"the model needs {str(dtype).removeprefix('torch.')} samples of shape {shape}, not {inputs.dtype} of "
                f"shape {tuple(inputs.shape[1:])}."
            )
        samples = kind(inputs, torch.zeros(len(inputs)), self.mean_C, self.std_C)
        parts = [self.network(samples.plain(ids)[0]) for ids in torch.arange(len(inputs)).split(BATCH)]
        return torch.cat(parts) if parts else torch.empty(0, self.task.num_outputs)

    def predicted(self, inputs: Tensor) -> Tensor:
        """What a person reads: classes [k], probabilities of findings [k, K], or values in the unit of the data."""
        return self.task.predicted(self.outputs(inputs))

    def probabilities(self, inputs: Tensor) -> Tensor | None:
        """Probabilities [k, K] of classes, or of findings; None of a model that gives values."""
        return self.task.probabilities(self.outputs(inputs))

    def _as_long(self, clips_kTF: Tensor) -> Tensor:
        """Audio clips with the steps that the network takes: cut, or NaN after their end."""
        missing = self.input_shape[0] - clips_kTF.shape[1]
        return nn.functional.pad(clips_kTF, (0, 0, 0, missing), value=torch.nan)  # a negative padding cuts

    @property
    def kind(self) -> str:
        """What its samples were made from, as :data:`utils.registry.PREDICTIONS` calls it; '' where nobody knows."""
        return self.reading.get("kind") or ("images" if len(self.input_shape) == 3 else "")

    def decode(self, files: list[str]) -> Tensor:
        """Image or audio files as the network takes them, by the rules by which its training samples were read. Raises
        UsageError where one cannot be read."""
        if self.kind == "audio":
            from decentralized.data.readers.audio import read_clips  # loads what images do without

            options = ReadOptions(
                progress=False, seconds=self.reading["seconds"], sample_rate=self.reading["sample_rate"]
            )
            return self._as_long(read_clips(files, options).whole().inputs)
        if self.kind == "text":
            from decentralized.data.readers.text_files import TABLES
            from decentralized.data.tables.table_files import suffix_of, text_of

            if table := next((file for file in files if suffix_of(Path(file)) in TABLES), None):
                raise UsageError(f"{displayable(table)} is a table: save the text in a .txt file.")
            texts = [text_of(Path(file))[0] for file in files]
            if empty := [file for file, text in zip(files, texts, strict=True) if not text.strip()]:
                raise UsageError(f"{displayable(empty[0])} is empty: give a file with text.")
            return self.of_texts(texts)
        channels, height, width = self.input_shape
        reading = Reading.of(self.reading, height if height == width else None, channels)
        images = decode_as(files, reading).whole().inputs
        if tuple(images.shape[2:]) != (height, width):
            raise UsageError(f"the model needs images of {width}x{height} pixels: resize {displayable(files[0])}.")
        return images

    def of_texts(self, texts: list[str]) -> Tensor:
        """Texts as the tokens that the network takes."""
        from decentralized.data.readers.text_dataset import beginnings
        from decentralized.data.readers.tokens import Tokenizer

        return torch.from_numpy(beginnings(Tokenizer(self.reading["tokenizer"]), texts, self.input_shape[0])[0])


def model_file(path: str | Path) -> Path:
    """The file that a model, or the folder of a run, names."""
    inside = [RunFolder(path).model_path, RunFolder(path).stage1.model_path]
    return next((file for file in inside if file.is_file()), Path(path))


def open_model(path: str | Path) -> TrainedModel:
    """The model of a run's ``model.safetensors``, or of the run's folder. Raises :class:`UsageError` where the file is
    missing or damaged. One of format 1 does not say what samples it takes: its run does, and its data."""
    path = model_file(path)
    network, said = read_trained(path)
    if "format" not in said and "mean" not in said:
        said = notes_of_run(Path(path).parent) | said
    try:
        mean_C, std_C = (torch.tensor([float(v) for v in said[name]]) for name in ("mean", "std"))
        record = said.get("task") or {"kind": "classification", "names": said["class_names"]}  # that of older versions
        task, shape = task_of({**record, "names": [str(name) for name in record["names"]]}), said["input_shape"]
        channels = {1: 0, 2: shape[-1] - 1, 3: shape[0]}[len(shape)]
        whole = len(mean_C) == len(std_C) == channels and task.num_outputs == said["num_outputs"]
    except (KeyError, TypeError, ValueError):
        whole = False
    if not whole or not bool((std_C > 0).all() & mean_C.isfinite().all()):
        raise UsageError(
            f"{path} does not contain the normalization of its samples and the names of its outputs: save it with the "
            "metadata of networks.model_metadata, or train it again."
        )
    return TrainedModel(network.float(), shape, mean_C, std_C, task, said.get("reading", {}), said.get("features"))
