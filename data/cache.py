"""The cache of decoded data sets: one safetensors file each, with a digest of what it holds and of the source files."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import warnings
from dataclasses import fields
from pathlib import Path
from typing import Any

import torch

from decentralized.data.core.arrays import Arrays, Copies, Owners
from decentralized.data.core.file_search import files_under
from decentralized.data.tasks.task import task_of
from decentralized.storage.tensor_files import PRIVATE, read_tensor_file, write_tensor_file
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note, NoteKind, get_fact, get_kind

CACHE_VERSION = "21"  # raise it when a reader gives other samples or another order, or the cache holds something else
TENSORS = ("inputs_n", "targets_n", "test_inputs_m", "test_targets_m")


def default_cache_dir() -> Path:
    """decentralized-learning in $XDG_CACHE_HOME, or in ~/.cache."""
    try:
        return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "decentralized-learning"
    except RuntimeError as error:
        raise UsageError(
            "there is no home folder for the cache of decoded data: set XDG_CACHE_HOME to a folder"
        ) from error


def digest_of_files(path: Path) -> str:
    """A hash of the names and sizes of all files in a folder (links are followed), or of the one file that is named,
    and of when they were last written or, what archives and ``cp -p`` do not set back, renamed or replaced."""
    lines = []
    for file in [str(path)] if path.is_file() else files_under(path):
        with contextlib.suppress(OSError):  # a link that leads nowhere
            status = os.stat(file)
            lines.append(f"{file} {status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}")
    content = "\n".join([CACHE_VERSION, *sorted(lines)])
    return hashlib.sha256(content.encode("utf-8", "surrogateescape")).hexdigest()


def read_cache(file: Path, files: str) -> tuple[Arrays, dict[str, Any]] | None:
    """The cached data and the fingerprint that they were written with, or None when there are none for these source
    files, or the file is damaged."""
    if not file.is_file():
        return None
    try:
        tensors, metadata = read_tensor_file(file, lambda said: said.get("files") == files)
        if metadata.get("files") != files:
            return None
        if digest_json(metadata["notes"]) != metadata["digest"]:
            raise ValueError("its index does not match its content")
        notes = json.loads(metadata["notes"])
        owners = None
        if notes["owners"] is not None:
            further = (tensors.get(key) for key in ("positions_GX", "test_owner_m"))
            owners = Owners(tensors["owner_n"], tuple(notes["owners"]), *further)
        copies = None
        if "copies.group_n" in tensors:
            copies = Copies(*(tensors[f"copies.{field.name}"] for field in fields(Copies)))
        arrays = Arrays(
            *(tensors[key] for key in TENSORS),
            task_of(notes["task"]),
            tuple(notes["skipped"]),
            tuple(notes["sources"]),
            owners,
            tensors.get("order_n"),
            notes["gap"],
            tuple(Note(text, NoteKind(kind), fact) for text, kind, fact in notes["notes"]),
            tensors.get("val_n"),
            notes["reading"],
            notes["vocabulary"],
            tuple(notes["test_sources"]),
            tuple(notes["test_owners"]),
            group_n=tensors.get("group_n"),
            test_group_m=tensors.get("test_group_m"),
            description=tuple(map(tuple, notes["description"])),
            digest_n=tensors.get("digest_n"),
            test_digest_m=tensors.get("test_digest_m"),
            content_s=tensors.get("content_s"),
            copies=copies,
            wordings=json.loads(tensors["wordings"].numpy().tobytes()) if "wordings" in tensors else {},
            has_given_test=notes["has_given_test"],
        )
        return arrays, notes["fingerprint"]
    except (OSError, ValueError, KeyError, TypeError):
        return None


def write_cache(file: Path, arrays: Arrays, fingerprint: dict[str, Any], files: str) -> None:
    """Atomic. Where nothing can be written, it warns."""
    owners = arrays.owners
    notes = json.dumps(
        {
            "task": arrays.task.record(),
            "skipped": arrays.skipped,
            "sources": arrays.sources,
            "owners": owners and owners.names,
            "gap": arrays.gap,
            "notes": [(note, get_kind(note), get_fact(note)) for note in arrays.notes],
            "reading": arrays.reading,
            "vocabulary": arrays.vocabulary,
            "test_sources": arrays.test_sources,
            "test_owners": arrays.test_owners,
            "description": arrays.description,
            "has_given_test": arrays.has_given_test,
            "fingerprint": fingerprint,
        }
    )
    tensors = {key: getattr(arrays, key) for key in TENSORS}
    further = {"order_n": arrays.order_n, "val_n": arrays.val_n, "group_n": arrays.group_n}
    further |= {"digest_n": arrays.digest_n, "test_group_m": arrays.test_group_m}
    further |= {"test_digest_m": arrays.test_digest_m, "content_s": arrays.content_s}
    if arrays.wordings:  # too long for the metadata
        further["wordings"] = torch.frombuffer(bytearray(json.dumps(arrays.wordings).encode()), dtype=torch.uint8)
    if arrays.copies is not None:
        further |= {f"copies.{name}": groups.clone() for name, groups in vars(arrays.copies).items()}
    if owners is not None:
        further |= {key: getattr(owners, key) for key in ("owner_n", "positions_GX", "test_owner_m")}
    tensors |= {key: tensor for key, tensor in further.items() if isinstance(tensor, torch.Tensor)}
    metadata = {"files": files, "notes": notes, "digest": digest_json(notes)}
    try:
        write_tensor_file(file, tensors, metadata, PRIVATE)  # others may not be meant to see the pictures
    except OSError as error:
        warnings.warn(
            f"cannot write the cache of decoded data ({error}): the data will be decoded again next time",
            RuntimeWarning,
            3,
        )
