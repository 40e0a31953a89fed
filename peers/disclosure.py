"""Tell an owner what was read, what will leave its machine, and what was agreed."""

from __future__ import annotations

import json
import shutil
from dataclasses import dataclass
from pathlib import Path

from scipy import sparse

from decentralized.communication.linear_round import Line
from decentralized.data.core.file_search import listed
from decentralized.extras.tables.columns.cell_counts import SHORT
from decentralized.peers.agreement.common_columns import describe_often, list_headings, list_own_categories, list_unsure
from decentralized.peers.agreement.common_samples import TASKS
from decentralized.peers.agreement.larger_owners import list_guesses
from decentralized.peers.agreement.own_samples import KINDS, OwnSamples
from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.learning.own_rounds import count_rounds
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.links.routes import Routes
from decentralized.peers.team_file import Team
from decentralized.training.protocols import RoundPlan, load_protocol
from decentralized.training.run_start import describe_job
from decentralized.training.storage.checkpoint import KEEP, count_bytes, snapshot_interval
from decentralized.training.storage.kept_models import STATES
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError, show_text
from decentralized.utils.wording import format_bytes, plain_name
from decentralized.workers.engines.row_layout import constants_of

NOT_PRIVATE = (
    "privacy   this is not private: even the average of all messages can reveal your samples ('peers check --offline' "
    "lists the messages)"
)
OPEN_IN_PRUNING = (
    "your flags",
    "whether you gave validation samples, and whether you have scores",
    "how many samples you keep, which under 'auto' tells how many seem harmful or wrong",
    "the sum of your samples' scores, its variance and your training error, which tell whether your data harm",
    "from the first owner, the eigenvectors of a total that all know",
)
FOR_VERDICT = "whether your trusted samples seem picked; your test samples and hits by class, and your AUROC"
MASKED_IN_PRUNING = (
    "the two factors and the diagonal of the last layer's curvature, on your training samples",
    "that layer's gradient on your validation samples, and on each of five to ten folds of them, for the loss and "
    "for the error",
    "the norms of these sums",
    "the loss of your validation samples at 31 temperatures",
    "how many validation samples of each class you have, and how many of them the model recognizes",
    "how many of your samples seem harmful, also under random signs, and the total size of their influences",
    "hits and losses of up to four models on your test samples, with their paired differences",
    FOR_VERDICT,
)
RISK_OF_PRUNING = (
    "a gradient can reveal the classes and the last layer's inputs of its validation samples, and a fold may hold only "
    "five of other owners; if only some owners gave validation samples, the difference from the sums of 'train' and "
    "'score' shows the part of the rest; comparing the trainings can reveal which samples you removed"
)
IN_CORRECTING = (
    "to all owners: your flags, whether you gave validation samples and have scores, and how many samples you keep, "
    "which under 'drop' tells how many of your labels seem wrong",
    "masked: how many labels you correct, and how many of your test labels are untrusted; hits and losses of the "
    "models on your test samples; without a judge, how many validation samples of each class you have, and how many of "
    f"them the model recognizes; {FOR_VERDICT}",
    "your corrections enter the new model, so comparing it with stage 1 or with the control on all samples can reveal "
    "them",
)
JUDGE_SUMS = "sums of the judge's features of your training images, of their products, and by label"
RISK_OF_JUDGE = (
    "the total reveals the mean features of each class; the difference from the sums of another run can expose the "
    "images or labels that have changed"
)
TWO_OWNERS = "with only two owners, masks hide nothing: each can subtract its own part from the total"
PLANNED = 200  # rounds that are counted; the others are taken to be like them
SHOWN = 100  # names of classes or columns
DOMINANT_SHARE = 0.8  # of the samples in a masked sum
BLOCK = 4096  # bytes that a small file takes
RECORDS = 500_000  # bytes of the report, its pictures and the small files
SAMPLE_RECORDS = 500  # bytes for each sample: its source and text, its score, and the check of its label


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
    lines = ["the following leaves this machine, encrypted (samples, file names and scores never do):"]
    lines += [f"  to all owners: {item}" for item in list_open_items(own, team)]
    masked_items = "; ".join(list_masked_items(config, own, team))
    lines.append(f"  to all owners, masked so that they learn only the total: {masked_items}")
    if load_protocol(config).has_steps:
        derivatives = ", and with 'score' their derivatives" if team.terms.has_scores else ""
        receivers = "all owners, masked in the same way" if team.terms.secure_aggregation else "your neighbours"
        lines.append(f"  to {receivers}: your parameters in every round{derivatives}")
        if team.terms.has_scores and own.arrays.task.one_class:
            lines += describe_pruning_messages()
        if own.arrays.task.one_class:
            lines += describe_correcting_messages(own.arrays.pictures)
    if len(team.cards) == 2:
        lines.append(f"  {TWO_OWNERS}")
    lines.append("  messages depend on your samples and can reveal them: this is not private (docs/manual/peers.md)")
    return lines


def describe_pruning_messages() -> list[str]:
    """Return what the command 'prune' sends, and what that can reveal."""
    return [
        "  with 'prune', the messages of up to three more trainings, with 'cascade' those of 'score', and:",
        f"    to all owners: {'; '.join(OPEN_IN_PRUNING)}",
        f"    masked: {'; '.join(MASKED_IN_PRUNING)}",
        f"    {RISK_OF_PRUNING}",
    ]


def describe_correcting_messages(has_images: bool) -> list[str]:
    """Return what 'prune' sends with --wrong_labels or --check_with."""
    lines = ["  with 'prune --wrong_labels', the messages of up to three more trainings, and:"]
    lines += [f"    {item}" for item in IN_CORRECTING]
    if has_images:
        lines.append("  with 'prune --check_with', those counts of labels, and:")
        lines.append("    to all owners: the checksum of the judge, and whether you can use it; never its name or path")
        lines += [f"    masked, once for each judge: {JUDGE_SUMS}", f"    {RISK_OF_JUDGE}"]
    return lines


def describe_judge_sums(owners: int) -> list[str]:
    """Return what an owner is told before it sends the sums of a judge."""
    lines = [f"privacy   once for each judge, you send masked {JUDGE_SUMS}", f"          {RISK_OF_JUDGE}"]
    return [*lines, f"          {TWO_OWNERS}"] if owners == 2 else lines


def list_open_items(own: OwnSamples, team: Team) -> list[str]:
    """Return what all other owners can read."""
    task = own.arrays.task
    items = [
        "how many samples you have, their shape, and your version",
        "your version of PyTorch, the defaults of flags, and checksums of your first and final network",
    ]
    if task.kind == "regression":
        items.append("the unit in which your labels are written, if any")
    if team.terms.classes is None:
        items.append(f"the names of your {TASKS[task.kind]}: {listed(list(task.names), most=SHOWN)}")
    if own.table is not None:
        columns = [f"{column.name} ({column.kind})" for column in list_headings(own.table).columns]
        items.append(f"the names, kinds and notations of your columns: {listed(columns, most=SHOWN)}")
        items.append(f"the name of your label, {own.table.rows.label}")
        if words := {word for column in list_headings(own.table).columns for word in column.absent or ()}:
            items.append(f"what stands for a missing value in each column: {listed(sorted(words), most=SHOWN)}")
        often = describe_often(own.table.has_persons)
        unsure = list_unsure(own.table)
        for name, categories in list_own_categories(own.table).values.items():
            if categories and plain_name(name) not in unsure:  # for which the team stops
                items.append(f"categories of {name} that you have {often}: {listed(categories, most=SHOWN)}")
    if list_guesses(own).samples < SHORT:
        items.append(
            "since you have few samples, also the classes and frequent categories of any label or column that larger "
            "owners read as categories"
        )
    if not team.terms.secure_aggregation:
        items.append("your final model, and which owners you left out")
    return items


def list_masked_items(config: Config, own: OwnSamples, team: Team) -> list[str]:
    """Return what an owner adds to masked sums."""
    items = []
    if own.table is not None:
        items.append("counts of categories and histograms of numbers")
        items.append("whether each column varies")
    elif own.arrays.pictures:
        items.append("histograms of pixels")
    if config.ends_at_best:
        items.append("the loss on your validation samples at some rounds, to find the best one")
    items.append("the result on your test samples")
    if own.arrays.task.one_class:
        items.append("how many held-out samples of each class you have, and how many of them the model recognizes")
    if config.class_weights or config.logit_adjustment:
        items.append("counts of classes")
    if own.arrays.task.kind == "regression":
        items.append("a histogram of labels")
        if own.table is not None:
            items.append("for columns with large values, the sums of their squares and of their products with labels")
    if config.trainable == "head":
        items.append("moments of features")
    if not load_protocol(config).has_steps:
        items.append("the sums that ridge regression needs")
    if team.terms.has_scores:
        items.append(
            "with 'score', your validation loss, its gradient, the norms of that gradient and of your scores, and "
            "whether second derivatives are wrong"
        )
    return items


def describe_loss(team: Team, without: frozenset[int]) -> str:
    """Return what it means to go on without some owners."""
    names = ", ".join(team.names[k] for k in sorted(without))
    line = (
        f"without   {names}: all others repeat the same command, 'train' if any of them has not finished it. Repeating "
        "a masked sum reveals the part of the owners that left"
    )
    if len(team.cards) - len(without) == 2:
        line += "; with only two owners left, masks hide nothing"
    return line


def estimate_traffic(job: TeamJob, fleet: PeerFleet, team: Team, is_scored: bool) -> Traffic:
    """Return what the training sends, and what the owner's folder holds at most."""
    N = fleet.num_workers
    row_bytes = fleet.rows_RD.nbytes
    if load_protocol(job.config).has_steps:
        traffic = estimate_rounds(job, fleet, is_scored)
        largest_message = row_bytes
        if team.terms.secure_aggregation:
            largest_message = TENSORS.width * fleet.rows_RD.numel()
            growth = largest_message / row_bytes
            traffic = Traffic(growth * traffic.sent, growth * traffic.stored, receivers=[])
    else:
        largest_message = count_ridge_bytes(job)
        traffic = Traffic(sent=(N - 1) * largest_message, stored=2 * largest_message, receivers=[])
    if is_scored:
        largest_message = max(largest_message, TENSORS.width * fleet.rows_RD.numel())  # the masked gradient
    final_exchanges = 4 * N * row_bytes  # in the journal: all final models, and the masked gradient for each
    mailboxes = Routes(team.cards, fleet.post.me, frozenset()).count_kept_directions() * largest_message
    stored = traffic.stored + final_exchanges + mailboxes + estimate_results(job, fleet)
    return Traffic(traffic.sent + (N - 1) * row_bytes, stored, traffic.receivers)


def estimate_rounds(job: TeamJob, fleet: PeerFleet, is_scored: bool) -> Traffic:
    """Return what the rounds send, and what they leave in the journal and for replays, from the first plans."""
    protocol = load_protocol(job.config)
    protocol.start(fleet, job)
    rounds = count_rounds(job)
    planned_rounds = min(rounds, PLANNED)
    row_bytes = fleet.rows_RD.nbytes
    sent = 0
    journal = 0
    receivers: set[int] = set()
    for r in range(planned_rounds):
        for matrix in list_matrices(protocol.plan(job, r)):
            sends = fleet.find_route(matrix).sends
            sent += row_bytes * sum(len(rows) for rows in sends.values())
            journal += max(BLOCK, row_bytes * len(fleet.block_of(matrix.shape[0])))
            receivers |= sends.keys()
    scale = rounds / planned_rounds
    snapshots = rounds // snapshot_interval(rounds) * count_bytes(fleet)
    if not is_scored:  # the journal reaches back only to the last checkpoints
        return Traffic(sent * scale, journal + (snapshots if job.config.ends_at_best else 0), sorted(receivers))
    return Traffic(sent * scale, 2 * journal * scale + snapshots, sorted(receivers))  # forwards and backwards


def list_matrices(plan: RoundPlan) -> list[sparse.csr_array]:
    """Return the matrices by which a round mixes the rows of different owners."""
    lines = [line for line in (*plan.linear.begin, *plan.linear.lines) if isinstance(line, Line)]
    return [source for line in lines for source in line.sources.values() if isinstance(source, sparse.csr_array)]


def count_ridge_bytes(job: TeamJob) -> int:
    """Return the size of the masked sums of a ridge regression."""
    G = job.samples.shape[0] + 1
    C = job.dataset.task.num_outputs
    return TENSORS.width * (G * (G + 1) // 2 + G * C + C)


def estimate_results(job: TeamJob, fleet: PeerFleet) -> float:
    """Return the bytes of models, checkpoints and records. The baseline borrows the frozen part of the network."""
    row_bytes = fleet.rows_RD.nbytes
    checkpoints = KEEP * count_bytes(fleet)
    trainings = 1 if job.config.compare_alone is False else 2
    kept_models = STATES * row_bytes if load_protocol(job.config).has_steps else 0
    frozen_tensors = list(constants_of(job.model, duplicates=False).values())
    if job.frozen is not None:
        frozen_tensors += job.frozen.body.state_dict().values()
    frozen_bytes = sum(tensor.nbytes for tensor in frozen_tensors)
    reading_bytes = len(json.dumps(dict(job.dataset.reading)))  # which holds the tokenizer
    records = RECORDS + SAMPLE_RECORDS * len(job.dataset.targets_n)
    return trainings * (checkpoints + row_bytes + reading_bytes) + kept_models + frozen_bytes + records


def check_room(job: TeamJob, traffic: Traffic, folder: Path) -> None:
    """Raise UsageError where the disk is too small for the run."""
    free_bytes = shutil.disk_usage(folder).free
    if traffic.stored <= free_bytes:
        return
    advice = "free some space and repeat the command"
    if load_protocol(job.config).has_steps:
        advice += ", or make a team file with more --local_steps or with --no_scores"
    raise UsageError(
        f"the run needs about {format_bytes(traffic.stored)} in {folder}, but {format_bytes(free_bytes)} are free: "
        f"{advice}."
    )


def describe_dominance(job: TeamJob, team: Team) -> list[str]:
    """Return a line if secure aggregation hardly hides this owner, because the remaining owners weigh so little."""
    if not team.terms.secure_aggregation:
        return []
    sizes = {k: outline.train for k, outline in job.outlines.items()}
    own_size = sizes.pop(job.shares[0].owner)
    observer = max(sizes, key=lambda k: sizes[k])
    share = own_size / (own_size + sum(sizes.values()) - sizes[observer])
    if share <= DOMINANT_SHARE:
        return []
    return [
        f"privacy   masks hide little of your update: if {team.names[observer]} subtracts its own part from a sum, "
        f"{100 * share:.0f} % of the remaining samples are yours"
    ]


def describe_agreement(job: TeamJob, team: Team, traffic: Traffic) -> list[str]:
    """Return the sizes of all owners, the labels, the training, and the bytes that it takes."""
    task = job.dataset.task
    sizes = ", ".join(f"{team.names[k]} {outline.train:,}" for k, outline in job.outlines.items())
    _, _, training_line, *step_lines, model_line = describe_job(job, count_rounds(job))
    if not load_protocol(job.config).has_steps:
        training_line = "training  ridge, by one masked sum"
    traffic_line = (
        f"traffic   about {format_bytes(traffic.sent)} to send in training, plus the messages that you relay for "
        f"others; {format_bytes(traffic.stored)} of disk space"
    )
    if traffic.receivers:
        traffic_line += f"; your parameters go to {', '.join(team.names[k] for k in traffic.receivers)}"
    return [
        f"agreed    training samples: {sizes}",
        f"labels    {TASKS[task.kind]}: {listed([show_text(name) for name in task.names], most=12)}",
        training_line,
        *(line for line in step_lines if line.startswith("non-IID")),
        model_line,
        traffic_line,
        *describe_dominance(job, team),
    ]
