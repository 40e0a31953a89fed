"""Find the parts that folders, files, keys and cells name, and say what follows where only two parts are given."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from decentralized.data.core.file_search import listed
from decentralized.data.labelling.sample_list import PARTS
from decentralized.utils.process.notes import Note, NoteKind

THREE_PARTS = "give train, val and test (as folders, files, a column split or keys of a dictionary)"
VALIDATION_AS_TEST = Note(
    "the validation samples are the test set: their labels judge the result, and held-out training labels decide the "
    f"scores; to choose both, {THREE_PARTS}",
    NoteKind.VALIDATION_AS_TEST,
)
WITHOUT_TEST = (
    "the validation labels decide the scores, but these held-out training labels judge the result; to choose both, "
    f"{THREE_PARTS}"
)
WITHOUT_VALIDATION = (
    "there is no validation set: held-out training labels decide the scores, and the test labels judge the result; to "
    f"choose both, {THREE_PARTS}"
)
WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")  # also of cleanTest
JOINED = re.compile(r"(?:set|data)$")  # as in trainset


def name_parts(names: Collection[str]) -> dict[str, str]:
    """Return the part of each name that stands for one. The names lie side by side, as the folders of a folder do.

    A longer name, such as clean_val, must mention one part, in a word that not all names have. Since blood_test may be
    no part, another name must mention train. Only a first word, as in test_2024, counts without that."""
    words = {name: [JOINED.sub("", word.lower()) for word in WORD.findall(name)] for name in names}
    shared = Counter(next(iter(words.values()), []))
    for own_words in words.values():
        shared &= Counter(own_words)
    mentions = {}
    for name, own_words in words.items():
        parts = {PARTS[word] for word in Counter(own_words) - shared if word in PARTS}
        if name.lower() in PARTS:
            mentions[name] = PARTS[name.lower()]
        elif len(parts) == 1:
            mentions[name] = parts.pop()
    if "train" in mentions.values():
        return mentions
    leaves_training = len(mentions) < len(words)
    begins_with_part = {name: leaves_training and words[name][0] in PARTS for name in mentions}
    return {name: part for name, part in mentions.items() if name.lower() in PARTS or begins_with_part[name]}


def name_part_by_first_word(name: str) -> str:
    """Return the part that a table or a list begins with, as testing_list.txt does; '' for other names."""
    return PARTS.get(re.split(r"[\W_]", name.lower())[0], "")


def name_all_parts(names: Collection[str]) -> dict[str, str]:
    """Return the part of each name, if all stand for parts and these include train and another; else nothing."""
    parts = name_parts(names)
    is_whole = len(parts) == len(set(names)) and set(parts.values()) > {"train"}
    return parts if is_whole else {}


def name_part_folders(names: Collection[str]) -> dict[str, str]:
    """Return the parts among folders that could also be owners. Longer names count only if all folders are parts."""
    exact = {name: PARTS[name.lower()] for name in names if name.lower() in PARTS}
    return exact | name_all_parts(names)


def name_part_keys(keys: Collection[str]) -> dict[str, str]:
    """Return the parts among the keys of a dictionary, which could also be owners. Longer keys count beside the key
    train, or if each is another part."""
    exact = {key: PARTS[key.lower()] for key in keys if key.lower() in PARTS}
    if "train" in exact.values():
        return exact | {key: part for key, part in name_parts(keys).items() if part not in exact.values()}
    parts = name_all_parts(keys)
    return parts if len(set(parts.values())) == len(parts) > 0 else exact


def say_parts(parts: Mapping[str, str]) -> list[str]:
    """Return a note on the longer names that are taken for parts, if any samples are held out."""
    longer = {name: part for name, part in parts.items() if name.lower().partition(".")[0] not in PARTS}
    if not longer or set(parts.values()) <= {"train"}:
        return []
    names = {part: [name for name in longer if longer[name] == part] for part in ("train", "val", "test")}
    meanings = "; ".join(f"{part}: {listed(own, most=2)}" for part, own in names.items() if own)
    return [f"these names are taken for parts ({meanings}); rename what is none"]


def say_unknown_part(
    column: str, cells: Iterable[str], places: Iterable[str], parts: Mapping[str, str] = PARTS
) -> list[Note]:
    """Return a note on the first value of a split column that is not train, val or test. Such a column cannot split
    the data, so the note stops a new run. ``places``: where each cell lies."""
    cells = list(cells)
    counts = Counter(cell.lower() for cell in cells if cell)
    named_parts = {parts[word] for word in counts if word in parts}
    training_count = sum(count for word, count in counts.items() if parts.get(word) == "train")
    if len(named_parts) < 2 and 2 * training_count <= counts.total():
        return []
    for cell, place in zip(cells, places, strict=True):
        if cell and cell.lower() not in parts:
            fact = f"{place}: {cell[:40]!r} in the column {column!r} is not train, val or test"
            advice = "correct or delete such rows, or rename the column if it is no split"
            return [Note(f"{fact}: {advice}", NoteKind.UNCLEAR)]
    return []


def find_parts(name: str) -> set[str]:
    """Return the parts that a name such as y_train.csv or test_images mentions."""
    return {PARTS[word] for word in re.findall("[a-z]+", name.lower()) if word in PARTS}
