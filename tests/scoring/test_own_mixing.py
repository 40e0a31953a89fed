"""Scores follow the mixing that an algorithm really applies, or refuse it in one line."""

from __future__ import annotations

import numpy as np
import pytest
import torch
from scipy import sparse

import decentralized as dl
from decentralized import main_pruned
from decentralized.attribution.adjoint import multiply_by_applied_weights
from decentralized.attribution.cascade import score_edges
from decentralized.attribution.dice import score_centred_pairs
from decentralized.attribution.method import Options, score_samples
from decentralized.communication.linear_round import Line, Nonlinear
from decentralized.scoring.retrain import mask_samples, retrain, train_replicas
from decentralized.storage.run_files import read_json
from decentralized.training.protocols import load_protocol
from decentralized.training.protocols.gossip import Gossip
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import PROTOCOLS
from tests.command import refused
from tests.pages import read_blocks
from tests.peers.teams import SmallTeam, make_patients
from tests.runs import digits_job, recorded

pytestmark = pytest.mark.filterwarnings("ignore")

TINY = {"model": "mlp", "num_workers": 4, "epochs": 2, "max_train": 150}
[TRUST] = [block for block in read_blocks("docs/manual/own-ideas.md") if "class Trust" in block]


def make_lazy(W):
    return sparse.csr_array((W + sparse.eye_array(W.shape[0])) / 2)


class LazyByMixing(Gossip):
    def mixing(self, job, r):
        return make_lazy(super().mixing(job, r))


class LazyByMatrix(Gossip):
    def after(self, job, r, W, lr):
        return (Line("rows", rows=make_lazy(W)),)


class LazyByLines(Gossip):
    def after(self, job, r, W, lr):
        return Line("average", rows=W), Line("rows", rows=0.5, average=0.5)


class Mute(Gossip):
    def after(self, job, r, W, lr):
        return (Line("rows", rows=1),)


class Shapeless(Gossip):
    def after(self, job, r, W, lr):
        return (Nonlinear("rows", lambda fleet, rows: rows.mean(0)),)


@pytest.fixture(autouse=True)
def register_algorithms(monkeypatch):
    page = {"Gossip": Gossip, "__name__": "page"}
    exec(TRUST.partition("trusting =")[0], page)  # noqa: S102
    for algorithm in (LazyByMixing, LazyByMatrix, LazyByLines, Mute, Shapeless, page["Trust"]):
        monkeypatch.setitem(PROTOCOLS, algorithm.__name__, algorithm)


def prune(tmp_path, *words):
    flags = [word for name, value in TINY.items() for word in (f"--{name}", str(value))]
    return main_pruned.main([*flags, "--results_dir", str(tmp_path), "--run_name", "run", "--no-plots", *words])


def test_a_lazy_rule_has_the_same_scores_however_it_is_written():
    def score(protocol):
        run = recorded(digits_job(protocol=protocol, **TINY))
        scores_n = score_samples("dice", run, Options(is_centred=True))
        return scores_n, score_centred_pairs(run, "loss"), score_edges(run).helped_TE

    expected = score("LazyByMixing")
    torch.testing.assert_close(score("LazyByMatrix"), expected)
    torch.testing.assert_close(score("LazyByLines"), expected)


def test_workers_that_hear_nothing_get_zero():
    table_NN = score_centred_pairs(recorded(digits_job(protocol="Mute")), "loss")
    assert torch.equal(table_NN != 0, torch.eye(len(table_NN), dtype=torch.bool))


@pytest.mark.parametrize("flags", [{}, {"order": "cta"}, *({"protocol": name} for name in ("qg", "d2", "tracking"))])
def test_gossip_applies_the_weights_of_its_graph(flags):
    job = digits_job(**flags)
    plan = load_protocol(job.config).plan(job, 1)
    applied_NN = multiply_by_applied_weights(plan.linear, torch.eye(job.config.num_workers, dtype=torch.float64)).T
    np.testing.assert_allclose(applied_NN, plan.mixing.toarray(), atol=1e-12)


@pytest.mark.parametrize("words", ["--pruning_algorithm dice", "--pruning_algorithm cascade", "--edges"])
def test_a_nonlinear_rule_is_refused_before_the_training(tmp_path, capsys, words):
    assert "Nonlinear line" in refused(capsys, prune(tmp_path, "--protocol", "Trust", *words.split()))
    assert not list(tmp_path.rglob("summary.json"))


@pytest.mark.slow
def test_the_other_methods_score_and_audit_a_nonlinear_rule(tmp_path):
    run = dl.train("digits", protocol="Trust", results_dir=tmp_path, quiet=True, **TINY)
    assert set(run.audit(audit_groups=3, audit_queries=2).index) == {"delete", "if", "random"}
    assert run.explain([0]).attrs["method"] == "kfac"
    for method, flags in ("cascade", {}), ("dice", {"score_formula": "centred"}), ("dice", {}):
        with pytest.raises(UsageError, match="Nonlinear line"):
            run.scores(method, **flags)


def test_retrainings_in_one_fleet_do_not_hear_each_other():
    job = digits_job(protocol="Trust")
    masks_Mn = mask_samples(job.sample_weights_n, [[], job.shards[0].tolist()])
    apart_M = torch.cat([retrain(job, 3, mask_1n, "nodes") for mask_1n in masks_Mn.split(1)])
    torch.testing.assert_close(retrain(job, 3, masks_Mn, "nodes"), apart_M)


def test_a_function_that_returns_another_shape_is_refused():
    job = digits_job(protocol="Shapeless")
    with pytest.raises(UsageError, match="must return a tensor of the shape"):
        retrain(job, 1, job.sample_weights_n[None], "nodes")


def test_if_prunes_and_is_audited_under_robust_aggregation(tmp_path):
    pruning = "--aggregation clipped --pruning_algorithm if --train_ratio 0.8 --no-control"
    assert prune(tmp_path, *pruning.split(), "--audit", "--audit_groups", "3", "--audit_queries", "0") == 0
    assert set(read_json(tmp_path / "run/audit.json")["methods"]) == {"if", "random"}
    assert len(list(tmp_path.glob("run/stage2_if*/summary.json"))) == 1


@pytest.mark.parametrize("flags", [{"aggregation": "median"}, {"aggregation": "clipped", "byzantine": "1:noise"}])
def test_robust_retrainings_side_by_side_equal_single_ones(flags):
    job = digits_job(**TINY, **flags)
    weights_Mn = mask_samples(job.sample_weights_n, [shard.tolist() for shard in job.shards[:3]])
    alone = [train_replicas(job, 2, weights_1n).rows_RD for weights_1n in weights_Mn.split(1)]
    torch.testing.assert_close(train_replicas(job, 2, weights_Mn).rows_RD, torch.cat(alone))


@pytest.mark.parametrize("flags", [{"protocol": "fedasync"}, {"aggregation": "median", "byzantine": "1:noise"}])
def test_if_reads_the_model_of_the_run_and_not_the_mean_of_all_workers(flags):
    job = digits_job(**flags)
    run = recorded(job, is_differentiated=False)
    layer = run.last_layer(torch.ones(run.num_workers))
    loss = torch.nn.functional.cross_entropy(layer.head(layer.val_features), layer.val_targets)
    fleet = train_replicas(job, run.rounds, job.sample_weights_n[None])
    expected = fleet.evaluate(job.samples, job.val_ids, load_protocol(job.config).model(fleet))["loss"]
    assert loss.item() == pytest.approx(expected.item())


@pytest.mark.slow
def test_a_team_refuses_a_nonlinear_line(tmp_path):
    flags = "--model linear --protocol Trust"
    errors = SmallTeam(tmp_path, [make_patients(k) for k in range(2)], flags).run("train")
    assert all("a team cannot train with a Nonlinear line" in str(error) for error in errors) and len(errors) == 2
