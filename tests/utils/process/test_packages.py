"""One line names all packages that are missing or too old, and only a command that needs one of them is refused."""

import importlib.metadata
import sys
from types import SimpleNamespace

import pytest

import decentralized as dl
from decentralized import main_pruned
from decentralized.scoring.score_cache import read_sound_scores
from decentralized.utils.process import packages
from decentralized.utils.process.command import command
from tests.command import arguments, refused, train

GAPS = "'cryptography', 'soundfile', and has too old a version of filelock 3.9.0 (needs 3.30), zarr 2.18.7 (needs 3.1):"


@pytest.fixture(autouse=True)
def old_installation(monkeypatch, tmp_path_factory):
    site = tmp_path_factory.mktemp("site")
    for name, version in {"filelock": "3.9.0", "zarr": "2.18.7", "seaborn": "0.13.2rc1+local"}.items():
        folder = site / f"{name}-{version}.dist-info"
        folder.mkdir()
        (folder / "METADATA").write_text(f"Name: {name}\nVersion: {version}\n")
    monkeypatch.syspath_prepend(site)
    monkeypatch.setitem(sys.modules, "cryptography", None)
    monkeypatch.setitem(sys.modules, "soundfile", None)
    monkeypatch.setitem(sys.modules, "zarr", SimpleNamespace(__version__="2.18.7"))


@pytest.mark.parametrize("code", [
    "import soundfile",
    "from filelock import a_new_name",
    "from scipy.stats import a_removed_name",
    "try: import cryptography\nexcept ImportError: raise ImportError('TLS needs a package')",
])  # fmt: skip
def test_one_line_names_all_gaps(code, capsys):
    assert GAPS in refused(capsys, command(lambda _: exec(code))([]))


@pytest.mark.parametrize("code", ["from json import a_removed_name", "import json; json.a_removed_name"])
def test_an_old_package_that_fails_beside_a_new_one_gets_the_line(code, capsys):
    assert GAPS in refused(capsys, command(lambda _: exec(code, {"__name__": "zarr.util"}))([]))


def test_another_error_keeps_its_traceback_and_gets_a_note():
    with pytest.raises(ImportError) as raised:
        command(lambda _: exec("from json import nothing"))([])
    packages.note_outdated(raised.value)
    assert GAPS in raised.value.__notes__[0]


def test_the_api_names_all_gaps(monkeypatch):
    with monkeypatch.context() as patch, pytest.raises(ModuleNotFoundError) as raised:
        patch.setattr(importlib, "import_module", lambda _: exec("import soundfile"))
        dl.__getattr__("train")
    assert GAPS in str(raised.value)


def test_a_wheel_has_the_bounds_in_its_metadata(monkeypatch, tmp_path):
    monkeypatch.setattr(packages, "REQUIREMENTS", tmp_path / "absent.txt")
    monkeypatch.setattr(importlib.metadata, "requires", lambda _: ["zarr<4,>=3.1", 'onnx>=1.17; extra == "export"'])
    assert packages.read_bounds() == {"zarr": "3.1"}


@pytest.mark.slow
def test_old_zarr_allows_training_and_refuses_scores_before_stage_1(tmp_path, capsys):
    train(tmp_path, name="plain")
    dl.train("digits", "mlp", workers=2, epochs=1, max_train=100, results_dir=tmp_path, quiet=True)
    assert GAPS in refused(capsys, main_pruned.main(arguments(tmp_path, "--pruning_algorithm", "if")))
    assert not list((tmp_path / "run").rglob("metrics.jsonl"))


def test_old_zarr_deletes_no_scores(tmp_path):
    with pytest.raises(ImportError, match="too old"):
        read_sound_scores(tmp_path)
    assert tmp_path.is_dir()


def test_the_line_ends_with_a_command_for_this_python_and_names_only_another_venv_that_exists(monkeypatch, tmp_path):
    monkeypatch.setattr(packages, "ENVIRONMENT", tmp_path / ".venv")
    monkeypatch.setattr(sys, "executable", "/my tools/python")

    def describe(*outdated):
        return packages.describe_gaps(["safetensors", "soundfile"], list(outdated), is_notebook=False)

    assert describe().endswith(": run '/my tools/python' -m pip install safetensors soundfile")
    assert describe("zarr 2.18.7 (needs 3.1)").endswith("pip install --upgrade safetensors soundfile zarr")
    (tmp_path / ".venv").mkdir()
    assert ".venv" in describe() and describe().endswith("pip install safetensors soundfile")
    monkeypatch.setattr(sys, "prefix", str(tmp_path / ".venv"))
    assert ".venv" not in describe()
