"""What influence scores cost, against training and against the work that cannot be avoided.

    python -m benchmarks.scores.influence                       some minutes on 2 cores
    python -m benchmarks.scores.influence --quick               smaller runs, two turns
    python -m benchmarks.scores.influence --models mlp cnn
    python -m benchmarks.scores.influence --device cuda         the same on a GPU

Every part of scoring a short run is timed in one process, on the fleet that trained it (same layout and
threads); the parts take turns, and every ratio is the median over the turns. With N workers, r hops:

    dice       all n scores at one scored step, over (r+1) N validation gradients + one pass over the training
               data at a training step's price + (r-1) N Hessian-vector products
    delete     one checkpoint, over one such pass
    cascade    the backward walk with all states kept, over the whole training; and what replaying the states
               from the snapshots of stage 1 adds to it
    if         over one forward pass + the scores from features; and, in .venv-numpy1, which has pyDVL, against
               its EKFAC on the frozen ResNet18
    naive      1-hop dice with validation gradients anew and a gradient of its own for every sample (one sample
               timed and counted for all)
"""

from __future__ import annotations

import statistics
from dataclasses import replace
from functools import partial
from importlib.util import find_spec
from typing import Any

import psutil
import torch

from decentralized.benchmarks.common import Probe, format_machine, machine, median_ratio, spread, take_turns
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.scores.influence_probes import HOPS, Case, last_layer_alone, scored_run
from decentralized.benchmarks.tables import Table
from decentralized.training.setup.execution import find_device
from decentralized.utils.process.machine import cores

CASES = {
    "mlp": [Case("mlp", "digits", 8, 32, 1294, 4, 0.1, "vmap", False)],
    "cnn": [
        Case("cnn", "digits", 8, 32, 1294, 2, 0.1, "threads", True),
        Case("cnn", "3x32x32", 8, 32, 768, 2, 0.1, "threads", True),
    ],
    "resnet18": [Case("resnet18", "3x32x32", 2, 8, 64, 1, 0.01, "threads", True)],
}
PARTS = ["training", "pass", "validation", "product", *(f"dice_{r}" for r in HOPS), "delete"]
PARTS += ["cascade", "cascade_replayed", "if", "if_forward", "if_features", "dice_naive"]
MEANING = {
    "training": "the whole training",
    "pass": "one pass over the training data, in training steps",
    "validation": "validation gradients of all workers",
    "product": "Hessian-vector products of all workers",
    **{f"dice_{r}": f"dice, {r} hop{'s' * (r > 1)}, a scored step" for r in HOPS},
    "delete": "delete, a checkpoint",
    "cascade": "cascade, states kept",
    "cascade_replayed": "cascade, states replayed",
    "if": "if",
    "if_forward": "one forward pass over train and validation",
    "if_features": "if, from features",
    "dice_naive": "dice, 1 hop, naive",
}
NOISE = 1.1  # the bar of `if` is an identity, and single timings of its parts vary by 20 %


class Options(OwnOptions):
    models: tuple[str, ...] = option(tuple(CASES), "networks", names=CASES)
    threads: int = option(cores(), "of the fleet; by default one a core", POSITIVE)
    device: str = option("cpu", "cpu, cuda or cuda:K")
    repeats: int = option(7, "turns", POSITIVE)
    seconds: float = option(0.2, "a part is repeated so long", POSITIVE)
    quick: bool = option(False, "smaller runs, two turns")
    out: str = option("results/benchmarks/influence.json", "JSON file to write")


def ratios(turns: dict[str, list[float]], convolutional: bool) -> list[dict[str, Any]]:
    """Each figure of the module documentation, from the seconds of all turns, with its bar."""
    columns = {name: torch.tensor(values, dtype=torch.float64) for name, values in turns.items()}

    def check(part: str, figure: str, value: Any, limit: Any, bound: float) -> dict[str, Any]:
        ratio = median_ratio(value.tolist(), limit.tolist())
        return {"part": part, "figure": figure, "value": ratio, "bound": bound, "ok": ratio <= bound}

    def unavoidable(hops: int) -> Any:
        return (hops + 1) * columns["validation"] + columns["pass"] + (hops - 1) * columns["product"]

    added = columns["cascade_replayed"] - columns["cascade"]
    forward = columns["if_forward"] + columns["if_features"]
    return [
        *(check(f"dice_{r}", "of the unavoidable work", columns[f"dice_{r}"], unavoidable(r), 1.3) for r in HOPS),
        check("delete", "of a pass", columns["delete"], columns["pass"], 1.5),
        check("cascade", "of training", columns["cascade"], columns["training"], 4.5 if convolutional else 2.5),
        check("cascade_replayed", "of training, added by replay", added, columns["training"], 1.0),
        check("if", "of forward pass + scores from features", columns["if"], forward, NOISE),
    ]


def measure_case(case: Case, options: Options) -> dict[str, Any]:
    """One run: the medians of all its parts, and the ratios with their bars."""
    with Probe(scored_run, case, options.threads, options.seconds, options.device) as probe:
        row = probe()
        answers = take_turns({part: partial(probe, part) for part in PARTS}, options.repeats, enough=240.0)
    turns = {part: [answer["seconds"] for answer in values] for part, values in answers.items()}
    return {
        **row,
        "model": case.model,
        "threads": options.threads,
        "seconds": {part: statistics.median(values) for part, values in turns.items()},
        "peak_mib": {part: min(answer["peak_mib"] for answer in values) for part, values in answers.items()},
        "spread": {part: spread(values) for part, values in turns.items()},
        "naive_over_dice": median_ratio(turns["dice_naive"], turns["dice_1"]),
        "checks": ratios(turns, convolutional=not case.model.startswith("mlp")),
        "turns": turns,
    }


def measure_last_layer(quick: bool) -> dict[str, Any]:
    """``if`` on features against pyDVL on the frozen ResNet18, with its bars."""
    with Probe(last_layer_alone, "resnet18", 64 if quick else 512, 32 if quick else 256) as probe:
        record = probe()
    bars = {"speedup": ("times as fast as pyDVL on the frozen network", 10.0), "spearman": ("with its scores", 0.999)}
    checks = [
        {"part": "if", "figure": figure, "value": record[name], "bound": bound, "ok": record[name] >= bound}
        for name, (figure, bound) in bars.items()
    ]
    return {**record, "case": "resnet18 3x32x32", "checks": checks}


def describe(case: str, check: dict[str, Any], sign: str = "<=") -> str:
    """A ratio beside its bar, as one line."""
    verdict = "ok" if check["ok"] else "missed"
    values = f"{check['value']:.4g} {sign} {check['bound']:g}"
    return f"{verdict:6}  {case}: {MEANING[check['part']]}: {values} {check['figure']}"


def report_case(row: dict[str, Any]) -> Report:
    """Yield the table of one run, and its ratios."""
    sizes = ", ".join(f"{row[name]} {name}" for name in ("samples", "validation", "steps", "floats"))
    yield f"\n{row['case']}, {row['threads']} threads: {sizes}"
    yield Table(["", "seconds", "of training", "spread", "peak MiB"], widths=(52, 12, 12, 8, 9))
    for part, seconds in row["seconds"].items():
        share, noise = seconds / row["seconds"]["training"], row["spread"][part]
        yield [MEANING[part], f"{seconds:.4g}", f"{share:.3g}", f"{noise:.0%}", f"{row['peak_mib'][part]:.0f}"]
    yield f"naive dice costs {row['naive_over_dice']:.0f} times as much as dice\n"
    yield from (describe(row["case"], check) for check in row["checks"])


def smaller(case: Case) -> Case:
    """The case for --quick: three steps."""
    return replace(case, samples=3 * case.workers * case.batch_size, epochs=1, val_fraction=case.val_fraction / 2)


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure the cases of each network."""
    device = find_device(options.device)
    options.device = str(device)
    if options.quick:
        options.repeats, options.seconds = 2, 0.02
    record: dict[str, Any] = {"machine": machine(device), "settings": options.list_values(), "rows": []}
    yield format_machine(record["machine"])
    for model in options.models:
        for case in CASES[model]:
            record["rows"].append(measure_case(smaller(case) if options.quick else case, options))
            yield from report_case(record["rows"][-1])
    if "resnet18" in options.models and options.device == "cpu":
        if find_spec("pydvl"):
            record["last_layer"] = last = measure_last_layer(options.quick)
            yield from (describe(last["case"], check, ">=") for check in last["checks"])
        else:
            yield "if against pyDVL: not measured, since only .venv-numpy1 has it ('make test-numpy1' sets it up)"
    yield record | {"load_average_after": psutil.getloadavg()[0]}
    yield f"\n{options.out}"


if __name__ == "__main__":
    raise SystemExit(main())
