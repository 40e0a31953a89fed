"""The plans of a stage 2 and of its controls, what its costs include, and whether advice works when followed."""

from dataclasses import replace

import pytest
import torch

from decentralized import main, main_pruned
from decentralized.pruning.choosing.kept_samples import draw_as_many, select_stage2
from decentralized.pruning.stage2.placed_plan import resolve_plans
from decentralized.pruning.stage2.stage2_record import Origin, Stage2
from decentralized.pruning.stage2.stage2_settings import resolve_course
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import EQUAL_STEPS
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.statistics import share_interval
from decentralized.visualization.experiment_results import read_settings
from decentralized.visualization.reading.run_names import read_seeds_row
from decentralized.visualization.reading.stage_groups import StageGroup
from tests.command import arguments, load, prune, refused, says, train
from tests.pruning.test_cleaned_sequences import train_table


@pytest.fixture(scope="module")
def stage1(tmp_path_factory):
    """Return four epochs of three steps."""
    flags = "--pruning_algorithm if --epochs 4 --scheduler multistep --milestones 3 --worker_weights equal".split()
    return open_stage1(parse(PruningConfig, arguments(tmp_path_factory.mktemp("plan"), *flags), ""))


def ask(stage1, **flags):
    return replace(stage1, config=replace(stage1.config, **flags))


@pytest.mark.parametrize("trained, given, epochs", [(4, None, 4), (40, None, 20), (100, None, 25), (40, 1, 1)])
def test_a_continuation_makes_60_steps_unless_stage_1_or_the_user_has_fewer(stage1, trained, given, epochs):
    run = replace(ask(stage1, stage2_from="stage1", stage2_epochs=given), summary={"epochs": trained})
    assert resolve_course(run).epochs == epochs


@pytest.mark.parametrize("epochs, milestones", [(2, (1.5,)), (8, (6,)), (4, None)])
def test_milestones_follow_the_length(stage1, epochs, milestones):
    assert resolve_course(ask(stage1, stage2_epochs=epochs)).schedule.get("milestones") == milestones


def test_a_shorter_stage_has_the_rates_of_stage_1_in_less_time(stage1):
    config = replace(stage1.job.config, scheduler="exponential", gamma=0.5, milestones=(), warmup_step=4)
    long = replace(stage1.job, config=config)
    course = resolve_course(replace(ask(stage1, stage2_epochs=2), job=long))
    short = replace(long, config=replace(config, **course.settings))
    assert short.config.warmup_step == 2
    assert short.learning_rate(59, 60) == pytest.approx(long.learning_rate(119, 120))


@pytest.mark.parametrize("flags", [{"stage2_epochs": 2}, {"stage2_from": "stage1"}])
@pytest.mark.parametrize("scope, weights", [("global", "samples"), ("worker", "equal")])
def test_controls_differ_only_in_their_data(stage1, flags, scope, weights):
    run = ask(stage1, prune_scope=scope, **flags)
    plans = resolve_plans(run, select_stage2(run, "if", 0.5))
    assert all((plan.course, plan.worker_weights) == (plans.stage2.course, weights) for plan in plans)
    assert len(plans.random.data.kept_ids) == len(plans.stage2.data.kept_ids) < len(plans.all_samples.data.kept_ids)


def test_the_random_control_neither_knows_a_bad_worker_nor_empties_one(stage1):
    bad, *good = stage1.job.shards
    kept = torch.cat([bad[:2], *good]).sort().values
    drawn = resolve_plans(stage1, Stage2(Origin("drop", 0.75, "drop"), kept)).random.data.kept_ids
    assert len(drawn) == len(kept)
    assert float(torch.isin(bad, drawn).float().mean()) == pytest.approx(len(kept) / 300, abs=0.15)
    unlucky = torch.ones(len(stage1.job.dataset.targets_n)).index_fill(0, bad, 0)
    assert torch.isin(bad, draw_as_many(stage1.job, kept[:20], unlucky)).sum() == 2


@pytest.mark.slow
def test_the_costs_of_a_continued_stage_include_all_stages_before_it(tmp_path, capsys):
    flags = "--pruning_algorithm random --train_ratio 0.5 --no-control".split()
    prune(tmp_path, *flags)
    run = prune(tmp_path, *flags, "--stage2_from", "stage1")
    second = run / "stage2_random_0.5_continued"
    assert main_pruned.main(["--stage1_dir", second, *flags, "--stage2_from", "stage1", "--no-plots"]) == 0
    sent = load(run / "stage1/summary.json")["bytes"]
    for earlier, stage in enumerate([run / "stage2_random_0.5", second, second / second.name]):
        assert StageGroup([stage]).read_curves()[0][0]["bytes"] == earlier * sent
        assert read_seeds_row([stage]).bytes == (earlier + 1) * sent

    start = ["--start_weights", second / "start_weights.safetensors", "--init", "per_worker"]
    with says("--init per_worker has no effect"):
        train(tmp_path, *start, name="started")
    train(tmp_path, *start[:2], "--no-quiet", name="announced")
    assert "weights of an earlier stage" in "".join(capsys.readouterr())


@pytest.mark.parametrize("epochs, is_worse", [(1, True), (10, False)])
def test_a_worse_model_is_named_as_such_also_without_a_derivative(epochs, is_worse, tmp_path, capsys):
    flags = f"--protocol choco --epochs 8 --pruning_algorithm random --stage2_epochs {epochs} --no-control"
    prune(tmp_path, *flags.split())
    following = capsys.readouterr().out.partition("model: ")[2].splitlines()[1]
    assert ("significantly worse than stage 1" in following) == is_worse


@pytest.mark.slow
def test_kfac_finds_the_harm_where_it_is_advised(tmp_path, capsys):
    flags = "--max_train 500 --epochs 8 --flip_labels 0.2 --flip_kind pairs --train_ratio auto --no-control".split()
    prune(tmp_path, *flags, "--pruning_algorithm", "if")
    assert "use --pruning_algorithm kfac" in capsys.readouterr().out
    assert "no_harm" not in load(prune(tmp_path, *flags, "--pruning_algorithm", "kfac") / "comparison.json")


@pytest.mark.slow
def test_edited_data_get_advice_that_works(tmp_path, capsys):
    train_table(tmp_path)
    table = tmp_path / "table.csv"
    words = arguments(tmp_path, "--dataset_path", table, "--epochs", 20, "--overwrite", name="edited")
    assert main.main(words) == 0
    table.write_text(table.read_text().replace(",a,val", ",b,val", 1))
    words += ["--pruning_algorithm", "random"]
    assert "with --stage 1 --overwrite" in refused(capsys, main_pruned.main(words))
    assert main_pruned.main([*words, "--stage", "1"]) == main_pruned.main(words) == 0


@pytest.mark.slow
def test_several_seeds_have_their_mean_share_and_are_named_to_stage1_dir(tmp_path, capsys):
    flags = "--seeds 2 --epochs 12 --flip_labels 0.2 --pruning_algorithm if --train_ratio auto --no-control"
    run = prune(tmp_path, *flags.split())
    first, second = load(run / "comparison.json")["ratios"]
    row = read_seeds_row(sorted(run.glob("seed-*/stage2_if_auto")))
    assert first != second and row.config["kept"] == pytest.approx((first + second) / 2, abs=1e-3)
    assert str(run / "seed-0") in refused(capsys, main_pruned.main(["--stage1_dir", run]))


def test_the_interval_of_a_share_ends_at_one():
    assert share_interval([0.9, 0.95, 1.0]) == pytest.approx((0.95, 0.826, 1), abs=1e-3)


@pytest.mark.slow
def test_each_row_of_an_experiment_has_the_control_with_its_weights(tmp_path):
    flags = "--stage2_from stage1 --stage2_epochs 1 --pruning_algorithm random --train_ratio auto 0.8"
    folder = prune(tmp_path, *flags.split(), "--worker_weights", "equal") / "experiment"
    settings = read_settings(folder, RunFolder.read_experiment(RunFolder(folder).list_experiments()[0]))
    is_weighted = {row.share: row.entries[EQUAL_STEPS].stages[0].name.endswith("by_samples") for row in settings}
    assert is_weighted == {"auto": True, 0.8: False}
