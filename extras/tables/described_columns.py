"""Show how a run reads the columns of its table, and write that as a file which can be edited and passed again."""

from __future__ import annotations

from pathlib import Path

from decentralized.extras.tables.columns.column_file import format_file, format_rows
from decentralized.storage.cleaned_files import write_sparing_edits
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.prepared_job import Job
from decentralized.utils.process.progress import say_once


def say_columns(job: Job) -> None:
    """Print the columns, where the data are a table."""
    if job.dataset.description:
        title = (
            f"columns as they are read (to change this, edit the run's {RunFolder.columns_path.name} and pass it to "
            "--columns):"
        )
        say_once("\n".join([title, *format_rows(job.dataset.description)]))


def write_columns(job: Job, stage: Path) -> None:
    """Write the file beside a stage 1, where --overwrite does not delete it, unless it is the one that was passed."""
    path, given = RunFolder(stage.parent).columns_path, job.config.columns
    is_given = given is not None and Path(given).expanduser().resolve() == path.resolve()
    if job.dataset.description and RunFolder(stage).is_stage1 and not is_given:
        write_sparing_edits(path, format_file(job.dataset.description))
