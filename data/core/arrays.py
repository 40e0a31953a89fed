"""What readers of data sets are asked, and what they give.

Legend: n train samples, m test samples, G owners.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from torch import Tensor

from decentralized.data.tasks.task import Task
from decentralized.utils.config.data_flags import SMALLEST_IMAGE, ReaderFlags

NOBODY = "unknown"  # the owner of rows that name none
FITTING = "fitting_flags"  # the entry of a reading that load_dataset takes out


@dataclass(frozen=True)
class ReadOptions(ReaderFlags):
    """Hold the options that a reader of data gets.

    Most options are the flags of ``ReaderFlags`` (utils/config/data_flags.py). None means that the reader detects the
    setting from the files.

    - ``tokenizer``: a value that :mod:`extras.texts.tokens` accepts, or 'bpe'.
    - ``seconds``: the longest audio clip (--sound_seconds).
    - ``language``: whether texts are for a language model, which predicts the next token instead of a class.
    - ``known_columns``: the columns that a model knows if it is trained further.
    - ``may_have_one_class``: whether a team settles the classes, so that one owner's may be few or spelled alike.
    - ``are_owners_workers``: whether the run divides the samples by their owners, who are then no persons to hold out.
    - ``may_stay_small``: whether square images below ``image_size`` stay as they are, for the network to enlarge.
    - ``checked``: with ``--checked_labels``, the checked label by the source of each row; else None.
    - ``checked_column``: the column of a table that these are from.
    - ``checked_classes``: all checked labels. They show whether a mark such as -1 is a class.
    - ``stand_ins``: a class for each checked row that has no cheap label, so that the reader keeps the row.
    """

    progress: bool = True
    seconds: float = 3.0
    language: bool = False
    known_columns: Sequence[Mapping[str, Any]] = ()
    may_have_one_class: bool = False
    are_owners_workers: bool = False
    may_stay_small: bool = False
    checked: Mapping[str, str] | None = None
    checked_column: str | None = None
    checked_classes: Sequence[str] = ()
    stand_ins: Mapping[str, str] | None = None

    def is_left_small(self, height: int, width: int) -> bool:
        """Return whether images that all have this size are not resized."""
        return self.may_stay_small and height == width < (self.image_size or 0) and height >= SMALLEST_IMAGE


@dataclass(frozen=True, eq=False)
class Owners:
    """Record which owner each sample belongs to. An owner is, for example, a measuring station or a speaker.

    ``owner_n`` has the owner of each training sample, as an index into ``names``. ``test_owner_m`` has the owner of
    each test sample, or is None if that is not known. ``positions_GX`` has the position of each owner in any unit.
    Euclidean distances between positions decide which owners are near each other.
    """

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
class Checks:
    """Say which labels are checked: those of all validation and test samples, and of the samples that are named here.

    ``cheap_labels`` has the class that each checked sample had before, by its source, or None if it had none.
    ``place_s`` says where the reader had each training sample and then each test sample; None if nothing has moved.
    ``unused`` has the checked label and the part of each checked row that is no sample.
    ``left_out`` has the sources that a sheet has removed.
    ``are_picked``: a label check has found that they are no random draw.
    """

    cheap_labels: Mapping[str, str | None]
    place_s: Tensor | None = None
    unused: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    left_out: tuple[str, ...] = ()
    are_picked: bool = False


@dataclass(frozen=True, eq=False)
class Arrays:
    """Hold a data set as a reader returns it.

    The id of a training sample is its row in ``inputs_n``. It is the same for every seed, machine and file system.
    """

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
    description: tuple[tuple[str, ...], ...] = ()  # of a table: a row for each column, as in columns.csv
    given_inputs: tuple[Tensor, Tensor] | None = None  # train and test inputs as a program gave them, for --no-scale
    # int64: what validation samples are drawn by, a digest of each train sample or of its group. None: by their place.
    digest_n: Tensor | None = None
    copies: Copies | None = None  # kept by load_dataset; ask data.duplicates.find_copies
    # Texts as they were written, by extras.texts.tokens.identify_tokens, where a tokenizer may have changed them.
    wordings: Mapping[str, str] = field(default_factory=dict)
    has_given_test: bool = False  # the user's files or objects say which samples are for testing
    checks: Checks | None = None  # of --checked_labels; no reader sets it
    test_group_m: Tensor | None = None  # int64: the groups of the test samples, numbered as in ``group_n``
    test_digest_m: Tensor | None = None  # int64: as ``digest_n``, where images, clips or texts have persons
    # int64 [n + m]: only copies share it. It tells them from rows that are equal by chance, and from cut texts.
    content_s: Tensor | None = None

    @property
    def pictures(self) -> bool:
        """Whether samples are pictures."""
        return self.inputs_n.dim() == 4

    @property
    def channels(self) -> int:
        """Channels of pictures, features of sequences."""
        return self.inputs_n.shape[1 if self.pictures else 2]
