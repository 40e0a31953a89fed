"""The checks of ``benchmarks.device.gpu``, in the order in which they begin.

A check is a function of a :class:`Task` that yields its figures one by one, so that those it has are kept when it
fails. What touches the GPU runs in processes of its own (common.Probe, or main.py itself): an error that poisons
CUDA ends with them.

Legend: N workers, D floats a row.
"""

from __future__ import annotations

import contextlib
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

import safetensors.torch
import torch

from decentralized.benchmarks.common import MIB, Probe, median_ratio, take_turns
from decentralized.benchmarks.device import command_steps, round_times
from decentralized.benchmarks.device.gpu_probes import (
    DATA,
    agreement,
    averaging_error,
    bytes_moved,
    cascade_scores,
    default_agreement,
    default_waits,
    gossip_times,
    synchronizations,
)
from decentralized.benchmarks.scores.influence_probes import Case, scored_run
from decentralized.benchmarks.speed.bars import CERTIFICATE
from decentralized.benchmarks.speed.training_probes import Setting, build_model, fleet_rounds
from decentralized.storage.run_files import read_metrics, read_result
from decentralized.workers.engines.row_layout import RowLayout
from decentralized.workers.engines.step_graph import GRAPHED_ROWS

PROJECT = Path(__file__).parents[2]
# On grey images, the quick networks have layers of odd sizes. Many small MLPs are batched.
COMMANDS = ("--model resnet_quick --num_workers 4 --batch_size 8", "--model mlp --num_workers 64 --min_shard 2")
NETWORKS = ("resnet18", "resnet50", "squeezenet", "resnet_quick")
LARGE_BATCH = 64
Figures = Iterator[dict[str, Any]]


@dataclass(frozen=True)
class Task:
    """What a check gets: the device, whether sizes are small, an empty folder, and when it must be done
    (``time.monotonic()``). ``data``: the flags that name the data of whole commands."""

    device: str
    quick: bool
    folder: Path
    deadline: float
    data: str = ""
    probes: list[Probe] = field(default_factory=list)

    def start(self, build: Callable[..., Callable[..., Any]], *arguments: Any) -> Probe:
        """Start a measuring process, which is killed at the deadline."""
        self.probes.append(Probe(build, *arguments))
        return self.probes[-1]

    @property
    def on_gpu(self) -> bool:
        return self.device != "cpu"

    def speed_claim(self, name: str | None) -> str | None:
        """The name of a claim on time or memory, which small sizes, or a CPU, need not meet."""
        return name if self.on_gpu and not self.quick else None

    @property
    def turns(self) -> tuple[float, int]:
        """Seconds that each side is measured, and turns that they are split into."""
        return (0.2, 2) if self.quick else (1.5, 3)

    def seconds_left(self) -> float:
        """Until the check must be done."""
        return max(0.1, self.deadline - time.monotonic())


@dataclass(frozen=True)
class Check:
    """``measure(task)`` yields figures. ``seconds``: what it may take before it is ended. ``on_cpu``: whether it has
    something to say without a GPU (then only that the command works). ``is_timed``: whether it must run alone."""

    name: str
    measure: Callable[[Task], Figures]
    seconds: float
    on_cpu: bool = False
    is_timed: bool = False


def figure(what: str, value: float, claim: str | None = None, **details: Any) -> dict[str, Any]:
    """A figure, held against the claim of that name in ``bars.CERTIFICATE`` (None: it is only reported)."""
    bound, at_most = CERTIFICATE[claim] if claim else (None, True)
    ok = bound is None or (value <= bound if at_most else value >= bound)
    return {"what": what, "value": value, "bound": bound, "at_most": at_most, "ok": bool(ok), **details}


# ---- 1. correctness ------------------------------------------------------------------------------------------


def correctness(task: Task, network: str) -> Figures:
    """Engines against the loop, and the GPU's loop against the CPU's, in float64; again after eight fleets."""
    with task.start(agreement, network, task.device) as probe:
        for moment in ("at first", "after eight fleets"):
            kinds = DATA[:1] if task.quick and moment != "at first" else DATA
            answers = {data: probe(data) for data in kinds}
            for pair in answers["plain"]:
                yield pair_figure(f"{pair}, {moment}", {d: a[pair] for d, a in answers.items() if pair in a})
            if moment == "at first":
                answer = probe("fleets")
                yield figure("MiB that a destroyed fleet leaves", answer["left_mib"], "left" if task.on_gpu else None)
                yield pair_figure("graph that outlived eight fleets = loop", {"plain": answer["living"]})


def pair_figure(what: str, answers: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """The worst distance of a pair over the kinds of data (one that is no number is the worst of all)."""
    worst = torch.tensor([a["distance"] for a in answers.values()], dtype=torch.float64).max().item()
    same = [data for data, answer in answers.items() if answer["same_bits"]]
    return figure(what, worst, "distance", data=list(answers), same_bits=same)


def check_defaults(task: Task) -> Figures:
    """Compare commands with the CPU, under their defaults: unequal batches, shared statistics and adjusted logits."""
    for flags in COMMANDS:
        with task.start(default_agreement, flags, task.device) as probe:
            yield pair_figure(f"{flags} = on the CPU", {"digits": probe()})


def check_averaging(task: Task) -> Figures:
    """Average equal rows in float32, which must keep them, although the program has asked for TensorFloat-32."""
    with task.start(averaging_error, task.device) as probe:
        yield figure("change of equal rows by averaging in float32", probe(), "averaging")


def compare_precisions(task: Task) -> Figures:
    """Compare a short training under --amp with the same one in float32."""
    size = "--num_workers 2 --max_train 300 --epochs 3" if task.quick else "--num_workers 4 --epochs 5"
    flags = f"--model resnet_quick {size} --partition iid --no-tf32 --no-compare_alone --no-plots --quiet".split()
    command = [sys.executable, "main.py", *flags, "--device", task.device, "--results_dir", str(task.folder)]
    finish(task, [*command, "--run_name", "float32"])
    finish(task, [*command, "--run_name", "amp", "--amp"])
    plain, mixed = (read_result(task.folder / name / "stage1") for name in ("float32", "amp"))
    for metric in ("accuracy", "loss"):
        values = {"float32": plain[f"test_{metric}"], "amp": mixed[f"test_{metric}"]}
        difference = abs(values["amp"] - values["float32"])
        yield figure(f"test {metric} under --amp against float32", difference, f"amp_{metric}", **values)


def prune_briefly(task: Task, network: str) -> Figures:
    """Train a network on the digits, score it by IF, DICE and Delete, prune, train again, and draw the report."""
    size = "--epochs 5 --amp" if task.on_gpu else "--epochs 1 --num_workers 2 --max_train 60"
    flags = f"--model {network} {size} --pruning_algorithm if dice delete --train_ratio 0.8 --run_name run --quiet"
    command = [sys.executable, "main_pruned.py", *flags.split(), "--device", task.device]
    finish(task, [*command, "--results_dir", str(task.folder)])
    for stage in sorted(task.folder.glob("run/**/stage[12]*/summary.json")):
        yield figure(f"test accuracy of {stage.parent.name}", read_result(stage.parent)["test_accuracy"])


# ---- 2. synchronizations -------------------------------------------------------------------------------------


def waiting(task: Task) -> Figures:
    """How often a step, and a round as the trainer runs it, make the CPU wait for the GPU."""
    for model, engine in (("cnn", "loop"), ("cnn", "graph"), ("mlp", "vmap")):
        with task.start(synchronizations, model, engine, task.device) as probe:
            for what in ("step", "step, all options", "round"):
                where = probe(what)
                lines = "".join(f"; {place} x {count}" for place, count in where.items())
                yield figure(f"waits in a {what} ({model}, {engine}){lines}", sum(where.values()), "waits", where=where)
    for flags in COMMANDS:
        with task.start(default_waits, flags, task.device) as probe:
            where = probe()
        yield figure(f"waits in a round of {flags}", sum(where.values()), "waits", where=where)


# ---- 3. speed ------------------------------------------------------------------------------------------------


def compare_rounds(task: Task) -> Figures:
    """Time the rounds of each network beside the textbook loop and a central network, at two sizes of the batch."""
    builders = {
        "our rounds": round_times.time_our_rounds,
        "textbook loop": round_times.time_textbook_loop,
        "central network": round_times.time_central_network,
    }
    cases = []
    for network in NETWORKS if task.on_gpu else NETWORKS[-1:]:
        cases.append((network, round_times.parse_flags(network, None, task.device).batch_size))
    if not task.quick:
        cases.append(("resnet18", LARGE_BATCH))
    claims = {(*cases[0], "textbook loop"): "textbook", ("resnet18", LARGE_BATCH, "central network"): "central"}
    seconds, repeats = task.turns
    failures = []
    with contextlib.ExitStack() as processes:
        probes = {
            case: {name: processes.enter_context(task.start(one, *case, task.device)) for name, one in builders.items()}
            for case in cases
        }
        for sides in probes.values():  # they build side by side, and nothing is timed until all are ready
            for name in list(sides):
                try:
                    sides[name].wait()
                except RuntimeError as error:
                    failures.append(error)
                    del sides[name]
        for (network, size), sides in probes.items():
            rates = take_turns({name: partial(probe, seconds / repeats) for name, probe in sides.items()}, repeats)
            for name, rate in rates.items():
                yield figure(f"images a second, {name} of {network}, batches of {size}", median(rate))
                if name != "our rounds" and "our rounds" in rates:
                    claim = task.speed_claim(claims.get((network, size, name)))
                    yield figure(f"our rounds over the {name}", median_ratio(rates["our rounds"], rate), claim)
    if failures:
        raise failures[0]


def compile_central_network(task: Task) -> Figures:
    """Time what torch.compile adds to the central ResNet18."""
    seconds, repeats = task.turns
    start = partial(task.start, round_times.time_central_network, "resnet18", LARGE_BATCH, task.device)
    with start(True) as compiled, start(False) as plain:
        compiled.wait()
        plain.wait()
        sides = {"compiled": partial(compiled, seconds / repeats), "plain": partial(plain, seconds / repeats)}
        rates = take_turns(sides, repeats)
    what = f"compiled over plain central network of resnet18, batches of {LARGE_BATCH}"
    yield figure(what, median_ratio(rates["compiled"], rates["plain"]), rates=rates)


def thousand(task: Task) -> Figures:
    """The largest fleet of one graph, and one of two: rate and memory. A worker's memory is what so many more take:
    the workspaces of the streams are there once."""
    sizes, peaks = (8, 16) if task.quick else (GRAPHED_ROWS, 1024), []
    for N in sizes:
        setting = Setting("cnn", task.device, "graph", channels_last=True)
        with task.start(fleet_rounds, setting, N, 1) as fleet:
            answer = fleet(task.turns[0])
        yield figure(f"node-steps a second of {N} CNN workers", answer["rate"], peak_mib=answer["peak_memory"])
        peaks.append(answer["peak_memory"] * MIB / 4 / RowLayout(build_model("cnn")).D)
    rows = (peaks[1] - peaks[0]) / (sizes[1] - sizes[0])
    yield figure(f"rows of memory a CNN worker, {sizes[0]} to {sizes[1]}", rows, task.speed_claim("rows"))


def gossip_bandwidth(task: Task) -> Figures:
    """A gossip's time in plain copies of the matrix, by graph; and the bytes that it must move, by second."""
    modes = ("copy", "ring", "exponential", "all")
    seconds, repeats = task.turns
    for model, N in (("mlp", 8),) if task.quick else (("cnn", 256), ("resnet18", 16)):
        row_bytes = 4 * RowLayout(build_model(model)).D
        with task.start(gossip_times, Setting(model, task.device, "loop"), N) as probe:
            sides = {mode: partial(probe, mode, seconds / repeats / len(modes)) for mode in modes}
            turns = take_turns(sides, repeats, enough=seconds)
        moved = {mode: bytes_moved(mode, N, row_bytes) for mode in modes}
        for mode in modes[1:]:
            yield figure(
                f"copies that a gossip takes, {mode} of {N} {model}, {moved[mode] / moved['copy']:.1f} by its bytes",
                median_ratio(turns[mode], turns["copy"]),
                microseconds=1e6 * median(turns[mode]),
                gb_per_second=1e-9 * moved[mode] / median(turns[mode]),
                copy_gb_per_second=1e-9 * moved["copy"] / median(turns["copy"]),
            )


# ---- 4. the command ------------------------------------------------------------------------------------------


def split_command(task: Task, network: str, epochs: int, claim: str) -> Figures:
    """Time the steps of main_pruned.py. Its stage 2 is short, since it has the rounds of stage 1."""
    data = "--max_train 200" if task.quick else task.data
    epochs = 2 if task.quick else epochs
    flags = f"{data} --model {network} --epochs {epochs} --train_ratio 0.5 --stage2_epochs 1".split()
    flags += ["--amp" if task.on_gpu else "--no-amp", "--results_dir", str(task.folder)]
    with task.start(command_steps.time_pruning, flags, task.device) as probe:
        steps = probe()
    for step in steps:
        busy = "" if step["busy"] is None else f" (the GPU works in {step['busy']:.0%})"
        yield figure(f"seconds {'. ' * step['depth']}{step['name']}{busy}", step["seconds"], busy=step["busy"])
    rounds = next(step for step in steps if step["name"] == command_steps.ROUNDS)
    choosing = sum(step["seconds"] for step in steps if step["name"] in command_steps.CHOOSING)
    figures = {
        "busy": ("share of the training in which the GPU works", rounds["busy"]),
        "epochs": ("epochs that IF, DICE, Delete and the selection take", epochs * choosing / rounds["seconds"]),
    }
    for name, (what, value) in figures.items():
        if value is not None:
            yield figure(what, value, task.speed_claim(name if name == claim else None))
    if rounds["busy"] is None and task.speed_claim(claim):
        raise RuntimeError("nvidia-smi has not told how busy the GPU is")


# ---- 5. scores -----------------------------------------------------------------------------------------------


def scoring(task: Task) -> Figures:
    """Time the scores of ``cascade`` against the training."""
    images, samples = ("digits", 96) if task.quick else ("3x32x32", 768)
    case = Case("cnn", images, 4 if task.quick else 8, 32, samples, 2 if task.quick else 10, 0.1, "threads", True)
    parts = ("training", "pass", "cascade")
    with task.start(scored_run, case, 1, 0.1, task.device) as probe:
        sizes = probe()
        sides = {part: partial(probe, part) for part in parts}
        turns = take_turns(sides, task.turns[1], enough=task.seconds_left() / 2, at_least=2)
    seconds = {part: [answer["seconds"] for answer in answers] for part, answers in turns.items()}
    ratio = median_ratio(seconds["cascade"], seconds["training"])
    yield figure("scoring over training", ratio, task.speed_claim("scoring"), sizes=sizes, seconds=seconds)
    steps = [case.epochs * one for one in seconds["pass"]]
    yield figure("scoring over training's steps, once recorded", median_ratio(seconds["cascade"], steps))


def scores_agree(task: Task) -> Figures:
    """The same scores from the CPU, in float64, with plain steps and recorded ones ('threads', on a CPU)."""
    cases = {e: Case("cnn", "digits", 4, 16, 192, 2, 0.05, e, False, "float64") for e in ("loop", "threads")}
    with task.start(cascade_scores, cases["loop"], "cpu") as probe:
        reference = torch.tensor(probe(), dtype=torch.float64)
    for engine, case in cases.items():
        with task.start(cascade_scores, case, task.device) as probe:
            scores = torch.tensor(probe(), dtype=torch.float64)
        worst = ((scores - reference).abs().max() / reference.abs().max()).item()
        name = "graph" if engine == "threads" and task.on_gpu else engine
        yield figure(f"cascade on {task.device} ({name}) = on the CPU", worst, "scores")


# ---- 6. kill and resume --------------------------------------------------------------------------------------


def kill_and_resume(task: Task) -> Figures:
    """A deterministic run killed by SIGKILL after a checkpoint and resumed, against an undisturbed one."""
    epochs = "12" if task.quick else "40"
    flags = ["--model", "cnn", "--num_workers", "4", "--max_train", "300", "--epochs", epochs, "--checkpoint_every"]
    flags += ["4", "--deterministic", "--device", task.device, "--no-plots", "--quiet", "--results_dir"]
    command = [sys.executable, "main.py", *flags, str(task.folder), "--run_name"]
    whole, killed = (task.folder / name / "stage1" for name in ("whole", "killed"))
    finish(task, [*command, "whole"])
    with started([*command, "killed"]) as process:
        while not list(killed.glob("checkpoints/*.safetensors")) and process.poll() is None:
            if time.monotonic() > task.deadline:
                raise RuntimeError("no checkpoint in time")
            time.sleep(0.002)
        process.send_signal(signal.SIGKILL)
        process.communicate()
    if process.returncode != -signal.SIGKILL or (killed / "summary.json").exists():
        raise RuntimeError(f"the run ended before it could be killed (code {process.returncode})")
    finish(task, [*command, "killed", "--resume"])
    last = max(whole.glob("checkpoints/*.safetensors")).relative_to(whole)
    compared = (str(last), "model.safetensors")
    different = [name for name in compared if not same_tensors(whole / name, killed / name)]
    if timeless(whole) != timeless(killed):
        different.append("metrics.jsonl")
    yield figure("files that differ after kill -9 and --resume", len(different), "resume", different=different)


@contextlib.contextmanager
def started(command: list[str]) -> Iterator[subprocess.Popen]:
    """The command as a process, which ends with the block."""
    process = subprocess.Popen(
        command, cwd=PROJECT, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, errors="replace"
    )
    try:
        yield process
    finally:
        if process.poll() is None:
            process.kill()
            process.communicate()


def finish(task: Task, command: list[str]) -> None:
    """Run to the end. Raises RuntimeError with the last line of what it says where it fails."""
    with started(command) as process:
        errors = process.communicate(timeout=task.seconds_left())[1]
    if process.returncode != 0:
        raise RuntimeError(f"{command[1]} ended with code {process.returncode}: {reason(errors)}")


def reason(text: str) -> str:
    """What went wrong, as one line: the first after a traceback (CUDA's errors go on with advice), else the last."""
    lines = [line.rstrip() for line in text.splitlines() if line.strip()]
    indented = [i for i, line in enumerate(lines) if line.startswith("  ")]
    after = lines[indented[-1] + 1 :] if indented else lines[-1:]
    return after[0] if after else "it said nothing"


def same_tensors(a: Path, b: Path) -> bool:
    """Whether two files hold the same tensors, to the bit; one that is missing does not."""
    if not (a.exists() and b.exists()):
        return False
    one, other = safetensors.torch.load_file(a), safetensors.torch.load_file(b)
    return one.keys() == other.keys() and all(torch.equal(one[name], other[name]) for name in one)


def timeless(run_dir: Path) -> list[dict[str, Any]]:
    """The metrics without the wall clock."""
    return [{k: v for k, v in line.items() if k != "seconds"} for line in read_metrics(run_dir)]


CHECKS = [
    Check("correctness-mlp", partial(correctness, network="mlp"), 240, on_cpu=True),
    Check("correctness-cnn", partial(correctness, network="cnn"), 240, on_cpu=True),
    Check("correctness-batchnorm", partial(correctness, network="batchnorm"), 240, on_cpu=True),
    Check("correctness-defaults", check_defaults, 240, on_cpu=True),
    Check("correctness-averaging", check_averaging, 120, on_cpu=True),
    Check("correctness-amp", compare_precisions, 240, on_cpu=True),
    Check("correctness-cascade", scores_agree, 240, on_cpu=True),
    *(Check(f"pruning-{name}", partial(prune_briefly, network=name), 300, on_cpu=True) for name in NETWORKS),
    Check("synchronizations", waiting, 240),
    Check("resume", kill_and_resume, 240, on_cpu=True),
    Check("speed-rounds", compare_rounds, 240, on_cpu=True, is_timed=True),
    Check("speed-command-resnet18", partial(split_command, network="resnet18", epochs=10, claim="epochs"), 300,
          is_timed=True),
    Check("speed-command-resnet_quick", partial(split_command, network="resnet_quick", epochs=40, claim="busy"), 300,
          on_cpu=True, is_timed=True),
    Check("speed-compiled", compile_central_network, 240, is_timed=True),
    Check("speed-thousand", thousand, 120, on_cpu=True, is_timed=True),
    Check("speed-gossip", gossip_bandwidth, 60, on_cpu=True, is_timed=True),
    Check("speed-cascade", scoring, 120, on_cpu=True, is_timed=True),
]
