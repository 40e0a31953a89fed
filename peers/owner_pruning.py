"""The pruning of one real owner: agree, score, select, train twice, and compare. The steps are in peers/pruning/.

Each request takes a turn of the run's journal (exchange/post.py), also if it is refused. So the same command continues
after any interruption, and a later pruning has other masks.

Legend: N owners, m training samples of this owner, D floats of a row.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from pathlib import Path
from typing import TypeVar

import numpy as np

from decentralized.peers.exchange.pools import TeamRefusal
from decentralized.peers.exchange.post import FINISH, SCORE, TURN
from decentralized.peers.learning.team_scores import score_own_samples
from decentralized.peers.owner_run import OwnerRun
from decentralized.peers.pruning import own_choice
from decentralized.peers.pruning.own_choice import Selection
from decentralized.peers.pruning.pruned_training import prune_job, share_kept_counts, train_pruned
from decentralized.peers.pruning.pruning_request import Pruning, Request, check_same_flags, exchange_requests
from decentralized.peers.pruning.stored_prunings import FIGURE
from decentralized.peers.pruning.team_influence import TeamInfluence
from decentralized.peers.pruning.team_verdict import PRUNED, Verdict, compare_models, describe_team_verdict
from decentralized.peers.pruning.validation_folds import (
    Judges,
    choose_judges,
    describe_judges,
    describe_shortage,
    is_hidden,
)
from decentralized.training.measuring.final_result import write_model
from decentralized.training.protocols import find_derivative_obstacle, load_protocol
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import NoteKind, get_kind
from decentralized.utils.process.progress import say, within
from decentralized.utils.registry import AUTO
from decentralized.utils.stored.checked_json import Record, read_json
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.formats import FORMAT
from decentralized.utils.stored.run_files import write_json
from decentralized.utils.stored.score_files import read_scores
from decentralized.utils.stored.sentences import REWEIGHTED
from decentralized.utils.stored.tensor_files import Unfinished
from decentralized.utils.wording import count_noun

R = TypeVar("R", Selection, Verdict)
REQUEST, CASCADE, INFLUENCE, COUNT, STAGE2, CONTROL, COMPARE = range(7)  # the phases of a turn
# In the folder of a pruning:
TRAININGS = {STAGE2: "pruned", CONTROL: "random"}
SELECTION = "selection.json"
VERDICT = RunFolder.verdict_path.name
REMOVED = "removed.csv"


def prune_together(owner: OwnerRun, pruning: Pruning) -> None:
    """Make a pruning with the other owners and store its results, unless that is done."""
    if pruning.name not in owner.state.prunings:
        if obstacle := find_pruning_obstacle(owner):
            raise UsageError(obstacle)
        try:
            requests = agree_on_pruning(owner, pruning)
            run_pruning(owner, pruning, requests)
        except TeamRefusal:
            end_turn(owner)
            raise
        end_turn(owner, pruning.name)
    first_phase = TURN * (owner.state.prunings.index(pruning.name) + 1)
    for phase in CASCADE, INFLUENCE, STAGE2, CONTROL:  # nothing replays these
        owner.post.journal.delete_phase(first_phase + phase)


def find_pruning_obstacle(owner: OwnerRun) -> str | None:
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
    return find_derivative_obstacle(job.config)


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
            if sent_flags == pruning.flags:
                check_same_flags(requests, owner.pool)
                return requests
            if all(other.flags == sent_flags for other in requests.values()):
                raise UsageError(f"the owners have begun another pruning: first finish it with {sent_flags}.")
        end_turn(owner)  # it held the request of an interrupted command


def run_pruning(owner: OwnerRun, pruning: Pruning, requests: Mapping[int, Request]) -> None:
    """Go through the phases of an agreed pruning. Those that are done come from the disk."""
    job, pool = owner.job, owner.pool
    folder = owner.run.path / pruning.name

    # 1. Choose the validation samples that judge, and go back to the model of stage 1.
    sizes_N = [outline.val for outline in job.outlines.values()]
    judges = choose_judges(sizes_N, [request.has_checked_samples for request in requests.values()])
    if pruning.share == AUTO and not judges.folds:
        raise TeamRefusal(
            f"for --train_ratio auto, {describe_shortage(judges, pool.names)}: train a new run with more, or give a "
            "share such as --train_ratio 0.8."
        )
    say("privacy   a pruning sends further sums, and how many samples you keep ('check --offline' lists them)")
    if not is_hidden(judges.sizes_N, G=1):
        say("privacy   nearly all validation samples that judge are one owner's, so masks hardly hide their gradient")
    stage1 = owner.restore_stage1()
    pool.enter(FINISH)
    model_1D = stage1.model()
    influence = TeamInfluence(job, model_1D, judges, pool)
    owner.links.largest = max(owner.links.largest, influence.largest_message)

    # 2. Score and select. The choice is stored before the others learn its size, so a restart cannot change it.
    if not (folder / SELECTION).is_file():
        cascade_m = score_by_cascade(owner, judges, requests, folder) if pruning.method == "cascade" else None
        pool.enter(find_phase(owner, INFLUENCE))
        scores_m = influence.score_samples() if cascade_m is None else cascade_m
        write_record(folder / SELECTION, own_choice.select_own_samples(pruning, stage1, model_1D, scores_m, influence))
    selection = read_record(folder / SELECTION, Selection)
    kept_ids = own_choice.list_kept_ids(job, selection)
    pool.enter(find_phase(owner, COUNT))
    counts_N = share_kept_counts(len(kept_ids), pool)

    # 3. Train stage 2 and its control, unless no owner removes anything.
    models = [model_1D]
    notes = list_caveats(owner, judges) + selection.notes
    if counts_N != job.whole_N.tolist():
        control_ids = own_choice.draw_control_ids(job, owner.post.me, len(kept_ids))
        for phase, ids in (STAGE2, kept_ids), (CONTROL, control_ids):
            pruned_job = prune_job(job, ids, counts_N, is_auto=pruning.share == AUTO)
            name = TRAININGS[phase]
            with within(name):
                models.append(train_pruned(pruned_job, pool, find_phase(owner, phase), folder / name, stage1.notes))
        write_model(job, owner.fleet, models[PRUNED], RunFolder(folder).model_path)
        if pruned_job.config.worker_weights != job.config.worker_weights:
            notes.append(REWEIGHTED)

    # 4. Only now are test samples read.
    pool.enter(find_phase(owner, COMPARE))
    write_record(folder / VERDICT, compare_models(job, models, counts_N, pool, notes))


def score_by_cascade(owner: OwnerRun, judges: Judges, requests: Mapping[int, Request], folder: Path) -> np.ndarray:
    """Return the scores [m] of the command 'score'. Compute them if an owner lacks them, or fewer samples judge."""
    if len(judges.owners) == len(requests) and all(request.has_scores for request in requests.values()):
        return read_scores(owner.run.locate_scores("cascade"))["scores"]
    unfinished = Unfinished(folder / "cascade.unfinished")
    with owner.post.move_phases({SCORE: find_phase(owner, CASCADE)}):
        stage = owner.run.stage1.path
        scores_n = score_own_samples(owner.job, owner.fleet, owner.pool, stage, unfinished, judges.owners)
    unfinished.remove()
    return scores_n[owner.job.train_ids].numpy()


def list_caveats(owner: OwnerRun, judges: Judges) -> list[str]:
    """Return which labels have decided the scores, and what weakens the selection or the verdict."""
    lines = [describe_judges(judges, owner.team.names)]
    if not judges.folds:
        lines.append(f"no sample was tested: {describe_shortage(judges, owner.team.names)}")
    has_drawn_test = any(get_kind(note) == NoteKind.DRAWN_TEST for note in owner.job.own[0].arrays.notes)
    if judges.is_checked and has_drawn_test:
        lines.append("your test samples are drawn from the unchecked labels, whose mistakes can hide a gain")
    return lines


def publish_pruning(owner: OwnerRun, pruning: Pruning) -> list[str]:
    """Write the table of removed samples and the figure of a finished pruning. Return its verdict and the paths."""
    folder = owner.run.path / pruning.name
    if not (folder / VERDICT).is_file():
        raise UsageError(f"{folder / VERDICT} was deleted, and the others have ended this pruning: restore it.")
    verdict = read_record(folder / VERDICT, Verdict)
    selection = read_record(folder / SELECTION, Selection)
    own_choice.write_removed_rows(owner.job, selection, folder / REMOVED)
    lines = describe_team_verdict(verdict, pruning)
    if len(verdict.team.losses) == 1:
        return [*lines, f"model: {owner.run.stage1.model_path}"]
    lines.append(f"model: {RunFolder(folder).model_path}")
    lines.append(f"your {count_noun(len(selection.removed), 'removed sample')}: {folder / REMOVED}")
    if owner.job.config.plots:
        from decentralized.peers.pruning.own_loss_figure import plot_own_losses  # loads matplotlib

        stages = [owner.run.stage1.path, *(folder / name for name in TRAININGS.values())]
        lines.append(f"loss curves: {plot_own_losses(stages, pruning, verdict, folder / FIGURE)}")
    return lines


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
