"""The flags of ``python -m valuation`` on top of those of ``main.py``."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from decentralized.utils.config import Config
from decentralized.utils.config.fields import NOT_NEGATIVE, POSITIVE, flag, where
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS, PARTITIONS, SCHEDULERS, TOPOLOGIES, VALUATIONS

MOST_EXACT = 12  # institutions whose coalitions are all trained
# Flags of main.py that coalitions do not know, and what they must be.
PLAIN = {"init": "common", "drop_samples": None, "finetune": 0, "tensorboard": False, "log": (), "ledger": None,
         "on_bad_worker": "stop", "compare_alone": None}  # fmt: skip


@dataclass(frozen=True)
class ValuationConfig(Config):
    """Who the institutions are, how they train together, and by what methods their data are valued."""

    protocol: str = flag(
        "fedavg",
        "algorithm",
        "how owners train: federated averaging, or the exact solution for the last layer of a frozen network (ridge)",
        choices=("fedavg", "ridge"),
        common=False,
    )
    server_weights: str = flag(
        "equal", "algorithm", "all owners have the same weight in the average", choices=("equal",)
    )
    num_workers: int | None = flag(
        None, "graph", "number of owners (default: 4, or one per owner with --partition natural)", check=POSITIVE
    )
    mode: str = flag(
        "ring", "graph", "no effect here: federated averaging needs no graph", choices=TOPOLOGIES, common=False
    )
    local_steps: int = flag(1, "graph", "no effect here: use --local_epochs", check=POSITIVE, common=False)
    model: str = flag("mlp", "network", "network architecture", choices=NETWORKS)
    partition: str | None = flag(
        "dirichlet", "partition", "how training samples are split over the owners", choices=PARTITIONS
    )
    alpha: float = flag(
        0.5, "partition", "--partition dirichlet: concentration; smaller values mean more label skew", check=POSITIVE
    )
    epochs: float = flag(60, "training", "maximum number of rounds, each with one epoch per owner", check=POSITIVE)
    scheduler: str = flag("constant", "training", "learning rate schedule over the rounds", choices=SCHEDULERS)
    patience: int = flag(
        10, "training", "early stopping: a coalition stops after N rounds without a lower validation loss (0: never)",
        check=NOT_NEGATIVE,
    )

    valuations: tuple[str, ...] = flag(
        (), "valuation", "valuation methods (default: all that support the data)", choices=VALUATIONS,
        changes_results=False,
    )
    truth: bool = flag(
        True,
        "valuation",
        "compute exact Shapley values by training every coalition, and compare the methods with them; above "
        f"{MOST_EXACT} owners estimate them with --orders",
        changes_results=False,
    )
    orders: int = flag(
        20,
        "valuation",
        f"above {MOST_EXACT} owners: number of random orders of joining from which Shapley values are estimated",
        check=POSITIVE,
        changes_results=False,
    )
    cluster: str | None = flag(
        None, "valuation", "train the coalitions elsewhere: local:K (K processes on this machine), slurm:K (K jobs), "
        "tcp://HOST:PORT or tls://HOST:PORT (a Dask scheduler), or recipes (job files for python -m training.job)",
        changes_results=False, marks="here", metavar="ADDRESS",
    )
    cluster_options: str | None = flag(
        None, "valuation", "--cluster slurm:K: YAML file with queue, memory, walltime, job_extra_directives",
        changes_results=False, metavar="FILE", marks="here",
    )
    feature_layer: str | None = flag(
        None, "valuation", "ddval, knn_game, heads: layer whose outputs are the features of a sample, such as one of "
        "densenet121 (default: the input of the last linear layer)", metavar="NAME",
    )
    knn: int = flag(3, "valuation", "ddval, knn_game: number of nearest neighbours", check=POSITIVE)
    feature_noise: float = flag(
        0.0, "valuation", "ddval, knn_game, heads: standard deviation of the noise on shared features, relative to "
        "that of each feature", check=NOT_NEGATIVE,
    )

    def __post_init__(self) -> None:
        if self.num_workers is None and self.partition != "natural":
            object.__setattr__(self, "num_workers", 4)
        super().__post_init__()

    @classmethod
    def choose_defaults(cls, given: Mapping[str, Any]) -> dict[str, Any]:
        """Return the defaults as if SGD's momentum were given: several methods differentiate only SGD."""
        return super().choose_defaults({"momentum": cls.momentum, **given})

    def training(self) -> Config:
        """The federated run of all institutions."""
        return self.plain(seeds=1)

    def check(self) -> None:
        """Settings that do not go together."""
        super().check()
        if self.num_workers is not None and self.num_workers < 2:
            raise UsageError("--num_workers 1: a valuation needs at least two owners.")
        where(self.cluster, self.cluster_options)
        for name, plain in PLAIN.items():
            if getattr(self, name) != plain:
                raise UsageError(f"--{name} is not supported by python -m valuation: remove it.")
        if self.fraction_fit != 1 or self.server_momentum:
            raise UsageError(
                "--fraction_fit and --server_momentum are not supported: all members of a coalition take part, without "
                "momentum."
            )
