"""The frames of a scene, and the rows of a named group, do not vouch for each other's labels."""

import shutil

import numpy as np
import pandas as pd
import pytest
import torch

import decentralized as dl
from decentralized import check_labels
from decentralized.labels.related_samples import read_named_groups
from decentralized.labels.similar_images import group_similar_images
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import make_config
from tests.command import train
from tests.extras.judge.made_up_judge import (
    JUDGE,
    SMALL,
    count_wrong_labels,
    make_features,
    use_made_up_judge,
    write_scenes,
)


def group_frames(scenes, frames, labels=None):
    features = torch.tensor(np.array([make_features(scene, frame) for scene in scenes for frame in range(frames)]))
    return group_similar_images(features, np.repeat(scenes, frames) % 3 if labels is None else labels).group_m


@pytest.mark.parametrize("frames", [1, 2, 5, 20])
def test_the_groups_are_the_scenes(frames):
    assert (pd.factorize(group_frames(range(30), frames))[0] == np.arange(30).repeat(frames)).all()


def test_a_scene_in_two_pieces_stays_grouped_among_other_bursts():
    features = np.array([make_features(scene, frame) for scene in range(30) for frame in range(20)])
    features[0] += 0.9 * np.random.default_rng(0).normal(size=48)
    features[1] = (features[0] + features[1]) / 2
    group = group_similar_images(torch.tensor(features), np.arange(30).repeat(20) % 3).group_m
    assert len(set(group[2:20])) == 1


def test_the_only_scene_of_a_class_is_not_left_out_whole():
    labels = np.arange(30).repeat(6) % 2
    labels[:6] = 2
    group = group_frames(range(30), 6, labels)
    assert np.bincount(group[:6]).max() <= 3 and len(set(group[6:])) == 29


@pytest.mark.parametrize("directions, spread", [(8, 0.03), (8, 0.1), (4, 0.5)])
def test_a_tight_class_is_no_scene(directions, spread):
    torch.manual_seed(0)
    labels = np.arange(420) % 3
    features = torch.randn(3, 16)[labels] + spread * torch.randn(420, directions) @ torch.randn(directions, 16)
    group, is_close = group_similar_images(features, labels)
    assert np.bincount(group).max() < 20 and is_close.mean() < 0.05


def test_equal_features_form_no_group_of_all():
    assert np.bincount(group_similar_images(torch.ones(40, 4), np.arange(40) % 2).group_m).max() <= 10


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize("flags", [(), ("--checked_labels", "val")])
def test_the_judge_corrects_whole_bursts(flags, tmp_path, monkeypatch, capsys):
    use_made_up_judge(monkeypatch)
    run = train(tmp_path, *write_scenes(tmp_path / "bursts", frames=4), *flags).parent
    assert check_labels.main([run, *JUDGE, "--no-plots"]) == 0
    assert count_wrong_labels(run) == 0
    output = capsys.readouterr().out
    assert "too good for new scenes" not in output


@pytest.mark.parametrize("part, checks", [("test", ()), ("val", ("--checked_labels", "val"))])
def test_a_burst_may_span_parts(part, checks, tmp_path, monkeypatch, capsys):
    use_made_up_judge(monkeypatch)
    flags = write_scenes(tmp_path / "bursts", frames=3)
    for path in sorted(flags[1].glob("train/*/*[0-4]_0.png")):
        shutil.move(path, flags[1] / part / path.name.partition("_")[0])
    run = train(tmp_path, *flags, *checks).parent
    assert check_labels.main([run, *JUDGE, "--no-plots"]) == 0
    assert count_wrong_labels(run) == 0
    assert ("30 of 75 test images nearly equal a training image" in capsys.readouterr().out) == (part == "test")


@pytest.mark.slow
def test_the_rows_of_a_named_group_are_left_out_together(tmp_path):
    rows = [(*make_features(person, visit), person) for person in range(60) for visit in range(5)]
    table = pd.DataFrame(rows).add_prefix("x").rename(columns={"x48": "person"})
    true = table.person % 3
    table.assign(label=(true + (table.person % 5 == 0)) % 3).to_csv(tmp_path / "visits.csv", index=False)
    flags = "--model", "linear", "--protocol", "ridge"
    named = train(tmp_path, *flags, "--dataset_path", tmp_path / "visits.csv", "--group_column", "person", name="named")
    pd.read_csv(tmp_path / "visits.csv").drop(columns="person").to_csv(tmp_path / "unnamed.csv", index=False)
    unnamed = train(tmp_path, *flags, "--dataset_path", tmp_path / "unnamed.csv", name="unnamed")
    suspects = [dl.open(run.parent).check_labels().attrs["suspects"] for run in (named, unnamed)]
    assert suspects[0] == 60 and suspects[1] < 30


@pytest.mark.parametrize("owners, is_named", [(12, True), (3, False)])
def test_the_small_owners_of_a_manifest_are_groups(owners, is_named, tmp_path, monkeypatch):
    folder = write_scenes(tmp_path / "photos", frames=2, scenes=(72, 15, 15))[1]
    files = sorted(path.relative_to(folder) for path in folder.rglob("*.png"))
    rows = [(file, file.parts[1], file.parts[0], f"p{int(file.name.split('_')[1]) // 3 % owners}") for file in files]
    pd.DataFrame(rows, columns=["file", "labels", "split", "group"]).to_csv(folder / "manifest.csv", index=False)
    job = build(make_config(Config, {"dataset_path": str(folder), "model": "linear", "num_workers": 2, "quiet": True}))
    assert len(set(read_named_groups(job)) - {-1}) == (owners if is_named else 0)
    use_made_up_judge(monkeypatch)
    run = train(tmp_path, "--dataset_path", folder, *SMALL).parent
    assert check_labels.main([run, *JUDGE, "--no-plots"]) == 0 and count_wrong_labels(run) <= 2
