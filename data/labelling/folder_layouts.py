"""The label and the part (train, val, test) of each file in a folder, for images and audio alike.

Labels are the names of class folders; where files lie in none, a table names them, or the names of the files begin with
them. Parts are folders (train, val, test), lists of files (testing_list.txt), or a column of the table; else a fifth of
each class is drawn for the test by its content. What was decided is in ``notes``, what was not used in ``skipped``.
"""

from __future__ import annotations

import contextlib
import os
import re
import unicodedata
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from decentralized.data.core.earlier_runs import leave_out_runs
from decentralized.data.core.file_search import displayable, find_files, is_table, listed, say_skipped, visible
from decentralized.data.labelling.part_names import find_parts, name_all_parts, name_parts, say_parts
from decentralized.data.labelling.sample_list import PARTS, Found, Kind, Sample, get_stem
from decentralized.data.labelling.sample_parts import divide
from decentralized.data.labelling.spellings import spell_plainly
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note, NoteKind

NO_CLASS = re.compile(r"_.*_")  # folders that are none: the _background_noise_ of Speech Commands
UNSORTED = re.compile(r"(.*[\W_])?(images?|imgs?|unlabell?ed|unknown|unsorted)", re.IGNORECASE)


def labelled_files(path: Path, kind: Kind, label_column: str | None = None, may_have_one_class: bool = False) -> Found:
    """The files of ``path`` with their labels and parts: those for training (and validation) first, then those for
    testing, each by label and path. ``label_column``: of a table that names them. Raises UsageError where that is not
    clear, with what to do."""
    if path.is_file():
        raise UsageError(f"{kind.dataset}: {path} is a file without {kind.many}: give the folder that contains them")
    if not path.is_dir():
        raise UsageError(f"{kind.dataset}: the folder {path} does not exist; {_expected(path, kind)}")
    found = _walk(path, kind)
    found.beside = list(found.others)
    # The plots of a run would become a class.
    kept, run_notes = leave_out_runs(path, [sample.file for sample in found.samples])
    kept_files = set(kept)
    found.samples = [sample for sample in found.samples if sample.file in kept_files]
    found.notes += run_notes
    found.samples = [replace(one, label=unicodedata.normalize("NFC", one.label)) for one in found.samples]
    if not found.samples:
        there = f", but {count_endings(found.others)}: {kind.convert}" if found.others else ""
        raise UsageError(f"{kind.dataset}: {path} contains no {kind.many}{there}; {_expected(path, kind)}")
    folders = {sample.label for sample in found.samples if sample.label}
    alike = len({re.sub(r"\d+$", "", name) for name in folders}) == 1  # fold1, fold2: a table may know the classes
    alike |= all(map(find_parts, folders))  # train_images, test_images
    has_parts = any(sample.part for sample in found.samples)
    folder_parts = {} if has_parts else name_all_parts(folders)
    if folder_parts:
        found.samples = [replace(one, part=folder_parts.get(one.label, "")) for one in found.samples]
    may_use_tables = not folders or alike or bool(folder_parts) or label_column is not None
    is_labelled = (
        (may_use_tables and _label_by_tables(path, found, kind, label_column))
        or _label_without_tables(found, kind, folder_parts)
        or (may_have_one_class and _label_by_only_folder(found, path, kind))
    )
    if not is_labelled:
        raise _no_labels(found, path, kind)
    if not found.is_labelled_by_tables and all(sample.label in folders for sample in found.samples):
        _leave_out_unsorted(found, kind, is_of_team=may_have_one_class)
    divide(path, found, kind, is_of_team=may_have_one_class)
    reasons = _explain_tables(found, kind)
    found.skipped += [f"{displayable(os.path.relpath(file, path))} ({reason})" for file, reason in reasons.items()]
    found.others = [file for file in found.others if file not in reasons]
    found.skipped += kind.say_others(found.others)
    found.samples.sort(key=lambda sample: (sample.part == "test", sample.label, sample.file.replace(os.sep, "/")))
    return found


def _expected(path: Path, kind: Kind) -> str:
    return (
        f"expected are {kind.many} in {path}/train/<class>/ and {path}/test/<class>/, in {path}/<class>/, or a "
        "manifest.csv (--dataset_path sets the folder; there is no download)"
    )


def count_endings(files: list[str]) -> str:
    """Say how many files have which ending: '12 .m4a, 1 .txt'."""
    counts = Counter(os.path.splitext(file)[1].lower() or "without extension" for file in files)
    return displayable(", ".join(f"{count:,} {ending}" for ending, count in counts.most_common(3)))


# ---- folders -----------------------------------------------------------------------------------------------------


def _walk(path: Path, kind: Kind) -> Found:
    """All files, with the labels and parts that folders name."""
    folders, others = entries(path)
    parts = [(folder, PARTS[folder.name.lower()]) for folder in folders if folder.name.lower() in PARTS]
    parts += _find_longer_parts(folders).items()
    if all(part != "train" for _, part in parts):
        return _classes(path, "", kind)
    found = Found([], others, notes=say_parts({folder.name: part for folder, part in parts}))
    for folder, part in parts:
        inner = _classes(_skip_repeated_name(folder), part, kind)
        found.samples += inner.samples
        found.others += inner.others
        found.skipped += inner.skipped
        found.notes += [note for note in inner.notes if note not in found.notes]
    beside = []
    for folder in folders:
        if folder not in dict(parts):
            with contextlib.suppress(UsageError):  # it may not be meant for us: lost+found
                files, rest = find_files(folder, kind.suffixes)
                beside += files
                found.others += rest
    found.skipped += say_skipped(beside, "beside train and test", f"{kind.many} beside train and test", path)
    return found


def _find_longer_parts(folders: list[Path]) -> dict[Path, str]:
    """Return the folders such as clean_val that are parts: they share class folders with another part. So bullet_train
    stays a class. A folder that is just called train or test wins against a longer name for the same part."""
    named = name_parts([folder.name for folder in folders])
    parts = {folder: named[folder.name] for folder in folders if folder.name in named}
    exact = {part for folder, part in parts.items() if folder.name.lower() in PARTS}
    longer = {folder: part for folder, part in parts.items() if part not in exact}
    if not longer:
        return {}
    classes = {folder: {one.name.casefold() for one in entries(_skip_repeated_name(folder))[0]} for folder in parts}

    def shares_classes(folder: Path) -> bool:
        return any(len(classes[folder] & classes[other]) > 1 for other in parts if parts[other] != parts[folder])

    return {folder: part for folder, part in longer.items() if shares_classes(folder)}


def _skip_repeated_name(folder: Path) -> Path:
    """Return train/train where an archive has been unpacked into a folder of its own name; else the folder."""
    inner_folders, _ = entries(folder)
    return inner_folders[0] if [one.name for one in inner_folders] == [folder.name] else folder


def _classes(path: Path, part: str, kind: Kind) -> Found:
    """The files in the class folders of ``path``, and those beside them. A single folder that holds all files is no
    class but what an archive was packed in: its folders are looked at instead."""
    folders, beside = entries(path)
    loose = [file for file in beside if os.path.splitext(file)[1].lower() in kind.suffixes and os.path.isfile(file)]
    within = {folder: find_files(folder, kind.suffixes) for folder in folders}
    holding = [folder for folder, (files, _) in within.items() if files]
    others = [file for file in beside if file not in loose]
    notes = _say_without(within, kind)
    if not part and len(holding) == 1 and not loose:
        inner = _walk(holding[0], kind)
        rest = [file for folder, (_, rest) in within.items() if folder != holding[0] for file in rest]
        notes = [f"{note}; only {displayable(holding[0].name)} is read" for note in notes]
        return replace(inner, others=inner.others + others + rest, notes=notes + inner.notes)
    samples = [Sample(file, part=part) for file in loose]
    skipped: list[str] = []
    for folder, (files, rest) in within.items():
        others += rest
        if NO_CLASS.fullmatch(folder.name):
            where = f"in {folder.name}, which is not a class"
            skipped += say_skipped(files, where, f"{kind.many} {where}")
        else:
            samples += [Sample(file, folder.name, part) for file in files]
    return Found(samples, others, skipped, notes)


def _say_without(within: Mapping[Path, tuple[list[str], list[str]]], kind: Kind) -> list[str]:
    """A note on folders that may be meant as classes and hold nothing that can be read: they are empty, or their files
    are in another format. Those with tables are about the others."""
    empty = {f.name: rest for f, (files, rest) in within.items() if not files and not NO_CLASS.fullmatch(f.name)}
    if not empty:
        return []
    without = [name for name, rest in empty.items() if not any(is_table(Path(file)) for file in rest)]
    return [f"folders without {kind.many} are not used as classes: {listed(without, most=3)}"] if without else []


def entries(folder: Path) -> tuple[list[Path], list[str]]:
    """The folders in it, sorted by name, and the other files; hidden ones left out."""
    found = sorted((e for e in folder.iterdir() if visible(e.name)), key=lambda e: e.name)
    return [e for e in found if e.is_dir()], [str(e) for e in found if not e.is_dir()]


# ---- labels of files that lie in no class folder -----------------------------------------------------------------


def _label_by_tables(path: Path, found: Found, kind: Kind, label_column: str | None) -> bool:
    """Label the files by tables among the others, and return whether these name the labels."""
    if not found.others:
        return False
    from decentralized.extras.file_tables.label_tables import label_by_tables

    return label_by_tables(path, found, kind, label_column)


def _explain_tables(found: Found, kind: Kind) -> dict[str, str]:
    """Say of each table among the other files why it gives no labels."""
    if not found.others:
        return {}
    from decentralized.extras.file_tables.unused_tables import explain_unused_tables

    return explain_unused_tables(found, kind)


def _label_without_tables(found: Found, kind: Kind, folder_parts: Mapping[str, str]) -> bool:
    """Label the files by their folders, or else by their names, and return whether these give labels. ``folder_parts``:
    the part of each folder, if all have names such as train_images."""
    has_folders = any(sample.label for sample in found.samples)
    if (folder_parts or not has_folders) and _label_by_name(found):
        found.notes += say_parts(folder_parts)
        return True
    if not has_folders:
        return False
    loose = [sample.file for sample in found.samples if not sample.label]
    found.skipped += say_skipped(loose, "not in a class folder", f"{kind.many} outside class folders")
    found.samples = [sample for sample in found.samples if sample.label]
    if folder_parts:
        found.samples = [replace(sample, part="") for sample in found.samples]
        found.notes.append(
            f"the folders {listed(sorted(folder_parts), most=3)} are the classes: if they are parts, give them the "
            "same class folders, or rename them to train, val and test"
        )
    return True


def _leave_out_unsorted(found: Found, kind: Kind, is_of_team: bool) -> None:
    """Leave out a held-out part whose only folder is no class of the training, as in test/images. Other owners may
    train such a class, so in a team only a usual name for unlabelled files counts, and it stops a new run."""
    trained = {spell_plainly(sample.label) for sample in found.samples if sample.part == "train"}
    if len(trained) < 2 and not is_of_team:
        return
    for part in ("val", "test"):
        labels = {sample.label for sample in found.samples if sample.part == part}
        if len(labels) != 1 or spell_plainly(folder := labels.pop()) in trained:
            continue
        where = f"in the {part} folder {displayable(folder)!r}, which is no class of the training"
        if not is_of_team:
            files = [sample.file for sample in found.samples if sample.part == part]
            found.skipped += say_skipped(files, where, f"{kind.many} {where}")
            found.samples = [sample for sample in found.samples if sample.part != part]
        elif UNSORTED.fullmatch(folder):
            advice = "sort them into class folders, or move them away"
            found.notes.append(Note(f"all {part} {kind.many} lie {where}: {advice}", NoteKind.UNCLEAR))


def _label_by_name(found: Found) -> bool:
    """Label the files by what their names begin with, as 7_anna_2.wav or cat.12.jpg do. Return whether all do."""
    names = [re.match(r"\d+(?=[\W_])|[^\W\d_]+", get_stem(sample.file)) for sample in found.samples]
    counts = Counter(name.group() if name else "" for name in names)
    if "" in counts or not 2 <= len(counts) <= len(found.samples) / 2 or min(counts.values()) < 2:
        return False
    found.samples = [replace(s, label=name.group()) for s, name in zip(found.samples, names, strict=True) if name]
    found.notes.append(f"labels are taken from the beginnings of the file names ({listed(sorted(counts), most=3)})")
    return True


def _label_by_only_folder(found: Found, path: Path, kind: Kind) -> bool:
    """Label the files by the one folder that holds them all. Return whether there is one."""
    folder, *others = {Path(sample.file).parent for sample in found.samples}
    if others or folder == path or folder.name.lower() in PARTS:
        return False
    label = unicodedata.normalize("NFC", folder.name)
    found.samples = [replace(sample, label=label) for sample in found.samples]
    found.notes.append(f"all {kind.many} lie in one folder, so their class is {displayable(label)}")
    return True


def _no_labels(found: Found, path: Path, kind: Kind) -> UsageError:
    """Return the refusal of files without labels, which says why a table beside them gives none."""
    start = f"{kind.dataset}: no labels found for the {kind.many} in {path}"
    for file, reason in _explain_tables(found, kind).items():
        return UsageError(f"{start}: {displayable(os.path.relpath(file, path))} is not used ({reason})")
    names = [folder.name for folder in entries(path)[0]]
    parts = [name for name in names if name.lower() in PARTS]
    if len(parts) == 1 and len(names) > 1 and all(sample.part == "train" for sample in found.samples):
        return UsageError(
            f"{start}: {parts[0]} is taken for the training set, and has no class folders; if it is a class, rename it"
        )
    return UsageError(
        f"{start}: there are no folders of two or more classes, no table of labels and no labels in the file names; "
        f"{kind.advice}"
    )
