"""Train N workers without a server (stage 1), score each training sample by its effect on the trained models, keep
a share of the samples, retrain (stage 2) and compare. An audit checks the scores against actual retraining.

    python main_pruned.py --train_ratio 0.2             keep 20 % of the samples, retrain, compare
    python main_pruned.py --pruning_algorithm if dice   several values: one table and one figure
    python main_pruned.py --wrong_labels drop           retrain without the labels that seem wrong (or: relabel)
    python main_pruned.py --audit                       compare the scoring methods with retraining
    python main_pruned.py --smoothness                  will scores be reliable here?
    python main_pruned.py --sweep 0.9 0.8 0.6 0.4 0.2   accuracy for several shares and methods
    python main_pruned.py --edges                       which edges of the graph helped, and when?
    python main_pruned.py --explain wrong               which samples caused wrong predictions?

A positive score means that the sample helps: it lowers the expected error on the validation samples, or their loss for
data without classes (--objective). The flags of main.py configure stage 1. For images the defaults are --model
cnn_smooth_stem --batch_size 8 --lr 0.004 --wd 0.02 --epochs 20, which make scores reliable. These defaults do not apply
if you set the network, the optimizer or the number of epochs, or if you prune a finished run of main.py with the same
flags.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from decentralized.pruning_figures import describe_loss_curves, draw
from decentralized.scoring_only import configure_command, join_scores, print_stage1, score_seed
from decentralized.utils.process.command import command, explain_interrupt
from decentralized.utils.stored.folder_reader import RunFolder

if TYPE_CHECKING:
    from decentralized.utils.config.pruning_flags import PruningConfig


@command
def main(argv: list[str]) -> int:
    """Run the command ``python main_pruned.py`` with the flags in ``argv``."""
    from decentralized.training.grid import has_several_values
    from decentralized.utils.config.parser import make_parser, read_flags
    from decentralized.utils.config.pruning_flags import PruningCommand
    from decentralized.utils.process.pending_results import run_each

    if has_several_values(argv, PruningCommand):
        from decentralized.pruning_grid import run_experiment

        return run_experiment(make_parser(PruningCommand, __doc__).spell_flags(argv))
    given = read_flags(PruningCommand, argv, __doc__)
    config, methods = configure_command(given)  # bad flags are refused before PyTorch loads
    from decentralized.training.runner import each_seed
    from decentralized.training.scoring.stage1 import find_pruning_folder, resolve_command
    from decentralized.training.storage.run_folder import describe_progress, lock_run_folder

    config = resolve_command(config, given)
    folder = find_pruning_folder(config)
    with lock_run_folder(folder), explain_interrupt(lambda: describe_progress(folder)):
        results = run_each(partial(score_seed, methods=methods) if methods else run, each_seed(config))
        if len(results) > 1:
            if methods or (config.stage == 2 and (config.prunes_by or config.sweep)):
                join_scores(folder, config)
            summarize(folder, results, config.plots)
    return 0


def run(config: PruningConfig) -> dict[str, Any]:
    """Do all that the flags ask for with one seed. Return what its audit.json, sweep.json and comparison.json hold, by
    name."""
    from decentralized.training.scoring import audit, edges, explain, reliability
    from decentralized.training.scoring.stage1 import open_stage1, run_stage1
    from decentralized.training.stage2 import prune, ratio_choice
    from decentralized.training.train_alone import train_baselines
    from decentralized.utils.stored import sentences
    from decentralized.utils.stored.owner_results import describe_owners, read_gains
    from decentralized.utils.stored.run_result import Result
    from decentralized.visualization.reading.own_table import compare_own_models, describe_own_table

    if config.stage == 1:
        print_stage1(config, run_stage1(config))
        return {}
    if config.wrong_labels:
        from decentralized.check_labels import clean_labels

        return clean_labels(config, config.wrong_labels)
    prune.check_stage2(config)
    explain.check_queries(config.explain)
    stage1, results = open_stage1(config, reliability.introduce_pruning), {}
    reliability.introduce_stage1(stage1)
    prune.check_ratios(stage1)
    if config.compare_alone:
        train_baselines(config, stage1.summary, [stage1.run_dir])
        if own_table := compare_own_models([RunFolder(stage1.run_dir)]):
            print(describe_own_table(own_table))
        elif gains := read_gains([RunFolder(stage1.folder)]):
            print(describe_owners(gains))
    if config.audit:
        results["audit"] = audit.audit(stage1)
        print(sentences.describe_audit(results["audit"]))
    elif config.smoothness:
        print(sentences.describe_metasmoothness(reliability.measure_smoothness(stage1)))
    reliability.warn_of_unreliable_scores(stage1)
    has_advice = bool(config.stage1_dir) or not RunFolder(stage1.folder).is_seed  # seeds get it in their summary
    if config.sweep:
        results["sweep"] = prune.sweep(stage1)
        print(sentences.describe_sweep(results["sweep"], has_advice))
    if config.edges:
        found, _ = edges.load_edges(stage1)
        owners = Result.of(stage1.summary).worker_names
        print(sentences.describe_edge_scores(found.helped_TE.sum(0), found.sender_E, found.receiver_E, owners))
    if config.explain:
        queries = explain.find_queries(stage1, config.explain)
        record = explain.explain(stage1, queries)
        print(explain.summarize_explanations(record, stage1))
        if config.plots:
            from decentralized.visualization.plots.explanations import plot_explanations

            plot_explanations(record, *queries.prepare_plot(stage1.job), stage1.folder / "explain.png")
    method, run_dir = config.prunes_by, None
    if method:
        ratio, shares = ratio_choice.choose_ratio(stage1, method) if config.chooses else (config.train_ratio, None)
        record = results["comparison"] = prune.prune(stage1, method, ratio, bool(results or shares), shares)
        run_dir = stage1.folder / record["runs"]["stage2"][0]
        if method != "noprune":
            prune.write_node_view(stage1, method)
        print(sentences.describe_comparison(record, has_advice))
    results |= audit.print_flipped_labels(stage1)
    if config.plots:
        sentences.announce_drawing(config.quiet)
        draw(stage1, results, method, run_dir)
    if has_advice and (method or config.sweep):
        print(f"scores: {RunFolder(stage1.folder).locate_score_table()}")
        print(describe_loss_curves(stage1.folder, config.plots))
    if config.plots:
        from decentralized.check_labels import publish_report

        publish_report(stage1.folder, stage1.run_dir)
    else:
        print(f"results: {stage1.folder}{sentences.describe_old_report(stage1.folder)}")
    return results


def summarize(folder: Path, results: list[dict[str, Any]], plots: bool) -> None:
    """Write and print the summaries of several seeds, in the folder above them."""
    from decentralized.training.stage2.across_seeds import SUMMARIES
    from decentralized.utils.stored.sentences import describe_old_report

    for name in [name for name in SUMMARIES if all(name in one for one in results)]:
        print(SUMMARIES[name](folder, [one[name] for one in results]))
    if plots:
        from decentralized.visualization.plots.figures import plot_folder

        plot_folder(folder)
    if "comparison" in results[0] or "sweep" in results[0]:
        print(describe_loss_curves(folder, plots))
    if plots:
        from decentralized.visualization.report import write_report

        print(f"report: {write_report(folder)}")
    else:
        print(f"results: {folder}{describe_old_report(folder)}")
