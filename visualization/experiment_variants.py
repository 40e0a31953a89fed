"""Join several experiments, so that one figure or one table compares the methods that a user chooses."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.stage_folders import is_stage
from decentralized.utils.errors import unknown_name
from decentralized.utils.registry import Share
from decentralized.visualization.experiment_results import (
    EXPERIMENT,
    Entry,
    Setting,
    compares_selections,
    note_unequal_trainings,
    read_settings,
)
from decentralized.visualization.reading.run_names import GRAPHS, number_alike, read_seeds_row
from decentralized.visualization.reading.varied_settings import OF_DATA, get_effective_setting, spell_setting

Kind = tuple[str, str | None]  # the label and the selection of a training


@dataclass
class _Curve:
    """Hold the trainings that one entry of the legend stands for, and the flags of their settings."""

    suffix: str
    stages: set[Path] = field(default_factory=set)
    flags: set[str] = field(default_factory=set)


def name_experiments(record_paths: Sequence[Path]) -> dict[Path, str]:
    """Return a different name for each record: its own within one folder, and otherwise that of its folder."""
    if not _has_several_folders(record_paths):
        return {path: path.stem for path in record_paths}
    names = []
    for path in record_paths:
        folder = path.resolve().parent
        run = folder.parent if folder.name == "experiment" else folder
        names.append(run.name + path.stem.removeprefix("experiment"))
    return dict(zip(record_paths, number_alike(names, range(len(names))), strict=True))


def read_experiments(record_paths: Sequence[Path], methods: Sequence[str] = ()) -> dict[str, list[Setting]]:
    """Read the settings of each experiment, by its name. Their marks are those of its own whole table.

    ``methods``: keep only these prunings. Each is a name of a method, a selection or an experiment, or several of them
    joined by a slash, as in if/top. Raises UsageError for one that fits no pruning."""
    experiments = {}
    for path, name in name_experiments(record_paths).items():
        settings = read_settings(path.parent, RunFolder.read_experiment(path))
        if any(later.parent == path.parent for later in record_paths[record_paths.index(path) + 1 :]):
            settings = [setting for setting in settings if _has_all_stages(setting)]  # earlier runs may be deleted
        experiments[name] = settings
    if len(experiments) > 1:
        _complete_flags([setting for settings in experiments.values() for setting in settings])
    return _choose_methods(experiments, methods) if methods else experiments


def stack_experiments(record_paths: Sequence[Path], methods: Sequence[str] = ()) -> list[Setting]:
    """Return the rows of one table for all experiments. Those of the same setting and share follow each other."""
    experiments = read_experiments(record_paths, methods)
    groups: dict[tuple[str, Share], list[Setting]] = {}
    for name, settings in experiments.items():
        for setting in settings:
            groups.setdefault((str(setting.flags), setting.share), []).append(setting)
            if len(experiments) > 1:
                setting.flags = setting.flags | {EXPERIMENT: name}
                setting.name = f"{setting.name} in {name}"
    rows = [setting for group in groups.values() for setting in group]
    if len(experiments) > 1:
        note_unequal_trainings(rows)
    return rows


def join_experiments(record_paths: Sequence[Path], methods: Sequence[str] = ()) -> list[Setting]:
    """Read the settings of experiments for a figure, each with the trainings of all of them.

    A training that several have in common appears once. Others are told apart by the name of their experiment, as in
    "IF (experiment-2)". Chosen ``methods`` and experiments of several folders share a panel, whatever their selection.
    """
    has_several_folders = _has_several_folders(record_paths)
    joined: dict[tuple[str, Share], Setting] = {}
    curves: dict[Kind, list[_Curve]] = {}
    for experiment, settings in read_experiments(record_paths, methods).items():
        suffixes = {
            kind: _join_curve(curve, curves.setdefault(kind, []), has_several_folders).suffix
            for kind, curve in _list_curves(settings, f" ({experiment})").items()
        }
        for setting in settings:
            row = joined.setdefault((str(setting.flags), setting.share), replace(setting, entries={}))
            row.seeds_S = max(row.seeds_S, setting.seeds_S, key=len)
            for entry in setting.entries.values():
                entry = replace(entry, suffix=suffixes[entry.label, entry.selection])
                name = f"{entry.label} ({entry.selection})" if entry.selection else entry.label
                if name not in row.entries or len(entry.stages) >= len(row.entries[name].stages):
                    row.entries[name] = entry
    rows = list(joined.values())
    if (methods or has_several_folders) and compares_selections(rows):
        for entry in [entry for row in rows for entry in row.entries.values() if entry.selection]:
            entry.suffix = f", {entry.selection}{entry.suffix}"
            entry.selection = None
    return rows


def _has_several_folders(record_paths: Sequence[Path]) -> bool:
    return len({path.parent for path in record_paths}) > 1


def _complete_flags(settings: Sequence[Setting]) -> None:
    """Give each setting its value of every flag that any experiment varies, and of its data if they differ. So equal
    settings have equal flags, however they were typed."""
    runs = [read_seeds_row(setting.first_stages[:1]) for setting in settings]
    flags = [flag for flag in OF_DATA if len({run.config.get(flag) for run in runs} - {None}) > 1]
    flags += [flag for setting in settings for flag in setting.flags]
    for setting, run in zip(settings, runs, strict=True):
        values = {flag: setting.flags.get(flag) or spell_setting(get_effective_setting(run, flag)) for flag in flags}
        setting.flags = {flag: _spell_alike(flag, value) for flag, value in values.items() if value}


def _spell_alike(flag: str, value: str) -> str:
    try:
        return spell_setting(float(value))
    except ValueError:
        return GRAPHS.get(value, value) if flag == "mode" else value


def _choose_methods(experiments: dict[str, list[Setting]], methods: Sequence[str]) -> dict[str, list[Setting]]:
    """Return the settings that have one of these prunings, with only them and the trainings on all samples."""
    chosen: dict[str, list[Setting]] = {name: [] for name in experiments}
    known = []
    used = set()
    for experiment, settings in experiments.items():
        for setting in settings:
            entries = {}
            for column, entry in setting.entries.items():
                method = entry.method.removesuffix("_published").removesuffix("_centred")  # as it was typed
                names = {name.lower() for name in (method, entry.method, entry.selection, experiment) if name}
                words = [word for word in methods if names.issuperset(word.lower().split("/"))]
                if entry.is_pruned:
                    parts = entry.method, entry.selection, experiment if len(experiments) > 1 else None
                    known.append("/".join(filter(None, parts)))
                    used.update(words)
                if words or not entry.is_pruned:
                    entries[column] = entry
            if any(entry.is_pruned for entry in entries.values()):
                chosen[experiment].append(replace(setting, entries=entries))
    if unused := [word for word in methods if word not in used]:
        raise unknown_name("method", unused[0], dict.fromkeys(known))
    return chosen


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


def _join_curve(curve: _Curve, namesakes: list[_Curve], is_always_named: bool) -> _Curve:
    """Add a curve to the earlier one that has some of its trainings, or to the list. Return the curve that has it."""
    for earlier in namesakes:
        if earlier.stages & curve.stages:
            earlier.stages |= curve.stages
            earlier.flags |= curve.flags
            return earlier
    shares_a_panel = any(earlier.flags & curve.flags for earlier in namesakes)
    if not shares_a_panel and not is_always_named:
        curve.suffix = ""
    namesakes.append(curve)
    return curve
