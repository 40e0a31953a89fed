"""Folders as older formats read them: test sets by the place of each file, and tables of labels without votes."""

from __future__ import annotations

import os
from dataclasses import replace

from decentralized.data.labelling.sample_list import Found, Sample
from decentralized.utils.stored.formats import Rules


def draw_by_place(found: Found, share: float, in_order: bool) -> None:
    """Keep a share of each class for testing. ``in_order``: the samples are not sorted by their names first."""
    import torch

    from decentralized.data.core.holdout import split_validation

    found.samples.sort(key=lambda sample: (sample.label, "" if in_order else sample.file.replace(os.sep, "/")))
    number = {label: i for i, label in enumerate(sorted({sample.label for sample in found.samples}))}
    labels = torch.tensor([number[sample.label] for sample in found.samples])
    test = set(split_validation(labels, share, seed=0)[1].tolist())
    found.samples = [replace(s, part="test" if i in test else "train") for i, s in enumerate(found.samples)]


def label_without_votes(keys: list[str], labels: list[str], parts: list[str], rules: Rules) -> dict[str, Sample]:
    """Return the label and the part of each file as formats up to 12 did; nothing if one has two labels."""
    rows: dict[str, Sample] = {}
    for stem, label, part in zip(keys, labels, parts, strict=True):
        sample = Sample("", label, part)
        if stem and label and rows.setdefault(stem, sample) != sample:
            return {}
    return dict.fromkeys(keys, Sample("")) | rows if rules.has_one_table_path and rows else rows
