"""IF (utils/influence.py) and the test of harm (pruning/rules/harm.py) for one owner's samples, from masked sums.

Legend: m training samples and v judging samples of this owner, G folds, F features, A = F + 1 with a bias, C classes,
D floats of a row, R draws of signs.
"""

from __future__ import annotations

from functools import partial

import numpy as np
import torch
from torch import Tensor, nn

from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.pools import LinkedPool, TeamRefusal
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.learning.team_scores import choose_scale
from decentralized.peers.pruning.validation_folds import Judges, deal_samples
from decentralized.pruning.rules import harm
from decentralized.training.scoring.recorded_run import RecordedRun
from decentralized.utils import influence
from decentralized.utils.errors import UsageError

BATCH_SIZE = 1024


class TeamInfluence:
    """Hold the last layer of the team's model, with its inputs at this owner. All owners must make the same calls."""

    def __init__(self, job: TeamJob, model_1D: Tensor, judges: Judges, pool: LinkedPool):
        self.task = job.samples.task
        self.judges = judges
        self.pool = pool
        self.team_size = int(job.whole_N.sum())
        self.v = judges.sizes_N[pool.post.me]  # all validation samples of this owner, or none
        self._curvature: influence.Curvature | None = None

        run = RecordedRun(job, rounds=0)  # nothing is replayed
        run.set_final({"rows": job.engine.layout.canonical(model_1D.cpu())})
        try:
            self.layer = run.last_layer(torch.ones(1))
        except UsageError as error:
            raise TeamRefusal(str(error)) from error
        self.layer_CA = influence.join_parameters(self.layer.head)
        if len(self.layer_CA) == 1:  # one logit for two classes: the other one is zero
            self.layer_CA = nn.functional.pad(self.layer_CA, (0, 0, 1, 0))
        if len(self.layer_CA) != self.task.num_outputs or self.layer.train_features.shape[:-1] != job.train_ids.shape:
            raise TeamRefusal("a pruning needs a network whose last linear layer gives its outputs: change --model.")
        self.inputs_mA = self._append_ones(self.layer.train_features)
        self.inputs_vA = self._append_ones(self.layer.val_features[: self.v])

    @property
    def largest_message(self) -> int:
        """Return a bound on the bytes of a message."""
        return TENSORS.width * (max(self.layer_CA.shape) + 1) ** 2

    def score_samples(self) -> np.ndarray:
        """Return the IF scores [m]."""
        gradient_CA = self._add_tensors(self.layer.val_residuals[: self.v].T @ self.inputs_vA)
        return self._measure_influences([gradient_CA / sum(self.judges.sizes_N)])[:, 0] / self.team_size

    def find_harm(self, is_tested_m: np.ndarray) -> harm.Harm:
        """Return which samples harm and which help. Chance is ruled out once, for the whole team."""
        if not self.judges.folds:
            return harm.Harm.none(len(is_tested_m))
        influences_mG = self._measure_folds() * is_tested_m[:, None]
        counts_R = self.pool.count([harm.count_significant(influences_mG, sum(self.judges.sizes_N))])
        if not harm.is_beyond_chance(counts_R):
            return harm.Harm.none(len(is_tested_m))
        [total_size] = self.pool.add([np.abs(influences_mG.mean(1)).sum(keepdims=True)])
        return harm.mark_samples(influences_mG, mean_size=total_size / self.team_size)

    def _measure_folds(self) -> np.ndarray:
        """Return each sample's influence [m, G] on the cross-entropy of each fold."""
        G = self.judges.folds
        labels_v = self.layer.val_targets[: self.v]
        probabilities_vC = (self.inputs_vA @ self.layer_CA.T).softmax(1)
        residuals_vC = probabilities_vC - nn.functional.one_hot(labels_v, len(self.layer_CA))
        residuals_vC *= self.task.weights(labels_v)[:, None]
        folds_v = torch.from_numpy(deal_samples(self.judges.sizes_N, G)[self.pool.post.me])
        gradients = [residuals_vC[folds_v == fold].T @ self.inputs_vA[folds_v == fold] for fold in range(G)]
        scale = choose_scale([torch.stack(gradients).cpu().numpy()], self.pool)
        return self._measure_influences([self._add_tensors(gradient_CA, scale) for gradient_CA in gradients])

    def _fit_curvature(self) -> influence.Curvature:
        """Return the damped curvature of all owners' training samples."""
        weights_m = self.task.weights(self.layer.train_targets)
        batches = partial(influence.read_batches, self.layer_CA, self.layer.train_features, weights_m, BATCH_SIZE)
        Q_CC, Q_AA = map(self._find_eigenvectors, influence.sum_factors(self.layer_CA, batches()))
        d_CA = self._add_tensors(influence.sum_diagonal(Q_CC, Q_AA, batches())) / self.team_size
        try:
            return influence.damp_curvature(Q_CC, Q_AA, d_CA)
        except UsageError as error:
            raise TeamRefusal("IF needs a model that is neither untrained nor certain: change --epochs.") from error

    def _find_eigenvectors(self, own_factor: Tensor) -> Tensor:
        """Return the eigenvectors of the team's factor. One owner finds them, since libraries choose different ones."""
        is_lower = torch.ones_like(own_factor).tril().bool()  # eigh reads only this half
        factor = torch.zeros_like(own_factor)
        factor[is_lower] = self._add_tensors(own_factor[is_lower]) / self.team_size
        vectors = self.pool.broadcast(lambda: torch.linalg.eigh(factor)[1].cpu().numpy().ravel(), factor.numel())
        return torch.from_numpy(vectors).view(factor.shape).to(factor)

    def _measure_influences(self, gradients: list[Tensor]) -> np.ndarray:
        if self._curvature is None:
            self._curvature = self._fit_curvature()
        return harm.measure_fold_influences(self._curvature, gradients, self.inputs_mA, self.layer.train_residuals)

    def _add_tensors(self, part: Tensor, scale: float | None = None) -> Tensor:
        """Return the masked sum of all owners' tensors. ``scale``: lets them fill its words."""
        values = part.cpu().numpy().ravel()
        scale = scale or choose_scale([values], self.pool)
        total = self.pool.add([scale * values], TENSORS) / scale
        return torch.from_numpy(total).view(part.shape).to(part)

    def _append_ones(self, features: Tensor) -> Tensor:
        """Return features in float64, with a column of ones if the layer has a bias."""
        return nn.functional.pad(features.double(), (0, self.layer_CA.shape[1] - features.shape[1]), value=1.0)
