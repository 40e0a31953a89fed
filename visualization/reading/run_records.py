"""The records of a run as plots and reports need them.

Legend: N workers, C classes, n samples.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.owner_results import OwnerGains, compare_owners
from decentralized.storage.run_files import read_json, read_labels, read_partition
from decentralized.storage.run_result import Result
from decentralized.storage.schema import Audit, Comparison, Corruption, Evaluation, LabelCheck, NodeView
from decentralized.storage.upgrade import upgrade_smoothness
from decentralized.utils.config.conditions import asks_graph, has_flags_of
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import SERVERS
from decentralized.visualization.drawing.measures import Measure, Shown, read_shown
from decentralized.visualization.reading.alone_comparison import AloneComparison, choose_comparison
from decentralized.visualization.reading.own_table import OwnTable
from decentralized.visualization.reading.sample_scores import owners_of, read_shards


class Records:
    """Keep the records of a run, each read when it is first asked for. Raises UsageError where one is damaged.

    ``folder``: results/NAME, with what was computed of the run; ``stage``: the training, results/NAME/stage1. A folder
    above several seeds has no stage, but may have records of all seeds.
    """

    def __init__(self, folder: Path, stage: Path | None = None) -> None:
        self.folder, self.stage = folder, stage or RunFolder(folder).stage1.path
        self.run_folder, self.stage_folder = RunFolder(self.folder), RunFolder(self.stage)
        if self.run_folder.agreed_path.is_file():
            raise UsageError(
                f"{folder} is one owner's part of a team's run: its curves are in its report.html, and the command "
                "'plot' draws them with --loss."
            )

    def find(self, pattern: str) -> list[Path]:
        """Return the files of this name, with or without a star, in the folder of the stage or in that of the run."""
        return [path for folder in (self.stage, self.folder) for path in sorted(folder.glob(pattern))]

    # ---- the training -----------------------------------------------------------------------------

    @cached_property
    def shown(self) -> Shown:
        """Return what results are called, and in which unit."""
        return read_shown(self.stage)

    @property
    def metric(self) -> Measure:
        """Return what the run is measured by."""
        return self.shown.metric

    @cached_property
    def lines(self) -> list[Evaluation]:
        """Return the evaluations, as they are drawn."""
        return self.stage_folder.read_evaluations()

    @cached_property
    def summary(self) -> dict[str, Any]:
        """Return summary.json; empty before the end of the run."""
        return read_optional(self.stage_folder.summary_path)

    @cached_property
    def result(self) -> Result:
        """Return the result; it has no values before the end of the run."""
        return self.stage_folder.read_result() or Result(self.metric, None)

    @cached_property
    def results(self) -> dict[str, Any]:
        """Return the result as the dictionary that users' plots get; empty before the end of the run."""
        result, name, common = self.result, self.metric.name, self.result.commonest
        found = {
            f"test_{name}": result.value, f"worker_test_{name}": result.workers_N, "test_loss": result.loss,
            "beside": result.others, "commonest": common and (common["name"], common["share"]),
            "finetune": result.finetune, "auroc": result.areas,
        }  # fmt: skip
        return found if self.stage_folder.is_finished else {}

    @cached_property
    def alone(self) -> np.ndarray | None:
        """Return the test metric of each worker that was trained alone [N]; None where none was."""
        return result.workers_N if (result := self.run_folder.alone.read_result()) else None

    @cached_property
    def gains(self) -> OwnerGains | None:
        """Return the result of each owner, alone and in this run; None where the summary names no owners."""
        return compare_owners([(self.result, self.run_folder.alone.read_result())])

    @cached_property
    def alone_comparison(self) -> AloneComparison:
        """Return how the owners do alone and together."""
        return choose_comparison([self.stage_folder])

    @property
    def own_table(self) -> OwnTable | None:
        """Return each owner's models on its own test samples; None where the run has no personal models."""
        return self.alone_comparison if isinstance(self.alone_comparison, OwnTable) else None

    @cached_property
    def config_file(self) -> dict[str, Any]:
        """Return config.json."""
        return read_optional(self.stage_folder.config_path)

    @cached_property
    def config(self) -> dict[str, Any]:
        """Return the value of every flag."""
        return self.stage_folder.read_setup()["config"]

    @cached_property
    def bad(self) -> Corruption:
        """Return which labels were flipped, and whose data were made bad, on purpose."""
        return self.stage_folder.read_corruption()

    @cached_property
    def labels(self) -> tuple[np.ndarray, list[str]]:
        """Return the label of each sample (int [n]) and the names of the classes."""
        return read_labels(self.stage)

    @cached_property
    def class_counts(self) -> np.ndarray:
        """Return how many samples of each class each worker has: int [N, C]."""
        labels_n, names = self.labels
        return count_classes(read_shards(self.stage, len(labels_n)), labels_n, len(names))

    @cached_property
    def owners(self) -> list[str]:
        """Return the name of each worker."""
        return owners_of(self.stage, self.workers)

    @property
    def names(self) -> list[str]:
        """Return the name of the owner that each worker is; none where workers are not owners."""
        return [owner.partition(" ")[2] for owner in self.owners if " " in owner]

    @property
    def workers(self) -> int:
        """Return the number of workers."""
        found = [len(line[key]) for line in self.lines for key in line if key.startswith("worker_val")]
        return int(self.config.get("num_workers") or (found[0] if found else 1))

    @property
    def size(self) -> int | None:
        """Return the number of training samples; None where no record says it."""
        return sum(map(len, read_partition(self.stage))) if self.stage_folder.partition_path.is_file() else None

    @property
    def has_graph(self) -> bool:
        """Return whether workers have neighbours: a server's clients have none."""
        known = {"protocol", "chain_order"} <= self.config.keys()
        return self.workers > 1 and (not known or asks_graph(SimpleNamespace(**self.config)))

    @property
    def has_server(self) -> bool:
        """Return whether a server averages the models of the workers."""
        return "protocol" in self.config and has_flags_of(SimpleNamespace(**self.config), *SERVERS, "fedasync")

    # ---- what was computed of it ------------------------------------------------------------------

    @cached_property
    def scored(self) -> list[str]:
        """Return the methods with scores of the samples."""
        return sorted({path.stem for path in self.run_folder.list_scores()} - {RunFolder.edges_path.stem})

    @cached_property
    def audit(self) -> Audit | None:
        """Return the comparison of scores with retraining, checked; None where there was none."""
        return self.run_folder.read_audit()

    @cached_property
    def label_check(self) -> LabelCheck | None:
        """Return which labels seem wrong; None where they were not checked."""
        return self.run_folder.read_label_check()

    @cached_property
    def audit_file(self) -> dict[str, Any]:
        """Return audit.json."""
        return read_optional(self.run_folder.audit_path)

    @cached_property
    def smoothness(self) -> dict[str, Any]:
        """Return the metasmoothness; empty where it was not measured."""
        return upgrade_smoothness(read_optional(self.run_folder.smoothness_path), self.audit_file)

    @cached_property
    def comparison_paths(self) -> list[Path]:
        """Return the records of the prunings."""
        return self.run_folder.list_comparisons()

    @cached_property
    def comparisons(self) -> list[Comparison]:
        """Return the prunings, each compared with the run and with random pruning."""
        found = map(RunFolder.read_comparison, self.comparison_paths)
        return [one | {"metric": Measure.wrap(one["metric"])} for one in found]

    @cached_property
    def node_views(self) -> dict[str, NodeView]:
        """Return the influence of each worker's data, by method."""
        views = map(RunFolder.read_node_view, self.run_folder.list_node_views())
        return {view["algorithm"]: view for view in views}


def read_optional(path: Path) -> dict[str, Any]:
    """Read a JSON record; empty where there is none."""
    return read_json(path) if path.is_file() else {}


def count_classes(shards: Sequence[np.ndarray], labels_n: np.ndarray, classes: int) -> np.ndarray:
    """Count the samples of each class that each worker has: int64 [N, C]."""
    return np.stack([np.bincount(labels_n[ids], minlength=classes) for ids in shards])
