"""Flower's side of ``benchmarks.simulators.peers``, in Flower's Python: ``python -m benchmarks.simulators.peers_flower
JOB THREADS [channels_last]``.

Its simulation on the ray backend with FedAvg as shipped: one CPU a client, so one actor a core, each with
one intra-op thread; the data, the network and its optimizer are built once an actor, not once a client.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Sequence
from functools import cache
from typing import Any

import torch
import torch.nn.functional as F
from flwr.app import ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import Grid, ServerApp
from flwr.serverapp.strategy import FedAvg
from flwr.simulation import run_simulation
from torch import Tensor, nn

from decentralized.benchmarks.simulators.peers_jobs import BATCH, JOBS, LR, MOMENTUM, Job, Turns, layout_of


@cache
def prepared(job: Job) -> tuple[nn.Module, Tensor, Tensor]:
    """What an actor keeps between clients: network, inputs and labels."""
    torch.set_num_threads(1)
    images, labels_n = job.data()
    return job.network(), (images.float() / 255 - 0.5) / 0.5, labels_n


def train_client(job: Job, words: Sequence[str], message: Message, context: Context) -> Message:
    """One local epoch of one node from the global model."""
    model, inputs, labels_n = prepared(job)
    layout = layout_of(words)
    model.to(memory_format=layout)
    model.load_state_dict(message.content["arrays"].to_torch_state_dict())
    optimizer = torch.optim.SGD(model.parameters(), lr=LR, momentum=MOMENTUM)
    number = int(message.content["config"]["server-round"]) - 1
    loss_sum = 0.0
    for ids_B in job.epoch(int(context.node_config["partition-id"]), number).split(BATCH):
        optimizer.zero_grad()
        loss = F.cross_entropy(model(inputs[ids_B].contiguous(memory_format=layout)), labels_n[ids_B])
        loss.backward()
        optimizer.step()
        loss_sum += loss.item()
    metrics = MetricRecord({"loss": loss_sum / job.steps, "num-examples": job.samples})
    return Message(RecordDict({"arrays": ArrayRecord(model.state_dict()), "metrics": metrics}), reply_to=message)


class FedAvgInTurns(FedAvg):
    """FedAvg that reports, and waits, after a round. It counts on every node."""

    def __init__(self, job: Job):
        super().__init__(fraction_evaluate=0.0, min_train_nodes=job.nodes, min_available_nodes=job.nodes)
        self.nodes, self.turns = job.nodes, Turns()

    def aggregate_train(self, server_round: int, replies: Any) -> Any:
        replies = list(replies)
        failed = [reply.error.reason for reply in replies if reply.has_error()]
        if failed or len(replies) != self.nodes:
            raise RuntimeError(f"{len(replies)} of {self.nodes} nodes replied; failures: {failed[:1]}")
        arrays, metrics = super().aggregate_train(server_round, replies)
        self.turns.after_round(float(metrics["loss"]))
        return arrays, metrics


def main() -> None:
    """Simulate in turns until the parent has had enough."""
    job, threads, words = JOBS[sys.argv[1]], int(sys.argv[2]), sys.argv[3:]
    client, server = ClientApp(), ServerApp()
    client.train()(lambda message, context: train_client(job, words, message, context))

    @server.main()
    def serve(grid: Grid, context: Context) -> None:
        initial = ArrayRecord(job.network().state_dict())
        with contextlib.suppress(EOFError):
            FedAvgInTurns(job).start(grid, initial, num_rounds=sys.maxsize)

    run_simulation(
        server, client, num_supernodes=job.nodes, backend_name="ray",
        backend_config={
            "init_args": {"num_cpus": threads, "include_dashboard": False},
            "client_resources": {"num_cpus": 1, "num_gpus": 0.0},
        },
    )  # fmt: skip


if __name__ == "__main__":
    # Ray's actors import what belongs to a module, and keep it; what belongs to __main__ they would get
    # anew with every message.
    from decentralized.benchmarks.simulators.peers_flower import main as imported

    imported()
