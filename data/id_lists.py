"""Read the lists of sample ids that a pruning writes. Other lists of samples are read by an extra.

An id is a place in the data, so it names another sample once they change. The first line of a list that this project
writes therefore ends in a stamp of its data. The other lines stay bare numbers, which users' programs read.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.file_search import SHEETS
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, read_sources
from decentralized.utils.decoding import decode_text
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.files import read_bytes

STAMP = re.compile(r"^#.*; data (\w{12}-\w{12})\s*$", re.MULTILINE)
OWN_LIST = re.compile(rb"#.*; data \w{12}-\w{12}\r?\n([\d\r\n]*)")  # as it was written
COUNT = re.compile(r"# (?:new labels of (\d+) samples|(\d+) samples that .* keeps)")  # in the first line
NPY, ZIP, PICKLE = b"\x93NUMPY", b"PK\x03\x04", b"\x80"  # the first bytes of these files


def stamp_data(fingerprint: Mapping[str, Any], sources: Sequence[str] | None) -> str:
    """Return a digest of the inputs, and one of sources and labels. Ids keep their meaning while either stays."""
    return f"{fingerprint['inputs'][:12]}-{digest_json([sources, fingerprint['labels']])[:12]}"


def has_types(path: str) -> bool:
    """Return whether a list is a spreadsheet or a Parquet file, and so no text."""
    return Path(path).suffix.lower() in (".parquet", *SHEETS)


def check_length(flag: str, path: str, text: str) -> None:
    """Refuse a list that has fewer samples than its first line states."""
    if not (match := COUNT.match(text)):
        return
    stated = int(match[1] or match[2])
    entries = [line for line in text.splitlines() if line.partition("#")[0].strip()]
    count = len(entries)
    if count > 1 and not text.endswith("\n") and len(entries[-1]) < len(entries[-2]):  # the last id lacks digits
        count -= 1
    if count < stated:
        raise UsageError(
            f"{flag} {path} is cut off after {count:,} of its {stated:,} samples: copy it again, or correct the number "
            "in its first line if you have removed samples."
        )


def check_stamp(flag: str, path: str, stamp: str) -> None:
    """Refuse a list that is cut off, or whose stamp is that of other data. Warn of an older list, if the run beside it
    had other data."""
    content = read_bytes(path, flag)
    text = "" if has_types(path) or is_binary_list(content) else decode_text(Path(path), content)
    check_length(flag, path, text)
    match = STAMP.search(text)
    written = match[1] if match else stamp
    run = RunFolder(Path(path).parent)
    if not match and run.has_run and Path(path) in (run.kept_samples_path, run.new_labels_path):
        if identity := read_json(run.config_path).get("identity"):
            written = stamp_data(identity["data"], read_sources(run.path))
    change = f"{flag} {path}: the data have changed since this list was written"
    if set(written.split("-")).isdisjoint(stamp.split("-")):
        message = f"{change}, so its ids name other samples: make it again, or name the samples by their sources"
        if match:
            raise UsageError(f"{message}.")
        warnings.warn(message, stacklevel=2)  # stored runs may have begun with it
    elif written[:12] != stamp[:12]:
        warnings.warn(f"{change}, or are prepared in another way; their sources and labels are the same", stacklevel=2)


def is_binary_list(content: bytes) -> bool:
    """Tell whether a file seems to come from NumPy, PyTorch or pickle."""
    return content.startswith((NPY, ZIP, PICKLE))


def parse_whole(word: str) -> int | None:
    """Return the whole number that a word spells, also as NumPy saves it (1.2e+01); None for other words."""
    try:
        return int(float(word)) if float(word).is_integer() and "_" not in word else None
    except ValueError:
        return None


def read_ids(flag: str, path: str, data: Arrays) -> list[int]:
    """Return the ids of the samples of a list. Test samples are numbered after all others."""
    if own_list := OWN_LIST.fullmatch(read_bytes(path, flag)):
        ids = list(map(int, own_list[1].split()))
        if max(ids, default=0) < len(data.targets_n):
            return ids
    from decentralized.extras.corrections.sample_lists import match_list

    return match_list(flag, path, data)
