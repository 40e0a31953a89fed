"""Choose the rule that judges the labels of a finished run, and fill the record (sample_record.py) by it.

docs/details/methods.md has the four steps for classes. These cases differ from them:

- Multi-label targets are checked as separate binary classifications.
- A regression target is wrong if its error exceeds five robust standard deviations of the errors at similar
  predictions. An extreme target stays if its prediction is extreme too, and held-out samples show that the model
  foresees such targets.
- Ridge uses exact leave-one-out predictions in place of steps 1 and 2. Near duplicates and named groups are left out
  together, as are similar images in bursts of up to about 50. A classifier is then refitted with less weight on
  suspicious samples.
- Poorly learned classes have the threshold 0.9 in step 4. Their recall is below 20 %, or below 50 % for a class with
  less than three quarters of the average size.
- Identical samples with different classes all get one class, by a weighted vote. Equal rows of a table are exempt,
  because both labels can be right.
- A misfiled batch is at least six samples with one label whose outputs are typical of one other class. Few samples may
  lie halfway, and the opposite mistake must be rare. With weak evidence, the check only names the two classes.
- A real owner often has so few samples that calibration would hide wrong labels. It skips most of the calibration if
  the model's balanced accuracy at the other owners is 40 points above chance. The model must also agree with half of
  this owner's labels.

Legend: S states, m samples (training, validation, test), C outputs, F features of a table.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from functools import partial

import numpy as np
import torch
from scipy.special import softmax

from decentralized.data.tasks.task import Task
from decentralized.labels import model_outputs
from decentralized.labels.checked_run import CheckedRun, prepare_check
from decentralized.labels.checked_samples import can_refit, clear_doubts, find_checked, set_picked_aside
from decentralized.labels.equal_samples import find_conflicts, settle_conflicts
from decentralized.labels.label_noise import Judgement, judge_classes, judge_findings
from decentralized.labels.one_fit import judge_by_one_fit
from decentralized.labels.related_samples import count_seen_tests
from decentralized.labels.sample_record import TRAIN, VAL, Rule, SampleRecord
from decentralized.labels.value_outliers import judge_values
from decentralized.scoring.stage1 import FinishedRun
from decentralized.storage.stopwatch import CHOOSING, count_time
from decentralized.training.core.new_labels import KINDS, view_labels
from decentralized.training.core.prepared_job import Job
from decentralized.utils.errors import UsageError

FEWEST_SAMPLES = 20
FEWEST_IN_TEAM = 10  # of an owner, where the other owners tell how good the model is


@count_time(CHOOSING)
def check_labels(run: FinishedRun, has_test: bool = True) -> SampleRecord:
    """Judge every label of a simulated run."""
    return make_check(prepare_check(run), partial(judge_labels, has_test=has_test))


def make_check(run: CheckedRun, give_verdicts: Callable[[CheckedRun], SampleRecord]) -> SampleRecord:
    """Prepare a run, and return the verdicts on its labels. Every check comes this way, so all have the same guards: a
    simulation's and a real owner's, by the run's own models or by a pretrained judge."""
    record = give_verdicts(set_picked_aside(run))
    if record.judge or model_outputs.find_scenes(record.run) is None:  # a judge finds the scenes by its own features
        return record
    return dataclasses.replace(record, seen_tests=count_seen_tests(run.job))


def judge_labels(run: CheckedRun, has_test: bool = True) -> SampleRecord:
    """Judge every label of a run; without ``has_test`` no test sample is read. Raises :class:`UsageError` where there
    are no labels, or too few."""
    job = run.job
    check_task(job.dataset.task)
    if run.is_brief and not can_refit(job):
        return judge_briefly(run, has_test)
    # Such an owner needs all its held-out samples to measure what its model has memorized.
    is_small_owner = run.owner is not None and job.dataset.checks is None and not run.is_of_judge
    if has_test and not is_small_owner:
        return judge_in_two_fits(run)[1]
    return judge_together(run, has_test)


def judge_briefly(run: CheckedRun, has_test: bool, outputs_SmC: np.ndarray | None = None) -> SampleRecord:
    """Judge the labels by one fit to the training and validation samples (one_fit.py). Checked labels teach it nothing.
    ``outputs_SmC``: of these samples and perhaps further ones, if they are known."""
    learned = list_samples(run, has_test=False)
    whole = list_samples(run, has_test)
    if outputs_SmC is None:
        check_count(learned)
        outputs_SmC = model_outputs.collect_outputs(run, has_test)
    outputs_SmC = outputs_SmC[:, : len(whole.ids_m)]
    of_learned, of_whole = judge_by_one_fit(outputs_SmC, whole.labels_m, find_trained(learned), list_groups(learned))
    learned = apply_exceptions(learned, of_learned, Rule.NOISE_RATES, outputs_SmC)
    if not has_test:
        return learned
    return join_test_rows(learned, apply_exceptions(whole, of_whole, Rule.NOISE_RATES, outputs_SmC))


def judge_in_two_fits(run: CheckedRun) -> tuple[SampleRecord, SampleRecord]:
    """Return the check of the training and validation labels, on which no test label has a bearing, and the same with
    verdicts on the test labels. Only these come from a second fit, to all samples."""
    job = run.job
    is_solved = model_outputs.is_left_out(run)  # the outputs of a ridge regression are fitted to the samples too
    outputs_SmC = None if is_solved else model_outputs.collect_outputs(run, has_early_tests=not can_refit(job))
    if can_refit(job) and not is_solved:  # test labels are checked, and enter no fit
        whole = judge_together(run, True, outputs_SmC)
        return whole, whole
    learned = judge_together(run, False, outputs_SmC)
    return learned, add_test_verdicts(learned, outputs_SmC)


def add_test_verdicts(learned: SampleRecord, outputs_SmC: np.ndarray | None = None) -> SampleRecord:
    """Return a check of the training and validation labels, with rows for the test labels."""
    run = learned.run
    judge = judge_briefly if run.is_brief and not can_refit(run.job) else judge_together
    return join_test_rows(learned, judge(run, True, outputs_SmC))


def join_test_rows(learned: SampleRecord, whole: SampleRecord) -> SampleRecord:
    """Return the verdicts of the first check, and those of the second on the test labels."""
    joined = {
        name: np.concatenate([values_m, getattr(whole.judgement, name)[len(values_m) :]])
        for name, values_m in vars(learned.judgement).items()
        if isinstance(values_m, np.ndarray)
    }
    judgement = dataclasses.replace(learned.judgement, **joined)  # type: ignore[arg-type]
    if whole.margin_m is not None and learned.margin_m is not None:
        whole.margin_m[: len(learned.ids_m)] = learned.margin_m
    counts = {"wrong_counts": learned.wrong_counts, "seen_tests": learned.seen_tests}
    return dataclasses.replace(whole, judgement=judgement, **counts)  # type: ignore[arg-type]


def judge_together(
    run: CheckedRun, has_test: bool, outputs_SmC: np.ndarray | None = None, may_refit: bool = True
) -> SampleRecord:
    """Judge the labels in one fit. ``outputs_SmC``: of these samples and perhaps further ones, if they are known.
    Without ``may_refit``, checked labels count like others."""
    job = run.job
    record = list_samples(run, has_test)
    m = len(record.ids_m)
    if may_refit:
        check_count(record)
    outputs_SmC = model_outputs.collect_outputs(run, has_test) if outputs_SmC is None else outputs_SmC[:, :m]
    rule = choose_rule(job, may_refit)
    if rule in (Rule.NOISE_RATES, Rule.OUTLIER):
        return judge_by_outputs(record, rule, outputs_SmC)

    def judge_unchecked() -> Judgement:
        if run.is_brief:
            return judge_briefly(run, False, outputs_SmC).judgement
        return judge_by_outputs(list_samples(run, has_test=False), Rule.NOISE_RATES, outputs_SmC).judgement

    needs_evidence = rule == Rule.ESTIMATED_MISTAKES
    second_check = judge_unchecked if needs_evidence else None
    is_trained_m = find_trained(record)
    from decentralized.extras.checked.refit.checked_judgement import judge_by_checked

    judgement, counts = judge_by_checked(run, outputs_SmC, record.labels_m, is_trained_m, second_check)
    record = dataclasses.replace(record, judgement=judgement, wrong_counts=counts, has_check=True)
    return add_margins(record, outputs_SmC)


def check_count(record: SampleRecord) -> None:
    """Raise :class:`UsageError` where the samples are too few to check their labels."""
    m = len(record.ids_m)
    fewest = FEWEST_SAMPLES if record.run.others is None else FEWEST_IN_TEAM
    if m < fewest:
        raise UsageError(f"the run has {m} samples, but checking labels needs {fewest}: add more.")


def choose_rule(job: Job, may_refit: bool = True) -> Rule:
    """Return the rule for the labels of a run. The other rules are exceptions for single samples."""
    if job.dataset.task.kind == "regression":
        return Rule.OUTLIER
    if not (may_refit and can_refit(job)):  # it takes ten checked validation samples
        return Rule.NOISE_RATES
    from decentralized.extras.checked.refit.checked_judgement import can_count_mistakes

    if can_count_mistakes(job):
        return Rule.COUNTED_MISTAKES
    return Rule.ESTIMATED_MISTAKES


def list_samples(run: CheckedRun, has_test: bool) -> SampleRecord:
    """Return the record of a run before any check."""
    job, data = run.job, run.job.dataset
    ids = [ids.numpy() for _, ids in model_outputs.list_parts(job, has_test)]
    ids_m, part_m = np.concatenate(ids), np.repeat(range(len(ids)), list(map(len, ids)))
    m = len(ids_m)
    worker_n = np.full(len(data.targets_n), -1)
    for k, shard in enumerate(run.shards):
        worker_n[shard.numpy()] = k
    worker_m = np.concatenate([worker_n[ids[TRAIN]], np.full(m - len(ids[TRAIN]), -1)])
    labels_m = view_labels(list_targets(job)[:m], data.task.kind).numpy() if data.task.kind in KINDS else np.zeros(m)
    judgement = Judgement(np.zeros(m), np.zeros(m, bool), labels_m, np.full(m, np.nan), np.zeros(m), is_unsure=True)
    return SampleRecord(run, part_m, ids_m, worker_m, labels_m, judgement, has_check=False)


def list_targets(job: Job) -> torch.Tensor:
    """Return the targets [m] of the training, validation and test samples."""
    data = job.dataset
    return torch.cat([data.targets_n[job.train_ids], data.targets_n[job.val_ids], data.test_targets_m])


def find_trained(record: SampleRecord) -> np.ndarray:
    """Return which samples [m] had a weight in the training."""
    return record.is_train_m & np.isin(record.ids_m, np.flatnonzero(record.run.job.sample_weights_n.numpy() > 0))


def list_groups(record: SampleRecord) -> np.ndarray:
    """Return the group [m] of each sample that has a rate of wrong labels: its worker, or its held-out part."""
    return np.where(record.is_train_m, record.worker_m, len(record.run.shards) + record.part_m - VAL)


def judge_by_outputs(record: SampleRecord, rule: Rule, outputs_SmC: np.ndarray) -> SampleRecord:
    """Return the record with the verdicts of the check that learns from no checked label."""
    run, labels_m = record.run, record.labels_m
    job, data = run.job, run.job.dataset
    outputs_SmC = outputs_SmC[:, : len(labels_m)]
    has_test = bool(record.part_m[-1] > VAL)
    is_trained_m = find_trained(record)
    if rule == Rule.OUTLIER:
        targets_m = list_targets(job)[: len(labels_m)]
        judgement = judge_values(outputs_SmC, data.task.encoded(targets_m)[:, 0].numpy(), is_trained_m)
        judgement = restore_unit(judgement, data.task, targets_m)
    else:
        group_m = list_groups(record)
        scene_m = model_outputs.list_repeats(run)
        judge_one_class = partial(
            judge_classes, others=run.others, scene_m=None if scene_m is None else scene_m[: len(labels_m)]
        )
        judge = judge_one_class if data.task.one_class else judge_findings
        judgement = judge(outputs_SmC, labels_m, is_trained_m, group_m, read_rows(job, has_test))
        if model_outputs.is_left_out(run) and judgement.is_wrong_m.any():  # wrong labels spoil the others' outputs
            trust_m = 1 - judgement.expected_m * judgement.is_wrong_m
            outputs_SmC = model_outputs.leave_one_out(job, trust_m, has_test, run.other_sums_S)[None].float().numpy()
            judgement = judge(outputs_SmC, labels_m, is_trained_m, group_m)
    return apply_exceptions(record, judgement, rule, outputs_SmC)


def apply_exceptions(record: SampleRecord, judgement: Judgement, rule: Rule, outputs_SmC: np.ndarray) -> SampleRecord:
    """Return the record with the verdicts of a rule, and with their exceptions. A later one overrides the others."""
    job, labels_m = record.run.job, record.labels_m
    data = job.dataset
    has_test = bool(record.part_m[-1] > VAL)
    rule_m = np.full(len(labels_m), rule)
    for batch in judgement.batches:
        if batch.is_clear:
            rule_m[batch.places_k] = Rule.MISFILED_BATCH
    conflicts = find_conflicts(model_outputs.read_copy_groups(job, has_test, is_exact=True), labels_m, data.task)
    if conflicts and data.task.one_class:
        judgement = settle_conflicts(judgement, conflicts, labels_m)
        rule_m[np.concatenate(conflicts)] = Rule.EQUAL_SAMPLES
    if data.checks is not None:
        is_checked_m = ~record.is_train_m
        is_checked_m[record.is_train_m] = find_checked(job, job.train_ids)
        judgement, conflicts = clear_doubts(judgement, is_checked_m, labels_m), []
        rule_m[is_checked_m] = Rule.CHECKED
    judgement = dataclasses.replace(judgement, rule_m=rule_m)
    record = dataclasses.replace(record, judgement=judgement, conflicts=tuple(conflicts), has_check=True)
    return add_margins(record, outputs_SmC) if data.task.one_class else record


def add_margins(record: SampleRecord, outputs_SmC: np.ndarray) -> SampleRecord:
    """Return the record with the margins of the final model."""
    labels_m = record.labels_m
    return dataclasses.replace(record, margin_m=measure_margins(outputs_SmC[-1, : len(labels_m)], labels_m))


def measure_margins(logits_mC: np.ndarray, labels_m: np.ndarray) -> np.ndarray:
    """Return the probability [m] of each label, minus that of the likeliest other class."""
    probabilities_mC = softmax(logits_mC, axis=1)
    is_label_mC = labels_m[:, None] == np.arange(logits_mC.shape[1])
    return probabilities_mC[is_label_mC] - probabilities_mC.max(1, where=~is_label_mC, initial=0)


def check_task(task: Task) -> None:
    """Raise :class:`UsageError` where samples have no labels that could be wrong."""
    if task.kind not in KINDS:
        raise UsageError(
            f"only classes, multi-label and regression targets can be checked, but the task here is {task.kind}."
        )
    if task.one_class and task.num_outputs < 2:
        raise UsageError("all samples have the same class, so no label can be told from another: add other classes.")


def has_rows(job: Job) -> bool:
    """Return whether the models of a run take rows of a table."""
    return len(job.samples.shape) == 2 and job.samples.shape[0] == 1


def read_rows(job: Job, has_test: bool = True) -> np.ndarray | None:
    """Return the standardized features [m, F] where samples are rows of a table, or else None."""
    if not has_rows(job):
        return None
    parts = model_outputs.list_parts(job, has_test)
    rows = [samples.plain(ids.to(samples.targets_n.device))[0][:, 0] for samples, ids in parts]
    return torch.cat(rows).float().cpu().numpy()


def restore_unit(judgement: Judgement, task: Task, targets_m: torch.Tensor) -> Judgement:
    """Return a judgement of standardized values with suggestions in the unit of the data."""
    is_changed_mC = judgement.suggested_m != task.encoded(targets_m)[:, 0].numpy()
    suggested_mC = task.predicted(torch.from_numpy(judgement.suggested_m)).float().numpy()
    return dataclasses.replace(judgement, suggested_m=np.where(is_changed_mC, suggested_mC, targets_m[:, 0].numpy()))
