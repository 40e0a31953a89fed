"""Decide by which ``--selection`` scores choose the kept samples, and say so before anything is trained."""

from __future__ import annotations

import inspect

from decentralized.data.tasks.task import Task
from decentralized.storage.pruning_sentences import UNSCORED, describe_kept, format_share
from decentralized.training.core.data_split import load_data
from decentralized.training.core.new_labels import KINDS
from decentralized.training.core.prepared_job import Job
from decentralized.training.storage.run_folder import format_own_text
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say_once
from decentralized.utils.registry import (
    AUTO,
    AUTO_SELECTION,
    INFLUENCE,
    SELECTION_RULES,
    Share,
    get_selection_entry,
    is_of_user,
    is_own_selection,
    load,
)
from decentralized.utils.user_code import parse_options, short

CLASSES = "one class per sample"
FURTHER_ARGUMENTS = ("features", "record")  # a user's selection gets them if it has such parameters
MEANING_OF_AUTO = "removes the samples that seem harmful or mislabelled, and keeps all others"


def choose_selection(config: PruningConfig, job: Job, ratio: Share, asked: str | None) -> str:
    """Return the selection that keeps this share of the samples: the ``asked`` one, or the default."""
    if ratio == AUTO:
        return AUTO_SELECTION
    task = job.dataset.task
    if get_selection_entry(asked).needs_classes and not task.one_class:
        raise UsageError(f"--selection {asked} needs {CLASSES}: remove the flag.")
    if asked:
        return asked
    if task.one_class:
        return "triage"
    return "top" if is_top_by_default(config, task) else "cover"


def is_top_by_default(config: PruningConfig, task: Task) -> bool:
    """Return whether a share of the samples is that with the highest scores, unless a flag says otherwise."""
    if task.one_class:
        return False
    return config.prune_scope == "global" or task.kind not in KINDS


def check_selection(config: PruningConfig) -> None:
    """Refuse a selection that does not fit the task, or a user's rule with other arguments, before any training."""
    if config.train_ratio == AUTO and not (task := load_data(config).task).one_class:
        raise UsageError(f"--train_ratio auto needs {CLASSES}, but the task is {task.kind}: give a number.")
    if is_own_selection(config.selection):
        check_own_rule(config)
    read_cutoff(config)
    flag, entry = f"--selection {config.selection}", get_selection_entry(config.selection)
    if entry.needs_classes and not (task := load_data(config).task).one_class:
        raise UsageError(f"{flag} needs {CLASSES}, but the task is {task.kind}: remove the flag.")
    if entry.has_label_check and (kind := load_data(config).task.kind) not in KINDS:
        raise UsageError(f"{flag} needs classes, multi-label or regression targets, but the task is {kind}: use top.")


def announce_selections(config: PruningConfig, job: Job) -> None:
    """Name each selection that the command will use, and say what the scores decide in it."""
    ratios: set[Share] = set()
    if config.prunes_by not in (None, *UNSCORED):
        ratios |= set(config.choose_ratio or [config.train_ratio])
    shares: dict[str, list[Share]] = {}
    for ratio in sorted(ratios - {1}, key=str, reverse=True):
        shares.setdefault(choose_selection(config, job, ratio, config.selection), []).append(ratio)
    has_own_scores = is_of_user(INFLUENCE, config.prunes_by or "noprune")
    for selection, own_shares in shares.items():
        entry = get_selection_entry(selection)
        if is_own_selection(selection):
            continue
        if not config.quiet:
            say_once(describe_selection(selection, own_shares))
        if has_own_scores and not entry.is_ranking and not entry.has_harm_test:
            say_once(f"selection {selection} ignores the sign of your scores: to keep the highest, use --selection top")


def describe_selection(selection: str, shares: list[Share]) -> str:
    """Return what a selection does for these shares."""
    if shares == [AUTO]:
        return f"selection {selection} ({describe_kept(AUTO)}): {MEANING_OF_AUTO}"
    kept = ", ".join(map(format_share, shares))
    return f"selection {selection} ({kept} kept): {get_selection_entry(selection).meaning}"


def label_selection(selection: str) -> str:
    """Return the name of a selection in files and records."""
    return format_own_text(short(selection).replace(".py:", "."))


def check_own_rule(config: PruningConfig) -> None:
    """Refuse a user's selection unless it takes the two arguments, and needs only what the task has."""
    selection = str(config.selection)
    rule = load(SELECTION_RULES, selection, "selection")
    try:
        signature = inspect.signature(rule)
        signature.bind("samples", "count", **{name: None for name in FURTHER_ARGUMENTS if name in signature.parameters})
    except TypeError as error:
        raise UsageError(
            f"the selection {short(selection)} must take (samples, count): a DataFrame of a worker's samples with the "
            "columns score, label and worker, and how many ids of its index to return."
        ) from error
    if "record" in signature.parameters and not load_data(config).task.one_class:
        raise UsageError(f"only a task with {CLASSES} has a learning record: remove 'record' from {short(selection)}.")


def read_cutoff(config: PruningConfig) -> float | None:
    """Return the share of hardest samples that CCS removes first, where ``--option cutoff=SHARE`` sets it."""
    if "cutoff" not in get_selection_entry(config.selection).options:
        return None
    cutoff = parse_options((*config.option, *config.stage2_option)).get("cutoff")
    if cutoff is not None and (type(cutoff) not in (int, float) or not 0 <= cutoff < 1):
        raise UsageError(f"--option cutoff is {cutoff!r}: give a share from 0 to below 1, as in cutoff=0.3.")
    return cutoff
