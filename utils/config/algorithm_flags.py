"""The flags of algorithms, of the graph in which workers communicate, of faults, and of simulated time."""

from __future__ import annotations

from typing import Any

from decentralized.utils.config.conditions import (
    EXCHANGED,
    SENDS,
    SEVERAL,
    STEPS,
    WITHOUT_SERVER,
    asks_graph,
    has_flags_of,
    only,
)
from decentralized.utils.config.defaults import RECIPES
from decentralized.utils.config.fields import (
    BELOW_ONE,
    BITS,
    NOT_NEGATIVE,
    OPTION,
    POSITIVE,
    SHARE,
    When,
    flag,
    flag_group,
)
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import (
    AGGREGATIONS,
    CHAIN_ORDERS,
    COMPRESSIONS,
    NEIGHBOURS,
    PROTOCOLS,
    SERVERS,
    TOPOLOGIES,
)

GRAPH = When(
    asks_graph,
    "--protocol {protocol} uses no graph (use gossip, or chained with --chain_order shortest or policy)",
)
IN_STEPS = When(
    lambda c: c.protocol == "ridge" or has_flags_of(c, *NEIGHBOURS, "local", "diloco"),
    "--protocol {protocol} uses --local_epochs",
)
IN_EPOCHS = When(
    lambda c: has_flags_of(c, *SERVERS, "fedasync", "chained"),
    "it needs --protocol fedavg, fedprox, scaffold, fedasync or chained; --protocol {protocol} uses --local_steps",
)
KEEPS = When(lambda c: has_flags_of(c, *SERVERS, "fedasync"), "it needs --protocol fedavg, fedprox or fedasync")
MOMENTUM = When(lambda c: c.momentum > 0 or c.optimizer not in ("sgd", "nesterov"), "--momentum is 0")
FINETUNED = When(lambda c: c.finetune > 0, "it needs --finetune EPOCHS")
CHOCO = only("protocol", "choco")
DILOCO = only("protocol", "diloco")
ASYNC = only("protocol", "fedasync")
SERVER = only("protocol", *SERVERS)
CHAINED = only("protocol", "chained")


@flag_group("algorithm")
class ProtocolFlags:
    """The algorithm, and what several or single ones take."""

    protocol: str = flag(
        "gossip", help="training algorithm (docs/manual/algorithms.md)", choices=PROTOCOLS, marks="named", common=True,
    )
    recipe: str | None = flag(
        None, help="settings that go together, which are printed: skewed, for workers with different classes "
        "(docs/manual/algorithms.md)", choices=tuple(RECIPES), changes_results=False, common=True,
    )
    order: str = flag(
        "atc", help="gossip: adapt-then-combine (atc: local steps, then averaging) or combine-then-adapt (cta: "
        "averaging during the local steps, whose updates are then added)", choices=("atc", "cta"),
        when=only("protocol", "gossip"),
    )
    qg_momentum: float = flag(
        0.9, help="qg: mu, decay of the quasi-global momentum, a moving average of the changes of the averaged model",
        check=BELOW_ONE, when=only("protocol", "qg"),
    )
    prox: float = flag(
        0.01, help="fedprox: mu, the weight of the proximal term (mu / 2) |x - x_server|^2 in the loss",
        check=NOT_NEGATIVE, when=only("protocol", "fedprox"),
    )
    server_lr: float = flag(
        1.0, help="scaffold: learning rate of the server", check=POSITIVE, when=only("protocol", "scaffold"),
    )
    local_epochs: float = flag(
        1, help="fedavg, fedprox, scaffold, fedasync, chained: local epochs, or a part of one, before a worker sends "
        "its model", check=POSITIVE, when=IN_EPOCHS,
    )
    worker_weights: str = flag(
        "equal", help="without a server: weight of a worker's loss: equal, or its number of samples, so that all "
        "samples count alike, which is the default where workers are the owners of the data (not of time series)",
        choices=("equal", "samples"), when=(WITHOUT_SERVER, SEVERAL),
    )
    server_momentum: float = flag(
        0.0, help="fedavg, fedprox: momentum of the server (FedAvgM, Hsu et al. 2019)", check=BELOW_ONE,
        when=only("protocol", "fedavg", "fedprox"),
    )
    keep_momentum: bool = flag(
        False, help="fedavg, fedprox, fedasync: workers keep the state of their optimizer when they get a new model "
        "(default: reset)", when=(KEEPS, MOMENTUM),
    )
    finetune: int = flag(
        0, help="epochs of fine-tuning of the final model by each worker on its own samples, only as a measurement "
        "(--personal gives each worker a model)", check=NOT_NEGATIVE,
    )
    finetune_head: bool = flag(False, help="--finetune: train only the last layer", when=FINETUNED)


@flag_group("algorithm")
class OptionFlags:
    """Hold the settings of a user's own code."""

    option: tuple[str, ...] = flag(
        (), help="keyword argument of your own algorithm, network or scoring method, as in beta=0.3; may be repeated "
        "(docs/manual/own-ideas.md)", metavar=OPTION,
    )


@flag_group("algorithm", when=CHOCO)
class ChocoFlags:
    """Compressed gossip."""

    compression: str = flag(
        "top_k", help="choco: compression of the difference between a worker's parameters and the copy that its "
        "neighbours have", choices=COMPRESSIONS,
    )
    compression_share: float = flag(
        0.05, help="choco with top_k or random_k: share of the entries to send", check=SHARE,
        when=only("compression", "top_k", "random_k"),
    )
    compression_bits: int = flag(
        4, help="choco with quantize: bits per entry", check=BITS, when=only("compression", "quantize"),
    )
    consensus_step: float = flag(
        0.3, help="choco: gamma, the consensus step size: how far parameters move towards the average of the "
        "neighbours per round", check=SHARE,
    )


@flag_group("algorithm", when=DILOCO)
class DiLoCoFlags:
    """The outer optimizer of DiLoCo."""

    outer_lr: float = flag(0.7, help="diloco: learning rate of the outer optimizer", check=POSITIVE)
    outer_momentum: float = flag(0.9, help="diloco: Nesterov momentum of the outer optimizer", check=BELOW_ONE)


@flag_group("algorithm", when=SERVER)
class ServerFlags:
    """A server that averages."""

    fraction_fit: float = flag(
        1.0, help="fedavg, fedprox, scaffold: share of the workers that the server samples per round", check=SHARE,
    )
    server_weights: str = flag(
        "samples", help="fedavg, fedprox, scaffold: weights in the server's average: number of samples, or equal",
        choices=("samples", "equal"),
    )


@flag_group("algorithm", when=ASYNC)
class AsyncFlags:
    """A server that waits for nobody."""

    async_alpha: float = flag(
        0.6, help="fedasync: alpha, weight of an arriving model in the server's average", check=SHARE,
    )
    staleness_exponent: float = flag(
        0.5, help="fedasync: a; a model that is s updates late gets the weight alpha (s + 1)^-a", check=NOT_NEGATIVE,
    )
    buffer_size: int = flag(
        1, help="fedasync: number of models that the server averages for one update (as in FedBuff)", check=POSITIVE,
    )


@flag_group("algorithm", when=CHAINED)
class ChainFlags:
    """One model that walks from worker to worker."""

    chain_order: str = flag(
        "fixed", help="chained: order in which workers train the model (shortest: a short tour of the graph; policy: "
        "decided by --policy)", choices=CHAIN_ORDERS,
    )
    policy: str | None = flag(
        None, help="--chain_order policy: agent.safetensors, trained with python -m homogeneous", metavar="FILE",
        marks="file", when=only("chain_order", "policy"),
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.protocol == "chained" and self.chain_order == "policy" and not self.policy:
            raise UsageError(
                "--chain_order policy needs --policy FILE, the agent.safetensors of python -m homogeneous."
            )


@flag_group("graph")
class GraphFlags:
    """The workers, their graph, and when they average."""

    mode: str = flag(
        "ring", help="communication graph", choices=TOPOLOGIES, marks="named", common=True, when=(GRAPH, SEVERAL),
    )
    topology_file: str | None = flag(
        None, help="--mode file: file with an edge list or a mixing matrix (row = receiver)", metavar="FILE",
        marks="file", when=(GRAPH, SEVERAL, only("mode", "file")),
    )
    num_workers: int = flag(
        None, help="number of workers (default: 8; with --partition natural: one per owner of data)", check=POSITIVE,
        marks="named", common=True,
    )
    local_steps: int = flag(
        1, help="local SGD steps between two averaging steps (algorithms with a server use --local_epochs)",
        check=POSITIVE, common=True, when=(IN_STEPS, STEPS),
    )
    final_average: bool = flag(
        False, help="average all workers after the last round, whatever the graph", when=(EXCHANGED, SEVERAL),
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.mode == "file" and not self.topology_file:
            raise UsageError("--mode file needs --topology_file FILE, an edge list or a matrix.")
        if self.final_average and self.order == "cta":
            raise UsageError(
                "--order cta adds the last steps after averaging, unlike --final_average: remove one of them."
            )


@flag_group("graph")
class ShapeFlags:
    """The options of graphs: each gets all of them by name."""

    neighbors: int = flag(
        3, help="--mode nearest: connect each worker to its N nearest ones, by position", check=POSITIVE,
        when=only("mode", "nearest"),
    )
    base_neighbors: int = flag(
        1, help="--mode base: k of the Base-(k+1) graph, the maximum number of neighbours in a round", check=POSITIVE,
        when=only("mode", "base"),
    )
    torus: tuple[int, ...] = flag(
        (), help="--mode torus: size of each dimension, as in 2 4 4; the product is the number of workers",
        check=POSITIVE, when=only("mode", "torus"),
    )
    branches: int = flag(2, help="--mode tree: children of each node", check=POSITIVE, when=only("mode", "tree"))

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.mode == "torus" and not self.torus:
            raise UsageError(
                "--mode torus needs --torus with its sizes, as in --torus 4 4; their product is the number of workers."
            )


@flag_group("faults")
class FaultFlags:
    """Workers and messages that fail, and how the others bear it."""

    absent_workers: float = flag(
        0.0, help="share of the workers that are absent in a round, drawn by the seed: they neither train nor "
        "communicate", check=BELOW_ONE, when=EXCHANGED,
    )
    lost_messages: float = flag(
        0.0, help="share of the links that fail in a round, drawn by the seed, in both directions", check=BELOW_ONE,
        when=(EXCHANGED, SEVERAL),
    )
    aggregation: str = flag(
        "mean", help="how a worker combines its neighbours' parameters with its own; all but mean tolerate a minority "
        "of bad neighbours, but none protects a worker between two bad ones on a ring", choices=AGGREGATIONS,
        when=SEVERAL,
    )
    byzantine: str | None = flag(
        None, help="COUNT workers send corrupted parameters, as in 2:sign_flip, 2:noise or 2:nan", metavar="COUNT:KIND",
    )
    on_bad_worker: str = flag(
        "stop", help="if a worker's loss or parameters are no longer finite, stop the run or continue without the "
        "worker", choices=("stop", "isolate"),
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        robust = is_robust(self)
        if robust and not has_flags_of(self, "gossip"):
            raise UsageError(
                f"--aggregation, --byzantine and --on_bad_worker isolate need gossip: remove --protocol "
                f"{self.protocol}."
            )
        if robust and self.order == "cta":
            raise UsageError(
                "--order cta cannot be combined with --aggregation, --byzantine or --on_bad_worker "
                "isolate: use --order "
                "atc."
            )


@flag_group("simulated time")
class ClockFlags:
    """The speeds of workers and links."""

    speed_spread: float = flag(
        0.0, help="standard deviation of the logarithm of the workers' speeds (0: equal speeds)", check=NOT_NEGATIVE,
    )
    step_ms: float = flag(10.0, help="duration of a local step at speed 1, in milliseconds", check=POSITIVE)
    latency_ms: float = flag(0.0, help="latency of a message in milliseconds", check=NOT_NEGATIVE, when=SENDS)
    bandwidth_mbps: float | None = flag(
        None, help="bandwidth of a link in Mbit/s (default: unlimited)", check=POSITIVE, when=SENDS,
    )


class AlgorithmFlags(
    ProtocolFlags, ChocoFlags, DiLoCoFlags, ServerFlags, AsyncFlags, ChainFlags, GraphFlags, ShapeFlags, FaultFlags,
    ClockFlags, OptionFlags
):
    """All groups of this file."""


def is_robust(config: Any) -> bool:
    """Return whether workers that send bad parameters are expected."""
    return config.aggregation != "mean" or config.byzantine is not None or config.on_bad_worker == "isolate"
