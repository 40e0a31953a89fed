"""Read the trainings of a team's pruning as stages 2, with the records that a simulated stage has.

    results/NAME/pruning_<method>_<share>/verdict.json    the test results of all its models, which the owners share
    results/NAME/pruning_<method>_<share>/pruned          stage 2; random and all_samples are its controls

These trainings have no summary.json, because their models are tested together, after the last of them.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Annotated, Any, TypedDict

from decentralized.storage.checked_json import Count, Key, Number, Positive, Record, read_json
from decentralized.storage.run_result import Metric
from decentralized.storage.schema import Evaluation
from decentralized.utils.registry import AUTO, AUTO_SELECTION

STAGE2_FOLDER = "pruned"
CONTROL_FOLDERS = {"random": "random", "noprune": "all_samples"}  # by method
STAGE_FOLDERS = (STAGE2_FOLDER, *CONTROL_FOLDERS.values())
PRUNING_NAME = re.compile(  # as Pruning.name (peers/pruning/pruning_request.py) writes it
    r"pruning_(?P<method>[a-z]+)(_(?P<share>auto|\d(\.\d+)?(e-\d+)?))?(_by_(?P<judge>.+?))?"
    r"(?P<continued>_continued)?(_epochs[\d.e+-]+)?"
)


class Results(TypedDict):
    """The results of stage 1, of stage 2 and of its controls, in this order."""

    test_samples: Count
    training_samples: list[Positive]
    accuracies: list[Number]
    losses: list[Number]


class Change(TypedDict):
    mean: Number
    low: Number
    high: Number


class Lead(TypedDict):
    accuracy: Change


class StoredVerdict(TypedDict):
    team: Results
    own: Results
    controls: Annotated[list[str], Key(default=["random"])]
    over_stage1: Lead | None
    over_random: Lead | None
    over_equal_steps: Lead | None
    is_by_label_check: bool | None
    is_guessing: bool | None
    has_picked_checks: bool | None
    validation_losses: list[Number] | None


def read_results(stage: Path, verdict_path: Path) -> tuple[StoredVerdict, int]:
    """Read the verdict on a stage, and the number of its model there."""
    record = Record(verdict_path, read_json(verdict_path))
    verdict = record.convert(StoredVerdict)
    folders = [None, STAGE2_FOLDER, *map(CONTROL_FOLDERS.get, verdict["controls"])]
    own = verdict["own"]
    models = min(len(verdict["team"]["training_samples"]), len(own["accuracies"]), len(own["losses"]))
    record.check(stage.name in folders[:models], f"it has no results of {stage.name}")
    return verdict, folders.index(stage.name)


def read_pruning(stage: Path, verdict_path: Path, stage1_epochs: float) -> dict[str, Any]:
    """Read the entry ``pruning`` of a stage. A share that the owners have not chosen is known only at the end."""
    flags = PRUNING_NAME.fullmatch(stage.parent.name)
    assert flags is not None
    control = next((method for method, folder in CONTROL_FOLDERS.items() if folder == stage.name), None)
    pruning: dict[str, Any] = {"algorithm": control or flags["method"]}
    if control == "noprune":
        pruning["ratio"] = 1.0
    elif flags["share"] not in (None, AUTO):
        pruning["ratio"] = float(flags["share"])
    elif verdict_path.is_file():
        verdict, model = read_results(stage, verdict_path)
        samples = verdict["team"]["training_samples"]
        pruning |= {"ratio": samples[model] / samples[0], "is_auto": flags["share"] == AUTO}
        pruning["is_by_label_check"] = verdict["is_by_label_check"] and not control
    if not control and flags["share"]:
        pruning["selection"] = AUTO_SELECTION
    if not control and flags["judge"]:
        pruning["judge"] = flags["judge"]
    if flags["continued"]:
        pruning["first_epoch"] = stage1_epochs
    return pruning


def read_comparison(stage: Path, verdict_path: Path) -> dict[str, Any]:
    """Read the verdict on a stage 2 as the comparison of a simulation. Its results are those of the whole team."""
    verdict, _ = read_results(stage, verdict_path)
    runs = {"stage1": [stage.parents[1] / "stage1"], "stage2": [stage]}
    for method in filter(CONTROL_FOLDERS.__contains__, verdict["controls"]):
        runs["control" if method == "random" else "equal_steps"] = [stage.with_name(CONTROL_FOLDERS[method])]
    figures = {role: [value] for role, value in zip(runs, verdict["team"]["accuracies"], strict=False)}
    comparison: dict[str, Any] = {**read_pruning(stage, verdict_path, stage1_epochs=0), **verdict}
    for name in "over_stage1", "over_random", "over_equal_steps":
        if lead := comparison[name]:
            comparison[name] = [lead["accuracy"][end] for end in ("mean", "low", "high")]
    return comparison | {
        "ratio": comparison.get("ratio", 1),
        "metric": Metric(),
        "runs": {role: runs[role] for role in figures},
        "figures": figures,
        "test_samples": verdict["team"]["test_samples"],
        "scope": "over all owners' test samples",
        "fallbacks": int(verdict["validation_losses"] is not None),
    }


def read_summary(stage: Path, verdict_path: Path, last_evaluation: Evaluation) -> dict[str, Any]:
    """Read the summary of a finished stage. As in an owner's stage 1, the results are on its own test samples.

    It has no bytes, because those of stage 1 count all of an owner's traffic, which is not known for one training."""
    verdict, model = read_results(stage, verdict_path)
    own = verdict["own"]
    return {
        "test_accuracy": own["accuracies"][model],
        "test_loss": own["losses"][model],
        "test_samples": own["test_samples"],
        "metric": vars(Metric()),
        "epochs": last_evaluation.get("epoch"),
        "rounds": last_evaluation.get("round"),
        "seconds": last_evaluation.get("seconds"),
        "virtual_seconds": last_evaluation.get("virtual_seconds"),
        "consensus_distance": None,
        "stopped_early": False,
    }
