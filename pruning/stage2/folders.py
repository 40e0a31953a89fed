"""Name the folder of a stage 2, and decide whether the training that is stored there is used again.

    results/<run_name>/stage2_<method>_<share>/    the run on the samples that were kept
    results/<run_name>/stage2_noprune_epochs<E>/   with --stage2_epochs E: all samples for as many steps
    results/<run_name>/stage2_noprune_control_<B>/ with --model_B B: that network on all samples

With --stage2_from stage1, each name also has _continued. With --check_with, it has _by_<judge>.
A name gets longer where the usual folder holds a stage 2 of another scope, length, network or code of the user.
"""

from __future__ import annotations

import dataclasses
from pathlib import Path
from typing import Any

from decentralized.pruning.stage2.stage2_record import (
    WITHOUT_SHARE,
    Origin,
    count_steps_and_folds,
    describe_selection,
    find_controlled_method,
    is_distilled,
    name_judge,
)
from decentralized.pruning.stage2.stage2_settings import read_basis
from decentralized.scoring.own_methods import digest_method, label_method, strip_code
from decentralized.scoring.selections import choose_selection
from decentralized.scoring.stage1 import FinishedRun, Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, write_json
from decentralized.storage.upgrade import is_older
from decentralized.training.core.data_split import resolve_workers
from decentralized.training.storage import stored_run
from decentralized.training.storage.resolve import find_pruning_folder
from decentralized.training.storage.run_folder import format_name
from decentralized.utils.config.from_record import stage1_at
from decentralized.utils.config.pruning_flags import OF_SCORES, PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.registry import AUTO, Share, get_selection_entry

OF_CODE = ("code", "rule")  # the digests of the user's method and selection that last chose the samples of a pruning

# ---- names ----------------------------------------------------------------------------------------------------------


def name_pruning_folder(stage1: Stage1, origin: Origin) -> tuple[str, Path]:
    """Return the name of a pruning's method in records, and its folder."""
    config, method, share = stage1.config, origin.method, origin.share
    default = choose_selection(config, stage1.job, share, asked=None)
    described = describe_selection(stage1, method, share)
    selection = described.get("selection", default)
    suffix = "" if selection == default else selection
    if "cutoff" in described:
        suffix += f"_cutoff{described['cutoff']:g}"
    if method == "random" and share == AUTO:  # its counts change with the code of a user's method
        if controlled := stage1.describe_code(find_controlled_method(config)):
            suffix = f"_code{controlled['code'][:6]}"
    return locate_pruning(config, stage1.folder, method, share, stage1.describe_code(method).get("code"), suffix)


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
    ending = label_judge(name_judge(config, method, ratio)) + label_start(config)

    def locate_usual() -> Path:
        path = find_stage2(folder, name, ratio, steps, folds, suffix)
        return path.with_name(path.name + ending)

    if ratio != AUTO and method not in WITHOUT_SHARE and needs_scope_in_name(config, method, locate_usual()):
        ending += f"_{config.prune_scope}"
    usual = RunFolder(locate_usual())
    if code and usual.has_run and not config.overwrite:
        if (usual.read_setup()["pruning"] or {}).get("code", code) != code:
            name += f"_code{code[:6]}"
    return name, avoid_other_training(config, locate_usual())


def locate_cleaning(stage1: FinishedRun, name: str) -> Path:
    """Return the folder of a stage 2 of ``--wrong_labels``."""
    name += label_judge(stage1.config.judge) + label_start(stage1.config)
    return avoid_other_training(stage1.config, RunFolder(stage1.folder).locate_stage2(name).path)


def label_judge(judge: str) -> str:
    """Return what the name of a stage 2 says of its pretrained judge."""
    return f"_by_{judge}" if judge else ""


def label_start(config: PruningConfig) -> str:
    """Return what the name of a stage 2 ends with if it continues from stage 1."""
    if not config.is_continued:
        return ""
    return "_continued" if config.stage2_epochs is None else f"_continued_epochs{config.stage2_epochs:g}"


def find_stage2(folder: Path, method: str, ratio: Share, steps: int = 1, folds: int = 1, suffix: str = "") -> Path:
    """Return the folder of a stage 2; ``steps`` and ``folds``: see :func:`count_steps_and_folds`. ``suffix``: the
    selection, where it is not the default."""
    how = (f"_steps{steps}" if steps > 1 else "") + (f"_folds{folds}" if folds > 1 else "") + (suffix and f"_{suffix}")
    name = method if method in WITHOUT_SHARE else f"{method}_{label_share(ratio)}{how}"
    return RunFolder(folder).locate_stage2(name).path


def label_share(ratio: Share) -> str:
    """Return a share as the names of files have it."""
    return AUTO if ratio == AUTO else f"{ratio:g}"


def needs_scope_in_name(config: PruningConfig, method: str, usual: Path) -> bool:
    """Return whether a pruning could otherwise meet one of the other ``--prune_scope`` in its ``usual`` folder."""
    if method != "random" and get_selection_entry(config.selection).is_by_sound_samples:
        return config.prune_scope == "global"
    if RunFolder(usual.with_name(f"{usual.name}_{config.prune_scope}")).has_run:
        return True
    stored = {} if config.overwrite else RunFolder(usual).read_setup()["pruning"] or {}
    return stored.get("scope", config.prune_scope) != config.prune_scope


def avoid_other_training(config: PruningConfig, usual: Path) -> Path:
    """Return the ``usual`` folder of a stage 2, or a longer name where it holds one of another length or network."""
    if config.is_continued:  # its name has its length
        return usual
    epochs = config.stage2_epochs or config.epochs
    network = format_name(config.model_B or config.model)
    own = usual.with_name(f"{usual.name}_epochs{epochs:g}" + (f"_{network}" if config.model_B else ""))
    if RunFolder(own).has_run:
        return own
    if config.overwrite or not RunFolder(usual).has_run:
        return usual
    stored = RunFolder(usual).read_setup()["config"]
    is_other_length = stored.get("stage2_epochs") != config.stage2_epochs and stored.get("epochs") != epochs
    is_other_network = stored.get("model_B") != config.model_B and format_name(str(stored.get("model"))) != network
    return own if is_other_length or is_other_network else usual


def follow_edited_code(stage1: Stage1, method: str, run_dir: Path, pruning: dict[str, Any]) -> tuple[str, Path]:
    """Return the name and the folder of a pruning once its samples are known. If the user's method or selection was
    edited, it keeps its folder only where it keeps the same samples."""
    name = pruning["algorithm"]
    if stage1.config.overwrite or not pruning.keys() & OF_CODE:
        return name, run_dir
    if same_choice := find_same_choice(stage1.config, run_dir, pruning):
        return same_choice
    stored = read_pruning(run_dir)
    if "rule" in pruning and stored and stored.get("rule") != pruning["rule"]:
        run_dir = run_dir.with_name(f"{run_dir.name}_rule{pruning['rule'][:6]}")
        say(f"{pruning['selection']} has changed since it pruned this run: the new pruning is {run_dir.name}")
    elif name != stage1.label(method) and not RunFolder(run_dir).has_run:
        say(f"{stage1.label(method)} has changed since it pruned this run: the new pruning is {run_dir.name}")
    return name, run_dir


def find_same_choice(config: PruningConfig, run_dir: Path, pruning: dict[str, Any]) -> tuple[str, Path] | None:
    """Return the name and the folder of this pruning, if any version of the user's code has kept the same samples."""
    for stage in RunFolder(run_dir.parent).list_stages():
        if strip_code(stage.path.name) == strip_code(run_dir.name):
            path = avoid_other_training(config, stage.path)
            stored = RunFolder(path).read_setup()["pruning"]
            if stored and is_same_pruning(dict(stored), pruning | {"algorithm": stored["algorithm"]}):
                return stored["algorithm"], path
    return None


def locate_equal_steps(stage1: FinishedRun) -> Path | None:
    """Return the folder of the training on all samples for as many steps; None where stage 1 is that run."""
    if not read_basis(stage1).has_own_course:
        return None
    return RunFolder(stage1.folder).locate_stage2(name_full_control(stage1.config)).path


def name_full_control(config: PruningConfig) -> str:
    """Return the name of the control on all samples."""
    if config.is_continued:
        return f"noprune_control{label_start(config)}"
    length = "control" if config.stage2_epochs is None else f"epochs{config.stage2_epochs:g}"
    network = f"_{format_name(str(config.model_B))}" if config.has_other_network else ""
    return f"noprune_{length}{network}"


def comparison_name(run_dir: Path) -> str:
    """Return the name of the files that compare a stage 2, without their endings."""
    return f"comparison_{run_dir.name.removeprefix('stage2_')}"


# ---- reuse ----------------------------------------------------------------------------------------------------------


def check_stage2(config: PruningConfig) -> None:
    """Raises :class:`UsageError` where stage 2 is stored already and no flag says what becomes of it. (Whether a
    control is the answer shows once the samples to keep are known, and the folder of a ``--selection`` once stage 1
    is open. So does that of a judge.)"""
    is_decided = config.resume or config.overwrite or config.audit or config.chooses
    if config.prunes_by and not is_decided and config.selection is None and not config.check_with:
        folder, code = find_pruning_folder(config), digest_method(config.prunes_by)
        _, run_dir = locate_pruning(config, folder, config.prunes_by, config.train_ratio, code)
        if not is_only_control(run_dir) and not has_other_settings(config, run_dir):
            stored_run.is_continued(config, run_dir)


def has_other_settings(config: PruningConfig, run_dir: Path) -> bool:
    """Return whether a stored stage 2 or its stage 1 was made with other flags, so that ``--resume`` would not help."""
    stage1 = stage1_at(config.stage1_dir) if config.stage1_dir else RunFolder(run_dir.parent).stage1.path
    if not (RunFolder(run_dir).has_run and RunFolder(stage1).has_run):
        return False
    stored = RunFolder(run_dir).read_setup()["config"]
    if any(getattr(config, name) not in (None, stored.get(name)) for name in OF_SCORES):
        return True
    record = stored_run.read_run_record(stage1)
    asked = stored_run.use_stored_length(resolve_workers(config), record["config"])
    return bool(stored_run.list_other_settings(asked, record))


def decide_on_resume(config: PruningConfig, run_dir: Path, pruning: dict[str, Any], reuse: bool) -> PruningConfig:
    """Return the configuration of a stage 2, with ``--resume`` where the stored one is the same and may be reused.
    Raise :class:`UsageError` where ``--resume`` would continue another pruning."""
    folder, stored = RunFolder(run_dir), read_pruning(run_dir)
    if stored is None or not is_same_pruning(stored, pruning):
        if folder.has_run and not config.overwrite:
            remedy = f"replace it with --overwrite, or {stored_run.advise_other_run(config, run_dir)}"
            raise UsageError(f"{run_dir} was pruned with other settings: {remedy}.")
        return config
    if any(stored.get(key, pruning.get(key)) != pruning.get(key) for key in OF_CODE):
        write_json(folder.config_path, read_json(folder.config_path) | {"pruning": pruning})
        reuse = True  # the edited code keeps the same samples
    return dataclasses.replace(config, resume=True) if reuse and not config.overwrite else config


def is_already_trained(config: PruningConfig, run_dir: Path, pruning: dict[str, Any]) -> bool:
    """Return whether the folder holds this stage 2, finished. One that was trained unasked is taken the first time that
    it is asked for. Raise :class:`UsageError` where the flags do not say what becomes of a stored run."""
    folder = RunFolder(run_dir)
    is_undecided = not (config.resume or config.overwrite)
    if is_undecided and is_same_pruning(read_pruning(run_dir), pruning) and is_only_control(run_dir):
        if not stored_run.list_other_settings(config, stored_run.read_run_record(run_dir)):
            role = "the run with random pruning" if pruning["algorithm"] == "random" else "stage 2"
            say(f"reusing {run_dir} as {role}")
            return True
    if not stored_run.is_continued(config, run_dir):
        return False
    record = stored_run.read_run_record(run_dir)
    if is_older(record):
        config = stored_run.use_stored_choices(config, record["config"])
    if is_older(record) and stored_run.list_other_settings(config, record):  # such as the form of its list of samples
        raise UsageError(f"an older version has pruned {run_dir} with other settings: replace it with --overwrite.")
    stored_run.compare_settings(config, run_dir, record)  # epochs too: a finished stage 2 gets no more
    return folder.is_finished


def read_pruning(run_dir: Path) -> dict[str, Any] | None:
    """Return the entry ``pruning`` of the stage 2 in a folder; None where there is none."""
    folder = RunFolder(run_dir)
    return read_json(folder.config_path).get("pruning") if folder.has_run else None


def is_same_pruning(then: dict[str, Any] | None, now: dict[str, Any]) -> bool:
    """Return whether a stage 2 was pruned as it would be now."""
    if then is None:
        return False
    if now.get("is_centred") is False:  # older records lack the entry
        then = {"is_centred": False} | then
    notes = (*OF_CODE, "check_failure")  # the digest of the kept samples shows whether these matter
    then, now = ({name: value for name, value in record.items() if name not in notes} for record in (then, now))
    return then == now


def is_only_control(run_dir: Path) -> bool:
    """Return whether a finished run was trained unasked, as a random control. A requested
    random pruning has ``random`` as its method or among those of a stored sweep, or a comparison of its own."""
    if not all((run_dir / f"{name}.json").exists() for name in ("config", "summary")):
        return False
    record = read_json(RunFolder(run_dir).config_path)
    try:
        config, pruning = record["config"], record["pruning"]
        if pruning["algorithm"] != "random":
            return False
        is_swept = pruning["ratio"] in config.get("sweep", ()) and "random" in config["methods"]
        is_compared = run_dir.with_name(f"{comparison_name(run_dir)}.json").exists()
        return config["pruning_algorithm"] != "random" and not is_swept and not is_compared
    except (KeyError, TypeError):  # no pruning, or one of before there were controls
        return False
