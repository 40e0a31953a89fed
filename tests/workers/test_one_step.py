"""There is one training step, and one definition of its loss."""

from unittest import mock

import pytest
import torch

from decentralized.attribution.method import Options, score_samples
from decentralized.data.core.batches import Samples
from decentralized.workers import worker_vision
from tests.helpers import run_steps
from tests.runs import digits_job, recorded

SMALL = {"num_workers": 2, "max_train": 32, "batch_size": 8, "epochs": 1, "partition": "iid", "wd": 0.0}
TRAININGS = {
    "cnn": {"model": "cnn"},
    "resnet18": {"model": "resnet18", "batch_norm": "shared", "dtype": "float32"},
    "adjusted": {"model": "cnn_quick", "logit_adjustment": 0.5},
    "vmap": {"engine": "vmap"},
    "parts": {"engine": "threads", "threads": 3, "batch_parts": 2},
    "stages": {"model": "cnn", "stages": 2},
    "private": {"dp_noise": 0.0, "dp_clip": 1e9},
}
PLAIN_LOSSES = Samples.training_losses


def compute_first_move(settings):
    job = digits_job(**SMALL | settings)
    return (run_steps(job.make_fleet(), 1).rows_RD - job.initial_ND)[:, : job.engine.layout.P]


def smooth_labels(samples, outputs, targets, ids):
    return 0.8 * PLAIN_LOSSES(samples, outputs, targets, ids) - 0.2 * outputs.log_softmax(-1).mean(-1)


def assert_near(found, expected, share):
    assert (found - expected).norm() <= share * expected.norm() and expected.norm() > 0


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.slow) if name == "resnet18" else name for name in TRAININGS]
)
def test_each_training_follows_a_change_of_the_loss_and_of_the_gradients(name):
    plain = compute_first_move(TRAININGS[name])
    with mock.patch.object(Samples, "training_losses", lambda *arguments: 3 * PLAIN_LOSSES(*arguments)):
        assert_near(compute_first_move(TRAININGS[name]), 3 * plain, 1e-3)

    def halve(engine, optimizer, parameters, gradients, *others, descend=worker_vision.descend, **named):
        descend(engine, optimizer, parameters, [gradient / 2 for gradient in gradients], *others, **named)

    with mock.patch.object(worker_vision, "descend", halve):
        assert_near(compute_first_move(TRAININGS[name]), plain / 2, 1e-3)


@pytest.mark.parametrize("method", ["if", "dice", "delete", "cascade", "kfac"])
def test_each_score_follows_a_change_of_the_loss(method):
    """A sample whose loss is zero has no influence."""
    job = digits_job(**SMALL)
    muted = int(job.train_ids[5])
    with mock.patch.object(Samples, "training_losses", lambda *given: PLAIN_LOSSES(*given) * (given[3] != muted)):
        scores_n = score_samples(method, recorded(job), Options())
    assert scores_n[muted] == 0
    assert scores_n[job.train_ids].count_nonzero() == len(job.train_ids) - 1


def test_if_differentiates_smoothed_labels_and_validation_keeps_the_plain_loss():
    with mock.patch.object(Samples, "training_losses", smooth_labels):
        layer = recorded(digits_job(**SMALL)).last_layer(torch.ones(2) / 2)
        train_residuals = layer.train_residuals[:]
    one_hot = torch.eye(10, dtype=torch.float64)
    smoothed = 0.8 * one_hot[layer.train_targets] + 0.02
    assert_near(train_residuals, layer.head(layer.train_features).softmax(1) - smoothed, 1e-9)
    assert_near(layer.val_residuals, layer.head(layer.val_features).softmax(1) - one_hot[layer.val_targets], 1e-9)
