"""Read the size of the images that a network of the hub was trained on, without its weights."""

from __future__ import annotations

import importlib

from decentralized.extras.hub.hub_files import ask_hub
from decentralized.extras.hub.hub_settings import read_processor
from decentralized.extras.hub.hub_weights import Source

ANY_SHAPE = (3, 224, 224)  # what a processor gives does not depend on what it gets


def read_hub_size(name: str) -> int:
    """Return the size of the images that the processor of a network on the hub, or in a folder, gives."""
    owner = Source.open(name).find_owner("preprocessor_config.json")
    processors = importlib.import_module("transformers").AutoImageProcessor
    processor = ask_hub(owner, lambda: processors.from_pretrained(owner, trust_remote_code=False))
    _, _, height, width = ask_hub(owner, lambda: read_processor(processor, ANY_SHAPE)).crop
    return int(max(height, width))
