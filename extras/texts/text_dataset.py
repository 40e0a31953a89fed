"""Texts as data sets: whole ones with a class, or pieces of them with what comes next.

Legend: n train samples, m test samples, k = n + m of both, T tokens of a sample.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import FITTING, Arrays, Owners, ReadOptions
from decentralized.data.core.digests import digest_contents
from decentralized.data.core.file_search import displayable, say_skipped, suffix_of
from decentralized.data.core.kinds import SampleKind
from decentralized.data.core.sample_ties import Ties
from decentralized.data.labelling.label_targets import encode_labels
from decentralized.data.labelling.sample_list import Found
from decentralized.data.readers.file_digests import digest_wording
from decentralized.data.tasks.language import Language
from decentralized.data.tasks.regression import Regression
from decentralized.data.tasks.task import NOTHING, Task
from decentralized.extras.sample_length import choose_length
from decentralized.extras.tables.files.cell_style import recall_style
from decentralized.extras.tables.files.table_files import text_of
from decentralized.extras.texts.text_files import TABLES, Text, read_texts, rows_of_text
from decentralized.extras.texts.tokens import BYTES, LEARNED, Tokenizer, identify_tokens
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import memory
from decentralized.utils.wording import one_line

CONTEXT_STEP, LONGEST_DEFAULT = 128, 1024  # tokens; at this length, scoring the default transformer takes 6 GB
KEPT_LETTERS = 1000  # of a text's wording; more than any report shows
TEST_SHARE = 0.2  # of each owner's text, where nothing says what is for testing


def text(path: Path, options: ReadOptions) -> Arrays:
    """Your own texts (:mod:`extras.texts.text_files`): to tell their classes or scores, or to model their language."""
    return make_samples(read_texts(path, options), options, str(path))


def make_samples(found: Found, options: ReadOptions, where: str) -> Arrays:
    """Return the samples of texts. ``where``: what messages call them."""
    texts = [sample for sample in found.samples if isinstance(sample, Text) and sample.text.strip()]
    empty = [sample.file for sample in found.samples if isinstance(sample, Text) and not sample.text.strip()]
    skipped = [*found.skipped, *say_skipped(empty, "empty", "empty texts")]
    owned = [sample for sample in texts if sample.owner]
    if owned and len(owned) < len(texts):
        without = [sample.file for sample in texts if not sample.owner]
        skipped += say_skipped(without, "without an owner", "texts without an owner")
        texts = owned
    if not texts:
        raise UsageError(
            f"text: {where} contains no texts to train on{''.join(f'; left out: {note}' for note in skipped)}"
        )
    notes: list[str] = []
    has_given_test = not found.is_test_drawn
    if options.language:
        if options.group_column:
            raise UsageError("--group_column applies to texts with labels: give a language model its own test texts.")
        has_given_test = any(one.part in ("val", "test") for one in texts)
        texts, notes = _cut_for_testing(texts, options.context)
    if options.tokenizer == LEARNED:
        tokenizer = Tokenizer.learned(_texts_to_learn_from(texts), options.vocabulary)
    else:
        tokenizer = Tokenizer(options.tokenizer)
    if options.language:
        arrays = _language(texts, tokenizer, options)
    else:
        arrays = _classes(texts, tokenizer, options, found.target)
    if not options.language and options.tokenizer not in (BYTES, LEARNED):
        arrays = replace(arrays, wordings=_list_wordings(arrays, texts, tokenizer))
    reading = {"kind": "text", "tokenizer": tokenizer.rules, **arrays.reading}
    reading |= {"text_column": options.text_column} if options.text_column else {}
    arrays = replace(
        arrays, skipped=tuple(skipped), notes=(*found.notes, *notes, *arrays.notes), vocabulary=tokenizer.size,
        reading=reading, has_given_test=has_given_test,
    )  # fmt: skip
    return _add_digests(arrays, texts, tokenizer, found.ties)


def _list_wordings(arrays: Arrays, texts: Sequence[Text], tokenizer: Tokenizer) -> dict[str, str]:
    """Return the beginning of each text as it was written. Tokens that stand for several wordings get none."""
    in_order = sorted(texts, key=lambda one: one.part == "test")
    tokens = [*arrays.inputs_n.numpy(), *arrays.test_inputs_m.numpy()]
    wordings: dict[str, str] = {}
    ambiguous = set()
    for sample, tokens_T in zip(in_order, tokens, strict=True):
        name = identify_tokens(tokens_T, tokenizer.size - 1)
        wording = one_line(sample.text[:KEPT_LETTERS])
        if wordings.setdefault(name, wording) != wording:
            ambiguous.add(name)
    return {name: wording for name, wording in wordings.items() if name not in ambiguous}


def _add_digests(arrays: Arrays, texts: Sequence[Text], tokenizer: Tokenizer, ties: Ties | None) -> Arrays:
    """Return the samples with their digests: of the person, the whole text, or the tokens of a language model's piece.
    """
    if isinstance(arrays.task, Language):
        pieces_nT = arrays.inputs_n.numpy().astype("<i4", copy=False)
        digest_n = digest_contents(piece_T[piece_T != tokenizer.size - 1].tobytes() for piece_T in pieces_nT)
        return replace(arrays, digest_n=torch.from_numpy(digest_n))
    in_order = sorted(texts, key=lambda one: one.part == "test")
    content_s = digest_wording(one.text for one in in_order)
    arrays = replace(arrays, content_s=torch.from_numpy(content_s))
    if ties is None:
        return Ties(content_s).add_to(arrays, np.arange(len(content_s)))
    return ties.add_to(arrays, np.array([one.place for one in in_order]))


def _texts_to_learn_from(texts: Sequence[Text]) -> Iterator[str]:
    """Return what a tokenizer may learn from, which is neither for validation nor for testing."""
    for one in texts:
        if one.part not in ("val", "test"):
            yield _halves(one)[0]


def _classes(texts: list[Text], tokenizer: Tokenizer, options: ReadOptions, target: tuple[str, str] | None) -> Arrays:
    """A sample for each text: its beginning, and its class, or its value where ``target`` has a name and a unit."""
    names = sorted({one.label for one in texts})
    inputs_kT, lengths_k = beginnings(tokenizer, [one.text for one in texts], options.context)
    inputs_kT = np.ascontiguousarray(inputs_kT[:, : lengths_k.max()])
    notes = []
    if cut := int((lengths_k > options.context).sum()):
        lost = 1 - np.minimum(lengths_k, options.context).sum() / lengths_k.sum()
        remark = f"--context {lengths_k.max()} keeps all of them"
        if options.tokenizer not in (BYTES, LEARNED):  # a published network may be made for no more
            remark = f"the longest text has {lengths_k.max():,}, and --context sets the limit"
        notes = [
            f"{cut:,} of {len(texts):,} texts are cut after {options.context:,} tokens, which removes {100 * lost:.0f} "
            f"% of the tokens; {remark}"
        ]
    task, targets_k, of_labels = (
        encode_labels(texts, {name: name for name in names}) if target is None else _encode_scores(texts, *target)
    )
    arrays = _arrays(inputs_kT, targets_k, texts, [one.file for one in texts], task, [*of_labels, *notes])
    context = choose_length(lengths_k, CONTEXT_STEP, LONGEST_DEFAULT, unit_bytes=inputs_kT.itemsize)
    return replace(arrays, reading={FITTING: {"context": context}})


def _encode_scores(texts: list[Text], name: str, unit: str) -> tuple[Task, Tensor, tuple[str, ...]]:
    """Return the task and the targets [k, 2, 1]: each value, and the mean of training as the prediction to beat."""
    values_k = torch.tensor([one.value for one in texts], dtype=torch.float32)
    task = Regression.of([name], values_k[torch.tensor([one.part != "test" for one in texts])], unit, name)
    return task, torch.stack([values_k, torch.full_like(values_k, task.mean_C[0])], 1)[:, :, None], ()


def beginnings(tokenizer: Tokenizer, texts: Sequence[str], T: int) -> tuple[np.ndarray, np.ndarray]:
    """The first T tokens of each text [k, T], filled up where it has fewer, and how many it has."""
    tokens = tokenizer.encoded(texts)
    inputs_kT = _filled(len(tokens), T, tokenizer.size - 1)
    for sample_T, one in zip(inputs_kT, tokens, strict=True):
        sample_T[: len(one)] = one[:T]
    return inputs_kT, np.array([len(one) for one in tokens])


def encode_texts(texts: Sequence[str], samples: SampleKind) -> Tensor:
    """Return new texts as the tokens that a model takes."""
    return torch.from_numpy(beginnings(Tokenizer(samples.reading["tokenizer"]), texts, samples.shape[0])[0])


def decode_texts(files: list[str], samples: SampleKind) -> tuple[list[str], Tensor]:
    """Return where each text of these files lies, and its tokens: a file is a text, or a table with one in each row."""
    found = []
    for file in files:
        if suffix_of(Path(file)) in TABLES:
            found += rows_of_text(Path(file), samples.reading.get("text_column"), recall_style(samples.reading))
        elif (whole := text_of(Path(file))).strip():
            found.append((file, whole))
        else:
            raise UsageError(f"{displayable(file)} is empty: give a file with text.")
    return [place for place, _ in found], encode_texts([one for _, one in found], samples)


def _language(texts: list[Text], tokenizer: Tokenizer, options: ReadOptions) -> Arrays:
    """Samples are the :func:`pieces` of the texts."""
    tokens, cuts = _encoded(texts, tokenizer)
    T = min(options.context, 1 + max(len(one) for one in tokens))
    inputs_kT, targets_kT, counts = pieces(tokens, T, tokenizer.size - 1, cuts)
    sources = named_pieces([one.file for one in texts], counts)
    targets_k = torch.from_numpy(targets_kT)
    of = []
    for one, cut, count in zip(texts, cuts, counts, strict=True):
        trained = count if cut is None else -(-cut // T)
        of += [one] * trained + [replace(one, part="test")] * (count - trained)
    tested_kT = targets_kT[[one.part == "test" for one in of]]
    return _arrays(inputs_kT, targets_k, of, sources, _task(texts, tokenizer, tested_kT[tested_kT != NOTHING]), [])


def _task(texts: Sequence[Text], tokenizer: Tokenizer, tested: np.ndarray) -> Language:
    """The task, which knows how many bytes a token stands for: as many as it has letters, times what makes the tokens
    ``tested`` as long as their text. (That is 1 unless a tokenizer changes letters or leaves out blanks.)"""
    letters = int(tokenizer.letters_V[tested].sum())
    size = letters if tokenizer.rules == BYTES else sum(len(_halves(one)[1].encode()) for one in texts)
    bytes_V = tokenizer.letters_V if size == letters else (tokenizer.letters_V * (size / max(letters, 1))).round(3)
    return Language(tokenizer.size, size / max(len(tested), 1), token_bytes=bytes_V.tolist())


def _encoded(texts: Sequence[Text], tokenizer: Tokenizer) -> tuple[list[np.ndarray], list[int | None]]:
    """The tokens of each text, and how many of them come before its cut."""
    if tokenizer.rules == BYTES or all(one.cut is None for one in texts):
        return tokenizer.encoded([one.text for one in texts]), [one.cut for one in texts]
    halves = tokenizer.encoded([half for one in texts for half in _halves(one)])
    tokens = [np.concatenate(pair) for pair in zip(halves[::2], halves[1::2], strict=True)]
    cuts = [None if one.cut is None else len(half) for one, half in zip(texts, halves[::2], strict=True)]
    return tokens, cuts


def _halves(one: Text) -> tuple[str, str]:
    """Split a text into what is for training (or validation) and what is for testing. A cut letter belongs to the
    first part."""
    if one.cut is None:
        return ("", one.text) if one.part == "test" else (one.text, "")
    data, cut = one.text.encode(), one.cut
    while cut < len(data) and data[cut] & 0xC0 == 0x80:  # inside of a letter
        cut += 1
    return data[:cut].decode(), data[cut:].decode()


def pieces(
    tokens: Sequence[np.ndarray], T: int, around: int, cuts: Sequence[int | None] = ()
) -> tuple[np.ndarray, np.ndarray, list[int]]:
    """Texts in pieces of T tokens, one after the other: what a model sees [k, T], what comes next [k, T], and how many
    pieces each text has. Each token is to be predicted once, and each text's end, the token ``around`` it. ``cuts``:
    after so many tokens of a text a new piece begins."""
    of_text = [
        [(0, len(one) + 1)] if cut is None else [(0, cut), (cut, len(one) + 1)]
        for one, cut in zip(tokens, cuts or [None] * len(tokens), strict=True)
    ]
    counts = [sum(-(-(end - start) // T) for start, end in parts) for parts in of_text]
    inputs_kT, targets_kT = _filled(sum(counts), T, around), _filled(sum(counts), T, NOTHING)
    first = 0
    for own_T, parts in zip(tokens, of_text, strict=True):
        whole_T = np.concatenate([[around], own_T, [around]])
        for start, end in parts:
            places = slice(first * T, first * T + end - start)
            inputs_kT.reshape(-1)[places] = whole_T[start:end]
            targets_kT.reshape(-1)[places] = whole_T[start + 1 : end + 1]
            first += -(-(end - start) // T)
    return inputs_kT, targets_kT, counts


def named_pieces(files: Sequence[str], counts: Sequence[int]) -> list[str]:
    """What the pieces of these texts are called."""
    return [
        f"{file}, part {i + 1} of {count}" if count > 1 else file
        for file, count in zip(files, counts, strict=True)
        for i in range(count)
    ]


def _filled(count: int, T: int, value: int) -> np.ndarray:
    if 2 * 4 * count * T > memory():
        raise UsageError(f"{count:,} texts of {T:,} tokens do not fit into memory: use a smaller --context")
    return np.full((count, T), value, np.int32)


def _cut_for_testing(texts: list[Text], context: int) -> tuple[list[Text], list[str]]:
    """See to it that some text is for testing, before any tokenizer has seen it. Where it is the end of an owner's
    texts, it begins at the same byte for all tokenizers, so that their bits a byte are of the same text."""
    if {"val", "test"} & {one.part for one in texts}:
        return _divided(texts)
    sizes = [len(one.text.encode()) for one in texts]
    T = min(context, 1 + max(sizes))
    counts = [-(-(size + 1) // T) for size in sizes]
    samples, notes = _divided([one for one, count in zip(texts, counts, strict=True) for _ in range(count)])
    cut, first = [], 0
    for one, count in zip(texts, counts, strict=True):
        trained = sum(sample.part == "train" for sample in samples[first : first + count])
        first += count
        part = "train" if trained else "test"
        cut.append(replace(one, part=part, cut=trained * T if 0 < trained < count else None))
    return cut, notes


def _divided(samples: list[Text]) -> tuple[list[Text], list[str]]:
    """See to it that some samples are for testing: the end of each owner's text, where nothing says so."""
    parts = {one.part for one in samples}
    if "test" in parts:
        return samples, []
    if "val" in parts:
        samples = [replace(one, part="test" if one.part == "val" else one.part) for one in samples]
        return samples, ["there are no test texts: the validation texts are also the test set"]
    places: dict[str, list[int]] = {}
    for i, one in enumerate(samples):
        places.setdefault(one.owner, []).append(i)
    tests = {i for own in places.values() for i in own[len(own) - int(TEST_SHARE * len(own)) :]}
    if not tests:
        raise UsageError("text: no owner has enough text to hold out a test part: add text, or use a smaller --context")
    samples = [replace(one, part="test" if i in tests else "train") for i, one in enumerate(samples)]
    return samples, [f"the last {100 * TEST_SHARE:.0f} % of each owner's text is held out as the test set"]


def _arrays(
    inputs_kT: np.ndarray, targets_k: Tensor, of: Sequence[Text], sources: list[str], task: Task, notes: list[str]
) -> Arrays:
    """The data set of samples ``of`` texts, those for testing last."""
    train, test = ([i for i, one in enumerate(of) if (one.part == "test") == held] for held in (False, True))
    if not train:
        raise UsageError("text: all texts are marked as test data: add texts for training")
    inputs_k = torch.from_numpy(inputs_kT)
    owners = _owners([of[i].owner for i in train], [of[i].owner for i in test])
    val_n = torch.tensor([of[i].part == "val" for i in train])
    return Arrays(
        inputs_k[train], targets_k[train], inputs_k[test], targets_k[test], task,
        sources=tuple(sources[i] for i in train), owners=owners, notes=tuple(notes),
        val_n=val_n if val_n.any() else None, test_sources=tuple(sources[i] for i in test),
        test_owners=() if owners is None else tuple(of[i].owner for i in test),
    )  # fmt: skip


def _owners(train: list[str], test: list[str]) -> Owners | None:
    """Who owns each sample; None where nothing says so. Of tests it is known where all of them are of owners that
    train."""
    names = tuple(dict.fromkeys(train))
    if names == ("",):
        return None
    number = {name: g for g, name in enumerate(names)}
    known = all(name in number for name in test)
    of_tests = torch.tensor([number[name] for name in test]) if known else None
    return Owners(torch.tensor([number[name] for name in train]), names, test_owner_m=of_tests)
