"""Real owners give ``--checked_labels`` to their own training, and their suggestions to the next one."""

import pandas as pd
import pytest

from decentralized.extras.checked.refit import checked_correction
from tests.command import load
from tests.extras.checked.cheap_tables import check_rows, find_rows, make_animals, read_csv
from tests.peers.teams import SmallTeam

FLAGS = "--model linear --epochs 8 --local_steps 4 --lr 0.1 --optimizer sgd"
ANIMALS = [make_animals(240, seed) for seed in range(3)]

pytestmark = pytest.mark.slow


def make_team(folder):
    """Return a team whose first owner has a column of checked labels, the second a sheet, and the third none."""
    team = SmallTeam(folder, [check_rows(*ANIMALS[0]), ANIMALS[1][0], ANIMALS[2][0].assign(label=ANIMALS[2][1])], FLAGS)
    sheet = {"source": [f"graz.csv, line {row + 2}" for row in range(120)], "checked": ANIMALS[1][1][:120]}
    pd.DataFrame(sheet).to_csv(folder / "sheet.csv", index=False)
    team.own_flags = {0: {"checked_labels": "expert"}, 1: {"checked_labels": str(folder / "sheet.csv")}}
    return team


def test_each_owner_corrects_by_its_own_checks_and_the_next_training_gains(tmp_path):
    first = make_team(tmp_path / "first")
    messages = []
    first.finish("train", watch=lambda k, moment, place, sent, _: messages.extend(sent.values() if sent else ()))
    assert len(first.read_models()) == 1 and not list(tmp_path.rglob("refit*"))
    assert not any(word in bytes(message) for message in messages for word in (b"expert", b"sheet.csv"))
    for k, (_, true) in enumerate(ANIMALS[:2]):
        check = read_csv(first.runs[k].label_table_path)
        assert check.part.value_counts().to_dict() == {"train": 120, "val": 60, "test": 60}
        assert (check.suggested.str.removeprefix("'") == true[find_rows(check.source)]).mean() > 0.98
        assert len(read_csv(first.runs[k].cleaned_path)) == 240
    assert "wrong_counts" not in load(first.runs[2].label_check_path)

    (tmp_path / "first/sheet.csv").unlink()
    first.own_flags = {}
    first.finish("score")  # which needs neither the flag nor the sheet

    second = make_team(tmp_path / "second")
    for k in range(2):
        second.own_flags[k]["corrections"] = str(first.runs[k].label_table_path)
    second.finish("train")
    before, after = (load(team.runs[0].stage1.summary_path)["test_accuracy"] for team in (first, second))
    assert after > 0.95 and after > before + 0.03


@pytest.mark.parametrize("is_multilabel", [False, True])
def test_owners_train_on_exports_with_vectors_and_lists(tmp_path, is_multilabel):
    exports = []
    for table, true in ANIMALS[:2]:
        labels = [[name, "wild"] if is_multilabel and name == "ant" else [name] for name in true.tolist()]
        exports.append(pd.DataFrame({"vector": table[list("xyz")].to_numpy().tolist(), "label": labels}))
    team = SmallTeam(tmp_path, exports, FLAGS)
    team.finish("train")
    summary = load(team.runs[0].stage1.summary_path)
    assert summary["test_macro_auroc" if is_multilabel else "test_accuracy"] > 0.95


def test_an_owner_keeps_the_labels_of_a_class_that_its_checks_lack(tmp_path, capsys):
    table, true = ANIMALS[0]
    checked = check_rows(table, true)
    team = SmallTeam(tmp_path, [checked.assign(expert=checked.expert.where(true != "ant")), ANIMALS[1][0]], FLAGS)
    team.own_flags = {0: {"checked_labels": "expert"}}
    team.finish("train")
    assert set(read_csv(team.runs[0].label_table_path).query("label == 'ant'").suggested) == {"ant"}
    assert "".join(capsys.readouterr()).count("lack the class ant") == 1


def test_an_owner_corrects_a_fallback_class_that_its_checks_refute(tmp_path):
    table, true = ANIMALS[0]
    table = table.assign(label=table.label.where(table.label == true, "other"))
    team = SmallTeam(tmp_path, [check_rows(table, true), ANIMALS[1][0]], FLAGS)
    team.own_flags = {0: {"checked_labels": "expert"}}
    team.finish("train")
    assert (read_csv(team.runs[0].label_table_path).query("label == 'other'").suggested == "ant").mean() > 0.9


def test_the_folds_of_an_owner_keep_its_groups_whole(tmp_path, monkeypatch):
    draw, seen = checked_correction.draw_grouped_folds, []
    monkeypatch.setattr(checked_correction, "draw_grouped_folds", lambda *given: seen.append(given[1]) or draw(*given))
    tables = [table.assign(patient=table.index // 4) for table in (check_rows(*ANIMALS[0]), ANIMALS[1][0])]
    team = SmallTeam(tmp_path, tables, f"{FLAGS} --group_column patient")
    team.own_flags = {0: {"checked_labels": "expert"}}
    team.finish("train")
    assert seen[0].unique(return_counts=True)[1].tolist() == [4] * 15
