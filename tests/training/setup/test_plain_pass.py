"""A user's network trains as in plain PyTorch: without a speed-up that would change it, or not at all."""

import pytest
import torch
from torch import nn
from torch.nn import functional as F

import decentralized as dl
from decentralized.data.core.batches import Batches, Samples
from decentralized.networks import load_model, winograd
from decentralized.networks.randomness import hashed
from decentralized.networks.shared_norms import share_statistics
from decentralized.training.core.prepared_job import Execution
from decentralized.training.setup.plain_pass import check_plain_training, choose_safe_speed_ups
from decentralized.utils.errors import UsageError
from tests.command import load

IMAGES = torch.randint(256, (32, 1, 8, 8), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
SAMPLES = Samples(IMAGES, torch.arange(32) % 10, torch.tensor([0.5]), torch.tensor([0.3]))
BATCHES = Batches([torch.arange(32)], 32, seed=0)
FAST = {"engine": "threads", "channels_last": True, "batch_parts": 2, "winograd": True}


@pytest.fixture(autouse=True)
def seed():
    with torch.random.fork_rng():
        torch.manual_seed(0)
        yield


class Apply(nn.Module):
    def __init__(self, function):
        super().__init__()
        self.function = function

    def forward(self, x):
        return self.function(x)


def make_cnn(*middle):
    first, second = nn.Conv2d(1, 48, 3, padding=1), nn.Conv2d(48, 48, 3, padding=1)
    return nn.Sequential(first, nn.ReLU(), second, *middle, nn.Flatten(), nn.Linear(48 * 64, 10))


def make_mlp(middle):
    return nn.Sequential(nn.Flatten(), nn.Linear(64, 8), middle, nn.Linear(8, 10))


def choose(network, settings):
    check_plain_training("net", network, SAMPLES, BATCHES)
    return choose_safe_speed_ups("net", network, SAMPLES, BATCHES, Execution("cuda", threads=1, **settings))


@pytest.mark.parametrize("name, settings", [
    ("cnn", FAST), ("cnn_quick", FAST | {"batch_parts": 1}), ("resnet9_smooth", FAST | {"batch_parts": 1}),
    ("mlp_table", {"engine": "vmap", "channels_last": False, "batch_parts": 1, "winograd": False}),
    ("cnn_group", FAST | {"engine": "graph"}),
])  # fmt: skip
def test_built_in_networks_keep_all_speed_ups(name, settings):
    network = load_model(name, 10, SAMPLES.shape, seed=0)
    share_statistics(network, 0.25)
    assert choose(network, settings) == settings


@pytest.mark.slow
@pytest.mark.parametrize("settings", [FAST, FAST | {"engine": "vmap", "batch_parts": 1}])
def test_dropout_is_no_difference(settings):
    network = make_cnn(nn.Dropout(0.5))
    hashed(network, SAMPLES.plain(torch.arange(4))[0])
    assert choose(network, settings) == settings


@pytest.mark.parametrize("function, dropped", [
    (lambda x: x - x.mean(0), {"batch_parts": 1}),
    (lambda x: x.as_strided(x.shape, (48 * 64, 64, 8, 1)), {"channels_last": False}),
], ids=["mixed samples", "raw memory"])  # fmt: skip
def test_only_the_speed_up_that_differs_is_dropped(function, dropped):
    with pytest.warns(UserWarning, match=f"without the speed-up --{next(iter(dropped))}"):
        assert choose(make_cnn(Apply(function)), FAST) == FAST | dropped


def test_a_wrong_gradient_is_found_behind_a_head_of_zeros(monkeypatch):
    differentiate, network = winograd.differentiate, make_cnn()
    monkeypatch.setattr(winograd, "differentiate", lambda gradient, *others: differentiate(2 * gradient, *others))
    nn.init.zeros_(network[-1].weight)
    with pytest.warns(UserWarning, match="--winograd, which gives another gradient of 0.weight"):
        assert choose(network, FAST) == FAST | {"winograd": False}


class OwnNorm(nn.BatchNorm1d):
    def forward(self, x):
        statistics = self.running_mean, self.running_var
        return torch.batch_norm(x, self.weight, self.bias, *statistics, self.training, 0.1, self.eps, False)


class Twice(nn.BatchNorm1d):
    def forward(self, x):
        return super().forward(x) + super().forward(3 * x + 5)


def test_statistics_that_cannot_be_shared_are_refused():
    own, twice = make_mlp(OwnNorm(8)), make_mlp(Twice(8))
    check_plain_training("net", own, SAMPLES, BATCHES)  # as under --batch_norm local
    for network in own, twice:
        share_statistics(network, 0.25)
    check_plain_training("net", twice, SAMPLES, BATCHES)
    with pytest.raises(UsageError, match="the layer 2 updates its statistics .* --batch_norm local"):
        check_plain_training("net", own, SAMPLES, BATCHES)


class WithLambda(nn.Module):
    def __init__(self):
        super().__init__()
        self.hidden, self.head = nn.Linear(64, 8), nn.Linear(8, 10)
        self.embed = lambda images: F.relu(self.hidden(images.flatten(1)))

    def forward(self, images):
        return self.head(self.embed(images))


def test_a_layer_that_no_copy_would_train_is_refused():
    with pytest.raises(UsageError, match="reaches hidden.weight through a function"):
        check_plain_training("net", WithLambda(), SAMPLES, BATCHES)
    check_plain_training("net", make_mlp(Apply(nn.Linear(8, 8).forward)), SAMPLES, BATCHES)  # nor would PyTorch


def train(network, folder, **settings):
    return dl.train(model=network, workers=2, epochs=1, max_train=128, results_dir=folder, quiet=True, **settings)


@pytest.mark.slow
@pytest.mark.parametrize("register", ["register_hook", "register_post_accumulate_grad_hook"])
def test_a_module_with_hooks_on_its_parameters_is_refused(tmp_path, register):
    network = make_mlp(nn.Tanh())
    hook = getattr(network[1].weight, register)(lambda _: None)
    with pytest.raises(UsageError, match="1.weight has a hook"):
        train(network, tmp_path)
    hook.remove()
    assert train(network, tmp_path).summary["rounds"] > 0


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*amp")
def test_a_run_records_what_was_dropped_and_mixed_precision_is_no_difference(tmp_path):
    with pytest.warns(UserWarning, match="without the speed-up batch_parts 2"):
        run = train(make_cnn(Apply(lambda x: x - 0.5 * x.mean(0))), tmp_path, batch_parts=2, amp=True)
    execution = load(run.stage / "config.json")["execution"]
    assert (execution["batch_parts"], execution["channels_last"]) == (1, True)


@pytest.mark.slow
def test_compiled_parts_train_as_they_are_written(tmp_path):
    torch.compiler.reset()
    torch.compiler.set_stance("default")  # earlier tests have built runs outside of a command, which keeps the stance
    graphs = []

    def count_graphs(graph, _):
        graphs.append(graph)
        return graph

    network = make_cnn()
    plain = train(network, tmp_path / "plain", winograd=True)
    network[2] = torch.compile(network[2], fullgraph=True, backend=count_graphs)
    assert train(network, tmp_path, winograd=True).summary["test_loss"] == plain.summary["test_loss"]
    assert not graphs
    network(SAMPLES.plain(torch.arange(2))[0])
    assert graphs  # the program's own calls are compiled again
