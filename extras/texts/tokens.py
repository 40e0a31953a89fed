"""Text as tokens and back: its bytes, or what the rules of a tokenizer.json make of it (the library ``tokenizers``).

Legend: T tokens of a text.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.extras.hub.hub_files import read_tokenizer
from decentralized.utils.errors import UsageError, advise_extra, in_short
from decentralized.utils.files import read_bytes

BYTES, LEARNED = "bytes", "bpe"


@dataclass(frozen=True)
class Tokenizer:
    """``rules``: 'bytes', or the text of a tokenizer.json. One token more than these have, the last one, stands around
    texts: it is what comes before a text begins and after it has ended."""

    rules: str = BYTES

    @classmethod
    def learned(cls, texts: Iterable[str], vocabulary: int) -> Tokenizer:
        """Byte-pair encoding (Sennrich et al. 2016) of these texts, with so many tokens. The same texts give the same
        rules."""
        library = _library()
        rules = library.Tokenizer(library.models.BPE())
        rules.pre_tokenizer = library.pre_tokenizers.ByteLevel(add_prefix_space=False)
        rules.decoder = library.decoders.ByteLevel()
        alphabet = library.pre_tokenizers.ByteLevel.alphabet()
        trainer = library.trainers.BpeTrainer(
            vocab_size=vocabulary - 1, initial_alphabet=sorted(alphabet), show_progress=False
        )
        rules.train_from_iterator(texts, trainer)
        return cls(rules.to_str())

    @cached_property
    def _rules(self) -> Any:
        """As the library has them; None for bytes."""
        if self.rules == BYTES:
            return None
        try:
            rules = _library().Tokenizer.from_str(self.rules)
        except UsageError:
            raise
        except Exception as error:  # the library raises nothing narrower
            what = in_short(error, 200)
            raise UsageError(f"--tokenizer: the file is not a valid tokenizer.json ({what})") from error
        rules.no_truncation()
        rules.no_padding()
        return rules

    @cached_property
    def size(self) -> int:
        """Tokens of the vocabulary, with the one around texts."""
        return 257 if self._rules is None else max(self._rules.get_vocab().values(), default=0) + 2

    @cached_property
    def letters_V(self) -> np.ndarray:
        """How many letters each token has, int64; none where a text ends. Of bytes and of tokenizers that work on bytes
        (GPT-2's, say, and those that are learned here) a letter is a byte."""
        if self._rules is None:
            return np.array([1] * 256 + [0])
        return np.array([*(len(self._rules.id_to_token(v) or "") for v in range(self.size - 1)), 0])

    def encoded(self, texts: Sequence[str]) -> list[np.ndarray]:
        """The tokens of each text, int32 [T]."""
        if self._rules is None:
            return [np.frombuffer(text.encode(), np.uint8).astype(np.int32) for text in texts]
        found = self._rules.encode_batch(list(texts), add_special_tokens=False)
        return [np.array(one.ids, np.int32) for one in found]

    def text(self, tokens_T: Iterable[int]) -> str:
        """The text of these tokens."""
        kept = [token for token in tokens_T if 0 <= token < self.size - 1]
        if self._rules is None:
            return bytes(kept).decode("utf-8", "replace")
        return str(self._rules.decode(kept, skip_special_tokens=False))


def rules_of(asked: str) -> str:
    """Return what ``--tokenizer`` names: 'bytes', 'bpe', or the text of a tokenizer.json. Raises UsageError where
    there is none."""
    if asked in (BYTES, LEARNED):
        return asked
    if asked.startswith("hf:"):
        name = os.path.expanduser(asked.removeprefix("hf:"))
        return read_tokenizer(name)
    if not Path(asked).is_file():
        raise UsageError(f"--tokenizer {asked}: use {BYTES}, {LEARNED}, hf:NAME, or the path of a tokenizer.json")
    try:
        return read_bytes(asked, "--tokenizer", limit=10**8).decode()
    except UnicodeDecodeError as error:
        raise UsageError(f"--tokenizer {asked} is not a tokenizer.json: it is not UTF-8 text") from error


def _library() -> Any:
    try:
        import tokenizers
        import tokenizers.decoders
        import tokenizers.models
        import tokenizers.pre_tokenizers
        import tokenizers.trainers
    except ImportError as error:
        raise UsageError(f"--tokenizer: all choices except bytes need a package: {advise_extra('text')}.") from error
    return tokenizers


def identify_tokens(tokens_T: np.ndarray, filler: int) -> str:
    """Return a short name for the tokens of a text, which is the same however far they are filled up."""
    return hashlib.blake2b(tokens_T[tokens_T != filler].astype("<i4").tobytes(), digest_size=8).hexdigest()
