"""One intra-op thread everywhere, subprocesses included: two threads spin at OpenMP barriers. Hypothesis draws the
same examples each time, so that a change is what makes a test fail; HYPOTHESIS_PROFILE=random draws others."""

import atexit
import ctypes
import gc
import mmap
import os
import shutil
import sys
import tempfile
from collections import Counter
from pathlib import Path

os.environ["OMP_NUM_THREADS"] = "1"
os.environ["PYTHONWARNINGS"] = "error:the stored model is not the one that was tested"
# Neither the terminal nor the locale reaches the processes that run the tests. A test of one of them sets it itself.
os.environ.pop("COLUMNS", None)
os.environ["PYTHONUTF8"] = "1"

# Tests leave the user's caches alone. Decoded data are kept for one run of the tests, whose processes inherit the
# folder. Downloaded networks and Matplotlib's list of fonts depend on no code of ours, so they stay for the next run.
if "PYTEST_XDIST_WORKER" not in os.environ:
    os.environ["XDG_CACHE_HOME"] = tempfile.mkdtemp(prefix="tests-")
    atexit.register(shutil.rmtree, os.environ["XDG_CACHE_HOME"], ignore_errors=True)
LASTING_CACHE = Path(__file__).parent.parent / ".pytest_cache"
os.environ["HF_HOME"] = str(LASTING_CACHE / "huggingface")
os.environ["HF_HUB_CACHE"] = str(LASTING_CACHE / "huggingface" / "hub")
os.environ["MPLCONFIGDIR"] = str(LASTING_CACHE / "matplotlib")

import pytest  # noqa: E402
import torch  # noqa: E402
from hypothesis import HealthCheck, settings  # noqa: E402

from tests import import_beside_torchvision  # noqa: E402
from tests.released.archives import unpack_archives  # noqa: E402

unpack_archives()  # not in a fixture: the stored runs are the parameters of tests
torch.set_num_threads(1)

untimed = {"deadline": None, "suppress_health_check": [HealthCheck.too_slow]}  # a busy machine is no failure
settings.register_profile("same", derandomize=True, **untimed)
settings.register_profile("random", derandomize=False, **untimed)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "same"))

os.fsync = lambda descriptor: None  # no test cuts the power, and waiting for the disk leaves a core idle
memory_limit = 1.5e9  # bytes from which on memory is given back


def pytest_xdist_auto_num_workers():
    """Start a process for each core that may be used, as far as the memory allows."""
    from decentralized.utils.process.machine import cores, memory

    return max(1, min(cores(), int(memory() // 2e9)))


def pytest_collection_finish():
    """Spare the garbage collector the imported modules and the collected tests, which stay to the end."""
    gc.collect()
    gc.freeze()


def measure_memory():
    """Return the resident bytes of this process."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * mmap.PAGESIZE


def pytest_runtest_logfinish():
    """Give memory back: glibc keeps what large networks free, 8 GB a process in the end. What stays in use raises the
    limit, or every further test would pay for a collection."""
    global memory_limit
    if sys.platform == "linux" and measure_memory() > memory_limit:
        gc.collect()
        getattr(ctypes.CDLL(None), "malloc_trim", int)(0)
        memory_limit = max(1.5e9, measure_memory() + 3e8)


# --- libraries that take seconds to import: only a process that runs such a test pays for them


@pytest.fixture(scope="session")
def transformers():
    return import_beside_torchvision("transformers")


@pytest.fixture(scope="session")
def peft():
    return import_beside_torchvision("peft")


@pytest.fixture(scope="session")
def tokenizers():
    return pytest.importorskip("tokenizers")


# --- scikit-learn's baselines, which take longer than the small networks that they are compared with


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Switch the baselines off for a test and for the fixtures that it sets up, unless it is marked simple_models."""
    with pytest.MonkeyPatch.context() as patch:
        if not item.get_closest_marker("simple_models"):
            patch.setattr("decentralized.training.measuring.final_result.predict_by_simple_models", lambda *_: {})
        if not item.get_closest_marker("personal_models"):
            patch.setattr("decentralized.training.personal.all_owners.is_made_unasked", lambda _: False)
        return (yield)


# --- pictures, whose layout and pixels take most of the time of a small run with --plots


@pytest.fixture
def blank_pictures(monkeypatch):
    """Build every figure, but save a blank image instead: for tests of which files and pages a command leaves."""
    from PIL import Image

    def save_blank(figure, file, **_):
        Image.new("RGB", (8, 8), "white").save(file, format="png")

    monkeypatch.setattr("matplotlib.figure.Figure.savefig", save_blank)
    monkeypatch.setattr("decentralized.visualization.drawing.style.add_fonts", lambda figure: None)


# --- runs that are trained once; a test that changes one takes a copy


@pytest.fixture(scope="session")
def finished_run(tmp_path_factory):
    """Train a run with the flags of tests.command.SMALL, and return its folder."""
    from tests.command import train

    return train(tmp_path_factory.mktemp("finished")).parent


@pytest.fixture(scope="session", autouse=True)
def import_all_modules(request):
    """Train once before the first test of a whole suite: what the first training imports is no test's own time."""
    if "PYTEST_XDIST_WORKER" in os.environ:
        request.getfixturevalue("finished_run")


@pytest.fixture(scope="session")
def pruned_run(tmp_path_factory):
    """Train the same run with the states that scoring needs, remove 5 % of its samples at random, and train again."""
    from tests.command import prune

    folder = tmp_path_factory.mktemp("pruned")
    prune(folder, "--stage", "1")
    return prune(folder, "--pruning_algorithm", "random")


@pytest.fixture(scope="session")
def killed_run(tmp_path_factory):
    """Kill a run with the flags of tests.command.LONGER in its 12th of 18 rounds."""
    from tests.command import train_until_killed

    return train_until_killed(tmp_path_factory.mktemp("killed"), 12).parent


@pytest.fixture
def copy_run(tmp_path):
    """Return a function that copies the folder of a run into tmp_path."""
    return lambda run, name="run": Path(shutil.copytree(run, tmp_path / name))


# --- tests that take too long for `make test`

LONGEST = 2.0  # CPU seconds


@pytest.hookimpl(tryfirst=True)  # before -m chooses
def pytest_collection_modifyitems(items):
    """Mark the cases of a test with fast_cases(n) as slow, except the first n that are not slow anyway."""
    seen_cases = Counter()
    for item in items:
        marker = item.get_closest_marker("fast_cases")
        if marker and not item.get_closest_marker("slow"):
            seen_cases[item.function] += 1
            if seen_cases[item.function] > marker.args[0]:
                item.add_marker(pytest.mark.slow)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """Measure the CPU time of a test and its processes, unless it is marked as slow."""
    before = sum(os.times()[:4])
    result = yield
    if not item.get_closest_marker("slow") and not item.get_closest_marker("browser"):
        item.user_properties.append(("cpu_seconds", sum(os.times()[:4]) - before))
    return result


def pytest_terminal_summary(terminalreporter):
    """Name the tests that are to become faster, or to be marked as slow."""
    passed = [(dict(report.user_properties), report.nodeid) for report in terminalreporter.getreports("passed")]
    seconds = sorted(((about["cpu_seconds"], name) for about, name in passed if "cpu_seconds" in about), reverse=True)
    if seconds and seconds[0][0] > LONGEST:
        terminalreporter.section(f"over {LONGEST} CPU seconds and not marked as slow")
        for taken, name in seconds:
            if taken > LONGEST:
                terminalreporter.write_line(f"{taken:5.1f}  {name}")
