"""Estimate how often the labels of classes and findings are wrong, and which ones are.

A sample has a true class, whose probabilities follow from the model's outputs (calibration.py), and a label, which is
another class at a rate of its group (a worker, the validation set or the test set) and of the pair of classes. Both are
fitted by expectation maximization. A model's own mistakes lie where it is unsure, and the calibration explains them;
wrong labels also lie where it is sure. Bayes' rule then gives each label its probability of being wrong.

Legend: S states, m samples, C classes, G groups, F features of a table, K concentrations, P parameters.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

import numpy as np
from scipy import sparse
from scipy.special import expit, gammaln, polygamma, softmax

from decentralized.data.tasks.multilabel import UNKNOWN
from decentralized.labels.calibration import Calibration, QuickCalibration
from decentralized.labels.memorization import SIGNIFICANT, has_memorized, remove_memorization, select_early_states
from decentralized.labels.misfiled_batches import Batch, find_batches
from decentralized.utils.random import numpy_rng

FIRST_RATE = 0.15  # of wrong labels: estimates fall to the truth faster than they rise to it
HIGHEST_RATE = 0.5  # of the samples of a class: above it the label would be the class
LOWEST_RATE = 1e-9
RANKING_RATE = 0.01  # added for the ranking, so that it does not hang on the ratio of rates that are all but zero
PRIOR_SAMPLES = 100  # of all groups, which count towards the rate of each
CONCENTRATIONS = (0.03, 0.1, 0.3, 1, 3, 10, 30, 100, 1000)  # of the Gamma prior of a pair's rate; high: all are alike
ROUNDS = 20  # of expectation maximization
# Share of Schwarz's penalty that rates of pairs must gain. Labels that are wrong at random gain next to nothing, while
# the mistakes of people in CIFAR-10N gain 0.6 to 1.6: with 1, chance decides whether half of them count.
PAIR_EVIDENCE = 0.5
FOLDS = 5
MOST_FITTED = 20_000  # samples that the calibration is fitted to
MOST_OUTPUTS = 2_000_000  # of these samples
MANY_CLASSES = 50  # above which the calibration is the quick one
SMALL_COUNT = 1e-3  # of a pair, far below all CONCENTRATIONS
RARE = 0.75  # of the mean size of a class
# Shares of the samples with a label that the model must recognize:
LEARNED = 0.05  # for its seeming errors with this label to count in full
KNOWN = 0.2  # to judge these labels
KNOWN_IF_RARE = 0.5  # to judge the labels of a rare class
SURE = 0.9  # probability from which a label of a class that the model does not know is called wrong
WEAK = 0.8  # mean probability of the likeliest class, below which a model is unsure
TRUSTED = 0.4  # lead over chance in balanced accuracy at the other owners, from which an owner trusts the team's model
TINY = 1e-300


@dataclass(frozen=True)
class Judgement:
    """Hold a verdict on each label. ``suspicion_m``: higher where it is more likely wrong. ``is_wrong_m``: it is
    called wrong. ``suggested_m``: the better label of these, and the given one of the others. ``probability_m``: the
    model's, of the label. ``expected_m``: sums to the estimated number of wrong labels. ``unknown``: classes that the
    model recognizes too rarely to judge their labels well. ``is_unsure``: the model is too weak to rule out any.
    ``is_contradicted_m``: the model prefers another label; None for regression. ``batches``: misfiled ones, clear or
    possible, that the rates of wrong labels have missed. ``other_share_m``: of classes, the probability of the
    likeliest other one if the label is wrong. ``rule_m``: the ``Rule`` that has decided (sample_record.py).
    ``is_weighted``: the checked samples have other class shares. ``strays``: the rows that resemble none of them."""

    suspicion_m: np.ndarray
    is_wrong_m: np.ndarray
    suggested_m: np.ndarray
    probability_m: np.ndarray
    expected_m: np.ndarray
    is_unsure: bool
    unknown: tuple[int, ...] = ()
    is_contradicted_m: np.ndarray | None = None
    batches: tuple[Batch, ...] = ()
    other_share_m: np.ndarray | None = None
    rule_m: np.ndarray | None = None
    is_weighted: bool = False
    strays: Sequence[int] = ()

    @property
    def confidence_m(self) -> np.ndarray:
        """Return the probability that the suggested class is the true one."""
        other_share_m = 1.0 if self.other_share_m is None else self.other_share_m
        return np.where(self.is_wrong_m, self.expected_m * other_share_m, 1 - self.expected_m)


@dataclass(frozen=True)
class OtherOwners:
    """Count the held-out samples with each label that the other owners of a team have, and those of them that the
    team's model recognizes."""

    samples_C: np.ndarray
    recognized_C: np.ndarray

    @property
    def recognition_C(self) -> np.ndarray:
        """Return the recognized share of each class. One more miss is assumed, since small counts are partly luck."""
        return self.recognized_C / (self.samples_C + 1)

    @property
    def lead(self) -> float:
        """Return the balanced accuracy minus that of chance; 0 where fewer than two classes were tested."""
        is_tested_C = self.samples_C > 0
        if is_tested_C.sum() < 2:
            return 0.0
        return float(np.mean(self.recognized_C[is_tested_C] / self.samples_C[is_tested_C]) - 1 / len(self.samples_C))

    def vouch_for(self, outputs_mC: np.ndarray, labels_m: np.ndarray) -> bool:
        """Return whether an owner may trust these outputs: the model is good at the others, and agrees with most of
        these labels. If it does not, these samples are unlike the others', and their results say nothing here."""
        return bool(self.lead >= TRUSTED and np.mean(outputs_mC.argmax(1) != labels_m) <= HIGHEST_RATE)


@dataclass(frozen=True)
class Noise:
    """A sample of group g and class k gets the label j != k with the probability ``rate_G[g] * pairs_CC[k, j]``.
    ``is_even``: all pairs stay alike. ``elsewhere_C``: the recognized share of each class at other owners.
    ``is_quick``: it computes in float32 and approximates the evidence of pairs."""

    rate_G: np.ndarray
    pairs_CC: np.ndarray
    is_even: bool = False
    elsewhere_C: np.ndarray | None = None
    is_quick: bool = False

    @classmethod
    def guess(cls, G: int, C: int, is_even: bool, elsewhere_C: np.ndarray | None = None) -> Noise:
        """Return noise that treats all groups and pairs alike."""
        return cls(np.full(G, FIRST_RATE), (1 - np.eye(C)) / (C - 1), is_even, elsewhere_C)

    @classmethod
    def estimate(cls, before: Noise, probabilities_mC: np.ndarray, labels_m: np.ndarray, group_m: np.ndarray) -> Noise:
        """Return the noise after a round of expectation maximization."""
        (m, C), G = probabilities_mC.shape, len(before.rate_G)
        posterior_mC = before.compute_likelihood(labels_m, group_m)
        posterior_mC *= probabilities_mC
        posterior_mC /= np.einsum("mC->m", posterior_mC)[:, None]  # sum(1) is slow along a few classes
        has_label_Cm = sparse.csr_array((np.ones(m, posterior_mC.dtype), (labels_m, np.arange(m))), shape=(C, m))
        counts_CC = (has_label_Cm @ posterior_mC).T.astype(float, order="C")
        is_learned_C = measure_recognition(probabilities_mC, labels_m, before.elsewhere_C) >= LEARNED
        counted_C = limit_errors_of_weak_classes(counts_CC, is_learned_C)
        wrong_m = (1 - posterior_mC[np.arange(m), labels_m]) * counted_C[labels_m]
        rate = wrong_m.mean() + LOWEST_RATE
        # Some labels are wrong more often than others, and a worker that holds mostly those is not more careless.
        usual_m = (np.bincount(labels_m, wrong_m, C) / np.bincount(labels_m, minlength=C).clip(min=1))[labels_m]
        found_G, usual_G = (np.bincount(group_m, of_m, G) + PRIOR_SAMPLES * rate for of_m in (wrong_m, usual_m))
        rate_G = rate * found_G / usual_G
        if before.is_even:
            return replace(before, rate_G=rate_G)
        is_known_C = find_known_classes(probabilities_mC, labels_m, before.elsewhere_C)
        return replace(before, rate_G=rate_G, pairs_CC=estimate_pairs(counts_CC, rate, is_known_C, before.is_quick))

    def compute_likelihood(self, labels_m: np.ndarray, group_m: np.ndarray, added_rate: float = 0.0) -> np.ndarray:
        """Return the probability [m, C] of each sample's label, for each class that the sample may truly have."""
        sums_C = self.pairs_CC.sum(1)
        dtype = np.float32 if self.is_quick else np.float64
        rate_GC = np.minimum(self.rate_G[:, None] + added_rate, HIGHEST_RATE / sums_C).astype(dtype)
        likelihood_mC: np.ndarray = self.pairs_CC.T.astype(dtype, order="C").take(labels_m, 0)
        likelihood_mC *= rate_GC.take(group_m, 0)
        likelihood_mC[np.arange(len(labels_m)), labels_m] = 1 - rate_GC[group_m, labels_m] * sums_C[labels_m]
        return likelihood_mC


@dataclass(frozen=True)
class NoiseFits:
    """Hold the results of :func:`fit_noise` with one rate for all pairs and with a rate for each. ``gain``: the log
    likelihood by which the latter leads. ``penalty``: for its further parameters."""

    even: tuple[np.ndarray, Noise]
    uneven: tuple[np.ndarray, Noise]
    gain: float
    penalty: float

    def choose(self, pair_evidence: float) -> tuple[np.ndarray, Noise]:
        """Return the fit with a rate for each pair if it gains this share of its penalty, and otherwise the other."""
        return self.uneven if self.gain > pair_evidence * self.penalty else self.even


def limit_errors_of_weak_classes(counts_CC: np.ndarray, is_learned_C: np.ndarray) -> np.ndarray:
    """Return which share [C] of the seeming errors with each label counts, from the counts of true class and label.

    To a model that has not learned a class all its samples look wrong. So no more of them count than get another label
    by mistake, which keeps the right samples of a rare class from being the evidence against themselves."""
    errors_C, others_C = counts_CC.sum(0) - counts_CC.diagonal(), counts_CC.sum() - counts_CC.sum(1)
    rate = errors_C[is_learned_C].sum() / (others_C[is_learned_C].sum() + TINY)
    return np.where(is_learned_C, 1.0, np.minimum(1.0, rate * others_C / np.maximum(errors_C, LOWEST_RATE)))


def estimate_pairs(counts_CC: np.ndarray, rate: float, is_known_C: np.ndarray, is_quick: bool = False) -> np.ndarray:
    """Return how wrong labels are spread over pairs of classes [C, C], from the counts of true class and label.

    Pairs differ as far as the counts show that they do (empirical Bayes). Those with a class that the model does not
    know are no likelier than others: there its own mistakes cannot be told from wrong labels."""
    C, sizes_C = len(counts_CC), counts_CC.sum(1)
    is_pair_CC = ~np.eye(C, dtype=bool)
    even_CC = np.outer(sizes_C * rate / (C - 1), np.ones(C))
    is_free_CC = is_pair_CC & is_known_C & is_known_C[:, None]
    found, even = counts_CC[is_free_CC], even_CC[is_free_CC]

    def measure_evidence(a: float) -> float:
        return float((gammaln(found + a) - gammaln(a) + a * np.log(a) - (found + a) * np.log(a + even)).sum())

    if is_quick:
        concentration = CONCENTRATIONS[approximate_evidence(counts_CC, even_CC[:, 0], is_free_CC).argmax()]
    else:
        concentration = max(CONCENTRATIONS, key=measure_evidence)
    pairs_CC = (counts_CC + concentration) / (even_CC + concentration)
    usual = min(1.0, pairs_CC[is_free_CC].mean()) if is_free_CC.any() else pairs_CC.min()
    pairs_CC = np.where(is_free_CC, pairs_CC, np.minimum(pairs_CC, usual)) * is_pair_CC
    return pairs_CC * sizes_C.sum() / (pairs_CC.sum(1) @ sizes_C)


def approximate_evidence(counts_CC: np.ndarray, even_C: np.ndarray, is_free_CC: np.ndarray) -> np.ndarray:
    """Return the evidence [K] of each concentration. Of many classes, nearly all pairs have tiny counts, for which two
    terms of a Taylor series replace the Gamma function. ``even_C``: a pair's count if all are alike, by true class."""
    a_K = np.array(CONCENTRATIONS)
    counts_CC = counts_CC * is_free_CC
    is_small_CC = counts_CC < SMALL_COUNT
    small, large = counts_CC[is_small_CC], counts_CC[~is_small_CC]
    of_small_K = polygamma(0, a_K) * small.sum() + polygamma(1, a_K) * (small @ small) / 2
    of_large_K = (gammaln(large[:, None] + a_K) - gammaln(a_K)).sum(0)
    of_counts_K = counts_CC.sum(1) @ np.log(even_C[:, None] + a_K)
    of_prior_K = a_K * (is_free_CC.sum(1) @ np.log1p(even_C[:, None] / a_K))
    return of_small_K + of_large_K - of_counts_K - of_prior_K


def measure_recognition(
    probabilities_mC: np.ndarray, labels_m: np.ndarray, elsewhere_C: np.ndarray | None = None
) -> np.ndarray:
    """Return the share [C] of the samples with each label to which the model gives this class: here, or at other
    owners if it is higher there."""
    C = probabilities_mC.shape[1]
    agreed_C = np.bincount(labels_m, probabilities_mC.argmax(1) == labels_m, C)
    here_C = agreed_C / np.bincount(labels_m, minlength=C).clip(min=1)
    return here_C if elsewhere_C is None else np.maximum(here_C, elsewhere_C)


def find_known_classes(
    probabilities_mC: np.ndarray, labels_m: np.ndarray, elsewhere_C: np.ndarray | None = None
) -> np.ndarray:
    """Return which classes [C] the model recognizes often enough to judge their labels."""
    sizes_C = np.bincount(labels_m, minlength=probabilities_mC.shape[1])
    least_C = np.where(sizes_C < RARE * sizes_C.mean(), KNOWN_IF_RARE, KNOWN)
    return measure_recognition(probabilities_mC, labels_m, elsewhere_C) >= least_C


def choose_noise(
    calibration: Calibration,
    labels_m: np.ndarray,
    group_m: np.ndarray,
    pair_evidence: float = 1.0,
    elsewhere_C: np.ndarray | None = None,
) -> tuple[np.ndarray, Noise]:
    """Return as :func:`fit_noise` does. A model that confuses two classes looks much like labels that do, so all
    pairs have the same rate unless the labels clearly say otherwise."""
    return fit_both_noises(calibration, labels_m, group_m, elsewhere_C).choose(pair_evidence)


def fit_both_noises(
    calibration: Calibration, labels_m: np.ndarray, group_m: np.ndarray, elsewhere_C: np.ndarray | None = None
) -> NoiseFits:
    """Fit one rate for all pairs of classes, and a rate for each."""
    even, uneven = (fit_noise(calibration, labels_m, group_m, is_even, elsewhere_C) for is_even in (True, False))
    m, C = len(labels_m), calibration.outputs_SmC.shape[2]
    of_even, of_uneven = (
        np.log((probabilities_mC[:m] * noise.compute_likelihood(labels_m, group_m)).sum(1)).sum()
        for probabilities_mC, noise in (even, uneven)
    )
    penalty = C / 2 * np.log1p(m / C)  # Schwarz's, for one rate of each class, from the samples of this class
    return NoiseFits(even, uneven, of_uneven - of_even, penalty)


def fit_noise(
    calibration: Calibration,
    labels_m: np.ndarray,
    group_m: np.ndarray,
    is_even: bool,
    elsewhere_C: np.ndarray | None = None,
) -> tuple[np.ndarray, Noise]:
    """Return the probabilities [m, C] of the true classes, each by a calibration that has not seen the label of its
    sample, and the noise. Further samples of the calibration, beyond the labels, only get their probabilities."""
    _, total, C = calibration.outputs_SmC.shape
    m = len(labels_m)
    by_label_m = np.argsort(labels_m, kind="stable")
    stride = -(-m // min(MOST_FITTED, MOST_OUTPUTS // C))
    fold_m = np.argsort(by_label_m) // stride % FOLDS
    fitted = by_label_m[::stride]
    some = calibration.select(fitted)
    labels = labels_m[fitted]
    groups = group_m[fitted]
    noise = Noise.guess(int(group_m.max()) + 1, C, is_even, elsewhere_C)
    noise = replace(noise, is_quick=isinstance(calibration, QuickCalibration))
    parameters_P = start_P = some.guess_parameters(labels)
    probabilities = some.compute_probabilities(parameters_P)
    for r in range(ROUNDS):
        # A calibration that came first would take confusions of similar classes for doubts of the model.
        if r in range(2, ROUNDS, calibration.rounds_per_fit):
            parameters_P = some.fit_parameters(parameters_P, noise.compute_likelihood(labels, groups), steps=4)
            probabilities = some.compute_probabilities(parameters_P)
        noise = Noise.estimate(noise, probabilities, labels, groups)
    probabilities_mC, likelihood = np.zeros((total, C), probabilities.dtype), noise.compute_likelihood(labels, groups)
    further = calibration.select(np.arange(m, total))
    for fold in range(FOLDS):
        others, own = np.flatnonzero(fold_m[fitted] != fold), np.flatnonzero(fold_m == fold)
        parameters_P = some.select(others).fit_parameters(start_P, likelihood[others], calibration.steps_to_converge)
        probabilities_mC[own] = calibration.select(own).compute_probabilities(parameters_P)
        probabilities_mC[m:] += further.compute_probabilities(parameters_P) / FOLDS
    for _ in range(ROUNDS // 4):
        noise = Noise.estimate(noise, probabilities_mC[:m], labels_m, group_m)
    return probabilities_mC.astype(float, copy=False), noise


def judge_classes(
    outputs_SmC: np.ndarray,
    labels_m: np.ndarray,
    is_trained_m: np.ndarray,
    group_m: np.ndarray,
    rows_mF: np.ndarray | None = None,
    has_batches: bool = True,
    others: OtherOwners | None = None,
    scene_m: np.ndarray | None = None,
) -> Judgement:
    """Judge labels by the logits of S states of a training. ``rows_mF``: the inputs, where they are rows of a table.
    ``has_batches``: misfiled batches are looked for, and pairs of classes get their own rates more readily.
    ``others``: where these are the samples of one owner in a team.
    ``scene_m``: the groups of similar images."""
    _, m, C = outputs_SmC.shape
    kind = QuickCalibration if C > MANY_CLASSES else Calibration
    is_label_mC = labels_m[:, None] == np.arange(C)
    centred_SmC = outputs_SmC - outputs_SmC.mean(2, keepdims=True)
    significant = SIGNIFICANT
    if has_memorized(centred_SmC, is_label_mC, is_trained_m):
        centred_SmC = select_early_states(centred_SmC, is_label_mC, is_trained_m)
        significant = 0.0  # the late states have proven it, so all that the early ones suggest is removed
    predict = partial(softmax, axis=1)
    if others is not None and others.vouch_for(centred_SmC.mean(0), labels_m):
        elsewhere_C = others.recognition_C
        # An owner has too few held-out samples to prove memorization, so all that they suggest is removed.
        centred_SmC = remove_memorization(centred_SmC, is_label_mC, is_trained_m, predict, significant=0.0)
        calibration = kind.of_trusted_outputs(centred_SmC)
    else:
        elsewhere_C = None
        centred_SmC = remove_memorization(centred_SmC, is_label_mC, is_trained_m, predict, significant)
        calibration = kind.of_outputs(centred_SmC, rows_mF)
    pair_evidence = PAIR_EVIDENCE if has_batches else 1.0
    if scene_m is None:
        probabilities_mC, noise = choose_noise(calibration, labels_m, group_m, pair_evidence, elsewhere_C)
    else:  # One frame stands for its scene. Repeated mistakes would pass for a pattern of the model.
        order_m, k = order_by_scenes(scene_m, labels_m, group_m)
        fitted = labels_m[order_m[:k]], group_m[order_m[:k]]
        probabilities_mC, noise = choose_noise(calibration.select(order_m), *fitted, pair_evidence, elsewhere_C)
        probabilities_mC = probabilities_mC[order_m.argsort()]
    is_known_C = find_known_classes(probabilities_mC, labels_m, elsewhere_C)
    judgement = apply_bayes_rule(probabilities_mC, noise, labels_m, group_m, is_known_C)
    if not has_batches:
        return judgement
    is_table = rows_mF is not None
    batches = find_batches(centred_SmC.mean(0), labels_m, judgement.probability_m, is_known_C, is_table=is_table)
    return add_batches(judgement, batches)


def order_by_scenes(scene_m: np.ndarray, labels_m: np.ndarray, group_m: np.ndarray) -> tuple[np.ndarray, int]:
    """Return an order [m] that begins with a random frame for each scene and label, and how many these are. Each group
    has one at least, since it needs a rate."""
    shuffled_m = numpy_rng("frames").permutation(len(labels_m))
    of_scenes = np.unique(np.column_stack([scene_m, labels_m])[shuffled_m], axis=0, return_index=True)[1]
    of_groups = np.unique(group_m[shuffled_m], return_index=True)[1]
    first_k = np.union1d(shuffled_m[of_scenes], shuffled_m[of_groups])
    return np.concatenate([first_k, np.setdiff1d(shuffled_m, first_k)]), len(first_k)


def apply_bayes_rule(
    probabilities_mC: np.ndarray, noise: Noise, labels_m: np.ndarray, group_m: np.ndarray, is_known_C: np.ndarray
) -> Judgement:
    """Judge each label by the probabilities of the true class, and by how often such a label is wrong."""
    is_label_mC = labels_m[:, None] == np.arange(len(is_known_C))

    def weigh_others(added_rate: float) -> tuple[np.ndarray, np.ndarray]:
        """Return the log odds [m] that the label is wrong, and the probabilities [m, C] of the others in that case."""
        joint_mC = probabilities_mC * noise.compute_likelihood(labels_m, group_m, added_rate) + TINY
        others_mC = np.where(is_label_mC, 0.0, joint_mC)
        return np.log(others_mC.sum(1)) - np.log(joint_mC[is_label_mC]), others_mC / others_mC.sum(1, keepdims=True)

    wrong_m, (odds_m, others_mC) = expit(weigh_others(0.0)[0]), weigh_others(RANKING_RATE)
    is_wrong_m = wrong_m > np.where(is_known_C[labels_m], 0.5, SURE)
    unknown = tuple(np.flatnonzero(~is_known_C & is_label_mC.any(0)).tolist())
    suggested_m = np.where(is_wrong_m, others_mC.argmax(1), labels_m)
    is_unsure = bool(probabilities_mC.max(1).mean() < WEAK or is_known_C.sum() < 2)
    probability_m = probabilities_mC[is_label_mC]
    is_contradicted_m = probability_m < probabilities_mC.max(1)
    return Judgement(
        odds_m, is_wrong_m, suggested_m, probability_m, wrong_m, is_unsure, unknown, is_contradicted_m,
        other_share_m=others_mC.max(1),
    )  # fmt: skip


def add_batches(judgement: Judgement, batches: list[Batch]) -> Judgement:
    """Return a judgement that also has the batches which it had mostly missed. The clear ones are called wrong."""
    missed = tuple(batch for batch in batches if judgement.is_wrong_m[batch.places_k].mean() < 0.5)
    is_wrong_m = judgement.is_wrong_m.copy()
    suggested_m = judgement.suggested_m.copy()
    expected_m = judgement.expected_m.copy()
    for batch in missed:
        if batch.is_clear:
            is_wrong_m[batch.places_k] = True
            suggested_m[batch.places_k] = batch.suggested
            expected_m[batch.places_k] = np.maximum(expected_m[batch.places_k], batch.confidence)
    return replace(judgement, is_wrong_m=is_wrong_m, suggested_m=suggested_m, expected_m=expected_m, batches=missed)


def judge_findings(
    outputs_SmC: np.ndarray,
    labels_mC: np.ndarray,
    is_trained_m: np.ndarray,
    group_m: np.ndarray,
    rows_mF: np.ndarray | None = None,
) -> Judgement:
    """Judge each finding as two classes, on the samples of which it is known. A sample is wrong where any is."""
    m, C = labels_mC.shape
    odds_m = np.full(m, -np.inf)
    right_m = np.ones(m)
    probability_m = np.ones(m)
    suggested_mC = labels_mC.copy()
    unknown = []
    num_unsure = 0
    is_contradicted_m = np.zeros(m, bool)
    for c in range(C):
        known = np.flatnonzero(labels_mC[:, c] != UNKNOWN)
        labels, logits_Sk = labels_mC[known, c].astype(np.int64), outputs_SmC[:, known, c]
        if len(np.unique(labels)) < 2:
            unknown.append(c)
            continue
        outputs_Sk2 = np.stack([np.zeros_like(logits_Sk), logits_Sk], 2)
        rows = None if rows_mF is None else rows_mF[known]
        one = judge_classes(outputs_Sk2, labels, is_trained_m[known], group_m[known], rows, has_batches=False)
        odds_m[known] = np.logaddexp(odds_m[known], one.suspicion_m)
        right_m[known] *= 1 - one.expected_m
        probability_m[known] *= one.probability_m
        suggested_mC[known, c] = one.suggested_m
        is_contradicted_m[known] |= one.probability_m < 0.5
        if one.unknown:
            unknown.append(c)
        num_unsure += one.is_unsure
    is_wrong_m = (suggested_mC != labels_mC).any(1)
    is_unsure = 2 * num_unsure >= C
    return Judgement(
        odds_m, is_wrong_m, suggested_mC, probability_m, 1 - right_m, is_unsure, tuple(unknown), is_contradicted_m
    )
