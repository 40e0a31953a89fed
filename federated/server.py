"""The Flower ServerApp: the trainer of main.py, with a protocol whose workers are Flower nodes.

Evaluation, metrics, checkpoints and the run directory are the trainer's own, so a federated run is
read, plotted and resumed (``--resume``) like any other.
"""

from __future__ import annotations

import dataclasses
from importlib.metadata import version
from pathlib import Path

from flwr.app import Context
from flwr.serverapp import Grid, ServerApp

from decentralized.federated.exchange import DeployedFedAvg, execution, server_configuration
from decentralized.federated.node_keys import PublicKey, read_allow_list
from decentralized.federated.nodes import Nodes
from decentralized.federated.superlink import is_local_simulation
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_result import Result
from decentralized.storage.sentences import describe_result
from decentralized.training.measuring.observers import Observer, Watched
from decentralized.training.protocols import Round
from decentralized.training.runner import prepare_run
from decentralized.training.storage.run_folder import find_run_folder, lock_run_folder
from decentralized.training.trainer import Trainer
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError

app = ServerApp()


class RoundLines(Observer):
    """Print a line for each round, because Flower's log cannot show a bar."""

    def begin(self, trainer: Watched) -> None:
        self._done = trainer.done
        self._rounds = trainer.stop_after

    def round(self, event: Round) -> None:
        self._done += 1
        print(f"round {self._done} of {self._rounds} is done", flush=True)


@app.main()
def main(grid: Grid, context: Context) -> None:
    """Train the run that the flags describe, on the nodes that are there."""
    try:
        serve(grid, context)
    except UsageError as error:
        print(f"error: {error}")  # one line of 'flwr run --stream' says it, before Flower's traceback
        raise


def serve(grid: Grid, context: Context) -> None:
    """The run that the flags describe, in a folder that no other process works in."""
    config = server_configuration(str(context.run_config["flags"]))
    config = dataclasses.replace(config, quiet=True, checkpoint_every=config.checkpoint_every or 1)
    with lock_run_folder(find_run_folder(config)):
        train(grid, context, config)


def train(grid: Grid, context: Context, config: Config) -> None:
    """The run, to its summary."""
    settings = context.run_config
    run_dir = RunFolder(find_run_folder(config)).stage1.path
    keys = allow_list(str(settings["node-keys"]), config.num_workers)
    job = prepare_run(config, run_dir, execution(config))
    if job is None:
        print(f"the run {run_dir} is complete")
        return
    nodes = Nodes(grid, job, context.run_id, keys, float(settings["nodes-seconds"]), float(settings["reply-seconds"]))
    trainer = Trainer(job, run_dir, notes={"deployment": {"flwr": version("flwr"), "nodes": config.num_workers}})
    trainer.protocol = DeployedFedAvg(nodes.exchange)
    trainer.observers.append(RoundLines())
    summary = trainer.train()
    if config.plots:
        from decentralized.visualization.plot_command import plot_run
        from decentralized.visualization.report import write_report

        plot_run(run_dir)
        write_report(run_dir)
    print(f"{describe_result(Result.of(summary))} after {summary['rounds']} rounds; {run_dir.resolve()}")


def allow_list(folder: str, workers: int) -> list[PublicKey] | None:
    """Return the key of each worker. Only a local simulation may have none, and then gets None."""
    if folder:
        return read_allow_list(Path(folder), workers)
    if is_local_simulation():
        return None
    raise UsageError(
        'without keys, any node that connects could pose as any worker: add node-keys="FOLDER" to --run-config '
        "(docs/details/flower.md), or simulate on this machine with python -m federated.superlink --host 127.0.0.1."
    )
