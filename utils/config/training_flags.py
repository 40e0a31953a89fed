"""The flags of private training, and the conditions under which flags of the training have an effect."""

from __future__ import annotations

import re
from typing import Any

from decentralized.utils.config.conditions import only
from decentralized.utils.config.fields import FRACTION, NOT_NEGATIVE, POSITIVE, When, flag, flag_group
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import LOSSES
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
STOPS = When(lambda c: c.patience > 0, "it needs --patience EPOCHS")
CLIPPED = When(lambda c: c.dp_noise is not None, "it needs --dp_noise")
PRIVATE = When(lambda c: bool(c.dp_noise), "it needs a --dp_noise above 0")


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
        if self.checked_labels and self.dp_noise is not None:
            raise UsageError(
                "--checked_labels cannot be combined with --dp_noise, whose guarantee would cover neither the refitted "
                "layer nor the corrected labels: remove one."
            )
        if self.trainable == "head" and self.dp_noise is not None:
            raise UsageError(
                "--trainable head standardizes features by statistics of all data, which --dp_noise would have to "
                "hide: remove --dp_noise, or use --trainable all or lora with an algorithm other than ridge."
            )
        if self.worker_weights == "samples" and self.dp_noise is not None:
            raise UsageError(
                "--worker_weights samples cannot be combined with --dp_noise, which bounds each gradient: use "
                "--worker_weights equal."
            )
        if self.class_weights and self.dp_noise:
            raise UsageError("--class_weights cannot be combined with --dp_noise: the weights reveal the number of "
                             "samples per class. Remove one of them.")  # fmt: skip
