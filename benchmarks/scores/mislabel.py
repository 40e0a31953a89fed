"""Do the scores find bad data, and does pruning by them help? All methods over several seeds.

    python -m benchmarks.scores.mislabel                      10 % flipped labels: AUROC, flips found, stage 2 - stage 1
    python -m benchmarks.scores.mislabel --lds                LDS of all methods at 1 and 5 % masked
    python -m benchmarks.scores.mislabel --steps 1 4 8        pruning by cascade at once, and in 4 and 8 steps
    python -m benchmarks.scores.mislabel --folds 1 5 --clean  and by folds of the validation set, on labels as they are
    python -m benchmarks.scores.mislabel --choose             pruning by cascade to a share that held-out samples choose
    python -m benchmarks.scores.mislabel --everywhere         wrong labels among the validation samples, too

Further flags are those of main_pruned.py and change the setting (``--dataset_name``, ``--model``, ...).
Tables are markdown; figures are means over seeds with 95 % t intervals, differences are paired by seed.
"""

from __future__ import annotations

import dataclasses
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import torch
from torch import Tensor

from decentralized.benchmarks.common import cell, format_interval
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.scores.stages import COMMON, METHODS, open_stages, parse_temporary, run_stage2
from decentralized.benchmarks.tables import Table
from decentralized.data.core.arrays import Arrays
from decentralized.data.corruption import corrupt
from decentralized.pruning.choosing.ratio_choice import choose_ratio
from decentralized.scoring.audit import audit, find_flipped_labels
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import DATASETS, load
from decentralized.utils.statistics import measure_detection

RATIOS = (0.85, 0.6)
CHOICES = (0.95, 0.9, 0.85, 0.75, 0.6)
FIXED = (0.95, 0.85)
EVERYWHERE = (0.02, 0.05, 0.1, 0.2)  # shares of wrong labels among all samples but those of the test set
FIGURES = {"points": ("test_accuracy", 100, 1), "test loss": ("test_loss", 1, 3)}  # of a summary: key, scale, digits

Findings = tuple[dict[str, Any], list[Table | str]]  # a study's part of the record, and what it prints


class Options(FurtherOptions):
    lds: bool = option(False, "LDS instead of flipped labels")
    steps: tuple[int, ...] | None = option(None, "pruning in N steps instead of all methods")
    folds: tuple[int, ...] | None = option(None, "pruning by N folds instead of all methods")
    choose: bool = option(False, "a share chosen by --choose_ratio instead of all methods")
    everywhere: bool = option(False, "wrong labels in the validation set, too")
    clean: bool = option(False, "--steps, --folds and --choose: flip no labels")
    runs: int = option(5, "seeds", POSITIVE)
    out: str = option("results/benchmarks/mislabel.json", "JSON file to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Run the study that was asked for."""
    config = parse_temporary(options, "--model", "mlp", *COMMON)
    config = dataclasses.replace(config, selection=config.selection or "top")  # it tests the scores
    studies = {
        chosen_shares: options.choose, find_wrong_labels: options.everywhere, in_ways: options.steps or options.folds,
        lds_table: options.lds,
    }  # fmt: skip
    record, printed = next((study for study, asked in studies.items() if asked), flipped_labels)(config, options)
    yield from printed
    yield {"settings": config.changing_results(), "runs": options.runs, **record}


def format_percent(shares: list[float]) -> str:
    """Return the mean of shares and its interval, in percent."""
    return f"{cell(shares, 100, 0, share=True)} %"


def format_differences(summaries: list[dict], others: list[dict]) -> list[str]:
    """Return by how much runs exceed others of the same seeds, in accuracy and in test loss."""
    pairs = list(zip(summaries, others, strict=True))
    return [cell([a[key] - b[key] for a, b in pairs], scale, digits) for key, scale, digits in FIGURES.values()]


def tabulate_differences(others: Sequence[str], rows: list[list[str]]) -> Table:
    """Return the table of prunings whose rows have the differences from these other runs."""
    return Table(["kept", *(f"minus {other}, {figure}" for other in others for figure in FIGURES)], rows)


def flipped_labels(config: PruningConfig, options: Options) -> Findings:
    """AUROC, flips among the lowest-scored 10 and 20 %, stage 2 minus stage 1 accuracy at two ratios."""
    config = dataclasses.replace(config, flip_labels=config.flip_labels or 0.1)
    results: dict[str, dict[Any, list[float]]] = {method: defaultdict(list) for method in METHODS}
    for stage1 in open_stages(config, options.runs):
        scores = {method: stage1.scores(method)[0] for method in METHODS}
        for method, values in (find_flipped_labels(stage1, scores) or {}).items():
            for key, value in values.items():
                results[method][key].append(value)
            for ratio in RATIOS:
                summary, _ = run_stage2(stage1, method, ratio)
                results[method][ratio].append(summary["test_accuracy"] - stage1.summary["test_accuracy"])
    head = ["method", "AUROC", "found in lowest 10 %", "20 %"]
    head += [f"{what}, points, at {ratio}" for ratio in RATIOS for what in ("stage 2 - stage 1", "minus random")]
    rows = []
    for method, entry in results.items():
        row = [method, cell(entry["auroc"], share=True), *(format_percent(entry[f"found_{k}"]) for k in (10, 20))]
        for ratio in RATIOS:
            paired = [a - b for a, b in zip(entry[ratio], results["random"][ratio], strict=True)]
            row += [cell(entry[ratio], 100, 1), "" if method == "random" else cell(paired, 100, 1)]
        rows.append(row)
    return {"flipped": {m: {str(k): v for k, v in e.items()} for m, e in results.items()}}, [Table(head, rows)]


def flip_everywhere(data: Any, share: float) -> tuple[Any, Tensor]:
    """Return a data set with flipped labels among all samples that are not for testing, and the ids of these samples,
    which depend on their number alone."""
    flipped, record = corrupt(data, [torch.arange(len(data.targets_n))], share, None, seed=0)
    return flipped, torch.tensor(record["flipped"])


def read_flipped(read: Callable[..., Arrays], share: float, *arguments: Any, **options: Any) -> Arrays:
    """Read a data set and flip labels everywhere."""
    return flip_everywhere(read(*arguments, **options), share)[0]


def find_wrong_labels(config: PruningConfig, options: Options) -> Findings:
    """Find wrong labels by ``cascade`` where the samples for validation have as many, for both objectives."""
    read = load(DATASETS, config.dataset_name, "data set")
    results: dict[str, dict[str, list[float]]] = {}
    for share in EVERYWHERE:
        DATASETS["wrong labels"] = partial(read_flipped, read, share)
        for objective in ("loss", "error"):
            found = results[f"{100 * share:g} %, {objective}"] = {"auroc": [], "found_as_many": []}
            folder = f"{config.results_dir}/{share}/{objective}"
            other = dataclasses.replace(config, dataset_name="wrong labels", objective=objective, results_dir=folder)
            for stage1 in open_stages(other, options.runs):
                ids, (_, wrong_ids) = stage1.job.train_ids, flip_everywhere(stage1.job.dataset, share)
                is_wrong_n = torch.isin(ids, wrong_ids).numpy()
                detected = measure_detection(stage1.scores("cascade")[0][ids].numpy(), is_wrong_n)
                for key, values in found.items():
                    values.append(detected[key])
    rows = [[n, cell(one["auroc"], share=True), format_percent(one["found_as_many"])] for n, one in results.items()]
    head = ["wrong labels, objective", "AUROC", "wrong among as many lowest scores"]
    return {"everywhere": results}, [Table(head, rows)]


def in_ways(config: PruningConfig, options: Options) -> Findings:
    """Pruning by ``cascade`` in (steps, folds): stage 2 minus stage 1, minus random, and minus the first way, in
    accuracy and in test loss."""
    config = dataclasses.replace(config, flip_labels=0.0 if options.clean else config.flip_labels or 0.1)
    named = {f"{K} steps, {F} folds": (K, F) for K in options.steps or [1] for F in options.folds or [1]}
    figures: dict[str, list[dict]] = {}
    for stage1 in open_stages(config, options.runs):
        figures.setdefault("stage 1", []).append(stage1.summary)
        for ratio in RATIOS:
            for name, (K, F) in {"random": (1, 1), **named}.items():
                stage1.config = dataclasses.replace(stage1.config, prune_steps=K, val_folds=F)
                method = "random" if name == "random" else "cascade"
                figures.setdefault(f"{ratio}, {name}", []).append(run_stage2(stage1, method, ratio)[0])
    rows, first = [], next(iter(named))
    for ratio in RATIOS:
        for name in ("random", *named):
            of, row = figures[f"{ratio}, {name}"], [f"{ratio}, {name}"]
            for other in ("stage 1", f"{ratio}, random", f"{ratio}, {first}"):
                row += ["", ""] if other == row[0] else format_differences(of, figures[other])
            rows.append(row)
    ways = {name: [{key: s[key] for key, _, _ in FIGURES.values()} for s in of] for name, of in figures.items()}
    return {"ways": ways}, [tabulate_differences(("stage 1", "random", first), rows)]


def chosen_shares(config: PruningConfig, options: Options) -> Findings:
    """Pruning by ``cascade`` to a share of ``--choose_ratio``, and to fixed ones: stage 2 minus stage 1, and minus a
    random pruning to the same share, in accuracy and in test loss."""
    flipped = 0.0 if options.clean else config.flip_labels or 0.1
    config = dataclasses.replace(config, flip_labels=flipped, choose_ratio=config.choose_ratio or CHOICES)
    figures: dict[str, list[dict]] = {}
    for stage1 in open_stages(config, options.runs):
        chosen, _ = choose_ratio(stage1, "cascade")
        for name, share in {"chosen": chosen, **{f"{share:g}": share for share in FIXED}}.items():
            found = {"cascade": stage1.summary, "random": stage1.summary}
            if share < 1:  # else stage 2 would be stage 1 again
                found = {method: run_stage2(stage1, method, share, reuse=True)[0] for method in found}
            figures.setdefault(name, []).append({"share": share, "stage 1": stage1.summary, **found})
    rows = []
    for name, of in figures.items():
        shares = ", ".join(f"{one['share']:g}" for one in of)
        row = [f"chosen: {shares}" if name == "chosen" else name]
        for other in ("stage 1", "random"):
            row += format_differences([one["cascade"] for one in of], [one[other] for one in of])
        rows.append(row)
    return {"shares": config.choose_ratio, "choices": figures}, [tabulate_differences(("stage 1", "random"), rows)]


def lds_table(config: PruningConfig, options: Options) -> Findings:
    """LDS at 1 and 5 % masked, of one run (``--seed``), with bootstrap intervals over the groups."""
    results = {}
    for fraction in (0.01, 0.05):
        stage1 = open_stage1(dataclasses.replace(config, audit_fraction=fraction, methods=METHODS, run_name="lds"))
        results[str(fraction)] = audit(stage1)["methods"]
    rows = [[m, *(format_interval([r[m]["lds"], *r[m]["interval"]], ".3f") for r in results.values())] for m in METHODS]
    accuracy = f"stage 1 test accuracy {stage1.summary['test_accuracy']:.4f}"
    return {"lds": results}, [Table(["method", "LDS, 1 % masked", "5 % masked"], rows), accuracy]


if __name__ == "__main__":
    raise SystemExit(main())
