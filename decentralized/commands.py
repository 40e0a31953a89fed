"""All commands in one: ``decentralized`` lists them, and ``decentralized train ...`` runs one."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable

from decentralized import __version__
from decentralized.utils.errors import UsageError, refusal, unknown_name
from decentralized.utils.process.command import begin, in_notebook

# For each command, the module whose ``main`` it is, and what it does.
EXPERIMENT = {
    "train": ("main", "train workers without a server (python main.py)"),
    "prune": ("main_pruned", "score the training samples, prune, retrain and audit (python main_pruned.py)"),
    "check_labels": ("check_labels", "find the wrong labels in the data of a finished run"),
    "grid": ("training.grid", "train a run for every combination of several flag values"),
    "runs": ("visualization.runs", "list the runs in a folder as a table"),
    "samples": ("visualization.samples", "list the training samples that helped or harmed most"),
    "plot": ("visualization.plot_command", "draw the plots of runs again, or compare several runs"),
    "report": ("visualization.report.__main__", "write the report of a run again"),
    "cache": ("data.cache_command", "show the size of the cache of decoded data and features, or empty it"),
}
EXTRAS = {
    "predict": ("training.predict", "apply a trained model to new images, audio, texts, tables or time series"),
    "export": ("training.export", "write a trained model as ONNX, or as a folder for transformers"),
    "index": ("data.index", "write manifest.csv, a table of the labels and the train/test split of a folder of images"),
    "resize": ("data.resize", "make a smaller copy of a folder of images"),
    "job": ("training.job", "compute job files on another machine"),
}
APPLICATIONS = {
    "peers": ("peers.__main__", "train with other owners, each on its own machine and with its own data"),
    "valuation": ("valuation.__main__", "estimate what the data of each owner are worth"),
    "homogeneous": ("homogeneous.__main__", "learn which worker should train a model next"),
    "ledger": ("ledger.__main__", "make keys, verify a signed ledger, settle disputes and pay rewards"),
}
COMMANDS = EXPERIMENT | EXTRAS | APPLICATIONS
CHECKED_EARLY = ("train", "prune", "check_labels")


def list_commands() -> str:
    """Return the help: a line for each command."""
    width = max(map(len, COMMANDS))
    lines = []
    for title, commands in {"the experiment": EXPERIMENT, "extras": EXTRAS, "applications": APPLICATIONS}.items():
        lines += [f"{title}:", *(f"  {name:{width}}  {what}" for name, (_, what) in commands.items()), ""]
    end = "'decentralized COMMAND --help' lists the flags of a command. 'python -m decentralized' does the same."
    return "\n".join(["usage: decentralized COMMAND [--flag value ...]", "", *lines, end])


def main() -> int:
    """Run the command that the command line names, or list all. Return the exit code."""
    begin()
    name, *words = sys.argv[1:] or ["--help"]
    if name == "help" and words:
        name, words = words[0], ["--help"]
    if name in ("-h", "--help", "help", "--version"):
        print(__version__ if name == "--version" else list_commands())
        return 0
    if name.startswith("-"):
        flag = name.partition("=")[0]  # its value may be a secret, as that of --rpc
        return refusal(f"a command must come before {flag}, as in: decentralized train {flag} ...")
    if name not in COMMANDS:
        return refusal(unknown_name("command", name, COMMANDS))
    sys.argv = [f"decentralized {name}", *words]  # as its help and its messages call it
    check_command_line(name)
    return load_command(name)(words)


def begin_command(name: str) -> None:
    """Prepare the process for a command and check its flags, before its module imports anything else."""
    begin()
    check_command_line(name)


def check_command_line(name: str) -> None:
    """End the process after --help or a mistyped flag. A notebook must not end, so there the command itself answers."""
    if name not in CHECKED_EARLY or in_notebook():
        return
    from decentralized.flag_check import check_flags  # after begin(), which explains a missing package

    try:
        check_flags(COMMANDS[name][0], sys.argv[1:])
    except UsageError as error:
        sys.exit(refusal(error))


def load_command(name: str) -> Callable[..., int]:
    """Return the ``main`` of a command."""
    return importlib.import_module(f"decentralized.{COMMANDS[name][0]}").main
