"""Write a figure as a PNG file with as little work as possible: a short run spends much of its time on its pictures.

``savefig`` draws a figure twice, once for the layout and once for the pixels, and lets Pillow try every filter on every
row. This canvas draws once and uses one filter. The files are as small, and the pixels are the same.

Legend: H rows of pixels, W columns, B bytes of a row.
"""

from __future__ import annotations

import struct
import zlib
from typing import Any, BinaryIO

import numpy as np
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure
from PIL import Image

from decentralized.visualization.drawing.measured_once import measure_once

SIGNATURE = b"\x89PNG\r\n\x1a\n"
BITS, RGB = 8, 2  # the depth of a channel, and the number of the colour type
UP_FILTER = 2  # a row is stored as its difference from the row above, which is mostly zero in a plot
COMPRESSION_LEVEL = 3
INCHES_PER_METRE = 39.3701


def write_png(figure: Figure, file: BinaryIO, dpi: float) -> None:
    """Lay out and draw a figure, and write its pixels. The figure keeps its canvas and its resolution."""
    canvas, own_dpi = figure.canvas, figure.dpi
    try:
        PngCanvas(figure)
        figure.set_dpi(dpi)
        figure.savefig(file)
    finally:
        figure.set_canvas(canvas)
        figure.set_dpi(own_dpi)


class PngCanvas(FigureCanvasAgg):
    """Save a figure after a single draw."""

    def print_figure(self, filename: Any, *args: Any, **kwargs: Any) -> None:
        """Draw the figure into an open file."""
        with measure_once(self.figure):
            self.draw()
        filename.write(encode_png(np.asarray(self.buffer_rgba()), self.figure.dpi))


def encode_png(pixels_HW4: np.ndarray, dpi: float) -> bytes:
    """Return the PNG file of an opaque image (uint8, RGBA)."""
    height, width, _ = pixels_HW4.shape
    colours = Image.fromarray(pixels_HW4).tobytes("raw", "RGB")  # several times as fast as NumPy at leaving out alpha
    rows_HB = np.frombuffer(colours, np.uint8).reshape(height, -1)
    filtered_HB = np.empty((height, 1 + rows_HB.shape[1]), np.uint8)
    filtered_HB[:, 0] = UP_FILTER
    filtered_HB[0, 1:] = rows_HB[0]
    np.subtract(rows_HB[1:], rows_HB[:-1], out=filtered_HB[1:, 1:])
    pixels_per_metre = round(dpi * INCHES_PER_METRE)  # so that a document shows the figure in its size
    chunks = {
        b"IHDR": struct.pack(">IIBBBBB", width, height, BITS, RGB, 0, 0, 0),
        b"pHYs": struct.pack(">IIB", pixels_per_metre, pixels_per_metre, 1),
        b"IDAT": zlib.compress(filtered_HB.data, COMPRESSION_LEVEL),
        b"IEND": b"",
    }
    return SIGNATURE + b"".join(_pack_chunk(kind, content) for kind, content in chunks.items())


def _pack_chunk(kind: bytes, content: bytes) -> bytes:
    return struct.pack(">I", len(content)) + kind + content + struct.pack(">I", zlib.crc32(kind + content))
