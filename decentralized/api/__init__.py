"""Train and open runs from Python: the same code as the commands, and the same run folders. What turns a program's
objects into flags and data, or a run into an object, belongs here."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pandas as pd
from torch import nn

from decentralized.api import user_network
from decentralized.api.behaviour import record_behaviour
from decentralized.api.call_scope import enter_call
from decentralized.api.changed_code import check_same_model, choose_run, has_own_code, is_own_code, write_answers
from decentralized.api.checked_array import is_array, save_checked, take_checked_column
from decentralized.api.correction_table import save_corrections
from decentralized.api.experiment_object import Experiment, find_experiment
from decentralized.api.inputs.chosen_rows import is_choice, save_choice
from decentralized.api.inputs.containers import gather_data
from decentralized.api.inputs.data_choice import hold_data, unpack_column
from decentralized.api.inputs.held_data import HeldData
from decentralized.api.inputs.leases import register_entry
from decentralized.api.inputs.loaders import weigh_classes
from decentralized.api.inputs.user_data import register_data
from decentralized.api.inputs.user_frames import Frames
from decentralized.api.keywords import make_arguments
from decentralized.api.module_inputs import find_start_reading, fit_inputs
from decentralized.api.own_ideas import register_ideas, reopen_ideas
from decentralized.api.run_object import Run
from decentralized.api.user_graph import match_owners, register_graph, reopen_graph
from decentralized.arrays.array_data import GivenData, check_shape
from decentralized.arrays.given_parts import Gathered, fill_owners
from decentralized.communication.graph_objects import count_dimensions
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.dataset_loader import Dataset
from decentralized.extras.texts.tokens import rules_of
from decentralized.networks.model_files import read_metadata
from decentralized.networks.weight_files import find_table_network, has_table_network
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.later_model import mention_later_model
from decentralized.storage.sentences import DRAWING
from decentralized.training.core.data_split import load_data
from decentralized.training.core.prepared_job import Job
from decentralized.training.runner import train_seeds
from decentralized.training.storage.resolve import resolve_config
from decentralized.training.storage.run_folder import find_run_folder, lock_run_folder
from decentralized.utils.args import Config
from decentralized.utils.config.data_flags import DescriptionFlags, ReaderFlags
from decentralized.utils.config.fields import read_type_hints
from decentralized.utils.config.from_record import read_recorded
from decentralized.utils.config.named_run import find_record
from decentralized.utils.config.parser import find_source, make_config, read_flags
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.process.progress import say
from decentralized.utils.registry import DATASETS, NETWORKS, get_reader_name, knows, spell_dataset
from decentralized.utils.user_code import allow_all, is_own, short

CHOICES = ("keep_samples", "drop_samples")
OF_TABLES = ("owner_column", "label_kind", *read_type_hints(DescriptionFlags))  # flags that arrays do not have


class UsualData(str):
    """Mark the data that stand in where a program passes none. A continued run keeps its own."""


DIGITS = UsualData("digits")


def train(
    data: Any = DIGITS, model: Any = None, *, workers: int | None = None, graph: Any = None, owners: Any = None,
    **flags: Any,
) -> Run:  # fmt: skip
    """Train a network on many workers and return the run.

    - ``data``: the samples. Pass ``(X, y)``, ``(X, y, X_test, y_test)``, a DataFrame with a label column, a Dataset of
      PyTorch or Hugging Face, a folder, a file, or the name of a data set. ``X`` holds numbers, texts, images or paths.
      A dictionary gives the data of each owner under its name.
    - ``model``: the network, as an ``nn.Module``, a function that returns one, or a name.
    - ``workers``: the number of workers.
    - ``graph``: the communication graph, as a name, a networkx graph or a mixing matrix.
    - ``owners``: the owner of each sample. Each owner becomes a worker.
    - ``flags``: any flag of ``main.py`` as a keyword, such as ``epochs``, ``lr``, ``alpha``, ``protocol`` (the
      algorithm), ``seed`` or ``run_name``. ``corrections`` takes the file that you saved from a report, or a DataFrame
      such as ``run.check_labels()`` returns. ``keep_samples`` and ``drop_samples`` take a file, or rows of ``data``
      as a list, an array, a pandas index or a boolean mask. ``checked_labels`` also takes an array with a label for
      each row, which is None or NaN where it is not checked.

    If a run with the same data and settings exists, it is continued or, if it has ended, returned. Pass
    ``overwrite=True`` to train it again. If your own code behaves differently than it did in that run, the new run gets
    a folder beside the old one. A run that ``run_name`` names keeps its settings for all keywords that you omit.

    Raises UsageError for data or settings that cannot be trained, and if the run ``run_name`` was trained with
    different code.
    """
    settings: dict[str, Any] = {"plots": False, **flags}
    if "results_dir" in settings:
        settings["results_dir"] = Path(settings["results_dir"]).expanduser()
    settings.setdefault("resume", not settings.get("overwrite"))
    with enter_call(data, model, graph, *settings.values()):
        settings = name_objects(model, graph, workers, settings)
        settings = take_checked_column(data, settings)
        checked = settings.pop("checked_labels") if is_array(settings.get("checked_labels")) else None
        given, settings = take_data(data, owners, settings)
        settings = fit_inputs(model, settings)
        if checked is not None:
            settings["checked_labels"] = save_checked(checked, *read_all_rows(given, settings), data)
        settings |= save_choices(given, settings)
        if given is not None and not isinstance(data, Arrays) and count_dimensions(graph):
            graph_of_owners = match_owners(graph, configure_run(settings))
            settings["mode"], _ = register_graph(graph_of_owners, settings.get("num_workers"))
        config = choose_run(configure_run(settings), lambda name: configure_run(settings | {"run_name": name}))
        return train_in_folder(config, model, given)


def name_objects(model: Any, graph: Any, workers: int | None, settings: dict[str, Any]) -> dict[str, Any]:
    """Return the keywords as flags can hold them: each object but the data is registered or saved, and has a name."""
    settings = dict(settings)
    if settings.get("corrections") is not None:
        results_dir = settings.get("results_dir", Config.results_dir)
        settings["corrections"] = save_corrections(settings["corrections"], results_dir)
    settings = register_ideas(settings)
    if not isinstance(graph, str | os.PathLike | None):
        graph, workers = register_graph(graph, workers)
    if workers is not None:
        settings["num_workers"] = workers
    if graph is not None:
        settings["mode"] = graph
    if model is not None:
        settings["model"] = model if isinstance(model, str) else user_network.register_network(model)
    if isinstance(settings.get("label_column"), list | tuple):
        settings["label_column"] = ",".join(map(str, settings["label_column"]))
    return settings


def save_choices(given: GivenData | HeldData | None, settings: dict[str, Any]) -> dict[str, str]:
    """Return a file for each keyword that holds rows to keep or to drop."""
    keywords = [name for name in CHOICES if is_choice(settings.get(name))]
    if not keywords:
        return {}
    config, data, given = read_all_rows(given, settings)
    given = name_rows(given, data)
    return {name: save_choice(name, settings[name], data, given, config.results_dir) for name in keywords}


def name_rows(given: GivenData | HeldData | None, data: Dataset) -> GivenData | None:
    """Return what the program calls the samples of a data set that has just been read, in their order."""
    if isinstance(given, HeldData):
        given = given.describe(ReadOptions())
    if given is not None and data.checks is not None and data.checks.place_s is not None:
        given = given.reorder(data.checks.place_s.numpy(), len(data.sources))
    return given


def read_all_rows(
    given: GivenData | HeldData | None, settings: dict[str, Any]
) -> tuple[Config, Dataset, GivenData | None]:
    """Return a new run without the keywords that choose rows, its data, and what the program calls these."""
    as_new_run = {"overwrite": True, "resume": False}  # which takes no settings from a stored run
    config = configure_run(settings | dict.fromkeys(CHOICES) | as_new_run)
    data = load_data(config)
    return config, data, given.describe(ReadOptions()) if isinstance(given, HeldData) else given  # as just read


def train_in_folder(config: Config, model: Any, given: GivenData | HeldData | None) -> Run:
    """Train the run of a configuration, or continue it, and return it. ``model``: as the program has passed it."""
    folder = find_run_folder(config)
    is_object = not isinstance(model, str | None)
    with lock_run_folder(folder):
        if is_object:
            user_network.write_start(config.model, folder)
        train_with_records(config)
        if isinstance(model, nn.Module):
            user_network.trim_start(config.model, folder)
        if is_object:
            user_network.keep_network(config.model, folder)
        if isinstance(given, HeldData):
            given = given.describe(find_options(Run(folder)))
        if config.plots:
            if not config.quiet:
                say(DRAWING)
            Run(folder, given).report()
    return Run(folder, given)


def take_data(data: Any, owners: Any, settings: dict[str, Any]) -> tuple[GivenData | HeldData | None, dict[str, Any]]:
    """Register the data of a program. Return them, and the keywords with those that follow from them."""
    settings, held = dict(settings), None
    record = find_source(Config, settings)
    is_continued = find_record(Config, settings) is not None
    if data is DIGITS and is_continued:
        return None, settings
    if isinstance(data, str | os.PathLike | Arrays):
        if owners is not None:
            raise UsageError("owners= belongs to objects such as (X, y): for files, set owner_column=.")
    else:
        gathered = gather_data(data, owners, settings)
        data = unpack_column(gathered, settings)
        if data is not gathered:
            settings.pop("ignore_columns", None)  # the unpacking has left them out
        settings = settle_columns(data, settings) | weigh_classes(data, settings)
        held = hold_data(data, settings, (find_start_reading(settings) or {}).get("given"))
    if held is not None and not (isinstance(held, Frames) and takes_as_array(held, settings)):
        return held, settings | {"dataset_name": held.register()} | held.flags
    stored = read_recorded(record)["config"] if record else {}
    given, found = name_data(data, settings, stored)
    if given is not None and isinstance(NETWORKS.get(name := settings.get("model") or "mlp"), str) and not is_own(name):
        check_shape(given)
    return given, {"model": None if is_continued else choose_network(given, settings), **settings, **found}


def settle_columns(gathered: Gathered, settings: dict[str, Any]) -> dict[str, Any]:
    """Return the keywords without those that have chosen the labels and the owners; owners become the workers."""
    part = gathered.parts[0]
    used = {"label_column"} if part.labels is not None else set()
    if not isinstance(part.inputs, pd.DataFrame):
        used |= {"ignore_columns"} if part.input_field is not None else set()
        used |= {"owner_column"} if gathered.has_owners else set()
    elif gathered.has_owners and settings.get("owner_column"):
        raise UsageError("the data name their owners already: remove owner_column=.")
    settings = {name: value for name, value in settings.items() if name not in used}
    if not gathered.has_owners or any(settings.get(name) is not None for name in ("partition", "dirichlet", "nonIID")):
        return settings
    count, workers = len(set(fill_owners(part)[: len(part.names) - part.val_count])), settings.get("num_workers")
    if isinstance(workers, int) and workers != count:
        raise UsageError(
            f"the data have {count} owners, but workers or the graph say {workers}: remove workers=, or set partition= "
            "to divide the samples anew."
        )
    return settings | {"partition": "natural"}


def find_options(run: Run) -> ReadOptions:
    """Return the options with which a run has read its data."""
    flags: dict[str, Any] = {name: tuple(one) if isinstance(one, list) else one for name, one in run.config.items()}
    options = {name: flags[name] for name in read_type_hints(ReaderFlags) if name in flags}
    if get_reader_name(flags["dataset_name"]) == "text":
        options["tokenizer"] = read_reading(run).get("tokenizer") or rules_of(flags["tokenizer"])
        options["are_owners_workers"] = flags.get("partition") == "natural"
    is_language = (run.record.get("task") or {}).get("kind") == "language"
    return ReadOptions(**options, seconds=flags["sound_seconds"], language=is_language, progress=False)


def choose_network(given: GivenData | None, settings: dict[str, Any]) -> str | None:
    """Return the network for arrays, unless the command line has one: that of the weights, or the usual one."""
    usual = given.usual_model if given else None
    return (find_table_network(Path(settings["weights"])) or usual) if usual and settings.get("weights") else usual


def takes_as_array(frames: Frames, settings: dict[str, Any]) -> bool:
    """Return whether each column of a DataFrame is one feature, as in an array. The program's network or weights expect
    that."""
    return frames.has_only_numbers(settings.get("label_column")) and needs_plain_columns(settings)


def needs_plain_columns(settings: dict[str, Any]) -> bool:
    """Return whether the network or its weights are made for the columns as they are, and nothing asks for a table."""
    reading = find_start_reading(settings) or {}
    if any(settings.get(flag) for flag in OF_TABLES) or reading.get("kind") == "table":
        return False
    name = settings.get("model")
    if name and (is_own(name) or not isinstance(NETWORKS.get(name, ""), str)):
        return True
    weights = settings.get("weights")
    return not has_table_network(Path(weights)) if weights else False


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
    folder: str | os.PathLike[str], *, data: Any = None, model: Any = None, label_column: Any = None,
    owners: Any = None, owner_column: Any = None, ignore_columns: Any = None, code: Any = (), **ideas: Any,
) -> Run | Any:  # fmt: skip
    """Open the run in ``folder``, such as results/NAME, and return it. For the folder of an experiment, return its
    latest Experiment.

    The folder alone is enough to look at the results. If you passed Python objects to ``train``, pass them again to
    check labels, score, explain, prune or audit:

    - ``data``: the same data, with the same ``owners``, ``label_column``, ``owner_column`` and ``ignore_columns``.
    - ``model``: a module with the same code, the function that built it, or its ``FILE.py:FUNCTION``.
    - ``code``: one or several ``FILE.py:FUNCTION`` that the run refers to. Your files run only if you name them.
    - ``ideas``: your own algorithm or loss, as ``protocol=`` or ``loss=``.
    """
    with enter_call(folder, data):
        folder = Path(folder).expanduser()
        if folder.name == RunFolder.model_path.name and folder.is_file():  # as a team's commands print it
            folder = folder.parent
        keywords = data, model, label_column, owners, owner_column, ignore_columns, code or None, ideas or None
        has_keywords = any(value is not None for value in keywords)
        if (record_path := find_experiment(folder)) and not (has_keywords and RunFolder(folder).list_first_stages()):
            if has_keywords:
                raise UsageError(f"{folder} is an experiment, which opens without keywords: or open one of its runs.")
            return Experiment(record_path)
        run = open_folder(folder)
        for stage in [seed.stage for seed in run.seeds] or [run.stage]:
            reopen_graph(run.config["mode"], stage)
        if is_own(model) and short(model) != short(run.config["model"]):
            raise UsageError(f"the run was trained with the network {run.config['model']}, not {model}: pass that one.")
        allow_all([code] if isinstance(code, str) else code)
        allow_all(filter(is_own, (model, data)))
        reopen_ideas(run.config, ideas)
        columns = {"label_column": label_column, "owner_column": owner_column, "ignore_columns": ignore_columns}
        given = None if data is None else reopen_data(run, data, owners, columns)
        if model is not None and not isinstance(model, str):
            reopen_same_network(run, model)
        elif run.config["model"] not in NETWORKS:
            reopen_original_network(run)
        mention_later_model(folder)
        return open_folder(folder, given)


def open_folder(folder: Path, given: GivenData | None = None) -> Run:
    """Return the run in a folder, or the model of a team's pruning."""
    if not RunFolder(folder).is_team_pruning:
        return Run(folder, given)
    from decentralized.api.team_pruning import TeamPruning  # loads the modules of real owners

    return TeamPruning(folder)


def reopen_data(run: Run, data: Any, owners: Any, columns: dict[str, Any]) -> GivenData | None:
    """Register the data of a run again. Raises UsageError where they are others."""
    name, held = run.config["dataset_name"], None
    flags = {flag: run.config.get(flag) for flag in ("text_column", "sample_rate", "group_column")} | columns
    if not isinstance(data, str | os.PathLike | Arrays):
        gathered = gather_data(data, owners, flags)
        data = unpack_column(gathered, flags | {"dataset_name": get_reader_name(name)})
        if get_reader_name(name) != name:
            held = hold_data(data, flags | {"dataset_name": get_reader_name(name)}, read_reading(run).get("given"))
    given, found = name_data(data, flags, run.config) if held is None else (None, {"dataset_name": held.register()})
    if short(found.get("dataset_name", name)) != short(name):
        has_lost_owners = run.config.get("partition") == "natural" and not getattr(data, "has_owners", True)
        advice = ": pass the same owners= too, if it had some" if has_lost_owners else ""
        raise UsageError(
            f"{run.folder} was trained on different data ({name} instead of {found['dataset_name']}){advice}."
        )
    return given if held is None else held.describe(find_options(run))


def read_reading(run: Run) -> Mapping[str, Any]:
    """Return how the model of a run reads its samples; nothing where it has none yet."""
    path = RunFolder((run.seeds or [run])[0].stage).model_path
    return (read_metadata(path) or {}).get("reading", {}) if path.is_file() else {}


def reopen_same_network(run: Run, model: Any) -> None:
    """Register the network of a run again. Raises UsageError where it behaves otherwise than it did, and then leaves
    what was registered."""
    name, before = run.config["model"], NETWORKS.get(run.config["model"])
    user_network.reopen_network(name, model, run.folder, run.record.get("versions", {}))
    stage = (run.seeds or [run])[0].stage
    try:
        check_same_model(stage)
    except UsageError:
        del NETWORKS[name]
        if before is not None:
            register_entry(NETWORKS, name, before)
        raise
    user_network.keep_network(name, run.folder)


def reopen_original_network(run: Run) -> None:
    """Register the network of a run again, if this process has trained it and the program still has the object."""
    network = user_network.find_original_network(run.config["model"])
    if network is not None:
        with contextlib.suppress(UsageError):  # it has changed since: the run opens without a network
            reopen_same_network(run, network)


def name_data(
    data: Any, settings: dict[str, Any], stored: Mapping[str, Any]
) -> tuple[GivenData | None, dict[str, Any]]:
    """Return the data that were given as objects, and the flags that name the data. ``stored``: the settings of the run
    that is continued, by which its test set was drawn."""
    if not isinstance(data, str | os.PathLike):
        flags = {**stored, **settings}
        group = None if flags.get("group_column") is None else str(flags["group_column"])
        options = ReadOptions(group_column=group, separate_tests=flags.get("separate_tests") is not False)
        given = register_data(data, settings.pop("label_column", None), options)
        return given, {"dataset_name": given.name}
    if knows(DATASETS, str(data)):
        return None, {"dataset_name": data}
    if os.path.exists(os.path.expanduser(data)):
        return None, {"dataset_path": data}
    if (name := spell_dataset(str(data))) not in DATASETS:
        raise unknown_name("data set, file or folder", name, DATASETS)
    return None, {"dataset_name": name}
