"""The training loop: make rounds, evaluate, write checkpoints, and stop early. Read next: main_pruned.py.

A round is a local step of every worker, followed by averaging. The trainer gets a ``Job``, which holds the data, the
shards, the graph and the network (training/setup/build.py). Simulations, ``torchrun``, Flower and real owners all use
this loop, and training/participants.py has what differs. training/ending.py tests the final model.

Legend: N workers, D floats a row, K numbers of an evaluation (the loss and the task's metrics).
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import math
import time
import warnings
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from decentralized.data.core.batches import Samples
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_result
from decentralized.storage.stopwatch import TRAINING, count_time
from decentralized.storage.upgrade import upgrade_trainer_state
from decentralized.storage.write_queue import WriteQueue
from decentralized.training import ending
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring import best_round, evaluation_plan, run_length
from decentralized.training.measuring.final_result import save_result
from decentralized.training.measuring.observers import Observer, observers_of
from decentralized.training.measuring.round_losses import (
    LateLosses,
    WorkerFailed,
    advise_after_failure,
    record_divergence,
)
from decentralized.training.measuring.run_end import FinalModels, Totals
from decentralized.training.participants import Participants, find_participants
from decentralized.training.protocols import Round, count_epochs
from decentralized.training.protocols.links import BEST_ROUND
from decentralized.training.run_start import update_execution, write_record
from decentralized.training.storage import checkpoint, kept_models, stored_learning
from decentralized.training.storage.same_run import check_same_run
from decentralized.utils.early_stopping import EarlyStopping
from decentralized.utils.process.held_signals import HeldSignals
from decentralized.utils.process.progress import Progress, ignored, say
from decentralized.workers.evaluation import evenly_spread, measure_outputs
from decentralized.workers.parallel.stages import bytes_a_sample
from decentralized.workers.worker_vision import Fleet

SECONDS_BETWEEN_CHECKPOINTS = 60.0
LONGEST_PAUSE = 5  # times that, for large checkpoints
LONGEST_END = 5.0  # seconds that an interrupted run may take to end its round and to write a checkpoint
WRITTEN_A_SECOND = 2e8  # bytes of a checkpoint, with its checksum, on an ordinary disk


class Trainer:
    """One run in one directory. ``observers``: told what happens. ``participants``: who takes part (default: this
    process, or those of ``torchrun``). ``is_finished``: whether there is nothing left to do (default: as the directory
    says)."""

    done: int  # rounds so far
    stopped: bool  # by --patience
    totals: Totals
    observers: list[Observer]
    _losses: list[float]  # of the rounds since the last evaluation
    _late: LateLosses
    _writes: WriteQueue

    def __init__(
        self,
        job: Job,
        run_dir: Path,
        snapshots: bool = False,
        notes: dict | None = None,
        participants: Participants | None = None,
        is_finished: bool | None = None,
    ):
        self.job, self.config, self.run_dir, self.notes = job, job.config, run_dir, notes or {}
        self.participants = participants or find_participants()
        self.is_stage2 = RunFolder(run_dir).is_stage2
        self.lead = self.participants.is_lead
        self.sees_all_workers = self.participants.sees_all_workers
        self.protocol = self.participants.load_protocol(job)
        self.rounds = self.protocol.rounds(job)
        self.stop_after = min(self.rounds, self.config.max_rounds or self.rounds)
        if is_finished is None:
            is_finished = self.participants.run_on_lead(lambda: is_run_finished(run_dir, self.stop_after))
        self.is_finished = is_finished
        # Real owners find their best round together, among their snapshots (peers/learning/common_round.py).
        self.seeks_best = self.sees_all_workers and (self.config.patience > 0 or self.config.ends_at_best)
        has_snapshots = snapshots or (self.config.ends_at_best and not self.seeks_best)
        self.snapshot_every = checkpoint.snapshot_interval(self.rounds) if has_snapshots else None
        self.fleet: Fleet = self.participants.make_fleet(job)
        self.fleet.recorder = stored_learning.make_recorder(job, self.fleet, run_dir)
        self.stopping = EarlyStopping(evaluation_plan.count_patience(job, self.protocol), self.config.min_delta)
        self.shared = self.protocol.shared
        self.has_consensus = self.protocol.has_consensus(job)
        every = evaluation_plan.choose_interval(job, self.protocol)
        workers = self.config.num_workers if self.sees_all_workers and not self.shared else 0
        has_test_curve = self.sees_all_workers and self.has_consensus
        self._curve_ids = evaluation_plan.choose_curve_samples(job) if has_test_curve else torch.arange(0)
        self.evaluations = evaluation_plan.plan_evaluations(
            job, self.rounds, workers, every, self.has_consensus, curve_samples=len(self._curve_ids)
        )
        self.task = job.dataset.task
        if self.sees_all_workers:
            self.model_rounds = kept_models.plan_kept_rounds(job, run_dir, self.stop_after)
        else:  # the check of labels could not replay the others, so it needs all of these models
            self.model_rounds = kept_models.choose_rounds(self.stop_after)[:-1]
        self.observers = [] if self.is_finished else observers_of(self)
        self.totals = Totals()
        self.done = 0
        self.resumed = False
        self.stopped = False
        self._best_kept = 0  # the best round of the newest checkpoint
        self._saved = 0  # the round of the newest checkpoint that is on the disk
        self._before: dict[str, Tensor] = {}  # the state before the round that is evaluated next, where it is needed
        self._losses = []
        self._late = LateLosses(self.fleet.device)
        self._writes = WriteQueue()
        self._last_checkpoint = time.monotonic()

    @property
    def epochs(self) -> float:
        """Return the epochs that the rounds so far amount to."""
        return count_epochs(self.job, self.protocol, self.done)

    def run(self) -> None:
        """Train all remaining rounds."""
        if self.done >= self.stop_after or self.stopped or self.is_finished:
            return
        if self.done == 0:
            self._evaluate(lr=self.job.learning_rate(0, self.rounds) if self.protocol.has_steps else 0.0)
        begun, first = time.monotonic(), self.done
        is_alone_on_gpu = self.fleet.device.type == "cuda" and type(self.participants) is Participants
        with HeldSignals(lambda: self._may_end_round(begun, first)) as signals:
            with self._writes.use_thread() if is_alone_on_gpu else contextlib.nullcontext():
                with record_divergence(RunFolder(self.run_dir)) if self.lead else contextlib.nullcontext():
                    self._train_rounds(signals)

    def _train_rounds(self, signals: HeldSignals) -> None:
        """All remaining rounds, or those until a signal arrives that is held back."""
        clock = time.perf_counter()
        self._keep_state_before()
        # Each turn of this loop is a finished round. make_round (training/protocols/__init__.py) makes it:
        #   1. Gossip.plan (training/protocols/gossip.py) gives the learning rate and the mixing matrix W.
        #   2. train_round calls Fleet.step, --local_steps times.
        #   3. mix_round calls Fleet.mix with W.
        # It stands apart because scoring replays rounds without a trainer.
        for event in self.participants.run_rounds(self.protocol, self.fleet, self.job, self.done):
            self.done = event.done
            self.count_costs(event)
            self._losses += self._late.put(event)
            if len(self.fleet.isolated) == self.config.num_workers:
                raise WorkerFailed(f"all workers have been isolated by round {event.done}: lower --lr.")
            for observer in self.observers:
                observer.round(event)
            last = self.done == self.stop_after
            if last or self.done % self.evaluations.every == 0:
                self._losses += self._late.flush()
                self._evaluate(event.lr, self.totals.seconds + time.perf_counter() - clock)
            last = last or self.stopped
            is_ending = last or signals.arrived
            if self.done in self.model_rounds:  # before the checkpoint, after which this round is not made again
                self._keep_model()
            if is_ending or self.done == self.stopping.best_round or self._checkpoint_due():
                self.totals.seconds += time.perf_counter() - clock
                clock = time.perf_counter()
                self.save()
            elif self._is_snapshot_due():
                self.write_state(checkpoint.TRAJECTORY, {}, keep=None)
            if is_ending:
                break
            self._keep_state_before()

    def _evaluate(self, lr: float, seconds: float = 0.0) -> None:
        """Measure, tell observers a line of metrics, and decide about stopping."""
        self.fleet.restack()
        validate = self._validate_all_models if self.sees_all_workers else self._validate_own_model
        of_result, results = validate()
        line = {
            "round": self.done,
            "epoch": self.epochs,
            "lr": lr,
            "train_loss": sum(self._losses) / len(self._losses) if self._losses else None,
            **results,
            "seconds": seconds,
            "virtual_seconds": self.totals.virtual_seconds,
            "messages": self.totals.messages,
            "bytes": self.totals.bytes,
        }
        for observer in self.observers:
            observer.evaluation(line)
        self._losses = []
        if self.done > 0 and self.seeks_best:
            self._note_best_round(self.participants.share(of_result["loss"]))

    def _note_best_round(self, loss: float) -> None:
        """Decide whether this round is the best one so far, and whether ``--patience`` stops the run."""
        if self.config.ends_at_best and not best_round.is_candidate(self.done, self.stop_after):
            return
        self.stopped = self.stopping.update(loss, self.done)
        if self.config.ends_at_best and self.done == self.stop_after and self.stopping.best is not None:
            if not best_round.is_worth_returning(self.stopping.best, loss):
                self.stopping.best, self.stopping.best_round = loss, self.done

    def train(self) -> dict[str, Any]:
        """Train the whole run, and return its summary."""
        with self.open():
            self.run()
            return self.finish()

    @contextlib.contextmanager
    def open(self) -> Iterator[None]:
        """Start the run and its observers. The block may call :meth:`run` and :meth:`finish`."""
        self.start()
        with contextlib.ExitStack() as begun:
            for observer in self.observers:
                observer.begin(self)
                begun.callback(observer.close)
            begun.enter_context(self.participants.watch_others(self.fleet))
            self.participants.wait()
            yield

    def start(self) -> None:
        """Write what is known before training, and go to the last checkpoint."""
        if self.is_finished:
            check_same_run(self.run_dir, self.job)
        elif self.participants.run_on_lead(lambda: RunFolder(self.run_dir).has_run):
            self.participants.check_stored_run(self.run_dir, self.job)
        if self.lead and not self.is_finished:
            self._record()
            self.participants.introduce_run(self.job, self.rounds, self.run_dir)
            self.job.warn_of_schedule(self.rounds, self.stop_after)
            if not self.is_stage2 and (warning := run_length.describe_unreached_limit(self.job, self.protocol)):
                warnings.warn(warning, stacklevel=2)
            for leftover in self.run_dir.rglob(".*.tmp"):  # of a kill while writing
                leftover.unlink()
        self.job.decisions.pop(BEST_ROUND, None)  # of another training of this job
        self.protocol.start(self.fleet, self.job)
        last_checkpoint = checkpoint.latest(self.run_dir / checkpoint.FOLDER, self.job.identity["digest"])
        self.resumed = last_checkpoint is not None
        if last_checkpoint is not None:
            self._restore(last_checkpoint)
        if self.lead and not self.is_finished:  # later ones are of no use, but would be kept instead of new ones
            checkpoint.delete_after(self.run_dir / checkpoint.FOLDER, self.done)

    def _record(self) -> None:
        """Write the record of the run, where there is none yet."""
        if not RunFolder(self.run_dir).has_run:
            write_record(self.job, self.run_dir, self.participants.list_shards(self.job), self.notes)
        update_execution(self.job, self.run_dir)

    def _restore(self, stored: checkpoint.Checkpoint) -> None:
        """Go to the state of a checkpoint."""
        checkpoint.restore(self.fleet, stored.tensors)
        state = upgrade_trainer_state(self.participants.restore_state(stored.state), self.job.virtual_time.row_bytes)
        self.done = self._saved = stored.round
        self.totals = Totals.of_state(state)
        self.stopped = state["stopped"]
        self._losses = state["losses"]
        self.fleet.isolated = set(state["isolated"])
        self.job.decisions.update(state.get("decisions", {}))
        if self.seeks_best:  # a run that got more epochs may have ceased to
            self.stopping.load_state_dict(state["early_stopping"])
        self._best_kept = self.stopping.best_round
        if BEST_ROUND in self.job.decisions and not self.is_finished:  # it had ended there, and got more epochs
            best_round.restore_state_before(self.fleet, stored)
            best_round.repeat_round(self.job, self.fleet, stored.round, is_last=False)
        stored_learning.restore(self.fleet, stored.tensors)  # last, so that a repeated round does not count twice

    def _keep_model(self) -> None:
        """Write the run's model of this instant, or a real owner's own model, for the check of labels."""
        self.fleet.restack()
        model_1D = self.model() if self.sees_all_workers else self.fleet.rows_RD
        if self.lead:
            self._writes.put(partial(kept_models.write_model, self.job, self.run_dir, self.done, model_1D.cpu()))

    def _keep_state_before(self) -> None:
        """Copy the state where the next round may become the best one, and then has to be averaged."""
        is_evaluated = (self.done + 1) % self.evaluations.every == 0 or self.done + 1 == self.stop_after
        is_needed = is_evaluated and self.seeks_best and best_round.is_averaged_at_best(self.job)
        self._before = best_round.copy_state_before(self.fleet) if is_needed else {}

    def _may_end_round(self, begun: float, first: int) -> bool:
        """Whether a run that is interrupted can end its round and write a checkpoint within seconds; say so, or else
        what is lost. ``begun``, ``first``: when and after which round this process began to train."""
        rounds = self.done - first
        state_bytes = checkpoint.count_bytes(self.fleet)
        seconds = (time.monotonic() - begun) / rounds if rounds else math.inf
        soon = self.participants.can_finish_round and seconds + state_bytes / WRITTEN_A_SECOND < LONGEST_END
        told = "finishing and saving the current round; press Ctrl-C again to stop at once" if soon else ""
        if not soon and self.done > self._saved and not self.participants.keeps_journal:
            told = f"the training after round {self._saved} is lost"
        if told and self.lead:
            with contextlib.suppress(RuntimeError):  # of a stream that was being written to
                say(told)
        return soon

    def _validate_all_models(self) -> tuple[dict[str, float], dict[str, Any]]:
        """Return the validation results of the run's model, and the entries of a line of metrics for all models."""
        has_curve = len(self._curve_ids) > 0
        of_workers, of_result = self.measure(
            self.job.samples, self.job.val_ids, self.evaluations.of_workers, has_curve=has_curve
        )
        curve = {"consensus_test_loss": of_result.pop("curve")} if has_curve else {}  # only drawn: it decides nothing
        counted_N = self.fleet.counted()
        return of_result, {
            **{f"val_{name}": value_N[counted_N].mean().item() for name, value_N in of_workers.items()},
            **{f"worker_val_{name}": value_N.tolist() for name, value_N in of_workers.items()},
            **{f"consensus_val_{name}": value for name, value in of_result.items() if self.has_consensus},
            "consensus_distance": self.fleet.consensus_distance().item(),
            **curve,
        }

    def _validate_own_model(self) -> tuple[dict[str, float], dict[str, Any]]:
        """Return the validation results of a real owner's model, and the entries of a line of metrics for it."""
        results = self.fleet.evaluate(self.job.samples, self.job.val_ids, self.fleet.rows_RD)
        of_model = {name: value_1.item() for name, value_1 in results.items()}
        return of_model, {f"val_{name}": value for name, value in of_model.items()}

    def count_costs(self, event: Round) -> None:
        """Add the costs of a round to the totals."""
        self.totals.virtual_seconds += event.seconds
        self.totals.messages += event.messages
        self.totals.samples += event.samples
        self.totals.bytes += self._bytes(event)

    def _bytes(self, event: Round) -> int:
        """What was sent in a round between workers, and between stages."""
        between = event.samples * bytes_a_sample(self.job.stages, self.job.samples.dtype.itemsize)
        sent = event.messages * self.job.virtual_time.row_bytes if event.sent_bytes is None else event.sent_bytes
        return sent + between

    def measure(
        self,
        samples: Samples,
        ids_m: Tensor,
        most_of_workers: int,
        progress: Progress = ignored,
        has_curve: bool = False,
        outputs_1mC: Tensor | None = None,
    ) -> tuple[dict[str, Tensor], dict[str, float]]:
        """'loss' and metrics of the workers [N] each, on ``most_of_workers`` of these samples at most, and those of the
        run's model on all of them, on the CPU. Without a consensus the latter are the means over the workers.
        ``progress``: gets the forward passes that have been made. ``has_curve``: the model's results also have
        'curve', its loss on the samples of the test curve. ``outputs_1mC``: the model's on all samples, if known."""
        N = self.config.num_workers
        model_1D = self.model() if self.has_consensus else None
        if outputs_1mC is not None:
            of_model = measure_outputs(samples.task, outputs_1mC, samples.targets_n)
        else:
            of_model = self.fleet.evaluate(samples, ids_m, model_1D, progress=progress) if self.has_consensus else {}
        of_each = of_model
        if not self.shared:
            ids_m = evenly_spread(ids_m, most_of_workers)
            common = self.done == 0 and len(self.job.initial_ND) == 1  # they are all the same
            rows_RD = self.fleet.rows_RD[:1] if common else None
            of_each = self.fleet.evaluate(samples, ids_m, rows_RD, progress=progress)
        values = [torch.cat([value.expand(N), of_model.get(name, value[:0])]) for name, value in of_each.items()]
        names = list(of_each)
        if has_curve:
            names.append("curve")
            values.append(self.fleet.evaluate(self.job.test_samples, self._curve_ids, model_1D)["loss"].expand(N + 1))
        values_KN = torch.stack(values).cpu()  # one wait, not four
        result_K = values_KN[:, N] if self.has_consensus else values_KN[:, self.fleet.counted()].mean(1)
        return dict(zip(of_each, values_KN[:, :N], strict=False)), dict(zip(names, result_K.tolist(), strict=True))

    def model(self) -> Tensor:
        """Return the run's model [1, D]: the averaged model of the workers, or the server's model."""
        return self.protocol.model(self.fleet)

    def _is_snapshot_due(self) -> bool:
        """Return whether scoring will replay from this round. The last round has a checkpoint instead."""
        is_last = self.stopped or self.done == self.stop_after
        return self.snapshot_every is not None and self.done % self.snapshot_every == 0 and not is_last

    def _checkpoint_due(self) -> bool:
        if self._writes.is_busy() and self.config.checkpoint_every is None:
            return False
        if self.config.checkpoint_every is not None:
            return self.done % self.config.checkpoint_every == 0
        writing = checkpoint.count_bytes(self.fleet) / WRITTEN_A_SECOND
        pause = SECONDS_BETWEEN_CHECKPOINTS * min(max(1, writing), LONGEST_PAUSE)  # a minute for each second of writing
        return self.participants.share(time.monotonic() - self._last_checkpoint > pause)

    def save(self) -> None:
        """Write a checkpoint of the current state."""
        self._losses += self._late.flush()
        state = {
            **dataclasses.asdict(self.totals),
            "stopped": self.stopped,
            "losses": self._losses,
            "isolated": sorted(self.fleet.isolated),
            "early_stopping": self.stopping.state_dict(),
            "decisions": self.job.decisions,
            **self.participants.record_state(),
        }
        if self.lead and self.job.engine.has_fallen_back:
            update_execution(self.job, self.run_dir)
        before = self._before if self.done == self.stopping.best_round else None
        self.write_state(checkpoint.FOLDER, state, more=before, is_snapshot=self._is_snapshot_due())
        self._best_kept, self._last_checkpoint = self.stopping.best_round, time.monotonic()
        self.participants.notice_checkpoint(self.run_dir)

    def write_state(
        self,
        folder: str,
        state: dict[str, Any],
        keep: int | None = checkpoint.KEEP,
        more: dict | None = None,
        is_snapshot: bool = False,
    ) -> None:
        """Write the workers' tensors and ``more`` into a folder of the run, which keeps the ``keep`` newest.
        ``is_snapshot``: also keep the tensors for scoring."""
        self.fleet.restack()
        wait = self.participants.wait
        if (part := self.fleet.part) is None:  # this process only meets those that write
            wait()
            if is_snapshot:
                wait()
            return
        self._writes.wait()  # so that there is only one copy
        tensors = checkpoint.fetch_state(self.fleet)
        snapshot = checkpoint.Checkpoint(self.done, tensors, {}, self.job.identity["digest"])
        may_end_here = not self.sees_all_workers and self.config.ends_at_best  # a real owner returns to a snapshot
        learning = stored_learning.fetch(self.fleet) if folder == checkpoint.FOLDER or may_end_here else {}
        state = copy.deepcopy(state)
        best = self._best_kept

        def write() -> None:
            checkpoint.make_canonical(self.fleet, tensors)
            if is_snapshot:  # before the checkpoint, after which this round is not made again
                kept = dataclasses.replace(snapshot, tensors=tensors | learning) if may_end_here else snapshot
                checkpoint.write(self.run_dir / checkpoint.TRAJECTORY, kept, None, *part, wait)
            whole = dataclasses.replace(snapshot, tensors=tensors | learning | (more or {}), state=state)
            checkpoint.write(self.run_dir / folder, whole, keep, *part, wait, best)
            if folder == checkpoint.FOLDER:
                self._saved = snapshot.round

        self._writes.put(write)

    def finish(self, models: FinalModels | None = None, notes: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """Go to the state that the run ends with, test it once, save the run's model, write and return the summary.

        A real owner passes the ``models`` that its team has ended with, and ``notes`` on the team for the summary."""
        if self.is_finished:
            summary = self.participants.run_on_lead(lambda: read_result(self.run_dir))
            for observer in self.observers:
                observer.end(summary)
            if self.config.personal:
                from decentralized.extras.personal.after_training import add_personal_models

                add_personal_models(self)
            return summary
        end = ending.end_run(self, models, notes or {})
        for observer in self.observers:
            observer.end(end.summarize(self.job))  # before there is a summary.json: a run that has one is not continued
        fit_personal = None
        if ending.may_have_personal_models(self):
            from decentralized.extras.personal.after_training import prepare_personal_models

            fit_personal = prepare_personal_models(self)
        summary = save_result(self.job, self.fleet, end, self.run_dir, self.lead, fit_personal)
        if self.lead:  # a run with a summary.json never goes back to an earlier state
            last = self.done if self.sees_all_workers else end.rounds_trained  # --without ends a team's run anew
            for folder in (checkpoint.FOLDER, checkpoint.TRAJECTORY):
                checkpoint.delete_after(self.run_dir / folder, last)
            checkpoint.delete_before(self.run_dir / checkpoint.FOLDER, last)
            kept_models.delete_unused_models(self.run_dir, end.rounds_trained if self.config.ends_at_best else last)
        return summary


@count_time(TRAINING)
def train(
    job: Job,
    run_dir: Path,
    *,
    snapshots: bool = False,
    notes: dict[str, Any] | None = None,
    observers: Sequence[Observer] = (),
) -> dict[str, Any]:
    """Train a job in ``run_dir``, from the last checkpoint if there is one, and return the summary.

    Nothing of a finished run is written again.

    - ``snapshots``: keep about sqrt(rounds) states in trajectory/, from which scoring replays the training.
    - ``notes``: further entries for config.json.
    - ``observers``: objects that receive the run's events, in addition to those that the flags ask for.

    With ``--patience`` or ``--keep_best``, the run ends with the state after its best round. ``rounds`` in the summary,
    the final checkpoint, the model and all metrics refer to that state. The costs cover all ``rounds_trained``.

    The function writes config.json, partition.npz, topology.json, labels.npz, sources.txt, metrics.jsonl, checkpoints/,
    models/, model.safetensors (the averaged model), predictions.npz, confusion.npz and summary.json. If the workers
    never communicate, there is no averaged model and there are no predictions. The metrics are then means over the
    workers' own models, and model.safetensors holds the model with the lowest validation loss.

    Raises :class:`UsageError` if ``run_dir`` holds a run with other data or settings, or an older run that this
    version trains differently.
    """
    trainer = Trainer(job, run_dir, snapshots, notes or {})
    trainer.observers[:0] = observers  # first, so that what they add to a line of metrics is written
    with advise_after_failure(job):
        return trainer.train()


def is_run_finished(run_dir: Path, rounds: int) -> bool:
    """Return whether the folder holds a run that has ended, and that a job of this many rounds would add nothing to."""
    if not (RunFolder(run_dir).has_run and RunFolder(run_dir).is_finished):
        return False
    summary = read_result(run_dir)
    return bool(summary["stopped_early"] or summary.get("rounds_trained", rounds) >= rounds)
