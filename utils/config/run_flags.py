"""The flags of a run as such: its seeds, its folder, what it records, and the machine that computes it."""

from __future__ import annotations

from typing import Any

from decentralized.utils.config.conditions import SENDS
from decentralized.utils.config.fields import NOT_NEGATIVE, POSITIVE, SEEDS, When, check_run_name, flag, flag_group
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import ENGINES

OWN_PLACE = When(lambda c: getattr(c, "stage1_dir", None) is None, "results are written beside --stage1_dir")
GPU = When(lambda c: c.device != "cpu", "it applies to GPUs")
FLOAT32 = When(lambda c: c.dtype == "float32", "it cannot change --dtype {dtype}")
CONVOLUTIONS = When(
    lambda c: not c.model.startswith(("mlp", "lstm", "gru")),
    "the network has no convolutions",
)
THREADED = (
    When(lambda c: c.engine not in ("loop", "graph"), "--engine {engine} uses one thread"),
    When(lambda c: not c.device.startswith("cuda"), "training on a GPU uses one thread"),
)
UNSTAGED = When(lambda c: c.stages == 1, "--microbatches sets it for split networks")
SIGNED = When(lambda c: c.ledger is not None, "it needs --ledger")
REPLACES = When(
    lambda c: getattr(c, "stage", 1) == 1 or bool(c.prunes_by or c.wrong_labels or c.drop_workers),
    "an audit does not replace a run (--stage 1 --overwrite trains stage 1 again)",
)


@flag_group("run")
class FolderFlags:
    """Which run this is, and what becomes of one that is stored."""

    seed: int = flag(
        0, help="random seed for the partition, the initial parameters, the batches and the graph", check=NOT_NEGATIVE,
        marks="named",
    )
    split_seed: int | None = flag(
        None, help="fix the data by this seed: the validation samples, the shards, planted noise and a random graph. "
        "--seed and --seeds then change only the training (default: --seed)", check=NOT_NEGATIVE,
    )
    seeds: int = flag(
        1, help="train N runs with the seeds --seed, --seed + 1, ..., and report their mean and standard deviation",
        check=SEEDS, changes_results=False,
    )
    results_dir: str = flag(
        "results", help="folder that holds all runs", changes_results=False, metavar="FOLDER",
        when=OWN_PLACE,
    )
    run_name: str | None = flag(
        None, help="name of this run's folder in --results_dir (default: made from the main settings)",
        changes_results=False, marks="here", when=OWN_PLACE,
    )
    config: str | None = flag(
        None, help="repeat a run with the settings in its config.json. Other flags override these settings",
        changes_results=False, metavar="FILE",
    )
    resume: bool = flag(
        False, help="continue this run from its last checkpoint, or start it if it has no checkpoint",
        changes_results=False, marks="here",
    )
    overwrite: bool = flag(
        False, help="replace this run if it exists. A pruning keeps stage 1, scores and checks again, and replaces "
        "stage 2", changes_results=False, marks="here", when=REPLACES,
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.run_name is not None:
            check_run_name(self.run_name)
        if self.resume and self.overwrite:
            raise UsageError("--resume and --overwrite contradict each other: remove one of them.")


@flag_group("run")
class RecordFlags:
    """What a run measures, writes and shows."""

    checkpoint_every: int | None = flag(
        None, help="number of rounds between checkpoints (default: at most one checkpoint per minute)", check=POSITIVE,
        changes_results=False,
    )
    eval_every: int | None = flag(
        None, help="number of rounds between evaluations on the validation set (default: one epoch; without "
        "--patience, longer if evaluations would take much of the time)", check=POSITIVE,
    )
    plots: bool = flag(True, help="write plots and report.html at the end", changes_results=False)
    compare_alone: bool | None = flag(
        None, help="also train each worker alone, to show what it gains from the others (default: on for small runs, "
        "unless you give --no-plots)", changes_results=False, when=SENDS,
    )
    personal: bool | None = flag(
        None, help="after training, fit a personal model for each worker to its own samples (default: on if the "
        "workers are named owners)", changes_results=False,
    )
    all_simple_models: bool = flag(
        False, help="for tables and texts: compare the model with all simple models, even if they take long to fit "
        "(default: only with those that take about ten seconds together, or half as long as the training)",
        changes_results=False,
    )
    log: tuple[str, ...] = flag(
        (), help="also log the metrics for TensorBoard, or for Weights & Biases in its offline mode",
        choices=("tensorboard", "wandb"), changes_results=False,
    )
    quiet: bool = flag(False, help="show no progress bars", changes_results=False, marks="own")


@flag_group("machine")
class MachineFlags:
    """Where and how steps are computed."""

    device: str = flag(
        "auto", help="where to train: cpu, cuda (a GPU), cuda:K (GPU number K), or auto (a GPU if one works; "
        "a stored run keeps its device if that is there)",
        changes_results=False, marks="own",
    )
    amp: bool = flag(
        False, help="train and compute features in mixed precision with bfloat16. This is faster on recent GPUs, on "
        "processors with AMX and on AMD's since Zen 4, and slower on most others", when=FLOAT32,
    )
    tf32: bool = flag(
        True, help="allow TensorFloat-32 for convolutions on a GPU, which is faster and less precise than float32",
        when=GPU,
    )
    dtype: str = flag("float32", help="floating-point type of parameters and inputs", choices=("float32", "float64"))
    deterministic: bool = flag(
        False, help="stop with an error instead of using a GPU kernel whose results may differ between runs",
        changes_results=False, marks="job",
    )
    threads: int | None = flag(
        None, help="number of threads that train workers in parallel (default: one per core)", check=POSITIVE,
        changes_results=False, marks="own", when=THREADED,
    )
    engine: str = flag(
        "auto", help="how the workers' steps are computed. 'threads' spreads the workers over several threads, and "
        "'loop' uses one thread. 'vmap' computes all workers in one batch, and 'graph' replays a CUDA graph. 'auto' "
        "chooses by a rule for the network and the device, and uses 'loop' if a graph fails. 'measure' times the "
        "engines and takes the fastest",
        changes_results=False, choices=ENGINES,
    )
    channels_last: bool | None = flag(
        None, help="use the channels_last memory format for convolutions (default: on)", changes_results=False,
        when=CONVOLUTIONS,
    )
    winograd: bool | None = flag(
        None, help="compute 3x3 convolutions by Winograd's method, which needs fewer multiplications. It acts on a "
        "CPU, in float32 (default: on if the processor has only AVX2, or Intel's AVX-512)", changes_results=False,
        when=CONVOLUTIONS,
    )
    batch_parts: int | None = flag(
        None, help="cut each batch into N parts that threads compute in parallel. This helps runs with fewer workers "
        "than threads (default: chosen from the network and the batch size)", check=POSITIVE, changes_results=False,
        when=UNSTAGED,
    )


@flag_group("ledger", changes_results=False)
class LedgerFlags:
    """The signed ledger."""

    ledger: str | None = flag(
        None, help="record the steps of all workers in a signed ledger in FOLDER (docs/manual/ledger.md)",
        metavar="FOLDER",
    )
    ledger_keys: str | None = flag(
        None, help="with --ledger: folder with the private keys of this machine's workers, made by 'python -m ledger "
        "keys' (default: create new keys beside the ledger)", metavar="FOLDER", marks="own", when=SIGNED,
    )
    ledger_every: int = flag(
        1, help="with --ledger: number of rounds between two signed records", check=POSITIVE, when=SIGNED,
    )
    ledger_states: int | None = flag(
        None, help="with --ledger: number of rounds between the stored states from which rounds can be recomputed "
        "(default: the square root of the number of rounds)", check=POSITIVE, when=SIGNED,
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.ledger is not None and self.seeds > 1:
            raise UsageError("--ledger records only one run: remove --seeds.")
        if self.ledger is not None and self.order == "cta":
            raise UsageError("--ledger cannot be combined with --order cta: use --order atc.")


class RunFlags(FolderFlags, RecordFlags, MachineFlags, LedgerFlags):
    """All groups of this file."""
