"""What a model of texts makes of new ones (training.predict calls it): its class or score, or how a text goes on.

Legend: k texts, T tokens that a model sees, V vocabulary.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

import torch

from decentralized.data.core.file_search import suffix_of
from decentralized.extras.prediction.classify import classify, say_classes
from decentralized.extras.tables.files.cell_style import recall_style
from decentralized.extras.texts.text_files import TABLES, rows_of_text
from decentralized.extras.texts.tokens import Tokenizer
from decentralized.training.prediction.trained_model import BATCH, TrainedModel
from decentralized.utils.errors import UsageError, refusal
from decentralized.utils.wording import one_line


def read_or_write(model: TrainedModel, arguments: argparse.Namespace) -> int:
    """Of a language model, print ``--prompt`` and what follows. Of a classifier, a line for each text: the text or its
    file (of tables also the line), and the most probable classes. Returns the exit code."""
    if model.task.kind == "language":
        if arguments.files:
            raise UsageError(f"{arguments.model} is a language model: give the beginning of a text with --prompt.")
        if not arguments.temperature >= 0 or arguments.length < 1:
            raise UsageError("--temperature must be 0 or greater, and --length 1 or greater.")
        [prompt] = _sound([arguments.prompt or ""])
        print(written(model, prompt, arguments.length, arguments.temperature, arguments.seed))
        return 0
    if arguments.files:
        tables = [file for file in arguments.files if suffix_of(Path(file)) in TABLES and not Path(file).is_dir()]
        arguments.files = [file for file in arguments.files if file not in tables]
        return max(classify(model, arguments), _read_tables(model, tables, arguments.top))
    for line in _sound([arguments.prompt] if arguments.prompt is not None else sys.stdin):
        if line.strip():
            say_classes(model, [one_line(line)], model.of_texts([line.strip()]), arguments.top)
    return 0


def _sound(texts: Iterable[str]) -> Iterator[str]:
    """The same texts, of a prompt or the standard input. Raises UsageError where one is not in their encoding."""
    try:
        for text in texts:
            text.encode()
            yield text
    except UnicodeError as error:
        raise UsageError("the texts are not in UTF-8: convert them to UTF-8.") from error


def _read_tables(model: TrainedModel, files: list[str], top: int) -> int:
    """Print a line for each row of these tables. Returns the exit code: 2 where one cannot be used."""
    refused = []
    for file in files:
        try:
            rows = rows_of_text(Path(file), model.reading.get("text_column"), recall_style(model.reading))
        except UsageError as error:
            refused.append(error)
            continue
        for start in range(0, len(rows), BATCH):
            where, texts = zip(*rows[start : start + BATCH], strict=True)
            say_classes(model, list(where), model.of_texts(list(texts)), top)
    return max([refusal(error) for error in refused], default=0)


@torch.no_grad()
def written(model: TrainedModel, prompt: str, length: int, temperature: float, seed: int = 0) -> str:
    """The prompt and up to ``length`` tokens more: fewer where the model ends the text. ``temperature`` 0: always the
    likeliest token; 1: drawn as likely as the model says; the same seed draws the same."""
    tokenizer, [T] = Tokenizer(model.reading["tokenizer"]), model.input_shape
    around = tokenizer.size - 1
    tokens = [around, *tokenizer.encoded([prompt])[0].tolist()]
    generator = torch.Generator().manual_seed(seed)
    for _ in range(length):
        logits_V = model.network(torch.tensor([tokens[-T:]]))[0, -1].double()
        if temperature == 0:
            token = around if logits_V[around] == logits_V.max() else int(logits_V.argmax())  # the end wins a tie
        else:
            token = int((logits_V / temperature).softmax(0).multinomial(1, generator=generator))
        if token == around:
            break
        tokens.append(token)
    text = tokenizer.text(tokens)
    return "".join(letter if letter.isprintable() or letter in "\n\t" else "\ufffd" for letter in text)
