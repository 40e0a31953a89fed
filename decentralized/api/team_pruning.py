"""The model of a team's pruning, as a run. The owners have tested it together, so its results are in their verdict."""

from __future__ import annotations

from functools import cached_property
from pathlib import Path
from typing import Any

from decentralized.api.run_object import Run
from decentralized.peers.pruning.stored_prunings import read_pruning_verdict
from decentralized.peers.pruning.team_verdict import ACCURACY, PRUNED, conclude_verdict
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.team_stages import STAGE2_FOLDER
from decentralized.utils.errors import UsageError


class TeamPruning(Run):
    """Give access to the model in an owner's folder pruning_METHOD_SHARE."""

    def __init__(self, folder: Path):
        pruning, self._results = read_pruning_verdict(RunFolder(folder))
        if not self._results.has_new_model:
            raise UsageError(f"this pruning has removed nothing, so its model is stage 1: open {folder.parent}.")
        super().__init__(folder / STAGE2_FOLDER, verdict="\n".join(conclude_verdict(self._results, pruning)))
        self.folder = folder

    @property
    def _model_path(self) -> Path:
        return RunFolder(self.folder).model_path

    @property
    def _home(self) -> Path:
        return self.folder.parent

    @cached_property
    def summary(self) -> dict[str, Any]:
        """Return the results on this owner's test samples, and under ``team`` those on all owners' test samples."""
        own, team = (
            {"test_accuracy": one.accuracies[PRUNED], "test_loss": one.losses[PRUNED], "test_samples": one.test_samples}
            for one in (self._results.own, self._results.team)
        )
        return {**own, "team": team}

    def __repr__(self) -> str:
        accuracy = ACCURACY.format(self.summary["team"]["test_accuracy"])
        return f"Run({str(self.folder)!r}): test accuracy of the team {accuracy}; {self.verdict}"
