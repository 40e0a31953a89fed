"""The line on the worst worker says if the workers were tested on fewer samples than the averaged model."""

import pytest

from decentralized.storage.run_result import Result
from decentralized.storage.sentences import describe_workers


@pytest.mark.parametrize(("tested", "note"), [(128, ", on 128 of the 2,000 test samples"), (2000, ""), (None, "")])
def test_a_part_of_the_test_set_is_named(tested, note):
    summary = {"test_accuracy": 0.442, "worker_test_accuracy": [0.55, 0.477], "test_samples": 2000}
    if tested is not None:  # older runs lack it
        summary["worker_test_samples"] = tested
    assert describe_workers(Result.of(summary)) == f"worst worker 47.7 % (worker 1{note})"
