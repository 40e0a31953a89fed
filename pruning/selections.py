"""Decide by which ``--selection`` scores choose the kept samples, and say so before anything is trained."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any

from decentralized.data.tasks.task import Task
from decentralized.pruning.legacy import SMALLEST_BY_INFLUENCE as SMALLEST_BY_INFLUENCE, choose_former_default
from decentralized.training.core.new_labels import KINDS
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.storage.run_folder import format_own_text
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say_once
from decentralized.utils.registry import AUTO, INFLUENCE, SELECTION_RULES, Share, is_of_user, is_own_selection, load
from decentralized.utils.stored.formats import Rules
from decentralized.utils.stored.sentences import MEANINGS, UNSCORED, format_share
from decentralized.utils.user_code import short


def choose_selection(config: PruningConfig, job: Job, ratio: Share, asked: str | None) -> str:
    """Return the selection that keeps this share of the samples: the ``asked`` one if it applies, or the default."""
    if ratio == AUTO:
        return "triage"
    if asked == "influence" and find_obstacle(job):
        return "cover"
    if asked:
        return asked
    rules, task = job.execution.rules, job.dataset.task
    if is_top_by_default(config, rules, task):
        return "top"
    if not task.one_class:
        return "cover"
    return "triage" if rules.has_triage else choose_former_default(rules, ratio, has_consensus=not find_obstacle(job))


def is_top_by_default(config: PruningConfig, rules: Rules, task: Task) -> bool:
    """Return whether a share of the samples is that with the highest scores, unless a flag says otherwise."""
    if task.one_class and rules.has_triage:
        return False
    return config.prune_scope == "global" or task.kind not in KINDS or not rules.has_cover


def check_triage(config: PruningConfig, task: Task) -> None:
    """Refuse ``auto`` and ``triage`` for other tasks than single-label classification."""
    if not task.one_class:
        flag = "--train_ratio auto" if config.train_ratio == AUTO else "--selection triage"
        remedy = "give a number" if config.train_ratio == AUTO else "remove the flag"
        raise UsageError(f"{flag} needs one class per sample, but the task is {task.kind}: {remedy}.")


def find_obstacle(job: Job) -> str | None:
    """Return what ``--selection influence`` needs and this run lacks, or None."""
    if not job.dataset.task.one_class:
        return "one class per sample"
    if not load_protocol(job.config).has_consensus(job):
        return "workers that average their models"
    return None


def announce_selections(config: PruningConfig, job: Job) -> None:
    """Name each selection that the command will use, and say what the scores decide in it."""
    if config.selection == "influence" and (obstacle := find_obstacle(job)):
        say_once(f"--selection influence needs {obstacle}, so the cover is used instead")
    ratios: set[Share] = set(config.sweep) if set(config.methods) != {"random"} else set()
    if config.prunes_by not in (None, *UNSCORED):
        ratios |= set(config.choose_ratio or [config.train_ratio])
    shares: dict[str, list[str]] = {}
    for ratio in sorted(ratios - {1}, key=str, reverse=True):
        shares.setdefault(choose_selection(config, job, ratio, config.selection), []).append(format_share(ratio))
    methods = filter(None, [config.prunes_by, *(config.methods if config.sweep else ())])
    has_own_scores = any(is_of_user(INFLUENCE, method) for method in methods)
    for selection, texts in shares.items():
        if is_own_selection(selection) or selection == "triage":  # which says what it finds
            continue
        if not config.quiet:
            say_once(f"selection {selection} ({', '.join(texts)} kept): {MEANINGS[selection]}")
        if has_own_scores and selection != "top":
            say_once(f"selection {selection} ignores the sign of your scores: to keep the highest, use --selection top")


def label_selection(selection: str) -> str:
    """Return the name of a selection in files and records."""
    return format_own_text(short(selection).replace(".py:", "."))


def load_rule(selection: str) -> Callable[..., Any]:
    """Return a user's selection. Raise :class:`UsageError` unless it takes the two arguments."""
    rule = load(SELECTION_RULES, selection, "selection")
    try:
        inspect.signature(rule).bind("samples", "count")
    except TypeError as error:
        raise UsageError(
            f"the selection {short(selection)} must take (samples, count): a DataFrame of a worker's samples with the "
            "columns score, label and worker, and how many ids of its index to return."
        ) from error
    return rule
