"""One intra-op thread everywhere, subprocesses included: two threads spin at OpenMP barriers. Hypothesis draws the
same examples each time, so that a change is what makes a test fail; HYPOTHESIS_PROFILE=random draws others."""

import atexit
import copy
import ctypes
import gc
import hashlib
import mmap
import os
import pickle
import re
import shutil
import sys
import tempfile
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

gc.set_threshold(20_000, 10, 10)  # imports and parsers make many objects that stay
os.environ["OMP_NUM_THREADS"] = "1"
os.environ["CUDA_VISIBLE_DEVICES"] = ""  # the pinned bits are a CPU's; make test-gpu checks a GPU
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

from decentralized.labels.label_noise import choose_noise  # noqa: E402
from decentralized.utils.process.machine import cores, memory  # noqa: E402
from tests import ROOT, import_beside_torchvision  # noqa: E402
from tests.released.archives import unpack_archives  # noqa: E402

unpack_archives()  # not in a fixture: the stored runs are the parameters of tests
torch.set_num_threads(1)

# The tests fill all cores, so each run sees one: further threads and processes would only wait for each other. A test
# of these passes --threads or --cluster, and `make test-numpy1` lets runs see two cores.
CORES = cores()
os.environ.setdefault("LOKY_MAX_CPU_COUNT", "1")

untimed = {"deadline": None, "suppress_health_check": [HealthCheck.too_slow]}  # a busy machine is no failure
settings.register_profile("same", derandomize=True, **untimed)
settings.register_profile("random", derandomize=False, **untimed)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "same"))

os.fsync = lambda descriptor: None  # no test cuts the power, and waiting for the disk leaves a core idle
memory_limit = 1.5e9  # bytes from which on memory is given back


@pytest.hookimpl(optionalhook=True)  # the environment of Flower has no xdist
def pytest_xdist_auto_num_workers(config):
    """Start a process for each core that may be used, as far as the memory allows. The slow tests get one more, since
    many of them wait for processes and sockets."""
    spare = int("not fast" in config.option.markexpr)
    return max(1, min(CORES + spare, int(memory() // 2e9)))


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


@pytest.fixture
def publish(tmp_path_factory, monkeypatch):
    """Return a function that makes up the published weights of a network, once for all tests."""
    from tests.published_weights import publish_weights

    monkeypatch.setenv("TORCH_HOME", str(tmp_path_factory.getbasetemp() / "torch"))
    return publish_weights


# --- what takes longer than the training of a small network: baselines, personal models and pictures


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Switch these off for a test and for the fixtures that it sets up, unless a marker asks for them."""
    with pytest.MonkeyPatch.context() as patch:
        if not item.get_closest_marker("simple_models"):
            name = "decentralized.extras.simple_models.simple_comparison.predict_by_simple_models"
            patch.setattr(name, lambda *_, quiet, budget: {})
        if not item.get_closest_marker("personal_models"):
            patch.setattr("decentralized.extras.personal.all_owners.MADE_UNASKED", False)
        if not item.get_closest_marker("pixels") and not item.get_closest_marker("browser"):
            patch.setattr("matplotlib.figure.Figure.savefig", save_blank_picture)
            patch.setattr("decentralized.visualization.drawing.style.write_png", save_blank_picture)
            patch.setattr("decentralized.visualization.drawing.style.add_fonts", lambda figure: None)
        if item.path.name != "test_label_noise.py":
            patch.setattr("decentralized.labels.label_noise.choose_noise", recall_noise)
        return (yield)


fitted_noise = {}


def recall_noise(*arguments):
    """Fit the label check once for equal outputs and labels. Many tests prune the same small run."""
    key = hashlib.sha256(pickle.dumps(arguments)).digest()
    if key not in fitted_noise:
        fitted_noise[key] = choose_noise(*arguments)
    return copy.deepcopy(fitted_noise[key])


drawn_kinds = set()


def save_blank_picture(figure, file, **_):
    """Skip the pixels of a figure. The first figure of each kind, such as scores_*.png, is still laid out and drawn."""
    from PIL import Image

    from decentralized.visualization.drawing.fonts import add_fonts

    kind = re.match(r"\.?([a-z]*)", Path(str(getattr(file, "name", ""))).name)[1]
    if kind not in drawn_kinds:
        drawn_kinds.add(kind)
        add_fonts(figure)
        figure.draw_without_rendering()
    Image.new("RGB", (8, 8), "white").save(file, format="png")


@pytest.fixture
def forked_processes(monkeypatch):
    """Fork the processes of grids and of benchmarks, so that each of them need not import PyTorch again."""
    from tests.own_process import PROCESSES, start_fork_server

    start_fork_server()
    forking = SimpleNamespace(get_context=lambda method: PROCESSES)
    monkeypatch.setattr("decentralized.benchmarks.common.multiprocessing", forking)
    monkeypatch.setattr("decentralized.benchmarks.learning.algorithms.get_context", forking.get_context)
    monkeypatch.setattr("decentralized.extras.clusters.local_processes.PROCESSES", PROCESSES)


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
ONLY_IN_TEST_ALL = tuple(re.search(r"(?m)^ONLY_IN_TEST_ALL := (.*)", (ROOT / "Makefile").read_text())[1].split())


@pytest.hookimpl(tryfirst=True)  # before -m chooses
def pytest_collection_modifyitems(items):
    """Mark the cases of a test with fast_cases(n) as slow, except the first n that are not slow anyway. Mark what
    `make test-fast` runs as fast. Of the slow cases under ci_every(k), leave all but every k-th to releases."""
    seen_cases, slow_cases = Counter(), Counter()
    for item in items:
        if item.get_closest_marker("release"):
            item.add_marker(pytest.mark.slow)
        marker = item.get_closest_marker("fast_cases")
        if marker and not item.get_closest_marker("slow"):
            seen_cases[item.function] += 1
            if seen_cases[item.function] > marker.args[0]:
                item.add_marker(pytest.mark.slow)
        if not item.nodeid.startswith(ONLY_IN_TEST_ALL) and not item.get_closest_marker("slow"):
            item.add_marker(pytest.mark.fast)
        elif marker := item.get_closest_marker("ci_every"):
            if slow_cases[item.function] % marker.args[0]:
                item.add_marker(pytest.mark.release)
            slow_cases[item.function] += 1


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
