"""List the copies among the samples of a run: in copies.csv, in a picture for the report, and in a line.

Legend: n train samples, k train and test samples, C channels, H height, W width.
"""

from __future__ import annotations

import csv
import io
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import torch
from PIL import Image, ImageDraw, ImageOps
from torch import Tensor

from decentralized.data.core.arrays import Arrays, Copies
from decentralized.data.duplicates import find_copies, has_images, name_samples, say_shared_copies
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.prepared_job import Job
from decentralized.utils.files import encode_csv, protect_cell, replaced
from decentralized.utils.process.notes import NoteKind, get_kind
from decentralized.utils.process.progress import say_once

HEADER = ("group", "match", "part", "source", "label", "text")
LONGEST_TEXT = 80  # letters
SHOWN_GROUPS = 24  # in the picture
SHOWN_IMAGES = 4  # of a group
COLUMNS = 4  # of groups
CELL = 64  # pixels a side
MARGIN = 24  # pixels around a group, with room for its number


@dataclass(frozen=True)
class Group:
    """Samples that are copies of each other. Their ``ids`` count through the train and then the test samples."""

    ids: list[int]
    labels: list[str]


def write_copies(job: Job, stage: Path) -> None:
    """Write all groups of copies beside a stage 1, and a picture of the first ones into it. Without copies, no file."""
    folder = RunFolder(stage)
    if not folder.is_stage1:
        return
    groups = list_groups(job)
    if not groups:
        folder.parent.copies_path.unlink(missing_ok=True)  # of an earlier run in this folder
        return
    text = io.StringIO()
    rows = ([protect_cell(cell) for cell in row] for row in tabulate_groups(job, groups))
    csv.writer(text, lineterminator="\n").writerows([HEADER, *rows])
    with replaced(folder.parent.copies_path) as draft:
        draft.write_bytes(encode_csv(text.getvalue()))
    if job.config.plots and has_images(job.dataset):
        with replaced(folder.copies_picture_path) as draft:
            draw_groups(job.dataset, groups[:SHOWN_GROUPS]).save(draft, "PNG")


def list_data_notes(job: Job) -> list[str]:
    """Return the notes on the data. Those on copies are made again, if the run leaves samples out."""
    if job.corrections is None and not job.config.max_train:
        return list(job.dataset.notes)
    notes = [note for note in job.dataset.notes if get_kind(note) != NoteKind.SHARED_COPIES]
    return [*notes, *say_shared_copies(job.dataset, find_kept_copies(job), job.train_ids)]


def say_copy_groups(job: Job) -> None:
    """Print how many samples have a copy, and whether drawn validation images do. Equal rows of a table are normal."""
    data = job.dataset
    copies = find_kept_copies(job)
    group_k = torch.cat([copies.group_n, copies.test_group_m])
    is_row = not data.vocabulary and data.inputs_n.dim() < 4 and data.reading.get("kind") != "audio"
    if is_row or not (group_k >= 0).any():
        return
    say_once(
        f"{int((group_k >= 0).sum()):,} of {len(group_k):,} {name_samples(data)} are duplicates of each other; "
        f"the run's {RunFolder.copies_path} lists them"
    )
    val_groups = copies.group_n[job.val_ids]
    shared = int(((val_groups >= 0) & torch.isin(val_groups, copies.group_n[job.train_ids])).sum())
    if shared and data.val_n is None:  # the reader has spoken of a given validation set
        say_once(
            f"{shared:,} of {len(val_groups):,} validation {name_samples(data)} {'has' if shared == 1 else 'have'} a "
            "duplicate in the training set, so validation results may be too good"
        )


def find_kept_copies(job: Job) -> Copies:
    """Return the groups without the samples that ``--corrections`` leaves out. One remaining sample is no group."""
    copies = find_copies(job.dataset)
    if job.corrections is None:
        return copies
    n = len(copies.group_n)
    is_left_out_n = torch.from_numpy(job.corrections.is_left_out_s[:n])  # such test samples are gone already

    def remove_left_out(group_n: Tensor, test_group_m: Tensor) -> tuple[Tensor, Tensor]:
        group_k = torch.cat([group_n.masked_fill(is_left_out_n, -1), test_group_m])
        size_k = torch.bincount(group_k + 1)[group_k + 1]
        group_k[size_k == 1] = -1
        return group_k[:n], group_k[n:]

    return Copies(
        *remove_left_out(copies.group_n, copies.test_group_m),
        *remove_left_out(copies.exact_group_n, copies.test_exact_group_m),
    )


def list_groups(job: Job) -> list[Group]:
    """Return the groups of copies, first those whose labels differ."""
    data = job.dataset
    copies = find_kept_copies(job)
    group_k = torch.cat([copies.group_n, copies.test_group_m])
    ids = (group_k >= 0).nonzero().squeeze(1)
    labels = name_labels(data, torch.cat([data.targets_n, data.test_targets_m])[ids])
    groups: dict[int, Group] = {}
    for number, sample_id, label in zip(group_k[ids].tolist(), ids.tolist(), labels, strict=True):
        group = groups.setdefault(number, Group([], []))
        group.ids.append(sample_id)
        group.labels.append(label)
    return sorted(groups.values(), key=lambda group: len(set(group.labels)) == 1)


def name_labels(data: Arrays, targets_k: Tensor) -> list[str]:
    """Return each label as text; nothing for a language model or another task without labels to show."""
    names = data.task.names
    if data.task.one_class:
        return [names[target] for target in targets_k.tolist()]
    if data.task.kind == "multilabel":
        return ["; ".join(names[c] for c in np.flatnonzero(targets_C == 1)) for targets_C in targets_k.numpy()]
    if data.task.kind == "regression":
        return ["; ".join(map(str, values_C)) for values_C in targets_k[:, 0].numpy()]
    return [""] * len(targets_k)


def tabulate_groups(job: Job, groups: Sequence[Group]) -> list[tuple[str, ...]]:
    """Return a row for each sample of the groups. Its match is 'equal' if it equals another sample, and else 'near'."""
    data = job.dataset
    copies = find_kept_copies(job)
    is_equal_k = (torch.cat([copies.exact_group_n, copies.test_exact_group_m]) >= 0).tolist()
    part_k = np.array(["unused"] * len(data.inputs_n) + ["test"] * len(data.test_inputs_m), object)
    part_k[job.train_ids.numpy()] = "train"
    part_k[job.val_ids.numpy()] = "validation"
    sources = (*data.sources, *data.test_sources)
    texts = [""] * len(groups)
    if data.vocabulary and groups:
        tokens_kT = torch.stack([get_input(data, group.ids[0]) for group in groups])
        texts = data.kind.spell(data, tokens_kT, LONGEST_TEXT)
    rows: list[tuple[str, ...]] = []
    for number, (group, text) in enumerate(zip(groups, texts, strict=True), start=1):
        for k, label in zip(group.ids, group.labels, strict=True):
            rows.append((str(number), "equal" if is_equal_k[k] else "near", part_k[k], sources[k], label, text))
    return rows


def get_input(data: Arrays, sample_id: int) -> Tensor:
    """Return the input of a train sample, or of a test sample if the id lies beyond these."""
    n = len(data.inputs_n)
    return data.inputs_n[sample_id] if sample_id < n else data.test_inputs_m[sample_id - n]


def draw_groups(data: Arrays, groups: Sequence[Group]) -> Image.Image:
    """Return a sheet with the first images of each group side by side, below the number of the group."""
    width = min(SHOWN_IMAGES, max(len(group.ids) for group in groups)) * (CELL + 2) + MARGIN
    height = CELL + MARGIN
    rows = -(-len(groups) // COLUMNS)
    sheet = Image.new("RGB", (COLUMNS * width + MARGIN, rows * height + MARGIN // 2), "white")
    pen = ImageDraw.Draw(sheet)
    for place, group in enumerate(groups):
        left = MARGIN + place % COLUMNS * width
        top = MARGIN + place // COLUMNS * height
        caption = f"{place + 1}: labels differ" if len(set(group.labels)) > 1 else str(place + 1)
        pen.text((left, top - 16), caption, fill="black", font_size=12)
        for column, sample_id in enumerate(group.ids[:SHOWN_IMAGES]):
            pixels_CHW = get_input(data, sample_id).numpy()
            image = Image.fromarray(pixels_CHW.transpose(1, 2, 0) if len(pixels_CHW) == 3 else pixels_CHW[0])
            sheet.paste(ImageOps.contain(image, (CELL, CELL)), (left + column * (CELL + 2), top))
    return sheet
