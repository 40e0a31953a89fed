"""The flags of the three remedies for skew. Their plain values are those of the papers, and of older runs."""

from __future__ import annotations

from typing import Any

from decentralized.utils.config.algorithm_flags import is_robust
from decentralized.utils.config.conditions import STEPS, only
from decentralized.utils.config.fields import NOT_NEGATIVE, When, declared, flag, flag_group
from decentralized.utils.registry import SERVERLESS, SERVERS

REMEDIES = ("batches", "batch_norm", "logit_adjustment")
SHARES_COUNTS = When(lambda c: c.protocol != "local", "a worker alone does not know the classes of the others")
IS_PLAIN_RUN = When(  # a privacy guarantee would cover neither the counts of classes nor the statistics
    lambda c: c.num_workers != 1 and c.dp_noise is None and c.stages == 1 and not c.application,
    "it needs several workers, and is not for --dp_noise, --stages, valuation or homogeneous",
)
TRUSTS_ALL = When(lambda c: not is_robust(c), "bad workers could send any statistics")


@flag_group("training", when=IS_PLAIN_RUN)
class SkewFlags:
    """Hold the remedies for shards of unequal sizes and classes."""

    batches: str = flag(
        "equal", help="'proportional' gives each worker a batch in proportion to its shard, so that an epoch draws "
        "every sample. It is the default with gossip on a graph. 'equal' gives every worker --batch_size samples",
        choices=("proportional", "equal"), when=only("protocol", *SERVERLESS, "local"),
    )  # fmt: skip
    batch_norm: str = flag(
        "local", help="which statistics BatchNorm uses in training. 'shared' corrects a batch by statistics that the "
        "workers average, and is the default. 'local' uses only the worker's own batch",
        choices=("shared", "local"), when=(only("protocol", *SERVERLESS, *SERVERS), TRUSTS_ALL),
    )  # fmt: skip
    logit_adjustment: float = flag(
        0.0, help="in training, a worker adds X times log(its class shares / those of all workers) to its logits. The "
        "default is 0.5 with cnn_quick, the quick ResNets, squeezenet_bn, a new squeezenet, or --recipe skewed",
        check=NOT_NEGATIVE, when=(STEPS, SHARES_COUNTS),
    )  # fmt: skip


def is_used(config: Any, remedy: str) -> bool:
    """Return whether a remedy is set, and nothing else in the configuration excludes it."""
    return getattr(config, remedy) != getattr(SkewFlags, remedy) and may_use(config, remedy)


def may_use(settings: Any, remedy: str) -> bool:
    """Return whether a remedy would have an effect under these settings."""
    return all(condition.counts(settings) for condition in declared(SkewFlags, remedy, "when"))
