"""Merge classes whose names differ only in spelling, such as Yes and yes, unless the inputs tell them apart.

They do for the letters A and a, or the genotypes Aa and aa. The test labels have no say. Held-out labels often come
from other hands, and get the spelling of the training labels.

Legend: n training samples, k of them, C classes, F features, T tokens.
"""

from __future__ import annotations

import re
import unicodedata
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

import numpy as np
import torch

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.file_search import listed
from decentralized.data.tasks.classification import Classification
from decentralized.utils.errors import UsageError

ANSWERS = {"yes", "no", "true", "false"}  # have one meaning, even if each site spells them in its own way
FEWEST, MOST = 5, 300  # samples of a spelling that are compared
MOST_PIXELS = 4096
TOKEN_BINS = 1024
APART = 0.8  # AUROC
CHANCE = 0.001  # of so high an AUROC between samples of one class
BETWEEN_WORDS = re.compile(r"(?<=\w)[\s_-]+(?=\w)")


def group_spellings(names: Iterable[str]) -> list[list[str]]:
    """Return the groups of names that differ only in letter case, or in what separates their words."""
    groups = defaultdict(list)
    for name in sorted(names):
        groups[spell_plainly(name)].append(name)
    return [group for group in groups.values() if len(set(group)) > 1]


def merge_spellings(data: Arrays) -> Arrays:
    """Return the data with one class for each group of spellings, and with notes on all such groups."""
    names = data.task.names
    groups = group_spellings(names)
    if not groups:
        return data
    if not isinstance(data.task, Classification):
        return replace(data, notes=(*data.notes, say_separate(groups)))
    are_apart = [are_told_apart(data, group) for group in groups]
    counts = dict(zip(names, data.targets_n.bincount(minlength=len(names)).tolist(), strict=True))
    new_names, notes = choose_spellings(groups, are_apart, counts)
    return replace(_merge_classes(data, new_names), notes=(*data.notes, *notes))


def choose_spellings(
    groups: Sequence[Sequence[str]], are_apart: Sequence[bool], counts: Mapping[str, int]
) -> tuple[dict[str, str], list[str]]:
    """Return the commonest spelling for each name that is merged, and notes."""
    # Where A and a differ, C and c are two classes as well, although they look alike.
    has_cased_letters = any(is_apart and len(group[0]) == 1 for group, is_apart in zip(groups, are_apart, strict=True))
    new_names: dict[str, str] = {}
    separate_groups = []
    for group, is_apart in zip(groups, are_apart, strict=True):
        if is_apart or (has_cased_letters and len(group[0]) == 1):
            separate_groups.append(group)
        else:
            commonest = max(group, key=counts.__getitem__)
            new_names |= {name: commonest for name in group if name != commonest}
    notes = []
    if new_names:
        pairs = listed([f"{name!r} is {new_name!r}" for name, new_name in new_names.items()], most=3)
        notes.append(f"labels that differ only in spelling are one class: {pairs}")
    if separate_groups:
        notes.append(f"{say_separate(separate_groups)}, since their inputs differ")
    return new_names, notes


def say_separate(groups: Sequence[Sequence[str]]) -> str:
    """Say that these spellings are not merged."""
    names = [" and ".join(map(repr, group)) for group in groups]
    return f"labels that differ only in spelling stay separate: {listed(names, most=3)}"


def _merge_classes(data: Arrays, new_names: Mapping[str, str]) -> Arrays:
    """Return the data in which some classes have joined those of their new names."""
    old_names = data.task.names
    names = [name for name in old_names if name not in new_names]
    number = {name: c for c, name in enumerate(names)}
    number_C = torch.tensor([number[new_names.get(name, name)] for name in old_names])
    reading = dict(data.reading)
    if isinstance(reading.get("labels"), list):  # a program's own label for each class
        reading["labels"] = [reading["labels"][old_names.index(name)] for name in names]
    return replace(
        data,
        task=Classification(names),
        targets_n=number_C[data.targets_n],
        test_targets_m=number_C[data.test_targets_m],
        reading=reading,
    )


def are_told_apart(data: Arrays, group: Sequence[str]) -> bool:
    """Return whether the training inputs tell the commonest of some spellings from another one."""
    if spell_plainly(group[0]) in ANSWERS:
        return False
    rng = np.random.default_rng(0)
    classes = [c for c, name in enumerate(data.task.names) if name in group]
    ids = [rng.permutation(np.flatnonzero(data.targets_n.numpy() == c))[:MOST] for c in classes]
    ids = sorted((ids_k for ids_k in ids if len(ids_k) >= FEWEST), key=len, reverse=True)
    features = [_take_features(data, ids_k) for ids_k in ids]
    return any(_are_separable(features[0], other_kF) for other_kF in features[1:])


def _take_features(data: Arrays, ids_k: np.ndarray) -> np.ndarray:
    """Return some samples as rows [k, F]: their numbers, some of their pixels, or how often they have each token."""
    inputs_kF = data.inputs_n[ids_k].flatten(1)
    if data.vocabulary:
        tokens_kT = inputs_kF.long()
        pairs_kT = 257 * tokens_kT + tokens_kT.roll(1, dims=1)  # single bytes say little
        bins_kT = torch.cat([tokens_kT, pairs_kT], dim=1) % TOKEN_BINS
        inputs_kF = torch.zeros(len(ids_k), TOKEN_BINS).scatter_add(1, bins_kT, torch.ones(bins_kT.shape))
    elif data.pictures:
        inputs_kF = inputs_kF[:, :: inputs_kF.shape[1] // MOST_PIXELS + 1]
    return inputs_kF.float().nan_to_num(nan=-1e9, posinf=1e9, neginf=-1e9).numpy()


def _are_separable(first_kF: np.ndarray, second_kF: np.ndarray) -> bool:
    """Return whether a random forest tells two sets of samples apart, judged on its out-of-bag samples."""
    from scipy.stats import mannwhitneyu
    from sklearn.ensemble import RandomForestClassifier

    is_second_k = np.repeat([False, True], [len(first_kF), len(second_kF)])
    forest = RandomForestClassifier(40, oob_score=True, random_state=0)
    score_k = forest.fit(np.concatenate([first_kF, second_kF]), is_second_k).oob_decision_function_[:, 1]
    test = mannwhitneyu(score_k[is_second_k], score_k[~is_second_k], alternative="greater")
    return bool(test.statistic >= APART * len(first_kF) * len(second_kF) and test.pvalue < CHANCE)


def match_spellings(trained: Collection[str], held_out: Collection[str]) -> tuple[dict[str, str], list[str]]:
    """Return the training label that each other held-out label stands for, and a note. The two may differ in letter
    case, and in what separates their words."""
    spellings = defaultdict(list)
    for name in trained:
        spellings[spell_plainly(name)].append(name)
    candidates = {name: spellings[spell_plainly(name)] for name in sorted(set(held_out) - set(trained))}
    matches = {name: names[0] for name, names in candidates.items() if len(names) == 1}
    pairs = listed([f"{name!r} is {match!r}" for name, match in matches.items()], most=3)
    return matches, [f"validation and test labels get the spelling of the training labels: {pairs}"] if matches else []


def spell_plainly(name: str) -> str:
    """Return a label without its letter case, and with blanks between its words."""
    return BETWEEN_WORDS.sub(" ", unicodedata.normalize("NFKC", name).casefold()).strip().rstrip(".")


def check_shared_classes(trained: Collection[str], held_out: Collection[str], part: str, fewest: int = 2) -> None:
    """Refuse a part of at least ``fewest`` classes, none of which is trained."""
    if min(len(trained), len(held_out)) >= fewest and set(trained).isdisjoint(held_out):
        raise UsageError(
            f"the {'validation' if part == 'val' else part} samples have the labels {listed(sorted(held_out), most=5)}"
            f", but the training samples {listed(sorted(trained), most=5)}: write the same classes in both"
        )
