"""Decide whether a program's own code behaves otherwise than when a stored run was trained, and find the folder of the
run that it would train. behaviour.py measures the figures that are compared.

Names of runs follow from code as far as it can be read (modules/code_digest.py); this compares what it does. Neither
replaces the other: a name misses what the code reads from outside, and a trial misses what acts only late in training.
"""

from __future__ import annotations

import contextlib
import dataclasses
import glob
import itertools
import re
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.api import behaviour
from decentralized.api.behaviour import RECORD, WEIGHTS, leave_no_trace
from decentralized.api.sketches import Figure, parse_values
from decentralized.communication.topology import Topology
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, read_predictions, write_json
from decentralized.storage.tensor_files import read_tensor_file
from decentralized.training.core.prepared_job import Job
from decentralized.training.prediction.trained_model import TrainedModel, open_model
from decentralized.training.protocols import check_algorithm
from decentralized.training.setup.build import build, change_length
from decentralized.training.setup.memory_check import check_memory
from decentralized.training.storage.run_folder import find_run_folder
from decentralized.training.storage.same_run import find_difference, has_other_test_loss, needs_replay
from decentralized.training.storage.stored_run import read_stored_run
from decentralized.utils import registry
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError, in_short
from decentralized.utils.process.progress import say
from decentralized.utils.user_code import is_own

REGISTRIES: dict[str, dict[str, Any]] = {  # by the setting that names an entry
    "model": registry.NETWORKS,
    "dataset_name": registry.DATASETS,
    "protocol": registry.PROTOCOLS,
    "mode": registry.TOPOLOGIES,
    "partition_kind": registry.PARTITIONS,
    "loss": registry.LOSSES,
    "optimizer": registry.OPTIMIZERS,
    "scheduler": registry.SCHEDULERS,
    "aggregation": registry.AGGREGATIONS,
    "chain_order": registry.CHAIN_ORDERS,
}
OF_CONTENT = re.compile("(data|table)-[0-9a-f]{6}|[0-9a-f]{6}-graph")  # names of arrays, which change with them
SUFFIX = "_code"  # of the folders of other code, before their number
BEYOND_ROUNDING = 10  # times what a nudge of the weights changes
WHATEVER_THE_START = ("the graph", "the inputs", "the targets", "the learning rates", "the plans of the algorithm")
OTHER_PREDICTIONS = "a difference in the predictions of the stored model"
FEWEST_ALIKE = 0.98  # of the stored predictions; rounding may flip a class

Figures = dict[str, Figure]


class TrialFailed(Exception):
    """The code fails where it worked."""


def is_own_code(config: Config, setting: str) -> bool:
    """Return whether a setting names code of the program."""
    name = getattr(config, setting)
    entry = REGISTRIES[setting].get(name, "decentralized.")
    is_built_in = isinstance(entry, str) and entry.startswith("decentralized.")
    return is_own(name) or not (is_built_in or OF_CONTENT.fullmatch(name))


def has_own_code(config: Config) -> bool:
    """Return whether a run uses code of the program, which may change under the same name."""
    return any(is_own_code(config, setting) for setting in REGISTRIES)


def choose_run(config: Config, rename: Callable[[str], Config]) -> Config:
    """Return the configuration with the folder whose run today's code would train: the usual one, one beside it with a
    number, or a new one. ``rename`` returns it with another name. Raises UsageError where ``run_name`` says the folder,
    and other code trained its run."""
    folder, measured = find_run_folder(config), dict[str, Figures]()
    if config.run_name:
        if not config.overwrite and (change := find_change_in_folder(config, measured)):
            raise UsageError(
                f"the run {folder} was trained by other code ({change}): restore the code, choose another --run_name, "
                "or replace the run with --overwrite."
            )
        return config
    stem = folder.name + SUFFIX
    ends = [path.name.removeprefix(stem) for path in folder.parent.glob(f"{glob.escape(stem)}*")]
    numbers = sorted(int(end) for end in ends if re.fullmatch("[1-9][0-9]*", end))
    changes = {}
    for one in itertools.chain([config], (rename(f"{stem}{number}") for number in numbers)):
        if RunFolder(find_run_folder(one)).list_first_stages():
            if not (change := find_change_in_folder(one, measured)):
                return one
            changes[find_run_folder(one)] = change
    if folder not in changes:
        return config
    name = next(f"{stem}{number}" for number in itertools.count(2) if number not in numbers)
    say(f"{folder} was trained by other code ({changes[folder]}): this run gets the folder {name}")
    return rename(name)


def find_change_in_folder(config: Config, measured: dict[str, Figures]) -> str | None:
    """Return what differs for the first seed in the folder of a run for which anything does."""
    stages = RunFolder(find_run_folder(config)).list_first_stages()
    return next(filter(None, (find_change(config, stage.path, measured) for stage in stages)), None)


def check_same_model(stage: Path) -> None:
    """Raise UsageError where the network of a stage behaves otherwise than it did. A run without recorded answers can
    be compared only where its data are here."""
    if read_answers(find_answering_stage(stage)) is None:
        check_same_code(stage)
    else:
        check_answers(stage)


def check_same_code(stage: Path) -> None:
    """Raise UsageError where today's code would not train the run in a stage, or the one that it was pruned from."""
    first = find_first_stage(stage)
    try:
        with leave_no_trace():
            config = parse(PruningConfig, [f"--stage1_dir={first}"], "")
    except UsageError:  # its data are not here
        return
    if change := find_change(config, first, {}):
        raise UsageError(
            f"the run {stage} was trained by other code ({change}): restore the code and open the run with dl.open, or "
            "train again."
        )


def find_change(config: Config, stage: Path, measured: dict[str, Figures]) -> str | None:
    """Return in a few words how today's code differs from that of the run in a stage, or None. ``measured`` keeps what
    was found of today's code, for further runs of the same settings."""
    try:
        record = read_json(RunFolder(stage).config_path)
        if RECORD not in record and not has_own_code(config):
            return None
        with leave_no_trace():
            return compare_run(config, stage, record, measured)
    except TrialFailed as error:
        return f"it fails now: {error}"
    except UsageError:  # other settings or damaged files: whoever continues the run says so
        return None


def compare_run(config: Config, stage: Path, record: dict[str, Any], measured: dict[str, Figures]) -> str | None:
    """Return how today's code differs from that of a stored run, or None. Today's job is executed as the stored one
    was. ``measured`` caches today's measurements between calls."""
    config = dataclasses.replace(config, resume=True, overwrite=False, quiet=True)
    with contextlib.suppress(KeyError, TypeError):  # of a damaged record, which is refused next
        config = dataclasses.replace(config, seed=record["config"]["seed"], seeds=1)
    if (stored := read_stored_run(config, stage)) is None:
        return None
    stored_figures = read_figures(stage, record)
    length = [record[RECORD]["epochs"], record[RECORD]["restarts"]] if RECORD in record else None

    @cache
    def build_job(*, is_nudged: bool) -> Job:  # the argument only gives each measurement a job of its own
        job = build(stored.config, stored.execution)
        check_algorithm(job)
        check_memory(job)
        return job

    def measure(*, is_nudged: bool) -> Figures:
        key = repr((config.seed, stored.execution, length or stage, is_nudged))
        if key not in measured:
            measured[key] = measure_figures(build_job(is_nudged=is_nudged), stage, length, is_nudged)
        return measured[key]

    if RECORD not in record and needs_replay(stage):  # a difference in the training may be this version's
        is_changed = is_own_code(config, "model") and _predicts_otherwise(build_job(is_nudged=False), stage, record)
        return OTHER_PREDICTIONS if is_changed else None

    # 1. Compare the beginning of the training.
    figures = measure(is_nudged=False)
    for name, figure in figures.items():
        if name not in stored_figures or figure.is_near(stored_figures[name]):
            continue
        if name == behaviour.DATA and not is_own_code(config, "dataset_name"):
            return None  # other files are refused, as in every run
        if figure.is_exact or is_beyond_chance(name, stored_figures[name], figures, measure(is_nudged=True)):
            return f"a difference in {name}"

    # 2. Compare what today's network predicts with the weights of the finished run.
    if not is_own_code(config, "model") or not RunFolder(stage).summary_path.is_file():
        return None
    if _has_other_predictions(build_job(is_nudged=False), stage):
        return OTHER_PREDICTIONS
    return None


def _has_other_predictions(job: Job, stage: Path) -> bool:
    """Return whether the stored weights give another test loss, or other outputs, in today's network."""
    with try_code():
        has_other_loss = has_other_test_loss(job, stage, behaviour.widen_share(job, behaviour.COMPUTED))
    return has_other_loss or has_other_answers(stage)


def _predicts_otherwise(job: Job, stage: Path, record: dict[str, Any]) -> bool:
    """Return whether the model file of a run no longer gives its stored predictions. False where that is unknown."""
    if not RunFolder(stage).predictions_path.is_file() or find_difference(record.get("identity", {}), job.identity):
        return False
    stored_m = read_predictions(stage)[1]
    with try_code():
        predicted_m = open_model(stage).predicted(job.dataset.test_inputs_m).numpy()
    return bool(np.isclose(predicted_m, stored_m, rtol=1e-2, atol=1e-3).mean() < FEWEST_ALIKE)


def is_beyond_chance(name: str, then: np.ndarray, now: Figures, again: Figures) -> bool:
    """Return whether a figure is further from the stored one than the same code comes by itself: a training may enlarge
    rounding, and a network may draw initial weights that no seed decides. ``again``: of a second, nudged job."""
    if not now[WEIGHTS].is_near(again[WEIGHTS].values) and name not in WHATEVER_THE_START:
        return False
    by_itself = now[name].measure_distance(again[name].values) if name in again else np.inf
    return now[name].measure_distance(then) > BEYOND_ROUNDING * by_itself


def read_figures(stage: Path, record: dict[str, Any]) -> dict[str, np.ndarray]:
    """Return the figures of the beginning of a stored run. Raises UsageError where its files are damaged."""
    try:
        topology = Topology.from_json(read_json(RunFolder(stage).topology_path))
        setup = behaviour.sketch_setup(record.get("identity") or {}, topology)
        found = {name: figure.values for name, figure in setup.items()}
        if RECORD not in record:
            return found | behaviour.read_first_losses(stage)
        if not all(length > 0 for length in (record[RECORD]["epochs"], *record[RECORD]["restarts"])):
            raise ValueError
        return found | {name: parse_values(line) for name, line in record[RECORD]["figures"].items()}
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise UsageError(f"the records of {stage} are damaged.") from error


def measure_figures(job: Job, stage: Path, length: list[Any] | None, is_nudged: bool) -> Figures:
    """Return those figures of today's job that a stored run has. ``length``: the epochs and restarts with which it
    recorded its behaviour, if it did."""
    figures = behaviour.sketch_setup(job.identity, job.topology)
    with try_code():
        if length:
            return figures | behaviour.measure_behaviour(change_length(job, length[0], tuple(length[1])), is_nudged)
        figures[WEIGHTS] = behaviour.sketch_weights(job)
        return figures | behaviour.measure_first_losses(job, stage, is_nudged)


@contextlib.contextmanager
def try_code() -> Iterator[None]:
    """Take a failure for a change: other code need not work with the engine that was chosen for a run."""
    try:
        yield
    except Exception as error:
        raise TrialFailed(in_short(error, 100)) from error


# ---- the answers of a model ----------------------------------------------------------------------


def identify_model(stage: Path) -> str:
    """Return a digest of the model of a stage, whose description holds one of its weights."""
    return digest_json(read_tensor_file(RunFolder(stage).model_path, lambda _: False)[1])


def write_answers(stage: Path) -> None:
    """Record the answers of the model that was just trained in a stage. By these a change of the network's code is
    noticed without the data, before it is applied to the old weights."""
    with contextlib.suppress(Exception), leave_no_trace():  # a network need not take made-up inputs
        answers = behaviour.compute_answers(open_model(RunFolder(stage).model_path)).format_values()
        write_json(RunFolder(stage).answers_path, {"model": identify_model(stage), "answers": answers})


def read_answers(stage: Path) -> np.ndarray | None:
    """Return the recorded answers, or None where there are none of the model that the stage holds now."""
    try:
        record = read_json(RunFolder(stage).answers_path)
        return parse_values(record["answers"]) if record["model"] == identify_model(stage) else None
    except (OSError, ValueError, KeyError, AttributeError):
        return None


def has_other_answers(stage: Path, trained: TrainedModel | None = None) -> bool:
    """Return whether the model of a stage answers otherwise than it did. ``trained``: it, if it is open."""
    if (then := read_answers(stage)) is None:
        return False
    with leave_no_trace():
        trained = trained or open_model(RunFolder(stage).model_path)
    try:
        return not behaviour.compute_answers(trained).is_near(then)
    except Exception:  # it took these inputs when it was trained
        return True


def check_answers(stage: Path, trained: TrainedModel | None = None) -> None:
    """Raise UsageError where the model of a stage answers otherwise than it did."""
    first = find_answering_stage(stage)
    if has_other_answers(first, trained if first == stage else None):
        raise UsageError(
            f"the network of {stage} has changed since the run was trained (its weights give other predictions): "
            "restore its code and settings and open the run with dl.open(folder, model=...), or train again."
        )


def find_answering_stage(stage: Path) -> Path:
    """Return the stage that holds the answers of a stage's network: the first one, unless ``model_B`` was another."""
    first = find_first_stage(stage)
    if first == stage:
        return stage
    networks = {RunFolder(path).read_setup()["config"].get("model") for path in (first, stage)}
    return first if len(networks) == 1 else stage


def find_first_stage(stage: Path) -> Path:
    """Return the stage that a pruned one was made from, however often it was pruned; any other itself."""
    folder = RunFolder(stage)
    return folder.unpruned.stage1.path if folder.is_stage2 else stage
