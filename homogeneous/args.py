"""The flags of ``python -m homogeneous`` on top of those of ``main.py``."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

from decentralized.utils.args import Config
from decentralized.utils.config.fields import NOT_NEGATIVE, POSITIVE, When, flag
from decentralized.utils.config.from_record import read_recorded
from decentralized.utils.config.named_run import find_record
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS, PARTITIONS, SCHEDULERS, TOPOLOGIES

AGENTS = ("dqn", "none")


@dataclass(frozen=True)
class WalkConfig(Config):
    """What the walking model, the nodes and their data are, and how the agent learns and is measured."""

    application: ClassVar[str] = "homogeneous"

    protocol: str = flag(
        "chained", "algorithm", "training algorithm. Here the workers always train one model in turn",
        choices=("chained",),
    )
    num_workers: int | None = flag(
        None, "graph", "number of workers (default: 10, or one per owner with --partition natural)", check=POSITIVE
    )
    mode: str = flag("all", "graph", "communication graph. The model can move only along its edges", choices=TOPOLOGIES)
    model: str = flag("mlp", "network", "network to train (docs/manual/networks.md)", choices=NETWORKS)
    partition: str | None = flag(
        "dirichlet", "partition", "how the training samples are divided among the workers (see python main.py --help)",
        choices=PARTITIONS,
    )
    alpha: float = flag(
        0.3, "partition", "with --partition dirichlet: concentration of the Dirichlet distribution. The smaller it is, "
        "the more the workers' classes differ", check=POSITIVE,
    )
    min_shard: int = flag(
        5, "partition", "with --partition dirichlet: smallest number of samples that a worker gets", check=NOT_NEGATIVE,
    )
    lr: float = flag(0.02, "training", "learning rate", check=POSITIVE)
    epochs: float = flag(
        40, "training", "has no effect here, because --max_hops limits the length of an episode", check=POSITIVE,
        when=When(lambda c: False, "--max_hops limits an episode"),
    )
    local_steps: int = flag(1, "graph", "has no effect here; use --local_epochs", check=POSITIVE)
    scheduler: str = flag("constant", "training", "learning rate schedule over the hops", choices=SCHEDULERS)
    seeds: int = flag(
        10, "run", "number of test episodes per policy. The agent is not trained on these episodes", check=POSITIVE,
        changes_results=False,
    )

    goal: float = flag(
        0.8, "homogeneous learning", "an episode (one training of a new model) ends when the model's validation metric "
        "reaches X",
    )
    max_hops: int = flag(
        36, "homogeneous learning", "largest number of hops per episode. A hop is one move of the model to a worker",
        check=POSITIVE,
    )
    distances: str = flag(
        "random", "homogeneous learning", "cost of a hop between two workers: random (as in the paper), even (every "
        "hop costs 1), or a file with a matrix of costs", metavar="WHAT",
    )
    cost_weight: float = flag(
        10.0, "homogeneous learning", "weight of the distance in the total cost. Policies are compared by hops + X * "
        "distance", check=NOT_NEGATIVE,
    )
    agent: str = flag(
        "dqn", "homogeneous learning", "agent that learns to choose the next worker. 'dqn' is a deep Q-network, and "
        "'none' compares only the fixed policies", choices=AGENTS, changes_results=False,
    )
    episodes: int = flag(
        120, "homogeneous learning", "number of episodes on which the agent is trained", check=POSITIVE,
    )
    side_by_side: int = flag(
        8, "homogeneous learning", "number of episodes that run in parallel while the agent is trained", check=POSITIVE,
    )
    policies: tuple[str, ...] = flag(
        (), "homogeneous learning", "policies (ways to choose the next worker) to compare, as in random nearest tour "
        "gradient. docs/manual/homogeneous.md describes them (default: all)", changes_results=False,
    )
    partitions: int = flag(
        5, "homogeneous learning", "also compare the policies on N other partitions of the data, with two episodes "
        "each",
        check=NOT_NEGATIVE, changes_results=False,
    )

    paper: bool = flag(
        False, "homogeneous learning", "use the workers, network, reward and agent that the paper's authors published "
        "(Sun and Ochiai 2022)",
    )

    def __post_init__(self) -> None:
        if self.num_workers is None and self.partition != "natural":
            object.__setattr__(self, "num_workers", 10)
        super().__post_init__()

    def training(self) -> Config:
        """The chained run of ``max_hops`` hops that a walk is."""
        epochs = self.max_hops * self.local_epochs / (self.num_workers or 1)  # None: the data have not been read yet
        return self.plain(epochs=epochs, seeds=1)

    def check(self) -> None:
        """Settings that do not go together."""
        super().check()
        if self.paper != isinstance(self, PaperConfig):
            raise UsageError("--paper cannot be combined with the record of a run without --paper, nor the reverse.")
        if self.paper:
            corrupted = [name for name in ("flip_labels", "worker_flips", "bad_data") if getattr(self, name)]
            if corrupted or self.partition != "iid":
                raise UsageError(
                    f"--{(corrupted or ['partition'])[0]} cannot be combined with --paper, which sets workers and "
                    "data: remove one of them."
                )
            if "gradient" in self.policies:
                raise UsageError(
                    "--policies gradient cannot be combined with --paper: its workers keep their own momentum. Remove "
                    "one of them."
                )
        if self.dp_noise is not None:
            raise UsageError("--dp_noise has no accounting of epsilon here: use main.py --protocol chained.")
        if self.compare_alone:
            raise UsageError("--compare_alone needs main.py: remove the flag.")
        if self.paper and self.partitions:
            raise UsageError(
                "--partitions cannot be combined with --paper, which has only one partition: remove one of them."
            )
        if self.num_workers is not None and self.num_workers < 2:
            raise UsageError("--num_workers 1: an episode needs at least two workers.")


def _instead(name: str, value: object) -> object:
    """The flag with another default."""
    return dataclasses.field(default=value, metadata=WalkConfig.__dataclass_fields__[name].metadata)


@dataclass(frozen=True)
class PaperConfig(WalkConfig):
    """The flags under ``--paper``: what the paper has is the default."""

    paper: bool = _instead("paper", True)
    model: str = _instead("model", "cnn_20_50")
    image_size: int | None = _instead("image_size", 28)
    partition: str | None = _instead("partition", "iid")  # the paper's shards take its place
    optimizer: str = _instead("optimizer", "adam")
    lr: float = _instead("lr", 1e-3)
    eps: float = _instead("eps", 1e-7)
    wd: float = _instead("wd", 0.0)
    augment: str = _instead("augment", "none")
    cost_weight: float = _instead("cost_weight", 1.0)
    partitions: int = _instead("partitions", 0)
    test_samples: int = flag(
        2000, "homogeneous learning", "with --paper: measure the goal on the first N test samples, as the paper does, "
        "although this leaks test data", check=POSITIVE,
    )


def continues_paper(given: Mapping[str, Any]) -> bool:
    """Return whether the flags continue results under ``--run_name`` that began with ``--paper``."""
    path = None if given.get("config") else find_record(WalkConfig, given)
    return path is not None and bool(read_recorded(path)["config"].get("paper"))


def config_class(words: Sequence[str]) -> type[WalkConfig]:
    """Of these words of a command line."""
    return PaperConfig if any(word.split("=")[0] == "--paper" for word in words) else WalkConfig
