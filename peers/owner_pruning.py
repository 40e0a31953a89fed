"""The pruning of one real owner: agree, choose, train again, and compare. The steps are in peers/pruning/.

Each request takes a turn of the run's journal (exchange/post.py), also if it is refused. So the same command continues
after any interruption, and a later pruning has other masks.

Legend: N owners, m training samples of this owner, D floats of a row.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import TypeVar

import numpy as np
from torch import Tensor

from decentralized.extras.judge.judge_features import check_judged_data
from decentralized.extras.judge.known_judges import find_entry
from decentralized.labels.checked_run import has_photographs
from decentralized.labels.label_check import judge_in_two_fits
from decentralized.labels.sample_record import SampleRecord
from decentralized.peers import disclosure
from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.pools import LinkedPool, TeamRefusal
from decentralized.peers.exchange.post import SCORE, TURN
from decentralized.peers.learning.common_round import enter_final_exchanges
from decentralized.peers.learning.own_results import prepare_own_check
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.learning.team_ridge import add_ridge_sums
from decentralized.peers.learning.team_scores import score_own_samples
from decentralized.peers.owner_run import OwnerRun
from decentralized.peers.owner_state import SentSums
from decentralized.peers.pruning import own_choice, team_judge
from decentralized.peers.pruning.harmful_owners import publish_harmful_owners, publish_obstacle
from decentralized.peers.pruning.own_choice import Selection
from decentralized.peers.pruning.own_labels import PICTURE, clean_own_labels, publish_cleaned, publish_own_check
from decentralized.peers.pruning.pruned_training import derive_job, plan_trainings, share_kept_counts, train_pruned
from decentralized.peers.pruning.pruning_request import (
    NOT_LOADED,
    Judge,
    Pruning,
    Request,
    check_judges_work,
    check_same_flags,
    exchange_requests,
)
from decentralized.peers.pruning.stored_prunings import plot_losses
from decentralized.peers.pruning.team_influence import TeamInfluence
from decentralized.peers.pruning.team_verdict import (
    ACCURACY,
    PRUNED,
    Verdict,
    check_for_fallback,
    compare_models,
    describe_team_verdict,
)
from decentralized.peers.pruning.validation_folds import (
    Validation,
    choose_validation,
    describe_shortage,
    describe_validation,
    is_hidden,
)
from decentralized.peers.upgrade import sums_further_checks
from decentralized.pruning.rules.kept_counts import describe_true_share
from decentralized.storage.checked_json import Record, read_json
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.formats import FORMAT
from decentralized.storage.pruning_sentences import REWEIGHTED, recommend_stage1
from decentralized.storage.run_files import read_result, write_json
from decentralized.storage.score_files import read_scores
from decentralized.storage.team_stages import CONTROL_FOLDERS, STAGE2_FOLDER
from decentralized.storage.tensor_files import Unfinished
from decentralized.storage.worker_sentences import GUESSING
from decentralized.training.measuring.final_result import write_model
from decentralized.training.protocols import find_derivative_obstacle, load_protocol
from decentralized.training.trainer import Trainer
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import NoteKind, get_kind
from decentralized.utils.process.progress import say, within
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.registry import AUTO
from decentralized.utils.wording import count_noun

R = TypeVar("R", Selection, Verdict)
REQUEST, CASCADE, INFLUENCE, COUNT, STAGE2, CONTROL, COMPARE = range(7)  # of a turn; a second control moves the last
# In the folder of a pruning:
SELECTION = "selection.json"
VERDICT = RunFolder.verdict_path.name
REMOVED = "removed.csv"


def prune_together(owner: OwnerRun, pruning: Pruning) -> Pruning:
    """Make a pruning with the other owners and store its results, unless that is done. Return it with its judge."""
    if pruning.judge:
        check_judged_data(owner.job.dataset)
        pruning = dataclasses.replace(pruning, judge=identify_judge(pruning.judge.name, owner.run))
    if pruning.name not in owner.state.prunings:
        if obstacle := find_pruning_obstacle(owner, pruning):
            raise UsageError(obstacle)
        try:
            requests = agree_on_pruning(owner, pruning)
            run_pruning(owner, pruning, requests)
        except TeamRefusal:
            end_turn(owner)
            raise
        end_turn(owner, pruning.name)
    first_phase = TURN * (owner.state.prunings.index(pruning.name) + 1)
    for phase in CASCADE, INFLUENCE, STAGE2, CONTROL, CONTROL + 1:  # nothing replays these
        owner.post.journal.delete_phase(first_phase + phase)
    return pruning


def identify_judge(name: str, run: RunFolder) -> Judge:
    """Return a judge with its digest, or with the reason why it cannot be loaded."""
    try:
        entry = find_entry(name, run.path)
    except UsageError as error:  # the others must learn of it, or they would wait
        return Judge(name, failure=str(error))
    return Judge(name, entry.label, entry.digest)


def find_pruning_obstacle(owner: OwnerRun, pruning: Pruning | None = None) -> str | None:
    """Return why this run cannot be pruned now, or None."""
    job = owner.job
    if not job.dataset.task.one_class:
        return "teams prune only for single-label classification: for other labels, use 'score' and --corrections."
    if not owner.has_steps:
        return "under --protocol ridge, a second sum would show the removed samples: train with another algorithm."
    if not load_protocol(job.config).has_consensus(job):
        return "these owners have no averaged model that a pruning could score: train with an algorithm that averages."
    if owner.state.without:
        return "a pruning needs all owners of stage 1: make a team file with 'next --without', and train with it."
    if owner.is_at_scores() and owner.state.scored_without is None:
        return "the owners have begun to score: finish that with 'score', and prune afterwards."
    if pruning and pruning.is_continued and job.config.init == "per_worker":
        return "--stage2_from stage1 needs common initial weights, unlike --init per_worker: remove the flag."
    return None if pruning and pruning.is_cleaning else find_derivative_obstacle(job.config)


def may_use_judge(owner: OwnerRun) -> bool:
    """Return whether this team has photographs whose labels a pretrained judge could correct now."""
    return has_photographs(owner.job) and find_pruning_obstacle(owner, Pruning("relabel", AUTO, True)) is None


def agree_on_pruning(owner: OwnerRun, pruning: Pruning) -> dict[int, Request]:
    """Return the owners' requests. Raise TeamRefusal unless all ask for this pruning."""
    request = Request(
        pruning.flags,
        has_checked_samples=owner.job.own[0].arrays.val_n is not None,
        has_scores=owner.run.locate_scores("cascade").is_dir(),
    )
    while True:
        owner.pool.enter(find_phase(owner, REQUEST))
        requests = exchange_requests(request, owner.pool)
        if requests is not None:
            sent_flags = requests[owner.post.me].flags
            failed_owners = [k for k, other in requests.items() if NOT_LOADED in other.flags]
            if sent_flags == pruning.flags:
                check_judges_work(failed_owners, pruning.judge.failure if pruning.judge else "", owner.pool)
                check_same_flags(requests, owner.pool)
                return requests
            if not failed_owners and all(other.flags == sent_flags for other in requests.values()):
                raise UsageError(f"the owners have begun another pruning: first finish it with {sent_flags}.")
        end_turn(owner)  # it held the request of an interrupted command


def run_pruning(owner: OwnerRun, pruning: Pruning, requests: Mapping[int, Request]) -> None:
    """Go through the phases of an agreed pruning. Those that are done come from the disk."""
    job, pool = owner.job, owner.pool
    folder = owner.run.path / pruning.name

    # 1. Choose the validation samples that count, and go back to the model of stage 1.
    sizes_N = [outline.val for outline in job.outlines.values()]
    validation = choose_validation(sizes_N, [request.has_checked_samples for request in requests.values()])
    announce_pruning(pruning, validation, pool)
    stage1 = owner.restore_stage1()
    enter_final_exchanges(job, pool)
    model_1D = stage1.model()
    influence = None if pruning.is_cleaning else TeamInfluence(job, model_1D, validation, pool)
    if influence:
        owner.links.largest = max(owner.links.largest, influence.largest_message)

    # 2. Check the labels, score and select. The choice is stored before the others learn its size, so a restart cannot
    # change it.
    if not (folder / SELECTION).is_file():
        check = check_labels(owner, pruning.judge, stage1, model_1D, validation) if pruning.checks_labels else None
        if influence:
            cascade_m = score_by_cascade(owner, validation, requests, folder) if pruning.method == "cascade" else None
            pool.enter(find_phase(owner, INFLUENCE))
            scores_m = influence.score_samples() if cascade_m is None else cascade_m
            selection = own_choice.select_own_samples(pruning, stage1, model_1D, scores_m, influence, check)
            is_picked = selection.has_picked_checks
            selection.harmful_owners.extend(publish_harmful_owners(job, influence, is_picked, check, owner.run))
        else:
            assert check is not None
            selection = clean_own_labels(pruning.method, check)
        if check and not check.failure:
            selection.notes.extend(publish_own_check(check, selection, folder))
        write_record(folder / SELECTION, selection)
    selection = read_record(folder / SELECTION, Selection)
    pool.enter(find_phase(owner, COUNT))
    counts_N = share_kept_counts(len(job.train_ids) - len(selection.removed), pool)
    notes = (list_caveats(owner, validation) if influence else []) + selection.notes
    if pruning.share != AUTO:
        notes += filter(None, [describe_true_share(float(pruning.share), sum(counts_N), int(job.whole_N.sum()))])
    corrected = 0
    if pruning.checks_labels:
        corrected, lines = count_labels(job, selection, pool)
        notes += lines

    # 3. Train stage 2 and its controls, unless stage 1 stands for them.
    epochs = job.config.epochs if job.config.ends_at_best else read_result(owner.run.stage1)["epochs"]
    models, controls = [model_1D], {}
    trainings = plan_trainings(job, epochs, pruning, selection, counts_N, corrected)
    for place, training in enumerate(trainings):
        method, second_job = training.data.origin.method, derive_job(job, training, model_1D)
        name = CONTROL_FOLDERS.get(method, STAGE2_FOLDER)
        with within(name):
            phase = find_phase(owner, STAGE2 + place)
            models.append(train_pruned(second_job, pool, phase, folder / name, stage1.notes))
        if method in CONTROL_FOLDERS:
            controls[method] = list(map(len, second_job.shards))
        elif training.worker_weights != job.config.worker_weights:
            notes.append(REWEIGHTED)

    # 4. Only now are the models tested.
    pool.enter(find_phase(owner, max(COMPARE, CONTROL + len(controls))))
    verdict = compare_models(job, models, counts_N, pool, notes, controls, selection.has_picked_checks)
    verdict = dataclasses.replace(verdict, is_by_label_check=selection.is_by_label_check)
    if verdict.is_guessing and selection.harmful_owners:
        verdict.notes.append(publish_obstacle(pool.names, GUESSING, owner.run))
    else:
        verdict.notes.extend(selection.harmful_owners)
    if trainings and (own_epochs := trainings[0].course.epochs) is not None:
        verdict = dataclasses.replace(verdict, epochs=[epochs, own_epochs])
    if trainings and pruning.share == AUTO and not pruning.is_cleaning and sums_further_checks(pool.team_format):
        losses = check_for_fallback(job, models, validation.sizes_N[pool.post.me], pool)
        verdict = dataclasses.replace(verdict, validation_losses=losses)
    if verdict.has_new_model:  # stage 1 has shown that a file of this network gives the tested answers
        write_model(job, owner.fleet, models[PRUNED], RunFolder(folder).model_path)
    publish_cleaned(owner.run, folder, has_fallen_back=verdict.validation_losses is not None)
    write_record(folder / VERDICT, dataclasses.replace(verdict, pruning=pruning))


def announce_pruning(pruning: Pruning, validation: Validation, pool: LinkedPool) -> None:
    """Say what will be sent. Raise TeamRefusal where the validation samples are too few for the test of harm."""
    if pruning.share == AUTO and not pruning.is_cleaning and not validation.folds:
        raise TeamRefusal(
            f"for --train_ratio auto, {describe_shortage(validation, pool.names)}: train a new run with more, or give "
            "a share such as --train_ratio 0.8."
        )
    if pruning.method == "relabel":
        say("privacy   a correction sends further sums, and its labels enter the model ('check --offline' has more)")
    else:
        say("privacy   a pruning sends further sums, and how many samples you keep ('check --offline' lists them)")
    if not pruning.is_cleaning and not is_hidden(validation.sizes_N, G=1):
        say("privacy   nearly all validation samples that count are one owner's, so masks hardly hide their gradient")
    if pruning.judge:
        say("\n".join(disclosure.describe_judge_sums(len(pool.names))))


def check_labels(
    owner: OwnerRun, judge: Judge | None, stage1: Trainer, model_1D: Tensor, validation: Validation
) -> SampleRecord:
    """Return the check of the own labels by a pretrained judge, or else by stage 1. Test labels decide no other."""
    pool = owner.pool
    run = prepare_own_check(stage1, model_1D, pool, others=None)
    if judge is None:
        pool.enter(find_phase(owner, INFLUENCE))
        others = own_choice.count_recognized(owner.job, model_1D, validation.sizes_N[owner.post.me], pool)
        return own_choice.try_own_check(dataclasses.replace(run, others=others), lambda run: judge_in_two_fits(run)[1])

    features_mF, own_sums = team_judge.compute_own_sums(run, judge, pool, find_phase(owner, REQUEST))
    sent = next((sums for sums in owner.state.sent_sums if sums.judge == judge.digest), None)
    if sent is None:
        team_judge.check_sums_hide_images(run, features_mF, pool)
        sent = SentSums(judge.digest, find_phase(owner, REQUEST), TENSORS.width * (own_sums.num_floats + 1))
        owner.state.sent_sums = [*owner.state.sent_sums, sent]
        owner.state.save(owner.run.path)
        owner.links.largest = max(owner.links.largest, sent.size)
    pool.enter(sent.phase, team_judge.SUMS)  # those of an earlier pruning come from the journal
    total = add_ridge_sums([own_sums], pool)
    give_verdicts = partial(team_judge.judge_own_labels, name=judge.name, features_mF=features_mF, own=own_sums)
    return own_choice.try_own_check(run, partial(give_verdicts, total=total))


def count_labels(job: TeamJob, selection: Selection, pool: LinkedPool) -> tuple[int, list[str]]:
    """Return how many labels the team corrects, and lines on these and on its unchecked test labels."""
    own_unchecked = len(job.dataset.test_targets_m) if job.dataset.checks is None else 0
    corrected, unchecked = pool.count([[len(selection.corrected), own_unchecked]]).tolist()
    lines = []
    if corrected:
        labels = count_noun(corrected, "training label")
        lines.append(f"the team corrects {labels}, of which {len(selection.corrected):,} are yours")
    if unchecked:
        tests = sum(outline.test for outline in job.outlines.values())
        whose = ", among them all of yours" if own_unchecked and unchecked < tests else ""
        lines.append(
            f"{unchecked:,} of the team's {tests:,} test labels are untrusted{whose}: their mistakes lower all "
            "accuracies, and can hide a gain (see --checked_labels of 'train')"
        )
    return corrected, lines


def score_by_cascade(
    owner: OwnerRun, validation: Validation, requests: Mapping[int, Request], folder: Path
) -> np.ndarray:
    """Return the scores [m] of the command 'score'. Compute them if an owner lacks them, or fewer samples count."""
    if len(validation.owners) == len(requests) and all(request.has_scores for request in requests.values()):
        return read_scores(owner.run.locate_scores("cascade"))["scores"]
    unfinished = Unfinished(folder / "cascade.unfinished")
    try:
        with owner.post.move_phases({SCORE: find_phase(owner, CASCADE)}):
            stage = owner.run.stage1.path
            scores_n = score_own_samples(owner.job, owner.fleet, owner.pool, stage, unfinished, validation.owners)
    except TeamRefusal:
        unfinished.remove()  # a later request begins anew
        raise
    unfinished.remove()
    return scores_n[owner.job.train_ids].numpy()


def list_caveats(owner: OwnerRun, validation: Validation) -> list[str]:
    """Return which labels have decided the scores, and what weakens the selection or the verdict."""
    lines = [describe_validation(validation, owner.team.names)]
    if not validation.folds:
        lines.append(f"no sample was tested: {describe_shortage(validation, owner.team.names)}")
    has_drawn_test = any(get_kind(note) == NoteKind.DRAWN_TEST for note in owner.job.own[0].arrays.notes)
    if validation.is_checked and has_drawn_test:
        lines.append("your test samples are drawn from the untrusted labels, whose mistakes can hide a gain")
    return lines


def publish_pruning(owner: OwnerRun, pruning: Pruning) -> list[str]:
    """Write the table of removed samples and the figure of a finished pruning. Return its verdict and the paths."""
    folder = owner.run.path / pruning.name
    if not (folder / VERDICT).is_file():
        raise UsageError(f"{folder / VERDICT} was deleted, and the others have ended this pruning: restore it.")
    verdict = read_record(folder / VERDICT, Verdict)
    selection = read_record(folder / SELECTION, Selection)
    if verdict.validation_losses is not None:
        selection = dataclasses.replace(selection, removed=[])
    if pruning.method != "relabel":
        own_choice.write_removed_rows(owner.job, selection, folder / REMOVED)
    lines = describe_team_verdict(verdict, pruning)
    if verdict.has_picked_checks and not selection.has_picked_checks:
        lines.append("  these rows are another owner's, who has been warned: yours do not seem picked")
    is_trained = len(verdict.team.losses) > PRUNED
    lines.append(f"model: {RunFolder(folder).model_path if verdict.has_new_model else owner.run.stage1.model_path}")
    lead = dataclasses.astuple(verdict.over_stage1.accuracy) if verdict.over_stage1 else None
    setback = recommend_stage1(lead, ACCURACY, owner.run.stage1.model_path)
    if setback and verdict.has_new_model and not verdict.is_withheld:
        lines.append(setback)
    files = {"your cleaned data": RunFolder(folder).cleaned_path, "your likeliest mistakes": folder / PICTURE}
    lines += [f"{title}: {path}" for title, path in files.items() if path.is_file()]
    if not is_trained:
        return lines
    if pruning.method != "relabel":
        lines.append(f"your {count_noun(len(selection.removed), 'removed sample')}: {folder / REMOVED}")
    if owner.job.config.plots:
        lines.append(f"loss curves: {plot_losses(folder)}")
    return [*lines, f"to draw the losses of all stages: python -m decentralized plot {quote_word(owner.run)} --loss"]


def find_phase(owner: OwnerRun, phase: int) -> int:
    """Return the number that a phase of the present turn has in the journal."""
    return TURN * (len(owner.state.prunings) + 1) + phase


def end_turn(owner: OwnerRun, name: str = "") -> None:
    """Record that the present turn has ended, with the pruning of this name or with none."""
    owner.state.prunings = [*owner.state.prunings, name]
    owner.state.save(owner.run.path)


def write_record(path: Path, record: Selection | Verdict) -> None:
    """Write a record as JSON."""
    write_json(path, {"format": FORMAT, **dataclasses.asdict(record)})


def read_record(path: Path, kind: type[R]) -> R:
    """Read what :func:`write_record` has written. Raise UsageError where it is damaged."""
    return Record(path, read_json(path)).convert(kind)
