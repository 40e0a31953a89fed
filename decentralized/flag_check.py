"""Answer ``--help`` and refuse mistyped flags for the commands whose imports load PyTorch, which takes seconds.

This file imports neither these commands nor PyTorch. Flags that contradict each other are left to the command, because
the defaults may depend on the data.
"""

from __future__ import annotations

import argparse
import ast
import importlib.util
from pathlib import Path

from decentralized.experiments.several_values import GridConfig, is_experiment
from decentralized.utils.args import Config
from decentralized.utils.config.fields import check_value
from decentralized.utils.config.parser import Help, Parser, read_flags
from decentralized.utils.config.pruning_flags import CHECK_WITH, PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import spell_graph
from decentralized.utils.user_code import CODE


def check_flags(module: str, argv: list[str]) -> None:
    """Print the help of the command in this module and exit, or raise :class:`UsageError` for a bad flag or value."""
    if module == "check_labels":
        read_label_flags(argv, read_docstring(module))
    elif module == "main_pruned" or has_pruning_flag(argv):
        check_script_flags(PruningConfig, argv, read_docstring("main_pruned"))
    else:
        check_script_flags(Config, argv, read_docstring("main"))


def check_script_flags(config_class: type[Config], argv: list[str], description: str) -> None:
    """Check each flag of one of the two scripts by itself."""
    if is_experiment(argv, config_class):  # a grid has further flags, and checks all its cells
        return
    for name, value in read_flags(config_class, argv, description).items():
        check_value(config_class.__dataclass_fields__[name], spell_graph(value) if name == "mode" else value)


def read_docstring(module: str) -> str:
    """Return the docstring of a module of the package, without running it."""
    spec = importlib.util.find_spec(f"decentralized.{module}")
    assert spec is not None and spec.origin is not None
    return ast.get_docstring(ast.parse(Path(spec.origin).read_bytes()), clean=False) or ""


def has_pruning_flag(argv: list[str]) -> bool:
    """Return whether a command line has a flag that only main_pruned.py takes."""
    flags = [word[2:].partition("=")[0] for word in argv if word.startswith("--")]
    names = {flag.replace("-", "_").removeprefix("no_") for flag in flags}
    return bool(names & (PruningConfig.__dataclass_fields__.keys() - GridConfig.__dataclass_fields__.keys()))


def read_label_flags(argv: list[str], description: str) -> argparse.Namespace:
    """Read the command line of ``check_labels``."""
    parser = Parser(
        prog="python -m decentralized check_labels", description=description, formatter_class=Help, allow_abbrev=False
    )
    parser.add_argument("run", metavar="RUN", help="folder of a finished run, such as results/NAME")
    parser.add_argument("--show", type=int, default=10, metavar="N", help="print the N most suspicious samples [10]")
    parser.add_argument(
        "--dataset_path", metavar="FOLDER", help="new path of the data, if they have moved since the training"
    )
    parser.add_argument("--check_with", metavar="NAME", help=CHECK_WITH)
    parser.add_argument(
        "--checked_labels", choices=("val",), help="with --check_with: the validation and test labels are trusted"
    )
    parser.add_argument(
        "--device", metavar="NAME", help="the device: auto, cpu, cuda or cuda:K (default: that of the run)"
    )
    parser.add_argument("--code", nargs="+", default=[], metavar="FILE.py:FUNCTION", help=CODE)
    parser.add_argument("--no-plots", dest="plots", action="store_false", help="do not write the plot and the report")
    parser.add_argument("--quiet", action="store_true", help="show no progress bars")
    asked = parser.parse_args(argv)
    if asked.show < 0:
        raise UsageError(f"--show is {asked.show}: it must be 0 or greater.")
    return asked
