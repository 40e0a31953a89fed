"""Name, configure and train a stage 2: an ordinary run that differs from stage 1 by a few files.

    results/<run_name>/stage2_<method>_<ratio>/    the run on the samples that were kept
    results/<run_name>/stage2_noprune_epochs<E>/   with --stage2_epochs E: all samples for as many steps
"""

from __future__ import annotations

import dataclasses
import hashlib
import math
import operator
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from torch import Tensor

from decentralized.data.corrections.sample_lists import stamp_data
from decentralized.pruning.selections import label_selection
from decentralized.training.core.data_split import load_data
from decentralized.training.labels.pruning_doubts import load_doubts
from decentralized.training.runner import prepare_run
from decentralized.training.scoring.own_methods import label_method, list_own_options, strip_code
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.training.storage import stored_run
from decentralized.training.storage.run_folder import format_name
from decentralized.training.trainer import train
from decentralized.utils.config.conditions import WITHOUT_SERVER, list_takers, select_taken
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say, within
from decentralized.utils.registry import AUTO, Share, get_selection_entry, import_place, is_baseline
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_json, read_result, read_sources, write_atomically, write_json
from decentralized.utils.stored.sentences import CLEANINGS, UNSCORED

WITHOUT_SHARE = ("noprune", *CLEANINGS)  # stages 2 whose names have none
SMALL_SHARE = 0.2  # of small_share.py
OF_CODE = ("code", "rule")  # the digests of the user's method and selection that last chose the samples of a pruning


def train_stage2(
    stage1: Stage1 | FinishedRun, run_dir: Path, pruning: dict[str, Any], files: Mapping[str, str | bytes], reuse: bool
) -> tuple[dict[str, Any], Path]:
    """Train or finish the stage 2 that the record ``pruning`` describes, and return its summary and its folder.
    ``files``: the contents of the files by which it differs from stage 1, by their flags."""
    if pruning.get("is_auto") and pruning["ratio"] == 1 and is_trained_alike(stage1):
        return stage1.summary, stage1.run_dir  # nothing goes, so stage 1 stands for stage 2
    if isinstance(stage1, Stage1):
        stage1.run.release()
    folder = RunFolder(run_dir)
    stored = read_json(folder.config_path).get("pruning") if folder.has_run else None
    paths = {"keep_samples": folder.kept_samples_path, "new_labels": folder.new_labels_path}
    paths["soft_labels"] = folder.soft_labels_path
    unfinished = {flag: run_dir.with_name(f"{run_dir.name}.{paths[flag].stem}.tmp") for flag in files}
    named: dict[str, Any] = {flag: str(path) for flag, path in unfinished.items()}
    config = dataclasses.replace(configure_stage2(stage1, pruning["ratio"], None), **named)
    if is_weighted_by_samples(stage1, pruning) and WITHOUT_SERVER.counts(config):  # a server does that anyway
        config = dataclasses.replace(config, worker_weights="samples")
    is_same = is_same_pruning(stored, pruning)
    if is_same and stored and any(stored.get(key, pruning.get(key)) != pruning.get(key) for key in OF_CODE):
        write_json(folder.config_path, read_json(folder.config_path) | {"pruning": pruning})
        reuse = True  # the edited code keeps the same samples
    if is_same and reuse and not config.overwrite:
        config = dataclasses.replace(config, resume=True)
    if folder.has_run and not is_same and config.resume:
        raise UsageError(f"{run_dir} was pruned with other settings: replace it with --overwrite.")
    try:
        for flag, content in files.items():
            if isinstance(content, str):
                content = stamp_list(stage1, config, folder, flag, content).encode()
            write_atomically(unfinished[flag], operator.methodcaller("write", content))
        if is_same and not (config.resume or config.overwrite) and is_only_control(run_dir):
            if not stored_run.list_other_settings(config, read_json(folder.config_path)):
                role = "the run with random pruning" if pruning["algorithm"] == "random" else "stage 2"
                say(f"reusing {run_dir} as {role}")
                return read_result(run_dir), run_dir
        if stored_run.is_continued(config, run_dir):
            record = stored_run.read_run_record(run_dir)
            stored_run.compare_settings(config, run_dir, record)  # epochs too: a finished stage 2 gets no more
            if folder.is_finished:
                return read_result(run_dir), run_dir
        job = prepare_run(config, run_dir, stage1.job.execution if config.model == stage1.config.model else None)
        assert job is not None  # it has not ended
        for flag, path in unfinished.items():
            run_dir.mkdir(exist_ok=True)
            named[flag] = str(path.replace(paths[flag]))
        job.config = dataclasses.replace(job.config, **named)
    finally:
        for path in unfinished.values():
            path.unlink(missing_ok=True)
    return train(job, run_dir, notes={"pruning": pruning}), run_dir


def is_trained_alike(stage1: Stage1 | FinishedRun) -> bool:
    """Return whether stage 2 has the network and the length of stage 1."""
    config = stage1.config
    return config.model_B in (None, config.model) and config.stage2_epochs in (None, stage1.summary["epochs"])


def is_weighted_by_samples(stage1: Stage1 | FinishedRun, pruning: Mapping[str, Any]) -> bool:
    """Return whether the workers lose different shares, and count by what they keep. So do those of the controls."""
    if pruning.get("scope") != "global":
        return False
    if pruning.get("is_auto") or get_selection_entry(pruning.get("selection")).is_by_sound_samples:
        return True
    has_triage = stage1.job.execution.rules.has_triage and stage1.job.dataset.task.one_class
    return has_triage and pruning["ratio"] < 1 and stage1.config.dp_noise is None


def stamp_list(stage1: Stage1 | FinishedRun, config: PruningConfig, stage2: RunFolder, flag: str, text: str) -> str:
    """Return a list with the stamp of its data, unless the stored stage 2 is bound to the list without one."""
    if stage2.has_run and not stage1.config.overwrite:
        if stored_run.read_run_record(stage2.path)["files"].get(flag) == hashlib.sha256(text.encode()).hexdigest():
            return text
    sources = read_sources(stage1.run_dir)  # as recorded, so that the list stays the same if a file is renamed
    data = load_data(config) if stage1.config.changes_for_model_b else stage1.job.dataset  # images of another size
    return text.replace("\n", f"; data {stamp_data(data.fingerprint, sources)}\n", 1)


def train_for_equal_steps(stage1: Stage1 | FinishedRun) -> tuple[dict[str, Any], Path] | None:
    """Train on all samples for ``--stage2_epochs``, or take the run that was, and return its summary and its folder.
    Return None where stage 1 is that run, or no control is wanted."""
    config, epochs = stage1.config, stage1.config.stage2_epochs
    network = "" if config.model_B in (None, config.model) else "_" + format_name(str(config.model_B))
    is_stage1 = epochs == stage1.summary["epochs"] and not config.restarts and not network
    if epochs is None or not config.control or is_stage1:
        return None
    run_dir = RunFolder(stage1.folder).locate_stage2(f"noprune_epochs{epochs:g}{network}").path
    files = {"keep_samples": list_kept_samples(stage1.job.train_ids, "stage 1")} if config.keep_samples else {}
    pruning = {"algorithm": "noprune", "ratio": 1.0, "stage1": stage1.final_state}
    try:
        with within("all samples for as many steps"):
            return train_stage2(stage1, run_dir, pruning, files, reuse=True)
    except UsageError as error:
        raise UsageError(f"{error} (This is the run on all samples; --no-control omits it.)") from error


def configure_stage2(stage1: Stage1 | FinishedRun, ratio: float, kept: Path | None) -> PruningConfig:
    """Return stage 1's configuration with ``--model_B``, on the samples that the file ``kept`` lists: as many rounds as
    stage 1 made, or ``--stage2_epochs``, or the other network's own length."""
    config = stage1.config
    rounds = stage1.summary["rounds"]
    rounds_trained = stage1.summary.get("rounds_trained")
    is_cut = stage1.summary["stopped_early"] or rounds_trained is not None and rounds < rounds_trained
    changes = config.changes_for_model_b if stage1.job.execution.rules.has_own_second_network else {}
    if changes and config.weights and "size" in stage1.job.dataset.reading:  # which came with the weights
        changes.setdefault("image_size", stage1.job.dataset.reading["size"])
    if is_cut:  # --patience ended stage 1 before its time, and stage 2 sees as many samples
        changes["max_rounds"] = math.ceil(rounds * config.batch_size / changes.get("batch_size", config.batch_size))
    if config.stage2_epochs is not None:
        changes |= {"epochs": config.stage2_epochs, "restarts": (), "max_rounds": None}
    if config.chooses:
        changes |= {"choose_ratio": (), "train_ratio": ratio}  # the record says what it was made with
    changes["rules"] = int(stage1.job.execution.rules)  # also with another network, and under --overwrite
    model, keep_samples = config.model_B or config.model, None if kept is None else str(kept)
    if config.model_B and (options := list_own_options(config)):  # the algorithm keeps those of stage 1
        of_network = select_taken(options, list_takers(networks=[model]))
        changes["option"] = (*of_network, *select_taken(config.option, list_takers(config.protocol)))
    return dataclasses.replace(config, model=model, patience=0, keep_samples=keep_samples, ledger=None, **changes)


def list_kept_samples(ids: Tensor, method: str) -> str:
    """Return the text of a file for ``--keep_samples``."""
    return f"# {len(ids)} samples that {method} keeps\n" + "\n".join(map(str, ids.tolist())) + "\n"


def is_same_pruning(then: dict[str, Any] | None, now: dict[str, Any]) -> bool:
    """Return whether a stage 2 was pruned as it would be now. Format 1 names no stage 1 and says --stage2_epochs, which
    is a setting of the run."""
    if then is None:
        return False
    notes = (*OF_CODE, "check_failure")  # the digest of the kept samples shows whether these matter
    then, now = ({name: value for name, value in record.items() if name not in notes} for record in (then, now))
    if "stage2_epochs" in then:
        now = {**now, "stage2_epochs": then["stage2_epochs"]}
        del now["stage1"]
    return then == now


def is_only_control(run_dir: Path) -> bool:
    """Return whether a finished run was trained unasked: as a random control, or as the further small share. A
    requested random pruning has ``random`` as its method or among those of its sweep, or a comparison of its own."""
    if not all((run_dir / f"{name}.json").exists() for name in ("config", "summary")):
        return False
    record = read_json(RunFolder(run_dir).config_path)
    try:
        config, pruning = record["config"], record["pruning"]
        if pruning["algorithm"] != "random":
            return pruning["ratio"] == SMALL_SHARE and config["train_ratio"] != SMALL_SHARE and not config["sweep"]
        is_swept = pruning["ratio"] in config["sweep"] and "random" in config["methods"]
        is_compared = run_dir.with_name(f"{comparison_name(run_dir)}.json").exists()
        return config["pruning_algorithm"] != "random" and not is_swept and not is_compared
    except (KeyError, TypeError):  # no pruning, or one of before there were controls
        return False


def find_stage2(folder: Path, method: str, ratio: Share, steps: int = 1, folds: int = 1, suffix: str = "") -> Path:
    """Return the folder of a stage 2; ``steps`` and ``folds``: see :func:`count_steps_and_folds`. ``suffix``: the
    selection, where it is not the default."""
    how = (f"_steps{steps}" if steps > 1 else "") + (f"_folds{folds}" if folds > 1 else "") + (suffix and f"_{suffix}")
    name = method if method in WITHOUT_SHARE else f"{method}_{label_share(ratio)}{how}"
    return RunFolder(folder).locate_stage2(name).path


def label_share(ratio: Share) -> str:
    """Return a share as the names of files have it."""
    return AUTO if ratio == AUTO else f"{ratio:g}"


def find_controlled_method(config: PruningConfig) -> str:
    """Return the method whose counts the random control of ``auto`` has. Without another one, that is IF."""
    return "if" if config.prunes_by in (None, *UNSCORED) else str(config.prunes_by)


def locate_pruning(
    config: PruningConfig, folder: Path, method: str, ratio: Share, code: str | None, suffix: str = ""
) -> tuple[str, Path]:
    """Return the name of a pruning's method in records, and its folder. ``code``: the digest of a user's method, which
    is part of both where other code has taken the usual folder."""
    name, (steps, folds) = label_method(config, method), count_steps_and_folds(config, method).values()
    if ratio == AUTO and method == "random" and (controlled := find_controlled_method(config)) != "if":
        suffix = f"like_{label_method(config, controlled)}{suffix}"
        folds = count_steps_and_folds(config, controlled)["folds"]
    if is_distilled(config, method, ratio):
        suffix = f"{suffix}_distilled".removeprefix("_")
    if ratio != AUTO and needs_scope_in_name(config, method, find_stage2(folder, name, ratio, steps, folds, suffix)):
        suffix = f"{suffix}_{config.prune_scope}".removeprefix("_")
    usual = RunFolder(find_stage2(folder, name, ratio, steps, folds, suffix))
    if code and usual.has_run and not config.overwrite:
        if (usual.read_setup()["pruning"] or {}).get("code", code) != code:
            name += f"_code{code[:6]}"
    return name, avoid_other_training(config, find_stage2(folder, name, ratio, steps, folds, suffix))


def is_distilled(config: PruningConfig, method: str, ratio: Share) -> bool:
    """Return whether a stage 2 learns from stage 1's model. A training on all samples never does."""
    return config.distill and method != "noprune" and ratio != 1


def needs_scope_in_name(config: PruningConfig, method: str, usual: Path) -> bool:
    """Return whether a pruning could otherwise meet one of the other ``--prune_scope`` in its ``usual`` folder."""
    if method != "random" and get_selection_entry(config.selection).is_by_sound_samples:
        return config.prune_scope == "global"
    if RunFolder(usual.with_name(f"{usual.name}_{config.prune_scope}")).has_run:
        return True
    stored = {} if config.overwrite else RunFolder(usual).read_setup()["pruning"] or {}
    return stored.get("scope", config.prune_scope) != config.prune_scope


def find_same_choice(config: PruningConfig, run_dir: Path, pruning: dict[str, Any]) -> tuple[str, Path] | None:
    """Return the name and the folder of this pruning, if any version of the user's code has kept the same samples."""
    for stage in RunFolder(run_dir.parent).list_stages():
        if strip_code(stage.path.name) == strip_code(run_dir.name):
            path = avoid_other_training(config, stage.path)
            stored = RunFolder(path).read_setup()["pruning"]
            if stored and is_same_pruning(dict(stored), pruning | {"algorithm": stored["algorithm"]}):
                return stored["algorithm"], path
    return None


def avoid_other_training(config: PruningConfig, usual: Path) -> Path:
    """Return the ``usual`` folder of a stage 2, or a longer name where it holds one of another length or network."""
    epochs = config.stage2_epochs or config.epochs
    network = format_name(config.model_B or config.model_A or config.model)
    own = usual.with_name(f"{usual.name}_epochs{epochs:g}" + (f"_{network}" if config.model_B else ""))
    if RunFolder(own).has_run:
        return own
    if config.overwrite or not RunFolder(usual).has_run:
        return usual
    stored = RunFolder(usual).read_setup()["config"]
    is_other_length = stored.get("stage2_epochs") != config.stage2_epochs and stored.get("epochs") != epochs
    is_other_network = stored.get("model_B") != config.model_B and format_name(str(stored.get("model"))) != network
    return own if is_other_length or is_other_network else usual


def describe_selection(stage1: Stage1 | FinishedRun, method: str, *ratios: Share) -> dict[str, Any]:
    """Return what records say of the selection: nothing where no scores select, or ``top`` goes without saying.
    One that trains to choose also states its cost in ``trainings``. The ``ratios`` of a sweep may have different
    defaults, which are all named."""
    if method in ("random", *WITHOUT_SHARE) or not isinstance(stage1, Stage1):
        return {}
    entry = get_selection_entry(stage1.selection)
    if entry.count_trainings:
        return {"selection": stage1.selection, "trainings": import_place(entry.count_trainings)(stage1)}
    if entry.is_ranking and stage1.selection == stage1.default_selection:
        return {}
    pruning_ratios = [ratio for ratio in ratios if ratio != 1] or ratios or [stage1.config.train_ratio]
    selections = {label_selection(stage1.choose_selection(ratio)) for ratio in pruning_ratios}
    return {"selection": " or ".join(sorted(selections))}


def describe_check_failure(stage1: Stage1 | FinishedRun, method: str, ratio: Share) -> dict[str, str]:
    """Return what records say where the samples were chosen without the label check."""
    if method in UNSCORED or ratio == 1 or not isinstance(stage1, Stage1):
        return {}
    failure = get_selection_entry(stage1.choose_selection(ratio)).has_label_check and load_doubts(stage1).failure
    return {"check_failure": failure} if failure else {}


def count_steps_and_folds(config: PruningConfig, method: str) -> dict[str, int]:
    """Return in how many ``steps`` a method prunes, and by how many ``folds``; random scores need one of each."""
    if method in ("random", *WITHOUT_SHARE):
        return {"steps": 1, "folds": 1}
    return {"steps": config.prune_steps, "folds": 1 if is_baseline(method) else config.val_folds}


def comparison_name(run_dir: Path) -> str:
    """Return the name of the files that compare a stage 2, without their endings."""
    return f"comparison_{run_dir.name.removeprefix('stage2_')}"
