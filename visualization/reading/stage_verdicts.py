"""Find the comparisons that judge the stages of a figure, and word their verdicts for its caption."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from decentralized.storage import pruning_sentences, team_stages
from decentralized.storage.folder_reader import RunFolder
from decentralized.visualization.reading.compared_stages import identify_run
from decentralized.visualization.reading.stage_groups import StageGroup

Compared = Mapping[str, Any]  # as RunFolder.read_comparison returns it
CHANGE = re.compile(r"(^|[ (])[+-]\d")  # in the lines of a verdict that give a measured difference


def find_comparison(group: StageGroup) -> Compared | None:
    """Return the comparison whose stage 2 is this group; None for stage 1, a control or an unfinished stage."""
    stage = RunFolder(group.stages[0].resolve())
    if group.unfinished or not stage.is_stage2:
        return None
    if stage.is_team_stage:
        if stage.path.name != team_stages.STAGE2_FOLDER:
            return None
        return team_stages.read_comparison(stage.path, RunFolder(stage.path.parent).verdict_path)
    for path in RunFolder(identify_run(group)).list_comparisons():
        record = RunFolder.read_comparison(path)
        if _resolve(record["runs"]["stage2"]) == _resolve(group.stages):
            return record
    return None


def find_role(record: Compared, group: StageGroup) -> str | None:
    """Return what a comparison calls a group, such as "control"; None if it does not compare that group."""
    return next((role for role, stages in record["runs"].items() if _resolve(stages) == _resolve(group.stages)), None)


def _resolve(stages: Iterable[Path] | None) -> set[Path]:
    return {stage.resolve() for stage in stages or ()}


def describe_verdicts(records: Sequence[Compared]) -> list[str]:
    """Return a sentence for each comparison: its printed verdict, without the caveats."""
    sentences = []
    for record in records:
        subject = ""
        if record["algorithm"] not in pruning_sentences.SUBJECTS:
            share = pruning_sentences.format_share(record["ratio"])
            subject = f"pruning to {share} by {pruning_sentences.name_pruning(record)}"
        verdict = pruning_sentences.describe_verdict(record, record["metric"], subject, record.get("scope", ""))
        heading, *details = map(str.strip, (verdict or "\n").splitlines())
        findings = "; ".join(filter(CHANGE.search, details))
        sentences.append(f"{heading.removesuffix(':')}: {findings}" if findings else heading)
        if pruning_sentences.has_fallen_back(record):
            sentences.append(pruning_sentences.describe_fallback("the model on all samples"))
    return sentences
