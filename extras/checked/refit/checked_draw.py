"""Notice if the checked samples are no random draw of the training samples.

Wrong labels change the class shares too, so these alone prove nothing. But a random draw looks like the training
samples in all that does not depend on the check: in its cheap labels, in the model's outputs, and in its features.

Legend: n samples with a cheap label, b of them, v checked samples, C classes, K of them that are checked, F features.
"""

from __future__ import annotations

import scipy.stats
import torch
from torch import Tensor
from torch.nn.functional import normalize, one_hot

CHANCE = 0.001  # the level of each test
FAR_RARER = 0.5  # of a label's share among the training samples
EXPLAINED = 0.5  # of the squared difference to the training samples, which weights must remove
EM_ROUNDS = 10  # few, so that classes which look alike keep the shares of their labels
USUAL = 0.95  # the share of the checked samples whose distance to the others counts as usual
FEWEST_STRAYS = 0.03  # of the training samples
BLOCK = 4096


def find_avoided(cheap_n: Tensor, cheap_v: Tensor) -> Tensor:
    """Return which labels [n] are far rarer among the cheap labels of the checked samples. -1 is no label."""
    cheap_v = cheap_v[cheap_v >= 0]
    shares_C = cheap_n.bincount() / len(cheap_n)
    counts_C = cheap_v.bincount(minlength=len(shares_C))[: len(shares_C)]
    chance_C = torch.from_numpy(scipy.stats.binom.cdf(counts_C.numpy(), len(cheap_v), shares_C.numpy()))
    return ((counts_C < FAR_RARER * shares_C * len(cheap_v)) & (chance_C < 10 * CHANCE))[cheap_n]


def weigh_checked(cheap_n: Tensor, checked_v: Tensor, signs_nC: Tensor, signs_vC: Tensor) -> Tensor | None:
    """Return weights [v] that give the checked samples the training's class shares; None if they may be a random draw.
    The signs are the probabilities of a model, or one-hot cheap labels."""
    (n, C), v = signs_nC.shape, len(checked_v)
    classes_K, class_v, checked_K = checked_v.unique(return_inverse=True, return_counts=True)
    cheap_K = cheap_n.bincount(minlength=C)[classes_K] + 1
    if n <= C or scipy.stats.chi2_contingency(torch.stack([checked_K, cheap_K]).numpy()).pvalue > CHANCE:
        return None

    # 1. Hotelling's test of whether the signs differ.
    signs_nC, signs_vC = signs_nC.double(), signs_vC.double()
    usual_C = signs_nC.mean(0)
    gap_C = signs_vC.mean(0) - usual_C
    precision_CC = torch.linalg.pinv(torch.cat([signs_nC, signs_vC]).T.cov(), rtol=1e-6, hermitian=True)
    if scipy.stats.chi2.sf(float(gap_C @ precision_CC @ gap_C) / (1 / v + 1 / n), C - 1) > CHANCE:
        return None

    # 2. The shares under which the checked classes would show the signs of the training samples.
    signs_KC = one_hot(class_v).double().T @ signs_vC / checked_K[:, None]
    shares_K = cheap_K.double() / cheap_K.sum()
    for _ in range(EM_ROUNDS):
        shares_K = shares_K * (signs_KC @ (usual_C / (shares_K @ signs_KC).clamp(min=1e-12)))
        shares_K = normalize(shares_K.clamp(min=1 / n), p=1, dim=0)
    if (shares_K @ signs_KC - usual_C).square().sum() > EXPLAINED * gap_C.square().sum():
        return None
    return (v * shares_K / checked_K)[class_v].float()


def is_balanced_by_cheap_labels(cheap_v: Tensor, checked_v: Tensor) -> bool:
    """Return whether the cheap labels of the checked samples have equal shares, and their true classes clearly not."""
    classes_K = torch.cat([cheap_v, checked_v]).unique()
    if len(classes_K) < 2:
        return False
    cheap_chance, checked_chance = (
        scipy.stats.chisquare((labels_v[:, None] == classes_K).sum(0).numpy()).pvalue
        for labels_v in (cheap_v, checked_v)
    )
    return bool(checked_chance < 10 * CHANCE < cheap_chance)


def find_strays(features_nF: Tensor, features_vF: Tensor, group_v: Tensor) -> Tensor:
    """Return the places of the samples that resemble no checked one, the oddest first.

    Hard samples lie far from the others too. The checked samples show how many, and only the excess is returned."""
    n, v = len(features_nF), len(features_vF)
    centre_F = features_vF.mean(0)
    directions_vF = normalize(features_vF - centre_F)

    def compare(features_bF: Tensor) -> Tensor:
        return normalize(features_bF - centre_F) @ directions_vF.T

    likeness_n = torch.cat([compare(features_bF).amax(1) for features_bF in features_nF.split(BLOCK)])
    likeness_v = compare(features_vF).masked_fill(group_v[:, None] == group_v, -1).amax(1)
    limit = likeness_v.quantile(1 - USUAL, interpolation="lower")
    odd, odd_checked = int((likeness_n < limit).sum()), int((likeness_v <= limit).sum())
    chance = scipy.stats.fisher_exact([[odd, n - odd], [odd_checked, v - odd_checked]], "greater").pvalue
    excess = round(odd - n * odd_checked / v)
    return likeness_n.argsort()[: excess if chance < 10 * CHANCE and excess > FEWEST_STRAYS * n else 0]
