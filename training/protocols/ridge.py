"""Ridge regression of the last layer of a frozen network: exact, from sums that workers average.

With Z the features of a worker's samples and a 1 for the bias, and Y their targets (1 for the class of a sample, else
0), each worker computes Z'Z, Z'Y and the squares of Y once. Averages of these sums, times N, are the sums of all data,
however skewed the shards are. So each worker solves the regression of all data in one place, as soon as its average is
exact: after log2(N) rounds of a one-peer exponential graph, and after a period of the Base-(k+1) graph for any N. With
a server this is known as analytic federated learning (AFL, He et al., CVPR 2025).

Sums of few samples reveal them: a worker that sends them does not keep its data private.

Legend: N workers, M replicas, n samples, F features, G = F + 1, C outputs.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
import torch
from torch import Tensor

from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Protocol, Round, RoundPlan
from decentralized.training.protocols.ridge_penalty import FeatureMoments, TargetMoments, choose_penalty, estimate_error
from decentralized.utils.errors import UsageError
from decentralized.utils.process.devices import send
from decentralized.workers.worker_vision import Fleet

EXACT = 1e-6  # share of the disagreement that may remain where a graph never averages exactly
MOST_ROUNDS = 1000
SMALLEST_VARIANCE = 1e-18  # of a feature that is not constant
ROUNDING = 1e-12  # share of its mean square that the variance of a constant feature may get from sums and averages
SMALLEST_SHARE = 0.01  # of the variance, explained or not: few samples may be fitted without any error
DIGITS = 12  # to which averages are equal
SOLUTIONS = 10  # on the way, where there are more rounds

PenaltyRule = Callable[[FeatureMoments, TargetMoments], float]


@dataclass
class Sums:
    """Sums over samples, of one worker or averaged: Z'Z [G, G], Z'Y [G, C] and the squares of Y [C], in float64."""

    gram_GG: Tensor
    products_GC: Tensor
    squares_C: Tensor

    @classmethod
    def of_samples(cls, features_nF: Tensor, targets_nC: Tensor, weights_n: Tensor) -> Sums:
        """Return the sums of weighted samples."""
        inputs_nG = add_ones(features_nF)
        weighted_nG = inputs_nG * weights_n.double()[:, None]
        squares_C = (targets_nC.square() * weights_n.double()[:, None]).sum(0)
        return cls(weighted_nG.T @ inputs_nG, weighted_nG.T @ targets_nC, squares_C)

    def flatten(self) -> Tensor:
        """Return all sums in one vector."""
        return torch.cat([part.flatten() for part in (self.gram_GG, self.products_GC, self.squares_C)])

    @classmethod
    def from_vector(cls, sums_S: Tensor, G: int, C: int) -> Sums:
        """Return the sums in a vector that :meth:`flatten` has made."""
        gram, products, squares_C = sums_S.split([G * G, G * C, C])
        return cls(gram.view(G, G), products.view(G, C), squares_C)

    @property
    def num_floats(self) -> int:
        """Return how many numbers a message has; Z'Z is symmetric."""
        G = len(self.gram_GG)
        return G * (G + 1) // 2 + self.products_GC.numel() + self.squares_C.numel()


def add_ones(features_nF: Tensor) -> Tensor:
    """Return the features with a last one that is 1, in float64."""
    return torch.nn.functional.pad(features_nF.double(), (0, 1), value=1.0)


@dataclass
class Solution:
    """A ridge regression with weight [C, F] and bias [C], and the mean squared error [C] expected of new samples."""

    penalty: float
    weight_CF: Tensor
    bias_C: Tensor
    error_C: Tensor
    variance: Tensor  # of the targets, summed over the outputs


def solve_ridge(
    sums: Sums, num_workers: int, penalty: float | None = None, penalty_rule: PenaltyRule = choose_penalty
) -> Solution:
    """Return the ridge regression for sums that are averages over workers: a differentiable function of them, for this
    ``penalty`` (default: the one that ``penalty_rule`` chooses)."""
    of_features, of_targets = standardize_sums(sums, num_workers)
    penalty = penalty_rule(of_features, of_targets) if penalty is None else penalty
    damped_FF = of_features.covariance_FF + penalty * torch.eye(len(of_features.std_F), dtype=torch.float64)
    inverse_FF = torch.cholesky_inverse(torch.linalg.cholesky(damped_FF))
    weight_FC = inverse_FF @ of_targets.products_FC
    explained_C = (weight_FC * (of_targets.products_FC + penalty * weight_FC)).sum(0)
    share = (1 + len(inverse_FF) - penalty * inverse_FF.trace()) / of_features.n
    weight_CF = (weight_FC / of_features.std_F[:, None]).T
    return Solution(
        penalty,
        weight_CF,
        of_targets.mean_C - weight_CF @ of_features.mean_F,
        estimate_error(of_targets.variance_C - explained_C, share),
        of_targets.variance_C.sum(),
    )


def choose_scale(solution: Solution) -> Tensor:
    """Return the factor that makes outputs for classes log probabilities, up to a constant.

    Least squares estimate the probabilities themselves. If they explain a share of the variance of held-out targets,
    a typical sample has an output of (1 - share) / C for each class, and that share more for its own. The factor turns
    this difference into the logarithm of their ratio. A good fit needs more, because much of its error lies in outputs
    that scatter around 0 and 1 without changing the class."""
    C = len(solution.bias_C)
    unexplained = solution.error_C.sum() / solution.variance.clamp(min=SMALLEST_VARIANCE)
    share = (1 - unexplained).clamp(SMALLEST_SHARE, 1 - SMALLEST_SHARE)
    log_ratio = torch.log1p(C * share / (1 - share))
    sharpening = 1.1 + share + 0.15 * log_ratio  # fitted on 56 synthetic problems
    return sharpening * log_ratio / share


def standardize_sums(sums: Sums, num_workers: int) -> tuple[FeatureMoments, TargetMoments]:
    """Return the moments of features and targets from sums that are averages over workers."""
    gram_GG, products_GC = num_workers * sums.gram_GG, num_workers * sums.products_GC
    n = gram_GG[-1, -1]
    mean_F, mean_C = gram_GG[:-1, -1] / n, products_GC[-1] / n
    covariance_FF = gram_GG[:-1, :-1] / n - mean_F[:, None] * mean_F
    variance_F = covariance_FF.diagonal()
    is_constant_F = variance_F <= SMALLEST_VARIANCE + ROUNDING * mean_F.square()  # such a feature gets no weight
    std_F = torch.where(is_constant_F, 1.0, variance_F).sqrt().masked_fill(is_constant_F, torch.inf)
    products_FC = (products_GC[:-1] / n - mean_F[:, None] * mean_C) / std_F[:, None]
    variance_C = num_workers * sums.squares_C / n - mean_C.square()
    return (
        FeatureMoments(n, mean_F, std_F, covariance_FF / std_F[:, None] / std_F),
        TargetMoments(mean_C, variance_C, products_FC),
    )


def find_penalty_rule(job: Job) -> PenaltyRule:
    """Return the function that chooses the penalty of a run."""
    return partial(choose_penalty, has_classes=job.dataset.task.one_class)


def differentiate_layer(job: Job, layer: dict[str, Tensor], sums_S: Tensor, gradient_D: Tensor) -> Tensor:
    """Return the gradient of F with respect to the sums that a layer was solved from, given that for the layer."""
    total = torch.stack([(entry.view(gradient_D) * layer[entry.name]).sum() for entry in job.engine.layout.entries])
    return torch.autograd.grad(total.sum(), sums_S, retain_graph=True)[0]


def differentiate_sums(back_S: Tensor, features_mF: Tensor, targets_mC: Tensor) -> Tensor:
    """Return dF/dw [m] of the samples of a shard, from the gradient of F with respect to its sums."""
    inputs_mG = add_ones(features_mF)
    back = Sums.from_vector(back_S, inputs_mG.shape[1], targets_mC.shape[1])
    of_targets_mC = inputs_mG @ back.products_GC + targets_mC * back.squares_C
    return ((inputs_mG @ back.gram_GG) * inputs_mG).sum(1) + (of_targets_mC * targets_mC).sum(1)


class Ridge(Protocol):
    """Average the sums of all workers, and solve the regression of the last layer after each round."""

    evaluate_every = 1
    rows_alone = False
    has_steps = False

    def check(self, job: Job) -> None:
        """Raise :class:`UsageError` where there is no frozen network, where targets are not classes, and of flags for
        a training in steps."""
        if job.frozen is None:
            raise UsageError("--protocol ridge solves the last layer of a frozen network: add --trainable head.")
        task = job.dataset.task
        if not task.one_class and task.kind != "regression":
            raise UsageError(
                "--protocol ridge needs a class or regression targets for each sample: use another --protocol."
            )
        if task.kind == "regression" and bool(job.dataset.targets_n[job.train_ids].isnan()[:, 0].any()):
            raise UsageError(
                "--protocol ridge needs all regression targets of each sample, but some are missing: use another "
                "algorithm."
            )
        if job.config.patience:
            raise UsageError("--protocol ridge solves the last layer, so there is nothing to stop: remove --patience.")
        from decentralized.training.core.free_memory import check_room  # which imports this package

        G, C = job.samples.shape[0] + 1, job.dataset.task.num_outputs
        sums = 8 * (G * G + G * C + C)
        check_room(job.config, 2 * sums, 2 * sums, torch.device("cpu"))

    def rounds(self, job: Job) -> int:
        """Return the rounds after which all workers have the same sums, or nearly so; at most ``--max_rounds``."""
        gap, period = job.topology.spectral_gap, job.topology.period
        if gap == 1.0 or job.config.num_workers == 1:
            rounds = period
        elif not gap:  # not connected, or unknown
            rounds = min(MOST_ROUNDS, 10 * period)
        else:
            rounds = min(MOST_ROUNDS, period * math.ceil(math.log(EXACT) / math.log(1 - gap)))
        return min(rounds, job.config.max_rounds or rounds)

    def plan(self, job: Job, r: int) -> RoundPlan:
        """Return a round without local steps."""
        none_N = torch.zeros(job.config.num_workers, dtype=torch.int64)
        return RoundPlan(none_N, none_N, 0.0, mixing=job.topology.mixing(r))

    def run(self, fleet: Fleet, job: Job, first: int = 0) -> Iterator[Round]:
        """Average and solve. Rounds before ``first`` are averaged again, which costs less than storing the sums.
        Retrainings without some samples keep the penalties that the run has chosen."""
        self.start(fleet, job)
        rounds, here = self.rounds(job), slice(fleet.owned.start, fleet.owned.stop)  # the workers of this process
        every = math.ceil(rounds / SOLUTIONS) if fleet.replicas == 1 else rounds
        for rows_RD, weights_n in zip(fleet.rows_RD.split(len(fleet.owned)), fleet.weights_Mn, strict=True):
            weights_n = weights_n.cpu() * self.weigh_classes(job)
            shards = [Sums.of_samples(*self.read_shard(job, ids), weights_n[ids]) for ids in job.shards]
            sums_NS = torch.stack([shard.flatten() for shard in shards])
            for r in range(rounds):
                sums_NS = torch.from_numpy(job.topology.mixing(r) @ sums_NS.numpy())
                if r + 1 == rounds:  # for all workers, whose penalties each process records
                    rows_ND = rows_RD.new_zeros(len(sums_NS), rows_RD.shape[1])
                    job.decisions["penalties"] = self.solve(job, rows_ND, sums_NS, self.read_penalties(job))
                    rows_RD.copy_(rows_ND[here])
                elif r >= first and (r + 1) % every == 0:
                    self.solve(job, rows_RD, sums_NS[here])
                if r >= first and fleet.replicas == 1:
                    yield self.describe_round(fleet, job, r, shards[0].num_floats)
        if fleet.replicas > 1:
            yield self.describe_round(fleet, job, rounds - 1, shards[0].num_floats)

    def weigh_classes(self, job: Job) -> Tensor:
        """Return the weight [n] that ``--class_weights`` gives each sample, float64 on the CPU."""
        return job.once("class weights", lambda: job.samples.task.weights(job.samples.targets_n).cpu())

    def read_penalties(self, job: Job) -> list[float] | None:
        """Return the penalty of each worker, once the run has chosen them. (Older runs of several processes recorded
        only some; the same sums give them all again.)"""
        penalties = job.decisions.get("penalties", [])
        return penalties if len(penalties) == job.config.num_workers else None

    def solve(self, job: Job, rows_ND: Tensor, sums_NS: Tensor, penalties: list[float] | None = None) -> list[float]:
        """Write the solution of each worker into its row, and return the penalties."""
        found: list[tuple[dict[str, Tensor], float]] = []
        for k, row_D in enumerate(rows_ND):
            is_same = k > 0 and torch.equal(sums_NS[k], sums_NS[k - 1])
            found.append(
                found[-1] if is_same else self.solve_layer(job, sums_NS[k], penalties[k] if penalties else None)
            )
            for entry in job.engine.layout.entries:
                entry.view(row_D).copy_(found[-1][0][entry.name])
        return [penalty for _, penalty in found]

    def solve_together(self, job: Job, shards: Sequence[Tensor]) -> Tensor:
        """Return the solution [D] for the samples of some workers, as if there were no others."""
        row_1D = job.initial_ND[:1].clone()
        ids = torch.cat(list(shards))
        sums = Sums.of_samples(*self.read_shard(job, ids), (job.sample_weights_n * self.weigh_classes(job))[ids])
        self.solve(job, row_1D, sums.flatten()[None] / job.config.num_workers)
        return row_1D[0]

    def read_shard(self, job: Job, ids: Tensor) -> tuple[Tensor, Tensor]:
        """Return the features [m, F] and the targets [m, C] of a worker's samples."""
        features_mF, targets_m = (part.cpu() for part in job.samples.plain(ids.to(job.samples.targets_n.device)))
        if job.dataset.task.one_class:
            return features_mF, torch.nn.functional.one_hot(targets_m, job.dataset.task.num_outputs).double()
        return features_mF, targets_m[:, 0].double()

    def solve_layer(self, job: Job, sums_S: Tensor, penalty: float | None) -> tuple[dict[str, Tensor], float]:
        """Return the last layer for averaged sums, and its penalty."""
        G, C = job.samples.shape[0] + 1, job.dataset.task.num_outputs
        sums = Sums.from_vector(sums_S, G, C)
        if not sums.gram_GG[-1, -1]:  # no sample has reached this worker
            zeros_GC = 0 * sums.products_GC
            return {"weight": zeros_GC[:-1].T, "bias": zeros_GC[-1]}, penalty or 1.0
        solution = solve_ridge(sums, job.config.num_workers, penalty, find_penalty_rule(job))
        scale = choose_scale(solution) if job.dataset.task.one_class else 1.0
        return {"weight": scale * solution.weight_CF, "bias": scale * solution.bias_C}, solution.penalty

    def differentiate(self, job: Job, gradient_ND: Tensor) -> Tensor:
        """Return dF/dw [n], from the gradient of F with respect to the solution of each worker, or [Q, n].

        The solution is a function of the averaged sums, which are linear in the weights of the samples. So a sample
        with features z and targets y counts with <dF/d(Z'Z), zz'> + <dF/d(Z'Y), zy'>, and likewise for the squares."""
        gradient_QND, N = gradient_ND.double().cpu().view(-1, *gradient_ND.shape[-2:]), job.config.num_workers
        shards = [self.read_shard(job, ids) for ids in job.shards]
        pairs, weights_n = zip(shards, job.shards, strict=True), job.sample_weights_n * self.weigh_classes(job)
        sums_NS = torch.stack([Sums.of_samples(*one, weights_n[ids]).flatten() for one, ids in pairs])
        mixed_NN, penalties = torch.eye(N, dtype=torch.float64), self.read_penalties(job)
        for r in range(self.rounds(job)):
            mixed_NN = torch.from_numpy(job.topology.mixing(r) @ mixed_NN.numpy())
        mixed_UN, which_N = mixed_NN.round(decimals=DIGITS).unique(dim=0, return_inverse=True)  # different solutions
        solved = []
        for u, mixed_N in enumerate(mixed_UN):
            averaged_S, same = (mixed_N @ sums_NS).requires_grad_(), (which_N == u).nonzero()[:, 0]
            penalty = penalties[same[0]] if penalties else None
            solved.append((same, averaged_S, *self.solve_layer(job, averaged_S, penalty)))
        slopes_Qn = sums_NS.new_zeros(len(gradient_QND), len(job.sample_weights_n))
        for slopes_n, of_query_ND in zip(slopes_Qn, gradient_QND, strict=True):
            back_US = []
            for same, averaged_S, layer, _ in solved:
                back_US.append(differentiate_layer(job, layer, averaged_S, of_query_ND[same].sum(0)))
            for ids, shard, mixed_U in zip(job.shards, shards, mixed_UN.T, strict=True):
                slopes_n[ids] = differentiate_sums(mixed_U @ torch.stack(back_US), *shard)
        slopes_Qn = send(slopes_Qn * self.weigh_classes(job), gradient_ND.device)
        return slopes_Qn if gradient_ND.dim() == 3 else slopes_Qn[0]

    def describe_round(self, fleet: Fleet, job: Job, r: int, num_floats: int) -> Round:
        """Return what is known after a round."""
        matrix = job.topology.mixing(r)
        received_N = np.diff(matrix.indptr) - (matrix.diagonal() != 0)
        links, rows = int(received_N.sum()), torch.zeros(fleet.num_rows, device=fleet.device)
        seconds = job.virtual_time.transfer(int(received_N.max()), 8 * num_floats)
        samples = sum(map(len, job.shards)) if r == 0 else 0
        return Round(r + 1, 0.0, rows, rows == 0, links, seconds, samples, 8 * num_floats * links)
