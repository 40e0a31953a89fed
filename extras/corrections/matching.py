"""Find the sample that each row of a file of corrections names, and check the row against the data.

Legend: n training and validation samples, m test samples, s = n + m: all of them, in this order.
"""

from __future__ import annotations

import warnings
from dataclasses import replace
from functools import cached_property

import numpy as np
import torch

from decentralized.data.core.applied_corrections import Corrections
from decentralized.data.core.arrays import Arrays
from decentralized.data.id_lists import parse_whole
from decentralized.data.labelling.sample_list import PARTS as FOLDER_PARTS
from decentralized.extras.corrections.caveats import advise_checked_labels, list_caveats
from decentralized.extras.corrections.correction_file import BadRow, CorrectionFile, CorrectionRow
from decentralized.extras.corrections.label_cells import LabelReader, NameIndex, make_label_reader, spell_loosely
from decentralized.extras.tables.files.notation import spell_value
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.wording import shortened

PARTS = ("train", "val", "test")
ROW_PREFIXES = ("row ", "test row ")  # of the sources of arrays and DataFrames; the program's own index follows


def match_corrections(file: CorrectionFile, data: Arrays) -> Corrections:
    """Return what the file does to the data. Raise :class:`UsageError` where a row matches no sample, has another old
    label than the data, or contradicts another row."""
    reader = make_label_reader(data.task, file)
    samples = SampleIndex(data)
    targets_s = torch.cat([data.targets_n, data.test_targets_m]).numpy()
    old_labels_s = targets_s[:, 0] if data.task.kind == "regression" else targets_s
    new_labels_s = old_labels_s.copy()
    is_left_out_s = np.zeros(len(old_labels_s), dtype=bool)

    first_lines: dict[int, int] = {}
    faults = []
    num_moved = 0
    skipped_tests = 0
    left_by_sheet = NameIndex(data.checks.left_out if data.checks else ())
    for row in file.rows:
        if left_by_sheet.find(row.source):
            continue
        try:
            places = samples.find(row)
            if is_checked_since(row, file, data, samples.sources.names[places[0]], old_labels_s[places[0]], reader):
                continue
            places = select_by_label(row, places, old_labels_s, reader)
            place = places[0]
            num_moved += samples.has_moved(row, places)
            if place >= samples.first_test and file.is_of_check and is_by_model(row, old_labels_s[place], reader):
                row = replace(row, suggested=row.label)  # which may be an earlier correction by a person
                skipped_tests += 1
            label = old_labels_s[place] if row.is_left_out else reader.read_new_label(row, old_labels_s[place])
            if not row.is_left_out and np.array_equal(label, old_labels_s[place], equal_nan=True):
                continue
            if len(places) > 1:
                raise BadRow(f"{name_sample(row)} names {len(places)} samples: give each a name or an index of its own")
            is_same = np.array_equal(label, new_labels_s[place], equal_nan=True)
            if place in first_lines and not (is_same and row.is_left_out == is_left_out_s[place]):
                raise BadRow(f"line {first_lines[place]} corrects {name_sample(row)} differently: remove one of them")
            first_lines.setdefault(place, row.line)
            new_labels_s[place] = label
            is_left_out_s[place] = row.is_left_out
        except BadRow as fault:
            faults.append(f"line {row.line}: {fault}")
    if faults:
        count = f" ({len(faults):,} of {len(file.rows):,} rows are refused)" if len(faults) > 1 else ""
        advice = f" {advice}." if (advice := advise_checked_labels(file, data)) else ""
        raise UsageError(f"{name_flag('corrections')} {file.path}, {faults[0]}{count}.{advice}")
    for caveat in list_caveats(file, data, num_moved):
        warnings.warn(f"--corrections {file.path}: {caveat}", stacklevel=2)
    sources = samples.sources.names
    return Corrections(sources, samples.first_test, old_labels_s, new_labels_s, is_left_out_s, skipped_tests)


def is_by_model(row: CorrectionRow, label: np.ndarray, reader: LabelReader) -> bool:
    """Return whether a row changes its label to what a model has suggested. A test on that would flatter the model."""
    if row.is_left_out or row.suggested == row.label:
        return False
    try:
        cells = row.suggested, row.model_suggested, row.label
        new, by_model, reviewed = (reader.read_new_label(replace(row, suggested=cell), label) for cell in cells)
    except BadRow:  # a person has written there
        return row.suggested == row.model_suggested
    return np.array_equal(new, by_model, equal_nan=True) and not np.array_equal(new, reviewed, equal_nan=True)


def is_checked_since(
    row: CorrectionRow, file: CorrectionFile, data: Arrays, source: str, label: np.ndarray, reader: LabelReader
) -> bool:
    """Return whether a person has checked a sample since a model made this row's suggestion. The person wins."""
    cheap_label = data.checks.cheap_labels.get(source) if data.checks else None
    if not file.is_of_check or row.is_left_out or not cheap_label or not NameIndex([cheap_label]).find(row.original):
        return False
    return not row.is_checked if file.is_cleaned else not reader.has_label(row, label)


def select_by_label(row: CorrectionRow, places: list[int], labels_s: np.ndarray, reader: LabelReader) -> list[int]:
    """Return the places whose sample has the old label of the row."""
    if row.is_removed and not row.original:  # a cleaned.csv has no label for what a sheet has left out
        return places
    old_rows = [row, replace(row, original=row.suggested)] if row.is_checked else [row]  # --checked_labels sets it
    fitting = [place for place in places if any(reader.has_label(old, labels_s[place]) for old in old_rows)]
    if not fitting:
        label = reader.format_label(labels_s[places[0]])
        raise BadRow(
            f"the label of {name_sample(row)} is {shortened(label)} in the data, not {shortened(row.original)}: keep "
            "the old label as it was, and write the new one under suggested"
        )
    return fitting


def name_sample(row: CorrectionRow) -> str:
    """Return the sample of a row for a message."""
    return shortened(row.source or f"{row.part} {row.sample}")


class SampleIndex:
    """Find samples by their source, or else by ``part`` and ``sample``."""

    def __init__(self, data: Arrays) -> None:
        self.sources = NameIndex((*data.sources, *data.test_sources))
        self.first_test = len(data.targets_n)

    @cached_property
    def _row_names(self) -> NameIndex | None:
        """Return the program's own index of arrays and DataFrames; None for other data, whose samples have numbers."""
        if not all(source.startswith(ROW_PREFIXES) for source in self.sources.names):
            return None
        return NameIndex(source.partition("row ")[2] for source in self.sources.names)

    @cached_property
    def _file_names(self) -> NameIndex:
        return NameIndex(spell_loosely(source).rpartition("/")[2] for source in self.sources.names)

    def _find_path(self, row: CorrectionRow) -> list[int]:
        """Return the places of the samples whose source is that of the row, but for more or fewer folders in front."""
        path = "/" + spell_loosely(row.source).removeprefix("./")
        namesakes = self._file_names.find(path.rpartition("/")[2])
        lengths = {}
        for place in namesakes:
            source = "/" + spell_loosely(self.sources.names[place])
            folder = path.removesuffix(source).rpartition("/")[2]
            is_other_part = FOLDER_PARTS.get(folder) in ("val", "test")  # which may number its files alike
            if source.endswith(path) or (path.endswith(source) and not is_other_part):
                lengths[place] = min(len(source), len(path))
        if namesakes and not lengths:
            raise BadRow(f"no sample is called {name_sample(row)}: the data have {self.sources.names[namesakes[0]]!r}")
        return [place for place in lengths if lengths[place] == max(lengths.values())]

    def find(self, row: CorrectionRow) -> list[int]:
        """Return the places of the samples that a row may mean. Raise :class:`BadRow` where there is none."""
        if row.source:
            places = self.sources.find(row.source) or self._find_path(row)
            places = self._select_part(row, places) or places  # other data may have moved it to another part
        elif row.sample and not row.part and self._row_names is not None:
            places = self._row_names.find(row.sample)
        elif row.part.lower() not in PARTS or not row.sample:
            raise BadRow("the row names no sample: write its source, or its part (train, val or test) and sample")
        elif self._row_names is not None:
            places = self._select_part(row, self._row_names.find(row.sample))
        else:
            places = self._select_part(row, self._find_number(row))
        if places:
            return places
        if "?" in row.source:  # what a spreadsheet writes for letters that its encoding lacks
            raise BadRow(f"no sample is called {name_sample(row)}: save the file as CSV UTF-8")
        raise BadRow(f"no sample is called {name_sample(row)}: use the data that were reviewed, or remove the row")

    def has_moved(self, row: CorrectionRow, places: list[int]) -> bool:
        """Return whether the row's sample was reviewed as a test sample and is none now, or the other way round."""
        return row.part.lower() in PARTS and not self._select_part(row, places)

    def _find_number(self, row: CorrectionRow) -> list[int]:
        """Return the place of a sample id, or of the number of a test sample."""
        number = parse_whole(spell_value(row.sample))
        if number is None or number < 0:
            return []
        place = number + (self.first_test if row.part.lower() == "test" else 0)
        return [place] if place < len(self.sources.names) else []

    def _select_part(self, row: CorrectionRow, places: list[int]) -> list[int]:
        """Return the places in the row's part. Training and validation count as one: the seed divides them."""
        is_test = row.part.lower() == "test"
        return [place for place in places if (place >= self.first_test) == is_test]
