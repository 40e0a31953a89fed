"""End a run: go back to its best round if it has looked for one, and test its models.

Legend: N workers, D floats a row.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Protocol

import torch
from torch import Tensor

from decentralized.data.core.batches import Samples
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring import best_round
from decentralized.training.measuring.evaluation_plan import EvaluationPlan
from decentralized.training.measuring.run_end import FinalModels, FinalTest, RunEnd, Totals
from decentralized.training.participants import Participants
from decentralized.training.protocols import Round
from decentralized.training.storage import checkpoint, stored_learning
from decentralized.utils.args import Config
from decentralized.utils.early_stopping import EarlyStopping
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import Progress, bar
from decentralized.workers.evaluation import MOST_OUTPUTS, compute_outputs
from decentralized.workers.worker_vision import Fleet

LONG_TEST = 20_000  # forward passes from which testing shows a bar


class Trainer(Protocol):
    """Describe the trainer (training/trainer.py), as far as the end of its run needs it."""

    job: Job
    config: Config
    fleet: Fleet
    participants: Participants
    stopping: EarlyStopping
    evaluations: EvaluationPlan
    totals: Totals
    run_dir: Path
    notes: dict[str, Any]
    done: int
    stop_after: int
    lead: bool
    shared: bool
    stopped: bool
    resumed: bool
    has_consensus: bool
    sees_all_workers: bool

    @property
    def epochs(self) -> float: ...
    def model(self) -> Tensor: ...
    def count_costs(self, event: Round) -> None: ...
    def write_state(self, folder: str, state: dict[str, Any], keep: int | None, more: dict | None) -> None: ...
    def measure(
        self, samples: Samples, ids_m: Tensor, most_of_workers: int, progress: Progress = ..., *,
        outputs_1mC: Tensor | None = ...,
    ) -> tuple[dict[str, Tensor], dict[str, float]]: ...


def end_run(trainer: Trainer, models: FinalModels | None, notes: Mapping[str, Any]) -> RunEnd:
    """Go to the state that the run ends with, and test its models."""
    rounds_trained = trainer.done if trainer.sees_all_workers else trainer.stop_after  # an owner has gone back already
    _return_to_best(trainer)
    models = models or _choose_models(trainer)
    if trainer.sees_all_workers:
        test = _test_all_models(trainer, models.model_1D)
        consensus_distance = trainer.fleet.consensus_distance().item()
    else:
        test = _test_one_model(trainer, models.model_1D)
        consensus_distance = None
    return RunEnd(
        models=models,
        test=test,
        totals=trainer.totals,
        epochs=trainer.epochs,
        rounds=trainer.done,
        rounds_trained=rounds_trained,
        is_stopped_early=trainer.stopped,
        consensus_distance=consensus_distance,
        notes={**trainer.participants.describe_processes(trainer.fleet), **notes},
    )


def _return_to_best(trainer: Trainer) -> None:
    """Put back the state after the best round, if that was not the last one, with ``--final_average`` in it. Raises
    :class:`UsageError` where its checkpoint is damaged."""
    if trainer.stopping.best_round in (0, trainer.done):
        return
    folder, run = trainer.run_dir / checkpoint.FOLDER, trainer.job.identity["digest"]
    try:
        found = checkpoint.read_round(folder, trainer.stopping.best_round, run)
    except ValueError as error:
        raise UsageError(f"{error}; --resume continues from the previous checkpoint.") from error
    checkpoint.restore(trainer.fleet, found.tensors)
    trainer.fleet.isolated = set(found.state["isolated"])
    trainer.done = found.round
    stored_learning.restore(trainer.fleet, found.tensors)
    if best_round.is_averaged_at_best(trainer.job):
        trainer.participants.wait()  # all have read the checkpoint that is replaced
        best_round.restore_state_before(trainer.fleet, found)
        before = best_round.copy_state_before(trainer.fleet)
        event = best_round.repeat_round(trainer.job, trainer.fleet, found.round, is_last=True)
        trainer.count_costs(dataclasses.replace(event, samples=0))
        stored_learning.restore(trainer.fleet, found.tensors)  # the repeated round must not count twice
        state = found.state | {"decisions": trainer.job.decisions}
        trainer.write_state(checkpoint.FOLDER, state, keep=None, more=before)


def _choose_models(trainer: Trainer) -> FinalModels:
    """Return the common model or, where there is none, the best model of a worker."""
    if trainer.has_consensus:
        return FinalModels(trainer.model())
    worker, model_1D = _find_best_model(trainer)
    return FinalModels(model_1D, worker, is_mean_of_workers=True)


def _find_best_model(trainer: Trainer) -> tuple[int, Tensor]:
    """The worker with the lowest validation loss, and its model [1, D]."""
    of_workers, _ = trainer.measure(trainer.job.samples, trainer.job.val_ids, trainer.evaluations.of_workers)
    loss_N = of_workers["loss"].masked_fill(~trainer.fleet.counted(), torch.inf).nan_to_num(torch.inf)
    best, uncounted = trainer.participants.share(int(loss_N.argmin())), trainer.fleet.uncounted
    trainer.fleet.uncounted = frozenset(range(trainer.config.num_workers)) - {best}  # the mean of one
    model_1D, trainer.fleet.uncounted = trainer.fleet.consensus(), uncounted
    return best, model_1D


def _test_all_models(trainer: Trainer, model_1D: Tensor) -> FinalTest:
    """Test the run's model on all test samples, and the workers' models on as many as the plan allows."""
    samples = trainer.job.test_samples
    test_ids = torch.arange(len(samples.targets_n))
    has_few_outputs = samples.task.one_class and len(test_ids) * samples.task.num_outputs <= MOST_OUTPUTS
    worker_samples = len(test_ids) if trainer.shared else min(trainer.evaluations.of_workers_test, len(test_ids))
    passes = len(test_ids) + (0 if trainer.shared else trainer.config.num_workers * worker_samples)
    with bar(passes, "testing", "sample", trainer.config.quiet or not trainer.lead or passes < LONG_TEST) as ticks:
        outputs = None
        if trainer.has_consensus and has_few_outputs:  # one pass then gives the metrics and the predictions
            outputs = compute_outputs(trainer.fleet.engine, model_1D, samples, test_ids, ticks.update)
        of_workers, of_result = trainer.measure(samples, test_ids, worker_samples, ticks.update, outputs_1mC=outputs)
    return FinalTest(of_result, of_workers, len(test_ids), worker_samples, outputs)


def _test_one_model(trainer: Trainer, model_1D: Tensor) -> FinalTest:
    """Test a real owner's final model on all of its test samples."""
    test_ids = torch.arange(len(trainer.job.test_samples.targets_n))
    results = trainer.fleet.evaluate(trainer.job.test_samples, test_ids, model_1D)
    of_result = {name: value_1.item() for name, value_1 in results.items()}
    return FinalTest(of_result, results, len(test_ids), len(test_ids))


def may_have_personal_models(trainer: Trainer) -> bool:
    """Return whether a run may get personal models, or has some from an earlier end, which must be replaced."""
    job, stage = trainer.job, RunFolder(trainer.run_dir)
    has_named_owners = job.owners is not None or "team" in trainer.notes or (stage.is_alone and len(job.shards) == 1)
    return bool(job.config.personal) or has_named_owners or stage.personal_path.is_dir()
