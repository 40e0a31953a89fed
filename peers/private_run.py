"""The private run of a team (``team --epsilon``), for a real owner and in a simulation.

It has three steps, and only the second has a connection:

1. Build the network from the team file alone, and read the own samples. Errors about data can arise only here.
2. Greet, and then make noisy sums: the scaling, the rounds, and the test. All go through a ``PrivatePool``.
3. Write the model file from these sums, and compute the results that stay on the owner's machine.

Legend: G inputs of the trained layer, C classes, D floats of a row.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from torch import Tensor

from decentralized.extras.simple_models.simple_comparison import add_simple_models
from decentralized.networks.model_files import read_model_file
from decentralized.peers.exchange.greeting import compare_run_names, greet_owners
from decentralized.peers.exchange.journal import Journal
from decentralized.peers.exchange.pools import LinkedPool, LocalPool
from decentralized.peers.exchange.post import AGREE, TRAIN, Post
from decentralized.peers.learning.team_checks import compare_networks, compare_settings
from decentralized.peers.links.messages import Place
from decentralized.peers.links.network_links import NetworkLinks, describe_routes
from decentralized.peers.links.owner_keys import Key
from decentralized.peers.officer_page import describe_guarantee
from decentralized.peers.owner_folder import JOURNAL, open_owner_folder
from decentralized.peers.owner_run import Choices, connect_owner, derive_mask_secret
from decentralized.peers.owner_state import OwnerState
from decentralized.peers.private import noisy_rounds
from decentralized.peers.private.accounting import DELTA
from decentralized.peers.private.budget import BudgetFile, Expense, describe_budget, describe_next_run
from decentralized.peers.private.local_results import (
    OwnFeatures,
    attach_samples,
    compute_own_features,
    write_local_results,
)
from decentralized.peers.private.noisy_scaling import Scaling, measure_features, measure_table
from decentralized.peers.private.private_pool import OwnerPool, Persons, PrivatePool, SimulatedPool
from decentralized.peers.private.private_samples import PrivateSamples, SampleForm, describe_form, read_private_samples
from decentralized.peers.private.public_job import apply_scaling, build_public_job, make_row, write_public_model
from decentralized.peers.team_file import Team, configure_owner, describe_team, get_privacy
from decentralized.peers.upgrade import list_private_notes, mention_older_version
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.training.core.prepared_job import Job
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError, check_installed, show_text
from decentralized.utils.process.notes import NoteKind, get_fact, get_kind
from decentralized.utils.process.progress import bar, say
from decentralized.utils.random import derive_seed
from decentralized.utils.wording import count_noun

REFUSED_CHOICES = {
    "corrections": "they come from a label check, in which one person's data change the labels of others",
    "checked_labels": "they serve a label check, in which one person's data change the labels of others",
    "log": "a private run measures nothing between its rounds",
}


@dataclass(frozen=True)
class Outcome:
    """Hold what all owners know after the noisy sums: the scaled public job, its model [1, D], and its test."""

    job: Job
    model_1D: Tensor
    rounds: int
    test: noisy_rounds.NoisyAccuracy


# ---- before the connection ------------------------------------------------------------------------------------------


def configure_private_owner(team: Team, choices: Choices) -> tuple[Config, SampleForm]:
    """Return the configuration, which does not name the owner's data, and the form of a sample."""
    if choices.without:
        raise UsageError("a team with --epsilon cannot use --without: the guarantee needs the noise of all owners.")
    for name, reason in REFUSED_CHOICES.items():
        if choices.flags.get(name):
            raise UsageError(f"a team with --epsilon cannot use --{name}: {reason}.")
    config = dataclasses.replace(configure_owner(team, (), **choices.flags), mode="all", epochs=1)
    return config, describe_form(config, get_privacy(team).codebook)


def read_samples(team: Team, config: Config, form: SampleForm, path: str | None, secret: bytes) -> PrivateSamples:
    """Return the samples at a path. ``secret``: decides by a coin for each person who is held out for the test."""
    if path is None:
        raise UsageError("give your own data with --dataset_path: a folder of images, a table, or texts.")
    codebook = get_privacy(team).codebook
    return read_private_samples(config, Path(path).expanduser(), form, codebook, team.terms.classes or (), secret)


def derive_coin_secret(key: Key, nonce: str) -> bytes:
    """Return the secret of an owner's coins in one run.

    Each run has its own coins. With the same coins in two runs, it would show whether a person has changed the names
    of the others in between, as when an export renumbers them."""
    return key.derive_secret(key.card, f"coins for the test set {nonce}".encode())


def describe_samples(samples: PrivateSamples, path: str | None, has_coins: bool = True) -> list[str]:
    """Return what was read and what was left out. ``has_coins``: the test persons are those of a run."""
    persons = len(np.unique(samples.person_n))
    test_persons = len(np.unique(samples.person_n[samples.is_test_n]))
    line = f"read      {path}: {count_noun(len(samples.person_n), 'sample')}"
    if has_coins:
        training = count_noun(persons - test_persons, "person")
        line += f"; {training} for training and {test_persons:,} for the test, by a secret coin for each"
    else:
        line += f" of {count_noun(persons, 'person')}"
    return [line, *(show_text(note, 1000) for note in samples.notes)]


# ---- the noisy sums -------------------------------------------------------------------------------------------------


def train_privately(job: Job, own: Sequence[OwnFeatures], pool: PrivatePool) -> Outcome:
    """Scale, train and test with the other owners. ``job``: the public one."""
    pool.admit_persons([list_persons(part.samples) for part in own])
    training_features = [part.features_nF[~part.samples.is_test_n] for part in own]
    scaling: Scaling
    if job.config.dataset_name == "table":
        scaling = measure_table(pool, training_features, job.dataset.reading)
    else:
        scaling = measure_features(pool, training_features)

    schedule = noisy_rounds.plan_rounds(pool, scaling.persons)
    shards = [make_shard(part, scaling, ~part.samples.is_test_n) for part in own]
    with bar(schedule.rounds, "private rounds", "round", job.config.quiet) as ticks:
        weights_GC = noisy_rounds.train_layer(pool, shards, job.dataset.task.num_outputs, schedule, ticks.update)
    test_shards = [make_shard(part, scaling, part.samples.is_test_n) for part in own]
    test = noisy_rounds.measure_accuracy(pool, test_shards, weights_GC)

    scaled_job = apply_scaling(job, scaling)
    return Outcome(scaled_job, make_row(scaled_job, scaling.fold_into_layer(weights_GC)), schedule.rounds, test)


def list_persons(samples: PrivateSamples) -> Persons:
    """Return whose the training samples and the test samples are."""
    return Persons(samples.person_n[~samples.is_test_n], samples.person_n[samples.is_test_n])


def make_shard(own: OwnFeatures, scaling: Scaling, is_chosen_n: np.ndarray) -> noisy_rounds.Shard:
    """Return some samples as the trained layer takes them."""
    rows_nG = scaling.scale_rows(own.features_nF[is_chosen_n])
    return noisy_rounds.Shard(rows_nG, own.samples.labels_n.numpy()[is_chosen_n])


# ---- a real owner ---------------------------------------------------------------------------------------------------


def run_private_owner(
    team: Team,
    key: Key,
    budget_file: BudgetFile,
    folder: Path,
    choices: Choices,
    is_trained: bool = True,
    open_links: Callable[..., Any] = NetworkLinks,
) -> Outcome | None:
    """Train with the other owners and write the results. Without ``is_trained``, only greet them."""
    check_installed(["opendp"], "peers", "--epsilon")
    me = team.names.index(key.name)
    epsilon = get_privacy(team).epsilon
    config, form = configure_private_owner(team, choices)
    with open_owner_folder(folder, team.digest, key.name) as state:
        journal = Journal(folder / JOURNAL)
        expense = Expense(team.digest, state.nonce, team.names, epsilon)
        finished_sums = len(journal.list_places(TRAIN))
        budget_file.check_run(expense, finished_sums)
        say(f"privacy   {describe_guarantee(team)}")
        budget = budget_file.read()
        is_charged = budget.find_run(expense) is not None
        say(f"budget    {describe_budget(budget)}")
        if RunFolder(folder).agreed_path.is_file():
            say("this run has finished, so its results are shown again; the command 'next' makes a new run's team file")
        elif not is_charged:
            say(f"          {describe_next_run(budget, epsilon)}")
        for note in list_private_notes(team):
            say(note)

        path = choices.dataset_path or state.dataset_path or None
        samples = read_samples(team, config, form, path, derive_coin_secret(key, state.nonce))
        has_begun = is_charged or journal.has_contribution(Place(TRAIN, 0, 0))
        note_data(state, samples, str(path), has_begun, team.terms.format)
        job = build_public_job(config, form, team.terms.classes or ())
        own = compute_own_features(job, samples) if is_trained else None
        say("\n".join(describe_samples(own.samples if own else samples, path)))
        say(f"links     {' '.join(describe_routes(team.cards, me, frozenset()))}")
        state.save(folder)

        with connect_owner(team, key, folder, state, journal, choices.listen, open_links) as links:
            post = Post(team.names, me, links, journal)
            linked_pool = LinkedPool(post, partial(derive_mask_secret, team, key), team.terms.format)
            pool = OwnerPool(linked_pool, epsilon, partial(budget_file.record_sum, expense))
            pool.enter(AGREE, state.attempt)
            greet_owners(pool, team.digest, state.nonce)
            compare_run_names(pool)
            links.run = pool.run
            compare_settings(config, pool)
            compare_networks(job, pool)
            if own is None:
                return None
            outcome = train_privately(job, [own], pool)
            if not has_private_model(RunFolder(folder)):  # a file that may have been handed on keeps its digest
                write_model(team, outcome, RunFolder(folder))  # before the wait for the others, which may be long
        finish_owner(team, state, own, outcome, post, RunFolder(folder))
        return outcome


def note_data(state: OwnerState, samples: PrivateSamples, path: str, has_begun: bool, team_format: int) -> None:
    """Remember the owner's data. Raise UsageError where they have changed since the run's first sum."""
    if has_begun and state.data != samples.digest:
        raise UsageError(
            f"the data in {path} have changed since this run began: restore them, or start anew with a new team file."
            f"{mention_older_version(team_format)}"
        )
    state.data = samples.digest
    state.dataset_path = str(Path(path).expanduser().resolve())


def has_private_model(run: RunFolder) -> bool:
    """Return whether the model file is whole, and has the record of its privacy."""
    try:
        _, metadata = read_model_file(run.stage1.model_path)
    except UsageError:
        return False
    return "privacy" in metadata


def write_model(team: Team, outcome: Outcome, run: RunFolder) -> None:
    """Write the model file that all owners have."""
    privacy = {"is_private": True, "epsilon": get_privacy(team).epsilon, "delta": DELTA}
    write_public_model(outcome.job, outcome.model_1D, run.stage1.model_path, privacy)


def finish_owner(team: Team, state: OwnerState, own: OwnFeatures, outcome: Outcome, post: Post, run: RunFolder) -> None:
    """Write the results that stay on this machine, unless they are there or the owner has too few samples."""
    facts = [f"privacy   {describe_guarantee(team)}", describe_samples(own.samples, state.dataset_path)[0]]
    leaving = ["only noisy masked sums, and records that depend on no person: the page of check --offline lists them"]
    write_json(
        run.agreed_path,
        {
            "team": describe_team(team),
            "agreed": facts,
            "notes": list(own.samples.notes),
            "slips": [get_fact(note) for note in own.samples.notes if get_kind(note) == NoteKind.SLIP],
            "leaving": leaving,
        },
    )
    if not own.has_local_results:
        return
    if run.stage1.is_finished:
        if outcome.job.config.all_simple_models:
            add_simple_models(attach_samples(outcome.job, own, post), run.stage1.path)
        return
    team_result = {
        "owner": state.owner,
        "owners": team.names,
        "without": [],
        "absences": [],
        "is_common": True,
        "is_scored": False,
        "value": outcome.test.accuracy,
        "value_deviation": outcome.test.deviation,
        "test_samples": round(outcome.test.persons),
        "sent_bytes": state.sent_bytes,
        "received_bytes": state.received_bytes,
        "epsilon": get_privacy(team).epsilon,
    }
    rounds = {"rounds": outcome.rounds, "rounds_trained": outcome.rounds, "epochs": outcome.rounds}
    config = dataclasses.replace(outcome.job.config, dataset_path=state.dataset_path)
    try:
        write_local_results(
            dataclasses.replace(outcome.job, config=config),
            own,
            outcome.model_1D,
            post,
            run,
            config_notes={"owners": team.names, "team": {"fingerprint": team.fingerprint, "owner": state.owner}},
            summary_notes={"team": team_result, "bytes": state.sent_bytes, **rounds},
        )
    finally:  # the trainer has written the same model, but without the record of its privacy
        write_model(team, outcome, run)


# ---- a simulation ---------------------------------------------------------------------------------------------------


def simulate_private_team(team: Team, paths: Sequence[str], choices: Choices) -> tuple[Outcome, list[OwnFeatures]]:
    """Train in one process, with coins and noise from the seed. Return the outcome, and each owner's samples."""
    config, form = configure_private_owner(team, choices)
    job = build_public_job(config, form, team.terms.classes or ())
    own = []
    for name, path in zip(team.names, paths, strict=True):
        try:
            samples = read_samples(team, config, form, path, f"{config.seed} {name}".encode())
        except UsageError as error:
            raise UsageError(f"{name}: {error}") from error
        own.append(compute_own_features(job, samples))
        for note in own[-1].samples.notes:
            say(f"{name}: {show_text(note, 1000)}")
    seed = derive_seed(config.seed, "simulated noise") % 2**32
    pool = SimulatedPool(LocalPool(team.names), get_privacy(team).epsilon, seed)
    return train_privately(job, own, pool), own


def write_simulated_model(team: Team, outcome: Outcome, path: Path) -> None:
    """Write the model of a simulation, marked as not private."""
    privacy = {"is_private": False, "simulated_epsilon": get_privacy(team).epsilon}
    write_public_model(outcome.job, outcome.model_1D, path, privacy)
