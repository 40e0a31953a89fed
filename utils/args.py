"""The flags of the experiment, and ``Config``, which holds all settings of a run. Read next: data/dataset_loader.py.

A flag is a field with its default, its help and its check. ``when`` says under which other settings it has an effect.
``Config`` derives from the groups of flags, so it stands below them.

- utils/config/pruning_flags.py has the flags of main_pruned.py, such as --pruning_algorithm and --train_ratio.
- The other files of utils/config/ have rarer flags, and parser.py turns all fields into argparse's arguments.
- Some networks and data have other defaults. utils/config/defaults.py has all of them.
"""

from __future__ import annotations

import dataclasses
import os
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, ClassVar

from decentralized.utils import registry
from decentralized.utils.config import InOrder, algorithm_flags, data_flags
from decentralized.utils.config.augmentation import may_augment_photos
from decentralized.utils.config.conditions import EXCHANGED, MAY_RETURN, SEVERAL, STEPS, only
from decentralized.utils.config.fields import (
    BELOW_ONE,
    CONCENTRATION,
    FRACTION,
    LEARNING,
    NOT_NEGATIVE,
    POSITIVE,
    SHARE,
    AtLeastFloat,
    When,
    check_fields,
    check_groups,
    flag,
    flag_group,
)
from decentralized.utils.config.network_flags import PipelineFlags, SizeFlags, SplitFlags
from decentralized.utils.config.network_kinds import QUICK_NETWORKS, is_new_squeezenet
from decentralized.utils.config.run_flags import RunFlags
from decentralized.utils.config.skew_flags import SkewFlags
from decentralized.utils.config.training_flags import ADAM, DECAYS, LOSS, MULTISTEP, STOPS, PrivacyFlags
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.user_code import format_options


@flag_group("data")
class SampleFlags:
    """The data set, and which of its samples are trained on."""

    dataset_name: str = flag(
        "digits", help="data set to train on. 'imagefolder', 'audiofolder', 'timeseries', 'text', 'table' and 'arrays' "
        "read your own files from --dataset_path. If you give only --dataset_path, the kind of data is detected",
        choices=registry.DATASETS, marks="named",
    )
    dataset_path: str | None = flag(
        None, help="folder or file that holds the data (default: ./datasets/NAME)", changes_results=False,
        metavar="FOLDER", marks="own job", when=data_flags.WITH_FOLDER,
    )
    sound_seconds: float = flag(
        AtLeastFloat(3), help="for audio: use only the first X seconds of every clip. The default rises until 95 %% of "
        "the clips are whole, up to 30 seconds", check=POSITIVE, when=data_flags.SOUND,
    )
    val_fraction: float = flag(
        0.1, help="share of the training data that is held out for validation, stratified by class", check=FRACTION,
    )
    max_train: int | None = flag(
        None, help="train on only N samples, stratified by class. The validation set keeps its size", check=POSITIVE,
    )
    augment: str = flag(
        "auto", help="data augmentation during training. Images take 'crop' (a random crop), 'flip' (a horizontal "
        "flip), 'shift' (by up to two pixels), 'crop_flip' or 'shift_flip'. Sequences take 'noise' or "
        "'mask'. 'auto' means --photo_augment for colour photographs, and 'none' otherwise. It does not flip "
        "images if a class has a direction",
        choices=("auto", "none", "crop", "flip", "shift", "crop_flip", "shift_flip", "noise", "mask"),
    )
    photo_augment: str | None = flag(
        None, help="what --augment auto means for colour photographs. A run keeps its choice (default: shifts "
        "and flips for resnet_quick; 'flip' for fine-tuning, and below 20 epochs for cnn_quick, "
        "squeezenet_bn and ResNets; otherwise 'crop_flip')",
        choices=("none", "flip", "crop_flip", "shift_flip"),
        when=When(lambda c: may_augment_photos(vars(c)), "it applies where --augment auto augments photographs"),
    )
    scale: bool = flag(
        True, help="standardize the inputs. With --no-scale, the network gets the inputs unchanged, and the pixels of "
        "image files range from 0 to 1",
    )
    drop_samples: str | None = flag(
        None, help="file with the ids or sources of training samples to leave out. The number of training steps "
        "stays the same", metavar="FILE", marks="file",
    )
    keep_samples: str | None = flag(
        None, help="file with the ids or sources of the only samples to train on, such as kept_samples.txt or some "
        "rows of scores.csv. The number of training steps stays the same", metavar="FILE", marks="file",
    )
    soft_labels: str | None = flag(
        None, help="also learn the probabilities of a teacher, from a file that --distill has written", metavar="FILE",
        marks="file",
    )
    start_weights: str | None = flag(
        None, help="start all workers from a file that --stage2_from stage1 has written", metavar="FILE", marks="file",
    )
    new_labels: str | None = flag(
        None, help="file with new labels for training samples. Each line has a sample id, followed by a class number, "
        "by multi-label targets or by regression targets", metavar="FILE", marks="file",
    )
    corrections: str | None = flag(
        None, help="CSV file that changes labels or leaves samples out, in the training, validation and test sets. Use "
        "the corrections.csv that you saved from the report, or a run's label_check.csv", metavar="FILE", marks="file",
    )
    checked_labels: str | None = flag(
        None, help="trusted labels for a few samples. Give a column that is otherwise empty, or a CSV file with "
        "the columns source and checked, such as a run's to_check.csv. These samples become the validation and the "
        "test set, and correct the other labels. 'val' says that your own validation and test sets are trusted",
        metavar="COLUMN|FILE|val", marks="file",
    )


@flag_group("partition")
class PartitionFlags:
    """Which partition deals out the training samples."""

    dirichlet: bool | None = flag(
        None, help="the same as --partition dirichlet, which is the default. --no-dirichlet gives an IID partition, "
        "unless you add --nonIID", marks="named",
    )
    nonIID: bool | None = flag(
        None, help="the same as --partition preference: each worker draws its own class proportions, and all workers "
        "get the same number of samples. --no-nonIID gives an IID partition", marks="named", when=data_flags.FIRST,
    )
    partition: str | None = flag(
        None, help="how the training samples are divided among the workers. 'dirichlet' (the default) gives each "
        "worker a different class mix, set by --alpha, and 'dirichlet_equal' does so with equal sizes. With "
        "'preference', each worker draws its own class mix. 'shards' gives each worker a few classes. 'iid' divides at "
        "random, and 'sizes' does so in the proportions of --sizes. 'natural' makes each owner a worker",
        choices=registry.PARTITIONS, marks="named",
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
        0.8, help="concentration of the Dirichlet distribution of the partition. The smaller it is, the more the "
        "workers' classes differ", check=CONCENTRATION, marks="named", when=data_flags.SKEWED,
    )
    concentration: float = flag(
        0.5, help="what --partition preference uses. It follows --alpha, whose default is then 0.5", check=POSITIVE,
        when=data_flags.PREFERENCE,
    )
    min_shard: int = flag(
        10, help="with --partition dirichlet: smallest number of samples that a worker gets. For small tables, the "
        "default is lower", check=NOT_NEGATIVE, when=data_flags.DIRICHLET,
    )
    self_balancing: bool = flag(
        False, help="with --partition dirichlet: make the workers' shards more equal in size. A worker that already "
        "has more than an equal share of the samples gets nothing of the remaining classes", when=data_flags.DIRICHLET,
    )
    node_datasize: int | None = flag(
        None, help="with --nonIID: number of samples per worker (default: all samples, in equal parts)", check=POSITIVE,
        when=data_flags.PREFERENCE,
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
            data_flags.check_one_per_worker(self, "sizes")


@flag_group("network")
class ModelFlags:
    """The network and how it begins."""

    model: str = flag(
        "cnn", help="network to train. The default depends on the data (docs/manual/networks.md)",
        choices=registry.NETWORKS, marks="named",
    )
    pretrained: bool = flag(
        False, help="start from published weights, and normalize the inputs as these weights expect. This works for "
        "squeezenet, shufflenet, resnet18, resnet34, resnet50, densenet121, torchvision:NAME, timm:NAME and hf:NAME",
    )
    weights: str | None = flag(
        None, help="start from the weights in FILE, a state_dict saved with safetensors or torch.save. Layers whose "
        "shapes do not match are initialized at random", metavar="FILE", marks="file",
    )
    trainable: str = flag(
        "all", help="which parameters are trained. 'all' trains the whole network. 'head' trains only the last layer, "
        "on features that are computed once. 'lora' trains small low-rank matrices beside the frozen layers",
        choices=("all", "head", "lora"),
    )
    lora_rank: int = flag(
        8, help="with --trainable lora: rank of the trained matrices", check=POSITIVE, when=only("trainable", "lora"),
    )
    smooth_layers: bool = flag(
        False, help="make training smoother, so that influence scores are more reliable. This replaces ReLU with GELU "
        "and max-pooling with average pooling, and enlarges the initial weights before BatchNorm "
        "(docs/manual/influence.md)",
    )
    head_scale: float | None = flag(
        None, help="enlarge the inputs of the last layer by this factor, so that it learns faster (default: the square "
        "root of a tenth of the classes, but at least 1)", check=POSITIVE,
        when=When(
            lambda c: c.model in QUICK_NETWORKS or getattr(c, "model_B", None) in QUICK_NETWORKS,
            f"it needs one of the networks {', '.join(QUICK_NETWORKS)}",
        ),
    )
    mirrored_weights: bool = flag(
        False, help="start squeezenet from weights that make it nearly linear, so that it learns faster. Otherwise it "
        "starts as torchvision's does (default: on, where it can act)",
        when=When(lambda c: is_new_squeezenet(c) and not c.smooth_layers, "it needs squeezenet from random weights"),
    )
    init: str = flag(
        "common", help="initial parameters. With 'common', all workers start from the same parameters. With "
        "'per_worker', each worker draws its own", choices=("common", "per_worker"),
    )


@flag_group("graph")
class GraphFlags:
    """The workers, their graph, and when they average."""

    mode: str = flag(
        "ring", help="communication graph, which decides which workers are neighbours. 'all' connects every pair of "
        "workers, and 'file' reads the graph from --topology_file", choices=registry.TOPOLOGIES, marks="named",
        when=(algorithm_flags.GRAPH, SEVERAL),
    )
    topology_file: str | None = flag(
        None, help="with --mode file: file that holds the graph as an edge list or as a mixing matrix. Row i of the "
        "matrix has the weights with which worker i averages", metavar="FILE", marks="file",
        when=(algorithm_flags.GRAPH, SEVERAL, only("mode", "file")),
    )
    num_workers: int = flag(
        None, help="number of workers (default: 8, or one per owner with --partition natural)", check=POSITIVE,
        marks="named",
    )
    local_steps: int = flag(
        1, help="number of training steps that a worker makes before it averages with others (algorithms with a server "
        "use --local_epochs instead). The last round has only the steps that are left", check=POSITIVE,
        when=(algorithm_flags.IN_STEPS, STEPS),
    )
    final_average: bool = flag(
        False, help="after the last round, give every worker the average of all workers' models, regardless of the "
        "graph", when=(EXCHANGED, SEVERAL),
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.mode == "file" and not self.topology_file:
            raise UsageError("--mode file needs --topology_file FILE, an edge list or a matrix.")
        if self.final_average and self.order == "cta":
            raise UsageError(
                "--order cta adds the last steps after averaging, unlike --final_average: remove one of them."
            )


@flag_group("training", when=STEPS)
class StepFlags:
    """The local steps."""

    batch_size: int = flag(32, help="mean batch size of a worker", check=POSITIVE)
    lr: float = flag(0.05, help="learning rate", check=LEARNING)
    optimizer: str = flag(
        "sgd", help="optimizer that each worker uses; 'nesterov' is SGD with Nesterov momentum",
        choices=registry.OPTIMIZERS,
    )


@flag_group("training")
class OptimizerFlags:
    """The loss and the optimizer's constants."""

    momentum: float = flag(
        0.9, help="momentum of sgd and nesterov, or beta1 if you give --optimizer adam or adamw", check=BELOW_ONE,
        when=STEPS,
    )
    beta2: float = flag(
        0.999, help="with --optimizer adam or adamw: decay rate of the average of squared gradients", check=BELOW_ONE,
        when=ADAM,
    )
    eps: float = flag(
        1e-8, help="with --optimizer adam or adamw: small number that is added to the denominator of the update",
        check=POSITIVE, when=ADAM,
    )
    class_weights: str | None = flag(
        None, help="weight each sample's loss by the inverse frequency of its class in the training set, so that rare "
        "classes count as much as frequent classes", choices=("balanced",),
    )
    stage1_class_weights: tuple[float, ...] = flag(
        (), help="the weights that --class_weights has given the classes in stage 1. The program sets this, so that "
        "stage 2 keeps them", check=POSITIVE, changes_results=False, marks="job",
    )
    loss: str | None = flag(
        None, help="your own loss: a function (outputs, targets) that returns one loss per sample (default: "
        "cross-entropy, or the squared error for regression)", metavar="FILE.py:FUNCTION", check=LOSS,
    )
    wd: float = flag(5e-4, help="weight decay", check=NOT_NEGATIVE)

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.loss and registry.find_built_in(self.protocol) == "ridge":
            raise UsageError("--protocol ridge solves for the squared error: remove --loss, or use another algorithm.")


@flag_group("training")
class ScheduleFlags:
    """The length of a run, and the schedule of its learning rate."""

    epochs: float = flag(  # None until the data are read: training/core/data_split.py
        40,
        help="number of passes over the training data. For tables and the quick ResNets, the default depends on the "
        "size of the data",
        check=LEARNING, when=STEPS,
    )
    scheduler: str = flag(
        "cosine",
        help="learning rate schedule. 'cosine' and 'linear' fall to 0. 'multistep' multiplies the rate by "
        "--gamma at each of the --milestones, and 'exponential' does so after every epoch", choices=registry.SCHEDULERS,
        when=STEPS,
    )
    gamma: float = flag(
        0.1, help="factor that multiplies the learning rate at each milestone (--scheduler multistep) or after every "
        "epoch (--scheduler exponential, whose default ends at a hundredth of the rate)", check=SHARE, when=DECAYS,
    )
    warmup_step: int = flag(
        0,
        help="number of rounds at the start in which the learning rate rises linearly to --lr", check=NOT_NEGATIVE,
    )
    milestones: tuple[float, ...] = flag(
        (), help="with --scheduler multistep: epochs at which the learning rate is multiplied by --gamma (default: "
        "after 50 %% and 75 %% of the run)", check=POSITIVE, when=MULTISTEP,
    )
    restarts: tuple[float, ...] = flag(
        (), help="epochs at which the learning rate schedule starts again, as in 10 30 (SGDR). Continuing a run with "
        "--resume and more --epochs adds a restart", check=POSITIVE,
    )
    max_rounds: int | None = flag(
        None, help="stop after N rounds. The learning rate still follows the schedule of the full run", check=POSITIVE,
    )
    patience: int = flag(
        0, help="stop early after N epochs without a lower validation loss (0: never stop early). If a round or "
        "--eval_every is longer than an epoch, the run stops at the first evaluation after these N epochs",
        check=NOT_NEGATIVE,
    )
    min_delta: float = flag(
        0.0, help="with --patience: smallest decrease of the validation loss that counts as an improvement",
        check=NOT_NEGATIVE, when=STOPS,
    )
    keep_best: bool = flag(
        False, help="train all epochs, then return to the round with the lowest validation loss after the first "
        "quarter, if the last round is clearly worse (default: on for a table without --epochs or --patience)",
        when=(STEPS, MAY_RETURN),
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if list(self.milestones) != sorted(self.milestones):
            raise UsageError("--milestones must be epochs in increasing order.")
        if any(a >= b for a, b in pairwise([*self.restarts, self.epochs])):
            raise UsageError("--restarts must be epochs in increasing order, below --epochs.")


@dataclass(frozen=True)
class Config(
    RunFlags,
    StepFlags, SkewFlags, OptimizerFlags, ScheduleFlags, PrivacyFlags,
    algorithm_flags.ProtocolFlags, algorithm_flags.ChocoFlags, algorithm_flags.DiLoCoFlags, algorithm_flags.ServerFlags,
    algorithm_flags.AsyncFlags, algorithm_flags.ChainFlags, GraphFlags, algorithm_flags.ShapeFlags,
    algorithm_flags.FaultFlags, algorithm_flags.ClockFlags, algorithm_flags.OptionFlags,
    ModelFlags, SizeFlags, SplitFlags, PipelineFlags,
    data_flags.ReaderFlags, SampleFlags, data_flags.CorruptionFlags, PartitionFlags, ShardFlags,
    InOrder,
):  # fmt: skip
    """Hold every setting of a run as a field, such as ``config.lr``. config.json stores it, and ``--config`` reads it.
    """

    application: ClassVar[str] = ""  # the folder of its results within a run, such as valuation

    def __post_init__(self) -> None:
        if self.num_workers is None and self.partition != "natural":
            object.__setattr__(self, "num_workers", 8)
        object.__setattr__(self, "dataset_name", registry.spell_dataset(str(self.dataset_name)))
        object.__setattr__(self, "mode", registry.spell_graph(self.mode))
        object.__setattr__(self, "option", format_options(self.option or ()))
        check_fields(self)
        if self.local_epochs == int(self.local_epochs):  # as runs recorded it when it was a whole number
            object.__setattr__(self, "local_epochs", int(self.local_epochs))
        self.check()

    def check(self) -> None:
        """Raise :class:`UsageError` of settings that do not go together."""
        check_groups(self)

    @property
    def data_seed(self) -> int:
        """Return the seed of the split, the shards and all else that a training finds as given."""
        return self.seed if self.split_seed is None else self.split_seed

    @property
    def partition_kind(self) -> str:
        """The partition that --partition, --dirichlet and --nonIID ask for together."""
        if self.partition:
            return self.partition
        if self.dirichlet or (self.dirichlet is None and self.nonIID is None):
            return "dirichlet"
        return "preference" if self.nonIID else "iid"

    @property
    def has_bfloat16_features(self) -> bool:
        """Return whether frozen networks and the final model compute their features in bfloat16."""
        return self.amp and self.dtype == "float32"

    @property
    def ends_at_best(self) -> bool:
        """Return whether ``--keep_best`` acts. A record may have it beside new flags that exclude it."""
        return self.keep_best and STEPS.counts(self) and MAY_RETURN.counts(self)

    @property
    def may_have_idle_workers(self) -> bool:
        """Return whether a worker may keep no samples. It then takes no step, but still averages."""
        needs_samples = self.finetune or self.personal or self.dp_noise is not None or self.stages > 1 or self.ledger
        return self.protocol == "gossip" and not needs_samples

    @property
    def has_checked_sheet(self) -> bool:
        """Return whether ``--checked_labels`` names a file, and not a column or the validation set."""
        return bool(self.checked_labels) and os.path.isfile(str(self.checked_labels))

    def check_distillation(self, flag: str) -> None:
        """Refuse the settings that cannot learn from a teacher."""
        obstacles = {
            "--dp_noise, whose guarantee would not cover the teacher": self.dp_noise is not None,
            "--loss, since it has its own loss": self.loss,
            "--protocol ridge, which has its own loss": self.protocol == "ridge",
            "--protocol local, which has no averaged model": self.protocol == "local" and flag == "--distill",
            "--wrong_labels, since the teacher has learned the wrong labels": getattr(self, "wrong_labels", None),
        }
        for obstacle in filter(obstacles.get, obstacles):
            raise UsageError(f"{flag} cannot be combined with {obstacle}: remove one of them.")

    def training(self) -> Config:
        """Return the configuration of the runs that are trained; an application has flags of its own beside it."""
        return self

    def plain(self, **changes: Any) -> Config:
        """Return the flags of main.py that this configuration has, with changes."""
        return Config(**{f.name: getattr(self, f.name) for f in dataclasses.fields(Config)} | changes)

    def to_json(self) -> dict[str, Any]:
        """The fields as JSON-able values."""
        values = {f.name: getattr(self, f.name) for f in dataclasses.fields(self)}
        return {k: list(v) if isinstance(v, tuple) else v for k, v in values.items()}

    def changing_results(self) -> dict[str, Any]:
        """The fields that change the numbers of a run (what 'the same configuration' means)."""
        values = self.to_json()
        return {f.name: values[f.name] for f in dataclasses.fields(self) if f.metadata["changes_results"]}


def differences(a: dict[str, Any], b: dict[str, Any]) -> list[str]:
    """The names on which two ``changing_results()`` dictionaries differ; a name that one lacks counts only
    if the other is not at its default."""
    defaults = {f.name: f.default for f in dataclasses.fields(Config)}
    plain = {k: list(v) if isinstance(v, tuple) else v for k, v in defaults.items()}
    return [k for k in sorted({*a, *b}) if a.get(k, plain.get(k)) != b.get(k, plain.get(k))]
