"""Scores on disk: a zarr group with the settings they were made under and a digest of it all.

zarr keeps no checksum and reads a missing chunk as zeros, so scores count only if their digest is right.
Legend: m training samples.
"""

from __future__ import annotations

import inspect
import re
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any

import numpy as np

from decentralized.storage.formats import FORMAT, check_format
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import SERVERLESS, find_built_in

SAMPLES = ("sample_id", "worker")  # whose scores they are: int64, each [m]; scores are float64, and positive ones help
EDGES = ("receiver", "sender")  # of scores of edges, [rounds, edges]


def import_zarr(is_writing: bool = True) -> ModuleType:
    """Return zarr, or raise ImportError if it is too old. After a UsageError, sound scores would count as damaged, and
    be deleted. Call it before long work whose scores will be written."""
    import zarr  # takes half a second

    is_usable = not zarr.__version__.startswith("2.")
    if is_usable and is_writing:  # the first releases of zarr 3 can only read scores
        is_usable = "data" in inspect.signature(zarr.Group.create_array).parameters
    if not is_usable:
        raise ImportError(f"zarr {zarr.__version__} is too old for scores, which need zarr 3.1", name="zarr")
    return zarr


def write_scores(
    path: Path, arrays: dict[str, np.ndarray], settings: dict[str, Any], scores: Sequence[str] = ("scores",),
    whose: Sequence[str] = SAMPLES, seconds: float | None = None,
) -> None:
    """Write the arrays of ``whose`` and of ``scores`` and the (JSON-able) settings next to their place, and move them
    there when they are whole. ``seconds``: that they took. Raises UsageError where the disk refuses."""
    zarr = import_zarr()
    arrays = {name: np.ascontiguousarray(arrays[name], dtype=kind) for name, kind in _kinds(scores, whose).items()}
    attributes = {"format": FORMAT, "settings": settings, "digest": _digest(arrays, settings), "seconds": seconds}
    temporary = path.with_name(path.name + ".tmp")
    shutil.rmtree(temporary, ignore_errors=True)
    try:
        group = zarr.open_group(temporary, mode="w", attributes=attributes)
        for name, array in arrays.items():
            group.create_array(name, data=array)
        shutil.rmtree(path, ignore_errors=True)
        temporary.rename(path)
    except OSError as error:
        raise UsageError(
            f"cannot write {path}: {error}. Free some disk space or choose another --results_dir."
        ) from error


def read_scores(
    path: str | Path, scores: Sequence[str] = ("scores",), whose: Sequence[str] = SAMPLES
) -> dict[str, Any]:
    """What was written, to the bit: the arrays of ``scores`` and ``whose``, and ``settings``.

    Raises UsageError where the group is missing or damaged.
    """
    if not Path(path).is_dir():
        raise UsageError(f"there are no scores in {path}: compute them with main_pruned.py")
    zarr = import_zarr(is_writing=False)
    said = {}
    try:
        group = zarr.open_group(path, mode="r")
        said = dict(group.attrs)
        arrays = {name: group[name][:] for name in _kinds(scores, whose)}
        settings = group.attrs["settings"]
        # Format 1 has no digest; its settings have those of the run, and no later ones.
        first = not said.keys() & {"format", "digest"} and isinstance(settings.get("run"), dict)
        sound = first or group.attrs.get("digest") == _digest(arrays, settings)
        reason = "their checksum does not match"
    except Exception as error:  # zarr raises a dozen kinds, of the store, the codecs and JSON
        sound, reason = False, " ".join(str(error).split()) or type(error).__name__
    check_format(path, said)
    if not sound:
        raise UsageError(f"the scores in {path} are damaged ({reason}): compute them again with main_pruned.py")
    return {**arrays, "settings": settings}


def read_seconds(path: Path) -> float | None:
    """Return how long sound scores took to compute; None if that is not recorded."""
    seconds = import_zarr(is_writing=False).open_group(path, mode="r").attrs.get("seconds")
    return seconds if isinstance(seconds, float) else None


def strip_digest(name: str) -> str:
    """Return the name of a method from that of its scores, which under other settings than the first has a digest."""
    return re.sub("-[0-9a-f]{12}$", "", name)


def name_with_formula(path: Path) -> str:
    """Return the method of stored scores for a title. A run's default formula is not part of their file's name."""
    is_centred = read_scores(path)["settings"].get("options", {}).get("is_centred")
    formula = "centred" if is_centred else "published"
    return re.sub("^(dice|delete)(?=$|-[0-9a-f]{12}$)", rf"\1_{formula}", path.stem)


def describe_weights(config: Mapping[str, Any], method: str | None = None) -> dict[str, bool]:
    """Return the entry by which scores, and records made from them, say that they count the weights of the samples:
    nothing where the configuration gives all samples weight 1, and for methods that estimate nothing."""
    is_by_size = config.get("worker_weights") == "samples" and find_built_in(config["protocol"]) in (*SERVERLESS, None)
    has_weights = method not in ("random", "noprune") and bool(is_by_size or config.get("drop_samples"))
    return {"has_weights": True} if has_weights else {}


def is_outdated(record: Mapping[str, Any], config: Mapping[str, Any]) -> bool:
    """Return whether the settings of scores, or a record made from scores, are of a version that ignored the weights of
    this run's samples."""
    method = record.get("method", record.get("algorithm"))
    return bool(describe_weights(config, method)) and not record.get("has_weights") and record.get("ratio") != 1


def find_current_scores(path: Path, config: Mapping[str, Any]) -> Path:
    """Return the scores that replace outdated ones, if they were computed again, and otherwise the given path.

    Outdated scores stay where they are, so the new ones have a digest in their name."""
    if not describe_weights(config) or not is_outdated(settings := read_scores(path)["settings"], config):
        return path
    for other in sorted(path.parent.glob("*.zarr")):
        if other != path and strip_digest(other.stem) == strip_digest(path.stem):
            new = read_scores(other)["settings"]
            if not is_outdated(new, config) and new.get("fold") == settings.get("fold"):
                return other
    return path


def _kinds(scores: Sequence[str], whose: Sequence[str]) -> dict[str, type]:
    return {**dict.fromkeys(scores, np.float64), **dict.fromkeys(whose, np.int64)}


def _digest(arrays: dict[str, np.ndarray], settings: dict[str, Any]) -> str:
    from decentralized.utils.digest import digest_json, digest_tensors  # torch takes two seconds

    return digest_json({"arrays": digest_tensors(arrays), "settings": settings})
