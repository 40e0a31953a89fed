"""Train N workers without a server: each runs SGD on its own data and averages its parameters with its neighbours.

    python main.py                                        digits, 8 workers on a ring, Dirichlet 0.8
    python main.py --mode exponential --num_workers 16    another graph
    python main.py --no-dirichlet                         IID shards
    python main.py --mode ring all --alpha 0.1 1          several values: all combinations, compared
    torchrun --nproc-per-node 2 main.py ...               the same run in several processes
    python main.py --dataset_name cifar10 --download --model resnet18 --num_workers 16 --epochs 30

The run folder, results/NAME, contains an HTML report, the configuration, metrics, checkpoints and the model.
"""

from __future__ import annotations

import dataclasses
from pathlib import Path
from typing import TYPE_CHECKING, Any

from decentralized.utils.process.command import command, explain_interrupt
from decentralized.utils.stored.folder_reader import RunFolder

if TYPE_CHECKING:
    from decentralized.utils.config import Config

OF_PRUNING = ("pruning_algorithm", "train_ratio", "stage")  # flags with which this command is main_pruned.py


@command
def main(argv: list[str]) -> int:
    """Run the command ``python main.py`` with the flags in ``argv``."""
    from decentralized.training.grid import has_several_values
    from decentralized.utils.config import Config
    from decentralized.utils.config.parser import make_config, read_flags

    if any(word.startswith("--") and word[2:].partition("=")[0].replace("-", "_") in OF_PRUNING for word in argv):
        from decentralized import main_pruned

        return main_pruned.main(argv)
    if has_several_values(argv, Config):
        from decentralized.training.grid_plan import train_experiment

        return train_experiment(argv)
    given = read_flags(Config, argv, __doc__)
    config = make_config(Config, given)  # bad flags are refused before PyTorch loads
    from decentralized.training.runner import check_same_command, train_seeds
    from decentralized.training.setup.execution import find_device
    from decentralized.training.storage.resolve import resolve_config
    from decentralized.training.storage.run_folder import describe_progress, find_run_folder, lock_run_folder, name_run
    from decentralized.training.train_alone import train_baselines
    from decentralized.workers.parallel import distributed

    config = resolve_config(config, given)
    distributed.join(find_device(config.device))
    lead = distributed.rank() == 0
    if distributed.started():
        check_same_command(config)  # but each may have its data elsewhere, so the first one names the folder
        config = dataclasses.replace(config, run_name=distributed.share_json(name_run(config)))
    folder = find_run_folder(config)
    with lock_run_folder(folder), explain_interrupt(lambda: describe_progress(folder)):
        summary, run_dirs = train_seeds(config)
        train_baselines(config, summary, run_dirs)
        distributed.leave()
        if lead and config.plots:
            from decentralized.utils.stored.sentences import announce_drawing
            from decentralized.visualization.report import draw_run

            announce_drawing(config.quiet)
            draw_run(run_dirs, folder)
    if lead:
        report(config, summary, folder)
    return 0


def report(config: Config, summary: dict[str, Any], folder: Path) -> None:
    """Print the result of a run, its length, and where its report is."""
    from decentralized.training.train_alone import read_baseline
    from decentralized.utils.stored import sentences
    from decentralized.utils.stored.owner_results import describe_owners, read_gains
    from decentralized.utils.stored.run_result import Result
    from decentralized.visualization.reading.own_table import compare_own_models, describe_own_table

    result, run = Result.of(summary), RunFolder(folder)
    seeds = run.locate_seeds(config.seed, config.seeds)
    own_table = compare_own_models([seed.stage1 for seed in seeds])
    gains = None if own_table else read_gains(seeds)
    lines = [sentences.describe_result(result), describe_owners(gains) if gains else ""]
    lines.append(sentences.describe_workers(result, None if gains else read_baseline(folder)))
    if summary.get("is_guessing") and not result.is_constant:  # which has a warning of its own
        lines.append(sentences.describe_guessing(summary, config.to_json()))
    if own_table:
        lines.append(describe_own_table(own_table))
    if config.protocol == "gossip" and config.recipe is None and not config.final_average:
        lines.append(sentences.advise_on_workers(result))
    if compared := sentences.compare_forecasts(result):
        lines.append(compared[0])
    if result.privacy:
        lines.append(sentences.describe_privacy(result.privacy))
    lines.append(f"{sentences.describe_length(result)}; {folder}")
    lines.append(f"report: {RunFolder(folder).report_path}" if config.plots else "")
    print("\n".join(filter(None, lines)))
