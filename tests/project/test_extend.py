"""To add something takes one file (or function) and one line: as docs/development/extending.md says, tried on a copy
of the project."""

from __future__ import annotations

import contextlib
import difflib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest
import torch

from decentralized.utils import registry
from decentralized.utils.args import Config
from tests import ROOT

PACKAGES = "decentralized attribution communication utils networks data workers training pruning visualization".split()
PACKAGES += ["storage", "scoring", "labels", "experiments", "extras"]

PIECES = {  # registry: the file of a new entry, what it holds, and its line
    "TOPOLOGIES": (
        "communication/pairs.py",
        '''"""A topology: neighbours in pairs."""

import scipy.sparse as sp


def pairs(num_workers, **_):
    """Workers 0 and 1 average, 2 and 3, ...; in the next round 1 and 2, 3 and 4, ..."""
    even = sp.block_diag([[[0.5, 0.5], [0.5, 0.5]]] * (num_workers // 2), format="csr")
    order = [(k + 1) % num_workers for k in range(num_workers)]
    return even, even[order][:, order]
''',
        '"toy": "decentralized.communication.pairs:pairs",',
    ),
    "PROTOCOLS": (
        "training/protocols/seldom.py",
        '''"""A protocol: gossip every other round."""

from decentralized.training.protocols.gossip import Gossip


class Seldom(Gossip):
    """Everybody averages with its neighbours in even rounds."""

    rows_alone = False  # for the test of a ledger, which refuses such algorithms

    def mixing(self, job, r):
        """Return None in odd rounds: there are no messages."""
        return super().mixing(job, r // 2) if r % 2 == 0 else None
''',
        '"toy": "training.protocols.seldom:Seldom",',
    ),
    "TASKS": (
        "data/tasks/counts.py",
        '''"""A task: how often something happens (Poisson regression)."""

import numpy as np
import torch

from decentralized.data.tasks.task import Metric, Task, wide


class Counts(Task):
    """Targets: whole numbers [m]; the network gives the logarithm of the rate."""

    kind = "toy"
    metrics = (Metric("error", False, "events"),)

    def misfit(self, targets_m):
        return None if (targets_m >= 0).all() else "counts are below 0"

    def losses(self, outputs_nBC, targets_nB):
        log_rate_nB = wide(outputs_nBC)[..., 0]
        return log_rate_nB.exp() - targets_nB * log_rate_nB

    def strata(self, targets_m):
        return (targets_m > 3).long()

    def stratum_names(self, targets_m):
        return ["few", "many"]

    def predicted(self, outputs):
        return wide(outputs).exp()

    def score(self, predicted_m, targets_m):
        return float(np.abs(predicted_m[:, 0] - targets_m).mean())

    def of_outputs(self, outputs_RmC, targets_m):
        rates_Rm = outputs_RmC[..., 0].double().cpu().exp()
        return {"error": (rates_Rm - targets_m.double().cpu()).abs().mean(1)}

    def by_output(self, predicted_m, targets_m):
        return {"error_by_output": {"events": self.score(predicted_m, targets_m)}}

    def residuals(self, outputs_mC, targets_m):
        return outputs_mC.exp() - targets_m[:, None]

    def curvatures(self, outputs_mC, targets_m):
        return outputs_mC.exp()
''',
        '"toy": "data.tasks.counts:Counts",',
    ),
    "DATASETS": (
        "data/readers/dots.py",
        '''"""A data set: pictures of dots, which are to be counted."""

import torch

from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.counts import Counts


def dots(path, options):
    """200 pictures for training, 60 for testing."""
    generator = torch.Generator().manual_seed(0)
    counts = torch.randint(0, 8, (260,), generator=generator)
    rank = torch.rand(260, 64, generator=generator).argsort(1)
    images = ((rank < counts[:, None]) * 255).to(torch.uint8).view(-1, 1, 8, 8)
    return Arrays(images[:200], counts[:200], images[200:], counts[200:], Counts(["events"]))
''',
        '"toy": "data.readers.dots:dots",',
    ),
    "NETWORKS": (
        "networks/architectures/single.py",
        '''"""A network: one linear layer."""

import math

from torch import nn


def single(num_outputs, input_shape):
    """All pixels at once."""
    return nn.Sequential(nn.Flatten(), nn.Linear(math.prod(input_shape), num_outputs))
''',
        '"toy": "networks.architectures.single:single",',
    ),
    "INFLUENCE": (
        "attribution/at_the_end.py",
        '''"""An attribution method: gradients at the end of the run."""

from decentralized.attribution.method import Method, compute_objective


def at_the_end(trajectory, options, progress):
    """<gradient of the objective, gradient of the sample's loss> at the final rows."""
    rows_ND = trajectory.final()
    _, gradient_ND = compute_objective(trajectory, rows_ND, options.target)
    return trajectory.sample_products(rows_ND, gradient_ND[:, : trajectory.P]).double()


METHOD = Method(at_the_end, reads=("target",))
''',
        '"toy": "decentralized.attribution.at_the_end:METHOD",',
    ),
}

FLAG = '    toy: float = flag(1.0, help="how much of a toy", check=POSITIVE, when=only("protocol", "toy"))\n'


@pytest.fixture(scope="module")
def extended(tmp_path_factory) -> Path:
    """A copy of the project with a toy of each kind."""
    copy = tmp_path_factory.mktemp("checkout") / "project"
    for package in PACKAGES:
        shutil.copytree(ROOT / package, copy / package, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("main.py", "main_pruned.py"):
        shutil.copy(ROOT / name, copy / name)
    registry = copy / "utils" / "registry.py"
    for name, (file, text, line) in PIECES.items():
        (copy / file).write_text(text)
        head, start, entries = re.split(rf"(\n{name}\b.* = {{)", registry.read_text(), maxsplit=1)
        entries, end, rest = entries.partition("\n}\n")
        assert start and end, name
        registry.write_text(f"{head}{start}{entries}\n    {line}{end}{rest}")
    flags = copy / "utils" / "config" / "algorithm_flags.py"
    flags.write_text(flags.read_text().replace("    finetune: int", f"{FLAG}    finetune: int", 1))
    return copy


def started(extended: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """A command of the copy, once it has ended."""
    environment = {**os.environ, "OMP_NUM_THREADS": "1", "XDG_CACHE_HOME": str(extended / "cache")}
    return subprocess.run(
        [sys.executable, *words], cwd=extended, env=environment, capture_output=True, text=True, timeout=800
    )


def run(extended: Path, *words: str) -> str:
    """A command of the copy that ends well; what it printed."""
    done = started(extended, *words)
    assert done.returncode == 0, done.stderr
    known = "scores of 'if' may be|scores overfit them|unlikely to predict"  # of runs as small as these
    warned = [line for line in done.stderr.splitlines() if "warning" in line and not re.search(known, line)]
    assert not warned and "Traceback" not in done.stderr, done.stderr
    return done.stdout + done.stderr


def places(extended: Path) -> dict[str, int]:
    """The files of the copy that differ from the project's, with the lines that were added; none may be removed."""
    found = {}
    for path in sorted(extended.rglob("*.py")):
        name = path.relative_to(extended).as_posix()
        if not (ROOT / name).exists():
            found[name] = -1  # a new file
        elif (ROOT / name).read_text() != path.read_text():
            before, after = ((folder / name).read_text().splitlines() for folder in (ROOT, extended))
            changes = [line for line in difflib.ndiff(before, after) if line[:2] in ("+ ", "- ")]
            assert all(line[:2] == "+ " for line in changes), changes
            found[name] = len(changes)
    return found


def test_each_takes_one_file_and_one_line(extended):
    files = {file for file, _, _ in PIECES.values()}
    edited = {"utils/registry.py": len(PIECES), "utils/config/algorithm_flags.py": 1}
    assert places(extended) == {**dict.fromkeys(files, -1), **edited}


@pytest.mark.slow
def test_a_protocol_says_itself_what_it_cannot_do(extended):
    refused = started(extended, "main.py", "--protocol", "toy", "--ledger", "signed")
    assert refused.returncode == 2 and "--protocol toy, which sends more" in refused.stderr


@pytest.mark.slow
def test_a_flag_says_itself_what_it_takes_and_when_it_counts(extended):
    refused = started(extended, "main.py", "--toy", "0")
    assert refused.returncode == 2 and "--toy is 0.0: it must be greater than 0" in refused.stderr
    short = ("--model", "mlp", "--max_rounds", "1", "--no-plots", "--quiet", "--run_name", "flag")
    idle = started(extended, "main.py", "--toy", "2", *short)
    assert idle.returncode == 2 and "--toy has no effect here: it needs --protocol toy" in idle.stderr
    assert started(extended, "main.py", "--toy", "2", "--protocol", "toy", *short).returncode == 0
    record = json.loads((extended / "results" / "flag" / "stage1" / "config.json").read_text())
    assert record["config"]["toy"] == 2


TOYS = ("--dataset_name", "toy", "--model", "toy", "--protocol", "toy", "--mode", "toy", "--num_workers", "4",
        "--epochs", "3", "--lr", "0.004", "--batch_size", "8", "--local_steps", "2", "--min_shard", "5",
        "--run_name", "toys", "--quiet")  # fmt: skip


@pytest.mark.slow
def test_training_knows_them(extended):
    run(extended, "main.py", *TOYS)
    stage1 = extended / "results" / "toys" / "stage1"
    config, summary = (json.loads((stage1 / f"{name}.json").read_text()) for name in ("config", "summary"))
    assert [config["config"][name] for name in ("dataset_name", "model", "protocol", "mode")] == ["toy"] * 4
    metric = {"name": "error", "higher_is_better": False, "unit": "events"}
    assert config["task"]["kind"] == "toy" and summary["metric"] == metric
    assert 0 < summary["test_error"] < 3 and (stage1 / "plots" / "training.png").is_file()


@pytest.mark.slow
def test_pruning_knows_them(extended):
    words = ("--pruning_algorithm", "toy", "--train_ratio", "0.8", "--audit", "--audit_groups", "4")
    words += ("--audit_queries", "2", "--dice_rounds", "1", "--delete_checkpoints", "1", "--no-control", "--no-plots")
    shown = run(extended, "main_pruned.py", *TOYS, "--run_name", "pruned", *words)
    folder = extended / "results" / "pruned"
    assert "stage 1" in shown and (folder / "stage2_toy_0.8" / "summary.json").is_file()
    audit = json.loads((folder / "audit.json").read_text())
    assert list(audit["methods"])[:1] == ["cascade"] and "toy" in audit["methods"]  # a new one is compared too


def test_registered_functions_get_their_flags():
    """Each takes all that it is offered."""
    from decentralized.communication.mixing_weights import metropolis_hastings
    from decentralized.data.core.arrays import Arrays
    from decentralized.data.tasks.classification import Classification
    from decentralized.networks import load_model
    from decentralized.training.setup.build import build
    from decentralized.workers.optimizers import SGD

    given = {}

    def data(path, options):
        given["data"] = options.image_size, options.download, options.progress, options.history, options.horizon
        pictures, labels = torch.arange(6400).to(torch.uint8).view(100, 1, 8, 8), torch.arange(100) % 2
        return Arrays(pictures, labels, pictures, labels, Classification(("a", "b")))

    def network(outputs, shape):
        given["network"] = outputs, shape
        return load_model("mlp", outputs, shape)

    def shards(labels_n, num_workers, seed, alpha, min_shard, self_balancing, node_datasize, sizes, shards_per_worker,
               owner_n):  # fmt: skip
        given["shards"] = alpha, min_shard, self_balancing, node_datasize, sizes, shards_per_worker, owner_n
        return [torch.arange(k, len(labels_n), num_workers).numpy() for k in range(num_workers)]

    def graph(num_workers, seed, path, neighbors, base_neighbors, torus, branches, positions_NX, **_):
        given["graph"] = path, neighbors, base_neighbors, torus, branches, positions_NX
        return (metropolis_hastings(torch.ones(num_workers, num_workers).numpy()),)

    def optimizer(momentum, weight_decay, beta2, eps):
        given["optimizer"] = momentum, weight_decay, beta2, eps
        return SGD(momentum, weight_decay)

    own = {"DATASETS": data, "NETWORKS": network, "PARTITIONS": shards, "TOPOLOGIES": graph, "OPTIMIZERS": optimizer}
    with contextlib.ExitStack() as registered:
        for name, function in own.items():
            registered.enter_context(mock.patch.dict(getattr(registry, name), own=function))
        build(Config(dataset_name="own", model="own", partition="own", mode="own", optimizer="own", num_workers=4))
    assert given == {
        "data": (None, False, True, 14, 3),
        "network": (2, (1, 8, 8)),
        "shards": (0.8, 10, False, None, (), 2, None),
        "graph": (None, 3, 1, (), 2, None),
        "optimizer": (0.9, 5e-4, 0.999, 1e-8),
    }
