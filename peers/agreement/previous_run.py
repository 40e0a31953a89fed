"""Find out what the team's previous run did with an owner's samples, so that they keep their parts in the next run.

Each run stores a digest of every sample as its model takes it. The next run prepares today's samples for that model and
looks them up. So files may be renamed, rows sorted, and labels corrected.

Legend: n training and validation samples, m test samples, s = n + m, o samples of the old run.
"""

from __future__ import annotations

import dataclasses
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.digests import digest_samples, mix_digests
from decentralized.extras.tables.columns.row_digests import digest_texts
from decentralized.peers.agreement.old_inputs import prepare_inputs, read_old_meaning
from decentralized.peers.agreement.own_parts import OldParts
from decentralized.peers.agreement.own_samples import OwnData
from decentralized.peers.owner_state import read_folder_owner
from decentralized.storage.checked_json import Record, read_json
from decentralized.storage.formats import FORMAT
from decentralized.storage.run_files import write_json
from decentralized.storage.tensor_files import read_tensors, write_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import count_noun

OLD_PARTS = "old_parts.json"  # in the folder of the next run, which then continues without the old one
DIGESTS = ("inputs", "sources", "labels")


def name_digest_file(team: str, owner: str) -> str:
    """Return the name of the file with the digests of an owner's samples. ``team``: the digest of the team file."""
    return f"samples-{team[:16]}-{owner}.safetensors"


def write_digests(path: Path, data: Arrays, ids: range, test_ids: range) -> None:
    """Write the digests of these samples of a team's data set, for the team's next run."""
    train, test = slice(ids.start, ids.stop), slice(test_ids.start, test_ids.stop)
    inputs_o = np.concatenate([digest_samples(data.inputs_n[train]), digest_samples(data.test_inputs_m[test])])
    sources_o = digest_texts([*data.sources[train], *data.test_sources[test]])
    labels_o = digest_labels(data, torch.cat([data.targets_n[train], data.test_targets_m[test]]))
    tensors = dict(zip(DIGESTS, map(torch.from_numpy, (inputs_o, sources_o, labels_o)), strict=True))
    tensors["is_test"] = torch.arange(len(inputs_o)) >= len(ids)
    write_tensors(path, tensors)


def digest_labels(data: Arrays, targets_k: Tensor) -> np.ndarray:
    """Return a digest of each label that does not depend on how classes are numbered: int64 [k]."""
    if data.task.kind == "regression":
        return digest_samples(targets_k[:, 0].contiguous())
    digest_C = digest_texts(data.task.names)
    if data.task.one_class:
        return digest_C[targets_k.numpy()]
    return np.where(targets_k.numpy() == 1, digest_C, 0).sum(1)


def find_old_parts(previous: str, owner: str, folder: Path, data: OwnData) -> OldParts:
    """Return what the previous run did with these samples. ``previous``: the digest of its team file. ``folder``: of
    the new run, beside which the old one is looked for."""
    path = folder / OLD_PARTS
    if path.is_file():
        record = Record(path, read_json(path))
        if record.get("data", str) == data.digest:
            return record.convert(OldParts)
    try:
        return match_samples(previous, owner, folder.parent, data)
    except UsageError as error:
        reason = str(error).removesuffix(".")
        return OldParts("", [], [], [f"the test samples are drawn anew, and the old model is not compared: {reason}"])


def store_old_parts(folder: Path, old_parts: OldParts, data_digest: str) -> None:
    """Keep the old parts in the folder of the new run. ``data_digest``: of the data as they were read."""
    write_json(folder / OLD_PARTS, {"format": FORMAT, "data": data_digest, **dataclasses.asdict(old_parts)})


def match_samples(previous: str, owner: str, results: Path, data: OwnData) -> OldParts:
    """Return the old parts. Raise UsageError where the old run is not in ``results``, or does not fit these data."""
    old_folder, digest_file = find_old_run(previous, owner, results)
    meaning = read_old_meaning(old_folder)
    inputs_s = prepare_inputs(data, meaning, old_folder)
    sources = [*data.arrays.sources, *data.arrays.test_sources]
    targets_s = torch.cat([data.arrays.targets_n, data.arrays.test_targets_m])
    labels_s = digest_labels(data.arrays, targets_s)
    new = {"inputs": digest_samples(inputs_s), "sources": digest_texts(sources), "labels": labels_s}
    old, is_test_o = read_digests(digest_file)

    place_o = match_digests(old, new)
    is_found_o = place_o >= 0
    is_learned_s = np.isin(np.arange(len(sources)), place_o[~is_test_o])
    is_tested_s = np.isin(np.arange(len(sources)), place_o[is_test_o])
    has_most = 2 * is_found_o.sum() > len(is_found_o)
    if has_most:  # an old sample that is not found may have been edited where it was
        is_learned_s |= np.isin(new["sources"], old["sources"][~is_found_o & ~is_test_o]) & ~is_tested_s
    if data.table is None:  # equal rows of a table are different cases, but equal images or texts are copies
        is_learned_s |= np.isin(new["inputs"], old["inputs"][~is_test_o])

    found = f"{is_found_o.sum():,} of the {count_noun(len(is_found_o), 'sample')} of {old_folder}"
    notes = [f"{found} are in these data, and {is_found_o[is_test_o].sum():,} of them were its test samples"]
    if not has_most:
        notes = [f"only {found} are in these data: give the old and the new data together, to learn from both"]
    learned = [source for source, is_learned in zip(sources, is_learned_s, strict=True) if is_learned]
    tested = [source for source, is_tested in zip(sources, is_tested_s & ~is_learned_s, strict=True) if is_tested]
    return OldParts(str(old_folder.resolve()), learned, tested, notes)


def find_old_run(previous: str, owner: str, results: Path) -> tuple[Path, Path]:
    """Return the folder of an owner's previous run, and its file of digests."""
    for digest_file in sorted(results.glob(f"*/{name_digest_file(previous, owner)}")):
        return digest_file.parent, digest_file
    for folder in sorted(results.glob("*")):
        try:
            is_previous = read_folder_owner(folder, previous) == owner
        except UsageError:  # of another run
            continue
        if is_previous:
            raise UsageError(f"the previous run, {folder}, has stored no digests of its samples")
    raise UsageError(f"the previous run, team-{previous[:8]}-{owner}, is not in {results}")


def read_digests(path: Path) -> tuple[dict[str, np.ndarray], np.ndarray]:
    """Return the digests [o] of a run's samples, and which of them are test samples."""
    try:
        tensors = read_tensors(path)
        return {name: tensors[name].numpy() for name in DIGESTS}, tensors["is_test"].numpy()
    except (OSError, ValueError, KeyError) as error:
        raise UsageError(f"{path} is damaged") from error


def match_digests(old: dict[str, np.ndarray], new: dict[str, np.ndarray]) -> np.ndarray:
    """Return the place [o] of each old sample among the new ones, or -1.

    Several samples may have equal inputs. These are told apart by their sources, and then by their labels."""
    place_o = np.full(len(old["inputs"]), -1)
    is_free_s = np.ones(len(new["inputs"]), bool)
    for further in (("sources", "labels"), ("labels",), ("sources",), ()):
        key_o, key_s = mix_keys(old, further), mix_keys(new, further)
        free_places = defaultdict(list)
        for place in np.flatnonzero(is_free_s)[::-1]:
            free_places[key_s[place]].append(place)
        for i in np.flatnonzero(place_o < 0):
            if places := free_places.get(key_o[i]):
                place_o[i] = places.pop()
                is_free_s[place_o[i]] = False
    return place_o


def mix_keys(digests: dict[str, np.ndarray], further: Sequence[str]) -> np.ndarray:
    """Return one digest for the inputs of each sample and these further digests."""
    key_k = digests["inputs"]
    for name in further:
        key_k = mix_digests(key_k, digests[name])
    return key_k
