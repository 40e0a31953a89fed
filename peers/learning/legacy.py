"""Exchange and read the records of teams of format 8."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass
from typing import Any

from decentralized.peers.exchange.pools import Pool
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.run_end import Totals
from decentralized.utils.digest import digest_json
from decentralized.utils.early_stopping import EarlyStopping
from decentralized.utils.errors import UsageError

WARNING = "warning: "


@dataclass(frozen=True)
class Digests:
    """Say what an owner has built: the meaning of the model, and the published weights that it starts from."""

    meaning: str
    published: str


def compare_digests(job: Job, pool: Pool) -> None:
    """Raise Disagreement unless all owners have built the same network, and UsageError where this owner's network has
    changed since they agreed. The length of a row counts, which depends on the device."""
    data = job.dataset
    meaning = digest_json([data.task.record(), dict(data.reading), job.blueprint, job.engine.layout.D])
    present = Digests(meaning[:12], (job.published or {}).get("digest", "")[:12])
    digests = pool.share([present] * len(pool.here))
    agreed = digests[pool.here[0]]  # from the journal
    if agreed.published != present.published:
        raise UsageError(
            f"the weights of {job.config.model} have changed since the owners agreed: restore that revision."
        )
    if agreed.meaning != present.meaning:
        raise UsageError(
            "your network has changed since the owners agreed: use the --device and the packages that the run began "
            "with. Only with a new team file can an owner change its device."
        )
    published = {k: record.published for k, record in digests.items()}
    pool.require_equal(published, "the published weights", "download them again")
    remedy = "install the same version of the project; where one has a GPU, add --device cpu or make a new team file"
    pool.require_equal({k: record.meaning for k, record in digests.items()}, "the network", remedy)


def complete_checkpoint_state(state: dict[str, Any]) -> dict[str, Any]:
    """Return the state of a checkpoint with all that the trainer reads. Owners stored only their seconds."""
    defaults = {
        **dataclasses.asdict(Totals()),
        "stopped": False,
        "losses": [],
        "isolated": [],
        "early_stopping": EarlyStopping(patience=0).state_dict(),
    }
    return defaults | state


def find_slips(notes: list[str]) -> list[str]:
    """Return the warnings among the notes of an agreed.json that does not list them under ``slips``."""
    return [note.removeprefix(WARNING) for note in notes if note.startswith(WARNING)]
