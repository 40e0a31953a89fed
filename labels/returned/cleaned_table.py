"""Make cleaned.csv: the user's rows, with what the checks and the prunings have made of each.

Legend: s training, validation and test samples of the data set, in this order.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

import numpy as np

from decentralized.labels.returned.row_verdicts import judge_rows, list_corrected_labels, list_labels
from decentralized.labels.returned.user_rows import UserData
from decentralized.labels.sample_record import RowChange, Rule, SampleRecord
from decentralized.storage.cleaned_columns import ADDED, CALLED_WRONG, SUGGESTS, name_added_columns


def tabulate_cleaned(data: UserData, record: SampleRecord) -> Iterator[list[str]]:
    """Yield the header and the rows of the user's table, each with the added columns."""
    header, rows = read_user_rows(data)
    label = data.table.label if data.table and data.table.label else "label"
    columns = choose_columns(data, record)
    reserved = list(dict.fromkeys([*ADDED, *columns]))  # so that a later pruning gives them the same ending
    corrected_name, *names = name_added_columns(header, label, reserved)
    yield [*header, corrected_name, *(names[reserved.index(column)] for column in columns)]

    verdicts = list_verdicts(record, has_marks=CALLED_WRONG in columns)
    places = {source: place for place, source in enumerate(data.sources)}
    label_places = [k for k, name in enumerate(header) if name.strip() == label]
    unchanged = RowChange()
    for source, cells in rows:
        place = places.get(source, -1)
        if source in data.given_labels and label_places:
            cells[label_places[0]] = data.spell(data.given_labels[source])
        corrected, added = describe_label(data, source, verdicts[place] if place >= 0 else None)
        if place >= len(data.job.dataset.targets_n) and added[CALLED_WRONG] == "True":  # shows an edit of that label
            added["label_reason"] += f"{SUGGESTS}{corrected}"
        reason = "left out" if source in data.removers else (record.removals or {}).get(place, "")
        remover = data.removers.get(source) or record.changes.get(place, unchanged).removed_by
        added |= {"is_removed": str(bool(reason)), "removal_reason": reason, "removed_by": remover}
        yield [*cells, corrected, *(added[column] for column in columns)]


def choose_columns(data: UserData, record: SampleRecord) -> list[str]:
    """Return the added columns after the corrected label."""
    has_removals = record.removals is not None or bool(data.removers)
    has_verdicts = record.has_check or any(change.label_reason for change in record.changes.values())
    columns = list(ADDED if has_removals else ADDED[:2])
    if has_verdicts:
        columns += [CALLED_WRONG, "label_reason"]
    if has_removals:
        columns.append("removed_by")
    return columns


def list_verdicts(record: SampleRecord, has_marks: bool) -> list[RowChange]:
    """Return a verdict for each sample [s]. Among checked rows, one that went before any check has no label."""
    judged = judge_rows(record)
    labels_s, confidence_s = list_corrected_labels(record)
    pairs = zip(labels_s.tolist(), confidence_s.tolist(), strict=True)
    verdicts = [RowChange(label=c, probability=p) for c, p in pairs]
    for place, verdict in judged.items():
        if verdict.label is not None or (record.has_check and verdict.removal_reason):
            verdicts[place] = verdict
    if has_marks:
        for place in record.places_m[record.judgement.rule_m == Rule.SPARED].ravel():
            verdicts[place] = verdicts[place]._replace(probability=None)
    return verdicts


def describe_label(data: UserData, source: str, verdict: RowChange | None) -> tuple[str, dict[str, str]]:
    """Return the corrected label of a row, and its other cells on the label. A row that is no sample has no verdict."""
    is_checked = source in data.checked_parts or source in data.unused_checks
    probability = verdict.probability if verdict else None
    if is_checked:
        probability = 1.0
    cells = {
        "corrected_probability": "" if probability is None or math.isnan(probability) else f"{probability:.3f}",
        "is_checked": str(is_checked),
        CALLED_WRONG: "False",
        "label_reason": "",
    }
    if verdict is None:
        checked = data.unused_checks.get(source)
        return data.spell(checked[0]) if checked else data.typed_labels.get(source, ""), cells
    if verdict.label is None:
        return "", cells | {CALLED_WRONG: ""}

    suggested = data.job.dataset.task.names[verdict.label]
    is_changed = suggested != data.labels[source]
    is_restored = not is_changed and data.job.config.new_labels and not data.job.corruption  # by a second correction
    if verdict.label_reason and not is_restored:
        cells |= {CALLED_WRONG: "True", "label_reason": verdict.label_reason}
    elif is_changed and is_checked:
        cells["label_reason"] = "checked by a person"
    elif is_changed:
        cells["label_reason"] = "flipped on purpose" if data.job.corruption else "set by --corrections"
    is_as_typed = suggested == data.filed_labels[source]
    return data.typed_labels.get(source, "") if is_as_typed else data.spell(suggested), cells


def read_user_rows(data: UserData) -> tuple[list[str], list[tuple[str, list[str]]]]:
    """Return the header of the user's data, and the source and the cells of each row. Other data than tables are
    listed by their sources."""
    if data.table is None:
        columns = {"source": list(data.sources), **data.show_samples(np.arange(len(data.sources)))}
        pairs = zip(data.sources, list_labels(data.job), strict=True)
        columns["label"] = [data.labels[source] or data.job.dataset.task.names[c] for source, c in pairs]
        rows = [(cells[0], list(cells)) for cells in zip(*columns.values(), strict=True)]
        rows += [(source, [source, *[""] * (len(columns) - 1)]) for source in sorted(data.left_out)]
        return list(columns), rows
    return data.table.read_as_typed()
