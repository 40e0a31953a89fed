"""The published recipe, --split_seed, and what an experiment says of its scores' agreement and its costs."""

import itertools
import shutil

import numpy as np
import pandas as pd
import pytest
import torch
from scipy.stats import spearmanr

import decentralized as dl
from decentralized.experiments import cell_needs
from decentralized.experiments.agreement import Comparison, measure_gaps, measure_overlap, tabulate_agreement
from decentralized.experiments.pruning_grid import plan_experiment
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.score_files import read_scores, write_scores
from decentralized.training.storage.run_folder import name_run
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.visualization import plot_command
from decentralized.visualization.experiment_agreement import (
    COLUMNS,
    Between,
    describe_agreement,
    draw_agreement,
    read_agreement,
)
from decentralized.visualization.plot_utils import draw_stage_losses
from decentralized.visualization.report import write_report
from tests.command import arguments, load, prune, train
from tests.runs import digits_job

TEXTBOOK = (
    "--batches equal --worker_weights equal --batch_norm local --logit_adjustment 0 --score_formula published "
    "--objective loss --selection top"
)


def configure(flags):
    return parse(PruningConfig, f"--model cnn_quick {flags}".split(), "")


def test_the_recipe_is_the_seven_flags_in_a_folder_of_its_own():
    published = configure("--recipe published")
    assert vars(published) == vars(configure(TEXTBOOK)) | {"recipe": "published"}
    assert name_run(published) != name_run(configure(""))


def test_flags_override_the_recipe():
    config = configure("--recipe published --batch_norm shared --objective error --train_ratio auto")
    assert (config.batch_norm, config.objective, config.selection, config.batches) == ("shared", "error", None, "equal")


def test_each_recipe_of_a_grid_keeps_its_own_defaults(tmp_path):
    plan = plan_experiment(arguments(tmp_path, "--recipe", "published", "skewed", "--train_ratio", "0.5"))
    published, skewed = (plan.work.configure(cell.config)[-1] for cell in plan.cells)
    assert (published.selection, published.mode, published.batches) == ("top", "ring", "equal")
    assert (skewed.selection, skewed.objective, skewed.mode, skewed.batches) == (None, None, "base", "proportional")


@pytest.mark.slow
def test_a_run_names_its_variant_and_is_pruned_by_its_recipe(tmp_path, capsys):
    train(tmp_path, "--no-quiet", name="ours")
    assert "variant   our training (--recipe published" in capsys.readouterr().err
    stage = train(tmp_path, "--no-quiet", "--recipe", "published")
    assert "variant   published training" in capsys.readouterr().err
    folder = prune(tmp_path, "--no-quiet", "--stage1_dir", stage.parent, "--train_ratio", "0.8", "--no-control")
    assert "variant   published pruning" in capsys.readouterr().err
    assert load(folder / "comparison.json")["selection"] == "top"
    prune(tmp_path, "--no-quiet", "--stage1_dir", stage.parent, "--selection", "ccs", "--no-control")
    assert "variant   published pruning" in capsys.readouterr().err
    train(tmp_path, "--no-quiet", "--recipe", "published", "--worker_weights", "samples", name="mixed")
    assert "our training, because of --worker_weights samples" in capsys.readouterr().err


def test_a_split_seed_fixes_the_data_and_leaves_the_training_to_the_seed():
    def describe(**seeds):
        job = digits_job(model="mlp", max_train=200, flip_labels=0.2, mode="random", num_workers=6, **seeds)
        data = job.identity["shards"], job.val_ids.tolist(), job.dataset.targets_n.tolist(), job.topology.to_json()
        return data, (job.batches.seed, torch.nn.utils.parameters_to_vector(job.model.parameters()).tolist())

    first, second, both = describe(seed=1), describe(seed=2), describe(seed=2, split_seed=1)
    assert both == (first[0], second[1])
    assert all(a != b for a, b in zip(first[0] + first[1], second[0] + second[1], strict=True))


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    flags = "--mode ring all --seeds 2 --split_seed 0 --pruning_algorithm if dice --train_ratio 0.6 --epochs 8"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cell_needs, "cores", lambda: 1)
        return prune(tmp_path_factory.mktemp("agreement"), *flags.split())


@pytest.mark.slow
def test_the_table_has_scipys_correlations_of_the_stored_scores(folder):
    scores = pd.read_csv(folder / "scores.csv").fillna(0).set_index(["mode", "seed", "id"]).sort_index()
    table = dl.open(folder).agreement
    assert len(table) == 10 and table.is_same_split.all()
    modes = {"ring": "ring", "all-to-all": "all"}
    seeds = {"seeds": [(0, 1)], "settings and seeds": [(0, 1), (1, 0)]}
    for row in table.itertuples():
        expected = []
        for seed, other_seed in seeds.get(row.between, [(0, 0), (1, 1)]):
            first, second = scores.loc[modes[row.setting], seed], scores.loc[modes[row.other_setting], other_seed]
            a, b = first[f"score_{row.method}"], second[f"score_{row.other_method}"]
            kept = first[f"kept_{row.method}_0.6"], second[f"kept_{row.other_method}_0.6"]
            controls = second["kept_random_scores_0.6"], first["kept_random_scores_0.6"]
            overlaps = [(x & y).sum() / (x | y).sum() for x, y in (kept, *zip(kept, controls, strict=True))]
            expected.append([spearmanr(a, b)[0], spearmanr(abs(a), abs(b))[0], overlaps[0], np.mean(overlaps[1:])])
        found = [row.correlation, row.magnitude_correlation, row.overlap, row.random_overlap]
        np.testing.assert_allclose(found, np.mean(expected, axis=0))


@pytest.mark.slow
def test_seeds_with_one_split_get_their_mean_score(folder):
    scores = pd.read_csv(folder / "scores.csv")
    assert set(scores.filter(like="mean_")) == {"mean_score_if", "mean_score_dice"}
    np.testing.assert_allclose(scores.mean_score_if, scores.groupby(["mode", "id"]).score_if.transform("mean"))


@pytest.mark.slow
def test_shuffled_scores_agree_by_chance(folder, tmp_path):
    assert dl.open(folder).agreement.query("between != 'methods'").correlation.min() > 0.4
    copy, generator = shutil.copytree(folder, tmp_path / "copy"), np.random.default_rng(0)
    for path in sorted(copy.rglob("*.zarr")):
        stored = read_scores(path)
        write_scores(path, stored | {"scores": generator.permutation(stored["scores"])}, stored["settings"])
    table = tabulate_agreement(copy, RunFolder.read_experiment(copy / "experiment.json"))
    assert table.correlation.abs().max() < 3 / 300**0.5


@pytest.mark.slow
def test_the_table_and_the_report_have_the_costs_and_the_kept_shares(folder):
    row = pd.read_csv(folder / "table.csv").set_index("mode").loc["ring"]
    summaries = [load(folder / f"mode-ring/seed-{seed}/stage2_if_0.6/summary.json") for seed in (0, 1)]
    for kind in "rounds", "bytes", "seconds":
        assert row[f"IF (triage) {kind}"] == pytest.approx(np.mean([summary[kind] for summary in summaries]))
    assert row["IF (triage) scoring seconds"] > 0
    shares = pd.read_csv(folder / "scores.csv").query("mode == 'ring'").groupby("label")["kept_if_0.6"].mean()
    page = write_report(folder).read_text(encoding="utf-8")
    of_classes = page.partition("The kept share of each class: ring")[2].partition("</table>")[0]
    assert "seconds of scoring" in page and all(f">{100 * share:.0f} %<" in of_classes for share in shares)


@pytest.mark.slow
def test_the_losses_are_drawn_over_bytes_or_time(folder):
    run = folder / "mode-all/seed-0"
    summary = load(run / "stage1/summary.json")
    for x, end in ("bytes", summary["bytes"] / 1e6), ("time", summary["virtual_seconds"]):
        assert draw_stage_losses(run, x=x).axes[0].lines[0].get_xdata()[-1] == pytest.approx(end)
    for flags in ["--x", "time"], ["--plot", "agreement"]:
        assert plot_command.main([str(folder), *flags]) == 0
    assert {"loss_time.png", "agreement.png"} == {path.name for path in folder.glob("*.png")}


def test_the_overlap_is_the_jaccard_index_of_the_common_samples():
    first = pd.Series([True, True, True, False, False, True], index=[0, 1, 2, 3, 4, 9])
    second = pd.Series([True, False, False, False, True], index=[0, 1, 2, 3, 4])
    assert measure_overlap(first, second) == 1 / 4


def test_a_single_method_is_drawn():
    row = dict(zip(COLUMNS, ["settings", "if", "ring", "if", "all", 1, True, 0.5, 0.6], strict=False))
    [line] = draw_agreement(pd.DataFrame([row], columns=COLUMNS), 6).axes[0].lines
    assert line.get_xydata().tolist() == [[0.5, 0.0]]


def tabulate_two_settings(generator, ceilings, across, seeds=3):
    """Return the agreement of the settings a and b. Each run has its own luck, which all its pairs share."""
    luck = dict(zip("ab", generator.normal(0, 0.01, (2, seeds)), strict=True))
    correlations = {}
    for (first, second), mean in zip(("aa", "bb", "ab"), (*ceilings, across), strict=True):
        pairs = itertools.combinations if first == second else itertools.permutations
        comparison = Comparison(Between.SEEDS if first == second else Between.BOTH, "if", first, "if", second)
        correlations[comparison] = {
            (s, t): mean + luck[first][s] + luck[second][t] + generator.normal(0, 0.005)
            for s, t in pairs(range(seeds), 2)
        }
    gaps = measure_gaps(correlations)
    rows = [
        key._asdict() | {"correlation": np.mean(list(values.values())), "is_same_split": True} | gaps.get(key, {})
        for key, values in correlations.items()
    ]
    return pd.DataFrame(rows, columns=COLUMNS)


@pytest.mark.parametrize(
    ("ceilings", "across", "seeds", "verdict"),
    [((0.44, 0.58), 0.45, 3, "do not measurably differ"), ((0.44, 0.58), 0.2, 3, "differ by more than the seeds do"),
     ((0.44, 0.58), 0.2, 2, "it takes three seeds"), ((0.04, 0.58), 0.02, 3, "too little to compare")],
)  # fmt: skip
def test_one_line_holds_the_settings_against_the_lower_ceiling(ceilings, across, seeds, verdict):
    table = tabulate_two_settings(np.random.default_rng(0), ceilings, across, seeds)
    [line] = describe_agreement(table)
    assert verdict in line.partition(":")[2 if min(ceilings) < 0.2 else 0] and "--split_seed" not in line
    assert ("measurably" in line) == (across == 0.45) and f"{table.correlation[0]:.2f}" in line
    assert ("]" in line) == ("differ" in verdict)
    assert "--split_seed" in describe_agreement(table.assign(is_same_split=False))[0]


@pytest.mark.slow
def test_equal_settings_are_seldom_told_apart():
    generator = np.random.default_rng(0)
    gaps = pd.concat(tabulate_two_settings(generator, (0.6, 0.6), 0.6)[2:] for _ in range(200))
    assert (gaps.gap_low > 0).mean() <= 0.05


def test_an_older_file_opens_without_a_verdict_and_rows_name_their_settings(tmp_path):
    table = tabulate_two_settings(np.random.default_rng(0), (0.6, 0.6), 0.3)
    table.loc[3] = table.loc[0].to_dict() | {"between": "methods", "other_method": "dice"}
    table.loc[:, :"random_overlap"].to_csv(tmp_path / "agreement.csv", index=False)
    older = read_agreement(tmp_path / "agreement.csv")
    assert describe_agreement(older)[0].startswith("rank correlation of the scores between seeds: IF 0.")
    assert draw_agreement(older, 6).axes[0].get_yticklabels()[-1].get_text() == "IF and DICE: a"


@pytest.mark.slow
def test_an_experiment_that_only_scores_has_their_agreement_and_their_seconds(tmp_path, capsys):
    folder = prune(tmp_path, *"--stage 1 --methods if dice --mode ring all --threads 1".split())
    assert "add --seeds 3 --split_seed 0" in capsys.readouterr().out
    assert dl.open(folder).agreement.between.tolist() == ["settings", "settings", "methods", "methods"]
    assert (pd.read_csv(folder / "table.csv")["DICE scoring seconds"] > 0).all()
