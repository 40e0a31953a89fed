"""How commands begin and end early: without the environment, on Ctrl-C, for --help."""

from __future__ import annotations

import gc
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from decentralized.utils.process import progress
from tests import ROOT

SCRIPTS = ("main.py", "main_pruned.py", "decentralized:train", "decentralized:predict")
MODULES = ("training.predict", "training.job", "visualization.plot_utils", "data.index", "benchmarks.speed.training",
           "benchmarks.scores.mislabel", "valuation")  # fmt: skip
ONE_WORD = ("data.index", "training.job")
HEAVY = ("torch", "numpy", "scipy", "matplotlib", "sklearn")


def start(command: str, *flags: str, python: tuple[str, ...] = (), path: Path | None = None) -> subprocess.Popen:
    """A command in a process of its own, with further ``path`` before the installed packages."""
    words = [command]
    if ":" in command:  # as the installed command does
        words = ["-c", "import sys; from decentralized.commands import main; sys.exit(main())", command.split(":")[1]]
    elif not command.endswith(".py"):
        words = ["-m", command]
    environment = {k: v for k, v in os.environ.items() if k != "PYTHONPATH"}
    if path is not None:
        environment["PYTHONPATH"] = str(path)
    return subprocess.Popen(
        [sys.executable, *python, *words, *flags],
        cwd=ROOT, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    )  # fmt: skip


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize("typed, code, answer", [
    ("main.py --help", 0, "--dataset_name"),
    ("main_pruned.py --train_raito 0.5", 2, "--train_ratio"),
    ("main_pruned.py --help", 0, "score each training sample"),
    ("main.py --audit --help", 0, "score each training sample"),
    ("main.py --mode all-to-all --lr -1", 2, "--lr is -1"),
    ("main.py --pruning_algorithm dise", 2, "dice"),
    ("decentralized prune --epohcs 2", 2, "--epochs"),
    ("decentralized:train --mode rnig", 2, "ring"),
    ("decentralized check_labels --help", 0, "Rank every labelled sample"),
    ("decentralized.check_labels run --shwo 2", 2, "--show"),
])  # fmt: skip
def test_help_and_mistyped_flags_load_nothing_heavy(typed, code, answer, tmp_path):
    for name in HEAVY:
        (tmp_path / f"{name}.py").write_text(f"raise SystemExit('{name} was loaded')")
    output, errors = (process := start(*typed.split(), path=tmp_path)).communicate()
    assert process.returncode == code, errors
    assert answer in (errors if code else output)
    assert len(errors.splitlines()) == bool(code)


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.parametrize("script", ["main", "main_pruned"])
def test_an_imported_script_uses_one_thread_and_loads_no_matplotlib(script):
    code = f"import sys, {script}, torch; print(torch.get_num_threads(), 'matplotlib' in sys.modules)"
    environment = {name: value for name, value in os.environ.items() if name != "OMP_NUM_THREADS"}
    assert subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, env=environment, text=True) == "1 False\n"


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize("command", [*SCRIPTS, *MODULES])
def test_without_the_environment_a_line_says_what_to_do(command):
    flags = ["x", "y"] if command.endswith((":predict", "plot_utils")) else ["x"] if command in ONE_WORD else []
    output, errors = (process := start(command, *flags, python=("-S",))).communicate()
    assert process.returncode == 2 and output == ""
    [line] = errors.splitlines()
    assert line.startswith("error: ") and "lacks the packages '" in line and " -m pip install " in line


def test_a_missing_file_of_the_project_is_no_missing_package():
    code = "from decentralized.utils.process.command import begin; begin(); import decentralized.utils.nothing"
    done = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 1 and "Traceback" in done.stderr and "utils.nothing" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("command", [*SCRIPTS, *MODULES])
def test_an_interrupt_while_packages_are_loaded_is_a_line(command, tmp_path):
    """The packages stand in for those that take seconds, and for libraries that take an interrupt for another error."""
    for name in HEAVY:
        (tmp_path / f"{name}.py").write_text(
            "import os, signal\ntry:\n    os.kill(os.getpid(), signal.SIGINT)\n    [None for _ in range(10**5)]\n"
            "except BaseException as error:\n    raise ImportError('half loaded') from error\n"
        )
    output, errors = (process := start(command, "x", path=tmp_path)).communicate()
    if command.endswith((".py", ":train", "valuation")):  # these look at the words first
        output, errors = (process := start(command, path=tmp_path)).communicate()
    assert process.returncode == 130
    assert errors.splitlines() == ["interrupted before the start"] and output == ""


@pytest.mark.slow
def test_an_interrupt_of_a_training(tmp_path):
    flags = ["--max_train", "300", "--epochs", "9999", "--checkpoint_every", "1", "--results_dir", str(tmp_path)]
    process = start("main.py", *flags, "--run_name", "run")
    while "cnn with" not in process.stderr.readline():  # the headline: training begins
        assert process.poll() is None
    process.send_signal(signal.SIGINT)
    output, errors = process.communicate()
    assert process.returncode == 130 and "Traceback" not in errors and "ignored" not in errors
    assert errors.splitlines()[-1].startswith("interrupted; ") and str(tmp_path / "run" / "stage1") in errors
    assert "--resume" in errors.splitlines()[-1] and output == ""


@pytest.mark.slow
@pytest.mark.parametrize("has_terminal", [False, True])
def test_an_interrupt_while_a_bar_is_built_prints_no_traceback(monkeypatch, has_terminal):
    def interrupt(*_):
        raise KeyboardInterrupt

    gc.collect()
    errors = []
    monkeypatch.setattr(sys, "unraisablehook", errors.append)
    monkeypatch.setattr(progress, "has_terminal", lambda: has_terminal)
    monkeypatch.setattr(progress.tqdm, "_get_free_pos", interrupt)
    with pytest.raises(KeyboardInterrupt):
        progress.bar(3, "training")
    gc.collect()
    assert not errors


# ---- an installation -------------------------------------------------------------------------------------


@pytest.mark.slow
def test_installed_commands_set_threads_before_torch_loads():
    code = """
import atexit, os, sys
import decentralized.commands
atexit.register(lambda: print(os.environ["OMP_NUM_THREADS"], "torch" in sys.modules))
decentralized.commands.main()
"""
    environment = {name: value for name, value in os.environ.items() if name != "OMP_NUM_THREADS"}
    words = [sys.executable, "-c", code, "train", "--help"]
    done = subprocess.run(words, cwd=ROOT, env=environment, capture_output=True, text=True, check=True)
    assert done.stdout.split()[-2:] == ["1", "False"]


def test_a_module_of_another_project_is_not_prepared(tmp_path):
    """Its package may load this one while Python looks for its module."""
    (tmp_path / "theirs").mkdir()
    (tmp_path / "theirs" / "__init__.py").write_text("import decentralized.training")
    (tmp_path / "theirs" / "work.py").write_text("import sys; print(sys.excepthook is sys.__excepthook__)")
    for module, prepared in (("theirs.work", False), ("decentralized.training.grid", True)):
        output, errors = start(module, "--help", path=tmp_path).communicate()
        assert ("True" in output.split()[:1]) is not prepared, errors
