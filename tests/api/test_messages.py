"""Messages of the Python API name keywords, and leave the user's own names as they are."""

import re
import warnings

import numpy as np
import pytest

import decentralized as dl
from decentralized.api.keywords import name_keywords, spell_message, spell_note
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.progress import say
from tests.api.small_data import QUICK, make_blobs, make_rows

NAMES = ["dose--mg", "--lr", "num_workers", "--mode", "--label_column", "a --no-scale b", "--weights"]


def advise(name):
    return f"'{name}' is odd: lower --num_workers, or try --no-scale or another --mode"


def give_command(path):
    return f"remove --resume, or run python main.py --config {path} --overwrite."


def make_named_rows():
    rows = make_rows()
    return rows.assign(**{name: rows.age * k % 7 for k, name in enumerate(NAMES, start=2)})


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
def test_only_the_flags_of_our_own_strings_become_keywords(name):
    message = advise(name)
    assert spell_message(message) == f"'{name}' is odd: lower workers, or try scale=False or another graph"
    assert spell_note(message) == f"'{name}' is odd: lower workers=, or try scale=False or another graph="
    assert spell_message(give_command(name)[:-1]) == (
        f"remove resume, or run python main.py --config {name} --overwrite"
    )


@pytest.mark.slow
def test_flags_are_keywords_only_within_the_api(capsys):
    with name_keywords():
        say(advise("x"))
        assert [name_flag(name) for name in ("lr", "no-scale", "mode")] == ["lr", "scale=False", "graph"]
    say(advise("x"))
    assert name_flag("mode") == "--mode"
    inside, outside = capsys.readouterr().err.splitlines()
    assert "--" not in inside
    assert outside == advise("x")


@pytest.mark.parametrize("path", ["run--a", "--lr", "a/--num_workers/num_workers", "my --lr run"])
@pytest.mark.slow
def test_paths_stay_as_they_are(path, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(UsageError, match=f"^{path} contains no run"):
        dl.open(path)
    with pytest.raises(UsageError, match=f"^unknown data set, file or folder '{path}'"):
        dl.train(path)
    with pytest.raises(UsageError, match=f"^cannot read keep_samples {path}: "):
        dl.train(make_blobs(), keep_samples=path, workers=2, **QUICK)


@pytest.mark.slow
@pytest.mark.parametrize("is_file", [False, True])
def test_columns_stay_as_they_are_beside_keywords(is_file, tmp_path):
    data = make_named_rows()
    if is_file:
        data.to_csv(tmp_path / "rows.csv", index=False)
        data = tmp_path / "rows.csv"
    with pytest.raises(UsageError) as caught:
        dl.train(data, label_column="--epochs", results_dir=tmp_path, **QUICK)
    assert str(caught.value).startswith("unknown label_column '--epochs'.")
    assert ", ".join(NAMES) in str(caught.value)
    with pytest.raises(UsageError, match=r"^lr is -1\.0: it must"):
        dl.train(data, lr=-1, results_dir=tmp_path, **QUICK)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always gives", "ignore:only 7 validation samples")
def test_notes_and_warnings_on_columns_keep_their_names(tmp_path, capsys):
    rows = make_named_rows().assign(**{"--epochs": 1, "site": np.resize(["--seed", "b"], 90)})
    ignored = ["--lr", "--weights"]
    run = dl.train(rows, ignore_columns=ignored, workers=2, results_dir=tmp_path, **QUICK | {"quiet": False})
    assert run.config["ignore_columns"] == ignored
    assert re.search("are left out: --epochs$", capsys.readouterr().err, re.MULTILINE)
    with pytest.raises(UsageError, match="--mode"):
        run.explain(rows.drop(columns="--mode")[:1], quiet=True)


@pytest.mark.slow
@pytest.mark.parametrize("flags, message", [
    ({"lr": "--seed"}, "argument lr: invalid number value: '--seed'"),
    ({"scale": "--x"}, "scale: '--x' must be True or False"),
    ({"graph": "--lr"}, "unknown graph '--lr'."),
    ({"workers": 0}, "workers is 0: it must"),
    ({"clients": 3}, "unknown keyword clients. Did you mean workers?"),
    ({"dirichlet": False, "partition": "dirichlet"}, "dirichlet=False contradicts partition dirichlet,"),
    ({"option": {"beta": 1}}, "nothing takes option beta."),
    ({"bad_data": "--lr", "workers": 2}, "bad_data '--lr': use COUNT:KIND"),
    ({"config": "--lr"}, "cannot read config --lr: "),
])  # fmt: skip
def test_errors_name_keywords(flags, message, tmp_path):
    with pytest.raises(UsageError) as caught:
        dl.train(make_blobs(), results_dir=tmp_path, **QUICK, **flags)
    assert str(caught.value).startswith(message)
    assert "--help" not in str(caught.value)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always gives")
def test_a_program_can_record_and_filter_warnings(tmp_path, capsys):
    expected = "ledger_every has no effect here: it needs ledger"
    flags = {"ledger_every": 5, "workers": 2, "results_dir": tmp_path, **QUICK}
    shown = warnings.showwarning, warnings.formatwarning
    with warnings.catch_warnings(record=True) as recorded:
        warnings.filterwarnings("default", r"only \d+ validation")  # which the other tests of this folder ignore
        run = dl.train(make_blobs(), **flags)
        run.scores("random", audit_groups=5, quiet=True)
    assert [str(one.message) for one in recorded] == [
        expected,
        "audit_groups has no effect here: it needs audit",
        "only 4 validation samples: scores overfit them; raise val_fraction",
    ]
    assert "warning" not in capsys.readouterr().err
    with warnings.catch_warnings(action="error"), pytest.raises(UserWarning, match=f"^{expected}$"):
        dl.train(make_blobs(), **flags)
    assert (warnings.showwarning, warnings.formatwarning) == shown


def test_a_warning_that_nobody_records_is_a_line():
    lines = []

    def show(message, category, filename, lineno, file=None, line=None):  # as Python's own does
        lines.append(warnings.formatwarning(message, category, filename, lineno, line))

    with warnings.catch_warnings(action="always"):
        warnings.showwarning = show
        with name_keywords():
            warnings.warn("a--b is odd", stacklevel=1)
    assert lines == ["warning: a--b is odd\n"]
