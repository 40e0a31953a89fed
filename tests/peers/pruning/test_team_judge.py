"""Real owners correct their labels together, with a judge that needs no network. They are threads here."""

import json
import shutil
from collections import Counter

import numpy as np
import pandas as pd
import pytest
import torch
from PIL import Image

import decentralized as dl
from decentralized.extras.judge import known_judges
from decentralized.extras.judge.pretrained_judge import replace_inputs
from decentralized.labels import similar_images
from decentralized.labels.model_outputs import solve_leaving_out
from decentralized.peers import disclosure, owner_pruning
from decentralized.peers.__main__ import main
from decentralized.peers.exchange.pools import TeamRefusal
from decentralized.peers.exchange.post import TURN
from decentralized.peers.owner_pruning import STAGE2, prune_together, publish_pruning
from decentralized.peers.pruning import pruned_training, team_judge
from decentralized.peers.pruning.pruning_request import read_pruning
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import EQUAL_STEPS
from decentralized.storage.run_files import read_labels
from decentralized.training.core import frozen_features
from decentralized.training.protocols.ridge import Sums, solve_ridge
from decentralized.utils.errors import UsageError
from decentralized.visualization.report import write_report
from tests.command import load, refused
from tests.extras.hub.test_published_networks import publish
from tests.extras.judge.made_up_judge import CLASSES, count_wrong_labels, use_made_up_judge
from tests.peers.pruning.test_team_pruning import FLAGS, copy_team, make_animals, train_team
from tests.peers.teams import Killed, SmallTeam

pytestmark = pytest.mark.filterwarnings("ignore:scores of 'if' may be", "ignore:the model always gives the same")
JUDGE = "hf:/secret/made-up"
RELABEL = {"wrong_labels": "relabel", "check_with": JUDGE, "is_continued": True}
FOLDER = "pruning_relabel_by_made-up_continued"


def write_owner(folder, k, shift_label, is_checked, scenes=90):
    """Write images whose brightest row tells their class. ``shift_label`` says how far a scene is misfiled."""
    if folder.is_dir():
        return folder
    rng = np.random.default_rng(k)
    parts = np.repeat(["train", "val", "test"] if is_checked else [""] * 3, [scenes, 15, 15])
    for scene, part in enumerate(parts, start=300 * k):
        shift = 0 if part in ("val", "test") else shift_label(scene)
        path = folder / part / CLASSES[(scene + shift) % 3] / f"{CLASSES[scene % 3]}_{scene}_0.png"
        path.parent.mkdir(parents=True, exist_ok=True)
        pixels = rng.integers(0, 160, (8, 8, 3), dtype="uint8")
        pixels[scene % 3] += 90
        Image.fromarray(pixels).save(path)
    return folder


def train_owners(folder, shifts, checked=(0, 1), flags="", **terms):
    folders = [write_owner(folder / f"images{k}", k, shift, k in checked) for k, shift in enumerate(shifts)]
    team = SmallTeam(folder, folders, f"--model linear --epochs 4 --augment none --lr 0.01 {flags}", **terms)
    team.own_flags = {k: {"checked_labels": "val"} for k in checked}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("decentralized.peers.learning.own_results.write_label_check", lambda *_, **__: None)
        patch.setattr("decentralized.extras.simple_models.simple_comparison.compare_with_simple_models", lambda *_: {})
        team.finish("train", flags={"personal": False})
    return team


def misfile_some(scene):
    return scene % 5 == 0


def ask(lines=None, method="if", share="auto", **flags):
    """Return the command, which adds its printed lines to ``lines``."""

    def prune(owner):
        pruning = prune_together(owner, read_pruning(method, share, **flags))
        if lines is not None:
            lines[owner.post.me] = "\n".join(publish_pruning(owner, pruning))

    return prune


def read_results(team, names=("model.safetensors", "selection.json", "verdict.json", "cleaned.csv")):
    return [(run.path / FOLDER / name).read_bytes() for run in team.runs for name in names]


@pytest.fixture(autouse=True)
def judge(monkeypatch):
    use_made_up_judge(monkeypatch)


@pytest.fixture(scope="module")
def trained(tmp_path_factory):
    return train_owners(tmp_path_factory.mktemp("trained"), [misfile_some] * 3)


@pytest.fixture
def team(trained, tmp_path):
    return copy_team(trained, tmp_path / "results")


@pytest.fixture(scope="module")
def corrected(trained, tmp_path_factory):
    team = copy_team(trained, tmp_path_factory.mktemp("corrected"))
    team.lines = {}
    with pytest.MonkeyPatch.context() as patch:
        use_made_up_judge(patch)
        team.finish(ask(team.lines, **RELABEL))
    return team


# ---- the result -----------------------------------------------------------------------------------------------------


def test_each_owner_corrects_its_labels_and_all_get_one_model(corrected):
    assert len({(run.path / FOLDER / "model.safetensors").read_bytes() for run in corrected.runs}) == 1
    for k, run in enumerate(corrected.runs):
        assert count_wrong_labels(run.path / FOLDER) == count_wrong_labels(run.path) == 0
        stages = run.stage1, RunFolder(run.path / FOLDER / "pruned"), RunFolder(run.path / FOLDER / "all_samples")
        before, after, of_control = (read_labels(stage)[0] for stage in stages)
        changed = [one["id"] for one in load(run.path / FOLDER / "selection.json")["corrected"]]
        assert np.flatnonzero(before != after).tolist() == changed and len(changed) >= 12
        assert (before == of_control).all()
        assert EQUAL_STEPS in corrected.lines[k] and "random" not in corrected.lines[k]
        assert "24 of the team's 54 test labels are untrusted" in corrected.lines[k]
        assert ("all of yours" in corrected.lines[k]) == (k == 2)


@pytest.mark.slow
def test_the_new_model_opens_and_the_report_shows_it_with_the_pictures(team):
    lines = {}
    team.own_flags = team.own_flags | {2: {"plots": True}}
    team.finish(ask(lines, **RELABEL))
    folder = team.runs[2].path / FOLDER
    assert all(f": {folder / name}" in lines[2] for name in ("cleaned.csv", "label_check.png", "loss.png"))
    assert "accuracy after correcting" in write_report(folder.parent).read_text()
    run = dl.open(folder)
    assert "relabelling" in repr(run)
    assert set(run.predict(sorted(team.paths[0].glob("test/ant/*")))) == {"ant"}


@pytest.mark.slow
def test_the_regression_of_an_owner_is_that_of_all_training_images(team, monkeypatch):
    seen = {}
    check_with_features = team_judge.check_with_features

    def keep_run(run, name, features_mF):
        seen[run.owner] = run, features_mF
        return check_with_features(run, name, features_mF)

    monkeypatch.setattr(team_judge, "check_with_features", keep_run)
    monkeypatch.setattr(similar_images, "SIMILAR", 0)  # look-alikes would be merged
    team.finish(ask(**RELABEL))
    features_nF = torch.cat([features[: len(run.job.train_ids)] for run, features in seen.values()])
    labels_n = torch.cat([run.job.dataset.targets_n[run.job.train_ids] for run, _ in seen.values()])
    assert features_nF.mean(0).abs().max() < 1e-5 and (features_nF.std(0, correction=0) - 1).abs().max() < 1e-5
    pooled = solve_ridge(Sums.of_samples(features_nF, torch.eye(3).double()[labels_n], torch.ones(len(labels_n))), 1)
    for run, features_mF in seen.values():
        is_train_m = np.arange(len(features_mF)) < len(run.job.train_ids)
        _, layer_CA = solve_leaving_out(replace_inputs(run, features_mF).job, is_train_m, other_sums_S=run.other_sums_S)
        weight_CF = layer_CA[:, :-1]
        assert torch.allclose(weight_CF / weight_CF.norm(), pooled.weight_CF / pooled.weight_CF.norm(), atol=1e-5)


def test_stage_2_and_its_control_start_near_the_teams_model(team, monkeypatch):
    starts = []
    train_pruned = pruned_training.train_pruned

    def keep_start(job, *arguments):
        starts.append(job.initial_ND)
        assert job.config.epochs == 1.5
        return train_pruned(job, *arguments)

    monkeypatch.setattr("decentralized.peers.owner_pruning.train_pruned", keep_start)
    owner, *_ = team.finish(ask(**RELABEL, epochs=1.5))
    model_D = torch.cat([tensor.flatten() for tensor in dl.open(team.runs[0].path).model.parameters()])
    expected_D = 0.75 * model_D + 0.25 * owner.job.initial_ND[0, : len(model_D)]
    assert len(starts) == 6 and all(torch.allclose(start[0, : len(model_D)], expected_D) for start in starts)


@pytest.mark.slow
def test_an_owner_without_checks_that_swaps_two_classes_is_corrected(tmp_path):
    swapper = write_owner(tmp_path / "images2", 2, lambda scene: (1, -1, 0)[scene % 3], is_checked=False)
    for name in "ant", "bee":  # most of its labels stay right
        for path in sorted(swapper.glob(f"{name}/*"))[12:]:
            path.unlink()
    team = train_owners(tmp_path, [lambda scene: 0] * 3, checked=(0,), has_scores=False)
    team.finish(ask(**RELABEL))
    assert [count_wrong_labels(run.path) for run in team.runs] == [0] * 3


@pytest.mark.slow
@pytest.mark.parametrize("flags, terms", [
    ("--class_weights balanced", {}), ("--protocol fedavg", {"secure_aggregation": True}),
])  # fmt: skip
def test_the_judge_works_beside_other_settings(tmp_path, flags, terms):
    team = train_owners(tmp_path, [misfile_some] * 3, flags=flags, **terms)
    team.finish(ask(**RELABEL))
    assert [count_wrong_labels(run.path) for run in team.runs] == [0] * 3
    assert len(set(read_results(team, ["model.safetensors"]))) == 1


@pytest.mark.slow
def test_the_others_know_a_class_that_an_owners_checked_images_lack(tmp_path):
    rare = write_owner(tmp_path / "images0", 0, misfile_some, is_checked=True)
    for path in rare.rglob("fly_*"):  # so each label fly is wrong here
        path.unlink()
    for part in "val", "test":
        (rare / part / "fly").rmdir()
    team, lines = train_owners(tmp_path, [misfile_some] * 3, checked=(0,)), {}
    team.finish(ask(lines, **RELABEL))
    cleaned = pd.read_csv(team.runs[0].cleaned_path)
    assert (cleaned.label == "fly").sum() == 6 and "fly" not in set(cleaned.corrected_label) and "lack" not in lines[0]


@pytest.mark.slow
@pytest.mark.parametrize("signal", [1.0, 0.0], ids=["clean labels", "a blind judge"])
def test_without_a_correction_only_further_epochs_are_trained(tmp_path, monkeypatch, signal):
    use_made_up_judge(monkeypatch, signal)
    team, lines = train_owners(tmp_path, [lambda scene: 0] * 2, checked=(0,)), {}
    team.finish(ask(lines, **RELABEL))
    assert "nothing was trained" in lines[1] and "stage1/model.safetensors" in lines[1]
    assert ("chance" in lines[1]) == (signal == 0)
    team.finish(ask(lines, **RELABEL, epochs=1.0))
    assert [path.name for path in team.runs[0].path.glob("pruning_*/*/")] == ["pruned"]


@pytest.mark.slow
@pytest.mark.parametrize("losses", [None, [0.1, 0.2]])
def test_cleaned_data_follow_the_verdict_also_after_a_kill(tmp_path, monkeypatch, losses):
    team, killed = train_owners(tmp_path, [misfile_some] * 3, checked=(0, 1, 2)), set()

    def decide(job, models, size, pool):
        assert not team.runs[pool.post.me].cleaned_path.exists()
        if pool.post.me not in killed:
            killed.add(pool.post.me)
            raise Killed
        return losses

    monkeypatch.setattr(owner_pruning, "check_for_fallback", decide)
    team.finish(ask(check_with=JUDGE, is_continued=True))
    for run in team.runs:
        [folder] = run.path.glob("pruning_*")
        removed = len(load(folder / "selection.json")["removed"])
        marks = pd.read_csv(run.cleaned_path).get("is_removed", [])
        assert removed and sum(marks) == (0 if losses else removed)
        assert (folder / "cleaned.csv").read_bytes() == run.cleaned_path.read_bytes() and not list(folder.glob(".*"))


@pytest.mark.slow
def test_test_labels_decide_no_correction(corrected, tmp_path):
    team = copy_team(corrected, tmp_path)
    for run in team.runs:
        shutil.rmtree(run.path / FOLDER)

    def rotate_and_correct(owner):
        owner.job.dataset.test_targets_m.copy_((owner.job.dataset.test_targets_m + 1) % 3)
        ask(**RELABEL, epochs=1.0)(owner)

    team.finish(rotate_and_correct)
    for new, old in zip(team.runs, corrected.runs, strict=True):
        selections = load(new.path / f"{FOLDER}_epochs1/selection.json"), load(old.path / FOLDER / "selection.json")
        assert selections[0]["corrected"] == selections[1]["corrected"]


@pytest.mark.slow
@pytest.mark.parametrize("action", ["relabel", "drop"])
@pytest.mark.filterwarnings("ignore:stage 2 trains .* epochs instead of 2")
def test_owners_of_tables_clean_by_their_own_check(tmp_path, action):
    tables = [make_animals(k, is_confused=False) for k in range(3)]
    flipped = tables[0].query("split == 'train' and label == 'hare'").index[:12]
    tables[0].loc[flipped, "label"] = "lynx"
    team, lines = train_team(tmp_path, tables, FLAGS, has_scores=False), {}
    team.finish(ask(lines, wrong_labels=action, epochs=2.0))
    folder = team.runs[0].path / f"pruning_{action}_epochs2"
    assert (pd.read_csv(folder / "cleaned.csv").corrected_label[flipped] == "hare").all()
    verdict = load(folder / "verdict.json")
    if action == "drop":
        assert verdict["controls"] == ["random", "noprune"]
        assert verdict["team"]["training_samples"] == [270, 258, 258, 270]
        assert verdict["own"]["training_samples"][2] > verdict["own"]["training_samples"][1] == 88
    else:
        assert verdict["controls"] == ["noprune"] and "12 training labels, of which 0 are yours" in lines[1]
    with pytest.raises(UsageError, match="needs grey or colour images"):
        team.finish(ask(**RELABEL), owners=[0])


# ---- messages and faults --------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_the_sums_leave_once_for_each_judge_and_its_path_never(team, monkeypatch, capsys):
    sent = []

    def keep_message(k, moment, place, messages, senders):
        if k == 0 and moment == "before" and messages:
            sent.append((place, next(iter(messages.values()))))

    def count_sums():
        return sum(place.phase % TURN == 0 and place.step == team_judge.SUMS for place, _ in sent)

    copied = RELABEL | {"check_with": "hf:/a/copy", "wrong_labels": "drop"}
    team.finish(ask(**RELABEL), ask(**copied), ask({}, share="0.7", check_with=JUDGE), watch=keep_message)
    assert count_sums() == 1 and disclosure.RISK_OF_JUDGE in capsys.readouterr().err
    assert not any(word in message for _, message in sent for word in (b"secret", b"made-up", b"copy"))
    records = [message for _, message in sent if message.startswith(b'{"') and message.isascii()]  # masks are random
    fields = Counter(name for message in records for name in json.loads(message))
    assert set(fields) == {"flags", "has_checked_samples", "has_scores", "is_current", "has_features", "samples"}
    removed = pd.read_csv(team.runs[2].path / "pruning_if_0.7_by_made-up/removed.csv")
    assert (removed.reason != "beyond the share").sum() >= 12

    use_made_up_judge(monkeypatch, signal=2.0)  # another network under the same name
    team.finish(ask(**RELABEL), watch=keep_message)
    assert count_sums() == 2 and len(list(team.runs[0].path.glob("pruning_relabel_*"))) == 2


@pytest.mark.slow
@pytest.mark.parametrize("fault, line", [
    ("load", "graz cannot use the judge"), ("features", "graz cannot use the judge"), ("other", "disagree on the"),
])  # fmt: skip
def test_all_learn_whose_judge_fails_before_any_sum_and_can_try_again(team, corrected, monkeypatch, fault, line):
    compute_features, digest_network = team_judge.compute_features, known_judges.digest_network
    places = set()

    def digest(name):
        if name == "hf:load":
            raise UsageError("/secret/load is missing.")
        return "0123" if name == "hf:other" else digest_network(name)

    def compute(job, name):
        if name == "hf:features":
            raise UsageError("/secret/features are not finite.")
        return compute_features(job, name)

    def prune(owner):
        ask(**RELABEL | {"check_with": f"hf:{fault}" if owner.post.me == 1 else JUDGE})(owner)

    monkeypatch.setattr(known_judges, "digest_network", digest)
    monkeypatch.setattr(team_judge, "compute_features", compute)
    errors = team.run(prune, watch=lambda k, moment, place, *_: places.add(place))
    assert all(isinstance(error, TeamRefusal) and line in str(error) for error in errors)
    assert ["secret" in str(error) for error in errors] == [False, fault != "other", False]
    assert max(places) < (TURN, team_judge.SUMS, 0)
    team.finish(ask(**RELABEL))
    models = {path.read_bytes() for run in team.runs for path in run.path.glob("pruning_*/model.safetensors")}
    assert models == set(read_results(corrected, ["model.safetensors"]))


@pytest.mark.slow
def test_owners_that_are_killed_end_with_the_same_bits(team, corrected, monkeypatch):
    compute_features = team_judge.compute_features
    kills = {(0, "features"), (1, "before", TURN, team_judge.SUMS), (2, "written", TURN, team_judge.SUMS)}
    kills |= {(0, "received", TURN + STAGE2, 5), (1, "written", TURN + STAGE2 + 1, 3)}

    def kill(*moment):
        if moment in kills:
            kills.remove(moment)
            raise Killed

    def compute(job, name):
        kill(job.shares[0].owner, "features")
        return compute_features(job, name)

    monkeypatch.setattr(team_judge, "compute_features", compute)
    team.finish(ask(**RELABEL), watch=lambda k, moment, place, *_: kill(k, moment, *place[:2]))
    assert not kills and read_results(team) == read_results(corrected)


@pytest.mark.slow
def test_a_real_judge_follows_the_amp_of_the_team(tmp_path, monkeypatch):
    monkeypatch.undo()  # of the made-up judge
    publish(tmp_path / "tiny", "dinov2")
    compute_parts, precisions = frozen_features.compute_parts, set()

    def note_precision(frozen, *arguments):
        precisions.add(frozen.is_mixed)
        return compute_parts(frozen, *arguments)

    monkeypatch.setattr(frozen_features, "compute_parts", note_precision)
    team = train_owners(tmp_path, [misfile_some] * 3, flags="--model resnet_quick --epochs 1 --amp")
    team.finish(ask(**RELABEL | {"check_with": f"hf:{tmp_path / 'tiny'}"}, epochs=0.5))
    models = [path.read_bytes() for run in team.runs for path in run.path.glob("pruning_*/model.safetensors")]
    assert precisions == {True} and len(models) == 3 and len(set(models)) == 1


@pytest.mark.slow
def test_a_kill_amid_a_real_judges_features_loses_none_and_changes_no_bit(trained, tmp_path, monkeypatch):
    monkeypatch.undo()  # of the made-up judge
    publish(tmp_path / "tiny", "dinov2")
    command = ask(**RELABEL | {"check_with": f"hf:{tmp_path / 'tiny'}"}, epochs=1.0)
    compute_parts, batch_sizes, kill_after = frozen_features.compute_parts, [], set()

    def compute_until_killed(*arguments):
        for name, ids_b, features_bF in compute_parts(*arguments):
            yield name, ids_b, features_bF
            batch_sizes.append(len(ids_b))
            if len(batch_sizes) in kill_after:
                raise Killed

    def correct(name):
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / name / "cache"))
        batch_sizes.clear()
        team = copy_team(trained, tmp_path / name / "results")
        team.finish(command)
        folders = [folder for run in team.runs for folder in run.path.glob("pruning_*")]
        return [(folder / file).read_bytes() for folder in folders for file in ("model.safetensors", "cleaned.csv")]

    monkeypatch.setattr(frozen_features, "compute_parts", compute_until_killed)
    whole = correct("whole")
    kill_after.update({1, 6})
    assert correct("killed") == whole and len(whole) == 6
    assert sum(batch_sizes) == 3 * 120


def test_checked_labels_after_the_training_are_named_as_the_cause(team):
    team.own_flags = {2: {"checked_labels": "val"}}
    team.paths = [*team.paths[:2], team.paths[0]]  # which has a folder val/
    with pytest.raises(UsageError, match="trained without --checked_labels, which belongs to 'train'"):
        team.finish(ask(**RELABEL), owners=[2])


@pytest.mark.parametrize("flags, reason", [
    ("--wrong_labels relabel --train_ratio 0.5", "uses no scores"),
    ("--wrong_labels mend", "invalid choice"),
    ("--check_with dinov2", "give hf:NAME"),
    *((f"--stage2_epochs {epochs}", "a number above 0") for epochs in ("0", "nan", "inf")),
    ("--wrong_labels relabel", "no finished run"),
])  # fmt: skip
def test_bad_flags_are_one_line(tmp_path, monkeypatch, capsys, flags, reason):
    monkeypatch.chdir(tmp_path)
    SmallTeam(tmp_path, ["images"] * 2, has_scores=False)
    assert reason in refused(capsys, main(f"prune team.json --key keys/bonn.key {flags}"))


def test_check_lists_what_a_judge_sends(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    SmallTeam(tmp_path, [write_owner(tmp_path / "images", 0, misfile_some, False, scenes=0)] * 2, has_scores=False)
    assert main("check team.json --dataset_path images --offline") == 0
    said = capsys.readouterr().err
    assert all(item in said for item in (*disclosure.IN_CORRECTING, disclosure.JUDGE_SUMS, disclosure.RISK_OF_JUDGE))
    assert [disclosure.TWO_OWNERS in "".join(disclosure.describe_judge_sums(N)) for N in (2, 3)] == [True, False]


@pytest.mark.slow
@pytest.mark.parametrize("scenes, frames, is_refused", [(18, 5, True), (30, 1, False)])
def test_the_sums_of_too_few_scenes_do_not_leave(tmp_path, monkeypatch, scenes, frames, is_refused):
    for k in range(3):
        folder = write_owner(tmp_path / f"images{k}", k, lambda scene: 0, is_checked=True, scenes=scenes)
        for path in list(folder.glob("train/*/*")):
            for frame in range(1, frames):
                pixels = np.random.default_rng([k, frame, int(path.stem.split("_")[1])]).integers(0, 255, (8, 8, 3))
                Image.fromarray(pixels.astype("uint8")).save(path.with_stem(f"{path.stem[:-1]}{frame}"))
    team = train_owners(tmp_path, [None] * 3, checked=(0, 1, 2))
    sent = []
    add_ridge_sums = owner_pruning.add_ridge_sums
    monkeypatch.setattr(owner_pruning, "add_ridge_sums", lambda *parts: sent.append(parts) or add_ridge_sums(*parts))
    outcomes = team.run(ask(**RELABEL))
    refusals = [one for one in outcomes if "no more training scenes than there are features (48)" in str(one)]
    assert (len(refusals), len(sent)) == ((3, 0) if is_refused else (0, 3))
    if is_refused:
        team.finish(ask(wrong_labels="relabel"))
