"""Quote the words of a printed command, so that it can be pasted into a shell of this system."""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Iterable
from subprocess import list2cmdline

PLAIN_ON_WINDOWS = re.compile(r"[\w+=:./\\~-]+")
ACTIVE_IN_DOUBLE_QUOTES = re.compile(r'[$`"\u201c-\u201e]')  # for PowerShell
SINGLE_QUOTE = re.compile(r"['\u2018-\u201b]")


def quote_word(word: object) -> str:
    """Return a word for a Unix shell, or on Windows for both cmd and PowerShell.

    These two share no spelling of a dollar sign, a backtick or a double quote. Such a word is spelled for PowerShell.
    """
    text = str(word)
    if sys.platform != "win32":
        return shlex.quote(text)
    if PLAIN_ON_WINDOWS.fullmatch(text):
        return text
    if ACTIVE_IN_DOUBLE_QUOTES.search(text):
        return "'" + SINGLE_QUOTE.sub(r"\g<0>\g<0>", text) + "'"
    return list2cmdline([f" {text}"]).replace(" ", "", 1)  # it quotes only for a blank, but & and ( need that too


def join_words(words: Iterable[object]) -> str:
    """Return the line of these words."""
    return " ".join(map(quote_word, words))
