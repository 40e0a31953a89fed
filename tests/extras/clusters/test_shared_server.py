"""A grid beside other users and other processes."""

import os
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest
import torch

from decentralized import main_pruned
from decentralized.data import dataset_loader
from decentralized.data.readers.published import digits
from decentralized.experiments import cell_needs, cell_runner
from decentralized.experiments.training_grid import plan_grid
from decentralized.extras.clusters.cluster import run_on_cluster
from decentralized.training.trainer import Trainer
from decentralized.utils.process import devices, machine
from decentralized.utils.registry import DATASETS
from tests import ROOT
from tests.command import arguments


def report_or_sleep(task):
    if task == "sleep":
        time.sleep(1000)
    return f"{os.getpid()} {len(psutil.Process().net_connections())}"


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
def test_local_processes_open_no_port_and_end_with_their_caller():
    results = run_on_cluster("local:1", ["report", "sleep", "sleep"], report_or_sleep)
    pid, ports = map(int, next(results)[1].split())
    process = psutil.Process(pid)
    results.close()
    assert ports == 0 and not psutil.wait_procs([process], timeout=600)[1]


SCRIPT = """
import functools, signal
from decentralized.extras.clusters.local_processes import run_locally
print("started", flush=True)
[(_, blocked)] = run_locally(1, [[]], functools.partial(signal.pthread_sigmask, signal.SIG_BLOCK))
print(signal.SIGINT in blocked)
"""


@pytest.mark.slow
@pytest.mark.skipif(os.name == "nt", reason="needs signal masks")
def test_local_processes_need_no_guard_in_a_script_and_never_see_ctrl_c(tmp_path):
    (tmp_path / "script.py").write_text(SCRIPT)
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    result = subprocess.run([sys.executable, tmp_path / "script.py"], env=environment, capture_output=True, text=True)
    assert (result.stdout.split(), result.stderr) == (["started", "True"], "")


def die_at_high_rate(config):
    if config.lr == 0.3:
        os._exit(1)
    return config.lr


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
def test_a_cell_that_kills_its_process_is_named_and_the_others_finish(tmp_path):
    cells = plan_grid(arguments(tmp_path, "--lr", "0.3", "0.1", "0.2", "--cluster", "local:1")).cells
    results, failed = cell_runner.try_cells(cells, die_at_high_rate)
    assert results == {"lr-0.1": 0.1, "lr-0.2": 0.2} and "died" in failed["lr-0.3"]


def test_a_cell_without_memory_is_left_out_of_the_table(tmp_path, monkeypatch, capsys):
    finish = Trainer.finish

    def fail_on_ring(trainer):
        if trainer.config.mode == "ring":
            raise torch.OutOfMemoryError("no room")
        return finish(trainer)

    monkeypatch.setattr(Trainer, "finish", fail_on_ring)
    monkeypatch.setattr(cell_needs, "cores", lambda: 1)
    assert main_pruned.main(arguments(tmp_path, "--mode", "ring", "all", "--pruning_algorithm", "random")) == 2
    output = capsys.readouterr()
    assert "mode-ring/seed-0: not enough memory" in output.err and "all-to-all " in output.out


def test_only_the_users_own_setting_of_malloc_is_obeyed(monkeypatch):
    monkeypatch.delenv("MALLOC_TRIM_THRESHOLD_", raising=False)
    is_kept = devices.keep_freed_memory.__wrapped__()
    monkeypatch.setenv("MALLOC_TRIM_THRESHOLD_", devices.OF_DASK)
    assert devices.keep_freed_memory.__wrapped__() == is_kept
    monkeypatch.setenv("MALLOC_TRIM_THRESHOLD_", "0")
    assert not devices.keep_freed_memory.__wrapped__()


@pytest.mark.parametrize(
    ("line", "file"), [("0::", "job/memory.max"), ("4:memory:", "memory/job/memory.limit_in_bytes")]
)
def test_the_memory_limit_of_a_slurm_job_counts(tmp_path, monkeypatch, line, file):
    (tmp_path / "own").write_text(f"{line}/job/step\n")
    (tmp_path / file).parent.mkdir(parents=True)
    (tmp_path / file).write_text("12345\n")
    monkeypatch.setattr(machine, "CGROUPS", tmp_path)
    monkeypatch.setattr(machine, "OWN_CGROUPS", tmp_path / "own")
    assert machine.memory() == 12345


def test_two_fetches_at_once_download_once(tmp_path, monkeypatch):
    downloads = []
    both = threading.Barrier(2)

    def download(path, options):
        downloads.append(socket.getdefaulttimeout())
        time.sleep(0.2)
        return digits(path, options)

    def fetch(_):
        both.wait()
        return dataset_loader.load_dataset("remote", tmp_path / "data", cache_dir=tmp_path / "cache", download=True)

    (tmp_path / "data").mkdir()
    monkeypatch.setitem(DATASETS, "remote", download)
    with ThreadPoolExecutor(2) as pool:
        first, second = pool.map(fetch, range(2))
    assert downloads == [120] and first.fingerprint == second.fingerprint
