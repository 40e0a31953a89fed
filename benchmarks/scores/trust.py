"""When can a score be trusted? Accuracy, metasmoothness and LDS of all methods, over networks and ways to train them.

    python -m benchmarks.scores.trust                               39 settings on the digits, two seeds each: hours
    python -m benchmarks.scores.trust --settings MLP CNN --seeds 1  some of them
    python -m benchmarks.scores.trust --only cascade                its LDS alone, with the interval of each seed
    python -m benchmarks.scores.trust --table                       what is there, as a table and as a picture

Each line of the record is a setting and a seed: main_pruned.py --audit with 40 groups of 1 and of 5 % of the samples
masked. Lines that are there, of the same flags, are not made again, and what a stopped one had retrained is gone on
with. The picture puts the LDS of ``cascade`` against metasmoothness, and the line at the foot of the table says below
what metasmoothness scores predict badly. Further flags are those of main_pruned.py and hold for every setting.
"""

from __future__ import annotations

import dataclasses
import shutil
import sys
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

from torch import nn

from decentralized.attribution import cascade
from decentralized.attribution.if_variants import UNRELIABLE, compute_gradient_ratio
from decentralized.attribution.method import weigh_workers
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.scores.stages import COMMON
from decentralized.benchmarks.scores.trust_plot import plot_trust, together
from decentralized.benchmarks.scores.trust_seeds import measure_cascade, tabulate_seeds
from decentralized.benchmarks.tables import Table
from decentralized.networks.architectures.cnn import smooth_variant
from decentralized.scoring.audit import audit
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage.run_files import MetricsLog, read_record, write_json
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS

METHODS = ("cascade", "dice", "delete", "if")
FRACTIONS = (0.01, 0.05)
VARIANTS: dict[str, dict[str, Any]] = {  # of networks.architectures.cnn.smooth_variant
    "smooth, GELU": {"activation": "GELU", "gain": 1.5},
    "smooth, tanh": {"activation": "Tanh", "gain": 1.3},
    "smooth, ReLU": {"activation": "ReLU", "gain": 1.4},
    "smooth, max-pooling": {"pooling": "MaxPool2d"},
    "smooth, GroupNorm": {"groups": 8},
    "smooth, twice as wide": {"width": 2.0},
    "smooth, half as wide": {"width": 0.5},
    "smooth, PyTorch's initialization": {"gain": 0.0},
}
RESIDUAL = ("--num_workers", "4", "--batch_size", "32", "--epochs", "12", "--lr", "0.1")
LANGUAGE = (  # needs --dataset_path
    "--dataset_name", "text", "--layers", "2", "--width", "64", "--context", "64", "--max_train", "2400",
    "--val_fraction", "0.1", "--batch_size", "4", "--epochs", "2", "--eps", "0.01",
)
SETTINGS: dict[str, tuple[str, ...]] = {
    "MLP": ("--model", "mlp"),
    "MLP, lr 0.2": ("--model", "mlp", "--lr", "0.2"),
    "MLP, lr 0.5": ("--model", "mlp", "--lr", "0.5"),
    "MLP, 80 epochs": ("--model", "mlp", "--epochs", "80"),
    "MLP, no momentum": ("--model", "mlp", "--momentum", "0"),
    "MLP, no momentum, lr 0.1": ("--model", "mlp", "--momentum", "0", "--lr", "0.1"),
    "MLP, no momentum, lr 0.2": ("--model", "mlp", "--momentum", "0", "--lr", "0.2"),
    "MLP, no momentum, lr 0.5": ("--model", "mlp", "--momentum", "0", "--lr", "0.5"),
    "MLP, no momentum, 80 epochs": ("--model", "mlp", "--momentum", "0", "--epochs", "80"),
    "MLP, lr 0.005": ("--model", "mlp", "--lr", "0.005"),
    "MLP, lr 0.01": ("--model", "mlp", "--lr", "0.01"),
    "MLP, lr 0.02": ("--model", "mlp", "--lr", "0.02"),
    "MLP, 6 workers on a torus, 6 epochs, momentum 0.5": (
        "--model", "mlp", "--num_workers", "6", "--mode", "grid", "--epochs", "6", "--momentum", "0.5",
    ),
    "MLP, everyone with everyone": ("--model", "mlp", "--mode", "all"),
    "MLP, exponential graph": ("--model", "mlp", "--mode", "exponential"),
    "MLP, alone": ("--model", "mlp", "--protocol", "local"),
    "MLP, 5 local steps": ("--model", "mlp", "--local_steps", "5"),
    "MLP, Dirichlet 0.1": ("--model", "mlp", "--alpha", "0.1"),
    "MLP, IID": ("--model", "mlp", "--no-dirichlet"),
    "MLP, tanh": ("--model", "mlp_smooth"),
    "CNN": ("--model", "cnn"),
    "CNN, lr 0.1": ("--model", "cnn", "--lr", "0.1"),
    "CNN, 40 epochs": ("--model", "cnn", "--epochs", "40"),
    "CNN, no momentum, lr 0.2": ("--model", "cnn", "--momentum", "0", "--lr", "0.2"),
    "CNN, GroupNorm": ("--model", "cnn_group"),
    "smooth CNN": ("--model", "cnn_smooth"),
    "smooth CNN, lr 0.1": ("--model", "cnn_smooth", "--lr", "0.1"),
    "smooth CNN, lr 0.2": ("--model", "cnn_smooth", "--lr", "0.2"),
    "smooth CNN, GroupNorm, lr 0.1": ("--model", "cnn_smooth_group", "--lr", "0.1"),
    "smooth CNN, Dirichlet 0.1": ("--model", "cnn_smooth", "--alpha", "0.1"),
    "smooth CNN, everyone with everyone": ("--model", "cnn_smooth", "--mode", "all"),
    **{name: ("--model", name) for name in VARIANTS},
}
LARGER: dict[str, tuple[str, ...]] = {  # measured where asked for: for larger pictures, or slow
    "smooth CNN, head on the map": (
        "--model", "cnn_smooth_direct", "--lr", "0.004", "--batch_size", "8", "--wd", "0.02",
    ),
    "smooth CNN, stem, head on the map": (
        "--model", "cnn_smooth_stem", "--lr", "0.004", "--batch_size", "8", "--wd", "0.02",
    ),
    "ResNet-9, smooth": ("--model", "resnet9_smooth", *RESIDUAL, "--lr", "0.004", "--wd", "0.1"),
    "ResNet-9, pooled": ("--model", "resnet9_pooled", *RESIDUAL),
    "ResNet-18, smooth": ("--model", "resnet18_smooth", *RESIDUAL),
    "GPT": ("--model", "gpt", *LANGUAGE, "--lr", "0.005"),
    "GPT, smooth": ("--model", "gpt_smooth", *LANGUAGE, "--lr", "0.02"),
}


class Options(FurtherOptions):
    settings: tuple[str, ...] = option(tuple(SETTINGS), "those to measure", choices=[*SETTINGS, *LARGER])
    seeds: int = option(2, "seeds of each", POSITIVE)
    first_seed: int = option(0, "settings are chosen on other seeds than reported")
    fractions: tuple[float, ...] = option(FRACTIONS, "shares masked", (lambda share: 0 < share < 1, "between 0 and 1"))
    only: str | None = option(None, "measure only this, with a row for each seed", choices=("cascade", "accuracy"))
    table: bool = option(False, "measure nothing")
    out: str = option("results/benchmarks/trust.jsonl", "record; a plot goes beside it")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what the record lacks, and draw it."""
    register()
    if not options.only and any(name.startswith("GPT") for name in options.settings):
        raise UsageError("the method 'if' cannot score a language model: add --only cascade.")
    fractions = () if options.only == "accuracy" else options.fractions
    path, rest = Path(options.out), options.further
    log = MetricsLog(path)
    there = log.read() if path.exists() else []
    same = [line for line in there if line["flags"] == flags(line["setting"], rest)]
    same = [line for line in same if options.only or "smoothness" in line]
    lines = {(line["setting"], line["seed"]): line for line in same if tells(line, fractions)}
    wanted = [(name, options.first_seed + k) for k in range(options.seeds) for name in options.settings]
    for name, seed in () if options.table else wanted:
        if (name, seed) not in lines:
            folder = path.with_name(f"{path.name}.runs") / digest_json([flags(name, rest), seed])[:12]
            lines[name, seed] = measured(name, seed, rest, folder, fractions, is_full=not options.only)
            log.append({"round": len(there) + len(lines), **lines[name, seed]})
            shutil.rmtree(folder, ignore_errors=True)
    shown = [lines[key] for key in sorted(wanted, key=lambda key: options.settings.index(key[0])) if key in lines]
    if not shown:
        raise UsageError(f"{path} has none of these yet: leave out --table.")
    if options.only:
        yield tabulate_seeds(shown, fractions)
    else:
        yield from (tabulate_settings(shown, fractions), together(shown), optimum_said(shown))
        yield str(plot_trust(shown, path.with_suffix(".png")))


def register() -> None:
    """Make the variants known as networks, before flags take their names."""
    for name, parts in VARIANTS.items():
        named = {key: getattr(nn, value) if isinstance(value, str) else value for key, value in parts.items()}
        NETWORKS.setdefault(name, partial(smooth_variant, **named))


def flags(name: str, rest: list[str]) -> list[str]:
    """What a setting is made of, but for its seed."""
    return [*COMMON, *(SETTINGS | LARGER).get(name, ()), *rest]


def tells(line: dict[str, Any], fractions: Sequence[float]) -> bool:
    """Whether a line of the record tells of all these shares."""
    return set(map(str, fractions)) <= line["lds"].keys()


@patch.object(cascade, "check_possible", lambda *_, **__: None)  # to measure the scores that the product refuses
def measured(
    name: str, seed: int, rest: list[str], folder: Path, fractions: Sequence[float], is_full: bool = True
) -> dict[str, Any]:
    """A line of the record, by a run in this folder, which it goes on with where it was stopped."""
    config = parse(PruningConfig, [*flags(name, rest), "--seed", str(seed)], __doc__ or "", varied=True)
    print(f"{name}, seed {seed}", file=sys.stderr)
    config = dataclasses.replace(config, results_dir=str(folder), quiet=True, plots=False, run_name="run", resume=True)
    stage1 = open_stage1(dataclasses.replace(config, methods=METHODS if is_full else ("cascade",)))
    metric = "perplexity" if "test_perplexity" in stage1.summary else "accuracy"
    line = {"setting": name, "seed": seed, "flags": flags(name, rest), metric: stage1.summary[f"test_{metric}"]}
    if not is_full:
        return line | {"lds": measure_cascade(stage1, fractions)}
    kept = folder / "seconds.json"
    seconds = read_record(kept, "training") if kept.exists() else {"training": stage1.summary["seconds"]}
    for method in METHODS:
        if method not in seconds:
            start = time.perf_counter()
            stage1.scores(method)
            write_json(kept, seconds := {**seconds, method: time.perf_counter() - start})
    layer = stage1.run.last_layer(weigh_workers(config.num_workers, config.target))
    optimum = compute_gradient_ratio(
        layer.head, layer.train_features, layer.train_residuals, stage1.run.weight_decay
    )
    line |= {"gradient_ratio": optimum, "seconds": seconds, "smoothness": {}, "lds": {}}
    for fraction in fractions:
        stage1.config = dataclasses.replace(stage1.config, audit_fraction=fraction)
        record = audit(stage1)
        line["smoothness"][str(fraction)] = record["metasmoothness"]["mean"]
        entries = {name.removesuffix("_published"): entry for name, entry in record["methods"].items()}
        line["lds"][str(fraction)] = {m: [e["lds"], *e["interval"]] for m, e in entries.items()}
    return line


def tabulate_settings(lines: list[dict[str, Any]], fractions: Sequence[float]) -> Table:
    """Return a table with a row for each setting: means over its seeds."""
    rows, masked = [], [str(fraction) for fraction in fractions]
    for name in dict.fromkeys(line["setting"] for line in lines):
        of = [line for line in lines if line["setting"] == name]
        smooth = " / ".join(format_mean([line["smoothness"][f] for line in of]) for f in masked)
        lds = [" / ".join(format_mean([line["lds"][f][m][0] for line in of]) for f in masked) for m in METHODS]
        cost = [format_mean([line["seconds"][m] / line["seconds"]["training"] for line in of], 1) for m in METHODS]
        ratio = format_mean([line["gradient_ratio"] for line in of])
        rows.append([name, format_mean([line["accuracy"] for line in of], 3), smooth, ratio, *lds, " / ".join(cost)])
    shares = " / ".join(f"{100 * fraction:g}" for fraction in fractions)
    head = ["setting", "test accuracy", f"metasmoothness, {shares} %", "gradient ratio"]
    return Table([*head, *(f"LDS of {method}" for method in METHODS), "cost of the four, trainings"], rows)


def optimum_said(lines: list[dict[str, Any]]) -> str:
    """The LDS of ``if`` where the last layer is far from its optimum and where it is not, in a line."""
    said = []
    for words, far in ((f"a gradient ratio from {UNRELIABLE:g} on", True), ("a smaller one", False)):
        there = [line for line in lines if (line["gradient_ratio"] >= UNRELIABLE) is far]
        found = [lds["if"][0] for line in there for lds in line["lds"].values()]
        if found:
            mean, ends = sum(found) / len(found), f"{min(found):.2f} to {max(found):.2f}"
            said.append(f"{words}: {mean:.2f} ({ends}, {len(found)} points)")
    return f"LDS of if with {'; with '.join(said)}"


def format_mean(values: list[float], digits: int = 2) -> str:
    """Return the mean of a figure over seeds, as the table has it."""
    return f"{sum(values) / len(values):.{digits}f}"


if __name__ == "__main__":
    raise SystemExit(main())
