"""Labels as targets: one for each sample, or several.

Legend: R rows, C labels.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import torch
from torch import Tensor

from decentralized.data.core.file_search import displayable, listed
from decentralized.data.labelling.sample_list import Findings, Sample
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.multilabel import UNKNOWN, Multilabel
from decentralized.data.tasks.task import Task
from decentralized.utils.process.notes import Note, NoteKind


def encode_findings(
    findings: Sequence[Findings], is_train: Sequence[bool], keeps_all: bool = False
) -> tuple[Multilabel, Tensor, tuple[str, ...]]:
    """Return the task, the targets, uint8 [R, C], and a note on labels that no training sample has: nothing is learned
    of them, so they are left out. ``keeps_all``: they stay, since other owners may have them."""
    named = set[str]().union(*(one.labels | one.unknown | one.unused for one in findings))
    learned = {label for one, train in zip(findings, is_train, strict=True) if train for label in one.labels}
    notes = []
    if not learned:
        notes.append(Note("no training sample has any of the labels, so there is nothing to learn", NoteKind.ONE_CLASS))
    if keeps_all or not learned:
        learned = named
    if left_out := sorted(named - learned):
        names = listed(left_out, most=3)
        notes.append(Note(f"labels that no training sample has are left out: {names}", NoteKind.UNUSED_LABELS))
    column = {name: c for c, name in enumerate(sorted(learned))}
    targets_RC = torch.zeros(len(findings), len(column), dtype=torch.uint8)
    for targets_C, one in zip(targets_RC, findings, strict=True):
        targets_C[[column[name] for name in one.labels & learned]] = 1
        targets_C[[column[name] for name in one.unknown & learned]] = UNKNOWN
    return Multilabel(list(map(displayable, column))), targets_RC, tuple(notes)


def encode_labels(samples: Sequence[Sample], names: Mapping[str, str]) -> tuple[Task, Tensor, tuple[str, ...]]:
    """Return the task, the targets and notes: several labels a sample where a table has a column for each, else one.
    ``names``: what each label is called, in the order of the classes."""
    if any(sample.findings for sample in samples):
        nothing = frozenset[str]()
        findings = [sample.findings or Findings(frozenset({sample.label}), nothing) for sample in samples]
        return encode_findings(findings, [sample.part != "test" for sample in samples])
    number = {label: i for i, label in enumerate(names)}
    return Classification(tuple(names.values())), torch.tensor([number[sample.label] for sample in samples]), ()
