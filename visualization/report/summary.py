"""The top of a report: large figures, and sentences on the training, the data and the scores.

Legend: N workers.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.storage import pruning_sentences, score_sentences, sentences
from decentralized.storage.checked_json import read_json
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.later_model import locate_new_model
from decentralized.storage.owner_results import OwnerGains, describe_gain
from decentralized.storage.run_result import Commonest, spell_metric
from decentralized.storage.score_files import EDGES, describe_weights, find_current_scores, is_outdated, read_scores
from decentralized.storage.stopwatch import WHOLE, add_times, describe_shares, format_seconds, read_times
from decentralized.storage.worker_sentences import describe_worker_verdict, has_findings
from decentralized.utils.process.shell_words import join_words
from decentralized.utils.registry import RANDOM_SCORES, get_reader_name, get_selection_entry, is_table_data
from decentralized.utils.user_code import is_own
from decentralized.utils.wording import count_noun
from decentralized.visualization.drawing.measures import Measure, bytes_text
from decentralized.visualization.reading.alone_comparison import AloneComparison, Verdict
from decentralized.visualization.reading.own_table import OwnTable
from decentralized.visualization.reading.run_records import Records
from decentralized.visualization.reading.stage_groups import group_stages
from decentralized.visualization.report.html_page import Headline, Text
from decentralized.visualization.report.own_models import list_own_headlines, summarize_own_table

COMMON = 0.3  # share of the most frequent class from which on accuracy alone is misleading
MEASURED = re.compile(r"[+−]\d|from \d")  # in a line of a verdict that gives its own result
UNITS = {  # of users' files
    "table": "rows", "text": "texts", "imagefolder": "images", "audiofolder": "sounds", "timeseries": "windows",
}  # fmt: skip


def list_headlines(run: Records, interval: tuple[float, float] | None) -> list[Headline]:
    """Return the figures that stand first: the result, the workers' own, and what the training took. ``interval``: of
    the result, 95 % over the test samples."""
    metric, summary = run.metric, run.summary
    value = run.result.value
    if value is None or not np.isfinite(value):
        return []
    model = "averaged model" if run.result.has_consensus else "mean of the workers' own models"
    ends = f", 95 % interval {metric.text(interval[0])} to {metric.text(interval[1])}" if interval else ""
    found = list_pruning_headlines(run)
    found.append(Headline(f"test {metric.words}{' of stage 1' * bool(found)}", metric.format(value), model + ends))
    if "auroc" in run.result.others:
        found.append(Headline("test AUROC", f"{run.result.others['auroc']:.3f}", model))
    owner_headlines = list_owner_headlines(run.alone_comparison)
    found += owner_headlines
    worker_N = run.result.workers_N
    if worker_N is not None and len(worker_N) > 1 and np.nanmin(worker_N, initial=np.inf) < np.nanmax(worker_N):
        worst = int(np.nanargmin(worker_N) if metric.higher_is_better else np.nanargmax(worker_N))
        best = metric.text(np.nanmax(worker_N) if metric.higher_is_better else np.nanmin(worker_N))
        own, every = summary.get("worker_test_samples"), summary.get("test_samples")
        where = f", on {own:,} of the {every:,} test samples" if own != every else ", on all test samples"
        note = f"worker {run.owners[worst]}; best worker {best}{where}"
        found.append(Headline("worst worker", metric.format(worker_N[worst]), note))
    if run.alone is not None and np.isfinite(run.alone).any() and (run.own_table or not owner_headlines):
        note = "mean of the workers, on all test samples"
        found.append(Headline("each worker alone", metric.format(np.nanmean(run.alone)), note))
    if summary.get("bytes"):
        found.append(Headline("sent", bytes_text(summary["bytes"]), f"in {summary['rounds']:,} rounds"))
    epochs = f"{summary['epochs']:g} epoch{'s' * (summary['epochs'] != 1)}"
    rounds = Headline("time in the rounds", f"{summary['seconds']:.3g} s", f"{epochs}, without loading and later work")
    return [*found, *(list_time_headlines(run.folder) or [rounds])]


def list_pruning_headlines(run: Records) -> list[Headline]:
    """Return the result of the last pruning or correction that has made a model, and where that is."""
    records = [record for record in run.comparisons if pruning_sentences.find_result(record) == "stage2"]
    if not records:
        return []
    last_path = run.run_folder.last_comparison_path
    last = RunFolder.read_comparison(last_path)["runs"]["stage2"] if last_path.is_file() else None
    if any(one["runs"]["stage2"] == last for one in run.comparisons if pruning_sentences.has_fallen_back(one)):
        return []
    record = next((one for one in records if one["runs"]["stage2"] == last), records[0])
    metric, refits = record["metric"], record["refits"]
    value = refits["stage2"]["test_accuracy"] if refits else float(np.asarray(record["figures"]["stage2"]).mean())
    action = "correcting" if record["algorithm"] == "relabel" else "pruning"
    note = f"the model is in {locate_new_model(run.folder, record).name}"
    if record["seeds"] > 1:
        note = f"mean of {record['seeds']} seeds, whose reports name their models"
    note = f"{pruning_sentences.name_stage2(record)}: {note}"
    return [Headline(f"test {metric.words} after {action}", metric.format(value), note)]


def list_time_headlines(folder: Path) -> list[Headline]:
    """Return the whole time of the commands that have trained in a folder, if it was recorded."""
    if not (times := read_times(folder)):
        return []
    note = f"{count_noun(len(times), 'command')}: {describe_shares(times)}"
    return [Headline("whole time", format_seconds(add_times(times)[WHOLE]), note)]


def list_owner_headlines(comparison: AloneComparison) -> list[Headline]:
    """Return what the owners reach on their own test samples, where that is known."""
    if isinstance(comparison, OwnTable):
        return list_own_headlines(comparison)
    if not isinstance(comparison, OwnerGains) or not np.isfinite(comparison.total.own).all():
        return []
    alone, together = map(comparison.metric.format, comparison.total.own)
    return [Headline("each owner alone", alone, f"on its own test samples; {comparison.model} {together}")]


def describe_owner_gain(comparison: AloneComparison) -> list[Text]:
    """Return what the owners gain on their own test samples."""
    if isinstance(comparison, OwnTable):
        return summarize_own_table(comparison)
    if isinstance(comparison, OwnerGains):
        comparison = Verdict(describe_gain(comparison))
    if comparison is None or not comparison.text:
        return []
    return [Text(f"{comparison.text[0].upper()}{comparison.text[1:]}.", comparison.kind)]


def name_data(run: Records) -> str:
    """Return the training samples of a run in words: how many, and of which data set or file."""
    name, path = get_reader_name(run.config.get("dataset_name", "their data")), run.config.get("dataset_path")
    unit = UNITS.get(name, "samples")
    if name in (*UNITS, "arrays"):
        name = Path(str(path)).name if path else "a table" if is_table_data(name) else ""
    if not run.size:
        return name or unit
    return f"{run.size:,} {unit}{f' of {name}' if name else ''}"


def describe_training(run: Records) -> Text:
    """Return what was trained on which data by how many workers."""
    graph = f"graph: {run.config['mode']}" if run.has_graph and run.config.get("mode") else ""
    how = ", ".join(filter(None, (run.config.get("protocol"), graph)))
    text = f"{run.workers} worker{'s' * (run.workers != 1)} trained {run.config.get('model', 'a network')} on "
    text += name_data(run)
    if target := (run.config_file.get("task") or {}).get("target"):
        text += f" to {'predict' if is_table_data(run.config.get('dataset_name')) else 'forecast'} {target}"
    text += f" ({how})" if how else ""
    if run.summary:
        epochs, rounds = run.summary["epochs"], run.summary["rounds"]
        text += f", {epochs:g} epoch{'s' * (epochs != 1)} in {rounds:,} round{'s' * (rounds != 1)}"
        if restarts := run.config.get("restarts"):
            text += f", with a new learning rate schedule after epoch {' and '.join(f'{e:g}' for e in restarts)}"
        trained = run.summary.get("rounds_trained", rounds)
        text += f", the best of {trained:,} rounds" if rounds < trained else ""
        text += ", ended by early stopping" if run.summary.get("stopped_early") else ""
    return Text(f"{text}.")


def describe_state(run: Records) -> list[Text]:
    """Return a line where a run has not ended or diverged, and where its accuracy is that of a constant answer."""
    if run.stage_folder.has_diverged:
        return [Text("The training diverged: its loss was no longer finite.", "bad")]
    if not run.summary:
        return [Text("The run is unfinished; the curves show its progress.", "unknown")]
    value = run.result.value
    if value is None or not np.isfinite(value):
        return [Text("The test metric is not finite: the training diverged.", "bad")]
    others = describe_other_metrics(run.metric, value, run.result.others, run.result.commonest)
    return [*describe_answers(run), *others]


def describe_unfinished_prunings(folder: Path) -> list[Text]:
    """Return a line for each stage 2 of a run, or of its seeds, that has begun and not ended."""
    groups = {name: group for name, group in group_stages(folder).items() if RunFolder(name).is_stage2}
    return [Text(f"{name}: {one.describe_progress()}.", "unknown") for name, one in groups.items() if one.unfinished]


def describe_answers(run: Records) -> list[Text]:
    """Return a line where the model gives one answer for all samples, and one where its file gives other answers."""
    lines = [sentences.describe_constant_answer(run.summary, run.config)] if run.result.is_constant else []
    lines += [sentences.describe_model_difference(run.summary)] if run.result.model_difference else []
    return [Text(f"T{line[1:]}.", "bad") for line in lines]


def describe_other_metrics(
    metric: Measure, value: float, beside: Mapping[str, float], commonest: Commonest | None
) -> list[Text]:
    """Return balanced accuracy and macro F1, and what always answering the most frequent class would reach."""
    others = [f"{spell_metric(name)} {Measure(name, True).text(other)}" for name, other in beside.items()]
    text, kind = ", ".join(others), ""
    if commonest is not None and (commonest["share"] > COMMON or value <= commonest["share"]):
        name, share = commonest["name"], commonest["share"]
        kind = "" if value > share else "bad"
        constant = f"always predicting '{name}' would reach {metric.text(share)}"
        text = f"{text}; {constant}" if text else constant
    return [Text(f"{text[0].upper()}{text[1:]}.", kind)] if text else []


def describe_prunings(comparisons: Sequence[Mapping[str, Any]]) -> list[Text]:
    """Return what each pruning changed, then what their selections mean and what to try next."""
    verdicts = _describe_verdicts(comparisons)
    selections = [pruning_sentences.get_selection(record) for record in comparisons]
    advice = pruning_sentences.explain_selections(selections)
    if comparisons and not any(get_selection_entry(selection).count_trainings for selection in selections):
        smallest = min(comparisons, key=lambda record: record["ratio"])
        advice += pruning_sentences.suggest_pruning(smallest, smallest["ratio"])
    notes = [Text(f"{capitalize(line)}.", "note") for line in advice]
    return verdicts + notes + advise_score_controls(comparisons)


def _describe_verdicts(comparisons: Sequence[Mapping[str, Any]]) -> list[Text]:
    """Return the verdicts. A caveat that several of them have follows once, after all."""
    verdicts = [(record, text) for record in comparisons if (text := _describe_pruning(record))]
    names_of_caveat: dict[str, list[str]] = {}
    for record, text in verdicts:
        for line in text.details:
            if not MEASURED.search(line):
                names_of_caveat.setdefault(line, []).append(pruning_sentences.name_stage2(record))
    caveats_of_names: dict[str, list[str]] = {}
    for line, names in names_of_caveat.items():
        if len(names) > 1:
            subject = "all of these" if len(names) == len(verdicts) else "; ".join(names)
            caveats_of_names.setdefault(subject, []).append(line)
    shared = {line for lines in caveats_of_names.values() for line in lines}
    texts = [replace(text, details=[line for line in text.details if line not in shared]) for _, text in verdicts]
    return texts + [Text(f"For {subject}:", "note", details=lines) for subject, lines in caveats_of_names.items()]


def advise_score_controls(comparisons: Sequence[Mapping[str, Any]]) -> list[Text]:
    """Return the command that tries random scores, for the smallest share that has not been tried with them."""
    tried = {(record["ratio"], record["selection"]) for record in comparisons if record["algorithm"] == RANDOM_SCORES}
    has_tried_auto = any(record["is_auto"] and record["algorithm"] == RANDOM_SCORES for record in comparisons)
    for record in sorted(comparisons, key=lambda record: record["ratio"]):
        is_tried = has_tried_auto if record["is_auto"] else (record["ratio"], record["selection"]) in tried
        if not is_tried and (advice := pruning_sentences.advise_score_control(record, record["runs"]["stage1"][0])):
            return [Text(capitalize(advice), "note")]
    return []


def _describe_pruning(record: Mapping[str, Any]) -> Text | None:
    """Return the verdict of a comparison. It is worded anew from its numbers, since older versions said less."""
    subject = f"{pruning_sentences.format_share(record['ratio'])} of the samples kept"
    if record["algorithm"] == "random":
        subject += " at random"
    elif pruning_sentences.get_selection(record):
        subject += f" by {pruning_sentences.name_pruning(record)}"
    else:
        subject = ""
    verdict = pruning_sentences.describe_verdict(record, record["metric"], subject) or record["verdict"]
    if not verdict:
        return None
    heading, *details = (line.strip() for line in re.sub(r"-(?=\d)(?<!\w-)", "−", verdict).splitlines())
    if cost := pruning_sentences.describe_growing_cost(record, record["ratio"]):
        details.append(cost)
    kind = "unknown" if record.get("is_guessing") or record.get("has_picked_checks") else _judge_pruning(record)
    return Text(capitalize(heading), kind, details=details)


def _judge_pruning(record: Mapping[str, Any]) -> str:
    """Return the kind of a verdict. A stage 2 of another length is judged only against a training as long."""
    others = ["over_random", "over_equal_steps"]
    if not pruning_sentences.describe_stage2_training(record):
        others.append("over_stage1")
    change = next((record[name] for name in others if record.get(name) is not None), None)
    if change is None or pruning_sentences.has_too_few_seeds(record):
        return "unknown"
    relation = sentences.describe_relation(change, record["metric"])
    if relation == sentences.WORSE:
        return "bad"
    has_drawback = record.get("losers") or record.get("fallbacks")
    return "good" if relation == sentences.BETTER and not has_drawback else "unknown"


def capitalize(text: str) -> str:
    """Return a text with a capital first letter, and the others as they are."""
    return text[:1].upper() + text[1:]


def describe_workers(run: Records) -> list[Text]:
    """Return which workers harm the others, once a pruning has asked that of several workers."""
    verdict = run.run_folder.read_worker_verdict()
    if verdict is None or len(verdict["workers"]) == 1:
        return []
    line = describe_worker_verdict(verdict)
    return [Text(f"{line[0].upper()}{line[1:]}.", "bad" if has_findings(verdict) else "note")]


def describe_edges(run: Records) -> list[Text]:
    """Return the influence of the edges of the graph, where it was computed."""
    path = run.run_folder.edges_path
    if not path.exists():
        return []
    record = read_scores(path, ("helped",), EDGES)
    owners = dict(enumerate(run.names))
    helped_E = record["helped"].sum(0)
    lines = score_sentences.describe_edge_scores(helped_E, record["sender"], record["receiver"], owners).splitlines()
    return [Text(". ".join(f"{line[0].upper()}{line[1:]}" for line in lines) + ".")]


def describe_outdated_scores(run: Records) -> list[Text]:
    """Return lines where an older version computed scores, or pruned by scores, without the weights of the samples."""
    if not describe_weights(run.config):
        return []
    found = []
    paths = [run.run_folder.locate_scores(name) for name in run.scored]
    outdated = [path for path in paths if is_outdated(read_scores(path)["settings"], run.config)]
    if any(find_current_scores(path, run.config) == path for path in outdated):
        found.append(Text("These scores ignore the weights of the samples: main_pruned.py computes them again.", "bad"))
    elif outdated:
        names = ", ".join(path.name for path in outdated)
        found.append(Text(f"New scores replace {names}, which ignored the weights of the samples.", "note"))
        found.append(Text("An audit or a picture from before that may still show the old scores.", "note"))
    explain_path = run.run_folder.explain_path
    if explain_path.is_file() and is_outdated(read_json(explain_path), run.config):
        found.append(Text("The explanations ignored the weights of the samples: repeat --explain.", "bad"))
    prunings = {stage.path.name: stage.read_setup()["pruning"] for stage in run.run_folder.list_stages()}
    cleanings = pruning_sentences.CLEANINGS
    prunings = {name: one for name, one in prunings.items() if one and one.get("algorithm") not in cleanings}
    if stages := sorted(name for name, one in prunings.items() if one and is_outdated(one, run.config)):
        found.append(Text(f"Pruned by scores that ignored the weights of the samples: {', '.join(stages)}.", "note"))
    return found


def describe_audit(run: Records) -> Text:
    """Return how well scores predict retraining, or the command that finds out."""
    audit = run.audit
    if audit is None:
        if run.scored:
            text = "These scores were not compared with retraining. Before you rely on them, audit this run:"
            return Text(text, "unknown", details=[write_audit_command(run)])
        if run.run_folder.explain_path.is_file():
            return Text(
                "Single predictions are explained below; the overall influence of samples is not known.", "note"
            )
        return Text("No scores were computed: the influence of the samples is not known.", "note")
    parts, best = [], -1.0  # the best LDS that is not due to chance
    for name, method in sorted(audit["methods"].items(), key=lambda item: -np.nan_to_num(item[1]["lds"], nan=-2)):
        if name == "random" or not np.isfinite(method["lds"]):
            continue
        low, high = method["interval"] or (np.nan, np.nan)
        ends = f" [{low:.2f}, {high:.2f}]" if np.isfinite(low) else ""
        judged = score_sentences.judge_correlation(method["lds"], low, high, audit.get("ceiling"))
        title = score_sentences.name_method(name, method)
        parts.append(f"{title} {judged} (LDS {method['lds']:.2f}{ends})".replace("-", "−"))
        if not low <= 0 and (shares := score_sentences.relate_to_ceiling(method["lds"], low, audit.get("ceiling"))):
            best = max(best, shares[0])
    if not parts:
        return Text("The audit has no rank correlation: removing samples changed nothing.", "unknown")
    count, diverged = len(audit["actual"]), int((~np.isfinite(audit["actual"])).sum())
    text = (
        f"How well the scores predict {count} retrainings, each without {100 * audit['fraction']:.3g} % of the "
        "samples: "
    )
    text += "; ".join(parts)
    text += f". {diverged} of them diverged, and count as the largest increase in loss" if diverged else ""
    kind = "good" if best >= score_sentences.GOOD_LDS else "unknown" if best >= score_sentences.FAIR_LDS else "bad"
    return Text(f"{text}.", kind)


def write_audit_command(run: Records) -> str:
    """Return the command that audits this very run. A user's code runs only where the command names it."""
    words: list[str] = []
    for name, value in run.config.items():
        if is_own(value):
            words += [f"--{name}", value]
    if isinstance(methods := run.config.get("methods"), list) and any(map(is_own, methods)):
        words += ["--methods", *methods]
    if words or "pruning_algorithm" in run.config:  # main_pruned.py trained it, and recorded how it is scored
        words = ["--config", str(run.stage_folder.config_path), *words]
    return join_words(["python", "main_pruned.py", *words, "--stage1_dir", str(run.stage), "--audit"])


def describe_smoothness(run: Records) -> list[Text]:
    """Return whether scores should predict retraining, where the metasmoothness was measured."""
    record = run.smoothness
    if not record:
        return []
    known = {**record, "mean": np.nan if record["mean"] is None else record["mean"]}
    known["interval"] = [np.nan if end is None else end for end in record["interval"]]
    text = score_sentences.describe_metasmoothness(known).partition(": ")[2]
    return [Text(f"{text[0].upper()}{text[1:]}.", "" if record.get("smooth") else "bad")]
