"""The scores of all training samples for single predictions: one matrix for explanations, audits and the API.

A query is one sample under the run's model: the averaged one, or the best worker's where workers never communicate.

Legend: Q queries, q of them, n samples of the data set, N workers, D floats a row, C outputs.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import numpy as np
import torch
from torch import Tensor

from decentralized.attribution.method import Method, load_method
from decentralized.data.core.batches import Samples
from decentralized.scoring.averaged_models import find_final_model
from decentralized.scoring.method_limits import check_method, select_options
from decentralized.scoring.stage1 import Stage1
from decentralized.training.core.prepared_job import Job
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import bar
from decentralized.workers import evaluation


@dataclasses.dataclass
class Queries:
    """Samples to be explained: which of ``samples`` they are, their names, whether their labels are known, and their
    inputs as data sets hold them (default: those of ``samples``). ``sources``: where test samples lie."""

    samples: Samples
    ids_Q: Tensor
    names: list[str]
    labelled: bool = True
    inputs_Q: Tensor | None = None
    sources: Sequence[str] = ()

    def read_inputs(self) -> Tensor:
        """Return their inputs as data sets hold them. (Under a frozen network ``samples`` hold features.)"""
        if self.inputs_Q is not None:
            return self.inputs_Q
        return self.samples.inputs_n[self.ids_Q.to(self.samples.targets_n.device)].cpu()

    def prepare_plot(self, job: Job) -> tuple[np.ndarray, np.ndarray]:
        """Return their inputs and those of the data set as plots take them."""
        data = job.dataset
        return data.kind.as_plotted(data, self.read_inputs()), data.kind.as_plotted(data, data.inputs_n)


def select_test_samples(job: Job, ids: list[int]) -> Queries:
    """Return test samples as queries."""
    data = job.dataset
    names = [f"test {i}" for i in ids]
    sources = [data.test_sources[i] for i in ids] if data.test_sources else []
    return Queries(job.test_samples, torch.tensor(ids), names, inputs_Q=data.test_inputs_m[ids], sources=sources)


def score_predictions(stage1: Stage1, method: str, queries: Queries) -> Tensor:
    """Return the scores [Q, n] of a method for each query, float64. Samples outside the training get 0."""
    run, config, scorer = stage1.run, stage1.config, load_method(method)
    check_method(config, method)
    options = dataclasses.replace(select_options(config, method), target=name_model(stage1), is_centred=False)
    takes_several = scorer.is_batched or scorer.score_each is not None
    parts = queries.ids_Q.split(count_queries_at_once(stage1, scorer) if takes_several else 1)
    score = scorer.score_each or scorer.score
    rows = []
    title = f"explaining predictions ({stage1.label(method)})"
    with bar(len(parts) * scorer.ticks(run, options), title, "step", config.quiet) as ticks:
        for ids_q in parts:
            with run.judged_by(ids_q, queries.samples, each=takes_several), refuse_old_functions():
                rows.append(score(run, options, ticks.update).cpu().view(len(ids_q), -1))
    return torch.cat(rows)


@contextmanager
def refuse_old_functions() -> Iterator[None]:
    """Raise UsageError for an ``autograd.Function`` that torch.func cannot differentiate."""
    try:
        yield
    except RuntimeError as error:
        if "must override the setup_context" not in str(error):  # PyTorch has no class for this error
            raise
        raise UsageError(
            "the network has a torch.autograd.Function without setup_context, which explanations need: add that "
            "static method and take ctx out of forward, or use plain PyTorch operations."
        ) from error


def count_queries_at_once(stage1: Stage1, scorer: Method) -> int:
    """Return how many queries a method may get within ``--memory_gb``."""
    run, row_D = stage1.run, stage1.job.initial_ND[0]
    floats = scorer.query_matrices * run.num_workers * (len(row_D) + (run.state_size - run.P) // 2)
    return max(1, int(min(stage1.config.memory_gb * 1e9 / max(1, floats * row_D.element_size()), 1e9)))


def name_model(stage1: Stage1) -> str:
    """Return the run's model as a value of ``--target``."""
    return "consensus" if stage1.model_of_worker is None else f"worker:{stage1.model_of_worker}"


def name_quantity(stage1: Stage1, method: str) -> str:
    """Return what a method measures of a query."""
    return "margin" if load_method(method).has_margins and stage1.job.dataset.task.one_class else "loss"


def evaluate_queries(stage1: Stage1, queries: Queries) -> tuple[Tensor, Tensor, Tensor]:
    """Return the losses [Q], the outputs [Q, C] and the targets of the queries under the run's model."""
    samples = queries.samples
    model_1D = find_final_model(stage1.run, name_model(stage1))
    outputs_QC = evaluation.compute_outputs(stage1.job.engine, model_1D, samples, queries.ids_Q)[0]
    targets_Q = samples.targets_n[queries.ids_Q.to(samples.targets_n.device)]
    pairs = zip(outputs_QC.split(1), targets_Q.split(1), strict=True)
    losses = [samples.task.losses(outputs_1C[None].double(), targets_1[None])[0] for outputs_1C, targets_1 in pairs]
    return torch.cat(losses).cpu(), outputs_QC, targets_Q
