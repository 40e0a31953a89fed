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
        None, help="resize images to N x N pixels (default: unchanged; if their sizes differ, the input size of a "
        "pretrained network)", check=PIXELS, common=True,
    )
    image_fit: str | None = flag(
        None, help="--image_size: how images that are not square become square: cut off their ends (crop), add black "
        "bars (pad) or stretch them (stretch; default)", choices=("crop", "pad", "stretch"), when=RESIZED,
    )


@flag_group("data", when=SERIES)
class WindowFlags:
    """The samples of time series."""

    history: int = flag(14, help="time series: length of the input, in time steps", check=POSITIVE)
    horizon: int = flag(3, help="time series: number of time steps to forecast", check=POSITIVE)


@flag_group("data", when=OWN_SERIES)
class SeriesTableFlags:
    """How tables of time series are read."""

    target_column: str | None = flag(
        None, help="timeseries: column to forecast (default: the first numeric one)", metavar="NAME",
    )
    sites: str | None = flag(
        None, help="timeseries: what a site is: a file, a column, or a value in the column NAME (default: detected)",
        metavar="files|columns|NAME",
    )
    find_missing: bool = flag(
        True, help="timeseries: treat a value that is far from all others and occurs often (-200, 9999) as missing",
    )


@flag_group("data", when=CELLS)
class NotationFlags:
    """What cells mean that can be read in two ways."""

    date_order: str | None = flag(
        None, help="table, timeseries: order of day, month and year in dates like 03/04/05 (default: detected)",
        choices=("ymd", "dmy", "mdy"),
    )
    decimal_mark: str | None = flag(
        None, help="table, timeseries: decimal mark, which decides whether 1.234 is a fraction or thousands "
        "(default: detected)", choices=("point", "comma"),
    )


@flag_group("data", when=SOUND)
class AudioFlags:
    """How audio clips are read."""

    sample_rate: int = flag(
        8000, help="audio: sampling rate in Hz to which clips are converted; frequencies above half of it are lost",
        check=HERTZ,
    )


@flag_group("data", when=TEXT)
class TextFlags:
    """How texts are read and become tokens."""

    tokenizer: str = flag(
        "bytes", help="text: tokens are bytes, pieces of words learned from the training texts (bpe), those of a "
        "network (the default for hf:NAME), or those of a tokenizer.json FILE", metavar="bytes|bpe|hf:NAME|FILE",
        marks="file",
    )
    vocabulary: int = flag(
        1024, help="--tokenizer bpe: number of tokens", check=VOCABULARY, when=only("tokenizer", "bpe"),
    )
    context: int = flag(
        256, help="text: number of tokens per sample; longer texts are cut, or divided with --model gpt",
        check=POSITIVE,
    )
    text_column: str | None = flag(None, help="text: column with the texts (default: text, or similar)", metavar="NAME")


@flag_group("data", when=LABELLED)
class ColumnFlags:
    """Which columns of a table hold labels and owners."""

    label_column: str | None = flag(
        None, help="column of a table with the labels of texts or files, or with what is predicted from the other "
        "columns (default: label, or similar); NAME,NAME: several columns of 1 and 0", metavar="NAME", common=True,
    )
    owner_column: str | None = flag(
        None, help="column of a table or a manifest.csv with the owner of each sample, such as an author or a "
        "hospital, which becomes a worker (default for texts: owner, author, or similar, with --partition natural)",
        metavar="NAME", common=True,
    )


@flag_group("data", when=TABLE_OR_TEXT)
class TargetFlags:
    """What the column of labels holds."""

    label_kind: str | None = flag(
        None, help="table, text: whether the label column has classes to predict, or a value (default: a value where "
        "there are fractions or over 20 numbers)", choices=("classes", "value"), when=DESCRIBED,
    )


@flag_group("data", when=TABLE)
class DescriptionFlags:
    """What replaces the guesses about the columns of a table."""

    columns: str | None = flag(
        None, help="table: file that says the kind and the notation of columns, such as an edited columns.csv of a run",
        metavar="FILE", marks="file", when=DESCRIBED,
    )
    ignore_columns: tuple[str, ...] = flag((), help="table: columns to leave out", when=DESCRIBED)
    category_columns: tuple[str, ...] = flag(
        (), help="table: columns of categories, such as postal codes", when=DESCRIBED,
    )
    group_column: str | None = flag(
        None, help="table: column that names a person or the like, whose rows stay together when test and validation "
        "rows are drawn", metavar="NAME", when=DESCRIBED,
    )
    missing_values: tuple[str, ...] = flag(
        (), help="table: what stands for a missing value, instead of ?, NA, NaN, null and the like ('': only empty "
        "cells)", when=DESCRIBED,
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
        "digits", help="data set; imagefolder, audiofolder, timeseries, text and table read your own files (default "
        "with --dataset_path: detected from the files)", choices=DATASETS, marks="named", common=True,
    )
    dataset_path: str | None = flag(
        None, help="folder with the files of the data set, or one file (default: ./datasets/NAME)",
        changes_results=False, metavar="FOLDER", marks="own job", common=True, when=WITH_FOLDER,
    )
    sound_seconds: float = flag(3.0, help="audio: use the first X seconds of every clip", check=POSITIVE, when=SOUND)
    val_fraction: float = flag(
        0.1, help="share of the training data held out for validation, stratified by class", check=FRACTION,
    )
    max_train: int | None = flag(
        None, help="train on N samples only, stratified by class (the validation set keeps its size)", check=POSITIVE,
        common=True,
    )
    augment: str = flag(
        "auto", help="augmentation of training samples: crop or crop_flip for images, noise or mask for sequences "
        "(auto: crop_flip for colour photographs, otherwise none)",
        choices=("auto", "none", "crop", "crop_flip", "noise", "mask"),
    )
    scale: bool = flag(
        True, help="standardize the inputs; with --no-scale the network gets them unchanged, and the pixels of image "
        "files from 0 to 1",
    )
    drop_samples: str | None = flag(
        None, help="file with ids of samples whose loss gets weight 0; batches and everything else stay the same",
        metavar="FILE", marks="file",
    )
    keep_samples: str | None = flag(
        None, help="file with ids of the samples to train on; the number of steps stays the same", metavar="FILE",
        marks="file",
    )
    new_labels: str | None = flag(
        None, help="file with labels that replace those of training samples; a line has the id of a sample, then the "
        "number of its class, its findings or its values", metavar="FILE", marks="file",
    )
    corrections: str | None = flag(
        None, help="CSV file that changes labels or leaves samples out, in all parts of the data: the one that the "
        "report saves after check_labels, or a label_check.csv", metavar="FILE", marks="file",
    )


@flag_group("data")
class CorruptionFlags:
    """Data that are made bad on purpose."""

    flip_labels: float = flag(
        0.0, help="share of the training samples that get a wrong label, to test whether scores find them",
        check=BELOW_ONE,
    )
    worker_flips: tuple[float, ...] = flag(
        (), help="share of the training samples with a wrong label, for each worker, as in 0 0 0.1 0.2",
        check=NOT_ABOVE_ONE,
    )
    bad_data: str | None = flag(
        None, help="corrupt the training data of COUNT workers, as in 2:label_flip (wrong labels) or 2:noise (images "
        "of noise)", metavar="COUNT:KIND",
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        check_one_per_worker(self, "worker_flips")


@flag_group("partition")
class PartitionFlags:
    """Which partition deals out the training samples."""

    dirichlet: bool | None = flag(
        None, help="split each class over the workers in proportions drawn from Dirichlet(alpha) (default)",
        marks="named",
    )
    nonIID: bool | None = flag(
        None, help="each worker draws its own class proportions, and all get the same number of samples; --no-nonIID: "
        "IID split", marks="named", when=FIRST,
    )
    partition: str | None = flag(
        None, help="how training samples are split over the workers (preference: --nonIID; natural: one worker per "
        "owner of data)", choices=PARTITIONS, marks="named", common=True,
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
        0.8, help="--partition dirichlet: concentration; smaller values mean more label skew", check=POSITIVE,
        marks="named", common=True, when=SKEWED,
    )
    min_shard: int = flag(
        10, help="--partition dirichlet: minimum number of samples per worker; for small tables the default is lower",
        check=NOT_NEGATIVE, when=DIRICHLET,
    )
    self_balancing: bool = flag(
        False, help="--partition dirichlet: balance the sizes of shards: a worker with more than an equal share of "
        "all samples gets none of the remaining classes", when=DIRICHLET,
    )
    node_datasize: int | None = flag(
        None, help="--nonIID: number of samples per worker (default: all samples, in equal parts)", check=POSITIVE,
        when=PREFERENCE,
    )
    sizes: tuple[float, ...] = flag(
        (), help="--partition sizes: relative number of samples of each worker, as in 1 2 4", check=POSITIVE,
        when=only("partition", "sizes"),
    )
    shards_per_worker: int = flag(
        2, help="--partition shards: pieces of the label-sorted data per worker, which is roughly its number of "
        "classes", check=POSITIVE, marks="named", when=only("partition", "shards"),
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
