"""The folder of a run: the names of its files and folders, and its JSON files as typed records. Importing this loads
neither NumPy nor PyTorch. Arrays are read by run_files.py and score_files.py.

    results/NAME                                    a run: it holds stages and what was computed of them, or seeds
    results/NAME/stage1, stage2_<method>_<share>    a stage: one training
    results/NAME/pruning_<method>_<share>/pruned    a stage 2 of a real owner (team_stages.py)
    results/NAME/seed-<s>                           the run of one of several seeds
"""

from __future__ import annotations

import math
import os
import re
from pathlib import Path
from typing import Any

from decentralized.storage import schema, team_stages
from decentralized.storage.checked_json import Number, Numbers, Record, damaged, read_json, read_lines
from decentralized.storage.formats import NewerFormat
from decentralized.storage.run_result import Metric, Result
from decentralized.storage.upgrade import read_run_config, upgrade_comparison
from decentralized.utils.errors import UsageError

DERIVED = (  # what is computed from stage 1 and lies beside it
    "alone", "influence", "jobs", "audit.*", "retrainings-*.json", "queries-*.json", "smoothness*.json",
    "shares-*.json", "sweep.*", "comparison*", "node_view_*", "edges.png", "explain.*", "scores_*.png",
    "extremes_*.png", "report.html", "outdated", "label_check.json", "label_check.png", "loss.png*", "refit_*",
    "times.json", "workers.json", "without_workers-*.json",
)  # fmt: skip
OVER_SEEDS = (
    "audit.json", "sweep.*", "comparison*.json", "summary.json", "seeds.png", "loss.png*", "report.html", "times.json",
)  # fmt: skip


class _Entry:
    """The path of a file or folder within a `RunFolder`; asked of the class, it is the bare name."""

    def __init__(self, name: str) -> None:
        self.name = Path(name)

    def __get__(self, folder: RunFolder | None, owner: type) -> Path:
        return self.name if folder is None else folder.path / self.name


class RunFolder:
    """A stage, a run, or the folder above the seeds of a run. It need not exist, and it serves as a path.

    Reading raises UsageError where a file is damaged, or is missing and the result cannot be None or empty.
    """

    # of a stage
    config_path = _Entry("config.json")
    summary_path = _Entry("summary.json")
    divergence_path = _Entry("diverged.json")
    metrics_path = _Entry("metrics.jsonl")
    topology_path = _Entry("topology.json")
    corruption_path = _Entry("corruption.json")
    partition_path = _Entry("partition.npz")
    labels_path = _Entry("labels.npz")
    predictions_path = _Entry("predictions.npz")
    confusion_path = _Entry("confusion.npz")
    sources_path = _Entry("sources.txt")
    texts_path = _Entry("texts.txt")
    copies_picture_path = _Entry("copies.png")
    kept_samples_path = _Entry("kept_samples.txt")
    new_labels_path = _Entry("new_labels.txt")
    start_weights_path = _Entry("start_weights.safetensors")
    soft_labels_path = _Entry("soft_labels.safetensors")
    places_path = _Entry("places.safetensors")
    model_path = _Entry("model.safetensors")
    answers_path = _Entry("answers.json")
    replay_path = _Entry("replay.json")
    checkpoints_path = _Entry("checkpoints")
    trajectory_path = _Entry("trajectory")
    models_path = _Entry("models")
    personal_path = _Entry("personal")
    own_tests_path = _Entry("own_tests.npz")
    # of a run
    influence_path = _Entry("influence")
    edges_path = _Entry("influence/edges.zarr")
    rows_path = _Entry("influence/rows.txt")
    counts_path = _Entry("influence/counts.json")
    audit_path = _Entry("audit.json")
    smoothness_path = _Entry("smoothness.json")
    sweep_path = _Entry("sweep.json")
    last_comparison_path = _Entry("comparison.json")
    explain_path = _Entry("explain.json")
    label_check_path = _Entry("label_check.json")
    label_table_path = _Entry("label_check.csv")
    cleaned_path = _Entry("cleaned.csv")
    sheet_path = _Entry("to_check.csv")
    copies_path = _Entry("copies.csv")
    columns_path = _Entry("columns.csv")
    score_table_path = _Entry("scores.csv")
    worker_table_path = _Entry("workers.csv")
    worker_verdict_path = _Entry("workers.json")
    report_path = _Entry("report.html")
    times_path = _Entry("times.json")
    agreed_path = _Entry("agreed.json")  # of a real owner
    verdict_path = _Entry("verdict.json")  # of a team's pruning
    # above the runs of a grid
    grid_path = _Entry("grid.json")  # up to format 18

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = Path(path)

    def __fspath__(self) -> str:
        return str(self.path)

    __str__ = __fspath__

    def locate_scores(self, name: str) -> Path:
        """Return the path of the scores of a method."""
        return self.influence_path / f"{name}.zarr"

    def locate_selection(self, kind: str, digest: str) -> Path:
        """Return the path of what a selection has computed, such as a cover, by the digest of its inputs."""
        return self.influence_path / f"{kind}-{digest}.safetensors"

    def locate_changes(self, digest: str) -> Path:
        """Return the path of the rows that a stage 2 has removed or relabelled, by the digest of its record."""
        return self.influence_path / f"changes-{digest}.json"

    def locate_refit(self, stage: str) -> RunFolder:
        """Return the folder of a stage's model with its last layer refitted on the checked samples."""
        return RunFolder(self.path / f"refit_{stage}")

    def list_experiments(self) -> list[Path]:
        """List the records of the experiments in this folder, the oldest first."""
        paths = [path for path in self.path.glob("experiment*.json") if re.fullmatch(r"experiment(-\d+)?", path.stem)]
        return sorted(paths, key=lambda path: (len(path.name), path.name))

    def list_experiments_by_turn(self) -> list[Path]:
        """List the same records, the one whose command ran last at the end."""
        return sorted(self.list_experiments(), key=lambda path: self.read_experiment(path)["turn"] or 0)

    def locate_node_view(self, method: str) -> Path:
        """Return the path of the influence of each worker's data by a method."""
        return self.path / f"node_view_{method}.json"

    def locate_comparison(self, pruning: str) -> Path:
        """Return the path of the comparison of a pruning, which is named <method>_<share>."""
        return self.path / f"comparison_{pruning}.json"

    def list_scores(self) -> list[Path]:
        """List the stored scores, of samples and of edges."""
        return sorted(self.influence_path.glob("*.zarr"))

    def list_node_views(self) -> list[Path]:
        """List the records of the influence of each worker's data."""
        return sorted(self.path.glob(self.locate_node_view("*").name))

    def list_comparisons(self) -> list[Path]:
        """List the comparisons of prunings that name their runs; format 1 kept only the last one, which does not."""
        paths, last = sorted(self.path.glob(self.locate_comparison("*").name)), self.last_comparison_path
        if not paths and last.is_file() and "runs" not in read_json(last):
            return [last]
        return [path for path in paths if "runs" in read_json(path)]

    def list_team_prunings(self) -> list[RunFolder]:
        """List the folders of the prunings that an owner has finished with its team."""
        return [folder for folder in map(RunFolder, sorted(self.path.glob("pruning_*"))) if folder.is_team_pruning]

    @property
    def is_team_pruning(self) -> bool:
        """Return whether it holds a finished pruning of a team."""
        return self.path.name.startswith("pruning_") and self.verdict_path.is_file()

    @property
    def is_team_stage(self) -> bool:
        """Return whether it is named as a training of a team's pruning, in the run of an owner."""
        pruning = self.path.parent
        is_named = self.path.name in team_stages.STAGE_FOLDERS and team_stages.PRUNING_NAME.fullmatch(pruning.name)
        return bool(is_named) and RunFolder(pruning.parent).agreed_path.is_file()

    def list_team_stages(self) -> list[RunFolder]:
        """List the trainings of an owner's prunings, or those of the one pruning in this folder."""
        prunings = [self.path, *sorted(self.path.glob("pruning_*"))]
        stages = [RunFolder(pruning / name) for pruning in prunings for name in team_stages.STAGE_FOLDERS]
        return [stage for stage in stages if stage.is_team_stage and stage.path.is_dir()]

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
        return RunFolder(self.path.parent).is_team_pruning if self.is_team_stage else self.summary_path.is_file()

    @property
    def has_diverged(self) -> bool:
        """Return whether this stage has stopped because its loss was not finite."""
        return self.divergence_path.is_file() and not self.is_finished

    @property
    def has_labels(self) -> bool:
        """Return whether the stage says which label and which worker each sample has."""
        return self.labels_path.is_file() and self.partition_path.is_file()

    @property
    def has_stage2(self) -> bool:
        """Return whether a training on pruned data was begun in this run or in one of its seeds."""
        return any(stage.is_stage2 for run in (self, *self.list_seeds()) for stage in run.list_stages())

    def check_stage(self) -> None:
        """Raise UsageError unless it is a stage whose training has begun."""
        if not self.has_metrics and self.has_run:
            raise UsageError(
                f"the run {self} has no metrics.jsonl: train it again with --overwrite, or start it with --resume if "
                "it was never trained."
            )
        if not self.has_metrics:
            raise UsageError(
                f"there is no metrics.jsonl in {self}: give the folder of a run, such as results/NAME/stage1"
            )

    # ---- stages and seeds -------------------------------------------------------------------------

    @property
    def parent(self) -> RunFolder:
        """Return the run of a stage, or the folder above a seed."""
        return RunFolder(self.path.parent.parent if self.is_team_stage else self.path.parent)

    @property
    def stage_name(self) -> str:
        """Return the path of a stage within its run."""
        return f"{self.path.parent.name}/{self.path.name}" if self.is_team_stage else self.path.name

    @property
    def unpruned(self) -> RunFolder:
        """Return the run that holds a stage 2, however often it was pruned. Any other folder returns itself."""
        return self.parent.unpruned if self.is_stage2 else self

    @property
    def stage1(self) -> RunFolder:
        """Return the training on all samples."""
        return RunFolder(self.path / "stage1")

    @property
    def alone(self) -> RunFolder:
        """Return the training in which the workers do not communicate."""
        return RunFolder(self.path / "alone")

    @property
    def is_refit(self) -> bool:
        """Return whether it holds a refitted model."""
        return self.path.name.startswith("refit_") and self.has_run

    @property
    def is_alone(self) -> bool:
        """Return whether it is named as the training in which the workers do not communicate."""
        return self.path.name == "alone"

    @property
    def is_stage1(self) -> bool:
        """Return whether it is named as the training on all samples."""
        return self.path.name == "stage1"

    @property
    def is_stage2(self) -> bool:
        """Return whether it is named as a training on pruned data."""
        return self.path.name.startswith("stage2_") or self.is_team_stage

    @property
    def is_seed(self) -> bool:
        """Return whether it is named as one of several seeds."""
        return re.fullmatch(r"seed-\d+", self.path.name) is not None

    def locate_seed(self, seed: int) -> RunFolder:
        """Return the run of one of several seeds."""
        return RunFolder(self.path / f"seed-{seed}")

    def locate_seeds(self, first: int, count: int) -> list[RunFolder]:
        """Return the runs of a command with ``count`` seeds: a single one has no folder of its own."""
        return [self.locate_seed(seed) for seed in range(first, first + count)] if count > 1 else [self]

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

    # ---- the records of a stage -------------------------------------------------------------------

    def read_setup(self) -> schema.Setup:
        """Read what the run was made with; every value is empty where that is not recorded."""
        record = Record(self.config_path, read_run_config(self.config_path) if self.has_run else {})
        setup = record.convert(schema.Setup)
        record.check(setup["task"] is None or setup["task"]["metrics"], "task.metrics is empty")
        if self.is_team_stage:
            stage1, verdict_path = self.parent.stage1.read_result(), RunFolder(self.path.parent).verdict_path
            setup["pruning"] = team_stages.read_pruning(self.path, verdict_path, stage1.epochs if stage1 else 0.0)
        return setup

    def read_metric(self) -> Metric:
        """Read what the run is measured by: as its task says, or its summary, or else accuracy."""
        if task := self.read_setup()["task"]:
            return Metric(**task["metrics"][0])
        return result.metric if (result := self.read_result()) else Metric()

    def read_result(self) -> Result | None:
        """Read the result of a stage, or of all seeds; None before the end."""
        return Result.of(self.read_summary(), self.summary_path) if self.is_finished else None

    def read_summary(self) -> dict[str, Any]:
        """Read the summary of a finished stage, or of all seeds."""
        if self.is_team_stage and self.is_finished:
            *_, last_evaluation = {}, *(line for line, _ in read_lines(self.metrics_path))
            return team_stages.read_summary(self.path, RunFolder(self.path.parent).verdict_path, last_evaluation)
        return read_json(self.summary_path)

    def read_first_epoch(self) -> float:
        """Read the epoch of stage 1 at which this stage continues; 0 if it starts anew."""
        return (self.read_setup()["pruning"] or {}).get("first_epoch") or 0.0

    def read_earlier_costs(self) -> dict[str, float]:
        """Read what the trainings have cost that this stage continues. A cost is NaN if their folders are gone."""
        names = ("rounds", "seconds", "virtual_seconds", "bytes")
        if not self.read_first_epoch():
            return dict.fromkeys(names, 0.0)
        run = RunFolder(self.path.resolve()).parent
        earlier = run if run.has_run else run.stage1
        summary = _open(earlier.summary_path) if earlier.is_finished else Record(earlier.summary_path, {})
        costs = {name: summary.get(name, schema.Number) if summary.has(name) else math.nan for name in names}
        if self.is_team_stage and earlier.has_metrics:  # an owner's summary counts all traffic, but its curves do not
            costs["bytes"] = max((line.get("bytes") or 0 for line in earlier.read_evaluations()), default=math.nan)
        return {name: cost + costs[name] for name, cost in earlier.read_earlier_costs().items()}

    def read_evaluations(self) -> list[schema.Evaluation]:
        """Read the curves of the training, an entry for each logged round."""
        self.check_stage()
        log = self.read_log()
        lines = [Record(self.metrics_path, line, f"line {k}") for k, line in enumerate(log, start=1)]
        evaluations = schema.convert_evaluations(lines, self.read_metric().name)
        return [schema.pick_numbers(line) | checked for line, checked in zip(log, evaluations, strict=True)]

    def read_log(self) -> list[dict[str, Any]]:
        """Read the lines of metrics.jsonl. Raise DamagedFile if they end before the finished training does."""
        summary = read_json(self.summary_path) if self.summary_path.is_file() else {}  # first: the run may end now
        lines = [line for line, _ in read_lines(self.metrics_path)]
        rounds = summary.get("rounds_trained", summary.get("rounds"))
        last_round = lines[-1]["round"] if lines else 0
        is_private_team = isinstance(summary.get("team"), dict) and "epsilon" in summary["team"]  # it logs no rounds
        if isinstance(rounds, int) and last_round < rounds and not is_private_team:
            raise damaged(self.metrics_path, f"it ends at round {last_round} of {rounds}")
        return lines

    def read_graph(self) -> schema.Graph:
        """Read the communication graph."""
        return schema.convert_graph(_open(self.topology_path))

    def read_corruption(self) -> schema.Corruption:
        """Read what was made bad on purpose."""
        if not self.corruption_path.exists():
            return {"flipped": [], "bad_workers": []}
        return _open(self.corruption_path).convert(schema.Corruption)

    # ---- the records of a run ---------------------------------------------------------------------

    @staticmethod
    def read_experiment(path: Path) -> schema.Experiment:
        """Read which runs an experiment compares."""
        record = _open(path)
        experiment = record.convert(schema.Experiment)
        record.check(experiment["runs"], "it has no runs")
        return experiment

    def read_audit(self) -> schema.Audit | None:
        """Read the comparison of the scores of one run with retraining."""
        return schema.convert_audit(_open(self.audit_path)) if self.audit_path.is_file() else None

    def read_lds(self) -> dict[str, tuple[float, list[float]]]:
        """Read the LDS of each method in the audit of a run or of its seeds: the mean, and that of each seed."""
        found = {}
        methods = _open(self.audit_path).get("methods", dict[str, Record]) if self.audit_path.is_file() else {}
        for name, method in methods.items():
            if isinstance(method.values.get("lds"), dict):
                spread = method.get("lds", Record)
                values = spread.get("values", Numbers).tolist() if spread.has("values") else []
                found[name] = spread.get("mean", Number) if spread.has("mean") else math.nan, values
            else:
                found[name] = method.get("lds", Number), []
        return found

    def read_sweep(self) -> schema.Sweep:
        """Read the results by the share of samples kept."""
        return schema.convert_sweep(_open(self.sweep_path))

    def read_explanations(self) -> list[schema.Explanation]:
        """Read the predictions that were explained."""
        return _open(self.explain_path).get("queries", list[schema.Explanation])

    def read_counts(self) -> schema.SampleCounts | None:
        """Read how many samples are wrong or harmful; None where no command has asked."""
        return _open(self.counts_path).convert(schema.SampleCounts) if self.counts_path.is_file() else None

    def read_label_check(self) -> schema.LabelCheck | None:
        """Read which labels seem wrong; None where they were not checked."""
        try:
            return _open(self.label_check_path).convert(schema.LabelCheck) if self.label_check_path.is_file() else None
        except NewerFormat:
            raise
        except UsageError as error:
            raise UsageError(f"{self.label_check_path} is damaged: delete it, or run check_labels again.") from error

    @staticmethod
    def read_node_view(path: Path) -> schema.NodeView:
        """Read one of `list_node_views`."""
        return schema.convert_node_view(_open(path))

    def read_worker_verdict(self) -> schema.WorkerVerdict | None:
        """Read which workers harm the others; None before the first pruning."""
        path = self.worker_verdict_path
        return schema.convert_worker_verdict(_open(path)) if path.is_file() else None

    def read_score_doubt(self, method: str) -> str | None:
        """Read why the scores that have pruned this run may be unreliable."""
        path = self.locate_node_view(method)
        return self.read_node_view(path)["doubt"] if path.is_file() else None

    @staticmethod
    def read_comparison(path: Path) -> schema.Comparison:
        """Read one of `list_comparisons`."""
        return schema.convert_comparison(Record(path, upgrade_comparison(path, read_json(path))))

    @staticmethod
    def read_shares(path: Path) -> schema.Shares | None:
        """Read how the share of one of `list_comparisons` was chosen; None where it was given."""
        return _open(path).get("shares", schema.Shares | None)


def _open(path: Path) -> Record:
    return Record(path, read_json(path))
