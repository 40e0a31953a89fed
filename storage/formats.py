"""The version of what the project stores: one number, the format.

What an older version stored is upgraded in memory where it is opened: a model in networks/model_upgrade.py, and the
records of a run in upgrade.py. training/storage/same_run.py decides whether an older run can go on.
docs/development/formats.md lists the formats.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from decentralized.utils.errors import UsageError

FORMAT = 21


class NewerFormat(UsageError):
    """The file is whole; this version is too old for it."""


def check_format(path: object, record: Any) -> None:
    """Raises :class:`NewerFormat` where what a file says of itself names a newer version."""
    said = record.get("format") if isinstance(record, Mapping) else None
    if isinstance(said, int) and said > FORMAT:
        raise NewerFormat(
            f"{path} was written by a newer version (format {said}; this version reads up to {FORMAT}): update this "
            "project."
        )
