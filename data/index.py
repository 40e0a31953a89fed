"""Write a table of a folder of images, FOLDER/manifest.csv, which main.py reads.

    file,labels,group,split,sha256,width,height
    images_001/images/00000001_000.png,Cardiomegaly|Effusion,,train,9f86...,1024,1024

sources (--layout; auto: detected):
  folders    FOLDER/<class>/..., or FOLDER/train/<class>/... with test/ and val/ beside train/
  nih        ChestX-ray14: Data_Entry_2017_v2020.csv or else Data_Entry_2017.csv; train_val_list.txt
             and test_list.txt, or ..._list_NIH.txt
  chexpert   train.csv, valid.csv and test_labels.csv: 1: present, -1: unknown ('?Edema'), 0 or empty: absent
  mimic      MIMIC-CXR-JPG: mimic-cxr-2.0.0-chexpert.csv.gz, mimic-cxr-2.0.0-split.csv.gz, files/p10/p10000032/...

Tables and images may be in any folders below FOLDER.

splits: all images of a patient are in the same part (train, val or test). The split of the source is kept. If it has
validation but no test images, these become the test part; other missing parts are drawn from the training part by
patient. Class folders have no patients: there single images are drawn, and main.py chooses val.

group is the owner of an image, such as its photographer. main.py --partition natural makes each owner a worker. With
--group patient every patient would be a worker.

Images that are missing, damaged, or have an unknown label are left out, and listed at the end.

examples:
  python -m data.index IMAGES
  python -m data.index NIH --labels Effusion Mass Nodule --val_fraction 0.1 --seed 1
  python -m data.index CHEXPERT --group column:Sex --strict
"""

from __future__ import annotations

import argparse
import hashlib
import os
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from decentralized.data.core.file_search import displayable
from decentralized.extras.image_collections.folder_command import LeftOut, given_folder, in_threads, parser_of, run, say
from decentralized.utils.config.parser import Parser
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.process.command import command, leave
from decentralized.utils.process.progress import bar

if TYPE_CHECKING:
    from decentralized.extras.image_collections.chest_xrays import Entry, Listing

LAYOUTS = ("auto", "folders", "nih", "chexpert", "mimic")
FRACTIONS = {"val": 0.1, "test": 0.2}  # of the patients, unless asked for others
OWN_SPLITS = {"nih": "train_val_list.txt and test_list.txt", "mimic": "mimic-cxr-2.0.0-split.csv.gz"}  # files apart


@dataclass(frozen=True)
class Indexed:
    """A row of the table: the entry, its part, and what its file holds (pixels upright)."""

    entry: Entry
    part: str
    sha256: str
    width: int
    height: int


@command
def main(argv: list[str]) -> int:
    """Write the table, and return the exit code: 2 where the user has to change something."""
    return run(_parser(), index, argv, "no table was written")


def _parser() -> Parser:
    parser = parser_of("decentralized.data.index", __doc__)
    parser.add_argument(
        "--layout",
        choices=LAYOUTS,
        default="auto",
        help="how the images and their labels are arranged in FOLDER, as described above [auto]",
    )
    parser.add_argument(
        "--out", metavar="FILE", help="file to write (default: FOLDER/manifest.csv, which main.py reads)"
    )
    parser.add_argument("--overwrite", action="store_true", help="replace an existing table")
    parser.add_argument("--labels", nargs="+", metavar="NAME", help="use only these labels or classes (default: all)")
    parser.add_argument(
        "--group", default="none", metavar="WHAT",
        help="how the owner of an image is found. none records no owner, and patient makes each patient an owner. "
        "folder uses the folder below the class folder or, in layouts with tables, the first level that has several "
        "folders. column:NAME uses that column of the table [none]",
    )  # fmt: skip
    parser.add_argument(
        "--val_fraction", type=float, metavar="X",
        help="share of the patients for validation if the source has no validation images (default: 0.1; class "
        "folders: 0)",
    )  # fmt: skip
    parser.add_argument(
        "--test_fraction",
        type=float,
        metavar="X",
        help="share of the patients for testing if the source has no test images (default: 0.2)",
    )
    parser.add_argument("--seed", type=int, default=0, metavar="N", help="seed of the random split [0]")
    parser.add_argument(
        "--strict", action="store_true", help="if any image is left out, write nothing and end with exit code 2"
    )
    return parser


def index(arguments: argparse.Namespace) -> int:
    """From the arguments to the table."""
    from decentralized.data.labelling.sample_list import MANIFEST
    from decentralized.extras.file_tables.manifest_table import write_table
    from decentralized.extras.image_collections.chest_xrays import Listing
    from decentralized.extras.image_collections.patient_split import split

    folder = given_folder(arguments.folder)
    out = Path(os.path.expanduser(arguments.out)) if arguments.out else folder / MANIFEST
    if os.path.lexists(out) and not arguments.overwrite:
        raise UsageError(f"{out} exists: replace it with --overwrite, or write another file with --out FILE.")
    column = _column(arguments.group)
    _check_fractions(arguments)
    left_out, listing = LeftOut(), Listing.of(folder)
    layout = arguments.layout if arguments.layout != "auto" else _layout_of(listing)
    entries = _chosen(layout, _entries(layout, listing, left_out, column), arguments.labels)
    entries = _owned(layout, entries, arguments.group, left_out)
    entries = _writable(entries, left_out)
    notes = _notes_on_parts(arguments, layout, entries)
    fractions = [_fraction(arguments, name, layout) for name in ("val", "test")]
    rows = _examined(split(entries, arguments.seed, *fractions, left_out), folder, arguments, left_out)
    rows = _learnable(layout, rows, left_out)
    _check_parts(rows, folder, left_out)
    lines = left_out.lines()
    if lines and arguments.strict:
        say(lines)
        raise UsageError(f"--strict: {out} was not written, because some images were left out (see above).")
    write_table(out, map(_cells, rows))
    say([*notes, *_notes(layout, rows), *lines])
    print(_summary(rows, out))
    return 0


# ---- what is there -----------------------------------------------------------------------------------------------


def _readers() -> dict[str, tuple[Callable, Callable]]:
    """Of each layout with tables: whether it is there, and its reader."""
    from decentralized.extras.image_collections import chest_xrays as tables

    return {
        "nih": (tables.has_nih, tables.read_nih),
        "chexpert": (tables.has_chexpert, tables.read_chexpert),
        "mimic": (tables.has_mimic, tables.read_mimic),
    }


def _layout_of(listing: Listing) -> str:
    found = [name for name, (is_there, _) in _readers().items() if is_there(listing)]
    if len(found) > 1:
        raise UsageError(f"{listing.root} contains tables of {' and '.join(found)}: choose one with --layout.")
    return found[0] if found else "folders"


def _entries(layout: str, listing: Listing, left_out: LeftOut, column: str | None) -> list[Entry]:
    """What the source says, each file once. Raises UsageError where there is nothing."""
    if layout == "folders":
        if column is not None:
            raise UsageError("--group column:NAME needs a layout with tables: class folders have no columns.")
        found = read_class_folders(listing, left_out)
    else:
        is_there, read = _readers()[layout]
        if not is_there(listing):
            raise UsageError(f"{listing.root} contains no tables for --layout {layout} (see --help).")
        found = read(listing, left_out, column)
    entries: dict[str, Entry] = {}
    for entry in found:
        if entry.file in entries:
            left_out.add("listed more than once in the table", entry.file)
        else:
            entries[entry.file] = entry
    if not entries:
        hint = "".join(f"; {line}" for line in left_out.lines())
        raise UsageError(f"{listing.root} contains no images that match the layout {layout} (see --help){hint}.")
    return list(entries.values())


def read_class_folders(listing: Listing, left_out: LeftOut) -> list[Entry]:
    """<class>/..., or <part>/<class>/... where one of the folders is called train."""
    from decentralized.data.labelling.part_names import name_all_parts
    from decentralized.data.labelling.sample_list import PARTS
    from decentralized.extras.image_collections.chest_xrays import Entry

    places = [file.split(os.sep)[:-1] for file in listing.pictures]
    while places and all(len(place) > 1 for place in places) and len({place[0] for place in places}) == 1:
        if places[0][0].lower() in PARTS:
            break
        places = [place[1:] for place in places]  # the folder that an archive was packed in
    tops = {place[0] for place in places if place}
    parts = {name: PARTS[name.lower()] for name in tops if name.lower() in PARTS}
    parts |= name_all_parts(tops) if all(len(place) != 1 for place in places) else {}
    in_parts = "train" in parts.values()
    entries = []
    for file, folders in zip(listing.pictures, places, strict=True):
        part = parts.get(folders.pop(0)) if in_parts and folders else None
        if not folders or (in_parts and part is None):
            left_out.add("not in a class folder", file)
        else:
            entries.append(Entry(file, (folders[0].strip(),), split=part, group=(folders[1:] or [""])[0]))
    return entries


# ---- which of it, and whose --------------------------------------------------------------------------------------


def _chosen(layout: str, entries: list[Entry], labels: list[str] | None) -> list[Entry]:
    """The entries with the labels that were asked for. In class folders that is fewer pictures, in tables a picture
    without any of these findings."""
    if labels is None:
        return entries
    known = sorted({label for entry in entries for label in (*entry.labels, *entry.unknown)})
    for label in labels:
        if label not in known:
            raise unknown_name("label", label, known)
    chosen = [
        replace(e, labels=tuple(x for x in e.labels if x in labels), unknown=tuple(x for x in e.unknown if x in labels))
        for e in entries
    ]
    return [entry for entry in chosen if entry.labels or layout != "folders"]


def _column(group: str) -> str | None:
    """The NAME of --group column:NAME. Raises UsageError for a --group that there is not."""
    kind, _, name = group.partition(":")
    if kind == "column" and name:
        return name
    if group not in ("none", "patient", "folder"):
        raise unknown_name("--group", group, ("none", "patient", "folder", "column:NAME"))
    return None


def _owned(layout: str, entries: list[Entry], group: str, left_out: LeftOut) -> list[Entry]:
    """The entries with their owners. A picture whose owner is unknown is left out where others have one; a test part
    whose owners nobody knows stays, since a run can do without them."""
    if group == "none":
        return [replace(entry, group="") for entry in entries]
    if group == "patient":
        if layout == "folders":
            raise UsageError("--group patient needs a layout with tables: class folders do not name patients.")
        entries = [replace(entry, group=entry.patient) for entry in entries]
    elif group == "folder" and layout != "folders":  # of class folders the reader knows it
        common = os.path.commonpath([os.path.dirname(entry.file) for entry in entries])
        places = [os.path.relpath(entry.file, common or os.curdir).split(os.sep) for entry in entries]
        entries = [
            replace(entry, group=place[0] if place[1:] else "") for entry, place in zip(entries, places, strict=True)
        ]
    if not any(entry.group for entry in entries):
        raise UsageError(f"--group {group}: no image has such an owner.")
    known_of_tests = any(entry.group for entry in entries if entry.split == "test")
    owned = []
    for entry in entries:
        if entry.group or (entry.split == "test" and not known_of_tests):
            owned.append(entry)
        else:
            left_out.add(f"no owner for --group {group}", entry.file)
    return owned


def _writable(entries: list[Entry], left_out: LeftOut) -> list[Entry]:
    """Those whose names a table can hold, and main.py reads back as they are."""

    def readable(text: str) -> bool:
        return text == text.strip() == displayable(text) and "\0" not in text and "\ufffd" not in text

    kept = []
    for entry in entries:
        labels = (*entry.labels, *entry.unknown)
        plain = all(readable(label) and label and "|" not in label and label[0] != "?" for label in labels)
        if plain and readable(entry.file) and readable(entry.group):
            kept.append(entry)
        else:
            left_out.add(
                "file names that a table cannot store (with |, ?, line breaks, spaces at an end, or not in UTF-8)",
                entry.file,
            )
    return kept


# ---- the parts ---------------------------------------------------------------------------------------------------


def _check_fractions(arguments: argparse.Namespace) -> None:
    values = [getattr(arguments, f"{name}_fraction") for name in FRACTIONS]
    for name, value in zip(FRACTIONS, values, strict=True):
        if value is not None and not 0 <= value < 1:
            raise UsageError(f"--{name}_fraction {value:g}: use a share of at least 0 and below 1.")
    if sum(FRACTIONS[n] if v is None else v for n, v in zip(FRACTIONS, values, strict=True)) >= 1:
        raise UsageError("--val_fraction and --test_fraction leave no training images: their sum must be below 1.")
    if not -(2**63) <= arguments.seed < 2**63:
        raise UsageError(f"--seed {arguments.seed}: use a number of at most 63 bits.")


def _fraction(arguments: argparse.Namespace, name: str, layout: str) -> float:
    asked = getattr(arguments, f"{name}_fraction")
    if asked is not None:
        return asked
    return 0.0 if (layout, name) == ("folders", "val") else FRACTIONS[name]


def _notes_on_parts(arguments: argparse.Namespace, layout: str, entries: list[Entry]) -> list[str]:
    """What the source decides: which flags do nothing, and what is the test part; or that its own split is missing."""
    given = {entry.split for entry in entries}
    notes = []
    if given == {None} and layout in OWN_SPLITS:
        notes.append(f"the official split is missing ({OWN_SPLITS[layout]}): patients are split at random instead")
    if given >= {"val"} and "test" not in given:
        given = (given - {"val"}) | {"test"}
        notes.append("the source has no test images: its validation images are the test set")
    notes += [
        f"--{name}_fraction has no effect: the source already has this split"
        for name in FRACTIONS
        if name in given and getattr(arguments, f"{name}_fraction") is not None
    ]
    return notes


def _check_parts(rows: list[Indexed], folder: Path, left_out: LeftOut) -> None:
    """Raises UsageError where there is nothing to train on or to test with: main.py needs both."""
    parts = {row.part for row in rows}
    for part in ("train", "test"):
        if part not in parts:
            hint = "".join(f"; {line}" for line in left_out.lines())
            raise UsageError(
                f"{folder}: no image is left for the {part} set, which main.py needs: change the fractions or "
                f"--seed{hint}."
            )


# ---- the pictures ------------------------------------------------------------------------------------------------


def _examined(
    entries: list[tuple[Entry, str]], folder: Path, arguments: argparse.Namespace, left_out: LeftOut
) -> list[Indexed]:
    """Every picture read as main.py will read it; the damaged ones are left out."""
    from decentralized.data.readers.image_files import read_picture

    def examine(pair: tuple[Entry, str]) -> Indexed | str:
        entry, part = pair
        try:
            picture = read_picture(str(folder / entry.file), enough=1)
        except UsageError:
            return entry.file
        return Indexed(entry, part, hashlib.sha256(picture.content).hexdigest(), *picture.size)

    rows = []
    with bar(len(entries), "reading", "image", arguments.quiet) as ticks:
        for found in in_threads(examine, entries, arguments.workers):
            ticks.update(1)
            if isinstance(found, str):
                left_out.add("damaged, or too large to decode", found)
            else:
                rows.append(found)
    return rows


def _learnable(layout: str, rows: list[Indexed], left_out: LeftOut) -> list[Indexed]:
    """The rows without labels that no training row has: nothing can be learned of them, and main.py refuses them. A
    picture of a class that is not learned goes with it."""
    learned = {label for row in rows if row.part == "train" for label in row.entry.labels}
    kept, lost = [], Counter()
    for row in rows:
        labels, unknown = (tuple(x for x in names if x in learned) for names in (row.entry.labels, row.entry.unknown))
        lost.update(set(row.entry.labels + row.entry.unknown) - learned)
        if labels or layout != "folders":
            kept.append(replace(row, entry=replace(row.entry, labels=labels, unknown=unknown)))
    for label in sorted(lost):
        what = "images of the class" if layout == "folders" else "the label"
        left_out.add_line(
            f"left out {what} {label!r} ({lost[label]:,} in all): no training image has it for certain"
        )
    return kept


def _cells(row: Indexed) -> tuple[str | int, ...]:
    """As COLUMNS of :mod:`extras.file_tables.manifest` has them."""
    labels = "|".join([*row.entry.labels, *(f"?{label}" for label in row.entry.unknown)])
    return row.entry.file, labels, row.entry.group, row.part, row.sha256, row.width, row.height


# ---- what is said ------------------------------------------------------------------------------------------------


def _notes(layout: str, rows: list[Indexed]) -> list[str]:
    """What somebody who trains on the table should know."""
    notes = []
    parts_of: dict[str, set[str]] = {}
    for row in rows:
        parts_of.setdefault(row.sha256, set()).add(row.part)
    if twice := sum(len(parts) > 1 for parts in parts_of.values()):
        what = "image" if twice == 1 else "images"
        notes.append(f"identical files in several of train, val and test: {twice:,} {what}")
    classes = {label for row in rows for label in row.entry.labels}
    if layout == "folders" and len(classes) == 1:
        notes.append(
            f"all images have the class {min(classes)!r}, so there is nothing to learn (see --help for the layouts)"
        )
    if layout != "folders" and all(len(row.entry.labels) == 1 and not row.entry.unknown for row in rows):
        notes.append(
            "every image has exactly one label: main.py treats the data as a classification with one class per image"
        )
    return notes


def _summary(rows: list[Indexed], out: Path) -> str:
    count = Counter(row.part for row in rows)
    parts = ", ".join(f"{part} {count[part]:,}" for part in ("train", "val", "test") if count[part])
    labels = {label for row in rows for label in row.entry.labels}
    patients, owners = ({getattr(row.entry, name) for row in rows} - {""} for name in ("patient", "group"))
    also = "".join(f", {len(n):,} {what}" for n, what in ((patients, "patients"), (owners, "owners")) if n)
    return f"{displayable(str(out))}: {len(rows):,} images ({parts}), {len(labels):,} labels{also}"


if __name__ == "__main__":
    leave(main())
