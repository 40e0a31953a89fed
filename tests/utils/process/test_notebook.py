"""Commands in a notebook: ``%run``, and main() as a function. The kernel goes on as it was."""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from decentralized.training.core.data_split import resolve_workers
from decentralized.training.storage.run_folder import name_run
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.process.command import command, leave
from decentralized.utils.process.progress import bar
from tests import ROOT
from tests.command import SMALL, metrics, train

FLAGS = " ".join(SMALL)
# What a command could leave changed.
STATE = """
import signal, sys, warnings, os
import torch, pandas, scipy.sparse, scipy.stats  # whose imports add filters for their own warnings
print(signal.getsignal(signal.SIGINT), sys.excepthook, warnings.showwarning, warnings.filters, sys.argv,
      os.environ.get("OMP_NUM_THREADS"))
"""
TORCH = "import torch; print(torch.get_num_threads(), torch.are_deterministic_algorithms_enabled())"


class Notebook:
    """Runs cells in a kernel."""

    def __init__(self, folder: Path) -> None:
        from jupyter_client.manager import start_new_kernel

        own = {"IPYTHONDIR": str(folder / "kernel"), "XDG_CACHE_HOME": str(folder), "OMP_NUM_THREADS": "2",
               "MKL_NUM_THREADS": "2"}  # fmt: skip; Dask sets it to 1 in a process that starts workers
        self.manager, self.client = start_new_kernel(cwd=str(folder), env={**os.environ, **own})

    def run(self, cell: str, seen: Callable[[str], object] = lambda text: None) -> SimpleNamespace:
        """What a cell wrote (``out``, ``err``), its last value, and the exceptions that it shows. ``seen``: gets what
        it writes at once."""
        found = SimpleNamespace(out="", err="", value=None, errors=[])

        def hear(message: dict) -> None:
            kind, content = message["msg_type"], message["content"]
            if kind == "stream":
                name = content["name"].removeprefix("std")
                setattr(found, name, getattr(found, name) + content["text"])
                seen(content["text"])
            elif kind == "execute_result":
                found.value = content["data"]["text/plain"]
            elif kind == "error":
                found.errors.append(content["ename"])

        self.client.execute_interactive(cell, timeout=600, output_hook=hear)
        return found

    def close(self) -> None:
        """End the kernel."""
        self.client.stop_channels()
        self.manager.shutdown_kernel(now=True)


@pytest.fixture
def notebook(tmp_path) -> Iterator[Notebook]:
    """In a copy of the project."""
    pytest.importorskip("ipykernel")
    for path in ROOT.iterdir():
        if path.suffix == ".py":
            shutil.copy(path, tmp_path)
        elif (path / "__init__.py").exists() and path.name != "tests":
            shutil.copytree(path, tmp_path / path.name, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    opened = Notebook(tmp_path)
    yield opened
    opened.close()


@pytest.mark.slow
def test_a_kernel_trains_and_goes_on_as_it_was(notebook, tmp_path):
    before = notebook.run(STATE + TORCH).out
    done = notebook.run(f"%run main.py {FLAGS} --run_name run --deterministic --ledger_every 5")
    assert done.out.startswith("test accuracy") and not done.errors
    assert "warning: " in done.err  # of a flag that does nothing
    assert notebook.run(STATE + TORCH).out == before
    assert metrics(tmp_path / "results" / "run" / "stage1") == metrics(train(tmp_path))  # the same bits as elsewhere

    # what is wrong is the last line, not an exception
    for cell in ("%run main.py --epoch 3", "main(['--epoch', '3'])"):
        refused = notebook.run(cell)
        assert refused.err.startswith("error: unknown flag --epoch.") and refused.err.count("\n") == 1
        assert refused.value in (None, "2") and not refused.errors
    asked = notebook.run("main(['--help'])")
    assert "--dataset_name" in asked.out and asked.value == "0" and not asked.errors

    # without words it takes the defaults, not what the kernel was started with
    for cell, kind in (("main()", Config), ("import main_pruned; main_pruned.main()", PruningConfig)):
        folder = Path("results", name_run(resolve_workers(parse(kind, [], ""))), "stage1")
        (tmp_path / folder / "file").mkdir(parents=True, exist_ok=True)
        assert f"{folder} contains files but no run" in notebook.run(cell).err
    assert "run " in notebook.run("%run -m visualization.runs").out

    # the source as it is now
    changes = [
        ("training/run_start.py", "test samples", "test pictures"),
        ("main.py", "report:", "page:"),
    ]
    for name, old, new in changes:
        text = (tmp_path / name).read_text()
        assert old in text
        (tmp_path / name).write_text(text.replace(old, new))
    again = notebook.run(f"%run main.py {FLAGS} --run_name run --overwrite --no-quiet --plots")
    assert "test pictures" in again.err and "\npage: " in again.out and not again.errors


@pytest.mark.slow
def test_an_interrupted_kernel_goes_on(notebook):
    before = notebook.run(STATE).out
    interrupted = []

    def interrupt(text: str) -> None:
        if re.search(r" [1-9]\d*/", text) and not interrupted:  # a round has been trained
            interrupted.append(notebook.manager.interrupt_kernel())

    words = [*SMALL, "--no-quiet", "--epochs", "99999", "--checkpoint_every", "1", "--run_name", "run"]
    stopped = notebook.run(f"from main import main\nmain({words})", interrupt)
    assert stopped.err.splitlines()[-1].startswith("interrupted; --resume continues")
    assert stopped.value == "130" and not stopped.errors
    assert notebook.run(STATE).out == before


# ---- without a kernel ------------------------------------------------------------------------------------


@pytest.fixture
def cell(monkeypatch):
    """This process takes itself for a kernel's."""
    monkeypatch.setitem(sys.modules, "IPython", SimpleNamespace(get_ipython=object))


def test_a_missing_package_is_a_line(cell, capsys):
    @command
    def main(argv):
        raise ModuleNotFoundError("No module named 'zarr'", name="zarr")

    assert main() == 2
    assert "lacks the package 'zarr': run %pip install zarr" in capsys.readouterr().err


def test_a_fault_of_ours_is_a_traceback(cell):
    @command
    def main(argv):
        raise ModuleNotFoundError("No module named 'utils.nothing'", name="utils.nothing")

    with pytest.raises(ModuleNotFoundError):
        main([])


def test_bars_inside_each_other_share_a_line(cell, capsys):
    with bar(2, "outer") as outer, bar(3, "inner") as inner:
        inner.update(3)
        inner.close()
        outer.update(2)
    drawn = capsys.readouterr().err
    assert "\x1b" not in drawn and drawn.count("\n") == 2  # no way up; each bar stays once it is full


def test_an_exit_code_ends_a_program_but_no_notebook(monkeypatch):
    with pytest.raises(SystemExit, match="2"):
        leave(2)
    monkeypatch.setitem(sys.modules, "IPython", SimpleNamespace(get_ipython=object))
    leave(2)


def test_a_program_reads_its_words(monkeypatch):
    """Whoever calls main() without words, from a file of any name; a notebook only while it runs one."""
    given = command(lambda argv: len(argv))
    monkeypatch.setattr(sys, "argv", ["/somewhere/program.py", "--epochs", "3"])
    assert given() == 2
    monkeypatch.setitem(sys.modules, "IPython", SimpleNamespace(get_ipython=object))
    assert given() == 0
    monkeypatch.setattr(sys.modules["__main__"], "__file__", "/somewhere/program.py", raising=False)
    assert given() == 2 and given(["x"]) == 1


@pytest.mark.parametrize(
    "argv", [["--epochs", 2, "--results_dir", Path("my runs")], "--epochs 2 --results_dir 'my runs'"]
)
def test_a_program_may_give_numbers_paths_and_a_line(argv):
    heard = []
    assert command(heard.extend)(argv) == 0
    assert heard == ["--epochs", "2", "--results_dir", "my runs"]
