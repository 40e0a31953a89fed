"""The run of a team in one process, for whom has the data of all owners: an ordinary fleet, and no network.

It gives the bits of the real run on equal processors and libraries.

Legend: n samples of all owners.
"""

from __future__ import annotations

import dataclasses
import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import torch
from torch import Tensor

from decentralized.extras.personal.all_owners import make_personal_models, wants_personal_models
from decentralized.extras.personal.owners import Owner
from decentralized.peers.agreement.own_samples import KINDS
from decentralized.peers.agreement.previous_run import name_digest_file, write_digests
from decentralized.peers.exchange.masked_rounds import MaskedFleet
from decentralized.peers.exchange.pools import LocalPool
from decentralized.peers.learning.common_round import agree_on_round, list_candidates, sum_validation
from decentralized.peers.learning.old_model import compare_with_old_model
from decentralized.peers.learning.own_rounds import count_rounds
from decentralized.peers.learning.team_job import TeamJob, build_team_job
from decentralized.peers.learning.team_result import Ending, finish_run
from decentralized.peers.learning.team_ridge import load_team_protocol
from decentralized.peers.learning.team_scores import score_own_samples
from decentralized.peers.owner_run import Choices, read_owner
from decentralized.peers.team_file import Team
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.measuring.final_result import write_model
from decentralized.training.measuring.round_losses import list_mean_loss
from decentralized.training.protocols import find_derivative_obstacle, load_protocol
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar, say
from decentralized.visualization.spreadsheet import write_table
from decentralized.workers.worker_vision import Fleet

SCORES = RunFolder.score_table_path.name


@dataclass(frozen=True)
class Simulation:
    """Hold a finished run, and the scores [n] where the team has any."""

    job: TeamJob
    fleet: Fleet
    ending: Ending
    scores_n: Tensor | None
    old_model: list[str]  # the comparison with the model of the team's previous run


def simulate_team(team: Team, paths: Sequence[str], choices: Choices, folder: Path | None = None) -> Simulation:
    """Agree, train and score. ``paths``: the data of each owner. The previous run is looked for beside ``folder``."""
    pool = LocalPool(team.names)
    configs, own = [], []
    for name, path in zip(team.names, paths, strict=True):
        try:
            config, samples = read_owner(team, dataclasses.replace(choices, dataset_path=path), name, folder)
        except UsageError as error:
            raise UsageError(f"{name}: {error}") from error
        configs.append(config)
        own.append(samples)
    pool.require_equal({k: KINDS[one.dataset_name] for k, one in enumerate(configs)}, "the kind of data", "check it")
    job = build_team_job(configs[0], own, pool, team.terms.classes)
    skipped = (
        f"{name}: left out: {note}" for name, one in zip(team.names, own, strict=True) for note in one.arrays.skipped
    )
    for note in (*skipped, *job.dataset.notes):
        say(note)
    if team.terms.secure_aggregation:
        job.fleet_kind = partial(MaskedFleet, pool=pool)
    fleet = job.make_fleet()
    rounds = count_rounds(job)
    candidates = list_candidates(job)
    states = {}
    with bar(rounds, f"{job.config.protocol}, simulated", "round", job.config.quiet) as ticks:
        for event in itertools.islice(load_team_protocol(job, pool).run(fleet, job), rounds):
            list_mean_loss(event)  # refuses a loss that is not finite
            ticks.update()
            if event.done in candidates:
                states[event.done] = fleet.copied()
    if states:
        sums = [sum_validation(job, state.rows_RD) for state in states.values()]
        fleet.put_back(states[agree_on_round(job, sums, pool)])
    ending = finish_run(job, fleet, pool)
    is_scored = team.terms.has_scores and find_derivative_obstacle(job.config) is None
    old_model = []
    for name, samples, share in zip(team.names, own, job.shares, strict=True):
        lines = compare_with_old_model(job, ending.model_1D, samples, share.test_ids)
        old_model += [f"{name}: {line}" for line in lines]
    return Simulation(job, fleet, ending, score_own_samples(job, fleet, pool) if is_scored else None, old_model)


def write_all_digests(team: Team, job: TeamJob, folder: Path) -> None:
    """Write the digests of each owner's samples, for the team's next run."""
    for name, share in zip(team.names, job.shares, strict=True):
        write_digests(folder / name_digest_file(team.digest, name), job.dataset, share.ids, share.test_ids)


def write_simulation(team: Team, found: Simulation, folder: Path) -> None:
    """Write the model, the personal models, and the scores by each owner's own ids."""
    write_model(found.job, found.fleet, found.ending.model_1D, RunFolder(folder).model_path)
    job = found.job
    owners = []
    if wants_personal_models(job, has_named_owners=True) and load_protocol(job.config).has_consensus(job):
        for share in job.shares:
            owners.append(Owner(team.names[share.owner], share.owner, torch.cat([share.train_ids, share.val_ids])))
    make_personal_models(job, found.ending.model_1D, owners, RunFolder(folder))
    if found.scores_n is not None:
        rows = [
            (team.names[share.owner], i - share.ids.start, found.scores_n[i].item(), found.job.dataset.sources[i])
            for share in found.job.shares for i in share.train_ids.tolist()
        ]  # fmt: skip
        write_table(folder / SCORES, [("owner", "id", "score", "source"), *rows])
