"""Reading and writing a run directory: JSON, metrics lines, the partition, the labels.

Everything is replaced atomically, so a kill or a full disk leaves the previous content, and nothing
is ever unpickled. `RunFolder` has the names of the files.
Legend: N workers, n samples.
"""

from __future__ import annotations

import io
import json
import math
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np

from decentralized.storage.checked_json import Record, damaged, read_json, read_lines
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_result import Ending, find_metric
from decentralized.utils.errors import UsageError
from decentralized.utils.files import PathLike, read_bytes, replaced


def write_atomically(path: PathLike, write: Callable[[BinaryIO], object]) -> None:
    """Replace ``path`` by what ``write(file)`` writes (see :func:`utils.files.replaced`).

    Raises UsageError where the disk refuses (full, read-only, no permission); the old content stays.
    """
    try:
        with replaced(path) as temporary, open(temporary, "wb") as file:
            write(file)
    except OSError as error:
        raise _cannot_write(Path(path), error) from error


def write_json(path: PathLike, obj: Any) -> None:
    """Write ``obj`` as strict JSON, atomically: floats exact to the bit, NaN and infinity as null.

    Besides JSON's own types it takes numpy arrays and scalars, tensors and paths. The top level gets
    a line for each key: readable, and lists of a million weights stay fast and on one line.
    """
    obj = strict_json(obj)
    if isinstance(obj, dict) and obj:
        items = (json.dumps({key: value}, allow_nan=False)[1:-1] for key, value in obj.items())
        text = "{\n  " + ",\n  ".join(items) + "\n}"
    else:
        text = json.dumps(obj, allow_nan=False)
    write_atomically(path, lambda file: file.write(f"{text}\n".encode()))


class MetricsLog:
    """metrics.jsonl: one JSON object a line, in the order of the rounds.

    A line counts once its newline is there: what a kill tore off is neither read nor kept.
    """

    def __init__(self, path: PathLike) -> None:
        self.path = Path(path)

    def append(self, *lines: dict[str, Any]) -> None:
        """Add lines and flush them. If the disk refuses: UsageError, and what was there before stays."""
        data = "".join(json.dumps(strict_json(line), allow_nan=False) + "\n" for line in lines).encode()
        try:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            with open(self.path, "ab+", buffering=0) as file:
                end = _end_of_last_line(file)
                file.truncate(end)
                try:
                    if file.write(data) != len(data):
                        raise OSError("only a part of the line was written")
                except OSError:
                    file.truncate(end)
                    raise
        except OSError as error:
            raise _cannot_write(self.path, error) from error

    def read(self) -> list[dict[str, Any]]:
        """All complete lines. Raises UsageError where the file is missing or damaged before its last line."""
        return [line for line, _ in read_lines(self.path)]

    def cut_after(self, round: int) -> None:
        """Drop the lines later than ``round`` and a torn last line, atomically; the rest keeps its bytes."""
        if not self.path.exists():
            return
        data = b"".join(raw for line, raw in read_lines(self.path) if line["round"] <= round)
        if len(data) != self.path.stat().st_size:
            write_atomically(self.path, lambda file: file.write(data))


def read_metrics(run_dir: PathLike) -> list[dict[str, Any]]:
    """The lines of a stage directory's metrics.jsonl (one a logged round)."""
    return RunFolder(run_dir).read_log()


def read_summary(run_dir: PathLike) -> dict[str, Any]:
    """The final figures of a stage (summary.json)."""
    return read_json(RunFolder(run_dir).summary_path)


def read_result(run_dir: PathLike) -> dict[str, Any]:
    """summary.json of a finished run. Raises UsageError where a value that others are compared with is missing or
    is none (a loss and a distance may be null: they were not finite)."""
    path = RunFolder(run_dir).summary_path
    record = Record(path, RunFolder(run_dir).read_summary())
    record.metric = find_metric(record).name
    record.convert(Ending)
    return record.values


def write_partition(run_dir: PathLike, shards: Sequence[np.ndarray]) -> None:
    """Write the sample ids of each worker (N integer arrays) as partition.npz."""
    arrays = {f"worker_{k:04d}": np.asarray(ids, dtype=np.int64) for k, ids in enumerate(shards)}
    _write_npz(RunFolder(run_dir).partition_path, arrays)


def read_partition(run_dir: PathLike) -> list[np.ndarray]:
    """The sample ids of each worker: N int64 arrays, worker 0 first."""
    path = RunFolder(run_dir).partition_path
    arrays = _read_npz(path)
    shards = [_list_of(np.int64, path, arrays, f"worker_{k:04d}") for k in range(len(arrays))]
    if not shards or any(ids.min(initial=0) < 0 for ids in shards):
        raise damaged(path, "sample ids must be whole numbers from 0 on" if shards else "it holds no worker")
    return shards


def write_labels(run_dir: PathLike, labels_n: np.ndarray, class_names: Sequence[str]) -> None:
    """Write the train labels by sample id, and the names of the classes, as labels.npz."""
    labels_n, names = np.asarray(labels_n, dtype=np.int64), np.array(list(class_names), dtype=str)
    _write_npz(RunFolder(run_dir).labels_path, {"labels": labels_n, "class_names": names})


def read_labels(run_dir: PathLike) -> tuple[np.ndarray, list[str]]:
    """The label of each train sample id (int64 [n]) and the names of the classes."""
    path = RunFolder(run_dir).labels_path
    arrays = _read_npz(path)
    names, labels_n = _list_of(np.str_, path, arrays, "class_names"), _list_of(np.int64, path, arrays, "labels")
    if labels_n.min(initial=0) < 0 or labels_n.max(initial=0) >= len(names):
        raise damaged(path, f"labels must be the numbers of its {len(names)} class names")
    return labels_n, names.tolist()


def write_sources(run_dir: PathLike, sources: Sequence[str], name: PathLike = RunFolder.sources_path) -> None:
    """Write where each train sample lies (its file, say) as sources.txt: a line a sample, in the order of their ids.
    ``name``: of another file with a line for each sample, as texts.txt is."""
    text = "".join(f"{source}\n" for source in sources)
    write_atomically(Path(run_dir, name), lambda file: file.write(text.encode()))


def read_sources(run_dir: PathLike, name: PathLike = RunFolder.sources_path) -> list[str] | None:
    """Where each train sample lies, by sample id [n]; None for a run that does not record it."""
    path = Path(run_dir, name)
    if not path.is_file():
        return None
    try:
        return read_bytes(path, limit=math.inf).decode().removesuffix("\n").split("\n")
    except UnicodeDecodeError as error:
        raise damaged(path, "it is not UTF-8 text") from error


def write_confusion(run_dir: PathLike, counts_CC: np.ndarray, class_names: Sequence[str]) -> None:
    """Write how often each true class (row) was taken for each class (column), and their names, as confusion.npz."""
    counts_CC, names = np.asarray(counts_CC, dtype=np.int64), np.array(list(class_names), dtype=str)
    _write_npz(RunFolder(run_dir).confusion_path, {"counts": counts_CC, "class_names": names})


def read_confusion(run_dir: PathLike) -> tuple[np.ndarray, list[str]]:
    """The confusion matrix on the test set (int64 [C, C], row = true class) and the names of the classes."""
    path = RunFolder(run_dir).confusion_path
    arrays = _read_npz(path)
    if not {"counts", "class_names"} <= arrays.keys():
        raise damaged(path, "'counts' or 'class_names' is missing")
    counts_CC, names = arrays["counts"], arrays["class_names"]
    if names.ndim != 1 or not len(names) or counts_CC.shape != (len(names), len(names)):
        raise damaged(path, "'counts' must have one row and one column per class in 'class_names'")
    if counts_CC.dtype != np.int64 or (counts_CC < 0).any():
        raise damaged(path, "'counts' must be whole numbers of at least 0")
    return counts_CC, [str(name) for name in names]


def write_predictions(run_dir: PathLike, targets_m: np.ndarray, predicted_m: np.ndarray) -> None:
    """Write what each test sample is and what the run's model takes it for, as predictions.npz."""
    arrays = {"targets": np.asarray(targets_m), "predicted": np.asarray(predicted_m)}
    _write_npz(RunFolder(run_dir).predictions_path, arrays)


def read_predictions(run_dir: PathLike) -> tuple[np.ndarray, np.ndarray]:
    """The test samples' targets [m] and what the run's model makes of them [m]."""
    path = RunFolder(run_dir).predictions_path
    arrays = _read_npz(path)
    targets_m, predicted_m = (arrays.get(name, np.array("")) for name in ("targets", "predicted"))
    numbers = all(array.ndim > 0 and array.dtype.kind in "iufb" for array in (targets_m, predicted_m))
    if not numbers or len(targets_m) != len(predicted_m):
        raise damaged(path, "'targets' and 'predicted' must be numbers of the same length")
    return targets_m, predicted_m


def write_own_tests(run_dir: PathLike, arrays: dict[str, np.ndarray]) -> None:
    """Write how the owners' models do on each of their own test samples, as own_tests.npz."""
    _write_npz(RunFolder(run_dir).own_tests_path, arrays)


def read_own_tests(run_dir: PathLike) -> dict[str, np.ndarray]:
    """Read the arrays of own_tests.npz."""
    return _read_npz(RunFolder(run_dir).own_tests_path)


def read_record(path: PathLike, *keys: str) -> dict[str, Any]:
    """A JSON object that has these keys. Raises UsageError where it is missing, damaged or has not."""
    record = read_json(path)
    absent = [key for key in keys if key not in record]
    if absent:
        raise damaged(path, f"'{absent[0]}' is missing")
    return record


def strict_json(obj: Any) -> Any:
    """``obj`` in strict JSON's types; what is not finite is null."""
    if obj is None or type(obj) in (str, int):  # most values, so they come first
        return obj
    if isinstance(obj, dict):
        return {key: strict_json(value) for key, value in obj.items()}
    if isinstance(obj, list | tuple):
        return [strict_json(value) for value in obj]
    if isinstance(obj, float):
        return obj if math.isfinite(obj) else None
    if hasattr(obj, "tolist"):  # arrays, numpy scalars, tensors
        return strict_json(obj.tolist())
    return os.fspath(obj) if isinstance(obj, os.PathLike) else obj


def _write_npz(path: Path, arrays: dict[str, Any]) -> None:
    buffer = io.BytesIO()  # a zip archive that fails halfway on a full disk complains again at its end
    np.savez(buffer, **arrays)
    write_atomically(path, lambda file: file.write(buffer.getbuffer()))


def _read_npz(path: Path) -> dict[str, np.ndarray]:
    data = read_bytes(path, limit=math.inf)  # a run writes as much as it needs
    try:
        with np.load(io.BytesIO(data), allow_pickle=False) as arrays:
            if sum(member.file_size for member in arrays.zip.infolist()) > len(data):
                raise ValueError("it is compressed, which is not supported")
            return {name: arrays[name] for name in arrays.files}
    except Exception as error:  # damaged zip archives raise half a dozen kinds
        raise damaged(path, str(error).splitlines()[0] if str(error) else type(error).__name__) from error


def _list_of(kind: type[np.generic], path: Path, arrays: dict[str, np.ndarray], name: str) -> np.ndarray:
    """The one-dimensional array of that kind; damaged where it is missing or another."""
    array = arrays.get(name)
    if not isinstance(array, np.ndarray) or array.ndim != 1 or not np.issubdtype(array.dtype, kind):
        raise damaged(path, f"'{name}' is missing or is not a list of {kind.__name__}")
    return array


def _end_of_last_line(file: BinaryIO) -> int:
    """Position after the last newline; reads backwards, and just one byte of an intact file."""
    end = file.seek(0, os.SEEK_END)
    step = 1
    while end > 0:
        start = max(0, end - step)
        file.seek(start)
        newline = file.read(end - start).rfind(b"\n")
        if newline >= 0:
            return start + newline + 1
        end, step = start, 1 << 16
    return 0


def _cannot_write(path: Path, error: OSError) -> UsageError:
    reason = error.strerror or str(error)
    return UsageError(f"cannot write {path}: {reason}; free some disk space or choose another --results_dir")
