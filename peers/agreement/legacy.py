"""Recover the samples of an owner's run of format 8, which has stored where they were, but no digest of each.

The run has a digest of all its inputs together. That proves whether the stored places still hold the same samples:
in today's data, if new ones were only appended, or else in the old data, if these are still where they were.

Legend: s samples of some data, o samples of the old run.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd
from torch import Tensor

from decentralized.peers.agreement.old_inputs import prepare_inputs
from decentralized.peers.agreement.own_samples import OwnData, read_own_data
from decentralized.training.core.meaning import Meaning
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.checked_json import Record, read_json
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_sources

STATE = "owner.json"


def find_owner_folder(results: Path, team: str, owner: str) -> Path | None:
    """Return the folder in which an owner has run the team file with this digest."""
    for path in sorted(results.glob(f"*/{STATE}")):
        with contextlib.suppress(UsageError):  # of another run
            state = read_json(path)
            if (state.get("team"), state.get("owner")) == (team, owner):
                return path.parent
    return None


def recover_samples(folder: Path, meaning: Meaning, data: OwnData) -> tuple[OwnData, Tensor, np.ndarray, np.ndarray]:
    """Return data that hold the samples of the old run, their inputs [s, ...], the place [o] of each old sample in
    them, and which of these [o] were test samples. Raise UsageError where no such data are found."""
    run = RunFolder(folder)
    record = Record(run.stage1.config_path, read_json(run.stage1.config_path))
    fingerprint = record.get("identity", Record).get("data", Record)
    old_path = Record(folder / STATE, read_json(folder / STATE)).get("dataset_path", str)
    for candidate in list_candidates(data, old_path):
        inputs_s = prepare_inputs(candidate, meaning, folder)
        learned = locate(read_sources(run.stage1) or [], candidate, inputs_s, fingerprint.get("inputs", str))
        tested = locate(read_test_sources(run), candidate, inputs_s, fingerprint.get("test_inputs", str))
        if learned:
            place_o = np.array(learned + tested)
            return candidate, inputs_s, place_o, np.arange(len(place_o)) >= len(learned)
    raise UsageError(
        f"{folder} is of an older version, and its samples are no longer where they were: restore the old data at "
        f"{old_path}, and give the new data under another name"
    )


def list_candidates(data: OwnData, old_path: str) -> Iterator[OwnData]:
    """Yield today's data, and then those at the old path if they can be read."""
    yield data
    try:
        old_data = read_own_data(replace(data.config, dataset_path=old_path))
    except UsageError:
        return
    yield old_data


def locate(sources: Sequence[str], data: OwnData, inputs_s: Tensor, digest: str) -> list[int]:
    """Return the places of these sources in the data, if their inputs have this digest; else nothing."""
    places = {source: place for place, source in enumerate((*data.arrays.sources, *data.arrays.test_sources))}
    found = [places[source] for source in sources if source in places]
    return found if digest_tensors({"inputs": inputs_s[found]}) == digest else []


def read_test_sources(run: RunFolder) -> list[str]:
    """Return the sources of a run's test samples in their order. Only the check of its labels has listed them."""
    try:
        table = pd.read_csv(run.label_table_path, usecols=["part", "sample", "source"], encoding="utf-8-sig")
    except (OSError, ValueError):
        return []
    return list(table[table["part"] == "test"].sort_values("sample")["source"].astype(str).str.removeprefix("'"))
