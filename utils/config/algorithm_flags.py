"""The flags of algorithms, of the graph in which workers communicate, of faults, and of simulated time."""

from __future__ import annotations

from typing import Any

from decentralized.utils.config.conditions import (
    EXCHANGED,
    SENDS,
    SEVERAL,
    WITHOUT_SERVER,
    asks_graph,
    has_flags_of,
    only,
)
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
from decentralized.utils.registry import AGGREGATIONS, CHAIN_ORDERS, COMPRESSIONS, NEIGHBOURS, PROTOCOLS, SERVERS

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
HAS_LINKS = When(lambda c: SENDS.counts(c) or c.stages > 1, SENDS.needs)
CHOCO = only("protocol", "choco")
DILOCO = only("protocol", "diloco")
ASYNC = only("protocol", "fedasync")
SERVER = only("protocol", *SERVERS)
CHAINED = only("protocol", "chained")


@flag_group("algorithm")
class ProtocolFlags:
    """The algorithm, and what several or single ones take."""

    protocol: str = flag(
        "gossip", help="training algorithm. With 'gossip', each worker averages with its neighbours in the graph. With "
        "'fedavg', a server averages. With 'local', workers do not communicate. docs/manual/algorithms.md describes "
        "all algorithms", choices=PROTOCOLS, marks="named",
    )
    recipe: str | None = flag(
        None, help="take other defaults. 'published' runs the textbook: equal batches and weights, local BatchNorm, no "
        "logit adjustment, the published formulas, --objective loss and --selection top. 'skewed' suits workers whose "
        "classes differ widely (docs/manual/algorithms.md)", choices=("published", "skewed"), changes_results=False,
    )
    order: str = flag(
        "atc", help="with --protocol gossip: when workers average. 'atc' (adapt, then combine) averages after the "
        "local steps. 'cta' (combine, then adapt) averages during the local steps, and then adds their updates",
        choices=("atc", "cta"), when=only("protocol", "gossip"),
    )
    qg_momentum: float = flag(
        0.9, help="with --protocol qg: decay rate mu of the quasi-global momentum, which is a moving average of the "
        "model's change per round", check=BELOW_ONE, when=only("protocol", "qg"),
    )
    prox: float = flag(
        0.01, help="with --protocol fedprox: weight mu of the proximal term (mu / 2) |x - x_server|^2, which keeps a "
        "worker's model close to the server's model", check=NOT_NEGATIVE, when=only("protocol", "fedprox"),
    )
    server_lr: float = flag(
        1.0, help="with --protocol scaffold: learning rate of the server", check=POSITIVE,
        when=only("protocol", "scaffold"),
    )
    local_epochs: float = flag(
        1, help="with --protocol fedavg, fedprox, scaffold, fedasync or chained: number of epochs that a worker trains "
        "before it sends its model. Fractions such as 0.5 are allowed", check=POSITIVE, when=IN_EPOCHS,
    )
    worker_weights: str = flag(
        "equal",
        help="for algorithms without a server: how much each worker's loss counts. 'equal' gives all workers "
        "the same weight. 'samples' weights a worker by its number of samples. It is the default, except with "
        "--dp_noise or a robust --aggregation",
        choices=("equal", "samples"), when=WITHOUT_SERVER,
    )
    server_momentum: float = flag(
        0.0, help="with --protocol fedavg or fedprox: momentum of the server's update (FedAvgM, Hsu et al. 2019)",
        check=BELOW_ONE, when=only("protocol", "fedavg", "fedprox"),
    )
    keep_momentum: bool = flag(
        False, help="with --protocol fedavg, fedprox or fedasync: workers keep their optimizer state when they receive "
        "a new model (default: they reset it)", when=(KEEPS, MOMENTUM),
    )
    finetune: int = flag(
        0, help="after training, each worker fine-tunes the final model on its own samples for N epochs. This only "
        "measures the gain; use --personal to get a model for each worker", check=NOT_NEGATIVE,
    )
    finetune_head: bool = flag(False, help="with --finetune: train only the last layer", when=FINETUNED)


@flag_group("algorithm")
class OptionFlags:
    """Hold the settings of a user's own code."""

    option: tuple[str, ...] = flag(
        (), help="keyword argument for your own algorithm, network or scoring method, as in beta=0.3. The flag may be "
        "repeated (docs/manual/own-ideas.md)", metavar=OPTION,
    )


@flag_group("algorithm", when=CHOCO)
class ChocoFlags:
    """Compressed gossip."""

    compression: str = flag(
        "top_k", help="with --protocol choco: how messages are compressed. 'top_k' sends the largest entries, "
        "'random_k' sends random entries, 'sign' sends one bit per entry, and 'quantize' sends a few bits per entry",
        choices=COMPRESSIONS,
    )
    compression_share: float = flag(
        0.05, help="with --compression top_k or random_k: share of the entries that are sent", check=SHARE,
        when=only("compression", "top_k", "random_k"),
    )
    compression_bits: int = flag(
        4, help="with --compression quantize: number of bits per entry", check=BITS,
        when=only("compression", "quantize"),
    )
    consensus_step: float = flag(
        0.3, help="with --protocol choco: consensus step size gamma. It sets how far a worker's parameters move "
        "towards the average of its neighbours in each round", check=SHARE,
    )


@flag_group("algorithm", when=DILOCO)
class DiLoCoFlags:
    """The outer optimizer of DiLoCo."""

    outer_lr: float = flag(0.7, help="with --protocol diloco: learning rate of the outer optimizer", check=POSITIVE)
    outer_momentum: float = flag(
        0.9, help="with --protocol diloco: Nesterov momentum of the outer optimizer", check=BELOW_ONE,
    )


@flag_group("algorithm", when=SERVER)
class ServerFlags:
    """A server that averages."""

    fraction_fit: float = flag(
        1.0, help="with --protocol fedavg, fedprox or scaffold: share of the workers that the server picks at random "
        "for each round", check=SHARE,
    )
    server_weights: str = flag(
        "samples", help="with --protocol fedavg, fedprox or scaffold: weights in the server's average. 'samples' "
        "weights each worker by its number of samples, and 'equal' gives all workers the same weight",
        choices=("samples", "equal"),
    )


@flag_group("algorithm", when=ASYNC)
class AsyncFlags:
    """A server that waits for nobody."""

    async_alpha: float = flag(
        0.6, help="with --protocol fedasync: weight alpha of an arriving model in the server's average", check=SHARE,
    )
    staleness_exponent: float = flag(
        0.5, help="with --protocol fedasync: exponent a that lowers the weight of late models. A model that is s "
        "updates late gets the weight alpha (s + 1)^-a", check=NOT_NEGATIVE,
    )
    buffer_size: int = flag(
        1, help="with --protocol fedasync: number of models that the server collects for one update (as in FedBuff)",
        check=POSITIVE,
    )


@flag_group("algorithm", when=CHAINED)
class ChainFlags:
    """One model that walks from worker to worker."""

    chain_order: str = flag(
        "fixed", help="with --protocol chained: order in which the workers train the model. 'fixed' follows their "
        "numbers, 'random' shuffles them for each cycle, 'shortest' follows a short tour of the graph, and 'policy' "
        "asks the agent in --policy", choices=CHAIN_ORDERS,
    )
    policy: str | None = flag(
        None, help="with --chain_order policy: the file agent.safetensors that python -m homogeneous has trained",
        metavar="FILE", marks="file", when=only("chain_order", "policy"),
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.protocol == "chained" and self.chain_order == "policy" and not self.policy:
            raise UsageError(
                "--chain_order policy needs --policy FILE, the agent.safetensors of python -m homogeneous."
            )


@flag_group("graph")
class ShapeFlags:
    """The options of graphs: each gets all of them by name."""

    neighbors: int = flag(
        3, help="with --mode nearest: connect each worker to the N workers whose positions are closest", check=POSITIVE,
        when=only("mode", "nearest"),
    )
    base_neighbors: int = flag(
        1, help="with --mode base: largest number of neighbours that a worker has in one round (k of the Base-(k+1) "
        "graph)", check=POSITIVE, when=only("mode", "base"),
    )
    torus: tuple[int, ...] = flag(
        (), help="with --mode torus: size of each dimension, as in 2 4 4. The product must be the number of workers",
        check=POSITIVE, when=only("mode", "torus"),
    )
    branches: int = flag(
        2, help="with --mode tree: number of children of each worker", check=POSITIVE, when=only("mode", "tree"),
    )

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
        0.0, help="share of the workers that are absent in each round, chosen at random. An absent worker neither "
        "trains nor communicates", check=BELOW_ONE, when=EXCHANGED,
    )
    lost_messages: float = flag(
        0.0, help="share of the graph's links that fail in each round, chosen at random. A link fails in both "
        "directions", check=BELOW_ONE, when=(EXCHANGED, SEVERAL),
    )
    aggregation: str = flag(
        "mean", help="how a worker combines its neighbours' parameters with its own. 'mean' is the weighted average. "
        "'median' and 'trimmed_mean' ignore extreme values of each parameter, and 'clipped' limits how far a neighbour "
        "can move the model. The median tolerates a minority of bad neighbours, and 'trimmed_mean' a third. No rule "
        "protects a worker between two bad neighbours on a ring", choices=AGGREGATIONS, when=SEVERAL,
    )
    byzantine: str | None = flag(
        None, help="simulate an attack in which COUNT workers send corrupted parameters, as in 2:sign_flip, 2:noise or "
        "2:nan", metavar="COUNT:KIND",
    )
    on_bad_worker: str = flag(
        "stop", help="what happens if a worker's loss or parameters become NaN or infinite. 'stop' ends the run, and "
        "'isolate' continues without that worker", choices=("stop", "isolate"),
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
        0.0, help="how much the simulated speeds of the workers differ, as the standard deviation of their logarithms "
        "(0: equal speeds)", check=NOT_NEGATIVE,
    )
    step_ms: float = flag(
        10.0, help="simulated duration of a step on --batch_size samples for a worker of speed 1, in milliseconds",
        check=POSITIVE,
    )
    latency_ms: float = flag(
        0.0, help="simulated latency of a message, in milliseconds", check=NOT_NEGATIVE, when=HAS_LINKS,
    )
    bandwidth_mbps: float | None = flag(
        None, help="simulated bandwidth of a link, in Mbit/s (default: unlimited)", check=POSITIVE, when=HAS_LINKS,
    )


def is_robust(config: Any) -> bool:
    """Return whether workers that send bad parameters are expected."""
    return config.aggregation != "mean" or config.byzantine is not None or config.on_bad_worker == "isolate"
