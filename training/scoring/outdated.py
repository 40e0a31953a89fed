"""Scores of older versions that ignored the weights of samples: they are set aside, so that no reader takes them.

    results/<run_name>/outdated/    these scores, and the audit, explanations and pictures that were made from them

Prunings stay where they are: they are trainings that took place.
"""

from __future__ import annotations

import contextlib
import shutil
from pathlib import Path

from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_json
from decentralized.utils.stored.score_files import describe_weights, is_outdated, read_scores

FOLDER = "outdated"


def set_outdated_scores_aside(folder: Path, config: Config) -> None:
    """Move the outdated scores of a run, and what was made from them, to a folder of their own."""
    if not describe_weights(vars(config)):
        return
    paths: list[Path] = []
    with contextlib.suppress(UsageError):  # there are no explanations, or damaged ones
        if is_outdated(read_json(RunFolder(folder).explain_path), vars(config)):
            paths += folder.glob("explain.*")
    scores = list_outdated_scores(folder, config)
    patterns = [f"{kind}_{path.stem}.*" for path in scores for kind in ("node_view", "scores", "extremes")]
    if scores:
        patterns.append("audit.*")
    paths += [path for pattern in patterns for path in folder.glob(pattern)]
    if scores and RunFolder(folder).is_seed and (over_seeds := RunFolder(folder).parent.audit_path).is_file():
        move_aside(over_seeds, folder.parent)
    for path in (*paths, *scores):  # scores last: after a kill they show that something is left to move
        move_aside(path, folder)
    if paths or scores:
        say(
            "the stored scores ignored the weights of the samples: they are computed again when they are needed, and "
            f"the old ones are kept in {folder / FOLDER}"
        )


def move_aside(path: Path, folder: Path) -> None:
    """Move a file or scores in a folder to the same place in its folder of outdated ones."""
    target = folder / FOLDER / path.relative_to(folder)
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.rmtree(target, ignore_errors=True)
    path.replace(target)


def list_outdated_scores(folder: Path, config: Config) -> list[Path]:
    """Return the stored scores of samples that ignore their weights."""
    found = []
    for path in RunFolder(folder).list_scores():
        with contextlib.suppress(UsageError):  # they are of edges, or damaged, which is said where they are read
            if is_outdated(read_scores(path)["settings"], vars(config)):
                found.append(path)
    return found
