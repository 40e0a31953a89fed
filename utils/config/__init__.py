"""The flags of the commands, in a file for each subject, and their parser. A new flag is a field in one of the groups
there, with its default, help, condition and check. Nothing here loads PyTorch, so that --help is quick."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from decentralized.utils.config.algorithm_flags import AlgorithmFlags
from decentralized.utils.config.data_flags import DataFlags
from decentralized.utils.config.defaults import find_defaults
from decentralized.utils.config.fields import check_fields, check_groups, fix_order
from decentralized.utils.config.network_flags import NetworkFlags
from decentralized.utils.config.run_flags import RunFlags
from decentralized.utils.config.training_flags import TrainingFlags
from decentralized.utils.registry import (
    RECOGNITION,
    SERVERLESS,
    find_built_in,
    get_reader_name,
    is_table_data,
    load,
    spell_dataset,
)
from decentralized.utils.stored.formats import FORMAT, Rules
from decentralized.utils.user_code import format_options

# The order of the released flags is that of the parts of a run's name, and of positional arguments. New flags need no
# entry: they follow.
RELEASED = """
    dataset_name dataset_path image_size image_fit history horizon target_column sites date_order decimal_mark
    find_missing sound_seconds sample_rate tokenizer vocabulary context text_column label_column owner_column
    node_datasize download val_fraction max_train augment flip_labels worker_flips bad_data drop_samples keep_samples
    dirichlet nonIID partition alpha min_shard self_balancing sizes shards_per_worker model layers heads width
    pretrained weights trainable lora_rank smooth_layers init mode topology_file neighbors base_neighbors torus branches
    num_workers local_steps final_average absent_workers lost_messages aggregation byzantine on_bad_worker recipe order
    qg_momentum compression compression_share compression_bits consensus_step outer_lr outer_momentum prox server_lr
    fraction_fit local_epochs worker_weights server_weights server_momentum keep_momentum async_alpha staleness_exponent
    buffer_size chain_order policy speed_spread step_ms latency_ms bandwidth_mbps finetune finetune_head epochs
    batch_size lr optimizer momentum beta2 eps class_weights wd scheduler gamma warmup_step milestones restarts
    max_rounds patience min_delta dp_noise dp_clip dp_delta device amp tf32 dtype seed seeds deterministic threads
    engine channels_last batch_parts rules stages microbatches schedule split_labels split_at protocol results_dir
    run_name config resume overwrite checkpoint_every eval_every plots compare_alone log tensorboard ledger ledger_keys
    ledger_every ledger_states quiet
"""
if TYPE_CHECKING:
    InOrder = object
else:
    InOrder = fix_order(RELEASED)


@dataclass(frozen=True)
class Config(RunFlags, TrainingFlags, AlgorithmFlags, NetworkFlags, DataFlags, InOrder):
    """Hold every setting of a run as a field, such as ``config.lr``. config.json stores it, and ``--config`` reads it.
    """

    def __post_init__(self) -> None:
        if self.num_workers is None and self.partition != "natural":
            object.__setattr__(self, "num_workers", 8)
        object.__setattr__(self, "dataset_name", spell_dataset(str(self.dataset_name)))
        if self.mode == "all-to-all":  # as tables print it
            object.__setattr__(self, "mode", "all")
        object.__setattr__(self, "option", format_options(self.option or ()))
        check_fields(self)
        if self.local_epochs == int(self.local_epochs):  # as runs recorded it when it was a whole number
            object.__setattr__(self, "local_epochs", int(self.local_epochs))
        self.check()

    def check(self) -> None:
        """Raise :class:`UsageError` of settings that do not go together."""
        check_groups(self)

    @classmethod
    def choose_defaults(cls, given: Mapping[str, Any]) -> dict[str, Any]:
        """Return the defaults that follow from the ``given`` flags. A command with defaults of its own keeps them."""
        if given.get("columns") and (given.get("dataset_path") or is_table_data(given.get("dataset_name"))):
            implied = load(RECOGNITION, "columns", "recognition")(given["columns"])
            if implied := {name: value for name, value in implied.items() if name not in given}:
                return implied | cls.choose_defaults({**given, **implied})
        needed, suitable = find_defaults(given)
        if any(getattr(cls, name) != getattr(Config, name) for name in suitable):
            suitable = {}
        has_column = get_reader_name({**needed, **given}.get("dataset_name")) in ("text", "imagefolder", "audiofolder")
        has_column = has_column and cls.partition is None
        if has_column and given.get("owner_column") and Rules(given.get("rules") or FORMAT).has_weighted_owners:
            suitable["partition"] = "natural"
        if given.keys() & {"partition", "dirichlet", "nonIID", "num_workers"}:
            suitable.pop("partition", None)
        defaults = {**suitable, **needed}
        if may_weigh_owners({"protocol": cls.protocol, "optimizer": cls.optimizer, **defaults, **given}):
            defaults["worker_weights"] = "samples"
        return {name: value for name, value in defaults.items() if name not in given}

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
        """Return the behaviour of the format that ``--rules`` names, or of the current format."""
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


def may_weigh_owners(flags: Mapping[str, Any]) -> bool:
    """Return whether workers are the owners of the data under these flags, and can be weighted by their samples. Noise
    and robust rules are made for steps of equal size, and of a user's optimizer nothing is known."""
    is_wanted = flags.get("partition") == "natural" or flags.get("model") == "mlp_table"  # else it learns other shares
    is_wanted |= (flags.get("model_A") or flags.get("model")) == "cnn_quick"
    if not is_wanted or not Rules(flags.get("rules") or FORMAT).has_weighted_owners:
        return False
    if get_reader_name(flags.get("dataset_name")) in ("air", "timeseries"):
        return False  # sites gain nothing by it: docs/manual/algorithms.md
    if flags.get("dp_noise") is not None or flags.get("aggregation", "mean") != "mean" or flags.get("num_workers") == 1:
        return False
    is_known = flags["optimizer"] in ("sgd", "nesterov", "adam", "adamw")
    return is_known and find_built_in(str(flags["protocol"])) in SERVERLESS


def differences(a: dict[str, Any], b: dict[str, Any]) -> list[str]:
    """The names on which two ``changing_results()`` dictionaries differ; a name that one lacks counts only
    if the other is not at its default."""
    defaults = {f.name: f.default for f in dataclasses.fields(Config)}
    plain = {k: list(v) if isinstance(v, tuple) else v for k, v in defaults.items()}
    return [k for k in sorted({*a, *b}) if a.get(k, plain.get(k)) != b.get(k, plain.get(k))]
