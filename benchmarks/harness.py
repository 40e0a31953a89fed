"""Make a command of a benchmark, which declares its options and yields what it finds.

    class Options(OwnOptions):
        runs: int = option(3, "seeds", POSITIVE)
        out: str = option("results/benchmarks/example.json", "JSON file to write")

    @benchmark(Options, __doc__)
    def main(options: Options) -> Report:
        losses = {seed: train(seed, options.folder) for seed in loop_seeds(options.runs)}
        yield Table(["seed", "loss"], losses.items())
        yield {"losses": losses}
"""

from __future__ import annotations

import contextlib
import sys
import tempfile
import types
import typing
from collections.abc import Callable, Collection, Generator, Iterator
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from decentralized.benchmarks.tables import Printer, Table
from decentralized.storage.run_files import write_json
from decentralized.utils.args import Config
from decentralized.utils.config.parser import Help, Parser, parse
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.process.command import command

C = TypeVar("C", bound=Config)
Declared = TypeVar("Declared", bound="OwnOptions")
# A text and a table are printed, a list is a further row of the last table, a dictionary is written to ``options.out``.
Report = Generator[str | Table | list[Any] | dict[str, Any], None, None]
Check = tuple[Callable[[Any], bool], str]  # of each value of an option, and what it must be

POSITIVE: Check = (lambda value: value > 0, "positive")


class Ended(Exception):
    """End a benchmark, which has said why, with the exit code that is the argument."""


class Option(NamedTuple):
    """See :func:`option`."""

    default: Any
    help: str
    check: Check | None
    names: Collection[str]
    flag: str | None
    keywords: dict[str, Any]


def option(
    default: Any, help: str, check: Check | None = None, *, names: Collection[str] = (), flag: str | None = None,
    **keywords: Any,
) -> Any:  # fmt: skip
    """Declare a flag, whose annotation says what it takes: ``bool`` nothing, ``tuple[int, ...]`` several numbers.
    ``names``: the values that it knows. ``flag``: its spelling, if that is not its name. ``keywords``: of argparse."""
    return Option(default, help, check, names, flag, keywords)


class OwnOptions:
    """The options of a benchmark that takes no other flags than those that it declares."""

    folder: Path  # empty, and removed at the end
    description: str

    @classmethod
    def list_declared(cls) -> dict[str, Option]:
        """Return the declarations by name."""
        return {name: value for name, value in vars(cls).items() if isinstance(value, Option)}

    def list_values(self) -> dict[str, Any]:
        """Return the values by name, for a record."""
        return {name: getattr(self, name) for name in self.list_declared()}


class FurtherOptions(OwnOptions):
    """The options of a benchmark that also takes the flags of a command such as main.py."""

    further: list[str]

    def parse_further(self, kind: type[C], *defaults: str) -> C:
        """Parse the further flags, after those that the benchmark gives by default."""
        return parse(kind, [*defaults, *self.further], self.description, varied=True)


def benchmark(
    kind: type[Declared], description: str | None
) -> Callable[[Callable[[Declared], Report]], Callable[..., int]]:
    """Turn ``measure(options)`` into a command (see ``command``): bad input is one line and exit code 2."""

    def decorate(measure: Callable[[Declared], Report]) -> Callable[..., int]:
        module = ".".join(Path(measure.__code__.co_filename).with_suffix("").parts[-3:])

        def main(argv: list[str]) -> int:
            options = kind()
            options.description = description or ""
            if isinstance(options, FurtherOptions) and not kind.list_declared():
                options.further = argv  # --help too, which lists them
            else:
                parse_options(options, argv, f"python -m {module}")
            with tempfile.TemporaryDirectory() as folder, contextlib.closing(measure(options)) as report:
                options.folder = Path(folder)
                try:
                    publish_report(report, options)
                except Ended as ended:
                    return ended.args[0]
            return 0

        return command(main)

    return decorate


def parse_options(options: OwnOptions, argv: list[str], program: str) -> None:
    """Set the options to the values of a command line, and check these."""
    parser = Parser(prog=program, description=options.description, formatter_class=Help)
    flags, hints = {}, typing.get_type_hints(type(options))
    for name, declared in options.list_declared().items():
        flags[name] = declared.flag or f"--{name}"
        parser.add_argument(flags[name], dest=name, **describe_argument(declared, hints[name]))
    if isinstance(options, FurtherOptions):
        parsed, options.further = parser.parse_known_args(argv)
    else:
        parsed = parser.parse_args(argv)
    for name, declared in options.list_declared().items():
        value = getattr(parsed, name)
        setattr(options, name, value := tuple(value) if isinstance(value, list) else value)
        for one in value if isinstance(value, tuple) else () if value is None else (value,):
            if declared.names and one not in declared.names:
                raise unknown_name(f"{name.removesuffix('s')} ({flags[name]})", one, declared.names)
            if declared.check and not declared.check[0](one):
                raise UsageError(f"{flags[name]} is {one}: it must be {declared.check[1]}.")


def describe_argument(declared: Option, hint: Any) -> dict[str, Any]:
    """Return the keywords of ``add_argument`` for an option of this type. Its help names its values and its default."""
    if hint is bool:
        return {"action": "store_true", "help": declared.help.replace("%", "%%")}
    kind = typing.get_args(hint)[0] if isinstance(hint, types.UnionType) else hint  # without None
    has_several = typing.get_origin(kind) is tuple
    kind = typing.get_args(kind)[0] if has_several else kind
    known = tuple(declared.keywords.get("choices", declared.names))
    text = f"{declared.help}: {'; '.join(map(str, known))}" if known else declared.help
    if declared.default not in (None, ()):
        defaults = declared.default if has_several else (declared.default,)
        text += f" [{'all' if defaults == known else '; '.join(map(str, defaults))}]"
    return {
        "default": declared.default, "type": kind, "nargs": "+" if has_several else None,
        "metavar": {int: "N", float: "X", str: "TEXT"}[kind], "help": text.replace("%", "%%"), **declared.keywords,
    }  # fmt: skip


def publish_report(report: Report, options: OwnOptions) -> None:
    """Print or write each part as it comes, so that a benchmark that is stopped has told what it had."""
    printer = Printer()
    for part in report:
        if not isinstance(part, dict):
            printer.print_part(part)
        elif (path := options.list_values()["out"]) is not None:
            write_json(path, part)


def loop_seeds(count: int, first: int = 0) -> Iterator[int]:
    """Yield so many seeds, and name each on standard error when its turn begins."""
    for seed in range(first, first + count):
        print(f"seed {seed}", file=sys.stderr)
        yield seed
