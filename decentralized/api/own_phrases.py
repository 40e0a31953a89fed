"""Tell the project's own words in a message from the names that the user gave.

A message is put together from strings of our source and from the user's columns, classes and paths. Only our own words
may be respelled, but the finished text does not show which these are: a column may be called ``--lr``. So the strings
are looked up where they are written. A flag is ours only if the message has the whole string around it, and everything
that was filled into that string stays as it is. Nothing depends on a certain wording, since the source is the list.

A string needs a word beside its flag to be recognized. Other flags go through ``utils.errors.name_flag``.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from decentralized.utils.errors import FLAG

Phrase = tuple[str, ...]  # the pieces of a string between the values that are filled in

WORD = re.compile("[a-z]{2}")
COMMAND = re.compile(r"python |\.py ")  # what follows is typed into a shell, so its flags stay flags
PUNCTUATION = " .,;"  # at the end of a string; a longer message may cut it off


def is_own_flag(flag: re.Match[str]) -> bool:
    """Return whether a match of FLAG in a message was written by this project, outside a command line."""
    phrases = (phrase for file in list_loaded_files() for phrase in find_phrases(file, flag[0]))
    return any(is_within(flag, phrase) for phrase in phrases)


def is_within(flag: re.Match[str], phrase: Phrase) -> bool:
    """Return whether a message has all pieces of a phrase in their order, with this flag in one of them."""
    first, *others = map(re.escape, phrase)
    pattern = f"({first})" + "".join(f"(?>.*?({piece}))" for piece in others)  # atomic groups: no backtracking
    for match in re.finditer(pattern, flag.string, re.DOTALL):
        spans = (match.span(group) for group in range(1, len(phrase) + 1))
        if any(start <= flag.start() and flag.end() <= end for start, end in spans):
            return True
    return False


def list_loaded_files() -> list[str]:
    """List the source files of the project that are loaded: only these can have written a message."""
    modules = [module for name, module in list(sys.modules.items()) if name.startswith("decentralized.")]
    return [file for module in modules if (file := getattr(module, "__file__", None))]


@cache
def find_phrases(file: str, flag: str) -> list[Phrase]:
    """Return the phrases of a source file that have a flag. Most files do not, and are never parsed."""
    try:
        if flag not in Path(file).read_text(encoding="utf-8"):
            return []
        return [phrase for phrase in read_phrases(file) if any(flag in piece for piece in phrase)]
    except (OSError, SyntaxError, ValueError):  # the file has changed since it was loaded: its flags stay flags
        return []


@cache
def read_phrases(file: str) -> list[Phrase]:
    """Return the strings of a source file that have both a flag and a word."""
    phrases = []
    for pieces in list_strings(ast.parse(Path(file).read_text(encoding="utf-8"))):
        text = " ".join(pieces)
        if FLAG.search(text) and WORD.search(FLAG.sub("", text)):
            phrases.append(trim_phrase(pieces))
    return phrases


def list_strings(tree: ast.AST) -> Iterator[list[str]]:
    """Yield the pieces of each string in a syntax tree."""
    nodes = [tree]
    while nodes:
        node = nodes.pop()
        if isinstance(node, ast.JoinedStr):
            yield [str(part.value) for part in node.values if isinstance(part, ast.Constant)]
            nodes += [part for part in node.values if not isinstance(part, ast.Constant)]
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield [node.value]
        else:
            nodes += ast.iter_child_nodes(node)


def trim_phrase(pieces: list[str]) -> Phrase:
    """Return the pieces up to the start of a command, and without punctuation at the end."""
    kept = []
    for piece in pieces:
        command = COMMAND.search(piece)
        kept.append(piece[: command.end()] if command else piece)
        if command:
            break
    kept[-1] = kept[-1].rstrip(PUNCTUATION)
    return tuple(piece for piece in kept if piece)
