"""Collect what the check of labels needs of a run: its samples, and its models at a few moments of the training.

Legend: R models of one moment, D floats a row, S sums of a ridge regression.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from itertools import islice
from pathlib import Path

from torch import Tensor

from decentralized.attribution.method import Options
from decentralized.data.core.batches import FeatureSamples
from decentralized.labels.label_noise import OtherOwners
from decentralized.scoring.score_cache import locate_folds
from decentralized.scoring.stage1 import FinishedRun
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.evaluation_plan import is_large_run
from decentralized.training.protocols import load_protocol
from decentralized.training.storage import checkpoint
from decentralized.training.storage.kept_models import choose_rounds, read_model
from decentralized.utils.process.progress import bar
from decentralized.utils.registry import DEEP_METHOD
from decentralized.workers.evaluation import evenly_spread
from decentralized.workers.worker_vision import Fleet

SHORT_TRAINING = 10  # epochs
SMALLEST_PHOTOGRAPH = 16  # pixels a side
MOST_MODELS = 16  # of workers that never average theirs, whose mean output stands for the run


@dataclass(frozen=True)
class CheckedRun:
    """Hold the samples whose labels are checked, and the models that judge them.

    folder: where the results are written
    shards: the ids of each worker's training samples; empty where they are not here
    moments: how many items ``read_models`` gives
    read_models: gives the models [R, D] of each moment, in the order of the training; the last are the run's result
    other_sums_S: in a ridge regression, the sums of the samples that are not here
    owner: the name of the real owner who has all of these samples
    others: how well the model recognizes the classes at the other owners of its team
    read_last_models: gives the last item of ``read_models`` without the others
    folds_path: where the influences of kfac are stored, if anywhere
    memory: the bytes that computing them may take
    is_of_judge: the job's samples are the features of a pretrained judge, which the models cannot read
    is_brief: see :func:`has_brief_check`
    """

    job: Job
    folder: Path
    shards: Sequence[Tensor]
    moments: int
    read_models: Callable[[], Iterable[Tensor]]
    other_sums_S: Tensor | None = None
    owner: str | None = None
    others: OtherOwners | None = None
    read_last_models: Callable[[], Iterable[Tensor]] | None = None
    folds_path: Path | None = None
    memory: float = 4e9
    is_of_judge: bool = False
    is_brief: bool = False

    def read_final_models(self) -> Tensor:
        """Return the models [R, D] that are the run's result."""
        *_, models_RD = (self.read_last_models or self.read_models)()
        return models_RD


def prepare_check(run: FinishedRun) -> CheckedRun:
    """Return what the check needs of a simulated run."""
    rounds = choose_judging_rounds(run)
    read_models, read_last = partial(find_models, run, rounds), partial(find_models, run, rounds[-1:])
    return CheckedRun(
        run.job,
        run.folder,
        run.job.shards,
        len(rounds),
        read_models,
        read_last_models=read_last,
        folds_path=locate_folds(run, DEEP_METHOD, run.job.val_ids, Options()),
        memory=run.config.memory_gb * 1e9,
        is_brief=has_brief_check(run),
    )


def has_photographs(job: Job) -> bool:
    """Return whether the samples are images with one class each. Tiny ones do not count, nor the enlarged digits."""
    data = job.dataset
    is_large = data.pictures and min(data.inputs_n.shape[2:]) >= SMALLEST_PHOTOGRAPH
    return is_large and data.task.one_class and job.config.dataset_name != "digits"


def has_brief_check(run: FinishedRun) -> bool:
    """Return whether two models and one fit judge the labels. After a short training on photographs, eight would cost
    half as much as that training, and find fewer wrong labels of CIFAR-10N (F1 0.31 against 0.53)."""
    job = run.job
    is_frozen = isinstance(job.samples, FeatureSamples)  # the models read stored features, which costs little
    is_short = run.summary["epochs"] <= SHORT_TRAINING and load_protocol(job.config).has_steps
    return has_photographs(job) and is_short and not is_frozen


def choose_judging_rounds(run: FinishedRun) -> list[int]:
    """Return the rounds whose models judge the labels: two in a brief check, three in another short and large run
    without checked labels, and otherwise eight."""
    job = run.job
    if has_brief_check(run):
        last = run.summary["rounds"]
        return sorted({math.ceil(last / 4), last})  # choose_rounds has both, so their models are kept
    # The few rounds before an early best one have learned too little to judge.
    rounds = choose_rounds(run.summary["rounds_trained" if job.config.ends_at_best else "rounds"])
    is_costly = is_large_run(job) and run.summary["epochs"] <= SHORT_TRAINING
    if is_costly and job.dataset.checks is None:
        return sorted(rounds[::-2][:3])
    return rounds


def find_models(run: FinishedRun, rounds: list[int]) -> Iterator[Tensor]:
    """Yield the models [R, D] after these rounds, the last of which is the run's: kept ones, or else by replay."""
    job = run.job
    missing = [done for done in rounds[:-1] if read_model(job, run.run_dir, done) is None]
    with closing(replay_models(job, missing)) as replayed:
        for done in rounds[:-1]:
            model_1D = read_model(job, run.run_dir, done)
            yield next(replayed) if model_1D is None else model_1D
    yield job.once(f"final models of {run.run_dir} {run.final_state}", partial(read_final_models, run))


def replay_models(job: Job, rounds: list[int]) -> Generator[Tensor, None, None]:
    """Train again, and yield the models [R, D] after these rounds."""
    protocol = load_protocol(job.config)
    fleet = job.make_fleet()
    protocol.start(fleet, job)
    with bar(rounds[-1], "replaying the training", "round", job.config.quiet) as ticks:
        for event in islice(protocol.run(fleet, job), rounds[-1]):
            ticks.update(1)
            if event.done in rounds:
                yield select_models(job, fleet)


def read_final_models(run: FinishedRun) -> Tensor:
    """Return the models [R, D] of the last checkpoint, which holds all workers and is slow to read."""
    fleet = run.job.make_fleet()
    load_protocol(run.job.config).start(fleet, run.job)
    final = run.read_final()
    checkpoint.restore(fleet, final.tensors)
    fleet.isolated = set(final.state.get("isolated", ()))
    return select_models(run.job, fleet)


def select_models(job: Job, fleet: Fleet) -> Tensor:
    """Return the run's model [1, D], or those of some workers [R, D] where their average is no model."""
    protocol = load_protocol(job.config)
    fleet.restack()
    if protocol.has_consensus(job):
        return protocol.model(fleet)
    return fleet.rows_RD[evenly_spread(fleet.counted().nonzero()[:, 0], MOST_MODELS).to(fleet.device)]
