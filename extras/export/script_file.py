"""The script beside an exported model of images: a copy of image_script.py, which is tried against ``predict``.

Only the name of the model's file is written into its code. The names of classes stay data, in the metadata.
"""

from __future__ import annotations

import tempfile
import warnings
from pathlib import Path
from typing import Any

import numpy as np
import torch
from PIL import Image

from decentralized.data.readers.image_files import ORIENTATION
from decentralized.extras.export.model_notes import read_pixel_range
from decentralized.extras.export.trial import check_answers
from decentralized.training.prediction.trained_model import TrainedModel
from decentralized.utils.errors import UsageError

SOURCE = Path(__file__).with_name("image_script.py")
ON_ITS_SIDE = 6  # a value of the rotation tag
SHOWN_OUTPUTS = 5  # of the example in the description of a model


def locate_script(model_path: Path) -> Path:
    """Return the path of the script that belongs to an ONNX file."""
    return model_path.with_name(f"{model_path.stem}_predict.py")


def make_script(model_path: Path) -> bytes:
    """Return the script for an ONNX file."""
    code = SOURCE.read_text(encoding="utf-8")
    return code.replace('MODEL = "model.onnx"', f"MODEL = {model_path.name!r}", 1).encode()


def has_script(model_path: Path) -> bool:
    """Return whether the script lies beside an ONNX file, unchanged."""
    try:
        return locate_script(model_path).read_bytes() == make_script(model_path)
    except OSError:
        return False


def write_script(model_path: Path) -> None:
    """Write the script beside an ONNX file. Another file of its name may be the user's work, and is kept."""
    path = locate_script(model_path)
    if has_script(model_path):
        return
    try:
        with path.open("xb") as file:
            file.write(make_script(model_path))
    except FileExistsError:
        warnings.warn(
            f"{path} exists and is left as it is: for the script of this export, move it away and export again",
            stacklevel=2,
        )
    except OSError as error:
        raise UsageError(f"{model_path} is exported, but {path} cannot be written: {error.strerror}.") from error


def try_script(trained: TrainedModel, session: Any) -> None:
    """Raise UsageError unless the script and ``predict`` agree on a made-up photograph with a rotation tag."""
    from decentralized.extras.export.image_script import read_image  # imports onnxruntime

    _, height, width = trained.input_shape
    if height == width:  # then files of any size are fitted
        height, width = 2 * height + 1, width + 3
    pixels = np.random.default_rng(0).integers(256, size=(width, height, 3), dtype=np.uint8)
    tags = Image.Exif()
    tags[ORIENTATION] = ON_ITS_SIDE
    with tempfile.TemporaryDirectory() as folder:
        file = str(Path(folder, "photograph.jpg"))
        Image.fromarray(pixels).save(file, exif=tags)
        inputs = read_image(file, session.get_modelmeta().custom_metadata_map)[None]
        expected = compute_answers(trained, trained.decode([file]))
    check_answers(torch.from_numpy(session.run(None, {"inputs": inputs})[0]), expected)


def compute_answers(trained: TrainedModel, images: torch.Tensor) -> torch.Tensor:
    """Return what the first output of an export should be: logits, or the values of a regression."""
    return trained.predicted(images) if trained.task.kind == "regression" else trained.outputs(images)


def explain_image_inputs(trained: TrainedModel) -> str:
    """Return the description of an ONNX file of images, with an example by which other programs can be checked."""
    channels, height, width = trained.input_shape
    black, white = read_pixel_range(trained)
    colours = "grey" if channels == 1 else "red, green, blue"
    white_image = torch.full((1, channels, height, width), 255, dtype=torch.uint8)
    answers = compute_answers(trained, white_image)[0, :SHOWN_OUTPUTS].tolist()
    return (
        f"inputs: upright images [batch, {channels}, {height}, {width}] ({colours}), from {black:g} for black to "
        f"{white:g} for white. Apply the EXIF rotation tag of a file first. The script NAME_predict.py, which is "
        "exported with NAME.onnx, reads files as the training did. Example: for a white image, the first output "
        f"begins with {', '.join(f'{value:.4g}' for value in answers)}."
    )
