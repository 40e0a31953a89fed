"""Load the record of a simulated run (sample_record.py). Each part is computed when a command first needs it.

    results/<run_name>/influence/record-*.safetensors    the label check, the harm by method, and the removals
    results/<run_name>/influence/counts.json             its counts in words, for the report
"""

from __future__ import annotations

import contextlib
import json
import warnings
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import torch

from decentralized.attribution.harm import Harm
from decentralized.labels.checked_run import prepare_check
from decentralized.labels.checked_samples import mark_as_picked
from decentralized.labels.label_check import add_test_verdicts, check_labels, list_samples
from decentralized.labels.label_listing import describe_counts, describe_rules
from decentralized.labels.label_noise import Judgement
from decentralized.labels.misfiled_batches import Batch
from decentralized.labels.sample_record import TEST, JudgeResult, SampleRecord, WrongCounts
from decentralized.scoring.score_cache import must_renew
from decentralized.scoring.stage1 import FinishedRun
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.storage.tensor_files import read_tensors, write_tensors
from decentralized.utils.config.pruning_flags import KnownJudge
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import is_published_data

Parts = dict[str, dict[str, Any]]  # the fields of each part: arrays, or what JSON holds


def load_record(run: FinishedRun, is_pruning: bool = False) -> SampleRecord:
    """Return the record with its label check. If that fails, only a pruning goes on: its record has a ``failure``."""
    record = read_record(run)
    if must_renew(run, "label check"):
        record = replace(record, has_check=False)
    if name := run.config.check_with:
        if record.has_check:
            return report_counts(record)
        from decentralized.extras.judge.pretrained_judge import check_with_network

        return store_check(run, check_with_network(record.run, name))
    failures: list[str] = run.job.once("failed label checks", list)  # not stored: the next command may have more memory
    if is_pruning and failures:
        return replace(record, failure=failures[0])
    if record.has_check and (is_pruning or TEST in record.part_m):
        return report_counts(record)
    try:
        if record.has_check:
            check = add_test_verdicts(record)
        else:
            check = check_labels(run, has_test=not is_pruning or gives_test_labels_back(run))
    except UsageError as error:
        if not is_pruning:
            raise
        warnings.warn(f"the samples are chosen without a check of the labels: {error}", stacklevel=2)
        failures.append(str(error))
        return replace(record, failure=str(error))
    return store_check(run, check)


def store_check(run: FinishedRun, check: SampleRecord) -> SampleRecord:
    """Store a label check beside those of other judges, and return the record with it."""
    judgement = vars(check.judgement) | {"batches": list(map(vars, check.judgement.batches))}
    details: dict[str, Any] = {"are_checks_picked": check.are_checks_picked, "seen_tests": check.seen_tests}
    details |= {"conflicts": check.conflicts, "margin_m": check.margin_m, "wrong_counts": check.wrong_counts}
    ending = name_judge_suffix(run)
    store_parts(run, {f"judgement{ending}": judgement, f"details{ending}": details | {"judge": check.judge}})
    return report_counts(read_record(run))


def report_counts(record: SampleRecord) -> SampleRecord:
    """Return a record after writing its counts, once in a command. So the report follows the last judge."""
    record.run.job.once(f"counts of {len(record.ids_m)} rows by {record.judge}", lambda: write_counts(record))
    return record


def name_judge_suffix(run: FinishedRun) -> str:
    """Return the ending of the stored parts and files that depend on the judge."""
    config = run.config
    if isinstance(config.check_with, KnownJudge):
        return f"-{config.check_with.key}"
    return f"-{digest_json([config.check_with, config.has_added_checks])[:8]}" if config.check_with else ""


def gives_test_labels_back(run: FinishedRun) -> bool:
    """Return whether a pruning shows verdicts on test labels, which cost time and select nothing. It does in
    the cleaned.csv of the user's own data."""
    return not is_published_data(run.config.dataset_name)


def read_record(run: FinishedRun) -> SampleRecord:
    """Return what is stored of the record, and compute nothing."""
    parts = read_parts(run)
    judgement, details = (parts.get(name + name_judge_suffix(run), {}) for name in ("judgement", "details"))
    has_test = not judgement or len(judgement["is_wrong_m"]) > len(run.job.train_ids) + len(run.job.val_ids)
    record = replace(
        list_samples(prepare_check(run), has_test),
        harm={name.removeprefix("harm by "): Harm(**parts[name]) for name in parts if name.startswith("harm by ")},
        removals=dict(parts["removals"]["reasons"]) if "removals" in parts else None,
    )
    if not judgement:
        return record
    batches = tuple(Batch(**batch | {"places_k": np.array(batch["places_k"])}) for batch in judgement["batches"])
    return replace(
        record,
        judgement=Judgement(**judgement | {"batches": batches, "unknown": tuple(judgement["unknown"])}),
        conflicts=tuple(map(np.array, details["conflicts"])),
        margin_m=details["margin_m"],
        wrong_counts=details["wrong_counts"] and WrongCounts(*details["wrong_counts"]),
        has_check=True,
        judge=JudgeResult(str(run.config.check_with), *details["judge"][1:]) if details.get("judge") else None,
        seen_tests=details.get("seen_tests", 0),
        run=mark_as_picked(record.run) if details.get("are_checks_picked") else record.run,
    )


def store_harm(run: FinishedRun, record: SampleRecord, method: str) -> None:
    """Store a method's harm, which a pruning has added to the record."""
    store_parts(run, {f"harm by {method}": record.harm[method]._asdict()})
    write_counts(record)


def write_counts(record: SampleRecord) -> None:
    """Write the counts for the report."""
    lines = describe_counts(record, sorted(record.harm))
    write_json(RunFolder(record.run.folder).counts_path, {"lines": lines, "rules": describe_rules(record)})


def read_parts(run: FinishedRun) -> Parts:
    """Return the stored parts."""
    parts: Parts = {}
    for key, tensor in _read_file(run).items():
        part, _, name = key.rpartition("/")
        value = json.loads(tensor.numpy().tobytes()) if name.endswith(".json") else tensor.numpy()
        parts.setdefault(part, {})[name.removesuffix(".json")] = value
    return parts


def store_parts(run: FinishedRun, parts: Parts) -> None:
    """Add parts to the file, or replace them."""
    tensors = _read_file(run)
    for part, fields in parts.items():
        for name, value in fields.items():
            if isinstance(value, np.ndarray):
                tensors[f"{part}/{name}"] = torch.from_numpy(value)
            else:
                text = json.dumps(value, default=lambda array: array.tolist())
                tensors[f"{part}/{name}.json"] = torch.frombuffer(bytearray(text, "ascii"), dtype=torch.uint8)
    write_tensors(_locate_file(run), tensors)


def _read_file(run: FinishedRun) -> dict[str, torch.Tensor]:
    with contextlib.suppress(OSError, ValueError):  # what is missing or damaged is computed again
        # Copies, since Windows cannot replace a file while its tensors are mapped.
        return {name: tensor.clone() for name, tensor in read_tensors(_locate_file(run)).items()}
    return {}


def _locate_file(run: FinishedRun) -> Path:
    return RunFolder(run.folder).influence_path / f"record-{run.final_state[:12]}.safetensors"
