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
from decentralized.utils.wording import format_bytes as format_bytes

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
    lines = ["this leaves the machine, encrypted; no sample, name of a file or score does:"]
    lines += [f"  to all owners: {item}" for item in list_open_items(own, team)]
    masked_items = "; ".join(list_masked_items(config, own, team))
    lines.append(f"  to all owners, masked so that they learn only the total: {masked_items}")
    if load_protocol(config).has_steps:
        derivatives = ", and with 'score' their derivatives" if team.terms.has_scores else ""
        lines.append(f"  to your neighbours: your parameters in every round{derivatives}")
    if len(team.cards) == 2:
        lines.append("  two owners hide nothing by masks: the total less one's own part is the other's")
    lines.append("  messages depend on your samples and can reveal them: this is no privacy (docs/manual/peers.md)")
    return lines


def list_open_items(own: OwnSamples, team: Team) -> list[str]:
    """Return what all other owners can read."""
    task = own.arrays.task
    items = ["how many samples you have, their shape, the unit of their labels, and your version"]
    if team.terms.classes is None:
        items.append(f"the names of your {TASKS[task.kind]}: {listed(list(task.names), most=SHOWN)}")
    if own.table is not None:
        columns = [f"{column.name} ({column.kind})" for column in list_headings(own.table).columns]
        items.append(f"the names, kinds and notations of your columns: {listed(columns, most=SHOWN)}")
        items.append(f"the name of your label, {own.table.rows.label}")
        for name, categories in list_own_categories(own.table).values.items():
            if categories:
                items.append(f"values of {name} that you have {OFTEN} times: {listed(categories, most=SHOWN)}")
    items.append("your final model, and whom you left out")
    return items


def list_masked_items(config: Config, own: OwnSamples, team: Team) -> list[str]:
    """Return what an owner adds to masked sums."""
    items = []
    if own.table is not None:
        items.append("counts of categories and histograms of numbers")
    elif own.arrays.pictures:
        items.append("histograms of pixels")
    items.append("the result on your test samples")
    if config.class_weights:
        items.append("counts of classes")
    if own.arrays.task.kind == "regression":
        items.append("a histogram of labels")
    if config.trainable == "head":
        items.append("moments of features")
    if not load_protocol(config).has_steps:
        items.append("the sums of the regression")
    if team.terms.has_scores:
        items.append("with 'score', your validation loss, its gradient, and the norm of your scores")
    return items


def describe_loss(team: Team, without: frozenset[int]) -> str:
    """Return what it means to go on without some owners."""
    names = ", ".join(team.names[k] for k in sorted(without))
    line = (
        f"without   {names}: all others repeat the same command, 'train' if any of them has not finished it. A sum "
        "that is made again shows the part of those that left"
    )
    if len(team.cards) - len(without) == 2:
        line += "; the two that remain hide nothing from each other by masks"
    return line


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
    task = job.dataset.task
    sizes = ", ".join(f"{team.names[k]} {outline.train:,}" for k, outline in job.outlines.items())
    _, _, training_line, model_line = describe_job(job, count_rounds(job))
    if not load_protocol(job.config).has_steps:
        training_line = "training  ridge, by one masked sum"
    traffic_line = (
        f"traffic   about {format_bytes(traffic.sent)} to send in training, plus what you carry for others; "
        f"{format_bytes(traffic.stored)} to store"
    )
    if traffic.receivers:
        traffic_line += f"; your parameters go to {', '.join(team.names[k] for k in traffic.receivers)}"
    return [
        f"agreed    training samples: {sizes}",
        f"labels    {TASKS[task.kind]}: {listed([show_text(name) for name in task.names], most=12)}",
        training_line,
        model_line,
        traffic_line,
    ]
