"""Write scores.csv: a row for each training sample, with a column for each method and for each pruning.

The file is made anew from the stored scores and the stages 2, so a later pruning adds its columns. These are all
numbers of the table by which it has chosen (choosing/sample_table.py). Scores of a user's earlier code
are gone, so the prunings by them have no column. Nor has one that ``auto`` has given up.
"""

from __future__ import annotations

import contextlib
import csv
import warnings
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from decentralized.labels.record_store import read_record
from decentralized.pruning.choosing.stored_tables import read_table
from decentralized.pruning.stage2.folders import comparison_name
from decentralized.scoring.formulas import has_two_formulas, strip_formula
from decentralized.scoring.own_methods import strip_code
from decentralized.scoring.score_cache import list_unscored
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.cleaned_files import find_latest, write_sparing_edits
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import get_selection, has_fallen_back, spell_formula
from decentralized.storage.run_files import read_json, read_partition
from decentralized.storage.score_files import is_outdated, read_scores, strip_digest
from decentralized.training.storage.listed_copies import name_labels
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import RANDOM_SCORES
from decentralized.visualization.reading.sample_scores import owners_of
from decentralized.visualization.spreadsheet import encode_table

SAMPLE_COLUMNS = ("id", "source", "worker", "label")  # with which the table begins
OF_METHOD = ("score", "size", "influence", "influence_error", "is_harmful", "is_helpful", "is_wrong")
OF_PRUNING = ("priority", "addition")


def write_score_table(stage1: Stage1) -> Path:
    """Write the table of a run, and return its path."""
    data, folder = stage1.job.dataset, RunFolder(stage1.folder)
    ids = stage1.job.train_ids.sort().values.tolist()
    owners = owners_of(stage1.run_dir, stage1.run.num_workers)
    sources = [data.sources[i] if data.sources else "" for i in ids]
    workers = [owners[k] for k in stage1.run.worker_of_n[ids].tolist()]
    labels = name_labels(data, data.targets_n[ids])
    columns: dict[str, Any] = dict(zip(SAMPLE_COLUMNS, (ids, sources, workers, labels), strict=True))
    if flipped := stage1.job.corruption.get("flipped"):
        columns["is_flipped"] = np.isin(ids, flipped).tolist()

    codes, formulas = {}, {}
    for path in folder.list_scores():
        if strip_digest(path.stem) in ("random", folder.edges_path.stem):
            continue
        with skip_damaged():
            stored = read_scores(path)
            if is_outdated(stored["settings"], vars(stage1.config)):
                continue
            if stored["settings"].get("final_state") == stage1.final_state:
                codes[strip_digest(path.stem)] = stored["settings"].get("code")
                fold = stored["settings"].get("fold")
                name = f"{strip_digest(path.stem)}_fold{fold[0] + 1}of{fold[1]}" if fold else path.stem
                scores_m = stored["scores"][stored["sample_id"].argsort()]
                is_unscored_m = np.isin(ids, list_unscored(stage1, stored["settings"]["method"]))
                columns[f"score_{name}"] = np.where(is_unscored_m, "", scores_m.astype(object)).tolist()
                if has_two_formulas(strip_formula(strip_digest(path.stem))):
                    formulas[f"formula_{name}"] = spell_formula(stored["settings"].get("options", {}).get("is_centred"))
    record = read_record(stage1)
    for method in [name for name in codes if name in record.harm]:  # it has pruned by triage
        columns[f"is_harmful_{method}"] = record.harm[method].is_harmful_m[ids].tolist()
        if record.has_check:
            columns[f"is_wrong_{method}"] = record.is_wrong_n[ids].tolist()
    for stage in folder.list_stages():
        with skip_damaged():
            pruning = stage.read_setup()["pruning"] or {}
            name = pruning.get("algorithm", "")
            if pruning.get("stage1") != stage1.final_state or name in ("noprune", "relabel"):
                continue
            if "code" in pruning and pruning["code"] != codes.get(strip_code(name)):
                continue
            comparison_path = folder.path / f"{comparison_name(stage.path)}.json"
            if comparison_path.is_file() and has_fallen_back(read_json(comparison_path)):
                continue
            column = stage.path.name.replace(name, strip_code(name), 1).replace("stage2", "kept", 1)
            selection, kept_digest = str(get_selection(pruning)), pruning.get("kept_digest", "")
            if (table := read_table(stage1, strip_code(name), selection, kept_digest)) is not None:
                is_unscored = table.index.isin(list_unscored(stage1, strip_code(name)).numpy())
                add_reasons(columns, table, is_unscored, strip_code(name), column.removeprefix("kept_"))
            columns[column] = np.isin(ids, np.concatenate(read_partition(stage.path))).tolist()
    columns |= {name: [formula] * len(ids) for name, formula in formulas.items()}

    rows = [list(columns), *zip(*columns.values(), strict=True)]
    return write_sparing_edits(folder.score_table_path, encode_table(rows))


def add_reasons(
    columns: dict[str, Any], table: pd.DataFrame, is_unscored: np.ndarray, method: str, pruning: str
) -> None:
    """Add the columns by which a pruning has chosen, unless they are there. One that differs from an earlier column of
    its name is named after the pruning."""
    skipped = ["worker", "label", "is_kept"]
    if table.has_weight.all():
        skipped.append("has_weight")
    if "priority" in table and table.priority.equals(table.score):
        skipped.append("priority")
    cells = table.drop(columns=skipped).astype(object)
    cells.loc[is_unscored, "score"] = ""
    for key, column in cells.reindex(columns["id"]).items():
        values = column.where(column.notna(), "").tolist()
        name = f"{key}_{pruning}" if key in OF_PRUNING else f"{key}_{method}" if key in OF_METHOD else str(key)
        if key in OF_PRUNING or not any(values == columns[other] for other in columns if other.startswith(name)):
            columns[f"{key}_{pruning}" if name in columns else name] = values


@contextlib.contextmanager
def skip_damaged() -> Iterator[None]:
    """Warn where a stored result cannot be read, and go on without its column."""
    try:
        yield
    except UsageError as error:
        warnings.warn(f"the table of scores lacks a column: {error}", stacklevel=3)


def join_score_tables(folder: Path, runs: Sequence[tuple[Path, Mapping[str, Any]]]) -> Path:
    """Write the tables of several runs as one, and return its path. Each run comes with its setting and its seed."""
    means = average_repeats([run for run, _ in runs])

    def read_rows(run: Path, settings: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
        with find_latest(RunFolder(run).score_table_path).open(encoding="utf-8-sig", newline="") as file:
            for row in csv.DictReader(file):
                yield {**settings, **row, **means.get(run, {}).get(row["id"], {})}

    def list_rows() -> Iterator[Sequence[Any]]:
        names = [name for run, settings in runs for name in next(read_rows(run, settings))]
        head = list(dict.fromkeys([*SAMPLE_COLUMNS, *names]))
        yield head
        for run, settings in runs:
            for row in read_rows(run, settings):
                yield [row.get(name, "") for name in head]

    return write_sparing_edits(RunFolder(folder).score_table_path, encode_table(list_rows()))


def average_repeats(runs: Sequence[Path]) -> dict[Path, dict[str, dict[str, object]]]:
    """Return for each run the columns ``mean_score_*`` by id, if other seeds have trained on its ``--split_seed``."""
    repeats: dict[str, list[Path]] = {}
    for run in runs:
        stage1 = RunFolder(run).stage1
        config = stage1.read_setup()["config"] if stage1.has_run else {}
        if config.get("split_seed") is not None:
            settings = [config.get(name) for name in Config().changing_results() if name != "seed"]
            repeats.setdefault(repr(settings), []).append(run)
    means: dict[Path, dict[str, dict[str, object]]] = {}
    for group in repeats.values():
        if len(group) > 1:
            scores = pd.concat(map(read_score_columns, group), join="inner").groupby("id").mean().add_prefix("mean_")
            means |= dict.fromkeys(group, scores.astype(object).where(scores.notna(), "").to_dict("index"))
    return means


def read_score_columns(run: Path) -> pd.DataFrame:
    """Return the scores in a run's table by id, without the random ones."""
    path = find_latest(RunFolder(run).score_table_path)
    table = pd.read_csv(path, dtype=str, usecols=lambda name: name == "id" or name.startswith("score_"), index_col="id")
    return table.drop(columns=f"score_{RANDOM_SCORES}", errors="ignore").astype(float)
