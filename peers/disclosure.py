"""Tell an owner what was read, what will leave its machine, and what was agreed."""

from __future__ import annotations

from dataclasses import dataclass

from scipy import sparse

from decentralized.communication.linear_round import Line
from decentralized.data.core.file_search import listed
from decentralized.peers.agreement.common_columns import OFTEN, list_headings, list_own_categories
from decentralized.peers.agreement.common_samples import TASKS
from decentralized.peers.agreement.own_samples import KINDS, OwnSamples
from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.learning.own_rounds import count_rounds
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.team_file import Team
from decentralized.training.protocols import load_protocol
from decentralized.training.storage.checkpoint import KEEP, snapshot_interval
from decentralized.training.storage.kept_models import STATES
from decentralized.training.trainer import describe_job
from decentralized.utils.config import Config
from decentralized.utils.errors import show_text

PLANNED = 200  # rounds that are counted; the others are taken to be like them
SHOWN = 100  # names of classes or columns
BLOCK = 4096  # bytes that a small file takes


@dataclass(frozen=True)
class Traffic:
    """Estimate the bytes that an owner sends in training, and that it stores; and say who gets its parameters."""

    sent: float
    stored: float
    receivers: list[int]


def describe_reading(config: Config, own: OwnSamples) -> list[str]:
    """Return which samples an owner has, and what was left out."""
    data = own.arrays
    line = (
        f"read      {KINDS[config.dataset_name]} in {config.dataset_path}: {len(own.train_ids):,} training, "
        f"{len(own.val_ids):,} validation and {len(data.test_targets_m):,} test samples {data.task.what}"
    )
    return [line, *(f"left out: {note}" for note in data.skipped), *data.notes]


def describe_leaving(config: Config, own: OwnSamples, team: Team) -> list[str]:
    """Return what an owner sends, before it sends anything."""
    task, is_ridge = own.arrays.task, not load_protocol(config).has_steps
    plain = ["how many samples you have, their shape, the unit of their labels, and your version"]
    if team.terms.classes is None:
        plain.append(f"the names of your {TASKS[task.kind]}: {listed(list(task.names), most=SHOWN)}")
    masked = ["the result on your test samples"]
    if own.table is not None:
        names = listed([f"{one.name} ({one.kind})" for one in list_headings(own.table).columns], most=SHOWN)
        plain += [f"the names, kinds and notations of your columns: {names}"]
        plain += [f"the name of your label, {own.table.rows.label}"]
        often = {name: found for name, found in list_own_categories(own.table).values.items() if found}
        plain += [
            f"values of {name} that you have {OFTEN} times: {listed(one, most=SHOWN)}" for name, one in often.items()
        ]
        masked.insert(0, "counts of categories and histograms of numbers")
    elif own.arrays.pictures:
        masked.insert(0, "histograms of pixels")
    masked += ["counts of classes"] * bool(config.class_weights) + ["a histogram of labels"] * (
        task.kind == "regression"
    )
    masked += ["moments of features"] * (config.trainable == "head") + ["the sums of the regression"] * is_ridge
    masked += ["with 'score', your validation loss, its gradient, and the norm of your scores"] * team.terms.has_scores
    lines = ["this leaves the machine, encrypted; no sample, name of a file or score does:"]
    lines += [f"  to all owners: {what}" for what in [*plain, "your final model, and whom you left out"]]
    lines.append(f"  to all owners, masked so that they learn only the total: {'; '.join(masked)}")
    if not is_ridge:
        back = ", and with 'score' their derivatives" * team.terms.has_scores
        lines.append(f"  to your neighbours: your parameters in every round{back}")
    if len(team.cards) == 2:
        lines.append("  two owners hide nothing by masks: the total less one's own part is the other's")
    return [*lines, "  messages depend on your samples and can reveal them: this is no privacy (docs/manual/peers.md)"]


def describe_loss(team: Team, without: frozenset[int]) -> str:
    """Return what it means to go on without some owners."""
    pair = "; the two that remain hide nothing from each other by masks" * (len(team.cards) - len(without) == 2)
    return (
        f"without   {', '.join(team.names[k] for k in sorted(without))}: all others repeat the same command, 'train' "
        f"if any of them has not finished it. A sum that is made again shows the part of those that left{pair}"
    )


def estimate_traffic(job: TeamJob, fleet: PeerFleet, is_scored: bool) -> Traffic:
    """Return what the training sends and stores, from the plans of its first rounds."""
    protocol, rounds, N = load_protocol(job.config), count_rounds(job), fleet.num_workers
    row, state = fleet.rows_RD.nbytes, fleet.rows_RD.nbytes + fleet.state_RS.nbytes
    if not protocol.has_steps:
        G, C = job.samples.shape[0] + 1, job.dataset.task.num_outputs
        sums = 8 * (G * (G + 1) // 2 + G * C + C)
        return Traffic((N - 1) * (sums + row), 2 * N * (sums + row), [])
    protocol.start(fleet, job)
    sent, stored, receivers, planned = 0, 0, set[int](), min(rounds, PLANNED)
    for r in range(planned):
        around = protocol.plan(job, r).linear
        lines = [line for line in (*around.begin, *around.lines) if isinstance(line, Line)]
        for matrix in (one for line in lines for one in line.sources.values() if isinstance(one, sparse.csr_array)):
            sends = fleet.find_route(matrix).sends
            sent += row * sum(map(len, sends.values()))
            stored += max(BLOCK, row * len(fleet.block_of(matrix.shape[0])))
            receivers |= sends.keys()
    states = 2 * KEEP + STATES + (rounds // snapshot_interval(rounds) if is_scored else 0)
    journal = 2 * stored * rounds / planned if is_scored else stored  # forwards and backwards
    return Traffic(sent * rounds / planned + (N - 1) * row, journal + states * state + 4 * N * row, sorted(receivers))


def describe_agreement(job: TeamJob, team: Team, traffic: Traffic) -> list[str]:
    """Return the sizes of all owners, the labels, the training, and the bytes that it takes."""
    task, (_, _, training, model) = job.dataset.task, describe_job(job, count_rounds(job))
    sizes = ", ".join(f"{team.names[k]} {one.train:,}" for k, one in job.outlines.items())
    to = f"; your parameters go to {', '.join(team.names[k] for k in traffic.receivers)}" * bool(traffic.receivers)
    sent, stored = format_bytes(traffic.sent), format_bytes(traffic.stored)
    return [
        f"agreed    training samples: {sizes}",
        f"labels    {TASKS[task.kind]}: {listed([show_text(name) for name in task.names], most=12)}",
        training if load_protocol(job.config).has_steps else "training  ridge, by one masked sum",
        model,
        f"traffic   about {sent} to send in training, plus what you carry for others; {stored} to store{to}",
    ]


def format_bytes(count: float) -> str:
    """Return a number of bytes as people read it."""
    power = next((power for power in (4, 3, 2) if count >= 1000**power), 1)
    return f"{count / 1000**power:.3g} {' kMGT'[power]}B"
