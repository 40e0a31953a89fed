"""Give labelled files or texts their parts, and draw a test set where nothing names one.

The classes of the parts are compared here too. What was decided is in ``notes``, what was not used in ``skipped``.
"""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from decentralized.data.core.file_search import listed, say_skipped
from decentralized.data.labelling.part_names import VALIDATION_AS_TEST, name_part_by_first_word, name_parts
from decentralized.data.labelling.sample_list import Found, Kind, get_stem
from decentralized.data.labelling.spellings import check_shared_classes, match_spellings, spell_plainly
from decentralized.utils.decoding import read_decoded
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note, NoteKind, get_fact

if TYPE_CHECKING:
    from decentralized.data.core.sample_ties import Ties

TEST_SHARE = 0.2  # of each class, where nothing says which samples are for testing


def divide(path: Path, found: Found, kind: Kind, by_hand: bool = True, is_of_team: bool = False) -> None:
    """See to it that each sample has a part and that there are tests, and leave out classes that nothing is learned of.
    ``by_hand``: parts are folders that people fill, so that other classes in one of them may be a slip. A draw of test
    samples needs their content: where ``found.needs_test`` is true, the reader calls :func:`draw_test_samples`.
    ``is_of_team``: other owners may train a class that only the held-out samples have."""
    tested = any(sample.part == "test" for sample in found.samples)
    if not any(sample.part for sample in found.samples):
        _part_by_lists(found)
    if not any(sample.findings for sample in found.samples):
        _match_held_out_classes(found, is_of_team)
    parts = {sample.part for sample in found.samples}
    found.is_test_drawn = not parts & {"val", "test"}
    if "test" not in parts and "val" in parts:
        found.samples = [replace(s, part="test" if s.part == "val" else s.part) for s in found.samples]
        found.notes.append(VALIDATION_AS_TEST)
    elif found.is_test_drawn:
        found.samples = [replace(sample, part="train") for sample in found.samples]
        return
    if is_of_team:
        found.notes += _say_untrained(found, kind) + _say_untested(found, kind)
    else:
        _check_classes(path, found, kind, tested and by_hand)


def draw_test_by_name(path: Path, found: Found, kind: Kind) -> None:
    """Keep a share of each class for testing, without reading the files."""
    import torch

    from decentralized.data.core.holdout import split_validation

    found.samples.sort(key=lambda sample: (sample.label, sample.file.replace(os.sep, "/")))
    number = {label: i for i, label in enumerate(sorted({sample.label for sample in found.samples}))}
    labels_n = torch.tensor([number[sample.label] for sample in found.samples])
    test = set(split_validation(labels_n, TEST_SHARE, seed=0)[1].tolist())
    found.samples = [replace(s, part="test" if i in test else "train") for i, s in enumerate(found.samples)]
    found.notes.append(_say_drawn(found, kind))
    _check_classes(path, found, kind, False)


def _match_held_out_classes(found: Found, is_of_team: bool) -> None:
    """Give validation and test samples the spelling of the training labels. Refuse a part that has only other ones."""
    trained = {sample.label for sample in found.samples if sample.part not in ("val", "test")}
    matches, notes = match_spellings(trained, {sample.label for sample in found.samples})
    if matches:
        found.samples = [replace(sample, label=matches.get(sample.label, sample.label)) for sample in found.samples]
        found.notes += notes
    fewest_tested = 2 if is_of_team else 1  # alone, samples of untrained classes are left out, and tests are needed
    for part, fewest in (("val", 2), ("test", fewest_tested)):
        check_shared_classes(trained, {sample.label for sample in found.samples if sample.part == part}, part, fewest)


def _part_by_lists(found: Found) -> None:
    """Give the samples the parts that text files beside the classes list, as testing_list.txt does."""
    parts: dict[str, str] = {}
    lists = []
    stems = {file: get_stem(file) for file in found.others if file.lower().endswith(".txt")}
    longer = name_parts(set(stems.values()))
    for file, stem in stems.items():
        part = name_part_by_first_word(stem) or longer.get(stem)
        if part in ("val", "test"):
            lists.append(file)
            lines = read_decoded(file).splitlines()
            lines = [line.replace("\\", "/") for line in lines]
            parts |= {_end(line.strip()): part for line in lines if line.strip()}
    ends = [_end(sample.file) for sample in found.samples]
    if "test" not in {parts.get(end) for end in ends}:
        return
    found.samples = [replace(s, part=parts.get(end, "train")) for s, end in zip(found.samples, ends, strict=True)]
    training_lists = [file for file, stem in stems.items() if longer.get(stem) == "train"]
    found.others = [file for file in found.others if file not in (*lists, *training_lists)]
    held_out = "the validation and test sets are" if "val" in parts.values() else "the test set is"
    found.notes.append(f"{held_out} listed in {listed(list(map(os.path.basename, lists)), most=2)}")


def _end(file: str) -> str:
    """'class/name' of a file, as lists have it."""
    return os.path.splitext("/".join(file.replace(os.sep, "/").split("/")[-2:]))[0]


def draw_test_samples(found: Found, kind: Kind, ties: Ties) -> None:
    """Keep a fifth of each class for testing, by the digest of each sample. Tied samples stay on one side."""
    number = {label: i for i, label in enumerate(sorted({sample.label for sample in found.samples}))}
    strata_k = np.array([number[sample.label] for sample in found.samples])
    is_test_k = ties.draw_test(strata_k, TEST_SHARE)
    pairs = zip(found.samples, is_test_k, strict=True)
    found.samples = [replace(sample, part="test") if is_test else sample for sample, is_test in pairs]
    notes = _say_drawn(found, kind), *_say_untested(found, kind)
    found.notes += [Note(note, NoteKind.DRAWN_TEST, get_fact(note)) for note in notes]


def _say_drawn(found: Found, kind: Kind) -> str:
    count = sum(sample.part == "test" for sample in found.samples)
    fact = (
        f"{count:,} of {len(found.samples):,} {kind.many} are held out at random as the test set, the same in "
        "every run"
    )
    return Note(f"{fact}; {kind.test_advice}", fact=fact)


def _say_untested(found: Found, kind: Kind) -> list[str]:
    train, test = ({sample.label for sample in found.samples if sample.part == part} for part in ("train", "test"))
    tested = set(map(spell_plainly, test))  # spellings may become one class
    untested = sorted(name for name in train if spell_plainly(name) not in tested)
    return [f"classes without test {kind.many}: {listed(untested, most=3)}"] if untested else []


def _say_untrained(found: Found, kind: Kind) -> list[str]:
    trained = {sample.label for sample in found.samples if sample.part == "train"}
    names = listed(sorted({sample.label for sample in found.samples} - trained), most=3)
    return [f"classes without training {kind.many} here, which other owners must train: {names}"] if names else []


def _check_classes(path: Path, found: Found, kind: Kind, in_folders: bool) -> None:
    """Leave out files of classes that nothing is learned of, and say which classes are not tested. Raises UsageError
    where the folders of the parts name other classes: it may be a slip."""
    train, val, test = ({s.label for s in found.samples if s.part == part} for part in ("train", "val", "test"))
    if in_folders and not test | val <= train:  # the name of a class may be misspelled in one of them
        odd = sorted((train ^ test) | (val - train))
        raise UsageError(
            f"{kind.dataset}: these classes are missing in train or test of {path}: {listed(odd, most=10)}; "
            f"{kind.advice}"
        )
    untrained = [sample.file for sample in found.samples if sample.label not in train]
    found.skipped += say_skipped(untrained, "of a class without training files", f"{kind.many} of untrained classes")
    found.samples = [sample for sample in found.samples if sample.label in train]
    found.notes += _say_untested(found, kind)
