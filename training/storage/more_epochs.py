"""More epochs for a run that has ended: ``--resume`` with more ``--epochs``.

The run becomes one of that length, which everybody reads as any other: config.json says so, and its checkpoints belong
to it. Where the learning rates so far are those of the longer run, its result is the one that it would have had from
the start. Elsewhere, and after a short last round, the schedule begins anew, which ``--restarts`` records. The run as
it was stays beside it, in epochs-<E>/, with what was computed from it.
"""

from __future__ import annotations

import dataclasses
import os
import shutil
from pathlib import Path

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, read_result, write_json
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol, measure_rounds
from decentralized.training.setup.build import change_length, describe
from decentralized.training.storage import checkpoint
from decentralized.training.storage.checkpoint import bind_states
from decentralized.training.storage.run_folder import list_derived_files
from decentralized.training.storage.same_run import check_same_training
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.workers.parallel import distributed

# What a run writes at its end. The first one says that it ended.
FINAL = (RunFolder.summary_path, RunFolder.model_path, RunFolder.predictions_path, RunFolder.confusion_path)


def lengthen_run(job: Job, run_dir: Path, epochs: float, keep_best: bool = False) -> Job:
    """Make the run in ``run_dir``, which has ended, one of this many epochs, and return its job. What was computed from
    it moves to epochs-<E>/. A kill at any time leaves a run that the same command continues. Raises
    :class:`UsageError` where the run has not ended by itself. ``keep_best``: a run that has looked for its best round
    goes on doing so."""
    if RunFolder(run_dir).is_stage2:
        raise UsageError(f"{run_dir} was pruned: to train it longer, use --stage2_epochs and --overwrite.")
    config, protocol = job.config, load_protocol(job.config)
    kept = run_dir.parent / f"epochs-{config.epochs:g}"
    ended, rounds = run_dir, protocol.rounds(job)
    if not distributed.run_on_rank_0(lambda: (run_dir / FINAL[0]).exists()):
        ended = kept / run_dir.name  # a kill came in between
    if not distributed.run_on_rank_0(lambda: (ended / FINAL[0]).exists()):
        raise UsageError(
            f"the run {run_dir} is incomplete: finish it with --epochs {config.epochs:g} --resume, then add epochs."
        )
    summary = distributed.run_on_rank_0(lambda: read_result(ended))
    done = summary.get("rounds_trained", summary["rounds"])
    if done != rounds or summary["stopped_early"]:
        raise UsageError(
            f"the run {run_dir} was stopped after {done} of {rounds} rounds (--patience or --max_rounds), so more "
            "epochs have no effect: start another run with --run_name NAME."
        )
    if distributed.run_on_rank_0(lambda: read_json(RunFolder(run_dir).config_path)["config"].get("ledger")):
        raise UsageError(f"{run_dir} has a ledger, which cannot be extended: start a longer run with --run_name NAME.")
    check_same_training(run_dir, job)
    longer_config = dataclasses.replace(config, keep_best=config.keep_best and keep_best)
    longer = plan_longer_job(dataclasses.replace(job, config=longer_config), epochs)
    is_restarted = longer.config.restarts != config.restarts
    pruned = [stage.path for stage in RunFolder(run_dir).parent.list_stages() if stage.is_stage2]
    beside = [*list_derived_files(run_dir), *pruned]
    distributed.run_on_rank_0(lambda: _lengthen(run_dir, kept, beside, job, longer))
    if distributed.rank() == 0:
        is_felt = is_restarted and (config.scheduler != "constant" or config.warmup_step > 1)
        how = f"; the {config.scheduler} learning rate schedule restarts" if is_felt else ""
        say(f"continuing {run_dir} from epoch {config.epochs:g}{how}; the earlier result is kept in {kept}")
    return longer


def plan_longer_job(job: Job, epochs: float) -> Job:
    """Return the job of this many epochs that begins with the rounds of ``job``."""
    config, protocol = job.config, load_protocol(job.config)
    rounds = protocol.rounds(job)
    longer = change_length(job, epochs, config.restarts)
    before, now = ([one.learning_rate(r, protocol.rounds(one)) for r in range(rounds)] for one in (job, longer))
    ends_short = measure_rounds(job, protocol).measure_round(rounds - 1) < 1
    if before != now or ends_short or config.final_average:  # only a part ends short, or with an average
        return change_length(job, epochs, (*config.restarts, float(config.epochs)))
    return longer


def _lengthen(run_dir: Path, kept: Path, beside: list[Path], job: Job, longer: Job) -> None:
    """Keep the run as it is, bind its states to the longer one, and record that last."""
    unfinished = kept.with_name(f".{kept.name}.tmp")
    shutil.rmtree(unfinished, ignore_errors=True)
    for path in (run_dir, *beside):
        if (kept / path.name).exists():  # a kill came after its copy
            continue
        unfinished.mkdir(exist_ok=True)
        if path.is_dir():
            shutil.copytree(path, unfinished / path.name, copy_function=_copy)
        else:
            _copy(path, unfinished / path.name)
    if not kept.exists():
        unfinished.rename(kept)
    elif unfinished.exists():
        for path in unfinished.iterdir():
            path.rename(kept / path.name)
        unfinished.rmdir()
    for path in (*(run_dir / name for name in FINAL), *beside):
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    for folder in (checkpoint.FOLDER, checkpoint.TRAJECTORY, RunFolder.models_path):
        bind_states(run_dir / folder, longer.identity["digest"], job.identity["digest"])
    write_json(RunFolder(run_dir).config_path, read_json(RunFolder(run_dir).config_path) | describe(longer))


def _copy(source: str | Path, target: str | Path) -> None:
    """A copy; of states and models, which are replaced and never written to, a second name where the disk has them."""
    try:
        if not str(source).endswith(".safetensors"):
            raise OSError
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)
