"""Write the results of a check of labels into the folder of its run, for the command, ``Run`` and real owners."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pandas as pd

from decentralized.labels.earlier_corrections import list_corrections
from decentralized.labels.label_listing import RECORDED, format_cell, record_check
from decentralized.labels.review_images import locate_images, read_shown_samples
from decentralized.labels.sample_record import SampleRecord
from decentralized.storage.cleaned_columns import BY_MODEL
from decentralized.storage.cleaned_files import write_sparing_edits
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.visualization.drawing.thumbnails import SIDE, draw_thumbnails
from decentralized.visualization.spreadsheet import encode_table

MOST_REVIEWED = 300  # samples in the report: their pictures take up to half of a page's bytes
SHEET_SIDE = 200  # pixels of an image in label_check.png


def write_results(
    check: SampleRecord, table: pd.DataFrame, has_plots: bool = True, has_review: bool = False
) -> dict[str, Any]:
    """Write label_check.csv, label_check.json and, of images and sequences, label_check.png. Return the record.
    ``has_review``: the report lets the user choose corrections."""
    folder = RunFolder(check.run.folder)
    record = record_check(check, table.head(len(check.ids_m)).drop(columns=BY_MODEL, errors="ignore"))
    if has_review:
        record["review"] = record_review(check, table)
    rows = [list(map(format_cell, row)) for row in table.itertuples(index=False)]
    write_sparing_edits(folder.label_table_path, encode_table([list(table.columns), *rows]))
    write_json(folder.label_check_path, record)
    if has_plots and not any(suspect["content"] for suspect in record["suspects"]):
        from decentralized.visualization.plots.suspect_sheet import SHOWN, plot_suspects

        inputs_k = read_shown_samples(check, check.order_m[:SHOWN], SHEET_SIDE)
        plot_suspects(inputs_k, record["suspects"][:SHOWN], folder.label_check_path.with_suffix(".png"))
    return record


def record_review(check: SampleRecord, table: pd.DataFrame) -> dict[str, Any]:
    """Return the samples that the report offers for review, and the run's corrections of all other samples."""
    data, is_wrong_m = check.run.job.dataset, check.judgement.is_wrong_m
    places_k = check.order_m[: min(max(RECORDED, int(check.is_first_m.sum())), MOST_REVIEWED)]
    inputs_k = check.take_inputs(places_k)
    contents = data.kind.describe(data, inputs_k)
    has_pictures = data.pictures or not (data.vocabulary or any(contents))
    pictures = draw_thumbnails(read_shown_samples(check, places_k, SIDE)) if has_pictures else [""] * len(places_k)
    files = locate_images(check, places_k)

    twin_labels = find_twin_labels(check, table)
    samples = []
    for k, row in enumerate(table.head(len(places_k)).to_dict("records")):
        sample = {name: format_cell(row[name]) for name in ("part", "sample", "source", "owner", "label", "suggested")}
        sample["original"] = format_cell(row.get("original", row["label"]))
        shown = {"probability": row["probability"], "content": contents[k], "picture": pictures[k]}
        shown["twin_labels"] = twin_labels.get(places_k[k], [])
        if file := files[k]:
            shown["link"] = link_file(file, check.run.folder)
        if "predicted" in row:
            shown["predicted"] = format_cell(row["predicted"])
        samples.append(sample | shown | {"is_wrong": bool(is_wrong_m[places_k[k]])})
    return {
        "kind": data.task.kind,
        "names": list(data.task.names),
        "samples": samples,
        "earlier": list_corrections(table.iloc[len(places_k) :]),
    }


def link_file(file: Path, folder: Path) -> str:
    """Return the address of a file for a page in this folder."""
    try:
        return "./" + quote(os.fsencode(Path(os.path.relpath(file.resolve(), folder.resolve())).as_posix()))
    except ValueError:  # they are on different drives
        return file.resolve().as_uri()


def find_twin_labels(check: SampleRecord, table: pd.DataFrame) -> dict[int, list[str]]:
    """Return, for the place of each sample in a conflict, the other labels that equal samples have."""
    row_m = check.order_m.argsort()  # the table is in the order of suspicion
    twin_labels = {}
    for places_k in check.conflicts:
        labels = [format_cell(label) for label in table["label"].iloc[row_m[places_k]]]
        distinct_labels = set(labels)
        for place, label in zip(places_k, labels, strict=True):
            twin_labels[place] = sorted(distinct_labels - {label})
    return twin_labels
