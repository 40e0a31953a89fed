"""Print the answers of an exported model for image files: python THIS_FILE IMAGE...

It needs `pip install onnxruntime pillow`, and reads each file as the training did. The settings for that, and the names
of the outputs, are in the metadata of the model.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import numpy as np
import onnxruntime
from PIL import Image, ImageOps

MODEL = "model.onnx"  # in the folder of this file


def read_image(file: str | Path, metadata: dict[str, str]) -> np.ndarray:
    """Return an image file as the model takes it: [channels, height, width], in the order red, green, blue."""
    settings = json.loads(metadata["image_files"])
    height, width = json.loads(metadata["image_size"])
    image: Image.Image
    with Image.open(file, formats=settings["formats"]) as image:
        if height == width:
            image.draft(None, (2 * width, 2 * height))  # a large JPEG file is decoded at a reduced size
        if "exif" in image.info:
            image = ImageOps.exif_transpose(image)  # phones store photographs on their side, with a rotation tag
        if image.mode.startswith("I") or image.mode == "F":
            image = reduce_to_bytes(np.asarray(image), settings["levels"])
        elif image.has_transparency_data and settings["background"] is not None:
            background = Image.new("RGBA", image.size, (settings["background"],) * 3)
            image = Image.alpha_composite(background, image.convert("RGBA"))
        image = image.convert("RGB")

    if image.size != (width, height):
        if height != width:
            raise ValueError(f"the model needs images of {width}x{height} pixels")
        fits: dict[str, Any] = {"crop": ImageOps.fit, "pad": ImageOps.pad, "stretch": Image.Image.resize}
        image = fits[settings["fit"]](image, (width, height), Image.Resampling.BILINEAR)
    if metadata["channels"] == "1":
        image = image.convert("L")
    pixels = np.atleast_3d(np.asarray(image)).transpose(2, 0, 1)

    black, white = json.loads(metadata["pixel_range"])
    if (black, white) == (0, 255):
        return pixels
    return (black + pixels / 255 * (white - black)).astype(np.float32)


def reduce_to_bytes(values: np.ndarray, levels: list[float] | None) -> Image.Image:
    """Return grey values of more than 8 bits as an image. The two ``levels`` become black and white. Without them, the
    upper 8 of 16 bits are kept."""
    if levels is None:
        if values.dtype.kind == "f":
            raise ValueError("its pixels are floating-point numbers without a known range")
        return Image.fromarray((values.clip(0, 65535) >> 8).astype(np.uint8))
    black, white = levels
    scaled = (np.nan_to_num(values.astype(np.float64), nan=black) - black) * (255 / max(white - black, 1e-300))
    return Image.fromarray(scaled.round().clip(0, 255).astype(np.uint8))


def predict(session: onnxruntime.InferenceSession, file: str | Path) -> np.ndarray:
    """Return the probability of each class for an image file, or the values of a regression."""
    pixels = read_image(file, session.get_modelmeta().custom_metadata_map)
    outputs = session.run(None, {"inputs": pixels[None]})
    return outputs[-1][0]


def show_name(name: str) -> str:
    """Return the name of a file or a class as one line of valid text."""
    return " ".join(name.encode("utf-8", "surrogateescape").decode("utf-8", "replace").splitlines())


def main(files: list[str]) -> int:
    """Print each file with its most probable class and that probability, or with its values. Return the exit code."""
    if not files:
        print(__doc__, file=sys.stderr)
        return 2
    model = Path(__file__).with_name(MODEL)
    if not model.is_file():
        print(f"error: {model} is missing: keep this script beside its model", file=sys.stderr)
        return 2
    session = onnxruntime.InferenceSession(model)
    metadata = session.get_modelmeta().custom_metadata_map
    if "image_files" not in metadata:
        print(f"error: {model} is not a model for image files", file=sys.stderr)
        return 2

    exit_code = 0
    for file in files:
        try:
            answers = predict(session, file)
        except Exception as error:  # Pillow raises errors of many kinds for damaged files
            print(f"error: cannot read the image {show_name(file)}: {error}", file=sys.stderr)
            exit_code = 2
            continue
        if metadata["task"] == "regression":
            cells = [f"{value:.6g}" for value in answers]
        else:
            best = int(answers.argmax())
            cells = [show_name(json.loads(metadata["classes"])[best]), f"{answers[best]:.4f}"]
        print(show_name(file), *cells, sep="\t")
    return exit_code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
