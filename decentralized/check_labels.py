"""Rank every labelled sample of a finished run by how likely its label is wrong, and estimate how many are.

    python -m decentralized check_labels results/NAME
    python -m decentralized check_labels results/NAME --check_with hf:facebook/dinov2-small    for photographs
    python main.py ... --corrections corrections.csv                       then train with your choices in the report
    python main_pruned.py --stage1_dir results/NAME --wrong_labels drop    or train again without the suspects

The ranking is written to results/NAME/label_check.csv, and the report shows its first samples. It covers training,
validation and test samples, and changes none of your files. A label is probably wrong if the suggested label differs
from it. The column probability is the model's probability for the given label (docs/manual/wrong-labels.md).
"""

from __future__ import annotations

from decentralized.commands import begin_command
from decentralized.utils.process.command import command, explain_interrupt, leave, use_one_thread

if __name__ == "__main__":
    begin_command("check_labels")  # answers --help and a mistyped flag, before the imports below load PyTorch
else:
    use_one_thread()

import argparse
from pathlib import Path
from typing import Any

from decentralized.data.tables.table_files import one_line
from decentralized.flag_check import read_label_flags
from decentralized.pruning.cleaned_run import count_suspects, retrain_cleaned
from decentralized.pruning.publishing import describe_loss_curves, describe_new_model, publish_report
from decentralized.pruning.removal_reasons import publish_checked_data
from decentralized.training.core.data_split import load_data
from decentralized.training.labels.earlier_corrections import tabulate_for_review
from decentralized.training.labels.label_check import check_task
from decentralized.training.labels.label_listing import describe_counts, format_cell
from decentralized.training.labels.label_results import write_results
from decentralized.training.labels.record_store import load_record
from decentralized.training.labels.refit.checked_judgement import can_refit
from decentralized.training.labels.sample_record import SampleRecord
from decentralized.training.scoring.stage1 import open_finished_run
from decentralized.training.storage.resolve import find_pruning_folder
from decentralized.training.storage.run_folder import lock_run_folder
from decentralized.training.train_alone import train_baselines
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.stored import sentences
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.sentences import DRAWING, align_columns
from decentralized.utils.stored.stage_folders import seeds_or_stage
from decentralized.utils.user_code import allow_all, is_own

PASSED_ON = ("dataset_path", "check_with", "checked_labels", "device")  # flags that main_pruned.py has too
LONGEST_CELL = 48  # letters in the terminal


@command
def main(argv: list[str]) -> None:
    """Check the labels of a run, or of each of its seeds."""
    asked = read_label_flags(argv, __doc__)
    allow_all(asked.code)
    stages = seeds_or_stage(asked.run)
    if unfinished := [stage for stage in stages if not RunFolder(stage).is_finished]:
        raise UsageError(f"the run {unfinished[0]} has not ended: finish it with its command and --resume.")
    with explain_interrupt("the run is unchanged: run the same command again"):
        for stage in stages:
            if len(stages) > 1:
                print(f"{stage.parent.name}:")
            check_stage(stage, asked)


def check_stage(stage: Path, asked: argparse.Namespace) -> None:
    """Check one training, print the result, and write the report."""
    given = {name: value for name in PASSED_ON if (value := getattr(asked, name, None))}
    config = make_config(PruningConfig, {"stage1_dir": str(stage), "quiet": asked.quiet, **given})
    with lock_run_folder(find_pruning_folder(config)):
        run = open_finished_run(config)
        check = load_record(run)
        if asked.plots and not asked.quiet:
            say(DRAWING)
        publish_check(check, asked.plots, asked.show)
        for line in publish_checked_data(run, check):
            print(line)
        folder = check.run.folder
        if asked.plots:
            publish_report(folder, stage)
    if check.judgement.is_wrong_m.any():
        print("to correct them: review them in the report or edit label_check.csv, then train with --corrections FILE")
    if count_suspects(check):
        again = {"stage1_dir": folder if RunFolder(stage).is_stage1 else stage, **given}
        again |= {name: value for name, value in vars(config).items() if is_own(value)}
        flags = " ".join(f"--{name} {quote_word(value)}" for name, value in again.items() if value)
        if can_refit(run.job):
            print(f"to train again with the corrected labels: python main_pruned.py {flags} --wrong_labels relabel")
        else:
            print(f"to train again without them: python main_pruned.py {flags} --wrong_labels drop (or relabel)")


def clean_labels(config: PruningConfig, action: str) -> dict[str, Any]:
    """Do what ``main_pruned.py --wrong_labels`` asks for with one seed. Return the comparison under its name."""
    check_task(load_data(config).task)
    stage1, results = open_finished_run(config), {}
    if config.compare_alone:
        train_baselines(config, stage1.summary, [stage1.run_dir])
    check = load_record(stage1)
    publish_check(check, config.plots)
    is_needed = RunFolder(stage1.folder).is_seed  # a comparison over seeds needs every seed
    if count_suspects(check) or is_needed or (action == "relabel" and can_refit(stage1.job)):
        results["comparison"] = retrain_cleaned(stage1, check, action)
        print(sentences.describe_comparison(results["comparison"]))
        print(describe_new_model(stage1, results["comparison"]))
    else:
        print("no training label is called wrong, so there is nothing to train again")
        print(f"model: {stage1.run_dir}")
    for line in publish_checked_data(stage1, check):
        print(line)
    if config.plots:
        from decentralized.visualization.plots.figures import plot_folder, update_plots

        if not config.quiet:
            say(sentences.DRAWING)
        update_plots(stage1.run_dir)
        folder = RunFolder(stage1.folder)
        name = results["comparison"]["runs"]["stage2"][0].removeprefix("stage2_") if results else action
        if results:
            update_plots(folder.locate_stage2(name))
        plot_folder(folder, stage1.run_dir, [folder.last_comparison_path, folder.locate_comparison(name)])
        if results:
            print(describe_loss_curves(stage1.folder, has_plots=True))
        publish_report(stage1.folder, stage1.run_dir)
    else:
        print(f"results: {stage1.folder}{sentences.describe_old_report(stage1.folder)}")
    return results


def publish_check(check: SampleRecord, has_plots: bool, shown: int = 0) -> None:
    """Write the results of a check, and print the verdict and so many samples."""
    table = tabulate_for_review(check)
    record = write_results(check, table, has_plots, has_review=True)
    print("\n".join(record["lines"]))
    if check.harm:
        print("; ".join(describe_counts(check, sorted(check.harm))))
    if shown:
        ranked = table.head(min(shown, len(check.ids_m))).drop(columns=["original", "leave_out"], errors="ignore")
        print(f"\n{format_rows(ranked.to_dict('records'))}\n")
    print(f"all samples: {RunFolder(check.run.folder).label_table_path}")


def format_rows(rows: list[dict[Any, Any]]) -> str:
    """Return rows of the ranking in columns."""
    def shorten(value: Any) -> str:
        text = one_line(format_cell(value, is_short=True))
        return text if len(text) <= LONGEST_CELL else f"…{text[1 - LONGEST_CELL :]}"

    cells = [list(rows[0])]
    cells += [list(map(shorten, (row | {"probability": f"{row['probability']:.2g}"}).values())) for row in rows]
    return align_columns(cells, is_left=True)


if __name__ == "__main__":
    leave(main())
