"""Notes with a kind, so that code can pick a note without reading its words. Most notes are plain strings."""

from __future__ import annotations

import enum


class NoteKind(enum.StrEnum):
    """What a note is about."""

    OTHER = "other"
    SEPARATOR = "separator"  # what separates the columns of a table
    NO_HEADER = "no header"  # the columns of a table got numbers as their names
    NOT_READ = "not read"  # lines, sheets or weights of a table's file are not among its rows
    ONE_CLASS = "one class"  # all samples have the same class
    MARK_AS_CLASS = "mark as class"  # a label such as -1 is a class, although it may mean no label
    UNUSED_LABELS = "unused labels"  # no training sample has some labels of a multi-label target
    DRAWN_TEST = "drawn test"  # nothing says which samples are for testing, so they are drawn
    VALIDATION_AS_TEST = "validation as test"  # no test samples are given, so the validation samples take their place
    SHARED_GROUPS = "shared groups"  # test rows have the group of a training row
    SHARED_COPIES = "shared copies"  # test or validation samples have copies in the training set
    SLIP = "slip"  # an owner seems to use other units or words than the others
    UNCLEAR = "unclear"  # the input is ambiguous: a new run is refused, and a stored run goes on


class Note(str):
    """A line for the user. ``fact`` is the bare statement in it, without a prefix or advice that does not suit every
    reader. A string that is made from a note is a plain one."""

    kind: NoteKind
    fact: str

    def __new__(cls, text: str, kind: NoteKind = NoteKind.OTHER, fact: str | None = None) -> Note:
        note = super().__new__(cls, text)
        note.kind = kind
        note.fact = text if fact is None else fact
        return note


def get_kind(note: str) -> NoteKind:
    """Return what a note is about."""
    return note.kind if isinstance(note, Note) else NoteKind.OTHER


def get_fact(note: str) -> str:
    """Return a note without its prefix and its advice."""
    return note.fact if isinstance(note, Note) else note
