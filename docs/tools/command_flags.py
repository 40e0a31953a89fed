"""Read the flags of a command from its parser, and from the fields of its configuration where it has one."""

from __future__ import annotations

import argparse
import dataclasses
import importlib
import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import PurePath
from typing import Any
from unittest import mock

from decentralized.commands import COMMANDS
from decentralized.utils.args import Config
from decentralized.utils.config import parser as config_parser
from decentralized.utils.config.defaults import choose_defaults
from decentralized.utils.config.fields import declared
from decentralized.utils.registry import also_taken
from docs.tools.markdown_text import format_line, quote

NOT_SET = "not set"
# The two ways in which a help text states a default: "... [8]" and "... (default: one per core)".
DEFAULT_VALUE = re.compile(r" ?\[([^\[\]]*)\]$")
DEFAULT_IN_WORDS = re.compile(r" ?\(default: ((?:[^()]|\([^()]*\))*)\)")


@dataclass(frozen=True)
class Flag:
    """A flag or a positional argument, as a row of the reference shows it."""

    name: str  # under which the parser stores its value
    spellings: tuple[str, ...]  # as a user types it, with a placeholder for its value
    default: str  # Markdown
    meaning: str
    choices: tuple[str, ...] = ()
    limits: str = ""  # such as "must be greater than 0"
    conditions: tuple[str, ...] = ()  # what the warning says where the flag has no effect
    group: str = ""


@dataclass(frozen=True)
class Command:
    """The parser of a command, and the configuration whose fields are its flags."""

    parser: argparse.ArgumentParser
    config_class: type[Config] | None = None


class ParserFound(BaseException):
    """Stop a command when it asks its parser, before it does any work."""


def find_command(name: str, words: Sequence[str] = ()) -> Command:
    """Start a command of `python -m decentralized` with these words, and return the parser that it asks."""

    def stop(parser: argparse.ArgumentParser, *_: object) -> None:
        raise ParserFound(parser)

    module = importlib.import_module(f"decentralized.{COMMANDS[name][0]}")
    with (
        mock.patch.object(argparse.ArgumentParser, "parse_known_args", stop),
        mock.patch.object(config_parser, "add_flags", wraps=config_parser.add_flags) as add_flags,
    ):
        try:
            module.main([*words, "--help"])
        except ParserFound as found:
            return Command(found.args[0], add_flags.call_args.args[1] if add_flags.called else None)
    raise RuntimeError(f"the command {name} asked no parser.")


def find_subcommands(command: Command) -> dict[str, Command]:
    """Return the subcommands of a command by their names."""
    for action in command.parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            return {name: Command(parser) for name, parser in action.choices.items()}
    return {}


@cache
def read_train_flags() -> dict[str, Flag]:
    """Return the flags of main.py by their names."""
    return {flag.name: flag for flag in read_flags(find_command("train"))}


def read_flags(command: Command) -> list[Flag]:
    """Return the arguments and then the flags of a command, also those that its help hides."""
    actions_by_name: dict[str, list[argparse.Action]] = {}  # --flag and --no-flag may be two actions
    for action in sorted(command.parser._actions, key=lambda action: bool(action.option_strings)):
        if action.dest != "help" and not isinstance(action, argparse._SubParsersAction):
            actions_by_name.setdefault(action.dest, []).append(action)

    flags = []
    for name, actions in actions_by_name.items():
        if command.config_class is not None:
            flags.append(read_field(command.config_class, actions))
        elif actions[0].default is argparse.SUPPRESS and name in read_train_flags():
            flags.append(read_borrowed_flag(actions))
        else:
            flags.append(read_action(actions))
    return flags


def read_field(config_class: type[Config], actions: Sequence[argparse.Action]) -> Flag:
    """Return a flag that is a field of a configuration."""
    name = actions[0].dest
    field = config_class.__dataclass_fields__[name]
    meaning = field.metadata["help"].replace("%%", "%")
    value = choose_defaults(config_class, {}).get(name, field.default)  # as a command without flags has it
    default = format_value(value)
    if value in (None, ()):
        meaning, default_in_words = split_default(meaning)
        default = default_in_words or default
    choices = field.metadata["choices"]
    return Flag(
        name=name,
        spellings=list_spellings(actions),
        default=default,
        meaning=meaning,
        choices=(*choices, *also_taken(choices)) if choices else (),
        limits=field.metadata["check"][1] if field.metadata["check"] else "",
        conditions=tuple(when.needs for when in declared(config_class, name, "when")),  # type: ignore[arg-type]
        group=field.metadata["group"],
    )


def read_borrowed_flag(actions: Sequence[argparse.Action]) -> Flag:
    """Return a flag of main.py in another parser, which may give it another help text."""
    flag = read_train_flags()[actions[0].dest]
    help_text = actions[0].help or ""
    if help_text == argparse.SUPPRESS or help_text.startswith(Config.__dataclass_fields__[flag.name].metadata["help"]):
        return flag
    return dataclasses.replace(read_action(actions), choices=flag.choices, limits=flag.limits)


def read_action(actions: Sequence[argparse.Action]) -> Flag:
    """Return a flag that only its parser knows."""
    action = actions[0]
    help_text = "" if action.help == argparse.SUPPRESS else (action.help or "").replace("%%", "%")
    meaning, stated_default = split_default(help_text)
    if action.required and action.nargs != "*":  # argparse calls such an argument required until Python 3.12
        default = "required"
    elif action.nargs == 0:
        default = NOT_SET
    else:
        default = stated_default or format_value(action.default)  # the stated default is the same on every machine
    choices = tuple(map(str, action.choices or ()))
    return Flag(action.dest, list_spellings(actions), default, meaning, choices)


def split_default(help_text: str) -> tuple[str, str]:
    """Return a help text without the default that it states, and that default as Markdown."""
    if match := DEFAULT_VALUE.search(help_text):
        is_prose = "," in match[1]
        return help_text[: match.start()], format_line(match[1]) if is_prose else quote(match[1])
    if match := DEFAULT_IN_WORDS.search(help_text):
        is_number = re.fullmatch(r"[\d.]+", match[1])
        return help_text.replace(match[0], ""), quote(match[1]) if is_number else format_line(match[1])
    return help_text, ""


def format_value(value: Any) -> str:
    """Return the value of a flag as Markdown."""
    if value in (None, (), [], "", argparse.SUPPRESS):
        return NOT_SET
    if isinstance(value, tuple | list):
        return " ".join(map(quote, value))
    return quote(value.as_posix() if isinstance(value, PurePath) else value)


def list_spellings(actions: Sequence[argparse.Action]) -> tuple[str, ...]:
    """List how a flag is typed. The layout of argparse is not used, as it differs between versions of Python."""
    spellings = []
    for action in actions:
        placeholder = format_placeholder(action)
        spellings += [f"{option} {placeholder}".strip() for option in action.option_strings] or [placeholder]
    return tuple(spellings)


def format_placeholder(action: argparse.Action) -> str:
    """Return what stands for the values of a flag, such as N or FILE ..."""
    is_switch = action.nargs == 0 or any(option.startswith("--no-") for option in action.option_strings)
    if is_switch:
        return ""
    word = " ".join(action.metavar) if isinstance(action.metavar, tuple) else action.metavar or action.dest.upper()
    forms: dict[object, str] = {"?": f"[{word}]", "*": f"[{word} ...]", "+": f"{word} ..."}
    return forms.get(action.nargs, word)
