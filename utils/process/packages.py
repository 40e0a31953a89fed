"""Explain a failed import by one line that names every package of requirements.txt that is missing or too old.

Versions are compared only after a failure. Most commands need only some of the packages, and a version below its
bound may work, so a check at the start would refuse installations that work. This file needs only the standard library.
"""

from __future__ import annotations

import importlib.metadata
import importlib.util
import re
import sys
import traceback
from pathlib import Path

from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.wording import inflect_noun

DISTRIBUTION = "decentralized-learning"
REQUIREMENTS = Path(__file__).resolve().parents[2] / "requirements.txt"  # of a clone
ENVIRONMENT = REQUIREMENTS.with_name(".venv")  # which make creates
LOWER_BOUND = re.compile(r"(?P<name>[\w.-]+)[^#]*?>=(?P<bound>[\d.]+)")
MODULES = {"pillow": "PIL", "scikit-learn": "sklearn"}  # the other packages are imported by their names
PACKAGES = {module: name for name, module in MODULES.items()}


def read_bounds() -> dict[str, str]:
    """Return the oldest supported version of each package of the core. A wheel has them in its metadata."""
    try:
        if REQUIREMENTS.is_file():
            lines = REQUIREMENTS.read_text(encoding="utf-8").splitlines()
        else:
            lines = importlib.metadata.requires(DISTRIBUTION) or []
    except importlib.metadata.PackageNotFoundError:  # a bare copy of the source
        return {}
    matches = [LOWER_BOUND.match(line) for line in lines if "extra ==" not in line]
    return {match["name"]: match["bound"] for match in matches if match}


def is_missing(name: str) -> bool:
    """Return whether Python finds no such package. Metadata do not tell: pillow-simd stands in for pillow."""
    module = MODULES.get(name, name)
    try:
        return sys.modules.get(module) is None and importlib.util.find_spec(module) is None
    except ImportError:
        return True


def parse_release(version: str) -> list[int]:
    """Return the first three numbers of a version: 2.10rc1+cpu gives [2, 10, 0]."""
    release = re.split(r"[^\d.]", version)[0]
    numbers = [int(number) for number in release.split(".") if number]
    return [*numbers, 0, 0, 0][:3]


def find_outdated() -> dict[str, str]:
    """Return a phrase for each installed package that is older than its bound, by name."""
    outdated = {}
    for name, bound in read_bounds().items():
        try:
            version = importlib.metadata.version(name)
        except importlib.metadata.PackageNotFoundError:
            continue
        if version and parse_release(version) < parse_release(bound):
            outdated[name] = f"{name} {version} (needs {bound})"
    return outdated


def describe_gaps(missing: list[str], outdated: list[str], is_notebook: bool) -> str:
    """Return the line that names these packages. It ends with the command that installs them, ready to be pasted."""
    gaps = []
    if missing:
        gaps.append(f"lacks the {inflect_noun(len(missing), 'package')} {', '.join(map(repr, missing))}")
    if outdated:
        gaps.append(f"has too old a version of {', '.join(outdated)}")
    names = [*missing, *(phrase.split()[0] for phrase in outdated)]
    install = f"install --upgrade {' '.join(names)}" if outdated else f"install {' '.join(names)}"
    python = sys.executable or "python"
    cause = f"{python} {', and '.join(gaps)}"
    if is_notebook:
        return f"{cause}: run %pip {install}"
    quoted_python = quote_word(python)
    if ENVIRONMENT.is_dir() and ENVIRONMENT.resolve() != Path(sys.prefix).resolve():
        return f"{cause}: activate the environment {ENVIRONMENT}, or run {quoted_python} -m pip {install}"
    return f"{cause}: run {quoted_python} -m pip {install}"


def is_from_old_import(error: BaseException) -> bool:
    """Return whether an error arose while a package that is too old was imported, as zarr 2 beside a new NumPy."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__) if frame.f_code.co_name == "<module>"]
    modules = {frame.f_globals.get("__name__", "").partition(".")[0] for frame in frames}
    return any(MODULES.get(name, name) in modules for name in find_outdated())


def explain_import_error(error: BaseException | None, is_notebook: bool) -> str | None:
    """Return the line for an import that failed because of the installation. Return None for any other error."""
    if isinstance(error, ImportError | AttributeError) and is_from_old_import(error):
        return describe_gaps(list(filter(is_missing, read_bounds())), list(find_outdated().values()), is_notebook)
    if not isinstance(error, ImportError):
        return None
    if not error.name:  # libraries wrap the error in one of their own, as Dask does for cryptography
        return explain_import_error(error.__cause__ or error.__context__, is_notebook)

    module = error.name.partition(".")[0]
    package = PACKAGES.get(module, module)
    bounds = read_bounds()
    missing = list(filter(is_missing, bounds))
    outdated = find_outdated()
    if isinstance(error, ModuleNotFoundError) and error.name == module and package not in missing:
        missing.insert(0, package)
    gaps = describe_gaps(missing, list(outdated.values()), is_notebook)
    if package in missing or package in outdated:
        return gaps
    if package not in bounds:
        return None

    # The package is damaged, or so new that a name is gone.
    line = f"an import from '{package}' failed ({error}): install the version in requirements/constraints.txt."
    return f"{line} Also, {gaps}" if missing or outdated else line


def note_outdated(error: BaseException) -> None:
    """Let the traceback of an unexplained error end with the packages that are too old, which may have caused it."""
    if outdated := find_outdated():
        missing = list(filter(is_missing, read_bounds()))
        error.add_note(f"A possible cause: {describe_gaps(missing, list(outdated.values()), is_notebook=False)}")
