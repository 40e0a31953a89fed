"""Leave out the files that earlier runs have written into a folder of data. They quote samples, with their labels."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from decentralized.data.core.file_search import listed
from decentralized.storage.folder_reader import RunFolder

SCORES = RunFolder.score_table_path
SIGNS = (  # a folder with all entries of one line holds results
    (RunFolder("").stage1.config_path,),
    (RunFolder.config_path, RunFolder.metrics_path),
    (RunFolder.config_path, RunFolder.summary_path),
    (RunFolder.summary_path, RunFolder.report_path),
    (RunFolder.model_path, SCORES),
    (RunFolder.agreed_path,),
)
RUN_TABLES = (RunFolder.copies_path, RunFolder.label_table_path, RunFolder.columns_path, SCORES)


def leave_out_runs(root: Path, files: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the files that no run has written, and a note on the others. Their paths begin with ``root``."""
    folders = {folder for name in set(map(os.path.dirname, files)) for folder in (Path(name), *Path(name).parents)}
    results = {folder for folder in folders if folder.is_relative_to(root) and _has_results(folder)}
    if root in results:  # the data lie among the files of a run
        results = (results - {root}) | {root / name for name in RUN_TABLES if (root / name).exists()}
    if not results:
        return list(files), []
    kept = [file for file in files if results.isdisjoint((Path(file), *Path(file).parents))]
    names = sorted(str(path.relative_to(root)) for path in results if results.isdisjoint(path.parents))
    return kept, [f"the results of earlier runs are left out: {listed(names, most=3)}"]


def _has_results(folder: Path) -> bool:
    return any(all(os.path.exists(folder / name) for name in names) for names in SIGNS)
