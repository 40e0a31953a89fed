"""Advise a run under ``--byzantine``. No rule withstands more bad neighbours than the median, so only it is named."""

from __future__ import annotations

from decentralized.training.core.prepared_job import Job
from decentralized.workers.robust import Byzantine, exposed


def find_attack(job: Job) -> Byzantine | None:
    """Return the attackers, unless there are none, or the run isolates them at their first message."""
    byzantine = job.byzantine
    if byzantine is None or not byzantine.workers:
        return None
    return None if byzantine.attack == "nan" and job.config.on_bad_worker == "isolate" else byzantine


def list_exposed_workers(job: Job, rule: str) -> list[int]:
    """Return the honest workers that have more bad neighbours than a rule withstands."""
    if (byzantine := find_attack(job)) is None:
        return []
    return sorted({k for matrix in job.topology.matrices for k in exposed(rule, matrix, byzantine)})


def advise_against_attack(job: Job) -> str | None:
    """Return the change of flags that protects all honest workers best. None: there is no attack, or they have it."""
    if (byzantine := find_attack(job)) is None:
        return None
    is_median = job.config.aggregation == "median"
    is_sparse = job.config.mode != "all"
    most = (job.config.num_workers - 1) // 2  # of the attackers, where everybody hears everybody
    are_too_many = len(byzantine.workers) > most
    if not list_exposed_workers(job, "median"):
        graphs = ", on this graph or with --mode all" if is_sparse and not are_too_many else ""
        return None if is_median else f"--aggregation median{graphs}"
    flags = ["--mode all"] if is_sparse else []
    if not is_median:
        flags.append("--aggregation median")
    if are_too_many:
        flags.append(f"--byzantine {most}:{byzantine.attack}")
    return " ".join(flags) or None
