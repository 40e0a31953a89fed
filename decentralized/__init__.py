"""Learning without a central server, with data attribution.

    import decentralized as dl
    run = dl.train("digits", workers=8, graph="ring", epochs=20)       # docs/manual/api.md

Importing the package loads no PyTorch: that happens when a function is asked for.

In a checkout the packages `data`, `training` and so on lie beside this folder, in an installation within it. Both ways
they are imported as `decentralized.data`, `decentralized.training`, ... The links in this folder are for editors.
"""

import os
import sys

from decentralized.module_finder import PACKAGE, TOP_LEVEL, install_finder

__version__ = "0.14.0"

_HOME = os.path.dirname(os.path.realpath(__file__))
# Only a checkout has the link to the benchmarks. A copy of a checkout may have lost all links.
if os.path.lexists(os.path.join(_HOME, "benchmarks")) or not os.path.isdir(os.path.join(_HOME, "utils")):
    __path__.append(os.path.dirname(_HOME))

install_finder()

if sys.argv[:1] == ["-m"]:  # python looks for the module that it will run: one of this project?
    _words = getattr(sys, "orig_argv", ["-m", PACKAGE])  # Python 3.9, which begin() refuses, has no orig_argv
    if "-m" in _words and _words[_words.index("-m") + 1].split(".")[0] in (PACKAGE, *TOP_LEVEL):
        from decentralized.utils.process.command import begin

        begin()

TYPE_CHECKING = False
if TYPE_CHECKING:  # for editors
    from decentralized.api import (
        open_run as open,  # noqa: F401
        train as train,
    )
    from decentralized.api.experiment_object import Experiment as Experiment
    from decentralized.api.run_object import Run as Run
    from decentralized.api.trained_influence import influence as influence
    from decentralized.python_experiment import experiment as experiment

_FUNCTIONS = {
    "train": "api:train",
    "experiment": "python_experiment:experiment",
    "influence": "api.trained_influence:influence",
    "open": "api:open_run",
    "Run": "api.run_object:Run",
    "Experiment": "api.experiment_object:Experiment",
}


def __getattr__(name: str) -> object:
    """Return what the package offers to programs."""
    if name not in _FUNCTIONS:
        raise AttributeError(f"module 'decentralized' has no attribute {name!r}")
    import importlib

    from decentralized.utils.process.command import in_notebook, use_one_thread
    from decentralized.utils.process.packages import explain_import_error

    use_one_thread()
    module, _, function = _FUNCTIONS[name].partition(":")
    try:
        return getattr(importlib.import_module(f"decentralized.{module}"), function)
    except ImportError as error:
        if gaps := explain_import_error(error, in_notebook()):
            kind = ModuleNotFoundError if isinstance(error, ModuleNotFoundError) else ImportError
            raise kind(gaps, name=error.name) from None
        raise


def __dir__() -> list[str]:
    """List what the package offers, for completion."""
    return ["__version__", *_FUNCTIONS]
