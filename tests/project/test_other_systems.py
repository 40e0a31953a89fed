"""The main job on systems that lack what Linux has, in a process that plays one (other_systems.py)."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT

pytestmark = pytest.mark.skipif(not Path("/proc/self/fd").exists(), reason="only Linux can play the others")

# Neither UTF-8 files nor a UTF-8 screen, unless somebody asks for them.
PLAYED = {"LC_ALL": "C", "PYTHONCOERCECLOCALE": "0", "PYTHONUTF8": "0", "PYTHONIOENCODING": "cp1252"}
BEGIN = f"""
import sys
from pathlib import Path
sys.path.insert(0, {str(ROOT)!r})
from tests.project import other_systems
other_systems.play()
folder = Path(sys.argv[1])
"""


def start(program: str, folder: Path) -> subprocess.Popen:
    """A program there, which finds ``folder`` under that name."""
    words, environment = [sys.executable, "-c", BEGIN + program, str(folder)], {**os.environ, **PLAYED}
    return subprocess.Popen(words, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def run(program: str, folder: Path) -> str:
    """What it says; it must end well."""
    output, errors = (process := start(program, folder)).communicate()
    assert process.returncode == 0, errors.decode(errors="replace")
    return output.decode("cp1252")


@pytest.mark.slow
def test_the_digits_are_trained_resumed_scored_and_replaced(tmp_path):
    output = run("""
from decentralized import main, main_pruned
from decentralized.training.storage import checkpoint
checkpoint.delete_before = lambda *_: None  # as a kill before the summary leaves them
words = ["--model", "mlp", "--num_workers", "4", "--max_train", "300", "--epochs", "2", "--checkpoint_every", "2",
         "--results_dir", str(folder), "--run_name", "run", "--quiet"]
assert main.main(words) == 0
words.append("--no-plots")
assert main_pruned.main([*words, "--resume", "--pruning_algorithm", "cascade", "--train_ratio", "0.8"]) == 0
(folder / "run" / "stage1" / "summary.json").unlink()
max((folder / "run" / "stage1" / "checkpoints").iterdir()).unlink()
assert main.main([*words, "--resume"]) == 0
assert main.main([*words, "--overwrite"]) == 0
""", tmp_path)  # fmt: skip
    assert "test accuracy" in output and "cascade (triage), 80 %" in output
    assert not (tmp_path / "run" / ".lock").exists()
    names = [path.name for path in tmp_path.rglob("*")]
    assert len(names) > 40 and not [name for name in names if re.search(r'[<>:"\\|?*\x00-\x1f]|[. ]$', name)]


@pytest.mark.slow
def test_a_data_cache_in_use_is_replaced(tmp_path):
    run("""
import warnings
from PIL import Image
from decentralized.data.dataset_loader import load_dataset
def write(shade):
    for part in ("train", "test"):
        for name in "ab":
            (folder / "data" / part / name).mkdir(parents=True, exist_ok=True)
            Image.new("L", (8, 8), shade).save(folder / "data" / part / name / "1.png")
def shade():
    return load_dataset("imagefolder", folder / "data", cache_dir=folder / "cache").inputs_n.unique().tolist()
for k in (1, 2):
    write(k)
    assert shade() == shade() == [k]
[cache] = (folder / "cache").iterdir()
cache.write_bytes(cache.read_bytes()[:-1] + b"x")
with warnings.catch_warnings(record=True) as said:
    warnings.simplefilter("always")
    assert shade() == shade() == [2]
assert not said and not cache.read_bytes().endswith(b"x"), [str(one.message) for one in said]
""", tmp_path)  # fmt: skip


@pytest.mark.slow
def test_processes_fight_for_a_lock_there_too(tmp_path):
    """Never two at a time inside, although a file that is open keeps its name."""
    fight = """
import os
from decentralized.utils.process.lock import locked
won = 0
while won < 20:
    try:
        with locked(folder / "run"):
            os.close(os.open(folder / "inside", os.O_CREAT | os.O_EXCL))
            won += 1
            (folder / "inside").unlink()
    except ValueError as error:
        assert " in use by " in str(error) or "Permission denied" in str(error), error
"""
    processes = [start(fight, tmp_path) for _ in range(3)]
    assert [process.communicate(timeout=800) for process in processes] == [(b"", b"")] * 3
