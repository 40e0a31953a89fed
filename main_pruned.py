# This script runs the two stages. Read next: utils/influence.py, which scores. The text below is also its --help.
"""Train N workers without a server (stage 1), score each training sample, keep a share of the samples, retrain (stage
2) and compare. A positive score means that the sample lowers the expected error on the validation samples, or their
loss for data without classes.

    python main_pruned.py --pruning_algorithm if --train_ratio auto  remove what harms
    python main_pruned.py --pruning_algorithm if dice delete         compare methods
    python main_pruned.py --wrong_labels drop                        drop wrong labels
    python main_pruned.py --audit                                    test the scores
    python -m visualization.plot_utils results/NAME                  plot the saved loss curves

For images the defaults are --model cnn_smooth_stem --batch_size 8 --lr 0.004 --wd 0.02 --epochs 20, which make scores
reliable. None of them applies if you set the network, the length or a setting of the optimizer, or if you prune a
finished run of main.py with the same flags.
"""

from __future__ import annotations

from decentralized.commands import begin_command
from decentralized.utils.process.command import command, explain_interrupt, leave, use_one_thread

if __name__ == "__main__":
    begin_command("prune")  # answers --help and a mistyped flag, before the imports below load PyTorch
else:
    use_one_thread()

from functools import partial
from pathlib import Path
from typing import Any

from decentralized.check_labels import clean_labels, publish_report
from decentralized.pruning.across_seeds import SUMMARIES, summarize_comparisons
from decentralized.pruning.inspections import check_command, has_advice, inspect_stage1
from decentralized.pruning.kept_samples import select_kept_samples
from decentralized.pruning.prune import plan_stage2, train_controls, write_node_view
from decentralized.pruning.pruning_figures import describe_loss_curves, draw, print_figures
from decentralized.pruning.ratio_choice import choose_ratio
from decentralized.pruning.score_table import write_score_table
from decentralized.pruning.scoring_only import configure_command, join_scores, print_stage1, score_seed
from decentralized.pruning.small_share import needs_small_share, prune_to_small_share
from decentralized.pruning.stage2_run import train_stage2
from decentralized.pruning.stage_comparison import compare_stages
from decentralized.training.grid import has_several_values
from decentralized.training.runner import each_seed
from decentralized.training.scoring.audit import print_flipped_labels
from decentralized.training.scoring.reliability import introduce_pruning
from decentralized.training.scoring.stage1 import Stage1, load_pruning_scores, open_stage1, run_stage1
from decentralized.training.storage.resolve import find_pruning_folder, resolve_command
from decentralized.training.storage.run_folder import describe_progress, lock_run_folder
from decentralized.utils.config.parser import make_parser, read_flags
from decentralized.utils.config.pruning_flags import PruningCommand, PruningConfig
from decentralized.utils.process.pending_results import run_each
from decentralized.utils.process.progress import within
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.sentences import announce_drawing, describe_comparison, describe_old_report


@command
def main(argv: list[str]) -> int:
    """Run the command ``python main_pruned.py`` with the flags in ``argv``."""
    if has_several_values(argv, PruningCommand):
        from decentralized.pruning.experiment.pruning_grid import run_experiment

        return run_experiment(make_parser(PruningCommand, __doc__).spell_flags(argv))
    user_flags = read_flags(PruningCommand, argv, __doc__)
    requested, methods = configure_command(user_flags)
    config = resolve_command(requested, user_flags)
    folder = find_pruning_folder(config)
    prune_seed = partial(run, has_small_share=needs_small_share(config, user_flags))
    with lock_run_folder(folder), explain_interrupt(lambda: describe_progress(folder)):
        results = run_each(partial(score_seed, methods=methods) if methods else prune_seed, each_seed(config))
        if len(results) > 1:
            if methods or (config.stage == 2 and (config.prunes_by or config.sweep)):
                join_scores(folder, config)
            summarize(folder, results, config.plots)
    return 0


def run(config: PruningConfig, has_small_share: bool = False) -> dict[str, Any]:
    """Run the experiment with one seed. Return the records of its comparison, audit and sweep, by name."""
    if config.stage == 1:
        print_stage1(config, run_stage1(config))
        return {}
    if config.wrong_labels:
        return clean_labels(config, config.wrong_labels)
    check_command(config)

    # 1. Stage 1: train on all samples, or open that run if it is finished.
    stage1 = open_stage1(config, introduce_pruning)
    results = inspect_stage1(stage1)  # --audit, --sweep, --edges and --explain
    run_dir = None
    if method := config.prunes_by:  # --pruning_algorithm, by default cascade
        ratio, tried_shares = choose_ratio(stage1, method) if config.chooses else (config.train_ratio, None)

        # 2. Score each training sample (utils/influence.py). The scores are also stored.
        scores_n = load_pruning_scores(stage1, method) if method != "noprune" and ratio != 1 else None
        random_control, equal_steps = train_controls(stage1, method, ratio)  # as many samples, kept at random

        with within("stage 2"):
            # 3. Remove harmful samples, then wrong labels, then redundant samples (pruning/rules/triage.py).
            kept_ids = select_kept_samples(stage1, method, ratio, scores_n)

            # 4. Stage 2: train anew on the kept samples, from the same initial weights and for as many steps.
            run_dir, pruning, files = plan_stage2(stage1, method, ratio, kept_ids)
            stage2 = train_stage2(stage1, run_dir, pruning, files, reuse=bool(results or tried_shares))
        write_score_table(stage1)
        if has_small_share:
            results |= prune_to_small_share(stage1, method)

        # 5. Compare stage 2 with stage 1 and with the controls, on the test samples.
        name = pruning["algorithm"]
        results["comparison"] = compare_stages(stage1, name, ratio, stage2, random_control, tried_shares, equal_steps)
        if method != "noprune":
            write_node_view(stage1, method)
    results |= print_flipped_labels(stage1)

    # 6. Print the result. Draw the losses of both stages (visualization/plot_utils.py), and the other figures.
    if config.plots:
        announce_drawing(config.quiet)
    if "comparison" in results:
        print(describe_comparison(results["comparison"], has_advice(stage1), results.get("small_share")))
    if config.plots:
        draw(stage1, results, method, run_dir)
        if has_advice(stage1):
            print_figures(stage1.folder, results)
    publish_results(stage1)
    return results


def publish_results(stage1: Stage1) -> None:
    """Write the report, and print where the scores and the figures are."""
    config = stage1.config
    if has_advice(stage1) and (config.prunes_by or config.sweep):
        print(f"scores: {RunFolder(stage1.folder).locate_score_table()}")
        print(describe_loss_curves(stage1.folder, config.plots))
    if config.plots:
        publish_report(stage1.folder, stage1.run_dir)
    else:
        print(f"results: {stage1.folder}{describe_old_report(stage1.folder)}")


def summarize(folder: Path, results: list[dict[str, Any]], plots: bool) -> None:
    """Write and print the summaries of several seeds, in the folder above them."""
    for name in [name for name in SUMMARIES if name != "comparison" and all(name in one for one in results)]:
        print(SUMMARIES[name](folder, [one[name] for one in results]))
    if all("comparison" in one for one in results):
        smaller = [one["small_share"] for one in results if "small_share" in one]
        print(summarize_comparisons(folder, [one["comparison"] for one in results], smaller))
    if plots:
        from decentralized.visualization.plots.figures import plot_folder

        plot_folder(folder)
        print_figures(folder, results[0])
    if "comparison" in results[0] or "sweep" in results[0]:
        print(describe_loss_curves(folder, plots))
    if plots:
        from decentralized.visualization.report import write_report

        print(f"report: {write_report(folder)}")
    else:
        print(f"results: {folder}{describe_old_report(folder)}")


if __name__ == "__main__":
    leave(main())
