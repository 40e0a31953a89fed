"""Retraining in other processes: workers that are killed, schedulers that go away, files that name one."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from decentralized import main_pruned
from decentralized.extras.clusters.cluster import run_on_cluster, slurm_options
from decentralized.federated.processes import descendants
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from tests import ROOT, command
from tests.command import arguments, prune, refused

AUDIT = ("--epochs", "2", "--audit", "--audit_groups", "8", "--methods", "random", "--engine", "threads",
         "--memory_gb", "1e-9")  # fmt: skip
ENVIRONMENT = {**os.environ, "OMP_NUM_THREADS": "1", "PYTHONPATH": str(ROOT)}


def finished(folder: Path) -> int:
    """Retrainings that the audit has kept."""
    return sum(len(command.load(path)["values"]) for path in (folder / "run").glob("retrainings-*.json"))


def wait_for(condition, seconds: float = 800) -> None:
    deadline = time.time() + seconds
    while not condition():
        assert time.time() < deadline
        time.sleep(0.05)


def start(folder: Path, *flags: str) -> subprocess.Popen:
    """main_pruned.py in a process of its own, once it has kept a retraining."""
    words = [sys.executable, str(ROOT / "main_pruned.py"), *arguments(folder, *AUDIT, *flags)]
    process = subprocess.Popen(words, env=ENVIRONMENT, stderr=subprocess.PIPE, text=True, cwd=ROOT)
    wait_for(lambda: finished(folder) > 0 or process.poll() is not None)
    return process


@pytest.fixture(scope="module")
def undisturbed(tmp_path_factory):
    """The audit in this process."""
    return command.load(prune(tmp_path_factory.mktemp("whole"), *AUDIT) / "audit.json")


@pytest.mark.slow
def test_a_killed_worker_is_replaced(tmp_path, undisturbed):
    process = start(tmp_path, "--cluster", "local:1")  # so that only its replacement can finish the audit
    children = [p for p in descendants(process.pid) if b"spawn_main" in Path(f"/proc/{p}/cmdline").read_bytes()]
    os.kill(children[-1], signal.SIGKILL)
    _, errors = process.communicate(timeout=800)
    assert process.returncode == 0, errors
    assert command.load(tmp_path / "run" / "audit.json") == undisturbed | {"queries": None}  # made elsewhere


@contextlib.contextmanager
def scheduler_here(worker_in: Path = ROOT) -> Iterator[tuple[str, subprocess.Popen]]:
    """Dask as the README starts it: its address and its scheduler, which has one worker."""
    from decentralized.federated.processes import free_port

    port = free_port()
    dask = [sys.executable, "-m", "dask"]
    quiet = {"env": {**os.environ, "OMP_NUM_THREADS": "1"}, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    address = f"tcp://127.0.0.1:{port}"
    scheduler = subprocess.Popen(
        [*dask, "scheduler", "--host", "127.0.0.1", "--port", str(port), "--no-dashboard"], **quiet, cwd=ROOT
    )
    worker = subprocess.Popen(
        [*dask, "worker", address, "--nthreads", "1", "--no-dashboard", "--no-nanny"], **quiet, cwd=worker_in
    )
    try:
        yield address, scheduler
    finally:
        for other in (scheduler, worker):
            other.kill()
            other.wait()


@pytest.mark.slow
def test_a_worker_that_does_not_find_the_code_is_named(tmp_path):
    """It would end at the first task, and the command wait for another worker."""
    with scheduler_here(worker_in=tmp_path) as (address, _), pytest.raises(UsageError, match="does not find this proj"):
        list(run_on_cluster(address, ["{}"]))


OWN_NETWORK = """
from torch import nn
def build(outputs, shape):
    return nn.Sequential(nn.Flatten(), nn.Linear(64, outputs))
"""


def assert_own_network_is_audited_alike(folder, cluster):
    (folder / "second_version.py").write_text(OWN_NETWORK)
    (folder / "net.py").symlink_to("second_version.py")
    flags = *AUDIT, "--model", "net.py:build"
    with contextlib.chdir(folder):
        here = command.load(prune(folder, *flags) / "audit.json")
        there = command.load(prune(folder, *flags, "--cluster", cluster, name="far") / "audit.json")
    assert here["methods"] == there["methods"]


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
def test_local_processes_may_run_the_code_that_the_command_names(tmp_path):
    assert_own_network_is_audited_alike(tmp_path, "local:1")


@pytest.mark.release
def test_a_worker_in_another_folder_finds_the_code_that_the_command_names(tmp_path):
    with scheduler_here() as (address, _):
        assert_own_network_is_audited_alike(tmp_path, address)


@pytest.mark.release
def test_a_scheduler_that_goes_away_costs_nothing_that_had_ended(tmp_path, undisturbed):
    with scheduler_here() as (address, scheduler):
        process = start(tmp_path, "--cluster", address)
        scheduler.kill()
        _, errors = process.communicate(timeout=800)
        [line] = [line for line in errors.splitlines() if line.startswith("error: ")]
        assert process.returncode == 2 and address in line and "Traceback" not in errors
        assert "the scheduler is gone" in line
    kept = finished(tmp_path)
    assert kept > 0
    prune(tmp_path, *AUDIT)
    assert command.load(tmp_path / "run" / "audit.json") == undisturbed | {"queries": None}  # made elsewhere


@pytest.fixture
def one_worker(monkeypatch):
    """A scheduler and a worker in this process, which every --cluster is."""
    from dask.distributed import Client

    @contextlib.contextmanager
    def connected(cluster, memory_gb):
        with Client(processes=False, n_workers=1, threads_per_worker=1, dashboard_address=None) as client:
            yield client

    monkeypatch.setattr("decentralized.extras.clusters.cluster.connected", connected)


@pytest.mark.slow
@pytest.mark.parametrize(
    "error,said",
    [
        (UsageError("the data here are other ones."), "the data here are other ones. Finished tasks"),
        (FileNotFoundError(2, "No such file or directory", "/data/cifar10"), "'/data/cifar10'. Finished tasks"),
        (TimeoutError("the disk does not answer"), "the disk does not answer. Finished tasks"),
    ],
)
def test_a_task_that_fails_is_not_repeated_and_says_why(one_worker, tmp_path, error, said):
    """Dask's ``retries`` are for tasks that fail, which these would do again."""

    def work(task):
        with open(task, "a") as file:
            file.write("begun ")
        raise error

    with pytest.raises(UsageError) as refusal:
        list(run_on_cluster("tcp://127.0.0.1:8786", [str(tmp_path / "task")], work))
    assert said in str(refusal.value) and "scheduler" not in str(refusal.value)
    assert (tmp_path / "task").read_text() == "begun "


def test_jobs_of_slurm_have_room_for_the_states_that_they_hold(tmp_path, monkeypatch):
    """--memory_gb, and what a process needs anyway; files of options come first, dask-jobqueue's own next."""
    import dask
    from dask.utils import parse_bytes

    assert [parse_bytes(slurm_options("", room)["memory"]) for room in (0, 4, 0.5)] == [2e9, 6e9, 2.5e9]
    site = {"memory": "8GB", "job-script-prologue": ["module load python"], "job-extra-directives": ["--gres=gpu:1"]}
    with dask.config.set({"jobqueue.slurm": site}):
        found = slurm_options("", 4)
        assert found["memory"] == "8GB" and found["job_script_prologue"][-1] == "module load python"
        assert found["job_extra_directives"] == ["--output=/dev/null", "--gres=gpu:1"]
        file = tmp_path / "options.yaml"
        file.write_text("memory: 16GB\nlog_directory: logs\njob_extra_directives: [--exclusive]\n")
        found = slurm_options(str(file), 4)
        assert (found["memory"], found["job_extra_directives"]) == ("16GB", ["--exclusive"])
    file.write_text("job_script_prologue: module load python\n")
    with pytest.raises(UsageError, match="must be a list, such as"):
        slurm_options(str(file), 4)


def test_commands_tell_slurm_what_they_hold_and_what_the_options_are(tmp_path, monkeypatch):
    """An audit and a grid; no scheduler is started."""
    from decentralized.training import grid

    asked = []

    def connected(cluster, memory_gb):
        asked.append((cluster, memory_gb))
        raise UsageError("enough")

    monkeypatch.setattr("decentralized.extras.clusters.cluster.connected", connected)
    options = ("--cluster", "slurm:2", "--cluster_options", "gpu.yaml")
    assert main_pruned.main(arguments(tmp_path, "--audit", "--methods", "random", "--memory_gb", "3", *options)) == 2
    assert grid.main(arguments(tmp_path, "--lr", "0.1", "0.2", *options, name="grid")) == 2
    assert asked == [("slurm:2?gpu.yaml", 3), ("slurm:2?gpu.yaml", 1)]


def test_a_record_does_not_say_where_to_connect(tmp_path):
    config = tmp_path / "config.json"
    config.write_text(json.dumps({"config": {"cluster": "slurm:2", "cluster_options": "a.yaml", "model": "mlp"}}))
    assert parse(PruningConfig, ["--config", str(config)], "").cluster is None
    with pytest.warns(UserWarning, match="--cluster has no effect here"):
        assert parse(PruningConfig, ["--config", str(config), "--cluster", "local:2"], "").cluster == "local:2"


@pytest.mark.slow  # Dask tries for ten seconds
def test_no_cluster_there(tmp_path, capsys):
    code = main_pruned.main(arguments(tmp_path, *AUDIT, "--cluster", "tcp://127.0.0.1:9"))
    assert "tcp://127.0.0.1:9" in refused(capsys, code)


@pytest.mark.slow
def test_a_machine_with_other_data_is_refused(tmp_path):
    import dataclasses

    from decentralized.extras.clusters.job_files import Recipe, done
    from decentralized.scoring.stage1 import open_stage1

    prune(tmp_path, "--stage", "1")
    config = parse(PruningConfig, arguments(tmp_path), "")
    stage1 = open_stage1(config)
    recipe = Recipe.of("retrainings", stage1.job, {"rounds": stage1.run.rounds, "target": "nodes", "removed": [[]]})
    [value] = recipe.value_of(done(json.dumps(recipe.to_json())), "there")
    assert value == pytest.approx(stage1.summary["test_loss"], rel=0.5)  # that of the validation set
    with pytest.raises(ValueError, match="data, files or settings"):
        done(json.dumps(dataclasses.replace(recipe, run="0" * 64).to_json()))

@pytest.mark.release
def test_centred_scores_are_the_same_with_a_cluster(one_worker, tmp_path):
    flags = *AUDIT, "--methods", "dice", "delete", "--score_formula", "centred"
    here = command.load(prune(tmp_path, *flags) / "audit.json")
    there = command.load(prune(tmp_path, *flags, "--cluster", "local:1", name="far") / "audit.json")
    assert here["methods"]["dice_centred"]["is_centred"] and here["methods"] == there["methods"]
