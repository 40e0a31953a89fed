"""Training, validation and test samples that the user gives mean the same in every form of data."""

import numpy as np
import pandas as pd
import pytest
from PIL import Image

import decentralized as dl
from decentralized.data.dataset_loader import load_dataset
from decentralized.utils.config.new_run import check_new_data
from decentralized.utils.errors import UsageError

pytestmark = pytest.mark.filterwarnings("ignore:.*(scores overfit them|same prediction|guessing|unreliable)")

PARTS = np.array(["train"] * 39 + ["val"] * 9 + ["test"] * 12, dtype=object)
LABELS = np.array(["ant", "bee", "cat"] * 20)
PIXELS = np.random.default_rng(0).integers(0, 256, (60, 64), dtype=np.uint8)
WITH_COLUMN = ["table", "texts", "pixels", "label table", "table frame", "texts frame"]
FORMS = ["arrays", *WITH_COLUMN, "folders", "images", "strings"]


def make_data(form, folder, parts):
    """Return the same 60 samples in one of the FORMS."""
    images = [Image.fromarray(pixels.reshape(8, 8)) for pixels in PIXELS]
    texts = [f"we saw the {label} on day {k}" for k, label in enumerate(LABELS)]
    objects = {"arrays": list(PIXELS / 255), "images": images, "strings": texts}
    if form in objects:
        rows = {part: np.flatnonzero(parts == part) for part in dict.fromkeys(parts)}
        return {part: ([objects[form][k] for k in ids], LABELS[ids]) for part, ids in rows.items()}
    if form in ("folders", "label table"):
        for k, image in enumerate(images):
            place = folder / parts[k] / LABELS[k] if form == "folders" else folder
            place.mkdir(parents=True, exist_ok=True)
            image.save(place / f"image{k}.png")
    if form == "folders":
        return folder
    columns = {
        "table": {"height": PIXELS[:, 0] / 7, "width": PIXELS[:, 1] / 7},
        "texts": {"text": texts},
        "pixels": {f"pixel{k}": column for k, column in enumerate(PIXELS.T)},
        "label table": {"file": [f"image{k}.png" for k in range(60)]},
    }
    frame = pd.DataFrame({**columns[form.removesuffix(" frame")], "label": LABELS, "split": parts})
    if form.endswith("frame"):
        return frame
    folder.mkdir(exist_ok=True)
    frame.to_csv(folder / "rows.csv", index=False)
    return folder if form == "label table" else folder / "rows.csv"


@pytest.fixture
def train(tmp_path):
    def train_form(form, parts=PARTS, **flags):
        is_text = form.startswith(("texts", "strings"))
        flags |= {"model": "transformer", "layers": 1, "width": 8} if is_text else {"model": "linear"}
        data = make_data(form, tmp_path / "data", parts)
        return dl.train(data, workers=1, epochs=1, results_dir=tmp_path / "results", plots=False, **flags)

    return train_form


def change_cells(rows, word):
    parts = PARTS.copy()
    parts[rows] = word
    return parts


@pytest.mark.fast_cases(3)
@pytest.mark.parametrize("form", FORMS)
def test_three_parts_are_used_as_given_and_the_advice_fits(train, form, capsys):
    run = train(form, val_fraction=0.4)
    with pytest.warns(UserWarning, match="only 9 validation samples.*add samples to your validation set"):
        run.scores("el2n")
    output = capsys.readouterr().err
    assert "39 training, 9 validation and 12 test samples" in output
    assert "val_fraction has no effect" in output
    assert "decide the scores" not in output


@pytest.mark.ci_every(3)
@pytest.mark.fast_cases(3)
@pytest.mark.parametrize("second", ["val", "test"])
@pytest.mark.parametrize("form", FORMS)
def test_one_line_says_what_two_parts_are_used_for(train, form, second, capsys):
    train(form, change_cells(slice(39, None), second)).scores("el2n")
    output = capsys.readouterr().err
    [line] = [line for line in output.splitlines() if "decide the scores" in line]
    assert "judge the result" in line and "give train, val and test" in line
    if second == "val" and form in ("table", "table frame", "pixels"):
        assert "21 validation" in output and "the validation labels decide" in line
    else:
        assert "21 test samples" in output and "training labels decide" in line


@pytest.mark.parametrize("rows,word", [([5, 6], "external"), (slice(5, 39), "trian"), ([5], "x")])
@pytest.mark.parametrize("form", WITH_COLUMN)
def test_a_cell_that_is_no_part_is_refused(train, form, rows, word):
    place = "row 5" if form.endswith("frame") else "rows.csv, line 7"
    with pytest.raises(UsageError, match=f"{place}: '{word}' in the column 'split' is not train, val or test"):
        train(form, change_cells(rows, word))


@pytest.mark.parametrize("name,form", [("table", "table"), ("text", "texts"), ("imagefolder", "label table")])
def test_other_cells_do_not_stop_a_run(tmp_path, name, form):
    def read(folder, parts):
        data = load_dataset(name, str(make_data(form, tmp_path / folder, parts)))
        check_new_data(data.notes)
        return data

    assert read("empty", change_cells([5], "")).val_n.sum() == 9
    assert read("no parts", np.array(["test", "control", "other"] * 20)).val_n is None


@pytest.mark.parametrize("name,form", [("table", "table"), ("text", "texts")])
def test_an_ignored_column_may_have_further_parts(tmp_path, name, form):
    path = make_data(form, tmp_path / "data", change_cells([5, 6], "external"))
    check_new_data(load_dataset(name, path, ignore_columns=("split",)).notes)


def test_the_classes_that_validation_lacks_are_named(train):
    run = train("table", change_cells((PARTS == "val") & (LABELS != "bee"), "train"))
    with pytest.warns(UserWarning, match="the validation set lacks the classes ant, cat, whose samples get low"):
        run.scores("if")
