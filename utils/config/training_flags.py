"""The command line and the configuration it makes: one line a flag.

Every flag is a field of a frozen dataclass, with its default, its group in ``--help``, its help and
its check. ``utils.config.parser.parse`` turns argv into the dataclass; ``--config FILE`` starts from a recorded run's
config.json. To add a flag, add a field; docs/manual/api.md, "Extend the project", names what else it may need.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from decentralized.utils.config import conditions as on
from decentralized.utils.config.defaults import RECIPES, find_defaults
from decentralized.utils.config.fields import (
    BELOW_ONE,
    BITS,
    FRACTION,
    HERTZ,
    NOT_ABOVE_ONE,
    NOT_NEGATIVE,
    PIXELS,
    POSITIVE,
    RULES,
    SEEDS,
    SHARE,
    VOCABULARY,
    check_fields,
    check_run_name,
    flag,
)
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import (
    AGGREGATIONS,
    CHAIN_ORDERS,
    COMPRESSIONS,
    DATASETS,
    ENGINES,
    NETWORKS,
    OPTIMIZERS,
    PARTITIONS,
    PROTOCOLS,
    SCHEDULERS,
    TOPOLOGIES,
    spell_dataset,
)
from decentralized.utils.stored.formats import FORMAT, Rules


@dataclass(frozen=True)
class Config:
    """Everything a run depends on. config.json holds it; ``--config`` replays it."""

    # data
    dataset_name: str = flag(
        "digits", "data", "data set; imagefolder, audiofolder, timeseries, text and table read your own files (default "
        "with --dataset_path: detected from the files)",
        choices=DATASETS, marks="named", common=True,
    )
    dataset_path: str | None = flag(
        None, "data", "folder with the files of the data set, or one file (default: "
        "./datasets/NAME)", changes_results=False,
        metavar="FOLDER", when=on.WITH_FOLDER, marks="own job", common=True,
    )
    image_size: int | None = flag(
        None, "data", "resize images to N x N pixels (default: unchanged)", check=PIXELS, common=True
    )
    image_fit: str | None = flag(
        None, "data", "--image_size: how images that are not square become square: cut off their ends (crop), add "
        "black bars (pad) or stretch them (stretch; default)", choices=("crop", "pad", "stretch"), when=on.RESIZED,
    )
    history: int = flag(14, "data", "time series: length of the input, in time steps", check=POSITIVE, when=on.SERIES)
    horizon: int = flag(3, "data", "time series: number of time steps to forecast", check=POSITIVE, when=on.SERIES)
    target_column: str | None = flag(
        None, "data", "timeseries: column to forecast (default: the first numeric one)", metavar="NAME",
        when=on.OWN_SERIES,
    )
    sites: str | None = flag(
        None, "data", "timeseries: what a site is: a file, a column, or a value in the column NAME (default: "
        "detected)", metavar="files|columns|NAME", when=on.OWN_SERIES,
    )
    date_order: str | None = flag(
        None, "data", "timeseries: order of day, month and year in dates like 03/04/05 (default: detected)",
        choices=("ymd", "dmy", "mdy"), when=on.OWN_SERIES,
    )
    decimal_mark: str | None = flag(
        None, "data", "timeseries: decimal mark, which decides whether 1.234 is a fraction or thousands (default: "
        "detected)",
        choices=("point", "comma"), when=on.OWN_SERIES,
    )
    find_missing: bool = flag(
        True, "data", "timeseries: treat a value that is far from all others and occurs often (-200, 9999) as "
        "missing", when=on.OWN_SERIES,
    )
    sound_seconds: float = flag(
        3.0, "data", "audio: use the first X seconds of every clip", check=POSITIVE, when=on.SOUND
    )
    sample_rate: int = flag(
        8000, "data", "audio: sampling rate in Hz to which clips are converted; frequencies above half of it are lost",
        check=HERTZ, when=on.SOUND,
    )
    tokenizer: str = flag(
        "bytes", "data", "text: tokens are bytes, pieces of words learned from the training texts (bpe), those of a "
        "network (the default for hf:NAME), or those of a tokenizer.json FILE", metavar="bytes|bpe|hf:NAME|FILE",
        when=on.TEXT, marks="file",
    )
    vocabulary: int = flag(
        1024, "data", "--tokenizer bpe: number of tokens", check=VOCABULARY, when=on.LEARNED
    )
    context: int = flag(
        256, "data", "text: number of tokens per sample; longer texts are cut, or divided with --model gpt",
        check=POSITIVE, when=on.TEXT,
    )
    text_column: str | None = flag(
        None, "data", "text: column with the texts (default: text, or similar)", metavar="NAME",
        when=on.TEXT,
    )
    label_column: str | None = flag(
        None, "data", "column of a table with the labels of texts or files, or with what is predicted from the other "
        "columns (default: label, or similar); NAME,NAME: several columns of 1 and 0", metavar="NAME", when=on.LABELLED,
    )
    owner_column: str | None = flag(
        None, "data", "text, table: column with the owner of each sample, such as an author or a hospital, which "
        "becomes a worker with --partition natural (default for texts: owner, author, or similar)", metavar="NAME",
        when=on.LABELLED,
    )
    node_datasize: int | None = flag(
        None, "data", "--nonIID: number of samples per worker (default: all samples, in equal parts)", check=POSITIVE,
        when=on.PREFERENCE,
    )
    download: bool = flag(
        False, "data", "download the data set if its files are missing", changes_results=False, when=on.DOWNLOADED,
        marks="own job", common=True,
    )
    val_fraction: float = flag(
        0.1, "data", "share of the training data held out for validation, stratified by class", check=FRACTION
    )
    max_train: int | None = flag(
        None, "data", "train on N samples only, stratified by class (the validation set keeps its size)",
        check=POSITIVE, common=True,
    )
    augment: str = flag(
        "auto", "data", "augmentation of training samples: crop or crop_flip for images, noise or mask for sequences "
        "(auto: crop_flip for colour photographs, otherwise none)",
        choices=("auto", "none", "crop", "crop_flip", "noise", "mask"),
    )
    flip_labels: float = flag(
        0.0, "data", "share of the training samples that get a wrong label, to test whether scores find them",
        check=BELOW_ONE,
    )
    worker_flips: tuple[float, ...] = flag(
        (), "data", "share of the training samples with a wrong label, for each worker, as in 0 0 0.1 0.2",
        check=NOT_ABOVE_ONE,
    )
    bad_data: str | None = flag(
        None, "data", "corrupt the training data of COUNT workers, as in 2:label_flip (wrong labels) or 2:noise "
        "(images of noise)", metavar="COUNT:KIND",
    )
    drop_samples: str | None = flag(
        None, "data", "file with ids of samples whose loss gets weight 0; batches and everything else stay the "
        "same", metavar="FILE",
        marks="file",
    )
    keep_samples: str | None = flag(
        None, "data", "file with ids of the samples to train on; the number of steps stays the same",
        metavar="FILE", marks="file",
    )

    # partition
    dirichlet: bool | None = flag(
        None, "partition", "split each class over the workers in proportions drawn from Dirichlet(alpha) (default)",
        marks="named",
    )
    nonIID: bool | None = flag(
        None, "partition", "each worker draws its own class proportions, and all get the same number of samples; "
        "--no-nonIID: IID split", when=on.FIRST, marks="named",
    )
    partition: str | None = flag(
        None, "partition", "how training samples are split over the workers (preference: --nonIID; natural: one worker "
        "per owner of data)", choices=PARTITIONS, marks="named", common=True,
    )
    alpha: float = flag(
        0.8, "partition", "--partition dirichlet: concentration; smaller values mean more label skew", check=POSITIVE,
        when=on.SKEWED, marks="named", common=True,
    )
    min_shard: int = flag(
        10, "partition", "--partition dirichlet: minimum number of samples per worker", check=NOT_NEGATIVE,
        when=on.DIRICHLET,
    )
    self_balancing: bool = flag(
        False, "partition", "--partition dirichlet: balance the sizes of shards: a worker with more than an equal "
        "share of all samples gets none of the remaining classes",
        when=on.DIRICHLET,
    )
    sizes: tuple[float, ...] = flag(
        (), "partition", "--partition sizes: relative number of samples of each worker, as in 1 2 4", check=POSITIVE,
        when=on.only("partition", "sizes"),
    )
    shards_per_worker: int = flag(
        2, "partition", "--partition shards: pieces of the label-sorted data per worker, which is roughly its number "
        "of classes", check=POSITIVE, when=on.only("partition", "shards"), marks="named",
    )

    # model
    model: str = flag(
        "cnn", "network", "network architecture", choices=NETWORKS, when=on.TRAINS, marks="named", common=True
    )
    layers: int | None = flag(
        None, "network", "transformer, gpt: number of layers (default: 4)", check=POSITIVE, when=on.SIZED
    )
    heads: int | None = flag(
        None, "network", "transformer, gpt: attention heads (default: 4)", check=POSITIVE, when=on.SIZED
    )
    width: int | None = flag(
        None, "network", "transformer, gpt: width of a layer, a multiple of the heads (default: 128)", check=POSITIVE,
        when=on.SIZED,
    )
    pretrained: bool = flag(
        False, "network", "start from published weights and their normalization (squeezenet, shufflenet, resnet*, "
        "densenet121, torchvision:NAME, timm:NAME, hf:NAME)",
    )
    weights: str | None = flag(
        None, "network", "start from the weights in FILE, a state_dict in safetensors or torch.save format (layers of "
        "other shapes are initialized at random)", metavar="FILE", marks="file",
    )
    trainable: str = flag(
        "all", "network", "what is trained: the whole network; only its last layer (head), with a frozen network that "
        "computes the features of each sample once; or small matrices beside frozen layers (lora)",
        choices=("all", "head", "lora"), common=True,
    )
    lora_rank: int = flag(
        8, "network", "--trainable lora: rank of the matrices", check=POSITIVE, when=on.LORA,
    )
    smooth_layers: bool = flag(
        False, "network", "make training smoother, for more reliable influence scores: GELU for ReLU, average "
        "for max-pooling, and larger initial weights before BatchNorm (docs/manual/influence.md)",
    )
    init: str = flag(
        "common", "network", "initial parameters: the same for all workers, or different ones (per_worker)",
        choices=("common", "per_worker"),
    )

    # topology
    mode: str = flag(
        "ring", "graph", "communication graph", choices=TOPOLOGIES, when=(on.GRAPH, on.SEVERAL), marks="named",
        common=True,
    )
    topology_file: str | None = flag(
        None, "graph", "--mode file: file with an edge list or a mixing matrix (row = receiver)", metavar="FILE",
        when=(on.GRAPH, on.SEVERAL, on.only("mode", "file")), marks="file",
    )
    neighbors: int = flag(
        3, "graph", "--mode nearest: connect each worker to its N nearest ones, by position", check=POSITIVE,
        when=on.only("mode", "nearest"),
    )
    base_neighbors: int = flag(
        1, "graph", "--mode base: k of the Base-(k+1) graph, the maximum number of neighbours in a round",
        check=POSITIVE, when=on.only("mode", "base"),
    )
    torus: tuple[int, ...] = flag(
        (), "graph", "--mode torus: size of each dimension, as in 2 4 4; the product is the number of workers",
        check=POSITIVE, when=on.only("mode", "torus"),
    )
    branches: int = flag(2, "graph", "--mode tree: children of each node", check=POSITIVE, when=on.only("mode", "tree"))
    num_workers: int = flag(
        None, "graph", "number of workers (default: 8; with --partition natural: one per owner of data)",
        check=POSITIVE, marks="named", common=True,
    )
    local_steps: int = flag(
        1, "graph", "local SGD steps between two averaging steps (algorithms with a server use --local_epochs)",
        check=POSITIVE, when=(on.IN_STEPS, on.STEPS), common=True,
    )
    final_average: bool = flag(
        False, "graph", "average all workers after the last round, whatever the graph", when=(on.EXCHANGED, on.SEVERAL),
    )

    # faults
    absent_workers: float = flag(
        0.0, "faults", "share of the workers that are absent in a round, drawn by the seed: they neither train nor "
        "communicate", check=BELOW_ONE, when=on.EXCHANGED,
    )
    lost_messages: float = flag(
        0.0, "faults", "share of the links that fail in a round, drawn by the seed, in both directions",
        check=BELOW_ONE, when=(on.EXCHANGED, on.SEVERAL),
    )
    aggregation: str = flag(
        "mean", "faults", "how a worker combines its neighbours' parameters with its own; all but mean tolerate a "
        "minority of bad neighbours, but none protects a worker between two bad ones on a ring", choices=AGGREGATIONS,
        when=on.SEVERAL,
    )
    byzantine: str | None = flag(
        None, "faults", "COUNT workers send corrupted parameters, as in 2:sign_flip, 2:noise or 2:nan",
        metavar="COUNT:KIND",
    )
    on_bad_worker: str = flag(
        "stop", "faults", "if a worker's loss or parameters are no longer finite, stop the run or continue without the "
        "worker", choices=("stop", "isolate"),
    )

    # protocols
    recipe: str | None = flag(
        None, "algorithm", "settings that go together, which are printed: skewed, for workers with different classes "
        "(docs/manual/algorithms.md)", choices=tuple(RECIPES), changes_results=False, common=True,
    )
    order: str = flag(
        "atc", "algorithm", "gossip: adapt-then-combine (atc: local steps, then averaging) or combine-then-adapt (cta: "
        "averaging during the local steps, whose updates are then added)",
        choices=("atc", "cta"), when=on.only("protocol", "gossip"),
    )
    qg_momentum: float = flag(
        0.9, "algorithm", "qg: mu, decay of the quasi-global momentum, a moving average of the changes of the averaged "
        "model", check=BELOW_ONE, when=on.only("protocol", "qg"),
    )
    compression: str = flag(
        "top_k", "algorithm", "choco: compression of the difference between a worker's parameters and the copy that "
        "its neighbours have", choices=COMPRESSIONS, when=on.CHOCO,
    )
    compression_share: float = flag(
        0.05, "algorithm", "choco with top_k or random_k: share of the entries to send", check=SHARE,
        when=on.SHARE_SENT,
    )
    compression_bits: int = flag(4, "algorithm", "choco with quantize: bits per entry", check=BITS, when=on.QUANTIZED)
    consensus_step: float = flag(
        0.3, "algorithm", "choco: gamma, the consensus step size: how far parameters move towards the average of the "
        "neighbours per round", check=SHARE, when=on.CHOCO,
    )
    outer_lr: float = flag(
        0.7, "algorithm", "diloco: learning rate of the outer optimizer", check=POSITIVE,
        when=on.only("protocol", "diloco"),
    )
    outer_momentum: float = flag(
        0.9, "algorithm", "diloco: Nesterov momentum of the outer optimizer", check=BELOW_ONE,
        when=on.only("protocol", "diloco"),
    )
    prox: float = flag(
        0.01, "algorithm", "fedprox: mu, the weight of the proximal term (mu / 2) |x - x_server|^2 in the loss",
        check=NOT_NEGATIVE, when=on.only("protocol", "fedprox"),
    )
    server_lr: float = flag(
        1.0, "algorithm", "scaffold: learning rate of the server", check=POSITIVE, when=on.only("protocol", "scaffold")
    )
    fraction_fit: float = flag(
        1.0, "algorithm", "fedavg, fedprox, scaffold: share of the workers that the server samples per round",
        check=SHARE, when=on.SERVER,
    )
    local_epochs: float = flag(
        1, "algorithm", "fedavg, fedprox, scaffold, fedasync, chained: local epochs, or a part of one, before a worker "
        "sends its model",
        check=POSITIVE, when=on.IN_EPOCHS,
    )
    worker_weights: str = flag(
        "equal", "algorithm", "without a server: weight of a worker's loss: equal, or its number of samples, so that "
        "all samples count alike", choices=("equal", "samples"), when=(on.WITHOUT_SERVER, on.SEVERAL),
    )
    server_weights: str = flag(
        "samples", "algorithm", "fedavg, fedprox, scaffold: weights in the server's average: number of samples, or "
        "equal", choices=("samples", "equal"), when=on.SERVER,
    )
    server_momentum: float = flag(
        0.0, "algorithm", "fedavg, fedprox: momentum of the server (FedAvgM, Hsu et al. 2019)", check=BELOW_ONE,
        when=on.only("protocol", "fedavg", "fedprox"),
    )
    keep_momentum: bool = flag(
        False, "algorithm", "fedavg, fedprox, fedasync: workers keep the state of their optimizer when they get a new "
        "model (default: reset)", when=(on.KEEPS, on.MOMENTUM),
    )
    async_alpha: float = flag(
        0.6, "algorithm", "fedasync: alpha, weight of an arriving model in the server's "
        "average", check=SHARE, when=on.ASYNC
    )
    staleness_exponent: float = flag(
        0.5, "algorithm", "fedasync: a; a model that is s updates late gets the weight alpha (s + 1)^-a",
        check=NOT_NEGATIVE, when=on.ASYNC,
    )
    buffer_size: int = flag(
        1, "algorithm", "fedasync: number of models that the server averages for one update (as in FedBuff)",
        check=POSITIVE, when=on.ASYNC,
    )
    chain_order: str = flag(
        "fixed", "algorithm", "chained: order in which workers train the model (shortest: a short tour of the graph; "
        "policy: decided by --policy)", choices=CHAIN_ORDERS, when=on.only("protocol", "chained"),
    )
    policy: str | None = flag(
        None, "algorithm", "--chain_order policy: agent.safetensors, trained with python -m homogeneous",
        metavar="FILE", when=on.POLICY, marks="file",
    )
    speed_spread: float = flag(
        0.0, "simulated time", "standard deviation of the logarithm of the workers' speeds (0: equal speeds)",
        check=NOT_NEGATIVE,
    )
    step_ms: float = flag(10.0, "simulated time", "duration of a local step at speed 1, in "
        "milliseconds", check=POSITIVE)
    latency_ms: float = flag(
        0.0, "simulated time", "latency of a message in milliseconds", check=NOT_NEGATIVE, when=on.SENDS
    )
    bandwidth_mbps: float | None = flag(
        None, "simulated time", "bandwidth of a link in Mbit/s (default: unlimited)", check=POSITIVE, when=on.SENDS
    )
    finetune: int = flag(
        0, "algorithm", "epochs of fine-tuning of the final model by each worker on its own samples", check=NOT_NEGATIVE
    )
    finetune_head: bool = flag(False, "algorithm", "--finetune: train only the last layer", when=on.FINETUNED)

    # optimization
    epochs: float = flag(40, "training", "passes over the training data", check=POSITIVE, common=True)
    batch_size: int = flag(
        32, "training", "batch size of each worker", check=POSITIVE, when=on.STEPS, common=True
    )
    lr: float = flag(0.05, "training", "learning rate", check=POSITIVE, when=on.STEPS, common=True)
    optimizer: str = flag(
        "sgd", "training", "optimizer of the local steps", choices=OPTIMIZERS, when=on.STEPS, common=True
    )
    momentum: float = flag(0.9, "training", "momentum of sgd and nesterov, beta1 of adam and adamw", check=BELOW_ONE)
    beta2: float = flag(0.999, "training", "adam, adamw: decay of the second moment", check=BELOW_ONE, when=on.ADAM)
    eps: float = flag(1e-8, "training", "adam, adamw: term added to the denominator", check=POSITIVE, when=on.ADAM)
    class_weights: str | None = flag(
        None, "training", "balanced: weight the loss by the inverse frequency of the class in all training data, so "
        "that rare classes count as much as common ones", choices=("balanced",),
    )
    wd: float = flag(5e-4, "training", "weight decay", check=NOT_NEGATIVE)
    scheduler: str = flag("cosine", "training", "learning rate schedule", choices=SCHEDULERS, common=True)
    gamma: float = flag(
        0.1, "training", "factor by which the learning rate is multiplied, at each milestone (multistep) or every "
        "epoch (exponential)", check=SHARE, when=on.DECAYS,
    )
    warmup_step: int = flag(0, "training", "rounds of linear learning rate warm-up", check=NOT_NEGATIVE)
    milestones: tuple[float, ...] = flag(
        (), "training", "multistep: epochs at which the learning rate is multiplied by gamma (default: 50 %% and 75 %% "
        "of the run)", check=POSITIVE, when=on.MULTISTEP,
    )
    restarts: tuple[float, ...] = flag(
        (), "training", "epochs at which the learning rate schedule restarts, as in 10 30 (SGDR); --resume with more "
        "--epochs adds one", check=POSITIVE,
    )
    max_rounds: int | None = flag(
        None, "training", "stop after N rounds; the learning rate schedule stays that of the whole run", check=POSITIVE
    )
    patience: int = flag(
        0, "training", "early stopping after N evaluations without a lower validation loss (0: off)",
        check=NOT_NEGATIVE,
    )
    min_delta: float = flag(
        0.0, "training", "--patience: minimum decrease of the loss that counts as lower", check=NOT_NEGATIVE,
        when=on.STOPS,
    )

    # privacy
    dp_noise: float | None = flag(
        None, "privacy", "train with differential privacy (DP-SGD): noise multiplier, the standard deviation of the "
        "noise on the summed gradients of a batch, relative to --dp_clip (0: only clipping)", check=NOT_NEGATIVE,
    )
    dp_clip: float = flag(
        1.0, "privacy", "--dp_noise: maximum norm of the gradient of each sample", check=POSITIVE,
        when=on.CLIPPED,
    )
    dp_delta: float | None = flag(
        None, "privacy", "--dp_noise: delta for which epsilon is reported (default: 1 / (10 n) for n samples per "
        "worker)", check=FRACTION, when=on.PRIVATE,
    )

    # machine
    device: str = flag(
        "auto", "machine", "device: auto, cpu, cuda or cuda:K", changes_results=False, marks="own",
        common=True,
    )
    amp: bool = flag(False, "machine", "mixed precision with bfloat16", when=on.FLOAT32)
    tf32: bool = flag(True, "machine", "allow TensorFloat-32 for convolutions on a GPU", when=on.GPU)
    dtype: str = flag(
        "float32", "machine", "floating-point type of parameters and inputs", choices=("float32", "float64")
    )
    seed: int = flag(
        0, "run", "random seed of the partition, initialization, batches and graph", check=NOT_NEGATIVE,
        marks="named", common=True,
    )
    seeds: int = flag(
        1, "run", "train N runs with the seeds --seed, --seed + 1, ... and report mean and standard deviation",
        check=SEEDS, changes_results=False, common=True,
    )
    deterministic: bool = flag(
        False, "machine", "refuse GPU kernels whose results may differ between runs", changes_results=False,
        marks="job",
    )
    threads: int | None = flag(
        None, "machine", "number of threads that train workers in parallel (default: one per core)", check=POSITIVE,
        changes_results=False, when=on.THREADED, marks="own",
    )
    engine: str = flag(
        "auto", "machine", "execution of the local steps: one worker after another in several threads (threads) or one "
        "(loop), all in one batch (vmap), as a CUDA graph (graph), chosen by a rule for the network and device (auto) "
        "or the fastest in a trial (measure)", changes_results=False, choices=ENGINES,
    )
    channels_last: bool | None = flag(
        None, "machine", "use the channels_last memory format for convolutions (default: on)", changes_results=False,
        when=on.CONVOLUTIONS,
    )
    batch_parts: int | None = flag(
        None, "machine", "cut each batch into N parts that threads compute in parallel, for runs with fewer workers "
        "than threads (default: chosen by network and batch size)", check=POSITIVE, changes_results=False,
        when=on.UNSTAGED,
    )

    rules: int | None = flag(
        None, "machine", "reproduce runs of format N, without later corrections that changed results (default: the "
        "current format; a replay keeps its own)", check=RULES, changes_results=False,
    )
    # split
    stages: int = flag(
        1, "split", "split the network into N stages (pipeline parallelism); under torchrun each has its own "
        "process", check=POSITIVE, changes_results=False,
    )
    microbatches: int = flag(
        1, "split", "--stages: microbatches per batch, which the stages process in parallel", check=POSITIVE,
        changes_results=False, when=on.STAGED,
    )
    schedule: str = flag(
        "gpipe", "split", "--stages: pipeline schedule: all forward passes first (gpipe), alternating forward and "
        "backward passes (1f1b), or the same with two stages per process "
        "(interleaved)", choices=("gpipe", "1f1b", "interleaved"),
        changes_results=False, when=on.STAGED,
    )
    split_labels: str = flag(
        "last", "split", "--stages: which end of the network has the labels; with first, its process also computes the "
        "last stage (U-shaped split learning)", choices=("last", "first"), changes_results=False, when=on.STAGED,
    )
    split_at: tuple[str, ...] = flag(
        (), "split", "--stages: names of the modules at which the second and later stages begin (default: equal "
        "numbers of multiplications)", changes_results=False, when=on.STAGED,
    )

    # run
    protocol: str = flag(
        "gossip", "algorithm", "training algorithm (docs/manual/algorithms.md)", choices=PROTOCOLS, marks="named",
        common=True,
    )
    results_dir: str = flag(
        "results", "run", "folder of all runs", changes_results=False, metavar="FOLDER", when=on.OWN_PLACE, common=True
    )
    run_name: str | None = flag(
        None, "run", "folder of this run in --results_dir (default: named after its main settings)",
        changes_results=False, when=on.OWN_PLACE, marks="here", common=True,
    )
    config: str | None = flag(
        None, "run", "repeat a recorded run from its config.json; other flags override its "
        "settings", changes_results=False,
        metavar="FILE", common=True,
    )
    resume: bool = flag(
        False, "run", "continue this run from its last checkpoint, or start it if there is none", changes_results=False,
        marks="here", common=True,
    )
    overwrite: bool = flag(
        False, "run", "replace this run if it exists", changes_results=False, when=on.REPLACES, marks="here",
        common=True,
    )
    checkpoint_every: int | None = flag(
        None, "run", "rounds between checkpoints (default: at most one checkpoint per minute)", check=POSITIVE,
        changes_results=False,
    )
    eval_every: int | None = flag(
        None, "run", "rounds between evaluations (default: one epoch, or more if evaluation would take much of the "
        "time)", check=POSITIVE,
    )
    plots: bool = flag(True, "run", "write plots and report.html at the end", changes_results=False, common=True)
    compare_alone: bool | None = flag(
        None, "run", "also train each worker alone, to show what it gains from the others (default: if the run took "
        "less than 20 seconds)", changes_results=False, when=on.SENDS, common=True,
    )
    log: tuple[str, ...] = flag(
        (), "run", "also log metrics to TensorBoard or Weights & Biases (wandb: offline)",
        choices=("tensorboard", "wandb"), changes_results=False,
    )
    tensorboard: bool = flag(False, "run", "the same as --log tensorboard", changes_results=False)
    ledger: str | None = flag(
        None, "ledger", "record the steps of all workers in a signed ledger in FOLDER "
        "(docs/manual/ledger.md)", metavar="FOLDER",
        changes_results=False,
    )
    ledger_keys: str | None = flag(
        None, "ledger", "folder with the private keys of this machine's workers, from 'python -m ledger keys' "
        "(default: new ones beside the ledger)", metavar="FOLDER", changes_results=False, when=on.SIGNED, marks="own",
    )
    ledger_every: int = flag(
        1, "ledger", "rounds between two records", check=POSITIVE, changes_results=False, when=on.SIGNED
    )
    ledger_states: int | None = flag(
        None, "ledger", "rounds between states that are kept for replay (default: square root of the number of "
        "rounds)", check=POSITIVE, changes_results=False, when=on.SIGNED,
    )
    quiet: bool = flag(False, "run", "no progress bars", changes_results=False, marks="own")

    def __post_init__(self) -> None:
        if self.num_workers is None and self.partition != "natural":
            object.__setattr__(self, "num_workers", 8)
        object.__setattr__(self, "dataset_name", spell_dataset(str(self.dataset_name)))
        check_fields(self)
        if self.local_epochs == int(self.local_epochs):  # as runs recorded it when it was a whole number
            object.__setattr__(self, "local_epochs", int(self.local_epochs))
        self.check()

    def check(self) -> None:
        """Settings that do not go together."""
        check_together(self)

    @classmethod
    def choose_defaults(cls, given: Mapping[str, Any]) -> dict[str, Any]:
        """Return the defaults that follow from the ``given`` flags. A command with defaults of its own keeps them."""
        needed, suitable = find_defaults(given)
        if any(getattr(cls, name) != getattr(Config, name) for name in suitable):
            suitable = {}
        if given.keys() & {"partition", "dirichlet", "nonIID", "num_workers"}:
            suitable.pop("partition", None)
        return {name: value for name, value in {**suitable, **needed}.items() if name not in given}

    @property
    def partition_kind(self) -> str:
        """The partition that --partition, --dirichlet and --nonIID ask for together."""
        if self.partition:
            return self.partition
        if self.dirichlet or (self.dirichlet is None and self.nonIID is None):
            return "dirichlet"
        return "preference" if self.nonIID else "iid"

    @property
    def rules_in_force(self) -> Rules:
        """The rules that ``--rules`` asks for, or today's."""
        return Rules(self.rules or FORMAT)

    def training(self) -> Config:
        """Return the configuration of the runs that are trained; an application has flags of its own beside it."""
        return self

    def plain(self, **changes: Any) -> Config:
        """Return the flags of main.py that this configuration has, with changes."""
        return Config(**{f.name: getattr(self, f.name) for f in dataclasses.fields(Config)} | changes)

    def to_json(self) -> dict[str, Any]:
        """The fields as JSON-able values."""
        return {k: list(v) if isinstance(v, tuple) else v for k, v in dataclasses.asdict(self).items()}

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


def is_robust(config: Config) -> bool:
    """Return whether workers that send bad parameters are expected."""
    return config.aggregation != "mean" or config.byzantine is not None or config.on_bad_worker == "isolate"


def check_together(config: Config) -> None:
    """Raises :class:`UsageError` where two settings of a configuration contradict each other."""
    if config.mode == "file" and not config.topology_file:
        raise UsageError("--mode file needs --topology_file FILE, an edge list or a matrix.")
    if config.protocol == "chained" and config.chain_order == "policy" and not config.policy:
        raise UsageError("--chain_order policy needs --policy FILE, the agent.safetensors of python -m homogeneous.")
    for name, kind in (("dirichlet", "dirichlet"), ("nonIID", "preference")):
        asked = getattr(config, name)
        if asked and config.partition not in (None, kind):
            raise UsageError(f"--{name} contradicts --partition {config.partition}: remove one of them.")
        if asked is False and config.partition == kind:
            raise UsageError(f"--no-{name} contradicts --partition {kind}, which it turns off: remove one of them.")
    if config.partition == "sizes" and not config.sizes:
        raise UsageError("--partition sizes needs --sizes with the relative size of each worker, as in --sizes 1 2 4.")
    for name in ("sizes",) * (config.partition == "sizes") + ("worker_flips",):
        given, wanted = len(getattr(config, name)), config.num_workers
        if given and wanted is not None and given != wanted:
            raise UsageError(f"--{name} has {given} numbers for {wanted} workers: give one per worker.")
    if config.run_name is not None:
        check_run_name(config.run_name)
    if config.resume and config.overwrite:
        raise UsageError("--resume and --overwrite contradict each other: remove one of them.")
    if config.ledger is not None and config.seeds > 1:
        raise UsageError("--ledger records only one run: remove --seeds.")
    if list(config.milestones) != sorted(config.milestones):
        raise UsageError("--milestones must be epochs in increasing order.")
    if any(a >= b for a, b in pairwise([*config.restarts, config.epochs])):
        raise UsageError("--restarts must be epochs in increasing order, below --epochs.")

    robust = is_robust(config)
    if robust and not on.has_flags_of(config, "gossip"):
        raise UsageError(
            f"--aggregation, --byzantine and --on_bad_worker isolate need gossip: remove --protocol {config.protocol}."
        )

    if config.trainable == "head" and config.dp_noise is not None:
        raise UsageError(
            "--trainable head standardizes features by statistics of all data, which --dp_noise would have to hide: "
            "remove one of them."
        )
    if config.worker_weights == "samples" and config.dp_noise is not None:
        raise UsageError(
            "--worker_weights samples cannot be combined with --dp_noise, which bounds each gradient: remove one."
        )
    if config.class_weights and config.dp_noise:
        raise UsageError("--class_weights cannot be combined with --dp_noise: the weights reveal the number of "
                         "samples per class. Remove one of them.")  # fmt: skip
    if robust and config.order == "cta":
        raise UsageError(
            "--order cta cannot be combined with --aggregation, --byzantine or --on_bad_worker isolate: use --order "
            "atc."
        )
    if config.mode == "torus" and not config.torus:
        raise UsageError(
            "--mode torus needs --torus with its sizes, as in --torus 4 4; their product is the number of workers."
        )
    if config.final_average and config.order == "cta":
        raise UsageError("--order cta adds the last steps after averaging, unlike --final_average: remove one of them.")
    if config.ledger is not None and config.order == "cta":
        raise UsageError("--ledger cannot be combined with --order cta: use --order atc.")

    if config.stages > 1:
        check_stages(config)


def check_stages(config: Config) -> None:
    """Raises :class:`UsageError` of settings that do not fit a network in several stages."""
    if config.split_at and len(config.split_at) != config.stages - 1:
        raise UsageError(
            f"--split_at has {len(config.split_at)} names, but --stages {config.stages} needs {config.stages - 1}: one "
            "for each stage except the first."
        )
    check_schedule(config, config.microbatches)
    if config.split_labels == "first" and (config.stages < 3 or config.schedule != "gpipe"):
        raise UsageError(
            "--split_labels first needs --stages 3 or more, because the first and last stage have the same owner, and "
            "--schedule gpipe."
        )
    if config.protocol == "fedasync":
        raise UsageError("--stages cannot be combined with --protocol fedasync.")
    if config.engine == "measure":
        raise UsageError("--stages cannot be combined with --engine measure: use --engine threads or loop.")
    for name, given in (("amp", config.amp), ("dp_noise", config.dp_noise is not None)):
        if given:
            raise UsageError(f"--stages cannot be combined with --{name}: remove one of them.")


def check_schedule(config: Config, microbatches: int) -> None:
    """Raises :class:`UsageError` where the schedule cannot have that many stages or microbatches."""
    if config.schedule == "1f1b" and microbatches < config.stages:
        raise UsageError(
            f"--schedule 1f1b needs at least {config.stages} --microbatches, one per stage, but this run has "
            f"{microbatches}: add some, or use --schedule gpipe."
        )
    if config.schedule == "interleaved":
        pipeline = config.stages // 2
        if config.stages % 2 or pipeline < 2:
            raise UsageError(
                f"--schedule interleaved needs an even number of --stages, 4 or more, not {config.stages}."
            )
        rounds = max(1, microbatches // pipeline)
        if microbatches % rounds:
            raise UsageError(
                f"--schedule interleaved with {pipeline} processes needs --microbatches to be a multiple of {rounds}, "
                f"but this run has {microbatches}: change it, or use --schedule gpipe."
            )
