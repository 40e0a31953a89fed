"""Correct cheap labels with a few checked ones, on arrays.

1. The model has learned the mistakes that the cheap labels share. So its last layer is refitted on the checked samples,
   as far as cross-validation advises.
2. The cheap label is evidence too. How it errs is counted on the checked samples that have both labels.
3. Bayes' rule joins the two. They are not independent, so held-out samples decide how much each counts.

The checked samples must be drawn at random. Those on which a model is least sure would bias the refit.
A class on which they say nothing keeps its labels, and some of its samples stand in for it in the refit.
The constants were chosen on other seeds than those of docs/measurements/pruning-results.md.

Legend: n samples with a cheap label, v checked samples, p of them with both labels, C classes, F features, A = F + 1
with a bias, R directions of a refit, B fits at once, D draws of the folds, K candidates, s stand-ins.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import NamedTuple

import torch
from torch import Tensor
from torch.nn.functional import cross_entropy, normalize, one_hot, pad

from decentralized.extras.checked.refit.checked_draw import find_avoided
from decentralized.utils.random import derive_seed, draw_folds, numpy_rng

SCALES = (0.0, 0.5, 1.0)  # of the trained layer, from which a refit starts; 0 forgets it
PENALTIES = (1e4, 3.0, 1.0, 0.3, 0.1, 0.03, 0.01)  # of the change, beside the summed loss; the first allows none
# Most mistakes of cheap labels confuse whole classes. So a refit may also mix the logits and shift the bias. These are
# their sizes beside that of all features together.
OF_LOGITS, OF_BIAS = 0.5, 0.3
FOLDS = 5
DRAWS = 5  # of the folds; with one, chance moves the accuracy of a correction by several points
MOST_DRAWN_LOGITS = 25_000  # many checked samples or classes get fewer draws
STEPS = 40  # for each penalty, from the solution of the one before
MOST_DIRECTIONS = 512
VECTOR_FLOATS = 16
TOLERANCE = 2.0  # of the summed held-out loss: a candidate that is worse by so much gets 1/e of the weight
HOPELESS = 5 * TOLERANCE  # smaller penalties are not tried once the loss has risen by so much
STRENGTHS = (1.0, 3.0, 10.0, 30.0, 100.0, 300.0, 1000.0)  # in samples, of the prior that all mistakes are alike
MODEL_WEIGHTS, LABEL_WEIGHTS = (0.5, 0.75, 1.0, 1.25), (0.0, 0.25, 0.5, 0.75, 1.0, 1.25)
FEWEST_PAIRS = 10
EM_ROUNDS = 10
FEWEST_REFUTING = 5  # if half of the labels of a class were right, so many would all be wrong in 3 % of the draws
FEWEST_STAND_INS = 2  # of a class, so that one is fitted while another is held out


class Refit(NamedTuple):
    """Hold a refitted layer, and the logits of each checked sample by a refit that has not seen it."""

    layer_CA: Tensor
    held_out_vC: Tensor


class Correction(NamedTuple):
    """Hold the probabilities of the true classes, and the logits of the refitted layer that went into them.
    ``corrected_p``: what the checked samples with both labels would get, each without its own checked label."""

    probabilities_nC: Tensor
    logits_nC: Tensor
    refit: Refit
    corrected_p: Tensor | None


def correct_labels(
    layer_CA: Tensor,
    features_nF: Tensor,
    cheap_n: Tensor,
    checked_features_vF: Tensor,
    checked_v: Tensor,
    cheap_v: Tensor | None = None,
    memorized_nC: Tensor | None = None,
    *,
    seed: int = 0,
    is_spared_n: Tensor | None = None,
    groups: tuple[Tensor, Tensor] | None = None,
    weights_v: Tensor | None = None,
) -> Correction:
    """Return the probability of each true class, for samples with a cheap label.

    ``layer_CA`` is the last linear layer of a model that has learned the cheap labels, with its bias as a last column.
    The features are its inputs. ``cheap_v``: the cheap labels of the checked samples, or -1 where they have none.
    ``memorized_nC``: the part of each sample's logits that the model has learned from this sample alone.
    ``seed``: of the folds. The samples ``is_spared_n`` keep their labels, by default those of
    :func:`find_unjudged`. ``groups``: of the samples [n] and of the checked ones [v], such as their patients.
    ``weights_v``: of checked samples with other class shares (checked_draw.py).
    """
    if is_spared_n is None:
        is_spared_n = find_unjudged(cheap_n, checked_v, cheap_v)
    places_s, weights_s = draw_stand_ins(cheap_n, is_spared_n, len(checked_v), seed)
    refit = refit_last_layer(
        layer_CA,
        torch.cat([checked_features_vF, features_nF[places_s]]),
        torch.cat([checked_v, cheap_n[places_s]]),
        torch.cat([torch.ones(len(checked_v)) if weights_v is None else weights_v, weights_s]),
        seed,
        None if groups is None else torch.cat([groups[1], groups[0][places_s]]),
    )
    refit = Refit(refit.layer_CA, refit.held_out_vC[: len(checked_v)])
    logits_nC = apply_layer(refit.layer_CA, features_nF)
    if memorized_nC is not None:
        logits_nC = logits_nC - memorized_nC.float() @ regress_logits(apply_layer(layer_CA, features_nF), logits_nC)
    if cheap_v is None or not has_pairs(cheap_v):
        probabilities_nC = weigh_without_pairs(logits_nC, cheap_n)
        corrected_p = None
    else:
        has_pair_v = cheap_v >= 0
        cheap_p = cheap_v[has_pair_v]
        probabilities_nC, corrected_p = weigh_by_pairs(
            logits_nC, cheap_n, refit.held_out_vC[has_pair_v], checked_v[has_pair_v], cheap_p
        )
        corrected_p = cheap_p.where(torch.isin(cheap_p, cheap_n[is_spared_n]), corrected_p)
    probabilities_nC[is_spared_n] = one_hot(cheap_n[is_spared_n], len(layer_CA)).float()
    return Correction(probabilities_nC, logits_nC, refit, corrected_p)


def has_pairs(cheap_v: Tensor) -> bool:
    """Return whether enough checked samples have a cheap label to count its mistakes."""
    return bool((cheap_v >= 0).sum() >= FEWEST_PAIRS)


def find_unjudged(cheap_n: Tensor, checked_v: Tensor, cheap_v: Tensor | None) -> Tensor:
    """Return which labels [n] have a class that the checked samples neither confirm nor refute. They refute one that
    several of them have as their cheap label, and none truly has, such as a labeller's fallback. But if that label is
    far rarer among them, the checker has skipped the class."""
    is_judged_n = torch.isin(cheap_n, checked_v)
    if cheap_v is not None:
        classes, counts = cheap_v.unique(return_counts=True)
        is_refuted_n = torch.isin(cheap_n, classes[counts >= FEWEST_REFUTING])
        is_judged_n |= is_refuted_n & ~find_avoided(cheap_n, cheap_v)
    return ~is_judged_n


def apply_layer(layer_CA: Tensor, features_nF: Tensor) -> Tensor:
    """Return the logits [n, C] of a layer, which may have a bias."""
    F = features_nF.shape[1]
    return features_nF.float() @ layer_CA[:, :F].float().T + layer_CA[:, F:].float().sum(1)


def regress_logits(before_nC: Tensor, after_nC: Tensor) -> Tensor:
    """Return how [C, C] a change of the logits before the refit shows in those after it."""
    before_nC = before_nC.double() - before_nC.double().mean(1, keepdim=True)
    before_nC = before_nC - before_nC.mean(0)
    moments_CC = before_nC.T @ before_nC
    damping_CC = (1e-4 * moments_CC.diagonal().mean() + 1e-12) * torch.eye(len(moments_CC))
    return torch.linalg.solve(moments_CC + damping_CC, before_nC.T @ after_nC.double()).float()


# ---- the refit ------------------------------------------------------------------------------------------------------


def draw_stand_ins(labels_n: Tensor, is_spared_n: Tensor, v: int, seed: int) -> tuple[Tensor, Tensor]:
    """Return the places [s] of the spared samples that join v checked ones in a refit, and their weights [s].

    Without them the refit would learn that their classes never occur. Each class weighs as much as its labels would in
    a random draw, but at least as one checked sample."""
    sizes_C = labels_n[is_spared_n].bincount()
    classes = sizes_C.nonzero()[:, 0].tolist()
    checked_share = v / max(v, int((~is_spared_n).sum()))
    generator = numpy_rng(seed, "stand-ins")
    places: list[int] = []
    weights: list[float] = []
    for c in classes:
        members = (labels_n == c).nonzero()[:, 0].numpy()
        drawn = generator.permutation(members)[: max(FEWEST_STAND_INS, v // len(classes))].tolist()
        weight_of_class = max(1.0, checked_share * len(members))
        places += drawn
        weights += [weight_of_class / len(drawn)] * len(drawn)
    return torch.tensor(places, dtype=torch.int64), torch.tensor(weights)


def refit_last_layer(
    layer_CA: Tensor,
    features_vF: Tensor,
    labels_v: Tensor,
    weights_v: Tensor | None = None,
    seed: int = 0,
    group_v: Tensor | None = None,
    draws: int = DRAWS,
) -> Refit:
    """Return the layer that fits the checked samples and stays near ``layer_CA``. A layer of zeros gives the fit to
    the checked samples alone. ``weights_v``: of their losses. ``seed``: of the folds, which keep each group whole.
    Held-out results are means over up to so many ``draws`` of the folds."""
    layer_CA = layer_CA.float()
    inputs_vA = pad(features_vF.float(), (0, layer_CA.shape[1] - features_vF.shape[1]), value=1.0)
    weights_v = torch.ones(len(labels_v)) if weights_v is None else weights_v.float() / weights_v.float().mean()
    directions_AR = choose_directions(layer_CA, inputs_vA, has_bias=layer_CA.shape[1] > features_vF.shape[1])
    draws = min(draws, MOST_DRAWN_LOGITS // (len(labels_v) * len(layer_CA)))
    further_seeds = [derive_seed(seed, "draw", draw) for draw in range(1, draws)]
    fold_vD = torch.stack([draw_grouped_folds(len(labels_v), group_v, drawn) for drawn in (seed, *further_seeds)], 1)
    losses, layers, held_out = [], [], []
    for scale in SCALES if layer_CA.any() else SCALES[:1]:
        path = fit_path(inputs_vA @ directions_AR, scale * inputs_vA @ layer_CA.T, labels_v, weights_v, fold_vD)
        for loss, change_RC, held_out_vC in path:
            losses.append(loss)
            layers.append(scale * layer_CA + (directions_AR @ change_RC).T)
            held_out.append(held_out_vC)
    shares_K = (-torch.tensor(losses) / TOLERANCE).softmax(0)  # so few samples do not tell one best candidate
    return Refit(torch.tensordot(shares_K, torch.stack(layers), 1), torch.tensordot(shares_K, torch.stack(held_out), 1))


def draw_grouped_folds(v: int, group_v: Tensor | None, seed: int) -> Tensor:
    """Return the fold [v] of each sample. A held-out sample whose group is fitted would reward memorizing it."""
    if group_v is not None:
        groups, number_v = group_v.unique(return_inverse=True)
        if 1 < len(groups) < v:
            return draw_folds(len(groups), FOLDS, seed)[number_v]
    return draw_folds(v, FOLDS, seed)


def choose_directions(layer_CA: Tensor, inputs_vA: Tensor, has_bias: bool) -> Tensor:
    """Return the directions [A, R] in which a row of the layer may change, each as long as the penalty lets it go.
    Along them the checked samples are uncorrelated, and their mean squared length is about 1."""

    def measure_length(values_vX: Tensor) -> float:
        return float(values_vX.square().sum(1).mean().sqrt()) or 1.0

    A = layer_CA.shape[1]
    logits_AC = (layer_CA - layer_CA.mean(0)).T
    further = [OF_LOGITS * logits_AC / measure_length(inputs_vA @ logits_AC)]
    if has_bias:
        further.append(OF_BIAS * one_hot(torch.tensor([A - 1]), A).T)
    further_AX, length = torch.cat(further, 1), measure_length(inputs_vA)
    design_vY = torch.cat([inputs_vA / length, inputs_vA @ further_AX], 1).double()
    _, sizes_R, axes_RY = torch.linalg.svd(design_vY / measure_length(design_vY), full_matrices=False)
    rank = min(MOST_DIRECTIONS, int((sizes_R > 3e-3 * sizes_R[0]).sum()))
    axes_YR = axes_RY[:rank].T.float() / measure_length(design_vY)
    return axes_YR[:A] / length + further_AX @ axes_YR[A:]


def fit_path(
    design_vR: Tensor, start_vC: Tensor, labels_v: Tensor, weights_v: Tensor, fold_v: Tensor
) -> Iterator[tuple[float, Tensor, Tensor]]:
    """Fit a change of the logits ``start_vC`` under each penalty. Yield its summed held-out loss, its coefficients
    [R, C], and the held-out logits [v, C]. All folds are fitted at once, by preconditioned Nesterov steps.
    ``fold_v`` may have a column for each of several draws."""
    v, C = start_vC.shape
    R = design_vR.shape[1]
    fold_vD = fold_v.view(v, -1)
    D = fold_vD.shape[1]
    B = D * FOLDS + 1  # the last fit has all samples
    fit_vD = fold_vD + FOLDS * torch.arange(D)  # the fits that hold a sample out
    counted_vB1 = weights_v[:, None].repeat(1, B).scatter(1, fit_vD, 0)[:, :, None]
    targets_v1C = one_hot(labels_v, C)[:, None].float()
    curvature_R11 = (design_vR.square().sum(0) * weights_v.max() / 2)[:, None, None]  # a bound

    def compute_logits(changes_RBC: Tensor) -> Tensor:
        return start_vC[:, None] + (design_vR @ changes_RBC.flatten(1)).view(v, B, C)

    changes_RBC = torch.zeros(R, B, C)
    lowest = torch.inf
    for penalty in PENALTIES:
        ahead_RBC = changes_RBC
        for step in range(STEPS):
            errors_vBC = (compute_softmax(compute_logits(ahead_RBC)) - targets_v1C) * counted_vB1
            gradient_RBC = (design_vR.T @ errors_vBC.flatten(1)).view(R, B, C) + penalty * ahead_RBC
            last_RBC, changes_RBC = changes_RBC, ahead_RBC - gradient_RBC / (curvature_R11 + penalty)
            ahead_RBC = changes_RBC + step / (step + 3) * (changes_RBC - last_RBC)
        held_out_DvC = compute_logits(changes_RBC)[torch.arange(v), fit_vD.T]
        losses = [cross_entropy(held_out_vC, labels_v, reduction="none") @ weights_v for held_out_vC in held_out_DvC]
        loss = float(sum(losses)) / D
        yield loss, changes_RBC[:, -1], held_out_DvC.mean(0)
        lowest = min(lowest, loss)
        if loss > lowest + HOPELESS:
            return


def compute_softmax(logits_vBC: Tensor) -> Tensor:
    """Return the probabilities [v, B, C]. Along a last axis that fills no vector register, PyTorch is slow."""
    if logits_vBC.shape[2] >= VECTOR_FLOATS:
        return logits_vBC.softmax(2)
    return logits_vBC.permute(2, 0, 1).contiguous().softmax(0).permute(1, 2, 0)


# ---- the cheap label ------------------------------------------------------------------------------------------------


def weigh_by_pairs(
    logits_nC: Tensor, cheap_n: Tensor, held_out_pC: Tensor, checked_p: Tensor, cheap_p: Tensor
) -> tuple[Tensor, Tensor]:
    """Return the probabilities [n, C] of the true classes, and the corrected labels [p] of the checked samples."""
    C = logits_nC.shape[1]
    checked_pC = one_hot(checked_p, C).float()
    counts_CC = add_prior(checked_pC.T @ one_hot(cheap_p, C).float(), cheap_n)
    evidence_nC = normalize(counts_CC, p=1).log().T.float()[cheap_n]  # log p(cheap label | true class)
    others_pC = (counts_CC.T[cheap_p] - checked_pC) / (counts_CC.sum(1) - checked_pC)  # without its own pair
    evidence_pC = others_pC.log().float()

    weights_K2 = torch.tensor(list(itertools.product(MODEL_WEIGHTS, LABEL_WEIGHTS)))
    losses = [cross_entropy(a * held_out_pC + b * evidence_pC, checked_p, reduction="sum") for a, b in weights_K2]
    a, b = (-torch.stack(losses)).softmax(0) @ weights_K2
    return (a * logits_nC + b * evidence_nC).softmax(1), (a * held_out_pC + b * evidence_pC).argmax(1)


def weigh_without_pairs(logits_nC: Tensor, cheap_n: Tensor) -> Tensor:
    """Return the same probabilities where no checked sample has a cheap label. Expectation maximization estimates how
    these err."""
    C = logits_nC.shape[1]
    probabilities_nC = logits_nC.softmax(1)
    for _ in range(EM_ROUNDS):
        counts_CC = add_prior(torch.zeros(C, C).index_add_(0, cheap_n, probabilities_nC).T, cheap_n)
        probabilities_nC = (logits_nC + normalize(counts_CC, p=1).log().T.float()[cheap_n]).softmax(1)
    return probabilities_nC


def add_prior(counts_CC: Tensor, cheap_n: Tensor) -> Tensor:
    """Return the counts of true class and cheap label, drawn towards mistakes that treat all classes alike. The prior
    is as strong as the counts make likely (empirical Bayes): weak for confusions, and strong for random mistakes."""
    counts_CC, is_same_CC = counts_CC.double(), torch.eye(len(counts_CC), dtype=torch.float64)
    agreement = (counts_CC.trace() + 0.5) / (counts_CC.sum() + 1)
    shares_C = cheap_n.bincount(minlength=len(counts_CC)) / max(1, len(cheap_n)) + 1e-3
    even_CC = agreement * is_same_CC + (1 - agreement) * normalize((1 - is_same_CC) * shares_C, p=1)

    def measure_evidence(strength: float) -> float:
        prior_CC, totals_C = strength * even_CC, torch.full((len(even_CC),), strength)
        of_cells = ((prior_CC + counts_CC).lgamma() - prior_CC.lgamma()).sum()
        return float(of_cells - ((totals_C + counts_CC.sum(1)).lgamma() - totals_C.lgamma()).sum())

    return counts_CC + max(STRENGTHS, key=measure_evidence) * even_CC
