"""``--selection dual``: DUAL with Beta sampling (Cho et al. 2025, arXiv 2502.06905), by each worker for itself.

It draws samples in proportion to their DUAL score (scoring/difficulty_scores.py), times a Beta density at their mean
probability. The fewer samples stay, the further that density moves towards the easy ones.

Legend: m training samples, k samples of a worker.
"""

from __future__ import annotations

import numpy as np
import pandas as pd
from scipy.stats import beta

from decentralized.pruning.rules.request import Request
from decentralized.utils.random import numpy_rng

CONCENTRATION = 15
ANCHORS = 10  # the highest scores, at whose mean probability the density begins
EXPONENT = 4  # the authors tune it for each data set; here it is fixed, so that no test sample has a say
TINY = 1e-30  # a sample of weight zero is drawn last, and not never


def keep_by_dual(request: Request) -> pd.DataFrame:
    """Keep a weighted draw without replacement."""
    record = request.read_record()
    scores_m, means_m = record.dual.to_numpy(), record.early_learned.to_numpy()
    priorities_m = np.zeros(len(record))
    for worker, rows_k in request.list_shards().items():
        anchor = means_m[rows_k[np.argsort(scores_m[rows_k], kind="stable")[-ANCHORS:]]].mean()
        b = max(TINY, CONCENTRATION * (1 - anchor) * (1 - (1 - request.ratio) ** EXPONENT))
        weights_k = scores_m[rows_k] * beta.pdf(means_m[rows_k].clip(1e-6, 1 - 1e-6), CONCENTRATION + 1 - b, b)
        # The highest sums of a logarithm and Gumbel noise are such a draw.
        noise_k = numpy_rng(request.seed, "dual", int(worker)).gumbel(size=len(rows_k))
        priorities_m[rows_k] = np.log(weights_k + TINY) + noise_k
    return request.keep_highest(priorities_m)
