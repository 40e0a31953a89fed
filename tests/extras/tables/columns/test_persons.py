"""Columns that name persons are no inputs, and a person or a copied row is on one side of a drawn split."""

import numpy as np
import pandas as pd
import pytest

from decentralized.data.core.holdout import validation_split
from decentralized.extras.tables.columns.column_file import format_file
from decentralized.extras.tables.columns.person_words import is_headed_as_person, is_spelled_as_person
from decentralized.utils.config.new_run import check_new_data
from decentralized.utils.errors import UsageError
from tests.extras.tables.columns.made_up import get_kinds, has_note, make_people, read

SYLLABLES = [first + second for first in ("Ko", "Vu", "Zi", "Ba", "Te", "Ny") for second in "dlmnprstvx"]
UNKNOWN_NAMES = [f"{one}a {one}ulo" for one in SYLLABLES]
WHO = np.repeat(np.arange(60), 5)


def make_visits(name, ids=UNKNOWN_NAMES, noise=0.1):
    """Return five visits of each of 60 persons. With much noise, the visits of one person are not alike."""
    draw = np.random.default_rng(0)
    measured = draw.normal(size=(60, 4))[WHO] + draw.normal(0, noise, (300, 4))
    visits = pd.DataFrame(measured.round(2), columns=list("abcd"))
    return visits.assign(**{name: np.array(ids)[WHO]}, outcome=draw.integers(0, 2, 60)[WHO])


def list_parts(data):
    """Return the training, validation and test rows of a file, each as a sorted list."""
    parts = [[data.sources[i] for i in ids] for ids in validation_split(data, 0.1, seed=3)]
    return [sorted(int(source.rpartition(" ")[2]) - 2 for source in part) for part in (*parts, data.test_sources)]


def count_divided(data, unit_R):
    """Count the persons or originals that have rows in several parts."""
    parts = [set(unit_R[rows]) for rows in list_parts(data)]
    return sum(map(len, parts)) - len(set.union(*parts))


# ---- words


@pytest.mark.parametrize("name", [
    "Patient Name", "Nachname", "Patientenname", "prénom", "nom du patient", "Apellidos", "nazwisko", "ФИО",
    "姓名", "성명", "doctor", "speaker", "id_paciente", "Kundennummer", "Versicherten-Nr.", "患者编号",
    "unique_patient_id", "PatientGUID", "pt_id", "driver_id", "emp_id", "CustNo", "patient_hash", "owner_name",
])  # fmt: skip
def test_a_header_says_that_words_are_persons(name):
    assert is_headed_as_person(name, SYLLABLES[:8], is_text=True)


@pytest.mark.parametrize(("name", "cells"), [
    ("drug_name", SYLLABLES), ("Modellname", SYLLABLES), ("subject", SYLLABLES[:8]), ("patient_type", SYLLABLES),
    ("telephone", ["yes", "none"]), ("phone", ["Pixel", "Galaxy", "Nokia", "Moto", "Xperia"]),
    ("patient", ["in", "out"]), ("name", SYLLABLES), ("patient_group_id", SYLLABLES),
    *((name, list("0123456789")) for name in ("patients", "n_patients", "num_customers", "nombre", "doctor", "phone")),
])  # fmt: skip
def test_other_headers_do_not(name, cells):
    assert not is_headed_as_person(name, cells, is_text=not cells[0].isdigit())


@pytest.mark.parametrize("cells", [
    ["x@y.org"], ["Anna Adler"], ["MÜLLER, Kurt", "Öz, Ayşe", "Ek, Ulf"], ["Dr. Vux", "Dr. Zim"], ["+49 170 1234567"],
    ["(212) 555-0100"], ["0664/1234567"], ["078-05-1120"], ["王伟", "李娜", "张秀英", "刘洋", "欧阳锋"],
    ["Ольга", "Иван", "Пётр", "Зоя", "Анна"], [f"patient {k}" for k in range(8)],
    ["Sipho Nkosi", "Amara Diallo", "Tendai Moyo", "Nia Keita"],
])  # fmt: skip
def test_cells_are_persons_under_any_header(cells):
    assert is_spelled_as_person("x7", cells)


@pytest.mark.parametrize(("name", "cells"), [
    ("x7", ["New York", "San Jose", "Santa Clara", "St. Paul", "Charlotte", "Boston"]), ("x7", ["min", "max"]),
    ("x7", ["10000 - 19999", "0 - 9999"]), ("x7", ["Mr.", "Mrs.", "Dr."]), ("brand", ["Hugo Boss", "Paul Smith"]),
    ("x7", ["Jan", "Feb", "Mar", "Apr", "May"]), ("x7", ["北京", "上海", "广州", "深圳", "郑州"]),
    ("ean", ["04006381338"]),
])  # fmt: skip
def test_other_cells_are_not(name, cells):
    assert not is_spelled_as_person(name, cells)


# ---- persons


@pytest.mark.fast_cases(3)
@pytest.mark.parametrize(("name", "ids"), [
    ("name", [f"{given} {one}ulo" for given in ("Anna", "Omar") for one in SYLLABLES[:30]]),
    ("patient_id", range(1000, 1060)),
    ("id", range(60)),
    ("x7", [f"{one}@mail.org" for one in SYLLABLES]),
    ("x7", [f"+4917012345{k:02}" for k in range(60)]),
    ("USUBJID", [f"P{k}" for k in range(60)]),
    ("case_no", range(60)),
    ("passenger", range(100, 160)),
], ids=["names", "header", "id", "mail", "phone", "code", "case", "no count"])  # fmt: skip
def test_a_person_is_no_input_and_on_one_side(tmp_path, name, ids):
    visits = make_visits(name, ids).assign(admitted=WHO + 0.5, income=WHO * 7919 % 1009)
    data = read(tmp_path, visits)
    assert [one["name"] for one in data.reading["columns"]] == [*"abcd", "admitted", "income"]
    assert count_divided(data, WHO) == 0 and has_note(data, f"rows with the same {name} stay on one side")
    assert not has_note(data, "too good")


def test_all_names_of_a_person_are_left_out_and_what_describes_one_stays(tmp_path):
    visits = make_visits("id", range(60)).assign(
        Vorname=np.array(SYLLABLES)[WHO % 9], patient=np.array(SYLLABLES)[WHO], x9=np.array(SYLLABLES)[WHO % 25],
        x10=150 + WHO * 7 % 41, doctor=np.resize(SYLLABLES[:7], 300),
    )  # fmt: skip
    data = read(tmp_path, visits)
    assert [one["name"] for one in data.reading["columns"]] == [*"abcd", "x9", "x10"]
    assert count_divided(data, WHO) == 0


def test_flags_and_further_constant_columns_do_not_move_the_persons(tmp_path):
    visits = make_visits("patient")
    data = read(tmp_path, visits)
    (tmp_path / "columns.txt").write_bytes(format_file(data.description))
    choices = {"group_column": "patient"}, {"ignore_columns": ("patient", "a")}, {"columns": tmp_path / "columns.txt"}
    for flags in choices:
        assert list_parts(read(tmp_path, visits, **flags)) == list_parts(data)
    assert list_parts(read(tmp_path, visits.assign(**dict.fromkeys("efghijklm", 1)))) == list_parts(data)


def test_a_declared_column_is_an_ordinary_category(tmp_path):
    data = read(tmp_path, make_visits("patient"), category_columns=("patient",))
    assert get_kinds(data)["patient"] == "category" and data.group_n is None
    assert has_note(data, "test rows have the same patient as a training row")


def test_a_given_test_set_stays_and_only_the_validation_set_is_drawn_by_person(tmp_path):
    data = read(tmp_path, make_visits("patient").assign(split=np.resize(["train", "train", "test"], 300)))
    train, val, test = list_parts(data)
    assert test == list(range(2, 300, 3)) and set(WHO[train]).isdisjoint(WHO[val])
    assert has_note(data, "100 test rows have the same patient")


def test_a_few_second_visits_stay_with_the_first_and_hardly_move_other_rows(tmp_path):
    people = make_people(300).assign(patient_id=range(300), weight=np.random.default_rng(1).normal(70, 9, 300))
    again = pd.concat([people, people[:20].assign(weight=lambda rows: rows.weight + 1)])
    data = read(tmp_path, again)
    assert count_divided(data, again.patient_id.to_numpy()) == 0
    assert len(set(list_parts(read(tmp_path, people))[2]) - set(list_parts(data)[2])) < 10


@pytest.mark.parametrize("flags", [{"owner_column": "device"}, {"label_column": "device"}])
def test_a_person_who_is_an_owner_or_a_class_is_trained_on(tmp_path, flags):
    data = read(tmp_path, make_visits("patient").assign(device=np.array(SYLLABLES)[WHO]), **flags)
    assert len(set(WHO[list_parts(data)[0]])) == 60 and get_kinds(data)["patient"] == "left out"


DRINKS = ["Flat White", "Iced Latte", "Green Tea", "Hot Chocolate", "Bloody Mary", "Cold Brew", "Apple Juice"]


@pytest.mark.fast_cases(4)
@pytest.mark.parametrize(("name", "cells"), [
    ("product", DRINKS), ("sku", [f"AB{k:03}" for k in range(60)]), ("machine_id", range(60)), ("n_child", range(7)),
    ("name", SYLLABLES), ("movieId", range(100, 160)), ("futime", range(1000, 1060)), ("no_of_guest", range(60)),
    ("passenger", range(7)), ("employee", range(1, 12)), ("study_id", range(3)),
    ("name", ["Claw hammer", "Wood saw", "Tape measure", "Spirit level", "Hex key", "Paint brush"]),
])  # fmt: skip
def test_things_and_counts_are_no_persons_although_their_rows_are_alike(tmp_path, name, cells):
    visits = make_visits(name, np.resize(cells, 60))
    data = read(tmp_path, visits.assign(age=np.arange(300) % 47))
    assert get_kinds(data)[name] != "left out" and data.group_n is None and not has_note(data, "the same", "side")
    check_new_data(data.notes)


@pytest.mark.parametrize("cells", [DRINKS, UNKNOWN_NAMES], ids=["few", "many"])
def test_the_user_decides_on_cells_that_only_look_like_full_names(tmp_path, cells):
    visits = make_visits("name", np.resize(cells, 60))
    with pytest.raises(UsageError, match="'name' may name persons.*--group_column.*--category_columns"):
        check_new_data(read(tmp_path, visits).notes)
    for flags in {"group_column": "name"}, {"ignore_columns": ("name",)}:
        persons = read(tmp_path, visits, **flags)
        check_new_data(persons.notes)
        assert count_divided(persons, WHO % len(cells)) == 0
    products = read(tmp_path, visits, category_columns=("name",))
    check_new_data(products.notes)
    assert get_kinds(products)["name"] == "category" and not has_note(products, "the same name")


@pytest.mark.parametrize("name", ["subject", "patient_no", "guest_id"])
def test_small_numbers_are_persons_under_a_header_that_cannot_count(tmp_path, name):
    data = read(tmp_path, make_visits(name, np.arange(60) % 10))
    assert get_kinds(data)[name] == "left out" and count_divided(data, WHO % 10) == 0


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize(("name", "cells"), [
    ("study_id", range(1000, 1060)),
    ("Nom", [", ".join(one.upper().split()) for one in UNKNOWN_NAMES]),
    ("StudyID", [f"S-{k:03}" for k in range(60)]), ("record_id", range(60)),
])  # fmt: skip
def test_rare_full_names_and_the_ids_of_a_study_are_persons(tmp_path, name, cells):
    data = read(tmp_path, make_visits(name, np.resize(cells, 60), noise=10))
    assert get_kinds(data)[name] == "left out" and count_divided(data, WHO % len(cells)) == 0


def test_few_rare_full_names_are_persons_if_each_has_one_age(tmp_path):
    data = read(tmp_path, make_visits("name", np.resize(UNKNOWN_NAMES[:20], 60)).assign(age=20 + WHO % 20))
    assert get_kinds(data)["name"] == "left out" and count_divided(data, WHO % 20) == 0
    check_new_data(data.notes)


def test_the_studies_of_one_patient_stay_together(tmp_path):
    data = read(tmp_path, make_visits("patient_id", range(60)).assign(study_id=np.arange(300) // 2))
    assert get_kinds(data)["study_id"] == "left out" and count_divided(data, WHO) == 0


# ---- copies


def make_loans(rows):
    draw = np.random.default_rng(0)
    loans = {name: draw.integers(0, 40, rows) for name in "abc"} | {"purpose": draw.choice(SYLLABLES[:25], rows)}
    return pd.DataFrame(loans).assign(outcome=draw.integers(0, 2, rows))


@pytest.mark.parametrize("original_R", [np.repeat(np.arange(100), 6), np.arange(330) % 300], ids=["all", "some"])
def test_copied_rows_are_on_one_side_even_under_new_numbers(tmp_path, original_R):
    data = read(tmp_path, make_loans(300).iloc[original_R].assign(id=range(len(original_R))))
    assert count_divided(data, original_R) == 0 and has_note(data, "copies stay on the side of their original")
    assert len(data.reading["columns"]) == 4 and abs(len(data.test_sources) / len(original_R) - 0.2) < 0.02


def test_copies_join_the_groups_that_have_them(tmp_path):
    visits = make_visits("patient")
    copied = pd.concat([visits, visits[:100].assign(patient=lambda rows: rows.patient + "s")])
    assert count_divided(read(tmp_path, copied, group_column="patient"), np.arange(400) % 300) == 0


@pytest.mark.parametrize("encode", [pd.DataFrame, pd.get_dummies])
def test_rows_that_are_equal_by_chance_are_drawn_one_by_one(tmp_path, encode):
    rows = encode(pd.DataFrame(np.random.default_rng(0).choice(list("uvwxyz"), (400, 3)), columns=list("abc")))
    data = read(tmp_path, rows.assign(outcome=np.arange(400) % 2))
    assert count_divided(data, rows.groupby(list(rows)).ngroup().to_numpy()) > 30 and not has_note(data, "copies")


def test_a_constant_empty_or_ignored_column_does_not_move_the_split(tmp_path):
    loans = make_loans(120)
    parts = list_parts(read(tmp_path, loans))
    assert list_parts(read(tmp_path, loans.assign(year=2024, source="web", comment=np.nan))) == parts
    assert list_parts(read(tmp_path, loans.assign(year=2024), ignore_columns=("a", "purpose", "year"))) == parts
