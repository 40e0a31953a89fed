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

from decentralized.flag_check import read_label_flags
from decentralized.labels.checked_samples import can_refit
from decentralized.labels.record_store import load_record
from decentralized.pruning.jobs.cleaned_run import count_suspects
from decentralized.pruning.jobs.correcting import publish_check
from decentralized.pruning.jobs.publishing import publish_report
from decentralized.pruning.outputs.removal_reasons import publish_checked_data
from decentralized.scoring.stage1 import open_finished_run
from decentralized.storage.cleaned_files import find_latest
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.sentences import DRAWING
from decentralized.storage.stage_folders import seeds_or_stage
from decentralized.training.storage.resolve import find_pruning_folder
from decentralized.training.storage.run_folder import lock_run_folder
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.user_code import allow_all, is_own

PASSED_ON = ("dataset_path", "check_with", "checked_labels", "device")  # flags that main_pruned.py has too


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
        table = find_latest(RunFolder(folder).label_table_path).name
        print(f"to correct them: review them in the report or edit {table}, then train with --corrections FILE")
    if count_suspects(check):
        again = {"stage1_dir": folder if RunFolder(stage).is_stage1 else stage, **given}
        again |= {name: value for name, value in vars(config).items() if is_own(value)}
        flags = " ".join(f"--{name} {quote_word(value)}" for name, value in again.items() if value)
        if can_refit(check.run.job):
            print(f"to train again with the corrected labels: python main_pruned.py {flags} --wrong_labels relabel")
        else:
            print(f"to train again without them: python main_pruned.py {flags} --wrong_labels drop (or relabel)")
    if check.judge:
        from decentralized.extras.judge.judge_advice import advise_judge_network

        for line in advise_judge_network(run, check):
            print(line)

if __name__ == "__main__":
    leave(main())
