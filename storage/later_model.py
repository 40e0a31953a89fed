"""Find the model that a pruning or a correction has made of a run. A run's own folder stands for stage 1."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import find_result, has_fallen_back
from decentralized.utils.errors import UsageError
from decentralized.utils.files import PathLike
from decentralized.utils.process.progress import say


def locate_new_model(folder: Path, comparison: Mapping[str, Any]) -> Path:
    """Return the folder of the model that a comparison of one seed hands back: the refitted one, if there is one."""
    stage = folder / Path(comparison["runs"][find_result(comparison)][0]).name
    return RunFolder(folder).locate_refit(stage.name).path if comparison.get("refits") else stage


def list_later_models(run: RunFolder) -> list[Path]:
    """List the folders of a run's pruned and corrected models. That of the last comparison comes first."""
    folders = []
    for path in (run.last_comparison_path, *sorted(run.path.glob(run.locate_comparison("*").name))):
        with contextlib.suppress(UsageError):  # a missing or damaged comparison must not stop a prediction
            comparison = run.read_comparison(path)
            if path == run.last_comparison_path and has_fallen_back(comparison) and not comparison["models"]:
                return []  # stage 1 is the latest result
            folders.append(locate_new_model(run.path, comparison))
    folders = [folder for folder in folders if not RunFolder(folder).is_stage1]
    if not folders:  # a sweep has no comparisons
        stages = [stage.path for stage in run.list_stages() if stage.is_stage2]
        folders = sorted(stages, key=lambda stage: stage.name.startswith(("stage2_random", "stage2_noprune")))
    folders += [pruning.path for pruning in run.list_team_prunings()]
    return [folder for folder in dict.fromkeys(folders) if RunFolder(folder).model_path.is_file()]


def mention_later_model(path: PathLike) -> None:
    """Say that a path stands for stage 1, if it is the folder of a run that has a later model."""
    runs = [run for run in (RunFolder(path), *RunFolder(path).list_seeds()) if run.stage1.model_path.is_file()]
    if models := [model for run in runs for model in list_later_models(run)]:
        others = f" (one of {len(models)})" if len(models) > 1 else ""
        say(f"using stage 1, from before the pruning or correction; for the new model, give {models[0]}{others}")
