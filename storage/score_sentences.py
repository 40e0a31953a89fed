"""Sentences about scores, audits and explanations, for the terminal and for reports."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

import numpy as np

from decentralized.storage.pruning_sentences import spell_formula, spell_method
from decentralized.storage.sentences import align_columns, shorten_name
from decentralized.storage.worker_sentences import describe_removals

GOOD_LDS, FAIR_LDS = 0.8, 0.5  # from which on scores predict retraining well, and partly
LOWEST_CEILING = 0.5  # 40 groups often reach it by chance
QUANTITIES = {
    "loss": "a positive score lowers the loss",
    "margin": "a positive score raises the margin, log p - log(1 - p),",
}
METHODS = {  # for records before format 14, which lack the titles
    "cascade": "exact derivative (cascade)",
    "dice": "DICE (dice)",
    "delete": "TracIn (delete)",
    "if": "influence function (if)",
    "random": "random baseline",
}


def name_method(method: str, record: Mapping[str, Any] | None = None) -> str:
    """Return a scoring method under the title that its record has."""
    record = record or {}
    title = record.get("title") or METHODS.get(method, method)
    if method.endswith(("_centred", "_published")):
        return spell_method(method)
    is_centred = record.get("is_centred")
    return title if is_centred is None else f"{title}, {spell_formula(is_centred)}"


def relate_to_ceiling(lds: float, low: float, ceiling: float | None) -> tuple[float, float] | None:
    """Return an LDS and the lower end of its interval as shares of the ceiling; None where noise hides everything."""
    if ceiling is None:
        return lds, low
    if ceiling < LOWEST_CEILING and low <= 0:
        return None
    best = max(ceiling, LOWEST_CEILING, lds)
    return lds / best, low / best


def judge_correlation(lds: float, low: float, high: float, ceiling: float | None = None) -> str:
    """Return how well scores predict retraining, from their rank correlation, its 95 % interval and its ceiling."""
    shares = relate_to_ceiling(lds, low, ceiling)
    if shares is None:
        return "hidden by the seeds' noise"
    if high < 0:
        return "opposite to retraining"
    if low <= 0:
        return "no better than chance"
    return "good" if shares[0] >= GOOD_LDS else "fair" if shares[0] >= FAIR_LDS else "poor"


def describe_audit(record: Mapping[str, Any]) -> str:
    """Return an audit as a table of methods and a few lines."""
    share = f"{100 * record['fraction']:.3g} %"
    rows = [["rank correlation (LDS)", "all samples", "95 % interval", "prediction"]]
    for method, entry in record["methods"].items():
        low, high = entry["interval"]
        judged = judge_correlation(entry["lds"], low, high, record.get("ceiling"))
        rows.append([name_method(method, entry), f"{entry['lds']:.3f}", f"[{low:.3f}, {high:.3f}]", judged])
    lines = [f"scores compared with {record['groups']} retrainings, each without {share} of the samples:"]
    if queries := record.get("queries"):
        rows[0].append(f"mean of {len(queries['samples'])} test samples")
        for row, method in zip(rows[1:], record["methods"], strict=True):
            one = queries["methods"].get(method)
            row.append("" if one is None else f"{one['mean']:.3f} [{one['interval'][0]:.3f}, {one['interval'][1]:.3f}]")
    if "ceiling" in record:
        rows.append(["ceiling", f"{record['ceiling']:.3f}", "", ""])
        if queries:
            rows[-1].append(f"{queries['ceiling']:.3f}")
    lines.append(align_columns(rows))
    if queries and any(entry.get("is_centred") for entry in record["methods"].values()):
        lines.append("single test samples are scored by the published formulas")
    if "ceiling" in record:
        lines.append(describe_ceiling(record["ceiling"]))
    if record["diverged"]:
        groups = ", ".join(map(str, record["diverged"]))
        lines.append(
            f"retraining diverged without group {groups}, which counts as the largest increase in loss: use a smaller "
            "--lr"
        )
    (low, high), mean = record["metasmoothness"]["interval"], record["metasmoothness"]["mean"]
    lines.append(
        f"metasmoothness {mean:.2f} [{low:.2f}, {high:.2f}]; the rank correlations above are the better evidence"
    )
    if record.get("workers"):
        lines += describe_removals(record["workers"], [name_method(*pair) for pair in record["methods"].items()])
    if record["mislabel"]:
        lines.append(describe_flipped_labels(record["mislabel"]))
    return "\n".join(lines)


def describe_ceiling(ceiling: float) -> str:
    """Return what the ceiling of an audit means."""
    meaning = "each group was retrained with several other seeds, whose noise limits all methods to the ceiling"
    if ceiling < LOWEST_CEILING:
        return f"{meaning}; a larger --audit_fraction, such as 0.5, raises it"
    return f"{meaning}; the words judge against it"


def describe_metasmoothness(record: Mapping[str, Any]) -> str:
    """Return whether scores should predict retraining, from the metasmoothness."""
    (low, high), mean = record["interval"], record["mean"]
    if not math.isfinite(mean):
        return (
            "No: scores cannot predict retraining here, since a retraining diverged or nothing changed (metasmoothness "
            "not defined). Use a smaller --lr (docs/manual/influence.md)"
        )
    share = f"{100 * record['fraction']:.3g} %"
    measured = f"metasmoothness {mean:.2f} [{low:.2f}, {high:.2f}] for removing {share} of the samples"
    if record["smooth"]:
        return f"Yes: scores should predict retraining ({measured})"
    eps = "a larger --eps, " if record.get("optimizer") in ("adam", "adamw") else ""
    return (
        f"No: scores are unlikely to predict retraining ({measured}). Use kfac, {eps}a smaller --lr, fewer --epochs, "
        "or a smooth --model such as cnn_smooth_stem or mlp_smooth (docs/manual/influence.md)"
    )


def describe_flipped_labels(found: Mapping[str, Mapping[str, float]]) -> str:
    """Return a line for each method on how many flipped labels are among its lowest scores."""
    return "\n".join(
        f"wrong labels: {100 * one['found_as_many']:.0f} % of the samples with the lowest scores by "
        f"{spell_method(method)}, {100 * one['chance']:.0f} % of all samples (AUROC {one['auroc']:.3f})"
        for method, one in found.items()
    )


def describe_edge_scores(
    total_E: np.ndarray, sender_E: np.ndarray, receiver_E: np.ndarray, owners: Mapping[int, str] | None = None
) -> str:
    """Return the influence of the edges of a graph over a whole run; a positive score lowers the loss. ``owners``: the
    names of workers."""
    if not len(total_E):
        return "the graph has no edges"

    def describe_edge(e: int) -> str:
        change = "lowered" if total_E[e] > 0 else "raised"
        sender, receiver = (shorten_name((owners or {}).get(int(k), str(k))) for k in (sender_E[e], receiver_E[e]))
        return f"{sender} -> {receiver} ({change} it by {abs(total_E[e]):.3g})"

    together = "lowered" if total_E.sum() > 0 else "raised"
    return (
        f"{np.sum(total_E > 0)} of {len(total_E)} edges lowered the validation loss; together the edges {together} it "
        f"by {abs(total_E.sum()):.3g} (first-order estimate)\n"
        f"best edge: {describe_edge(int(total_E.argmax()))}; worst edge: {describe_edge(int(total_E.argmin()))}"
    )


def describe_explainer(record: Mapping[str, Any]) -> str:
    """Return the method of explain.json, and what it measures."""
    title = name_method(record["method"], record)
    effect = QUANTITIES.get(str(record["quantity"]), QUANTITIES["loss"])
    has_labels = all(query.get("truth") is not None for query in record["queries"])
    return f"method: {title}; {effect} of the {'true label' if has_labels else 'prediction'}"


def describe_explanations(record: Mapping[str, Any], most: int | None = None) -> str:
    """Return the training samples and the workers behind each prediction, or behind the first ``most`` of them."""

    has_rows, names = record.get("has_rows"), [shorten_name(name) for name in record.get("owners", ())]

    def quote(entry: Mapping[str, Any]) -> str:
        if has_rows:
            return f"\n      {entry['text']}"
        return f' "{entry["text"][:40]}"' if "text" in entry else ""

    def name_worker(k: int) -> str:
        return f"worker {k} ({names[k]})" if names else f"worker {k}"

    lines = [describe_explainer(record)]
    for query in record["queries"][:most]:
        probability = f" ({100 * query['probability']:.0f} %)" if "probability" in query else ""
        truth = f", label {query['truth']}" if query["truth"] is not None else ""
        name = query["query"].replace("test ", "test sample ", 1)
        if "source" in query:
            name += f" ({query['source']})"
        lines.append(f"{name}: predicted {query['predicted']}{probability}{truth}{quote(query)}")
        for key, effect in (("harmed", "lowest scores"), ("helped", "highest scores")):
            samples = [
                f"sample {one['id']} (label {one['label']}, {name_worker(one['worker'])}, {one['source']}){quote(one)}"
                for one in query[key][:3]
            ]
            listed = "".join(f"\n    {one}" for one in samples)
            lines.append(f"  {effect}:{listed if samples else ' none'}")
        largest = sorted(enumerate(query["workers"]), key=lambda pair: -abs(pair[1]))[:3]
        lines.append(f"  by worker: {', '.join(f'{name_worker(k)} {total:+.2g}' for k, total in largest)}")
    return "\n".join(lines)
