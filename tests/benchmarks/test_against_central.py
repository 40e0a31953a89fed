"""Both central baselines learn the digits."""

import re

import pytest

from decentralized.benchmarks.learning import against_central


@pytest.mark.release
@pytest.mark.parametrize(
    "flags", ["--model mlp --epochs 6", "--model squeezenet --pretrained --image_size 32 --epochs 0.1"]
)
def test_the_baseline_is_far_above_chance(flags, tmp_path, capsys, publish):
    publish("squeezenet")
    assert (
        against_central.main([*flags.split(), "--num_workers", 2, "--max_train", 300, "--results_dir", tmp_path]) == 0
    )
    workers, baseline, difference = map(float, re.findall(r"-?\d+\.\d", capsys.readouterr().out)[:3])
    assert baseline > 30 and difference == pytest.approx(workers - baseline, abs=0.11)
