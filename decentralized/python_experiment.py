"""``dl.experiment``: give a program's objects names, and run the experiment of ``main_pruned.py`` with them."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import numpy as np

from decentralized import api
from decentralized.api import user_network
from decentralized.api.call_scope import enter_call
from decentralized.api.changed_code import REGISTRIES, check_same_code, has_own_code
from decentralized.api.experiment_object import Experiment
from decentralized.api.keywords import make_arguments
from decentralized.api.module_inputs import fit_inputs
from decentralized.api.own_ideas import name_method, name_protocol
from decentralized.api.own_student import check_student_inputs, record_student
from decentralized.api.user_graph import match_owners, register_graph
from decentralized.attribution.own_scores import accept_rows
from decentralized.communication.graph_objects import count_dimensions
from decentralized.experiments.cell_prunings import Prunings
from decentralized.experiments.experiment_plan import Plan
from decentralized.experiments.pruning_grid import plan_experiment, run_prunings
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.storage.resolve import find_pruning_folder
from decentralized.utils.args import Config
from decentralized.utils.config.parser import OPTIONS
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.registry import INFLUENCE, NETWORKS, SELECTION_RULES, Selection

RENAMED = {"mode": "graph", "pruning_algorithm": "methods", "train_ratio": "keep"}


def experiment(
    data: Any = "digits", model: Any = None, *, methods: Any = ("if", "dice", "delete"), keep: Any = 0.6,
    graph: Any = None, workers: Any = None, owners: Any = None, **flags: Any,
) -> Experiment:  # fmt: skip
    """Train, prune by each method to each share, train again, and return the results.

    - ``data``, ``model``, ``graph``, ``workers`` and ``owners``: as for ``train``.
    - ``methods``: the scoring methods, as names or your own functions. The controls are added.
    - ``keep``: the shares of the samples to keep. "auto" removes just the harmful samples and the wrong labels.
    - ``flags``: any other flag of ``main_pruned.py``, such as ``seeds=3`` or ``selection="top"``.

    A list runs each of its values, as in ``graph=["ring", "all"]`` or ``alpha=[0.1, 1]``. Finished trainings are
    reused. The others run in this process, one after another. A module starts from its own weights in every seed. For
    new weights in each seed, pass a function that returns the module.
    """
    for flag, keyword in RENAMED.items():
        if flag in flags:
            raise UsageError(f"an experiment takes {keyword}= instead of {flag}=.")
    if workers is not None and "num_workers" in flags:
        raise UsageError("workers= and num_workers= mean the same: remove one of them.")
    with enter_call(data, model, graph, *flags.values()):
        given, settings = name_settings(data, model, graph, owners, {"plots": False, "num_workers": workers, **flags})
        names: list[str] = []
        for method in list_values("methods", methods):
            names.append(name_method(method, tuple(names)))
        settings |= {"pruning_algorithm": names, "train_ratio": list_values("keep", keep)}
        plan = plan_experiment(spell_keywords(settings))
        check_objects(plan)
        check_student_inputs(flags.get("model_B"), plan.cells[0].config)
        with accept_rows(lambda trajectory: api.name_rows(given, trajectory.job.dataset)):
            record_path, _ = run_prunings(plan, command="", is_in_process=True)
        for cell in plan.cells:
            folder = find_pruning_folder(cell.config)
            user_network.write_start(cell.config.model, folder)  # for dl.open
            if callable(flags.get("model_B")):
                for stage in RunFolder(folder).list_stages():
                    record_student(settings["model_B"], stage.path)
        if not flags.get("quiet"):
            say(f"results: {plan.folder}")
        return Experiment(record_path)


def list_values(keyword: str, value: Any) -> list[Any]:
    """Return the values of a keyword, which may be one or several."""
    values = list(value) if isinstance(value, list | tuple | range | np.ndarray) else [value]
    if not values:
        raise UsageError(f"{keyword}= is empty: give at least one value.")
    return values


def name_settings(data: Any, model: Any, graph: Any, owners: Any, flags: dict[str, Any]) -> tuple[Any, dict[str, Any]]:
    """Return the registered data, and the keywords with names in place of the objects. Several values are a list."""
    if "results_dir" in flags:
        flags["results_dir"] = Path(flags["results_dir"]).expanduser()
    lists = {name: list_values(name, value) for name, value in flags.items() if is_varied(name, value)}
    if isinstance(model, list | tuple):
        lists["model"] = list_values("model", model)
        model = model[0]
    if "protocol" in lists:
        lists["protocol"] = [name_protocol(protocol) for protocol in lists["protocol"]]
    for name, values in lists.items():
        if any(map(callable, values)):
            raise UsageError(f"{name}= takes several names, but only one object: pass each in a call of its own.")

    # The data are registered once, under the first value of each list.
    settings = api.name_objects(model, None, None, flags | {name: values[0] for name, values in lists.items()})
    given, settings = api.take_data(data, owners, settings)
    settings = fit_inputs(model, settings)
    of_training = {name: value for name, value in settings.items() if hasattr(Config, name)}
    settings |= api.save_choices(given, of_training)
    for one_graph in list_graphs(graph):
        if not isinstance(one_graph, str | os.PathLike):
            name, settings["num_workers"] = register_graph(one_graph, settings.get("num_workers"))
            if given is not None and count_dimensions(one_graph):
                named = {key: settings[key] for key in of_training} | {"mode": name, "run_name": None}
                name, _ = register_graph(match_owners(one_graph, api.configure_run(named)), settings["num_workers"])
            one_graph = name
        lists.setdefault("mode", []).append(one_graph)
    return given, settings | lists


def is_varied(keyword: str, value: Any) -> bool:
    """Return whether a keyword lists several settings of the training, and not the parts of one setting."""
    field = Config.__dataclass_fields__.get(keyword)
    if field is None or "tuple" in str(field.type) or keyword in ("label_column", "keep_samples", "drop_samples"):
        return False
    return isinstance(value, list | tuple | range | np.ndarray)


def list_graphs(graph: Any) -> list[Any]:
    """Return the graphs to compare. A list of rows is one matrix, and a tuple of matrices is one graph."""
    if graph is None:
        return []
    if not isinstance(graph, list | tuple):
        return [graph]
    first = list_values("graph", graph)[0]
    is_row = isinstance(first, list | tuple | np.ndarray) and np.ndim(first) == 1
    has_names = any(isinstance(part, str) for part in graph)
    return list(graph) if has_names or (isinstance(graph, list) and not is_row) else [graph]


def spell_keywords(settings: dict[str, Any]) -> list[str]:
    """Return the command line of these keywords."""
    words = []
    for name, value in settings.items():
        if isinstance(value, list) and value and name not in ("seeds", *OPTIONS):
            words += [*make_arguments({name: value[:1]}, PruningConfig), *map(str, value[1:])]
        else:
            words += make_arguments({name: value}, PruningConfig)
    return words


def check_objects(plan: Plan[Prunings]) -> None:
    """Refuse objects for other processes, and stored runs that the program's code would now train differently."""
    registries = REGISTRIES | {"pruning_algorithm": INFLUENCE, "selection": SELECTION_RULES, "model_B": NETWORKS}
    for cell in plan.cells:
        for config in [cell.config, *plan.work.configure(cell.config)] if cell.config.cluster else ():
            entries = [registry.get(getattr(config, name)) for name, registry in registries.items()]
            if not all(isinstance(entry, str | Selection | None) for entry in entries):
                raise UsageError("--cluster cannot send Python objects: pass files and FILE.py:FUNCTION, or remove it.")
        stage1 = RunFolder(find_pruning_folder(cell.config)).stage1
        if stage1.has_run and has_own_code(cell.config):
            check_same_code(stage1.path)
