"""Name runs by the settings in which they differ, for legends and tables."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import KEEPING_ALL, format_share, name_pruning, spell_method
from decentralized.storage.stage_folders import seeds_or_stage
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.files import PathLike
from decentralized.utils.registry import AUTO
from decentralized.utils.user_code import is_own, short
from decentralized.visualization.reading import varied_settings
from decentralized.visualization.reading.run_rows import Row, number_data, read_row

OBJECT_DIGEST = re.compile(r"-[0-9a-f]{6}$")  # ends the name of a program's network or arrays
READERS = ("imagefolder", "audiofolder", "timeseries", "text", "table", "arrays")  # kinds of data, not names
PATHS = {  # settings that may name a file or a folder
    flag.name for flag in dataclasses.fields(PruningConfig) if re.search("FILE|FOLDER", flag.metadata["metavar"] or "")
}
DEFAULT_FOLDER = re.compile(r".+_.+_.+\d_.+_seed-?\d+(_replay)?")  # data, network, graph and workers, partition, seed
GRAPHS = {"all": "all-to-all", "exponential_one_peer": "one-peer exponential"}
WORDS = {  # what flags set, where their names do not say it
    "alpha": "Dirichlet concentration",
    "dataset_name": "data set",
    "flip_labels": "flipped labels",
    "kept": "samples kept",
    "lr": "learning rate",
    "max_train": "training samples",
    "mode": "graph",
    "model": "network",
    "num_workers": "number of workers",
    "outer_lr": "outer learning rate",
    "protocol": "algorithm",
    "server_lr": "learning rate of the server",
    "wd": "weight decay",
}
PHRASES = {  # settings that a legend does not write as "name value"
    "model": "{}",
    "protocol": "{}",
    "num_workers": "{} workers",
    "lr": "lr {}",
    "alpha": "alpha {}",
    "kept": "{} kept",
}
UNCLEAR_GRAPHS = ("base", "random", "file", "nearest")  # these names need the word "graph"


def group_seeds(stages: Sequence[PathLike]) -> dict[str, list[Path]]:
    """Return the stages that differ only in their seed, by a name of their settings."""
    rows = _read_rows(stages)
    settings = [name for name in varied_settings.choose_settings(rows) if name != "seed"]
    for row, stage in zip(rows, stages, strict=True):
        if (RunFolder(stage).read_setup()["pruning"] or {}).get("is_auto"):  # each seed keeps another share
            row.config["kept"] = AUTO
    groups: dict[tuple[str, ...], list[Path]] = {}
    for key, stage in zip(varied_settings.list_keys(rows, settings), stages, strict=True):
        groups.setdefault(key, []).append(Path(stage))
    names = name_rows([read_seeds_row(paths) for paths in groups.values()])
    return dict(zip(names, groups.values(), strict=True))


def phrase_flags(flags: dict[str, str]) -> str:
    """Return the values of flags in words, such as "ring, alpha 0.1"."""
    return ", ".join(_phrase_value(name, spell_value(name, value)) for name, value in flags.items())


def _read_rows(folders: Sequence[PathLike]) -> list[Row]:
    return [read_seeds_row(seeds_or_stage(folder)) for folder in folders]


def read_seeds_row(paths: Sequence[Path]) -> Row:
    """Read what names a stage of several seeds: its settings, and the mean share that it keeps."""
    stages = [RunFolder(path.resolve()) for path in paths]
    run = stages[0].parent.parent if stages[0].parent.is_seed else stages[0].parent
    return read_row(run.path.name, run.path, stages)


def name_rows(rows: Sequence[Row]) -> list[str]:
    """Return a different name for each row, as :func:`name_runs` does."""
    settings = varied_settings.choose_settings(rows)
    if len(rows) == 1 and not settings:
        settings = ["data", "model", "mode"]
    parts = zip(_name_alike(rows, settings), phrase_settings(rows, settings), strict=True)
    names = [", ".join(filter(None, pair)) or "default" for pair in parts]
    return number_alike(names, range(len(rows)))


def _name_alike(rows: Sequence[Row], settings: Sequence[str]) -> list[str]:
    """Return for the runs that these settings do not tell apart the last part of their paths that does; empty for the
    other runs."""
    is_alike = varied_settings.find_alike(rows, settings)
    paths = [row.folder.parts[::-1] for row, alike in zip(rows, is_alike, strict=True) if alike]
    differences = [depth for depth, parts in enumerate(zip(*paths, strict=False)) if len(set(parts)) > 1]
    if not differences:
        return [""] * len(rows)
    return [row.folder.parts[-1 - differences[0]] if alike else "" for row, alike in zip(rows, is_alike, strict=True)]


def phrase_settings(rows: Sequence[Row], settings: Sequence[str]) -> list[str]:
    """Return for each run its values of these settings in words, such as "ring, 4 workers"."""
    columns = [_phrase_setting(rows, name) for name in settings]
    return [", ".join(column[k] for column in columns if column[k]) for k in range(len(rows))]


def _phrase_setting(rows: Sequence[Row], name: str) -> list[str]:
    """Return for each run a setting as a part of its name; empty where the run does not have it."""
    if name == "data":
        return name_data(rows)
    texts = spell_settings(rows, name)
    if name == "kept":
        methods = [row.config.get("pruning") for row in rows]
        texts = ["" if method in KEEPING_ALL else text for method, text in zip(methods, texts, strict=True)]
    return [_phrase_value(name, text) if text else "" for text in texts]


def _phrase_value(name: str, text: str) -> str:
    if name == "pruning":
        return "all samples" if text == "none" else text
    if name == "mode":
        return f"{text} graph" if text in UNCLEAR_GRAPHS else text
    if name == "epochs":
        return "1 epoch" if text == "1" else f"{text} epochs"
    if name in PHRASES:
        return PHRASES[name].format(text)
    if text in ("yes", "no"):
        return spell_flag(name) if text == "yes" else f"not {spell_flag(name)}"
    return f"{spell_flag(name)} {text}"


def get_given_name(row: Row) -> str:
    """Return the name that a user gave a run; empty where the name was made of its settings, as in a grid."""
    parent = RunFolder(row.folder).parent
    if DEFAULT_FOLDER.fullmatch(row.folder.name) or parent.list_experiments() or parent.grid_path.is_file():
        return ""
    return re.sub(r" stage2_\S+$", "", row.name)


def list_own_names(rows: Sequence[Row]) -> list[str]:
    """Return what a table shows beside the settings: the name that a user gave, or the folder of a run that no setting
    tells from another. It is empty for the other runs."""
    is_alike = varied_settings.find_alike(rows, varied_settings.choose_settings(rows))
    return [get_given_name(row) or (row.name if alike else "") for row, alike in zip(rows, is_alike, strict=True)]


def spell_settings(rows: Sequence[Row], name: str) -> list[str]:
    """Return for each run a setting as a reader expects it; empty where it does not apply to the run."""
    if name == "pruning":
        return _spell_prunings(rows)
    values = [varied_settings.get_effective_setting(row, name) for row in rows]
    texts = [spell_value(name, value) for value in values]
    return number_alike(texts, [varied_settings.spell_setting(value) for value in values])


def _spell_prunings(rows: Sequence[Row]) -> list[str]:
    """Return what has pruned each run. Where the label check alone did so for several methods, each is named too."""
    methods = {row.config["pruning"] for row in rows if row.is_by_label_check}
    texts = []
    for row in rows:
        method = row.config.get("pruning")
        pruning = {"algorithm": str(method), "selection": row.config.get("selection")}
        text = name_pruning(pruning | {"is_centred": row.is_centred, "is_control": row.is_control})
        if row.is_by_label_check:
            text = f"label check (for {spell_method(str(method))})" if len(methods) > 1 else "label check"
        texts.append("none" if method is None else text)
    return texts


def spell_value(name: str, value: object) -> str:
    """Return a setting for a reader, without the folders of a file or of own code."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, list):
        return " ".join(spell_value(name, one) for one in value)
    if name == "kept" and isinstance(value, int | float):
        return format_share(value)
    if not isinstance(value, str):
        return varied_settings.spell_setting(value)
    if value.startswith("hf:"):  # hf:OWNER/NAME, or a folder
        return value if re.fullmatch(r"hf:\w[\w.-]*(/[\w.-]+)?", value) else f"hf:{shorten_path(value[3:])}"
    if name in PATHS or is_own(value):
        return shorten_path(value)
    return GRAPHS.get(value, value) if name == "mode" else value


def spell_flag(name: str) -> str:
    """Return what a flag sets, in words."""
    return WORDS.get(name, name.replace("_", " "))


def shorten_path(path: str) -> str:
    """Return the name of a file or folder without the folders above it."""
    return short(path.rstrip("/\\"))


def number_alike(names: Sequence[str], keys: Sequence[Any]) -> list[str]:
    """Return the names, with (1), (2), ... where one name stands for several keys."""
    meant: dict[str, set[Any]] = {}
    for name, key in zip(names, keys, strict=True):
        meant.setdefault(name, set()).add(key)
    pairs = zip(names, keys, strict=True)
    return [f"{name} ({sorted(meant[name]).index(key) + 1})" if len(meant[name]) > 1 else name for name, key in pairs]


def name_source(name: str, path: str) -> str:
    """Return the name of a data set, or that of a user's file or folder."""
    file = shorten_path(path).strip(".") and shorten_path(path)
    if is_own(name):
        name = ", ".join(filter(None, (short(name), file)))
    return file if file and name in READERS else name


def name_data_and_network(stages: Sequence[Path]) -> str:
    """Return a title such as "resnet18 on cifar10". It omits what these stages do not share."""
    configs = [RunFolder(stage).read_setup()["config"] or {} for stage in stages]
    networks = {shorten_path(str(config.get("model") or "")) for config in configs}
    data = {name_source(str(one.get("dataset_name") or ""), str(one.get("dataset_path") or "")) for one in configs}
    shared = [OBJECT_DIGEST.sub("", names.pop()) for names in (networks, data) if len(names) == 1]
    return " on ".join(name for name in shared if name not in ("", "data"))


def name_data(rows: Sequence[Row]) -> list[str]:
    """Return for each run a name of its data without a path. Different data have different names."""
    numbers, names = number_data(rows), dict[int, str]()
    for number, (name, path) in sorted(zip(numbers, (row.source for row in rows), strict=True)):
        names.setdefault(number, name_source(name, path))
    for number in {number for number, row in zip(numbers, rows, strict=True) if row.test_corrections}:
        names[number] += ", corrected"
    return number_alike([names[number] for number in numbers], numbers)
