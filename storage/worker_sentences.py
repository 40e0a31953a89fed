"""Sentences about harmful workers, for the terminal and for reports."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any

from decentralized.storage.sentences import shorten_name
from decentralized.utils.wording import count_noun, inflect_noun, spell_list

GUESSING = "the model is no better than guessing"  # an obstacle to the verdict
IMPOSSIBLE = "the scores are impossibly large, as after too few epochs or after an attack"
ONLY_DATA = "scores judge data and not messages"
MOST_NAMED = 10
FEWEST_RANKED = 3  # the rank correlation of two workers is always 1 or -1


def spell_workers(names: Sequence[str], noun: str = "worker") -> str:
    """Return some workers as part of a sentence, such as "workers 2 and 5"."""
    shown = [shorten_name(name) for name in names[:MOST_NAMED]]
    if len(names) > MOST_NAMED:
        shown.append(f"{len(names) - MOST_NAMED:,} more")
    return f"{inflect_noun(len(names), noun)} {spell_list(shown)}"


def describe_harmful(names: Sequence[str], obstacle: str | None = None, noun: str = "worker") -> str:
    """Return the verdict in one line. ``names``: of the harmful workers. ``obstacle``: why there is no verdict."""
    if obstacle:
        return f"no verdict on harmful {noun}s: {obstacle}"
    if not names:
        return f"no {noun}'s data were found to harm the others"
    return f"the data of {spell_workers(names, noun)} harm the others, by IF"


def describe_worker_verdict(record: Mapping[str, Any]) -> str:
    """Return that line for a workers.json, with shared mistakes and with the workers that need cleaning."""
    names, disputes = record["workers"], record.get("disputes") or []
    minorities = {k for dispute in disputes if dispute["is_minority"] for k in dispute["owners"]}
    findings = []
    if harmful := [names[k] for k in record["harmful"] if k not in minorities]:
        findings.append(describe_harmful(harmful))
    shown: set[int] = set()
    for dispute in disputes:
        is_known = shown.issuperset(dispute["owners"]) or not dispute["is_minority"] and shown
        if not is_known:  # a further class of the same owners, or the opponents' view
            findings.append(describe_dispute(dispute, names))
            shown.update(dispute["owners"])
    if unclean := [names[k] for k in list_advised(record, "clean")]:
        findings.append(f"many labels are suspect at {spell_workers(unclean)}")
    return "; ".join(findings) or describe_harmful([], record["obstacle"])


def describe_dispute(dispute: Mapping[str, Any], names: Sequence[str]) -> str:
    """Return who labels which class otherwise than whom."""
    owners, opponents = (spell_workers([names[k] for k in dispute[side]]) for side in ("owners", "opponents"))
    label, other_label = (shorten_name(dispute[name]) for name in ("label", "other_label"))
    if dispute["is_minority"]:
        return f"the data of {owners} harm the others: they label class {other_label} as {label}, unlike most owners"
    return (
        f"{owners} give the label {label} to what is class {other_label} at {opponents}; only trusted labels can "
        "decide who is right (--checked_labels)"
    )


def has_findings(record: Mapping[str, Any]) -> bool:
    """Return whether a verdict names anybody."""
    return bool(len(record["harmful"]) or record.get("disputes") or list_advised(record, "clean"))


def list_advised(record: Mapping[str, Any], advice: str) -> list[int]:
    """Return the workers with this advice. Up to format 19, a record has none."""
    return [k for k, word in enumerate(record.get("advice") or ()) if word == advice]


def name_dropped(record: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the value of --drop_workers that follows the advice."""
    dropped = list_advised(record, "drop")
    is_verdict = dropped and dropped == list(record["harmful"])
    return ("harmful",) if is_verdict else tuple(record["workers"][k] for k in dropped)


def summarize_worker_verdicts(records: Sequence[Mapping[str, Any]]) -> str:
    """Return one line for the workers.json of one or several runs."""
    lines = {describe_worker_verdict(record) for record in records}
    if len(lines) == 1:
        return lines.pop()
    harmed = sum(map(has_findings, records))
    judged = sum(not record["obstacle"] for record in records)
    return f"in {harmed} of {count_noun(judged, 'run')} with a verdict, some worker's data are harmful or suspect"


def describe_removals(record: Mapping[str, Any], method_names: Sequence[str]) -> list[str]:
    """Return what an audit has found by leaving out whole workers."""
    known = [pair for pair in zip(record["actual"], record["names"], strict=True) if math.isfinite(pair[0])]
    if not known:
        return []
    change, name = min(known)
    outcome = f"is lowest without {spell_workers([name])} ({change:+.3g})" if change < 0 else "never falls"
    audited, workers = len(record["names"]), len(record["changes"][0])
    retrainings = f"{audited} retrainings, each without one worker's data"
    if audited < workers:
        retrainings += f" ({audited} of {workers} workers; --audit_groups {workers} tries all)"
    lines = [f"{retrainings}: the others' validation loss {outcome}"]
    if audited < FEWEST_RANKED:
        return lines
    pairs = zip(method_names, record["correlations"].values(), strict=True)
    if correlations := [f"{method} {value:.2f}" for method, value in pairs if math.isfinite(value)]:
        lines.append(f"  rank correlation with the workers' summed scores: {'; '.join(correlations)}")
    return lines
