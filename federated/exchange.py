"""Both sides of a federated round, without the network between them.

The server keeps the fleet of the in-process ``fedavg`` and follows its plan; only the local steps
happen elsewhere. A client is one worker of the same fleet: it builds the same job from the same flags,
gets the global model, makes its own steps of the round and sends its row back. Because momentum is
reset on receipt and batches are a function of (seed, worker, step), a client keeps nothing between
rounds: it may be restarted at any time.

A model travels as named arrays in canonical layout, so machines may lay out memory as they like.

Legend: N workers, R rows of the fleet (N), D floats a row.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.storage.formats import FORMAT
from decentralized.training.core.data_split import resolve_workers
from decentralized.training.core.prepared_job import Execution, Job
from decentralized.training.protocols import Round, RoundPlan, finished, train_round
from decentralized.training.protocols.server import FedAvg
from decentralized.training.setup.execution import find_device
from decentralized.training.storage.resolve import resolve_config
from decentralized.utils.args import Config, differences
from decentralized.utils.config.parser import make_config, read_flags
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import split_command
from decentralized.workers.engines.row_layout import RowLayout
from decentralized.workers.worker_vision import Fleet

Arrays = dict[str, np.ndarray]

IN_PROCESS_ONLY = {
    "keep_momentum": "workers keep no state between rounds",
    "server_momentum": "the server only averages",
    "finetune": "the server has no access to the workers' data",
    "ledger": "nodes do not sign its records",
    "dp_noise": "its noise follows from --seed, which all nodes know, so any of them could remove it",
}


@dataclass(frozen=True)
class Reply:
    """What a client sends back: its row as named arrays, and its training loss summed over the
    round's steps."""

    arrays: Arrays
    loss: float


def configuration(flags: str, own_flags: str = "") -> Config:
    """The run that the shared ``flags`` (of main.py) describe. ``own_flags``: what one machine adds,
    such as ``--dataset_path`` or ``--device``: nothing that changes the numbers of the run.

    Raises :class:`UsageError` for another protocol than fedavg, and for what needs one process.
    """
    shared = _parse(flags)
    has_own_path = "dataset_path" in read_flags(Config, split_command(own_flags), "")
    if (shared.dataset_path or has_own_path) and not has_dataset_name(flags):
        raise UsageError(
            "a deployment does not recognize data by --dataset_path: add --dataset_name to the shared flags."
        )
    config = _parse(f"{flags} {own_flags}") if own_flags else shared
    changed = differences(config.changing_results(), shared.changing_results())
    if changed:
        raise UsageError(f"the flags of a node must not change the run: remove --{changed[0]} from its --node-config.")
    if config.protocol != "fedavg":
        raise UsageError(
            f"a deployment needs --protocol fedavg: run --protocol {config.protocol} in one process with main.py."
        )
    for name, reason in IN_PROCESS_ONLY.items():
        if getattr(config, name):
            raise UsageError(f"--{name} needs a run in one process (main.py): {reason}.")
    if config.init != "common":
        raise UsageError(
            "--init per_worker needs a run in one process (main.py): in a deployment the server sends its own model."
        )
    if config.seeds > 1:
        raise UsageError("--seeds: a deployment trains one seed per run; start a run for each --seed.")
    return resolve_workers(config)


def server_configuration(flags: str) -> Config:
    """Return the configuration of the ``flags`` for the server."""
    return resolve_config(configuration(flags), read_flags(Config, _split(flags), ""))


def has_dataset_name(flags: str) -> bool:
    """Return whether the flags name the data set, or a stored run that does."""
    return bool(read_flags(Config, split_command(flags), "").keys() & {"dataset_name", "config"})


def _parse(flags: str) -> Config:
    """Take no settings from a run that ``--resume`` continues: the nodes do not have its record."""
    given = read_flags(Config, _split(flags), "flags of a federated run")
    resume = given.pop("resume", False)
    if given.get("batch_norm") == "shared":
        raise UsageError("--batch_norm shared needs a run in one process (main.py): nodes keep nothing between rounds.")
    return dataclasses.replace(make_config(Config, given), resume=resume, batch_norm="local")


def _split(flags: str) -> list[str]:
    words = split_command(flags)
    if not has_dataset_name(flags):  # a node's path is not there on the server to be recognized
        words = ["--dataset_name", Config.dataset_name, *words]
    return ["--protocol", "fedavg", *words]


def execution(config: Config) -> Execution:
    """One row at a time on this machine, nothing measured: a client's process lives for one message."""
    device = str(find_device(config.device))
    return Execution(device, "loop", 1, bool(config.channels_last))


def check_same_format(name: str, reported: object) -> None:
    """Raise :class:`UsageError` unless the other side has this version's format. Older versions report none."""
    if reported != FORMAT:
        raise UsageError(f"{name} has another version of this project: install the same one everywhere.")


def fingerprint(job: Job, worker: int) -> str:
    """The digest of a worker's shard: sample ids, labels and pixels. Equal on two machines, they would
    train on the same data."""
    ids_n = job.shards[worker]
    data = job.dataset
    return digest_tensors({"ids": ids_n, "labels": data.targets_n[ids_n], "images": data.inputs_n[ids_n]})


def write_row(layout: RowLayout, row_D: Tensor) -> Arrays:
    """A row as named arrays."""
    return {name: tensor.cpu().numpy() for name, tensor in layout.state_dict(row_D).items()}


def read_row(layout: RowLayout, arrays: Mapping[str, np.ndarray], row_D: Tensor, sender: str) -> None:
    """Named arrays into a row. Raises :class:`UsageError` unless names, shapes and types are the
    network's and all values are finite."""
    names = [entry.name for entry in layout.entries]
    if set(names) != set(arrays):
        odd = sorted(set(names) ^ set(arrays))[0]
        raise UsageError(
            f"{sender} sent the parameters of a different network ('{odd}'): use the same code everywhere."
        )
    for entry in layout.entries:
        tensor = torch.from_numpy(arrays[entry.name])
        if tensor.shape != entry.shape or tensor.dtype != row_D.dtype:
            raise UsageError(
                f"{sender} sent '{entry.name}' as {tuple(tensor.shape)} {tensor.dtype} instead of {tuple(entry.shape)} "
                f"{row_D.dtype}: use the same code everywhere."
            )
        if not tensor.isfinite().all():
            raise UsageError(
                f"{sender} sent values of '{entry.name}' that are not finite: lower --lr, or check that machine."
            )
        entry.view(row_D).copy_(tensor)


def client_round(job: Job, worker: int, r: int, arrays: Mapping[str, np.ndarray]) -> Reply:
    """Round ``r`` of one worker, from the global model in ``arrays``: its steps of the plan, no others'."""
    plan = FedAvg().plan(job, r)
    steps_N = torch.zeros_like(plan.steps_N)
    steps_N[worker] = plan.steps_N[worker]
    fleet = job.make_fleet()
    read_row(fleet.layout, arrays, fleet.rows_RD[worker], "the server")
    loss_R = train_round(fleet, dataclasses.replace(plan, steps_N=steps_N))
    return Reply(write_row(fleet.layout, fleet.rows_RD[worker]), loss_R[worker].item())


class DeployedFedAvg(FedAvg):
    """The protocol ``fedavg`` with its local steps made elsewhere.

    ``exchange(r, workers, arrays)`` sends the global model to these workers and returns their replies
    in the same order.
    """

    def __init__(self, exchange: Callable[[int, list[int], Arrays], list[Reply]]):
        self.exchange = exchange

    def run(self, fleet: Fleet, job: Job, first: int = 0) -> Iterator[Round]:
        """Rounds ``first`` .. end: the plan of fedavg, weighted by shard size in ascending order."""
        for r in range(first, self.rounds(job)):
            plan = self.plan(job, r)
            loss_R = self.train(fleet, plan, r)
            fleet.mix(plan.mixing)
            yield finished(fleet, plan, r + 1, loss_R)

    def train(self, fleet: Fleet, plan: RoundPlan, r: int) -> Tensor:
        """The local steps of round ``r``, elsewhere; the summed training loss [R]."""
        workers = plan.steps_N.nonzero()[:, 0].tolist()
        replies = self.exchange(r, workers, write_row(fleet.layout, fleet.rows_RD[0]))
        loss_R = torch.zeros(fleet.num_rows, device=fleet.device)
        for worker, reply in zip(workers, replies, strict=True):
            read_row(fleet.layout, reply.arrays, fleet.rows_RD[worker], f"the node of worker {worker}")
            loss_R[worker] = reply.loss
        return loss_R


def check_worker(config: Config, node: Mapping[str, Any]) -> int:
    """The worker that a node's ``--node-config`` makes it. Raises :class:`UsageError` where it does not fit."""
    worker, count = node.get("partition-id"), node.get("num-partitions", config.num_workers)
    if type(worker) is not int or not 0 <= worker < config.num_workers:
        raise UsageError(
            f"the node's partition-id is {worker!r}: start it with --node-config partition-id=K, with K from 0 to "
            f"{config.num_workers - 1}."
        )
    if count != config.num_workers:
        raise UsageError(
            f"the node expects num-partitions={count}, but the run has --num_workers {config.num_workers}: make them "
            "equal."
        )
    return worker
