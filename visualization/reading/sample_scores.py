"""Read the scores of a run as rows: each sample with its source, label and owner."""

from __future__ import annotations

import re
import warnings
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.storage.checked_json import damaged, read_json
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import PathLike, read_labels, read_partition, read_sources
from decentralized.storage.score_files import find_current_scores, is_outdated, read_scores, strip_digest
from decentralized.storage.stage_folders import no_run, seeds_of, stages_of
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.registry import BASELINES, INFLUENCE, RANDOM_SCORES
from decentralized.utils.user_code import is_own, short


@dataclass(frozen=True)
class Row:
    """A sample, as it is printed and exported; the names are those of the columns."""

    id: int
    score: float
    owner: str
    label: str
    source: str
    text: str = ""


def load_rows(run: PathLike, method: str | None = None) -> list[Row]:
    """All scored samples of a run, by sample id. ``method``: whose scores; None: of the only one that there is,
    beside a random control.

    Raises UsageError where something is missing, damaged, or of another run.
    """
    stage = _stage(run)
    folder = RunFolder(stage)
    for path in (folder.labels_path, folder.partition_path):
        if not path.is_file():
            raise UsageError(f"there is no {path}, which holds owners or labels: start the run again")
    path = find_scores(stage, method)
    record, (labels_n, names) = read_scores(path), read_labels(stage)
    if (config := folder.read_setup()["config"]) and is_outdated(record["settings"], config):
        warnings.warn(f"{path} ignores the weights of the samples; {_how_to_score(stage, path.stem)}", stacklevel=2)
    if not _are_scores_of_stage(record, stage, len(labels_n)):
        raise UsageError(f"{path} is of other samples than {stage}; {_how_to_score(stage, method or 'cascade')}")
    owners = owners_of(stage, int(record["worker"].max(initial=0)) + 1)
    sources = _read_sample_sources(folder, len(labels_n))
    texts = _read_sample_texts(folder, path, len(labels_n))
    rows = []
    for place in np.argsort(record["sample_id"], kind="stable"):
        i = int(record["sample_id"][place])
        owner = owners[record["worker"][place]]
        rows.append(Row(i, float(record["scores"][place]), owner, names[labels_n[i]], sources[i], texts[i]))
    return rows


def _are_scores_of_stage(record: Mapping[str, Any], stage: Path, samples: int) -> bool:
    """Return whether every scored sample belongs to the worker that has it in this stage."""
    worker_n = np.full(samples, -1)
    for k, ids in enumerate(read_shards(stage, samples)):
        worker_n[ids] = k
    ids_m = record["sample_id"]
    if len(ids_m) > 0 and (ids_m.min() < 0 or ids_m.max() >= samples):
        return False
    return np.array_equal(worker_n[ids_m], record["worker"])


def _read_sample_sources(stage: RunFolder, samples: int) -> list[str]:
    """Return the file or line of each sample; empty texts where the data set does not say."""
    sources = read_sources(stage)
    if sources is not None and len(sources) not in (1, samples):  # an empty file counts as one line
        raise damaged(stage.sources_path, f"it has {len(sources)} lines for {samples} samples")
    if sources is None or len(sources) < samples:
        return [""] * samples
    return sources


def _read_sample_texts(stage: RunFolder, scores_path: Path, samples: int) -> list[str]:
    """Return the text of each sample, or the values of its row in a table; empty texts for other samples."""
    path = stage.texts_path if stage.texts_path.is_file() else scores_path.with_name(RunFolder.rows_path.name)
    texts = read_sources(path.parent, path.name) or [""] * samples
    if len(texts) != samples:
        raise damaged(path, f"it has {len(texts)} lines for {samples} samples")
    return texts


def read_shards(stage: Path, samples: int) -> list[np.ndarray]:
    """Read the sample ids of each worker, all of them among the data set's ``samples``."""
    shards = read_partition(stage)
    if (largest := max(int(ids.max(initial=-1)) for ids in shards)) >= samples:
        raise UsageError(
            f"partition.npz names sample {largest}, labels.npz ends at {samples - 1}: "
            "they are of different runs; restore one of them"
        )
    return shards


def find_scores(stage: Path, method: str | None) -> Path:
    """The scores of a method, beside the stage or in it; those under the default options, where there are others."""
    files = (path for folder in (stage, stage.parent) for path in RunFolder(folder).list_scores())
    paths = {path.stem: path for path in files if path.name != RunFolder.edges_path.name}  # edges are not samples
    if not paths:
        raise UsageError(f"{stage} has no scores; {_how_to_score(stage, method or 'cascade')}")
    if method is None:
        method = _choose_only_scores(stage, paths)
    elif method not in paths:
        method = _match_scores(stage, paths, method)
    return find_current_scores(paths[method], RunFolder(stage).read_setup()["config"])


def _choose_only_scores(stage: Path, paths: Mapping[str, Path]) -> str:
    """Return the name of the only scores beside the random control. Scores under default options go first."""
    names = [name for name in paths if strip_digest(name) not in ("random", RANDOM_SCORES)]
    if not names:
        raise UsageError(f"{stage} has scores of the random control only; {_how_to_score(stage, 'cascade')}")
    names = [name for name in names if strip_digest(name) == name] or names
    if len(names) > 1:
        raise UsageError(f"{stage} has several scores: choose one with --method ({', '.join(sorted(names))})")
    return names[0]


def _match_scores(stage: Path, paths: Mapping[str, Path], method: str) -> str:
    """Return the name of the scores of a user's method, which may be given without its options or its file."""
    file_name = short(method).replace(".py:", ".")
    names = [file_name] if file_name in paths else [name for name in paths if is_named(name, file_name)]
    if len(names) == 1:
        return names[0]
    if names:
        raise UsageError(f"{stage} has several scores of {method}: choose one with --method ({', '.join(names)})")
    if strip_digest(method) not in INFLUENCE and not is_own(method):
        raise unknown_name("method", method, {**INFLUENCE, **paths})
    available = ", ".join(sorted(paths))
    raise UsageError(f"{stage} has no scores of {method}, only of {available}; {_how_to_score(stage, method)}")


def is_named(name: str, method: str) -> bool:
    """Return whether these are scores of a user's method, which is named without its options or its file."""
    found = re.fullmatch(rf"([^=]+\.)?{re.escape(method)}(_\w+=.*)?", name)
    may_be_own = method not in INFLUENCE or method in BASELINES
    return found is not None and strip_digest(name) == name and (may_be_own or not found[1])


def _stage(run: PathLike) -> Path:
    """The stage that was scored: the directory itself, or stage1 in the folder."""
    stages = stages_of(run)
    if stages:
        return stages[0]
    if seeds := seeds_of(run):
        raise UsageError(f"{run} holds several seeds, each with its own scores: name one, such as {seeds[0]}")
    raise no_run(run)


def owners_of(stage: Path, workers: int) -> list[str]:
    """What each worker is called: its number, and whose data it has where config.json says so."""
    names = RunFolder(stage).read_setup()["owners"]
    if names is None:
        return [str(k) for k in range(workers)]
    if len(names) < workers:
        raise damaged(RunFolder(stage).config_path, f"it names {len(names)} owners of {workers} workers")
    if "team" in read_json(RunFolder(stage).config_path):  # real owners know each other by their names alone
        return list(names)
    return [f"{k} {name}" for k, name in enumerate(names)]


def _how_to_score(stage: Path, method: str) -> str:
    return (
        f"compute them: python main_pruned.py --config {quote_word(RunFolder(stage).config_path)} "
        f"--stage1_dir {quote_word(stage)} --pruning_algorithm {quote_word(strip_digest(method))}"
    )
