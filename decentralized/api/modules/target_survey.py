"""Find the rows whose targets are no labels, or no probabilities of classes. Their number tells the task.

Legend: B batch, C outputs.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from torch import Tensor

from decentralized.api.modules.sample_losses import IGNORED

FEW = 0.05  # of the rows; so many may be slips


@dataclass
class TargetSurvey:
    """List the odd rows of each kind among so many samples. Ignored labels are never odd."""

    samples: int
    non_binary: list[int] = field(default_factory=list)  # with another value than 0 or 1
    unnormalized: list[int] = field(default_factory=list)  # with values that are no probabilities of classes
    empty: list[int] = field(default_factory=list)  # those of them that have only zeros

    def are_few(self, rows: list[int]) -> bool:
        """Return whether these rows are exceptions, if there are any."""
        return len(rows) <= max(1, FEW * self.samples) and 2 * len(rows) <= self.samples


def survey_targets(batches: Iterable[Tensor], samples: int) -> TargetSurvey:
    """Read the targets of so many samples, until they clearly are regression targets."""
    survey = TargetSurvey(samples)
    first_row = 0

    def list_rows(is_listed_B: Tensor) -> list[int]:
        return (first_row + is_listed_B.nonzero()[:, 0]).tolist()

    for targets_B in batches:
        targets_BC = targets_B.reshape(len(targets_B), -1).double()
        is_counted_BC = targets_BC != IGNORED
        survey.non_binary += list_rows((is_counted_BC & (targets_BC != 0) & (targets_BC != 1)).any(1))
        survey.unnormalized += list_rows(is_counted_BC.any(1) & ~find_distributions(targets_BC * is_counted_BC))
        survey.empty += list_rows((targets_BC == 0).all(1))
        if not survey.are_few(survey.non_binary) and not survey.are_few(survey.unnormalized):
            break
        first_row += len(targets_B)
    return survey


def find_distributions(values_BC: Tensor) -> Tensor:
    """Return which rows [B] have probabilities that add up to 1."""
    return (values_BC >= 0).all(1) & ((values_BC.sum(1) - 1).abs() < 1e-2)
