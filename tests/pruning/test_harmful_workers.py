"""The verdict on workers, its truth, and the stage 2 without them."""

import re
import shlex
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized import main_pruned
from decentralized.attribution.worker_advice import tabulate_workers
from decentralized.attribution.worker_harm import WorkerSums, find_judged_classes, judge_workers, sum_influences
from decentralized.labels.record_store import load_record
from decentralized.pruning.jobs.dropped_workers import find_named_workers, find_worker, plan_without
from decentralized.pruning.outputs.worker_table import read_profiles
from decentralized.scoring import worker_scores
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage.run_files import read_partition
from decentralized.storage.worker_sentences import describe_removals, summarize_worker_verdicts
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.visualization.plots.figures import list_figures
from decentralized.visualization.report import write_report
from tests.command import arguments, load, prune, refused

pytestmark = pytest.mark.filterwarnings("ignore:scores of", "ignore:only . validation", "ignore:the model always")
TRAINED = ("--epochs", "12", "--no-control")
ATTACKED = "the run had Byzantine workers, and scores judge data and not messages"
FLIPPED = (*TRAINED, "--bad_data", "1:label_flip")


def name_harmful(scores, variance=0.01, sizes=(100, 100, 100), errors=(1, 1, 1)):
    sums = [WorkerSums(score, variance, error * size) for score, error, size in zip(scores, errors, sizes, strict=True)]
    verdict = judge_workers(sums, sizes, G=100)
    return np.flatnonzero(verdict.is_harmful_N).tolist()


def test_a_worker_is_harmful_if_it_is_clearly_worse_than_nothing_and_than_the_others():
    assert name_harmful([1, -1, 1]) == [1]
    assert name_harmful([1, -1, 1], variance=1) == []
    assert name_harmful([9, 0.1, 9]) == []
    assert name_harmful([-1, -1, -2], sizes=(100, 100, 200)) == []  # an overfitted model
    assert name_harmful([-1, -5, -1]) == [1]
    assert name_harmful([1, -1, 1], sizes=(100, 1, 100)) == []


def test_a_poor_fit_confirms_a_negative_score_but_accuses_nobody_alone():
    assert name_harmful([1, -0.1, 1], errors=(1, 3, 1)) == [1]
    assert name_harmful([1, -0.1, 1], errors=(1, 0.5, 1)) == []  # common classes
    assert name_harmful([1, 0.1, 1], errors=(1, 3, 1)) == []  # rare classes
    assert name_harmful([0, -0.1, 0], errors=(1, 3, 1)) == []


def test_a_few_samples_do_not_make_a_worker_harmful():
    by_fold_G, helpful = np.full(50, -0.02), WorkerSums(1, 0.01, 1)
    for by_sample_m, is_harmful in (np.full(100, -0.01), True), (np.r_[-0.5, -0.5, np.zeros(98)], False):
        verdict = judge_workers([sum_influences(by_sample_m, by_fold_G, np.zeros(1)), helpful], [100, 100], G=50)
        assert verdict.is_harmful_N.tolist() == [is_harmful, False]


def test_classes_count_unless_the_judges_have_much_fewer_of_them():
    all_C = np.array([40, 40, 20, 0])
    assert find_judged_classes(all_C, all_C).tolist() == [True, True, True, False]
    assert find_judged_classes(all_C // 4, all_C).tolist() == [True, True, True, False]  # of a large owner
    assert find_judged_classes(np.array([40, 10, 20, 0]), all_C).tolist() == [True, False, True, False]


def test_two_workers_get_no_rank_correlation():
    record = {"names": ["0", "1"], "actual": [0.1, 0.2], "changes": [[0.1] * 2] * 2, "correlations": {"if": 1.0}}
    assert len(describe_removals(record, ["IF"])) == 1


def test_workers_are_named_as_in_the_tables_or_by_number_or_owner():
    names = ["0 St Mary", "1 bonn", "2 0"]
    assert [find_worker(word, names) for word in ("St Mary", "1", "1 bonn", "2 0")] == [0, 1, 1, 2]
    for word in "0", "3", "harmful":
        with pytest.raises(UsageError):
            find_worker(word, names)


def test_an_owner_called_harmful_is_not_taken_for_the_verdict():
    def find(words, owners):
        job = SimpleNamespace(shards=owners, owners=[0, 1, 2], dataset=Mock(owners=SimpleNamespace(names=owners)))
        return find_named_workers(SimpleNamespace(drop_workers=words), job)

    assert find(("harmful",), ["a", "b", "c"]) == [] and find(("1 harmful",), ["a", "harmful", "c"]) == [1]
    for words in ("harmful",), ("harmful", "2"):
        with pytest.raises(UsageError, match="write '1 harmful'"):
            find(words, ["a", "harmful", "c"])


@pytest.fixture(scope="module")
def flipped(tmp_path_factory):
    """Return a tiny stage 1 in which worker 2 has wrong labels."""
    flags = "--model linear --partition iid --epochs 8 --worker_flips 0 0 0.9 0".split()
    return open_stage1(parse(PruningConfig, arguments(tmp_path_factory.mktemp("flipped"), *flags), ""))


def test_a_tiny_run_names_its_flipped_worker_by_the_sums_of_if(flipped, monkeypatch):
    monkeypatch.setattr(worker_scores, "BATCH_SIZE", 16)
    verdict, scores_n = worker_scores.judge_run(flipped), flipped.scores("if")[0]
    assert verdict.is_harmful_N.tolist() == [False, False, True, False]
    np.testing.assert_allclose(verdict.score_N, [scores_n[shard].sum() for shard in flipped.job.shards])


def test_the_advice_of_a_tiny_run_follows_its_label_check(flipped):
    is_wrong_n = load_record(flipped, is_pruning=True).is_wrong_n
    table = tabulate_workers(read_profiles(flipped), worker_scores.judge_run(flipped))
    np.testing.assert_allclose(table.suspect_share, [is_wrong_n[shard].mean() for shard in flipped.job.shards])
    assert table.advice.tolist() == ["keep", "keep", "drop", "keep"]


def test_impossible_scores_give_no_verdict(flipped, monkeypatch):
    monkeypatch.setattr(worker_scores, "sum_by_worker", lambda *_: [WorkerSums(1604, 1, 1)] * 4)
    with pytest.raises(UsageError, match="impossibly large.*data and not messages.*--aggregation median"):
        worker_scores.judge_run(flipped)


def test_stage_2_keeps_the_samples_of_all_but_the_dropped_workers(flipped):
    shards = flipped.job.shards
    assert set(plan_without(flipped, [2], "2").kept_ids.tolist()) == {int(i) for k in (0, 1, 3) for i in shards[k]}


def test_the_residuals_of_all_samples_are_never_computed_at_once(flipped, monkeypatch):
    sizes = []
    task = type(flipped.job.samples.task)
    residuals = task.residuals
    monkeypatch.setattr(task, "residuals", lambda *given: sizes.append(len(given[1])) or residuals(*given))
    worker_scores.judge_run(flipped)
    assert max(sizes) < len(flipped.job.train_ids)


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
    with pytest.raises(UsageError, match="worker_influence"):
        run.judge_workers(target="worker:2")

    prune(tmp_path, *FLIPPED, "--drop_workers", "harmful")
    before, after = (read_partition(folder / stage) for stage in ("stage1", "stage2_without_harmful"))
    assert list(map(len, after)) == [0 if k == bad else len(shard) for k, shard in enumerate(before)]
    comparison = load(folder / "comparison.json")
    assert comparison["stage2"]["test_loss"] < comparison["stage1"]["test_loss"]


@pytest.mark.slow
def test_the_printed_command_cleans_a_worker_with_many_wrong_labels(tmp_path, capsys):
    flags = *TRAINED, "--max_train", "1200", "--alpha", "0.1", "--worker_flips", "0", "0.4", "0", "0"
    folder = prune(tmp_path, *flags)
    table = pd.read_csv(folder / "workers.csv")
    assert table.advice.tolist() == ["keep", "clean", "keep", "keep"] and 0.3 < table.suspect_share[1] < 0.5
    command = capsys.readouterr().out.partition("to follow its advice: python main_pruned.py")[2].partition("\n")[0]
    assert main_pruned.main([*shlex.split(command), "--no-plots", "--no-control"]) == 0
    assert "to follow its advice" not in capsys.readouterr().out
    before, after = (read_partition(folder / stage)[1] for stage in ("stage1", "stage2_if_auto"))
    assert 0.4 < len(after) / len(before) < 0.7


@pytest.mark.slow
def test_the_printed_commands_drop_one_worker_or_clean_all(tmp_path, capsys):
    flags = "--max_train 1200 --num_workers 6 --worker_flips 0 0.4 0 0 1 0".split()
    folder = prune(tmp_path, *TRAINED, *flags)
    for flags in re.findall("(?:advice|instead): python main_pruned.py (.*)", capsys.readouterr().out):
        assert main_pruned.main([*shlex.split(flags), "--no-plots", "--no-control"]) == 0
    assert not len(read_partition(folder / "stage2_without_harmful")[4])
    before, after = (read_partition(folder / stage)[1] for stage in ("stage1", "stage2_if_auto"))
    assert 0.4 < len(after) / len(before) < 0.7


@pytest.mark.slow
@pytest.mark.parametrize("bad", [3, 4])
def test_owners_with_one_mistake_are_named_or_disputed(tmp_path, capsys, bad):
    images, labels = load_digits(return_X_y=True)
    owners = np.random.default_rng(0).integers(8, size=len(labels))
    labels = np.where((owners < bad) & (labels == 7), 2, labels)
    np.savez(tmp_path / "digits.npz", X=images, y=labels, site=owners)
    flags = f"--dataset_path {tmp_path / 'digits.npz'} --owner_column site --num_workers 8 --max_train 1200"
    folder = prune(tmp_path, *TRAINED, *flags.split(), "--no-personal", "--drop_workers", "harmful")
    assert pd.read_csv(folder / "workers.csv").is_harmful.tolist() == [k < bad < 4 for k in range(8)]
    expected = "they label class 7 as 2" if bad == 3 else "give the label 2 to what is class 7 at workers 4"
    printed = capsys.readouterr().out
    assert expected in printed and "no worker's data" not in printed


def write_sites(folder, has_given_validation=False):
    """Write a regression whose site e has negated targets in all its rows. Return the flags that train on it."""
    rng = np.random.default_rng(0)
    table = pd.DataFrame(rng.normal(size=(800, 2)), columns=["u", "v"]).assign(site=list("abcdefgh") * 100)
    table["y"] = np.where(table.site == "e", -1, 1) * (table.u + table.v) + rng.normal(0, 0.1, len(table))
    if has_given_validation:
        table["split"] = np.repeat(["train", "val", "test"], [600, 100, 100])
    table.to_csv(folder / "sites.csv", index=False)
    data = f"--dataset_name table --dataset_path {folder / 'sites.csv'} --label_column y --owner_column site"
    training = "--num_workers 8 --max_train 500 --model linear --epochs 10 --lr 0.02 --no-personal --no-control"
    return f"{data} {training}".split()


@pytest.mark.slow
def test_an_owners_own_rows_do_not_vouch_for_it(tmp_path, capsys):
    audit = "--audit --audit_groups 3 --audit_queries 0 --methods if".split()
    folder = prune(tmp_path, *write_sites(tmp_path), *audit, "--val_fraction", "0.2", "--drop_workers", "harmful")
    printed = capsys.readouterr().out
    assert "the data of worker 4 e harm the others" in printed
    assert "3 of 8 workers" in printed and "lowest without worker 4 e (-" in printed
    assert "better than training on all samples" in printed and "only the remaining owners' test" in printed
    comparison, tested = load(folder / "comparison.json"), load(folder / "stage1/summary.json")["owners"]
    assert comparison["stage1"]["test_samples"] == sum(one["test_samples"] for one in tested if one["name"] != "e")
    assert comparison["stage2"]["test_rmse"] < comparison["stage1"]["test_rmse"]
    assert "tested on the remaining owners" in write_report(folder).read_text(encoding="utf-8")


@pytest.mark.slow
def test_validation_rows_that_the_user_gave_all_count(tmp_path):
    folder = prune(tmp_path, *write_sites(tmp_path, has_given_validation=True), "--drop_workers", "e")
    scores = dl.open(folder).scores("if")
    expected = [scores[shard].sum() for shard in read_partition(folder / "stage1")]
    np.testing.assert_allclose(pd.read_csv(folder / "workers.csv").score, expected)
    assert load(folder / "comparison.json")["stage2"]["test_samples"] == 100


@pytest.mark.slow
def test_seeds_without_a_harmful_worker_stand_as_stage_1(tmp_path, capsys):
    folder = prune(tmp_path, *TRAINED, "--seeds", "2", "--drop_workers", "harmful")
    assert capsys.readouterr().out.count("no worker was dropped") == 3
    assert not list(folder.glob("*/stage2*")) and write_report(folder).is_file()


@pytest.mark.slow
def test_clean_workers_with_few_classes_stay(tmp_path, capsys):
    folder = prune(tmp_path, *TRAINED, "--alpha", "0.1", "--drop_workers", "harmful")
    assert "no worker's data were found to harm" in capsys.readouterr().out
    assert not pd.read_csv(folder / "workers.csv").is_harmful.any() and not list(folder.glob("stage2*"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "flags, reason",
    [
        ("--protocol ridge", "IF cannot score --protocol ridge"),
        ("--val_fraction 0.01", "it needs 25"),
        ("--byzantine 1:sign_flip", f"{ATTACKED}; against bad messages, train with --aggregation median, on this"),
        ("--byzantine 1:noise --aggregation median", f"{ATTACKED}; --aggregation median suits this graph"),
    ],
)
def test_a_pruning_says_why_there_is_no_verdict(tmp_path, capsys, flags, reason):
    flags = flags.split() if "ridge" in flags else [*flags.split(), "--epochs", "12"]
    folder = prune(tmp_path, *flags, "--pruning_algorithm", "random")
    assert f"no verdict on harmful workers: {reason}" in capsys.readouterr().out
    assert pd.read_csv(folder / "workers.csv").is_harmful.isna().all()
    refused(capsys, main_pruned.main(arguments(tmp_path, *flags, "--drop_workers", "harmful")))


@pytest.mark.parametrize("flags", ["1 --pruning_algorithm if", "1 --protocol fedavg", "0 1 2 3", "banana"])
def test_workers_that_cannot_be_dropped_are_refused(tmp_path, capsys, flags):
    assert "--drop_workers" in refused(capsys, main_pruned.main(arguments(tmp_path, "--drop_workers", *flags.split())))
    assert not (tmp_path / "run" / "stage1").exists()


@pytest.mark.slow
def test_an_experiment_names_the_worker_that_the_flags_have_spoiled(tmp_path, capsys):
    prune(tmp_path, *FLIPPED, "--pruning_algorithm", "if", "delete", "--train_ratio", "0.9")
    [bad] = load(next(tmp_path.rglob("stage1/corruption.json")))["bad_workers"]
    line = f"data of worker {bad} harm the others"
    assert line in capsys.readouterr().out
    assert line in write_report(next(tmp_path.rglob("experiment"))).read_text(encoding="utf-8")


@pytest.mark.slow
def test_workers_are_dropped_beside_the_baseline_of_training_alone(tmp_path):
    folder = prune(tmp_path, "--no-control", "--compare_alone", "--drop_workers", "0")
    assert (folder / "alone/summary.json").is_file() and (folder / "stage2_without_0/summary.json").is_file()


def test_several_runs_share_a_line():
    named, clean, unjudged = (
        {"workers": ["0", "1"], "harmful": harmful, "obstacle": obstacle}
        for harmful, obstacle in (([1], None), ([], None), ([], "the model guesses"))
    )
    assert summarize_worker_verdicts([clean, clean]).startswith("no worker's data")
    assert summarize_worker_verdicts([named, clean, unjudged]).startswith("in 1 of 2 runs with a verdict")
