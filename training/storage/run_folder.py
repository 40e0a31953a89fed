"""The folder of a run: its name, its lock, and the files that belong to it.

    results/<run_name>/stage1/             one seed
    results/<run_name>/seed-<s>/stage1/    with --seeds, one folder for each seed, and summary.json above them
"""

from __future__ import annotations

import contextlib
import itertools
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from decentralized.networks.model_files import complete_borrowers
from decentralized.storage.cleaned_files import list_unedited
from decentralized.storage.folder_reader import DERIVED, OVER_SEEDS, RunFolder
from decentralized.storage.run_files import read_json
from decentralized.training.core.run_identity import list_changed_settings
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import asks_graph
from decentralized.utils.config.defaults import is_default
from decentralized.utils.config.fields import marked
from decentralized.utils.config.from_record import IMPORTS, file_digests
from decentralized.utils.config.recipes import PUBLISHED
from decentralized.utils.config.skew_flags import REMEDIES
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.process.lock import locked
from decentralized.utils.process.progress import say
from decentralized.utils.user_code import short
from decentralized.workers.parallel import distributed

LONGEST_NAME = 100
# Their usual value is not the plain one that Config has.
NAMED_IF_CHANGED = (*REMEDIES, "worker_weights", "mirrored_weights")


def name_run(command: Config, named_if_changed: tuple[str, ...] = NAMED_IF_CHANGED) -> str:
    """Return ``--run_name``, or a name made of the main settings and of all others that are not at their defaults, so
    that different runs do not share a folder. An application is named after its training."""
    config = command.training()
    if config.run_name:
        return config.run_name
    kind = config.partition_kind
    skewed = {kind: f"{kind}{config.alpha:g}" for kind in ("dirichlet", "dirichlet_equal")}
    partition = {**skewed, "shards": f"shards{config.shards_per_worker}"}.get(kind, kind)
    algorithm = [config.protocol] * (config.protocol != "gossip") + [config.mode] * asks_graph(config)
    data = [format_name(config.dataset_name), Path(config.dataset_path).resolve().name if config.dataset_path else ""]
    main = [
        "-".join(filter(None, dict.fromkeys(data))),
        format_name(config.model),
        "-".join(map(format_name, algorithm)) + str(config.num_workers),
        partition,
    ]
    if config.recipe == PUBLISHED:  # which changes only the defaults that a name leaves out
        main.append(PUBLISHED)
    in_main = (*marked(Config, "named"), "option")
    settings = {name: value for name, value in list_changed_settings(config).items() if name not in named_if_changed}
    settings |= {name: getattr(config, name) for name in named_if_changed if not is_default(command, name)}
    others = [f"{name}{_format_setting(value)}" for name, value in settings.items() if name not in in_main]
    others += map(format_own_text, config.option)
    others += [f"{name}-{digest[:6]}" for name, digest in file_digests(config).items() if IMPORTS not in name]
    if len("_".join([*main, *others])) > LONGEST_NAME:
        others = [digest_json(others)[:8]]
    return "_".join([*main, *others, f"seed{config.seed}", *(["replay"] if config.config else [])])


def format_name(name: str) -> str:
    """Return a name as a part of a file name: those of libraries and of own code have colons."""
    return _format_setting(short(name)) if ":" in name else name


def format_own_text(text: str) -> str:
    """Return an option or the name of a method as a part of a file name. A digest stands for what that cannot hold."""
    plain = re.sub(r"[^\w.+=-]+|^[.-]", "_", text).encode()[:LONGEST_NAME].decode(errors="ignore")
    return text if plain == text else f"{plain.rstrip('_')}_{digest_json(text)[:6]}"


def _format_setting(value: Any) -> str:
    """Return a setting as a part of a file name."""
    if isinstance(value, list):
        return "-".join(map(_format_setting, value))
    text = f"{value:g}" if isinstance(value, float) else str(value)
    return re.sub(r"[^\w.+-]", "-", text)


def find_run_folder(config: Config) -> Path:
    """Return the folder of a run: what ``--results_dir`` and ``--run_name`` say."""
    return Path(config.results_dir) / name_run(config)


@contextlib.contextmanager
def lock_run_folder(folder: Path) -> Iterator[None]:
    """Lock the folder of a run for the duration of the block: of a pruned run that is pruned again, the one that holds
    them all. Rank 0 takes the lock, outside stage1/, which ``--overwrite`` deletes."""
    folder = RunFolder(folder).unpruned.path
    with contextlib.ExitStack() as held:
        distributed.run_on_rank_0(lambda: held.enter_context(locked(folder)))
        yield


def describe_progress(folder: Path) -> str:
    """Return what is stored of an interrupted run, and how it continues."""
    seeds = [RunFolder(folder), *RunFolder(folder).list_seeds()]
    runs = [stage for seed in seeds for stage in seed.list_stages() if stage.has_run]
    unfinished = [run for run in runs if not run.is_finished]
    if not runs:
        return "the training had not started: run the same command again"
    if not unfinished:
        return f"the training in {folder} was complete: continue from there with --resume"
    run = max(unfinished, key=lambda run: run.config_path.stat().st_mtime)  # the one that was being trained
    rounds = [int(file.name[6:14]) for file in run.checkpoints_path.glob("round-????????.*safetensors")]
    if not rounds:
        return f"{run} has no checkpoint yet: --resume restarts it"
    return f"--resume continues {run} from its last checkpoint, at round {max(rounds)}"


def delete_run(run_dir: Path, successor: str | None = None) -> None:
    """Delete the run in a folder and what was computed from it, or what is left of one that was killed before its first
    record. Other files stay. So do its prunings, which move aside if the digest of its ``successor`` differs."""
    if distributed.rank() == 0:
        if RunFolder(run_dir).has_run:
            if RunFolder(run_dir).is_stage1:
                complete_borrowers(run_dir)
                if successor and successor != read_digest(run_dir):
                    set_prunings_aside(run_dir.parent)
            shutil.rmtree(run_dir)
            for path in [*list_derived_files(run_dir), *list_summaries(run_dir)]:
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        folder = RunFolder(run_dir)
        for states in (folder.checkpoints_path, folder.trajectory_path, folder.models_path):
            shutil.rmtree(states, ignore_errors=True)
    distributed.barrier()


def read_digest(run_dir: Path) -> str | None:
    """Return the digest of the settings, data and shards of a run; None if its record lacks it or is damaged."""
    try:
        return read_json(RunFolder(run_dir).config_path)["identity"]["digest"]
    except (UsageError, KeyError, TypeError):
        return None


def set_prunings_aside(folder: Path) -> None:
    """Move the stages 2 of a run into a new folder, so that the next stage 1 can be pruned under their names."""
    stages = [stage.path for stage in RunFolder(folder).list_stages() if stage.is_stage2]
    if not stages:
        return
    aside = next(path for number in itertools.count(1) if not (path := folder / f"replaced-{number}").exists())
    aside.mkdir()
    for stage in stages:
        stage.rename(aside / stage.name)
    say(f"the prunings of the replaced run are kept in {aside}")


def list_derived_files(run_dir: Path) -> list[Path]:
    """Return what was computed from a stage 1 and lies beside it, except pruned runs."""
    if not RunFolder(run_dir).is_stage1:
        return []
    run = RunFolder(run_dir.parent)
    paths = [path for pattern in DERIVED for path in run.path.glob(pattern)]
    for table in (run.cleaned_path, run.label_table_path, run.score_table_path, run.worker_table_path):
        paths += list_unedited(table)
    return paths


def list_summaries(run_dir: Path) -> list[Path]:
    """Return what a stage 1 has in common with other seeds, and what it was before it got more epochs."""
    folder = run_dir.parent
    if not RunFolder(run_dir).is_stage1:
        return []
    paths = list(folder.glob("epochs-*"))
    if RunFolder(folder).is_seed:
        paths += [path for pattern in OVER_SEEDS for path in folder.parent.glob(pattern)]
        paths += list_unedited(RunFolder(folder.parent).score_table_path)
    return paths
