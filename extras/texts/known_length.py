"""Give new texts the length that the model reads which a run trains further.

Legend: T tokens.
"""

from __future__ import annotations

import dataclasses

import torch

from decentralized.data.dataset_loader import Dataset
from decentralized.training.core.meaning import Meaning
from decentralized.training.core.start_model import warn_unmatched
from decentralized.utils.args import Config


def keep_length(config: Config, dataset: Dataset, start: Meaning) -> Dataset:
    """Return the data with texts that are filled up to the length that the model reads, within ``--context``."""
    if "tokenizer" not in dataset.reading or dataset.task.per_position:
        return dataset
    T, then = dataset.inputs_n.shape[1], start.input_shape[0]
    if T > then:
        warn_unmatched(f"it has read the first {then} tokens of a text, and now reads {T} (--context)")
    more = (0, max(0, min(then, config.context) - T))
    inputs_n, test_inputs_m = (
        torch.nn.functional.pad(part, more, value=dataset.vocabulary - 1)
        for part in (dataset.inputs_n, dataset.test_inputs_m)
    )
    return dataclasses.replace(dataset, inputs_n=inputs_n, test_inputs_m=test_inputs_m)
