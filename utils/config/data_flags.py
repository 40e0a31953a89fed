"""The flags of readers and of corrupted data, and the conditions under which flags of the data have an effect."""

from __future__ import annotations

from typing import Any

from decentralized.utils.config.conditions import only
from decentralized.utils.config.fields import (
    BELOW_ONE,
    HERTZ,
    NOT_ABOVE_ONE,
    PIXELS,
    POSITIVE,
    VOCABULARY,
    AtLeastInt,
    When,
    flag,
    flag_group,
)
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.registry import get_reader_name, is_published_data, is_table_data

AT_HAND = ("digits", "air")
OF_FILES = ("imagefolder", "audiofolder", "timeseries", "text", "table", "arrays")
WITH_FOLDER = When(lambda c: c.dataset_name not in AT_HAND, "{dataset_name} is installed with the project")
DOWNLOADED = When(
    lambda c: c.dataset_name not in (*AT_HAND, "elpv", *OF_FILES),
    "--dataset_name {dataset_name} is not downloaded",
)
SERIES = When(lambda c: get_reader_name(c.dataset_name) in ("air", "timeseries"), "it applies to time series")
OWN_SERIES = When(lambda c: get_reader_name(c.dataset_name) == "timeseries", "it needs --dataset_name timeseries")
TEXT = When(lambda c: get_reader_name(c.dataset_name) == "text", "it applies to texts")
TABLE = When(lambda c: is_table_data(c.dataset_name), "it applies to tables")
CELLS = When(lambda c: TABLE.counts(c) or OWN_SERIES.counts(c), "it applies to your own tables and time series")
TABLE_OR_TEXT = When(lambda c: TABLE.counts(c) or TEXT.counts(c), "it applies to tables and texts")
LABELLED = When(
    lambda c: TABLE_OR_TEXT.counts(c) or get_reader_name(c.dataset_name) in ("imagefolder", "audiofolder"),
    "it applies to tables, texts, and folders of images or clips. A .npz file has its labels in the array y",
)
ARRAY_FILE = When(lambda c: LABELLED.counts(c) or c.dataset_name == "arrays", "it applies to your own labelled data")
GROUPED = When(lambda c: ARRAY_FILE.counts(c) or c.dataset_name.startswith("data-"), ARRAY_FILE.needs)  # a program's
SOUND = When(lambda c: get_reader_name(c.dataset_name) == "audiofolder", "it applies to audio")
SMALLEST_IMAGE = 8  # pixels a side: the deepest networks shrink a small image eightfold
RESIZED = When(lambda c: c.image_size is not None or bool(c.pretrained), "it needs --image_size")
FIRST = When(
    lambda c: not (c.nonIID and c.dirichlet),
    "the default --dirichlet has priority (add --no-dirichlet, or use --partition preference)",
)
PREFERENCE = When(
    lambda c: c.partition_kind == "preference",
    "it needs --nonIID without --dirichlet (--max_train limits all training samples)",
)
DIRICHLET = When(lambda c: c.partition_kind == "dirichlet", "it needs --partition dirichlet")
SKEWED = When(
    lambda c: c.partition_kind.startswith("dirichlet") or (PREFERENCE.counts(c) and c.concentration == c.alpha),
    "it needs --partition dirichlet, or a new run with --partition preference",
)
VAL = "val"  # the word by which the given validation and test sets count as checked


@flag_group("data")
class FileFlags:
    """What readers of published data sets and of images are asked."""

    download: bool = flag(
        False, help="download the data set if its files are missing", changes_results=False, marks="own job",
        when=DOWNLOADED,
    )
    image_size: int | None = flag(
        None, help="resize images to N x N pixels (default: keep their size; if their sizes differ, use the input size "
        "of the pretrained network). A fine-tuning enlarges small images batch by batch, by default to 128 pixels",
        check=PIXELS,
    )
    image_fit: str | None = flag(
        None, help="with --image_size: how an image becomes square. 'crop' cuts off its ends, 'pad' adds black bars, "
        "and 'stretch' distorts it (default: stretch)", choices=("crop", "pad", "stretch"), when=RESIZED,
    )


@flag_group("data", when=SERIES)
class WindowFlags:
    """The samples of time series."""

    history: int = flag(14, help="for time series: number of past time steps that the network sees", check=POSITIVE)
    horizon: int = flag(3, help="for time series: number of future time steps to forecast", check=POSITIVE)


@flag_group("data", when=OWN_SERIES)
class SeriesTableFlags:
    """How tables of time series are read."""

    target_column: str | None = flag(
        None, help="for time series: column to forecast (default: the first numeric column)", metavar="NAME",
    )
    sites: str | None = flag(
        None, help="for time series: how the data are divided into sites, each with its own series. 'files' makes each "
        "file a site, and 'columns' makes each column a site. NAME is a column that holds the site of each row "
        "(default: detected)", metavar="files|columns|NAME",
    )


@flag_group("data", when=CELLS)
class NotationFlags:
    """What cells mean that can be read in two ways."""

    date_order: str | None = flag(
        None, help="for tables and time series: order of year (y), month (m) and day (d) in dates such as 03/04/05 "
        "(default: detected)", choices=("ymd", "dmy", "mdy"),
    )
    decimal_mark: str | None = flag(
        None, help="for tables and time series: the decimal mark. With 'point', 1.234 is a fraction; with 'comma', it "
        "means 1234 (default: detected)", choices=("point", "comma"),
    )
    find_missing: bool = flag(
        True, help="for tables and time series: treat a code such as -999 or 9999 as missing if it is far from all "
        "other numbers of its column",
    )


@flag_group("data", when=SOUND)
class AudioFlags:
    """How audio clips are read."""

    sample_rate: int = flag(
        AtLeastInt(8000), help="for audio: convert all clips to this sampling rate, in Hz. Frequencies above half of "
        "this rate are lost. The default rises to the rate of the files", check=HERTZ,
    )


@flag_group("data", when=TEXT)
class TextFlags:
    """How texts are read and become tokens."""

    tokenizer: str = flag(
        "bytes", help="for texts: how a text is divided into tokens. 'bytes' uses single bytes, and 'bpe' learns word "
        "pieces from the training texts. hf:NAME uses the tokenizer of that network, and is the default with --model "
        "hf:NAME. FILE is a tokenizer.json", metavar="bytes|bpe|hf:NAME|FILE", marks="file",
    )
    vocabulary: int = flag(
        1024, help="with --tokenizer bpe: number of different tokens", check=VOCABULARY, when=only("tokenizer", "bpe"),
    )
    context: int = flag(
        AtLeastInt(256), help="for texts: number of tokens per sample. A longer text is cut off or, with --model gpt, "
        "divided into several samples. A classifier's default rises until 95 %% of the texts are whole, up to 1,024 "
        "tokens or about 512 for hf:NAME. A sentence encoder's default is the length that it states, up to 512",
        check=POSITIVE,
    )
    text_column: str | None = flag(
        None, help="for texts: column that holds the texts (default: a column with a name such as text)",
        metavar="NAME",
    )


@flag_group("data")
class ColumnFlags:
    """Which columns of a table hold labels and owners."""

    label_column: str | None = flag(
        None, help="column that holds the labels: the classes or regression targets to predict (default: a column with "
        "a name such as label). For multi-label targets, give several columns of 1 and 0 as NAME,NAME", metavar="NAME",
        when=LABELLED,
    )
    owner_column: str | None = flag(
        None, help="column of a table or of manifest.csv, or array of a .npz file, that names the owner of each "
        "sample, such as its author. Each owner becomes a worker (default for texts with --partition natural: a column "
        "with a name such as owner or author)", metavar="NAME", when=ARRAY_FILE,
    )


@flag_group("data", when=TABLE_OR_TEXT)
class TargetFlags:
    """What the column of labels holds."""

    label_kind: str | None = flag(
        None, help="for tables and texts: the task. 'classes' means classification, and 'value' means regression "
        "(default: regression if the labels have fractions or more than 20 different numbers)",
        choices=("classes", "value"),
    )


@flag_group("data")
class DescriptionFlags:
    """What replaces the guesses about the columns of a table."""

    columns: str | None = flag(
        None, help="for tables: CSV file that sets the kind and the notation of each column, such as an edited copy of "
        "a run's columns.csv", metavar="FILE", marks="file", when=TABLE,
    )
    ignore_columns: tuple[str, ...] = flag(
        (), help="for tables and texts: columns to leave out", when=TABLE_OR_TEXT
    )
    recorded_reading: tuple[str, ...] = flag(
        (), help="the guesses of the older version that began a run. The program sets this, so that the run keeps "
        "its columns, its split and its class weights", changes_results=False, marks="job",
    )
    category_columns: tuple[str, ...] = flag(
        (), help="for tables: columns to read as categories even if they hold numbers, such as postal codes",
        when=TABLE,
    )
    group_column: str | None = flag(
        None, help="column, or array of a .npz file, that identifies a person or another group of samples. The samples "
        "of a group stay together when the test and validation sets are drawn", metavar="NAME", when=GROUPED,
    )
    missing_values: tuple[str, ...] = flag(
        (), help="for tables: cell contents that mean a missing value. They replace the usual list (?, NA, NaN, null "
        "and similar). With '', only empty cells are missing. For texts it applies to the labels",
        when=TABLE_OR_TEXT,
    )


@flag_group("data")
class LeakFlags:
    """Hold the flag that keeps the held-out samples apart from the training."""

    separate_tests: bool = flag(
        True, help="do not train on exact copies of test and validation samples, and keep the images, clips or texts "
        "of one person on one side of a drawn split",
        when=When(lambda c: not is_published_data(c.dataset_name) and not SERIES.counts(c), ARRAY_FILE.needs),
    )


class ReaderFlags(
    FileFlags, WindowFlags, SeriesTableFlags, NotationFlags, AudioFlags, TextFlags, ColumnFlags, TargetFlags,
    DescriptionFlags, LeakFlags,
):  # fmt: skip
    """What readers get as ``ReadOptions``: a flag of these groups reaches them under its name."""


@flag_group("data")
class CorruptionFlags:
    """Data that are made bad on purpose."""

    flip_labels: float = flag(
        0.0, help="share of the training samples that get a wrong label on purpose, to test whether these samples are "
        "found", check=BELOW_ONE,
    )
    flip_kind: str = flag(
        "random", help="which labels --flip_labels makes wrong. 'random' gives any sample any other class. 'pairs' "
        "puts all flips on a third of the classes, each towards one other class", choices=("random", "pairs"),
        when=When(lambda c: c.flip_labels > 0, "it needs --flip_labels"),
    )
    worker_flips: tuple[float, ...] = flag(
        (), help="like --flip_labels, with one share for each worker, as in 0 0 0.1 0.2", check=NOT_ABOVE_ONE,
    )
    bad_data: str | None = flag(
        None, help="corrupt the training data of COUNT workers on purpose, as in 2:label_flip (wrong labels) or "
        "2:noise (images of random noise)", metavar="COUNT:KIND",
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        check_one_per_worker(self, "worker_flips")


def check_one_per_worker(config: Any, name: str) -> None:
    """Raise :class:`UsageError` where a flag that has a number for each worker has more or fewer."""
    given, wanted = len(getattr(config, name)), config.num_workers
    if given and wanted is not None and given != wanted:
        raise UsageError(f"{name_flag(name)} has {given} numbers for {wanted} workers: give one per worker.")
