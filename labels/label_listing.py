"""Say what a check of labels has found: as a table of all samples, as sentences, and as the record for the report.

Legend: m samples, k of them, C findings or values.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import pandas as pd
from scipy.stats import binomtest

from decentralized.attribution.method import has_own_test
from decentralized.data.core.file_search import listed
from decentralized.data.tasks.task import Task
from decentralized.labels.checked_run import has_photographs
from decentralized.labels.checked_samples import FEWEST_TO_REFIT, can_refit, find_checked
from decentralized.labels.label_check import has_rows
from decentralized.labels.misfiled_batches import Batch
from decentralized.labels.sample_record import PARTS, TEST, VAL, Rule, SampleRecord, WrongCounts
from decentralized.storage.formats import FORMAT
from decentralized.storage.pruning_sentences import (
    OTHER_NAMES_OF_IF,
    USE_PICKED,
    describe_judge,
    format_share,
    spell_method,
)
from decentralized.training.core.prepared_job import Job
from decentralized.utils.registry import AUTO, Share
from decentralized.utils.statistics import measure_detection
from decentralized.utils.wording import count_noun

RECORDED = 50  # of the most suspicious samples, for the report
NEXT_TO_NONE = 3, 0.005  # a number and a share of wrong labels, below both of which there seem to be none
MOST_BATCHES = 5  # that are named
WEAK_REFIT = 0.6  # the mean probability of a held-out checked label
FEW_SIMILAR, MANY_SIMILAR = 0.04, 0.1  # shares of the images; CIFAR's own look-alikes are 2 %
DOMINANT = 10  # times the variance of the other values


def tabulate_labels(check: SampleRecord, classes: Sequence[Any] | None = None) -> pd.DataFrame:
    """Return a row for each sample, most suspicious first. ``classes``: what stands for each, if not its name."""
    data, found = check.run.job.dataset, check.judgement
    sources = data.sources, data.sources, data.test_sources
    table = pd.DataFrame(
        {
            "part": np.array(PARTS)[check.part_m],
            "sample": check.ids_m,
            "source": [sources[part][i] for part, i in zip(check.part_m, check.ids_m, strict=True)],
            "owner": name_owners(check),
            "label": name_labels(data.task, check.labels_m, classes),
            "suggested": name_labels(data.task, found.suggested_m, classes),
            "probability": found.probability_m,
        }
    )
    if (check.confused_class_m >= 0).any():
        names = data.task.names if classes is None else classes
        table["predicted"] = pd.Series([names[c] if c >= 0 else None for c in check.confused_class_m], dtype=object)
    table = table.iloc[check.order_m].reset_index(drop=True)
    table.attrs = {"estimate": round(float(found.expected_m.sum())), "suspects": int(found.is_wrong_m.sum())}
    return table


def name_owners(check: SampleRecord) -> pd.Series:
    """Return the owner of each sample where the data name owners, and else the worker of each training sample."""
    data = check.run.job.dataset
    if check.run.owner is not None:
        return pd.Series([check.run.owner] * len(check.ids_m))
    if data.owners is None:
        return pd.Series(check.worker_m, dtype="Int64").mask(check.worker_m < 0)
    owner_k = np.asarray(data.owners.owner_n)[check.ids_m[check.part_m != TEST]]
    return pd.Series([*(data.owners.names[g] for g in owner_k), *(name or "unknown" for name in data.test_owners)])


def name_labels(task: Task, labels_m: np.ndarray, classes: Sequence[Any] | None) -> list[Any]:
    """Return labels as people read them: a class, a tuple of the findings that are there, or one or more values."""
    if task.one_class:
        names = task.names if classes is None else classes
        return [names[c] for c in labels_m]
    if task.kind == "multilabel":
        return [tuple(task.names[c] for c in np.flatnonzero(labels_C == 1)) for labels_C in labels_m]
    # 0.1 and not 0.10000000149; and always the same NaN, with which equal tuples compare equal
    values = [tuple(math.nan if np.isnan(one) else float(str(one)) for one in values_C) for values_C in labels_m]
    return values if task.num_outputs > 1 else [value for (value,) in values]


def format_cell(value: Any, is_short: bool = False) -> str:
    """Return a cell of the table as text. ``is_short``: each of several values has three digits."""
    if isinstance(value, str):
        return value
    if isinstance(value, tuple):
        rounded = (f"{float(f'{one:.3g}'):g}" if is_short and isinstance(one, float) else one for one in value)
        return "; ".join(map(format_cell, rounded))
    return "" if pd.isna(value) else str(value)


def record_check(check: SampleRecord, table: pd.DataFrame) -> dict[str, Any]:
    """Return what label_check.json holds. ``table``: of :func:`tabulate_labels`."""
    places_k, found = check.order_m[:RECORDED], check.judgement
    data = check.run.job.dataset
    contents = data.kind.describe(data, check.take_inputs(places_k))
    suspects = [
        {name: format_cell(value, is_short=True) for name, value in row.items()}
        | {"probability": row["probability"], "is_wrong": bool(found.is_wrong_m[i]), "content": content}
        for row, i, content in zip(table.head(RECORDED).to_dict("records"), places_k, contents, strict=True)
    ]
    counts = pd.DataFrame({"samples": 1, "estimate": found.expected_m, "called": found.is_wrong_m})
    parts, owners = (
        counts.groupby(by, sort=is_sorted).sum().rename(str).rename_axis("name").reset_index().to_dict("records")
        for by, is_sorted in ((np.array(PARTS)[check.part_m], False), (name_owners(check), True))
    )
    for part, estimate in zip(parts, round_to_total(np.bincount(check.part_m, found.expected_m)), strict=True):
        part["estimate"] = float(estimate)  # as in the verdict
    lines = describe_check(check)
    record = {"format": FORMAT, "lines": lines, "has_wrong_labels": has_wrong_labels(check)}
    if check.wrong_counts:
        record["wrong_counts"] = check.wrong_counts._asdict()
    record["is_unsure"] = cannot_tell(check)
    return record | {"parts": parts, "owners": owners, "suspects": suspects}


def has_wrong_labels(check: SampleRecord) -> bool:
    """Return whether more labels seem wrong than the few odd samples that any data have."""
    estimate, (number, share) = round(check.judgement.expected_m.sum()), NEXT_TO_NONE
    return bool(check.conflicts) or bool(estimate > min(number, share * len(check.ids_m)))


def cannot_tell(check: SampleRecord) -> bool:
    """Return whether wrong labels may hide among the mistakes of the model."""
    return check.judgement.is_unsure or any(not batch.is_clear for batch in check.judgement.batches)


def is_dominated(check: SampleRecord) -> bool:
    """Return whether the values that are called wrong make up nearly all of the variance."""
    usual_kC = check.labels_m[~check.judgement.is_wrong_m]
    return bool(pd.DataFrame(check.labels_m).var().gt(DOMINANT * pd.DataFrame(usual_kC).var()).any())


def round_to_total(counts_k: np.ndarray) -> np.ndarray:
    """Return whole numbers that add up to the rounded sum of the counts. The largest fractions are rounded up."""
    whole_k = np.floor(counts_k)
    num_missing = round(counts_k.sum()) - int(whole_k.sum())
    whole_k[np.argsort(whole_k - counts_k, kind="stable")[:num_missing]] += 1
    return whole_k


def describe_verdict(check: SampleRecord) -> str:
    """Return the result in one sentence, which the report shows at its top."""
    found, m = check.judgement, len(check.ids_m)
    estimate = found.expected_m.sum()
    if check.judge and check.judge.is_blind:
        return "on these samples the judge is not clearly better than chance, so it changes no label"
    if can_refit(check.run.job):
        unchecked = int((~find_checked(check.run.job, check.run.job.train_ids)).sum())
        share = estimate / max(1, unchecked)
        return f"about {estimate:,.0f} of {unchecked:,} untrusted labels are wrong ({100 * share:.1f} %)"
    if has_wrong_labels(check):
        of_parts = round_to_total(np.bincount(check.part_m, found.expected_m))
        shares = ", ".join(f"{count:,.0f} in {part}" for part, count in zip(PARTS, of_parts, strict=True))
        verdict = f"about {estimate:,.0f} of {m:,} labels are wrong ({100 * estimate / m:.1f} %): {shares}"
        if not check.conflicts:
            return verdict
        conflict = f"{check.is_conflict_m.sum():,} samples have an equal sample with a different label"
        return f"{verdict}; {conflict}" if round(estimate) else conflict
    contradicted = 0 if found.is_contradicted_m is None else int(found.is_contradicted_m.sum())
    if cannot_tell(check) and contradicted:
        return f"the model contradicts {contradicted:,} of {m:,} labels, and the check cannot tell how many are wrong"
    if cannot_tell(check):
        return f"no wrong labels stand out among {m:,}, but there may be some"
    if round(estimate):
        verdict = f"there seem to be no wrong labels, or next to none: about {estimate:.0f} of {m:,}"
    else:
        verdict = f"there seem to be no wrong labels among {m:,}"
    if contradicted:
        verdict += f"; the model contradicts {contradicted:,} of them, but these may be its own mistakes"
    return verdict


def describe_counts(record: SampleRecord, methods: Sequence[str]) -> list[str]:
    """Return how many labels are called wrong, and how many samples harm by each method. The CSV files mark these."""
    lines = [describe_wrong_count(record)] if record.has_check else []
    for method in methods:
        is_harmful_n = record.harm[method].is_harmful_m
        if not is_harmful_n.any():  # perhaps the test could not be made
            lines.append(f"no sample counts as harmful by {spell_method(method)}")
            continue
        line = describe_harmful_count(record, method)
        if not finds_harm_itself(method):
            line += f"; by {spell_method(method)}, as many of the lowest-scored samples count as harmful"
        if both := count_harmful_and_wrong(record, method):
            line += f" ({both:,} both harmful and wrong)"
        lines.append(line)
    return lines


def describe_wrong_count(record: SampleRecord) -> str:
    """Return how many labels the check calls wrong."""
    wrong, trained = int(record.judgement.is_wrong_m.sum()), int(record.is_wrong_n.sum())
    check = "pretrained judge" if record.judge else "label check"
    if not wrong:
        return f"the {check} finds no wrong label, but it can miss systematic noise, because a model learns that too"
    in_training = "" if wrong == trained else f" ({trained:,} in training)"
    return f"the {check} finds {count_noun(wrong, 'probably wrong label')}{in_training}"


def finds_harm_itself(method: str) -> bool:
    """Return whether a method decides how many samples harm. For all others, IF does."""
    return method in ("if", *OTHER_NAMES_OF_IF) or has_own_test(method)


def describe_harmful_count(record: SampleRecord, method: str) -> str:
    """Return how many samples harm, under the name of the method that has decided their number."""
    finder = spell_method(method) if finds_harm_itself(method) else "IF"
    samples = count_noun(int(record.harm[method].is_harmful_m.sum()), "harmful sample")
    return f"{finder} finds {samples}, estimated to raise the validation loss"


def count_harmful_and_wrong(record: SampleRecord, method: str) -> int:
    """Return how many of a method's harmful samples have a label that the check calls wrong."""
    return int((record.harm[method].is_harmful_m & record.is_wrong_n).sum()) if record.has_check else 0


def describe_removal(
    record: SampleRecord,
    method: str | None,
    unsound_ids: np.ndarray,
    kept_ids: np.ndarray,
    share: Share,
    explain_staying: Callable[[], str],
) -> list[str]:
    """Return lines on what was found, and on how much of it a pruning removes. ``method``: the one by which samples
    harm, if any do. ``explain_staying`` says why a share keeps some.

    A line names the method only if its numbers depend on it. So a command with several methods can say the rest once.
    """
    lines = [describe_wrong_count(record)] if record.has_check else []
    if method:
        lines.append(describe_harmful_count(record, method))
    if method and not finds_harm_itself(method):
        samples = count_noun(int(record.harm[method].is_harmful_m.sum()), "lowest-scored sample")
        lines.append(f"the other methods have no test for harm, so each counts its {samples} as harmful")

    staying = int(np.isin(unsound_ids, kept_ids).sum())
    has_both_kinds = bool(method and record.is_wrong_n.any())
    pruning = f"pruning by {spell_method(method)}" if method and (has_both_kinds or staying) else "the pruning"
    if share != AUTO:
        pruning += f" to {format_share(share)}"
    samples = count_noun(len(unsound_ids), "training sample")
    if method and has_both_kinds:
        samples += f" found harmful or wrong ({count_harmful_and_wrong(record, method):,} are both)"
    else:
        samples += " found harmful" if method else " whose label seems wrong"
    if staying:
        reason = "no class or worker may be emptied" if share == AUTO else explain_staying()
        line = f"{pruning} keeps {staying:,} of the {samples}, because {reason}"
    else:
        line = f"{pruning} {'removes' if share == AUTO else 'first removes'} the {samples}"
    if excused := len(np.setdiff1d(np.flatnonzero(record.is_wrong_n), unsound_ids)):
        line += f"; it spares {count_noun(excused, 'suspect label')} whose removal would not lower the validation loss"
    return [*lines, line]


def describe_rules(record: SampleRecord) -> str:
    """Return how many labels each rule has called wrong."""
    if record.judgement.rule_m is None:
        return ""
    counts = Counter(map(Rule, record.judgement.rule_m[record.judgement.is_wrong_m]))
    return ", ".join(f"{rule.name.lower().replace('_', ' ')} {count:,}" for rule, count in counts.most_common())


def describe_conflicts(check: SampleRecord) -> str:
    """Return what the ranking begins with, where equal samples have different labels."""
    is_wrong_m, is_conflict_m = check.judgement.is_wrong_m, check.is_conflict_m
    line = f"the first {is_conflict_m.sum():,} samples are the equal samples with different labels"
    if num_suggested := np.count_nonzero(is_wrong_m & is_conflict_m):
        line += f", and another label is suggested for {num_suggested:,} of them"
    if num_others := np.count_nonzero(is_wrong_m & ~is_conflict_m):
        line += f"; the next {num_others:,} are probably wrong" if num_others > 1 else "; the next is probably wrong"
    return line


def describe_batch(batch: Batch, task: Task) -> str:
    """Return which samples seem to be filed under the wrong class."""
    label, suggested = task.names[batch.label], task.names[batch.suggested]
    line = f"{len(batch.places_k):,} samples with the label {label} look like {suggested}"
    if batch.is_clear:
        return f"{line}: they were probably filed under the wrong class"
    return f"{line}: they are misfiled, or the model confuses these classes"


def describe_wrong_counts(counts: WrongCounts) -> str:
    """Return the share of wrong labels before and after correcting, with Wilson's intervals."""

    def format_share(wrong: int) -> str:
        low, high = binomtest(wrong, counts.samples).proportion_ci(method="wilson")
        return f"{100 * wrong / counts.samples:.0f} % [{100 * low:.0f}, {100 * high:.0f}]"

    return (
        f"wrong labels: {format_share(counts.before)} before correcting, {format_share(counts.after)} after (95 % "
        f"intervals from {counts.samples:,} trusted samples)"
    )


def describe_spared(job: Job) -> str:
    """Return which training labels are not judged, because the checked validation samples lack their classes."""
    if not can_refit(job):
        return ""
    from decentralized.extras.checked.refit.checked_judgement import find_spared

    labels = job.dataset.targets_n[job.train_ids[find_spared(job)]].tolist()
    if not labels:
        return ""
    names = [job.dataset.task.names[c] for c in sorted(set(labels))]
    noun = "class" if len(names) == 1 else "classes"
    return (
        f"the trusted validation samples lack the {noun} {listed(names, most=10)}, so the check leaves "
        f"{count_noun(len(labels), 'such label')} unchanged: verify more samples"
    )


def describe_refuted(record: SampleRecord) -> str:
    """Return which classes are corrected although no checked validation sample has them. A rare one may be real."""
    job = record.run.job
    if not can_refit(job):
        return ""
    absent = np.setdiff1d(record.labels_m[record.judgement.is_wrong_m], record.labels_m[record.part_m == VAL])
    if not len(absent):
        return ""
    names = listed([job.dataset.task.names[c] for c in absent], most=10)
    noun = "class" if len(absent) == 1 else "classes"
    return f"the trusted samples refute the {noun} {names}: such labels count as wrong, even if a few are right"


def describe_strays(record: SampleRecord) -> str:
    """Return which training images may belong to none of the classes."""
    strays = record.judgement.strays
    if not strays:
        return ""
    examples = ", ".join(record.run.job.dataset.sources[record.ids_m[place]] for place in strays[:3])
    return (
        f"about {count_noun(len(strays), 'image')} resemble no trusted one and may fit no class, such as {examples}: "
        "to remove one, write yes under leave_out in to_check.csv or in --corrections"
    )


def describe_weakness(record: SampleRecord) -> str:
    """Return a warning if the model is too unsure to judge labels well."""
    job, judgement = record.run.job, record.judgement
    is_weak_refit = can_refit(job) and judgement.probability_m[record.part_m == VAL].mean() < WEAK_REFIT
    if not record.has_check or not (judgement.is_unsure or is_weak_refit):
        return ""
    line = "the model is often unsure, so the label check may miss many wrong labels"
    is_simulated = record.run.owner is None and job.config.dp_noise is None
    if has_photographs(job) and is_simulated and record.judge is None:
        line += ": for photographs, add --check_with hf:facebook/dinov2-small"
    return line


def list_caveats(record: SampleRecord) -> list[str]:
    """List what limits a check, for every command that uses it."""
    is_by_team = record.judge is not None and record.run.others is not None  # the others know the classes missing here
    lines = [] if is_by_team else [describe_spared(record.run.job), describe_refuted(record)]
    lines.append(describe_strays(record))
    if record.judgement.is_weighted:
        lines.append("the trusted samples have other class shares than the training, so the check has weighted them")
    if record.are_checks_picked:
        lines.append(
            "warning: the trusted samples seem picked, not drawn at random, so the check learns nothing from them: "
            f"{USE_PICKED}, as to_check.csv now does"
        )
    if record.judge and record.judge.is_blind:
        return [*filter(None, lines), "warning: the judge is at chance level: choose another, or omit --check_with"]
    if has_seen_tests(record):
        tests = len(record.run.job.dataset.test_targets_m)
        lines.append(
            f"warning: {record.seen_tests:,} of {tests:,} test images nearly equal a training image, so the test "
            "accuracy is too good for new scenes: make folders train/ and test/, and keep each burst in one of them"
        )
    return list(filter(None, [*lines, *list_judge_caveats(record), describe_weakness(record)]))


def has_seen_tests(record: SampleRecord) -> bool:
    """Return whether more test images show the scene of a training image than look-alikes explain."""
    return record.seen_tests > FEW_SIMILAR * len(record.run.job.dataset.test_targets_m)


def list_judge_caveats(record: SampleRecord) -> list[str]:
    """List what limits the check of a pretrained judge."""
    judge, job = record.judge, record.run.job
    if judge is None:
        return []
    lines = []
    if judge.is_worse:
        lines.append(
            f"warning: the judge is clearly worse than stage 1 ({100 * judge.val_accuracy:.1f} against "
            f"{100 * judge.stage1_val_accuracy:.1f} % of the validation samples): check without --check_with"
        )
    if judge.vouching > MANY_SIMILAR * len(job.train_ids):
        lines.append(
            f"warning: {judge.vouching:,} training images nearly equal another, and hide its wrong label in a run of "
            "this older format: train a new run, and check that"
        )
    if not can_refit(job) and not record.are_checks_picked:
        lines.append("without trusted labels, mistakes that many labels share stay hidden: see --checked_labels")
    return lines


def describe_check(check: SampleRecord) -> list[str]:
    """Return how many labels seem wrong, and what limits that estimate."""
    job, found = check.run.job, check.judgement
    task, called = job.dataset.task, int(found.is_wrong_m.sum())
    lines = [describe_verdict(check)]
    if check.conflicts:
        lines.append(describe_conflicts(check))
    elif called:
        labels = count_noun(called, "probably wrong label")
        lines.append(f"the check can single out {labels}, and another label is suggested for each")
    if check.wrong_counts:
        lines.append(describe_wrong_counts(check.wrong_counts))
    elif job.dataset.checks is not None and not can_refit(job) and not check.are_checks_picked:
        lines.append(f"the label check needs {FEWEST_TO_REFIT} trusted validation samples to learn from: verify more")
    if check.judge:
        lines.append(describe_judge(check.judge.name, check.judge.test_accuracy))
    lines += list_caveats(check)
    lines += [describe_batch(batch, task) for batch in found.batches[:MOST_BATCHES]]
    if confused_count := np.count_nonzero(check.confused_class_m >= 0):
        lines.append(
            f"the column 'predicted' marks the {confused_count:,} samples in doubt; to settle it, verify a few labels: "
            "docs/manual/wrong-labels.md#cheap-labels-a-few-trusted"
        )
    if called and task.kind == "regression" and is_dominated(check):
        lines.append("these targets are so far off that they have spoilt the training, so the suggestions are rough: "
                     "correct them in the data, train again, and check again")  # fmt: skip
    elif has_wrong_labels(check) and (task.kind == "regression" or has_rows(job)):
        lines.append("an outcome that the inputs do not explain looks like a wrong label: look at these samples first")
    if found.unknown:
        names = listed([task.names[c] for c in found.unknown], most=5)
        lines.append(f"the model recognizes few samples of {names}: such a label is called wrong only where that is "
                     "nearly certain")  # fmt: skip
    if unused := len(job.dataset.targets_n) - int((check.part_m != TEST).sum()):
        verb = "is" if unused == 1 else "are"
        lines.append(f"{count_noun(unused, 'sample')} that the run did not use {verb} not checked")
    is_flipped_m = np.isin(check.ids_m, job.corruption.get("flipped", [])) & (check.part_m != TEST)
    if is_flipped_m.any() and not job.config.new_labels:
        detected = measure_detection(np.argsort(check.order_m), is_flipped_m)
        count, share = is_flipped_m.sum(), 100 * detected["found_as_many"]
        lines.append(f"{count:,} labels were flipped on purpose: {share:.0f} % of them are among the first {count:,} "
                     f"samples (AUROC {detected['auroc']:.3f})")  # fmt: skip
    return lines
