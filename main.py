# This script trains. Read next: utils/args.py, which has its flags. The text below is also its --help.
"""Train N workers without a server: each runs SGD on its own data and averages its parameters with its neighbours.

    python main.py                                        digits, 8 workers on a ring, Dirichlet 0.8
    python main.py --mode exponential --num_workers 16    another graph
    python main.py --no-dirichlet                         IID shards
    python main.py --mode ring all --alpha 0.1 1          several values: all combinations, compared
    python main.py --mode ring all --seeds 3 --list       print a command for each run, for a job array
    torchrun --nproc-per-node 2 main.py ...               the same run in several processes
    python main.py --dataset_name cifar10 --download --model resnet18 --num_workers 16 --epochs 30
    python -m visualization.plot_utils results/NAME --loss    plot the saved loss curves again

The run folder, results/NAME, contains an HTML report, the configuration, metrics, checkpoints and the model.
"""

from __future__ import annotations

from decentralized.commands import begin_command, load_command
from decentralized.utils.process.command import command, explain_interrupt, leave, use_one_thread

if __name__ == "__main__":
    begin_command("train")  # answers --help and a mistyped flag, before the imports below load PyTorch
else:
    use_one_thread()

import dataclasses
from pathlib import Path
from typing import Any

from decentralized.experiments.several_values import is_experiment
from decentralized.flag_check import has_pruning_flag
from decentralized.storage import sentences
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.owner_results import OwnerGains
from decentralized.storage.run_result import Result
from decentralized.storage.stopwatch import time_command
from decentralized.training.runner import check_same_command, train_seeds
from decentralized.training.setup.execution import find_device
from decentralized.training.storage.resolve import resolve_config
from decentralized.training.storage.run_folder import describe_progress, find_run_folder, lock_run_folder, name_run
from decentralized.training.train_alone import read_baseline, train_baselines, wants_baseline
from decentralized.utils.args import Config
from decentralized.utils.config.algorithm_flags import is_robust
from decentralized.utils.config.parser import make_config, read_flags
from decentralized.visualization.reading.alone_comparison import choose_comparison, describe_alone_comparison
from decentralized.workers.parallel import distributed


@command
def main(argv: list[str]) -> int:
    """Run the command ``python main.py`` with the flags in ``argv``."""
    # 1. Parse.
    if has_pruning_flag(argv):
        return load_command("prune")(argv)
    if is_experiment(argv, Config):
        from decentralized.experiments.training_grid import run_grid

        with time_command(None, is_quiet="--quiet" in argv):
            return run_grid(argv, "python main.py")
    user_flags = read_flags(Config, argv, __doc__)
    config = make_config(Config, user_flags)

    config = join_processes(resolve_config(config, user_flags))
    is_lead = distributed.rank() == 0
    folder = find_run_folder(config)
    with time_command(folder if is_lead else None, describe_plan(config), config.quiet or not is_lead):
        with lock_run_folder(folder), explain_interrupt(lambda: describe_progress(folder)):
            # 2. Train. Each seed loads the data (data/dataset_loader.py), cuts the shards (utils/dirichlet.py), and
            # runs the workers (workers/worker_vision.py) through the loop of training/trainer.py.
            summary, run_dirs = train_seeds(config)
            if is_lead:
                report_result(config, summary)
            train_baselines(config, summary, run_dirs)  # each worker alone, for comparison
            distributed.leave()

            # 3. Draw.
            if is_lead and config.plots:
                from decentralized.visualization.report import draw_run

                sentences.announce_drawing(config.quiet)
                draw_run(run_dirs, folder)

        # 4. Print the rest.
        if is_lead:
            report(config, summary, folder)
    return 0


def join_processes(config: Config) -> Config:
    """Connect the processes of ``torchrun``, if there are several, and return the configuration with their folder."""
    distributed.join(find_device(config.device))
    if not distributed.started():
        return config
    check_same_command(config)  # but each may have its data elsewhere, so the first one names the folder
    return dataclasses.replace(config, run_name=distributed.share_json(name_run(config)))


def describe_plan(config: Config) -> str:
    """Return which trainings the command makes."""
    trainings = [sentences.FIRST_TRAINING]
    if wants_baseline(config):
        condition = "" if config.compare_alone else ", unless that takes long"
        trainings.append(f"train each worker alone as a baseline{condition} (--no-compare_alone skips it)")
    return sentences.describe_trainings(trainings, config.seeds, config.resume)


def report_result(config: Config, summary: dict[str, Any]) -> None:
    """Print the test result of a run, and whether that is mere guessing."""
    result = Result.of(summary)
    lines = [sentences.describe_result(result, has_one_worker=config.num_workers == 1)]
    if summary.get("is_guessing") and not result.is_constant:  # which has a warning of its own
        lines.append(sentences.describe_guessing(summary, config.to_json()))
    print("\n".join(lines), flush=True)


def report(config: Config, summary: dict[str, Any], folder: Path) -> None:
    """Print the comparisons of a run, its length, and where its figure and its report are."""
    result = Result.of(summary)
    seeds = RunFolder(folder).locate_seeds(config.seed, config.seeds)
    comparison = choose_comparison([seed.stage1 for seed in seeds])
    if isinstance(comparison, OwnerGains):  # its table has the baseline
        lines = [describe_alone_comparison(comparison), sentences.describe_workers(result, None)]
    else:
        lines = [sentences.describe_workers(result, read_baseline(folder)), describe_alone_comparison(comparison)]
    if config.protocol == "gossip" and config.recipe != "skewed" and not (config.final_average or is_robust(config)):
        lines.append(sentences.advise_on_workers(result))
    if compared := sentences.compare_forecasts(result):
        lines.append(compared[0])
    if result.privacy:
        lines.append(sentences.describe_privacy(result.privacy))
    lines.append(f"{sentences.describe_length(result)}; {folder}")
    if config.plots:
        figure = folder / "seeds.png" if config.seeds > 1 else seeds[0].stage1.path / "plots" / "training.png"
        if figure.is_file():
            lines.append(f"loss curves: {figure}")
        lines.append(f"report: {RunFolder(folder).report_path}")
    print("\n".join(filter(None, lines)))


if __name__ == "__main__":
    leave(main())
