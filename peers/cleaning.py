"""Delete the journal and the mailboxes of an owner once its run is over. They hold what the other owners have sent."""

from __future__ import annotations

import contextlib
import shutil
from dataclasses import dataclass
from pathlib import Path

from decentralized.peers.exchange.journal import Journal
from decentralized.peers.links.mailboxes import Mailboxes
from decentralized.peers.owner_folder import JOURNAL, MAILBOXES, lock_owner_folder, make_private
from decentralized.peers.owner_state import OwnerState, read_state
from decentralized.peers.team_file import Team
from decentralized.storage.checked_json import Record, read_json
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import format_bytes


@dataclass(frozen=True)
class Scoring:
    """Hold the part of a team's summary that says whether scores can be computed."""

    is_scored: bool


def clean_folder(team: Team, owner: str, folder: Path, is_forced: bool) -> list[str]:
    """Delete both, and return the lines that say what follows. Raise UsageError where an owner still needs them,
    unless ``is_forced``."""
    run = RunFolder(folder)
    with lock_owner_folder(folder):
        state = read_state(folder, team.digest, owner)
        if not (state.is_cleaned or is_forced):
            check_run_is_over(team, state, run)
        make_private(folder)
        state.is_cleaned = True
        state.save(folder)  # first: with a part of its journal an owner would use its masks a second time
        freed_bytes = sum(delete_folder(folder / name) for name in (JOURNAL, MAILBOXES))
    first_line = f"deleted the journal and the mailboxes in {folder}: {format_bytes(freed_bytes)}"
    return [first_line, *describe_effects(team, state, run)]


def check_run_is_over(team: Team, state: OwnerState, run: RunFolder) -> None:
    """Raise UsageError while this owner or another one needs the journal or the mailboxes."""
    if not has_ended(team, run):
        raise UsageError(
            f"the training in {run} has not ended, and cannot continue without its journal: finish it with 'train', "
            "or give the run up with --force."
        )
    if state.is_pruning(Journal(run.path / JOURNAL)):
        raise UsageError(f"a pruning in {run} has not ended: finish it with 'prune', or give it up with --force.")
    if waiting_owners := ", ".join(list_waiting_owners(team, state, run.path)):
        last_command = "train" if state.scored_without is None else "score"
        raise UsageError(
            f"your mailboxes hold messages that {waiting_owners} may still need: repeat '{last_command}' while they "
            "repeat it too. If they say that they have finished, add --force."
        )
    if team.terms.has_scores and can_be_scored(run) and state.scored_without != state.without:
        raise UsageError(
            "the run is not scored yet, and without your journal no owner can get exact scores: let all run 'score' "
            "first, or give the scores up with --force."
        )


def has_ended(team: Team, run: RunFolder) -> bool:
    """Return whether the training is over. A very small owner of a private team ends with the model file alone."""
    return run.stage1.is_finished or (team.terms.privacy is not None and run.agreed_path.is_file())


def list_waiting_owners(team: Team, state: OwnerState, folder: Path) -> list[str]:
    """Return the other owners that have not confirmed a message which lies here for them."""
    me = team.names.index(state.owner)
    with contextlib.closing(Mailboxes(folder / MAILBOXES, team.digest, len(team.cards), me, largest=0)) as mailboxes:
        return [team.names[k] for k in mailboxes.list_receivers() if k != me and k not in state.without]


def can_be_scored(run: RunFolder) -> bool:
    """Return whether the team file and the algorithm of a finished training allow scores."""
    path = run.stage1.summary_path
    return Record(path, read_json(path)).get("team", Scoring).is_scored


def delete_folder(folder: Path) -> int:
    """Delete a folder if it is there, and return the bytes of its files."""
    if not folder.is_dir():
        return 0
    size = sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())
    shutil.rmtree(folder)
    return size


def describe_effects(team: Team, state: OwnerState, run: RunFolder) -> list[str]:
    """Return what can no longer be done, and what stays."""
    if team.terms.privacy is not None:
        if has_ended(team, run):
            return ["kept: the model, your own results, and your budget"]
        return ["no longer possible: finishing this run, for any owner", "kept: your budget, in which this run counts"]
    if not run.stage1.is_finished:
        return [
            "no longer possible: finishing this run; the others wait for you unless they go on with --without",
            "kept: your checkpoints, and the names and texts of your samples; delete the folder to remove them",
        ]
    lost = "no longer possible: 'train', 'score' and 'prune' for this run, also for an owner that has to repeat them"
    if state.scored_without is None:
        return [
            f"{lost}; so your samples get no scores, and those of the others no exact ones",
            "kept: the model, the report, the check of your labels, and your checkpoints",
        ]
    return [lost, "kept: the model, the report, your scores, the check of your labels, and your checkpoints"]
