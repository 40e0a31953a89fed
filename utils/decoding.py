"""Turn the bytes of a user's file into text. Tables, texts, lists of samples and graphs all come through here.

The rule is fixed: UTF-16 if the first bytes show it, else UTF-8, else Windows-1252. A stored run must find the same
text on every machine, so no library guesses. Guessing also refuses short western files, and garbles Russian ones.
"""

from __future__ import annotations

import io
import re
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path

from decentralized.utils.errors import UsageError
from decentralized.utils.files import PathLike, read_bytes

SAVE = "save it in UTF-8 (in a spreadsheet: as CSV UTF-8)"
FROM_PYTHON = "load them in Python and pass them to dl.train"
FIRST_BYTES = 200  # whose zeros show UTF-16 without a byte-order mark
LONGEST_WORD = 20  # letters on either side of the one that is shown
NOT_ASCII = re.compile("[^\0-\x7f\ufffd]")
LETTER = re.compile(r"[^\W\d_\0-\x7f]")
NOT_WESTERN = re.compile(rf"{LETTER.pattern}{{3}}|[\0-\x08\x0e-\x1f\ufffd]")  # three such letters, or a control code


def read_decoded(path: PathLike, what: str = "file") -> str:
    """Return the text of a file. Raise UsageError as :func:`read_bytes` and :func:`decode_text` do."""
    return decode_text(Path(path), read_bytes(path, what))


def read_lines(path: PathLike, what: str = "file") -> Iterator[tuple[int, str]]:
    """Yield the number of each line of a file, and its text without its ``#`` comment."""
    for number, line in enumerate(io.StringIO(read_decoded(path, what)), start=1):
        yield number, line.partition("#")[0]


def decode_text(file: Path, content: bytes, warn: Callable[[str], object] = warnings.warn) -> str:
    """Return the content of a file as text, whose lines end in \\n. Raise UsageError if it is none.

    If it is not Unicode, ``warn`` gets a line by which the user can check the assumed encoding."""
    encoding = _choose_unicode(content)
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as error:
        text = content.decode("cp1252", errors="replace")
        is_partly_utf8 = NOT_ASCII.search(content.decode("utf-8", errors="replace"))
        if encoding != "utf-8-sig" or is_partly_utf8 or NOT_WESTERN.search(text):
            _refuse_binary(file, content)
            line = content.count(b"\n", 0, error.start) + 1
            raise UsageError(f"{file}, line {line}: not valid UTF-8: {SAVE}") from error
        warn(f"{file} is not Unicode and is read as Windows-1252, which gives {_find_word(text)!r}: if wrong, {SAVE}")
    if "\0" in text:
        _refuse_binary(file, content)
        line = text.count("\n", 0, text.index("\0")) + 1
        raise UsageError(f"{file}, line {line} has a NUL character: remove it, or {SAVE}")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _choose_unicode(content: bytes) -> str:
    """Return the form of Unicode that the first bytes suggest."""
    beginning = content[:FIRST_BYTES]
    if beginning.startswith((b"\xff\xfe", b"\xfe\xff")):
        return "utf-16"
    if beginning.count(b"\0") > len(beginning) // 4:
        return "utf-16-be" if beginning.startswith(b"\0") else "utf-16-le"
    return "utf-8-sig"


def _find_word(text: str) -> str:
    """Return the first word that depends on the encoding. Letters tell encodings apart better than signs do."""
    match = LETTER.search(text) or NOT_ASCII.search(text)
    assert match is not None  # ASCII is valid UTF-8
    before = text[max(0, match.start() - LONGEST_WORD) : match.start()]
    after = text[match.end() : match.end() + LONGEST_WORD]
    return re.split(r"\W", before)[-1] + match[0] + re.split(r"\W", after)[0]


def _refuse_binary(file: Path, content: bytes) -> None:
    """Refuse a file that no other encoding would turn into text."""
    if _is_binary(content):
        raise UsageError(f"{file} is a binary file: save its data as CSV, or {FROM_PYTHON}")


def _is_binary(content: bytes) -> bool:
    """Return whether bytes are no text in any encoding: they begin as a known format does, or have control codes."""
    if content.startswith((b"PK\3\4", b"\x93NUMPY", b"\x89PNG", b"\x89HDF", b"%PDF", b"\x80\4", b"\x80\5")):
        return True
    beginning = content[:4096]
    if beginning.startswith((b"\xff\xfe", b"\xfe\xff", b"\0\0\xfe\xff")):  # UTF-16 and UTF-32
        return False
    return len(re.findall(rb"[\0-\x08\x0e-\x19]", beginning)) > max(2, len(beginning) // 100)
