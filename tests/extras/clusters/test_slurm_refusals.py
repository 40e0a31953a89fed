"""A mock sbatch refuses jobs, or accepts jobs that never start."""

import os
import signal
import warnings
from contextlib import nullcontext
from importlib.util import find_spec

import pytest

from decentralized.extras.clusters.cluster import connected, run_on_cluster
from decentralized.utils.errors import UsageError

pytestmark = pytest.mark.slow

ACCEPT = "echo Submitted batch job 7"
REFUSE = "echo 'sbatch: error: QOSMaxSubmitJobPerUserLimit' >&2; echo 'sbatch: error: Batch job failed' >&2; exit 1"
ACCEPT_ONE = f"if mkdir accepted 2>/dev/null; then {ACCEPT}; else {REFUSE}; fi"


@pytest.fixture
def mock_slurm(tmp_path, monkeypatch):
    """Return a function that writes sbatch, and returns the name of a cluster on loopback."""
    if not find_spec("dask_jobqueue"):  # an import would take over Ctrl-C
        pytest.skip("needs dask-jobqueue")
    on_interrupt = signal.getsignal(signal.SIGINT)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")

    def write(sbatch, jobs=2, options=""):
        for name, script in {"sbatch": sbatch, "scancel": "echo $1 >> cancelled"}.items():
            (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
            (tmp_path / name).chmod(0o755)
        loopback = "scheduler_options: {host: 127.0.0.1, dashboard_address: '127.0.0.1:0'}"
        (tmp_path / "options.yaml").write_text(f"{loopback}\n{options}")
        return f"slurm:{jobs}?options.yaml"

    yield write
    assert signal.getsignal(signal.SIGINT) is on_interrupt


@pytest.mark.parametrize("sbatch, words", [
    (REFUSE, "no job: sbatch: error: QOSMaxSubmitJobPerUserLimit sbatch: error: Batch job failed. Set"),
    ('[ "$1" = --test-only ] && exit; echo Invalid account; exit 1', "no job: Invalid account. Set"),
    ("echo Down for maintenance", "Down for maintenance"),
])  # fmt: skip
def test_refused_jobs_show_the_error_of_slurm(mock_slurm, sbatch, words):
    with pytest.raises(UsageError, match=words):
        list(run_on_cluster(mock_slurm(sbatch), ["task"], str.upper))


def test_a_machine_without_sbatch_is_refused(mock_slurm, monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path / "empty"))
    with pytest.raises(UsageError, match="cannot run sbatch"):
        list(run_on_cluster(mock_slurm(ACCEPT), ["task"], str.upper))


def test_a_limit_on_jobs_only_warns(mock_slurm, tmp_path):
    with pytest.warns(UserWarning, match="refused 2 of 3 jobs: .*QOSMax"), connected(mock_slurm(ACCEPT_ONE, 3)):
        pass
    assert (tmp_path / "cancelled").read_text() == "7\n"
    assert not list(tmp_path.glob(".dask-jobqueue*"))


def test_an_ended_job_is_submitted_again_and_may_be_refused(mock_slurm):
    with connected(mock_slurm(ACCEPT_ONE, 1)) as client:
        jobs = client.cluster
        _, job = jobs.workers.popitem()  # as Dask does after a worker has gone
        jobs.sync(job.close)
        with pytest.raises(UsageError, match="QOSMax"):
            jobs.wait_until(lambda: False)


@pytest.mark.parametrize("options, words", [("", "set log_directory"), ("log_directory: logs", "log_directory 'logs'")])
def test_a_wait_for_workers_is_not_silent(mock_slurm, monkeypatch, options, words):
    cluster = mock_slurm(ACCEPT, options=options)
    with connected(cluster) as client, warnings.catch_warnings():
        monkeypatch.setattr("decentralized.extras.clusters.cluster.connected", lambda *_: nullcontext(client))
        monkeypatch.setattr("decentralized.extras.clusters.slurm_jobs.SILENT_SECONDS", 0)
        warnings.filterwarnings("error", "no worker has come")
        with pytest.raises(UserWarning, match=words):
            list(run_on_cluster(cluster, ["task"], str.upper))
