"""The project as one package: in a checkout, as a wheel, and beside packages of the same names."""

from __future__ import annotations

import importlib
import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from decentralized.module_finder import LINKED
from tests import ROOT
from tests.command import SMALL


def run_python(folder: Path, code: str, *path: Path) -> str:
    """Run a program in a folder, with these folders on its path; returns what it prints."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, path)), "OMP_NUM_THREADS": "1"}
    done = subprocess.run([sys.executable, "-c", code], cwd=folder, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_modules_are_reloaded():
    """On which %autoreload relies."""
    module = importlib.import_module("decentralized.utils.errors")
    before = vars(module).copy()
    try:
        assert importlib.reload(module) is module and module.__spec__.name == "decentralized.utils.errors"
        assert module.UsageError is not before["UsageError"]
    finally:
        vars(module).update(before)


def test_type_checkers_and_editors_see_all_modules():
    """By links, since the packages lie beside decentralized/ and not in it. A missing one would make mypy see Any."""
    links = {path.name: path.resolve() for path in (ROOT / "decentralized").iterdir() if path.is_symlink()}
    packages = {path.parent.name for path in ROOT.glob("*/__init__.py")} - {"decentralized", "tests"}
    assert links == {name: ROOT.resolve() / name for name in (*packages, "main.py", "main_pruned.py")}
    assert LINKED == {f"decentralized.{name.removesuffix('.py')}" for name in links}


@pytest.fixture
def program(tmp_path):
    """A folder with a network that needs the program's own package `utils`."""
    (tmp_path / "utils").mkdir()
    (tmp_path / "utils" / "__init__.py").touch()
    (tmp_path / "utils" / "sizes.py").write_text("WIDTH = 7\n")
    (tmp_path / "net.py").write_text(
        "from torch import nn\nfrom utils.sizes import WIDTH\n\n\ndef build(outputs, shape):\n"
        "    return nn.Sequential(nn.Flatten(), nn.Linear(64, WIDTH), nn.Tanh(), nn.Linear(WIDTH, outputs))\n"
    )
    return tmp_path


TRAIN = f"main({[*SMALL, '--epochs', '1', '--model', 'net.py:build', '--overwrite']!r})"


@pytest.mark.slow
def test_a_network_has_its_own_package_of_the_same_name(program):
    """Whether the program imports it before the project or after it."""
    code = f"from decentralized.main import main\nassert {TRAIN} == 0\nfrom utils.sizes import WIDTH\nprint(WIDTH)"
    assert run_python(program, code, ROOT).splitlines()[-1] == "7"
    code = f"import utils.sizes\nfrom decentralized.main import main\nassert {TRAIN} == 0"
    assert "test accuracy" in run_python(program, code, program, ROOT)


@pytest.fixture(scope="module")
def checkout(tmp_path_factory) -> Path:
    """Copy the checkout as git writes it without symbolic links: each link is a text file."""
    copy = tmp_path_factory.mktemp("copy") / "checkout"
    ignored = shutil.ignore_patterns(".*", "results", "datasets", "released", "build", "*.egg-info")
    shutil.copytree(ROOT, copy, symlinks=True, ignore=ignored)
    for link in filter(Path.is_symlink, list((copy / "decentralized").iterdir())):
        target = os.readlink(link)
        link.unlink()
        link.write_text(target)
    return copy


PRUNE = f"from decentralized.main import main\nassert main({[*SMALL, '--pruning_algorithm', 'if']!r}) == 0"


@pytest.mark.slow
def test_a_checkout_without_links_prunes_beside_scripts_of_the_user(checkout):
    (checkout / "check_labels.py").write_text("raise SystemExit('not the module of the package')")
    assert "random pruning" in run_python(checkout, PRUNE)


@pytest.fixture(scope="module")
def installed(tmp_path_factory, checkout) -> Path:
    """A folder with what a wheel of this checkout holds."""
    folder = tmp_path_factory.mktemp("wheel")
    words = [sys.executable, "-m", "pip", "wheel", str(checkout), "--no-deps", "--quiet", "--wheel-dir", str(folder)]
    subprocess.run(words, check=True, capture_output=True)
    [wheel] = folder.glob("*.whl")
    with zipfile.ZipFile(wheel) as file:
        file.extractall(folder / "site")
    return folder / "site"


@pytest.mark.slow
def test_a_wheel_holds_the_package_and_nothing_else(installed):
    assert [p.name for p in installed.iterdir() if not p.name.endswith(".dist-info")] == ["decentralized"]
    parts = {p.name for p in (installed / "decentralized").iterdir()}
    assert {"main.py", "main_pruned.py", "utils", "training"} <= parts
    assert not {"benchmarks", "tests", "federated", "examples"} & parts


@pytest.mark.slow
def test_an_installation_works_as_a_checkout_does(installed, program):
    code = f"import decentralized.commands\nfrom decentralized.main import main\nassert {TRAIN} == 0"
    printed = run_python(program, f"{code}\n{PRUNE}", installed)
    assert "test accuracy" in printed and "random pruning" in printed


@pytest.mark.slow
def test_an_installation_has_the_data_that_come_with_the_project(installed, tmp_path):
    code = "from decentralized.data.dataset_loader import load_dataset\n"
    code += f"print(len(load_dataset('air', cache_dir={str(tmp_path)!r}).owners.names))"
    assert run_python(tmp_path, code, installed) == "70\n"
    assert (installed / "decentralized" / "data" / "air" / "SOURCE.md").is_file()
