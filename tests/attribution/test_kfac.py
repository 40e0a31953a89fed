"""The influence function through all layers, against autograd and explicit Kronecker products."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
import torch
from torch import nn
from torch.nn import functional as F
from torch.nn.utils import parametrizations, parametrize

from decentralized.attribution import column_moments, kfac, kronecker
from decentralized.attribution.kfac import Batches, Resources, compute_influence
from decentralized.attribution.layer_gradients import Gradients, Tracer
from decentralized.utils.errors import UsageError

N, Q, C = 7, 3, 3
WIDE = 8
cross_entropy = partial(F.cross_entropy, reduction="none")


@pytest.fixture(autouse=True)
def count_small_layers_as_wide(monkeypatch):
    monkeypatch.setattr(column_moments, "WIDE", WIDE)


class Apply(nn.Module):
    def __init__(self, function, *layers):
        super().__init__()
        self.function, self.layers = function, nn.ModuleList(layers)

    def forward(self, x):
        return self.function(x, *self.layers)


def make_lora():
    frozen = nn.Linear(4, 4).requires_grad_(False)
    return Apply(
        lambda x, w, a, b: w(x) + 2 * b(a(x)), frozen, nn.Linear(4, 2, bias=False), nn.Linear(2, 4, bias=False)
    )


def freeze_bias(layer):
    layer.bias.requires_grad_(False)
    return layer


BODIES = {
    "linear": ((5,), lambda: nn.Linear(5, 4)),
    "frozen bias": ((5,), lambda: freeze_bias(nn.Linear(5, 4))),
    "many tokens": ((6, 4), lambda: nn.Linear(4, 3)),
    "few tokens": ((2, 10), lambda: nn.Linear(10, 9)),
    "tokens first": ((2, 4), lambda: Apply(lambda x, w: w(x.transpose(0, 1)).transpose(0, 1), nn.Linear(4, 3))),
    "flat tokens": ((3, 4), lambda: Apply(lambda x, w: w(x.flatten(0, 1)).view(len(x), -1), nn.Linear(4, 3))),
    "same for all": ((3,), lambda: Apply(lambda x, w: x * w(torch.eye(2).double()).sum(0), nn.Linear(2, 3))),
    "lora": ((3, 4), make_lora),
    "shared": ((4,), lambda: Apply(lambda x, w: w(w(x).tanh()), nn.Linear(4, 4))),
    "conv1d": ((2, 9), lambda: nn.Conv1d(2, 3, 3, stride=2, padding=2, dilation=2)),
    "grouped conv1d": ((4, 5), lambda: nn.Conv1d(4, 6, 2, groups=2, padding="same")),
    "conv2d": ((2, 5, 4), lambda: nn.Conv2d(2, 3, (3, 2), stride=(2, 1), padding=(1, 0), bias=False)),
    "reflected": ((2, 3, 3), lambda: nn.Conv2d(2, 2, 3, padding=1, padding_mode="reflect")),
    "grouped conv2d": ((4, 3, 3), lambda: nn.Conv2d(4, 6, 2, groups=2)),
    "one position": ((4, 2, 2), lambda: nn.Conv2d(4, 8, 2, groups=2)),
    "depthwise": ((3, 3, 3), lambda: nn.Conv2d(3, 3, 3, groups=3, padding=1)),
}


def make_case(shape, make_body):
    torch.manual_seed(0)
    inputs, labels = torch.randn(N + Q, *shape).double(), torch.arange(N + Q) % C
    body = nn.Sequential(make_body(), nn.LeakyReLU(0.3, inplace=True), nn.Flatten()).double()
    network = nn.Sequential(body, nn.Linear(body(inputs).shape[1], C)).double().eval()
    train = Batches(torch.arange(N), lambda ids: (inputs[ids], labels[ids]), cross_entropy)
    return network, train, train._replace(ids=N + torch.arange(Q))


def differentiate(value, layer):
    """Return autograd's gradient of a layer [groups, outputs, inputs], with the bias last."""
    trained = [parameter for parameter in layer.parameters() if parameter.requires_grad]
    parts = torch.autograd.grad(value, trained, retain_graph=True)
    return torch.cat([part.reshape(len(part), -1) for part in parts], 1).unflatten(0, (getattr(layer, "groups", 1), -1))


def list_positions(output, layer):
    channels_last = output if isinstance(layer, nn.Linear) else output.movedim(1, -1)
    return channels_last.reshape(-1, len(layer.weight)).unflatten(1, (getattr(layer, "groups", 1), -1))


def measure_sizes(rows, shares):
    average = partial(torch.tensordot, shares.double(), dims=1)
    squares = (rows - average(rows)) ** 2
    sizes = average(squares).maximum(min(1, rows.shape[2] / WIDE) ** 2 * average(squares**2) / average(squares))
    is_bias = (rows == 1).all(0)
    is_known = (2.5 * average(squares**2) <= len(rows) * average(squares) ** 2) & ~is_bias
    return sizes.where(is_known, sizes.maximum(sizes[is_known].median())).masked_fill(is_bias, 0)


def score_explicitly(network, layer, train, queries, weights, mask=lambda factor: factor):
    generator = torch.Generator().manual_seed(0)
    torch.randperm(N, generator=generator)
    A = S = positions = 0
    outputs, rows, row_weights = [], [], []
    with layer.register_forward_hook(lambda _, x, output: outputs.append((x[0].detach(), output)) or output.clone()):
        for i in train.ids.split(1):
            outputs.clear()
            value = network(train.read(i)[0])[0] @ torch.randn(C, generator=generator).double()
            for x, output in outputs:
                g = list_positions(torch.autograd.grad(value, output, retain_graph=True)[0], layer)
                # The input at a position is the derivative of an output there by the weights.
                alone = list_positions(layer.forward(x), layer)
                a = torch.stack([differentiate(at[:, 0].sum(), layer)[:, 0] for at in alone])
                A = A + weights[i] * torch.einsum("tgi,tgj->gij", a, a)
                S = S + weights[i] * torch.einsum("tgi,tgj->gij", g, g)
                positions += weights[i] * len(a)
                rows.append(a)
                row_weights.append(weights[i].expand(len(a)))

    def damp(factor, sizes=None, offsets=0):
        if sizes is None:
            sizes = factor.diagonal(0, 1, 2).mean().expand(factor.shape[1])
        return (mask(factor - offsets) + offsets + 0.1 * sizes.diag_embed()).contiguous()

    def list_gradients(samples):
        inputs, labels = samples.read(samples.ids)
        return torch.stack([differentiate(loss, layer).flatten() for loss in samples.loss(network(inputs), labels)])

    sizes = measure_sizes(torch.cat(rows), torch.cat(row_weights) / positions)
    means = A[:, -1:] / positions  # beside a bias
    factors = damp(S / weights.sum()), damp(A / positions, sizes, means.mT @ means)
    curvature = torch.block_diag(*map(torch.kron, *factors))
    return list_gradients(queries) @ torch.linalg.solve(curvature, list_gradients(train).T) * weights / weights.sum()


def list_layers(network):
    return [layer for layer in network.modules() if hasattr(layer, "weight") and layer.weight.requires_grad]


@pytest.mark.filterwarnings("ignore:Using padding='same'")
@pytest.mark.parametrize("kind", BODIES)
def test_each_kind_of_layer_equals_autograd_with_kronecker_products(kind, monkeypatch):
    monkeypatch.setattr(kfac, "PIECE", 1)
    network, train, queries = make_case(*BODIES[kind])
    weights = torch.linspace(0.5, 2, N).double()
    expected = sum(score_explicitly(network, layer, train, queries, weights) for layer in list_layers(network))
    torch.testing.assert_close(compute_influence(network, train, queries, weights), expected)
    sets = [queries._replace(ids=queries.ids[:2]), queries._replace(ids=queries.ids[2:])]
    sums = torch.stack([expected[:2].sum(0), expected[2]])
    torch.testing.assert_close(compute_influence(network, train, sets, weights), sums)


@pytest.mark.parametrize("rest, spike", [(0, 0), (0, 1e-4), (-0.8, 0), (1, -1e-3)])
def test_a_nearly_dead_column_does_not_inflate_the_scores(rest, spike):
    rows = torch.randn(200, 1, 1, 4, generator=torch.Generator().manual_seed(0))
    rows[..., 0], rows[..., 3] = rest, 1
    rows[7, ..., 0] += spike
    sums = kronecker.FactorSums()
    sums.add(Gradients(rows + 50, 0 * rows), torch.ones(200))  # padding
    sums.add(Gradients(rows, rows), torch.ones(200))
    assert 1 < sums.invert(200).inputs[0][0, 0, 0] < 20


def test_wide_factors_keep_their_diagonal_blocks(monkeypatch):
    def mask(factor):
        parts = torch.ones(factor.shape[1]).tensor_split(-(-factor.shape[1] // 4))
        return factor * torch.block_diag(*(part.outer(part) for part in parts))

    monkeypatch.setattr(kronecker, "WIDEST", 4)
    network, train, queries = make_case(*BODIES["few tokens"])
    ones = torch.ones(N).double()
    expected = sum(score_explicitly(network, layer, train, queries, ones, mask) for layer in list_layers(network))
    torch.testing.assert_close(compute_influence(network, train, queries), expected)


def test_the_transposed_layers_of_gpt2_count_like_linear_ones():
    network, train, queries = make_case(*BODIES["linear"])
    expected = compute_influence(network, train, queries)
    network[1].weight.data = network[1].weight.data.T
    network[1] = Apply(lambda x, layer: torch.addmm(layer.bias, x, layer.weight), network[1])
    torch.testing.assert_close(compute_influence(network, train, queries), expected)


@pytest.mark.skipif(not hasattr(torch.overrides, "redispatch_function"), reason="older PyTorch hides these layers")
def test_the_projections_of_attention_have_the_gradients_of_autograd():
    network, train, _ = make_case((3, 4), lambda: nn.TransformerEncoderLayer(4, 2, 5, batch_first=True))
    assert kfac.plan_passes(network, train, Resources()).batch_size == 1
    inputs, labels = train.read(train.ids[:1])
    F.cross_entropy(network(inputs), labels).backward()
    layers = dict(kfac.read_gradients(network, train, train.ids[:1]))
    assert len(layers) == 5
    for (weight, _), gradients in layers.items():
        torch.testing.assert_close(gradients.multiply_out()[0, 0, :, :-1], network.get_parameter(weight).grad)


def test_routed_samples_pass_one_by_one():
    def route(x, layer):
        return x.index_put((x[:, 0] < 1,), layer(x[x[:, 0] < 1]))

    network, train, queries = make_case((3,), lambda: Apply(route, nn.Linear(3, 3)))
    assert kfac.plan_passes(network, train, Resources()).batch_size == 1
    assert compute_influence(network, train, queries).all()


def test_memory_and_threads_change_no_score_and_the_bar_ends():
    network, train, queries = make_case(*BODIES["conv2d"])
    expected, ticks = compute_influence(network, train, queries), []
    with ThreadPoolExecutor(2) as pool:
        scores = compute_influence(network, train, queries, None, Resources(100, 2, pool.map), ticks.append)
    torch.testing.assert_close(scores, expected)
    assert sum(ticks) == kfac.count_ticks(N)


def test_each_further_sample_is_read_once(monkeypatch):
    monkeypatch.setattr(kfac, "FACTOR_SAMPLES", 10)
    network, train, queries = make_case(*BODIES["linear"])

    def count_reads(n):
        counts = []
        many = Batches(torch.arange(n), lambda ids: counts.append(len(ids)) or train.read(ids % N), cross_entropy)
        compute_influence(network, many, queries)
        return sum(counts)

    assert count_reads(300) - count_reads(100) == 200


def test_a_sample_without_weight_is_as_good_as_absent():
    network, train, queries = make_case(*BODIES["linear"])
    scores = compute_influence(network, train, queries, (train.ids > 0).double())
    assert not scores[:, 0].any()
    torch.testing.assert_close(scores[:, 1:], compute_influence(network, train._replace(ids=train.ids[1:]), queries))


def test_the_margin_and_the_tempered_loss(monkeypatch):
    logits, labels = torch.tensor([[0.7, 0.2, 0.1]]).log(), torch.tensor([1])
    assert kfac.compute_margins(logits, labels).exp().item() == pytest.approx(0.2 / 0.8)
    monkeypatch.setattr(kfac, "TEMPERATURE", 1.0)
    torch.testing.assert_close(kfac.compute_tempered_losses(logits, labels), cross_entropy(logits, labels))


class Standardize(nn.Module):
    def forward(self, weight):
        return F.normalize(weight.flatten(1) - weight.flatten(1).mean(1, keepdim=True)).view_as(weight)


@pytest.mark.filterwarnings("ignore:kfac leaves out 10 %")  # the lengths of weight_norm
@pytest.mark.parametrize("body", ["linear", "conv2d", "shared"])
@pytest.mark.parametrize("is_standardized", [True, False])
def test_a_computed_weight_is_scored_as_a_plain_one(body, is_standardized):
    network, train, queries = make_case(*BODIES[body])
    layer = list_layers(network)[0]
    if is_standardized:
        parametrize.register_parametrization(layer, "weight", Standardize())
    else:
        parametrizations.weight_norm(layer)
    scores = compute_influence(network, train, queries)
    parametrize.remove_parametrizations(layer, "weight")
    torch.testing.assert_close(scores, compute_influence(network, train, queries))


def test_a_weight_that_follows_from_the_samples_is_no_layer():
    layer = nn.Linear(4, 4)
    network = Apply(lambda x, w: F.linear(F.linear(x, w.weight.t()), w(x)), layer)
    with Tracer(network) as tracer:
        network(torch.ones(4, 4))
    transposed, plain = (call.layer for call in tracer.calls)
    assert plain == ("layers.0.weight", "layers.0.bias") and transposed[0] not in plain


def test_layers_that_are_left_out_are_named():
    network, train, queries = make_case(
        (2, 4), lambda: Apply(lambda x, rnn: rnn(x)[0] + 0, nn.GRU(4, 3, batch_first=True))
    )
    with pytest.warns(UserWarning, match="leaves out 79 % .*weight_ih_l0"):
        compute_influence(network, train, queries)
    network[1].requires_grad_(False)
    with pytest.raises(UsageError, match="no trainable linear layer"):
        compute_influence(network, train, queries)


def test_a_diverged_network_is_refused():
    network, train, queries = make_case(*BODIES["linear"])
    network[0][0].weight.data[0, 0] = torch.nan
    with pytest.raises(UsageError, match="finite"):
        compute_influence(network, train, queries)


@pytest.mark.parametrize("positions, power", [(500, 4), (20_000, 2)])
def test_the_kurtosis_counts_only_with_few_positions_and_their_order_never(positions, power):
    rows = torch.randn(1, positions, WIDE, generator=torch.Generator().manual_seed(0)).relu()
    distances = (rows - rows.mean(1)).double()
    expected = distances.pow(power).mean(1) / distances.pow(power - 2).mean(1)
    for ordered in rows, rows.sort(1, descending=True).values:
        moments = column_moments.ColumnMoments(ordered)
        for batch in ordered.tensor_split(3, 1):
            moments.add(batch, torch.ones(batch.shape[1]))
        torch.testing.assert_close(moments.measure(positions)[2], expected, rtol=1e-3, atol=0)
