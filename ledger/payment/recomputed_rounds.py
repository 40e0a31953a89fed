"""Recompute all rounds of a ledger before a payment: signatures alone do not show that an update was trained."""

from __future__ import annotations

import contextlib
import warnings
from pathlib import Path
from typing import Any

from decentralized.ledger.checking.replay import CannotJudge, Replay, WrongRounds, chosen, job_of
from decentralized.ledger.checking.verify import Checked, Wrong
from decentralized.storage.run_files import read_record, write_json
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import refuse_without_memory
from decentralized.utils.process.progress import bar


def judge_rounds(folder: Path, checked: Checked, dataset_path: str | None, is_begun: bool) -> dict[str, Any]:
    """Return the ``verdict`` ("right", "wrong" or None) with its ``reason``.

    A verdict is stored in the run's folder. A payment that ``is_begun`` computes none, since its deadlines run."""
    path = folder / ".payout-replay.json"
    last_hash = checked.rounds[-1]["chain"]
    with contextlib.suppress(UsageError):
        stored = read_record(path, "ledger", "verdict", "reason")
        if stored["ledger"] == last_hash:
            return stored
    verdict, reason = (None, "the payment has begun") if is_begun else recompute_rounds(checked, dataset_path)
    record = {"ledger": last_hash, "verdict": verdict, "reason": reason}
    if verdict is None:
        warnings.warn(f"paying without recomputing the rounds: {reason}", stacklevel=2)
    else:
        write_json(path, record)
    return record


def recompute_rounds(checked: Checked, dataset_path: str | None) -> tuple[str | None, str]:
    """Return a verdict and its reason. A difference that another machine could also explain gives no verdict."""
    rounds = chosen("all", checked)
    try:
        with refuse_without_memory(), bar(max(rounds, default=0), "replay", "round", False) as ticks:
            Replay(checked, job_of(checked, dataset_path)).check(rounds, ticks.update)
    except Wrong as error:
        is_proven = error.worker is not None or isinstance(error, WrongRounds)
        return "wrong" if is_proven else None, str(error)
    except (CannotJudge, UsageError) as error:
        return None, str(error)
    return "right", f"{len(rounds)} recorded rounds were recomputed"
