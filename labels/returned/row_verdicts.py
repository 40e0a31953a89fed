"""Join the verdicts of a label check with those of the stages before it, in the words of cleaned.csv.

Legend: s training, validation and test samples of the data set, in this order.
"""

from __future__ import annotations

import math

import numpy as np
import torch

from decentralized.labels.label_listing import cannot_tell
from decentralized.labels.sample_record import RowChange, Rule, SampleRecord
from decentralized.training.core.prepared_job import Job

RULE_WORDS = {
    Rule.NOISE_RATES: "the model's predictions contradict the label",
    Rule.MISFILED_BATCH: "many samples with this label look like one other class",
    Rule.EQUAL_SAMPLES: "copies of the sample have another label",
    Rule.COUNTED_MISTAKES: "the checked samples show such mistakes",
    Rule.ESTIMATED_MISTAKES: "a model fitted to the checked samples contradicts the label",
    Rule.OVERRULED: "the refitted model rejects the label although it trained on it",
    Rule.BOTH_CHECKS: "the checks with and without checked samples both reject the label",
    Rule.HARM_BY_KFAC: "the refitted model rejects the label, and kfac finds it harmful",
}


def judge_rows(record: SampleRecord) -> dict[int, RowChange]:
    """Return the verdicts by place in the data set. A sample that this check has not seen keeps its earlier one."""
    rows = dict(record.changes)
    if not record.has_check:
        return rows
    labels_s, confidence_s = list_corrected_labels(record)
    labels, confidences = labels_s.tolist(), confidence_s.tolist()  # NumPy is slow with single numbers
    unchanged = RowChange()
    for row, place in enumerate(record.places_m.tolist()):
        earlier = rows.get(place, unchanged)
        label = labels[place]
        if record.judgement.is_wrong_m[row]:
            reason = describe_rule(record, row)
        else:  # it may be right because an earlier stage has corrected it
            reason = earlier.label_reason if earlier.label == label else ""
        probability = None if math.isnan(confidences[place]) else confidences[place]
        rows[place] = earlier._replace(label=label, probability=probability, label_reason=reason)
    return rows


def describe_rule(record: SampleRecord, row: int) -> str:
    """Return why a check calls a label wrong."""
    rule = Rule.NOISE_RATES if record.judgement.rule_m is None else record.judgement.rule_m[row]
    words = RULE_WORDS.get(rule, RULE_WORDS[Rule.NOISE_RATES])
    return f"{words} (judge: {record.judge.name})" if record.judge else words


def list_labels(job: Job) -> np.ndarray:
    """Return the labels [s] of a job."""
    return torch.cat([job.dataset.targets_n, job.dataset.test_targets_m]).numpy()


def list_corrected_labels(record: SampleRecord) -> tuple[np.ndarray, np.ndarray]:
    """Return the suggested labels [s], and their probabilities [s]. These are NaN where the check cannot tell."""
    labels_s = list_labels(record.run.job)
    labels_s[record.places_m] = record.judgement.suggested_m
    confidence_s = np.full(len(labels_s), np.nan)
    if not cannot_tell(record):
        confidence_s[record.places_m] = record.judgement.confidence_m
    return labels_s, confidence_s
