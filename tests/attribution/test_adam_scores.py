"""Scores of runs by Adam and AdamW: against finite differences of the whole training, autograd and retraining."""

import json
from types import SimpleNamespace

import pytest
import torch

from decentralized import main_pruned
from decentralized.attribution.adjoint import Adjoint, compute_gradient_adjoint, differentiate_adam_step
from decentralized.attribution.cascade import differentiate_run
from decentralized.attribution.method import Options, compute_objective, score_samples
from decentralized.attribution.trajectory import Step
from tests.runs import digits_job, finite_difference, recorded

# Finite differences need a gradient's sign to stay where it is: eps smooths where it is nearly 0.
SMOOTH = dict(model="mlp_tiny", max_train=200, batch_size=16, epochs=4, lr=0.01, eps=1e-3, scheduler="cosine")
CASES = {
    "adam": dict(optimizer="adam", local_steps=2),
    "adamw": dict(optimizer="adamw", mode="exponential_one_peer", init="per_worker"),
    "default eps": dict(optimizer="adamw", eps=1e-8),
    "no first moment": dict(optimizer="adam", momentum=0.0),
    "batched": dict(optimizer="adam", engine="vmap", model="mlp_smooth"),
    "threads": dict(optimizer="adamw", engine="threads", threads=2, model="cnn_smooth", channels_last=True,
                    num_workers=3, max_train=100, augment="crop"),
    "diloco": dict(optimizer="adamw", protocol="diloco", local_steps=3),
    "diloco, batched": dict(optimizer="adam", protocol="diloco", local_steps=2, engine="vmap"),
    "handed on": dict(optimizer="adamw", protocol="chained"),
    "some train, and remember": dict(optimizer="adamw", protocol="fedavg", fraction_fit=0.5, keep_momentum=True),
    "some train, and forget": dict(optimizer="adam", protocol="fedprox", prox=0.3, fraction_fit=0.5, local_epochs=2),
    "unequal shards": dict(optimizer="adamw", protocol="fedavg", partition="sizes", sizes=(1, 2, 3, 4, 5, 6, 7, 8)),
    "weighted workers": dict(optimizer="adamw", worker_weights="samples", wd=0.1),
    "weighted workers, batched": dict(optimizer="adam", worker_weights="samples", wd=0.1, engine="vmap"),
    "tracking": dict(optimizer="adam", protocol="tracking"),
}  # fmt: skip


def assert_exact(job, scores_n):
    """Against finite differences of the whole training, for a sample of each of two workers."""
    found = []
    for i in torch.stack([shard[1] for shard in job.shards[-2:]]).tolist():
        found.append(finite_difference(job, i) * job.sample_weights_n[i].item())
        assert -scores_n[i].item() == pytest.approx(found[-1], rel=1e-5, abs=1e-11)
    assert any(found)


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("name", CASES)
def test_cascade_is_the_derivative_of_the_whole_training(name):
    job = digits_job(**(SMOOTH | CASES[name]))
    assert_exact(job, score_samples("cascade", recorded(job)))


def test_also_through_batchnorm():
    torch.manual_seed(1)
    layers = [torch.nn.Flatten(), torch.nn.Linear(64, 5), torch.nn.BatchNorm1d(5), torch.nn.Tanh()]
    model = torch.nn.Sequential(*layers, torch.nn.Linear(5, 10)).double()
    job = digits_job(model, optimizer="adamw", engine="vmap", partition="iid", max_train=240, lr=0.01, eps=1e-3)
    assert_exact(job, score_samples("cascade", recorded(job)))


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("settings", [dict(local_steps=2), dict(protocol="diloco", local_steps=3)])
def test_few_states_in_memory_give_the_same_scores(settings):
    job = digits_job(**(SMOOTH | dict(optimizer="adamw", epochs=12) | settings))
    few, all_of_them = recorded(job, memory_limit=0), recorded(job)
    assert few.states_in_memory < few.num_steps < all_of_them.states_in_memory
    assert torch.equal(score_samples("cascade", few), score_samples("cascade", all_of_them))
    assert not few._adam_steps


@pytest.mark.slow
def test_several_objectives_at_once():
    run = recorded(digits_job(**(SMOOTH | dict(optimizer="adamw", protocol="diloco", local_steps=2))))
    targets = ("nodes", "worker:1", "consensus")
    gradients_QND = torch.stack([compute_objective(run, run.final(), target)[1] for target in targets])
    for slopes_n, target in zip(differentiate_run(run, gradients_QND), targets, strict=True):
        torch.testing.assert_close(-slopes_n, score_samples("cascade", run, Options(target)), rtol=1e-9, atol=1e-15)


def test_a_step_is_differentiated_as_autograd_would():
    """The first worker makes its first step, the second its 41st, the third none."""
    generator = torch.Generator().manual_seed(0)
    g, m, v, mu, alpha, beta = torch.randn(6, 3, 50, generator=generator, dtype=torch.float64).unbind()
    m[0], v[0], v[1:] = 0, 0, v[1:] ** 2 + 1
    g[0, :5] = 0  # what has never had a gradient
    settings = dict(lr=0.1, beta1=0.9, beta2=0.99, eps=1e-2)
    steps_N1 = torch.tensor([[1.0], [41.0], [7.0]], dtype=torch.float64)
    trained_N = torch.tensor([True, True, False])
    leaves = [tensor.clone().requires_grad_() for tensor in (g, m, v)]
    first, second = 0.9 * leaves[1] + 0.1 * leaves[0], 0.99 * leaves[2] + 0.01 * leaves[0] ** 2
    root = (second / (1 - 0.99**steps_N1)).clamp(min=1e-30).sqrt()
    moved = -0.1 * first / (1 - 0.9**steps_N1) / (root + 1e-2)
    flow = (moved * mu + first * alpha + second * beta)[:2].sum()
    rho, before_m, before_v = torch.autograd.grad(flow, leaves)
    before_m[2], before_v[2] = alpha[2], beta[2]
    first, second = first.detach(), second.detach()
    first[2], second[2] = m[2], v[2]
    adam = differentiate_adam_step(m, first, second, steps_N1, trained_N, decay=0.5, **settings)
    run = SimpleNamespace(P=50, step=lambda t: Step(0.1, torch.zeros(3), last=False), adam_step=lambda t: adam)
    before, found = compute_gradient_adjoint(run, 0, Adjoint(mu, torch.cat([alpha, beta, torch.zeros(3, 1)], 1)))
    torch.testing.assert_close(found, rho)
    torch.testing.assert_close(before.momentum_NS, torch.cat([before_m, before_v, torch.zeros(3, 1)], 1))
    _, alone = compute_gradient_adjoint(run, 0, Adjoint.from_gradient(mu, 101))
    torch.testing.assert_close(alone, adam.slope_NP * mu)
    assert adam.decay_N1[:, 0].tolist() == [0.95, 0.95, 1.0]


def test_delete_is_the_derivative_of_a_single_step():
    """Of a training of one step, on all samples: of the loss's linear part, at the model before it."""
    job = digits_job(**(SMOOTH | dict(optimizer="adamw", epochs=1, batch_size=200)))
    run = recorded(job)
    assert run.num_steps == 1
    scores_n, i, moved = score_samples("delete", run, Options(delete_checkpoints=1)), int(job.shards[2][0]), []
    for weight in (1 + 1e-4, 1 - 1e-4):
        weights_n = job.sample_weights_n.double()
        weights_n[i] = weight
        fleet = job.make_fleet(weights_n[None])
        fleet.step(torch.zeros(8, dtype=torch.int64), run.step(0).lr)
        moved.append(fleet.rows_RD[2])
    _, gradient_1D = run.validation_gradient(job.initial_ND[:1])
    expected = gradient_1D[0] @ (moved[0] - moved[1]) / 2e-4 / 8
    assert -scores_n[i].item() == pytest.approx(expected.item(), rel=1e-5)


@pytest.mark.slow
def test_scores_in_float32_are_those_in_float64():
    """With the default eps, a ReLU network and pixels that are always 0, whose moments stay 0."""
    scores = []
    for dtype in ("float32", "float64"):
        job = digits_job(model="mlp", optimizer="adamw", lr=0.002, engine="vmap", epochs=6, dtype=dtype)
        scores.append(score_samples("cascade", recorded(job)))
    assert (scores[0] - scores[1]).norm() < 0.01 * scores[1].norm()


@pytest.mark.release
def test_an_audit_of_a_run_by_adamw(tmp_path, capsys):
    words = ["--optimizer", "adamw", "--lr", "0.005", "--model", "mlp", "--num_workers", "4", "--epochs", "4"]
    words += ["--max_train", "400", "--audit", "--audit_groups", "12", "--methods", "cascade", "--explain", "3"]
    words += ["--audit_queries", "8"]
    words += ["--edges", "--quiet", "--no-plots"]
    assert main_pruned.main([*words, "--results_dir", str(tmp_path), "--run_name", "run"]) == 0
    assert json.loads((tmp_path / "run/audit.json").read_text())["methods"]["cascade"]["lds"] > 0.5
    said = capsys.readouterr().out
    assert "highest scores" in said and "edges" in said
