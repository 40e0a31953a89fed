"""``utils.records.Run``, for programs that were written against it. The project itself uses ``RunFolder``."""

from __future__ import annotations

from functools import cached_property

from decentralized.utils.files import PathLike
from decentralized.utils.stored import run_files
from decentralized.utils.stored.checked_json import read_json
from decentralized.utils.stored.folder_reader import RunFolder


class Run:
    """The files of a stage as they were written; each is read when it is first asked for."""

    def __init__(self, path: PathLike) -> None:
        self._folder = RunFolder(path)
        self._folder.check_stage()
        self.path = self._folder.path

    def has(self, name: str) -> bool:
        """Return whether the folder holds a file of this name."""
        return (self.path / name).is_file()

    config = cached_property(lambda self: read_json(self._folder.config_path))
    metrics = cached_property(lambda self: run_files.read_metrics(self.path))
    summary = cached_property(lambda self: run_files.read_summary(self.path))
    partition = cached_property(lambda self: run_files.read_partition(self.path))
    topology = cached_property(lambda self: run_files.read_topology(self.path))
    labels = cached_property(lambda self: run_files.read_labels(self.path) if self._folder.has_labels else None)
