"""A recorded configuration, read again: its fields, and the files that it names.

A config.json may come from anywhere: every value is checked against the type of its field, and what would
make this machine overwrite a run, or connect to another machine, is not taken from it.
"""

from __future__ import annotations

import dataclasses
import hashlib
import reprlib
import types
import typing
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.formats import check_format
from decentralized.storage.recorded_columns import add_recorded_reading
from decentralized.storage.upgrade import upgrade_record
from decentralized.utils.config.fields import marked, read_type_hints
from decentralized.utils.errors import UsageError, name_flag, unknown_name
from decentralized.utils.files import parse_json, read_bytes
from decentralized.utils.local_imports import find_local_imports
from decentralized.utils.user_code import file_of, is_own

if TYPE_CHECKING:
    from decentralized.utils.args import Config


WORDS = ("bytes", "bpe")  # --tokenizer takes them, a network such as hf:NAME, or a file
AFTER_STAGE_1 = ("pruning_algorithm", "selection", "model_B")  # their code changes nothing of the run that is scored
IMPORTS = " imports "


def absolute(config: Config, *others: str) -> dict[str, str]:
    """The paths in a configuration for a process that runs in another folder: of its data, of the files that count by
    content, and of ``others``."""
    names = ("dataset_path", *marked(type(config), "file"), *others)
    paths = {name: path for name in names if (path := getattr(config, name)) and path not in WORDS}
    paths = {name: path for name, path in paths.items() if not path.startswith("hf:")}
    if not config.has_checked_sheet:
        paths.pop("checked_labels", None)
    return {name: str(Path(path).resolve()) for name, path in paths.items()}


def file_digests(config: Config) -> dict[str, str]:
    """SHA-256 of the files that the configuration names and whose contents change the numbers, by flag. What a user's
    code imports from its folder is listed as 'FLAG imports MODULE'."""
    names = [name for name in marked(type(config), "file") if name != "topology_file" or config.mode == "file"]
    paths = {name: getattr(config, name) for name in names}
    imports: dict[str, str] = {}
    for name, value in vars(config).items():
        if is_own(value) and name not in AFTER_STAGE_1:
            paths[name] = file_of(value)
            imports |= digest_imports(name, paths[name])
    return imports | {
        name: hashlib.sha256(read_bytes(path, f"--{name}")).hexdigest()
        for name, path in paths.items()
        if path and Path(path).is_file()
    }


def digest_imports(flag: str, path: Path) -> dict[str, str]:
    """Return the SHA-256 of what the code of a flag imports from its folder, by 'FLAG imports MODULE'."""
    return {
        flag + IMPORTS + module: hashlib.sha256(read_bytes(file, f"--{flag}")).hexdigest()
        for module, file in find_local_imports(path).items()
    }


def name_files(keys: Iterable[str]) -> str:
    """Return how a message names these files of :func:`file_digests`."""
    names = []
    for flag, _, module in (key.partition(IMPORTS) for key in keys):
        names.append(f"the module {module} that {name_flag(flag)} imports" if module else name_flag(flag))
    return ", ".join(names)


def read_recorded(path: str) -> dict[str, dict[str, Any]]:
    """The parts ``config``, ``execution``, ``files`` and, if it has them, ``origins`` of a recorded config.json (a file
    that holds just the fields will do)."""
    data = read_bytes(path, "--config", limit=10**7)
    try:
        content = parse_json(data)
        if "config" not in content:
            content = {"config": content}
        check_format(path, content)
        if "team" in content:
            raise UsageError(
                f"{path} is one owner's part of a team's run, which cannot be repeated without the others: its labels "
                "are checked in label_check.csv, and 'python -m peers score' scores its samples."
            )
        content = add_recorded_reading(path, upgrade_record(content))
        parts = {name: dict(content.get(name, {})) for name in ("config", "execution", "files")}
        return parts | ({"origins": dict(content["origins"])} if "origins" in content else {})
    except UsageError:
        raise
    except (ValueError, AttributeError, KeyError, TypeError) as error:
        raise UsageError(f"--config {path} is not a recorded config.json: {error}.") from error


def stage1_at(named: str) -> Path:
    """The folder of stage 1 that ``--stage1_dir`` names, by itself or by the folder of the run that it is in."""
    run = RunFolder(named)
    stage = run.stage1.path if run.stage1.has_run and not run.has_run else run.path
    return stage.resolve() if stage.name in ("", "..") else stage  # its name says which stage it is


def recorded_fields(source: str, record: dict[str, dict[str, Any]], config_class: type) -> dict[str, Any]:
    """The fields of ``config_class`` that a record replays, as the types that they have; the execution is replayed too.
    (A replay is a new run, elsewhere; and a file from elsewhere must not make this machine connect to another.)
    ``source``: what names the record in errors."""
    values, execution = dict(record["config"]), dict(record["execution"])
    if execution.get("engine") == "graph" and values.get("engine") == "auto":
        del execution["engine"]  # chosen for a GPU, which may not be here
    names = ("engine", "threads", "channels_last", "batch_parts", "winograd")
    values |= {name: execution[name] for name in names if name in execution}
    hints, here = read_type_hints(config_class), marked(config_class, "here")
    unknown = sorted(set(values) - set(hints))
    if unknown and not record["execution"]:  # a record of main_pruned.py holds more than main.py reads
        raise UsageError(f"{source}: {unknown_name('field', unknown[0], hints)}")
    return {
        name: _typed(source, name, value, hints[name])
        for name, value in values.items()
        if name in hints and name not in here
    }


def _typed(source: str, name: str, value: Any, hint: Any) -> Any:
    """A value from JSON as the type of its field; :class:`UsageError` where it is another."""
    kinds = typing.get_args(hint) if typing.get_origin(hint) in (types.UnionType, typing.Union) else (hint,)
    for kind in kinds:
        if typing.get_origin(kind) is tuple:
            inner = typing.get_args(kind)[0]
            if isinstance(value, list):
                return tuple(_typed(source, name, v, inner) for v in value)
        elif kind is float and isinstance(value, int | float) and not isinstance(value, bool):
            return value  # 10 stays 10 and 10.0 stays 10.0: digests of runs tell them apart
        elif type(value) is kind or value in typing.get_args(kind):  # the second: a Literal
            return value
    raise UsageError(f"{source}: {name} is {reprlib.repr(value)}, which is not a valid value of {name_flag(name)}.")


def locate_copy(stage: Path, flag: str, file: str) -> Path:
    """Return where the file of a flag lies if it is beside a record. A run copies its corrections and its checked
    labels there under fixed names: the user's own, such as label_check.csv, may be that of a result."""
    is_copied = flag in ("corrections", "checked_labels")
    return stage / (f"{flag}{Path(file).suffix}" if is_copied else Path(file).name)


def recorded_files(
    path: str, record: dict[str, dict[str, Any]], config: Config, given: Mapping[str, Any]
) -> dict[str, str]:
    """Where the files that a record names are now: beside the record, if that is the file it means, or where they
    were. Raises :class:`UsageError` where one has other contents than it had."""
    then, moved = record["files"], {}
    for name in marked(type(config), "file"):
        file = getattr(config, name)
        beside = locate_copy(Path(path).parent, name, file or "")
        if file and name not in given and beside.is_file():
            at_beside = file_digests(dataclasses.replace(config, **{name: str(beside)})).get(name)
            if at_beside == then.get(name) or not Path(file).is_file():
                moved[name] = str(beside)
    now = file_digests(dataclasses.replace(config, **moved))
    changed = [k for k, digest in now.items() if k.partition(IMPORTS)[0] not in given and then.get(k, digest) != digest]
    if changed:
        raise UsageError(
            f"--config {path}: the file of {name_files(changed)} has changed since the run was recorded: restore it, "
            "or set another file with the flag."
        )
    return moved
