"""Let ``--check_with`` take ``--checked_labels val`` for a run that was trained without it. The split stays."""

from __future__ import annotations

from dataclasses import replace

from decentralized.data.core.arrays import Checks
from decentralized.data.core.sample_groups import list_given_parts
from decentralized.extras.checked.checked_reading import has_true_labels
from decentralized.training.core.prepared_job import Job
from decentralized.utils.errors import UsageError


def trust_held_out_labels(job: Job) -> Job:
    """Return the job whose validation and test labels count as checked. Refuse if they are cheap labels."""
    data = job.dataset
    are_given = data.val_n is not None and list_given_parts(data)[-1] != ""
    if not are_given and not has_true_labels(job.config):
        part = "validation" if data.val_n is None else "test"
        raise UsageError(
            f"--checked_labels val cannot be added, because this run drew its {part} samples from the training data: "
            "repeat its command with that flag and another --run_name."
        )
    return replace(job, dataset=replace(data, checks=Checks({})))
