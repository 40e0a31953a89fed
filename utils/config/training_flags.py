"""The flags of local training: steps, optimizer, schedule of the learning rate, and privacy."""

from __future__ import annotations

import re
from itertools import pairwise
from typing import Any

from decentralized.utils.config.conditions import STEPS, only
from decentralized.utils.config.fields import BELOW_ONE, FRACTION, NOT_NEGATIVE, POSITIVE, SHARE, When, flag, flag_group
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import LOSSES, OPTIMIZERS, SCHEDULERS, find_built_in
from decentralized.utils.user_code import is_own

LOSS = (  # of a program's object the name ends with a digest
    lambda name: is_own(name) or name in LOSSES or re.fullmatch(r"\w*-[0-9a-f]{6}", name) is not None,
    "must be FILE.py:FUNCTION, or in Python a function or a loss of PyTorch",
)
ADAM = only("optimizer", "adam", "adamw")
DECAYS = When(
    lambda c: c.scheduler in ("multistep", "exponential"),
    "it needs --scheduler multistep or exponential, not {scheduler}",
)
MULTISTEP = When(lambda c: c.scheduler == "multistep", "it needs --scheduler multistep, not {scheduler}")
STOPS = When(lambda c: c.patience > 0, "it needs --patience EVALUATIONS")
CLIPPED = When(lambda c: c.dp_noise is not None, "it needs --dp_noise")
PRIVATE = When(lambda c: bool(c.dp_noise), "it needs a --dp_noise above 0")


@flag_group("training", when=STEPS)
class StepFlags:
    """The local steps."""

    batch_size: int = flag(32, help="batch size of each worker", check=POSITIVE, common=True)
    lr: float = flag(0.05, help="learning rate", check=POSITIVE, common=True)
    optimizer: str = flag(
        "sgd", help="optimizer that each worker uses; 'nesterov' is SGD with Nesterov momentum", choices=OPTIMIZERS,
        common=True,
    )


@flag_group("training")
class OptimizerFlags:
    """The loss and the optimizer's constants."""

    momentum: float = flag(0.9, help="momentum of sgd and nesterov, or beta1 of adam and adamw", check=BELOW_ONE)
    beta2: float = flag(
        0.999, help="with --optimizer adam or adamw: decay rate of the average of squared gradients", check=BELOW_ONE,
        when=ADAM,
    )
    eps: float = flag(
        1e-8, help="with --optimizer adam or adamw: small number that is added to the denominator of the update",
        check=POSITIVE, when=ADAM,
    )
    class_weights: str | None = flag(
        None, help="weight each sample's loss by the inverse frequency of its class in all training data, so that rare "
        "classes count as much as frequent classes", choices=("balanced",),
    )
    loss: str | None = flag(
        None, help="your own loss: a function (outputs, targets) that returns one loss per sample (default: "
        "cross-entropy, or the squared error for regression)", metavar="FILE.py:FUNCTION", check=LOSS,
    )
    wd: float = flag(5e-4, help="weight decay", check=NOT_NEGATIVE)

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.loss and find_built_in(self.protocol) == "ridge":
            raise UsageError("--protocol ridge solves for the squared error: remove --loss, or use another algorithm.")


@flag_group("training")
class ScheduleFlags:
    """The length of a run, and the schedule of its learning rate."""

    epochs: float = flag(  # None until the data are read: training/core/data_split.py
        40, help="number of passes over the training data. For tables, the default depends on the number of rows",
        check=POSITIVE, common=True,
    )
    scheduler: str = flag(
        "cosine", help="learning rate schedule. 'cosine' falls smoothly to 0. 'multistep' multiplies the rate by "
        "--gamma at each of the --milestones, and 'exponential' does so after every epoch", choices=SCHEDULERS,
        common=True,
    )
    gamma: float = flag(
        0.1, help="factor that multiplies the learning rate at each milestone (--scheduler multistep) or after every "
        "epoch (--scheduler exponential)", check=SHARE, when=DECAYS,
    )
    warmup_step: int = flag(
        0, help="number of rounds at the start in which the learning rate rises linearly to --lr", check=NOT_NEGATIVE,
    )
    milestones: tuple[float, ...] = flag(
        (), help="with --scheduler multistep: epochs at which the learning rate is multiplied by --gamma (default: "
        "after 50 %% and 75 %% of the run)", check=POSITIVE, when=MULTISTEP,
    )
    restarts: tuple[float, ...] = flag(
        (), help="epochs at which the learning rate schedule starts again, as in 10 30 (SGDR). Continuing a run with "
        "--resume and more --epochs adds a restart", check=POSITIVE,
    )
    max_rounds: int | None = flag(
        None, help="stop after N rounds. The learning rate still follows the schedule of the full run", check=POSITIVE,
    )
    patience: int = flag(
        0, help="stop early after N evaluations without a lower validation loss (0: never stop early)",
        check=NOT_NEGATIVE,
    )
    min_delta: float = flag(
        0.0, help="with --patience: smallest decrease of the validation loss that counts as an improvement",
        check=NOT_NEGATIVE, when=STOPS,
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if list(self.milestones) != sorted(self.milestones):
            raise UsageError("--milestones must be epochs in increasing order.")
        if any(a >= b for a, b in pairwise([*self.restarts, self.epochs])):
            raise UsageError("--restarts must be epochs in increasing order, below --epochs.")


@flag_group("privacy")
class PrivacyFlags:
    """Differential privacy."""

    dp_noise: float | None = flag(
        None, help="train with differential privacy (DP-SGD), with this noise multiplier. The noise on the summed "
        "gradients of a batch has the standard deviation X times --dp_clip. With 0, gradients are only clipped",
        check=NOT_NEGATIVE,
    )
    dp_clip: float = flag(
        1.0, help="with --dp_noise: clip the gradient of each sample to this norm", check=POSITIVE, when=CLIPPED,
    )
    dp_delta: float | None = flag(
        None, help="with --dp_noise: the delta for which epsilon is reported (default: 1 / (10 n) for n samples per "
        "worker)", check=FRACTION, when=PRIVATE,
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.trainable == "head" and self.dp_noise is not None:
            raise UsageError(
                "--trainable head standardizes features by statistics of all data, which --dp_noise would "
                "have to hide: "
                "remove one of them."
            )
        if self.worker_weights == "samples" and self.dp_noise is not None:
            raise UsageError(
                "--worker_weights samples cannot be combined with --dp_noise, which bounds each gradient: remove one."
            )
        if self.class_weights and self.dp_noise:
            raise UsageError("--class_weights cannot be combined with --dp_noise: the weights reveal the number of "
                             "samples per class. Remove one of them.")  # fmt: skip


class TrainingFlags(StepFlags, OptimizerFlags, ScheduleFlags, PrivacyFlags):
    """All groups of this file."""
