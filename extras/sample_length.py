"""Find how long the samples of texts or sound must be, so that nearly all of them stay whole.

All samples are filled up to one length. So a few very long ones are cut, and would otherwise set the cost of all. The
limits do not depend on the machine, because a run must read the same data everywhere.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np

WHOLE_SHARE = 0.95
MOST_BYTES = 2e9  # of all samples


def find_upper_value(values: Sequence[float] | np.ndarray) -> float:
    """Return the smallest of some values that 95 % of them do not exceed."""
    return float(np.quantile(values, WHOLE_SHARE, method="inverted_cdf"))


def choose_length(lengths: Sequence[float] | np.ndarray, step: int, longest: int, unit_bytes: float) -> int:
    """Return a multiple of ``step`` up to ``longest``. ``unit_bytes``: what one token or one second takes in memory."""
    wanted_steps = math.ceil(find_upper_value(lengths) / step)
    affordable_steps = int(MOST_BYTES / (len(lengths) * unit_bytes * step))
    return min(step * min(wanted_steps, affordable_steps), longest)
