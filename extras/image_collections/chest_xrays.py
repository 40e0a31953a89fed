"""The tables of three collections of chest X-rays: which pictures they name, with what findings, of which patient.

NIH ChestX-ray14 (Wang et al. 2017), CheXpert (Irvin et al. 2019), MIMIC-CXR-JPG (Johnson et al. 2019). Each reader
goes through its tables and gives an :class:`Entry` for each picture that is there; the others are left out, with a
reason. Tables and pictures may lie in any folders: releases and copies arrange them differently.
"""

from __future__ import annotations

import fnmatch
import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from decentralized.data.core.file_search import displayable
from decentralized.data.readers.image_files import find_pictures
from decentralized.extras.image_collections.folder_command import LeftOut
from decentralized.extras.tables.files.table_files import read_table
from decentralized.utils.decoding import read_decoded
from decentralized.utils.errors import UsageError, unknown_name

NIH_FINDINGS = frozenset({
    "Atelectasis", "Cardiomegaly", "Effusion", "Infiltration", "Mass", "Nodule", "Pneumonia", "Pneumothorax",
    "Consolidation", "Edema", "Emphysema", "Fibrosis", "Pleural_Thickening", "Hernia",
})  # fmt: skip
CHEXPERT_FINDINGS = (
    "No Finding", "Enlarged Cardiomediastinum", "Cardiomegaly", "Lung Opacity", "Lung Lesion", "Edema",
    "Consolidation", "Pneumonia", "Atelectasis", "Pneumothorax", "Pleural Effusion", "Pleural Other", "Fracture",
    "Support Devices",
)  # fmt: skip
MISSING = "listed in a table, but not in the folder"
NO_LIST = "neither in train_val_list.txt nor in test_list.txt"
ODD_LABEL = "a label that the data set does not define"
ODD_VALUE = "a value other than 1, 0, -1 and empty"


@dataclass(frozen=True)
class Entry:
    """A picture: its path from the folder, what is there, what nobody knows, whose body it shows ('': not said), the
    split that its source names (train, val, test; None: none), and who owns it ('': not said)."""

    file: str
    labels: tuple[str, ...]
    unknown: tuple[str, ...] = ()
    patient: str = ""
    split: str | None = None
    group: str = ""


@dataclass(frozen=True)
class Listing:
    """What lies in a folder, as one walk has found it: paths from the folder, sorted. ``_by_path``: each picture by its
    path, and by the end of that, without suffix."""

    root: Path
    pictures: tuple[str, ...]
    others: tuple[str, ...]
    _by_path: dict[str, str] = field(default_factory=dict)

    @classmethod
    def of(cls, root: Path) -> Listing:
        """Walk the folder. Raises UsageError where a part of it cannot be read."""
        pictures, others = ([os.path.relpath(file, root) for file in files] for files in find_pictures(root))
        # Backwards, so that the first of several files with one stem counts.
        by_path = {_end(os.path.splitext(p)[0]): p for p in sorted(pictures, key=_nearest_first, reverse=True)}
        by_path |= {os.path.splitext(p)[0]: p for p in reversed(pictures)}
        return cls(root, tuple(pictures), tuple(others), by_path)

    def table(self, *patterns: str) -> str | None:
        """The file of the first of these names (with wildcards) that there is, its .gz too; of several the one with the
        fewest folders around it."""
        for pattern in patterns:
            fitting = [n for n in self.others if fnmatch.fnmatchcase(os.path.basename(n).removesuffix(".gz"), pattern)]
            if fitting:
                return min(fitting, key=_nearest_first)
        return None

    def picture(self, path: str) -> str | None:
        """The picture at this path, or else one whose name and two folders are those of the path. Whatever its suffix:
        a copy of the data may hold it in another format."""
        path = os.path.splitext(os.path.normpath(path))[0]
        return self._by_path.get(path) or self._by_path.get(_end(path))


def _nearest_first(path: str) -> tuple[int, str]:
    return path.count(os.sep), path


def _end(path: str) -> str:
    """A name and the two folders around it: patient, study and picture in CheXpert and MIMIC-CXR."""
    return os.sep.join(path.split(os.sep)[-3:])


def table_rows(file: Path, needed: Sequence[str], column: str | None = None) -> Iterator[dict[str, str]]:
    """The rows of a table, by the names of its columns.

    Raises UsageError where it is none or lacks a ``needed`` column, or the ``column`` that the user asked for.
    """
    try:
        table = read_table(file, whole=True).with_names(needed)
    except UsageError as error:
        raise UsageError(f"{error}: is it the original file?") from error
    if column is not None and column not in table.cells:
        raise unknown_name("column", column, table.cells)
    for _, row in table.rows():
        yield row


# ---- NIH ChestX-ray14 --------------------------------------------------------------------------------------------

NIH_TABLES = ("Data_Entry_2017_v2020.csv", "Data_Entry_2017*.csv")  # the first is the corrected one
NIH_LISTS = {"train_val_list*.txt": "train", "test_list*.txt": "test"}  # most copies call them ..._list_NIH.txt


def has_nih(listing: Listing) -> bool:
    """Whether the table of ChestX-ray14 is there."""
    return listing.table(*NIH_TABLES) is not None


def read_nih(listing: Listing, left_out: LeftOut, column: str | None = None) -> list[Entry]:
    """ChestX-ray14: Data_Entry_2017*.csv, the lists of its split where they are there, pictures in images*/ folders.
    ``column``: of the table, for :attr:`Entry.group`."""
    where = {}
    # Pictures in folders images* first: other folders may hold copies.
    for file in sorted(listing.pictures, key=lambda p: not any(f.startswith("images") for f in Path(p).parts[:-1])):
        where.setdefault(Path(file).stem, file)
    split_of, unlisted = _nih_split(listing)
    entries = []
    table = _table(listing, *NIH_TABLES)
    for row in table_rows(table, ("Image Index", "Finding Labels", "Patient ID"), column):
        name = row["Image Index"]
        labels = tuple(label.strip() for label in row["Finding Labels"].split("|"))
        labels = () if labels == ("No Finding",) else labels
        file = where.get(Path(name).stem)
        split = split_of.get(name, unlisted)
        if file is None:
            left_out.add(MISSING, name)
        elif odd := [label for label in labels if label not in NIH_FINDINGS]:
            left_out.add(ODD_LABEL, f"{name}: {odd[0] or 'none'}")
        elif split == NO_LIST:
            left_out.add(NO_LIST, name)
        else:
            entries.append(Entry(file, labels, (), row["Patient ID"], split, row.get(column or "", "")))
    return entries


def _nih_split(listing: Listing) -> tuple[dict[str, str], str | None]:
    """Return the split of each listed picture, and that of the others: NO_LIST if both lists are there."""
    found = {}
    for name, split in NIH_LISTS.items():
        if (path := listing.table(name)) is not None:
            text = read_decoded(listing.root / path)
            found[split] = {line.strip(): split for line in text.splitlines() if line.strip()}
    known = {**found.get("train", {}), **found.get("test", {})}
    if len(found) == 2:
        return known, NO_LIST
    other_split = "test" if "train" in found else "train"
    return known, other_split if known else None


# ---- CheXpert ----------------------------------------------------------------------------------------------------

# Of each part the first that is there. CheXlocalize has published the test set, and the one for validation again.
CHEXPERT_TABLES = {
    "train": ("train.csv",), "val": ("valid.csv", "val_labels.csv"), "test": ("test.csv", "test_labels.csv"),
}  # fmt: skip
PATIENT = re.compile(r"patient\w+")


def has_chexpert(listing: Listing) -> bool:
    """Whether one of CheXpert's tables is there: other data have a train.csv too."""
    for names in CHEXPERT_TABLES.values():
        if (path := listing.table(*names)) is not None and b"Path" in _start(listing.root / path):
            return True
    return False


def _start(file: Path) -> bytes:
    with open(file, "rb") as handle:
        return handle.readline(4096)


def read_chexpert(listing: Listing, left_out: LeftOut, column: str | None = None) -> list[Entry]:
    """CheXpert: a table a part. Paths in them begin with the name of the data set's folder, whatever that is called
    now. The published table of the test set has findings alone: it may lack the ``column``."""
    entries = []
    for split, names in CHEXPERT_TABLES.items():
        if (path := listing.table(*names)) is None:
            continue
        needed = ("Path", *CHEXPERT_FINDINGS)
        for row in table_rows(listing.root / path, needed, column if split != "test" else None):
            parts = Path(row["Path"]).parts
            file = listing.picture(os.path.join(os.path.dirname(path), *parts[1:])) if len(parts) > 1 else None
            patient = next(filter(PATIENT.fullmatch, parts), "")
            if file is None:
                left_out.add(MISSING, row["Path"])
            elif not patient:
                left_out.add("no folder called patient... in their path", row["Path"])
            elif (found := _findings(row)) is None:
                left_out.add(ODD_VALUE, row["Path"])
            else:
                entries.append(Entry(file, *found, patient, split, row.get(column or "", "")))
    return entries


def _findings(row: dict[str, str]) -> tuple[tuple[str, ...], tuple[str, ...]] | None:
    """What is there (1), and what is uncertain (-1); 0 and empty (not mentioned) are not there. None: a cell is none of
    these."""
    try:
        value_of = {name: float(row[name] or 0) for name in CHEXPERT_FINDINGS}
    except ValueError:
        return None
    if not set(value_of.values()) <= {0, 1, -1}:
        return None
    there, unknown = (tuple(name for name, value in value_of.items() if value == v) for v in (1, -1))
    return there, unknown


# ---- MIMIC-CXR-JPG -----------------------------------------------------------------------------------------------

MIMIC_LABELS, MIMIC_SPLIT = "mimic-cxr-*-chexpert.csv", "mimic-cxr-*-split.csv"
MIMIC_SPLITS = {"train": "train", "validate": "val", "test": "test"}
MIMIC_PICTURE = re.compile(r"(?:.*/)?files/p\d\d/p(\d+)/s(\d+)/([^/]+)\.\w+")


def has_mimic(listing: Listing) -> bool:
    """Whether the table of findings is there."""
    return listing.table(MIMIC_LABELS) is not None


def read_mimic(listing: Listing, left_out: LeftOut, column: str | None = None) -> list[Entry]:
    """MIMIC-CXR-JPG: findings by study, a split by picture. Without the table of the split: the pictures in files/."""
    table = _table(listing, MIMIC_LABELS)
    studies = {}
    for row in table_rows(table, ("subject_id", "study_id", *CHEXPERT_FINDINGS), column):
        studies[row["subject_id"], row["study_id"]] = (_findings(row), row.get(column or "", ""))
    entries = []
    for file, name, patient, study, split in _mimic_pictures(listing):
        findings, group = studies.get((patient, study), ((), ""))
        if file is None:
            left_out.add(MISSING, name)
        elif findings == ():
            left_out.add("their study is not in the table of labels", name)
        elif findings is None:
            left_out.add(ODD_VALUE, name)
        elif split is not None and split not in MIMIC_SPLITS:
            left_out.add("a split other than train, validate and test", f"{name}: {split}")
        else:
            entries.append(Entry(file, *findings, patient, MIMIC_SPLITS.get(split or ""), group))
    return entries


def _mimic_pictures(listing: Listing) -> Iterator[tuple[str | None, str, str, str, str | None]]:
    """Each picture: its path (None: missing), what to call it, its patient, its study, its split."""
    path = listing.table(MIMIC_SPLIT)
    if path is None:
        for file in listing.pictures:
            if found := MIMIC_PICTURE.fullmatch(file):
                patient, study, name = found.groups()
                yield file, name, patient, study, None
        return
    for row in table_rows(listing.root / path, ("dicom_id", "study_id", "subject_id", "split")):
        patient, study, name = row["subject_id"], row["study_id"], row["dicom_id"]
        place = f"files/p{patient[:2]}/p{patient}/s{study}/{name}"
        yield listing.picture(os.path.join(os.path.dirname(path), f"{place}.jpg")), place, patient, study, row["split"]


def _table(listing: Listing, *patterns: str) -> Path:
    path = listing.table(*patterns)
    if path is None:
        raise UsageError(f"there is no {patterns[-1]} in {displayable(str(listing.root))}.")
    return listing.root / path
