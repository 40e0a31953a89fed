"""Find the format by whose defaults an older version began the results in a folder."""

from __future__ import annotations

from pathlib import Path

from decentralized.utils.args import Config
from decentralized.utils.config.from_record import read_recorded
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.folder_reader import RunFolder


def rules_begun(folder: Path, config: Config) -> int | None:
    """The format by whose defaults the results in a folder were begun, 2 at least, if the command line of ``config``
    can have begun them; None where there are none, or damaged ones. (Until format 3 --dataset_path did not say which
    data set it is, so a run of another one may be meant where the path has the same name.)"""
    run = RunFolder(folder)
    places = [*run.list_first_stages(), run, *run.list_seeds()]  # applications have no stages
    path = next((place.config_path for place in places if place.has_run), None)
    try:
        record = read_recorded(str(path)) if path else None
    except UsageError:  # said where it is read
        return None
    if record is None:
        return None
    then, paths = record["config"], [record["config"].get("dataset_path"), config.dataset_path]
    if then.get("dataset_name") != config.dataset_name and len({Path(path or "").resolve().name for path in paths}) > 1:
        return None
    return max(2, record["execution"].get("rules") or then.get("rules") or 2)
