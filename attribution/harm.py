"""Test which training samples harm the validation cross-entropy, and which help it.

A sample's influence (by IF or by kfac) is taken on each fold of the validation set. Their mean over its standard
error is Student's t. All samples are judged by the same folds, so chance alone can make a tenth of them significant.
Random signs on the folds show how many: a sign-flip test. Unless more are significant than that, none counts.
This is a heuristic: random signs assume symmetric influences, and real ones are skewed. Its false alarms and misses
are measured in docs/measurements/pruning-results.md.

Otherwise a lenient threshold finds more of the wrong labels. It also catches many right samples that the model fits
well, so their tiny influences are ignored.

A model that has memorized its data is too sure of the validation samples. Whatever makes it surer then raises their
loss, and a fifth of the right labels would seem to harm. So their outputs are divided by a fitted temperature.

Legend: m training samples, b of them, v validation samples, G folds, g of them, R draws of signs, F features,
A = F + 1 with a bias, C classes, T temperatures.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import NamedTuple

import numpy as np
import scipy.stats
import torch
from numpy.typing import ArrayLike
from torch import Tensor, nn

from decentralized.utils.errors import UsageError
from decentralized.utils.influence import Curvature, fit_curvature
from decentralized.utils.random import draw_folds, numpy_rng
from decentralized.utils.wording import count_noun

MOST_FOLDS = 200  # up to so many validation samples, each is a fold of its own
FEWEST_FOLDS = 5
WIDE_LAYER = 200  # classes; above it a run takes fewer folds, since each costs a pass of all samples through the layer
FOLDS_OF_WIDE_LAYER = 25
STRICT, LENIENT = 0.025, 0.16  # one-sided levels: about two standard errors, and one
DRAWS = 1000
CHANCE = 0.01  # the share of the draws that may reach the true count
NEGLIGIBLE = 0.5  # of the mean absolute influence
# A larger validation set counts as this many samples. It would prove mere overfitting, which no removal mends.
MOST_EVIDENCE = 500
TEMPERATURES_T = np.append(1, np.geomspace(1.5, 16, 30))  # a slight overconfidence raises no false alarm, and stays
BLOCK = 2048
COLUMNS = 200  # of a product with all features; with fewer, reading the features takes most of its time
ADVISED, NEARLY_ENOUGH = 150, 140  # validation samples; 143 have found a confusion of classes in nearly all draws

Array = Tensor | ArrayLike


class Harm(NamedTuple):
    """Say of each sample whether it harms, and whether it helps."""

    is_harmful_m: np.ndarray
    is_helpful_m: np.ndarray

    @classmethod
    def none(cls, m: int) -> Harm:
        """Return that none of so many samples does either."""
        return cls(np.zeros(m, bool), np.zeros(m, bool))


class HarmTest(NamedTuple):
    """Hold the result of :func:`find_harmful_samples`. Unless ``is_found``, no sample harms or helps."""

    is_found: bool  # more samples harm than chance explains
    is_harmful_m: np.ndarray
    is_helpful_m: np.ndarray
    influences_mG: np.ndarray  # of each sample on each fold; negative where it raises the loss


class Folds(NamedTuple):
    """Say how the validation samples of all owners are divided."""

    G: int
    samples: int  # of all owners
    own_v: Tensor  # the fold of each own sample


@dataclass(eq=False)
class Team:
    """Add up what all owners have. This team has one owner; real owners override each method with masked sums."""

    seed: int = 0  # of the folds
    most_folds: int = MOST_FOLDS

    def deal_folds(self, v: int) -> Folds:
        """Return the folds, given the number of own validation samples."""
        if not v:
            raise UsageError("the test for harmful samples needs validation samples.")
        if v <= self.most_folds:
            return Folds(v, v, torch.arange(v))
        return Folds(self.most_folds, v, draw_folds(v, self.most_folds, self.seed))

    def choose_temperature(self, losses_T: np.ndarray) -> float:
        """Return the temperature with the lowest loss of all owners' validation samples, given that of the own ones."""
        return float(TEMPERATURES_T[losses_T.argmin()])

    def add_gradients(self, gradients: Iterable[Tensor]) -> Iterable[Tensor]:
        """Return all owners' gradient [C, A] of each fold."""
        return gradients

    def fit_curvature(self, layer_CA: Tensor, features_mF: Tensor, weights_m: Tensor) -> Curvature:
        """Return the curvature of all owners' training samples."""
        return fit_curvature(layer_CA, features_mF, weights_m)

    def add_counts(self, counts_R: np.ndarray) -> np.ndarray:
        """Return the sum of all owners' counts."""
        return counts_R

    def average(self, values_m: np.ndarray) -> float:
        """Return the mean over all owners' training samples."""
        return float(values_m.mean())


def find_harmful_samples(
    layer_CA: Array,
    features_mF: Array,
    labels_m: Array,
    val_features_vF: Array,
    val_labels_v: Array,
    *,
    class_weights_C: Array | None = None,
    residuals_mC: Array | None = None,
    is_counted_m: Array | None = None,
    is_tested_m: Array | None = None,
    team: Team | None = None,
    curvature: Curvature | None = None,
) -> HarmTest:
    """Return which training samples harm the cross-entropy of the validation samples, and which help it.

    ``layer_CA`` is the last linear layer of a trained classifier, with a row for each class and the bias as a last
    column. Two classes may have a single row. The features are its inputs, and the labels count from 0.

    - ``class_weights_C``: of the loss (default: 1).
    - ``residuals_mC``: the derivatives of another training loss than the cross-entropy, by the outputs.
    - ``is_counted_m``: false for the samples that had no weight in the training.
    - ``is_tested_m``: the samples that may be marked (default: those of the classes in the validation set).
    - ``team``: adds sums across owners, who must all call this function.
    - ``curvature``: of the training loss, if it is fitted already.

    The test is a heuristic. If it finds nothing, the labels may still be wrong. It needs about 150 validation samples
    with right labels, drawn at random from the same data: samples of another kind make right labels look harmful.
    Raises :class:`UsageError` for arrays that do not fit together.
    """
    team = team or Team()
    layer_CA = complete_layer(read_array("layer", layer_CA, (None, None)))
    features_mF = read_array("features", features_mF, (None, None))
    (m, F), C = features_mF.shape, len(layer_CA)
    inputs_mA, labels_m = read_samples(layer_CA, features_mF, labels_m)
    val_features_vF = read_array("validation features", val_features_vF, (None, F))
    inputs_vA, labels_v = read_samples(layer_CA, val_features_vF, val_labels_v)
    if not m:
        raise UsageError("the test for harmful samples needs training samples.")
    weights_C = read_array("class weights", np.ones(C) if class_weights_C is None else class_weights_C, (C,))
    weights_C = weights_C.to(layer_CA)
    if residuals_mC is None:
        residuals_mC = compute_residuals(layer_CA, inputs_mA, labels_m, weights_C)
    residuals_mC = read_array("residuals", residuals_mC, (m, C)).to(layer_CA)
    if is_tested_m is None:  # any other class can only harm the validation set
        is_tested_m = torch.isin(labels_m, labels_v)
    is_tested_m = read_array("is_tested_m", is_tested_m, (m,)).bool().cpu().numpy()
    if is_counted_m is None:
        is_counted_m = np.ones(m)
    is_counted_m = read_array("is_counted_m", is_counted_m, (m,)).bool().cpu().numpy()

    # The gradient of each fold, and each sample's influence on it.
    folds = team.deal_folds(len(labels_v))
    temperature = team.choose_temperature(measure_losses(inputs_vA @ layer_CA.T, labels_v, weights_C))
    residuals_vC = compute_residuals(layer_CA / temperature, inputs_vA, labels_v, weights_C)
    members = (folds.own_v.to(layer_CA.device) == fold for fold in range(folds.G))
    gradients = team.add_gradients(residuals_vC[is_in_v].T @ inputs_vA[is_in_v] for is_in_v in members)
    curvature = curvature or team.fit_curvature(layer_CA, inputs_mA, weights_C[labels_m])
    influences_mG = measure_fold_influences(curvature, gradients, inputs_mA, residuals_mC)
    return examine_influences(influences_mG, folds.samples, is_tested_m, is_counted_m, team)


def examine_influences(
    influences_mG: np.ndarray,
    validation_samples: int,
    is_tested_m: np.ndarray,
    is_counted_m: np.ndarray,
    team: Team | None = None,
) -> HarmTest:
    """Make the test on influences from any source. The masks are those of :func:`find_harmful_samples`."""
    team = team or Team()
    m, G = influences_mG.shape
    influences_mG = influences_mG * (is_tested_m & is_counted_m)[:, None]

    # 1. Chance is ruled out once, for all samples of all owners.
    if G < FEWEST_FOLDS or not is_beyond_chance(team.add_counts(count_significant(influences_mG, validation_samples))):
        return HarmTest(False, *Harm.none(m), influences_mG)

    # 2. Only then are single samples marked.
    mean_size = team.average(np.abs(influences_mG.mean(1))[is_counted_m])
    return HarmTest(True, *mark_samples(influences_mG, mean_size), influences_mG)


def describe_no_harm(validation_samples: int, is_tested: bool = True) -> list[str]:
    """Return what a verdict says where no sample harms or helps. ``is_tested``: the test could be made."""
    outcome = "no sample was found to raise the validation loss"
    if not is_tested:
        outcome = "the test for harmful samples could not be made"
    lines = [f"{outcome}, so none was removed as harmful; labels may still be wrong"]
    if is_tested and validation_samples < NEARLY_ENOUGH:
        lines.append(
            f"with {count_noun(validation_samples, 'validation sample')} this test often misses wrong labels: use "
            f"about {ADVISED} or more, with trusted labels"
        )
    return lines


def complete_layer(layer_CA: Tensor) -> Tensor:
    """Return a layer in float64, with a row for each class. Beside a single logit, the other one is zero."""
    layer_CA = layer_CA.detach().double()
    return nn.functional.pad(layer_CA, (0, 0, 1, 0)) if len(layer_CA) == 1 else layer_CA


def read_array(name: str, values: Array, shape: tuple[int | None, ...]) -> Tensor:
    """Return finite numbers of this shape, in which None stands for any size. Raise :class:`UsageError` for others."""
    try:
        tensor = values.detach() if isinstance(values, Tensor) else torch.from_numpy(np.array(values, order="C"))
    except (TypeError, ValueError) as error:
        raise UsageError(f"the test for harmful samples needs numbers as {name}.") from error
    sizes = zip(shape, tensor.shape, strict=False)
    if tensor.dim() != len(shape) or any(wanted not in (None, size) for wanted, size in sizes):
        wanted = ", ".join("any" if size is None else str(size) for size in shape)
        raise UsageError(f"the test for harmful samples needs {name} of shape [{wanted}], not {list(tensor.shape)}.")
    if not tensor.isfinite().all():
        raise UsageError(f"the test for harmful samples needs finite {name}.")
    return tensor


def read_samples(layer_CA: Tensor, features_bF: Tensor, labels_b: Array) -> tuple[Tensor, Tensor]:
    """Return the inputs [b, A] of a layer, with a column of ones if it has a bias, and the labels [b]."""
    (C, A), (b, F) = layer_CA.shape, features_bF.shape
    if A - F not in (0, 1):
        raise UsageError(f"{F} features do not fit a layer with {A} columns: give the inputs of that layer.")
    labels = read_array("labels", labels_b, (b,))
    if labels.is_floating_point() or (labels < 0).any() or (labels >= C).any():
        raise UsageError(f"the labels must be whole numbers from 0 to {C - 1}, like the rows of the layer.")
    inputs_bA = nn.functional.pad(features_bF.to(layer_CA), (0, A - F), value=1.0)
    return inputs_bA, labels.to(layer_CA.device, torch.int64)


def compute_residuals(layer_CA: Tensor, inputs_bA: Tensor, labels_b: Tensor, weights_C: Tensor) -> Tensor:
    """Return the derivatives [b, C] of the weighted cross-entropy by the outputs."""
    residuals_bC = (inputs_bA @ layer_CA.T).softmax(1) - nn.functional.one_hot(labels_b, len(layer_CA))
    return residuals_bC * weights_C[labels_b, None]


def measure_losses(outputs_vC: Tensor, labels_v: Tensor, weights_C: Tensor) -> np.ndarray:
    """Return the sum [T] of the weighted cross-entropy at each temperature."""
    measure = partial(nn.functional.cross_entropy, target=labels_v, weight=weights_C, reduction="sum")
    return torch.stack([measure(outputs_vC / temperature) for temperature in TEMPERATURES_T]).cpu().numpy()


def measure_fold_influences(
    curvature: Curvature, gradients: Iterable[Tensor], inputs_mA: Tensor, residuals_mC: Tensor
) -> np.ndarray:
    """Return the influence [m, G] of each sample on each fold, from the sum of the gradients [C, A] of that fold."""
    remaining = iter(gradients)
    influences = []
    while some_gradients := list(islice(remaining, max(1, COLUMNS // residuals_mC.shape[1]))):
        directions_gCA = curvature.solve(torch.stack(some_gradients))
        products_mgC = torch.einsum("ma,gca->mgc", inputs_mA, directions_gCA)
        influences.append(products_mgC.mul_(residuals_mC[:, None]).sum(2))
    return torch.cat(influences, 1).cpu().numpy()


def count_significant(influences_mG: np.ndarray, validation_samples: int) -> np.ndarray:
    """Return how many samples harm significantly [R]: first in truth, and then under each draw of signs."""
    m, G = influences_mG.shape
    signs_GR = numpy_rng("signs of folds").choice([-1.0, 1.0], (G, DRAWS))
    signs_GR = np.column_stack([np.ones(G), signs_GR[:, (signs_GR < 0).any(0)]])
    limit_R = np.full(signs_GR.shape[1], scipy.stats.t.ppf(STRICT, G - 1))
    limit_R[0] *= max(1, validation_samples / MOST_EVIDENCE) ** 0.5
    # No sign changes the norm of a sample's influences. So t is below its limit if their sum is below this many norms.
    norms_R = limit_R * np.sqrt(G / (G - 1 + limit_R**2))
    counts_R = np.zeros(len(limit_R), int)
    for influences_bG in np.split(influences_mG, range(BLOCK, m, BLOCK)):
        norms_b1 = np.linalg.norm(influences_bG, axis=1, keepdims=True).clip(min=1e-150)
        counts_R += (influences_bG / norms_b1 @ signs_GR < norms_R).sum(0)
    return counts_R


def is_beyond_chance(counts_R: np.ndarray) -> bool:
    """Return whether the true count exceeds nearly all counts under random signs."""
    return bool(np.mean(counts_R[1:] >= counts_R[0]) < CHANCE)


def mark_samples(influences_mG: np.ndarray, mean_size: float) -> Harm:
    """Return the harmful and the helpful samples, once chance is ruled out. ``mean_size``: of all mean influences."""
    G = influences_mG.shape[1]
    t_m = compute_t(influences_mG)
    is_large_m = influences_mG.mean(1) < -NEGLIGIBLE * mean_size
    return Harm(is_large_m & (t_m < scipy.stats.t.ppf(LENIENT, G - 1)), t_m > scipy.stats.t.isf(STRICT, G - 1))


def compute_t(influences_mG: np.ndarray) -> np.ndarray:
    """Return each sample's mean influence in standard errors [m]."""
    variances_m = influences_mG.var(1, ddof=1) / influences_mG.shape[1]
    return influences_mG.mean(1) / np.sqrt(variances_m.clip(min=1e-300))


def mark_by_scores(harm: Harm, scores_m: np.ndarray, is_tested_m: np.ndarray) -> Harm:
    """Return as many harmful and helpful samples, but those with the lowest and the highest of other scores."""
    order = np.argsort(scores_m, kind="stable")
    order = order[is_tested_m[order]]
    marks = Harm.none(len(scores_m))
    marks.is_harmful_m[order[: harm.is_harmful_m.sum()]] = True
    marks.is_helpful_m[order[::-1][: harm.is_helpful_m.sum()]] = True
    return marks
