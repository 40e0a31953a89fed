"""The one record of what is wrong with each sample, from which prunings, corrections and the user's files follow.

- ``--wrong_labels`` relabels or drops the training samples that are called wrong. ``Rule`` says why they are.
- A classifier's default pruning, triage, removes the harmful samples, and then those called wrong unless they help.
  If more samples harm than chance explains (attribution/harm.py), one harms whose influence on the validation loss is
  large and below minus one standard error. One helps above two standard errors.
- ``--train_ratio auto`` removes just these. A given share may end among them, or go on with redundant samples. No class
  and no worker is emptied, and samples without weight count as neither harmful nor wrong there.

label_check.py chooses the rule, and record_store.py caches the record.

Legend: m rows (training, validation, test), k of them, n training and validation samples by id.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum
from functools import cached_property
from typing import NamedTuple

import numpy as np
import torch

from decentralized.attribution.harm import Harm
from decentralized.labels.checked_run import CheckedRun
from decentralized.labels.label_noise import Judgement
from decentralized.utils.registry import Selection

PARTS = ("train", "val", "test")
TRAIN, VAL, TEST = range(3)


class Rule(IntEnum):
    """Name what has decided on a label. The numbers are stored."""

    # Without checked samples, a label is wrong if:
    NOISE_RATES = 0  # the models' outputs and the estimated rates of mistakes make that likelier than not
    MISFILED_BATCH = 1  # many samples with this label clearly look like one other class
    EQUAL_SAMPLES = 2  # copies of the sample outvote it
    OUTLIER = 3  # a regression target lies over five robust deviations from its prediction
    # With them, the last layer is refitted. A label is wrong if another class is likelier, given how cheap labels err:
    COUNTED_MISTAKES = 4  # as counted on the checked samples that have both labels
    ESTIMATED_MISTAKES = 5  # as estimated without such samples
    # A change by that estimate needs one of these too:
    OVERRULED = 6  # the refitted model rejects the label although it has trained on it
    BOTH_CHECKS = 7  # the check without checked samples calls it wrong too
    HARM_BY_KFAC = 8  # it harms by kfac, and is still rejected with half of its memorization left in
    # These labels are not called wrong:
    NO_EVIDENCE = 9  # none of the three holds
    CHECKED = 10  # a person has checked it
    SPARED = 11  # no checked validation sample has its class, and too few have it as their cheap label


class WrongCounts(NamedTuple):
    """Count the validation ``samples`` with both labels, and those whose label is wrong before and after correcting."""

    samples: int
    before: int
    after: int


class JudgeResult(NamedTuple):
    """Hold how well a pretrained judge classifies. ``is_worse``: clearly, than stage 1 on the validation samples.
    ``is_blind``: it is no better than chance, and so calls no label wrong. ``vouching``: how many training images
    vouch for a nearly equal one, in a stored check up to format 16."""

    name: str
    test_accuracy: float
    val_accuracy: float
    stage1_val_accuracy: float
    is_worse: bool
    is_blind: bool = False
    vouching: int = 0


class RowChange(NamedTuple):
    """Say what the stages so far have made of a sample."""

    removal_reason: str = ""
    removed_by: str = ""
    label: int | None = None  # the class that the last check of it has suggested; None without a check
    probability: float | None = None  # of that class
    label_reason: str = ""  # why its label was called wrong
    given_label: int | None = None  # the user's own, by --new_labels


@dataclass(frozen=True)
class SampleRecord:
    """Hold a row for each sample of a run."""

    run: CheckedRun
    part_m: np.ndarray  # places in PARTS
    ids_m: np.ndarray  # sample ids, and numbers of test samples
    worker_m: np.ndarray  # -1 outside training
    labels_m: np.ndarray  # as the data set has them
    judgement: Judgement  # is_wrong_m, its probability expected_m, the label suggested_m, and the deciding rule_m
    conflicts: tuple[np.ndarray, ...] = ()  # the rows of each group of equal samples whose labels differ
    margin_m: np.ndarray | None = None  # the final model's probability of a class, minus that of the likeliest other
    wrong_counts: WrongCounts | None = None
    harm: Mapping[str, Harm] = field(default_factory=dict)  # by id, for each method that has pruned by triage
    removals: Mapping[int, str] | None = None  # why the last pruning has removed each id
    has_check: bool = True  # without a label check, no label is doubted
    failure: str = ""  # why a pruning had to do without it
    judge: JudgeResult | None = None  # if --check_with has replaced the run's own model (pretrained_judge.py)
    changes: Mapping[int, RowChange] = field(default_factory=dict)  # by id, for cleaned.csv (row_verdicts.py)
    seen_tests: int = 0  # test images that show the scene of a training image (related_samples.py)

    @property
    def is_train_m(self) -> np.ndarray:
        """Return which rows are training samples."""
        return self.part_m == TRAIN

    @property
    def are_checks_picked(self) -> bool:
        """Return whether the check has set the checked samples aside, because they are no random draw."""
        checks = self.run.job.dataset.checks
        return checks is not None and checks.are_picked

    @property
    def places_m(self) -> np.ndarray:
        """Return the place of each row in the data set, whose test samples come last."""
        return self.ids_m + len(self.run.job.dataset.targets_n) * (self.part_m == TEST)

    @cached_property
    def is_wrong_n(self) -> np.ndarray:
        """Return which ids are training samples whose label is called wrong."""
        return self.index_by_id(self.judgement.is_wrong_m & self.is_train_m) > 0

    @property
    def doubt_n(self) -> np.ndarray:
        """Return the probability that the label of each id is wrong."""
        return self.index_by_id(self.judgement.expected_m)

    @property
    def margin_n(self) -> np.ndarray:
        """Return the margin of each id."""
        return self.index_by_id(self.margin_m)

    def index_by_id(self, values_m: np.ndarray | None) -> np.ndarray:
        """Return a column as floats [n], with 0 where it has no value."""
        values_n = np.zeros(len(self.run.job.dataset.targets_n))
        if values_m is not None:
            values_n[self.ids_m[self.part_m != TEST]] = values_m[self.part_m != TEST]
        return values_n

    def add_harm(self, method: str, ids_k: np.ndarray, marks: Harm) -> SampleRecord:
        """Return the record with a method's marks of these samples."""
        harm = Harm.none(len(self.run.job.dataset.targets_n))
        harm.is_harmful_m[ids_k], harm.is_helpful_m[ids_k] = marks
        return replace(self, harm={**self.harm, method: harm})

    def add_removals(self, ids_k: np.ndarray, method: str, selection: Selection) -> SampleRecord:
        """Return the record with the first reason that applies to each of these removed samples."""
        reasons = {}
        for i in ids_k.tolist():
            if selection.has_harm_test and method in self.harm and self.harm[method].is_harmful_m[i]:
                reasons[i] = "harmful"
            elif method == "drop" or (selection.has_label_check and self.is_wrong_n[i]):
                reasons[i] = "wrong label"
            elif method == "drop_workers":
                reasons[i] = "worker dropped"
            else:
                reasons[i] = "at random" if method == "random" else "beyond the share"
        return replace(self, removals=reasons)

    @cached_property
    def is_conflict_m(self) -> np.ndarray:
        """Return which samples equal one with another label."""
        is_conflict_m = np.zeros(len(self.ids_m), bool)
        for places_k in self.conflicts:
            is_conflict_m[places_k] = True
        return is_conflict_m

    @cached_property
    def confused_class_m(self) -> np.ndarray:
        """Return the class that each sample of a possibly misfiled batch looks like, and -1 for all others."""
        class_m = np.full(len(self.ids_m), -1)
        for batch in self.judgement.batches:
            if not batch.is_clear:  # a clear one is called wrong, and has a suggestion
                class_m[batch.places_k] = batch.suggested
        return class_m

    @property
    def is_first_m(self) -> np.ndarray:
        """Return which samples precede all others in the ranking: in a conflict, called wrong, or confused."""
        return self.is_conflict_m | self.judgement.is_wrong_m | (self.confused_class_m >= 0)

    @cached_property
    def order_m(self) -> np.ndarray:
        """Return the places of the samples, most suspicious first: equal samples with different labels, then the other
        samples that are called wrong, then those of a confusion, then the rest."""
        judgement = self.judgement
        return np.lexsort((-judgement.suspicion_m, ~self.is_first_m, ~judgement.is_wrong_m, ~self.is_conflict_m))

    @property
    def trust_m(self) -> np.ndarray:
        """Return the rank of each sample, from the least trusted: all that are called wrong precede all others."""
        return np.argsort(np.lexsort((-self.judgement.suspicion_m, ~self.judgement.is_wrong_m)))

    def take_inputs(self, places_k: np.ndarray) -> torch.Tensor:
        """Return the inputs of some samples, as the data set holds them."""
        data = self.run.job.dataset
        of_part = data.inputs_n, data.inputs_n, data.test_inputs_m
        return torch.stack([of_part[self.part_m[i]][self.ids_m[i]] for i in places_k])
