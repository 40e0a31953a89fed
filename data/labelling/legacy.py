"""The test set of a folder as formats 1 to 8 drew it: by the place of each file in its class."""

from __future__ import annotations

import os
from dataclasses import replace

from decentralized.data.labelling.sample_list import Found


def draw_by_place(found: Found, share: float, in_order: bool) -> None:
    """Keep a share of each class for testing. ``in_order``: the samples are not sorted by their names first."""
    import torch

    from decentralized.data.core.holdout import split_validation

    found.samples.sort(key=lambda sample: (sample.label, "" if in_order else sample.file.replace(os.sep, "/")))
    number = {label: i for i, label in enumerate(sorted({sample.label for sample in found.samples}))}
    labels = torch.tensor([number[sample.label] for sample in found.samples])
    test = set(split_validation(labels, share, seed=0)[1].tolist())
    found.samples = [replace(s, part="test" if i in test else "train") for i, s in enumerate(found.samples)]
