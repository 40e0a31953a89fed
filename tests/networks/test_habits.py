"""Networks with the habits of public code train, get scores and are pruned, or get one line that says what to change.

Where the habits were seen: NIID-Bench (view, tuples, F.dropout), PFLlib (log_softmax, layers made in forward, the old
weight_norm), DeepCore (set_grad_enabled, recorded features), kuangliu/pytorch-cifar (view, shuffled channels, unused
layers, drop connect), kronfluence (scaled logits) and torchvision's Inception (auxiliary outputs).
"""

import copy

import numpy as np
import pytest
import torch
import torch.nn.functional as F
from torch import nn

import decentralized as dl
from decentralized.networks.own_outputs import scale_head
from decentralized.networks.trial_pass import check_network
from decentralized.networks.weight_files import unwrap_names
from decentralized.utils.errors import UsageError

LABELS = np.arange(150) % 3
NOISE = np.random.default_rng(0).integers(0, 160, (150, 3, 8, 8))
IMAGES = (NOISE + 90 * np.eye(3)[LABELS][:, :, None, None]).astype(np.uint8)


class Plain(nn.Module):
    def __init__(self):
        super().__init__()
        self.maps = nn.Conv2d(3, 4, 3, stride=2)
        self.last = nn.Linear(36, 3)

    def embed(self, images):
        return self.maps(images).tanh().flatten(1)

    def finish(self, features):
        return self.last(features)

    def forward(self, images):
        return self.finish(self.embed(images))


class View(Plain):
    def embed(self, images):
        return self.maps(images).tanh().view(-1, 36)


class ViewOfWeights(Plain):
    def embed(self, images):
        mean = self.maps.weight.view(4, -1).mean(1).view(4, 1, 1, 1)
        return F.conv2d(images, self.maps.weight - mean, self.maps.bias, 2).tanh().flatten(1)


class ShuffledChannels(Plain):
    def embed(self, images):
        return nn.ReLU(inplace=True)(self.maps(images)).view(-1, 2, 2, 3, 3).transpose(1, 2).reshape(-1, 36)


class LogSoftmax(Plain):
    def finish(self, features):
        return self.last(features).log_softmax(1)


class Temperature(Plain):
    def finish(self, features):
        return (self.last(features) / 2).log_softmax(1)


class Tuple(Plain):
    def finish(self, features):
        return features, [features], self.last(features)


class Dictionary(Plain):
    def finish(self, features):
        logits = self.last(features)
        return {"probabilities": logits.softmax(1), "scores": logits}


class UnusedLayer(Plain):
    def __init__(self):
        super().__init__()
        self.spare = nn.Sequential(nn.BatchNorm1d(36), nn.Linear(36, 3))


class SwitchedGradients(Plain):
    def forward(self, images):
        with torch.set_grad_enabled(True):
            self.recorded = self.embed(images)
            return self.last(self.recorded)


class DropConnect(Plain):
    def finish(self, features):
        if self.training:
            features = features + features * features.new_empty(len(features), 1).bernoulli_(0.8)
        return self.last(features)


class Experts(Plain):
    def __init__(self):
        super().__init__()
        self.experts = nn.ModuleList(nn.Linear(36, 36) for _ in range(4))

    def finish(self, features):
        routes, changes = features[:, ::9].argmax(1), torch.zeros_like(features)
        for k in routes.unique().tolist():
            changes[routes == k] = self.experts[k](features[routes == k])
        return self.last(features + changes)


class EndlessDropout(Plain):
    def finish(self, features):
        return self.last(F.dropout(features))


class Auxiliary(Plain):
    def finish(self, features):
        return (self.last(features), features[:, :3]) if self.training else self.last(features)


class TwoHeads(Plain):
    def finish(self, features):
        return self.last(features), self.last(-features)


class Sigmoid(Plain):
    def finish(self, features):
        return self.last(features).sigmoid()


class OldWeightNorm(Plain):
    def __init__(self):
        super().__init__()
        with pytest.warns(FutureWarning):
            nn.utils.weight_norm(self.last)


def train(folder, kind, images=IMAGES, **flags):
    torch.manual_seed(0)
    settings = {"workers": 2, "epochs": 2, "batch_size": 16, "partition": "iid", "plots": False, "quiet": True}
    return dl.train((images, LABELS), model=kind(), results_dir=str(folder), compare_alone=False, **settings | flags)


pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
AS_PLAIN = [View, LogSoftmax, Tuple, Dictionary, UnusedLayer, SwitchedGradients]


@pytest.fixture(scope="module")
def plain(tmp_path_factory):
    return train(tmp_path_factory.mktemp("plain"), Plain)


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.parametrize("kind", [*AS_PLAIN, ViewOfWeights, ShuffledChannels, Temperature, DropConnect, Experts])
def test_a_network_trains_gets_scores_and_is_pruned(tmp_path, plain, kind):
    run = train(tmp_path, kind)
    methods = {"if": {}, "dice": {"dice_rounds": 2}, "delete": {"delete_checkpoints": 2}, "cascade": {}}
    for method, flags in methods.items():
        scores = run.scores(method, **flags).dropna()
        assert scores.abs().max() > 0
        if kind in AS_PLAIN:
            expected = plain.scores(method, **flags).dropna()
            np.testing.assert_allclose(scores, expected, atol=1e-3 * scores.abs().max())
    assert (run.prune(method="if", keep=0.6, control=False).predict(IMAGES) == LABELS).mean() > 0.7


@pytest.mark.parametrize(("kind", "flags", "advice"), [
    (EndlessDropout, {}, "training=self.training"), (Auxiliary, {}, "only the main outputs"),
    (TwoHeads, {}, "only the outputs"), (Sigmoid, {}, "Sigmoid"), (OldWeightNorm, {}, "parametrizations"),
    (View, {"channels_last": True}, "does not support this network"),
])  # fmt: skip
def test_a_line_says_what_to_change(tmp_path, kind, flags, advice):
    with pytest.raises(UsageError, match=advice):
        train(tmp_path, kind, **flags)


def test_view_works_on_images_with_their_channels_last(tmp_path):
    images = np.ascontiguousarray(IMAGES.transpose(0, 2, 3, 1))
    run = train(tmp_path, View, images)
    assert (run.predict(images) == run.predict(IMAGES)).all()


def test_influence_functions_get_the_layer_that_gives_the_logits():
    network, images = Temperature(), torch.linspace(-1, 1, 384).view(2, 3, 8, 8)
    layer = scale_head(network, network.last, images)
    torch.testing.assert_close(layer(network.embed(images)).log_softmax(1), network(images))


@pytest.mark.parametrize("form", ["model.{}.{}", "net.module._orig_mod.{}.{}", "{}._orig_mod.{}"])
def test_weights_lose_the_names_of_their_wrappers(form):
    network = Plain()
    state = {form.format(*name.split(".")): tensor for name, tensor in network.state_dict().items()}
    state["criterion.weight"] = torch.ones(3)
    assert list(unwrap_names(state, network)) == [*network.state_dict(), "criterion.weight"]


def test_weights_of_two_networks_are_refused():
    network = Plain()
    both = nn.ModuleDict({"student": network, "teacher": copy.deepcopy(network)})
    with pytest.raises(UsageError, match="several networks"):
        unwrap_names(both.state_dict(), network)


def test_rows_that_are_no_samples_are_named():
    network = nn.Sequential(nn.Flatten(0, 1), nn.Flatten(), nn.Linear(64, 10))
    with pytest.raises(UsageError, match="returns 6 rows for a batch of 2 samples.*--image_size"):
        check_network("net", network, torch.zeros(2, 3, 8, 8), (10,))
