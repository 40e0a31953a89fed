"""Say what depends on the kind of data before a run is built: its defaults, and what its reader is asked.

This class has the answers for images. An extra for other data derives from it, and has a line in ``SUBJECTS`` of
utils/registry.py. Its methods are hooks: the core calls them, and never asks which kind it has.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import SimpleNamespace as Settings
from typing import Any, TypeVar

from decentralized.utils.args import Config
from decentralized.utils.registry import OF_USERS, SUBJECTS, get_reader_name, import_place

C = TypeVar("C", bound=Config)
Options = dict[str, Any]  # of a reader


class Subject:
    """Give the answers for images and arrays. ``s`` has the flags, and the defaults that are settled so far."""

    graph = "ring"
    neighbors = Config.neighbors
    min_shard: int | None = Config.min_shard  # None: it follows from the number of samples
    prefers_adam = False  # whatever the network is
    has_tokens = False  # then a network of the hub brings its tokenizer, and trains by LoRA
    owner = "owner"  # as messages call one

    def find_owner_column(self, s: Settings) -> str | None:
        """Return the default of ``--owner_column``."""
        return None

    def choose_network(self, s: Settings) -> str | None:
        """Return the default network. None leaves the choice to the images or arrays."""
        return None

    def has_owners(self, s: Settings) -> bool:
        """Return whether the owners of the samples are the workers by default."""
        return bool(s.owner_column) and s.data in OF_USERS

    def plan_training(self, s: Settings) -> dict[str, Any]:
        """Return what differs from the usual training, for a network that has none of its own."""
        return {}

    def may_keep_best(self, s: Settings) -> bool:
        """Return whether a training may end with an earlier round than its last."""
        return False

    def fit_flags(self, config: C, load_data: Callable[[C], Any]) -> C:
        """Return the configuration with the flags under which its samples are read whole."""
        return config

    def fit_training(self, config: C, samples: int, columns: int) -> C:
        """Return the configuration with the network and the length for so many training samples."""
        return config

    def choose_read_options(self, config: Config, options: Options, known: Mapping[str, Any]) -> Options:
        """Return the options of the reader. ``known``: how a model that is trained further has read its samples."""
        if "size" not in known:
            return options
        size, fit = config.image_size or known["size"], config.image_fit or known.get("fit")
        return options | {"image_size": size, "image_fit": fit}

    def advise_owners(self, name: str) -> str:
        """Return how the data set of this name can get owners, as the end of a sentence."""
        has_manifest = get_reader_name(name) in ("imagefolder", "audiofolder")
        return ", or name the owners in a manifest.csv" if has_manifest else ""


def find_subject(dataset_name: object) -> Subject:
    """Return the answers for the data set of this name."""
    place = SUBJECTS.get(get_reader_name(dataset_name))
    return import_place(place)() if place else Subject()
