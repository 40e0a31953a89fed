"""Everything that the command line can name, and where it is written: a line each, 'module:name'.

Nothing is imported before it is asked for, so that --help knows all names at once. To add something, write it where
its package says how, and add its line here.
"""

from __future__ import annotations

import importlib
from collections.abc import Mapping
from typing import Any

from decentralized.utils.errors import UsageError, choose
from decentralized.utils.own_code import is_own, load_own

DATASETS: dict[str, Any] = {  # a reader (path, options) -> Arrays: data/dataset_loader.py
    "digits": "decentralized.data.sources:digits",
    "svhn": "decentralized.data.sources:svhn",
    "cifar10": "decentralized.data.sources:cifar10",
    "cifar100": "decentralized.data.sources:cifar100",
    "tinyimagenet": "decentralized.data.picture_folders:tinyimagenet",
    "mnist": "decentralized.data.sources:mnist",
    "fashionmnist": "decentralized.data.sources:fashionmnist",
    "kmnist": "decentralized.data.sources:kmnist",
    "imagefolder": "decentralized.data.picture_folders:imagefolder",
    "audiofolder": "decentralized.data.sound:audiofolder",
    "elpv": "decentralized.data.elpv:elpv",
    "air": "decentralized.data.series:air",
    "timeseries": "decentralized.data.series:timeseries",
    "table": "decentralized.data.table:table",
    "text": "decentralized.data.text:text",
}

RECOGNITION = {  # (path, column with texts) -> a name of DATASETS: what --dataset_path holds, where no name is given
    "data": "decentralized.data.recognition:recognize",
}

OBSERVERS = {  # a subclass of training.observers.Observer: of a package above training, or what --log names
    "ledger": "decentralized.ledger.observer:LedgerObserver",
    "tensorboard": "decentralized.training.logs:TensorBoard",
    "wandb": "decentralized.training.logs:WeightsAndBiases",
}

PICTURES = {  # what a command of training draws when it has ended; their package is above training
    "run": "decentralized.visualization.report:draw_run",
    "figures": "decentralized.visualization.figures:draw_figures",
    "grid": "decentralized.visualization.grid:sum_up",
    "forecast": "decentralized.visualization.forecast_plot:draw",
}

PREDICTIONS = {  # (TrainedModel, arguments) -> exit code: python -m training.predict, by the 'kind' in Arrays.reading
    "images": "decentralized.training.predict:classify",
    "audio": "decentralized.training.predict:classify",
    "series": "decentralized.training.forecast:forecast",
    "text": "decentralized.training.write:read_or_write",
    "table": "decentralized.training.predict_table:print_predictions",
}

TASKS = {  # a subclass of data.task.Task
    "classification": "decentralized.data.classification:Classification",
    "multilabel": "decentralized.data.multilabel:Multilabel",
    "regression": "decentralized.data.regression:Regression",
    "language": "decentralized.data.language:Language",
}

NETWORKS: dict[str, Any] = {  # (outputs, input shape) -> nn.Module: networks/__init__.py
    "squeezenet": "decentralized.networks.squeezenet:squeezenet",
    "shufflenet": "decentralized.networks.shufflenet:shufflenet",
    "resnet18": "decentralized.networks.resnet:resnet18",
    "resnet34": "decentralized.networks.resnet:resnet34",
    "resnet50": "decentralized.networks.resnet:resnet50",
    "densenet121": "decentralized.networks.densenet:densenet121",
    "vgg11": "decentralized.networks.vgg:vgg11",
    "cnn": "decentralized.networks.cnn:cnn",
    "cnn_smooth": "decentralized.networks.cnn:cnn_smooth",
    "cnn_smooth_group": "decentralized.networks.cnn:cnn_smooth_group",
    "cnn_smooth_direct": "decentralized.networks.cnn:cnn_smooth_direct",
    "cnn_smooth_stem": "decentralized.networks.cnn:cnn_smooth_stem",
    "resnet9_smooth": "decentralized.networks.smooth:resnet9_smooth",
    "resnet9_pooled": "decentralized.networks.smooth:resnet9_pooled",
    "resnet18_smooth": "decentralized.networks.smooth:resnet18_smooth",
    "cnn_group": "decentralized.networks.cnn:cnn_group",
    "cnn_20_50": "decentralized.networks.cnn:cnn_20_50",
    "mlp": "decentralized.networks.mlp:mlp",
    "mlp_smooth": "decentralized.networks.mlp:mlp_smooth",
    "mlp_deep": "decentralized.networks.mlp:mlp_deep",
    "lstm": "decentralized.networks.recurrent:lstm",
    "lstm_ar": "decentralized.networks.recurrent:lstm_ar",
    "lstm_mean": "decentralized.networks.recurrent:lstm_mean",
    "gru": "decentralized.networks.recurrent:gru",
    "transformer": "decentralized.networks.transformer:transformer",
    "gpt": "decentralized.networks.transformer:gpt",
    "gpt_smooth": "decentralized.networks.smooth_gpt:gpt_smooth",
}

PARTITIONS = {  # (strata, workers, seed, **options) -> shards: utils/partition.py
    "dirichlet": "decentralized.utils.dirichlet:dirichlet_partition",
    "dirichlet_equal": "decentralized.utils.dirichlet:equal_dirichlet_partition",
    "preference": "decentralized.utils.partition:class_preference_partition",
    "shards": "decentralized.utils.partition:label_shards_partition",
    "iid": "decentralized.utils.partition:iid_partition",
    "sizes": "decentralized.utils.partition:sizes_partition",
    "natural": "decentralized.utils.partition:natural_partition",
}

TOPOLOGIES: dict[str, Any] = {  # (num_workers, **options) -> mixing matrices: utils/topologies.py
    "ring": "decentralized.utils.topologies:ring",
    "all": "decentralized.utils.topologies:complete",
    "exponential": "decentralized.utils.topologies:exponential",
    "exponential_one_peer": "decentralized.utils.topologies:exponential_one_peer",
    "base": "decentralized.utils.topologies:base",
    "grid": "decentralized.utils.topologies:grid",
    "torus": "decentralized.utils.topologies:torus",
    "line": "decentralized.utils.topologies:line",
    "tree": "decentralized.utils.topologies:tree",
    "star": "decentralized.utils.topologies:star",
    "random": "decentralized.utils.topologies:random",
    "nearest": "decentralized.utils.topologies:nearest",
    "file": "decentralized.utils.topologies:from_file",
}

CHAIN_ORDERS = {  # who trains a walking model next: training/protocols/chained.py
    "fixed": "decentralized.training.protocols.chained:fixed",
    "random": "decentralized.training.protocols.chained:random",
    "shortest": "decentralized.training.protocols.chained:shortest",
    "policy": "decentralized.homogeneous.order:ORDER",
}

OPTIMIZERS = {  # (**settings) -> Optimizer: workers/optimizers.py
    "sgd": "decentralized.workers.optimizers:sgd",
    "nesterov": "decentralized.workers.optimizers:nesterov",
    "adam": "decentralized.workers.optimizers:adam",
    "adamw": "decentralized.workers.optimizers:adamw",
}

SCHEDULERS = {  # (epoch, progress, gamma, milestones) -> factor: utils/scheduler.py
    "constant": "decentralized.utils.scheduler:constant",
    "multistep": "decentralized.utils.scheduler:multistep",
    "exponential": "decentralized.utils.scheduler:exponential",
    "cosine": "decentralized.utils.scheduler:cosine",
}

AGGREGATIONS = {  # (target row, rows, weights, own row): workers/robust.py
    "mean": "decentralized.workers.robust:mean",
    "median": "decentralized.workers.robust:median",
    "trimmed_mean": "decentralized.workers.robust:trimmed_mean",
    "clipped": "decentralized.workers.robust:clipped",
}

ENGINES = ("auto", "measure", "threads", "loop", "vmap", "graph")  # workers/engine.py
COMPRESSIONS = ("none", "top_k", "random_k", "sign", "quantize")  # workers/compression.py

PROTOCOLS: dict[str, Any] = {  # a subclass of training.protocols.Protocol
    "gossip": "decentralized.training.protocols.gossip:Gossip",
    "qg": "decentralized.training.protocols.gossip:QuasiGlobalMomentum",
    "d2": "decentralized.training.protocols.gossip:D2",
    "tracking": "decentralized.training.protocols.gossip:GradientTracking",
    "choco": "decentralized.training.protocols.gossip:Choco",
    "relay": "decentralized.training.protocols.gossip:RelaySGD",
    "pushsum": "decentralized.training.protocols.gossip:PushSum",
    "local": "decentralized.training.protocols.gossip:Local",
    "diloco": "decentralized.training.protocols.gossip:DiLoCo",
    "fedavg": "decentralized.training.protocols.server:FedAvg",
    "fedprox": "decentralized.training.protocols.server:FedProx",
    "scaffold": "decentralized.training.protocols.server:Scaffold",
    "fedasync": "decentralized.training.protocols.server:FedAsync",
    "chained": "decentralized.training.protocols.chained:Chained",
    "ridge": "decentralized.training.protocols.ridge:Ridge",
}
# What must be known of them before PyTorch is loaded. All else stands in their classes. An algorithm that derives from
# one of them is not listed: it takes the flags of that one.
NEIGHBOURS = ("gossip", "qg", "d2", "tracking", "choco", "relay", "pushsum")  # average in a graph
SERVERLESS = (*NEIGHBOURS, "diloco")  # average without a server that could weight the workers
SERVERS = ("fedavg", "fedprox", "scaffold")  # whose server averages
BUILT_IN = (*SERVERLESS, "local", *SERVERS, "fedasync", "chained", "ridge")

JOBS = {  # (Job, work) -> JSON: training/recipe.py
    "coalitions": "decentralized.valuation.truth:coalitions",
    "retrainings": "decentralized.training.scoring.retrain:run_retrainings",
    "smoothness": "decentralized.training.scoring.reliability:run_smoothness",
}

VALUATIONS = {  # (Study) -> a value for each institution: valuation/methods.py
    "ddval": "decentralized.valuation.methods:ddval",
    "knn_game": "decentralized.valuation.methods:knn_game",
    "heads": "decentralized.valuation.methods:heads",
    "cascade": "decentralized.valuation.methods:cascade",
    "delete": "decentralized.valuation.methods:delete",
    "if": "decentralized.valuation.methods:influence_functions",
    "leave_one_out": "decentralized.valuation.methods:leave_one_out",
    "reconstruction": "decentralized.valuation.methods:reconstruction",
    "equal": "decentralized.valuation.methods:equal",
    "size": "decentralized.valuation.methods:size",
}

INFLUENCE = {  # an attribution.method.Method; colours of plots and the default of --methods follow this order
    "cascade": "decentralized.attribution.cascade:METHOD",
    "dice": "decentralized.attribution.dice:METHOD",
    "delete": "decentralized.attribution.tracin:METHOD",
    "if": "decentralized.attribution.last_layer:METHOD",
    "random": "decentralized.attribution.method:RANDOM",
}


LIBRARIES = {  # (name there) -> (outputs, shape) -> network: networks/library.py, networks/hugging_face.py
    "torchvision": "decentralized.networks.library:of_torchvision",
    "timm": "decentralized.networks.library:of_timm",
    "hf": "decentralized.networks.hugging_face:load_network",
}

OPEN = (DATASETS, NETWORKS, PROTOCOLS, TOPOLOGIES)  # also take FILE.py:FUNCTION: utils/own_code.py


def knows(registry: Any, name: str) -> bool:
    """Whether :func:`load` may find something under a name, for all that can be said without importing anything."""
    if registry is NETWORKS and name.partition(":")[0] in LIBRARIES and ":" in name:
        return True
    return name in registry or any(registry is one for one in OPEN) and is_own(name)


def spell_dataset(name: str) -> str:
    """Return the name of a data set as it is registered, in whatever letter case it is given."""
    return name if name in DATASETS else next((known for known in DATASETS if known.lower() == name.lower()), name)


def also_taken(registry: Any) -> list[str]:
    """The forms of names that a registry takes beside those that it has."""
    libraries = [f"{library}:NAME" for library in LIBRARIES] if registry is NETWORKS else []
    return libraries + ["FILE.py:FUNCTION"] * any(registry is one for one in OPEN)


def load(registry: Mapping[str, Any], name: str, kind: str) -> Any:
    """What a registry has under a name. Raises :class:`UsageError` for an unknown one: ``kind`` says of what."""
    if name not in registry and knows(registry, name):
        library, _, there = name.partition(":")
        return load(LIBRARIES, library, "library")(there) if library in LIBRARIES else load_own(name, kind)
    place = choose(registry, name, kind)
    if not isinstance(place, str):  # a test's own
        return place
    module, _, attribute = place.partition(":")
    return getattr(importlib.import_module(module), attribute)


def find_built_in(protocol: str) -> str | None:
    """Return the built-in algorithm whose flags an algorithm takes: itself, or the one that its class derives from.
    None: it derives from none, or its class is not here, as in a report on a run of another program."""
    if protocol in BUILT_IN:
        return protocol
    try:
        algorithm = load(PROTOCOLS, protocol, "protocol")
    except UsageError:
        return None
    names = {PROTOCOLS[name]: name for name in BUILT_IN}
    places = [f"{base.__module__}:{base.__name__}" for base in getattr(algorithm, "__mro__", ())]
    return next((names[place] for place in places if place in names), None)
