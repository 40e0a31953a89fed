"""Explain: which training samples made the model say this? (``--explain``)

A positive score means that a training sample supports the query's label. A query without a label takes the model's
prediction. query_scores.py computes the scores.

    results/<run_name>/explain.json    the explanations

Legend: Q queries, n samples of the data set, N workers, C outputs, T tokens.
"""

from __future__ import annotations

import dataclasses
import warnings
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.attribution.method import get_title
from decentralized.data.dataset_loader import Dataset
from decentralized.data.tasks.task import NOTHING
from decentralized.extras.tables.files import table_files as tables
from decentralized.extras.texts.shown_texts import texts_of
from decentralized.extras.texts.text_files import TABLES
from decentralized.scoring.query_scores import (
    Queries,
    evaluate_queries,
    name_quantity,
    score_predictions,
    select_test_samples,
)
from decentralized.scoring.reliability import find_doubt, find_explainer
from decentralized.scoring.score_cache import has_rows
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.storage.score_files import describe_weights
from decentralized.storage.score_sentences import describe_explanations
from decentralized.training.core.prepared_job import Job
from decentralized.training.prediction.trained_model import TrainedModel, open_model
from decentralized.utils.errors import UsageError, WrongScores
from decentralized.utils.process.progress import say
from decentralized.utils.registry import DEEP_METHOD

NAMED = 5  # training samples that are named for each query, of those that helped and of those that harmed
LONGEST_TEXT = 200  # letters of a text that are recorded
MOST = 100  # queries that "wrong" takes
PRINTED_MISTAKES = 3  # of these



def explain(stage1: Stage1, asked: Sequence[str] | Queries) -> dict[str, Any]:
    """Explain the predictions that ``asked`` names, write the result to the run's folder, and return it.

    ``asked`` takes the values of ``--explain``. For each explained input, the result has its ``loss``, the class that
    was ``predicted`` with its ``probability``, and the ``truth`` if it is known. It also has the training samples that
    ``helped`` and ``harmed`` most, and the summed scores of each worker's samples. ``method`` and ``quantity`` say
    what was measured.
    """
    queries, data = asked if isinstance(asked, Queries) else find_queries(stage1, asked), stage1.job.dataset
    method, scores_Qn = score_by_explainer(stage1, queries)
    losses_Q, outputs_QC, targets_Q = evaluate_queries(stage1, queries)
    worker_n, ids = stage1.run.worker_of_n.cpu(), stage1.job.train_ids
    strata_n, names = data.task.strata(data.targets_n), data.task.stratum_names(data.targets_n)
    predictions = describe_predictions(data, outputs_QC, targets_Q)
    owners = [data.owners.names[g] for g in stage1.job.owners] if data.owners and stage1.job.owners else None

    def describe_sample(i: int, score: float) -> dict[str, Any]:
        k = int(worker_n[i])
        label = owners[k] if owners and data.task.kind == "language" else names[int(strata_n[i])]  # texts have no label
        owner = {"owner": owners[k]} if owners else {}
        place = {"id": i, "score": score, "label": label, "worker": k, "source": data.sources[i]}
        return place | owner | describe_text(data, data.inputs_n[i])

    def describe_label(q: int) -> str:
        if data.task.one_class:  # a new input may have one too
            return data.task.names[int(targets_Q[q])]
        return describe_truth(data, int(queries.ids_Q[q]))

    read_Q = list(queries.read_inputs())
    if data.task.kind == "language":  # what is predicted, to its last letter
        read_Q = [target_T[target_T != NOTHING] for target_T in targets_Q]
    record: dict[str, Any] = {"run": stage1.job.identity["digest"], "queries": []}
    label = stage1.label(method)
    record |= {"method": label, "title": get_title(label), "quantity": name_quantity(stage1, method)}
    record |= describe_weights(vars(stage1.config))
    if owners:
        record["owners"] = owners
    if has_rows(data):
        record["has_rows"] = True
    for q, name in enumerate(queries.names):
        scores_n = scores_Qn[q]
        order = ids[scores_n[ids].argsort(stable=True)].tolist()
        sums_N = torch.zeros(stage1.run.num_workers, dtype=torch.float64).index_add_(0, worker_n[ids], scores_n[ids])
        record["queries"].append({
            "query": name,
            **({"source": queries.sources[q]} if queries.sources and queries.sources[q] != name else {}),
            **describe_text(data, read_Q[q]),
            "loss": losses_Q[q].item(),
            **predictions[q],
            "truth": describe_label(q) if queries.labelled else None,
            "harmed": [describe_sample(i, scores_n[i].item()) for i in order[:NAMED] if scores_n[i] < 0],
            "helped": [describe_sample(i, scores_n[i].item()) for i in order[::-1][:NAMED] if scores_n[i] > 0],
            "workers": sums_N.tolist(),
        })  # fmt: skip
    write_json(RunFolder(stage1.folder).explain_path, record)
    return record


def score_by_explainer(stage1: Stage1, queries: Queries) -> tuple[str, Tensor]:
    """Return the method that explains, and its scores [Q, n]. Unless one is named, kfac replaces a wrong one."""
    method = find_explainer(stage1)
    try:
        return method, score_predictions(stage1, method, queries)
    except WrongScores as error:
        if stage1.config.explains_by:
            raise
        say(error.describe_remedy(f"{DEEP_METHOD} explains instead of {method}"))
    stage1.run.release()
    return DEEP_METHOD, score_predictions(stage1, DEEP_METHOD, queries)


# ---- what --explain names -------------------------------------------------------------------------------------------


def check_queries(asked: Sequence[str]) -> None:
    """Raises :class:`UsageError` for what ``--explain`` can name in no run, before one is trained."""
    if list(asked) == ["wrong"] or all(word.isdecimal() for word in asked):
        return
    if missing := [word for word in asked if not Path(word).is_file()]:
        raise UsageError(
            f"--explain {missing[0]}: this file does not exist; give 'wrong', numbers of test samples, or files of one "
            "kind."
        )


def find_queries(stage1: Stage1, asked: Sequence[str]) -> Queries:
    """Return the samples that ``--explain`` names: 'wrong', numbers of test samples, or files. Raises
    :class:`UsageError` where there are none."""
    job = stage1.job
    if list(asked) == ["wrong"]:
        return select_test_samples(job, find_wrong_predictions(stage1))
    if all(word.isdecimal() for word in asked):
        ids, tests = [int(word) for word in asked], len(job.dataset.test_targets_m)
        if max(ids) >= tests:
            raise UsageError(f"--explain {max(ids)}: the numbers of test samples are 0 to {tests - 1}.")
        return select_test_samples(job, ids)
    check_queries(asked)
    model = open_model(RunFolder(stage1.run_dir).model_path)
    return read_files(job, model, asked)


def find_wrong_predictions(stage1: Stage1) -> list[int]:
    """Return the numbers of test samples on which the model is wrong. Of too many, the classes take turns."""
    data = stage1.job.dataset
    predicted_m = open_model(RunFolder(stage1.run_dir).model_path).predicted(data.test_inputs_m).numpy()
    hits_m = data.task.hits(predicted_m, data.test_targets_m.numpy())
    if hits_m is None:
        raise UsageError("--explain wrong applies only to classification: give numbers of test samples.")
    ids = np.flatnonzero(~hits_m.astype(bool)).tolist()
    if not ids:
        raise UsageError("--explain wrong: the model predicts all test samples correctly.")
    if len(ids) > MOST:
        warnings.warn(
            f"--explain wrong: only {MOST} of {len(ids):,} wrong predictions are explained, spread over the classes; "
            "give numbers of test samples to choose others",
            stacklevel=2,
        )
    return spread_over_classes(ids, data.task.strata(data.test_targets_m)[ids].tolist())


def spread_over_classes(ids: list[int], classes: list[int]) -> list[int]:
    """Return up to MOST of these ids, in their order: the first of each class, then the second, and so on."""
    turns = pd.Series(classes).groupby(np.array(classes)).cumcount().to_numpy()
    return sorted(ids[place] for place in turns.argsort(kind="stable")[:MOST])


def read_files(job: Job, model: TrainedModel, files: Sequence[str]) -> Queries:
    """Return the samples in files as queries, of texts their pieces."""
    task = job.dataset.task
    if task.kind == "language":
        return cut_texts(job, model, [tables.text_of(Path(file)) for file in files], files)
    if not task.one_class:
        raise UsageError("--explain FILE needs data with one class per sample: give numbers of test samples.")
    places, inputs = model.read_files(files)
    if not 0 < len(places) <= max(MOST, len(files)):
        raise UsageError(f"--explain: the files hold {len(places):,} samples, but must hold 1 to {MOST}.")
    if any(Path(file).suffix.lower() in TABLES for file in files):
        say("the predicted classes of a file's rows are explained; for their labels, give run.explain a DataFrame")
    targets = task.encoded(model.predicted(inputs))
    samples = job.take_samples(inputs, targets)
    return Queries(samples, torch.arange(len(places)), places, labelled=False, inputs_Q=inputs)


def cut_texts(job: Job, model: TrainedModel, texts: Sequence[str], files: Sequence[str]) -> Queries:
    """Return the pieces of texts as queries: what made the model expect, or not, what comes next in them?"""
    from decentralized.extras.texts.text_dataset import named_pieces, pieces
    from decentralized.extras.texts.tokens import Tokenizer

    tokenizer, [T] = Tokenizer(model.reading["tokenizer"]), model.input_shape
    tokens = tokenizer.encoded([text.rstrip() for text in texts])
    if empty := [file for file, one in zip(files, tokens, strict=True) if not len(one)]:
        raise UsageError(f"--explain {empty[0]}: the file is empty.")
    around = tokenizer.size - 1
    inputs_kT, targets_kT, counts = pieces([one[:-1] for one in tokens], T, around)
    targets_kT[targets_kT == around] = [one[-1] for one in tokens]  # a sentence ends, but the text may go on
    if len(inputs_kT) > MOST:
        raise UsageError(
            f"--explain: the text has {len(inputs_kT):,} parts of {T} tokens, more than the limit of {MOST}: use less "
            "text."
        )
    inputs, targets = torch.from_numpy(inputs_kT), torch.from_numpy(targets_kT)
    samples = dataclasses.replace(job.test_samples, inputs_n=inputs, targets_n=targets).to(job.initial_ND.device)
    return Queries(samples, torch.arange(len(inputs)), named_pieces(files, counts), labelled=False)


# ---- in words -------------------------------------------------------------------------------------------------------


def show_explanations(stage1: Stage1) -> None:
    """Explain the predictions that ``--explain`` names, and print and draw the result."""
    queries = find_queries(stage1, stage1.config.explain)
    record = explain(stage1, queries)
    print(summarize_explanations(record, stage1))
    if stage1.config.plots:
        from decentralized.visualization.plots.explanations import plot_explanations

        doubt = find_doubt(stage1, stage1.config.explains_by or record["method"])
        plot_explanations(record, *queries.prepare_plot(stage1.job), stage1.folder / "explain.png", doubt)


def summarize_explanations(record: dict[str, Any], stage1: Stage1) -> str:
    """Return the predictions that ``--explain`` names, for the terminal; of the wrong ones only a few."""
    count = len(record["queries"])
    if list(stage1.config.explain) != ["wrong"] or count <= PRINTED_MISTAKES:
        return describe_explanations(record)
    place = "the report" if stage1.config.plots else RunFolder(stage1.folder).explain_path.name
    first_cases = describe_explanations(record, most=PRINTED_MISTAKES)
    return f"{first_cases}\nthese are {PRINTED_MISTAKES} of {count} explained predictions; all are in {place}"


def describe_predictions(data: Dataset, outputs_QC: Tensor, targets_Q: Tensor) -> list[dict[str, Any]]:
    """Return what the model says of each query, and how sure it is where there are classes."""
    task, described = data.task, []
    predicted_Q, probabilities_QC = task.predicted(outputs_QC).cpu(), task.probabilities(outputs_QC)
    for q, predicted in enumerate(predicted_Q):
        entry: dict[str, Any] = {}
        if task.kind == "language":
            inside = predicted[targets_Q[q].cpu() != NOTHING]  # not what would come after the text's end
            entry["predicted"] = texts_of(data, inside[None], LONGEST_TEXT)[0]
        elif task.one_class:
            assert probabilities_QC is not None
            entry["predicted"] = task.names[int(predicted)]
            entry["probability"] = probabilities_QC[q, int(predicted)].item()
        elif probabilities_QC is not None:
            found = (name for name, p in zip(task.names, predicted.tolist(), strict=True) if p > 0.5)
            entry["predicted"] = ", ".join(found) or "none"
        else:
            entry["predicted"] = ", ".join(f"{value:.4g}" for value in predicted.flatten().tolist())
        described.append(entry)
    return described


def describe_truth(data: Dataset, i: int) -> str:
    """Return the label, or the values, of a test sample."""
    target, task = data.test_targets_m[i], data.task
    if task.one_class:
        return task.names[int(target)]
    if task.kind == "language":
        return texts_of(data, target[None], LONGEST_TEXT)[0]
    if task.kind == "regression":
        return ", ".join(f"{value:.4g}" for value in target[0].tolist())
    return ", ".join(name for name, value in zip(task.names, target.tolist(), strict=True) if value == 1) or "none"


def list_values(record: dict[str, Any]) -> dict[str, list[str]]:
    """Return the values of each training row of a record, from the highest score of a query to its lowest, and those of
    its query, as two columns; none where samples are not rows."""
    pairs = [(one, sample) for one in record["queries"] for sample in (*one["helped"], *one["harmed"][::-1])]
    if not record.get("has_rows"):
        return {}
    return {"sample_values": [sample["text"] for _, sample in pairs], "query_values": [one["text"] for one, _ in pairs]}


def describe_text(data: Dataset, sample: Tensor) -> dict[str, str]:
    """Return the beginning of a text, or the values of a row, as ``text``; nothing of other samples."""
    if has_rows(data):
        return {"text": data.kind.describe(data, sample[None])[0]}
    return {"text": texts_of(data, sample[None], LONGEST_TEXT)[0]} if data.vocabulary else {}
