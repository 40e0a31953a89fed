"""Know each judge of a run by its weights. Its name may be a folder, whose content can change or be copied.

    results/<run_name>/influence/judges.json    each network's digest, and what its verdicts and stages are called

The first network of a name keeps the verdicts and the folders that older versions have stored under that name.
"""

from __future__ import annotations

import contextlib
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from decentralized.extras.judge.judge_features import digest_network
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, write_json
from decentralized.utils.config.pruning_flags import KnownJudge, PruningConfig, shorten_judge_name
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import compute_once
from decentralized.utils.process.progress import say_once


class Entry(NamedTuple):
    """Hold a judge. ``name``: as it was first typed. ``label``: in folders and legends. ``key``: of its verdicts."""

    name: str
    has_added_checks: bool
    digest: str
    label: str
    key: str


def recognize_judge(config: PruningConfig, folder: Path) -> PruningConfig:
    """Return the configuration with the label and the key of its judge, and remember a new one."""
    if not config.check_with or isinstance(config.check_with, KnownJudge):
        return config
    name, has_added_checks = str(config.check_with), config.has_added_checks
    try:
        entry = find_entry(name, folder, has_added_checks, config.overwrite)
    except UsageError:  # it is said if the judge has to run
        return config
    return replace(config, check_with=KnownJudge.create(name, has_added_checks, entry.label, entry.key))


def find_entry(name: str, folder: Path, has_added_checks: bool = False, is_overwriting: bool = False) -> Entry:
    """Return what a run knows of a judge. Raise UsageError if it is new, and cannot be loaded."""
    entries = read_entries(folder)
    alike = [entry for entry in entries if entry.has_added_checks == has_added_checks]
    namesakes = [entry for entry in alike if entry.name == name]
    try:
        digest = compute_once("digest of the judge", name, lambda: digest_network(name))
        entry = next((entry for entry in alike if entry.digest == digest), None)
    except UsageError:
        if not namesakes:
            raise
        entry = namesakes[-1]
        say_once(f"{name} cannot be loaded, so the stored verdicts of that name are used")

    if entry is None:
        label = shorten_judge_name(name, has_added_checks)
        if label in list_taken_labels(folder, entries, name):
            label += f"-{digest[:6]}"
        is_first = not namesakes and not is_overwriting  # older verdicts do not say whose they are
        key = digest_json([name if is_first else digest, has_added_checks])[:8]
        entry = Entry(name, has_added_checks, digest, label, key)
        if namesakes:
            say_once(f"{name} has changed since it judged this run: the new judge is called {label}")
        locate_entries(folder).parent.mkdir(exist_ok=True)
        write_json(locate_entries(folder), {"judges": [*entries, entry]})
    return entry


def list_taken_labels(folder: Path, entries: list[Entry], name: str) -> set[str]:
    """List the labels of other judges, also those in the stages of older versions."""
    labels = {entry.label for entry in entries}
    for stage in RunFolder(folder).list_stages():
        with contextlib.suppress(UsageError):  # a damaged stage is reported where it is used
            setup = stage.read_setup()
            if setup["config"].get("check_with") != name:
                labels.add((setup["pruning"] or {}).get("judge", ""))
    return labels


def read_entries(folder: Path) -> list[Entry]:
    """Return the judges that a run knows."""
    with contextlib.suppress(UsageError, KeyError, TypeError):  # the file is missing or damaged
        return [Entry(*fields) for fields in read_json(locate_entries(folder))["judges"]]
    return []


def locate_entries(folder: Path) -> Path:
    """Return the file of a run's judges."""
    return RunFolder(folder).influence_path / "judges.json"
