"""Configure and train a stage 2. It is an ordinary run with a few more files, so its config.json replays it."""

from __future__ import annotations

import dataclasses
import math
import operator
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from decentralized.data.corrections.sample_lists import stamp_data
from decentralized.former_names import forward_names
from decentralized.pruning import legacy
from decentralized.pruning.stage2 import continuation, folders
from decentralized.pruning.stage2.stage2_record import Stage2, describe_cleaning, describe_pruning, list_files
from decentralized.training.core.data_split import load_data
from decentralized.training.runner import prepare_run
from decentralized.training.scoring.own_methods import list_own_options
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.training.trainer import train
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import WITHOUT_SERVER, list_takers, select_taken
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.process.progress import say_once
from decentralized.utils.registry import AUTO, get_selection_entry
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_result, read_sources, write_atomically

C = TypeVar("C", bound=Config)
Trained = tuple[dict[str, Any], Path]  # the summary and the folder of a training


class Plan(NamedTuple):
    """Hold the folder of a stage 2, the entry ``pruning`` of its config.json, and its files by their flags."""

    run_dir: Path
    pruning: dict[str, Any]
    files: Mapping[str, str | bytes]


def plan_training(stage1: Stage1 | FinishedRun, stage2: Stage2) -> Plan:
    """Return where a stage 2 is stored, and what is stored there before it trains."""
    origin = stage2.origin
    if origin.cleaning:
        files = list_files(stage1, stage2, origin.method)
        ending = folders.label_judge(stage1.config.judge) + folders.label_start(stage1.config)
        run_dir = RunFolder(stage1.folder).locate_stage2(origin.cleaning + ending).path
        run_dir = folders.avoid_other_training(stage1.config, run_dir)
        return Plan(run_dir, describe_cleaning(stage1, origin, files), files)
    assert isinstance(stage1, Stage1) and stage2.kept_ids is not None  # scores have chosen them
    name, run_dir = folders.name_pruning_folder(stage1, origin)
    pruning = describe_pruning(stage1, origin, stage2.kept_ids, name)
    if outdated := legacy.recall_outdated_pruning(stage1.config, run_dir, folders.read_pruning(run_dir), pruning):
        kept_ids, pruning = outdated
        stage2 = dataclasses.replace(stage2, kept_ids=kept_ids)
    name, run_dir = folders.follow_edited_code(stage1, origin.method, run_dir, pruning)
    return Plan(run_dir, pruning | {"algorithm": name}, list_files(stage1, stage2, name))


def train_planned(stage1: Stage1 | FinishedRun, plan: Plan, reuse: bool) -> Trained:
    """Train or finish a stage 2. ``reuse``: take a stored one with the same settings, even without ``--resume``."""
    run_dir, pruning, files = plan
    if is_needless(stage1, plan):
        return stage1.summary, stage1.run_dir
    if isinstance(stage1, Stage1):
        stage1.run.release()
        stage1.run.layer_fits.clear()
    config = configure_stage2(stage1, pruning["ratio"], None)
    if is_weighted_by_samples(stage1, pruning) and WITHOUT_SERVER.counts(config):  # a server does that anyway
        config = dataclasses.replace(config, worker_weights="samples")
    config = folders.decide_on_resume(config, run_dir, pruning, reuse)
    if config.is_continued:
        files = {**files, "start_weights": continuation.format_start(stage1)}
    elif config.start_weights:
        say_once("the initial weights of this run come from an earlier stage, so removed samples still act on stage 2")
        files = {**files, "start_weights": Path(config.start_weights).read_bytes()}

    # The files wait beside the folder, so that a refused command leaves a stored run as it is.
    folder = RunFolder(run_dir)
    paths = {
        "keep_samples": folder.kept_samples_path,
        "new_labels": folder.new_labels_path,
        "soft_labels": folder.soft_labels_path,
        "start_weights": folder.start_weights_path,
    }
    waiting = {flag: run_dir.with_name(f"{run_dir.name}.{paths[flag].stem}.tmp") for flag in files}
    try:
        for flag, content in files.items():
            if isinstance(content, str):
                content = stamp_list(stage1, config, folder, flag, content).encode()
            write_atomically(waiting[flag], operator.methodcaller("write", content))
        config = name_files(config, waiting)
        if folders.is_already_trained(config, run_dir, pruning):
            return read_result(run_dir), run_dir
        job = prepare_run(config, run_dir, stage1.job.execution if config.model == stage1.config.model else None)
        assert job is not None  # it has not ended
        for flag, path in waiting.items():
            run_dir.mkdir(exist_ok=True)
            path.replace(paths[flag])
        job.config = name_files(job.config, {flag: paths[flag] for flag in files})
    finally:
        for path in waiting.values():
            path.unlink(missing_ok=True)
    return train(job, run_dir, notes={"pruning": pruning}), run_dir


def name_files(config: C, paths: Mapping[str, Path]) -> C:
    """Return a configuration whose flags name these files."""
    flags: dict[str, Any] = {flag: str(path) for flag, path in paths.items()}
    return dataclasses.replace(config, **flags)


def is_needless(stage1: Stage1 | FinishedRun, plan: Plan) -> bool:
    """Return whether ``auto`` removes nothing, so that stage 1 stands for stage 2."""
    return bool(plan.pruning.get("is_auto")) and plan.pruning["ratio"] == 1 and is_trained_alike(stage1)


def is_trained_alike(stage1: Stage1 | FinishedRun) -> bool:
    """Return whether the flags ask for no other network and no other length than stage 1 has."""
    config = stage1.config
    if config.is_continued:
        return config.stage2_epochs is None
    return config.model_B in (None, config.model) and config.stage2_epochs in (None, stage1.summary["epochs"])


def is_weighted_by_samples(stage1: Stage1 | FinishedRun, pruning: Mapping[str, Any]) -> bool:
    """Return whether the workers lose different shares, and count by what they keep. So do those of the controls."""
    if pruning.get("scope") != "global":
        return pruning.get("is_reweighted", False)
    if pruning.get("is_auto") or get_selection_entry(pruning.get("selection")).is_by_sound_samples:
        return True
    has_triage = stage1.job.execution.rules.has_triage and stage1.job.dataset.task.one_class
    return has_triage and pruning["ratio"] < 1 and stage1.config.dp_noise is None


def is_control_reweighted(stage1: Stage1 | FinishedRun) -> bool:
    """Return whether the continued control on all samples must change its workers' weights, because stage 2 does."""
    config = stage1.config
    if not config.is_continued or config.wrong_labels or config.worker_weights == "samples":
        return False
    share = min([*config.sweep, *config.choose_ratio], default=config.train_ratio)
    pruning = {"scope": config.prune_scope, "selection": config.selection, "ratio": share}
    return WITHOUT_SERVER.counts(config) and (share == AUTO or is_weighted_by_samples(stage1, pruning))


def stamp_list(stage1: Stage1 | FinishedRun, config: PruningConfig, stage2: RunFolder, flag: str, text: str) -> str:
    """Return a list with the stamp of its data, unless the stored stage 2 is bound to the list without one."""
    if not stage1.config.overwrite and legacy.is_bound_without_stamp(stage2, flag, text):
        return text
    sources = read_sources(stage1.run_dir)  # as recorded, so that the list stays the same if a file is renamed
    data = load_data(config) if stage1.config.changes_for_model_b else stage1.job.dataset  # images of another size
    return text.replace("\n", f"; data {stamp_data(data.fingerprint, sources)}\n", 1)


def configure_stage2(stage1: Stage1 | FinishedRun, ratio: float, kept: Path | None) -> PruningConfig:
    """Return stage 1's configuration with ``--model_B``, on the samples that the file ``kept`` lists: as many rounds as
    stage 1 made, or those of ``resolve_epochs``, or the other network's own length."""
    config = stage1.config
    rounds = stage1.summary["rounds"]
    rounds_trained = stage1.summary.get("rounds_trained")
    is_cut = stage1.summary["stopped_early"] or rounds_trained is not None and rounds < rounds_trained
    changes = config.changes_for_model_b if stage1.job.execution.rules.has_own_second_network else {}
    if changes and config.weights and "size" in stage1.job.dataset.reading:  # which came with the weights
        changes.setdefault("image_size", stage1.job.dataset.reading["size"])
    if is_cut:  # --patience ended stage 1 before its time, and stage 2 sees as many samples
        changes["max_rounds"] = math.ceil(rounds * config.batch_size / changes.get("batch_size", config.batch_size))
    if (epochs := continuation.resolve_epochs(stage1)) is not None:
        changes |= {"epochs": epochs, "restarts": (), "max_rounds": None}
        if config.is_continued:
            changes |= continuation.shrink_schedule(stage1, epochs)
    if config.model_B not in (None, config.model):  # stage 1 may itself have continued
        changes["start_weights"] = None
    if config.chooses:
        changes |= {"choose_ratio": (), "train_ratio": ratio}  # the record says what it was made with
    changes["rules"] = int(stage1.job.execution.rules)  # also with another network, and under --overwrite
    model, keep_samples = config.model_B or config.model, None if kept is None else str(kept)
    if config.model_B and (options := list_own_options(config)):  # the algorithm keeps those of stage 1
        of_network = select_taken(options, list_takers(networks=[model]))
        changes["option"] = (*of_network, *select_taken(config.option, list_takers(config.protocol)))
    return dataclasses.replace(config, model=model, patience=0, keep_samples=keep_samples, ledger=None, **changes)


forward_names(__name__)
