"""Images and audio clips that a program passes as objects or paths: they are decoded as the files of a folder are."""

from __future__ import annotations

import hashlib
import io
import os
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, ClassVar

import numpy as np
import torch
from PIL import Image, ImageOps

from decentralized.api.inputs.held_data import HeldData
from decentralized.arrays.array_data import find_owners
from decentralized.arrays.given_labels import NO_LABEL, read_labels, settle_classes, shape_targets
from decentralized.arrays.given_parts import Gathered, convert_array, describe_object, list_objects, measure_shapes
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.held_files import HeldFile, read_content
from decentralized.data.core.near_copies import group_if_images
from decentralized.data.core.sample_ties import Ties
from decentralized.data.labelling.sample_list import Kind
from decentralized.data.labelling.sample_parts import TEST_SHARE
from decentralized.data.readers.image_files import PICTURE_FORMATS
from decentralized.data.readers.image_folders import IMAGES
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.task import Task
from decentralized.extras.audio.audio import AUDIO, RATE
from decentralized.extras.file_tables.sample_persons import tie_samples
from decentralized.extras.tables.feature_table import TableData
from decentralized.utils.errors import UsageError

CHANNELS = (1, 3, 4)
MODES = ("1", "L", "LA", "P", "RGB", "RGBA", "CMYK", "I", "I;16", "F")  # that a TIFF file holds


class Media(HeldData):
    """Hold files of one ``kind`` with their labels and owners."""

    kind: ClassVar[Kind]

    def __init__(self, gathered: Gathered, rate: int = RATE):
        super().__init__(gathered)
        if any(part.labels is None for part in gathered.parts):
            raise UsageError(f"the {self.kind.many} have no labels: pass ({self.kind.many.split()[-1]}, labels).")
        items = [one for part in gathered.parts for one in list_objects(part.inputs) or convert_array(part.inputs, "X")]
        self._names = gathered.name_samples()
        self._files = hold_files(items, self._names, self.kind, rate)
        targets, self._task, self._label_type = read_labels([part.labels for part in gathered.parts])
        targets, self._task, self._label_notes = settle_classes(targets, self._task, gathered)
        self._targets_k = torch.cat(targets)

    def list_content(self) -> Iterable[bytes]:
        """Return the labels, the parts, the owners and the bytes of the files."""
        yield repr([self._task.record(), self.gathered.list_splits(), self.gathered.list_owners()]).encode()
        yield self._targets_k.numpy().tobytes()
        for file in self._files:
            yield hashlib.sha256(read_content(file, f"the {self.kind.one}")).digest()

    def make_samples(self, options: ReadOptions) -> TableData:
        """Decode the files, and return them as training and test samples."""
        task, targets_k, order_k = self._order_samples()
        strata_k = task.strata(shape_targets(targets_k, task))
        has_test_part = len(self.gathered.parts) > 1
        drawn_from = self.gathered.parts[-1].drawn_from

        # 1. Give the samples their parts. An empty part means that the content of the file will decide.
        split_k = np.array(self.gathered.list_splits(), object)
        names = self._names
        if drawn_from:
            split_k[[file in drawn_from for file in self._files]] = ""
            names = [name.removeprefix("test ") for name in names]

        # 2. Decode the files, those of test samples last. Damaged files are not kept.
        order_k = order_k[np.argsort(split_k[order_k] == "test", kind="stable")]
        files = [self._files[k] for k in order_k]
        decoded = self.kind.read(files, options)
        kept_k = np.array(decoded.kept(order_k.tolist()))
        inputs_k = decoded.inputs

        # 3. Draw test samples by their content, and move them to the end.
        is_free_k = split_k[kept_k] == ""
        ties = Ties(self.kind.digest_files(decoded.kept(files)), group_if_images(inputs_k) if is_free_k.any() else None)
        details = self.gathered.list_details(options)
        owner_k = np.array(self.gathered.list_owners(), object)[kept_k]
        needed = [strata_k.numpy()[kept_k], owner_k]
        ties = tie_samples(ties, None if details is None else details.iloc[kept_k], split_k[kept_k], needed, options)
        test_last_k = np.arange(len(kept_k))
        if is_free_k.any():
            strata = strata_k.numpy()[kept_k]
            if has_test_part:  # each owner's folder gives a fifth of each class
                strata = np.unique(owner_k, return_inverse=True)[1] * (strata.max() + 1) + strata
            split_k[kept_k[is_free_k][ties.draw_test(strata, TEST_SHARE, is_free_k)]] = "test"
            test_last_k = np.argsort(split_k[kept_k] == "test", kind="stable")
            kept_k = kept_k[test_last_k]
            inputs_k = inputs_k[test_last_k]
        notes = [] if has_test_part else [self._describe_drawn_test(split_k)]

        # 4. Cut everything into the n training and validation samples and the m test samples.
        n = int((split_k[kept_k] != "test").sum())
        rows_n, rows_m = kept_k[:n], kept_k[n:]
        is_val_n = torch.from_numpy(split_k[rows_n] == "val")
        arrays = Arrays(
            inputs_k[:n],
            targets_k[rows_n],
            inputs_k[n:],
            targets_k[rows_m],
            task,
            skipped=self.kind.say_damaged(Path.cwd(), files, decoded),
            notes=(*notes, *self._label_notes, *decoded.notes),
            sources=tuple(names[k] for k in rows_n),
            test_sources=tuple(names[k] for k in rows_m),
            val_n=is_val_n if is_val_n.any() else None,
            reading={**decoded.reading, "labels": self._label_type},
            has_given_test=has_test_part and not drawn_from,
        )
        return TableData(self._add_owners(ties.add_to(arrays, test_last_k), rows_n, rows_m), rows_n, rows_m)

    def _order_samples(self) -> tuple[Task, torch.Tensor, np.ndarray]:
        """Return the task, the targets and the order of the samples as class folders would give them: sorted by the
        names of the classes. Samples with owners keep their order, as those of a manifest do."""
        order_k = np.arange(len(self._targets_k))
        if not isinstance(self._task, Classification):
            return self._task, self._targets_k, order_k
        alphabetical_ranks = np.argsort(np.argsort(self._task.names))
        targets_k = torch.from_numpy(alphabetical_ranks)[self._targets_k]
        if not self.gathered.has_owners:
            order_k = np.argsort(targets_k.numpy(), kind="stable")
        is_labelled_k = (self._targets_k != NO_LABEL).numpy()
        return Classification(sorted(self._task.names)), targets_k, order_k[is_labelled_k[order_k]]

    def _describe_drawn_test(self, split_k: np.ndarray) -> str:
        """Return the note that says how many test samples were drawn."""
        return (
            f"{(split_k == 'test').sum():,} of {len(split_k):,} {self.kind.many} are held out at random as the test "
            "set, the same in every run"
        )

    def _add_owners(self, arrays: Arrays, rows_n: np.ndarray, rows_m: np.ndarray) -> Arrays:
        """Return the arrays with the owners of these training and test samples, if the program named any."""
        if not self.gathered.has_owners:
            return arrays
        owner_k = np.array(self.gathered.list_owners(), object)
        owners = find_owners(owner_k[rows_n], owner_k[rows_m])
        return replace(arrays, owners=owners, test_owners=tuple(owner_k[rows_m]))


class Pictures(Media):
    """Hold images."""

    reader, kind = IMAGES.dataset, IMAGES


class Clips(Media):
    """Hold audio clips."""

    reader, kind = AUDIO.dataset, AUDIO


def hold_files(items: Sequence[Any], names: Sequence[str], kind: Kind, rate: int = RATE) -> list[str]:
    """Return a file for each path, image or waveform. ``rate``: of waveforms, in Hz."""
    files: list[str] = []
    for item, name in zip(items, names, strict=True):
        if isinstance(item, HeldFile):
            files.append(item)
        elif isinstance(item, str | os.PathLike):
            files.append(os.path.abspath(os.path.expanduser(item)))
        else:
            files.append(
                HeldFile.hold(name, encode_image(item, name) if kind is IMAGES else encode_clip(item, name, rate))
            )
    return files


def encode_image(item: Any, name: str) -> bytes:
    """Return an image of PIL, or an array of pixels, as a file that loses nothing."""
    image = item if isinstance(item, Image.Image) else convert_pixels(item, name)
    file = io.BytesIO()
    try:
        image = ImageOps.exif_transpose(image)  # a copy, which has none of the settings of its file
        if image.mode not in MODES or "transparency" in image.info:
            opaque_mode = "I" if image.mode[0] == "I" else "RGB"
            image = image.convert("RGBA" if image.has_transparency_data else opaque_mode)
        image.info = {}
        image.save(file, "TIFF")
    except (OSError, ValueError, SystemError) as error:
        raise UsageError(f"cannot read the image in {name} ({error}): replace or remove it.") from error
    return file.getvalue()


def convert_pixels(item: Any, name: str) -> Image.Image:
    """Return the image of an array [H, W], [H, W, C] or [C, H, W]."""
    pixels = convert_array(item, name)
    if pixels.ndim == 3 and pixels.shape[2] not in CHANNELS:
        pixels = np.moveaxis(pixels, 0, 2)
    is_shaped = pixels.ndim == 2 or pixels.ndim == 3 and pixels.shape[2] in CHANNELS
    if not is_shaped or not pixels.size or pixels.dtype.kind not in "biuf":
        raise UsageError(
            f"{name} is {describe_object(item)}, but an image is one of PIL, a path, or an array [H, W], [H, W, C] or "
            "[C, H, W] with 1, 3 or 4 channels."
        )
    pixels = pixels[:, :, 0] if pixels.shape[2:] == (1,) else pixels
    if pixels.dtype == np.uint8 or pixels.dtype == np.uint16 and pixels.ndim == 2:
        return Image.fromarray(np.ascontiguousarray(pixels))
    low, high = float(pixels.min()), float(pixels.max())
    if pixels.dtype.kind in "bf" and 0 <= low <= high <= 1:
        pixels = pixels * 255.0
    elif not 0 <= low <= high <= 255:
        raise UsageError(
            f"the pixels of {name} range from {low:.3g} to {high:.3g}: pass bytes, or numbers from 0 to 1 (a run "
            "normalizes them)."
        )
    return Image.fromarray(np.ascontiguousarray(pixels.round(), np.uint8))


def encode_clip(item: Any, name: str, rate: int) -> bytes:
    """Return a waveform [S], [S, C] or [C, S] as a file that loses nothing."""
    import soundfile

    sound = convert_array(item, name)
    if sound.ndim not in (1, 2) or not sound.size or sound.dtype.kind != "f" and sound.dtype != np.int16:
        raise UsageError(f"{name} is {describe_object(item)}, but a clip is a path, or a waveform of floats or int16.")
    sound = sound / 32768.0 if sound.dtype == np.int16 else sound.astype(np.float64)
    file = io.BytesIO()
    mono = sound if sound.ndim == 1 else sound.mean(int(np.argmin(sound.shape)))
    soundfile.write(file, mono, rate, "DOUBLE", format="AU")  # WAV would note the time
    return file.getvalue()


def find_media(items: Sequence[Any] | None) -> type[Media] | None:
    """Return the kind of files that these objects are; None where they are none, or are one array."""
    if not items:
        return None
    first = items[0]
    if isinstance(first, HeldFile):
        try:
            with Image.open(io.BytesIO(first.content), formats=PICTURE_FORMATS):
                return Pictures
        except OSError:
            return Clips
    if isinstance(first, str | os.PathLike):
        suffixes = [os.path.splitext(one)[1].lower() for one in items if isinstance(one, str | os.PathLike)]
        kinds = (
            one for one in (Pictures, Clips) if 2 * sum(map(one.kind.suffixes.__contains__, suffixes)) > len(items)
        )
        return next(kinds, None)
    shapes = measure_shapes(items)
    if len(shapes) == 1:
        return None
    if any(isinstance(one, Image.Image) for one in items):
        return Pictures
    is_bytes = str(getattr(first, "dtype", "")).endswith(("uint8", "uint16"))
    return Pictures if all(shape and (len(shape) == 3 or len(shape) == 2 and is_bytes) for shape in shapes) else None
