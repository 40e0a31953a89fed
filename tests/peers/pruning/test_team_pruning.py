"""Real owners prune together. They are threads here; test_typed_commands.py runs the manual's example in processes."""

import copy
import dataclasses
import json
import shutil
from collections import Counter
from functools import partial
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
import scipy.stats
import torch

from decentralized.attribution import harm
from decentralized.attribution.method import Options, score_samples
from decentralized.peers import disclosure, owner_pruning
from decentralized.peers.__main__ import main
from decentralized.peers.cleaning import clean_folder
from decentralized.peers.exchange.masks import FixedPoint
from decentralized.peers.exchange.pools import LinkedPool, TeamRefusal
from decentralized.peers.exchange.post import TURN
from decentralized.peers.learning import team_scores
from decentralized.peers.learning.own_rounds import count_rounds
from decentralized.peers.owner_pruning import prune_together, publish_pruning
from decentralized.peers.pruning import team_verdict
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.peers.pruning.validation_folds import Validation, deal_own_samples
from decentralized.pruning.choosing.stored_harm import examine_run
from decentralized.pruning.rules import triage
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.scoring.shard_weights import is_weighted
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import REWEIGHTED
from decentralized.storage.run_files import read_partition
from decentralized.training.prediction.trained_model import open_model
from decentralized.utils.errors import UsageError, WrongScores
from decentralized.utils.statistics import paired_interval
from decentralized.visualization import runs
from decentralized.visualization.report import write_report
from decentralized.workers.derivatives import Derivatives
from tests.command import load, read_files, refused
from tests.peers.memory_links import make_memory_links
from tests.peers.teams import Killed, SmallTeam, make_patients

pytestmark = pytest.mark.filterwarnings("ignore:scores of 'if' may be", "ignore:the model always gives the same")
FLAGS = "--model mlp_smooth --epochs 8 --local_steps 4 --lr 0.1"
CLASSES = np.array(["=fox", "hare", "lynx"])
AUTO, HALF, CASCADE = Pruning("if", "auto"), Pruning("if", "0.5"), Pruning("cascade", "auto")


def make_animals(k, checked=31, is_confused=True):
    """Return the table of owner k. The first two owners take the hares of their training rows for foxes."""
    rng = np.random.default_rng(k)
    split = np.repeat(["val", "test", "train"], [checked, 30, 100 - 10 * k])
    classes = np.arange(len(split)) % 3
    table = pd.DataFrame(rng.normal(6 * np.eye(3)[classes]).round(3), columns=list("xyz"))
    if is_confused and k < 2:
        classes[(classes == 1) & (split == "train")] = 0
    return table.assign(split=split, label=CLASSES[classes])


def train_team(folder, tables, flags=FLAGS, **terms):
    team = SmallTeam(folder, tables, flags, **terms)
    with pytest.MonkeyPatch.context() as patch:  # these take most of the time, and a pruning reads neither
        patch.setattr("decentralized.peers.learning.own_results.write_label_check", lambda *_, **__: None)
        patch.setattr("decentralized.extras.simple_models.simple_comparison.compare_with_simple_models", lambda *_: {})
        team.finish("train", flags={"personal": False})
    return team


def copy_team(team, folder):
    twin = copy.copy(team)
    twin.runs = [RunFolder(shutil.copytree(run.path, folder / run.path.name)) for run in team.runs]
    twin.links = make_memory_links(len(team.runs))
    return twin


def ask(pruning):
    return partial(prune_together, pruning=pruning)


def prune(team, pruning=AUTO, **options):
    """Prune, and return each owner's lines and the evidence of all owners' samples."""
    evidence = {}
    place_samples = triage.place_samples

    def keep_evidence(own, features_mF):
        evidence[own.worker.iloc[0]] = own
        return place_samples(own, features_mF)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(triage, "place_samples", keep_evidence)
        owners = team.finish(ask(pruning), **options)
    joined = pd.concat([evidence[k] for k in sorted(evidence)], ignore_index=True)
    return ["\n".join(publish_pruning(owner, pruning)) for owner in owners], joined


def read_results(team, pruning, names=("model.safetensors", "selection.json", "verdict.json")):
    return [(run.path / pruning.name / name).read_bytes() for run in team.runs for name in names]


def simulate(team):
    job = team.simulate().job
    return RecordedRun(job, count_rounds(job))


def assert_same_scores(scores_m, run, method):
    expected_m = score_samples(method, run, Options(is_weighted=is_weighted(run.job.config)))[run.job.train_ids].numpy()
    np.testing.assert_allclose(scores_m, expected_m, rtol=0, atol=1e-4 * np.abs(expected_m).max())


@pytest.fixture(scope="module")
def trained(tmp_path_factory):
    return train_team(tmp_path_factory.mktemp("trained"), [make_animals(k) for k in range(3)])


@pytest.fixture
def team(trained, tmp_path):
    return copy_team(trained, tmp_path / "results")


@pytest.fixture(scope="module")
def pruned(trained, tmp_path_factory):
    team = copy_team(trained, tmp_path_factory.mktemp("pruned"))
    team.lines, team.evidence = prune(team)
    return team


# ---- the command ----------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_stage_1_stays_and_both_trainings_have_its_start_and_its_rounds(trained, pruned):
    sizes = []
    for k, run in enumerate(pruned.runs):
        assert sorted(read_files(run.stage1.path).values()) == sorted(read_files(trained.runs[k].stage1.path).values())
        stages = [run.stage1, *(RunFolder(run.path / AUTO.name / name) for name in ("pruned", "random"))]
        curves = [stage.read_evaluations() for stage in stages]
        assert len({(lines[0]["val_loss"], lines[-1]["round"]) for lines in curves}) == 1
        whole, kept, drawn = (set(read_partition(stage)[k]) for stage in stages)
        assert whole - kept == set(pd.read_csv(run.path / AUTO.name / "removed.csv").id)
        assert drawn < whole  # also where nothing harms: the control must not know whose data are bad
        sizes.append((len(kept), len(drawn)))
    assert len(set(np.sum(sizes, axis=0))) == 1
    assert write_report(run.path).is_file() and runs.main([run.path.parent]) == 0


@pytest.mark.slow
def test_owners_with_other_flags_are_told_before_any_work_and_can_repeat(team):
    phases = set()
    errors = team.run(
        lambda owner: prune_together(owner, HALF if owner.post.me else AUTO),
        watch=lambda k, moment, place, *_: phases.add(place.phase),
    )
    assert all(f"bonn: {AUTO.flags}; graz, lyon: {HALF.flags}" in str(error) for error in errors)
    assert phases == {TURN}
    prune(team, HALF)
    kept = [load(run.path / HALF.name / "verdict.json")["own"]["training_samples"][1] for run in team.runs]
    assert kept == [50, 45, 40]


@pytest.mark.slow
def test_an_owner_may_interrupt_its_request_and_correct_it(team, pruned):
    wishes = [HALF, AUTO, AUTO]

    def interrupt(k, moment, *_):
        if wishes[k] == HALF and moment == "received":
            wishes[k] = AUTO
            raise Killed

    team.finish(lambda owner: prune_together(owner, wishes[owner.post.me]), watch=interrupt)
    assert read_results(team, AUTO) == read_results(pruned, AUTO)


@pytest.mark.slow
def test_all_owners_get_the_same_verdict_on_whose_data_harm(tmp_path):
    tables = [make_animals(k, is_confused=False) for k in range(3)]
    is_trained = tables[2].split == "train"
    tables[2].loc[is_trained, "label"] = np.roll(tables[2].label[is_trained], 1)
    team = train_team(tmp_path, tables)
    lines, _ = prune(team, Pruning("if", "1"))
    assert all("the data of owner lyon harm the others" in said for said in lines)
    profiles = [pd.read_csv(run.worker_table_path) for run in team.runs]
    for k, table in enumerate(profiles):
        own_columns = ["suspect_share", "main_classes", "advice", "reason"]
        pd.testing.assert_frame_equal(table.drop(columns=own_columns), profiles[0].drop(columns=own_columns))
        assert table.drop(index=k)[own_columns].isna().all(axis=None) and table.main_classes.notna()[k]
        assert (table.advice[k] == "keep") == (k != 2)
    run = simulate(team)
    scores_n = score_samples("if", run)
    expected = [scores_n[shard].sum() for shard in run.job.shards]
    np.testing.assert_allclose(pd.read_csv(team.runs[0].worker_table_path).score, expected, rtol=1e-3)


@pytest.mark.slow
def test_drawn_validation_rows_do_not_vouch_for_their_owner(tmp_path):
    tables = [make_animals(k, checked=0, is_confused=False) for k in range(3)]
    tables[2]["label"] = np.roll(tables[2].label, 1)
    team = train_team(tmp_path, tables, f"{FLAGS} --val_fraction 0.3")
    lines, _ = prune(team, Pruning("if", "1"))
    assert all("the data of owner lyon harm the others" in said for said in lines)
    run = simulate(team)
    job = run.job
    others_ids = job.val_ids[: 30 + 27]
    scores_n = score_samples("if", RecordedRun(dataclasses.replace(job, val_ids=others_ids), run.rounds))
    score = pd.read_csv(team.runs[0].worker_table_path).score[2]
    assert score == pytest.approx(float(scores_n[job.shards[2]].sum()), rel=1e-3)


@pytest.mark.slow
def test_with_clean_labels_nothing_is_trained(tmp_path):
    team = train_team(tmp_path, [make_animals(k, is_confused=False) for k in range(3)])
    lines, _ = prune(team)
    assert all("nothing was removed" in text and text.endswith("stage1/model.safetensors") for text in lines)
    assert all("none was removed as harmful" in text and "with 93 validation samples" in text for text in lines)
    assert not list(tmp_path.glob("results/*/pruning_*/pruned"))


@pytest.mark.parametrize("flags, terms, reason", [
    ("--pruning_algorithm dice", {}, "cannot prune by dice"),
    *((f"--train_ratio {share}", {}, "use auto, or a share") for share in ("0", "1.5", "nan", "half")),
    ("", {"has_scores": False}, "--no_scores"),
    ("", {"epsilon": 3.0, "classes": ["a", "b"]}, "--epsilon"),
    ("", {}, "no finished run"),
])  # fmt: skip
def test_bad_requests_are_one_line(tmp_path, monkeypatch, capsys, flags, terms, reason):
    monkeypatch.chdir(tmp_path)
    private_flags = "--dataset_name imagefolder --model resnet18 --pretrained --image_size 32"
    SmallTeam(tmp_path, ["images"] * 3, private_flags if "epsilon" in terms else "", **terms)
    assert reason in refused(capsys, main(f"prune team.json --key keys/bonn.key {flags}"))


@pytest.mark.slow
@pytest.mark.parametrize("flags, reason", [
    ("--label_column pulse --epochs 1", "single-label"),
    ("--protocol ridge --model linear", "ridge"),
    ("--protocol local --epochs 1", "no averaged model"),
])  # fmt: skip
def test_unsuitable_runs_are_refused_without_the_others(tmp_path, flags, reason):
    team = train_team(tmp_path, [make_patients(k) for k in range(2)], f"--model mlp {flags}")
    with pytest.raises(UsageError, match=reason):
        team.finish(ask(HALF), owners=[0])


@pytest.mark.slow
def test_a_begun_pruning_comes_first_and_a_cleaned_run_has_none(team):
    def stop(k, moment, place, *_):
        if place.phase > TURN:
            raise EOFError

    errors = team.run(ask(AUTO), watch=stop)
    k = next(k for k, error in enumerate(errors) if isinstance(error, EOFError))
    for command, reason in (ask(HALF), f"finish it with {AUTO.flags}"), ("score", "finish it with 'prune'"):
        with pytest.raises(UsageError, match=reason):
            team.finish(command, owners=[k])
    with pytest.raises(UsageError, match="finish it with 'prune'"):
        clean_folder(team.team, team.names[k], team.runs[k].path, is_forced=False)
    clean_folder(team.team, team.names[k], team.runs[k].path, is_forced=True)
    with pytest.raises(UsageError, match="deleted by 'clean'"):
        team.finish(ask(AUTO), owners=[k])


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["impossible", "second derivatives"])
def test_all_owners_refuse_wrong_scores_and_can_still_prune(team, monkeypatch, reason):
    def refuse_at_one_owner(derivatives, *arguments):
        if derivatives.fleet.owned.start == 1:
            raise WrongScores("they differ")
        return trusted(derivatives, *arguments)

    trusted, differentiate = Derivatives._trusted, team_scores.differentiate_run
    if reason == "impossible":
        monkeypatch.setattr(team_scores, "differentiate_run", lambda *arguments: 1e4 * differentiate(*arguments))
    else:
        monkeypatch.setattr(Derivatives, "_trusted", refuse_at_one_owner)
    for command in "score", "score", ask(CASCADE):
        assert all(isinstance(error, TeamRefusal) and reason in str(error) for error in team.run(command))
    assert not any(run.list_scores() for run in team.runs)
    team.finish(ask(AUTO))


# ---- the scores -----------------------------------------------------------------------------------------------------


def test_scores_and_harm_equal_a_simulations_on_the_same_shards_and_folds(pruned, monkeypatch):
    run = simulate(pruned)
    assert_same_scores(pruned.evidence.score.to_numpy(copy=True), run, "if")
    validation = Validation([31] * 3, is_checked=True)
    folds_v = np.concatenate([deal_own_samples(validation, k, run.job.config.seed) for k in range(3)])
    monkeypatch.setattr(harm.Team, "deal_folds", lambda _, v: harm.Folds(10, v, torch.from_numpy(folds_v)))
    config = SimpleNamespace(**vars(run.job.config), target="nodes")
    result = examine_run(SimpleNamespace(job=run.job, run=run, config=config))
    assert result.is_harmful_m.sum() > 40 and result.is_helpful_m.any()
    np.testing.assert_array_equal(result.is_harmful_m, pruned.evidence.is_harmful)
    np.testing.assert_array_equal(result.is_helpful_m, pruned.evidence.is_helpful)


def test_the_verdict_names_a_change_of_the_weights(pruned, tmp_path):
    team = train_team(tmp_path, [make_animals(k) for k in range(3)], f"{FLAGS} --worker_weights equal")
    assert all(REWEIGHTED in text and "no sample was found" not in text for text in prune(team)[0])
    assert not any(REWEIGHTED in text for text in pruned.lines)


@pytest.mark.slow
def test_cascade_takes_the_scores_of_score_which_may_follow_a_pruning(pruned, tmp_path):
    team = copy_team(pruned, tmp_path)
    team.finish("score")
    phases = set()
    _, evidence = prune(team, CASCADE, watch=lambda k, moment, place, *_: phases.add(place.phase % TURN))
    assert owner_pruning.CASCADE not in phases
    np.testing.assert_array_equal(evidence.score, team.read_scores())
    assert_same_scores(evidence.score.to_numpy(copy=True), simulate(team), "cascade")
    assert evidence.is_harmful.sum() == pruned.evidence.is_harmful.sum()
    team.finish("train", "score", ask(AUTO), ask(CASCADE), owners=[1], watch=lambda *_: pytest.fail("it is done"))


@pytest.mark.slow
def test_few_validation_samples_refuse_auto_and_a_share_skips_the_test(tmp_path):
    team = train_team(tmp_path, [make_animals(k, checked=0) for k in range(3)], "--epochs 4 --protocol fedavg")
    for error in team.run(ask(AUTO)):
        assert isinstance(error, TeamRefusal) and "needs 25 validation samples outside any one owner" in str(error)
    lines, evidence = prune(team, HALF)
    assert "drawn from the training data" in lines[0] and "no sample was tested" in lines[0]
    assert not evidence.is_harmful.any()


@pytest.mark.slow
def test_only_checked_samples_judge_a_pruning_but_all_judge_score(tmp_path):
    team = train_team(tmp_path, [make_animals(0, checked=0), make_animals(1), make_animals(2)])
    team.finish("score")
    run = simulate(team)
    with run.judged_by(torch.cat([share.val_ids for share in run.job.shares[1:]])):
        for pruning in AUTO, CASCADE:
            lines, evidence = prune(team, pruning)
            assert "only against the 62 validation samples that owners gave (graz 31, lyon 31)" in lines[0]
            assert_same_scores(evidence.score.to_numpy(copy=True), run, pruning.method)
    assert_same_scores(team.read_scores(), run, "cascade")


@pytest.mark.slow
def test_a_class_without_validation_samples_and_a_failed_label_check_are_said(tmp_path, monkeypatch):
    def fail(*_, **__):
        raise UsageError("too little memory")

    tables = [make_animals(k, checked=45).query("split != 'val' or label != '=fox'") for k in range(3)]
    team = train_team(tmp_path, tables)
    monkeypatch.setattr("decentralized.peers.pruning.own_choice.judge_labels", fail)
    lines, evidence = prune(team)
    assert "never count as harmful: =fox" in lines[0] and "without the label check: too little memory" in lines[0]
    assert not evidence.is_harmful[evidence.label == 0].any()


# ---- the verdict ----------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_the_verdict_is_that_of_the_model_files_on_the_pooled_test_samples(pruned, tmp_path):
    tests = pd.concat([make_animals(k).query("split == 'test'") for k in range(3)])
    folder = pruned.runs[0].path / AUTO.name
    tests.to_csv(path := str(tmp_path / "tests.csv"), index=False)
    models = open_model(pruned.runs[0].path), open_model(folder)
    probabilities = np.stack([model.probabilities(model.decode([path])).numpy() for model in models])
    hits = CLASSES[probabilities.argmax(2)] == tests.label.to_numpy()
    losses = -np.log(probabilities[:, tests.label.to_numpy()[:, None] == CLASSES])
    ends = scipy.stats.ttest_rel(losses[1], losses[0]).confidence_interval()
    for k, run in enumerate(pruned.runs):
        verdict = load(run.path / AUTO.name / "verdict.json")
        assert verdict["team"]["accuracies"][:2] == pytest.approx(hits.mean(1))
        assert verdict["team"]["losses"][:2] == pytest.approx(losses.mean(1), abs=1e-4)
        assert verdict["own"]["accuracies"][:2] == pytest.approx(hits[:, 30 * k : 30 * k + 30].mean(1))
        accuracy, loss = verdict["over_stage1"]["accuracy"], verdict["over_stage1"]["loss"]
        assert (accuracy["mean"], accuracy["low"], accuracy["high"]) == pytest.approx(paired_interval(*hits[::-1]))
        assert (loss["low"], loss["high"]) == pytest.approx(tuple(ends), abs=1e-4)
        assert pruned.lines[k].count("better than") == 2
    removed = pd.read_csv(folder / "removed.csv")
    assert set(removed.label) == {"'=fox"} and removed.source.str.startswith("bonn.csv, line").all()
    assert (removed.score[removed.reason == "harmful"] < 0).all()


@pytest.mark.slow
def test_a_frozen_network_and_a_tiny_share_give_a_model_that_opens(tmp_path):
    team = train_team(tmp_path, [make_animals(k) for k in range(2)], f"{FLAGS} --trainable head")
    pruning = Pruning("if", "0.001")
    prune(team, pruning)
    folder = team.runs[0].path / pruning.name
    assert load(folder / "verdict.json")["own"]["training_samples"] == [100, 2, 2]
    model = open_model(folder)
    assert model.outputs(model.decode([str(team.paths[0])])).isfinite().all()


@pytest.mark.slow
def test_test_labels_decide_nothing(pruned, tmp_path):
    tables = [make_animals(k) for k in range(3)]
    for table in tables:
        table.loc[table.split == "test", "label"] = table.label.shift(1)
    team = train_team(tmp_path, tables)
    lines, evidence = prune(team)
    pd.testing.assert_frame_equal(evidence, pruned.evidence, check_exact=True)
    assert read_results(team, AUTO, ["selection.json"]) == read_results(pruned, AUTO, ["selection.json"])
    # With these test labels the model seems to guess, so the team gets no verdict on owners.
    assert all("no verdict on harmful owners: the model is no better than guessing" in said for said in lines)
    assert pd.read_csv(team.runs[0].worker_table_path).score.isna().all()


# ---- messages and faults --------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_two_prunings_send_only_what_is_listed_and_use_no_mask_twice(tmp_path, monkeypatch):
    masks = Counter()
    draw_mask = FixedPoint.draw_mask

    def count_mask(form, secret, name, count):
        masks[secret, name] += 1
        return draw_mask(form, secret, name, count)

    monkeypatch.setattr(FixedPoint, "draw_mask", count_mask)
    team = train_team(tmp_path, [make_animals(k) for k in range(3)], secure_aggregation=True)
    sent = {}
    fold_sums = {1: [], 2: []}
    add = LinkedPool.add

    def keep_sum(pool, *arguments):
        total = add(pool, *arguments)
        turn, phase = divmod(pool.post.place.phase, TURN)
        if pool.post.me == 0 and phase == owner_pruning.INFLUENCE:
            fold_sums[turn].append(total.tolist())
        return total

    def keep_message(k, moment, place, messages, senders):
        if moment == "before" and messages:
            sent.setdefault(place, {})[k] = next(iter(messages.values()))

    monkeypatch.setattr(LinkedPool, "add", keep_sum)
    team.finish(ask(AUTO), ask(HALF), "score", watch=keep_message)
    assert set(masks.values()) == {2}  # by the two owners who share it
    assert fold_sums[1] == fold_sums[2] and len(fold_sums[1]) == 37  # a further sum needs a line in disclosure.py

    mask_names = {name for _, name in masks}
    fields = set()
    eigenvectors = 0
    for place, messages in sent.items():
        if f"{tuple(place)} 0" in mask_names:
            assert len(set(map(len, messages.values()))) == 1  # although the owners differ in size
        elif list(messages) == [0]:
            eigenvectors += 1
        else:
            fields.update(*map(json.loads, messages.values()))
    of_verdict = {"score", "variance", "misfit"}
    assert fields == {"flags", "has_checked_samples", "has_scores", "is_current", "samples", *of_verdict}
    assert eigenvectors == 4


def test_check_lists_the_messages_of_a_pruning(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    SmallTeam(tmp_path, [make_patients(0), make_patients(1)])
    assert main("check team.json --dataset_path bonn.csv --offline") == 0
    said = capsys.readouterr().err
    assert all(item in said for item in (*disclosure.MASKED_IN_PRUNING, "how many samples you keep", "can reveal"))


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("pruning", [AUTO, CASCADE], ids=["if", "cascade"])
def test_owners_that_are_killed_in_every_phase_end_with_the_same_bits(team, tmp_path, pruning):
    undisturbed = copy_team(team, tmp_path / "undisturbed")
    places = set()
    undisturbed.finish(ask(pruning), watch=lambda k, moment, place, *_: places.add(place))
    kills = set()
    for phase in {place.phase for place in places}:
        of_phase = sorted(place for place in places if place.phase == phase)
        points = ("before", of_phase[0]), ("received", of_phase[len(of_phase) // 2]), ("written", of_phase[-1])
        kills |= {((phase + k) % 3, *point) for k, point in enumerate(points)}
    assert len(kills) >= 3 * 6

    def kill(k, moment, place, *_):
        if (k, moment, place) in kills:
            kills.remove((k, moment, place))
            raise Killed

    team.finish(ask(pruning), watch=kill, flags={"checkpoint_every": 2})
    assert not kills and read_results(team, pruning) == read_results(undisturbed, pruning)
    team.finish("score")  # the checkpoints of stage 2 have deleted nothing of stage 1's journal


@pytest.mark.slow
def test_auto_hands_back_stage_1_if_the_teams_validation_samples_say_so(team, pruned, monkeypatch):
    seen = []
    monkeypatch.setattr(team_verdict, "should_fall_back", lambda sums: seen.append(sums) or True)
    lines, _ = prune(team)
    assert len(set(seen)) == 1 and seen[0].samples == len(team.simulate().job.val_ids)
    for run, output in zip(team.runs, lines, strict=True):
        assert "auto keeps stage 1" in output and f"model: {run.stage1.model_path}" in output
        assert pd.read_csv(run.path / AUTO.name / "removed.csv").empty
        assert not RunFolder(run.path / AUTO.name).model_path.exists()
    assert all("auto keeps" not in output for output in pruned.lines)
