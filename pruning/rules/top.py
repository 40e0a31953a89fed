"""``--selection top``: keep the samples with the highest scores, as the papers do."""

from __future__ import annotations

import pandas as pd

from decentralized.pruning.rules.request import Request


def keep_top(request: Request) -> pd.DataFrame:
    """Keep the highest scores."""
    return request.keep_highest(request.samples.score)
