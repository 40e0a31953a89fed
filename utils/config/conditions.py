"""When a flag counts: each says so where it is declared (``when=``), by one of these or one of its own.

Only flags that were given on the command line are looked at, neither defaults nor what ``--config`` replays. One that
does nothing is warned about in a line.
"""

from __future__ import annotations

import dataclasses
import os
import warnings
from collections.abc import Iterator, Mapping
from typing import Any

from decentralized.utils.config.fields import When, declared
from decentralized.utils.registry import NEIGHBOURS, SERVERLESS, SERVERS, find_built_in

# ---- algorithms --------------------------------------------------------------------------------------------


def has_flags_of(c: Any, *protocols: str) -> bool:
    """Return whether the algorithm of a configuration takes the flags of one of these. One that derives from no
    built-in algorithm may take any."""
    return c.protocol in protocols or find_built_in(c.protocol) in (*protocols, None)


def asks_graph(c: Any) -> bool:
    """Return whether the algorithm of a configuration asks who is whose neighbour."""
    if has_flags_of(c, *NEIGHBOURS, "ridge"):
        return True
    return has_flags_of(c, "chained") and c.chain_order in ("shortest", "policy")


def only(name: str, *values: Any) -> When:
    """Return the condition that another flag has one of these values."""
    listed = " or ".join(filter(None, (", ".join(values[:-1]), values[-1])))
    if name == "protocol":
        return When(lambda c: has_flags_of(c, *values), f"it needs --protocol {listed}")
    return When(lambda c: getattr(c, name) in values, f"it needs --{name} {listed}")


# ---- of main.py --------------------------------------------------------------------------------------------

AT_HAND = ("digits", "air")
WITH_FOLDER = When(lambda c: c.dataset_name not in AT_HAND, "{dataset_name} is installed with the project")
DOWNLOADED = When(
    lambda c: c.dataset_name not in (*AT_HAND, "elpv", "imagefolder", "audiofolder", "timeseries", "text", "table"),
    "--dataset_name {dataset_name} is not downloaded",
)
SERIES = When(lambda c: c.dataset_name in ("air", "timeseries"), "it applies to time series")
OWN_SERIES = When(lambda c: c.dataset_name == "timeseries", "it needs --dataset_name timeseries")
TEXT = When(lambda c: c.dataset_name == "text", "it applies to texts")
LABELLED = When(
    lambda c: c.dataset_name in ("text", "table", "imagefolder", "audiofolder"), "it applies to your own labelled data"
)
LEARNED = When(lambda c: c.dataset_name == "text" and c.tokenizer == "bpe", "it needs texts and --tokenizer bpe")
SIZED = When(
    lambda c: c.model in ("transformer", "gpt", "gpt_smooth", "mlp_deep") or ":" in c.model,
    "--model {model} has a fixed size",
)
LORA = When(lambda c: c.trainable == "lora", "it needs --trainable lora")
SOUND = When(lambda c: c.dataset_name == "audiofolder", "it applies to audio")
RESIZED = When(lambda c: c.image_size is not None, "it needs --image_size")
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

GRAPH = When(
    asks_graph,
    "--protocol {protocol} uses no graph (use gossip, or chained with --chain_order shortest or policy)",
)
SEVERAL = When(lambda c: c.num_workers != 1, "a single worker has no neighbours")
IN_STEPS = When(
    lambda c: c.protocol == "ridge" or has_flags_of(c, *NEIGHBOURS, "local", "diloco"),
    "--protocol {protocol} uses --local_epochs",
)
STEPS = When(lambda c: c.protocol != "ridge", "--protocol ridge makes no steps")
IN_EPOCHS = When(
    lambda c: has_flags_of(c, *SERVERS, "fedasync", "chained"),
    "it needs --protocol fedavg, fedprox, scaffold, fedasync or chained; --protocol {protocol} uses --local_steps",
)
WITHOUT_SERVER = only("protocol", *SERVERLESS)
EXCHANGED = only("protocol", "gossip", "qg", "d2", "tracking")
SERVER, CHOCO, ASYNC = only("protocol", *SERVERS), only("protocol", "choco"), only("protocol", "fedasync")
SHARE_SENT = When(
    lambda c: has_flags_of(c, "choco") and c.compression in ("top_k", "random_k"),
    "it needs --protocol choco and --compression top_k or random_k",
)
QUANTIZED = When(
    lambda c: has_flags_of(c, "choco") and c.compression == "quantize",
    "it needs --protocol choco and --compression quantize",
)
KEEPS = When(lambda c: has_flags_of(c, *SERVERS, "fedasync"), "it needs --protocol fedavg, fedprox or fedasync")
MOMENTUM = When(lambda c: c.momentum > 0 or c.optimizer not in ("sgd", "nesterov"), "--momentum is 0")
SENDS = When(lambda c: find_built_in(c.protocol) != "local", "--protocol local has no communication")
POLICY = When(
    lambda c: has_flags_of(c, "chained") and c.chain_order == "policy",
    "it needs --protocol chained --chain_order policy",
)
FINETUNED = When(lambda c: c.finetune > 0, "it needs --finetune EPOCHS")
SIGNED = When(lambda c: c.ledger is not None, "it needs --ledger")

ADAM = only("optimizer", "adam", "adamw")
DECAYS = When(
    lambda c: c.scheduler in ("multistep", "exponential"),
    "it needs --scheduler multistep or exponential, not {scheduler}",
)
MULTISTEP = When(lambda c: c.scheduler == "multistep", "it needs --scheduler multistep, not {scheduler}")
STOPS = When(lambda c: c.patience > 0, "it needs --patience EVALUATIONS")
CLIPPED = When(lambda c: c.dp_noise is not None, "it needs --dp_noise")
PRIVATE = When(lambda c: bool(c.dp_noise), "it needs a --dp_noise above 0")

GPU = When(lambda c: c.device != "cpu", "it applies to GPUs")
FLOAT32 = When(lambda c: c.dtype == "float32", "it cannot change --dtype {dtype}")
CONVOLUTIONS = When(
    lambda c: not (getattr(c, "model_A", None) or c.model).startswith(("mlp", "lstm", "gru")),
    "the network has no convolutions",
)
THREADED = (
    When(lambda c: c.engine not in ("loop", "graph"), "--engine {engine} uses one thread"),
    When(lambda c: not c.device.startswith("cuda"), "training on a GPU uses one thread"),
)
STAGED = When(lambda c: c.stages > 1, "it needs --stages 2 or more")
UNSTAGED = When(lambda c: c.stages == 1, "--microbatches sets it for split networks")

# ---- of main_pruned.py; applications share some of these flags, and have no stages --------------------------------


def _prunes(c: Any) -> bool:
    return c.prunes_by not in (None, "noprune")


def _retrains(c: Any) -> bool:
    return c.prunes_by is not None or bool(c.sweep)


def _methods(c: Any) -> set[str | None]:
    """The methods whose scores are asked for."""
    return {c.prunes_by, *(c.methods if c.audit or c.sweep else ())}


def _scores_that_prune(c: Any) -> set[str | None]:
    return {c.prunes_by, *(c.methods if c.sweep else ())} - {"random", "noprune", None}


OWN_PLACE = When(lambda c: getattr(c, "stage1_dir", None) is None, "results are written beside --stage1_dir")
TRAINS = When(
    lambda c: getattr(c, "model_A", None) in (None, c.model), "--model_A {model_A} replaces it"
)
REPLACES = When(
    lambda c: not hasattr(c, "stage") or c.stage == 1 or _retrains(c),
    "an audit does not replace a run (--stage 1 --overwrite trains stage 1 again)",
)
SCORES = When(lambda c: getattr(c, "stage", 2) == 2, "--stage 1 only trains the run")
PRUNES = When(
    _prunes, "no single method prunes here (add --pruning_algorithm METHOD; --sweep has its own shares)"
)
FIXED = When(lambda c: not getattr(c, "chooses", False), "--choose_ratio determines it")
CHOOSES = When(
    lambda c: _prunes(c) and c.prunes_by != "random",
    "no single method prunes by scores here (add --pruning_algorithm METHOD)",
)
PRUNES_BY_SCORES = When(
    lambda c: bool(_scores_that_prune(c)), "nothing is pruned by scores here (add --pruning_algorithm METHOD or "
    "--sweep)"
)
SCOPED = When(lambda c: _prunes(c) or bool(c.sweep), "nothing is pruned here (add --pruning_algorithm METHOD)")
CONTROLLED = When(
    lambda c: _prunes(c) and c.prunes_by != "random" and (c.train_ratio < 1 or c.chooses),
    "random pruning is only trained for comparison with another --pruning_algorithm and a --train_ratio below 1",
)
RETRAINS = When(_retrains, "there is no stage 2 here (add --pruning_algorithm METHOD or --sweep)")
COMPARES = When(lambda c: c.audit or bool(c.sweep), "it needs --audit or --sweep")
DICE = When(lambda c: "dice" in _methods(c), "it needs the method dice (--pruning_algorithm dice)")
DELETE = When(lambda c: "delete" in _methods(c), "it needs the method delete (--pruning_algorithm delete)")
IF = When(lambda c: "if" in _methods(c), "it needs the method if (--pruning_algorithm if)")
OBJECTIVE = When(
    lambda c: c.audit or getattr(c, "edges", False) or bool(_methods(c) - {"random", "noprune", None}),
    "it affects only scores, --audit and --edges",
)
UNAUDITED = When(lambda c: not c.audit, "--audit includes it")
AUDITED = When(lambda c: c.audit, "it needs --audit")
MASKS = When(lambda c: getattr(c, "audit", True) or c.smoothness, "it needs --audit or --smoothness")


# ---- what is said ------------------------------------------------------------------------------------------


def check_given(config: Any, given: Mapping[str, Any]) -> None:
    """Warn once for each flag of those ``given`` on the command line (by name, with their values) that does nothing
    here. (Of several processes that train together the first one warns.)"""
    for name, row in without_effect(config, given) if os.environ.get("RANK", "0") == "0" else ():
        spelt = f"--no-{name}" if given[name] is False else f"--{name}"
        warnings.warn(f"{spelt} has no effect here: {row.needs.format(**vars(config))}", stacklevel=3)


def without_effect(config: Any, given: Mapping[str, Any]) -> Iterator[tuple[str, When]]:
    """The given flags that do nothing, each with the first condition that does not hold. (A switch that is off already
    and is switched off once more does what it says.)"""
    defaults = {f.name: f.default for f in dataclasses.fields(config)}
    for name in given:
        if isinstance(given[name], bool) and given[name] == defaults[name]:
            continue
        row = next((row for row in declared(type(config), name, "when") if not row.counts(config)), None)
        if row is not None:
            yield name, row


