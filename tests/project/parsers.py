"""Find the parser of a command in the way that a user starts it."""

import argparse
import signal
import sys
from unittest import mock

from decentralized import commands


class Reached(BaseException):
    """A command asks its parser: what comes after is not run."""


def find_parser(name: str) -> argparse.ArgumentParser:
    """Return the first parser that `decentralized NAME` asks."""

    def stop(parser: argparse.ArgumentParser, *_: object, **__: object) -> None:
        raise Reached(parser)

    with (
        mock.patch.object(argparse.ArgumentParser, "parse_known_args", stop),
        mock.patch.object(signal, "signal"),
        mock.patch.object(sys, "argv", ["decentralized", name, "--help"]),
        mock.patch.object(sys, "excepthook", sys.excepthook),
    ):
        try:
            commands.main()
        except Reached as reached:
            return reached.args[0]
    raise AssertionError(f"the command {name} asked no parser")
