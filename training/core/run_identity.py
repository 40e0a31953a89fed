"""Identify a run by its settings, the files they name, its decoded data, its shards, and what is frozen in its network.

One digest of all of these is in config.json, in every checkpoint and snapshot and in the settings of scores,
and processes that train together compare it. So pictures that were deleted since, another folder's data,
another seed's checkpoint or a peer with other flags are refused, with a line that says what differs.

Legend: N workers.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from typing import Any

from torch import Tensor

from decentralized.data.fingerprint import data_differences
from decentralized.storage.upgrade import is_older, read_run_config
from decentralized.utils.args import Config
from decentralized.utils.config.data_flags import ReaderFlags
from decentralized.utils.config.fields import marked, read_type_hints
from decentralized.utils.config.from_record import file_digests
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.progress import say_once
from decentralized.utils.user_code import is_own, short

Identity = dict[str, Any]
OF_DATA = {*read_type_hints(ReaderFlags), "dataset_name", "dataset_path", "sound_seconds", "checked_labels"}
OF_DATA.remove("download")
BY_IDS = ("drop_samples", "keep_samples", "new_labels", "soft_labels")  # files that name samples


def identify_run(
    config: Config,
    data: Mapping[str, Any],
    shards: Sequence[Tensor],
    frozen: str | None = None,
    published: str | None = None,
) -> Identity:
    """Return the parts, JSON-able, and their ``digest``. ``data``: the fingerprint of the decoded data set; ``frozen``:
    the digest of the parts of the network that are not trained, which checkpoints leave out; ``published``: that of the
    published weights that it starts from."""
    parts = {
        "settings": digest_json(list_changed_settings(config)),
        "files": file_digests(config),
        "data": dict(data),
        "shards": digest_tensors({f"{k:06d}": ids for k, ids in enumerate(shards)}),
    }
    if frozen is not None:
        parts["frozen"] = frozen
    if published is not None:
        parts["published"] = published
    return {**parts, "digest": digest_json(parts)}


def list_changed_settings(config: Config) -> dict[str, Any]:
    """Return the settings that change results and are not at their defaults, without paths: files count by their
    contents."""
    default, files = Config().changing_results(), set(marked(Config, "file"))
    if not config.has_checked_sheet:
        files.discard("checked_labels")
    values = {k: short(v) if is_own(v) else v for k, v in config.changing_results().items()}
    return {k: v for k, v in values.items() if v != default[k] and k not in files}


def check_repeated_data(config: Config, data: Mapping[str, Any]) -> None:
    """Raises :class:`UsageError` where ``--config`` replays a run whose data were others (``data``: the fingerprint of
    those that are here), and no flag asks for other data, or the record names samples by their ids. Warns where a flag
    does."""
    if config.config is None:
        return
    record = read_run_config(config.config)
    try:
        what = data_differences(record["identity"]["data"], dict(data))
        then, asked = Config().to_json() | record["config"], config.to_json()  # older records lack newer flags
        others = any(then[name] != asked[name] for name in OF_DATA)
        recorded_files = dict(record["files"])
    except (KeyError, TypeError, ValueError, AttributeError):  # settings alone, or the record of an older version
        return
    if not what:
        return
    text = f"--config {config.config}: the data differ from those of the recorded run ({what})"
    now = file_digests(config)
    ids = [name_flag(k) for k in BY_IDS if k in now and now[k] == recorded_files.get(k)]
    if ids:
        raise UsageError(f"{text}, so {' and '.join(ids)} would select other samples: restore the old files.")
    if not others and not is_older(record):
        raise UsageError(f"{text}: restore the old files, or set the flags without --config.")
    if others:
        warnings.warn(f"{text}: the results will not be those of the recorded run", stacklevel=2)


def announce_older_record(config: Config) -> None:
    """Say that a new run takes only the settings of an older one. Refuse a pruning whose samples are not recorded."""
    if config.config is None or not is_older(record := read_run_config(config.config)):
        return
    if record.get("pruning", {}).get("ratio", 1) < 1 and not config.keep_samples:
        raise UsageError(f"--config {config.config} does not name its kept samples: train its stage 1, and prune that.")
    say_once(
        f"--config {config.config} is of format {record['format']}: this version reads the data and trains in its own "
        "way, so the results may differ"
    )
