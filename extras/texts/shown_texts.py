"""Spell the tokens of texts as people read them."""

from __future__ import annotations

from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.extras.texts.tokens import Tokenizer, identify_tokens
from decentralized.utils.wording import one_line


def texts_of(data: Arrays, tokens_kT: Tensor, longest: int | None = None) -> list[str]:
    """Each text on one line, of at most ``longest`` letters; numbers where nobody says what tokens stand for.

    With ``longest`` the texts are for people, so those of the data set are given as they were written."""
    if "tokenizer" not in data.reading:
        return [" ".join(map(str, tokens_T)) for tokens_T in tokens_kT.tolist()]
    tokenizer = Tokenizer(data.reading["tokenizer"])
    texts = (one_line(tokenizer.text(tokens_T)) for tokens_T in tokens_kT.tolist())
    if longest is not None and data.wordings:
        names = (identify_tokens(tokens_T, data.vocabulary - 1) for tokens_T in tokens_kT.cpu().numpy())
        texts = (data.wordings.get(name, text) for name, text in zip(names, texts, strict=True))
    return [text if longest is None or len(text) <= longest else f"{text[: longest - 1]}…" for text in texts]
