"""Adapt the last layer of the common model to the samples of one owner.

The layer may change in three ways: by an offset for each output, by one factor on all outputs, and by weights along the
main directions of its inputs. Each change has a normal prior around the common layer. Nothing is tuned on held-out
samples, of which an owner has too few: the layer is fitted under several fixed priors, and the fits are averaged by
their evidence. The result is again one linear layer.

The fit uses at most 20,000 samples. Only the owner's 16 commonest classes get new weights, and the 100 commonest get
their own offsets. Class weights and ``--drop_samples`` apply.

Legend: n samples, H inputs of the layer, d main directions, C outputs, W classes that get weights, K coefficients that
are fitted, P priors.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass
from typing import NamedTuple

import torch
from torch import Tensor

DIRECTIONS = 24
DIRECTIONS_OF_MANY_CLASSES = 12
MANY_CLASSES = 5
EXTRA_DIRECTIONS = 16  # make the randomized decomposition accurate
# A Newton step costs n K^2, so only the owner's commonest classes get an offset of their own, and fewer get weights.
MOST_CLASSES = 100
MOST_WEIGHTED_CLASSES = 16
MOST_STEPS = 30
MOST_HALVINGS = 30
SMALLEST_GAIN = 0.01  # of the log posterior, that a Newton step must promise
TINY = 1e-12


class Prior(NamedTuple):
    """Hold the standard deviations of the three changes. In a regression their unit is the deviation of the noise."""

    offset: float
    factor: float
    weight: float


WEIGHT_DEVIATIONS = (0.0, 0.25, 0.5, 1.0, 2.0, 4.0)
CLASS_PRIORS = [Prior(*sizes) for sizes in itertools.product([0.3, 3.0], [0.3], WEIGHT_DEVIATIONS)]
# With the wide factor an owner can cancel common outputs that vary much more than its own targets.
REGRESSION_PRIORS = [Prior(*sizes) for sizes in itertools.product([0.3, 3.0], [0.3, 3.0], WEIGHT_DEVIATIONS)]


@dataclass(frozen=True)
class Layer:
    """Hold the parameters of a linear layer."""

    weight_CH: Tensor
    bias_C: Tensor

    def apply(self, hidden_nH: Tensor) -> Tensor:
        """Return the outputs [n, C]."""
        return hidden_nH.to(self.weight_CH.dtype) @ self.weight_CH.T + self.bias_C


class Change(NamedTuple):
    """Hold what is added to the outputs: offsets, multiples of the centred outputs, and of the main directions."""

    offset_C: Tensor
    factor_C: Tensor
    weight_Cd: Tensor


def adapt_layer(common: Layer, hidden_nH: Tensor, targets_n: Tensor, weights_n: Tensor, trust: float = 1.0) -> Layer:
    """Return the layer that is adapted to these samples, in float64.

    ``targets_n``: classes as int64 [n], or regression targets [n, C] with NaN where they are unknown. ``weights_n``: of
    the samples. ``trust``: the share of the fitted change that is applied.
    """
    common = Layer(common.weight_CH.double(), common.bias_C.double())
    is_regression = targets_n.is_floating_point()
    has_many_classes = not is_regression and len(common.bias_C) >= MANY_CLASSES
    mean_H = hidden_nH.double().mean(0)
    centred_nH = hidden_nH.double() - mean_H
    directions_Hd = find_directions(centred_nH, DIRECTIONS_OF_MANY_CLASSES if has_many_classes else DIRECTIONS)

    fit = fit_regression if is_regression else fit_classes
    change = fit(common.apply(hidden_nH), centred_nH @ directions_Hd, targets_n, weights_n.double())

    added_CH = change.factor_C[:, None] * common.weight_CH + change.weight_Cd @ directions_Hd.T
    added_C = change.offset_C - added_CH @ mean_H
    return Layer(common.weight_CH + trust * added_CH, common.bias_C + trust * added_C)


def find_directions(centred_nH: Tensor, count: int) -> Tensor:
    """Return the main directions [H, d] of these inputs, divided by the root of their total variance."""
    rank = min(count + EXTRA_DIRECTIONS, *centred_nH.shape)
    with torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(0)
        directions_Hd = torch.svd_lowrank(centred_nH.float(), rank, niter=3)[2][:, :count].double()
    spread = float(torch.linalg.norm(centred_nH)) / len(centred_nH) ** 0.5
    return directions_Hd / spread if spread > 1e-6 else torch.zeros_like(directions_Hd)


def average_by_evidence(fits: list[tuple[Tensor, Tensor]]) -> Tensor:
    """Return the mean of several fits, each given as its coefficients [K] and the logarithm of its evidence."""
    coefficients_PK = torch.stack([coefficients_K for coefficients_K, _ in fits])
    evidence_P = torch.stack([evidence for _, evidence in fits])
    return evidence_P.softmax(0) @ coefficients_PK


# ---- regression ---------------------------------------------------------------------------------------


def fit_regression(outputs_nC: Tensor, main_nd: Tensor, targets_nC: Tensor, weights_n: Tensor) -> Change:
    """Return the change of each output, fitted by itself to the samples whose target is known."""
    fitted = []
    for outputs_n, targets_n in zip(outputs_nC.T, targets_nC.double().T, strict=True):
        is_known_n = targets_n.isfinite()
        design_nK = torch.column_stack([torch.ones_like(outputs_n), outputs_n - outputs_n.mean(), main_nd])
        root_n = weights_n[is_known_n].sqrt()
        residuals_n = (targets_n - outputs_n)[is_known_n]
        fitted.append(fit_residuals(design_nK[is_known_n] * root_n[:, None], residuals_n * root_n))
    coefficients_CK = torch.stack(fitted)
    return Change(coefficients_CK[:, 0], coefficients_CK[:, 1], coefficients_CK[:, 2:])


def fit_residuals(design_nK: Tensor, residuals_n: Tensor) -> Tensor:
    """Return the coefficients [K] of a Bayesian linear regression, in closed form and with the most likely noise."""
    n, K = design_nK.shape
    gram_KK = design_nK.T @ design_nK
    products_K = design_nK.T @ residuals_n
    fits = []
    for prior in REGRESSION_PRIORS:
        scale_K = design_nK.new_tensor([prior.offset, prior.factor] + [prior.weight] * (K - 2))
        root_KK = factorize_posterior(gram_KK, scale_K)
        coefficients_K = scale_K * torch.cholesky_solve((scale_K * products_K)[:, None], root_KK)[:, 0]
        unexplained = (residuals_n @ residuals_n - products_K @ coefficients_K).clamp(min=TINY)
        fits.append((coefficients_K, -n / 2 * unexplained.log() - root_KK.diagonal().log().sum()))
    return average_by_evidence(fits)


def factorize_posterior(curvature_KK: Tensor, scale_K: Tensor) -> Tensor:
    """Return the Cholesky factor of the posterior's precision, for coefficients in units of their prior deviations."""
    identity_KK = torch.eye(len(scale_K), dtype=scale_K.dtype)
    return torch.linalg.cholesky(scale_K[:, None] * curvature_KK * scale_K + identity_KK)


# ---- classes ------------------------------------------------------------------------------------------


class ClassLikelihood:
    """Compute the log loss of changed logits and its derivatives.

    The coefficients [K] are the factor, C offsets, and d weights for each of the first W classes.
    """

    def __init__(self, logits_nC: Tensor, main_nd: Tensor, classes_n: Tensor, weights_n: Tensor):
        self.logits_nC = logits_nC
        self.centred_nC = logits_nC - logits_nC.mean(0)
        self.main_nd = main_nd
        self.classes_n = classes_n
        self.weights_n = weights_n
        self.num_classes = logits_nC.shape[1]
        self.num_weighted = min(logits_nC.shape[1], MOST_WEIGHTED_CLASSES)

    def list_deviations(self, prior: Prior) -> Tensor:
        """Return the prior deviation of each coefficient [K]. Of two classes it is that of their log-odds."""
        share = 0.5**0.5 if self.num_classes == 2 else 1.0
        offsets = [share * prior.offset] * self.num_classes
        weights = [share * prior.weight] * (self.num_weighted * self.main_nd.shape[1])
        return self.logits_nC.new_tensor([prior.factor, *offsets, *weights])

    def split(self, coefficients_K: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        """Return the factor, the offsets [C] and the weights [W, d]."""
        first_weight = 1 + self.num_classes
        weight_Wd = coefficients_K[first_weight:].view(self.num_weighted, -1)
        return coefficients_K[0], coefficients_K[1:first_weight], weight_Wd

    def predict(self, coefficients_K: Tensor) -> Tensor:
        """Return the logarithms of the probabilities [n, C]."""
        factor, offset_C, weight_Wd = self.split(coefficients_K)
        logits_nC = self.logits_nC + factor * self.centred_nC + offset_C
        logits_nC[:, : self.num_weighted] += self.main_nd @ weight_Wd.T
        return logits_nC.log_softmax(1)

    def sum_losses(self, log_p_nC: Tensor) -> Tensor:
        """Return the weighted sum of the log losses."""
        return -self.weights_n @ log_p_nC.gather(1, self.classes_n[:, None])[:, 0]

    def pull_back(self, vectors_nC: Tensor) -> Tensor:
        """Return each sample's vector times the derivative of its logits by the coefficients [n, K]."""
        of_factor_n = (vectors_nC * self.centred_nC).sum(1)
        of_weights_nWd = vectors_nC[:, : self.num_weighted, None] * self.main_nd[:, None, :]
        return torch.column_stack([of_factor_n, vectors_nC, of_weights_nWd.flatten(1)])

    def sum_pulled_back(self, vectors_nC: Tensor) -> Tensor:
        """Return the sum [K] of :meth:`pull_back` over the samples, without forming its matrix."""
        of_factor = (vectors_nC * self.centred_nC).sum()
        of_weights_Wd = vectors_nC[:, : self.num_weighted].T @ self.main_nd
        return torch.cat([of_factor[None], vectors_nC.sum(0), of_weights_Wd.flatten()])

    def compute_gradient(self, p_nC: Tensor) -> Tensor:
        """Return the gradient [K] of the loss."""
        errors_nC = p_nC.clone()
        errors_nC[torch.arange(len(p_nC)), self.classes_n] -= 1
        return self.sum_pulled_back(self.weights_n[:, None] * errors_nC)

    def compute_hessian(self, p_nC: Tensor) -> Tensor:
        """Return the Hessian [K, K] of the loss. That of a sample's logits is diag(p) - p p'."""
        weighted_nC = self.weights_n[:, None] * p_nC
        pulled_nK = self.pull_back(self.weights_n[:, None].sqrt() * p_nC)
        K, d = pulled_nK.shape[1], self.main_nd.shape[1]

        # diag(p) couples the factor with every coefficient, and the others only within their class.
        hessian_KK = pulled_nK.new_zeros(K, K)
        hessian_KK.diagonal()[1 : 1 + self.num_classes] = weighted_nC.sum(0)
        hessian_KK[0] = hessian_KK[:, 0] = self.sum_pulled_back(weighted_nC * self.centred_nC)
        for c in range(self.num_weighted):
            first = 1 + self.num_classes + c * d
            block = slice(first, first + d)
            weighted_nd = weighted_nC[:, c, None] * self.main_nd
            hessian_KK[block, block] = weighted_nd.T @ self.main_nd
            hessian_KK[1 + c, block] = hessian_KK[block, 1 + c] = weighted_nd.sum(0)
        return hessian_KK - pulled_nK.T @ pulled_nK


def fit_classes(logits_nC: Tensor, main_nd: Tensor, classes_n: Tensor, weights_n: Tensor) -> Change:
    """Return the change of a classifier's logits."""
    C = logits_nC.shape[1]
    order_C = classes_n.bincount(minlength=C).argsort(descending=True, stable=True)
    rank_C = order_C.argsort().clamp(max=MOST_CLASSES)  # 0 for the owner's commonest class
    logits_nC = logits_nC[:, order_C]
    has_merged_classes = C > MOST_CLASSES + 1
    if has_merged_classes:
        # The rarest classes are fitted as one. That is exact for a shared offset, but not for a factor.
        logits_nC = torch.column_stack([logits_nC[:, :MOST_CLASSES], logits_nC[:, MOST_CLASSES:].logsumexp(1)])

    likelihood = ClassLikelihood(logits_nC, main_nd, rank_C[classes_n], weights_n)
    priors = CLASS_PRIORS
    if has_merged_classes or would_sharpen(likelihood):
        priors = [prior._replace(factor=0.0) for prior in priors]

    fits = []
    coefficients_K = torch.zeros_like(likelihood.list_deviations(priors[0]))
    for prior in priors:  # each begins at the fit before it
        coefficients_K, evidence = find_mode(likelihood, likelihood.list_deviations(prior), coefficients_K)
        fits.append((coefficients_K, evidence))

    factor, offset_by_rank, weight_Wd = likelihood.split(average_by_evidence(fits))
    weight_Cd = main_nd.new_zeros(C, main_nd.shape[1])
    weight_Cd[order_C[: len(weight_Wd)]] = weight_Wd
    return Change(offset_by_rank[rank_C], factor.expand(C), weight_Cd)


def would_sharpen(likelihood: ClassLikelihood) -> bool:
    """Return whether a fitted factor would make the answers more confident.

    That is no evidence: the common model was trained on these samples, so it is right on them more often than on new
    ones.
    """
    scale_K = likelihood.list_deviations(Prior(offset=3.0, factor=0.3, weight=0.0))
    factor = likelihood.split(find_mode(likelihood, scale_K, torch.zeros_like(scale_K))[0])[0]
    return bool(factor > 0)


def find_mode(likelihood: ClassLikelihood, scale_K: Tensor, start_K: Tensor) -> tuple[Tensor, Tensor]:
    """Return the most probable coefficients [K] under a prior with these deviations, by Newton's method, and the
    logarithm of the evidence, by Laplace's approximation."""

    def measure_cost(standardized_K: Tensor) -> tuple[Tensor, Tensor]:
        log_p_nC = likelihood.predict(scale_K * standardized_K)
        return likelihood.sum_losses(log_p_nC) + standardized_K @ standardized_K / 2, log_p_nC

    standardized_K = torch.where(scale_K > 0, start_K / scale_K, 0.0)
    cost, log_p_nC = measure_cost(standardized_K)
    for _ in range(MOST_STEPS):
        p_nC = log_p_nC.exp()
        gradient_K = scale_K * likelihood.compute_gradient(p_nC) + standardized_K
        root_KK = factorize_posterior(likelihood.compute_hessian(p_nC), scale_K)
        step_K = torch.cholesky_solve(gradient_K[:, None], root_KK)[:, 0]
        if gradient_K @ step_K < SMALLEST_GAIN:
            break
        for _ in range(MOST_HALVINGS):
            new_cost, log_p_nC = measure_cost(standardized_K - step_K)
            if new_cost <= cost:
                break
            step_K = step_K / 2
        standardized_K, cost = standardized_K - step_K, new_cost
    return scale_K * standardized_K, -cost - root_KK.diagonal().log().sum()
