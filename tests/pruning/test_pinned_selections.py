"""Pin the samples that each selection keeps."""

import dataclasses
from pathlib import Path

import pytest
import torch

from decentralized.labels.margins import measure_margins
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import arguments, load

PINNED = load(Path(__file__).with_name("pinned_selections.json"))
PINNED_TRIAGE = load(Path(__file__).with_name("pinned_triage.json"))
NOISY = "--flip_labels 0.3 --max_train 400 --epochs 20 --dtype float64 --eval_every 1000 --batches equal".split()
NOISY += "--worker_weights equal --score_formula published".split()

pytestmark = pytest.mark.filterwarnings("ignore:scores of 'if'")


@pytest.fixture(scope="module")
def noisy(tmp_path_factory):
    return open_stage1(parse(PruningConfig, arguments(tmp_path_factory.mktemp("noisy"), *NOISY), ""))


@pytest.fixture(scope="module")
def confused(tmp_path_factory):
    flags = *NOISY, "--flip_labels", "0.2", "--flip_kind", "pairs"
    return open_stage1(parse(PruningConfig, arguments(tmp_path_factory.mktemp("confused"), *flags), ""))


def assert_pinned(kept, pinned):
    """Another processor may round a near tie the other way."""
    assert abs(len(kept) - len(pinned)) <= 1 and len(set(kept.tolist()) - set(pinned)) <= 2


@pytest.mark.parametrize("case", PINNED_TRIAGE)
def test_triage_and_auto_keep_the_pinned_samples(request, case):
    labels, method, scope, share = case.split()
    stage1 = request.getfixturevalue(labels)
    config = dataclasses.replace(stage1.config, prune_scope=scope)
    if method != "if":
        config = dataclasses.replace(config, score_formula=PruningConfig.score_formula)
    stage1 = dataclasses.replace(stage1, config=config)
    assert_pinned(select_kept_samples(stage1, method, share if share == "auto" else float(share)), PINNED_TRIAGE[case])


@pytest.mark.parametrize("case", PINNED)
def test_the_kept_samples_are_the_pinned_ones(noisy, case):
    selection, scope, share = case.split()
    config = dataclasses.replace(noisy.config, selection=selection, prune_scope=scope)
    kept = select_kept_samples(dataclasses.replace(noisy, config=config), "if", float(share))
    assert len(kept) == len(PINNED[case])
    assert_pinned(kept, PINNED[case])


@pytest.mark.parametrize("sign", [1, -1])
def test_ccs_cuts_the_lowest_margins_whatever_the_direction_of_the_scores(noisy, sign):
    margins_n = torch.from_numpy(measure_margins(noisy))
    by_ccs = dataclasses.replace(noisy, config=dataclasses.replace(noisy.config, selection="ccs"))
    kept = select_kept_samples(by_ccs, "if", 0.1, scores_n=1 + sign * margins_n)
    for shard in noisy.job.shards:
        assert margins_n[shard[torch.isin(shard, kept)]].min() > margins_n[shard].quantile(0.25)


@pytest.mark.parametrize(("method", "ending"), [("forgetting", "at random"), ("if", "by their order in the data")])
def test_ties_that_decide_are_told(noisy, method, ending, capsys):
    top = dataclasses.replace(noisy, config=dataclasses.replace(noisy.config, selection="top", prune_scope="global"))
    distinct_n = torch.arange(len(noisy.job.dataset.targets_n)).double()
    select_kept_samples(top, method, 0.5, distinct_n)
    assert "ties" not in capsys.readouterr().err
    ids = noisy.job.train_ids
    tied_n = 1e-12 * distinct_n if method == "forgetting" else 0 * distinct_n
    tied_n[ids[::10]] = 1
    select_kept_samples(top, method, 0.5, tied_n)
    line = capsys.readouterr().err.strip()
    assert line.startswith("ties decide 80 % of") and line.endswith(ending)
