"""The whole experiment in plain PyTorch: shards, SGD, averaging, Delete, pruning and stage 2.

From the same start and batches, it gives the numbers of this command (tests/project/test_plain_pytorch.py):

    python main_pruned.py --model mlp --epochs 10 --scheduler constant --pruning_algorithm delete --selection top \
        --score_formula published --batches equal --worker_weights equal

Legend: N workers, P parameters, n samples. Row k of X [N, P] is the model of worker k.
"""

import numpy as np
import torch
import torch.nn.functional as F
from sklearn.datasets import load_digits
from torch import Tensor
from torch.func import grad, vmap

N, ALPHA, KEPT = 8, 0.8, 0.95
STEPS, BATCH, LR, MOMENTUM, DECAY = 60, 32, 0.05, 0.9, 5e-4
SCORED_STEPS = range(3, STEPS, 6)
SIZES = [64 * 64, 64, 10 * 64, 10]  # the weights and biases of a 64-64-10 network


def predict(x: Tensor, inputs: Tensor) -> Tensor:
    weight1, bias1, weight2, bias2 = x.split(SIZES)
    return F.linear(F.linear(inputs, weight1.view(64, 64), bias1).relu(), weight2.view(10, 64), bias2)


def compute_loss(x: Tensor, inputs: Tensor, labels: Tensor) -> Tensor:
    return F.cross_entropy(predict(x, inputs), labels)


def compute_error(x: Tensor, inputs: Tensor, labels: Tensor) -> Tensor:
    return 1 - predict(x, inputs).softmax(1).gather(1, labels[:, None]).mean()


def draw_shards(ids: Tensor, labels: Tensor, seed: int) -> list[Tensor]:
    """Divide each class among the workers, in shares from a Dirichlet distribution."""
    pieces = []
    for label, shares in enumerate(np.random.default_rng(seed).dirichlet([ALPHA] * N, size=10)):
        members = ids[labels[ids] == label]
        ends = (shares.cumsum() * len(members)).astype(int)
        pieces.append(members.tensor_split(ends[:-1].tolist()))
    return [torch.cat(own_pieces) for own_pieces in zip(*pieces, strict=True)]


def draw_batches(shards: list[Tensor]) -> list[list[Tensor]]:
    return [[shard[torch.randperm(len(shard))[:BATCH]] for shard in shards] for _ in range(STEPS)]


def train(start: Tensor, inputs: Tensor, labels: Tensor, batches: list[list[Tensor]]) -> list[Tensor]:
    """Return X before each step, and at the end."""
    identity = torch.eye(N, dtype=start.dtype)
    W = (identity.roll(-1, 0) + identity + identity.roll(1, 0)) / 3  # a ring; all-to-all has 1 / N everywhere
    X = start.repeat(N, 1)
    velocity = torch.zeros_like(X)
    history = [X]
    for batch in batches:
        gradients = torch.stack([grad(compute_loss)(X[k], inputs[ids], labels[ids]) for k, ids in enumerate(batch)])
        velocity = MOMENTUM * velocity + gradients + DECAY * X
        X = X - LR * velocity  # each worker makes an SGD step on its own batch
        X = W @ X  # and averages with its neighbours
        history.append(X)
    return history


def score_by_delete(history: list[Tensor], inputs: Tensor, labels: Tensor, shards: list[Tensor], val: Tensor) -> Tensor:
    """Return how much the steps on each sample [n] lowered the validation error, to first order."""
    scores = inputs.new_zeros(len(inputs))
    for X in (history[step] for step in SCORED_STEPS):
        direction = grad(compute_error)(X.mean(0), inputs[val], labels[val])
        for x, shard in zip(X, shards, strict=True):
            gradients = vmap(grad(compute_loss), in_dims=(None, 0, 0))(x, inputs[shard], labels[shard])
            scores[shard] += SCORED_STEPS.step * LR * (gradients @ direction) / (N * len(shard))
    return scores


def prune(shards: list[Tensor], scores: Tensor) -> list[Tensor]:
    places = torch.zeros_like(scores)  # in its own shard, from 0 for the best sample to 1
    for shard in shards:
        ranks = scores[shard].argsort(descending=True).argsort()
        places[shard] = (ranks.to(scores) + 0.5) / len(shard)
    ids = torch.cat(shards)
    kept = ids[places[ids].argsort(stable=True)[: round(KEPT * len(ids))]]
    return [shard[torch.isin(shard, kept)] for shard in shards]


if __name__ == "__main__":
    torch.manual_seed(0)
    pixels, labels = map(torch.tensor, load_digits(return_X_y=True))
    inputs = ((pixels - pixels.mean()) / pixels.std()).float()
    test, val, training = torch.randperm(len(labels)).tensor_split([360, 504])
    start = 0.07 * torch.randn(sum(SIZES))

    shards = draw_shards(training, labels, seed=0)
    stage1 = train(start, inputs, labels, draw_batches(shards))
    scores = score_by_delete(stage1, inputs, labels, shards, val)
    stage2 = train(start, inputs, labels, draw_batches(prune(shards, scores)))
    for name, history in (("all samples", stage1), ("pruned", stage2)):
        is_right = predict(history[-1].mean(0), inputs[test]).argmax(1) == labels[test]
        print(f"{name}: test accuracy {is_right.float().mean():.1%}")
