"""The commands of an installation, which pyproject.toml names: main.py, main_pruned.py and those of `python -m`."""

from __future__ import annotations

import importlib
from collections.abc import Callable

from decentralized.utils.process.command import begin


def make_command(module: str) -> Callable[[], int]:
    """Return a function that runs the ``main`` of a module as a command."""

    def command() -> int:
        begin()
        return importlib.import_module(module).main()

    return command


train = make_command("decentralized.main")
prune = make_command("decentralized.main_pruned")
predict = make_command("decentralized.training.predict")
job = make_command("decentralized.training.job")
homogeneous = make_command("decentralized.homogeneous.__main__")
valuation = make_command("decentralized.valuation.__main__")
ledger = make_command("decentralized.ledger.__main__")
index = make_command("decentralized.data.index")
resize = make_command("decentralized.data.resize")
plot = make_command("decentralized.visualization.plot_utils")
report = make_command("decentralized.visualization.report.__main__")
runs = make_command("decentralized.visualization.runs")
grid = make_command("decentralized.training.grid")
