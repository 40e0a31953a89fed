"""Say what to do with each worker's data, and why. This makes the table of workers.csv.

The verdict (worker_harm.py) sees a worker as a whole. One with many wrong labels can still help, if it alone holds a
class. So the advice also reads the label check. That check also doubts right labels, of a class that the model has
learned badly. So a worker's suspect labels are compared with those of the others in the same classes.
They must also exceed the others' plain share: under skew, a label that a worker seldom has is mostly a wrong one, even
if all workers err alike.

Legend: N workers, C classes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import pandas as pd

from decentralized.attribution.disputes import Dispute
from decentralized.attribution.worker_harm import WorkerVerdict, find_judged_classes

KEEP, CLEAN, DROP = "keep", "clean", "drop"
CLEAR_EXCESS = 0.05  # of a worker's samples; clean workers reached 0.01, and those with 40 % wrong labels 0.14
MANY_SUSPECTS = 0.1  # of the samples of a harmful worker, or of a real owner
SIGNIFICANCE = 2.5  # standard errors of a count, so that a few labels of a tiny shard are chance
MOSTLY_WRONG = 0.5  # share of suspect labels from which a harmful worker has too few right ones to keep
TOO_LITTLE = 0.1  # of a class; if the others have less, a worker is the only one to teach it
MAIN_CLASSES = 3
COLUMNS = (
    "worker", "score", "low", "high", "is_harmful", "others_score", "relative_misfit", "samples", "suspect_share",
    "main_classes", "advice", "reason",
)  # fmt: skip


class Profiles(NamedTuple):
    """Hold what is known of the workers beside their scores. What is unknown is NaN, or empty."""

    names: Sequence[str]
    size_N: np.ndarray
    suspects_N: np.ndarray
    main_classes: Sequence[str]
    class_names: Sequence[str]
    excess_N: np.ndarray  # see count_excess
    sole_classes: Sequence[str]  # see name_sole_class


def count_excess(counts_NC: np.ndarray, suspects_NC: np.ndarray) -> np.ndarray:
    """Return how many more suspect labels [N] each worker has than the others' rates would give it.

    A worker with a clear excess would hide a second one, so it does not count among the others."""
    size_N1, suspects_N1 = counts_NC.sum(1, keepdims=True), suspects_NC.sum(1, keepdims=True)

    def compare(is_usual_N: np.ndarray) -> np.ndarray:
        by_class_N = compare_with_others(counts_NC, suspects_NC, is_usual_N)
        return np.minimum(by_class_N, compare_with_others(size_N1, suspects_N1, is_usual_N))

    excess_N = compare(np.ones(len(counts_NC), bool))
    return compare(~(excess_N >= CLEAR_EXCESS * size_N1[:, 0]))


def compare_with_others(counts_NC: np.ndarray, sums_NC: np.ndarray, is_usual_N: np.ndarray) -> np.ndarray:
    """Return each worker's sum [N], minus what its samples would have at the other usual workers. A class does not
    count if these have too little of it."""
    others_NC = is_usual_N @ counts_NC - is_usual_N[:, None] * counts_NC
    other_sums_NC = is_usual_N @ sums_NC - is_usual_N[:, None] * sums_NC
    expected_NC = counts_NC * other_sums_NC / np.maximum(others_NC, 1)
    is_judged_NC = np.array(list(map(find_judged_classes, others_NC, others_NC + counts_NC)))
    return ((sums_NC - expected_NC) * is_judged_NC).sum(1)


def name_main_classes(counts_C: np.ndarray, total_C: np.ndarray | None, names: Sequence[str]) -> str:
    """Return the classes of which a worker holds the largest shares. Without the totals, its largest classes."""
    share_C = counts_C if total_C is None else counts_C / np.maximum(total_C, 1)
    largest = [c for c in np.argsort(-share_C, kind="stable")[:MAIN_CLASSES] if counts_C[c]]
    return "; ".join(names[c] if total_C is None else f"{names[c]} ({100 * share_C[c]:.0f} %)" for c in largest)


def name_sole_class(others_C: np.ndarray, total_C: np.ndarray, names: Sequence[str]) -> str:
    """Return a class that only one worker teaches, or nothing. ``others_C``: what all the others have of the totals."""
    return next((name for c, name in enumerate(names) if others_C[c] < TOO_LITTLE * total_C[c]), "")


def tabulate_workers(profiles: Profiles, verdict: WorkerVerdict | None) -> pd.DataFrame:
    """Return a row for each worker. Without a verdict, it has no scores and no advice."""
    columns = {
        "worker": profiles.names,
        "samples": profiles.size_N,
        "suspect_share": profiles.suspects_N / np.maximum(profiles.size_N, 1),
        "main_classes": profiles.main_classes,
    }
    if verdict is not None:
        columns |= dict(zip(COLUMNS[1:7], verdict[:6], strict=True))
        advice = [advise(profiles, verdict, k) for k in range(len(profiles.names))]
        columns["advice"], columns["reason"] = zip(*advice, strict=True)
    return pd.DataFrame(columns, columns=COLUMNS)


def advise(profiles: Profiles, verdict: WorkerVerdict, k: int) -> tuple[str, str]:
    """Return the advice for a worker, and its reason."""
    share = profiles.suspects_N[k] / max(profiles.size_N[k], 1)
    suspects = describe_many_suspects(profiles, verdict, k)
    if verdict.is_harmful_N[k]:
        if sole_class := profiles.sole_classes[k]:
            reason = f"its data harm, but it alone teaches class {sole_class}"
            return (CLEAN, f"{reason}; {suspects}") if suspects else (KEEP, reason)
        dispute = next((one for one in verdict.disputes if k in one.owners), None)
        if dispute and dispute.is_minority:
            return DROP, f"{describe_mistake(dispute, profiles.class_names)}, unlike most owners"
        if not suspects or share >= MOSTLY_WRONG:
            cause = "clearly negative" if verdict.high_N[k] < 0 else "negative with a poor fit"
            return DROP, f"its score is {cause}, and clearly below the others'"
    if suspects:
        return CLEAN, suspects
    if any(k in (*one.owners, *one.opponents) for one in verdict.disputes if not one.is_minority):
        return KEEP, "other owners contradict its labels; only trusted labels can decide"
    reason = "its score is positive" if verdict.score_N[k] > 0 else "its score is too uncertain to show harm"
    if verdict.high_N[k] < 0:
        reason = "its score is not clearly below the others'"
    return KEEP, reason if np.isfinite(share) else f"{reason}; its labels were not checked"


def describe_many_suspects(profiles: Profiles, verdict: WorkerVerdict, k: int) -> str:
    """Return the numbers by which a worker has many suspect labels, or nothing if it has not."""
    size = max(profiles.size_N[k], 1)
    suspects = profiles.suspects_N[k]
    excess = profiles.excess_N[k]
    words = f"{100 * suspects / size:.0f} % of its labels are suspect"
    if excess >= CLEAR_EXCESS * size and excess > SIGNIFICANCE * np.sqrt(suspects):
        return f"{words}, {100 * excess / size:.0f} points more than the others' rates explain"
    if not suspects >= MANY_SUSPECTS * size:
        return ""
    if verdict.is_harmful_N[k]:  # its wrong labels may make up most of a class, which then has no excess
        return f"{words}, and its data harm the others"
    if np.isnan(excess) and verdict.misfit_N[k] > 1:  # a real owner knows only how well the others' samples are fitted
        return f"{words}, and the model fits them worse than the others'"
    return ""


def describe_mistake(dispute: Dispute, class_names: Sequence[str]) -> str:
    """Return what the owners of a dispute do."""
    return f"labels class {class_names[dispute.other_label]} as {class_names[dispute.label]}"
