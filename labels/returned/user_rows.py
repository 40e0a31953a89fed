"""Say what the user knows the samples as: their sources, labels and spellings.

Legend: s training, validation and test samples of the data set, in this order; k some of them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Protocol

import numpy as np
import torch

from decentralized.labels.returned.row_verdicts import list_labels
from decentralized.training.core.data_split import load_data
from decentralized.training.core.prepared_job import Job
from decentralized.utils.registry import is_published_data


class GivenRows(Protocol):
    """Describe the user's table, as far as the files that a run gives back need it (extras/checked/given_rows.py)."""

    @property
    def label(self) -> str | None: ...
    def list_labels(self) -> dict[str, str]: ...
    def show_rows(self, sources: list[str], inputs: list[str]) -> dict[str, list[str]]: ...
    def read_as_typed(self) -> tuple[list[str], list[tuple[str, list[str]]]]: ...


@dataclass(frozen=True)
class UserData:
    """Say what the user knows the samples of a job as."""

    job: Job
    given_labels: Mapping[str, str] = field(default_factory=dict)  # of --new_labels, by source

    @cached_property
    def sources(self) -> tuple[str, ...]:
        """Return the source of each sample [s]."""
        return (*self.job.dataset.sources, *self.job.dataset.test_sources)

    @cached_property
    def table(self) -> GivenRows | None:
        """Return the table whose rows the samples are, or None."""
        config = self.job.config
        has_own_reader = is_published_data(config.dataset_name) or config.dataset_name == "arrays"
        if not config.dataset_path or has_own_reader or self.has_files:
            return None
        from decentralized.extras.checked.given_rows import find_given_rows

        return find_given_rows(config, self.sources[0])

    @cached_property
    def has_files(self) -> bool:
        """Return whether each sample is a file."""
        folder = self.job.config.dataset_path
        return bool(folder) and (Path(str(folder)).expanduser() / self.sources[0]).is_file()

    @cached_property
    def checked_parts(self) -> dict[str, str]:
        """Return the part of each checked sample, by its source. Picked ones belong to the training."""
        data = self.job.dataset
        if data.checks is None:
            return {}
        parts = {source: "train" for source in self.sources if source in data.checks.cheap_labels}
        parts |= {data.sources[i]: "val" for i in self.job.val_ids.tolist()}
        parts |= dict.fromkeys(data.test_sources, "test")
        return dict.fromkeys(parts, "train") if data.checks.are_picked else parts

    @cached_property
    def labels(self) -> dict[str, str]:
        """Return the label that the user has given each sample, by its source."""
        return {**self.filed_labels, **self.given_labels}

    @cached_property
    def filed_labels(self) -> dict[str, str]:
        """Return the label of each sample in the user's files, by its source. A checked one may have none."""
        job, data = self.job, self.job.dataset
        sources, labels_s = self.sources, list_labels(job)
        if job.corruption or job.config.new_labels:
            read = load_data(job.config)
            sources = (*read.sources, *read.test_sources)
            labels_s = torch.cat([read.targets_n, read.test_targets_m]).numpy()
        elif job.corrections is not None:
            sources, labels_s = job.corrections.sources, job.corrections.old_labels_s
        labels = {source: data.task.names[c] for source, c in zip(sources, labels_s.tolist(), strict=True)}
        cheap_labels = data.checks.cheap_labels if data.checks else {}
        return labels | {source: cheap_labels.get(source) or "" for source in (*self.checked_parts, *cheap_labels)}

    @cached_property
    def typed_labels(self) -> dict[str, str]:
        """Return the same as the user's table spells them, also for rows that are no samples."""
        return self.table.list_labels() if self.table and self.table.label else self.filed_labels

    @cached_property
    def spellings(self) -> dict[str, str]:
        """Return the commonest spelling of each class in the user's table, such as 01 for the class 1."""
        labels = self.filed_labels.items()
        pairs = Counter((name, self.typed_labels.get(source, name)) for source, name in labels if name)
        return dict(pair for pair, _ in reversed(pairs.most_common()))

    @property
    def unused_checks(self) -> Mapping[str, tuple[str, str]]:
        """Return the label and the part of each checked row that is no sample, by its source."""
        return self.job.dataset.checks.unused if self.job.dataset.checks else {}

    @cached_property
    def left_out(self) -> frozenset[str]:
        """Return the sources that the user's sheet has removed."""
        return frozenset(self.job.dataset.checks.left_out if self.job.dataset.checks else ())

    @cached_property
    def removers(self) -> dict[str, str]:
        """Return which of the user's files has removed a row, by its source."""
        removers = dict.fromkeys(self.left_out, "your sheet")
        if corrections := self.job.corrections:
            removers |= {corrections.sources[i]: "your corrections" for i in np.flatnonzero(corrections.is_left_out_s)}
        return removers

    def spell(self, name: str) -> str:
        """Return a class as the user writes it."""
        return self.spellings.get(name, name)

    def show_samples(self, places_k: np.ndarray) -> dict[str, list[str]]:
        """Return the columns by which a person recognizes some samples: cells of the table, or paths and texts."""
        sources, data = [self.sources[place] for place in places_k], self.job.dataset
        if self.table:
            return self.table.show_rows(sources, [column["name"] for column in data.reading.get("columns", ())])
        columns = {}
        if self.has_files:
            folder = Path(str(self.job.config.dataset_path)).expanduser()
            columns["path"] = [str(folder / source) for source in sources]
        if not data.pictures:
            contents = data.kind.describe(data, torch.cat([data.inputs_n, data.test_inputs_m])[places_k])
            columns |= {"content": contents} if any(contents) else {}
        return columns
