"""Join the experiments of one folder, so that a figure can compare their curves."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.stage_folders import is_stage
from decentralized.utils.registry import Share
from decentralized.visualization.experiment_results import Entry, Setting, read_settings

Kind = tuple[str, str | None]  # the label and the selection of a training


@dataclass
class _Curve:
    """Hold the trainings that one entry of the legend stands for, and the flags of their settings."""

    suffix: str
    stages: set[Path] = field(default_factory=set)
    flags: set[str] = field(default_factory=set)


def join_experiments(record_paths: Sequence[Path]) -> list[Setting]:
    """Read the settings of experiments, each with the trainings of all of them.

    A training that several have in common appears once. Different ones of the same name are told apart by the name of
    the later record, as in "IF (experiment-2)".
    """
    joined: dict[tuple[str, Share], Setting] = {}
    curves: dict[Kind, list[_Curve]] = {}
    for path in record_paths:
        settings = read_settings(path.parent, RunFolder.read_experiment(path))
        if path != record_paths[-1]:  # the user may have deleted earlier runs
            settings = [setting for setting in settings if _has_all_stages(setting)]
        suffixes = {
            kind: _join_curve(curve, curves.setdefault(kind, [])).suffix
            for kind, curve in _list_curves(settings, f" ({path.stem})").items()
        }
        for setting in settings:
            row = joined.setdefault((str(setting.flags), setting.share), replace(setting, entries={}))
            row.seeds_S = max(row.seeds_S, setting.seeds_S, key=len)
            for entry in setting.entries.values():
                entry = replace(entry, suffix=suffixes[entry.label, entry.selection])
                name = f"{entry.label} ({entry.selection})" if entry.selection else entry.label
                if name not in row.entries or len(entry.stages) >= len(row.entries[name].stages):
                    row.entries[name] = entry
    return list(joined.values())


def _has_all_stages(setting: Setting) -> bool:
    return all(is_stage(stage) for entry in setting.entries.values() for stage in entry.stages)


def _list_curves(settings: Sequence[Setting], suffix: str) -> dict[Kind, _Curve]:
    """Return the curves of one experiment."""
    curves: dict[Kind, _Curve] = {}
    for setting in settings:
        for entry in setting.entries.values():
            curve = curves.setdefault((entry.label, entry.selection), _Curve(suffix))
            curve.stages |= _list_own_stages(entry)
            curve.flags.add(str(setting.flags))
    return curves


def _list_own_stages(entry: Entry) -> set[Path]:
    """Return the folders of a training. Under auto, stage 1 may stand in for different prunings."""
    return {stage.resolve() for stage in entry.stages if not (entry.is_pruned and RunFolder(stage).is_stage1)}


def _join_curve(curve: _Curve, namesakes: list[_Curve]) -> _Curve:
    """Add a curve to the earlier one that has some of its trainings, or to the list. Return the curve that has it."""
    for earlier in namesakes:
        if earlier.stages & curve.stages:
            earlier.stages |= curve.stages
            earlier.flags |= curve.flags
            return earlier
    if not any(earlier.flags & curve.flags for earlier in namesakes):  # they never share a panel
        curve.suffix = ""
    namesakes.append(curve)
    return curve
