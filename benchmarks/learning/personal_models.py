"""The personal model of each owner beside its three baselines, on tables with natural owners.

    python -m benchmarks.learning.personal_models --tables_dir TABLES
    python -m benchmarks.learning.personal_models --tables_dir TABLES --tables heart --runs_dir RUNS

Every NAME.csv in TABLES needs a column 'owner' and a column 'label'. Labels with a decimal point are regression
targets, others are classes. Each owner's rows are cut into fifths, and each split tests one of them. The loss is the
log loss, or the squared error of the standardized label; a table's loss is the mean over its owners. Further flags are
those of main.py.

Legend: m test samples, C outputs, N workers, D floats of a row.
"""

from __future__ import annotations

import time
from pathlib import Path

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized import main as main_command
from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.settings import run_quietly
from decentralized.benchmarks.tables import Table
from decentralized.extras.personal.owner_fit import compute_personal_outputs, fit_personal_model
from decentralized.extras.personal.owners import list_owners
from decentralized.scoring.stage1 import open_finished_run
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.storage import checkpoint
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.workers.evaluation import compute_outputs
from decentralized.workers.worker_vision import Fleet

FOLDS = 5
BASELINES = ["network alone", "simple alone", "together"]


class Options(FurtherOptions):
    tables_dir: str = option("datasets/owners", "folder of the tables")
    tables: tuple[str, ...] = option((), "names of the tables to train on (default: all in the folder)")
    splits: int = option(FOLDS, "fifths that are tested", (lambda splits: 1 <= splits <= FOLDS, "from 1 to 5"))
    runs_dir: str | None = option(None, "folder that keeps the runs, so that a second command does not train again")
    out: str | None = option(None, "JSON file to write")


def read_cells(file: Path) -> pd.DataFrame:
    """Return a table with its cells as they are written."""
    if not file.is_file():
        raise UsageError(f"there is no {file}: give the folder of the tables with --tables_dir.")
    cells = pd.read_csv(file, dtype=str, keep_default_na=False)
    if not {"owner", "label"} <= set(cells):
        raise UsageError(f"{file} needs a column 'owner' and a column 'label'.")
    return cells


def draw_folds(cells: pd.DataFrame) -> np.ndarray:
    """Return the fold of each row, so that the folds of an owner have equal sizes."""
    random = np.random.default_rng(0)
    folds = np.zeros(len(cells), int)
    for rows in cells.groupby("owner").indices.values():
        folds[random.permutation(rows)] = (np.arange(len(rows)) + random.integers(FOLDS)) % FOLDS
    return folds


def train_fleet(words: list[str], folder: Path) -> tuple[Job, Fleet]:
    """Train a run unless the folder has it, and return its job and its final fleet."""
    if not (folder / "stage1" / "summary.json").is_file():
        place = ["--results_dir", str(folder.parent), "--run_name", folder.name]
        run_quietly(main_command.main, [*words, *place, "--resume", "--no-personal"])
    run = open_finished_run(parse(PruningConfig, ["--stage1_dir", str(folder), "--quiet"], ""))
    fleet = run.job.make_fleet()
    load_protocol(run.job.config).start(fleet, run.job)
    checkpoint.restore(fleet, run.read_final().tensors)
    return run.job, fleet


def measure_split(name: str, cells: pd.DataFrame, split: int, options: Options) -> pd.DataFrame:
    """Return a row for each test sample: its owner, the loss of each model, and the seconds of that owner's fit."""
    folder = Path(options.runs_dir or options.folder)
    folder.mkdir(parents=True, exist_ok=True)
    file = folder / f"{name}-{split}.csv"
    cells.assign(split=np.where(draw_folds(cells) == split, "test", "train")).to_csv(file, index=False)
    label_kind = "value" if cells["label"].str.contains(".", regex=False).any() else "classes"
    words = ["--dataset_path", str(file), "--label_column", "label", "--owner_column", "owner"]
    words += ["--label_kind", label_kind, "--seed", str(split), "--threads", "1", *options.further]
    job, fleet = train_fleet(words, folder / file.stem)
    alone_ND = train_fleet([*words, "--protocol", "local"], folder / f"{file.stem}-alone")[1].rows_RD
    model_1D = load_protocol(job.config).model(fleet)

    parts = []
    for owner in list_owners(job):
        ids_m = torch.from_numpy(np.flatnonzero(np.array(job.dataset.test_owners) == owner.name))
        if not len(ids_m):
            continue
        begun = time.process_time()
        personal = fit_personal_model(job, model_1D, owner.ids).model
        seconds = time.process_time() - begun
        outputs = compute_personal_outputs(job, model_1D, personal, ids_m)
        assert outputs.simple_mC is not None  # the data are a table
        by_model = {
            "network alone": compute_outputs(job.engine, alone_ND[owner.worker][None], job.test_samples, ids_m)[0],
            "simple alone": outputs.simple_mC,
            "together": compute_outputs(job.engine, model_1D, job.test_samples, ids_m)[0],
            "personal": outputs.personal_mC,
        }
        losses = {model: compute_losses(job, outputs_mC, ids_m) for model, outputs_mC in by_model.items()}
        parts.append(pd.DataFrame({"owner": owner.name, **losses, "seconds": seconds}))
    return pd.concat(parts)


def compute_losses(job: Job, outputs_mC: Tensor, ids_m: Tensor) -> np.ndarray:
    """Return the loss [m] of these outputs for test samples."""
    return job.dataset.task.losses(outputs_mC.cpu(), job.test_samples.targets_n.cpu()[ids_m]).double().numpy()


def summarize_table(samples: pd.DataFrame) -> dict[str, float]:
    """Return the mean loss of each model over the owners, and the counts of owners that gain and that clearly lose."""
    owners = samples.groupby("owner")
    means = owners[[*BASELINES, "personal"]].mean()
    clearly_worse = 0
    for name, own in owners:
        excess = own["personal"] - own[means.loc[name, BASELINES].idxmin()]
        clearly_worse += int(excess.mean() > 1.96 * excess.sem())
    counts = {
        "owners": len(means),
        "better than simple alone": int((means["personal"] < means["simple alone"]).sum()),
        "clearly worse than the best baseline": clearly_worse,
    }
    return means.mean().to_dict() | counts | {"seconds": float(samples["seconds"].max())}


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train on each split of each table, together and alone."""
    options.parse_further(Config)
    folder = Path(options.tables_dir)
    names = options.tables or sorted(file.stem for file in folder.glob("*.csv"))
    if not names:
        raise UsageError(f"there are no tables in {folder}: give their folder with --tables_dir.")
    tables = {name: read_cells(folder / f"{name}.csv") for name in names}
    models = [*BASELINES, "personal"]
    counts = ["owners", "better than simple alone", "clearly worse than the best baseline"]
    yield Table(["table", *models, "change of the loss", *counts, "longest fit, CPU seconds"])
    record = {}
    for name, cells in tables.items():
        samples = pd.concat(measure_split(name, cells, split, options) for split in range(options.splits))
        result = record[name] = summarize_table(samples)
        change = result["personal"] / min(result["simple alone"], result["together"]) - 1
        losses = [f"{result[model]:.3f}" for model in models]
        owners = [result[count] for count in counts]
        yield [name, *losses, f"{100 * change:+.1f} %", *owners, f"{result['seconds']:.2f}"]
    totals = [sum(result[count] for result in record.values()) for count in counts]
    yield ["all", *[None] * (len(models) + 1), *totals, None]
    yield "The change of the loss is that of the personal model against the better of simple alone and together."
    yield record


if __name__ == "__main__":
    raise SystemExit(main())
