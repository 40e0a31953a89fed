"""Former names of modules: programs written for version 0.1 import `utils.registry` instead of
`decentralized.utils.registry`, and get the same module, not a copy.

A former name gives way to another package of that name which comes first on the path, such as a program's own `utils`.
"""

from __future__ import annotations

import importlib
import importlib.util
import os
import sys
from importlib.machinery import ModuleSpec, PathFinder

TYPE_CHECKING = False
if TYPE_CHECKING:  # these take longer to load than the rest of the package
    from collections.abc import Sequence
    from types import CodeType, ModuleType

PACKAGE = "decentralized"
TOP_LEVEL = {
    "benchmarks", "data", "federated", "homogeneous", "ledger", "main", "main_pruned", "networks", "peers", "training",
    "utils", "valuation", "visualization", "workers",
}  # fmt: skip
MOVED = {  # since version 0.1, inside the package; modules of a package that moved are found there
    "api.label_results": "training.labels.label_results",
    "api.model_object": "training.prediction.model_object",
    "arguments": "api.keywords",
    "code_digest": "api.modules.code_digest",
    "data.copies": "data.duplicates",
    "data.findings": "data.labelling.label_targets",
    "data.first_series": "data.readers.time_series.legacy",
    "data.folders": "data.labelling.labelled_folder",
    "data.given": "data.core.user_arrays",
    "data.labels": "data.labelling.label_columns",
    "data.layouts": "data.labelling.folder_layouts",
    "data.medical_tables": "data.preparation.chest_xrays",
    "data.picture_folders": "data.readers.image_folders",
    "data.picture_work": "data.preparation.folder_command",
    "data.pictures": "data.readers.image_files",
    "data.places": "data.readers.time_series.site_positions",
    "data.series": "data.readers.time_series.windows",
    "data.shown": "data.display",
    "data.sound": "data.readers.audio",
    "data.sources": "data.readers.published",
    "data.splits": "data.preparation.patient_split",
    "data.table": "data.readers.feature_table",
    "data.text": "data.readers.text_dataset",
    "federated.identity": "federated.node_keys",
    "federated.rounds": "federated.exchange",
    "given_data": "api.inputs.user_data",
    "given_graph": "api.user_graph",
    "given_network": "api.user_network",
    "homogeneous.evaluation": "homogeneous.policy_comparison",
    "homogeneous.run": "homogeneous.experiment",
    "ledger.audited": "ledger.payment.audited_values",
    "ledger.records": "ledger.signing.signed_records",
    "ledger.samples": "ledger.signing.sample_digests",
    "ledger.state": "ledger.signing.state_digests",
    "ledger.trees": "ledger.payment.contract_trees",
    "model": "training.prediction.model_object",
    "networks.densenet": "networks.architectures.torchvision_models",
    "networks.library": "networks.architectures.by_library_name",
    "networks.resnet": "networks.architectures.torchvision_models",
    "networks.shared": "networks.frozen_parts",
    "networks.shufflenet": "networks.architectures.torchvision_models",
    "networks.squeezenet": "networks.architectures.torchvision_models",
    "networks.start": "networks.trial_pass",
    "networks.vgg": "networks.architectures.torchvision_models",
    "networks.weights": "networks.weight_files",
    "run": "api.run_object",
    "training.adoption": "training.storage.same_run",
    "training.audit": "training.scoring.audit",
    "training.baseline": "training.train_alone",
    "training.cluster": "training.remote.cluster",
    "training.comparison": "training.stage2.prune",
    "training.data_split": "training.core.data_split",
    "training.deal": "training.core.data_split",
    "training.evaluation": "training.measuring.evaluation_plan",
    "training.forecast": "training.prediction.forecast",
    "training.frozen": "training.core.frozen_features",
    "training.identity": "training.core.run_identity",
    "training.logs": "training.measuring.dashboards",
    "training.memory": "training.setup.memory_check",
    "training.predict_table": "training.prediction.table_rows",
    "training.prepared": "training.core.prepared_job",
    "training.protocols.choco": "training.protocols.gossip",
    "training.protocols.d2": "training.protocols.gossip",
    "training.protocols.diloco": "training.protocols.gossip",
    "training.protocols.fedasync": "training.protocols.server",
    "training.protocols.fedavg": "training.protocols.server",
    "training.protocols.fedprox": "training.protocols.server",
    "training.protocols.local": "training.protocols.gossip",
    "training.protocols.pushsum": "training.protocols.gossip",
    "training.protocols.qg": "training.protocols.gossip",
    "training.protocols.relay": "training.protocols.gossip",
    "training.protocols.scaffold": "training.protocols.server",
    "training.protocols.tracking": "training.protocols.gossip",
    "training.pruning": "training.scoring.stage1",
    "training.recipe": "training.remote.job_files",
    "training.result": "training.measuring.final_result",
    "training.results_folder": "training.storage.application_folder",
    "training.rooms": "training.storage.application_folder",
    "training.run": "training.runner",
    "training.scoring.comparison": "training.stage2.prune",
    "training.scoring.image_defaults": "training.scoring.stage1",
    "training.scoring.mislabel": "training.scoring.audit",
    "training.scoring.pruning": "training.scoring.stage1",
    "training.scoring.queries": "training.scoring.audit",
    "training.scoring.scores": "training.scoring.stage1",
    "training.scoring.shares": "training.stage2.ratio_choice",
    "training.scoring.smoothness": "training.scoring.reliability",
    "training.scoring.trajectory": "training.scoring.recorded_run",
    "training.simple_forecasts": "training.measuring.simple_models",
    "training.split": "training.setup.stage_plan",
    "training.write": "training.prediction.text_output",
    "utils.awaited": "utils.process.pending_results",
    "utils.carried": "training.protocols.recurrence",
    "utils.checked": "utils.stored.checked_json",
    "utils.columns": "data.tables.cell_values",
    "utils.effects": "utils.config.conditions",
    "utils.first_format": "utils.stored.legacy",
    "utils.flag_words": "utils.config.suggestions",
    "utils.flags": "utils.config.fields",
    "utils.influence.delete": "attribution.tracin",
    "utils.influence.statistics": "utils.statistics",
    "utils.influence.targets": "attribution.method",
    "utils.linear": "communication.linear_round",
    "utils.own_code": "utils.user_code",
    "utils.own_graph": "communication.graph_objects",
    "utils.pruning_args": "utils.config.pruning_flags",
    "utils.recorded": "utils.config.from_record",
    "utils.records": "utils.stored.run_files",
    "utils.results": "utils.stored.run_result",
    "utils.scores": "utils.stored.score_files",
    "utils.tables": "data.tables.table_files",
    "utils.topologies": "communication.named_graphs",
    "utils.topology_file": "communication.graph_files",
    "utils.unfinished": "utils.stored.tensor_files",
    "valuation.run": "valuation.study",
    "visualization.checked": "utils.stored.folder_reader",
    "visualization.comparison_plots": "visualization.plots.pruning_plots",
    "visualization.drawing.loss_curves": "visualization.plot_utils",
    "visualization.edges": "visualization.plots.graph_influence",
    "visualization.finals": "visualization.plots.several_runs",
    "visualization.finetune_plot": "visualization.plots.training_plots",
    "visualization.first_comparisons": "utils.stored.legacy",
    "visualization.forecast_plot": "visualization.plots.prediction_plots",
    "visualization.grid": "visualization.grid_summary",
    "visualization.influence_plots": "visualization.plots.audit_plots",
    "visualization.ledger": "ledger.plots",
    "visualization.letters": "visualization.drawing.fonts",
    "visualization.node_view": "visualization.plots.graph_influence",
    "visualization.records": "visualization.reading.run_records",
    "visualization.report.paid": "visualization.report.influence",
    "visualization.report.parts": "visualization.report.html_page",
    "visualization.report.records": "visualization.reading.run_records",
    "visualization.report.rooms": "valuation.page",
    "visualization.report.run": "visualization.report.run_page",
    "visualization.report.seeds": "visualization.report.seeds_page",
    "visualization.run_folders": "utils.stored.stage_folders",
    "visualization.stage_losses": "visualization.plot_utils",
    "visualization.stages": "visualization.plots.training_plots",
    "visualization.valuation": "valuation.plots",
    "visualization.walks": "homogeneous.report.plots",
    "workers.batch": "workers.engines.step_batch",
    "workers.fleet": "workers.worker_vision",
    "workers.open_modules": "workers.stateless_layers",
    "workers.private": "workers.private_step",
}
REGROUPED = {  # modules that kept their names, by their former and their present package
    ("benchmarks", "benchmarks.applications"): "coalitions gaming gas homogeneous institutions knn_shapley ledger "
    "valuation valuation_plots",
    ("benchmarks", "benchmarks.device"): "gpu gpu_checks gpu_probes",
    ("benchmarks", "benchmarks.learning"): "algorithms leak leak_plot protocols published skewed",
    ("benchmarks", "benchmarks.scores"): "algorithms_lds blame explain influence influence_if_part influence_probes "
    "mislabel removals trust trust_networks trust_plot trust_seeds",
    ("benchmarks", "benchmarks.simulators"): "peers peers_fleet peers_flower peers_jobs peers_pfl peers_process",
    ("benchmarks", "benchmarks.speed"): "bars first_gradient privacy rounds rounds_long rule split text training "
    "training_probes whole",
    ("data", "data.core"): "arrays batches decoded transforms",
    ("data", "data.labelling"): "label_tables manifest manifest_table",
    ("data", "data.readers"): "elpv pixel_table text_files tokens",
    ("data", "data.readers.time_series"): "calendars series_files",
    ("data", "data.tables"): "plain_numbers time_columns",
    ("data", "data.tasks"): "classification language multilabel regression task",
    ("ledger", "ledger.checking"): "dispute opening replay verify",
    ("ledger", "ledger.payment"): "amounts chain compiler keccak paying payout watch",
    ("ledger", "ledger.signing"): "keys merkle observer store",
    ("networks", "networks.architectures"): "cnn hugging_face mlp recurrent smooth smooth_gpt transformer",
    ("training", "training.measuring"): "best_round finetune observers round_losses simple_models",
    ("training", "training.setup"): "build execution privacy",
    ("training", "training.storage"): "checkpoint more_epochs run_folder stored_run",
    ("training.scoring", "training.stage2"): "across_seeds prune",
    ("utils", "communication"): "topology virtual_time",
    ("utils", "data"): "bad_workers partition",
    ("utils", "utils.config"): "defaults parser",
    ("utils", "utils.process"): "command devices held_signals lock machine progress",
    ("utils", "utils.stored"): "formats provenance sentences tensor_files",
    ("utils.influence", "attribution"): "adjoint cascade dice last_layer method tracin trajectory",
    ("visualization", "visualization.drawing"): "measures paper_figure style",
    ("visualization", "visualization.plots"): "class_plots contact_sheet explanations figures graph_influence "
    "overview prediction_plots score_plots several_runs training_plots",
    ("workers", "workers.engines"): "engine row_layout step_graph",
    ("workers", "workers.parallel"): "distributed pipeline stages",
}
for (former, present), modules in REGROUPED.items():
    MOVED |= {f"{former}.{module}": f"{present}.{module}" for module in modules.split()}
FLAGS = " ".join(f"utils.config.{name}_flags" for name in "data network algorithm training run pruning".split())
STAGE2 = " ".join(f"training.stage2.{name}" for name in "kept_samples ratio_choice stage2_run stage_comparison".split())
MOVED_APART = {  # where a module's names went that did not move with the rest: it still gives them
    "attribution.dice": "utils.influence",
    "attribution.last_layer": "utils.influence attribution.if_variants",
    "data.dataset_loader": "data.fingerprint",
    "data.layouts": "data.labelling.sample_list",
    "data.pictures": "data.core.file_search",
    "data.readers.image_folders": "data.dataset_loader",
    "data.readers.published": "data.dataset_loader",
    "data.table": "data.readers.legacy",
    "data.text_files": "data.core.file_search",
    "training.adoption": "training.storage.checkpoint training.storage.legacy",
    "training.comparison": STAGE2,
    "training.execution": "former_code",
    "training.memory": "training.core.free_memory",
    "training.scoring.prune": STAGE2,
    "training.scoring.stage1": "training.storage.resolve",
    "training.stored_run": "training.storage.legacy",
    "utils.args": f"utils.config utils.config.fields {FLAGS} former_code",
    "utils.config": "utils.args",
    "utils.effects": f"utils.registry {FLAGS}",
    "utils.formats": "former_code",
    "utils.influence": "attribution",
    "utils.recorded": "utils.config.legacy",
    "utils.records": "former_code",
    "visualization.class_plots": "visualization.reading.run_records",
    "visualization.grid": "visualization.reading.run_names",
    "visualization.paper_columns": "visualization.reading.varied_settings",
    "visualization.plot_utils": "visualization.plot_command",
    "visualization.plots.pruning_plots": "visualization.plot_utils",
    "visualization.report.rooms": "homogeneous.report.page",
    "visualization.runs": "visualization.reading.run_rows visualization.reading.run_names visualization.run_table",
}


def find_present_name(name: str) -> str:
    """Return the name that a module has now."""
    if name in ("", PACKAGE):
        return PACKAGE
    inner = name.removeprefix(f"{PACKAGE}.")
    package, _, module = inner.rpartition(".")
    return f"{PACKAGE}.{MOVED[inner]}" if inner in MOVED else f"{find_present_name(package)}.{module}"


class FormerNames:
    """Import a module by its former name."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return a spec that leads to the module of today, or None where the name is not a former one."""
        top = fullname.partition(".")[0]
        if top == PACKAGE:
            if find_present_name(fullname) == fullname:
                return None
        elif top not in TOP_LEVEL or not _is_ours(fullname, top):
            return None
        real = importlib.util.find_spec(find_present_name(fullname))
        if real is None:
            return None
        spec = ModuleSpec(fullname, self, origin=real.origin, loader_state=real)  # type: ignore[arg-type]
        spec.submodule_search_locations = real.submodule_search_locations
        return spec

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Return the module itself. The import system overwrites its spec, which `exec_module` puts back."""
        module = importlib.import_module(find_present_name(spec.name))
        spec.loader_state = module.__spec__
        forward_names(spec.name, module)
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Give the module its own spec back, on which `importlib.reload` relies."""
        assert module.__spec__ is not None
        module.__spec__ = module.__spec__.loader_state

    def get_code(self, fullname: str) -> CodeType | None:
        """Return the code that `python -m` runs."""
        real = importlib.util.find_spec(find_present_name(fullname))
        return real.loader.get_code(real.name) if real else None  # type: ignore[union-attr]


def forward_names(module_name: str, module: ModuleType | None = None) -> None:
    """Let a module give the names that have left it (MOVED_APART). Their new places load when one is asked for."""
    places = MOVED_APART.get(module_name.removeprefix(f"{PACKAGE}."), "").split()

    def find(name: str) -> object:
        for place in [] if name.startswith("_") else places:
            if name in (there := vars(importlib.import_module(f"{PACKAGE}.{place}"))):
                return there[name]
        raise AttributeError(f"module {module_name!r} has no attribute {name!r}")

    if places:
        vars(module or sys.modules[module_name])["__getattr__"] = find


def _is_ours(fullname: str, top: str) -> bool:
    """Return whether a top-level name, or the package that a module is asked of, is this project's."""
    if "." in fullname:
        return sys.modules.get(top) is sys.modules.get(f"{PACKAGE}.{top}")
    found = PathFinder.find_spec(top)
    if found is None or found.origin is None:  # nothing, or a folder without code; main.py of a checkout is a file
        return True
    home = os.path.realpath(os.path.join(sys.modules[PACKAGE].__path__[-1], top))
    return os.path.realpath(found.origin).startswith(home + os.sep)


def install_finder() -> None:
    """Make former names importable."""
    if not any(isinstance(finder, FormerNames) for finder in sys.meta_path):
        sys.meta_path.insert(0, FormerNames())


def replace_package(name: str) -> None:
    """Put the package of today in the place of one that was found under its former name."""
    sys.modules[name] = importlib.import_module(f"{PACKAGE}.{name}")
