"""The draft of an export: it is written and tried aside, quietly, and nothing is left of one that fails."""

from __future__ import annotations

import contextlib
import io
import logging
import tempfile
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path

from decentralized.utils.errors import UsageError


@contextlib.contextmanager
def open_draft(path: Path, explain: Callable[[Exception], str]) -> Iterator[Path]:
    """Yield a path of the same name in an empty folder on the same disk, which is deleted at the end. What fails inside
    becomes a UsageError with the line that ``explain`` makes of it."""
    nearest = next(folder for folder in path.absolute().parents if folder.exists())
    try:
        with tempfile.TemporaryDirectory(prefix=".export-", dir=nearest) as folder, silence_libraries():
            yield Path(folder, path.name)
    except MemoryError:
        raise
    except OSError as error:
        raise UsageError(f"cannot write {path}: {error.strerror or error}.") from error
    except Exception as error:  # a user's network and the libraries can raise anything
        raise UsageError(explain(error)) from error


@contextlib.contextmanager
def silence_libraries() -> Iterator[None]:
    """Drop what libraries log, warn of and print: exporters tell of their own insides, and print whole graphs."""
    level = logging.root.manager.disable
    logging.disable()
    try:
        with contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(io.StringIO()):
            with warnings.catch_warnings(action="ignore"):
                yield
    finally:
        logging.disable(level)
