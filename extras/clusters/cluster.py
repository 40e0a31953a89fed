"""Work elsewhere, in other processes here, on a Dask cluster or wherever the user runs files: recipes
(:mod:`extras.clusters.job_files`) go out as JSON, results come back as JSON, and each is handed over as soon as it is
there.

Whoever can reach a Dask scheduler can run code on its workers, and its greeting negotiates pickle: connect to
schedulers that you started, on networks that you trust, or over TLS (docs/manual/distributing.md).
"""

from __future__ import annotations

import contextlib
import json
import logging
import shlex
import signal
import sys
from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

from decentralized.extras.clusters.job_files import Recipe, done, find_older_results, hand_out, result_there
from decentralized.extras.clusters.local_processes import run_locally
from decentralized.training.core.prepared_job import Job
from decentralized.utils.config.fields import where
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError, advise_extra
from decentralized.utils.user_code import list_allowed

if TYPE_CHECKING:
    from dask.distributed import Client

    from decentralized.extras.clusters.slurm_jobs import WatchedCluster

SECONDS_FOR_WORKERS = 30
GB_OF_A_PROCESS = 2  # Python, its libraries and the data: what a job needs beside --memory_gb
QUIET_SERVERS = {
    "distributed.scheduler.http.routes": [],
    "distributed.worker.http.routes": [],
    "distributed.worker.profile.enabled": False,  # it interrupts a training a hundred times a second
}
DEATHS = "several workers died at the same task, possibly out of memory: give them more memory"


def compute_elsewhere(
    config: PruningConfig, kind: str, job: Job, works: Sequence[dict[str, Any]], folder: Path
) -> Iterator[tuple[int, Any]]:
    """Yield what :func:`completed` does for these pieces of work on a job, on the ``--cluster`` of a command."""
    recipes = [Recipe.of(kind, job, work) for work in works]
    return completed(where(config.cluster, config.cluster_options), recipes, folder, config.memory_gb)


def completed(
    cluster: str | None, recipes: Sequence[Recipe], folder: Path, memory_gb: float = 0
) -> Iterator[tuple[int, Any]]:
    """(i, value of ``recipes[i]``): first of those whose results lie in the folder, then of the others, in the order in
    which they end. ``cluster`` None: there are no others. ``recipes``: the others are written to the folder, for the
    user to run, and :class:`ResultsMissing` says so. ``memory_gb``: of the states that a recipe holds at once.

    Raises :class:`UsageError` where a result is damaged or another's, no scheduler or worker is there, the scheduler
    goes away, a task has lost too many workers, or one cannot be done there.
    """
    others = []
    older = find_older_results(recipes, folder)
    for i, recipe in enumerate(recipes):
        stored, path = older.get(recipe.digest, (recipe, folder / recipe.name))
        if folder.is_dir() and (found := result_there(stored, path)):
            yield i, found[0]
        else:
            others.append(i)
    if cluster is None or not others:
        return
    if cluster == "recipes":
        hand_out([recipes[i] for i in others], folder)
    tasks = [json.dumps(recipes[i].to_json()) for i in others]
    for k, text in run_on_cluster(cluster, tasks, partial(done, code=list_allowed()), memory_gb):
        yield others[k], recipes[others[k]].value_of(text, f"what came from --cluster {cluster}")


def run_on_cluster(
    cluster: str, tasks: list[str], work: Callable[[str], str] = done, memory_gb: float = 0, death: str | None = None
) -> Iterator[tuple[int, str]]:
    """Yield (k, ``work(tasks[k])``) as they end. A task whose worker dies starts again on another one. One that fails
    would fail there, too. ``death``: the result of a task that kills its workers. Without it, such a task ends all."""
    is_local = cluster.startswith("local:")
    ended = run_here(cluster, tasks, work) if is_local else run_on_dask(cluster, tasks, work, memory_gb)
    with contextlib.closing(ended):
        for k, text in ended:
            if (result := death if text is None else text) is None:
                raise explain_stop(cluster, DEATHS + (", or lower --memory_gb" if memory_gb else ""))
            yield k, result


def explain_stop(cluster: str, problem: object) -> UsageError:
    """Return the error for work that ended early."""
    advice = "Finished tasks are kept; run the same command to continue."
    return UsageError(f"--cluster {cluster}: {str(problem).rstrip('.')}. {advice}")


def run_here(
    cluster: str, tasks: list[str], work: Callable[[str], str]
) -> Generator[tuple[int, str | None], None, None]:
    """Yield the results of the processes of ``local:K``."""
    try:
        yield from run_locally(int(cluster.removeprefix("local:")), tasks, work)
    except (UsageError, OSError) as error:
        raise explain_stop(cluster, error) from error


def run_on_dask(
    cluster: str, tasks: list[str], work: Callable[[str], str], memory_gb: float
) -> Generator[tuple[int, str | None], None, None]:
    """Yield (k, ``work(tasks[k])``) as Dask finishes them. The result is None if a task kills its workers."""
    from dask.distributed import CancelledError, KilledWorker, as_completed

    with connected(cluster, memory_gb) as client:
        index = {client.submit(work, task, pure=False): k for k, task in enumerate(tasks)}
        suspects: list[int] = []  # Dask also blames the tasks that only waited at a worker

        def await_futures(futures: list[Any]) -> Iterator[Any]:
            ended = as_completed(futures)
            for _ in futures:
                if cluster.startswith("slurm:"):
                    client.cluster.wait_until(ended.has_ready)
                yield next(ended)

        def list_ended() -> Iterator[Any]:
            yield from await_futures(list(index))
            for k in suspects:  # each gets a turn alone
                future = client.submit(work, tasks[k], pure=False)
                index[future] = k
                yield from await_futures([future])

        for future in list_ended():
            try:
                result = future.result()
            except KilledWorker:
                if index[future] in suspects:
                    yield index[future], None
                else:
                    suspects.append(index[future])
                continue
            except (UsageError, CancelledError, OSError) as error:
                has_failed = future.status == "error"  # the task itself, and not the way to it
                raise explain_stop(cluster, error if has_failed else "the scheduler is gone: start it again") from error
            except RuntimeError as error:
                if "deserialization" not in str(error):
                    raise
                problem = "the scheduler does not find this project's code: start it in the project's folder"
                raise explain_stop(cluster, problem) from error
            yield index[future], result
            future.release()


@contextlib.contextmanager
def connected(cluster: str, memory_gb: float = 0) -> Iterator[Client]:
    """Connect to Dask. ``slurm:K`` keeps K jobs in SLURM's queue (``slurm:K?FILE``: with the options of a YAML file),
    with room for ``memory_gb`` of states. ``tcp://host:port`` and ``tls://host:port`` use a scheduler that is there."""
    import dask
    from dask.distributed import Client

    for name in logging.root.manager.loggerDict:
        if name.startswith(("distributed", "tornado")):  # they tell every lost connection with a traceback
            logging.getLogger(name).setLevel(logging.CRITICAL)
    if cluster.startswith("slurm:"):
        with dask.config.set(QUIET_SERVERS), slurm_cluster(cluster, memory_gb) as jobs, Client(jobs) as client:
            close_web_servers(client)
            jobs.submit_jobs()
            yield client
        return
    try:
        client = Client(cluster, timeout="10s")
    except (OSError, TimeoutError, ValueError) as error:
        raise UsageError(
            f"--cluster {cluster}: no Dask scheduler answers there ({error}). In this project's folder, start one with "
            "'python -m dask scheduler --host 127.0.0.1' and workers with 'python -m dask worker ADDRESS --nthreads 1'."
        ) from error
    with client:
        try:
            client.wait_for_workers(1, timeout=SECONDS_FOR_WORKERS)
        except TimeoutError as error:
            raise UsageError(
                f"--cluster {cluster}: the scheduler has no workers: start some in this project's folder with 'python "
                f"-m dask worker {cluster} --nthreads 1'."
            ) from error
        for worker, found in client.run(find_spec, "training").items():  # a task would end it, and wait for another one
            if found is None:
                raise UsageError(
                    f"--cluster {cluster}: the worker {worker} does not find this project's code: start it in the "
                    "project's folder."
                )
        yield client


def close_web_servers(client: Client) -> None:
    """Close the ports for status pages, which Dask opens even without a dashboard, and which ask for no credentials."""
    from dask.distributed import WorkerPlugin

    class CloseWebServer(WorkerPlugin):
        def setup(self, worker: Any) -> None:
            worker.http_server.stop()

    client.register_plugin(CloseWebServer())
    client.run_on_scheduler(lambda dask_scheduler: dask_scheduler.http_server.stop())


def slurm_cluster(cluster: str, memory_gb: float) -> WatchedCluster:
    """K jobs of one thread each; one that ends or is killed is queued again."""
    on_interrupt = signal.getsignal(signal.SIGINT)
    try:
        from decentralized.extras.clusters.slurm_jobs import WatchedCluster
    except ImportError as error:
        raise UsageError(f"--cluster slurm:K needs dask-jobqueue: {advise_extra('slurm')}.") from error
    if signal.getsignal(signal.SIGINT) is not on_interrupt:  # dask-jobqueue's import lets Ctrl-C exit with code 0
        signal.signal(signal.SIGINT, on_interrupt)
    count, _, file = cluster.removeprefix("slurm:").partition("?")
    options = slurm_options(file, memory_gb)
    try:
        return WatchedCluster(int(count), options)
    except (TypeError, ValueError) as error:
        raise UsageError(f"--cluster_options {file}: {error}") from error


def slurm_options(file: str, memory_gb: float) -> dict[str, Any]:
    """What dask-jobqueue's ``SLURMCluster`` is told: what the YAML file says (queue, account, walltime, memory,
    job_extra_directives, job_script_prologue), then what dask-jobqueue's own configuration does, then what our jobs
    need."""
    import dask
    import yaml

    from decentralized.utils.files import read_bytes

    options = {}
    if file:
        try:
            options = yaml.safe_load(read_bytes(file, "--cluster_options")) or {}
        except (yaml.YAMLError, UnicodeDecodeError) as error:
            raise UsageError(f"--cluster_options {file} is not valid YAML: {' '.join(str(error).split())}") from error
    if not isinstance(options, dict) or not all(isinstance(name, str) for name in options):
        raise UsageError(f"--cluster_options {file}: write lines of the form NAME: VALUE, such as 'queue: gpu'.")
    for name in ("memory", "log_directory", "job_extra_directives", "job_script_prologue"):
        if known := dask.config.get(f"jobqueue.slurm.{name.replace('_', '-')}", None):
            options.setdefault(name, known)
        if name.startswith("job_") and not isinstance(options.setdefault(name, []), list):
            raise UsageError(f"--cluster_options {file}: {name} must be a list, such as ['{options[name]}'].")
    project = Path(__file__).resolve().parents[2]
    prologue = [f"cd {shlex.quote(str(project))}", "export OMP_NUM_THREADS=1", *options["job_script_prologue"]]
    if "log_directory" not in options:  # sbatch would leave a file a job in the folder where the command runs
        options["job_extra_directives"] = ["--output=/dev/null", *options["job_extra_directives"]]
    needed = {"cores": 1, "processes": 1, "memory": f"{GB_OF_A_PROCESS + memory_gb:g}GB", "walltime": "24:00:00",
              "python": sys.executable}  # fmt: skip
    if "protocol" not in options:  # the jobs read the key from files that only the user can read
        needed |= {"security": True, "shared_temp_directory": str(Path.cwd())}
    return needed | options | {"job_script_prologue": prologue}
