"""The run of one real owner: read, greet, agree, train, finish and score.

Every command goes through the earlier states again. What is done comes from the journal, so the same command always
continues.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, cast

import decentralized
from decentralized.extras.simple_models.simple_comparison import add_simple_models
from decentralized.extras.tables.described_columns import write_columns
from decentralized.labels.checked_samples import has_picked_checks
from decentralized.peers import disclosure
from decentralized.peers.agreement.own_samples import OwnSamples, read_own_samples
from decentralized.peers.agreement.previous_run import find_old_parts, name_digest_file, store_old_parts, write_digests
from decentralized.peers.agreement.slips import make_slip
from decentralized.peers.exchange.greeting import compare_run_names, greet_owners
from decentralized.peers.exchange.journal import Journal
from decentralized.peers.exchange.masked_rounds import MaskedPeerFleet
from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.exchange.pools import LARGEST_RELAYED, Disagreement, LinkedPool, TeamRefusal
from decentralized.peers.exchange.post import AGREE, FINISH, SCORE, Post
from decentralized.peers.learning import own_results
from decentralized.peers.learning.common_round import return_to_best, return_to_round
from decentralized.peers.learning.exposed_samples import check_ridge_sums
from decentralized.peers.learning.old_model import compare_with_old_model
from decentralized.peers.learning.own_rounds import Owner
from decentralized.peers.learning.team_job import TeamJob, build_team_job, check_undirected
from decentralized.peers.learning.team_result import Ending, compare_model_files, finish_run
from decentralized.peers.learning.team_scores import score_own_samples
from decentralized.peers.links.network_links import NetworkLinks, describe_routes
from decentralized.peers.links.owner_keys import Key
from decentralized.peers.links.presence import Versions
from decentralized.peers.links.wire import Version
from decentralized.peers.masking import NEEDS_ALL_OWNERS
from decentralized.peers.owner_folder import JOURNAL, MAILBOXES, open_owner_folder
from decentralized.peers.owner_state import OwnerState
from decentralized.peers.team_file import Team, check_gossip, configure_owner, describe_team
from decentralized.peers.upgrade import check_rounds_go_on, check_team_goes_on, is_older_team, mention_older_version
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.provenance import provenance
from decentralized.storage.run_files import read_json, read_result, write_json
from decentralized.storage.tensor_files import Unfinished
from decentralized.training.measuring.final_result import write_model
from decentralized.training.measuring.observers import check_logs
from decentralized.training.measuring.run_end import FinalModels
from decentralized.training.protocols import check_differentiable, find_derivative_obstacle, load_protocol
from decentralized.training.trainer import Trainer
from decentralized.utils.args import Config
from decentralized.utils.config.from_record import locate_copy
from decentralized.utils.config.new_run import check_new_data
from decentralized.utils.errors import UsageError, show_text
from decentralized.utils.files import read_bytes, replaced
from decentralized.utils.process.notes import NoteKind, get_fact, get_kind
from decentralized.utils.process.progress import say

KEPT_CORRECTIONS = "applied_corrections"  # the name of an owner's copy of its --corrections, without the ending


@dataclass(frozen=True)
class Choices:
    """Hold what an owner chooses for itself. ``code``: functions that may run; ``listen``: the address to bind, if not
    that of its card; ``without``: owners that are gone for good; ``flags``: of main.py, which change no result."""

    dataset_path: str | None = None
    code: Sequence[str] = ()
    listen: str | None = None
    without: Sequence[str] = ()
    flags: dict[str, Any] = dataclasses.field(default_factory=dict)
    is_check: bool = False  # the command 'check' lists all that leaves the machine


def read_owner(
    team: Team, choices: Choices, owner: str = "", folder: Path | None = None
) -> tuple[Config, OwnSamples]:
    """Return the configuration and the samples of an owner. They keep the parts that they had in the team's previous
    run, which is looked for beside the ``folder`` of this one."""
    if team.terms.privacy is not None:
        raise UsageError("this team file has --epsilon, so its owners must train with noise: use the command 'train'.")
    if choices.dataset_path is None:
        raise UsageError("give your own data with --dataset_path: a folder of images, a table, or texts.")
    config = configure_owner(team, choices.code, folder, dataset_path=choices.dataset_path, **choices.flags)
    check_logs(config)
    read_samples = partial(read_own_samples, config, team.terms.classes, team_format=team.terms.format)
    previous = team.terms.previous
    if previous is None or folder is None or owner not in previous.owners:
        own = read_samples()
    else:
        own = note_dropped_corrections(read_samples(partial(find_old_parts, previous.digest, owner, folder)))
    if not is_older_team(team.terms.format):
        check_new_data(own.arrays.notes, "Other flags need a new team file.")
    return config, own


def note_dropped_corrections(own: OwnSamples) -> OwnSamples:
    """Return the samples with a warning if the previous run had corrections, and this one has none."""
    if own.corrections is not None or own.old_parts is None or not own.old_parts.folder:
        return own
    kept_corrections = sorted(Path(own.old_parts.folder).glob(f"{KEPT_CORRECTIONS}*"))
    if not kept_corrections:
        return own
    slip = make_slip(
        "your previous run had corrections, and this one has none: unless your data are corrected by now, train with "
        f"--corrections {kept_corrections[0]}"
    )
    return dataclasses.replace(own, arrays=dataclasses.replace(own.arrays, notes=(*own.arrays.notes, slip)))


@contextlib.contextmanager
def join_team(
    team: Team, key: Key, folder: Path, choices: Choices, open_links: Callable[..., Any] = NetworkLinks
) -> Iterator[OwnerRun]:
    """Yield the run of an owner that has agreed with the others. Afterwards serve those that still need messages."""
    check_team_goes_on(team, folder)
    me = team.names.index(key.name)
    with open_owner_folder(folder, team.digest, key.name) as state:
        journal = Journal(folder / JOURNAL)
        is_new = not RunFolder(folder).stage1.has_run
        choices = dataclasses.replace(choices, dataset_path=choices.dataset_path or state.dataset_path or None)
        kept_corrections = sorted(folder.glob(f"{KEPT_CORRECTIONS}*"))
        if state.data and kept_corrections and not choices.flags.get("corrections"):
            choices = dataclasses.replace(choices, flags=choices.flags | {"corrections": str(kept_corrections[0])})
        if not is_new and not choices.flags.get("checked_labels"):
            choices = dataclasses.replace(choices, flags=choices.flags | recall_checked_labels(folder))
        config, own = read_owner(team, choices, key.name, folder)
        check_same_data(state, own, choices, folder, team.terms.format)
        state.dataset_path = str(Path(str(choices.dataset_path)).expanduser().resolve())
        state.leave_out(find_absent(team, me, choices.without, folder), journal.position)
        without = frozenset(state.without)
        lines = disclosure.describe_reading(config, own)
        lines += disclosure.describe_leaving(config, own, team) if choices.is_check else [disclosure.NOT_PRIVATE]
        if without:
            say(disclosure.describe_loss(team, without))
        routes = " ".join(describe_routes(team.cards, me, without))
        say("\n".join([*(lines if is_new else lines[:1]), f"links     {routes}"]))
        state.save(folder)
        if not state.data:
            keep_choices(own, folder)
        with connect_owner(team, key, folder, state, journal, choices.listen, open_links) as links:
            yield OwnerRun(team, key, RunFolder(folder), state, links, journal, config, own)


@contextlib.contextmanager
def connect_owner(
    team: Team,
    key: Key,
    folder: Path,
    state: OwnerState,
    journal: Journal,
    listen: str | None,
    open_links: Callable[..., Any],
) -> Iterator[Any]:
    """Yield the owner's links. Afterwards serve those that still need messages, and record the traffic."""
    links = open_links(
        team.cards, key, team.digest, folder / MAILBOXES, journal.position, listen=listen,
        skip_after=team.terms.skip_after, without=frozenset(state.without), largest=LARGEST_RELAYED, tell=say,
        versions=make_versions(),
    )  # fmt: skip
    is_served = False
    try:
        yield links
        is_served = True
    except TeamRefusal:  # the others still need the messages that tell them the same
        is_served = True
        raise
    except UsageError as error:  # while owners agree, the others may be about to find the same
        is_served = journal.position.phase == AGREE and journal.position.index > 1
        if isinstance(error, Disagreement):
            state.begin_attempt()
        raise
    finally:
        state.sent_bytes += links.sent_bytes
        state.received_bytes += links.received_bytes
        with contextlib.suppress(UsageError):  # of a full disk, which has been said
            state.save(folder)
        links.close(linger=is_served)


def derive_mask_secret(team: Team, key: Key, other: int, run_name: str) -> bytes:
    """Return the secret from which this owner and another one draw their masks in a run."""
    return key.derive_secret(team.cards[other], f"masks {run_name}".encode())


def make_versions() -> Versions:
    """Return what compares the code that this owner runs now with that of the others."""
    revision = str(provenance()["git_revision"] or "")
    has_changes = revision.endswith("+")
    own = Version(decentralized.__version__, f"{revision[:12]}+" if has_changes else revision[:12])
    return Versions(own, tell=say)


def recall_checked_labels(folder: Path) -> dict[str, str]:
    """Return the ``--checked_labels`` that an owner has trained with: its column, or the run's copy of its sheet."""
    stage = RunFolder(folder).stage1
    name = read_json(stage.config_path).get("config", {}).get("checked_labels")
    if not name:
        return {}
    copy = locate_copy(stage.path, "checked_labels", name)
    return {"checked_labels": str(copy) if copy.is_file() else name}


def keep_choices(own: OwnSamples, folder: Path) -> None:
    """Keep what decides an owner's samples beside its data, so that later commands need neither the file of its
    corrections nor the previous run."""
    if own.old_parts is not None and own.old_parts.folder:
        store_old_parts(folder, own.old_parts, own.read_digest)
    content = read_bytes(own.config.corrections, "--corrections") if own.config.corrections else None
    for path in folder.glob(f"{KEPT_CORRECTIONS}*"):
        path.unlink()
    if content is not None:
        with replaced(folder / f"{KEPT_CORRECTIONS}{Path(str(own.config.corrections)).suffix}") as draft:
            draft.write_bytes(content)


def check_same_data(state: OwnerState, own: OwnSamples, choices: Choices, folder: Path, team_format: int) -> None:
    """Raise UsageError where the data are not those that the others know of."""
    if state.data not in ("", own.digest):
        has_agreed = RunFolder(folder).agreed_path.is_file()
        if RunFolder(folder).stage1.has_run and own.config.checked_labels and not recall_checked_labels(folder):
            raise UsageError(
                "this run was trained without --checked_labels, which belongs to 'train': remove the flag, or make a "
                "team file with 'next', and train with both."
            )
        if has_agreed and own.corrections is not None:
            raise UsageError(
                "the owners have agreed on other data or --corrections, so these need a new run: one owner makes its "
                "team file with the command 'next', and all train with that."
            )
        raise UsageError(
            f"the data in {choices.dataset_path} have changed since the owners {'agreed' if has_agreed else 'met'}: "
            f"restore them{'' if has_agreed else ' until this command has ended'}, or start anew with a new team file."
            f"{mention_older_version(team_format)}"
        )


def find_absent(team: Team, me: int, names: Sequence[str], folder: Path) -> frozenset[int]:
    """Return the owners of ``--without``. Raise UsageError where the run cannot go on without them."""
    absent = frozenset(team.find_owner(name, "--without") for name in names)
    if not absent:
        return absent
    if team.terms.secure_aggregation:
        raise UsageError(
            f"a masked run does not allow --without: {NEEDS_ALL_OWNERS}. Wait for that owner, or train with a new "
            f"team file from 'next --without {' '.join(names)}'."
        )
    check_gossip(team.terms, "--without")
    if not RunFolder(folder).agreed_path.is_file():
        raise UsageError("the owners have not agreed yet, so --without saves nothing: make a new team file.")
    if me in absent or len(team.cards) - len(absent) < 2:
        raise UsageError("--without must leave you and another owner. Your own model is in the last checkpoint.")
    if not any(card.address for k, card in enumerate(team.cards) if k not in absent):
        raise UsageError("--without would leave no owner with an address: start a new run with a new team file.")
    return absent


class OwnerRun:
    """Greet and agree, and then train or score. ``job``: what was agreed."""

    def __init__(
        self, team: Team, key: Key, run: RunFolder, state: OwnerState, links: Any, journal: Journal, config: Config,
        own: OwnSamples,
    ):  # fmt: skip
        self.team = team
        self.run = run
        self.state = state
        self.links = links
        names = team.names
        me = names.index(key.name)
        without = frozenset(state.without)
        derive_secret = partial(derive_mask_secret, team, key)
        all_owners = LinkedPool(Post(names, me, links, journal), derive_secret, team.terms.format)
        self.job = self._agree(all_owners, config, own)
        check_rounds_go_on(self.job, run.stage1)
        self.post = Post(names, me, links, journal, without)
        self.pool = LinkedPool(self.post, derive_secret, team.terms.format)
        self.pool.run = all_owners.run
        may_skip = bool(without or team.terms.skip_after)
        if may_skip:
            check_undirected(self.job, "--without" if without else "--skip_after")
        self.job.fleet_kind = partial(PeerFleet, post=self.post, may_skip=may_skip)
        if team.terms.secure_aggregation:
            self.job.fleet_kind = partial(MaskedPeerFleet, post=self.post, pool=self.pool)
        self.fleet = cast(PeerFleet, self.job.make_fleet())
        self.has_steps = load_protocol(config).has_steps
        self.is_scored = team.terms.has_scores and find_derivative_obstacle(self.job.config) is None
        features = 0 if self.has_steps else self.job.samples.shape[0] + 1
        links.largest = max(links.largest, 2 * len(names) * self.fleet.rows_RD.nbytes + 8 * features**2)
        links.largest = max([links.largest, *(sums.size for sums in state.sent_sums)])
        self._own, self._is_said = own, False
        if not run.agreed_path.is_file():
            self.say_agreement()

    def _agree(self, pool: LinkedPool, config: Config, own: OwnSamples) -> TeamJob:
        pool.enter(AGREE, self.state.attempt)
        greet_owners(pool, self.team.digest, self.state.nonce)
        if not self.state.data:
            self.state.data = own.digest
            self.state.save(self.run.path)
        compare_run_names(pool)
        self.links.run = pool.run
        job = build_team_job(config, [own], pool, self.team.terms.classes)
        has_begun = pool.post.journal.position.phase > AGREE
        if not load_protocol(config).has_steps and not has_begun:
            check_ridge_sums(job, pool)
        return job

    def say_agreement(self) -> None:
        """Say once what was agreed, and write it down unless the disk is too small for the run."""
        if self._is_said:
            return
        own, self._is_said = self._own, True
        job, traffic = self.job, disclosure.estimate_traffic(self.job, self.fleet, self.team, self.is_scored)
        lines = disclosure.describe_agreement(job, self.team, traffic)
        notes = [note for note in job.dataset.notes if note not in own.arrays.notes]
        say("\n".join(lines))
        if job.dataset.description:
            say(f"columns   {self.run.columns_path} says how each is read")
        for note in notes:
            say(show_text(note, 1000))
        if not self.run.stage1.has_run:
            disclosure.check_room(job, traffic, self.run.path)
        write_columns(job, self.run.stage1.path)
        [share] = job.shares
        digest_path = self.run.path / name_digest_file(self.team.digest, self.state.owner)
        write_digests(digest_path, job.dataset, share.ids, share.test_ids)
        slips = [get_fact(note) for note in (*own.arrays.notes, *notes) if get_kind(note) == NoteKind.SLIP]
        leaving = disclosure.describe_leaving(job.config, job.own[0], self.team)
        write_json(self.run.agreed_path, {
            "team": describe_team(self.team), "agreed": lines, "notes": [*own.arrays.notes, *notes],
            "slips": slips, "leaving": leaving,
            "task": job.dataset.task.record(), "columns": job.dataset.reading.get("columns"),
        })  # fmt: skip

    def train(self) -> None:
        """Make the remaining rounds, finish with the others, and write the results, unless all that is done."""
        if self._has_ended():
            if self.job.config.all_simple_models:
                add_simple_models(self.job, self.run.stage1.path)
            return
        trainer = self._make_trainer()
        with trainer.open():
            trainer.run()
            self.pool.enter(FINISH)
            return_to_best(trainer, self.pool)
            ending = finish_run(self.job, self.fleet, self.pool)
            team_result = self._describe_team_result(ending, trainer.has_consensus)
            if trainer.has_consensus:
                write_model(self.job, self.fleet, ending.model_1D, self.run.stage1.model_path)
                team_result["other_files"] = compare_model_files(own_results.digest_model(self.run.stage1), self.pool)
            own_results.check_own_labels(trainer, ending.model_1D, self.pool)
            if has_picked_checks(own_results.prepare_own_check(trainer, ending.model_1D, self.pool, others=None)):
                team_result["has_picked_checks"] = True
            test_ids = self.job.shares[0].test_ids
            team_result["old_model"] = compare_with_old_model(self.job, ending.model_1D, self._own, test_ids)
            if self.job.config.compare_alone is not False:
                team_result |= own_results.train_alone(self.job, self.run, ending.model_1D)
            models = FinalModels(ending.model_1D, worker=None if trainer.has_consensus else self.post.me)
            trainer.finish(models, {"team": team_result, "bytes": team_result["sent_bytes"]})

    def _has_ended(self) -> bool:
        """Return whether the results are written, and no owner has been given up since that they should leave out."""
        self.post.enter(FINISH)
        if not self.run.stage1.is_finished:
            return False
        has_begun_scores = self.post.journal.position.phase > self.post.place.phase
        return has_begun_scores or read_result(self.run.stage1)["team"]["without"] == self._name_absent_owners()

    def _name_absent_owners(self) -> list[str]:
        return [self.team.names[k] for k in self.state.without]

    def _make_trainer(self) -> Trainer:
        """Return the trainer of this owner. A finished run is opened as unfinished: ``--without`` ends it anew."""
        team_note = {"fingerprint": self.team.fingerprint, "owner": self.state.owner}
        return Trainer(
            self.job,
            self.run.stage1.path,
            snapshots=self.is_scored,
            notes={"owners": self.team.names, "team": team_note},
            participants=Owner(self.fleet, self.pool, self.is_scored),
            is_finished=False,
        )

    def _describe_team_result(self, ending: Ending, is_common: bool) -> dict[str, Any]:
        """Return what summary.json says under ``team``."""
        return {
            "owner": self.state.owner,
            "owners": self.team.names,
            "without": self._name_absent_owners(),
            "absences": ending.absences,
            "is_common": is_common,
            "is_scored": self.is_scored,
            "value": ending.team_value,
            "test_samples": sum(self.job.outlines[k].test for k in self.pool.present),
            "sent_bytes": self.state.sent_bytes + self.links.sent_bytes,
            "received_bytes": self.state.received_bytes + self.links.received_bytes,
        }

    def restore_stage1(self) -> Trainer:
        """Bring the fleet to the end of the finished training, and return its trainer."""
        trainer = self._make_trainer()
        with trainer.open():  # at the last checkpoint; rounds are repeated only where that is lost
            trainer.run()
        if self.job.config.ends_at_best:
            return_to_round(trainer, read_result(self.run.stage1)["rounds"])
        return trainer

    def is_at_scores(self) -> bool:
        """Return whether the last exchange in the journal is one of the command 'score'."""
        return self.post.journal.position.phase == self.post.locate_phase(SCORE)

    def score(self) -> None:
        """Compute the scores of the own samples with the others, unless they are there. An owner that has some from
        more owners keeps these, and only does its part for the others."""
        check_differentiable(self.job.config)
        path, journal = self.run.locate_scores("cascade"), self.post.journal
        unfinished = Unfinished(path.with_name(f"cascade-{len(self.state.without)}.unfinished"))
        if self.state.scored_without != self.state.without:
            if self.state.is_pruning(journal):
                raise UsageError("the owners have begun a pruning: finish it with 'prune', and score afterwards.")
            self.restore_stage1()
            try:
                scores_n = score_own_samples(self.job, self.fleet, self.pool, self.run.stage1.path, unfinished)
            except TeamRefusal as refusal:  # which ends the scoring, so that the owners can prune
                self.state.score_refusal = str(refusal)
            else:
                if self.state.scored_without is None or not path.is_dir():
                    own_results.write_own_scores(self.job, self.run, scores_n, self._name_absent_owners())
                self.state.score_refusal = ""
            self.state.scored_without = self.state.without
            self.state.save(self.run.path)
        elif not path.is_dir() and not self.state.score_refusal:
            raise UsageError(f"{path} was deleted, and the others have ended their part of the scores: restore it.")
        if self.is_at_scores():
            journal.delete_before(journal.position)
        unfinished.remove()
        if self.state.score_refusal and not path.is_dir():
            raise TeamRefusal(self.state.score_refusal)
