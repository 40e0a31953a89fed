"""The report of a run with several seeds: what they have in common, and a link to the report of each.

Legend: S seeds.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.owner_results import read_gains
from decentralized.storage.pruning_sentences import KEEPING_ALL, describe_kept, name_pruning, spell_method
from decentralized.storage.run_files import read_json
from decentralized.storage.stage_folders import first_stage
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.registry import AUTO
from decentralized.utils.statistics import mean_interval, share_interval
from decentralized.visualization.drawing.measures import Measure
from decentralized.visualization.plots.figures import find_pictures
from decentralized.visualization.plots.several_runs import common_measures
from decentralized.visualization.reading.alone_comparison import choose_comparison
from decentralized.visualization.reading.run_records import Records
from decentralized.visualization.reading.stage_groups import UNFINISHED, StageGroup
from decentralized.visualization.report import summary
from decentralized.visualization.report.html_page import Cell, Commands, Headline, Report, Section, Table, Text, number
from decentralized.visualization.report.influence import list_pruning_sections
from decentralized.visualization.report.training import faults, tabulate_owners
from decentralized.visualization.report.wrong_labels import detected, say_detected_over_seeds

FEWEST = 3  # seeds with an interval: that of two is too wide to say anything


def report_of_seeds(folder: Path, seeds: Sequence[Path]) -> Report:
    """The report of the run folder above ``seeds``. Raises UsageError where a record is damaged."""
    metric = common_measures([first_stage(seed) for seed in seeds]).metric
    runs = [Records(seed, first_stage(seed)) for seed in seeds]
    above = Records(folder)
    lds = {name: values for name, (_, values) in above.run_folder.read_lds().items()}
    lds = lds if all(len(values) == len(seeds) for values in lds.values()) else {}
    values_S = np.array([run.result.value for run in runs], dtype=float)
    said = [*summary.describe_prunings(above.comparisons), *say_detected_over_seeds([detected(run) for run in runs])]
    stage_folders = [run.stage_folder for run in runs]
    comparison = choose_comparison(stage_folders)
    said += [summary.describe_training(runs[0]), *summary.describe_owner_gain(comparison)]
    said += _result(metric, values_S, runs)
    for run in runs:
        doubts = (*faults(run), *summary.describe_answers(run), *summary.describe_outdated_scores(run))
        said += [Text(f"{run.folder.name}: {doubt.text}", doubt.kind) for doubt in doubts]
    said += summary.describe_unfinished_prunings(folder)
    if not lds and above.run_folder.audit_path.is_file():
        said.append(Text("The audit belongs to other seeds: run --audit again.", "unknown"))
    for name, one_S in lds.items():
        if name != "random":
            said.append(Text(f"LDS of {spell_method(name)}: {_mean(one_S, '.2f')} over {len(seeds)} seeds."))
    prunings = tabulate_prunings(above, metric, len(seeds))
    table = Table(
        "Results by seed",
        [
            "seed", f"test {metric.words}", *prunings, "rounds", "seconds",
            *(f"LDS of {spell_method(name)}" for name in lds),
        ],
        [
            [
                Cell(run.folder.name, href=f"{run.folder.name}/{RunFolder.report_path}"),
                Cell(metric.text(value), value) if np.isfinite(value) else Cell("–" if run.summary else UNFINISHED),
                *(cells_S[s] for cells_S in prunings.values()),
                number(run.result.rounds, "g"), number(run.result.seconds, ".3g"),
                *(number(one_S[s], ".3f") for one_S in lds.values()),
            ]
            for s, (run, value) in enumerate(zip(runs, values_S.tolist(), strict=True))
        ],
    )  # fmt: skip
    drawn = find_pictures(folder)
    sections = [
        *list_pruning_sections(above, metric, drawn.pop("Pruning and retraining", [])),
        Section("Seeds", [table, *drawn.pop("Seeds", [])]),
        Section("Results by owner", tabulate_owners(read_gains(stage_folders), comparison)),
        # New sections; beside a single run in the same folder the other figures are of that run.
        *(Section(title, pictures) for title, pictures in drawn.items() if not above.stage.is_dir()),
        Section("Reproduce", [Commands(_commands(folder, seeds))]),
    ]
    data = {"seeds": [{"folder": run.folder.name, "summary": run.summary} for run in runs], "lds": lds}
    data["comparisons"] = [read_json(path) for path in above.comparison_paths]
    there = [section for section in sections if section.parts]
    headlines = [*summary.list_pruning_headlines(above), *_headlines(metric, values_S, runs[0].result.has_consensus)]
    headlines += [*summary.list_owner_headlines(comparison), *summary.list_time_headlines(folder)]
    return Report(folder.resolve().name, said, there, data, headlines)


def tabulate_prunings(above: Records, metric: Measure, seeds: int) -> dict[str, list[Cell]]:
    """Return the test result of each seed after each pruning that all seeds have."""
    columns = {}
    for record in above.comparisons:
        stages, values_S = record["runs"]["stage2"], record["figures"]["stage2"]
        if stages and values_S is not None and len(stages) == seeds:
            name = name_pruning(record)
            if record["algorithm"] not in KEEPING_ALL:
                name += f", {describe_kept(AUTO if record['is_auto'] else record['ratio'])}"
            columns[name] = [
                Cell(metric.text(value) + " (nothing removed)" * RunFolder(stage).is_stage1, value)
                for stage, value in zip(stages, values_S.tolist(), strict=True)
            ]
    return columns


def _commands(folder: Path, seeds: Sequence[Path]) -> list[tuple[str, str]]:
    config = quote_word(RunFolder(first_stage(seeds[0])).config_path)
    return [
        (f"python main.py --config {config}", f"repeats {seeds[0].name}, bitwise identical on the same machine"),
        (f"python -m visualization.report {quote_word(folder)}", "writes this page again"),
    ]


def _headlines(metric: Measure, values_S: np.ndarray, has_consensus: bool) -> list[Headline]:
    """Return the mean over the seeds that have ended, with its interval from three on."""
    known_S = values_S[np.isfinite(values_S)]
    if not len(known_S):
        return []
    note = f"{len(known_S)} seeds: {', '.join(metric.text(value) for value in known_S[:5])}"
    if len(known_S) >= FEWEST:
        _, low, high = (share_interval if metric.is_share else mean_interval)(known_S.tolist())
        note = f"mean of {len(known_S)} seeds, 95 % interval {metric.text(low)} to {metric.text(high)}, standard "
        note += f"deviation {metric.text(known_S.std(ddof=1))}"
    whose = "averaged model" if has_consensus else "mean of the workers' own models"
    return [Headline(f"test {metric.words}", metric.format(known_S.mean()), f"{whose}, {note}")]


def _result(metric: Measure, values_S: np.ndarray, runs: Sequence[Records]) -> list[Text]:
    """Return lines where seeds have no result, and on the metrics beside accuracy."""
    known_S, figures = values_S[np.isfinite(values_S)], [run.result for run in runs if run.summary]
    progress = StageGroup([run.stage for run in runs]).describe_progress()
    found = [Text(f"{progress.capitalize()}.", "unknown")] if progress else []
    if not len(known_S):
        return [*found, Text("No seed has ended with a finite test metric.", "unknown")]
    if diverged := len(figures) - len(known_S):
        found.append(Text(f"{diverged} of {len(values_S)} seeds diverged.", "unknown"))
    beside = {n: float(np.mean([f.others.get(n, np.nan) for f in figures])) for n in figures[0].others}
    return [*found, *summary.describe_other_metrics(metric, float(known_S.mean()), beside, figures[0].commonest)]


def _mean(values: Sequence[float], spec: str) -> str:
    known = [value for value in values if np.isfinite(value)]
    if not known:
        return "undefined"
    if len(known) < FEWEST:
        return " and ".join(f"{value:{spec}}" for value in known).replace("-", "−")
    mean, low, high = mean_interval(known)
    return f"{mean:{spec}} [{low:{spec}}, {high:{spec}}]".replace("-", "−")
