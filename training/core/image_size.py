"""Give images the input size of a pretrained network, where they have no common size and no flag names one.

Images that can be read as they are stay so, and the network resizes them a batch at a time. So every run that has ever
begun without ``--image_size`` keeps its settings.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.transforms import resize
from decentralized.data.readers.image_files import NeedsImageSize, check_memory
from decentralized.networks.fine_tuning import HAVE_TWO_STEMS, find_stem_kernel
from decentralized.networks.input_size import read_input_size
from decentralized.networks.weight_files import read_state
from decentralized.training.core.start_model import find_start
from decentralized.utils.args import Config
from decentralized.utils.config.network_kinds import is_fine_tuning
from decentralized.utils.process.progress import say_once
from decentralized.utils.registry import get_reader_name

C = TypeVar("C", bound=Config)


def may_choose_size(config: Config) -> bool:
    """Return whether a configuration leaves the size of its image files to a pretrained network."""
    has_image_files = get_reader_name(config.dataset_name) == "imagefolder"
    return has_image_files and bool(config.pretrained) and config.image_size is None


def is_enlarged_by_network(config: Config) -> bool:
    """Return whether the network of a run brings small images to ``--image_size`` itself."""
    if (start := find_start(config)) is not None:
        side = start.blueprint.get("adaptation", {}).get("side")
        return side is not None and (bool(config.weights) or side == config.image_size)  # a run.model keeps its side
    if config.weights and config.model in HAVE_TWO_STEMS and find_stem_kernel(read_state(Path(config.weights))) == 3:
        return False
    return is_fine_tuning(vars(config))


def choose_image_size(config: C, load_data: Callable[[C], object]) -> C:
    """Return the configuration with the ``image_size`` of its pretrained network, if its images need one."""
    if not may_choose_size(config):
        return config
    try:
        load_data(config)
    except NeedsImageSize:
        size = read_input_size(config.model)
        if size is None:
            raise
        if not config.quiet:
            say_once(describe_chosen_size(config.model, size))
        return dataclasses.replace(config, image_size=size)
    return config


def resize_arrays(arrays: Arrays, network: str, size: int) -> Arrays:
    """Return the images of an owner at the input size of a network, since those of other owners have another size."""
    if arrays.inputs_n.shape[2:] == (size, size):
        return arrays
    check_memory(len(arrays.inputs_n) + len(arrays.test_inputs_m), arrays.channels, size, size)
    fit = arrays.reading["fit"]
    return dataclasses.replace(
        arrays,
        inputs_n=resize(arrays.inputs_n, size, fit),
        test_inputs_m=resize(arrays.test_inputs_m, size, fit),
        notes=(*arrays.notes, describe_chosen_size(network, size)),
    )


def describe_chosen_size(network: str, size: int) -> str:
    """Return the line that tells the user of the choice."""
    return f"images are resized to {size}x{size} pixels, the input size of {network}; --image_size sets another"
