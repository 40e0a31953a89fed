"""Statistics of scores."""

import numpy as np
import pytest

from decentralized.utils.statistics import correlate_rows, spearman


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("groups", [1, 3, 7, 40])
def test_rows_correlate_as_each_does_alone(groups):
    """With ties, constant rows, diverged retrainings and unknown predictions."""
    predicted_BM, actual_BM = np.random.default_rng(0).integers(6, size=(2, 60, groups)).astype(float)
    predicted_BM[0], actual_BM[1], actual_BM[2, 0], predicted_BM[3, 0] = 1, np.inf, np.inf, np.nan
    alone_B = [spearman(*pair) for pair in zip(predicted_BM, actual_BM, strict=True)]
    np.testing.assert_array_equal(correlate_rows(predicted_BM, actual_BM), alone_B)
