"""Measure what --amp does to times and results on this CPU. The same command continues.

    python -m benchmarks.speed.mixed_precision --studies steps kernels    ONEDNN_MAX_CPU_ISA=AVX2 imitates a laptop
    python -m benchmarks.speed.mixed_precision --studies scores --cifar FOLDER
    python -m benchmarks.speed.mixed_precision --studies judge --cifar FOLDER    it needs pip install ".[pretrained]"

steps: a training step in bfloat16 over one in float32.
kernels: a step without oneDNN, as on Apple silicon, with NNPACK over one without.
scores: the rank correlations between both precisions, on one stage 1 of resnet_quick.
judge: the time of its features, and its F1 on CIFAR-10N.
"""

from __future__ import annotations

import time
import warnings
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

import torch
from scipy.stats import spearmanr
from sklearn.metrics import f1_score
from torch import nn

from decentralized.attribution.method import score_samples
from decentralized.benchmarks.cifar_arrays import register_images
from decentralized.benchmarks.common import median_ratio, take_warm_turns, time_calls
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.extras.judge.judge_features import open_network
from decentralized.labels.record_store import load_record
from decentralized.networks import load_model
from decentralized.scoring.method_limits import select_options
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.scoring.stage1 import Stage1, open_finished_run, open_stage1
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.process.bfloat16 import find_support
from decentralized.utils.process.devices import keep_freed_memory, mix_precision

STUDIES = ("steps", "kernels", "scores", "judge")
NETWORKS = ("cnn", "cnn_quick", "resnet_quick", "squeezenet_bn")
SHAPE = (3, 32, 32)
BATCH = 32
TURNS = 5
METHODS = ("if", "dice", "delete")  # kfac always computes in float32
JUDGE = "hf:facebook/dinov2-small"
FIRST_IMAGE = 10_000  # earlier ones have chosen the judge's rules
TEST_IMAGES = 500
TIMED_IMAGES = 64
CPU = torch.device("cpu")


class Options(OwnOptions):
    studies: tuple[str, ...] = option(("steps", "kernels"), "what to measure", names=STUDIES)
    cifar: str = option("", "folder with cifar10.npz (benchmarks/cifar_arrays.py)")
    images: int = option(5000, "training images of the studies scores and judge", POSITIVE)
    results_dir: str = option("results/benchmarks/mixed_precision", "where the trainings and the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print a table for each study."""
    keep_freed_memory()
    yield f"bfloat16 on this processor: {find_support().value}"
    load = partial(load_result, Path(options.results_dir))
    if "steps" in options.studies:
        yield Table(["network", "float32 in ms", "bfloat16 in ms", "ratio"])
        for name in NETWORKS:
            yield compare_steps(name, partial(mix_precision, CPU))
    if "kernels" in options.studies:
        yield Table(["network", "without NNPACK in ms", "with NNPACK in ms", "ratio"])
        with warnings.catch_warnings(action="ignore"), torch.backends.mkldnn.flags(enabled=False):
            for name in NETWORKS:
                yield compare_steps(name, nullcontext, torch.backends.nnpack.flags)
    if "scores" in options.studies:
        rows = load(f"scores{options.images}", partial(compare_scores, options))
        yield Table(["method", "rank correlation", "time ratio"], rows)
    if "judge" in options.studies:
        yield Table(["precision", "F1 with checked labels", "F1 without"])
        for precision in ("float32", "bfloat16"):
            yield [precision, *load(f"judge{options.images}-{precision}", partial(measure_judge, options, precision))]
        yield f"its features take {time_judge(options):.2f} times as long in bfloat16"


def compare_steps(name: str, forward: Any, whole: Any = nullcontext) -> list[str]:
    """Return the times of a step with a setting off and on. It wraps the ``forward`` pass, or the ``whole`` step."""
    network = load_model(name, 10, SHAPE, seed=0).to(memory_format=torch.channels_last)  # type: ignore[call-overload]
    images = torch.randn(BATCH, *SHAPE).contiguous(memory_format=torch.channels_last)
    labels = torch.arange(BATCH) % 10

    def make_step(is_on: bool) -> None:
        with whole(is_on):
            with forward(is_on):
                outputs = network(images)
            nn.functional.cross_entropy(outputs.float(), labels).backward()

    sides = {is_on: partial(time_calls, partial(make_step, is_on), clock=time.process_time) for is_on in (False, True)}
    seconds = take_warm_turns(sides, TURNS)
    milliseconds = [f"{1000 * median(values):.0f}" for values in seconds.values()]
    return [name, *milliseconds, f"{median_ratio(seconds[True], seconds[False]):.1f}"]


def configure_run(options: Options, run_name: str, **flags: Any) -> tuple[PruningConfig, Any]:
    """Return the configuration of a run on CIFAR-10N, and the true labels of its training images."""
    trained = range(FIRST_IMAGE, FIRST_IMAGE + options.images)
    true_n = register_images(options.cifar, "cifar10_worst", trained, range(TEST_IMAGES))
    flags |= {"dataset_name": "cifar10_worst", "augment": "flip", "threads": 1, "resume": True, "quiet": True}
    flags |= {"results_dir": options.results_dir, "run_name": f"{run_name}-{options.images}"}
    return make_config(PruningConfig, flags), true_n


def compare_scores(options: Options) -> list[list[str]]:
    """Score the stored models of one training in both precisions."""
    config, _ = configure_run(options, "scores", model="resnet_quick")
    stage1 = open_stage1(config)
    rows = []
    for method in METHODS:
        plain, plain_seconds = compute_scores(stage1, method, is_mixed=False)
        mixed, mixed_seconds = compute_scores(stage1, method, is_mixed=True)
        rows.append([method, f"{spearmanr(plain, mixed).statistic:.4f}", f"{mixed_seconds / plain_seconds:.2f}"])
    return rows


def compute_scores(stage1: Stage1, method: str, is_mixed: bool) -> tuple[torch.Tensor, float]:
    """Return the scores of the training samples as if the run had ``--amp``, or not, and their processor seconds."""
    job = stage1.job
    engine = replace(job.engine, autocast=torch.bfloat16 if is_mixed else None)
    job = replace(job, config=replace(job.config, amp=is_mixed), engine=engine, _kept={})
    run = RecordedRun(job, stage1.run.rounds, stage1.run_dir, is_differentiated=False)
    run.set_final(stage1.read_final().tensors)
    start = time.process_time()
    scores_n = score_samples(method, run, select_options(stage1.config, method), lambda _: None)
    return scores_n[job.train_ids], time.process_time() - start


def measure_judge(options: Options, precision: str) -> list[str]:
    """Return the F1 of the labels that the judge calls wrong, with checked labels and without."""
    flags: dict[str, Any] = {"model": "linear", "epochs": 1}  # the judge does not read stage 1
    flags |= {"check_with": JUDGE, "wrong_labels": "relabel", "amp": precision == "bfloat16"}
    cells = []
    for name, checks in ("checked", {"checked_labels": "val"}), ("unchecked", {}):
        config, true_n = configure_run(options, f"{name}-{precision}", **flags, **checks)
        record = load_record(open_finished_run(config))
        n = len(true_n)
        cells.append(f"{f1_score(record.labels_m[:n] != true_n, record.judgement.is_wrong_m[:n]):.4f}")
    return cells


def time_judge(options: Options) -> float:
    """Return the processor time of the judge's features in bfloat16 over that in float32."""
    config, _ = configure_run(options, "timed", model="linear", epochs=1)
    network = open_network(JUDGE, open_finished_run(config).job.dataset)

    def compute_features(is_mixed: bool) -> None:
        list(replace(network, is_mixed=is_mixed).compute_features(network.samples, torch.arange(TIMED_IMAGES)))

    sides = {
        is_mixed: partial(time_calls, partial(compute_features, is_mixed), clock=time.process_time)
        for is_mixed in (False, True)
    }
    seconds = take_warm_turns(sides, 3)
    return median_ratio(seconds[True], seconds[False])


if __name__ == "__main__":
    raise SystemExit(main())
