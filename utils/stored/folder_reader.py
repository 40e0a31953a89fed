"""The folder of a run: the names of its files and folders. It loads neither NumPy nor PyTorch.

    results/NAME                                    a run: it holds stages and what was computed of them, or seeds
    results/NAME/stage1, stage2_<method>_<share>    a stage: one training
    results/NAME/seed-<s>                           the run of one of several seeds
"""

from __future__ import annotations

import os
import re
from pathlib import Path


class _Entry:
    """The path of a file or folder within a `RunFolder`; asked of the class, it is the bare name."""

    def __init__(self, name: str) -> None:
        self.name = Path(name)

    def __get__(self, folder: RunFolder | None, owner: type) -> Path:
        return self.name if folder is None else folder.path / self.name


class RunFolder:
    """A stage, a run, or the folder above the seeds of a run. It need not exist, and it serves as a path."""

    # of a stage
    config_path = _Entry("config.json")
    summary_path = _Entry("summary.json")
    metrics_path = _Entry("metrics.jsonl")
    topology_path = _Entry("topology.json")
    corruption_path = _Entry("corruption.json")
    partition_path = _Entry("partition.npz")
    labels_path = _Entry("labels.npz")
    predictions_path = _Entry("predictions.npz")
    confusion_path = _Entry("confusion.npz")
    sources_path = _Entry("sources.txt")
    texts_path = _Entry("texts.txt")
    kept_samples_path = _Entry("kept_samples.txt")
    model_path = _Entry("model.safetensors")
    checkpoints_path = _Entry("checkpoints")
    trajectory_path = _Entry("trajectory")
    # of a run
    influence_path = _Entry("influence")
    edges_path = _Entry("influence/edges.zarr")
    audit_path = _Entry("audit.json")
    smoothness_path = _Entry("smoothness.json")
    sweep_path = _Entry("sweep.json")
    last_comparison_path = _Entry("comparison.json")
    explain_path = _Entry("explain.json")
    report_path = _Entry("report.html")
    # above the runs of a grid
    grid_path = _Entry("grid.json")

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = Path(path)

    def __fspath__(self) -> str:
        return str(self.path)

    __str__ = __fspath__

    def locate_scores(self, name: str) -> Path:
        """Return the path of the scores of a method."""
        return self.influence_path / f"{name}.zarr"

    def locate_node_view(self, method: str) -> Path:
        """Return the path of the influence of each worker's data by a method."""
        return self.path / f"node_view_{method}.json"

    def locate_comparison(self, pruning: str) -> Path:
        """Return the path of the comparison of a pruning, which is named <method>_<share>."""
        return self.path / f"comparison_{pruning}.json"

    def list_scores(self) -> list[Path]:
        """List the stored scores, of samples and of edges."""
        return sorted(self.influence_path.glob("*.zarr"))

    # ---- how far it has come ----------------------------------------------------------------------

    @property
    def has_run(self) -> bool:
        """Return whether a run was begun in this very folder."""
        return self.config_path.is_file()

    @property
    def has_metrics(self) -> bool:
        """Return whether it is a stage whose training has begun."""
        return self.metrics_path.is_file()

    @property
    def is_finished(self) -> bool:
        """Return whether this stage, or all seeds below this folder, have ended."""
        return self.summary_path.is_file()

    # ---- stages and seeds -------------------------------------------------------------------------

    @property
    def parent(self) -> RunFolder:
        """Return the run of a stage, or the folder above a seed."""
        return RunFolder(self.path.parent)

    @property
    def stage1(self) -> RunFolder:
        """Return the training on all samples."""
        return RunFolder(self.path / "stage1")

    @property
    def alone(self) -> RunFolder:
        """Return the training in which the workers do not communicate."""
        return RunFolder(self.path / "alone")

    @property
    def is_stage1(self) -> bool:
        """Return whether it is named as the training on all samples."""
        return self.path.name == "stage1"

    @property
    def is_stage2(self) -> bool:
        """Return whether it is named as a training on pruned data."""
        return self.path.name.startswith("stage2_")

    @property
    def is_seed(self) -> bool:
        """Return whether it is named as one of several seeds."""
        return re.fullmatch(r"seed-\d+", self.path.name) is not None

    def locate_seed(self, seed: int) -> RunFolder:
        """Return the run of one of several seeds."""
        return RunFolder(self.path / f"seed-{seed}")

    def locate_stage2(self, pruning: str) -> RunFolder:
        """Return the training on pruned data, which is named <method>_<share>."""
        return RunFolder(self.path / f"stage2_{pruning}")

    def list_seeds(self) -> list[RunFolder]:
        """List the folders of seeds, whatever they hold, in the order of the seeds."""
        paths = sorted(self.path.glob("seed-*"), key=lambda path: [int(n) for n in re.findall(r"\d+", path.name)])
        return [RunFolder(path) for path in paths if path.is_dir()]

    def list_stages(self) -> list[RunFolder]:
        """List the folders of stages, whatever they hold: stage 1 comes first."""
        return [RunFolder(path) for path in sorted(self.path.glob("stage*")) if path.is_dir()]

    def list_first_stages(self) -> list[RunFolder]:
        """List stage 1 of this run and of each of its seeds, where it was begun."""
        return [run.stage1 for run in (self, *self.list_seeds()) if run.stage1.has_run]
