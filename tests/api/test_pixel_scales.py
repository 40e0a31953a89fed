"""Images in several parts get one scale, or are refused for their scales."""

import numpy as np
import pytest
import torch

from decentralized.api.inputs.user_data import read_data
from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification
from decentralized.utils.errors import UsageError

GREY = np.random.default_rng(0).integers(0, 256, (20, 8, 8), dtype=np.uint8)
COLOUR = np.stack([GREY] * 3, -1)
Y = np.arange(10) % 2
FORMS = {
    "test": lambda a, b: (a, Y, b, Y),
    "validation": lambda a, b: {"train": (a, Y), "val": (b, Y), "test": (a[:4], Y[:4])},
    "owners": lambda a, b: {"bonn": (list(a), Y), "graz": (list(b), Y)},
    "reader": lambda a, b: Arrays(a, Y, b, Y, Classification("ab")),
}


def read_inputs(data):
    arrays = read_data(data).arrays
    return torch.cat([arrays.inputs_n, arrays.test_inputs_m])


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("images", [GREY, COLOUR, COLOUR.astype(np.float32), GREY.astype(np.float64)])
def test_the_scale_of_the_first_part_holds_for_all(form, images):
    first, last, make = images[:10], images[10:], FORMS[form]
    assert torch.equal(read_inputs(make(first, last / 255)), read_inputs(make(first, last)))
    assert torch.equal(read_inputs(make(first / 255, last)), read_inputs(make(first / 255, last / 255)))


@pytest.mark.parametrize("first, last", [
    (COLOUR[:10] // 16, COLOUR[10:] // 16 / 15), (COLOUR[:10], COLOUR[10:] / 64 - 2),
    (COLOUR[:10] / 255, COLOUR[10:] / 128 - 1), (COLOUR[:10] * np.uint16(200), COLOUR[10:] / 255),
])  # fmt: skip
def test_scales_without_a_known_factor_are_refused(first, last):
    with pytest.raises(UsageError, match="give all images one scale"):
        read_data((first, Y, last, Y))


def test_dark_images_masks_and_sequences_stay_as_they_are():
    assert read_inputs((COLOUR[:10] / 255, Y, COLOUR[10:] / 1020, Y))[10:].max() == 64
    assert read_inputs((GREY[:10], Y, GREY[10:] // 128, Y))[10:].max() == 1
    assert read_inputs((GREY[:10] * 1.0, Y, GREY[10:] / 301, Y))[10:].max() < 1
