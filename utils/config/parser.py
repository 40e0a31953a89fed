"""From fields to flags: the parser of a configuration and its ``--help``."""

from __future__ import annotations

import argparse
import dataclasses
import re
import shutil
import sys
import textwrap
import types
import typing
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

from decentralized.storage.origin_names import GIVEN
from decentralized.storage.upgrade import PLAIN_LISTS
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import check_options, drop_unused_options
from decentralized.utils.config.defaults import choose_defaults, find_default
from decentralized.utils.config.fields import GROUPS, OPTION, read_type_hints
from decentralized.utils.config.from_record import read_recorded, recorded_fields, recorded_files
from decentralized.utils.config.idle_flags import check_given, check_momentum
from decentralized.utils.config.named_run import check_single_run, find_last_pruning, find_record, locate_named_run
from decentralized.utils.config.recipes import PUBLISHED, PUBLISHED_PRUNING, PUBLISHED_TRAINING, follow_recipe
from decentralized.utils.config.second_network import divide_flags
from decentralized.utils.config.suggestions import suggest_flag
from decentralized.utils.errors import USER_NAMES, UsageError, name_flag, spell_flags
from decentralized.utils.registry import also_taken, is_extra, spell_names
from decentralized.utils.user_code import allow, format_options, is_own

C = TypeVar("C", bound=Config)
Given = Mapping[str, Any] | Sequence[str] | None  # flags by name, or argv

METAVARS = {int: "N", float: "X", str: "NAME"}  # what --help calls a value, where its flag does not say

OPTIONS = {"option", "stage2_option"}  # flags that add to those of a record
FOLLOWERS = {"alpha": "concentration", "scheduler": "gamma"}  # a flag that changes a record's first resets the second
COUNTED_DATA = ("dataset_name", "keep_samples", "drop_samples", "class_weights")  # which renew a record's class weights
ALIASES = {"model_A": "model"}

WIDEST = 100  # columns of --help

EPILOG = (
    "Square brackets show the default of a flag. Turn a switch on with --flag or --flag True, and off with --no-flag "
    "or --flag False. --no-flag also removes a choice that --config FILE has set, as in --no-class_weights. You may "
    "write dashes instead of underscores. A flag that the training would ignore gives an error, as does an "
    "unknown flag."
)

OVERVIEW = {  # what --help shows, as far as a command has these flags
    "the experiment": "pruning_algorithm train_ratio selection stage stage2_from dataset_name dataset_path download "
    "model num_workers mode alpha epochs flip_labels flip_kind recipe seeds split_seed",
    "training": "image_size batch_size lr protocol device",
    "the run's folder": "results_dir run_name stage1_dir resume overwrite plots",
    "extras": "label_column checked_labels check_with explain",
}
LONG_LIST = 8  # so many choices are printed only for the first flag that takes them


class Help(argparse.RawDescriptionHelpFormatter):
    """The flags in one column and what they do in another."""

    def __init__(self, prog: str):
        super().__init__(prog, max_help_position=30, width=min(WIDEST, shutil.get_terminal_size((WIDEST, 24)).columns))

    def _format_action_invocation(self, action: argparse.Action) -> str:
        if isinstance(action, _Boolean):
            return ", ".join(action.option_strings)
        return super()._format_action_invocation(action)

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        blocks = text.strip().split("\n\n")  # prose is wrapped, indented examples are not
        return "\n\n".join(b if "\n " in f"\n{b}" else textwrap.fill(b, width, break_on_hyphens=False) for b in blocks)

    def _split_lines(self, text: str, width: int) -> list[str]:
        return textwrap.wrap(" ".join(text.split()), width, break_on_hyphens=False)  # nor inside --no-dirichlet


class _ShowOverview(argparse.Action):
    """Print a command's own flags, then those of OVERVIEW with the first sentence of their help, and end. ``const``:
    the configuration."""

    def __call__(self, parser, namespace, values, option_string=None):
        fields, hints = {f.name: f for f in dataclasses.fields(self.const)}, read_type_hints(self.const)
        epilog = f"Square brackets show defaults. --help_all explains all {len(fields)} flags in full."
        overview = Parser(
            parser.prog, usage=parser.usage, description=parser.description, epilog=epilog, formatter_class=Help,
            add_help=False,
        )  # fmt: skip
        if self.const.__name__ != "PruningConfig":  # OVERVIEW chooses among its many own flags
            group = overview.add_argument_group("this command")
            for name in fields:
                if name not in Config.__dataclass_fields__:
                    add_flag(group, fields[name], hints[name])
        for title, names in OVERVIEW.items():
            group = overview.add_argument_group(title)
            for name in filter(fields.get, names.split()):
                add_flag(group, fields[name], hints[name], is_short=True)
        overview.print_help()
        parser.exit()


class Value(str):
    """A word that is the value of a flag even if it looks like a flag, as the name of a column may."""


class Parser(argparse.ArgumentParser):
    """One whose errors are a :class:`UsageError`, and which takes dashes in the name of a flag for underscores.
    ``lists_all``: the flag that does."""

    lists_all = "--help"

    def __init__(self, prog: str | None = None, **options: Any):
        typed = sys.argv[0] if sys.argv else ""
        is_renamed = typed.startswith("decentralized ") and not (prog or "").startswith(typed)  # not for subcommands
        super().__init__(typed if is_renamed else prog, **options)

    def error(self, message: str) -> typing.NoReturn:
        if USER_NAMES.get() is not None:
            argument, colon, reason = message.partition(":")  # argparse names the flag first, and then the value
            raise UsageError(spell_flags(argument) + colon + reason)
        raise UsageError(f"{message} ({self.lists_all} lists all flags)")

    def _parse_optional(self, word: str) -> Any:
        return None if isinstance(word, Value) else super()._parse_optional(word)

    def spell_flags(self, words: Sequence[str]) -> list[str]:
        """Return the words of a command line with the names of flags as they are documented: ``--num-workers=8`` as
        ``--num_workers=8``. Values, and flags that do not exist, stay as they are."""
        known = {name.replace("-", "_"): name for name in self._option_string_actions}
        known |= {f"__{alias}": f"--{name}" for alias, name in ALIASES.items() if f"__{name}" in known}

        def spell(word: str) -> str:
            if isinstance(word, Value) or not word.startswith("--"):
                return word
            name, equals, value = word.partition("=")
            return known.get(name.replace("-", "_"), name) + equals + value

        end = words.index("--") if "--" in words else len(words)  # no flags follow
        return [*map(spell, words[:end]), *words[end:]]

    def parse_known_args(self, args=None, namespace=None):
        """Parse, however the flags are spelt."""
        return super().parse_known_args(self.spell_flags(sys.argv[1:] if args is None else args), namespace)

    def parse_args(self, args=None, namespace=None):
        """Parse. Raises :class:`UsageError` of unknown flags, with the one that was probably meant."""
        known, unknown = self.parse_known_args(args, namespace)
        if unknown:
            raise unknown_flag(unknown, self.flag_names(known), self.lists_all)
        return known

    def flag_names(self, parsed: argparse.Namespace) -> list[str]:
        """Return the names of the flags, without the dashes in front; of a command with subcommands those of the one
        that was ``parsed``."""
        for action in self._actions:
            if isinstance(action, argparse._SubParsersAction):
                return action.choices[getattr(parsed, action.dest)].flag_names(parsed)
        return [name[2:] for name in self._option_string_actions if name.startswith("--")]


def unknown_flag(words: Sequence[str], names: Iterable[str], lists_all: str = Parser.lists_all) -> UsageError:
    """The error for what the parser left over: the first flag among it, with the one that was probably meant."""
    word = next((w for w in words if w.startswith("-")), words[0])
    name, equals, _ = word.lstrip("-").partition("=")
    hint = suggest_flag(name, names) if word.startswith("-") or equals else None
    what = f"unknown flag {word}." if word.startswith("-") else f"'{word}' is neither a flag nor a value of one."
    return UsageError(f"{what}{f' {hint}' if hint else ''} ({lists_all} lists all flags)")


def spell_choices(choices: Collection[str]) -> str:
    """Return the names that a flag takes: first those of the core, and then those of extras."""
    names = [*choices, *also_taken(choices)]
    extras = [name for name in names if is_extra(choices, name)]
    core = ", ".join(name for name in names if name not in extras)
    return f"{core}; extras: {', '.join(extras)}" if extras else core


def add_flag(group: Any, f: dataclasses.Field, hint: Any, is_short: bool = False, like: str = "") -> None:
    """One flag. Nothing is stored unless the user gives it, so that --config can be overridden.
    ``like``: an earlier flag with the same choices."""
    text = f.metadata["help"]
    if is_short:  # the first sentence, and the first clause of a default that is stated later
        text, _, rest = text.partition(". ")
        if default := re.search(r"\(default: ([^;)]*)", rest):
            text += f" (default: {default[1]})"
    if like:
        text += f"; choices: as for --{like}"
    elif f.metadata["choices"]:
        text += f"; choices: {spell_choices(f.metadata['choices'])}"
    if f.default is not None and f.default is not False and f.default != ():
        text += f" [{' '.join(f.default) if isinstance(f.default, tuple) else f.default}]"
    kinds = [k for k in typing.get_args(hint) if k is not types.NoneType] or [hint]
    common: dict[str, Any] = {"dest": f.name, "default": argparse.SUPPRESS, "help": text}
    if typing.get_origin(hint) is tuple:
        kind = typing.get_args(hint)[0]
        common |= {"nargs": "+", "type": _number(kind), "metavar": METAVARS[kind], "action": _Tuple}
        if f.metadata["metavar"] == OPTION:
            common |= {"metavar": OPTION, "action": _Options}
        group.add_argument(f"--{f.name}", **common)
    elif kinds[0] is bool:
        names = [f"--{f.name}", f"--no-{f.name}"]
        group.add_argument(*names, action=_Boolean, nargs="?", **common)
    else:
        metavar = f.metadata["metavar"] or METAVARS[kinds[0]]
        words = [word for literal in kinds[1:] for word in typing.get_args(literal)]
        group.add_argument(f"--{f.name}", type=_number(kinds[0], words), metavar=metavar, **common)
        if f.metadata["choices"] and f.default is None:
            off = {"action": "store_const", "const": None, "help": argparse.SUPPRESS}
            group.add_argument(f"--no-{f.name}", **common | off)


def _number(kind: type, words: Sequence[str] = ()) -> Callable[[str], Any]:
    if kind is str:
        return str

    def convert(text: str) -> Any:
        return text if text in words else kind(text)

    convert.__name__ = {int: "whole number", float: "number"}.get(kind, kind.__name__)
    return convert


class _Tuple(argparse.Action):
    def __call__(self, parser, namespace, values, option_string=None):
        setattr(namespace, self.dest, tuple(values))


class _Options(argparse.Action):
    def __call__(self, parser, namespace, values, option_string=None):
        setattr(namespace, self.dest, format_options((*getattr(namespace, self.dest, ()), *values), option_string))


class _Boolean(argparse.Action):
    """``--flag``, ``--no-flag`` and ``--flag True|False``."""

    def __call__(self, parser, namespace, values, option_string=None):
        words = {"true": True, "1": True, "yes": True, "false": False, "0": False, "no": False}
        negated = option_string.startswith("--no-")
        if values is None:
            value = True
        elif values.lower() in words and not negated:
            value = words[values.lower()]
        else:
            parser.error(f"{option_string}: '{values}' must be True or False")
        setattr(namespace, self.dest, value != negated)


def add_flags(parser: Parser, config_class: type[Config]) -> None:
    """Add all flags of a configuration in their groups. A command's own groups and the flags of OVERVIEW come first."""
    fields, hints = dataclasses.fields(config_class), read_type_hints(config_class)
    overview = {"action": _ShowOverview, "const": config_class, "nargs": 0, "default": argparse.SUPPRESS}
    parser.add_argument("-h", "--help", help="show the common flags", **overview)
    parser.add_argument("--help_all", action="help", dest="help", help=f"show all {len(fields)} flags")
    common = " ".join(OVERVIEW.values()).split()
    names = dict.fromkeys(f.metadata["group"] for f in fields)
    names = [*(name for name in names if name not in GROUPS), *(name for name in GROUPS if name in names)]
    groups = {name: parser.add_argument_group(name) for name in names}
    first_flags: dict[tuple[str, ...], str] = {}
    for f in sorted(fields, key=lambda f: f.name not in common):
        choices = tuple(f.metadata["choices"] or ())
        add_flag(groups[f.metadata["group"]], f, hints[f.name], like=first_flags.get(choices, ""))
        if len(choices) >= LONG_LIST:
            first_flags.setdefault(choices, f.name)


def make_parser(config_class: type[Config], description: str) -> Parser:
    """Return the parser of a command whose flags are the fields of a configuration."""
    name = Path(sys.argv[0])
    module = f"{name.parent.name}.{name.stem}".removesuffix(".__main__")
    parser = Parser(
        prog=f"python -m {module}" if (name.parent / "__init__.py").exists() else None,
        description=description,
        usage="%(prog)s [--flag value ...]",
        epilog=EPILOG,
        formatter_class=Help,
        allow_abbrev=False,
        add_help=False,
    )
    parser.lists_all = "--help_all"
    add_flags(parser, config_class)
    return parser


def parse(config_class: type[C], argv: Sequence[str] | None, description: str, varied: bool = False) -> C:
    """Return argv as a ``config_class``: :func:`read_flags`, then :func:`make_config`."""
    return make_config(config_class, read_flags(config_class, argv, description), varied)


def read_flags(config_class: type[Config], argv: Sequence[str] | None, description: str) -> dict[str, Any]:
    """Return the flags that a command line gives, by name. Raises :class:`UsageError` on unknown ones."""
    given = spell_names(vars(make_parser(config_class, description).parse_args(argv)))
    for value in filter(is_own, (*given.values(), *given.get("methods", ()))):
        allow(value)
    return given


def as_flags(config_class: type[Config], given: Given) -> Mapping[str, Any]:
    """Return flags that may still be the words of a command line."""
    return given if isinstance(given, Mapping) else read_flags(config_class, given, "")


def find_source(config_class: type[Config], given: Mapping[str, Any]) -> str | None:
    """Return the record that has the settings for flags that are not given. A damaged one under ``--run_name`` has
    none: it is reported where the run is opened, with the advice to replace that."""
    source = find_record(config_class, given)
    if source is None or given.get("config") or given.get("stage1_dir"):
        return source
    try:
        read_recorded(source)
    except UsageError:
        return None
    return source


def read_given_settings(config_class: type[Config], given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that flags have given to the run whose record these flags name."""
    source = find_source(config_class, given)
    if source is None:
        return {}
    record = read_recorded(source)
    settings = recorded_fields(source, record, config_class)
    return {name: value for name, value in settings.items() if record.get("origins", {}).get(name) == GIVEN}


def make_config(config_class: type[C], given: Mapping[str, Any], varied: bool = False) -> C:
    """Return the configuration of the ``given`` flags, with the defaults or the record that they imply. ``varied``:
    what comes out is changed before it is run, so whether a flag counts is not known yet. Raises :class:`UsageError` on
    bad values, on flags that contradict each other, and on flags that the training ignores."""
    source = find_source(config_class, given)
    recorded: dict[str, Any] = {}
    if source is None:
        if not varied:
            check_single_run(config_class, given)
        given = divide_flags(given, recorded)
        config = config_class(**choose_defaults(config_class, given), **given)
        check_momentum(config, given)
    else:
        record = read_recorded(source)
        flag = next(name for name in ("config", "stage1_dir", "run_name") if given.get(name))
        recorded = recorded_fields(f"{name_flag(flag)} {source}", record, config_class)
        if flag == "run_name":
            recorded |= locate_named_run(config_class, given)
        given = divide_flags(given, recorded)
        for name, follower in FOLLOWERS.items():
            if name in given and given[name] != recorded.get(name):
                settings = {**config_class().to_json(), **recorded, **given}
                recorded[follower] = find_default(config_class, settings, follower)
        if any(name in given and given[name] != recorded.get(name) for name in ("epochs", "patience")):
            recorded["keep_best"] = False  # which belongs to the default length
        if any(name in given and given[name] != recorded.get(name) for name in COUNTED_DATA):
            recorded.pop("stage1_class_weights", None)
            words = recorded.get("recorded_reading", ())
            recorded["recorded_reading"] = tuple(word for word in words if word != PLAIN_LISTS)
        if "config" not in given and record["config"].get("engine") == "auto" and recorded.get("batch_parts") == 1:
            recorded["engine"] = "auto"  # each stored stage keeps its own
        if given.get("device") in ("cpu", "auto") and record["execution"].get("device", "cpu") != "cpu":
            recorded |= {"engine": "auto", "threads": None}  # they were chosen for a GPU
        if "train_ratio" in given:
            recorded.pop("choose_ratio", None)  # which would choose it
        if given.keys() & {"pruning_algorithm", "audit", "smoothness", "edges", "explain"}:
            recorded.pop("wrong_labels", None)  # which uses no scores
        if given.keys() & {"pruning_algorithm", "wrong_labels"}:
            recorded.pop("drop_workers", None)  # which makes another stage 2
        if "config" not in given and not config_class.application:  # only --resume repeats its last pruning
            recorded = {name: value for name, value in recorded.items() if name in Config.__dataclass_fields__}
            if flag == "run_name" and (last := find_last_pruning(config_class, given)):
                recorded = recorded_fields(last, read_recorded(last), config_class) | recorded
        if given.get("recipe") == PUBLISHED:  # a stage 1 that is continued or scored keeps its training
            recorded = {name: value for name, value in recorded.items() if name not in PUBLISHED_PRUNING}
            recorded |= PUBLISHED_TRAINING if flag == "config" else {}
        if given.keys() & {"protocol", "model"} and recorded.get("option"):
            replaced = config_class(**{**recorded, **given, "option": recorded["option"]})
            recorded["option"] = drop_unused_options(replaced).option
        merged = {name: (*recorded.get(name, ()), *given[name]) for name in OPTIONS if name in given}
        config = config_class(**{**recorded, **given, **merged})
        config = dataclasses.replace(config, **recorded_files(source, record, config, given))
    config = follow_recipe(config)
    if not varied:
        if given.keys() & OPTIONS:
            check_options(config, config.option, given.get("stage2_option", ()))
        check_given(config, {name: value for name, value in given.items() if value is not None}, recorded)
    return config
