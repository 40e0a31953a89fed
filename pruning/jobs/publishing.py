"""Write, print and draw the results of main_pruned.py. matplotlib is loaded only if there is something to draw."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.attribution.worker_advice import CLEAN
from decentralized.labels.sample_record import SampleRecord
from decentralized.pruning.jobs.inspections import has_advice
from decentralized.pruning.jobs.prune import write_node_view
from decentralized.pruning.outputs.across_seeds import SUMMARIES, summarize_comparisons
from decentralized.pruning.outputs.removal_reasons import read_used_record
from decentralized.pruning.outputs.stage2_results import publish_stage2
from decentralized.pruning.stage2.folders import comparison_name
from decentralized.pruning.stage2.stage_comparison import locate_compared
from decentralized.scoring.stage1 import FinishedRun, Stage1, sheet_of
from decentralized.storage.cleaned_files import find_latest
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.later_model import locate_new_model
from decentralized.storage.pruning_sentences import describe_comparison, find_result, has_fallen_back, recommend_stage1
from decentralized.storage.run_result import Metric, Result
from decentralized.storage.score_files import name_with_formula
from decentralized.storage.sentences import announce_drawing, compare_forecasts, describe_old_report
from decentralized.storage.worker_sentences import describe_worker_verdict, list_advised, name_dropped
from decentralized.utils.process.shell_words import join_words, quote_word
from decentralized.utils.registry import AUTO, OF_USERS


def publish_run(stage1: FinishedRun, results: dict[str, Any], check: SampleRecord | None = None) -> None:
    """Write the user's files, print the comparison, and draw the figures and the report of one seed.
    ``check``: the label check of a correction."""
    config, method = stage1.config, stage1.config.prunes_by
    comparison = results.get("comparison")
    if isinstance(stage1, Stage1) and method and method != "noprune":
        write_node_view(stage1, method)
    if config.plots:
        announce_drawing(config.quiet)
    if comparison:
        print_comparison(stage1, comparison)
    data_lines = publish_stage2(stage1, comparison, check) if comparison or check else []
    if data_lines and (check or (has_advice(stage1) and config.dataset_name in OF_USERS)):
        print("\n".join(data_lines))
    if data_lines and config.check_with:
        from decentralized.extras.judge.judge_advice import advise_judge_network

        for line in advise_judge_network(stage1, check or read_used_record(stage1), comparison):
            print(line)
    if isinstance(stage1, Stage1) and (comparison or config.drop_workers):
        print_worker_verdict(stage1)
    if config.plots:
        draw(stage1, results, method, locate_compared(stage1.folder, comparison) if comparison else None)
        if has_advice(stage1):
            print_audit_figure(stage1.folder, results)
        if comparison and (check or config.drop_workers):
            print(describe_loss_curves(stage1.folder, has_plots=True))
    publish_results(stage1)


def print_comparison(stage1: FinishedRun, comparison: dict[str, Any]) -> None:
    """Print the table, the verdict and the new models."""
    if compared := compare_forecasts(Result.of(stage1.summary)):
        print(f"stage 1: {compared[0]}")
    print(describe_comparison(comparison))
    print(describe_new_model(stage1, comparison))
    if setback := describe_setback(stage1, comparison):
        print(setback)


def print_worker_verdict(stage1: FinishedRun) -> None:
    """Print which workers harm the others, and the command for the advice unless this one has followed it."""
    folder = RunFolder(stage1.folder)
    record = folder.read_worker_verdict()
    if record is None or len(record["workers"]) == 1:
        return
    line = describe_worker_verdict(record)
    if not record["obstacle"]:
        line += f": {find_latest(folder.worker_table_path)}"
    commands = spell_remedies(record, stage1)
    print(f"{line}; to follow its advice: {commands[0]}" if commands else line)
    if len(commands) > 1:  # a stage 2 without a worker cannot be pruned again
        print(f"to clean all workers instead: {commands[1]}")


def spell_remedies(record: Mapping[str, Any], stage1: FinishedRun) -> list[str]:
    """Return the commands that drop and that clean workers as advised, unless this command has done so."""
    remedies = []
    if (dropped := name_dropped(record)) and dropped != stage1.config.drop_workers:
        remedies.append(["--drop_workers", *dropped])
    if list_advised(record, CLEAN) and stage1.config.train_ratio != AUTO:
        remedies.append(["--pruning_algorithm", "if", "--train_ratio", AUTO])
    return [f"python main_pruned.py --stage1_dir {quote_word(stage1.folder)} {join_words(flags)}" for flags in remedies]


def describe_new_model(stage1: FinishedRun, comparison: dict[str, Any]) -> str:
    """Return the line with the folder that predict, export and dl.open take."""
    is_stage1 = find_result(comparison) == "stage1"
    return f"model: {stage1.run_dir if is_stage1 else locate_new_model(stage1.folder, comparison)}"


def describe_setback(stage1: FinishedRun, comparison: dict[str, Any]) -> str:
    """Return a line if the new model is significantly worse than stage 1."""
    if has_fallen_back(comparison):
        return ""
    lead = comparison["refits"]["stage2"]["lead"] if comparison.get("refits") else comparison["over_stage1"]
    return recommend_stage1(lead, Metric.of(stage1.summary), stage1.run_dir)


def publish_results(stage1: FinishedRun) -> None:
    """Write the report, and print where the scores and the figures are."""
    config = stage1.config
    if has_advice(stage1) and config.prunes_by:
        print(f"scores: {find_latest(RunFolder(stage1.folder).score_table_path)}")
        print(describe_loss_curves(stage1.folder, config.plots))
    if config.plots:
        publish_report(stage1.folder, stage1.run_dir)
    else:
        print(f"results: {stage1.folder}{describe_old_report(stage1.folder)}")


def publish_report(folder: Path, stage: Path) -> None:
    """Write the report, and say where it is. A stage 2 has none of its own: that of its run is about stage 1."""
    from decentralized.visualization.report import write_report

    print(f"results: {folder}" if RunFolder(folder).is_stage2 else f"report: {write_report(folder, stage)}")


def summarize(folder: Path, results: list[dict[str, Any]], plots: bool) -> None:
    """Write and print the summaries of several seeds, in the folder above them."""
    for name in [name for name in SUMMARIES if name != "comparison" and all(name in one for one in results)]:
        print(SUMMARIES[name](folder, [one[name] for one in results]))
    if all("comparison" in one for one in results):
        print(summarize_comparisons(folder, [one["comparison"] for one in results]))
    if plots:
        from decentralized.visualization.plots.figures import plot_folder

        plot_folder(folder)
        print_audit_figure(folder, results[0])
    if "comparison" in results[0]:
        print(describe_loss_curves(folder, plots))
    if plots:
        from decentralized.visualization.report import write_report

        print(f"report: {write_report(folder)}")
    else:
        print(f"results: {folder}{describe_old_report(folder)}")


def draw(stage1: FinishedRun, results: dict[str, Any], method: str | None, run_dir: Path | None) -> None:
    """Draw the figures of what a command recorded, unless they are up to date. ``run_dir``: its stage 2."""
    from decentralized.visualization.plots.figures import plot_folder, update_plots

    folder = RunFolder(stage1.folder)
    written = [folder.path / f"{name}.json" for name in results]
    if stage1.config.edges:
        written.append(folder.edges_path)
    if stage1.config.explain:
        written.append(folder.explain_path)
    update_plots(stage1.run_dir)
    if run_dir is not None:
        if RunFolder(run_dir).has_run:  # auto trains none where nothing goes
            update_plots(run_dir)
        written.append(folder.path / f"{comparison_name(run_dir)}.json")
    if isinstance(stage1, Stage1) and run_dir is not None and method is not None and method != "noprune":
        written.append(_draw_extreme_samples(stage1, method))
        written.append(folder.locate_node_view(stage1.label(method)))
    plot_folder(folder.path, stage1.run_dir, written)


def _draw_extreme_samples(stage1: Stage1, method: str) -> Path:
    """Draw the samples with the highest and the lowest scores, and return the path of the scores."""
    from decentralized.visualization.drawing.redrawing import is_up_to_date
    from decentralized.visualization.plots.contact_sheet import plot_contact_sheet

    job = stage1.job
    scores_n, path = stage1.scores(method)
    picture = stage1.folder / f"extremes_{path.stem}.png"
    if not is_up_to_date(picture, [path]):
        samples = sheet_of(job, scores_n[job.train_ids].numpy())
        flipped = set(job.corruption.get("flipped", [])) or None
        doubt = RunFolder(stage1.folder).read_score_doubt(stage1.label(method))
        plot_contact_sheet(*samples, picture, flipped, name_with_formula(path), job.dataset.sources, doubt)
    return path


def print_audit_figure(folder: Path, results: dict[str, Any]) -> None:
    """Print where the figure of an audit is."""
    if "audit" in results and (picture := folder / "audit.png").is_file():
        print(f"scores against retraining: {picture}")


def describe_loss_curves(folder: Path, has_plots: bool) -> str:
    """Return a line that says where the loss curves of both stages are, or how to draw them."""
    picture = folder / "loss.png"
    if has_plots and not picture.is_file() and not RunFolder(folder).has_stage2:  # auto has removed nothing
        picture = RunFolder(folder).stage1.path / "plots" / "training.png"
    if has_plots and picture.is_file():
        return f"loss curves: {picture}"
    return f"loss curves: python -m visualization.plot_utils {quote_word(folder)} --loss"
