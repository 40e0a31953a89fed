"""Describe a stage 2: an ordinary run that differs from stage 1 by its samples or their labels.

Legend: k samples.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from torch import Tensor

from decentralized.labels.record_store import load_record
from decentralized.pruning.stage2.continuation import describe_start
from decentralized.pruning.stage2.distillation import list_soft_labels
from decentralized.scoring.own_methods import describe_formula
from decentralized.scoring.selections import label_selection, read_cutoff
from decentralized.scoring.stage1 import FinishedRun, Stage1
from decentralized.storage.pruning_sentences import CLEANINGS, DROP_WORKERS, UNSCORED
from decentralized.storage.score_files import describe_weights
from decentralized.training.core.new_labels import format_new_labels
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.registry import AUTO, Share, get_selection_entry, import_place, is_baseline

WITHOUT_SHARE = ("noprune", *CLEANINGS)  # stages 2 whose names have none


class Origin(NamedTuple):
    """Say what has chosen the samples or the labels of a stage 2."""

    method: str  # a value of --pruning_algorithm or --wrong_labels
    share: Share  # of the samples, as it was asked for
    cleaning: str = ""  # under --wrong_labels and --drop_workers: the name of the stage 2


class NewLabels(NamedTuple):
    """Hold the labels that replace those of some training samples."""

    ids_k: Tensor
    labels_k: Tensor


@dataclass(frozen=True)
class Stage2:
    """Say how a second training differs from stage 1. None means that nothing changes."""

    origin: Origin
    kept_ids: Tensor | None = None
    new_labels: NewLabels | None = None


def list_files(stage1: FinishedRun, stage2: Stage2, name: str) -> dict[str, str | bytes]:
    """Return the contents of the files by which a stage 2 differs from stage 1, by their flags. ``name``: of its
    method in records."""
    config, origin = stage1.config, stage2.origin
    files: dict[str, str | bytes] = {}
    if stage2.kept_ids is not None:
        if isinstance(stage1, Stage1) and is_distilled(config, origin.method, origin.share):
            files["soft_labels"] = list_soft_labels(stage1, stage2.kept_ids)
        if origin.method != "noprune" or config.keep_samples:
            files["keep_samples"] = list_kept_samples(stage2.kept_ids, name)
    if stage2.new_labels is not None:
        files["new_labels"] = format_new_labels(*stage2.new_labels)
    return files


def list_kept_samples(ids: Tensor, method: str) -> str:
    """Return the text of a file for ``--keep_samples``."""
    return f"# {len(ids)} samples that {method} keeps\n" + "\n".join(map(str, ids.tolist())) + "\n"


def describe_cleaning(stage1: FinishedRun, origin: Origin, files: Mapping[str, Any]) -> dict[str, Any]:
    """Return the entry ``pruning`` in the config.json of a stage 2 of ``--wrong_labels``."""
    digest = digest_json(files)
    cleaning = {"algorithm": origin.method, "ratio": origin.share, "files": digest, "stage1": stage1.final_state}
    if stage1.config.check_with and origin.method != "random":
        cleaning["judge"] = stage1.config.judge
    if origin.method == DROP_WORKERS:  # a worker without samples must have no weight
        cleaning["is_reweighted"] = True
    return cleaning | describe_start(stage1)


def describe_pruning(stage1: Stage1, origin: Origin, kept_ids: Tensor, name: str) -> dict[str, Any]:
    """Return the same entry for a pruning by scores. A stored stage 2 is used again only if it has an equal one."""
    config, method, share = stage1.config, origin.method, origin.share
    selection = describe_selection(stage1, method, share)
    pruning = {
        "algorithm": name,
        **stage1.describe_code(method),
        **(stage1.describe_rule() if selection else {}),
        "ratio": share,
        **{key: count for key, count in count_steps_and_folds(config, method).items() if count > 1},
        **selection,
        **describe_formula(config, name),
        "scope": config.prune_scope,
        "kept": len(kept_ids),
        "kept_digest": digest_tensors({"ids": kept_ids}),
        "stage1": stage1.final_state,
        **(describe_weights(vars(config), method) if share != 1 else {}),
        **describe_check_failure(stage1, method, share),
        **describe_start(stage1),
    }
    if share == AUTO:
        kept_share = len(kept_ids) / len(stage1.job.train_ids)
        pruning |= {"ratio": kept_share, "scope": "global", "is_auto": method != "noprune"}
    if is_distilled(config, method, share):
        pruning["is_distilled"] = True
    if method != "random" and (judge := name_judge(config, method, share)):
        pruning["judge"] = judge
    return pruning


def name_judge(config: PruningConfig, method: str, share: Share) -> str:
    """Return the pretrained judge on which the samples or the labels of a stage 2 depend; empty if there is none."""
    if method in CLEANINGS or (share == AUTO and method != "noprune"):
        return config.judge
    has_check = not config.selection or get_selection_entry(config.selection).has_label_check
    return config.judge if has_check and method not in UNSCORED and share != 1 else ""


def describe_selection(stage1: FinishedRun, method: str, ratio: Share) -> dict[str, Any]:
    """Return what records say of the selection: nothing where no scores select, or ``top`` goes without saying.
    One that trains to choose also states its cost in ``trainings``."""
    if method in ("random", *WITHOUT_SHARE) or not isinstance(stage1, Stage1):
        return {}
    entry = get_selection_entry(stage1.selection)
    if entry.count_trainings:
        return {"selection": stage1.selection, "trainings": import_place(entry.count_trainings)(stage1)}
    if entry.is_ranking and stage1.selection == stage1.default_selection:
        return {}
    cutoff = read_cutoff(stage1.config)
    options = {} if cutoff is None else {"cutoff": cutoff}
    return {"selection": label_selection(stage1.choose_selection(ratio)), **options}


def describe_check_failure(stage1: FinishedRun, method: str, ratio: Share) -> dict[str, str]:
    """Return what records say where the samples were chosen without the label check."""
    if method in UNSCORED or ratio == 1 or not isinstance(stage1, Stage1):
        return {}
    entry = get_selection_entry(stage1.choose_selection(ratio))
    failure = entry.has_label_check and load_record(stage1, is_pruning=True).failure
    return {"check_failure": failure} if failure else {}


def count_steps_and_folds(config: PruningConfig, method: str) -> dict[str, int]:
    """Return in how many ``steps`` a method prunes, and by how many ``folds``; random scores need one of each."""
    if method in ("random", *WITHOUT_SHARE):
        return {"steps": 1, "folds": 1}
    return {"steps": config.prune_steps, "folds": 1 if is_baseline(method) else config.val_folds}


def is_distilled(config: PruningConfig, method: str, ratio: Share) -> bool:
    """Return whether a stage 2 learns from stage 1's model. A training on all samples never does."""
    return config.distill and method != "noprune" and ratio != 1


def find_controlled_method(config: PruningConfig) -> str:
    """Return the method whose counts the random control of ``auto`` has. Without another one, that is IF."""
    return "if" if config.prunes_by in (None, *UNSCORED) else str(config.prunes_by)


def is_weighted_by_samples(stage1: FinishedRun, pruning: Mapping[str, Any]) -> bool:
    """Return whether the workers lose different shares, and count by what they keep. So do those of the controls."""
    if pruning.get("scope") != "global":
        return pruning.get("is_reweighted", False)
    if pruning.get("is_auto") or get_selection_entry(pruning.get("selection")).is_by_sound_samples:
        return True
    return stage1.job.dataset.task.one_class and pruning["ratio"] < 1 and stage1.config.dp_noise is None
