"""Keyword arguments as the flags of commands, and messages that name these flags as keywords."""

from __future__ import annotations

import contextlib
import dataclasses
import re
import warnings
from collections.abc import Iterator, Mapping
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.parser import OPTIONS, Value
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.config.suggestions import suggest_flag
from decentralized.utils.errors import FLAG, USER_NAMES, UsageError, format_keyword, protect_names
from decentralized.utils.process.progress import respell_lines
from decentralized.utils.registry import INFLUENCE, NETWORKS, PROTOCOLS, is_of_user
from decentralized.utils.user_code import format_options

TAKE_OPTIONS = {"protocol": PROTOCOLS, "model": NETWORKS, "pruning_algorithm": INFLUENCE}
KNOWN_FLAGS = {*PruningConfig.__dataclass_fields__, "adapter", "code", "owner"}
QUOTED = r"""(?<!\w)(['"]).*?\1(?!\w)"""
SHELL_COMMAND = r"(?:python |\.py ).*?(?:[.;,] |$)"
OTHER_JOBS = {  # flags that ask main_pruned.py for a job, and how a program asks for it
    "train_ratio": "run.prune(keep=...)",
    "pruning_algorithm": "the argument method",
    "audit": "run.audit()",
    "explain": "run.explain(...)",
    **dict.fromkeys(("choose_ratio", "smoothness", "edges", "stage", "compare_alone"), "main_pruned.py"),
    "drop_workers": "main_pruned.py",
}


class UnknownKeyword(UsageError, TypeError):
    """Refuse a keyword: it is bad input, and a TypeError as of any function."""


def drop_other_jobs(flags: Mapping[str, Any], *own_jobs: str) -> dict[str, Any]:
    """Return the keywords of a call without those that ask for another job, and warn of these."""
    dropped = [name for name in OTHER_JOBS if flags.get(name) and name not in own_jobs]
    for name in dropped:
        warnings.warn(f"{name}= has no effect here: use {OTHER_JOBS[name]}", stacklevel=3)
    return {name: value for name, value in flags.items() if name not in dropped}


def refuse_target(flags: Mapping[str, Any]) -> None:
    """Refuse the choice of a model in a call that scores workers."""
    if flags.get("target") not in (None, "nodes", "consensus"):
        raise UsageError(
            "target= does not apply: judge_workers() uses the averaged model, and worker_influence() has a column for "
            "the model of each worker."
        )


def make_arguments(settings: Mapping[str, Any], config_class: type[Config]) -> list[str]:
    """Return keyword arguments as the words of a command line."""
    types = {field.name: str(field.type) for field in dataclasses.fields(config_class)}
    names = list(types)
    words = []
    protect_names(settings.values())
    for name, value in settings.items():
        if name not in names:
            hint = FLAG.sub(format_keyword, suggest_flag(name, names) or "")
            if any(is_of_user(known, str(settings.get(flag))) for flag, known in TAKE_OPTIONS.items()):
                hint += f" Options of your own code go into option={{'{name}': ...}}."
            raise UnknownKeyword(f"unknown keyword {name}. {hint.strip()}".strip())
        if name == "class_weights" and has_numbers(value):
            raise UsageError(
                "class_weights takes only 'balanced': for weights of your own, pass "
                "loss=nn.CrossEntropyLoss(weight=torch.tensor([...]))."
            )
        if name in OPTIONS and value is not None:
            words += [f"--{name}={word}" for word in format_options(value)]
        elif isinstance(value, tuple | list):
            if len(value) > 1 and "tuple" not in types[name]:
                advice = "their number, with the first as seed=" if name == "seeds" else "each in a call of its own"
                raise UsageError(f"{name} is a list of {len(value)} values, but takes one: pass {advice}.")
            words += [f"--{name}", *map(Value, value)]
        elif value is not None:
            words.append(f"--{name}={value}")
    return words


def has_numbers(value: Any) -> bool:
    """Return whether a value is a number, an array, a dictionary, or a list of these."""
    if isinstance(value, tuple | list):
        return any(map(has_numbers, value))
    return not isinstance(value, str | bool | None)


@contextlib.contextmanager
def name_keywords(*user_values: object) -> Iterator[None]:
    """Let the errors, warnings and notes of the block name keywords instead of flags."""
    token = USER_NAMES.set(set())
    protect_names(user_values)
    try:
        with respell_warnings(), respell_lines(spell_note):
            yield
    except (UsageError, Warning) as error:  # a filter may turn a warning into an exception
        respell_exception(error)
        raise
    finally:
        USER_NAMES.reset(token)


@contextlib.contextmanager
def respell_warnings() -> Iterator[None]:
    """Pass the warnings of the block on, with keywords, to whatever shows or records them. Each is one line, once."""
    show_warning = warnings.showwarning
    format_warning = warnings.formatwarning
    shown: set[str] = set()

    def show_respelled(message: Warning | str, *details: Any, **named_details: Any) -> None:
        if isinstance(message, Warning):
            respell_exception(message)
        if str(message) not in shown:
            shown.add(str(message))
            show_warning(message, *details, **named_details)

    def format_line(message: Warning | str, *_: Any, **__: Any) -> str:
        return f"warning: {message}\n"

    with warnings.catch_warnings():  # so that each call warns anew
        warnings.showwarning = show_respelled
        warnings.formatwarning = format_line
        try:
            yield
        finally:
            warnings.formatwarning = format_warning


def respell_exception(exception: Exception) -> None:
    """Put keywords for our flags into the message of an error or a warning."""
    if len(exception.args) == 1 and isinstance(exception.args[0], str):
        exception.args = (spell_message(exception.args[0]),)


def is_own_flag(flag: re.Match[str]) -> bool:
    """Return whether a match of FLAG is a known flag outside quotation marks, commands and the user's names."""
    patterns = [QUOTED, SHELL_COMMAND, *map(re.escape, USER_NAMES.get() or ())]
    spans = [match.span() for pattern in patterns for match in re.finditer(pattern, flag.string, re.MULTILINE)]
    is_protected = any(start <= flag.start() and flag.end() <= end for start, end in spans)
    is_in_path = flag.string[: flag.start()].endswith(("/", "\\"))
    return flag["name"] in KNOWN_FLAGS and not is_protected and not is_in_path


def spell_message(message: str) -> str:
    """Return a message with keywords for our flags. The user's names stay as they are."""
    return FLAG.sub(lambda flag: format_keyword(flag) if is_own_flag(flag) else flag[0], message)


def spell_note(note: str) -> str:
    """Return a note with keywords for our flags, as in ``lr=`` where no value follows."""

    def spell(flag: re.Match[str]) -> str:
        if not is_own_flag(flag):
            return flag[0]
        has_value = flag["negation"] or note.startswith((" ", "="), flag.end())
        return format_keyword(flag) if has_value else f"{format_keyword(flag)}="

    return FLAG.sub(spell, note)
