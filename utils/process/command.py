"""How a command begins and ends: Ctrl-C, a missing package and bad input give one line, not a traceback.

This file is loaded first, and until :func:`begin` has run Ctrl-C still prints a traceback: so it imports next to
nothing.

In a notebook a command runs by ``%run main.py`` or as a function, in a process that the user keeps: Ctrl-C and
exceptions stay the notebook's, and the settings that a command changes are restored.
"""

from __future__ import annotations

import atexit
import contextlib
import errno
import functools
import gc
import os
import signal
import sys
import time
import warnings

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from types import FrameType, TracebackType
    from typing import Any, TypeVar

    T = TypeVar("T")

NOT_DETERMINISTIC = "does not have a deterministic implementation"  # in PyTorch's errors under --deterministic
OUT_OF_MEMORY = ("can't allocate memory", "out of memory")  # in PyTorch's errors, on a CPU and on a GPU
INTERRUPTED = 130  # the exit code after Ctrl-C
FULL_COLLECTION = 100  # younger collections before a full one; with Python's 10, imports spend a second in them

_loaded_since = time.time()  # modules of this project were loaded later
_start_time: float | None = None  # of the process, until a command takes it
_changed_settings: contextlib.ExitStack | None = None  # of the command that is running
_computed: dict[str, tuple[object, Any]] = {}  # by it: the last arguments and result for each subject


# ---- the process ----------------------------------------------------------------------------------------------


def begin() -> None:
    """Prepare the process for a command, before anything heavy is imported."""
    global _start_time
    _start_time = time.monotonic()
    if sys.version_info < (3, 11):  # noqa: UP036, this line reports it
        print(f"error: Python {sys.version.split()[0]} is too old: use Python 3.11 or newer.", file=sys.stderr)
        sys.exit(2)
    if in_notebook():
        _forget_changed_modules()
        return
    use_one_thread()
    gc.set_threshold(*gc.get_threshold()[:2], FULL_COLLECTION)
    atexit.register(_skip_last_collection)
    sys.excepthook = _end_process
    signal.signal(signal.SIGINT, _interrupt)
    if hasattr(sys.stdout, "reconfigure"):  # it is None where stdout is closed
        sys.stdout.reconfigure(errors="backslashreplace")  # names of files need not be text in any encoding


def take_start_time() -> float:
    """Return when the running command began: before its imports, if it is the program."""
    global _start_time
    start, _start_time = _start_time, None
    return time.monotonic() if start is None else start


def _skip_last_collection() -> None:
    """Spare the process a second of collecting its libraries at the end, unless a user's code may have files open."""
    if not any(name.startswith("own_code_") for name in list(sys.modules)):
        gc.freeze()


def use_one_thread() -> None:
    """Let operators use one thread, also in processes started here: workers run in parallel. Call it before PyTorch
    loads."""
    if not in_notebook():  # whose other cells keep their threads
        os.environ.setdefault("OMP_NUM_THREADS", "1")


def leave(code: int) -> None:
    """End the program with an exit code. A notebook, which would show it as an exception, continues."""
    if not in_notebook():
        sys.exit(code)


def in_notebook() -> bool:
    """Return whether IPython runs this process: the kernel of a notebook, or a shell."""
    ipython = sys.modules.get("IPython")  # other programs may import it, too
    return ipython is not None and ipython.get_ipython() is not None


def _interrupt(number: int, frame: FrameType | None) -> None:
    """Raise KeyboardInterrupt, but end the process while modules are imported: libraries turn the exception into
    others there, or print it and continue."""
    while frame is not None:
        if frame.f_code.co_filename.startswith("<frozen importlib"):
            _exit_at_once(INTERRUPTED, "interrupted before the start\n")
        frame = frame.f_back
    raise KeyboardInterrupt


def _end_process(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    """Print an exception that nobody caught, as one line where that is enough, and end the process."""
    from decentralized.utils.process.packages import note_outdated

    code = _print_reason(error)
    if code is None:
        note_outdated(error)
        sys.__excepthook__(kind, error, trace)
    else:
        _exit_at_once(code)


def _exit_at_once(code: int, text: str = "") -> None:
    """End the process without an exception, which libraries could catch."""
    with contextlib.suppress(OSError, ValueError):  # the terminal is closed
        print(text, end="", file=sys.stderr)
        for stream in filter(None, (sys.stderr, sys.stdout)):
            stream.flush()
    os._exit(code)


def _forget_changed_modules() -> None:
    """Load the project anew if its source has changed, so that ``%run`` runs the source as it is now. New modules do
    not know the classes of old ones, so all of them are loaded again."""
    global _loaded_since
    ours = {}
    for name, module in list(sys.modules.items()):
        present = getattr(module, "__name__", "")  # also of a package that python -m has imported
        if present.startswith("decentralized.") and present not in (__name__, "decentralized.module_finder"):
            ours[name] = getattr(module, "__file__", None) or ""
    if any(os.path.getmtime(file) > _loaded_since for file in ours.values() if os.path.exists(file)):
        _loaded_since = time.time()
        for name in ours:
            del sys.modules[name]


# ---- a command as a function ----------------------------------------------------------------------------------


def split_command(line: str) -> list[str]:
    """Split a line into words as a shell does. On Windows, backslashes belong to paths and stay."""
    import shlex

    words = shlex.shlex(line, posix=True)
    words.whitespace_split = True
    words.commenters = ""
    if sys.platform == "win32":
        words.escape = ""
    return list(words)


def command(main: Callable[[list[str]], int | None]) -> Callable[..., int]:
    """Make ``main(argv)`` a function that may be called anywhere and returns the exit code: 0, or what ``main``
    returns; 2 for bad input, 75 where results are still to be computed elsewhere, 130 after Ctrl-C.

    It takes the words of the command line, a list with numbers and paths, or a line as in a shell. While it runs,
    warnings are lines; afterwards the settings of the process are restored. In a notebook it always returns."""

    @functools.wraps(main)
    def run(argv: Sequence[object] | str | None = None) -> int:
        use_one_thread()
        words = _read_command_line() if argv is None else split_command(argv) if isinstance(argv, str) else argv
        print_once = functools.cache(lambda text: print(f"warning: {text}", file=sys.stderr))  # seeds repeat them
        with restore_settings(), warnings.catch_warnings():
            warnings.showwarning = lambda message, *_: print_once(str(message))
            try:
                return main([str(word) for word in words]) or 0
            except SystemExit as stop:  # of --help, for example
                if not in_notebook() or isinstance(stop.code, str):
                    raise
                return stop.code or 0
            except (Exception, KeyboardInterrupt) as error:
                code = _print_reason(error)
                if code is None:
                    raise
                return code

    del run.__wrapped__  # so that help() shows the arguments of the command, not those of main
    return run


def _read_command_line() -> list[str]:
    """Return the words after the program's name. In a notebook they exist only while ``%run`` runs a program: in other
    cells ``sys.argv`` belongs to the kernel."""
    program = getattr(sys.modules["__main__"], "__file__", None)
    if in_notebook() and (program is None or os.path.abspath(program) != os.path.abspath(sys.argv[0])):
        return []
    return sys.argv[1:]


def _print_reason(error: BaseException) -> int | None:
    """Print in a line why a command ended, and return its exit code. None where only a traceback helps."""
    from decentralized.utils.errors import UsageError, refusal
    from decentralized.utils.process.packages import explain_import_error
    from decentralized.utils.process.pending_results import AWAITS, ResultsMissing

    text = str(error)
    if isinstance(error, KeyboardInterrupt):
        print("; ".join(["interrupted", *map(str, error.args)]), file=sys.stderr)
        return INTERRUPTED
    if isinstance(error, ResultsMissing):
        print(error.what_to_do())
        return AWAITS
    if gaps := explain_import_error(error, in_notebook()):
        return refusal(gaps)
    if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
        what = error.filename or "a file"
        return refusal(f"cannot write {what}: {error.strerror}; free some disk space, and run the command again.")
    if isinstance(error, UsageError | OSError):  # OSError: a path that cannot be used
        return refusal(error)
    if shortage := describe_memory_error(error):
        return refusal(shortage)
    if NOT_DETERMINISTIC in text:
        kernel = text.partition(" ")[0]
        return refusal(
            f"the results of {kernel} may differ from run to run: remove --deterministic, or use --device cpu."
        )
    return None


def describe_memory_error(error: BaseException) -> str | None:
    """Return a line for an error that says that the memory of a CPU or a GPU ran out; None for other errors."""
    text = str(error)
    if not type(error).__name__.endswith("MemoryError") and not any(words in text for words in OUT_OF_MEMORY):
        return None
    fewer = "use fewer workers, a smaller network, smaller batches, or less data (fewer rows, smaller images)"
    return f"not enough memory: {fewer}; for scores, lower --memory_gb. ({text.partition(chr(10))[0]})"


@contextlib.contextmanager
def refuse_without_memory() -> Iterator[None]:
    """Raise :class:`UsageError` if the block runs out of memory."""
    from decentralized.utils.errors import UsageError

    try:
        yield
    except (MemoryError, RuntimeError) as error:
        if shortage := describe_memory_error(error):
            raise UsageError(shortage) from error
        raise


@contextlib.contextmanager
def explain_interrupt(explanation: str | Callable[[], str]) -> Iterator[None]:
    """Add to the line for Ctrl-C what is kept and how to continue. Begin the block after all imports: within it Ctrl-C
    is an ordinary KeyboardInterrupt everywhere."""
    if signal.getsignal(signal.SIGINT) is _interrupt:  # not where a program calls the command as a function
        signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    except KeyboardInterrupt as error:
        raise KeyboardInterrupt(explanation if isinstance(explanation, str) else explanation()) from error


@contextlib.contextmanager
def restore_settings() -> Iterator[None]:
    """Undo at the end of the block what it has changed of the process's settings."""
    global _changed_settings
    outer, _changed_settings = _changed_settings, contextlib.ExitStack()
    with _changed_settings:
        try:
            yield
        finally:
            _changed_settings = outer


def is_in_command() -> bool:
    """Return whether a command or a call of the Python API is running."""
    return _changed_settings is not None


def undo_at_end(undo: Callable[[], object]) -> None:
    """Call ``undo`` when the running command ends: it restores a setting of the process. Without a command the setting
    is that of a program which calls the project's functions, and stays."""
    if _changed_settings is not None:
        _changed_settings.callback(undo)


def compute_once(subject: str, arguments: object, compute: Callable[[], T]) -> T:
    """Return the result of ``compute``, which nobody may change. The running command keeps the last one of each subject
    until it ends, and returns it again for equal ``arguments``. Without a command nothing is kept: files may change
    between the calls of a program."""
    if _changed_settings is None:
        return compute()
    if subject not in _computed or _computed[subject][0] != arguments:
        _computed.pop(subject, None)  # first, so that two data sets are never in memory
        _computed[subject] = arguments, compute()
        undo_at_end(lambda: _computed.pop(subject, None))
    return _computed[subject][1]
