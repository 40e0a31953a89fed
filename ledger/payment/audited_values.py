"""What each worker is to be paid for, if it may be: nothing is paid on values that were not held against retraining.

Scores of a run (``main_pruned.py --audit``) are summed by worker; their audit must be of these very scores, and the
linear datamodeling score's interval must lie above a bound. Values of ``ddval`` (``python -m valuation --seeds 5``)
must come near those of retrained coalitions: the interval of the relative L1 error over seeds must lie below a bound.
And the run's ledger must hold, with no round that a recomputation proves wrong.

Legend: N workers, m training samples.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.ledger.checking.verify import Checked, Wrong, check_store, verify
from decentralized.ledger.payment.recomputed_rounds import judge_rounds
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, read_record
from decentralized.storage.score_files import find_current_scores, is_outdated, read_scores
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.shell_words import quote_word

Condition = Callable[[bool, str], None]
SCORES = ("cascade", "dice", "delete", "if")
METHODS = (*SCORES, "ddval")


class NotAudited(UsageError):
    """Why nothing is paid, in a line."""


@dataclass(frozen=True)
class Audited:
    """``values_N``: what each worker is worth, in the method's own unit; ``run``: the digest of the run's config.json
    as its ledger has it; ``evidence``: what the audit said; ``doubts``: what would have stopped it without --force."""

    values_N: np.ndarray
    run: str
    addresses: list[str | None]
    evidence: dict[str, Any]
    doubts: list[str]


def audited(
    folder: Path, method: str, *, min_lds: float = 0.3, max_l1: float = 0.2, force: bool = False,
    ledger: Path | None = None, keys: list[str] | None = None, is_begun: bool = False,
) -> Audited:
    """The values of a run in ``folder`` (results/NAME). Raises :class:`NotAudited` where one of the conditions does
    not hold; with ``force`` those that do not are told in ``doubts``. Raises :class:`UsageError` where there
    are no values at all."""
    stage1 = read_record(RunFolder(folder).stage1.config_path, "config", "identity")
    doubts: list[str] = []

    def condition(holds: bool, otherwise: str) -> None:
        if not holds and not force:
            raise NotAudited(f"no payment: {otherwise}. To pay anyway, add --force, which is recorded.")
        if not holds:
            doubts.append(otherwise)

    where = ledger or (Path(stage1["config"]["ledger"]) if stage1["config"].get("ledger") else None)
    checked, why = held(where, stage1, keys)
    condition(checked is not None, why)
    run = stage1["identity"]["digest"]
    values_N, evidence = (of_scores if method in SCORES else of_valuation)(
        folder, method, run, condition, min_lds if method in SCORES else max_l1
    )
    workers = len(values_N)
    addresses: list[str | None] = [None] * workers
    if checked is not None:
        replay = evidence["replay"] = judge_rounds(folder, checked, stage1["config"].get("dataset_path"), is_begun)
        condition(replay["verdict"] != "wrong", replay["reason"])
        addresses = [checked.records[0][k].what["address"] for k in range(workers)]
    return Audited(values_N, checked.records[0][0].what["run"] if checked else run, addresses, evidence, doubts)


def held(ledger: Path | None, stage1: dict[str, Any], keys: list[str] | None) -> tuple[Checked | None, str]:
    """The run's ledger, where it holds; else why not."""
    if ledger is None:
        return None, "the run has no ledger (main.py --ledger FOLDER)"
    try:
        checked = verify(ledger, keys)
        check_store(ledger)
    except (Wrong, UsageError) as error:
        return None, f"the ledger of the run is invalid: {error}"
    if checked.config["identity"] != stage1["identity"]:
        return None, f"{ledger} is the ledger of a different run"
    if not checked.ended:
        return None, f"{ledger} has no closing record: the run has not ended, or records are missing"
    return checked, ""


def of_scores(
    folder: Path, method: str, run: str, condition: Condition, min_lds: float
) -> tuple[np.ndarray, dict[str, Any]]:
    """Scores summed by worker, and their audit."""
    config = read_record(RunFolder(folder).stage1.config_path, "config")["config"]
    scores_path = find_current_scores(RunFolder(folder).locate_scores(method), config)
    found = read_scores(scores_path)
    if found["settings"].get("run") != run:
        raise UsageError(f"{scores_path} contains scores of a different run: compute them with main_pruned.py.")
    values_N = np.bincount(found["worker"], found["scores"], minlength=config["num_workers"])
    path = RunFolder(folder).audit_path
    record = read_json(path) if path.exists() else {"methods": {}}
    try:
        entry = record["methods"].get(method)
        (low, high), lds = (entry["interval"], entry["lds"]) if entry else ((None, None), None)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise UsageError(f"{path} is damaged: write it again with main_pruned.py --audit.") from error
    ask = f"main_pruned.py --audit --methods {method}"
    condition(not is_outdated(found["settings"], config), f"the scores ignore the weights of the samples (run {ask})")
    is_centred = found["settings"].get("options", {}).get("is_centred")
    condition(not is_centred, f"{scores_path} has centred scores, but payments follow the published formula")
    condition(entry is not None, f"there is no audit of {method} for this run (run {ask})")
    if entry is None:
        return values_N, {"method": method, "audit": None}
    whole = digest_tensors({name: found[name] for name in ("scores", "sample_id", "worker")})
    same = record.get("run") == run and entry.get("scores") == whole
    condition(same, f"{path} does not belong to these scores of this run (run {ask})")
    sure = None not in (lds, low, high)
    said = f"{lds:.3f} [{low:.3f}, {high:.3f}]" if sure else "that is undefined"
    condition(sure and low > min_lds, f"the audit of {method} gives an LDS of {said}, but the lower end must be above "
              f"{min_lds:g} (--min_lds)")  # fmt: skip
    return values_N, {"method": method, "lds": lds, "interval": [low, high], "groups": record["groups"]}


def of_valuation(
    folder: Path, method: str, run: str, condition: Condition, max_l1: float
) -> tuple[np.ndarray, dict[str, Any]]:
    """Values of institutions, and how near they came to those of retrained coalitions over seeds."""
    place = folder / "valuation"
    seeds = sorted(place.glob("seed-*/valuation.json"))
    paths = [place / "valuation.json", *seeds]
    for path in filter(Path.exists, paths):
        if read_record(RunFolder(path.parent).config_path, "identity")["identity"]["digest"] == run:
            break
    else:
        raise UsageError(f"{place} has no values of this run: compute them with python -m valuation, the flags of the "
                         f"run, --seeds 5 and --run_name {quote_word(folder.name)}.")  # fmt: skip
    found = read_record(path, "methods")["methods"].get(method)
    if found is None:
        raise UsageError(f"{path} has no values of the method {method}.")
    summary = read_json(RunFolder(place).summary_path) if RunFolder(place).is_finished else {}
    figures = summary.get("methods", {}).get(method, {}).get("relative_l1")
    condition(figures is not None, f"{method} has not been compared with exact Shapley values over several seeds (add "
        "--seeds 5)")
    if figures is None:
        return np.array(found["values"]), {"method": method, "relative_l1": None}
    mean, low, high = figures
    sure = None not in figures and np.isfinite(figures).all()
    said = f"{mean:.3f} [{low:.3f}, {high:.3f}]" if sure else "an undefined amount"
    condition(sure and high < max_l1, f"the relative L1 error of {method} is {said}, but the upper end must be below "
              f"{max_l1:g} (--max_l1)")  # fmt: skip
    evidence = {"method": method, "relative_l1": mean, "interval": [low, high], "seeds": len(seeds)}
    return np.array(found["values"]), evidence
