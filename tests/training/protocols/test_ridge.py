"""``--protocol ridge``: every worker has the regression of all data in one place."""

import dataclasses

import numpy as np
import pytest
import torch
from sklearn.datasets import make_classification
from sklearn.linear_model import Ridge as CentralRidge
from sklearn.preprocessing import StandardScaler
from torch.testing._internal.distributed.fake_pg import FakeStore

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.scoring.retrain import mask_samples, train_replicas
from decentralized.storage.run_files import read_json, read_summary
from decentralized.training.protocols import load_protocol
from decentralized.training.protocols.ridge import Sums, solve_ridge
from decentralized.training.protocols.ridge_penalty import PENALTIES
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from tests.command import refused

CONFIG = Config(
    protocol="ridge", trainable="head", mode="base", num_workers=7, alpha=0.05, min_shard=1, max_train=400, epochs=1
)


@pytest.fixture(autouse=True)
def cache(tmp_path_factory, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.getbasetemp() / "cache"))


def train(config: Config):
    """Return the job and its fleet after the last round."""
    job = build(config)
    fleet = job.make_fleet()
    for event in load_protocol("ridge").run(fleet, job):
        assert event.messages > 0
    return job, fleet


@pytest.mark.slow
@pytest.mark.parametrize(("mode", "workers"), [("base", 7), ("exponential_one_peer", 8), ("all", 5)])
def test_every_worker_has_the_solution_of_all_data(mode, workers):
    """However skewed the shards are; scikit-learn solves it with the same penalty."""
    job, fleet = train(dataclasses.replace(CONFIG, mode=mode, num_workers=workers))
    assert (fleet.rows_RD - fleet.rows_RD[0]).abs().max() < 1e-4 * fleet.rows_RD.abs().max()
    features_nF, labels_n = (part.numpy() for part in job.samples.plain(job.train_ids))
    features_nF, targets_nC = features_nF.astype(float), np.eye(10)[labels_n]
    deviation_F = features_nF.std(0)
    scaled_nF = (features_nF - features_nF.mean(0)) / np.where(deviation_F > 1e-9, deviation_F, np.inf)
    state, found = fleet.layout.state_dict(fleet.rows_RD[0]), []
    for penalty in PENALTIES.tolist():
        central = CentralRidge(alpha=penalty * len(labels_n)).fit(scaled_nF, targets_nC)
        scores_nC = features_nF @ state["weight"].double().numpy().T + state["bias"].double().numpy()
        expected_nC = central.predict(scaled_nF)
        scale = (scores_nC * expected_nC).sum() / (expected_nC**2).sum()
        found.append(np.abs(scores_nC / scale - expected_nC).max())
    assert min(found) < 1e-4


def test_the_expected_error_is_that_of_new_samples():
    rng = np.random.default_rng(0)
    weight_F1, features_nF = rng.normal(size=(20, 1)), rng.normal(size=(4060, 20)) * 3 + 1
    targets_n1 = features_nF @ weight_F1 + rng.normal(size=(4060, 1)) * 2
    features_nF, targets_n1 = torch.from_numpy(features_nF), torch.from_numpy(targets_n1)
    found = solve_ridge(Sums.of_samples(features_nF[:60], targets_n1[:60], torch.ones(60)), 1)
    actual = (features_nF[60:] @ found.weight_CF.T + found.bias_C - targets_n1[60:]).square().mean().item()
    assert found.error_C.item() == pytest.approx(actual, rel=0.4)


def test_outputs_are_scaled_to_probabilities():
    """Of all factors, the one that follows from the sums has nearly the least cross-entropy on new samples."""
    job, fleet = train(dataclasses.replace(CONFIG, max_train=800))
    inputs_mF, targets_m = job.test_samples.plain(torch.arange(len(job.dataset.test_targets_m)))
    state = fleet.layout.state_dict(fleet.rows_RD[0])
    outputs_mC = inputs_mF @ state["weight"].T + state["bias"]
    losses = [torch.nn.functional.cross_entropy(factor * outputs_mC, targets_m) for factor in (0.25, 0.5, 1, 2, 4)]
    assert losses[2] < 1.1 * min(losses) and losses[2] < 0.7 * min(losses[0], losses[-1])


@pytest.mark.slow
@pytest.mark.parametrize("flags", [{}, dict(mode="ring"), dict(mode="ring", max_rounds=3, class_weights="balanced")])
def test_the_derivative_is_that_of_finite_differences(flags):
    job, fleet = train(dataclasses.replace(CONFIG, **flags, dtype="float64"))
    assert load_protocol("ridge").rounds(job) == flags.get("max_rounds") or "max_rounds" not in flags
    gradient_ND = torch.randn(fleet.rows_RD.shape, generator=torch.manual_seed(0), dtype=torch.float64)
    slopes_n = load_protocol("ridge").differentiate(job, gradient_ND)
    assert torch.equal(slopes_n != 0, torch.isin(torch.arange(len(slopes_n)), job.train_ids))
    ids, step = job.train_ids[::100], 1e-4
    weights_Mn = torch.ones(2 * len(ids), len(slopes_n), dtype=torch.float64)
    weights_Mn[torch.arange(len(ids)), ids] += step
    weights_Mn[torch.arange(len(ids)) + len(ids), ids] -= step
    replicas = job.make_fleet(weights_Mn)
    assert len(list(load_protocol("ridge").run(replicas, job))) == 1
    values_M = (replicas.rows_RD.view(len(weights_Mn), *gradient_ND.shape) * gradient_ND).sum((1, 2))
    up, down = values_M.chunk(2)
    assert torch.allclose(slopes_n[ids], (up - down) / (2 * step), rtol=1e-5, atol=1e-7)
    both = load_protocol("ridge").differentiate(job, torch.stack([gradient_ND, -gradient_ND]))
    assert torch.allclose(both, torch.stack([slopes_n, -slopes_n]))


def test_values_are_predicted_as_by_scikit_learn(tmp_path):
    rng = np.random.default_rng(0)
    inputs_nF = rng.normal(size=(300, 8)).astype("float32")
    targets_n = inputs_nF @ rng.normal(size=8) + 5 + 0.1 * rng.normal(size=300)
    flags = dict(protocol="ridge", num_workers=3, results_dir=tmp_path, quiet=True)
    run = dl.train((inputs_nF, targets_n.astype("float32")), **flags)
    central = CentralRidge(alpha=1e-3).fit(inputs_nF[:200], targets_n[:200])
    error = np.abs(run.predict(inputs_nF) - targets_n).mean()
    assert error < 2 * np.abs(central.predict(inputs_nF) - targets_n).mean() + 0.1


@pytest.mark.parametrize("max_rounds", [1, None])
def test_a_worker_without_samples_has_an_empty_layer_until_it_hears_of_some(max_rounds):
    job = build(dataclasses.replace(CONFIG, max_rounds=max_rounds))
    alone = int(job.topology.mixing(0).diagonal().argmax())  # it has no partner in the first round
    weights_1n = mask_samples(job.sample_weights_n, [job.shards[alone].tolist()])
    rows_ND = train_replicas(job, load_protocol(job.config).rounds(job), weights_1n).rows_RD
    assert rows_ND.isfinite().all() and bool(rows_ND[alone].any()) == (max_rounds is None)


@pytest.mark.release
def test_scores_predict_retraining(tmp_path):
    words = ["--protocol", "ridge", "--max_train", "1000", "--num_workers", "6", "--quiet", "--no-plots"]
    words += ["--results_dir", str(tmp_path), "--run_name", "a", "--audit", "--audit_fraction", "0.01"]
    words += ["--audit_groups", "16", "--audit_queries", "8"]
    assert main_pruned.main(words) == 0
    record = read_json(tmp_path / "a" / "audit.json")
    assert set(record["methods"]) == {"random", "cascade"} and record["methods"]["cascade"]["lds"] > 0.95
    assert record["queries"]["methods"]["cascade"]["mean"] > 0.97


def test_methods_that_need_steps_are_refused(tmp_path, capsys):
    words = ["--protocol", "ridge", "--max_train", "300", "--quiet", "--no-plots", "--results_dir", str(tmp_path)]
    line = refused(capsys, main_pruned.main([*words, "--pruning_algorithm", "dice"]))
    assert "use cascade" in line


def test_samples_without_weight_do_not_count():
    features_nF, targets_nC = torch.randn(50, 3, generator=torch.manual_seed(0)), torch.rand(50, 2).double()
    weights_n = (torch.arange(50) < 30).double()
    masked, alone = (
        Sums.of_samples(features_nF, targets_nC, weights_n),
        Sums.of_samples(features_nF[:30], targets_nC[:30], torch.ones(30)),
    )
    assert torch.allclose(masked.flatten(), alone.flatten())
    assert torch.equal(Sums.from_vector(masked.flatten(), 4, 2).products_GC, masked.products_GC)


@pytest.mark.slow
def test_the_command_chooses_what_it_needs(tmp_path, capsys):
    words = ["--protocol", "ridge", "--max_train", "300", "--quiet", "--no-plots", "--results_dir", str(tmp_path)]
    assert main.main([*words, "--run_name", "a", "--num_workers", "5"]) == 0
    found = read_summary(tmp_path / "a" / "stage1")
    assert found["test_accuracy"] > 0.6 and found["consensus_distance"] < 1e-3
    assert min(found["worker_test_accuracy"]) == max(found["worker_test_accuracy"]) and found["test_loss"] < 1.5
    line = refused(capsys, main.main([*words, "--run_name", "b", "--trainable", "all"]))
    assert "add --trainable head" in line


@pytest.mark.parametrize("flags", ["--patience 1", "--dp_noise 1", "--ledger x"])
def test_flags_for_a_training_in_steps_are_refused(tmp_path, capsys, flags):
    words = ["--protocol", "ridge", "--max_train", "300", "--quiet", "--no-plots", "--results_dir", str(tmp_path)]
    assert refused(capsys, main.main([*words, *flags.split()]))


@pytest.mark.slow
def test_double_precision(tmp_path):
    words = ["--max_train", "100", "--num_workers", "2", "--quiet", "--no-plots", "--results_dir", str(tmp_path)]
    assert main.main([*words, "--protocol", "ridge", "--dtype", "float64", "--run_name", "a"]) == 0


def test_classes_are_weighted_as_by_scikit_learn(tmp_path):
    inputs_nF, labels_n = make_classification(2000, 10, weights=[0.95], class_sep=0.8, flip_y=0, random_state=0)
    flags = dict(protocol="ridge", class_weights="balanced", workers=4, results_dir=tmp_path, quiet=True)
    run = dl.train((inputs_nF, labels_n), torch.nn.Linear(10, 2), **flags)
    ids = np.concatenate([worker.samples for worker in run.workers])
    weights_m = (len(ids) / (2 * np.bincount(labels_n[ids])))[labels_n[ids]]
    scaled_nF = StandardScaler().fit(inputs_nF[ids], sample_weight=weights_m).transform(inputs_nF)
    central = CentralRidge(alpha=run.summary["penalties"][0] * len(ids))
    expected_nC = central.fit(scaled_nF[ids], np.eye(2)[labels_n[ids]], weights_m).predict(scaled_nF)
    found_nC = run.model(torch.tensor(inputs_nF)).detach().numpy()
    scale = (found_nC * expected_nC).sum() / (expected_nC**2).sum()
    assert np.abs(found_nC / scale - expected_nC).max() < 1e-4 and run.summary["test_balanced_accuracy"] > 0.98


@pytest.mark.slow
def test_a_process_solves_for_its_own_workers():
    job = build(dataclasses.replace(CONFIG, num_workers=6))

    def list_rows():
        job.decisions.clear()
        fleet = job.make_fleet()
        return torch.stack([fleet.rows_RD.clone() for _ in load_protocol("ridge").run(fleet, job)]), {**job.decisions}

    whole, decisions = list_rows()
    torch.distributed.init_process_group("fake", store=FakeStore(), rank=1, world_size=2)
    try:
        part, own_decisions = list_rows()
    finally:
        torch.distributed.destroy_process_group()
    assert torch.equal(part, whole[:, 3:]) and own_decisions == decisions and len(decisions["penalties"]) == 6
    job.decisions["penalties"] = decisions["penalties"][:3]  # as older versions recorded them
    fleet = job.make_fleet()
    assert list(load_protocol("ridge").run(fleet, job)) and torch.equal(fleet.rows_RD, whole[-1])


def test_constant_features_get_no_weight():
    """Whatever rounding leaves of their variance; a feature that varies a little keeps its weight."""
    generator = torch.manual_seed(0)
    signal_n1 = torch.randn(37, 1, generator=generator)
    constants_nF = (5 * torch.randn(1, 40, generator=generator)).expand(37, -1)
    sums = Sums.of_samples(torch.cat([3 + 1e-4 * signal_n1, constants_nF], 1), signal_n1.double(), torch.ones(37))
    weight_F = solve_ridge(Sums.from_vector(sums.flatten() / 12, 42, 1), 12).weight_CF[0]
    assert weight_F[0].item() == pytest.approx(1e4, rel=0.01) and not weight_F[1:].any()


@pytest.mark.slow
def test_python_names_the_methods_that_need_steps(tmp_path):
    run = dl.train("digits", "mlp", protocol="ridge", max_train=200, results_dir=tmp_path, quiet=True)
    for method in ("delete", "dice", "if"):
        with pytest.raises(UsageError, match=f"{method} scores trainings in steps.*use cascade"):
            run.scores(method)
    assert run.scores("cascade").notna().sum() == 200
