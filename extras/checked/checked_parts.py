"""Decide which samples train, validate and test if some are checked. A group lies in one part only.

Legend: n training and validation samples, m test samples, s = n + m, G groups, k some of them.
"""

from __future__ import annotations

import numpy as np

from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.random import numpy_rng
from decentralized.utils.wording import count_noun

JUDGES = ("val", "test")


def assign_parts(asked_s: np.ndarray, group_s: np.ndarray, is_checked_s: np.ndarray) -> tuple[np.ndarray, list[str]]:
    """Return train, val, test or unused for each sample [s], and notes. ``asked_s`` has these words too, or '' for a
    checked sample that may validate or test."""
    # 1. A group with a judging sample judges. It has the part that the first of them asks for.
    is_marked_s = np.isin(asked_s, JUDGES)
    is_judge_s = is_marked_s | (asked_s == "")
    part_G = np.full(group_s.max() + 1, "train", dtype=object)
    part_G[group_s[is_judge_s]] = ""
    marked_k, first_k = np.unique(group_s[is_marked_s], return_index=True)
    part_G[marked_k] = asked_s[is_marked_s][first_k]
    moved_count = (part_G[group_s] != asked_s)[is_marked_s].sum()

    # 2. Half of the open groups validate, and half test. All are open if one of these parts would be empty.
    if not (part_G == "").any() and not set(JUDGES) <= set(part_G):
        part_G[marked_k] = ""
    open_k = numpy_rng("halves of the checked samples").permutation(np.flatnonzero(part_G == ""))
    part_G[open_k[::2]] = "val"
    part_G[open_k[1::2]] = "test"

    # 3. The other samples of these groups must not train. They cannot judge either: they are unchecked, or picked.
    part_s = np.where(is_judge_s, part_G[group_s], asked_s)
    is_leaving_s = (asked_s == "train") & (part_G[group_s] != "train")
    part_s[is_leaving_s] = "unused"
    _check_parts(part_s, has_groups=len(part_G) < len(part_s))

    notes = []
    if count := (asked_s == "unused").sum():
        samples = count_noun(count, "untrusted validation or test sample")
        notes.append(f"{samples} neither train nor judge: check them, or move them to the training data")
    reason = "for sharing a group with a validation or test row"
    if count := (is_leaving_s & ~is_checked_s).sum():
        notes.append(f"the training loses {count_noun(count, 'untrusted row')} {reason}: verify whole groups")
    if count := (is_leaving_s & is_checked_s).sum():
        notes.append(f"the training loses {count_noun(count, 'trusted row')} {reason}")
    if moved_count:
        notes.append(f"{count_noun(moved_count, 'trusted row')} moved between val and test, to keep each group whole")
    return part_s, notes


def _check_parts(part_s: np.ndarray, has_groups: bool) -> None:
    """Refuse an empty part."""
    flag = name_flag("checked_labels")
    if not set(JUDGES) <= set(part_s):
        if np.isin(part_s, JUDGES).sum() > 1 and has_groups:
            raise UsageError(f"{flag}: too few groups have trusted rows to validate and to test: verify more groups.")
        raise UsageError(
            f"{flag}: too few trusted samples can judge, since those marked train only get their label: mark a random "
            "sample of them val and test in the column split, or leave these cells empty."
        )
    if "train" in part_s:
        return
    if has_groups:
        raise UsageError(
            f"{flag}: every group has a trusted row, so none is left to train on: mark the rows of most groups train "
            "in a column split."
        )
    raise UsageError(f"{flag}: all samples are trusted, so none is left to train on: mark some train in split.")
