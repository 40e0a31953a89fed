"""The flags of ``python -m valuation`` on top of those of ``main.py``."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from decentralized.utils.args import Config
from decentralized.utils.config.fields import NOT_NEGATIVE, POSITIVE, flag, where
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS, PARTITIONS, SCHEDULERS, TOPOLOGIES, VALUATIONS

MOST_EXACT = 12  # institutions whose coalitions are all trained
# Flags of main.py that coalitions do not know, and what they must be.
PLAIN = {"init": "common", "drop_samples": None, "finetune": 0, "log": (), "ledger": None,
         "on_bad_worker": "stop", "compare_alone": None}  # fmt: skip


@dataclass(frozen=True)
class ValuationConfig(Config):
    """Who the institutions are, how they train together, and by what methods their data are valued."""

    application: ClassVar[str] = "valuation"

    protocol: str = flag(
        "fedavg", "algorithm", "how the owners train together. 'fedavg' is federated averaging, and 'ridge' solves the "
        "last layer of a frozen network exactly", choices=("fedavg", "ridge"),
    )
    server_weights: str = flag(
        "equal", "algorithm", "weights in the server's average. Here all owners always have the same weight",
        choices=("equal",),
    )
    num_workers: int | None = flag(
        None, "graph", "number of owners (default: 4, or one per owner with --partition natural)", check=POSITIVE
    )
    mode: str = flag(
        "ring", "graph", "has no effect here, because federated averaging needs no graph", choices=TOPOLOGIES,
    )
    local_steps: int = flag(1, "graph", "has no effect here; use --local_epochs", check=POSITIVE)
    model: str = flag("mlp", "network", "network to train (docs/manual/networks.md)", choices=NETWORKS)
    partition: str | None = flag(
        "dirichlet", "partition", "how the training samples are divided among the owners (see python main.py --help). "
        "With --owner_column, the default is 'natural'", choices=PARTITIONS,
    )
    alpha: float = flag(
        0.5, "partition", "with --partition dirichlet: concentration of the Dirichlet distribution. The smaller it is, "
        "the more the owners' classes differ", check=POSITIVE,
    )
    epochs: float = flag(
        60, "training", "largest number of rounds. In each round, every owner trains for one epoch", check=POSITIVE,
    )
    scheduler: str = flag("constant", "training", "learning rate schedule over the rounds", choices=SCHEDULERS)
    patience: int = flag(
        10, "training", "stop the training of a coalition (a subset of the owners) after N rounds without a lower "
        "validation loss (0: never stop early)", check=NOT_NEGATIVE,
    )

    valuations: tuple[str, ...] = flag(
        (), "valuation", "valuation methods to compute; docs/manual/valuation.md describes them (default: all that "
        "support the data)", choices=VALUATIONS, changes_results=False,
    )
    truth: bool = flag(
        True, "valuation", "compute exact Shapley values by training every coalition, and compare the methods with "
        f"these values. With more than {MOST_EXACT} owners, the Shapley values are estimated (see --orders)",
        changes_results=False,
    )
    orders: int = flag(
        20, "valuation", f"with more than {MOST_EXACT} owners: estimate the Shapley values from N random orders in "
        "which the owners join", check=POSITIVE, changes_results=False,
    )
    cluster: str | None = flag(
        None, "valuation", "train the coalitions elsewhere: local:K (K processes on this machine), slurm:K (K jobs), "
        "tcp://HOST:PORT or tls://HOST:PORT (a Dask scheduler), or recipes (job files for python -m training.job)",
        changes_results=False, marks="here", metavar="ADDRESS",
    )
    cluster_options: str | None = flag(
        None, "valuation", "with --cluster slurm:K: YAML file with settings of the SLURM jobs, such as queue, memory, "
        "walltime and job_extra_directives", changes_results=False, metavar="FILE", marks="here",
    )
    feature_layer: str | None = flag(
        None, "valuation", "for the methods ddval, knn_game and heads: name of the layer whose outputs are a sample's "
        "features (default: the input of the last linear layer)", metavar="NAME",
    )
    knn: int = flag(3, "valuation", "for the methods ddval and knn_game: number of nearest neighbours", check=POSITIVE)
    feature_noise: float = flag(
        0.0, "valuation", "for the methods ddval, knn_game and heads: add noise to the features that owners share. Its "
        "standard deviation is X times the standard deviation of each feature", check=NOT_NEGATIVE,
    )

    def __post_init__(self) -> None:
        if self.num_workers is None and self.partition != "natural":
            object.__setattr__(self, "num_workers", 4)
        super().__post_init__()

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
