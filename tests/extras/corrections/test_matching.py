"""A file of corrections finds its samples, also after a spreadsheet has saved it, or is refused in one line."""

from __future__ import annotations

import dataclasses
import math

import pytest
import torch

from decentralized.data.core.arrays import Arrays, Owners
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.multilabel import Multilabel
from decentralized.data.tasks.regression import Regression
from decentralized.extras.corrections.corrected_data import apply_corrections
from decentralized.extras.corrections.correction_file import read_corrections
from decentralized.extras.corrections.matching import match_corrections
from decentralized.utils.errors import UsageError

SOURCES = ("a/café.png", "=1+1.png", 'b/"x";y,z.png', "007", "t/0.png", "t/1.png")  # the last two are test samples
HEAD = "source,label,suggested,leave_out\n"


def make_data(task, targets, sources=SOURCES) -> Arrays:
    inputs = torch.arange(6.0).view(6, 1, 1)
    return Arrays(inputs[:4], targets[:4], inputs[4:], targets[4:], task, sources=sources[:4], test_sources=sources[4:])


def make_classes(names=("cat", "dog"), sources=SOURCES) -> Arrays:
    return make_data(Classification(names), torch.tensor([0, 1, 0, 1, 0, 1]), sources)


def make_values(*columns) -> Arrays:
    values = torch.tensor(columns).T
    task = Regression.of([f"y{c}" for c in range(len(columns))], values[:4])
    return make_data(task, torch.stack([values, values[:4].nanmean(0).expand_as(values)], 1))


@pytest.fixture
def correct(tmp_path):
    """Return a function that applies the text of a file to data."""

    def apply(data: Arrays, text: str, encoding: str = "utf-8") -> Arrays:
        (tmp_path / "c.csv").write_bytes(text.encode(encoding))
        return apply_corrections(data, match_corrections(read_corrections(str(tmp_path / "c.csv")), data))

    return apply


def list_labels(data: Arrays) -> list:
    return torch.cat([data.targets_n, data.test_targets_m]).tolist()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "cp1252", "utf-16"])
@pytest.mark.parametrize("separator", [",", ";", "\t"])
@pytest.mark.filterwarnings("ignore:.* is not Unicode")
def test_a_file_survives_a_spreadsheet(correct, separator, encoding):
    rows = [
        "Source|Label|Suggested|Leave out|my note", "a/café.png|cat|Dog||blurred", "'=1+1.png|dog|cat||",
        '"b/""x"";y,z.png"|cat|dog|FALSE|', "7|dog|cat||", "t/0.png|cat|cat|TRUE|", "t/1.png|dog|cat||",
    ]  # fmt: skip
    data = make_classes()
    corrected = correct(data, "\r\n".join(rows).replace("|", separator), encoding)
    assert list_labels(corrected) == [1, 0, 1, 0, 0]
    assert corrected.test_sources == ("t/1.png",) and corrected.test_inputs_m.flatten().tolist() == [5]
    assert corrected.notes == ("corrections: 5 relabelled and 1 left out (in the test set: 1 and 1)",)
    assert list_labels(data) == [0, 1, 0, 1, 0, 1]


@pytest.mark.parametrize(("names", "old", "new"), [
    (("01", "02"), "1", "2"), (("1", "2"), "1.0", "2,0"), (("False", "True"), "FALSE", "WAHR"),
    (("0.5", "1.5"), "0,5", "1,50"), (("-", "+"), "'-", "+"), (("1", "01"), "1", "01"), (("é", "ü"), "Ã©", "Ã¼"),
])  # fmt: skip
def test_classes_are_found_as_a_spreadsheet_spells_them(correct, names, old, new):
    assert list_labels(correct(make_classes(names), f"source;label;suggested\nt/0.png;{old};{new}"))[4] == 1


@pytest.mark.parametrize("rows", ["", "007,dog,dog,\n", "007,dog,,no\n"])
def test_rows_without_a_change_keep_the_label(correct, rows):
    assert list_labels(correct(make_classes(), HEAD + rows)) == [0, 1, 0, 1, 0, 1]


def test_part_and_sample_are_ids_or_the_index_of_a_program(correct):
    text = "part,sample,label,suggested\nval,1.0,dog,cat\ntest,0,cat,dog\n"
    assert list_labels(correct(make_classes(), text)) == [0, 0, 0, 1, 1, 1]
    rows = "row 9", "row 0", "row 7", "row 1", "test row 0", "test row 1"
    assert list_labels(correct(make_classes(sources=rows), text)) == [0, 1, 0, 0, 1, 1]


@pytest.mark.parametrize(("text", "message"), [
    (HEAD + "gone.png,cat,cat,", "line 2: no sample is called 'gone.png'"),
    (HEAD + "a/caf?.png,cat,dog,", "save the file as CSV UTF-8"),
    (HEAD + "007,dog,dog,\n007,cat,dog,\nx,,,", r"line 3: .* is 'dog' in the data, not 'cat'.*\(2 of 3 rows"),
    (HEAD + "007,dog,fox,", "'fox' is not a class of the data: choose from cat, dog"),
    (HEAD + "007,dog,dog,perhaps", "leave_out is 'perhaps'"),
    (HEAD + "007,dog,cat,\n007,dog,dog,yes", "line 3: line 2 corrects '007' differently"),
    (HEAD + "t/0.png,cat,,yes\nt/1.png,dog,,yes", "all test samples"),
    (HEAD + ",dog,cat,", "names no sample"),
    ("part,sample,label,suggested\ntrain,4,cat,dog", "no sample is called 'train 4'"),
    ("source,label\n007,dog", "no column 'suggested'"),
    ("sample,label,suggested\n1,dog,cat", "names no samples"),
    ("", "no column"),
])  # fmt: skip
def test_what_does_not_fit_is_refused(correct, text, message):
    with pytest.raises(UsageError, match=message):
        correct(make_classes(), text)


def test_a_name_of_two_samples_is_refused_only_where_it_matters(correct):
    data = make_classes(sources=("row 1", "row 1", "row 1", "row 2", "row 3", "row 4"))
    assert list_labels(correct(data, HEAD + "row 1,cat,cat,\nrow 1,dog,cat,")) == [0, 0, 0, 1, 0, 1]
    with pytest.raises(UsageError, match="names 2 samples"):
        correct(data, HEAD + "row 1,cat,dog,")


def test_owners_of_test_samples_stay_with_them(correct):
    owners = Owners(torch.tensor([0, 0, 1, 1]), ("a", "b"), test_owner_m=torch.tensor([0, 1]))
    data = dataclasses.replace(make_classes(), owners=owners, test_owners=("a", "b"), raw_test_inputs=torch.arange(2))
    corrected = correct(data, HEAD + "t/0.png,cat,,x")
    assert corrected.test_owners == ("b",)
    assert corrected.owners.test_owner_m.tolist() == corrected.raw_test_inputs.tolist() == [1]


def test_multi_label_targets_keep_what_is_unknown(correct):
    targets = torch.tensor([[1, 0, 255], [0, 0, 255], [1, 1, 0], [1, 0, 1], [0, 0, 0], [0, 1, 0]], dtype=torch.uint8)
    data = make_data(Multilabel(["a", "b; c", "d"]), targets)
    corrected = correct(data, HEAD + "a/café.png,a,b; c,\n=1+1.png,,d;A,\n007,d; a,,")
    assert list_labels(corrected)[:4] == [[0, 1, 255], [1, 0, 1], [1, 1, 0], [0, 0, 0]]
    with pytest.raises(UsageError, match="'e' is not a class"):
        correct(data, HEAD + "007,a; d,a; e,")


@pytest.mark.parametrize("rows", [
    "007,4000.0,4.125,\nt/0.png,1.2345678e-05,1.2345678e-05,",
    "007;4000;4,125;\nt/0.png;1,23457E-05;1,23457E-05;",
    '007,"4,000",4.125,',
])  # fmt: skip
def test_values_are_corrected_and_standardized_anew(correct, rows):
    data = make_values([1.0, 2.0, 2.875, 4000.0, 1.2345678e-05, 6.0])
    corrected = correct(data, (HEAD.replace(",", ";") if ";" in rows else HEAD) + rows)
    assert corrected.targets_n[:, 0, 0].tolist() == [1.0, 2.0, 2.875, 4.125]
    assert corrected.test_targets_m[0, 0] == data.test_targets_m[0, 0]
    assert corrected.task.mean_C == (2.5,) and corrected.test_targets_m[:, 1, 0].tolist() == [2.5, 2.5]


def test_several_values_and_doubtful_numbers(correct):
    data = make_values([1.0, 2.0, 3.0, 4.0, 5.0, 6.0], [1.0, 2.0, 3.0, math.nan, 5.0, 6.0])
    assert correct(data, HEAD + "007,4.0; ,-4.5; 7,").targets_n[3, 0].tolist() == [-4.5, 7]
    for new in ("1", "1; much", "; ", "1e99; 1"):
        with pytest.raises(UsageError, match="is not 2 numbers"):
            correct(data, HEAD + f"007,4.0; ,{new},")
    with pytest.raises(UsageError, match="decimals or thousands"):
        correct(make_values([1.0, 2.0, 3.0, 4.0, 5.0, 6.0]), "source;label;suggested\n007;4;1.234")


def test_samples_that_have_entered_or_left_the_test_set_cause_a_warning(correct):
    text = "part,source,label,suggested\ntest,a/café.png,cat,dog\nval,007,dog,cat\ntrain,t/1.png,dog,cat\n"
    with pytest.warns(UserWarning, match="2 of 3 samples have entered or left the test set .* check a new run"):
        corrected = correct(make_classes(), text)
    assert list_labels(corrected) == [1, 1, 0, 0, 0, 0]
