"""--check_with, by a tiny network with random weights on images that differ in their colour."""

import json
import shutil

import numpy as np
import pandas as pd
import pytest
import torch
from PIL import Image
from scipy.special import expit

import decentralized as dl
from decentralized import check_labels, main_pruned
from decentralized.experiments import cell_runner
from decentralized.experiments.pruning_grid import plan_experiment
from decentralized.extras.judge import judge_features, pretrained_judge
from decentralized.peers.__main__ import main as run_team
from decentralized.training.core.data_split import load_data
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.visualization.report import write_report
from tests.command import arguments, load, prune, read_files, refused, train
from tests.extras.hub.test_published_networks import publish
from tests.extras.judge.made_up_judge import JUDGE, count_wrong_labels, use_made_up_judge, write_scenes
from tests.gpu.stand_in import stand_in
from tests.own_process import in_own_process

COLOURS = ("red", "green", "blue")


@pytest.fixture(scope="module")
def judge(tmp_path_factory):
    folder = tmp_path_factory.mktemp("judge") / "tiny"
    publish(folder, "dinov2")
    return f"hf:{folder}"


@pytest.fixture(scope="module")
def photos(tmp_path_factory):
    """Return the flags of a folder in which every fifth training image is misfiled. Its name has its true class."""
    folder, generator = tmp_path_factory.mktemp("photos"), np.random.default_rng(0)
    for i, part in enumerate(["train"] * 300 + ["val"] * 60 + ["test"] * 60):
        is_misfiled = part == "train" and i % 5 == 0
        path = folder / part / COLOURS[(i + is_misfiled) % 3] / f"{COLOURS[i % 3]}_{i}.png"
        path.parent.mkdir(parents=True, exist_ok=True)
        blocks = generator.uniform(0, 100, (4, 4, 3)) + 120 * np.eye(3)[i % 3]
        Image.fromarray(blocks.astype("uint8")).resize((24, 24)).save(path)
    return "--dataset_path", folder, "--image_size", 8


@pytest.mark.slow
def test_it_judges_a_finished_run_beside_its_own_check(judge, photos, tmp_path, capsys):
    stage = train(tmp_path, *photos)
    run, before = stage.parent, read_files(stage)
    words = ["--stage1_dir", run, "--no-plots", "--quiet", "--no-control"]
    judged = ["--check_with", judge, "--checked_labels", "val"]
    auto = ["--pruning_algorithm", "if", "--train_ratio", "auto"]
    for flags in auto, [*auto, *judged], ["--wrong_labels", "relabel", "--stage2_from", "stage1", *judged]:
        assert main_pruned.main([*words, *flags]) == 0
    output = "".join(capsys.readouterr())
    assert "the judge itself, tiny+val" in output and "the judge removed 60 samples" in output
    assert "stay hidden" not in output and "clearly worse" not in output
    assert read_files(stage) == before and "judge" not in load(run / "comparison_if_auto.json")
    assert load(run / "comparison_if_auto_by_tiny+val.json")["judge_accuracy"] == 1
    assert (run / "refit_stage2_relabel_by_tiny+val_continued").is_dir()
    cleaned = pd.read_csv(run / "cleaned.csv")
    assert (cleaned.corrected_label == cleaned.source.str.extract(r"([a-z]+)_\d")[0]).all()
    assert "the judge itself" in write_report(run, stage).read_text()

    assert check_labels.main([run, "--check_with", judge, "--no-plots"]) == 0
    output = capsys.readouterr().out
    assert "stay hidden" in output and f"--check_with {judge} --wrong_labels drop" in output
    table = dl.open(run).check_labels(check_with=judge, checked_labels="val")
    assert table.attrs["suspects"] == 60


@pytest.mark.slow
def test_it_reads_the_files_and_judges_flipped_labels_in_an_experiment(judge, photos, tmp_path, monkeypatch, capsys):
    shapes = []
    load_network = judge_features.load_hub_network
    monkeypatch.setattr(judge_features, "load_hub_network", lambda *both: shapes.append(both[1]) or load_network(*both))
    flags = "--flip_labels 0.1 --checked_labels val --pruning_algorithm if el2n --train_ratio auto --no-control"
    run = prune(tmp_path, *photos, "--check_with", judge, *flags.split())
    assert set(shapes) == {(3, 24, 24)} and "tiny, which judges the labels" in capsys.readouterr().out
    scores = pd.read_csv(run / "scores.csv")
    assert (scores.is_wrong_if == (scores.label != scores.source.str.extract(r"([a-z]+)_\d")[0])).all()


@pytest.mark.slow
def test_added_checks_reach_another_process(judge, photos, tmp_path):
    train(tmp_path, *photos)
    flags = "--checked_labels val --pruning_algorithm if el2n --train_ratio auto --no-control".split()
    plan = plan_experiment(arguments(tmp_path, *photos, "--check_with", judge, *flags))
    text = json.dumps(cell_runner._elsewhere(plan.cells[0]))
    answer = json.loads(cell_runner.run_text(plan.work.run_cell, PruningConfig, text))
    assert answer["result"][0]["stages"][-1]["judge"] == "tiny+val"


@pytest.mark.slow
def test_one_image_of_another_size_does_not_enlarge_all(photos, tmp_path):
    folder = shutil.copytree(photos[1] / "val", tmp_path / "mixed")
    Image.new("RGB", (300, 200), "red").save(folder / "red/large.png")
    config = PruningConfig(dataset_name="imagefolder", dataset_path=str(folder), image_size=8)
    assert judge_features.read_full_images(config, load_data(config)).inputs_n.shape[2:] == (100, 100)


@pytest.mark.parametrize("checks", [(), ("--checked_labels", "val")])
def test_a_judge_at_chance_changes_nothing(checks, tmp_path, monkeypatch, capsys):
    use_made_up_judge(monkeypatch, signal=0)
    run = prune(tmp_path, *write_scenes(tmp_path / "photos"), *JUDGE, *checks, "--wrong_labels", "relabel")
    cleaned = pd.read_csv(run / "cleaned.csv")
    assert cleaned.corrected_label.equals(cleaned.label) and not list(run.glob("stage2*"))
    assert "not clearly better than chance, so it changes no label" in capsys.readouterr().out


@pytest.mark.slow
def test_a_weak_judge_is_named_and_a_drawn_validation_set_is_not_trusted(photos, tmp_path, monkeypatch, capsys):
    def see_a_little(job, _):
        labels = torch.cat([job.dataset.targets_n[torch.cat([job.train_ids, job.val_ids])], job.dataset.test_targets_m])
        return 0.7 * torch.eye(3)[labels] + torch.randn(len(labels), 3, generator=torch.Generator().manual_seed(0))

    use_made_up_judge(monkeypatch)
    monkeypatch.setattr(pretrained_judge, "compute_features", see_a_little)
    flags = "--image_size 8 --val_fraction 0.3 --epochs 8 --partition iid".split()
    stage = train(tmp_path, "--dataset_path", photos[1] / "train", *flags)
    words = [stage, *JUDGE, "--no-plots"]
    assert check_labels.main(words) == 0 and "clearly worse than stage 1" in capsys.readouterr().out
    assert "drew its validation samples" in refused(capsys, check_labels.main([*words, "--checked_labels", "val"]))


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("checks", [("--checked_labels", "val"), ()])
def test_no_test_label_bears_on_the_verdicts_of_training_labels(checks, tmp_path, monkeypatch):
    use_made_up_judge(monkeypatch)
    verdicts = []
    for shift in 0, 1:
        stage = train(tmp_path, *write_scenes(tmp_path / f"photos{shift}", test_shift=shift), *checks, name=str(shift))
        table = dl.open(stage.parent).check_labels(check_with=JUDGE[1], quiet=True)
        verdicts.append(table[table.part == "train"].set_index("source")[["suggested", "probability"]].sort_index())
    pd.testing.assert_frame_equal(*verdicts, check_exact=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    "flags, cause",
    [
        ("resnet18", "give hf:NAME or timm:NAME"),
        ("timm:resnet17", "unknown network of timm"),
        ("timm:resnet18 --dp_noise 1", "--dp_noise"),
        ("timm:resnet18 --dataset_name air --model lstm --partition iid", "needs grey or colour images"),
    ],
)
def test_what_cannot_be_judged_is_refused_before_stage_1(flags, cause, tmp_path, capsys):
    words = arguments(tmp_path, "--wrong_labels", "drop", "--check_with", *flags.split())
    assert cause in refused(capsys, main_pruned.main(words)) and not list(tmp_path.rglob("metrics.jsonl"))


def test_a_team_is_told_which_command_takes_the_judge(capsys):
    assert "the command 'prune'" in refused(capsys, run_team(["train", "team.json", "--check_with", "hf:any"]))


@pytest.mark.slow
def test_a_network_of_timm_judges_the_shuffled_list_of_several_owners(photos, tmp_path, monkeypatch):
    load_model = judge_features.load_model

    def load_without_download(*given, **_):
        model = load_model(*given, seed=0)
        model.pixels = (0.5,) * 3, (0.5,) * 3
        model.published = {"digest": "random"}
        return model

    monkeypatch.setattr(judge_features, "load_model", load_without_download)
    folder = shutil.copytree(photos[1], tmp_path / "owned")
    files = pd.Series(sorted(path.relative_to(folder) for path in folder.rglob("*.png"))).sample(frac=1, random_state=0)
    rows = [(file, file.parts[1], file.parts[0], f"clinic {i % 4}") for i, file in enumerate(files)]
    pd.DataFrame(rows, columns=["file", "labels", "split", "owner"]).to_csv(folder / "manifest.csv", index=False)
    flags = "--owner_column owner --checked_labels val --check_with timm:test_resnet --wrong_labels relabel"
    assert count_wrong_labels(prune(tmp_path, "--dataset_path", folder, *flags.split())) == 0


@pytest.mark.slow
@in_own_process
def test_the_judge_runs_on_the_device(judge, photos, tmp_path):
    stage = train(tmp_path, *photos, "--checked_labels", "val")
    with stand_in(), pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
        networks, collect = [], judge_features.collect_features
        patch.setattr(judge_features, "collect_features", lambda *given: networks.append(given[0]) or collect(*given))
        assert check_labels.main([stage, "--check_with", judge, "--device", "cuda", "--no-plots"]) == 0
        assert networks[0].device.type != "cpu"
    assert count_wrong_labels(stage.parent) == 0


@pytest.mark.slow
@pytest.mark.parametrize("checks", [(), ("--checked_labels", "val")])
def test_a_pruning_says_that_an_unsure_model_counts_too_few_wrong_labels(checks, photos, tmp_path, capsys):
    folder, generator = shutil.copytree(photos[1], tmp_path / "blurred"), np.random.default_rng(0)
    for path in sorted(folder.rglob("*.png")):
        colour = np.asarray(Image.open(path)).mean((0, 1)) / 4 + generator.uniform(0, 100, 3)
        Image.fromarray((colour + generator.uniform(0, 30, (32, 32, 3))).astype("uint8")).save(path)
    prune(tmp_path, "--dataset_path", folder, "--pruning_algorithm", "if", "--no-control", *checks)
    assert "may miss many wrong labels: for photographs, add --check_with" in capsys.readouterr().err


@pytest.mark.parametrize("side, own, stride, chosen", [(32, 518, 14, 98), (32, 224, 32, 96), (900, 518, 14, 224)])
def test_small_images_are_enlarged_to_about_100_pixels(side, own, stride, chosen):
    assert judge_features.choose_side((3, side, side), own, stride) == chosen


def test_the_checked_samples_raise_the_estimate_by_a_quarter_at_most():
    odds = np.linspace(-6, 2, 100)
    rate = expit(odds).mean()
    for asked, reached in (0.5, 1), (1.1, 1.1), (3, 1.25):
        assert expit(odds + pretrained_judge.find_shift(odds, asked * rate)).mean() == pytest.approx(reached * rate)
