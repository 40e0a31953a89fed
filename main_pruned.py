# This script runs the two stages. Read next: utils/influence.py, which scores. The text below is also its --help.
"""Train N workers without a server (stage 1), score each training sample, prune, retrain (stage 2) and compare. A
sample with a positive score lowers the expected error on the validation samples, or their loss if they have no classes.

    python main_pruned.py --pruning_algorithm if --train_ratio auto  remove what harms
    python main_pruned.py --pruning_algorithm if dice delete         compare methods; --list prints a job array
    python main_pruned.py --wrong_labels relabel                     correct wrong labels
    python main_pruned.py --audit                                    test the scores
    python -m visualization.plot_utils results/NAME --loss           plot the saved loss curves

Stage 1 has the defaults of main.py, so a finished run of main.py with the same flags is pruned as it is.
"""

from __future__ import annotations

from decentralized.commands import begin_command
from decentralized.utils.process.command import command, leave, use_one_thread

if __name__ == "__main__":
    begin_command("prune")  # answers --help and a mistyped flag, before the imports below load PyTorch
else:
    use_one_thread()

from typing import Any

from decentralized.experiments.several_values import is_experiment
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.pruning.choosing.ratio_choice import choose_ratio
from decentralized.pruning.jobs.correcting import clean_labels
from decentralized.pruning.jobs.dropped_workers import drop_workers
from decentralized.pruning.jobs.inspections import check_command, inspect_stage1, introduce_training
from decentralized.pruning.jobs.publishing import publish_run
from decentralized.pruning.jobs.scoring_only import print_stage1
from decentralized.pruning.jobs.seed_loop import run_seeds
from decentralized.pruning.retraining import train_and_compare
from decentralized.pruning.stage2.stage2_record import Origin, Stage2
from decentralized.scoring.audit import print_flipped_labels
from decentralized.scoring.method_limits import needs_training
from decentralized.scoring.score_cache import load_pruning_scores
from decentralized.scoring.stage1 import open_stage1, run_stage1
from decentralized.storage.stopwatch import time_command
from decentralized.utils.config.parser import make_parser, read_flags
from decentralized.utils.config.pruning_flags import PruningConfig


@command
def main(argv: list[str]) -> int:
    """Run the command ``python main_pruned.py`` with the flags in ``argv``."""
    if is_experiment(argv, PruningConfig):
        from decentralized.experiments.pruning_grid import run_experiment

        with time_command(None, is_quiet="--quiet" in argv):
            return run_experiment(make_parser(PruningConfig, __doc__).spell_flags(argv))
    run_seeds(read_flags(PruningConfig, argv, __doc__), run)
    return 0


def run(config: PruningConfig) -> dict[str, Any]:
    """Run the experiment with one seed. Return the records of its comparison and its audit, by name."""
    if config.stage == 1:
        print_stage1(config, run_stage1(config))
        return {}
    if config.wrong_labels:
        return clean_labels(config, config.wrong_labels)
    check_command(config)

    # 1. Stage 1: train on all samples, or open that run if it is finished.
    stage1 = open_stage1(config, introduce_training, is_replayed=needs_training(config))
    results = inspect_stage1(stage1)  # --audit, --edges and --explain
    if config.drop_workers:
        results |= drop_workers(stage1)
    if method := config.prunes_by:  # --pruning_algorithm, by default if
        share, tried_shares = choose_ratio(stage1, method) if config.chooses else (config.train_ratio, None)

        # 2. Score each training sample (utils/influence.py). The scores are also stored.
        scores_n = load_pruning_scores(stage1, method) if method != "noprune" and share != 1 else None

        # 3. Remove harmful samples, then wrong labels, then the least useful ones (pruning/rules/triage.py).
        kept_ids = select_kept_samples(stage1, method, share, scores_n)

        # 4. Stage 2 trains on the kept samples: anew, or with --stage2_from stage1 briefly from that model.
        stage2 = Stage2(Origin(method, share), kept_ids)

        # 5. Train it and its controls, and compare them with stage 1 on the test samples (pruning/retraining.py).
        reuse = bool(results or tried_shares)  # a command with further jobs may be repeated
        results["comparison"] = train_and_compare(stage1, stage2, reuse, tried_shares=tried_shares)

    # 6. Print the result. Draw the losses of both stages (visualization/plot_utils.py), and the other figures.
    results |= print_flipped_labels(stage1)
    publish_run(stage1, results)
    return results

if __name__ == "__main__":
    leave(main())
