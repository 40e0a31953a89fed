"""The flags of the data: what is read and how, which samples are used, and how they are dealt out to the workers."""

from __future__ import annotations

from typing import Any

from decentralized.utils.config.conditions import only
from decentralized.utils.config.fields import (
    BELOW_ONE,
    FRACTION,
    HERTZ,
    NOT_ABOVE_ONE,
    NOT_NEGATIVE,
    PIXELS,
    POSITIVE,
    VOCABULARY,
    When,
    flag,
    flag_group,
)
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.registry import DATASETS, PARTITIONS, get_reader_name, is_table_data

AT_HAND = ("digits", "air")
WITH_FOLDER = When(lambda c: c.dataset_name not in AT_HAND, "{dataset_name} is installed with the project")
DOWNLOADED = When(
    lambda c: c.dataset_name not in (*AT_HAND, "elpv", "imagefolder", "audiofolder", "timeseries", "text", "table"),
    "--dataset_name {dataset_name} is not downloaded",
)
SERIES = When(lambda c: get_reader_name(c.dataset_name) in ("air", "timeseries"), "it applies to time series")
OWN_SERIES = When(lambda c: get_reader_name(c.dataset_name) == "timeseries", "it needs --dataset_name timeseries")
TEXT = When(lambda c: get_reader_name(c.dataset_name) == "text", "it applies to texts")
TABLE = When(lambda c: is_table_data(c.dataset_name), "it applies to tables")
DESCRIBED = When(lambda c: c.rules_in_force.has_described_columns, "the run follows an older format (add --rules 8)")
CELLS = When(lambda c: TABLE.counts(c) or OWN_SERIES.counts(c), "it applies to your own tables and time series")
TABLE_OR_TEXT = When(lambda c: TABLE.counts(c) or TEXT.counts(c), "it applies to tables and texts")
LABELLED = When(
    lambda c: TABLE_OR_TEXT.counts(c) or get_reader_name(c.dataset_name) in ("imagefolder", "audiofolder"),
    "it applies to your own labelled data",
)
SOUND = When(lambda c: get_reader_name(c.dataset_name) == "audiofolder", "it applies to audio")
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
SKEWED = When(lambda c: c.partition_kind.startswith("dirichlet"), "it needs --partition dirichlet")


@flag_group("data")
class FileFlags:
    """What readers of published data sets and of images are asked."""

    download: bool = flag(
        False, help="download the data set if its files are missing", changes_results=False, marks="own job",
        common=True, when=DOWNLOADED,
    )
    image_size: int | None = flag(
        None, help="resize images to N x N pixels (default: keep their size; if their sizes differ, use the input size "
        "of the pretrained network)", check=PIXELS, common=True,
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
    find_missing: bool = flag(
        True, help="for time series: treat a number as missing if it occurs often and is far from all other numbers, "
        "such as -200 or 9999",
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


@flag_group("data", when=SOUND)
class AudioFlags:
    """How audio clips are read."""

    sample_rate: int = flag(
        8000, help="for audio: convert all clips to this sampling rate, in Hz. Frequencies above half of this rate are "
        "lost", check=HERTZ,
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
        256, help="for texts: number of tokens per sample. A longer text is cut off or, with --model gpt, divided into "
        "several samples", check=POSITIVE,
    )
    text_column: str | None = flag(
        None, help="for texts: column that holds the texts (default: a column with a name such as text)",
        metavar="NAME",
    )


@flag_group("data", when=LABELLED)
class ColumnFlags:
    """Which columns of a table hold labels and owners."""

    label_column: str | None = flag(
        None, help="column that holds the labels: the classes or regression targets to predict (default: a column with "
        "a name such as label). For multi-label targets, give several columns of 1 and 0 as NAME,NAME", metavar="NAME",
        common=True,
    )
    owner_column: str | None = flag(
        None, help="column of a table or of manifest.csv that names the owner of each sample, such as its author. Each "
        "owner becomes a worker (default for texts with --partition natural: a column with a name such as owner or "
        "author)", metavar="NAME", common=True,
    )


@flag_group("data", when=TABLE_OR_TEXT)
class TargetFlags:
    """What the column of labels holds."""

    label_kind: str | None = flag(
        None, help="for tables and texts: the task. 'classes' means classification, and 'value' means regression "
        "(default: regression if the labels have fractions or more than 20 different numbers)",
        choices=("classes", "value"), when=DESCRIBED,
    )


@flag_group("data", when=TABLE)
class DescriptionFlags:
    """What replaces the guesses about the columns of a table."""

    columns: str | None = flag(
        None, help="for tables: CSV file that sets the kind and the notation of each column, such as an edited copy of "
        "a run's columns.csv", metavar="FILE", marks="file", when=DESCRIBED,
    )
    ignore_columns: tuple[str, ...] = flag((), help="for tables: columns to leave out", when=DESCRIBED)
    category_columns: tuple[str, ...] = flag(
        (), help="for tables: columns to read as categories even if they hold numbers, such as postal codes",
        when=DESCRIBED,
    )
    group_column: str | None = flag(
        None, help="for tables: column that identifies a person or another group of rows. The rows of a group stay "
        "together when the test and validation sets are drawn", metavar="NAME", when=DESCRIBED,
    )
    missing_values: tuple[str, ...] = flag(
        (), help="for tables: cell contents that mean a missing value. They replace the usual list (?, NA, NaN, null "
        "and similar). With '', only empty cells are missing", when=DESCRIBED,
    )


class ReaderFlags(
    FileFlags, WindowFlags, SeriesTableFlags, NotationFlags, AudioFlags, TextFlags, ColumnFlags, TargetFlags,
    DescriptionFlags,
):  # fmt: skip
    """What readers get as ``ReadOptions``: a flag of these groups reaches them under its name."""


@flag_group("data")
class SampleFlags:
    """The data set, and which of its samples are trained on."""

    dataset_name: str = flag(
        "digits", help="data set to train on. 'imagefolder', 'audiofolder', 'timeseries', 'text' and 'table' read your "
        "own files from --dataset_path. If you give only --dataset_path, the kind of data is detected",
        choices=DATASETS, marks="named", common=True,
    )
    dataset_path: str | None = flag(
        None, help="folder or file that holds the data (default: ./datasets/NAME)", changes_results=False,
        metavar="FOLDER", marks="own job", common=True, when=WITH_FOLDER,
    )
    sound_seconds: float = flag(
        3.0, help="for audio: use only the first X seconds of every clip", check=POSITIVE, when=SOUND,
    )
    val_fraction: float = flag(
        0.1, help="share of the training data that is held out for validation, stratified by class", check=FRACTION,
    )
    max_train: int | None = flag(
        None, help="train on only N samples, stratified by class. The validation set keeps its size", check=POSITIVE,
        common=True,
    )
    augment: str = flag(
        "auto", help="data augmentation during training. Images take 'crop' (a random crop), 'flip' (a horizontal "
        "flip) or 'crop_flip', and sequences take 'noise' or 'mask'. 'auto' means 'crop_flip' for colour photographs "
        "('flip' with --model cnn_quick), and 'none' otherwise",
        choices=("auto", "none", "crop", "flip", "crop_flip", "noise", "mask"),
    )
    scale: bool = flag(
        True, help="standardize the inputs. With --no-scale, the network gets the inputs unchanged, and the pixels of "
        "image files range from 0 to 1",
    )
    drop_samples: str | None = flag(
        None, help="file with the ids of training samples whose loss gets the weight 0. The batches and everything "
        "else stay the same", metavar="FILE", marks="file",
    )
    keep_samples: str | None = flag(
        None, help="file with the ids of the only samples to train on. The number of training steps stays the same",
        metavar="FILE", marks="file",
    )
    new_labels: str | None = flag(
        None, help="file with new labels for training samples. Each line has a sample id, followed by a class number, "
        "by multi-label targets or by regression targets", metavar="FILE", marks="file",
    )
    corrections: str | None = flag(
        None, help="CSV file that changes labels or leaves samples out, in the training, validation and test sets. Use "
        "the corrections.csv that you saved from the report, or a run's label_check.csv", metavar="FILE", marks="file",
    )


@flag_group("data")
class CorruptionFlags:
    """Data that are made bad on purpose."""

    flip_labels: float = flag(
        0.0, help="share of the training samples that get a wrong label on purpose, to test whether these samples are "
        "found", check=BELOW_ONE,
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


@flag_group("partition")
class PartitionFlags:
    """Which partition deals out the training samples."""

    dirichlet: bool | None = flag(
        None, help="the same as --partition dirichlet, which is the default. --no-dirichlet gives an IID partition, "
        "unless you add --nonIID", marks="named",
    )
    nonIID: bool | None = flag(
        None, help="the same as --partition preference: each worker draws its own class proportions, and all workers "
        "get the same number of samples. --no-nonIID gives an IID partition", marks="named", when=FIRST,
    )
    partition: str | None = flag(
        None, help="how the training samples are divided among the workers. 'dirichlet' (the default) gives each "
        "worker a different class mix, set by --alpha, and 'dirichlet_equal' does so with equal sizes. With "
        "'preference', each worker draws its own class mix. 'shards' gives each worker a few classes. 'iid' divides at "
        "random, and 'sizes' does so in the proportions of --sizes. 'natural' makes each owner a worker",
        choices=PARTITIONS, marks="named", common=True,
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        for name, kind in (("dirichlet", "dirichlet"), ("nonIID", "preference")):
            asked = getattr(self, name)
            if asked and self.partition not in (None, kind):
                raise UsageError(f"{name_flag(name)} contradicts --partition {self.partition}: remove one of them.")
            if asked is False and self.partition == kind:
                switch = name_flag(f"no-{name}")
                raise UsageError(f"{switch} contradicts --partition {kind}, which it turns off: remove one of them.")


@flag_group("partition")
class ShardFlags:
    """The options of partitions: each gets all of them by name."""

    alpha: float = flag(
        0.8, help="with --partition dirichlet: concentration of the Dirichlet distribution. The smaller it is, the "
        "more the workers' classes differ", check=POSITIVE, marks="named", common=True, when=SKEWED,
    )
    min_shard: int = flag(
        10, help="with --partition dirichlet: smallest number of samples that a worker gets. For small tables, the "
        "default is lower", check=NOT_NEGATIVE, when=DIRICHLET,
    )
    self_balancing: bool = flag(
        False, help="with --partition dirichlet: make the workers' shards more equal in size. A worker that already "
        "has more than an equal share of the samples gets nothing of the remaining classes", when=DIRICHLET,
    )
    node_datasize: int | None = flag(
        None, help="with --nonIID: number of samples per worker (default: all samples, in equal parts)", check=POSITIVE,
        when=PREFERENCE,
    )
    sizes: tuple[float, ...] = flag(
        (), help="with --partition sizes: relative number of samples of each worker, as in 1 2 4", check=POSITIVE,
        when=only("partition", "sizes"),
    )
    shards_per_worker: int = flag(
        2, help="with --partition shards: the samples are sorted by label and cut into pieces, and each worker gets N "
        "pieces. N is roughly the number of classes per worker", check=POSITIVE, marks="named",
        when=only("partition", "shards"),
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.partition == "sizes" and not self.sizes:
            raise UsageError(
                "--partition sizes needs --sizes with the relative size of each worker, as in --sizes 1 2 4."
            )
        if self.partition == "sizes":
            check_one_per_worker(self, "sizes")


class DataFlags(ReaderFlags, SampleFlags, CorruptionFlags, PartitionFlags, ShardFlags):
    """All groups of this file."""


def check_one_per_worker(config: Any, name: str) -> None:
    """Raise :class:`UsageError` where a flag that has a number for each worker has more or fewer."""
    given, wanted = len(getattr(config, name)), config.num_workers
    if given and wanted is not None and given != wanted:
        raise UsageError(f"{name_flag(name)} has {given} numbers for {wanted} workers: give one per worker.")
