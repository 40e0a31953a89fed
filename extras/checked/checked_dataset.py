"""Read a data set whose labels a run or a person has gone through: a cleaned.csv, or with ``--checked_labels``."""

from __future__ import annotations

import dataclasses
from typing import Any

from decentralized.data.dataset_loader import Dataset
from decentralized.data.duplicates import say_copies
from decentralized.data.fingerprint import take_fingerprint
from decentralized.extras.checked.checked_reading import read_with_checks, restore_given_tests
from decentralized.training.core.data_split import read_data
from decentralized.utils.args import Config


def read_given_tests(config: Config, options: dict[str, Any]) -> Dataset:
    """Return the data set as its reader gives it, with test labels that no model has written."""
    dataset = read_data(config, options)
    restored = restore_given_tests(config, dataset)
    return dataset if restored is dataset else dataclasses.replace(restored, fingerprint=take_fingerprint(restored))


def read_checked_data(config: Config, options: dict[str, Any]) -> Dataset:
    """Return the data set with its ``--checked_labels``, if it has any."""
    if not config.checked_labels:
        return read_given_tests(config, options)
    dataset = read_with_checks(config, lambda checked_options: read_given_tests(config, options | checked_options))
    notes = tuple(dict.fromkeys((*dataset.notes, *say_copies(dataset))))
    return dataclasses.replace(dataset, notes=notes, fingerprint=take_fingerprint(dataset))
