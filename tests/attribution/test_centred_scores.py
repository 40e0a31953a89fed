"""The centred DICE and Delete: their formulas by autograd, what they read, and who keeps the published ones."""

import shutil

import pandas as pd
import pytest
import torch
from sklearn.datasets import load_wine

import decentralized as dl
from decentralized import main_pruned
from decentralized.attribution.dice import score_centred_pairs
from decentralized.attribution.method import Options, score_samples
from decentralized.scoring.formulas import is_centred
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.scoring.stage1 import open_stage1
from decentralized.scoring.training_draw import draw_training_samples
from decentralized.storage.score_files import name_with_formula
from decentralized.training.core.final_pass import attach_network
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.visualization.reading.compared_stages import choose_compared_stages
from tests.command import arguments, load, prune, refused, train
from tests.runs import digits_job, recorded

LONG = "--momentum", 0.99  # so that a few steps default to the centred formulas


def open_run(stage, **flags):
    flags |= {"stage1_dir": str(stage), "pruning_algorithm": "dice", "quiet": True}
    return open_stage1(make_config(PruningConfig, flags))


@pytest.mark.parametrize("objective, beta", [("loss", 1), ("error", 0.1)])
def test_both_follow_their_formulas(objective, beta):
    """The shards are equal and small, so the draw is the whole training set."""
    job = digits_job(model="mlp", num_workers=4, max_train=80, partition="iid", batch_size=10, epochs=4)
    job.objective = objective
    run = recorded(job)

    def differentiate(row, ids, of="loss"):
        network = attach_network(job, row.clone()).requires_grad_()
        inputs, labels = job.samples.plain(ids)
        losses = torch.nn.functional.cross_entropy(network(inputs), labels, reduction="none")
        mean = (losses if of == "loss" else 1 - (-losses).exp()).mean()
        return torch.cat([part.flatten() for part in torch.autograd.grad(mean, list(network.parameters()))])

    def centre(row):
        return differentiate(row, job.val_ids, objective) - beta * differentiate(row, job.train_ids)

    sample, factor = job.shards[1][:1], sum(run.step(t).lr for t in range(8)) / 20 / 4
    rows = run.final()
    direction = centre(rows[1]) + sum(centre(rows[k]) for k in (0, 1, 2)) / 3
    models = [state.mean(0) for _, state in run.forwards([4, 5, 7, 8])]
    options = Options(objective=objective, is_centred=True)
    dice, delete = (score_samples(method, run, options) for method in ("dice", "delete"))
    assert float(dice[sample]) == pytest.approx(factor * float(direction @ differentiate(rows[1], sample)))
    products = [float(centre(model) @ differentiate(model, sample)) for model in models]
    assert float(delete[sample]) == pytest.approx(factor * sum(products) / 4)
    sums = torch.stack([dice[shard].sum() for shard in job.shards])
    torch.testing.assert_close(score_centred_pairs(run, objective).sum(1), sums)


@pytest.mark.parametrize("flags", [{"worker_weights": "equal"}, {"worker_weights": "samples"}, {"protocol": "fedavg"}])
def test_the_draw_follows_the_weights_of_the_training(flags):
    job = digits_job(model="mlp", num_workers=4, alpha=0.1, max_train=400, **flags)
    sizes = torch.tensor([len(shard) for shard in job.shards])
    drawn = torch.cat([draw_training_samples(job, 100, key) for key in range(20)])
    shares = [float(torch.isin(drawn, shard).float().mean()) for shard in job.shards]
    expected = [0.25] * 4 if "equal" in flags.values() else (sizes / 400).tolist()
    assert sizes.max() > 1.5 * sizes.min() and shares == pytest.approx(expected, abs=0.02)
    job.sample_weights_n[job.train_ids[::2]] = 0
    assert torch.isin(draw_training_samples(job, 400, 0), job.train_ids[1::2]).all()


def test_a_plain_run_is_not_replayed_unless_its_models_are_missing(tmp_path):
    stage = train(tmp_path, *LONG, "--epochs", 4)
    with pytest.MonkeyPatch.context() as patch:
        patch.delattr(RecordedRun, "_advance")
        scores = {method: open_run(stage, threads=1).scores(method)[0] for method in ("dice", "delete")}
    shutil.rmtree(stage / "models")
    for threads, tolerance in (1, 0), (2, 1e-7):
        shutil.rmtree(stage.parent / "influence")
        for method, expected in scores.items():
            again = open_run(stage, threads=threads).scores(method)[0]
            torch.testing.assert_close(again, expected, rtol=0, atol=tolerance)


@pytest.mark.parametrize("method", ["dice", "delete"])
def test_an_interrupted_scoring_ends_with_the_same_scores(tmp_path, method):
    stage = train(tmp_path, *LONG, "--epochs", 4)
    expected = open_run(stage, threads=1).scores(method)[0]
    shutil.rmtree(stage.parent / "influence")
    training_gradient = RecordedRun.training_gradient

    def stop_at_second_draw(run, row, size, key):
        if key == 1:
            raise KeyboardInterrupt
        return training_gradient(run, row, size, key)

    with pytest.MonkeyPatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(RecordedRun, "training_gradient", stop_at_second_draw)
        open_run(stage, threads=1).scores(method)
    assert torch.equal(open_run(stage, threads=1).scores(method)[0], expected)


@pytest.mark.slow
def test_both_formulas_stand_side_by_side(tmp_path, capsys):
    flags = [*LONG, *"--pruning_algorithm dice --train_ratio 0.7 --no-control".split()]
    prune(tmp_path, *flags)
    run = prune(tmp_path, *flags, "--score_formula", "published")
    for text in capsys.readouterr().out, " ".join(choose_compared_stages([run])):
        assert "centred DICE" in text and "published DICE" in text
    assert load(run / "comparison_dice_0.7.json")["is_centred"]
    assert "is_centred" not in load(run / "comparison_dice_published_0.7.json")
    assert [name_with_formula(path) for path in sorted(run.glob("influence/dice*.zarr"))] == [
        "dice_centred", "dice_published",
    ]  # fmt: skip
    assert load(run / "node_view_dice.json")["is_centred"]
    scores = pd.read_csv(run / "scores.csv")
    published = score_samples("dice", open_run(run).run, Options(objective="error"))[scores.id.tolist()]
    assert scores.score_dice_published.tolist() == pytest.approx(published.tolist())
    assert dl.open(run).scores("dice").dropna().tolist() == pytest.approx(scores.score_dice.tolist())
    words = arguments(tmp_path, *flags, "--score_formula", "centred", "--dice_hops", 2)
    assert "no --dice_hops" in refused(capsys, main_pruned.main(words))


@pytest.mark.slow
def test_ledgers_and_the_options_of_the_papers_keep_the_published_formula(tmp_path):
    assert not is_centred(open_run(train(tmp_path, *LONG), dice_rounds=2).config, "dice")
    assert is_centred(open_run(tmp_path / "run", dice_rounds=2).config, "delete")
    paid = train(tmp_path, *LONG, "--ledger", tmp_path / "ledger", name="paid")
    assert not is_centred(open_run(paid).config, "dice")
    folder = prune(tmp_path, *LONG, "--pruning_algorithm", "dice", "--no-control", name="paid")
    assert "is_centred" not in load(folder / "comparison.json")
    assert open_run(paid, score_formula="centred").scores("dice")[1].name == "dice_centred.zarr"


@pytest.mark.slow
@pytest.mark.parametrize("method", ["dice", "delete"])
def test_wrong_labels_score_low_with_groups_owners_gaps_and_class_weights(tmp_path, method):
    wines = load_wine(as_frame=True).frame.rename(columns={"target": "label"})
    wines.loc[::10, "label"] = (wines.loc[::10, "label"] + 1) % 3
    wines.loc[::9, "alcohol"] = None
    wines["barrel"] = [f"barrel {row // 2}" for row in wines.index]
    wines["cellar"] = ["abc"[row // 2 % 3] for row in wines.index]
    wines.to_csv(tmp_path / "wines.csv", index=False)
    flags = "--group_column barrel --owner_column cellar --partition natural --class_weights balanced --model mlp"
    flags += f" --epochs 8 --pruning_algorithm {method} --train_ratio 0.8 --no-control --no-plots --run_name wines"
    flags += " --score_formula centred"
    paths = "--dataset_path", str(tmp_path / "wines.csv"), "--results_dir", str(tmp_path)
    assert main_pruned.main([*paths, *flags.split()]) == 0
    table = pd.read_csv(tmp_path / "wines/scores.csv")
    is_wrong = table["source"].str.endswith("2")  # the first row is line 2
    ranks = table[f"score_{method}_centred"].rank(pct=True)
    assert ranks.notna().all() and ranks[is_wrong].mean() < 0.35
