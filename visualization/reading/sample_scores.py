"""Read the scores of a run as rows: each sample with its source, label and owner."""

from __future__ import annotations

import re
import shlex
import warnings
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.registry import INFLUENCE
from decentralized.utils.stored.checked_json import damaged, read_json
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import PathLike, read_labels, read_partition, read_sources
from decentralized.utils.stored.score_files import is_outdated, read_scores, strip_digest
from decentralized.utils.stored.stage_folders import no_run, seeds_of, stages_of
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
    worker_n = np.full(len(labels_n), -1)
    for k, ids in enumerate(read_shards(stage, len(labels_n))):
        worker_n[ids] = k
    ids_m, scores_m = record["sample_id"], record["scores"]
    inside = len(ids_m) == 0 or (ids_m.min() >= 0 and ids_m.max() < len(labels_n))
    if not inside or not np.array_equal(worker_n[ids_m], record["worker"]):
        raise UsageError(f"{path} is of other samples than {stage}; {_how_to_score(stage, method or 'cascade')}")
    sources, owners = read_sources(stage), owners_of(stage, int(record["worker"].max(initial=0)) + 1)
    if sources is not None and len(sources) not in (1, len(labels_n)):  # 1: an empty file, the data set does not say
        raise damaged(folder.sources_path, f"it has {len(sources)} lines for {len(labels_n)} samples")
    if sources is None or len(sources) < len(labels_n):
        sources = [""] * len(labels_n)
    texts_path = folder.texts_path if folder.texts_path.is_file() else path.with_name(RunFolder.rows_path.name)
    texts = read_sources(texts_path.parent, texts_path.name) or [""] * len(labels_n)
    if len(texts) != len(labels_n):
        raise damaged(texts_path, f"it has {len(texts)} lines for {len(labels_n)} samples")
    return [
        Row(int(i), float(scores_m[at]), owners[record["worker"][at]], names[labels_n[i]], sources[i], texts[i])
        for at, i in sorted(enumerate(ids_m.tolist()), key=lambda pair: pair[1])
    ]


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
    there = {path.stem: path for path in files if path.name != RunFolder.edges_path.name}  # which are no samples'
    named = ", ".join(sorted(there))
    if not there:
        raise UsageError(f"{stage} has no scores; {_how_to_score(stage, method or 'cascade')}")
    if method is None:
        meant = [name for name in there if strip_digest(name) != "random"]
        if not meant:
            raise UsageError(f"{stage} has scores of the random control only; {_how_to_score(stage, 'cascade')}")
        meant = [name for name in meant if strip_digest(name) == name] or meant
        if len(meant) > 1:
            raise UsageError(f"{stage} has several scores: choose one with --method ({', '.join(sorted(meant))})")
        return there[meant[0]]
    if method not in there:
        own = short(method).replace(".py:", ".")  # as files are named; with options, or as the function alone
        meant = [own] if own in there else [name for name in there if is_named(name, own)]
        if len(meant) == 1:
            return there[meant[0]]
        if meant:
            raise UsageError(f"{stage} has several scores of {method}: choose one with --method ({', '.join(meant)})")
        if strip_digest(method) not in INFLUENCE and not is_own(method):
            raise unknown_name("method", method, {**INFLUENCE, **there})
        raise UsageError(f"{stage} has no scores of {method}, only of {named}; {_how_to_score(stage, method)}")
    return there[method]


def is_named(name: str, method: str) -> bool:
    """Return whether these are scores of a user's method, which is named without its options or its file."""
    found = re.fullmatch(rf"([^=]+\.)?{re.escape(method)}(_\w+=.*)?", name)
    return found is not None and strip_digest(name) == name and (method not in INFLUENCE or not found[1])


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
        f"compute them: python main_pruned.py --config {RunFolder(stage).config_path} --stage1_dir {stage} "
        f"--pruning_algorithm {shlex.quote(strip_digest(method))}"
    )
