"""The verdict on workers, its truth, and the stage 2 without them."""

import numpy as np
import pandas as pd
import pytest

import decentralized as dl
from decentralized import main_pruned
from decentralized.attribution.worker_harm import WorkerSums, judge_workers, sum_influences
from decentralized.pruning.jobs.dropped_workers import find_worker
from decentralized.storage.run_files import read_partition
from decentralized.utils.errors import UsageError
from decentralized.visualization.plots.figures import list_figures
from decentralized.visualization.report import write_report
from tests.command import arguments, load, prune, refused

pytestmark = pytest.mark.filterwarnings("ignore:scores of", "ignore:only . validation", "ignore:the model always")
TRAINED = ("--epochs", "12", "--no-control")
FLIPPED = (*TRAINED, "--bad_data", "1:label_flip")


def name_harmful(scores, variance=0.01, sizes=(100, 100, 100)):
    verdict = judge_workers([WorkerSums(score, variance) for score in scores], sizes, G=100)
    return np.flatnonzero(verdict.is_harmful_N).tolist()


def test_a_worker_is_harmful_if_it_is_clearly_worse_than_nothing_and_than_the_others():
    assert name_harmful([1, -1, 1]) == [1]
    assert name_harmful([1, -1, 1], variance=1) == []
    assert name_harmful([9, 0.1, 9]) == []
    assert name_harmful([-1, -1, -2], sizes=(100, 100, 200)) == []  # an overfitted model
    assert name_harmful([-1, -5, -1]) == [1]
    assert name_harmful([1, -1, 1], sizes=(100, 1, 100)) == []


def test_a_few_samples_do_not_make_a_worker_harmful():
    by_fold_G, helpful = np.full(50, -0.02), WorkerSums(1, 0.01)
    for by_sample_m, is_harmful in (np.full(100, -0.01), True), (np.r_[-0.5, -0.5, np.zeros(98)], False):
        verdict = judge_workers([sum_influences(by_sample_m, by_fold_G), helpful], [100, 100], G=50)
        assert verdict.is_harmful_N.tolist() == [is_harmful, False]


def test_workers_are_named_as_in_the_tables_or_by_number_or_owner():
    names = ["0 St Mary", "1 bonn", "2 0"]
    assert [find_worker(word, names) for word in ("St Mary", "1", "1 bonn", "2 0")] == [0, 1, 1, 2]
    for word in "0", "3", "harmful":
        with pytest.raises(UsageError):
            find_worker(word, names)


@pytest.mark.slow
def test_a_flipped_worker_is_named_audited_and_dropped(tmp_path, capsys):
    audit = "--audit --audit_groups 4 --audit_queries 0 --methods if".split()
    folder = prune(tmp_path, *FLIPPED, *audit, "--pruning_algorithm", "delete")
    [bad] = load(folder / "stage1/corruption.json")["bad_workers"]
    line = f"data of worker {bad} harm the others"
    printed = capsys.readouterr().out
    assert line in printed and f"lowest without worker {bad} (-" in printed
    assert line in write_report(folder).read_text(encoding="utf-8").replace("&#39;", "'")
    assert list_figures(folder)["node_view_delete"]().axes[0].get_yticklabels()[0].get_text() == f"{bad} (harmful)"
    assert max(load(folder / "audit.json")["workers"]["changes"][bad]) < 0

    table, run = pd.read_csv(folder / "workers.csv"), dl.open(folder)
    assert table.worker[table.is_harmful].tolist() == [bad]
    np.testing.assert_allclose(table.score, pd.read_csv(folder / "scores.csv").groupby("worker").score_if.sum())
    pd.testing.assert_frame_equal(run.judge_workers().astype({"worker": int}), table)
    assert set(run.worker_influence().idxmin()) == {str(bad)}

    prune(tmp_path, *FLIPPED, "--drop_workers", "harmful")
    before, after = (read_partition(folder / stage) for stage in ("stage1", "stage2_without_harmful"))
    assert list(map(len, after)) == [0 if k == bad else len(shard) for k, shard in enumerate(before)]
    comparison = load(folder / "comparison.json")
    assert comparison["stage2"]["test_loss"] < comparison["stage1"]["test_loss"]


@pytest.mark.slow
def test_clean_workers_with_few_classes_stay(tmp_path, capsys):
    folder = prune(tmp_path, *TRAINED, "--alpha", "0.1", "--drop_workers", "harmful")
    assert "no worker's data were found to harm" in capsys.readouterr().out
    assert not pd.read_csv(folder / "workers.csv").is_harmful.any() and not list(folder.glob("stage2*"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "flags, reason", [("--protocol ridge", "IF cannot score --protocol ridge"), ("--val_fraction 0.01", "it needs 25")]
)
def test_a_pruning_says_why_there_is_no_verdict(tmp_path, capsys, flags, reason):
    flags = flags.split() if "ridge" in flags else [*flags.split(), "--epochs", "12"]
    folder = prune(tmp_path, *flags, "--pruning_algorithm", "random")
    assert f"no verdict on harmful workers: {reason}" in capsys.readouterr().out
    assert pd.read_csv(folder / "workers.csv").is_harmful.isna().all()
    refused(capsys, main_pruned.main(arguments(tmp_path, *flags, "--drop_workers", "harmful")))


@pytest.mark.parametrize("flags", ["1 --pruning_algorithm if", "1 --protocol fedavg", "0 1 2 3"])
def test_workers_that_cannot_be_dropped_are_refused(tmp_path, capsys, flags):
    assert "--drop_workers" in refused(capsys, main_pruned.main(arguments(tmp_path, "--drop_workers", *flags.split())))
