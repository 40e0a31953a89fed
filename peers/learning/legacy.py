"""Read what owners stored in format 8."""

from __future__ import annotations

import dataclasses
from typing import Any

from decentralized.training.measuring.run_end import Totals
from decentralized.utils.early_stopping import EarlyStopping

WARNING = "warning: "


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
