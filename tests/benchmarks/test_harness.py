"""The harness of the benchmarks, and that every benchmark command uses it."""

from __future__ import annotations

import importlib
import json
from unittest import mock

import pytest

from decentralized.benchmarks import harness
from decentralized.benchmarks.harness import POSITIVE, Ended, FurtherOptions, OwnOptions, benchmark, loop_seeds, option
from decentralized.benchmarks.settings import run_quietly
from decentralized.benchmarks.tables import Table, tabulate
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS, PARTITIONS
from tests import ROOT

COMMANDS = [
    f"{path.parent.name}.{path.stem}"
    for path in sorted(ROOT.glob("benchmarks/*/*.py"))
    if '__name__ == "__main__"' in path.read_text() and not path.stem.startswith("peers_")  # which peers starts
]


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_has_help_and_refuses_an_unknown_flag(name, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    main = importlib.import_module(f"decentralized.benchmarks.{name}").main
    assert main.__module__ == harness.__name__
    with mock.patch.dict(NETWORKS), mock.patch.dict(PARTITIONS):  # some add their own
        with pytest.raises(SystemExit) as stopped:
            main(["--help"])
        assert stopped.value.code == 0 and capsys.readouterr().out.startswith("usage: ")
        assert main(["--no_such_flag"]) == 2
    said = capsys.readouterr()
    assert not said.out and said.err.count("\n") == 1 and "unknown flag --no_such_flag" in said.err


class Options(OwnOptions):
    num_runs: int = option(2, "seeds", POSITIVE)
    models: tuple[str, ...] = option(("mlp", "cnn"), "networks", names=("mlp", "cnn"))
    shares: tuple[float, ...] | None = option(None, "up to 100 %", POSITIVE)
    quick: bool = option(False, "small sizes")
    out: str | None = option(None, "record", flag="--json")


@benchmark(Options, "An example.")
def example(options):
    yield Table(["seed", "loss"], ([seed, None] for seed in loop_seeds(options.num_runs, 5)))
    yield ["all", 0.5]
    yield options.list_values()
    yield "done"


def test_a_report_is_printed_and_written(tmp_path, capsys):
    out = tmp_path / "record.json"
    assert example(["--num-runs", 1, "--shares", 0.5, 1, "--qui", "--json", out]) == 0
    said = capsys.readouterr()
    assert said.out == "| seed | loss |\n| --- | --- |\n| 5 | - |\n| all | 0.5 |\ndone\n" and said.err == "seed 5\n"
    values = {"num_runs": 1, "models": ["mlp", "cnn"], "shares": [0.5, 1.0], "quick": True, "out": str(out)}
    assert json.loads(out.read_text()) == values


def test_without_a_path_no_record_is_written(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert example([]) == 0 and not list(tmp_path.iterdir())


def test_the_help_names_values_and_defaults(capsys):
    with pytest.raises(SystemExit):
        example(["--help"])
    said = capsys.readouterr().out
    assert all(text in said for text in ("An example.", "seeds [2]", "networks: mlp; cnn [all]", "up to 100 %"))


@pytest.mark.parametrize("words, message", [
    ("--num_runs 0", "--num_runs is 0: it must be positive"), ("--shares 1 -1", "--shares is -1.0"),
    ("--num_runs two", "invalid int value"), ("--models cnm", "Did you mean 'cnn'?"), ("--quack", "--quick"),
])  # fmt: skip
def test_bad_input_is_a_line(words, message, capsys):
    assert example(words) == 2
    said = capsys.readouterr()
    assert not said.out and said.err.count("\n") == 1 and message in said.err


@pytest.mark.parametrize("error, code", [(Ended(1), 1), (UsageError("bad"), 2), (KeyboardInterrupt(), 130)])
def test_an_early_end_leaves_no_folder_and_no_head(error, code, capsys):
    folders = []

    @benchmark(OwnOptions, "")
    def main(options):
        folders.append(options.folder)
        (options.folder / "file").touch()
        yield Table(["head"])
        raise error

    assert main([]) == code and not folders[0].exists() and not capsys.readouterr().out


def test_further_flags_override_the_defaults_of_a_benchmark(capsys):
    class Passing(FurtherOptions):
        turns: int = option(1, "turns")

    @benchmark(Passing, "")
    def main(options):
        config = options.parse_further(Config, "--epochs", "3", "--model", "mlp")
        yield f"{options.turns} {config.epochs:g} {config.model}"

    assert main("--epochs 7 --turns 4") == 0 and capsys.readouterr().out == "4 7 mlp\n"


def test_a_command_that_refuses_ends_the_benchmark():
    with pytest.raises(Ended, match="2"):
        run_quietly(lambda words: 2, [])


def test_columns_and_widths():
    table = tabulate({"n": str, "square": lambda n: n * n}, [2, 3])._replace(widths=(3, 7))
    lines = [*table.format_head(), *map(table.format_row, table.rows)]
    assert lines == ["n     square", "2          4", "3          9"]
