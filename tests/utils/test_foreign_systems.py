"""Faults of macOS, Windows and a read-only home, each imitated by its cause."""

import errno
import os
import platform
import runpy
import subprocess
import sys
from pathlib import Path

import pytest
import torch

from decentralized.experiments.cell_folders import place_cells
from decentralized.experiments.cells import list_cells
from decentralized.experiments.several_values import GridConfig
from decentralized.networks.pretrained import load_pretrained
from decentralized.utils import files
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import command

ROOT = Path(__file__).parents[2]


def test_make_refuses_an_old_python_before_it_makes_an_environment(tmp_path):
    script = tmp_path / "old.py"
    script.write_text("import runpy, sys\nsys.version_info = (3, 9, 6)\nrunpy.run_path(sys.argv[1], None, '__main__')")
    words = ["make", "demo", f"PYTHON={sys.executable} {script}", f"VENV={tmp_path / 'venv'}"]
    result = subprocess.run(words, cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 2 and "not 3.9" in result.stderr and not (tmp_path / "venv").exists()


@pytest.mark.parametrize(("system", "machine", "release", "advice"), [
    ("Darwin", "x86_64", "14.1", "Apple silicon"), ("Darwin", "arm64", "13.6", "macOS 14"),
    ("Darwin", "arm64", "15.0", None), ("Windows", "AMD64", "", "pip install ."),
])  # fmt: skip
def test_a_system_without_packages_is_named(monkeypatch, system, machine, release, advice):
    monkeypatch.setattr(platform, "system", lambda: system)
    monkeypatch.setattr(platform, "machine", lambda: machine)
    monkeypatch.setattr(platform, "mac_ver", lambda: (release,))
    obstacle = runpy.run_path(str(ROOT / "requirements/check_system.py"))["find_obstacle"]()
    assert advice in obstacle if advice else obstacle is None


def test_long_folder_names_are_cut_unless_they_exist(tmp_path):
    words = "--mode exponential_one_peer ring --batch_size 8 16 --momentum 0.5 0.9".split()
    _, cells = list_cells([*words, "--results_dir", str(tmp_path)], GridConfig)

    def list_folders():
        return [Path(cell.config.results_dir, cell.config.run_name) for cell in place_cells(cells, "long" * 20)]

    assert len(set(list_folders())) == 8
    assert max(len(name) for folder in list_folders() for name in folder.parts[-2:]) == 40
    old_folder = tmp_path / ("long" * 20) / cells[0].name
    old_folder.mkdir(parents=True)
    assert list_folders()[0] == old_folder


def test_a_file_that_another_program_holds_is_awaited(tmp_path, monkeypatch):
    refusals = [PermissionError(errno.EACCES, "Access is denied")] * 5
    real_replace = os.replace

    def replace(source, target):
        if refusals:
            raise refusals.pop()
        real_replace(source, target)

    monkeypatch.setattr(os, "replace", replace)
    monkeypatch.setattr(files, "RETRIES", (0, 0))
    with pytest.raises(PermissionError, match=r"close it.*scores\.csv"), files.replaced(tmp_path / "scores.csv") as new:
        new.write_text("first")
    with files.replaced(tmp_path / "scores.csv") as new:
        new.write_text("second")
    assert [path.read_text() for path in tmp_path.iterdir()] == ["second"]


def test_a_command_in_one_string_keeps_backslashes_on_windows(monkeypatch):
    words = []
    monkeypatch.setattr(sys, "platform", "win32")
    command(words.extend)(r'--a C:\data\#1 --b "\\server\my runs"')
    assert words == ["--a", r"C:\data\#1", "--b", r"\\server\my runs"]


def test_a_read_only_home_names_torch_home(tmp_path, monkeypatch):
    def refuse(*_, **__):
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setenv("TORCH_HOME", str(tmp_path))
    monkeypatch.setattr(torch.hub, "load_state_dict_from_url", refuse)
    with pytest.raises(UsageError, match="set TORCH_HOME"):
        load_pretrained(None, "resnet18", "fc")
