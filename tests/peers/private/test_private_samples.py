"""One person changes no other person's sample, no row or file causes an error, and predict reads files alike."""

import contextlib
import csv
import io
import json
import math
import os
import random
from collections import Counter
from dataclasses import replace
from decimal import Decimal

import numpy as np
import pandas as pd
import pytest
from PIL import Image

from decentralized.data.core.kinds import describe_samples
from decentralized.data.readers.image_files import decode_images
from decentralized.extras.tables.feature_table import decode_rows
from decentralized.extras.texts.text_dataset import decode_texts
from decentralized.peers.private import private_samples
from decentralized.peers.private.codebook import Codebook, CodedColumn
from decentralized.peers.private.private_cells import read_number
from decentralized.peers.private.private_rows import BrokenTable
from decentralized.peers.private.private_samples import describe_form, is_test_person, read_private_samples
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError

CLASSES = ["no", "yes"]
DOSE = CodedColumn("dose", "number", 0, 5000, unit="mg", missing=["-999"])
CITY = CodedColumn("city", "category", values=["Köln", "NA", "1"])
ROWS = Codebook([DOSE, CITY], "label", CLASSES)
PERSONS = replace(ROWS, group="patient")
TABLE = Config(dataset_name="table")
TEXT = Config(dataset_name="text", context=12)
IMAGES = Config(dataset_name="imagefolder", image_size=4)
NAMES = ["patient", "dose", "city", "text", "label"]
ODD_CELLS = [
    "", "NA", "1,234", "1.234", "1.234,5", "7 kg", "15%", "inf", "1e999", "9" * 5000, "-999", "١٢", "1.e", '"', '"a',
    'a"b"', '"a\nb"', "\r", '"\r"x\r', "\0", "Köln\0", "\ufeff", "\u0a05\u0100", "\u2028", ",", ";;;;;;", "label",
]  # fmt: skip
ODD_BYTES = [b"\xff\xfe", b"\x81", b"\xc3", b"\0", b"\x00\xd8", b"\xf6", b'"', b"[" * 5000, b"\x1a"]


def read(path, config=TABLE, codebook=None, secret=b"secret"):
    return read_private_samples(config, path, describe_form(config, codebook), codebook, CLASSES, secret)


def list_persons(samples):
    """Count the persons, each as the sorted inputs, labels and parts of its samples, bit for bit."""
    samples_by_person = {}
    for k, person in enumerate(samples.person_n):
        sample = samples.inputs_n[k].numpy().tobytes(), int(samples.labels_n[k]), bool(samples.is_test_n[k])
        samples_by_person.setdefault(person, []).append(sample)
    return Counter(tuple(sorted(own_samples)) for own_samples in samples_by_person.values())


def check_neighbours(without, with_person):
    """Assert that the second data set is the first, with one more person at most."""
    before, after = list_persons(without), list_persons(with_person)
    assert not before - after
    assert (after - before).total() <= 1


def make_row(rng, patient):
    dose = rng.choice(["1.234", "2.500", "850", "", str(rng.randrange(9000))])
    return [patient, dose, rng.choice(["Köln", "NA", "1.0", "Bonn"]), rng.choice(["dry", "wet"]), rng.choice(CLASSES)]


def make_odd_row(rng):
    row = make_row(rng, "new")
    row[rng.randrange(1, len(row))] = rng.choice(ODD_CELLS)
    return row


def make_image(rng, mode="RGB", size=(6, 5), kind="PNG"):
    content = io.BytesIO()
    Image.frombytes(mode, size, rng.randbytes(4 * size[0] * size[1])).save(content, kind)
    return content.getvalue()


def write_files(folder, contents):
    for name, content in contents.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content if isinstance(content, bytes) else content.encode())
    return folder


def write_table(folder, content, name="rows.csv"):
    return write_files(folder, {name: content}) / name


# ---- one person changes no other ---------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("has_groups", [False, True])
@pytest.mark.parametrize("kind", ["table", "text"])
@pytest.mark.parametrize(("suffix", "separator", "encoding", "end"), [
    (".csv", ",", "utf-8", "\n"), (".csv", ";", "cp1252", "\r\n"), (".csv", ";", "utf-16-le", "\r\n"),
    (".csv", ",", "utf-16-be", "\r"), (".jsonl", "", "utf-8", "\n"),
])  # fmt: skip
def test_a_damaged_line_changes_no_other_person(tmp_path, kind, has_groups, suffix, separator, encoding, end):
    rng = random.Random(0)
    config = TABLE if kind == "table" else replace(TEXT, group_column="patient" if has_groups else None)
    codebook = (PERSONS if has_groups else ROWS) if kind == "table" else None

    def encode(row):
        text = separator.join(row) if separator else json.dumps(dict(zip(NAMES, row, strict=True)), ensure_ascii=False)
        return text.encode(encoding, errors="replace")

    def read_lines(lines):
        mark = "\ufeff".encode(encoding) if "16" in encoding else b""
        content = mark + end.encode(encoding).join([encode(NAMES), *lines] if separator else lines)
        return read(write_table(tmp_path, content, f"rows{suffix}"), config, codebook)

    lines = [encode(make_row(rng, f"p{rng.randrange(12)}")) for _ in range(30)]
    without = read_lines(lines)
    assert len(without.sources) == 30 and 0 < without.is_test_n.sum() < 30
    for _ in range(30):
        changed_lines = list(lines)
        for _ in range(3 if has_groups else 1):
            line = encode(make_odd_row(rng))
            if rng.random() < 0.3:
                damage = rng.choice(ODD_BYTES) * (2 if "16" in encoding else 1)  # UTF-16 has pairs of bytes
                line = line[:-8] + damage + line[-8:]
            changed_lines.insert(rng.choice([0, 15, len(changed_lines)]), line)
        with contextlib.suppress(BrokenTable):  # two stray quotation marks enclose other rows
            check_neighbours(without, read_lines(changed_lines))


def test_removing_a_row_changes_no_other_even_among_identical_rows(tmp_path):
    lines = ["dose,city,label", *["1,NA,no"] * 12, *(f"{dose},1,yes" for dose in range(20))]
    whole = read(write_table(tmp_path, "\n".join(lines)), codebook=ROWS)
    assert len(set(whole.person_n)) == 32 and 0 < whole.is_test_n[:12].sum() < 12
    for place in (1, 6, 12, 13):
        fewer = read(write_table(tmp_path, "\n".join(lines[:place] + lines[place + 1 :])), codebook=ROWS)
        check_neighbours(fewer, whole)
        assert fewer.digest != whole.digest


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_no_cell_of_a_valid_file_poses_as_further_rows(tmp_path, encoding, end):
    rows = [["patient", "dose", "city", "label", "note"], *([f"p{k}", k, "1", "yes", 'a "note"'] for k in range(9))]

    def read_rows(table_rows):
        text = io.StringIO()
        csv.writer(text, lineterminator=end).writerows(table_rows)
        return read(write_table(tmp_path, text.getvalue().encode(encoding)), codebook=PERSONS)

    fake_lines = "".join(f"{end}p{k},5,1,no,x" for k in range(20)) + end
    shifted_by_a_byte = "".join(chr(ord(letter) << 8) for letter in fake_lines)
    without = read_rows(rows)
    for note in (fake_lines, f'"{fake_lines}"', f'",{fake_lines},"'):
        with pytest.raises(BrokenTable, match="line 2: .*other persons' rows"):
            read_rows([rows[0], ["new", 1, "1", "no", note], *rows[1:]])
    samples = read_rows([rows[0], ["new", 1, "1", "no", shifted_by_a_byte], *rows[1:]])
    assert len(samples.sources) == 10
    check_neighbours(without, samples)


def test_an_overlong_cell_is_empty_and_a_rounded_identifier_is_noted(tmp_path):
    marks = "a" + "\u0301" * 100_000 + "\u0316" * 100_000  # normalizing these would take minutes
    lines = ["patient,dose,city,label", f"p1,1,{marks},yes", f"{marks},1,1,yes", "1.2345678901234568e+17,1,1,no"]
    samples = read(write_table(tmp_path, "\n".join(lines)), codebook=PERSONS)
    assert len(samples.sources) == 2
    assert any("over 1,000 letters: 2" in note for note in samples.notes)
    assert any("may be rounded" in note for note in samples.notes)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (b"17;1;1;no;", b"17,0;1;1;no;"),
        (b"-17;1;1;no;", b"-17.00;1;1;no;"),
        (b"M\xc3\xbc;1;1;no;", b"M\xc3\xbc;1;1;no;\xc3"),
    ],
)
def test_other_cells_do_not_split_a_person(tmp_path, first, second):
    content = b"\n".join([b"patient;dose;city;label;note", first, second])
    assert read(write_table(tmp_path, content), codebook=PERSONS).person_n.tolist() == [0, 0]


@pytest.mark.parametrize(("first", "second"), [(b"1", b"1,000"), (b"1", b"1.000"), (b"\x8da", b"\x8fa")])
def test_different_identifiers_stay_different_persons(tmp_path, first, second):
    content = b"patient;dose;city;label\n%b;1;1;no\n%b;1;1;no" % (first, second)
    assert read(write_table(tmp_path, content), codebook=PERSONS).person_n.tolist() == [0, 1]


@pytest.mark.slow
def test_identifiers_of_parquet_lose_nothing_and_a_broken_table_is_not_left_out(tmp_path):
    binary_ids = [number.to_bytes(16) for number in range(300)]
    decimal_ids = [Decimal(f"{10**17 + number}.0000") for number in range(300)]
    for ids in (binary_ids, decimal_ids):
        pd.DataFrame({"patient": ids, "dose": 1, "city": "1", "label": "no"}).to_parquet(tmp_path / "a.parquet")
        assert len(set(read(tmp_path, codebook=PERSONS).person_n)) == 300
    (tmp_path / "b.parquet").write_bytes(b"broken")
    with pytest.raises(UsageError, match="b.parquet cannot be read"):
        read(tmp_path, codebook=PERSONS)


def test_three_decimals_change_no_label_and_no_category(tmp_path):
    plain, with_decimals = (f"dose,city,label\n5,{one},{one}\n" for one in ("1", "1.000"))
    assert len({read(write_table(tmp_path, text), codebook=ROWS).digest for text in (plain, with_decimals)}) == 1


def test_a_placeholder_names_no_person(tmp_path):
    lines = ["patient,dose,city,label", *(f"{patient},1,1,no" for patient in ("p1", "None", "-", "unknown"))]
    assert read(write_table(tmp_path, "\n".join(lines)), codebook=PERSONS).sources == ("rows.csv, line 2",)


def test_an_unquoted_carriage_return_does_not_split_a_record(tmp_path):
    text = 'patient,dose,city,label,note,more\np1,1,1,no,a\rb,"\np2,1,1,no,,\np3,1,1,no,,\n"\np4,1,1,no,,\n'
    with pytest.raises(BrokenTable, match="line 2: .*other persons' rows"):
        read(write_table(tmp_path, text.encode()), codebook=PERSONS)


def test_the_first_line_of_json_lines_decides_nothing(tmp_path):
    good_line = b'{"dose": 1, "city": "1", "label": "yes"}\n'
    for first_line in (b"\xff\xfe{}\n", json.dumps({"\u0301" * 100_000 + "\u0316" * 100_000: 1}).encode() + b"\n"):
        content = first_line + 3 * (b"\xef\xbb\xbf" + good_line)
        assert len(read(write_table(tmp_path, content, "rows.jsonl"), codebook=ROWS).sources) == 3


def test_a_running_number_does_not_decide_the_part_and_a_repeated_row_is_noted(tmp_path):
    def read_doses(doses):
        lines = [f"{number},{dose},1,yes" for number, dose in enumerate(doses)]
        return read(write_table(tmp_path, "\n".join(["number,dose,city,label", *lines])), codebook=ROWS)

    assert read_doses(range(1, 40)).is_test_n.tolist() == read_doses(range(40)).is_test_n[1:].tolist()
    with_gap = read_doses([*map(float, range(40)), ""])  # as pandas writes whole numbers once one is missing
    assert with_gap.is_test_n[:40].tolist() == read_doses(range(40)).is_test_n.tolist()
    twice = read(write_table(tmp_path, "dose,city,label\n1,1,yes\n1,1,yes"), codebook=ROWS)
    assert any("rows that repeat another row" in note for note in twice.notes)


@pytest.mark.slow
@pytest.mark.parametrize("suffix", [".parquet", ".jsonl"])
def test_a_row_with_types_changes_no_other_person(tmp_path, suffix):
    rows = [[k // 2, [1.234, 2500, None][k % 3], ["Köln", "1"][k % 2], CLASSES[k % 2]] for k in range(20)]
    odd_rows = [[None, 1, "NA", "no"], [77, math.inf, None, "yes"], [0.5, 1e300, "x", "no"], [77, 2, "1", None]]
    if suffix != ".parquet":  # its columns have one type
        odd_rows += [["new", "1,5", 1, True], ["new", "#N/A", 1.5, "no"]]

    def read_rows(table_rows):
        frame = pd.DataFrame(table_rows, columns=["Patient", "DOSE", "city", "label"], dtype=object)
        file = tmp_path / f"rows{suffix}"
        if suffix == ".jsonl":
            frame.to_json(file, orient="records", lines=True)
        else:
            frame.to_parquet(file, index=False)
        return read(file, codebook=replace(PERSONS, columns=[replace(DOSE, mark=","), CITY]))

    without = read_rows(rows)
    assert without.inputs_n[:2, 0].tolist() == [[pytest.approx(1.234), 0, 1, 0, 0], [2500, 0, 0, 0, 1]]
    for row in odd_rows:
        check_neighbours(without, read_rows([row, *rows]))


def test_a_cell_of_parquet_that_python_cannot_hold_is_missing(tmp_path):
    import pyarrow as pa
    from pyarrow import parquet

    cities = pa.array([b"\xff", b"NA"]).view(pa.string())
    seen = pa.array([2**62, 0], pa.timestamp("us"))
    table = pa.table({"dose": [1, 2], "city": cities, "seen": seen, "label": [0, 1]})
    parquet.write_table(table, tmp_path / "a.parquet")
    assert read(tmp_path / "a.parquet", codebook=ROWS).inputs_n[:, 0].tolist() == [[1, 0, 0, 0, 0], [2, 0, 0, 1, 0]]


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "mkfifo"), reason="needs pipes and links")
@pytest.mark.parametrize(("config", "suffix"), [(TEXT, ".txt"), (IMAGES, ".png")])
def test_an_odd_file_changes_no_other(tmp_path, monkeypatch, config, suffix):
    monkeypatch.setattr(private_samples, "LARGEST_TEXT", 10**5)
    monkeypatch.setattr(private_samples, "LARGEST_IMAGE", 10**5)
    monkeypatch.setattr(Image, "MAX_IMAGE_PIXELS", 2000)
    rng = random.Random(0)
    contents = [make_image(rng, "L") if config is IMAGES else f"text {k}" for k in range(20)]
    write_files(tmp_path, {f"{CLASSES[k % 2]}/{k}{suffix}": content for k, content in enumerate(contents)})
    without = read(tmp_path, config)
    assert len(without.sources) == 20 and not without.notes

    odd_contents = [b"", b"\0\x81", b"a" * 200_000, contents[0], make_image(rng)[:60], "text,label\nhello,no\n"]
    odd_contents += [make_image(rng, mode) for mode in ("RGBA", "I;16", "1")]
    odd_contents += [make_image(rng, "F", kind="TIFF"), make_image(rng, size=(1, 3000)), make_image(rng, size=(70, 70))]
    odd_names = [f"no/!{suffix}", f"maybe/a{suffix}", f"a{suffix}", f"test/yes/a{suffix}", "no/a.csv", "no/a.xlsx"]
    for name in odd_names:
        for content in odd_contents:
            check_neighbours(without, read(write_files(tmp_path, {name: content}), config))
        (tmp_path / name).unlink()

    odd_file = tmp_path / "no" / f"!{suffix}"
    for target in ("nowhere", odd_file, tmp_path, tmp_path / "yes", tmp_path.parent, None):
        if target is None:
            os.mkfifo(odd_file)
        else:
            odd_file.symlink_to(target)
        samples = read(tmp_path, config)
        odd_file.unlink()
        assert samples.digest == without.digest and "left out" in samples.notes[0]


def test_a_row_of_a_manifest_changes_no_other_person(tmp_path):
    rng = random.Random(0)
    write_files(tmp_path, {f"all/{k}.png": make_image(rng) for k in range(10)})
    lines = [f"all/{k}.png,{CLASSES[k % 2]},p{k // 2},train" for k in range(10)]

    def read_lines(table_lines):
        write_table(tmp_path, "\n".join(["file,labels,patient,split", *table_lines]), "manifest.csv")
        return read(tmp_path, replace(IMAGES, group_column="patient"))

    without = read_lines(lines)
    assert without.person_n.tolist() == [0, 0, 1, 1, 2, 2, 3, 3, 4, 4]
    assert without.sources[0] == "all/0.png" and "split is not obeyed" in without.notes[0]
    for file, count in [("all/0.png", 1), (".\\all\\1.png", 1), ("lost.png", 0), ("../a.png", 0), ("", 0), ("all", 0)]:
        samples = read_lines([f"{file},no,new,test"] * 2 + lines)
        check_neighbours(without, samples)
        assert len(samples.sources) == 10 + count


def test_a_table_in_a_folder_changes_no_other(tmp_path):
    write_files(tmp_path, {"train.csv": "dose,city,label\n1,NA,no\n", "b/2.csv": "label;city;dose\nyes;1;2,5\n"})
    without = read(tmp_path, codebook=ROWS)
    assert without.sources == ("b/2.csv, line 2", "train.csv, line 2") and "not obeyed" in without.notes[0]
    write_files(tmp_path, {"a.csv": "dose,label\n1,no\n", "a.pdf": ""})
    samples = read(tmp_path, codebook=ROWS)
    assert samples.digest == without.digest
    assert any("cannot be read: 1, such as a.csv (a.csv has no column city" in note for note in samples.notes)


def test_persons_are_told_apart_by_their_spelling(tmp_path):
    lines = [f"{patient},1,NA,no" for patient in ("17", "17.0", "017", "p1", "P1", "Jörg", "Jo\u0308rg")]
    samples = read(write_table(tmp_path, "\n".join(["patient,dose,city,label", *lines])), codebook=PERSONS)
    assert samples.person_n.tolist() == [0, 0, 1, 2, 3, 4, 4]
    assert "spelled almost alike: 2, such as '017' beside '17'" in samples.notes[0]


def test_the_coin_follows_the_secret_and_tests_a_fifth():
    first, second = ([is_test_person(str(k), secret) for k in range(4000)] for secret in (b"a", b"b"))
    assert np.mean(first) == pytest.approx(0.2, abs=0.02)
    assert np.mean(np.logical_and(first, second)) == pytest.approx(0.04, abs=0.01)


# ---- cells, notes and errors -------------------------------------------------------------------------------------


@pytest.mark.parametrize(("cell", "separator", "changes", "expected"), [
    ("1,5", ",", {}, 1.5), ("0.345", ";", {}, 0.345), ("1.234,5 mg", ",", {}, 1234.5), ("<5", ",", {}, 5),
    ("1.234", ",", {}, 1.234), ("1.234", ";", {}, 1234), ("1,234", ";", {}, 1.234), ("1,234", "\t", {}, 1234),
    ("1.234", ";", {"mark": "."}, 1.234), ("1.234", ";", {"high": 5}, 1.234), ("1.234", ",", {"low": 100}, 1234),
    ("1,200", ",", {"high": 1000}, 1000), (1.234, "", {"mark": ","}, 1.234), ("-3", ",", {}, 0), ("1E3", ",", {}, 1000),
    ("15%", ",", {"unit": "", "high": 1}, 0.15), ("15%", ",", {"unit": ""}, 15), ("True", ",", {}, 1),
    ("7 g", ",", {}, math.nan), ("-999.0", ",", {}, math.nan), ("1e999", ",", {}, math.nan), ("x", ",", {}, math.nan),
])  # fmt: skip
def test_a_number_is_read_from_its_cell_alone(cell, separator, changes, expected):
    value, _ = read_number(cell, separator, replace(DOSE, **changes), frozenset({"-999"}))
    assert value == pytest.approx(expected, nan_ok=True)


def test_notes_count_all_that_was_changed(tmp_path):
    text = (
        "An export\n\nLabel;other;CITY;Dose;patient\n YES ;;köln;1.200; a\n1,0;;Bonn;9000;a\nno;;;much;b\n"
        'maybe;;1;1;c\nno;;1;1;NA\nno;"two\nlines;1;1;d\nno;1\n'
    )
    samples = read(write_table(tmp_path, text.encode("cp1252")), codebook=PERSONS)
    assert samples.inputs_n[:, 0].nan_to_num(-1).tolist() == [[1200, 0, 1, 0, 0], [5000, 0, 0, 0, 0], [-1, 1, 0, 0, 0]]
    assert samples.labels_n.tolist() == [1, 1, 0] and samples.person_n.tolist() == [0, 0, 1]
    expected_notes = [
        "more or fewer cells than the header: 2, such as rows.csv, line 10",
        "a quotation mark is not closed: 1, such as rows.csv, line 9",
        "not one of the classes: 1, such as 'maybe' (rows.csv, line 7)",
        "no person in patient: 1, such as rows.csv, line 8",
        "read as thousands because the codebook gives no notation: 1, such as '1.200'",
        "cut to the range from 0 to 5000: 1, such as '9000'",
        "not numbers: 1, such as 'much'",
        "does not list them: 1, such as 'Bonn'",
    ]
    for note, expected in zip(samples.notes, expected_notes, strict=True):
        assert expected in note


@pytest.mark.parametrize(("name", "text", "message"), [
    ("a.csv", "dose;label\n1;no\n", "has no column city"),
    ("a.csv", "dose,city,dose,label\n", "has the column 'dose' twice"),
    ("a.csv", "", "has no column label, dose, city"),
    ("a.csv", "dose,city,label\n1,NA,ill\n", "no usable sample: .* not one of the classes: 1, such as 'ill'"),
    ("a.arff", "", "save it as CSV, JSON Lines or Parquet"),
    ("a.xlsx", "", "save it as CSV, JSON Lines or Parquet"),
    ("a.tsv", "", "save it as CSV, JSON Lines or Parquet"),
    ("a.csv", "dose\tcity\tlabel\n1\t1\tno\n", "commas or semicolons"),
    ("a.parquet", "broken", "cannot be read"),
])  # fmt: skip
def test_errors_come_from_the_header_or_the_whole_file(tmp_path, name, text, message):
    with pytest.raises(UsageError, match=message):
        read(write_table(tmp_path, text, name), codebook=ROWS)


def test_flags_that_need_the_data_are_refused(tmp_path):
    with pytest.raises(UsageError, match="--group_column needs a table that lists the images"):
        read(tmp_path, replace(IMAGES, group_column="patient"))
    with pytest.raises(UsageError, match="add --image_size"):
        describe_form(replace(IMAGES, image_size=None), None)
    with pytest.raises(UsageError, match="learned from private texts"):
        describe_form(replace(TEXT, tokenizer="bpe"), None)


def test_texts_are_no_longer_than_the_network_reads(monkeypatch):
    monkeypatch.setattr(private_samples, "read_settings", lambda *_: {"max_position_embeddings": 14})
    assert describe_form(replace(TEXT, model="hf:a/b"), None).shape == (10,)


# ---- predict reads new files alike -------------------------------------------------------------------------------


def check_like_predict(samples, form, decode, files):
    stored_reading = json.loads(json.dumps(form.reading))
    _, inputs = decode([str(file) for file in files], describe_samples(form.shape, stored_reading))
    assert samples.inputs_n.shape[1:] == form.shape
    assert samples.inputs_n.dtype == inputs.dtype
    np.testing.assert_array_equal(samples.inputs_n.numpy(), inputs.numpy())


@pytest.mark.filterwarnings("ignore:.*read with a decimal comma")
@pytest.mark.parametrize("separator", [",", ";"])
def test_predict_reads_a_table_alike(tmp_path, separator):
    text = "label,City,dose\nno,KÖLN,12.5\nyes,NA,1.234 mg\nno,1.0,-999\nno,,n/a\nyes,?,4000\nno,1,-7\nno,1,6000\n"
    file = write_table(tmp_path, text if separator == "," else text.replace(",", ";").replace(".", ","))
    check_like_predict(read(file, codebook=ROWS), describe_form(TABLE, ROWS), decode_rows, [file])


def test_predict_reads_texts_alike(tmp_path):
    contents = {"a.csv": 'text,label\n" Hi, ""you"" ",no\na text of many tokens,yes\n', "no/a.txt": "Grüße\r\nb\r\n"}
    samples = read(write_files(tmp_path, contents), TEXT)
    check_like_predict(samples, describe_form(TEXT, None), decode_texts, [tmp_path / name for name in contents])


@pytest.mark.parametrize("fit", [None, "crop", "pad"])
def test_predict_reads_images_alike(tmp_path, fit):
    rng = random.Random(0)
    contents = {f"no/{k}.png": make_image(rng, mode) for k, mode in enumerate(["RGB", "L", "RGBA", "LA", "I;16"])}
    contents["yes/a.jpg"] = make_image(rng, size=(40, 30), kind="JPEG")
    config = replace(IMAGES, image_fit=fit)
    samples = read(write_files(tmp_path, contents), config)
    check_like_predict(samples, describe_form(config, None), decode_images, [tmp_path / name for name in contents])


# ---- rows and files that belong to nobody, or to others ------------------------------------------------------------


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("lines", [
    ['1;1;no;"sore', "2;1;no;fine", '3;1;yes;5"'],
    ['1;"1;no;sore', '3;1";yes;"a;b"'],
    ['1;1;no;"pasted', "2;1;no;fine", '";one cell too many'],
    ['1;1";no;"pasted', "2;1;no;fine", '"'],
])  # fmt: skip
def test_a_cell_whose_lines_could_be_rows_is_refused(tmp_path, lines, end):
    write_table(tmp_path, end.join(["dose;city;label;note", "9;1;no;", *lines]))
    with pytest.raises(UsageError, match="rows.csv, line 3: .*JSON Lines or Parquet"):
        read(tmp_path, codebook=ROWS)


def test_other_line_breaks_and_stray_marks_are_read(tmp_path):
    text = 'text,label\n"Hello\n\nit hurts\nbye",no\n"stray,no\nplain,no\n"a, b",yes\n'
    assert read(write_table(tmp_path, text), TEXT).sources == tuple(f"rows.csv, line {k}" for k in (2, 7, 8))


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_names_of_columns_may_have_line_breaks(tmp_path, end):
    path = write_table(tmp_path, end.join(['dose;"seen\nby; at\nward";city;label', "5;x;1;no", "7;y;1;yes"]))
    assert read(path, codebook=ROWS).inputs_n[:, 0, 0].tolist() == [5, 7]


@pytest.mark.parametrize("run", ["", "old/first/"])
def test_the_files_of_earlier_runs_are_no_samples(tmp_path, run):
    table = "text,label\nsore,no\n"
    write_files(tmp_path, {"results/lab.csv": table, f"{run}copies.csv": table, f"{run}stage1/config.json": "{}"})
    samples = read(tmp_path, TEXT)
    assert samples.sources == ("results/lab.csv, line 2",) and "earlier runs" in samples.notes[-1]


def test_codes_and_constant_columns_are_only_warned_of(tmp_path):
    lines = [f"{dose},Köln,no" for dose in (*range(20), 999, -999)]
    samples = read(write_table(tmp_path, "\n".join(["dose,city,label", *lines])), codebook=ROWS)
    assert samples.inputs_n[20, 0].tolist() == [999, 0, 1, 0, 0]
    facts = [note.split(": ")[1] for note in samples.notes]
    assert facts == ["999 in dose is read as a number", "your rows do not differ in city"]
