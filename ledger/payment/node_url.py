"""Keep the key in a node's URL out of messages. Everything but the scheme, the host and the port may be the key."""

from __future__ import annotations

import base64
import re
from collections.abc import Sequence
from urllib.parse import unquote, unquote_to_bytes, urlsplit

from decentralized.utils.errors import UsageError

HIDDEN = "***"
WORD = re.compile(r"[^\W_]+")
PIECE = 6  # a word that shares so many successive characters with the key is hidden: nodes may shorten what they echo
# Any other host may be the key itself, or end in it because a slash is missing.
PLAIN_HOST = re.compile(r"localhost|[\d.]{7,15}|[\da-f]*:[\da-f:]+|[\w.-]+\.[a-z]{2,8}")


class NodeUrl:
    """Check a node's URL. ``host`` is what messages call it."""

    def __init__(self, url: str) -> None:
        if not url.startswith(("http://", "https://")):
            raise UsageError("--rpc: the URL of a node must begin with http:// or https://.")
        if not is_well_formed(url):
            raise UsageError("--rpc: the URL is malformed: check its host and port, and percent-encode its key.")
        parts = urlsplit(url)
        login, _, host = parts.netloc.rpartition("@")
        self.host = host if PLAIN_HOST.fullmatch(parts.hostname or "") else "this URL"

        secret = f"{login} {parts.path} {parts.query} {parts.fragment}"
        spellings = [secret, unquote(secret)]
        if login:  # as its header has it
            credentials = unquote_to_bytes(f"{parts.username}:{parts.password or ''}")
            spellings.append(base64.b64encode(credentials).decode())
        self._pieces = {piece for word in WORD.findall(" ".join(spellings)) for piece in cut_pieces(word)}

    def hide_key(self, text: str) -> str:
        """Return a node's text without the words that it may have taken from the URL."""
        return WORD.sub(lambda word: HIDDEN if cut_pieces(word[0]) & self._pieces else word[0], unquote(text))


def is_well_formed(url: str) -> bool:
    """Return whether it is clear which part of a URL is its host."""
    if not url.isprintable() or " " in url or "\\" in url:
        return False
    try:
        parts = urlsplit(url)
        return bool(parts.hostname) and parts.port != 0 and url.count("@") == parts.netloc.count("@")
    except ValueError:  # its text may quote the key
        return False


def cut_pieces(word: str) -> set[str]:
    """Return all runs of PIECE characters in lower case, or the whole of a shorter word."""
    return {word[start : start + PIECE].lower() for start in range(max(1, len(word) - PIECE + 1))}


def hide_urls(message: str, argv: Sequence[str]) -> str:
    """Return the parser's message without the URLs of the command line. It quotes mistyped and misplaced words."""
    for before, word in zip(["", *argv], argv, strict=False):
        flag, value = before, word
        if word.startswith("-"):
            flag, _, value = word.partition("=")
        is_url = flag == "--rpc" or "://" in word or re.match(r"[\w-]+[.:][\w.:-]+[/?@]", value)
        is_rest_of_url = "://" in before and not word.startswith("-")  # after a stray space
        secret = word if "://" in flag and word.startswith("-") else value
        if (is_url or is_rest_of_url) and len(secret) >= PIECE:
            message = message.replace(repr(secret)[1:-1], HIDDEN).replace(secret, HIDDEN)
    return message
