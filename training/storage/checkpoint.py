"""Checkpoints that survive a kill at any instant: atomic, checksummed, never unpickled.

A checkpoint is one safetensors file: the fleet's rows and its optimizers' state ('momentum') in canonical layout,
and in its metadata the round, the state of the trainer as JSON, the run that it belongs to and a SHA-256 of all.
It takes the place of its file at once, whole and flushed to the disk. The last two are kept until the run has ended,
then the last one; a damaged one is recognized by its checksum, and the one before it is used. If the run looks for its
best round, the one that each of the two refers to is kept as well. Several processes write a part each, with their own
rows; any number of processes can read it. A classifier's stage 1 adds its learning record (stored_learning.py).

Legend: R rows of the fleet, D floats a row, P trainable ones.
"""

from __future__ import annotations

import dataclasses
import hashlib
import json
import math
import re
import warnings
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.formats import FORMAT, check_format
from decentralized.storage.tensor_files import read_tensor_file, write_tensor_file
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.workers.optimizers import canonical_state, state_from_canonical
from decentralized.workers.worker_vision import Fleet

KEEP = 2
FOLDER = RunFolder.checkpoints_path.name
TRAJECTORY = RunFolder.trajectory_path.name  # folder of the states that stage 1 keeps for scoring


@dataclass
class Checkpoint:
    """The fleet after ``round`` rounds. ``state``: the trainer's JSON-able state. ``run``: the digest of the run
    that it belongs to (see :mod:`training.core.run_identity`)."""

    round: int
    tensors: dict[str, Tensor]
    state: dict[str, Any]
    run: str = ""


def checksum(tensors: dict[str, Tensor], metadata: dict[str, str]) -> str:
    """SHA-256 over the tensors, the round, the trainer's state and the run."""
    names = ("format", "run", "round", "state")  # format 2 does not say the first, format 1 neither of the first two
    text = " ".join([*(metadata[name] for name in names if name in metadata), digest_tensors(tensors)])
    return hashlib.sha256(text.encode()).hexdigest()


def snapshot(fleet: Fleet) -> dict[str, Tensor]:
    """The fleet's state as CPU tensors in canonical layout, put there on the CPU: a GPU has no room for more rows."""
    return make_canonical(fleet, fetch_state(fleet))


def fetch_state(fleet: Fleet) -> dict[str, Tensor]:
    """Return the fleet's matrices on the CPU, by their names in a checkpoint. Only those of a GPU are copies."""
    extra = {f"extra.{name}": tensor.cpu() for name, tensor in fleet.extra.items()}
    return {"rows": fleet.rows_RD.cpu(), "momentum": fleet.state_RS.cpu(), **extra}


def make_canonical(fleet: Fleet, tensors: dict[str, Tensor]) -> dict[str, Tensor]:
    """Replace each fetched matrix by its canonical layout, and return them."""
    for name, tensor in tensors.items():
        if name == "momentum":
            tensors[name] = canonical_state(fleet.optimizer, fleet.layout, tensor)
        else:
            tensors[name] = fleet.layout.canonical(tensor)
    return tensors


def count_bytes(fleet: Fleet) -> int:
    """Return the size of a checkpoint of the fleet."""
    return sum(tensor.nbytes for tensor in (fleet.rows_RD, fleet.state_RS, *fleet.extra.values()))


def restore(fleet: Fleet, tensors: dict[str, Tensor]) -> None:
    """Put a snapshot back: the rows that live here."""

    def placed(tensor: Tensor) -> Tensor:
        return fleet.layout.from_canonical(tensor).to(fleet.device)

    def here(tensor: Tensor) -> Tensor:
        if len(fleet.owned) == fleet.num_workers or fleet.part == (0, 1):  # it has no rows of others
            return tensor
        block = fleet.block_of(len(tensor))
        return tensor[block.start : block.stop]

    fleet.rows_RD.copy_(fleet.layout.from_canonical(here(tensors["rows"])))  # in place, for recorded steps
    fleet.state_RS.copy_(state_from_canonical(fleet.optimizer, fleet.layout, here(tensors["momentum"])))
    extra = {n.removeprefix("extra."): t for n, t in tensors.items() if n.startswith("extra.")}
    fleet.extra = {name: placed(here(tensor)).clone() for name, tensor in extra.items()}


def write(
    folder: Path,
    checkpoint: Checkpoint,
    keep: int | None = KEEP,
    part: int = 0,
    parts: int = 1,
    wait: Callable[[], None] = lambda: None,
    best: int = 0,
) -> Path:
    """Write atomically, then drop all but the last ``keep`` (None: keep all) and that of round ``best``. Of several
    processes each writes its ``part`` and ``wait`` returns when all have.

    Raises :class:`UsageError` where the disk is full or read-only; what was there before stays.
    """
    suffix = f".part-{part + 1}-of-{parts}" if parts > 1 else ""
    path = folder / f"round-{checkpoint.round:08d}{suffix}.safetensors"
    metadata = {"round": str(checkpoint.round), "state": json.dumps(checkpoint.state), "run": checkpoint.run}
    metadata["format"] = str(FORMAT)
    metadata["sha256"] = checksum(checkpoint.tensors, metadata)
    try:
        write_tensor_file(path, checkpoint.tensors, metadata)
        wait()
        if keep and part == 0:
            delete(old for old in stored(folder)[:-keep] if round_of(old) != best)
    except OSError as error:
        raise UsageError(
            f"cannot write the checkpoint {path}: {error}. Free some disk space or choose another --results_dir; "
            "--resume continues from the previous checkpoint."
        ) from error
    return path


def delete_after(folder: Path, done: int) -> None:
    """Delete the checkpoints of later rounds."""
    delete(path for path in stored(folder) if round_of(path) > done)


def delete_before(folder: Path, done: int) -> None:
    """Delete the checkpoints of earlier rounds."""
    delete(path for path in stored(folder) if round_of(path) < done)


def delete(checkpoints: Iterable[Path]) -> None:
    """Delete these checkpoints, each with all of its parts."""
    for path in checkpoints:
        for file in parts_of(path):
            file.unlink(missing_ok=True)


def snapshot_interval(rounds: int) -> int:
    """Rounds between the states that stage 1 keeps for scoring: about sqrt(rounds) of them."""
    return math.isqrt(rounds - 1) + 1


def stored(folder: Path) -> list[Path]:
    """The checkpoints of a run, oldest first; of one in parts, its first part that is there."""
    firsts: dict[tuple[int, int], Path] = {}
    for path in sorted(filter(Path.is_file, folder.glob("round-*.safetensors"))):  # a pipe would be waited for
        firsts.setdefault((round_of(path), number_of_parts(path)), path)
    return [firsts[key] for key in sorted(firsts)]


def round_of(path: Path) -> int:
    """The round of a checkpoint, by its name."""
    return int(path.name.removeprefix("round-").partition(".")[0])


def number_of_parts(path: Path) -> int:
    """In how many parts a checkpoint was written, by its name."""
    match = re.search(r"-of-(\d+)\.safetensors$", path.name)
    return int(match[1]) if match else 1


def parts_of(path: Path) -> list[Path]:
    """All files of the checkpoint that ``path`` belongs to, there or not."""
    parts = number_of_parts(path)
    if parts == 1:
        return [path]
    return [path.with_name(f"round-{round_of(path):08d}.part-{i + 1}-of-{parts}.safetensors") for i in range(parts)]


def read(path: Path, run: str | None = None) -> Checkpoint:
    """One checkpoint, checked, its parts put together. Raises ValueError where a part is damaged, missing, of another
    round than its name says, or of another run than ``run`` (None: any will do)."""
    pieces = [_read_file(part) for part in parts_of(path)]
    if any(piece.run != (run or piece.run) for piece in pieces):
        raise ValueError(f"{path} belongs to another run")
    if any(piece.round != round_of(path) for piece in pieces):
        raise ValueError(f"{path} belongs to another round")
    tensors = {name: torch.cat([piece.tensors[name] for piece in pieces]) for name in pieces[0].tensors}
    return dataclasses.replace(pieces[0], tensors=tensors)


def _read_file(path: Path) -> Checkpoint:
    try:
        tensors, metadata = read_tensor_file(path)
        check_format(path, {"format": int(metadata.get("format", 0))})
        if metadata.get("sha256") != checksum(tensors, metadata):
            raise ValueError("its checksum does not match")
        return Checkpoint(int(metadata["round"]), tensors, json.loads(metadata["state"]), metadata.get("run", ""))
    except (OSError, KeyError, ValueError) as error:
        raise ValueError(f"{path} is damaged or missing: {error}") from error


def read_round(folder: Path, done: int, run: str | None = None) -> Checkpoint:
    """The checkpoint after ``done`` rounds. Raises ValueError as :func:`read` does, and where there is none."""
    problem = ValueError(f"{folder} has no checkpoint of round {done}")
    for path in stored(folder):  # processes of another number may have written it once more
        if round_of(path) == done:
            try:
                return read(path, run)
            except ValueError as error:
                problem = error
    raise problem


def latest(folder: Path, run: str | None = None) -> Checkpoint | None:
    """The newest undamaged checkpoint of ``run`` (None: of any), or None. Warns of every one it passes over. One that
    refers to a best round is of use only together with the checkpoint of that round."""
    for path in reversed(stored(folder)):
        try:
            found = read(path, run)
            best = found.state.get("early_stopping", {}).get("best_round", 0)
            if best not in (0, found.round):
                read_round(folder, best, run)
            return found
        except ValueError as error:
            warnings.warn(f"{error}; trying the previous one", stacklevel=2)
    return None


def bind_states(folder: Path, run: str, before: str) -> None:
    """Write the states in ``folder`` that belong to the run ``before`` as those of ``run``. Damaged ones stay:
    they are reported where they are read."""
    for path in stored(folder):
        try:
            found = read(path)
        except ValueError:
            continue
        if found.run != before:
            continue
        written = write(folder, dataclasses.replace(found, run=run), keep=None)
        for part in parts_of(path):
            if part != written:
                part.unlink()
