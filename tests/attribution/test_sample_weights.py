"""A score predicts the removal of a sample, whatever its weight; stored scores that ignored it give way."""

import shutil

import numpy as np
import pytest
import torch

import decentralized as dl
from decentralized import main_pruned
from decentralized.attribution.dice import score_worker_pairs
from decentralized.attribution.method import Options, score_samples
from decentralized.scoring.query_scores import score_predictions, select_test_samples
from decentralized.scoring.retrain import mask_samples, retrain
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage.score_files import read_scores
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.visualization import samples
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.command import read_files, refused
from tests.runs import digits_job, recorded

STORED = ROOT / "tests" / "released" / "5cf48c2" / "weighted"
SKEWED = dict(worker_weights="samples", partition="sizes", sizes=(1, 7), num_workers=2, mode="all", max_train=160)


def compare_with_removal(job, method):
    """Return for each worker the slope of the scores of its samples over the changes that their removal makes."""
    run, ids = recorded(job), torch.stack([shard[:12] for shard in job.shards])
    scores = score_samples(method, run, Options(dice_hops=1))[ids]
    masks = mask_samples(job.sample_weights_n, [[], *ids.view(-1, 1).tolist()])
    values = retrain(job, run.rounds, masks, "nodes")
    changes = (values[1:] - values[0]).view_as(scores)
    return ((scores * changes).sum(1) / changes.square().sum(1)).tolist()


@pytest.mark.parametrize(("method", "factor"), [("cascade", 1), ("delete", 1), ("dice", 2)])
def test_scores_are_the_changes_by_removal(method, factor):
    """For weights of 0.25 and 1.75, in a training so short that first-order methods are exact. DICE counts the change
    before and after the average."""
    job = digits_job(**SKEWED, batch_size=160, epochs=5, lr=1e-3, momentum=0.0, scheduler="constant")
    assert compare_with_removal(job, method) == pytest.approx([factor] * 2, rel=0.02)


def test_influence_functions_have_one_scale_for_all_weights():
    """The weights differ by a factor of 7, and are already in the mean over all samples that the method assumes."""
    linear = torch.nn.Sequential(torch.nn.Flatten(), torch.nn.Linear(64, 10)).double()
    for parameter in linear.parameters():
        torch.nn.init.zeros_(parameter)
    small, large = compare_with_removal(digits_job(linear, **SKEWED, batch_size=160, epochs=20, wd=0.1), "if")
    assert small > 0 and small == pytest.approx(large, rel=0.5)


@pytest.mark.fast_cases(1)
@pytest.mark.filterwarnings("ignore:scores of 'if'")
@pytest.mark.parametrize("method", ["cascade", "dice", "delete", "if"])
def test_a_sample_without_weight_has_no_score(method, tmp_path):
    dropped = digits_job(**SKEWED).train_ids[:5]
    (tmp_path / "ids.txt").write_text("\n".join(map(str, dropped.tolist())))
    job = digits_job(**SKEWED, drop_samples=str(tmp_path / "ids.txt"))
    scores = score_samples(method, recorded(job))
    assert scores.nonzero()[:, 0].tolist() == job.train_ids.tolist() and not scores[dropped].any()


def test_the_table_of_workers_sums_to_their_scores():
    job = digits_job(**SKEWED)
    scores = score_samples("dice", recorded(job))
    sums = torch.stack([scores[shard].sum() for shard in job.shards])
    torch.testing.assert_close(score_worker_pairs(recorded(job)).sum(1), sums)


@pytest.mark.slow
def test_explanations_are_the_scores_for_one_sample(tmp_path):
    stage1 = open_stage1(PruningConfig(**SKEWED, model="mlp", epochs=2, results_dir=str(tmp_path), quiet=True))
    explained = score_predictions(stage1, "cascade", select_test_samples(stage1.job, [3]))[0]
    with stage1.run.judged_by(torch.tensor([3]), stage1.job.test_samples):
        scores = score_samples("cascade", stage1.run, Options(target="consensus"))
    torch.testing.assert_close(explained, scores, rtol=1e-3, atol=1e-6)


# ---- what 5cf48c2 stored --------------------------------------------------------------------------------------------


@pytest.fixture
def stored(tmp_path):
    return shutil.copytree(STORED, tmp_path / "run")


@pytest.mark.slow
def test_stored_scores_are_computed_again_and_read_everywhere(stored):
    then = read_scores(STORED / "influence" / "cascade.zarr")
    expected = then["scores"] * np.array([0.4, 1.6])[then["worker"]]
    scores = dl.open(stored).scores("cascade", quiet=True)[then["sample_id"]].fillna(0)  # of samples in no batch
    np.testing.assert_allclose(scores, expected, rtol=1e-3, atol=1e-7)
    np.testing.assert_allclose([row.score for row in samples.load_rows(stored)], expected, rtol=1e-3, atol=1e-7)
    assert np.array_equal(read_scores(stored / "influence" / "cascade.zarr")["scores"], then["scores"])
    before = read_files(stored)
    dl.open(stored).scores("cascade", quiet=True)
    assert read_files(stored) == before


def test_readers_of_records_say_that_scores_are_outdated(stored, capsys):
    assert samples.main([str(stored)]) == 0 and "ignores the weights" in capsys.readouterr().err
    assert "ignore the weights" in write_report(stored).read_text()


@pytest.mark.slow
def test_nothing_is_paid_by_outdated_scores(stored):
    pytest.importorskip("securesystemslib", reason="pip install -r requirements/ledger.txt")
    from decentralized.ledger.payment.audited_values import audited

    assert any("ignore the weights" in doubt for doubt in audited(stored, "cascade", force=True).doubts)


@pytest.mark.slow
def test_a_stored_pruning_stays_until_it_is_overwritten(stored, capsys):
    words = f"--stage1_dir {stored} --train_ratio 0.6 --prune_scope global --no-plots --quiet".split()
    words += ["--pruning_algorithm", "cascade"]
    pruned = stored / "stage2_cascade_0.6"
    before = read_files(pruned)
    assert "replace it with --overwrite" in refused(capsys, main_pruned.main([*words, "--resume", "--no-control"]))
    assert read_files(pruned) == before and f"of the samples: {pruned.name}" in write_report(stored).read_text()
    assert main_pruned.main([*words, "--overwrite"]) == 0
    assert (pruned / "kept_samples.txt").read_bytes() != before[pruned / "kept_samples.txt"]
    capsys.readouterr()
    assert main_pruned.main([*words, "--resume"]) == 0 and "ignored" not in capsys.readouterr().err
