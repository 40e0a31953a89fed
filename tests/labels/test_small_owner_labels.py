"""An owner with few samples, of few of the team's classes, is told how many of its labels are wrong."""

import numpy as np
import pytest

from decentralized.labels.label_listing import round_to_total
from decentralized.labels.label_noise import OtherOwners, judge_classes

C = 12
GOOD_MODEL = OtherOwners(samples_C=np.full(C, 10), recognized_C=np.full(C, 9))


def draw_owner(classes, count, wrong, lead=4.5):
    """Return the outputs [1, m, C] of the team's model, the labels (the first are wrong), and the true classes."""
    generator = np.random.default_rng(0)
    true_m = generator.choice(classes, count)
    outputs = generator.normal(size=(count, C)) + lead * np.eye(C)[true_m]
    labels_m = true_m.copy()
    labels_m[:wrong] = (true_m[:wrong] + generator.integers(1, C, wrong)) % C
    return outputs[None].astype(np.float32), labels_m, true_m


def judge(outputs, labels_m, others):
    group_m = np.zeros(len(labels_m), int)
    return judge_classes(outputs, labels_m, group_m > 0, group_m, others=others)


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("classes, count, wrong", [([0, 1, 2], 180, 47), ([5], 80, 20), ([1, 4, 7, 9], 16, 4)])
def test_wrong_labels_of_classes_that_the_owner_lacks_are_counted(classes, count, wrong):
    outputs, labels_m, true_m = draw_owner(classes, count, wrong)
    judgement = judge(outputs, labels_m, GOOD_MODEL)
    assert judgement.expected_m.sum() == pytest.approx(wrong, rel=1 / 3)
    assert (judgement.suggested_m == true_m).mean() > 0.9
    assert judgement.unknown == ()


@pytest.mark.slow
def test_right_labels_of_a_class_that_is_rare_everywhere_are_not_called_wrong():
    outputs, labels_m, _ = draw_owner([0, 1, 2], 120, wrong=0)
    labels_m[:6] = 11
    others = OtherOwners(np.append(np.full(C - 1, 10), 2), np.append(np.full(C - 1, 9), 0))
    judgement = judge(outputs, labels_m, others)
    assert judgement.expected_m.sum() < 1
    assert judgement.unknown == (11,)


@pytest.mark.slow
@pytest.mark.parametrize("lead, others", [(0.5, GOOD_MODEL), (4.5, OtherOwners(np.full(C, 10), np.full(C, 3)))])
def test_a_model_that_is_poor_here_or_elsewhere_is_not_trusted(lead, others):
    outputs, labels_m, _ = draw_owner([0, 1, 2], 90, wrong=0, lead=lead)
    assert np.array_equal(judge(outputs, labels_m, others).expected_m, judge(outputs, labels_m, None).expected_m)


@pytest.mark.parametrize(
    "parts, rounded", [([1.6, 0.55, 0.7], [2, 0, 1]), ([0.4, 0.3, 0.3], [1, 0, 0]), ([30.0, 5.2], [30, 5])]
)
def test_the_parts_of_an_estimate_add_up_to_its_total(parts, rounded):
    assert round_to_total(np.array(parts)).tolist() == rounded
