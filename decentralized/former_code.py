"""What the project no longer uses, for programs that import it from where it was released (former_names.py)."""

from __future__ import annotations

from functools import cached_property

from decentralized.utils.args import Config
from decentralized.utils.config.fields import check_groups
from decentralized.utils.files import PathLike
from decentralized.utils.stored import run_files
from decentralized.utils.stored.checked_json import read_json
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.formats import Rules, Since

RENAMED_RULES = {
    "has_plain_server_statistics": "SERVER_KEEPS_STATISTICS", "has_end_at_best_round": "ENDS_AT_BEST_ROUND",
    "has_consensus_check": "NO_FALSE_CONSENSUS", "has_declared_language": "NETWORKS_SAY_LANGUAGE",
    "has_ignored_readme": "WITHOUT_README", "is_judged_by_error": "JUDGED_BY_ERROR",
}  # fmt: skip
globals().update({  # the first format of each rule, as in PLAIN_QUOTES = 5
    RENAMED_RULES.get(name, name.removeprefix("has_").upper()): rule.first_format
    for name, rule in vars(Rules).items() if isinstance(rule, Since)
})  # fmt: skip
check_together = check_groups


def resolve_rules(config: Config) -> int:
    """Return the format whose rules a configuration asks for."""
    return int(config.rules_in_force)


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
