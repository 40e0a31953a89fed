"""Everything that the command line can name, and where it is written: a line each, 'module:name'.

Nothing is imported before it is asked for, so that --help knows all names at once. To add something, write it where
its package says how, and add its line here.
"""

from __future__ import annotations

import importlib
import re
from collections import ChainMap
from collections.abc import Mapping
from typing import Any, Final, Literal, NamedTuple

from decentralized.utils.errors import UsageError, choose
from decentralized.utils.user_code import is_own, load_own

DATASETS: dict[str, Any] = {  # a reader (path, options) -> Arrays: data/dataset_loader.py
    "digits": "decentralized.data.readers.published:digits",
    "svhn": "decentralized.data.dataset_loader:svhn",
    "cifar10": "decentralized.data.dataset_loader:cifar10",
    "cifar100": "decentralized.data.dataset_loader:cifar100",
    "tinyimagenet": "decentralized.data.dataset_loader:tinyimagenet",
    "mnist": "decentralized.data.readers.published:mnist",
    "fashionmnist": "decentralized.data.readers.published:fashionmnist",
    "kmnist": "decentralized.data.readers.published:kmnist",
    "imagefolder": "decentralized.data.readers.image_folders:imagefolder",
    "audiofolder": "decentralized.extras.audio.audio:audiofolder",
    "elpv": "decentralized.extras.image_collections.elpv:elpv",
    "air": "decentralized.extras.time_series.windows:air",
    "timeseries": "decentralized.extras.time_series.windows:timeseries",
    "table": "decentralized.extras.tables.feature_table:table",
    "text": "decentralized.extras.texts.text_dataset:text",
    "arrays": "decentralized.arrays.array_file:read_arrays",
}

SUBJECTS = {  # a subclass of utils.config.subject.Subject, for the data sets that are no images
    "table": "decentralized.extras.tables.table_defaults:Tables",
    "text": "decentralized.extras.texts.text_defaults:Texts",
    "audiofolder": "decentralized.extras.audio.audio_defaults:Audio",
    "timeseries": "decentralized.extras.time_series.series_defaults:TimeSeries",
    "air": "decentralized.extras.time_series.series_defaults:TimeSeries",
}

# Networks that torchvision has ImageNet weights for, and what torchvision calls them.
PRETRAINED = {
    "squeezenet": "squeezenet1_1",
    "shufflenet": "shufflenet_v2_x1_0",
    "resnet18": "resnet18",
    "resnet34": "resnet34",
    "resnet50": "resnet50",
    "densenet121": "densenet121",
}

PHOTOGRAPHS = ("cifar10", "cifar100", "svhn", "tinyimagenet")  # the published data sets of colour images

RECOGNITION = {  # (path, column with texts) -> a name of DATASETS: what --dataset_path holds, where no name is given
    "arrays": "decentralized.arrays.array_file:find_usual_network",  # (path) -> the network for a .npz file
    "colours": "decentralized.training.core.data_split:has_colour_images",  # (config)
    "epochs": "decentralized.training.core.data_split:count_default_epochs",  # (config)
    "start": "decentralized.training.core.start_model:name_network_of_weights",  # (config)
    "owners": "decentralized.training.core.data_split:count_owners",  # (config)
    "data": "decentralized.data.recognition:recognize",
    "fine-tuning": "decentralized.networks.weight_files:is_fine_tuned",  # (path) -> whether a fine-tuning wrote it
    "weights": "decentralized.networks.weight_files:find_table_network",  # (path) -> their network for tables
}

OBSERVERS = {  # an Observer (training/measuring/observers.py): of a package above training, or what --log names
    "ledger": "decentralized.ledger.signing.observer:LedgerObserver",
    "tensorboard": "decentralized.extras.dashboards:TensorBoard",
    "wandb": "decentralized.extras.dashboards:WeightsAndBiases",
}

PICTURES = {  # what a command of training draws when it has ended; their package is above training
    "figures": "decentralized.visualization.plots.figures:draw_figures",
    "forecast": "decentralized.visualization.plots.prediction_plots:draw",
}

PREDICTIONS = {  # (TrainedModel, arguments) -> exit code: python -m training.predict, by the 'kind' in Arrays.reading
    "images": "decentralized.extras.prediction.classify:classify",
    "audio": "decentralized.extras.prediction.classify:classify",
    "series": "decentralized.extras.time_series.forecast:forecast",
    "text": "decentralized.extras.prediction.text_output:read_or_write",
    "table": "decentralized.extras.tables.table_rows:print_predictions",
    "arrays": "decentralized.api.array_predictions:print_predictions",  # by the ending of the files
}

DECODERS = {  # (files, SampleKind) -> where each sample lies, and the samples: by the 'kind' in Arrays.reading
    "images": "decentralized.data.readers.new_media:decode_new_images",
    "audio": "decentralized.extras.audio.audio:decode_clips",
    "text": "decentralized.extras.texts.text_dataset:decode_texts",
    "table": "decentralized.extras.tables.feature_table:decode_rows",
}

TASKS = {  # a subclass of data.tasks.task.Task
    "classification": "decentralized.data.tasks.classification:Classification",
    "multilabel": "decentralized.data.tasks.multilabel:Multilabel",
    "regression": "decentralized.data.tasks.regression:Regression",
    "language": "decentralized.data.tasks.language:Language",
}

NETWORKS: dict[str, Any] = {  # (outputs, input shape) -> nn.Module: networks/__init__.py
    "squeezenet": "decentralized.networks.architectures.torchvision_models:squeezenet",
    "squeezenet_bn": "decentralized.networks.architectures.squeezenet_bn:squeezenet_bn",
    "shufflenet": "decentralized.networks.architectures.torchvision_models:shufflenet",
    "resnet18": "decentralized.networks.architectures.torchvision_models:resnet18",
    "resnet34": "decentralized.networks.architectures.torchvision_models:resnet34",
    "resnet50": "decentralized.networks.architectures.torchvision_models:resnet50",
    "densenet121": "decentralized.networks.architectures.torchvision_models:densenet121",
    "vgg11": "decentralized.networks.architectures.torchvision_models:vgg11",
    "cnn": "decentralized.networks.architectures.cnn:cnn",
    "cnn_quick": "decentralized.networks.architectures.cnn:cnn_quick",
    "resnet_quick": "decentralized.networks.architectures.resnet_quick:resnet_quick",
    "resnet_quick_64": "decentralized.networks.architectures.resnet_quick:resnet_quick_64",
    "cnn_smooth": "decentralized.networks.architectures.cnn:cnn_smooth",
    "cnn_smooth_group": "decentralized.networks.architectures.cnn:cnn_smooth_group",
    "cnn_smooth_direct": "decentralized.networks.architectures.cnn:cnn_smooth_direct",
    "cnn_smooth_stem": "decentralized.networks.architectures.cnn:cnn_smooth_stem",
    "resnet9_smooth": "decentralized.networks.architectures.smooth:resnet9_smooth",
    "resnet9_pooled": "decentralized.networks.architectures.smooth:resnet9_pooled",
    "resnet18_smooth": "decentralized.networks.architectures.smooth:resnet18_smooth",
    "cnn_group": "decentralized.networks.architectures.cnn:cnn_group",
    "cnn_20_50": "decentralized.networks.architectures.cnn:cnn_20_50",
    "linear": "decentralized.networks.architectures.mlp:linear",
    "mlp": "decentralized.networks.architectures.mlp:mlp",
    "mlp_smooth": "decentralized.networks.architectures.mlp:mlp_smooth",
    "mlp_deep": "decentralized.networks.architectures.mlp:mlp_deep",
    "mlp_table": "decentralized.extras.tables.table_networks:mlp_table",
    "mlp_wide": "decentralized.extras.tables.table_networks:WideTableNetwork",
    "lstm": "decentralized.extras.time_series.recurrent:lstm",
    "lstm_ar": "decentralized.extras.time_series.recurrent:lstm_ar",
    "lstm_mean": "decentralized.extras.time_series.recurrent:lstm_mean",
    "gru": "decentralized.extras.time_series.recurrent:gru",
    "transformer": "decentralized.extras.texts.transformer:transformer",
    "gpt": "decentralized.extras.texts.transformer:gpt",
    "gpt_smooth": "decentralized.extras.texts.smooth_gpt:gpt_smooth",
}

PARTITIONS = {  # (strata, workers, seed, **options) -> shards: data/partition.py
    "dirichlet": "decentralized.utils.dirichlet:dirichlet_partition",
    "dirichlet_equal": "decentralized.utils.dirichlet:equal_dirichlet_partition",
    "preference": "decentralized.data.partition:class_preference_partition",
    "shards": "decentralized.data.partition:label_shards_partition",
    "iid": "decentralized.data.partition:iid_partition",
    "sizes": "decentralized.data.partition:sizes_partition",
    "natural": "decentralized.data.partition:natural_partition",
}

TOPOLOGIES: dict[str, Any] = {  # (num_workers, **options) -> mixing matrices: communication/named_graphs.py
    "ring": "decentralized.communication.named_graphs:ring",
    "all": "decentralized.communication.named_graphs:complete",
    "exponential": "decentralized.communication.named_graphs:exponential",
    "exponential_one_peer": "decentralized.communication.named_graphs:exponential_one_peer",
    "base": "decentralized.communication.named_graphs:base",
    "grid": "decentralized.communication.named_graphs:grid",
    "torus": "decentralized.communication.named_graphs:torus",
    "line": "decentralized.communication.named_graphs:line",
    "tree": "decentralized.communication.named_graphs:tree",
    "star": "decentralized.communication.named_graphs:star",
    "random": "decentralized.communication.named_graphs:random",
    "nearest": "decentralized.communication.named_graphs:nearest",
    "file": "decentralized.communication.named_graphs:from_file",
}

CHAIN_ORDERS = {  # who trains a walking model next: training/protocols/chained.py
    "fixed": "decentralized.training.protocols.chained:fixed",
    "random": "decentralized.training.protocols.chained:random",
    "shortest": "decentralized.training.protocols.chained:shortest",
    "policy": "decentralized.homogeneous.order:ORDER",
}

LOSSES: dict[str, Any] = {}  # (outputs, targets) -> the loss of each sample: extras/own_loss.py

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
    "linear": "decentralized.utils.scheduler:linear",
}

AGGREGATIONS = {  # (target row, rows, weights, own row): workers/robust.py
    "mean": "decentralized.workers.robust:mean",
    "median": "decentralized.workers.robust:median",
    "trimmed_mean": "decentralized.workers.robust:trimmed_mean",
    "clipped": "decentralized.workers.robust:clipped",
}

ENGINES = ("auto", "measure", "threads", "loop", "vmap", "graph")  # workers/engines/engine.py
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

JOBS = {  # (Job, work) -> JSON: extras/clusters/job_files.py
    "coalitions": "decentralized.valuation.truth:coalitions",
    "retrainings": "decentralized.scoring.retrain:run_retrainings",
    "smoothness": "decentralized.scoring.reliability:run_smoothness",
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

INFLUENCE: dict[str, Any] = {  # a Method or a function (attribution/method.py)
    "cascade": "decentralized.attribution.cascade:METHOD",
    "dice": "decentralized.utils.influence:DICE",
    "delete": "decentralized.utils.influence:DELETE",
    "if": "decentralized.utils.influence:IF",
    "random": "decentralized.attribution.method:RANDOM",
    "el2n": "decentralized.scoring.difficulty_scores:EL2N",
    "forgetting": "decentralized.scoring.difficulty_scores:FORGETTING",
    "margin": "decentralized.scoring.difficulty_scores:MARGIN",
    "grand": "decentralized.scoring.difficulty_scores:GRAND",
    "random_scores": "decentralized.attribution.method:RANDOM_SCORES",  # unlike random, they pass through the selection
    "kfac": "decentralized.scoring.kfac_scores:METHOD",
}
RANDOM_SCORES = "random_scores"
EXACT_METHOD = "cascade"  # the default of explanations
DEEP_METHOD = "kfac"  # it takes the place of the default where that is unreliable or impossible
DIFFICULTIES = ("el2n", "forgetting", "margin", "grand")
BASELINES = (*DIFFICULTIES, RANDOM_SCORES)  # they predict no retraining, so --methods leaves them out
PRUNINGS = ChainMap({"noprune": None}, INFLUENCE)  # what --pruning_algorithm takes, later entries too
OF_USERS = ("imagefolder", "audiofolder", "table", "text", "arrays")  # all other named data sets have published labels


class Selection(NamedTuple):
    """Say all that other files know of a selection. It stands here because flags are checked before PyTorch loads."""

    function: str  # (Request) -> the table of samples with is_kept: pruning/rules/request.py
    meaning: str  # what the scores decide, for --help, the terminal and reports
    label: str = ""  # its name in legends and verdicts, if that is another one
    needs_classes: bool = False  # one for each sample
    substitute: str = ""  # the selection to use in trials of a share, and for --prune_scope global
    has_global_scope: bool = False  # it follows --prune_scope global
    is_by_sound_samples: bool = False  # under that scope, a worker then counts by what it keeps
    has_label_check: bool = False  # it gets the columns of the label check, and first removes the wrong labels
    has_harm_test: bool = False  # it gets those of the test of harm, and first removes the harmful samples
    reads: str = ""  # a further group of columns: pruning/choosing/sample_table.py
    ignores_sign: bool = False  # of the scores, except in the test of harm
    ignores_scores: bool = False  # it is a baseline that reads other things
    options: tuple[str, ...] = ()  # which --option may set
    is_ranking: bool = False  # it keeps the highest scores, so they must be reliable, and random ones are chance
    reassurance: str = ""  # what a verdict adds to a doubt about the scores
    count_trainings: str = ""  # if it trains to choose: (Stage1) -> what a share costs, in trainings like stage 1


SELECTION_RULES: dict[str, Any] = {  # a Selection, or a user's function (samples, count) -> ids
    "triage": Selection(
        "decentralized.pruning.rules.triage:keep_by_triage",
        "removes harmful samples first, then wrong labels, then the hardest and least influential "
        "(if the data are small, it keeps a representative subset in place of that last step)",
        needs_classes=True, has_global_scope=True, has_label_check=True, has_harm_test=True, ignores_sign=True,
    ),
    "cover": Selection(
        "decentralized.pruning.rules.cover:keep_cover",
        "each worker keeps samples that represent all its data; the scores only weight them",
        has_global_scope=True, is_by_sound_samples=True, has_label_check=True, reads="errors", ignores_sign=True,
        reassurance="this does no harm to a cover",
    ),
    "grow": Selection(
        "decentralized.pruning.rules.growth:keep_grown",
        "each worker starts from a cover, which the scores only weight, and adds the samples that its model still "
        "gets wrong",
        label="grown", substitute="cover", has_label_check=True, reads="errors", ignores_sign=True,
        reassurance="this does no harm to a cover",
        count_trainings="decentralized.pruning.choosing.short_trainings:count_trainings",
    ),
    "top": Selection(
        "decentralized.pruning.rules.top:keep_top",
        "the samples with the highest scores are kept",
        has_global_scope=True, is_ranking=True,
    ),
    "ccs": Selection(
        "decentralized.pruning.rules.score_strata:keep_by_ccs",
        "each worker draws evenly from the range of its scores; at small shares, the hardest samples go first",
        reads="mean margin", options=("cutoff",),
    ),
    "dual": Selection(
        "decentralized.pruning.rules.dual:keep_by_dual",
        "each worker draws samples that were hard and uncertain early in the training; the scores have no say",
        needs_classes=True, ignores_scores=True,
    ),
    "herding": Selection(
        "decentralized.pruning.rules.geometry:keep_by_herding",
        "each worker keeps samples whose mean features follow those of their class; the scores have no say",
        needs_classes=True, ignores_scores=True,
    ),
    "kcenter": Selection(
        "decentralized.pruning.rules.geometry:keep_by_k_center",
        "each worker keeps samples whose features lie far apart; the scores have no say",
        ignores_scores=True,
    ),
}  # fmt: skip
OWN_SELECTION = Selection("decentralized.pruning.rules.own_selection:keep_by_own_rule", meaning="")
STORED_SELECTIONS = {  # they can no longer be chosen, but reports still explain the prunings that they have made
    "influence": Selection(
        "",
        "the absolute scores decide which samples of each class must stay; the removed ones are chosen so that "
        "together they change the model little",
        label="influence selection", has_label_check=True, reassurance="this selection does not need reliable scores",
    ),
}  # fmt: skip
AUTO_SELECTION = "triage"  # the one that decides the share of --train_ratio auto
AUTO: Final = "auto"  # the share that is left without the harmful samples and the wrong labels
Share = float | Literal["auto"]

DIGESTS = {"code": "decentralized.api.modules.code_digest:digest_code"}  # its package is above scoring

LIBRARIES = {  # (name there) -> (outputs, shape) -> network: networks/architectures/
    "torchvision": "decentralized.extras.hub.by_library_name:of_torchvision",
    "timm": "decentralized.extras.hub.by_library_name:of_timm",
    "hf": "decentralized.extras.hub.hugging_face:load_network",
}

# What applications show. These modules read records only, and load neither PyTorch nor optional packages.
PAGES = {  # a file that marks the folder of an application: (folder) -> visualization.report.html_page.Report
    "valuation.json": "decentralized.valuation.page:report_of_valuation",
    "seed-*/valuation.json": "decentralized.valuation.page:report_of_valuations",
    "policies.json": "decentralized.homogeneous.report.page:report_of_walks",
    "experiment.json": "decentralized.visualization.experiment_page:make_report",
    "owner.json": "decentralized.peers.page:make_report",
}
SECTIONS = {  # a file that an application leaves in another folder: (folder, pictures by section) -> Section
    "payout.json": "decentralized.ledger.page:make_section",
}
PLOTS = {  # the pictures that applications draw, by their files: the section of the report, and what each shows
    "payout": ("Payments", "Influence of each worker's data, and its payment"),
    "values": ("Values", "Value of each owner's data by each method and by retraining"),
    "costs": ("Methods", "Error and duration of each method"),
    "errors": ("Methods", "Error of each method, by seed"),
    "samples": ("Samples", "Samples of the highest and lowest value"),
    "policies": ("Policies", "Hops that each policy needs"),
    "walk": ("One episode", "The path of the model from worker to worker in one episode"),
    "learning": ("Learning", "Learning curve of the agent, by episode"),
}

OPEN = (DATASETS, NETWORKS, LOSSES, PROTOCOLS, TOPOLOGIES, INFLUENCE, PRUNINGS, SELECTION_RULES)  # take FILE.py:NAME

OF_OBJECT = re.compile("-[0-9a-f]{6}$")  # how the names of data and networks end that a program passed as objects


def knows(registry: Any, name: str) -> bool:
    """Whether :func:`load` may find something under a name, for all that can be said without importing anything."""
    if registry is NETWORKS and name.partition(":")[0] in LIBRARIES and ":" in name:
        return True
    return name in registry or any(registry is one for one in OPEN) and is_own(name)


def is_of_user(registry: Mapping[str, Any], name: str) -> bool:
    """Return whether a name means code of the user: in a file, or registered by a program."""
    place = registry.get(name, "decentralized.")
    return is_own(name) or not (isinstance(place, str) and place.startswith("decentralized."))


def is_own_selection(name: str | None) -> bool:
    """Return whether a value of ``--selection`` means a function of the user."""
    return is_own(name) or callable(SELECTION_RULES.get(str(name)))


def get_selection_entry(name: str | None) -> Selection:
    """Return what is known of a selection. Of a user's function, or of None, that is nothing."""
    return list_recorded_selections().get(str(name), OWN_SELECTION)


def list_recorded_selections() -> dict[str, Selection]:
    """Return the built-in selections that a stored pruning may name."""
    return list_selections() | STORED_SELECTIONS


def list_selections() -> dict[str, Selection]:
    """Return the built-in selections by name."""
    return {name: entry for name, entry in SELECTION_RULES.items() if isinstance(entry, Selection)}


def is_baseline(method: str | None) -> bool:
    """Return whether a name means one of BASELINES, and not what a program has registered in its place."""
    return method in BASELINES and not is_of_user(INFLUENCE, str(method))


def spell_dataset(name: str) -> str:
    """Return the name of a data set as it is registered, in whatever letter case it is given."""
    return name if name in DATASETS else next((known for known in DATASETS if known.lower() == name.lower()), name)


def spell_network(name: str) -> str:
    """Return the name of a built-in network as it is registered, in whatever letter case it is given."""
    is_built_in = name.lower() in NETWORKS and not is_of_user(NETWORKS, name.lower())
    return name.lower() if is_built_in and name not in NETWORKS else name


def spell_names(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return flags with the data set and the networks as they are registered. Defaults follow from these names."""
    spellings = {"dataset_name": spell_dataset, "model": spell_network, "model_B": spell_network}
    return {name: spellings[name](value) if name in spellings and value else value for name, value in flags.items()}


def spell_graph(name: str) -> str:
    """Return the name of a graph as it is registered, also if it is given as tables print it."""
    return "all" if name == "all-to-all" else name


def get_reader_name(name: object) -> str:
    """Return the name of a data set without the digest that follows it where a reader gets objects, not files."""
    return re.sub(r"^(table|text|imagefolder|audiofolder|timeseries)-[0-9a-f]{6}$", r"\1", str(name))


def is_published_data(name: str) -> bool:
    """Return whether a data set is built in with its labels, and not a reader of the user's own data."""
    reader = DATASETS.get(name)
    is_built_in = isinstance(reader, str) and reader.startswith("decentralized.")
    return is_built_in and name not in ("imagefolder", "audiofolder", "table", "text", "timeseries", "arrays")


def is_table_data(name: object) -> bool:
    """Return whether a data set is a table to learn from: files, or a DataFrame, whose name ends with its digest."""
    return get_reader_name(name) == "table"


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
    return import_place(place)


def is_extra(registry: Any, name: str) -> bool:
    """Return whether a name that a flag takes is written in extras/."""
    if registry is NETWORKS and ":" in name:
        registry, name = LIBRARIES, name.partition(":")[0]
    return isinstance(registry, Mapping) and str(registry.get(name)).startswith("decentralized.extras.")


def import_place(place: str) -> Any:
    """Return what 'module:name' means."""
    module, _, attribute = place.partition(":")
    return getattr(importlib.import_module(module), attribute)


def find_built_in(protocol: str) -> str | None:
    """Return the built-in algorithm whose flags an algorithm takes: itself, or the one that its class derives from.
    None: it derives from none, or its class is not here, as in a report on a run of another program."""
    if protocol in BUILT_IN:
        return protocol
    try:
        algorithm = load(PROTOCOLS, protocol, "algorithm")
    except UsageError:
        return None
    names = {PROTOCOLS[name]: name for name in BUILT_IN}
    places = [f"{base.__module__}:{base.__name__}" for base in getattr(algorithm, "__mro__", ())]
    return next((names[place] for place in places if place in names), None)
