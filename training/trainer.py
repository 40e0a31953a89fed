"""The trainer consumes a protocol's rounds: it evaluates, checkpoints and stops, and tells observers.

Legend: N workers, D floats a row, K figures (the loss and the task's metrics).
"""

from __future__ import annotations

import contextlib
import dataclasses
import math
import time
import warnings
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from decentralized.data.core.batches import Samples
from decentralized.data.display import texts_of
from decentralized.networks.frozen_parts import list_shared_tensors
from decentralized.networks.own_forms import has_one_logit
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.best_round import (
    copy_state_before,
    is_averaged_at_best,
    repeat_round,
    restore_state_before,
)
from decentralized.training.measuring.evaluation_plan import FEWEST_TIMES, evenly_spread, plan_evaluations
from decentralized.training.measuring.final_result import save_result
from decentralized.training.measuring.observers import Observer, observers_of
from decentralized.training.measuring.round_losses import LateLosses, WorkerFailed, advise_after_failure
from decentralized.training.protocols import Round, load_protocol
from decentralized.training.protocols.links import BEST_ROUND
from decentralized.training.setup.build import describe
from decentralized.training.setup.memory_check import check_memory
from decentralized.training.setup.stage_plan import in_words
from decentralized.training.storage import checkpoint, kept_models
from decentralized.training.storage.described_columns import say_columns, write_columns
from decentralized.training.storage.legacy import rename_first_tensors
from decentralized.training.storage.listed_copies import list_data_notes, say_copy_groups, write_copies
from decentralized.training.storage.same_run import check_same_run, follow_stored_rules
from decentralized.training.storage.stored_corrections import store_corrections
from decentralized.utils.config.conditions import asks_graph
from decentralized.utils.early_stopping import EarlyStopping
from decentralized.utils.errors import UsageError
from decentralized.utils.process.held_signals import HeldSignals
from decentralized.utils.process.progress import Progress, bar, ignored, say, say_once
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_result, write_json, write_labels, write_partition, write_sources
from decentralized.workers.fleet import Fleet
from decentralized.workers.parallel import distributed
from decentralized.workers.parallel.stages import bytes_a_sample
from decentralized.workers.robust import exposed

SECONDS_BETWEEN_CHECKPOINTS = 60.0
LONGEST_END = 5.0  # seconds that an interrupted run may take to end its round and to write a checkpoint
WRITTEN_A_SECOND = 2e8  # bytes of a checkpoint, with its checksum, on an ordinary disk
LONGEST_TEXT = 200  # letters of each sample that a run records
LONG_TEST = 20_000  # forward passes from which testing shows a bar


def train(
    job: Job,
    run_dir: Path,
    *,
    snapshots: bool = False,
    notes: dict[str, Any] | None = None,
    observers: Sequence[Observer] = (),
) -> dict[str, Any]:
    """Train the job's fleet in ``run_dir``, from the last checkpoint if there is one; returns the summary.
    A stored run follows the rules that it began with, and nothing of a finished one is written again.

    ``snapshots``: keep about sqrt(rounds) states in trajectory/, from which scoring replays. ``notes``:
    more entries for config.json. ``observers``: told what happens, besides those that the flags ask for.

    With ``--patience`` the run ends with the state after its best round: ``rounds`` in the summary, the final
    checkpoint, the model and all figures are of that state. Costs are those of all ``rounds_trained``.

    Writes config.json, partition.npz, topology.json, labels.npz, sources.txt, metrics.jsonl, checkpoints/, models/,
    model.safetensors (the averaged model), predictions.npz, confusion.npz and summary.json. Where workers never
    communicate there is no averaged model: figures are means over the workers' own models, model.safetensors is that
    of the worker with the lowest validation loss, and there are no predictions. Raises :class:`UsageError` where
    ``run_dir`` holds a run of other data or settings.
    """
    trainer = Trainer(job, run_dir, snapshots, notes or {})
    trainer.observers += observers
    with advise_after_failure(job):
        return trainer.train()


@dataclass
class Totals:
    """Count what a run has taken so far: seconds, seconds of virtual time, rows (``messages``) and bytes that it sent,
    and samples that it trained on. Checkpoints hold these figures by the same names."""

    seconds: float = 0.0
    virtual_seconds: float = 0.0
    messages: int = 0
    bytes: int = 0
    samples: int = 0

    @classmethod
    def of_state(cls, state: dict[str, Any], row_bytes: int) -> Totals:
        """Return the figures of a checkpoint. Older ones counted only rows, of ``row_bytes`` each."""
        state = {"bytes": state["messages"] * row_bytes, **state}
        return cls(**{field.name: state[field.name] for field in dataclasses.fields(cls)})


def is_run_finished(run_dir: Path, rounds: int) -> bool:
    """Return whether the folder holds a run that has ended, and that a job of this many rounds would add nothing to."""
    if not (RunFolder(run_dir).has_run and RunFolder(run_dir).is_finished):
        return False
    summary = read_result(run_dir)
    return bool(summary["stopped_early"] or summary.get("rounds_trained", rounds) >= rounds)


class Trainer:
    """One run in one directory. ``observers``: told what happens."""

    def __init__(self, job: Job, run_dir: Path, snapshots: bool = False, notes: dict | None = None):
        job = follow_stored_rules(job, run_dir)
        self.job, self.config, self.run_dir, self.notes = job, job.config, run_dir, notes or {}
        self.lead = distributed.rank() == 0  # of several processes one writes what all have measured
        self.protocol = load_protocol(job.config)
        self.rounds = self.protocol.rounds(job)
        self.stop_after = min(self.rounds, self.config.max_rounds or self.rounds)
        self.is_finished = distributed.run_on_rank_0(lambda: is_run_finished(run_dir, self.stop_after))
        self.snapshot_every = checkpoint.snapshot_interval(self.rounds) if snapshots else None
        check_memory(job)
        self.fleet: Fleet = job.make_fleet()
        self.stopping = EarlyStopping(self.config.patience, self.config.min_delta)
        self.shared = self.protocol.shared
        self.has_consensus = not self.config.rules_in_force.has_consensus_check or self.protocol.has_consensus(job)
        every = self.config.eval_every or self.protocol.evaluate_every
        workers = 0 if self.shared else self.config.num_workers
        fewest = FEWEST_TIMES if self.config.rules_in_force.has_curves_of_short_runs else 1
        self.evaluations = plan_evaluations(job, self.rounds, workers, every, self.has_consensus, fewest)
        self.task = job.dataset.task
        self.model_rounds = kept_models.plan_kept_rounds(job, run_dir, self.stop_after)
        self.observers = [] if self.is_finished else observers_of(self)
        self.totals = Totals()
        self.done = 0
        self.resumed = False
        self.stopped = False
        self._best_kept = 0  # the best round of the newest checkpoint
        self._saved = 0  # the round of the newest checkpoint
        self._before: dict[str, Tensor] = {}  # the state before the round that is evaluated next, where it is needed
        self._losses: list[float] = []
        self._late = LateLosses(self.fleet.device)
        self._last_checkpoint = time.monotonic()

    def train(self) -> dict[str, Any]:
        """All of it; the summary."""
        self.start()
        with contextlib.ExitStack() as begun:
            for observer in self.observers:
                observer.begin(self)
                begun.callback(observer.close)
            begun.enter_context(distributed.report_lost_peer(self.fleet.others))
            distributed.barrier()
            self.run()
            return self.finish()

    def start(self) -> None:
        """Write what is known before training, and go to the last checkpoint."""
        if self.is_finished:
            distributed.run_on_rank_0(lambda: check_same_run(self.run_dir, self.job, may_write=False))
        elif self.lead:
            self._record()
            if not self.config.quiet:
                for line in describe_job(self.job, self.rounds):  # of several trainings, what differs
                    say_once(line)
                say_columns(self.job)
            for line in (*(f"left out: {note}" for note in self.job.dataset.skipped), *list_data_notes(self.job)):
                say_once(line)
            if RunFolder(self.run_dir).is_stage1:
                say_copy_groups(self.job)
            self._warn_of_exposed()
            self.job.warn_of_schedule(self.rounds, self.stop_after)
            for leftover in self.run_dir.rglob(".*.tmp"):  # of a kill while writing
                leftover.unlink()
        self.job.decisions.pop(BEST_ROUND, None)  # of another training of this job
        self.protocol.start(self.fleet, self.job)
        run = None if self.is_finished else self.job.identity["digest"]  # those of format 1 name no run
        found = checkpoint.latest(self.run_dir / checkpoint.FOLDER, run)
        self.resumed = found is not None
        if found is not None:
            checkpoint.restore(self.fleet, rename_first_tensors(found.tensors))
            self.done = self._saved = found.round
            self.totals = Totals.of_state(found.state, self.job.virtual_time.row_bytes)
            self.stopped = found.state["stopped"]
            self._losses = found.state["losses"]
            self.fleet.isolated = set(found.state["isolated"])
            self.job.decisions.update(found.state.get("decisions", {}))
            self.stopping.load_state_dict(found.state["early_stopping"])
            self._best_kept = self.stopping.best_round
            if BEST_ROUND in self.job.decisions and not self.is_finished:  # it had ended there, and got more epochs
                restore_state_before(self.fleet, found)
                repeat_round(self.job, self.fleet, found.round, is_last=False)

    def _record(self) -> None:
        """The record of the run, where there is none yet; else the run must be the recorded one."""
        if RunFolder(self.run_dir).has_run:
            check_same_run(self.run_dir, self.job)
            return
        write_json(RunFolder(self.run_dir).topology_path, self.job.topology.to_json())
        write_partition(self.run_dir, [s.numpy() for s in self.job.shards])
        targets_n = self.job.dataset.targets_n
        write_labels(self.run_dir, self.task.strata(targets_n).numpy(), self.task.stratum_names(targets_n))
        write_sources(self.run_dir, self.job.dataset.sources)
        if self.job.dataset.vocabulary:
            texts = texts_of(self.job.dataset, self.job.dataset.inputs_n, LONGEST_TEXT)
            write_sources(self.run_dir, texts, RunFolder.texts_path.name)
        write_columns(self.job, self.run_dir)
        write_copies(self.job, self.run_dir)
        if self.config.corrections:
            store_corrections(self.config.corrections, self.run_dir)
        if self.job.corruption:
            write_json(RunFolder(self.run_dir).corruption_path, self.job.corruption)
        # Last: a folder with this file is a run, whole but for its training.
        write_json(RunFolder(self.run_dir).config_path, {**describe(self.job), **self.notes})

    def _warn_of_exposed(self) -> None:
        """Say who hears more bad workers than the rule can take."""
        if self.job.byzantine is None:
            return
        rule = self.config.aggregation
        fallen = {k for matrix in self.job.topology.matrices for k in exposed(rule, matrix, self.job.byzantine)}
        if fallen:
            warnings.warn(
                f"--aggregation {rule} cannot protect workers {sorted(fallen)}, because too many of their neighbours "
                "are bad: use a denser --mode",
                stacklevel=2,
            )

    def run(self) -> None:
        """All remaining rounds."""
        if self.done >= self.stop_after or self.stopped or self.is_finished:
            return
        if self.done == 0:
            self._evaluate(lr=self.job.learning_rate(0, self.rounds) if self.protocol.has_steps else 0.0)
        begun, first = time.monotonic(), self.done
        with HeldSignals(lambda: self._may_end_round(begun, first)) as signals:
            self._train_rounds(signals)

    def _train_rounds(self, signals: HeldSignals) -> None:
        """All remaining rounds, or those until a signal arrives that is held back."""
        clock = time.perf_counter()
        self._keep_state_before()
        for event in self.protocol.run(self.fleet, self.job, self.done):
            self.done = event.done
            self._count_costs(event)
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
            ending = last or signals.arrived
            if self.done in self.model_rounds:  # before the checkpoint, after which this round is not made again
                self._keep_model()
            if ending or self.done == self.stopping.best_round or self._checkpoint_due():
                self.totals.seconds += time.perf_counter() - clock
                clock = time.perf_counter()
                self.save()
            if self.snapshot_every and self.done % self.snapshot_every == 0 and not last:  # a checkpoint has that
                self._write(checkpoint.TRAJECTORY, {}, keep=None)
            if ending:
                break
            self._keep_state_before()

    def _keep_model(self) -> None:
        """Write the run's model of this instant, for the check of labels."""
        self.fleet.restack()
        model_1D = self.model()
        if self.lead:
            kept_models.write_model(self.job, self.run_dir, self.done, model_1D)

    def _keep_state_before(self) -> None:
        """Copy the state where the next round may become the best one, and then has to be averaged."""
        is_evaluated = (self.done + 1) % self.evaluations.every == 0 or self.done + 1 == self.stop_after
        self._before = copy_state_before(self.fleet) if is_evaluated and is_averaged_at_best(self.job) else {}

    def _may_end_round(self, begun: float, first: int) -> bool:
        """Whether a run that is interrupted can end its round and write a checkpoint within seconds; say so, or else
        what is lost. Several processes cannot: each is interrupted at another instant. ``begun``, ``first``: when and
        after which round this process began to train."""
        rounds, fleet = self.done - first, self.fleet
        state_bytes = sum(tensor.nbytes for tensor in (fleet.rows_RD, fleet.state_RS, *fleet.extra.values()))
        seconds = (time.monotonic() - begun) / rounds if rounds else math.inf
        soon = not distributed.started() and seconds + state_bytes / WRITTEN_A_SECOND < LONGEST_END
        told = "finishing and saving the current round; press Ctrl-C again to stop at once" if soon else ""
        if not soon and self.done > self._saved:
            told = f"the training after round {self._saved} is lost"
        if told and self.lead:
            with contextlib.suppress(RuntimeError):  # of a stream that was being written to
                say(told)
        return soon

    def _evaluate(self, lr: float, seconds: float = 0.0) -> None:
        """Measure, tell observers a line of metrics, and decide about stopping."""
        self.fleet.restack()
        of_workers, of_result = self.measure(self.job.samples, self.job.val_ids, self.evaluations.of_workers)
        counted_N = self.fleet.counted()
        line = {
            "round": self.done,
            "epoch": self.config.epochs * self.done / self.rounds,
            "lr": lr,
            "train_loss": sum(self._losses) / len(self._losses) if self._losses else None,
            **{f"val_{name}": value_N[counted_N].mean().item() for name, value_N in of_workers.items()},
            **{f"worker_val_{name}": value_N.tolist() for name, value_N in of_workers.items()},
            **{f"consensus_val_{name}": value for name, value in of_result.items() if self.has_consensus},
            "consensus_distance": self.fleet.consensus_distance().item(),
            "seconds": seconds,
            "virtual_seconds": self.totals.virtual_seconds,
            "messages": self.totals.messages,
            "bytes": self.totals.bytes,
        }
        for observer in self.observers:
            observer.evaluation(line)
        self._losses = []
        if self.done > 0:
            loss = distributed.share_json(of_result["loss"])
            ends_at_best = self.config.patience > 0 and self.config.rules_in_force.has_end_at_best_round
            self.stopped = self.stopping.update(loss, self.done if ends_at_best else 0)

    def _count_costs(self, event: Round) -> None:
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
        self, samples: Samples, ids_m: Tensor, most_of_workers: int, progress: Progress = ignored
    ) -> tuple[dict[str, Tensor], dict[str, float]]:
        """'loss' and metrics of the workers [N] each, on ``most_of_workers`` of these samples at most, and those of the
        run's model on all of them, on the CPU. Without a consensus the latter are the means over the workers.
        ``progress``: gets the forward passes that have been made."""
        N = self.config.num_workers
        of_each = of_model = (
            self.fleet.evaluate(samples, ids_m, self.model(), progress=progress) if self.has_consensus else {}
        )
        if not self.shared:
            ids_m = evenly_spread(ids_m, most_of_workers)
            common = self.done == 0 and len(self.job.initial_ND) == 1  # they are all the same
            rows_RD = self.fleet.rows_RD[:1] if common else None
            of_each = self.fleet.evaluate(samples, ids_m, rows_RD, progress=progress)
        values = [torch.cat([value.expand(N), of_model.get(name, value[:0])]) for name, value in of_each.items()]
        values_KN = torch.stack(values).cpu()  # one wait, not four
        result_K = values_KN[:, N] if self.has_consensus else values_KN[:, self.fleet.counted()].mean(1)
        return dict(zip(of_each, values_KN[:, :N], strict=True)), dict(zip(of_each, result_K.tolist(), strict=True))

    def model(self) -> Tensor:
        """The model that the run is about [1, D]: the consensus of the workers, or the server's."""
        return self.protocol.model(self.fleet)

    def _best_model(self) -> tuple[int, Tensor]:
        """The worker with the lowest validation loss, and its model [1, D]."""
        of_workers, _ = self.measure(self.job.samples, self.job.val_ids, self.evaluations.of_workers)
        loss_N = of_workers["loss"].masked_fill(~self.fleet.counted(), torch.inf).nan_to_num(torch.inf)
        best, uncounted = distributed.share_json(int(loss_N.argmin())), self.fleet.uncounted
        self.fleet.uncounted = frozenset(range(self.config.num_workers)) - {best}  # the mean of one, wherever it lives
        model_1D, self.fleet.uncounted = self.fleet.consensus(), uncounted
        return best, model_1D

    def _checkpoint_due(self) -> bool:
        if self.config.checkpoint_every is not None:
            return self.done % self.config.checkpoint_every == 0
        return distributed.share_json(time.monotonic() - self._last_checkpoint > SECONDS_BETWEEN_CHECKPOINTS)

    def save(self) -> None:
        """A checkpoint of this instant."""
        self._losses += self._late.flush()
        state = {
            **dataclasses.asdict(self.totals),
            "stopped": self.stopped,
            "losses": self._losses,
            "isolated": sorted(self.fleet.isolated),
            "early_stopping": self.stopping.state_dict(),
            "decisions": self.job.decisions,
        }
        self._write(checkpoint.FOLDER, state, more=self._before if self.done == self.stopping.best_round else None)
        self._best_kept, self._last_checkpoint = self.stopping.best_round, time.monotonic()
        self._saved = self.done

    def _write(
        self, folder: str, state: dict[str, Any], keep: int | None = checkpoint.KEEP, more: dict | None = None
    ) -> None:
        self.fleet.restack()
        if self.fleet.part is None:
            distributed.barrier()
            return
        tensors = checkpoint.snapshot(self.fleet) | (more or {})
        checkpoint.write(
            self.run_dir / folder,
            checkpoint.Checkpoint(self.done, tensors, state, self.job.identity["digest"]),
            keep,
            *self.fleet.part,
            distributed.barrier,
            self._best_kept,
        )

    def _return_to_best(self) -> None:
        """Put back the state after the best round, if that was not the last one, with ``--final_average`` in it. Raises
        :class:`UsageError` where its checkpoint is damaged."""
        if self.stopping.best_round in (0, self.done):
            return
        folder, run = self.run_dir / checkpoint.FOLDER, self.job.identity["digest"]
        try:
            found = checkpoint.read_round(folder, self.stopping.best_round, run)
        except ValueError as error:
            raise UsageError(f"{error}; --resume continues from the previous checkpoint.") from error
        checkpoint.restore(self.fleet, found.tensors)
        self.fleet.isolated = set(found.state["isolated"])
        self.done = found.round
        if is_averaged_at_best(self.job):
            distributed.barrier()  # all have read the checkpoint that is replaced
            restore_state_before(self.fleet, found)
            before = copy_state_before(self.fleet)
            event = repeat_round(self.job, self.fleet, found.round, is_last=True)
            self._count_costs(dataclasses.replace(event, samples=0))
            state = found.state | {"decisions": self.job.decisions}
            self._write(checkpoint.FOLDER, state, keep=None, more=before)

    def finish(self) -> dict[str, Any]:
        """Go to the state that the run ends with, test it once, save the run's model, write and return the summary."""
        if self.is_finished:
            summary = distributed.run_on_rank_0(lambda: read_result(self.run_dir))
            for observer in self.observers:
                observer.end(summary)
            return summary
        job, totals, trained = self.job, self.totals, self.done
        self._return_to_best()
        test_ids, most = torch.arange(len(job.test_samples.targets_n)), self.evaluations.of_workers_test
        passes = len(test_ids) + (0 if self.shared else self.config.num_workers * min(most, len(test_ids)))
        with bar(passes, "testing", "sample", self.config.quiet or not self.lead or passes < LONG_TEST) as ticks:
            of_workers, of_result = self.measure(job.test_samples, test_ids, most, ticks.update)
        metrics = [name for name in of_result if name != "loss"]
        summary = {
            **{f"test_{name}": of_result[name] for name in (*metrics, "loss")},
            **{f"worker_test_{name}": of_workers[name].tolist() for name in (*metrics, "loss")},
            "test_samples": len(test_ids),
            "worker_test_samples": len(test_ids) if self.shared else min(most, len(test_ids)),  # on which workers are
            "metric": vars(self.task.metric),
            "has_consensus": self.has_consensus,  # else test figures are means over the workers' own models
            "consensus_distance": self.fleet.consensus_distance().item(),
            "epochs": self.config.epochs * self.done / self.rounds,
            "rounds": self.done,
            "rounds_trained": trained,
            "stopped_early": self.stopped,
            "samples_per_second": totals.samples / totals.seconds if totals.seconds else None,
            "seconds": totals.seconds,
            "virtual_seconds": totals.virtual_seconds,
            "messages": totals.messages,
            "bytes": totals.bytes,
            **job.decisions,
        }
        for observer in self.observers:
            observer.end(summary)  # before there is a summary.json: a run that has one is not gone on with
        if self.has_consensus:
            model_1D = self.model()
        else:
            summary["model_of_worker"], model_1D = self._best_model()
        summary = save_result(job, self.fleet, model_1D, self.run_dir, summary)
        if self.lead:  # with a summary.json nobody goes back to an earlier state
            for folder in (checkpoint.FOLDER, checkpoint.TRAJECTORY):
                checkpoint.delete_after(self.run_dir / folder, self.done)
            checkpoint.delete_before(self.run_dir / checkpoint.FOLDER, self.done)
            kept_models.delete_unused_models(self.run_dir, self.done)
        return summary


def describe_job(job: Job, rounds: int) -> list[str]:
    """Return lines on what is about to be trained: data, workers, training and model."""
    config, data, sizes_N = job.config, job.dataset, job.batches.lengths_N
    lengths = data.inputs_n.shape[1:]
    is_row = len(lengths) == 2 and lengths[0] == 1
    shape = " x ".join(map(str, lengths)) + " tokens" * bool(data.vocabulary)
    shape = f"{lengths[1]} feature{'s' * (lengths[1] != 1)}" if is_row else shape
    if len(given := data.reading.get("form", {}).get("shape", ())) > 1:
        shape = " x ".join(map(str, given))
    shape += ", not scaled" * (not config.scale)
    graph = f" (graph: {config.mode})" if asks_graph(config) else ""
    sizes = f"{int(sizes_N.min()):,} to {int(sizes_N.max()):,}" if sizes_N.min() < sizes_N.max() else f"{sizes_N[0]:,}"
    parts = job.execution.batch_parts
    algorithm = "each worker alone" if config.protocol == "local" else config.protocol
    details = [job.execution.device, in_words(config, job.stages, parts) if job.stages else ""]
    loss = f", loss {config.loss}" + " of standardized values" * (data.task.kind == "regression") if config.loss else ""
    logit = f"; its one logit is that of {data.task.names[1]}" if has_one_logit(job.model) else ""
    each = " each" * (config.num_workers > 1)
    if len(set(job.worker_weights_N)) > 1:
        each += "; samples count alike (--worker_weights equal: workers do)"
    trained, frozen = job.engine.layout.num_parameters, count_frozen_parameters(job)
    parameters = f"{trained:,} trained of {trained + frozen:,} parameters" if frozen else f"{trained:,} parameters"
    return [
        f"data      {data.name}: {len(job.train_ids):,} training, {len(job.val_ids):,} validation and "
        f"{len(data.test_targets_m):,} test samples {data.task.what}, {shape}",
        f"workers   {config.num_workers:,} with {sizes} samples{each}",
        f"training  {algorithm}{graph}, {config.epochs:g} epoch{'s' * (config.epochs != 1)} in {rounds:,} "
        f"round{'s' * (rounds != 1)}{loss}",
        f"model     {config.model} with {parameters} on {', '.join(filter(None, details))}{logit}",
    ]


def count_frozen_parameters(job: Job) -> int:
    """Return how many parameters of the network all workers share."""
    frozen = list(job.frozen.body.parameters()) if job.frozen else list_shared_tensors(job.model, False).values()
    return sum(tensor.numel() for tensor in frozen)
