"""Keep a figure that fails from costing the other figures, the report and the files that follow it."""

from __future__ import annotations

import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from decentralized.utils.errors import UsageError
from decentralized.visualization.drawing.captions import locate_caption


@contextmanager
def warn_of_failure(picture: Path, fatal: tuple[type[Exception], ...] = (UsageError,)) -> Iterator[None]:
    """Turn an error in drawing this picture into a warning, and remove its older version, which a report would show.

    ``fatal``: the errors that still end the command. By default these are damaged records, which the report needs too.
    """
    try:
        yield
    except fatal:
        raise
    except Exception as error:
        warnings.warn(f"the figure {picture} is left out ({type(error).__name__}: {error})", stacklevel=3)
        for path in picture, locate_caption(picture):
            if path.is_file():
                path.unlink()
