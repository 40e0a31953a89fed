"""Summaries of the prunings and audits of several seeds, in the folder above them.

Legend: S seeds.
"""

from __future__ import annotations

import statistics
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.attribution.method import get_title
from decentralized.pruning.stage2.losing_groups import find_losers_over_seeds
from decentralized.pruning.stage2.stage_comparison import locate_compared, write_comparison
from decentralized.scoring.audit import Detection
from decentralized.storage import pruning_sentences, sentences
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.storage.run_result import BESIDE, Metric
from decentralized.utils.significance import subtract_seeds
from decentralized.utils.statistics import share_interval

STAGES = ("stage2", "control", "stage1")


def summarize_comparisons(folder: Path, records: Sequence[dict[str, Any]]) -> str:
    """Write the comparison over seeds, and return it as lines."""
    record = merge_comparisons(folder, records)
    return f"mean and standard deviation of {len(records)} seeds:\n{pruning_sentences.describe_comparison(record)}"


def merge_comparisons(folder: Path, records: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Write the comparison over seeds, and return it."""
    first, S, ratios = records[0], len(records), [record["ratio"] for record in records]
    method, ratio, is_mixed = first["algorithm"], first["ratio"], len(set(ratios)) > 1
    if is_mixed:  # --choose_ratio and auto choose for each seed; what keeps all is its own control
        ratio = statistics.fmean(ratios)
        is_continued = any(one.get("is_continued") and "equal_steps" in one for one in records)
        records = [fill_controls(one, is_continued) if one["ratio"] == 1 else one for one in records]
    metric = Metric.of(first["stage1"])
    key = f"test_{metric.name}"
    has_equal_steps = all("equal_steps" in one for one in records)
    stages = (*STAGES, "equal_steps") if has_equal_steps else STAGES
    summaries = {stage: [one[stage] for one in records] for stage in stages}
    values = {stage: [one and one[key] for one in summaries[stage]] for stage in stages}
    known = {stage: values_S for stage, values_S in values.items() if None not in values_S}

    def compare_with(stage: str) -> tuple[float, float, float] | None:
        if stage not in known:
            return None
        intervals = [one.get("over_random" if stage == "control" else f"over_{stage}") for one in records]
        return subtract_seeds(known["stage2"], known[stage], intervals).interval

    over_stage1, over_random = compare_with("stage1"), compare_with("control")
    others = {
        f"{stage}_{other}": compute_spread([one[other] for one in summaries[stage]])
        for stage in known
        for other in (f"test_{name}" for name in (*BESIDE, "loss"))
        if all(one.get(other) is not None for one in summaries[stage])
    }
    over_equal, losers = compare_with("equal_steps"), find_losers_over_seeds(records)
    record: dict[str, Any] = {
        "seeds": S,
        "algorithm": method,
        "ratio": ratio,
        "steps": first["steps"],
        "folds": first["folds"],
        **merge_conditions(records),
        "ratios": ratios,
        "runs": {stage: list_runs(records, stage) for stage in stages},
        "metric": vars(metric),
        **{f"{stage}_{key}": compute_spread(known[stage]) if stage in known else None for stage in stages},
        **others,
        "difference": compute_spread([one["difference"][key] for one in records]),
        "over_stage1": over_stage1,
        "over_random": over_random,
        **({"over_equal_steps": over_equal} if "equal_steps" in stages else {}),
        "losers": losers,
        "saved": {
            what: [round(statistics.fmean(one["saved"][what][stage] for one in records)) for stage in (0, 1)]
            for what in first["saved"]
        },
    }
    if continued := [one["saved"]["rounds"][1] for one in records if one.get("is_continued")]:  # the others made none
        record["saved"]["rounds"][1] = round(statistics.fmean(continued))
    missed = [one.get("missed_classes", []) for one in records]
    if always_missed := [name for name in missed[0] if all(name in names for names in missed)]:
        record["missed_classes"] = always_missed
    if all("refits" in one for one in records):
        record["refits"] = merge_refits(records)
    if all("test_losses" in one for one in records):
        before_S, after_S = np.array([one["test_losses"] for one in records], float).T.tolist()
        record["test_losses"] = [statistics.fmean(before_S), statistics.fmean(after_S)]
        record["loss_change"] = subtract_seeds(after_S, before_S, [one.get("loss_change") for one in records]).interval
    if fallbacks := sum(map(pruning_sentences.has_fallen_back, records)):
        record["fallbacks"] = fallbacks
    record["verdict"] = pruning_sentences.describe_verdict(record, metric)
    name = locate_compared(folder, min(records, key=pruning_sentences.is_unchanged)).name
    if is_mixed:
        name = name.replace(f"_{method}_{ratios[0]:g}", f"_{method}_chosen", 1)
    write_comparison(folder, folder / name, record)
    return record


def fill_controls(record: dict[str, Any], is_continued: bool) -> dict[str, Any]:
    """Return the comparison of a seed that keeps all samples, with the controls that the other seeds have."""
    stage, controls = ("stage2", ["control", "equal_steps"]) if is_continued else ("stage1", ["control"])
    runs = record["runs"] | dict.fromkeys(controls, record["runs"][stage])
    return record | dict.fromkeys(controls, record[stage]) | {"runs": runs}


def merge_refits(records: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Return the mean results of the refitted models over seeds, and the lead of the final one."""
    finals = [one["refits"]["stage2"]["test_accuracy"] for one in records]
    merged: dict[str, Any] = {}
    for name in records[0]["refits"]:
        refits = [one["refits"][name] for one in records]
        others = [one["stage1"] for one in records] if name == "stage2" else refits
        lead = subtract_seeds(finals, [one["test_accuracy"] for one in others], [one["lead"] for one in refits])
        merged[name] = {"lead": lead.interval}
        for key in ("test_accuracy", "test_loss"):
            spread = compute_spread([one[key] for one in refits])
            merged[name] |= {key: spread["mean"], f"{key}_std": spread["std"]}
    return merged


def merge_conditions(records: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Return what the comparisons of several seeds say of how samples were selected and trained on."""
    of_all = "selection models is_distilled is_centred is_continued is_auto is_reweighted check_failure".split()
    of_all += ["control_flags", "triage", "lacks_own_tests"]
    merged = {name: one[name] for one in reversed(records) for name in of_all if name in one}
    if judged := [one for one in records if "judge" in one]:
        merged["judge"] = judged[0]["judge"]
        merged["judge_accuracy"] = statistics.fmean(one["judge_accuracy"] for one in judged)
    if removals := [one["removed_by"] for one in records if "removed_by" in one]:
        merged["removed_by"] = {key: round(sum(one[key] for one in removals) / len(records)) for key in removals[0]}
    if costs := [one["trainings"] for one in records if "trainings" in one]:
        merged["trainings"] = max(costs)
    if epochs := [one["epochs"] for one in records if "epochs" in one]:  # early stopping makes them differ
        merged["epochs"] = [statistics.fmean(of_stage) for of_stage in zip(*epochs, strict=True)]
    merged |= {name: True for name in ("is_guessing", "has_picked_checks") if any(one.get(name) for one in records)}
    if all(map(pruning_sentences.is_by_label_check, records)):
        merged["is_by_label_check"] = True
    if unharmed := [one["no_harm"] for one in records if "no_harm" in one]:
        finding, *advice = unharmed[0]
        merged["no_harm"] = [f"in {len(unharmed)} of {len(records)} seeds, {finding}", *advice]
    if doubtful := [one for one in records if "doubt" in one]:
        merged["doubt"] = f"in {len(doubtful)} of {len(records)} seeds, {doubtful[0]['doubt']}"
    return merged


def list_runs(records: Sequence[dict[str, Any]], stage: str) -> list[str] | None:
    """Return the folder of a stage of each seed, from the folder above the seeds; None where one has none."""
    runs = [one["runs"][stage] and f"seed-{one['seed']}/{one['runs'][stage][0]}" for one in records]
    return None if None in runs else runs


def summarize_audits(folder: Path, records: Sequence[dict[str, Any]]) -> str:
    """Write audit.json over seeds, the LDS of each, and return it as a table."""
    methods, rows = {}, [["rank correlation (LDS)", f"mean ± deviation of {len(records)} seeds"]]
    for method in records[0]["methods"]:
        spread = compute_spread([one["methods"][method]["lds"] for one in records])
        methods[method] = {"lds": spread}
        rows.append([get_title(method), f"{spread['mean']:.3f} ± {spread['std']:.3f}"])
    if "ceiling" in records[0]:
        spread = compute_spread([record["ceiling"] for record in records])
        rows.append(["ceiling", f"{spread['mean']:.3f} ± {spread['std']:.3f}"])
    write_json(RunFolder(folder).audit_path, {"seeds": len(records), "methods": methods})
    return sentences.align_columns(rows)


def summarize_flipped_labels(_: Path, records: Sequence[Detection]) -> str:
    """Return a table of how many of the lowest-scored samples have flipped labels, with 95 % intervals over seeds."""
    rows = [[f"wrong labels, {len(records)} seeds", "lowest scores", "95 % interval", "all samples"]]
    for method in records[0]:
        mean, low, high = share_interval([record[method]["found_as_many"] for record in records])
        chance = records[0][method]["chance"]
        rows.append([get_title(method), f"{100 * mean:.0f} %", f"[{100 * low:.0f}, {100 * high:.0f}]",
                     f"{100 * chance:.0f} %"])  # fmt: skip
    return sentences.align_columns(rows)


def compute_spread(values_S: Sequence[float | None]) -> dict[str, Any]:
    """Return the mean and the standard deviation of the values that are known, and all values."""
    known = [value for value in values_S if value is not None]
    return {
        "mean": statistics.mean(known) if known else None,
        "std": statistics.stdev(known) if len(known) > 1 else None,
        "values": list(values_S),
    }


SUMMARIES: dict[str, Callable[[Path, Sequence[dict[str, Any]]], str]] = {
    "audit": summarize_audits,
    "comparison": summarize_comparisons,
    "mislabel": summarize_flipped_labels,
}
