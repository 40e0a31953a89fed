"""A folder of the user's own images or audio files as a data set.

Legend: n train samples, k train and test samples.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd
import torch

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.decoded import Decoded
from decentralized.data.core.file_search import displayable
from decentralized.data.core.held_files import HeldFile
from decentralized.data.core.near_copies import group_if_images
from decentralized.data.core.sample_ties import Ties
from decentralized.data.labelling.folder_layouts import labelled_files
from decentralized.data.labelling.label_targets import encode_labels
from decentralized.data.labelling.sample_list import MANIFEST, Found, Kind, Sample
from decentralized.data.labelling.sample_parts import draw_test_samples
from decentralized.utils.errors import UsageError


def read_folder(path: Path, options: ReadOptions, kind: Kind) -> Arrays:
    """The files that ``path``/manifest.csv names, or else those that have a label by where they lie or what they are
    called (:mod:`data.labelling.folder_layouts`)."""
    if os.path.lexists(path / MANIFEST):
        from decentralized.extras.file_tables.sample_persons import read_tied_manifest

        return read_tied_manifest(path, options, kind)
    found = labelled_files(path, kind, options.label_column, options.may_have_one_class)
    if found.beside:
        from decentralized.extras.file_tables.sample_details import read_file_details

        found.details = read_file_details(path, found, options)
    return decode_samples(path, found, options, kind)


def decode_samples(
    path: Path, found: Found, options: ReadOptions, kind: Kind, owners: pd.Series | None = None
) -> Arrays:
    """Decode files with their labels and parts, those for testing last, and draw a test set if there is none.
    ``owners``: of each file."""
    files = [sample.file for sample in found.samples]
    decoded = kind.read(files, options)
    samples, names = decoded.kept(found.samples), sorted({sample.label for sample in found.samples})
    for part in ("train", "test"):
        before, after = ({s.label for s in some if s.part == part} for some in (found.samples, samples))
        if lost := before - after:
            error = next(iter(decoded.damaged.values()))
            raise UsageError(f"no {kind.many} of class {displayable(min(lost))!r} are left for the {part} set: {error}")
    folder = Path.cwd() if isinstance(files[0], HeldFile) else path  # the name of a held file is relative already
    skipped = (*found.skipped, *kind.say_damaged(folder, files, decoded))
    shown_names = {name: displayable(name) for name in names}

    found.samples = samples
    digest_k = kind.digest_files([sample.file for sample in samples if sample.part != "test"])
    kept_files = [sample.file for sample in samples]
    details = None if found.details is None else found.details.loc[kept_files]
    needed = [[sample.label for sample in samples]]
    if owners is not None:
        needed.append(owners[kept_files].tolist())
    ties = Ties(digest_k, group_if_images(decoded.inputs, options.progress) if found.needs_test else None)
    if details is not None or options.group_column:
        from decentralized.extras.file_tables.sample_persons import tie_samples

        ties = tie_samples(ties, details, [sample.part for sample in samples], needed, options)
    order_k = np.arange(len(samples))
    if found.needs_test:
        draw_test_samples(found, kind, ties)
        order_k = np.argsort([sample.part == "test" for sample in found.samples], kind="stable")
        found.samples = [found.samples[k] for k in order_k]
        decoded = replace(decoded, inputs=decoded.inputs[order_k])
    arrays = arrays_of(path, found.samples, shown_names, decoded, skipped, found.notes)
    return ties.add_to(replace(arrays, has_given_test=not found.is_test_drawn), order_k)


def arrays_of(
    path: Path, samples: Sequence[Sample], names: Mapping[str, str], decoded: Decoded, skipped: Sequence[str] = (),
    notes: Sequence[str] = (),
) -> Arrays:  # fmt: skip
    """The data set of these samples, those for testing last. ``names``: what each label is called, in the order of the
    classes."""
    task, targets_k, of_labels = encode_labels(samples, names)
    train = [sample for sample in samples if sample.part != "test"]
    n, val_n = len(train), torch.tensor([sample.part == "val" for sample in train])
    sources = tuple(displayable(sample.file.removeprefix(f"{path}{os.sep}")) for sample in samples)
    return Arrays(
        decoded.inputs[:n], targets_k[:n], decoded.inputs[n:], targets_k[n:], task,
        skipped=tuple(skipped),
        sources=sources[:n], test_sources=sources[n:],
        notes=(*notes, *of_labels, *decoded.notes), val_n=val_n if val_n.any() else None, reading=decoded.reading,
    )  # fmt: skip
