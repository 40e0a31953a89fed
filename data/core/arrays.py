"""What readers of data sets are asked, and what they give.

Legend: n train samples, m test samples, G owners.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from torch import Tensor

from decentralized.data.tasks.task import Task
from decentralized.utils.config.data_flags import ReaderFlags
from decentralized.utils.config.fields import fix_order
from decentralized.utils.stored.formats import FORMAT, Rules

if TYPE_CHECKING:
    InOrder = object
else:  # as released; new options follow
    InOrder = fix_order("""
        image_size download progress history horizon seconds target_column sites date_order decimal_mark find_missing
        rules image_fit sample_rate language tokenizer vocabulary context text_column label_column owner_column
    """)


@dataclass(frozen=True)
class ReadOptions(ReaderFlags, InOrder):
    """What a reader may be asked for: the flags of ``ReaderFlags`` (utils/config/data_flags.py), of which None leaves a
    choice to what the files say, and ``tokenizer`` is what :mod:`data.readers.tokens` takes, or 'bpe'.

    ``seconds``: the longest audio clip (--sound_seconds). ``rules``: those that the run follows. ``language``: of a
    text, what comes next is asked for, not a class. ``known_columns``: those of the table from which the model comes
    that is trained further.
    ``may_have_one_class``: other owners have the other classes, so a single folder may be a class."""

    progress: bool = True
    seconds: float = 3.0
    rules: Rules = Rules(FORMAT)
    language: bool = False
    known_columns: Sequence[Mapping[str, Any]] = ()
    may_have_one_class: bool = False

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
class Copies:
    """The group of each sample of a data set: int64, counted from 0, and -1 for a sample without a copy.

    Train and test samples share the numbers. ``group_n`` and ``test_group_m`` include near copies of images; the exact
    groups hold equal samples alone.
    """

    group_n: Tensor
    test_group_m: Tensor
    exact_group_n: Tensor
    test_exact_group_m: Tensor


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
    test_sources: tuple[str, ...] = ()  # [m] where each test sample lies, in the style of ``sources``
    # [m] who owns each test sample, spelled as in ``Owners.names`` ('': nobody knows); () where there are no owners.
    # Names and not numbers: an owner may have test samples only.
    test_owners: tuple[str, ...] = ()
    raw_test_inputs: Tensor | None = None  # the first test samples as a program gave them, for the check of the model
    group_n: Tensor | None = None  # int64: train samples with one number stay together when validation ones are drawn
    description: tuple[tuple[str, ...], ...] = ()  # of a table: a row for each column (data/columns/column_file.py)
    given_inputs: tuple[Tensor, Tensor] | None = None  # train and test inputs as a program gave them, for --no-scale
    # int64: what validation samples are drawn by, a digest of each train sample or of its group. None: by their place.
    digest_n: Tensor | None = None
    copies: Copies | None = None  # kept by load_dataset; ask data.duplicates.find_copies
    # Texts as they were written, by data.readers.tokens.identify_tokens, where a tokenizer may have changed them.
    wordings: Mapping[str, str] = field(default_factory=dict)

    @property
    def pictures(self) -> bool:
        """Whether samples are pictures."""
        return self.inputs_n.dim() == 4

    @property
    def channels(self) -> int:
        """Channels of pictures, features of sequences."""
        return self.inputs_n.shape[1 if self.pictures else 2]
