"""``main_pruned.py --wrong_labels``: check the labels, train again, and print the result."""

from __future__ import annotations

from typing import Any

from decentralized.labels.checked_samples import can_refit
from decentralized.labels.earlier_corrections import tabulate_for_review
from decentralized.labels.label_check import check_task
from decentralized.labels.label_listing import describe_counts, format_cell
from decentralized.labels.label_results import write_results
from decentralized.labels.record_store import load_record
from decentralized.labels.sample_record import SampleRecord
from decentralized.pruning.jobs.cleaned_run import count_suspects, retrain_cleaned
from decentralized.pruning.jobs.publishing import publish_run
from decentralized.pruning.outputs.removal_reasons import publish_checked_data
from decentralized.pruning.stage2.stage2_plan import can_stage1_stand_in
from decentralized.pruning.stage2.stage2_record import Origin
from decentralized.pruning.stage2.stage2_settings import read_basis
from decentralized.scoring.stage1 import open_finished_run
from decentralized.storage.cleaned_columns import BY_MODEL
from decentralized.storage.cleaned_files import find_latest
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.sentences import align_columns
from decentralized.training.core.data_split import load_data
from decentralized.training.train_alone import train_baselines
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.wording import one_line

LONGEST_CELL = 48  # letters in the terminal


def clean_labels(config: PruningConfig, action: str) -> dict[str, Any]:
    """Drop or relabel with one seed. Return the comparison under its name."""
    check_task(load_data(config).task)
    stage1 = open_finished_run(config)
    if config.compare_alone:
        train_baselines(config, stage1.summary, [stage1.run_dir])
    check = load_record(stage1)
    publish_check(check, config.plots)
    if check.judge:  # cleaned.csv must not stay with another judge, if stage 2 is refused or interrupted
        publish_checked_data(stage1, check)
    results = {}
    is_blind = check.judge is not None and check.judge.is_blind
    is_needed = RunFolder(stage1.folder).is_seed  # a comparison over seeds needs every seed
    if count_suspects(check) or is_needed or (action == "relabel" and can_refit(check.run.job) and not is_blind):
        results["comparison"] = retrain_cleaned(stage1, check, action)
    elif not can_stage1_stand_in(read_basis(stage1), Origin(action, 1.0, cleaning=action)):
        print("no training label is called wrong, so stage 2 only continues the training")
        results["comparison"] = retrain_cleaned(stage1, check, action)
    else:
        print("no training label is called wrong, so there is nothing to train again")
        print(f"model: {stage1.run_dir}")
    publish_run(stage1, results, check)
    return results


def publish_check(check: SampleRecord, has_plots: bool, shown: int = 0) -> None:
    """Write the results of a check, and print the verdict and so many samples."""
    table = tabulate_for_review(check)
    record = write_results(check, table, has_plots, has_review=True)
    print("\n".join(record["lines"]))
    if check.harm:
        print("; ".join(describe_counts(check, sorted(check.harm))))
    if shown:
        ranked = table.head(min(shown, len(check.ids_m)))
        ranked = ranked.drop(columns=["original", "leave_out", BY_MODEL], errors="ignore")
        print(f"\n{format_rows(ranked.to_dict('records'))}\n")
    print(f"label check of each sample: {find_latest(RunFolder(check.run.folder).label_table_path)}")


def format_rows(rows: list[dict[Any, Any]]) -> str:
    """Return rows of the ranking in columns."""
    def shorten(value: Any) -> str:
        text = one_line(format_cell(value, is_short=True))
        return text if len(text) <= LONGEST_CELL else f"…{text[1 - LONGEST_CELL :]}"

    cells = [list(rows[0])]
    cells += [list(map(shorten, (row | {"probability": f"{row['probability']:.2g}"}).values())) for row in rows]
    return align_columns(cells, is_left=True)
