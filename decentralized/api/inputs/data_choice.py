"""Choose the reader for the samples of a program, as recognition does for files."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pandas as pd
from PIL import Image

from decentralized.api.inputs.given_parts import LABELS, Gathered, get_shape, list_objects
from decentralized.api.inputs.held_data import HeldData
from decentralized.api.inputs.sample_records import choose_fields
from decentralized.api.inputs.user_frames import collect_frames
from decentralized.api.inputs.user_media import Clips, Pictures, find_media
from decentralized.api.inputs.user_series import TimeSeries, has_series
from decentralized.api.inputs.user_texts import Texts, has_texts
from decentralized.data.readers.audio import RATE

READERS = ("table", "text", "imagefolder", "audiofolder", "timeseries")


def hold_data(gathered: Gathered, flags: Mapping[str, Any], given: list[str] | None = None) -> HeldData | None:
    """Return the samples for the reader of their kind, or for that which ``dataset_name`` names; None for arrays.
    ``given``: the columns of the DataFrame that a model was trained on."""
    name = flags.get("dataset_name") if flags.get("dataset_name") in READERS else None
    if name in (None, Pictures.reader, Clips.reader):
        lists = [list_objects(part.inputs) for part in gathered.parts]
        items = [one for items in lists for one in items or ()] if all(lists) else None
        media = {Pictures.reader: Pictures, Clips.reader: Clips}.get(name or "") or find_media(items)
        if media is not None:
            return media(gathered, flags.get("sample_rate") or RATE)
    if name == Texts.reader or name is None and has_texts(gathered, flags):
        return Texts(gathered)
    if name == TimeSeries.reader or name is None and has_series(gathered, flags):
        return TimeSeries(gathered)
    return collect_frames(gathered, given)


def unpack_column(gathered: Gathered, flags: Mapping[str, Any]) -> Gathered:
    """Return the inputs and labels of a DataFrame that has images in a column, or nothing but paths of files or arrays
    beside its labels and owners; other data as they are."""
    first = gathered.parts[0]
    if not isinstance(first.inputs, pd.DataFrame) or first.file is not None or flags.get("text_column"):
        return gathered
    named = {*LABELS, *(str(flags.get(flag)).lower() for flag in ("label_column", "owner_column"))}
    others = {name: one for name, one in first.inputs.items() if str(name).lower() not in named}
    found = [name for name, one in others.items() if isinstance(one.iloc[0], Image.Image)]
    if len(others) == 1 and (items := list_objects(*others.values())):
        found = list(others) if get_shape(items[0]) or find_media(items) else found
    if not found or any(found[0] not in getattr(part.inputs, "columns", ()) for part in gathered.parts):
        return gathered
    parts, notes = [], list(gathered.notes)
    for part in gathered.parts:
        fields = {str(name): list(column) for name, column in part.inputs.items()}
        fields |= {} if part.labels is None else {"label": part.labels}
        chosen = choose_fields(fields, flags, notes, large=list(map(str, found)))
        owners = part.owners if chosen.owners is None else chosen.owners
        parts.append(replace(part, inputs=chosen.inputs, labels=chosen.labels, owners=owners))
    return Gathered(parts, list(dict.fromkeys(notes)))
