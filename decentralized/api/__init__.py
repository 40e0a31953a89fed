"""Train and open runs from Python: the same code as the commands, and the same run folders. What turns a program's
objects into flags and data, or a run into an object, belongs here."""

from __future__ import annotations

import contextlib
import io
import os
import warnings
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from torch import nn

from decentralized.api.behaviour import record_behaviour
from decentralized.api.changed_code import check_same_code, choose_run, has_own_code, is_own_code
from decentralized.api.inputs.user_data import GivenData, register_data
from decentralized.api.inputs.user_frames import Frames, collect_frames
from decentralized.api.keywords import make_arguments, name_keywords
from decentralized.api.module_inputs import fit_inputs
from decentralized.api.own_ideas import register_ideas, reopen_ideas
from decentralized.api.run_object import Run
from decentralized.api.stored_answers import check_answers, find_first_stage, read_answers, write_answers
from decentralized.api.user_graph import register_graph, reopen_graph
from decentralized.api.user_network import keep_network, register_network, reopen_network, trim_start, write_start
from decentralized.networks.model_files import read_metadata
from decentralized.networks.weight_files import has_table_network
from decentralized.training.core.prepared_job import Job
from decentralized.training.core.start_model import read_meaning_of_file
from decentralized.training.runner import train_seeds
from decentralized.training.storage.resolve import resolve_config
from decentralized.training.storage.run_folder import find_run_folder, lock_run_folder
from decentralized.utils.config import Config
from decentralized.utils.config.data_flags import DescriptionFlags
from decentralized.utils.config.fields import read_type_hints
from decentralized.utils.config.parser import make_config, read_flags
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.process.command import restore_settings
from decentralized.utils.registry import DATASETS, NETWORKS, is_table_data, knows, spell_dataset
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.formats import FORMAT, Rules
from decentralized.utils.user_code import is_own

OF_TABLES = ("owner_column", "label_kind", *read_type_hints(DescriptionFlags))  # flags that arrays do not have


def train(
    data: Any = "digits", model: Any = None, *, workers: int | None = None, graph: Any = None, **flags: Any
) -> Run:
    """Train a network on many workers and return the run.

    ``data``: (X, y), (X, y, X_test, y_test), a DataFrame with a column of labels, a Dataset of PyTorch, a folder, a
    file, or the name of a data set. ``model``: an nn.Module, a function that makes one, or a name. ``graph``: a name, a
    networkx graph or a matrix. ``flags``: every flag of ``main.py``, such as ``epochs``, ``lr``, ``partition``,
    ``alpha``, ``protocol``, ``seed``, ``run_name`` and ``results_dir``.

    A run that is there already, with the same data and settings, is continued, or returned if it has ended;
    ``overwrite=True`` trains it again. Where the program's own code behaves otherwise than it did in that run, the new
    one gets a folder beside it. Raises UsageError for what cannot be trained, and for other code under ``run_name``.
    """
    settings: dict[str, Any] = {"plots": False, **flags}
    if "results_dir" in settings:
        settings["results_dir"] = Path(settings["results_dir"]).expanduser()
    settings.setdefault("resume", not settings.get("overwrite"))
    with restore_settings(), name_keywords():
        settings = register_ideas(settings)
        if graph is not None and not isinstance(graph, str | os.PathLike):
            graph, workers = register_graph(graph, workers)
        settings |= {name: value for name, value in (("num_workers", workers), ("mode", graph)) if value is not None}
        if model is not None:
            settings["model"] = model if isinstance(model, str) else register_network(model)
        if isinstance(settings.get("label_column"), list | tuple):
            settings["label_column"] = ",".join(map(str, settings["label_column"]))
        if isinstance(data, tuple | list):  # y is the label
            settings.pop("label_column", None)
        given, frames = None, collect_frames(data, find_reading(settings).get("given"))
        if frames is not None and not takes_as_array(data, frames, settings):
            settings["dataset_name"] = frames.register()
        else:
            frames, (given, found) = None, name_data(data, settings)
            settings = {"model": choose_network(given, settings), **settings, **found}
        settings = fit_inputs(model, settings)
        config = choose_run(configure_run(settings), lambda name: configure_run(settings | {"run_name": name}))
        if frames is not None:
            given = frames.describe(config.to_json())
        folder = find_run_folder(config)
        with lock_run_folder(folder):
            if not isinstance(model, str | None):
                write_start(config.model, folder)
            train_with_records(config)
            if isinstance(model, nn.Module):
                trim_start(config.model, folder)
            if not isinstance(model, str | None):
                keep_network(config.model, folder)
            if config.plots:
                Run(folder, given).report()
    return Run(folder, given)


def choose_network(given: GivenData | None, settings: dict[str, Any]) -> str | None:
    """Return the network for arrays, unless the command line has one: that of the weights, or the usual one."""
    usual = given.usual_model if given else None
    return "mlp_table" if usual and settings.get("weights") and has_table_network(Path(settings["weights"])) else usual


def find_reading(settings: dict[str, Any]) -> Mapping[str, Any]:
    """Return how the data were read for the weights that a run starts from; nothing where nobody knows."""
    start = getattr(NETWORKS.get(settings.get("model", "")), "meaning", None)
    if settings.get("weights") and Path(settings["weights"]).is_file():
        start = read_meaning_of_file(Path(settings["weights"])) or start
    return start.reading if start else {}


def takes_as_array(data: Any, frames: Frames, settings: dict[str, Any]) -> bool:
    """Return whether each column of a DataFrame is one feature, as of an array: so the program's network or weights
    expect its numbers, and so formats 1 to 7 took them."""
    if not Rules(settings.get("rules") or FORMAT).has_described_columns:
        return True
    if not frames.has_only_numbers(settings.get("label_column")):
        return False
    name = settings.get("model")
    is_fixed = name and (is_own(name) or not isinstance(NETWORKS.get(name, ""), str))
    is_fixed = is_fixed or (settings.get("weights") and not has_table_network(Path(settings["weights"])))
    is_described = any(settings.get(flag) for flag in OF_TABLES) or find_reading(settings).get("kind") == "table"
    if is_fixed and not is_described:
        return True
    try:
        given, found = name_data(data, older := dict(settings))
        with warnings.catch_warnings(action="ignore"), contextlib.redirect_stderr(io.StringIO()):  # only a trial
            config = configure_run({"model": choose_network(given, older), **older, **found})
    except UsageError:  # then no older version has trained on it
        return False
    return not config.rules_in_force.has_described_columns


def configure_run(settings: dict[str, Any]) -> Config:
    """Return the configuration of these keywords."""
    asked = read_flags(Config, make_arguments(settings, Config), "")
    return resolve_config(make_config(Config, asked), asked)


def train_with_records(config: Config) -> None:
    """Train the runs of a configuration. Those with the program's own code record how it behaves."""
    trained: list[Path] = []

    def make_notes(job: Job, stage: Path) -> dict[str, Any]:
        trained.append(stage)
        return {} if RunFolder(stage).has_run else record_behaviour(job)

    train_seeds(config, make_notes if has_own_code(config) else None)
    for stage in trained if is_own_code(config, "model") else ():
        write_answers(stage)


def open_run(
    folder: str | os.PathLike[str], *, data: Any = None, model: Any = None, label_column: str | None = None,
    **ideas: Any,
) -> Run:  # fmt: skip
    """Open a run that was trained before. ``data``, with its ``label_column``, and ``model``: the objects that it was
    made from, if it was."""
    with restore_settings(), name_keywords():
        run = Run(folder := Path(folder).expanduser())
        for stage in [seed.stage for seed in run.seeds] or [run.stage]:
            reopen_graph(run.config["mode"], stage)
        reopen_ideas(run.config, ideas)
        given = None
        if data is not None:
            name = run.config["dataset_name"]
            frames = collect_frames(data, read_given(run)) if is_table_data(name) else None
            if frames is None:
                given, found = name_data(data, {"label_column": label_column})
            elif (found := {"dataset_name": frames.register()})["dataset_name"] == name:
                given = frames.describe(run.config)
            if found.get("dataset_name", name) != name:
                raise UsageError(f"{folder} was trained on different data ({name} instead of {found['dataset_name']}).")
        if model is not None and not isinstance(model, str):
            reopen_same_network(run, model)
    return Run(folder, given)


def read_given(run: Run) -> list[str] | None:
    """Return the columns of the DataFrame of numbers that the model of a run knows, if it has one."""
    path = RunFolder((run.seeds or [run])[0].stage).model_path
    return (read_metadata(path) or {}).get("reading", {}).get("given") if path.is_file() else None


def reopen_same_network(run: Run, model: Any) -> None:
    """Register the network of a run again. Raises UsageError where it behaves otherwise than it did, and then leaves
    what was registered. A run without recorded answers can be compared only where its data are here."""
    name, before = run.config["model"], NETWORKS.get(run.config["model"])
    reopen_network(name, model, run.folder, run.record.get("versions", {}))
    stage = (run.seeds or [run])[0].stage
    try:
        check_same_code(stage) if read_answers(find_first_stage(stage)) is None else check_answers(stage)
    except UsageError:
        del NETWORKS[name]
        NETWORKS.update({} if before is None else {name: before})
        raise
    keep_network(name, run.folder)


def name_data(data: Any, settings: dict[str, Any]) -> tuple[GivenData | None, dict[str, Any]]:
    """Return the data that were given as objects, and the flags that name the data."""
    if not isinstance(data, str | os.PathLike):
        given = register_data(data, settings.pop("label_column", None))
        return given, {"dataset_name": given.name}
    if knows(DATASETS, str(data)):
        return None, {"dataset_name": data}
    if os.path.exists(os.path.expanduser(data)):
        return None, {"dataset_path": data}
    if (name := spell_dataset(str(data))) not in DATASETS:
        raise unknown_name("data set, file or folder", name, DATASETS)
    return None, {"dataset_name": name}
