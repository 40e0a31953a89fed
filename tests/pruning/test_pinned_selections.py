"""The released selections keep the samples that they kept at commit 38034c6f."""

import dataclasses
from pathlib import Path

import pytest

from decentralized.pruning.kept_samples import select_kept_samples
from decentralized.training.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import arguments, load

PINNED = load(Path(__file__).with_name("pinned_selections.json"))
NOISY = "--flip_labels 0.3 --max_train 400 --epochs 20 --dtype float64 --eval_every 1000".split()

pytestmark = pytest.mark.filterwarnings("ignore:scores of 'if'")


@pytest.fixture(scope="module")
def noisy(tmp_path_factory):
    return open_stage1(parse(PruningConfig, arguments(tmp_path_factory.mktemp("noisy"), *NOISY), ""))


@pytest.mark.parametrize("case", PINNED)
def test_the_kept_samples_are_the_released_ones(noisy, case):
    selection, scope, share = case.split()
    config = dataclasses.replace(noisy.config, selection=selection, prune_scope=scope)
    kept = select_kept_samples(dataclasses.replace(noisy, config=config), "if", float(share))
    # Another processor may round a near tie the other way.
    assert len(kept) == len(PINNED[case]) and len(set(kept.tolist()) - set(PINNED[case])) <= 2
