"""Hessian-vector products in forward mode: for every network what the double backward gives, or not used."""

import contextlib
import gc
import warnings

import pytest
import torch
from torch import nn
from torch.autograd import forward_ad
from torch.multiprocessing.reductions import StorageWeakRef
from torch.nn.utils.parametrizations import weight_norm

from decentralized.attribution.method import score_samples
from decentralized.networks import load_model
from decentralized.utils.errors import WrongScores
from decentralized.utils.registry import NETWORKS
from decentralized.workers import derivatives
from decentralized.workers.derivatives import enter_dual_level
from decentralized.workers.stateless_layers import scale_channels
from tests.runs import digits_job, finite_difference, recorded
from tests.small_networks import shrink_networks

SHAPE = (1, 8, 8)


def adjoints(run):
    """``step_adjoint`` at the run's start along random directions, in the way chosen by itself and in both."""
    generator = torch.Generator().manual_seed(0)
    rows_ND = run.fleet.rows_RD
    adjoint_ND = torch.randn(rows_ND.shape, generator=generator, dtype=rows_ND.dtype)
    both = (run.derivatives._by_forward_mode, run.derivatives._by_double_backward)

    def adjoint():
        return run.step_adjoint(0, rows_ND, adjoint_ND[:, : run.P], adjoint_ND[:, run.P :])

    results = [adjoint()]
    chosen = run.derivatives._product
    for run.derivatives._product in both:
        results.append(adjoint())
    return chosen, results


SLOW = [n for n in NETWORKS if n.startswith(("resnet", "densenet"))]
FOR_PICTURES = [n for n in NETWORKS if n not in SLOW and not n.startswith(("lstm", "gru", "transformer", "gpt"))]
FOR_PICTURES.remove("cnn_quick")  # it has a LayerNorm, and so falls back to the double backward
FOR_PICTURES.remove("squeezenet_bn")  # likewise
SLOW.remove("resnet_quick")  # likewise
SLOW.remove("resnet_quick_64")


@pytest.mark.slow
@pytest.mark.parametrize("name", FOR_PICTURES + SLOW)
def test_forward_mode_is_the_double_backward(name, monkeypatch):
    shrink_networks(monkeypatch)
    sizes = {"layers": 10} if name == "mlp_deep" else None
    network = load_model(name, 10, SHAPE, seed=0, sizes=sizes).double()
    for module in network.modules():
        if isinstance(module, nn.Dropout):
            module.p = 0.0  # its masks are hashed by what builds a job
    vmapped = name.startswith("mlp")
    job = digits_job(network, engine="vmap" if vmapped else "threads", num_workers=2, max_train=40, batch_size=4)
    run = recorded(job)
    chosen, (own, forward, double) = adjoints(run)
    assert chosen == run.derivatives._by_forward_mode
    for other in (own, double):
        torch.testing.assert_close(forward.rows_ND, other.rows_ND, rtol=1e-6, atol=1e-8 * other.rows_ND.abs().max())
        torch.testing.assert_close(forward.products_NB, other.products_NB, rtol=1e-7, atol=1e-11)


def test_a_network_whose_forward_mode_cannot_be_differentiated_falls_back():
    """PyTorch's forward-mode rule of LayerNorm takes its statistics for constants of a further derivative."""
    torch.manual_seed(0)
    network = nn.Sequential(nn.Flatten(), nn.Linear(64, 8), nn.LayerNorm(8), nn.Tanh(), nn.Linear(8, 10)).double()
    run = recorded(digits_job(network, num_workers=2, max_train=40))
    chosen, (own, forward, double) = adjoints(run)
    assert chosen == run.derivatives._by_double_backward
    assert torch.equal(own.rows_ND, double.rows_ND)
    if torch.allclose(forward.rows_ND, double.rows_ND):
        pytest.fail("PyTorch has mended LayerNorm's rule: this test needs another layer")


@pytest.mark.slow
def test_scores_of_weight_norm_are_derivatives():
    """PyTorch's second derivative of it takes the norm of the direction for a constant."""
    torch.manual_seed(0)
    layers = [weight_norm(nn.Linear(64, 8)), nn.Tanh(), weight_norm(nn.Linear(8, 10))]
    job = digits_job(nn.Sequential(nn.Flatten(), *layers).double(), num_workers=3, max_train=60, batch_size=8, lr=0.3)
    scores_n = score_samples("cascade", recorded(job))
    i = int(job.train_ids[7])
    assert -scores_n[i].item() == pytest.approx(finite_difference(job, i, 1e-5), rel=1e-6)


class Squared(torch.autograd.Function):
    """Its second derivative lacks a part, as that of weight_norm does."""

    @staticmethod
    def forward(ctx, x):
        ctx.x = x.detach()
        return x.square()

    @staticmethod
    def backward(ctx, slope):
        return 2 * ctx.x * slope


@pytest.mark.parametrize("square, is_wrong", [(Squared.apply, True), (torch.square, False)])
def test_a_wrong_second_derivative_is_refused(square, is_wrong):
    class Layer(nn.Linear):
        def forward(self, x):
            return square(nn.functional.layer_norm(super().forward(x), [8]))

    torch.manual_seed(0)
    network = nn.Sequential(nn.Flatten(), Layer(64, 8), nn.Linear(8, 10)).double()
    run = recorded(digits_job(network, num_workers=2, max_train=40))
    with pytest.raises(WrongScores, match="finite differences") if is_wrong else contextlib.nullcontext():
        score_samples("cascade", run)
    assert run.derivatives._product == (None if is_wrong else run.derivatives._by_double_backward)


def test_products_with_samples_need_no_forward_mode():
    """An operator of one's own has none, and neither have a GPU's cells of recurrent layers."""

    class Own(torch.autograd.Function):
        @staticmethod
        def forward(ctx, x):
            ctx.save_for_backward(x)
            return x.square()

        @staticmethod
        def backward(ctx, slope):
            return 2 * ctx.saved_tensors[0] * slope

    def products(square):
        class Layer(nn.Linear):
            def forward(self, x):
                return square(super().forward(x))

        torch.manual_seed(0)
        network = nn.Sequential(nn.Flatten(), Layer(64, 8), nn.Linear(8, 10)).double()
        run = recorded(digits_job(network, num_workers=2, max_train=40))
        direction_NP = torch.linspace(-1, 1, run.P, dtype=torch.float64).expand(2, -1)
        return run.sample_products(run.fleet.rows_RD, direction_NP)

    expected = products(torch.square)
    assert expected.abs().max() > 0
    torch.testing.assert_close(products(Own.apply), expected, rtol=1e-9, atol=1e-12)


def test_tangents_share_one_copy_of_the_direction():
    """Else make_dual fills zeros of the size of all workers' rows for every single tensor."""
    run = recorded(digits_job(model="cnn", num_workers=3, max_train=60))
    rows_nD = run.fleet.rows_RD[1:2]
    with forward_ad.dual_level():
        _, duals = run.derivatives._duals(rows_nD, torch.ones_like(rows_nD[:, : run.P]), gradients=True)
        tangents = [forward_ad.unpack_dual(d).tangent for d in duals]
        assert len({t.untyped_storage().data_ptr() for t in tangents}) == 1


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["threads", "vmap"])
def test_group_norm_has_its_derivatives_in_every_layout(engine):
    """PyTorch's forward-mode rule raises in channels_last; with it `delete` and `dice` ended in a traceback."""
    found = []
    for channels_last in (False, True):
        job = digits_job(model="cnn_group", engine=engine, channels_last=channels_last, num_workers=2, max_train=40)
        run = recorded(job)
        rows_ND = run.final()
        direction_NP = torch.linspace(-1, 1, run.P, dtype=rows_ND.dtype).expand(2, -1)
        canonical_ND = run.fleet.layout.from_canonical(direction_NP.contiguous())
        found.append(run.sample_products(rows_ND, canonical_ND))
        chosen, (own, forward, double) = adjoints(run)
        assert chosen == run.derivatives._by_forward_mode
        torch.testing.assert_close(forward.rows_ND, double.rows_ND, rtol=1e-6, atol=1e-8 * own.rows_ND.abs().max())
    torch.testing.assert_close(found[0], found[1], rtol=1e-6, atol=1e-9)


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["threads", "vmap"])
def test_what_a_backward_pass_needs_is_held_for_so_many_samples_as_fit(engine, monkeypatch):
    """densenet121 took 13 GB for the gradient of 128 small images."""
    run = recorded(digits_job(model="cnn", engine=engine, num_workers=2, max_train=60, dtype="float64"))
    samples, rows_ND, found = run.job.samples, run.final(), []
    kept = run.derivatives._kept_a_sample(samples)
    assert 1_000 < kept < 100_000
    for floats in (1 << 27, 3 * kept):
        monkeypatch.setattr(derivatives, "KEPT", floats)
        found.append(run.derivatives.validation_gradient(rows_ND, samples, run.val_ids)[1])
    assert run.derivatives._differentiated_at_once(samples, 1) == 3
    torch.testing.assert_close(*found, rtol=1e-9, atol=1e-12)


@pytest.mark.parametrize("advice", ["is deprecated", "is not supported in Python 3.14+ and may break"])
def test_pytorch_does_not_warn_of_its_own_scripts(monkeypatch, recwarn, advice):
    """Since PyTorch 2.14 the first dual tensor gives a FutureWarning. Other warnings still reach the user."""

    def make_dual(*_):
        warnings.warn(f"`torch.jit.script` {advice}. Please switch to `torch.compile`.", FutureWarning, stacklevel=1)
        warnings.warn("something else", FutureWarning, stacklevel=1)

    monkeypatch.setattr(forward_ad, "make_dual", make_dual)
    derivatives._load_forward_rules.cache_clear()
    with derivatives.enter_dual_level():
        derivatives._load_forward_rules.cache_clear()  # since the real rules were not loaded
    assert [str(warning.message) for warning in recwarn] == ["something else"]


@pytest.mark.parametrize("method", ["dice", "delete", "cascade"])
def test_a_released_run_frees_the_memory_of_its_parameters(method):
    run = recorded(digits_job(load_model("mlp", 10, SHAPE, seed=0).double(), num_workers=2, max_train=40))
    score_samples(method, run)
    storages = [StorageWeakRef(rows.untyped_storage()) for rows in (run.fleet.rows_RD, run.fleet.spare())]
    run.release()
    gc.collect()
    assert all(storage.expired() for storage in storages)


def test_channels_in_bfloat16_are_scaled_with_their_tangents():
    generator = torch.Generator().manual_seed(0)
    shapes = [(2, 3, 4, 4), (3,), (3,)] * 2
    x, scale, shift, dx, dscale, dshift = (torch.randn(shape, generator=generator) for shape in shapes)
    with torch.no_grad(), enter_dual_level():
        duals = map(forward_ad.make_dual, (x.bfloat16(), scale, shift), (dx.bfloat16(), dscale, dshift))
        found = forward_ad.unpack_dual(scale_channels(*duals))
        scale, shift, dscale, dshift = (one[:, None, None] for one in (scale, shift, dscale, dshift))
        for value, expected in zip(found, (x * scale + shift, dx * scale + x * dscale + dshift), strict=True):
            assert (value - expected).norm() < 0.01 * expected.norm()
