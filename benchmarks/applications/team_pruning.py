"""Three real owners prune together on the loopback. A simulation prunes the same rows in one place.

    python -m benchmarks.applications.team_pruning                     the digits, dealt out at random
    python -m benchmarks.applications.team_pruning --table jobs.csv    the three largest owners of a table

The first two owners confuse the commonest third of the classes, each with one of the next classes. Validation and test
labels are true. Costs are sums over the owners. Stage 1 counts its rounds alone. IF counts all from the agreed request
to the end of the test of harm.
"""

from __future__ import annotations

import multiprocessing
import socket
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized.benchmarks.common import without_simple_models
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.storage.run_files import read_result
from decentralized.utils.errors import UsageError

NAMES = ("bonn", "graz", "lyon")
CONFUSED = 0.9  # of the labels of such a class, at an owner that confuses it
OWN_FLAGS: dict[str, Any] = {"quiet": True, "plots": False, "compare_alone": False, "personal": False, "threads": 1}
HEADINGS = [
    "labels", "seed", "removed", "all samples", "gain of the team", "over random", "gain of the simulation",
    "processor s, IF / stage 1", "MB, IF / stage 1",
]  # fmt: skip


class Options(OwnOptions):
    """Declare the flags."""

    table: str | None = option(None, "a CSV file with the columns owner and label, instead of the digits")
    seeds: tuple[int, ...] = option((301, 302, 303), "of the split, the wrong labels and the training")
    labels: tuple[str, ...] = option(("confused", "clean"), "the cases", names=("confused", "clean"))
    epochs: float = option(20.0, "of each training", POSITIVE)


def read_owners(path: str | None, rng: np.random.Generator) -> list[pd.DataFrame]:
    """Return the shuffled rows of three owners."""
    if path is None:
        table = load_digits(as_frame=True).frame.rename(columns={"target": "label"})
        table["owner"] = rng.permutation(len(table)) % len(NAMES)
    else:
        table = pd.read_csv(path) if Path(path).is_file() else pd.DataFrame()
    if not {"owner", "label"} <= set(table) or table.owner.nunique() < len(NAMES):
        raise UsageError(f"--table {path} must be a CSV file with the columns owner and label, and three owners.")
    table = table.sample(frac=1, random_state=rng)
    largest = table.owner.value_counts().index[: len(NAMES)]
    return [table[table.owner == owner].drop(columns="owner") for owner in largest]


def write_tables(tables: Sequence[pd.DataFrame], is_confused: bool, rng: np.random.Generator, folder: Path) -> None:
    """Write a table for each owner, with a tenth for validation and a fifth for testing, and one with all rows."""
    classes = pd.concat(tables).label.value_counts().index
    count = max(1, len(classes) // 3)
    mistakes = dict(zip(classes[:count], classes[count:], strict=False))
    pooled = []
    for name, table in zip(NAMES, tables, strict=True):
        table = table.assign(split=np.resize(["val", "test", "test"] + 7 * ["train"], len(table)))
        if is_confused and name != NAMES[-1]:
            is_careless = (table.split == "train") & (rng.random(len(table)) < CONFUSED)
            table.loc[is_careless, "label"] = table.label.replace(mistakes)
        table.to_csv(folder / f"{name}.csv", index=False)
        pooled.append(table.assign(owner=name))
    pd.concat(pooled).to_csv(folder / "pooled.csv", index=False)


def write_team(folder: Path, flags: dict[str, Any]) -> None:
    """Write the keys and the team file. Only the first owner listens."""
    from decentralized.peers.links.owner_keys import make_key
    from decentralized.peers.team_file import make_team

    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    cards = [make_key(name, address if name == NAMES[0] else None, folder).card for name in NAMES]
    make_team(folder / "team.json", cards, flags)


@without_simple_models
def run_owner(folder: Path, name: str) -> tuple[Any, np.ndarray]:
    """Train and prune. Return the verdict, and the processor seconds and sent bytes of IF and of stage 1 [2, 2]."""
    from decentralized.peers import owner_pruning
    from decentralized.peers.exchange.post import AGREE, TRAIN, TURN
    from decentralized.peers.links.messages import Place
    from decentralized.peers.links.network_links import NetworkLinks
    from decentralized.peers.links.owner_keys import read_key
    from decentralized.peers.owner_run import Choices, join_team
    from decentralized.peers.pruning.pruning_request import Pruning
    from decentralized.peers.pruning.team_verdict import Verdict
    from decentralized.peers.team_file import read_team

    spent = {}  # up to the end of each phase

    class MeteredLinks(NetworkLinks):
        def advance(self, position: Place) -> None:
            super().advance(position)
            spent[position.phase] = np.array([time.process_time(), self.sent_bytes])

    team = read_team(folder / "team.json")
    choices = Choices(str(folder / f"{name}.csv"), flags=OWN_FLAGS)
    pruning = Pruning("if", "auto")
    with join_team(team, read_key(folder / f"{name}.key"), folder / name, choices, MeteredLinks) as owner:
        owner.train()
        owner_pruning.prune_together(owner, pruning)
    verdict = owner_pruning.read_record(folder / name / pruning.name / owner_pruning.VERDICT, Verdict)
    return verdict, np.stack([spent[TURN + owner_pruning.INFLUENCE] - spent[TURN], spent[TRAIN] - spent[AGREE]])


@without_simple_models
def simulate_gain(folder: Path, flags: dict[str, Any]) -> float:
    """Return the points of accuracy that the same pruning gains with all rows in one place."""
    run = dl.train(str(folder / "pooled.csv"), owner_column="owner", results_dir=str(folder), **flags, **OWN_FLAGS)
    pruned = run.prune("if", keep="auto", control=False)
    return 100 * (read_result(pruned.stage)["test_accuracy"] - read_result(run.stage)["test_accuracy"])


def describe_lead(lead: Any) -> str:
    """Return a lead in accuracy with its interval, in points."""
    if lead is None:
        return "0"
    return f"{100 * lead.accuracy.mean:+.1f} [{100 * lead.accuracy.low:+.1f}, {100 * lead.accuracy.high:+.1f}]"


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure each case on each seed."""
    yield Table(HEADINGS, [])
    with multiprocessing.get_context("spawn").Pool(len(NAMES)) as processes:
        for labels in options.labels:
            for seed in options.seeds:
                folder = options.folder / f"{labels}-{seed}"
                folder.mkdir()
                rng = np.random.default_rng(seed)
                write_tables(read_owners(options.table, rng), labels == "confused", rng, folder)
                flags = {"dataset_name": "table", "epochs": options.epochs, "local_steps": 4, "seed": seed}
                write_team(folder, flags)
                verdicts, costs = zip(*processes.imap_unordered(partial(run_owner, folder), NAMES), strict=True)
                seconds, sent_bytes = np.sum(costs, axis=0).T
                team = verdicts[0].team
                yield [
                    labels,
                    seed,
                    f"{team.training_samples[0] - team.training_samples[-1]} of {team.training_samples[0]:,}",
                    f"{100 * team.accuracies[0]:.1f} %",
                    describe_lead(verdicts[0].over_stage1),
                    describe_lead(verdicts[0].over_random),
                    f"{simulate_gain(folder, flags):+.1f}",
                    "{:.1f} / {:.1f}".format(*seconds),
                    "{:.1f} / {:.1f}".format(*sent_bytes / 1e6),
                ]
        processes.close()  # the end of the block would kill them before they have cleaned up
        processes.join()


if __name__ == "__main__":
    raise SystemExit(main())
