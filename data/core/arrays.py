"""What readers of data sets are asked, and what they give.

Legend: n train samples, m test samples, G owners.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from torch import Tensor

from decentralized.data.tasks.task import Task
from decentralized.utils.stored.formats import FORMAT, Rules


@dataclass(frozen=True)
class ReadOptions:
    """What a reader may be asked for. ``image_size``: pixels a side; ``image_fit``: how images that are no squares get
    them. ``download``: fetch what is missing. ``history`` and ``horizon``: steps of a time series that a sample shows,
    and that are to be predicted. ``seconds``: the longest audio clip; ``sample_rate``: its values a second. ``rules``:
    the format whose rules the run follows (:mod:`utils.stored.formats`).

    Of tables with time series: ``target_column`` is forecast; ``sites`` is 'files', 'columns' or the name of a column;
    ``date_order`` ymd, dmy or mdy; ``decimal_mark`` point or comma; None leaves each to what the tables say.
    ``find_missing``: look for numbers that stand for missing ones.

    Of texts: ``language``: what comes next is asked for, not a class; ``tokenizer``: what :mod:`data.readers.tokens`
    takes, or 'bpe' for one of ``vocabulary`` tokens that is learned; ``context``: the tokens of a sample; and the
    columns of tables, None where their names say it."""

    image_size: int | None = None
    download: bool = False
    progress: bool = True
    history: int = 14
    horizon: int = 3
    seconds: float = 3.0
    target_column: str | None = None
    sites: str | None = None
    date_order: str | None = None
    decimal_mark: str | None = None
    find_missing: bool = True
    rules: Rules = Rules(FORMAT)
    image_fit: str | None = None
    sample_rate: int = 8000
    language: bool = False
    tokenizer: str = "bytes"
    vocabulary: int = 1024
    context: int = 256
    text_column: str | None = None
    label_column: str | None = None
    owner_column: str | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "rules", Rules(self.rules))


@dataclass(frozen=True, eq=False)
class Owners:
    """Who owns each train sample (a station, a speaker, an institution). ``positions_GX``: where owners are, in any
    unit, so that straight distances say who is near; ``test_owner_m``: who owns each test sample (None: nobody
    knows)."""

    owner_n: Tensor  # int64, from 0
    names: tuple[str, ...]  # G
    positions_GX: Tensor | None = None  # float64
    test_owner_m: Tensor | None = None  # int64


@dataclass(frozen=True, eq=False)
class Arrays:
    """A data set as a reader gives it. A train sample's id is its row in ``inputs_n``: the same for every seed, machine
    and file system."""

    # pictures, uint8 [n, C, H, W]; sequences, float32 [n, T, F], NaN where nothing is known; or texts, int32 [n, T]
    inputs_n: Tensor
    targets_n: Tensor  # as the task has them
    test_inputs_m: Tensor
    test_targets_m: Tensor
    task: Task
    skipped: tuple[str, ...] = ()  # what the reader found and left out, in words
    sources: tuple[str, ...] = ()  # [n] where each train sample lies: its file, or its number in the original files
    owners: Owners | None = None
    order_n: Tensor | None = None  # int64: when each train sample was, where validation has to come later than training
    gap: int = 0  # samples closer than this in ``order_n`` share data
    notes: tuple[str, ...] = ()  # what else a run should say at its start
    val_n: Tensor | None = None  # bool: train samples that are for validation, where the data set itself says so
    # How files become such samples, for predict: JSON-able, with a 'kind' of utils.registry.PREDICTIONS.
    reading: Mapping[str, Any] = field(default_factory=dict)
    vocabulary: int = 0  # of texts: their tokens are below it, and the last one fills up what comes after a text's end

    @property
    def pictures(self) -> bool:
        """Whether samples are pictures."""
        return self.inputs_n.dim() == 4

    @property
    def channels(self) -> int:
        """Channels of pictures, features of sequences."""
        return self.inputs_n.shape[1 if self.pictures else 2]
