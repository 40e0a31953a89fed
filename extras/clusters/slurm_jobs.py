"""Keep a number of Dask workers in SLURM's queue, and say why none of them works.

dask-jobqueue submits in the background, and only logs a refusal. So each job here keeps what sbatch said, and the
command looks at its jobs while it waits. Unlike ``sbatch --test-only``, that also finds a limit on the number of jobs,
and the refusal of a job that replaces an ended one.
"""

from __future__ import annotations

import time
import warnings
from collections.abc import Callable
from typing import Any

from dask_jobqueue.slurm import SLURMCluster, SLURMJob
from distributed.core import Status

from decentralized.utils.errors import UsageError

SILENT_SECONDS = 30  # without a worker, before a warning
POLL_SECONDS = 0.1


class WatchedJob(SLURMJob):
    """Keep the reason of a failed submission."""

    refusal: str | None = None

    async def start(self) -> None:
        try:
            await super().start()
        except (OSError, RuntimeError, ValueError) as error:  # no sbatch, its exit code, an answer without a job's id
            self.refusal = describe_refusal(error)
            self.status = Status.running  # Dask asserts that after a start

    async def close(self) -> None:
        await super().close()
        self.status = Status.closed  # Dask asserts that of every job that a traceback still holds


def describe_refusal(error: Exception) -> str:
    """Return on one line what sbatch printed, without dask-jobqueue's words around it."""
    if isinstance(error, OSError):
        return f"cannot run sbatch on this machine ({error})"
    output = str(error).rpartition("stdout:\n")[2].replace("stderr:\n", "")
    return " ".join((output.strip() or str(error)).split()).rstrip(".")


class WatchedCluster(SLURMCluster):
    """Hold ``num_jobs`` jobs. They are submitted, replaced and checked only within :meth:`wait_until`."""

    job_cls = WatchedJob

    def __init__(self, num_jobs: int, options: dict[str, Any]):
        super().__init__(**options)
        self.num_jobs = num_jobs
        self.log_directory = options.get("log_directory")
        self.shown_warnings: set[str] = set()

    def __exit__(self, *details: Any) -> None:
        try:
            super().__exit__(*details)
        finally:  # dask-jobqueue leaves its key files to the last garbage collection, which commands skip
            for name in ("_job_ca_file", "_job_cert", "_job_key"):
                if file := getattr(self, name, None):
                    file.close()

    def submit_jobs(self) -> None:
        """Return when SLURM has answered for all jobs."""
        self.wait_until(lambda: len(self.workers) >= self.num_jobs)
        self.check_refusals()

    def wait_until(self, is_done: Callable[[], bool]) -> None:
        """Wait, and warn if no worker comes. That is no error, because a job may be in the queue for days."""
        last_seen = time.monotonic()
        while not is_done():
            if len(self.workers) < self.num_jobs:  # Dask forgets a job soon after its worker has gone
                self.scale(jobs=self.num_jobs)
            self.check_refusals()
            if self.scheduler.workers:
                last_seen = time.monotonic()
            elif time.monotonic() - last_seen >= SILENT_SECONDS:
                self.warn_once(self.describe_absence())
            time.sleep(POLL_SECONDS)

    def check_refusals(self) -> None:
        """Raise :class:`UsageError` if SLURM has refused all jobs, and warn if it has refused some."""
        refusals = [job.refusal for job in list(self.workers.values()) if job.refusal]
        if len(refusals) >= self.num_jobs:
            raise UsageError(
                f"SLURM accepted no job: {refusals[-1]}. Set account, queue, walltime or memory in "
                "--cluster_options, or choose another --cluster."
            )
        if refusals:
            self.warn_once(f"SLURM refused {len(refusals)} of {self.num_jobs} jobs: {refusals[-1]}")

    def describe_absence(self) -> str:
        """Return where to look for the reason why no worker is there."""
        advice = "set log_directory in --cluster_options to keep their output"
        if self.log_directory:
            advice = f"read their output in the log_directory '{self.log_directory}'"
        return (
            f"no worker has come from SLURM for {SILENT_SECONDS} seconds; still waiting. If squeue does not list the "
            f"jobs, they have failed: press Ctrl-C, and {advice}"
        )

    def warn_once(self, line: str) -> None:
        """Warn, unless this cluster has shown that line."""
        if line not in self.shown_warnings:
            self.shown_warnings.add(line)
            warnings.warn(line, stacklevel=2)
