"""IF (utils/influence.py) and the test of harm (attribution/harm.py) for one owner's samples, from masked sums.

Legend: m training samples and v validation samples of this owner, N owners, G folds, F features,
A = F + 1 with a bias, C classes, D floats of a row, R draws of signs.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial

import numpy as np
import torch
from torch import Tensor

from decentralized.attribution import harm, worker_harm
from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.pools import LinkedPool, TeamRefusal
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.learning.team_scores import choose_scale
from decentralized.peers.pruning.validation_folds import Validation, deal_own_samples
from decentralized.peers.upgrade import sums_tempered_losses
from decentralized.pruning.rules.influential import measure_sizes
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.scoring.shard_weights import weigh_shards
from decentralized.utils import influence
from decentralized.utils.errors import UsageError

BATCH_SIZE = 1024


class TeamInfluence(harm.Team):
    """Hold the last layer of the team's model, with its inputs at this owner. All owners must make the same calls."""

    def __init__(self, job: TeamJob, model_1D: Tensor, validation: Validation, pool: LinkedPool):
        self.task = job.samples.task
        self.validation = validation
        self.pool = pool
        self.team_size = int(job.whole_N.sum())
        self.v = validation.sizes_N[pool.post.me]  # all validation samples of this owner, or none
        self.seed = job.config.seed
        self.weights_N = weigh_shards(job.config, job.whole_N.tolist())
        self.has_found_harm = False
        self.sizes_m: np.ndarray | None = None  # of the influences on the folds, once the test is made
        self._curvature: influence.Curvature | None = None

        run = RecordedRun(job, rounds=0)  # nothing is replayed
        run.set_final({"rows": job.engine.layout.canonical(model_1D.cpu())})
        try:
            self.layer = run.last_layer(torch.ones(1))
        except UsageError as error:
            raise TeamRefusal(str(error)) from error
        self.layer_CA = harm.complete_layer(influence.join_parameters(self.layer.head))
        if len(self.layer_CA) != self.task.num_outputs or self.layer.train_features.shape[:-1] != job.train_ids.shape:
            raise TeamRefusal("a pruning needs a network whose last linear layer gives its outputs: change --model.")
        self.residuals_mC = self.layer.train_residuals[:]

    @property
    def largest_message(self) -> int:
        """Return a bound on the bytes of a message."""
        return TENSORS.width * (max(self.layer_CA.shape) + 1) ** 2

    def score_samples(self) -> np.ndarray:
        """Return the IF scores [m]."""
        layer, v = self.layer, self.v
        inputs_mA, _ = harm.read_samples(self.layer_CA, layer.train_features, layer.train_targets)
        inputs_vA, _ = harm.read_samples(self.layer_CA, layer.val_features[:v], layer.val_targets[:v])
        gradient_CA = self._add_tensors(layer.val_residuals[:v].T @ inputs_vA) / sum(self.validation.sizes_N)
        curvature = self.fit_curvature(self.layer_CA, inputs_mA, self.task.weights(layer.train_targets))
        influences_m1 = harm.measure_fold_influences(curvature, [gradient_CA], inputs_mA, self.residuals_mC)
        return influences_m1[:, 0] * self.weights_N[self.pool.post.me] / self.team_size

    def find_harm(self, is_tested_m: np.ndarray) -> harm.Harm:
        """Return which samples harm and which help, and note whether the team's test has found anything."""
        if not self.validation.folds:
            return harm.Harm.none(len(is_tested_m))
        result = harm.find_harmful_samples(
            self.layer_CA,
            self.layer.train_features,
            self.layer.train_targets,
            self.layer.val_features[: self.v],
            self.layer.val_targets[: self.v],
            class_weights_C=self.task.weights(torch.arange(len(self.layer_CA), device=self.layer_CA.device)),
            residuals_mC=self.residuals_mC,
            is_tested_m=is_tested_m,
            team=self,
        )
        self.has_found_harm = result.is_found
        self.sizes_m = measure_sizes(result.influences_mG) * self.weights_N[self.pool.post.me]
        return harm.Harm(result.is_harmful_m, result.is_helpful_m)

    def judge_owners(self, sizes: Sequence[int], is_tested_m: np.ndarray) -> worker_harm.WorkerVerdict:
        """Return the verdict on all owners, which have so many training samples. Each gets the same one."""
        layer, v = self.layer, self.v
        inputs_mA, _ = harm.read_samples(self.layer_CA, layer.train_features, layer.train_targets)
        inputs_vA, _ = harm.read_samples(self.layer_CA, layer.val_features[:v], layer.val_targets[:v])
        folds = self.deal_folds(v)
        members = (folds.own_v.to(inputs_vA.device) == fold for fold in range(folds.G))
        own_gradients = [layer.val_residuals[:v][is_in_v].T @ inputs_vA[is_in_v] for is_in_v in members]
        gradients, judges = self.add_gradients(own_gradients), folds.samples
        if not self.validation.is_checked:  # the own samples share this owner's mistakes, and must not vouch for it
            gradients = [total - own for total, own in zip(gradients, own_gradients, strict=True)]
            judges -= v
        curvature = self.fit_curvature(self.layer_CA, inputs_mA, self.task.weights(layer.train_targets))
        influences_mG = harm.measure_fold_influences(curvature, gradients, inputs_mA, self.residuals_mC)
        influences_mG *= is_tested_m[:, None] / (self.team_size * judges)
        misfits_m = self.residuals_mC.abs().sum(1).cpu().numpy() * is_tested_m
        sums = self.pool.share([worker_harm.sum_influences(influences_mG.sum(1), influences_mG.sum(0), misfits_m)])
        return worker_harm.judge_workers([sums[k] for k in range(len(sizes))], sizes, folds.G).weigh(self.weights_N)

    # ---- the sums of the test of harm -------------------------------------------------------------------------------

    def deal_folds(self, v: int) -> harm.Folds:
        """Return the folds of the run, which hide enough samples."""
        own_v = deal_own_samples(self.validation, self.pool.post.me, self.seed or 0)
        return harm.Folds(self.validation.folds, sum(self.validation.sizes_N), torch.from_numpy(own_v))

    def choose_temperature(self, losses_T: np.ndarray) -> float:
        """Return the temperature that suits all owners' validation samples."""
        if not sums_tempered_losses(self.pool.team_format):
            return 1.0
        return super().choose_temperature(self.pool.add([losses_T]))

    def add_gradients(self, gradients: Iterable[Tensor]) -> list[Tensor]:
        """Return all owners' gradient [C, A] of each fold."""
        own_GCA = torch.stack(list(gradients))
        scale = choose_scale([own_GCA.cpu().numpy()], self.pool)
        return [self._add_tensors(gradient_CA, scale) for gradient_CA in own_GCA]

    def fit_curvature(self, layer_CA: Tensor, features_mF: Tensor, weights_m: Tensor) -> influence.Curvature:
        """Return the damped curvature of all owners' training samples. The scores and the test share it."""
        if self._curvature is None:
            batches = partial(influence.read_batches, layer_CA, features_mF, weights_m, BATCH_SIZE)
            Q_CC, Q_AA = map(self._find_eigenvectors, influence.sum_factors(layer_CA, batches()))
            d_CA = self._add_tensors(influence.sum_diagonal(Q_CC, Q_AA, batches())) / self.team_size
            try:
                self._curvature = influence.damp_curvature(Q_CC, Q_AA, d_CA)
            except UsageError as error:
                message = "IF needs a model that is neither untrained nor certain: change --epochs."
                raise TeamRefusal(message) from error
        return self._curvature

    def add_counts(self, counts_R: np.ndarray) -> np.ndarray:
        """Return the sum of all owners' counts."""
        return self.pool.count([counts_R])

    def average(self, values_m: np.ndarray) -> float:
        """Return the mean over all owners' training samples."""
        [total] = self.pool.add([values_m.sum(keepdims=True)])
        return float(total) / self.team_size

    def _find_eigenvectors(self, own_factor: Tensor) -> Tensor:
        """Return the eigenvectors of the team's factor. One owner finds them, since libraries choose different ones."""
        is_lower = torch.ones_like(own_factor).tril().bool()  # eigh reads only this half
        factor = torch.zeros_like(own_factor)
        factor[is_lower] = self._add_tensors(own_factor[is_lower]) / self.team_size
        vectors = self.pool.broadcast(lambda: torch.linalg.eigh(factor)[1].cpu().numpy().ravel(), factor.numel())
        return torch.from_numpy(vectors).view(factor.shape).to(factor)

    def _add_tensors(self, part: Tensor, scale: float | None = None) -> Tensor:
        """Return the masked sum of all owners' tensors. ``scale``: lets them fill its words."""
        values = part.cpu().numpy().ravel()
        scale = scale or choose_scale([values], self.pool)
        total = self.pool.add([scale * values], TENSORS) / scale
        return torch.from_numpy(total).view(part.shape).to(part)
