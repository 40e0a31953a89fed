"""A run as an object: its history, models, predictions and scores, read from its folder."""

from __future__ import annotations

import base64
import contextlib
import copy
import html
import io
from collections.abc import Iterator, Sequence
from functools import cached_property, partial
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.api.call_scope import enable_gradients, enter_call
from decentralized.api.changed_code import REGISTRIES, check_answers, check_same_code, has_own_code
from decentralized.api.correction_table import EARLIER
from decentralized.api.inputs.leases import Lease, find_lease
from decentralized.api.inputs.new_inputs import find_files, find_texts, list_input_columns, make_inputs, unpack_inputs
from decentralized.api.inputs.query_labels import number_labels, split_labels
from decentralized.api.inputs.user_series import forecast_series
from decentralized.api.keywords import drop_other_jobs, make_arguments, name_keywords, refuse_target
from decentralized.api.own_ideas import ask_for_explanation, ask_for_method, name_method, register_ideas
from decentralized.api.own_student import check_student_inputs, record_student
from decentralized.api.user_network import find_kept_network, restore_network
from decentralized.arrays.array_data import GivenData
from decentralized.arrays.given_labels import read_names
from decentralized.attribution.own_scores import accept_rows
from decentralized.attribution.worker_advice import tabulate_workers
from decentralized.extras.explain import cut_texts, explain, find_queries, list_values, score_by_explainer
from decentralized.extras.personal.personal_files import personalize_model
from decentralized.extras.prediction.model_object import Model
from decentralized.extras.tables.columns.column_file import read_column_file
from decentralized.extras.tables.columns.description import LABELS
from decentralized.labels.earlier_corrections import list_corrections, tabulate_for_review
from decentralized.labels.label_listing import list_caveats
from decentralized.labels.label_results import write_results
from decentralized.labels.record_store import load_record
from decentralized.networks import find_head
from decentralized.pruning.jobs.cleaned_run import retrain_cleaned
from decentralized.pruning.jobs.prune import check_ratios, prune
from decentralized.pruning.outputs.removal_reasons import publish_checked_data
from decentralized.pruning.outputs.stage2_results import publish_stage2
from decentralized.pruning.outputs.worker_table import list_worker_names, load_worker_verdict, read_profiles
from decentralized.scoring.audit import audit
from decentralized.scoring.method_limits import reads_last_model
from decentralized.scoring.query_scores import Queries, name_quantity
from decentralized.scoring.score_cache import find_stored_scores, list_score_settings, list_unscored
from decentralized.scoring.selections import announce_selections
from decentralized.scoring.stage1 import Stage1, open_finished_run, open_stage1
from decentralized.scoring.worker_scores import score_by_receiver
from decentralized.storage import pruning_sentences, score_sentences, sentences
from decentralized.storage.cleaned_files import find_latest
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.origin_names import DEFAULT, UNKNOWN
from decentralized.storage.recorded_columns import add_recorded_reading
from decentralized.storage.run_files import read_json, read_metrics, read_partition, read_result
from decentralized.storage.run_result import Result
from decentralized.storage.score_files import find_current_scores, is_outdated, read_scores
from decentralized.storage.stage_folders import is_stage, seeds_of, stages_of
from decentralized.storage.tensor_files import read_tensors
from decentralized.storage.upgrade import read_run_config
from decentralized.training.core.frozen_features import take_raw_features
from decentralized.training.export import export_model
from decentralized.training.prediction.trained_model import TrainedModel, open_model
from decentralized.training.runner import summarize_seeds
from decentralized.training.storage import checkpoint
from decentralized.training.storage.resolve import find_pruning_folder
from decentralized.training.storage.run_folder import lock_run_folder
from decentralized.training.storage.same_run import CannotGoOn
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import asks_graph
from decentralized.utils.config.origins import remember_flags
from decentralized.utils.config.parser import parse, read_flags
from decentralized.utils.config.pruning_flags import PruningConfig, choose_pruning_method
from decentralized.utils.errors import UsageError, WrongScores, unknown_name
from decentralized.utils.process.lock import UnwritableFolder
from decentralized.utils.process.progress import say
from decentralized.utils.registry import BASELINES, EXACT_METHOD, OF_OBJECT, Share, knows
from decentralized.workers.engines.row_layout import RowLayout

if TYPE_CHECKING:
    from matplotlib.figure import Figure


class MissingClasses(UsageError, AttributeError):
    """Say that a run has no classes, also to ``hasattr``."""


def find_leases(stage: Path) -> list[Lease]:
    """Return the leases of the registered objects that the run of a stage names."""
    try:
        config = read_json(RunFolder(stage).config_path)["config"]
        leases = [find_lease(registry, config.get(setting)) for setting, registry in REGISTRIES.items()]
        leases.append(find_kept_network(config["model"], stage))
    except (UsageError, KeyError, TypeError, AttributeError):  # whoever needs the damaged record will say so
        return []
    return [lease for lease in leases if lease is not None]


class Run:
    """Give access to a run: its results, models, predictions, label check and scores.

    You get a run from ``dl.train`` or ``dl.open``.

    - ``folder`` is the run's folder, results/NAME, which the commands also accept. A pruned run has its own folder
      inside the folder of the original run.
    - ``seeds`` holds one run for each seed if several seeds were trained. Otherwise it is empty.
    - ``verdict`` is set for a run from :meth:`prune` or :meth:`clean_labels`. It says how this run compares with the
      original run.
    """

    _personal: tuple[str, TrainedModel] | None = None  # an owner, and its model

    def __init__(self, folder: Path, data: GivenData | None = None, verdict: str | None = None):
        stages = stages_of(folder)
        self.seeds = [] if stages else [Run(seed, data) for seed in seeds_of(folder)]
        if not stages and not self.seeds:
            raise UsageError(f"{folder} contains no run: give a folder such as results/NAME.")
        self._stage = stages[0] if stages else None
        self.folder = Path(folder).parent if RunFolder(folder).is_stage1 else Path(folder)
        self.verdict = verdict
        self._given = data
        self._leases = find_leases(stages[0]) if stages else []  # the program's objects live as long as this run

    @property
    def stage(self) -> Path:
        """Return the folder that holds the training's checkpoints, metrics and model, such as results/NAME/stage1.

        Raises UsageError for a run with several seeds.
        """
        if self._stage is None:
            raise UsageError(f"{self.folder} has {len(self.seeds)} seeds: choose one, for example run.seeds[0].")
        return self._stage

    @cached_property
    def _data(self) -> GivenData | None:
        """Return the program's names of the samples, in the order of the run."""
        path = RunFolder(self._stage or self.seeds[0].stage).places_path
        if self._given is None or not path.is_file():
            return self._given
        return self._given.reorder(read_tensors(path)["places"].numpy(), self.record["identity"]["data"]["samples"])

    @property
    def _home(self) -> Path:
        """The folder that holds the stages of the run."""
        return next(home for home in self.stage.parents if not is_stage(home))

    @property
    def _model_path(self) -> Path:
        return RunFolder(self.stage).model_path

    @property
    def _has_ended(self) -> bool:
        folder = RunFolder(self._stage or self.folder)
        if folder.is_finished or len(self.seeds) < 2:
            return folder.is_finished
        # Above its seeds, main_pruned.py ends with one of these files instead of a summary; with --stage 1, with none.
        results = (folder.last_comparison_path, folder.sweep_path, folder.audit_path, folder.score_table_path)
        has_results = any(path.is_file() for path in results) or self.config.get("stage") == 1
        return has_results and all(seed._has_ended for seed in self.seeds)

    # ---- what the run recorded --------------------------------------------------------------------

    @cached_property
    def summary(self) -> dict[str, Any]:
        """Return the final results: the metrics on the test set, each worker's metrics, and the costs."""
        if not self.seeds:
            return read_result(self.stage)
        folder = RunFolder(self.folder)
        if self._has_ended and not folder.is_finished:
            return summarize_seeds([seed.summary for seed in self.seeds])
        return read_json(folder.summary_path)

    @cached_property
    def record(self) -> dict[str, Any]:
        """Return the run's config.json, with its settings and versions. With several seeds, it is the first seed's."""
        path = RunFolder(self._stage or self.seeds[0].stage).config_path
        return add_recorded_reading(path, read_run_config(path))

    @property
    def config(self) -> dict[str, Any]:
        """Return the value of every flag of the run."""
        return self.record["config"]

    @property
    def origins(self) -> dict[str, str]:
        """Return where each setting that changes results comes from.

        An origin is ``"given"``, ``"default"``, or ``"computed"`` from the size of the data or an earlier stage. A run
        of 0.12.0 has the names of its defaults, and in an older one all origins are ``"unknown"``.
        """
        names = [name for name in Config().changing_results() if name in self.config]
        if "origins" not in self.record:
            return dict.fromkeys(names, UNKNOWN)
        return {name: self.record["origins"].get(name, DEFAULT) for name in names}

    @cached_property
    def history(self) -> pd.DataFrame:
        """Return a table with a row for each evaluation: the validation loss and metrics, and the costs so far."""
        if self.seeds:
            return pd.concat({run.config["seed"]: run.history for run in self.seeds}, names=["seed"])
        lines = read_metrics(self.stage)
        return pd.DataFrame([{k: v for k, v in line.items() if not isinstance(v, list)} for line in lines])

    @cached_property
    def workers(self) -> list[Worker]:
        """Return the workers, each with its own model, history and samples."""
        return [Worker(self, k) for k in range(self.config["num_workers"])]

    @cached_property
    def test_samples(self) -> pd.Index:
        """Return the index of the test samples in the data that you passed.

        :meth:`explain` refers to a test sample by its position in this index, counted from 0.
        """
        data, left_out = self._data, self.record.get("left_out_tests", [])
        is_given = data is not None and len(data.rows) == len(data.index)  # and not drawn
        if data is not None and data is not self._given:  # checked samples
            names: pd.Index = data.test_index
        elif data is None or is_given and data.name.startswith(("data", "table")) and data.index.names[0] != "owner":
            names = pd.RangeIndex(self.summary["test_samples"] + len(left_out))
        else:
            names = data.test_index
        return names.delete(left_out) if left_out else names

    # ---- models -----------------------------------------------------------------------------------

    @cached_property
    @enable_gradients()
    def _trained(self) -> TrainedModel:
        restore_network(self.config["model"], self.stage)
        try:
            trained = open_model(self._model_path)
        except UsageError:  # no check beforehand: a continued run.model opens without its object
            self._check_objects(model="model")
            raise
        check_answers(self.stage, trained)
        return trained

    @cached_property
    @enable_gradients()
    def model(self) -> Model:
        """Return the averaged model as an ``nn.Module``. It takes raw inputs, and scales them itself."""
        return Model(copy.deepcopy(self._trained))

    @property
    def classes(self) -> np.ndarray:
        """Return the classes, or the labels of a multi-label run, in the column order of :meth:`predict_proba`."""
        if self.seeds:
            return self.seeds[0].classes
        task = self._trained.task
        if task.kind not in ("classification", "multilabel"):
            raise MissingClasses(f"the task of this run is {task.kind}, so it has no classes.")
        return read_names(task.names, self._trained.reading.get("labels") if task.one_class else "str")

    def predict(self, inputs: Any, owner: str | int | None = None) -> Any:
        """Return an array with a prediction for each input.

        A prediction is a class for classification, a number for regression, and the probability of each label for a
        multi-label run. For a table of time series, the result is a DataFrame with the forecast for each site.

        - ``inputs``: one or several inputs in the form of the training data, or the paths of files.
        - ``owner``: use this owner's personal model instead of the averaged model.
        """
        model = self._choose_model(owner)
        if self._trained.kind == "series" and isinstance(inputs, str | Path | pd.DataFrame | pd.Series | dict):
            return forecast_series(inputs, self._check_network())
        task, predicted = model.task, model.predicted(self._store(inputs)).numpy()
        if task.one_class:
            return read_names(task.names, self._trained.reading.get("labels"))[predicted]
        return predicted[:, 0] if predicted.shape[1:] == (1,) else predicted

    def predict_proba(self, inputs: Any, owner: str | int | None = None) -> np.ndarray:
        """Return the probability of each class for each input, with the columns in the order of :attr:`classes`.

        ``inputs`` and ``owner`` mean the same as for :meth:`predict`.
        """
        found = self._choose_model(owner).probabilities(self._store(inputs))
        if found is None:
            raise UsageError("this run has no classes, so there are no probabilities: use predict.")
        return found.numpy()

    def export(self, path: str | Path, adapter: bool = False, owner: str | int | None = None) -> Path:
        """Write the model in a form that runs without this project, and return its path.

        - ``path``: a name that ends in .onnx gives an ONNX file. Any other name gives a folder for the transformers
          library, with LoRA matrices merged into the weights.
        - ``adapter``: write only the LoRA matrices, as an adapter for the peft library.
        - ``owner``: export this owner's personal model instead of the averaged model.
        """
        with enter_call():
            return export_model(copy.deepcopy(self._choose_model(owner)), path, adapter)

    def _choose_model(self, owner: str | int | None) -> TrainedModel:
        """Return the personal model of an owner, or the common model. The last personal one stays open."""
        if owner is None:
            return self._trained
        if self._personal is None or self._personal[0] != str(owner):
            with name_keywords():
                self._personal = str(owner), personalize_model(self._trained, self.stage, owner)
        return self._personal[1]

    def _store(self, inputs: Any) -> Tensor:
        """Return inputs as data sets hold them."""
        input_field = None if self._data is None else self._data.input_field
        return make_inputs(inputs, self._check_network(), find_latest(RunFolder(self._home).columns_path), input_field)

    def _check_network(self) -> TrainedModel:
        """Return the model. Raises UsageError where the open network reads what has changed."""
        restore_network(self.config["model"], self.stage)
        check_answers(self.stage, self._trained)
        return self._trained

    # ---- labels -----------------------------------------------------------------------------------

    def check_labels(self, **flags: Any) -> pd.DataFrame:
        """Return a table with a row for every labelled sample, the most suspicious label first.

        A label is probably wrong if the column ``suggested`` differs from the column ``label``. The table's
        ``attrs["estimate"]`` is the estimated number of wrong labels. You can edit the table, and pass it to ``train``
        as ``corrections``.

        ``check_with="hf:facebook/dinov2-small"`` lets a pretrained network judge the labels of images.
        :meth:`clean_labels` and :meth:`prune` take it too.
        """
        with self._configured(drop_other_jobs(flags)) as config:
            run = open_finished_run(config)
            check = load_record(run)
            publish_checked_data(run, check)
            data = check.run.job.dataset
            classes = read_names(data.task.names, data.reading.get("labels")).tolist()
            names_s = None if self._data is None else self._data.index[self._data.rows].append(self._data.test_index)
            table = tabulate_for_review(check, classes, names_s)
            record = write_results(check, table, has_review=True)
            if earlier := list_corrections(table):
                table.attrs[EARLIER] = earlier
            if not config.quiet:
                say("\n".join(record["lines"]))
        return table

    def clean_labels(self, action: str = "drop", **flags: Any) -> Run:
        """Train again without the probably wrong labels, and return the new run.

        With ``action="drop"``, the training samples with such a label are left out. With ``action="relabel"``, they get
        the suggested label. The new run's ``verdict`` compares it with this run. If this run has ``checked_labels``,
        "relabel" also refits the new run's last layer on them.
        """
        with self._configured({**flags, "wrong_labels": str(action)}) as config:
            stage1 = open_finished_run(config)
            check = load_record(stage1)
            for caveat in list_caveats(check):
                say(caveat)
            record = retrain_cleaned(stage1, check, action)
            publish_stage2(stage1, record, check)
            return self._open_stage2(stage1.folder, record)

    # ---- scores -----------------------------------------------------------------------------------

    def scores(self, method: Any = None, **flags: Any) -> pd.Series:
        """Return a Series with the score of each sample. A positive score means that the sample helped the model.

        Samples that were not trained on get NaN. ``method`` is "cascade", "dice", "delete", "if", "kfac", "el2n",
        "forgetting", "margin", "grand", "random" or your own method. ``flags`` are flags of ``main_pruned.py``.
        The default is "cascade", or "if" where cascade's scores would be wrong. The Series is named after its method.
        """
        if method is None:
            try:
                return self.scores(EXACT_METHOD, **flags)
            except WrongScores as error:
                say(error.describe_remedy(f"IF scores instead of {EXACT_METHOD}"))
            return self.scores("if", **flags)
        method = name_method(method)
        try:
            scores_n, ids = self._load_scores(method, flags)
        except CannotGoOn:
            if flags.keys() - {"quiet"} or (stored := self._read_stored_scores(method)) is None:
                raise
            return stored
        if method.removesuffix("_own") in BASELINES:
            method = method.removesuffix("_own")
        return self._name_scores(scores_n[None], ids).iloc[0].rename(method)

    def influence(self, inputs: Any, method: Any = "kfac", **flags: Any) -> pd.DataFrame:
        """Return the score of each sample for each of some predictions, with a row for each prediction.

        ``inputs`` means the same as for :meth:`explain`. The columns are the index of :meth:`scores`. The table's
        ``attrs`` name the ``method``, and the ``quantity`` that a sample with a positive score has improved.
        """
        is_replayed = not reads_last_model(method, flags)
        with self._opened(ask_for_explanation(method, drop_other_jobs(flags)), is_replayed) as stage1:
            queries = self._find_queries(stage1, inputs)
            method, scores_Qn = score_by_explainer(stage1, queries)
            table = self._name_scores(scores_Qn.numpy(), stage1.job.train_ids.numpy())
            table.index = pd.Index(queries.names, name="query")
            table.attrs = {"method": stage1.label(method), "quantity": name_quantity(stage1, method)}
        return table

    def judge_workers(self, **flags: Any) -> pd.DataFrame:
        """Return the table of workers.csv, with a row for each worker.

        ``score`` is the sum of the IF scores of its samples, and ``low`` and ``high`` are the ends of its interval.
        ``is_harmful`` is the verdict, and ``advice`` is "keep", "clean" or "drop". Only a run whose labels were checked
        or pruned can get "clean". Raises UsageError with the reason if there can be no verdict.
        """
        refuse_target(flags)
        with self._opened(ask_for_method("if", drop_other_jobs(flags)), is_replayed=False) as stage1:
            return tabulate_workers(read_profiles(stage1), load_worker_verdict(stage1))

    def worker_influence(self, **flags: Any) -> pd.DataFrame:
        """Return the score of each worker's data (row) at each worker's own model (column).

        A negative number means harm. Each column costs as much as the IF scores.
        """
        refuse_target(flags)
        with self._opened(ask_for_method("if", drop_other_jobs(flags)), is_replayed=False) as stage1:
            names = list_worker_names(stage1)
            scores_NN = score_by_receiver(stage1)
        return pd.DataFrame(scores_NN, pd.Index(names, name="data of"), pd.Index(names, name="model of"))

    def _load_scores(self, method: str, flags: dict[str, Any]) -> tuple[np.ndarray, np.ndarray]:
        """Return the scores by sample id, and the ids of those that have one. A read-only run has only stored ones."""
        keywords = ask_for_method(method, drop_other_jobs(flags))
        is_replayed = not reads_last_model(method, flags)
        with contextlib.suppress(UnwritableFolder), self._opened(keywords, is_replayed) as stage1:
            return stage1.scores(method)[0].numpy(), np.setdiff1d(stage1.job.train_ids, list_unscored(stage1, method))
        with self._configured(keywords, is_locked=False) as config:
            stage1 = open_stage1(config, is_replayed=False)
            stored = find_stored_scores(stage1, list_score_settings(stage1, method))
            if stored is None:
                raise UsageError(
                    f"{self.folder} cannot be written, and has no stored scores of {method} with these settings: copy "
                    "the run to another folder."
                )
            return stored[0].numpy(), np.setdiff1d(stage1.job.train_ids, list_unscored(stage1, method))

    def _read_stored_scores(self, method: str) -> pd.Series | None:
        """Return the stored scores of a method by sample id, without the run's data. None if none are sound."""
        path = RunFolder(self.folder).locate_scores(method)
        if not path.is_dir():
            return None
        stored = read_scores(find_current_scores(path, self.config))
        if is_outdated(stored["settings"], self.config):
            return None
        return pd.Series(stored["scores"], pd.Index(stored["sample_id"], name="sample_id"), name=method)

    def _name_scores(self, scores_Qn: np.ndarray, ids: np.ndarray) -> pd.DataFrame:
        """Return the scores of these samples, with a column for each row of the program's data."""
        index = pd.RangeIndex(scores_Qn.shape[1]) if self._data is None else self._data.index
        of_rows = pd.DataFrame(scores_Qn.T[ids]).groupby(self._rows(ids)).sum(min_count=1)  # of a text's pieces
        return of_rows.reindex(range(len(index))).set_axis(index).T

    def explain(self, inputs: Any, method: Any = None, **flags: Any) -> pd.DataFrame:
        """Return a table of the training samples that helped and harmed each prediction most.

        ``inputs`` selects the predictions. Pass one or several new inputs, the paths of files, the positions of test
        samples, or "wrong" for up to 100 wrong predictions on the test set. Regression and multi-label runs accept only
        test samples. Labels that come with new inputs, as in ``(X, y)``, a Dataset or a DataFrame, are explained.
        Otherwise the predicted class is.

        The default ``method`` is "cascade" where that is reliable, and otherwise "kfac". The table's ``attrs`` name it.
        For each prediction, ``attrs["workers"]`` lists the sum of the scores of all samples of each worker.
        """
        is_replayed = not reads_last_model(method, flags)
        with self._opened(ask_for_explanation(method, drop_other_jobs(flags)), is_replayed) as stage1:
            record = explain(stage1, self._find_queries(stage1, inputs))
            if not stage1.config.quiet:
                say(score_sentences.describe_explainer(record))
        rows = [
            {"query": one["query"], "predicted": one["predicted"], "sample": self._label(sample["id"]),
             "score": sample["score"], "label": sample["label"], "worker": sample["worker"]}
            for one in record["queries"] for sample in (*one["helped"], *one["harmed"][::-1])
        ]  # fmt: skip
        table = pd.DataFrame(rows, columns=["query", "predicted", "sample", "score", "label", "worker"])
        owners = {"owner": table["worker"].map(dict(enumerate(record["owners"])))} if "owners" in record else {}
        table.attrs = {name: record[name] for name in ("method", "quantity")}
        table.attrs["workers"] = {one["query"]: one["workers"] for one in record["queries"]}
        return table.assign(**list_values(record), **owners)

    def prune(self, method: Any = None, *, keep: Share = 0.85, **flags: Any) -> Run:
        """Train again on a share of the samples, and return the new run.

        ``method`` is the scoring method, as for :meth:`scores`. The default is "if", or "cascade" for ridge.
        ``keep`` is the share of the samples to keep. The new run's ``verdict`` compares it with this run and with
        random pruning.

        ``keep="auto"`` removes just the harmful samples and the wrong labels. The result is this run if there are
        none, or if the new model has a higher Brier score on the validation set and no clearly higher accuracy.

        The default ``selection`` of a classifier is ``"triage"``: it removes these samples first. Of the rest, it keeps
        the most influential samples except the hardest, or a cover if the data are small. Other tasks use ``"cover"``.
        You can also pass ``"grow"``, ``"top"``, ``"ccs"``, ``"dual"``, ``"herding"``, ``"kcenter"`` or your own
        function.

        ``model_B`` trains another network on the kept samples. It takes all that ``model`` takes in ``train``.

        ``stage2_from="stage1"`` continues briefly from this run's model, instead of training anew.
        The removed samples then still act through the weights. :meth:`clean_labels` takes it too.
        """
        method = choose_pruning_method(self.config["protocol"]) if method is None else name_method(method)
        with self._opened({**drop_other_jobs(flags), "pruning_algorithm": method, "train_ratio": keep}) as stage1:
            check_ratios(stage1)
            announce_selections(stage1.config, stage1.job)
            record = prune(stage1, method, keep, reuse=True)
            if not stage1.config.quiet and (cost := pruning_sentences.describe_growing_cost(record, record["ratio"])):
                say(cost)
            result = pruning_sentences.find_result(record)
            if result != "stage2":
                say(record["verdict"])
            if result == "stage1":
                return Run(self.stage, self._given, record["verdict"])
            return self._open_stage2(stage1.folder, record)

    def _open_stage2(self, folder: Path, record: dict[str, Any]) -> Run:
        """Return the new run of a comparison. If the program has passed its network, store what ``dl.open`` needs."""
        run = Run(folder / record["runs"][pruning_sentences.find_result(record)][0], self._given, record["verdict"])
        network = run.config["model"]
        if network != self.config["model"] and OF_OBJECT.search(network):
            record_student(network, run.stage)
        if refits := record.get("refits"):
            return Run(folder / refits["stage2"]["folder"], self._given, record["verdict"])
        return run

    def audit(self, **flags: Any) -> pd.DataFrame:
        """Return a table of how well each scoring method predicts retraining without random groups of samples.

        The column ``lds`` is the rank correlation between predicted and actual changes. ``low`` and ``high`` are the
        ends of its 95 % interval. The keyword ``audit_groups`` sets the number of retrainings (default: 40). With
        ``audit_repeats=2``, the column ``ceiling`` has the highest correlation that the noise of training allows.
        """
        with self._opened({**drop_other_jobs(flags, "audit", "pruning_algorithm"), "audit": True}) as stage1:
            record = audit(stage1)
        rows = {name: [one["lds"], *one["interval"]] for name, one in record["methods"].items()}
        table = pd.DataFrame.from_dict(rows, orient="index", columns=["lds", "low", "high"])
        return table.assign(ceiling=record["ceiling"]) if "ceiling" in record else table

    @contextlib.contextmanager
    def _opened(self, flags: dict[str, Any], is_replayed: bool = True) -> Iterator[Stage1]:
        """Open the run for scoring."""
        with self._configured(flags) as config:
            yield open_stage1(config, is_replayed=is_replayed)

    @contextlib.contextmanager
    def _configured(self, flags: dict[str, Any], is_locked: bool = True) -> Iterator[PruningConfig]:
        """Lock the run, and yield its configuration with these flags."""
        with enter_call(), accept_rows(lambda trajectory: self._data):
            words = make_arguments(register_ideas({"stage1_dir": self.stage, **flags}), PruningConfig)
            self._check_objects(data="dataset_name", model="model", protocol="protocol")
            config = parse(PruningConfig, words, "")
            remember_flags(PruningConfig, read_flags(PruningConfig, words, ""))
            check_student_inputs(flags.get("model_B"), config)
            with lock_run_folder(find_pruning_folder(config)) if is_locked else contextlib.nullcontext():
                if has_own_code(config):
                    restore_network(self.config["model"], self.stage)
                    check_same_code(self.stage)
                yield config

    def _check_objects(self, **settings: str) -> None:
        """Raise UsageError where one of these settings, by its keyword, names a program's object that is gone."""
        for keyword, setting in settings.items():
            name = self.config[setting]
            if not knows(REGISTRIES[setting], name) and OF_OBJECT.search(name):
                raise UsageError(
                    f"{self.folder} was trained with a Python object: open it with dl.open(folder, {keyword}=...)."
                )

    def _find_queries(self, stage1: Stage1, inputs: Any) -> Queries:
        """Return the samples whose predictions are explained."""
        if self._are_positions(inputs):
            inputs = inputs.tolist()
        asked = [inputs] if isinstance(inputs, int | np.integer | str | Path) else inputs
        if (isinstance(asked, Sequence) and not asked) or getattr(asked, "shape", ())[:1] == (0,):
            raise UsageError("explain needs input: numbers of test samples, new inputs, files, or 'wrong'.")
        if isinstance(asked, Sequence) and all(isinstance(one, int | np.integer | str | Path) for one in asked):
            words = [str(one) for one in asked]
            if words == ["wrong"] or all(word.isdecimal() for word in words):
                return find_queries(stage1, words)
            if all(isinstance(one, int | np.integer) for one in asked):
                raise UsageError("whole numbers are those of test samples, from 0: pass a row as [[...]].")
            if find_files(inputs, self._trained) is not None:
                return find_queries(stage1, words)
        task = self._trained.task
        if task.kind == "language" and (texts := find_texts(unpack_inputs(inputs, self._trained), self._trained)):
            return cut_texts(stage1.job, self._trained, texts, [f"input {i}" for i in range(len(texts))])
        if not task.one_class:
            raise UsageError("new inputs can be explained only for classification: pass numbers of test samples.")
        queries = inputs
        inputs, labels = split_labels(queries, self._find_label_column(), list_input_columns(self._trained))
        stored = self._trained.samples.check(self._store(inputs))
        labels_Q = torch.full((len(stored),), -1)
        if labels is not None:
            numbers = {} if self._data is None else self._data.class_numbers
            labels_Q = number_labels(queries, labels, self.classes.tolist(), numbers, len(stored))
        if not stage1.config.quiet:
            say("explaining the predicted classes" if labels is None else "explaining the given labels")
        targets = task.encoded(labels_Q.where(labels_Q >= 0, self._trained.predicted(stored)))
        samples = stage1.job.take_samples(stored, targets)
        names = [f"input {i}" for i in range(len(stored))]
        return Queries(samples, torch.arange(len(stored)), names, labelled=bool(labels_Q.min() >= 0), inputs_Q=stored)

    def _find_label_column(self) -> str | None:
        """Return the column or field that had the training labels, if it is known."""
        path = find_latest(RunFolder(self._home).columns_path)
        columns = read_column_file(str(path)) if path.is_file() else {}
        names = [name for name, column in columns.items() if column.kind in LABELS]
        names += [self.config.get("label_column") or "", self._data.label_column if self._data else ""]
        return next(filter(None, names), None)

    def _are_positions(self, inputs: Any) -> bool:
        """Tell whether an array has whole numbers that cannot be a new input, as from ``np.flatnonzero``."""
        if not isinstance(inputs, np.ndarray | Tensor | pd.Index | pd.Series) or inputs.ndim > 1:
            return False
        if np.asarray(inputs.tolist()).dtype.kind not in "iu":
            return False
        if inputs.ndim == 0 or not self._trained.task.one_class:
            return True
        try:
            self._trained.samples.check(self._store(inputs))
        except UsageError:
            return True
        say("the whole numbers are read as a new input: pass the positions of test samples as a list")
        return False

    def _rows(self, ids: np.ndarray) -> np.ndarray:
        """Return the places of training samples in what the program gave."""
        return ids if self._data is None else self._data.rows[ids]

    def _label(self, sample: int) -> Any:
        """Return what the program calls a training sample."""
        return sample if self._data is None else self._data.index[self._data.rows[sample]]

    # ---- pictures ---------------------------------------------------------------------------------

    def plot(self, name: str = "training") -> Figure:
        """Return a plot of the run as a Matplotlib figure.

        ``name`` is, for example, "training", "class_mix", "topology" (the graph) or "confusion". An unknown name raises
        a UsageError that lists the plots of this run.
        """
        from decentralized.visualization.plots.figures import draw_figures

        figures = draw_figures(self.stage)
        if name not in figures:
            raise unknown_name("plot", name, figures)
        return show_in_notebooks(figures[name])

    def report(self) -> Path:
        """Write report.html with all plots into the run's folder, and return its path.

        A pruned run appears in the report of the original run, which compares the two.
        """
        from decentralized.visualization.plots.figures import plot_folder
        from decentralized.visualization.report import draw_run

        folder = self.folder if self.seeds else self._home
        plot_folder(folder)
        return draw_run([run.stage for run in self.seeds] or stages_of(folder)[:1], folder)

    def __repr__(self) -> str:
        result = "interrupted, continue it with train"
        if self._has_ended:
            result = sentences.describe_result(Result.of(self.summary), has_one_worker=self.config["num_workers"] == 1)
        line = f"Run({str(self.folder)!r}): {result}"
        return f"{line}; {self.verdict}" if self.verdict else line

    def _repr_html_(self) -> str:
        """Show the result, the settings and the curves in a notebook."""
        if not self._has_ended:
            return html.escape(repr(self))
        config = self.config
        graph = f" on {config['mode']}" if asks_graph(SimpleNamespace(**config)) else ""
        facts = {
            "result": sentences.describe_result(Result.of(self.summary), has_one_worker=config["num_workers"] == 1),
            "comparison": self.verdict,
            "data": config["dataset_path"] or config["dataset_name"],
            "workers": f"{config['num_workers']}, {config['protocol']}{graph}",
            "network": config["model"],
            "length": sentences.describe_length(Result.of(self.summary)),
            "folder": self.folder,
        }
        rows = "".join(
            f"<tr><th style='text-align:left'>{name}</th><td style='text-align:left'>{html.escape(str(fact))}</td></tr>"
            for name, fact in facts.items() if fact is not None
        )  # fmt: skip
        if self.seeds:
            return f"<table>{rows}</table>"
        curves = base64.b64encode(_draw(self.plot("training"))).decode()
        return f"<table>{rows}</table><img src='data:image/png;base64,{curves}' style='max-width:100%'>"


class Worker:
    """Give access to one worker of a run. ``index`` is the worker's number, counted from 0."""

    def __init__(self, run: Run, index: int):
        self.run, self.index = run, index

    @property
    def name(self) -> str | None:
        """Return the name of the owner that this worker stands for, or None if the workers are not owners."""
        owners = self.run.record.get("owners")
        return owners[self.index] if owners else None

    @cached_property
    @enable_gradients()
    def model(self) -> Model:
        """Return the worker's own model at the end of the run. It takes raw inputs, and scales them itself."""
        trained = copy.deepcopy(self.run._trained)
        done = read_result(self.run.stage)["rounds"]
        stage = RunFolder(self.run.stage)
        # A real owner's checkpoint stays at the last round, also if its team has returned to an earlier one.
        has_returned = "team" in self.run.record and done < read_result(stage.path).get("rounds_trained", done)
        folder = stage.trajectory_path if has_returned else stage.checkpoints_path
        try:
            rows_ND = checkpoint.read_round(folder, done).tensors["rows"]
        except ValueError as error:
            raise UsageError(f"the workers' models are missing: {error}.") from error
        network = trained.network if trained.features is None else find_head(trained.network)[1]
        row = {entry.name: entry.view(rows_ND[self.index]) for entry in RowLayout(network).entries}
        if trained.features is not None:  # rows hold the last layer alone, for standardized features
            row = take_raw_features(row, *(torch.tensor(trained.features[name]) for name in ("mean", "std")))
        tensors = {**dict(network.named_parameters()), **dict(network.named_buffers())}
        with torch.no_grad():
            for name, tensor in row.items():
                tensors[name].copy_(tensor)
        return Model(trained)

    @cached_property
    def samples(self) -> pd.Index:
        """Return the index of the worker's training samples in the data that you passed."""
        ids = read_partition(self.run.stage)[self.index]
        return pd.Index([self.run._label(int(i)) for i in ids])

    @cached_property
    def history(self) -> pd.DataFrame:
        """Return a table with a row for each evaluation: the worker's validation loss and metrics."""
        lines = read_metrics(self.run.stage)
        names = [name for name in lines[0] if name.startswith("worker_")]
        rows = [
            {"round": line["round"], "epoch": line["epoch"]}
            | {name.removeprefix("worker_"): line[name][self.index] for name in names if line[name]}
            for line in lines
        ]
        return pd.DataFrame(rows)

    def __repr__(self) -> str:
        name = f", {self.name}," if self.name else ""
        return f"Worker({self.index}{name} of {self.run.folder}, {len(self.samples):,} samples)"


def show_in_notebooks(figure: Figure) -> Figure:
    """Return the figure, which a notebook now shows without pyplot."""
    figure._repr_png_ = partial(_draw, figure)  # type: ignore[attr-defined]
    return figure


def _draw(figure: Figure) -> bytes:
    """Return a figure as a PNG file."""
    file = io.BytesIO()
    figure.savefig(file, format="png", dpi=80)
    return file.getvalue()
