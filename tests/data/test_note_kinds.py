"""Notes are picked by their kind, whatever their words are, and the cache keeps the kind."""

import pandas as pd

from decentralized.data.dataset_loader import load_dataset
from decentralized.extras.tables.columns.row_sources import Source, match_sources
from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.table_files import read_table
from decentralized.utils.process.notes import Note, NoteKind, get_fact, get_kind


def test_notes_on_a_file_have_their_kinds(tmp_path):
    file = tmp_path / "rows.csv"
    file.write_bytes("Gr\xf6\xdfen;\nx;label\n1;a\n2;b\n3;a\n".encode())
    table = name_table(read_table(file), ["label"])
    assert list(map(get_kind, table.notes)) == [NoteKind.SEPARATOR, NoteKind.NOT_READ]

    notes = (Note("other words", NoteKind.SEPARATOR), "in words that once hid a note")
    source = Source(type(table)(**vars(table) | {"notes": notes}), "rows.csv")
    assert match_sources([source], ["label"])[1] == ["rows.csv: in words that once hid a note"]


def test_the_cache_keeps_kinds_and_facts(tmp_path):
    pd.DataFrame({"x": range(40), "z": [0.5, 1.5] * 20, "label": "a"}).to_csv(tmp_path / "rows.csv", index=False)
    read, cached = (load_dataset("table", tmp_path / "rows.csv", cache_dir=tmp_path / "cache") for _ in range(2))
    assert len(list((tmp_path / "cache").glob("*.safetensors"))) == 1
    assert NoteKind.ONE_CLASS in map(get_kind, cached.notes)
    for describe in (str, get_kind, get_fact):
        assert list(map(describe, cached.notes)) == list(map(describe, read.notes))
