"""Compare kfac with kronfluence on single predictions: the LDS, and the processor time for 200 test samples.

    python -m benchmarks.scores.against_kronfluence --images CIFAR    an hour; the same command continues

It needs pip install kronfluence. The truth is each test sample's margin after trainings on random halves (halves.py).
"As it comes" has its recommended damping, since its default is worse. "Tuned" also has the loss with our temperature,
and 512 samples for its factors.

Legend: R repeats, M halves, g samples of a half, Q queries, n samples of the data set, C classes, D floats a row.
"""

from __future__ import annotations

import copy
import dataclasses
import importlib
import importlib.util
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional as F
from torch.utils.data import Subset, TensorDataset

from decentralized.attribution import kfac
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.image_subsets import link_subset
from decentralized.benchmarks.scores.halves import load_outputs, select_tests
from decentralized.benchmarks.tables import Table
from decentralized.scoring.audit import correlate_queries, measure_ceiling
from decentralized.scoring.averaged_models import find_final_model
from decentralized.scoring.query_scores import score_predictions, select_test_samples
from decentralized.scoring.retrain import draw_groups
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS

ON_DIGITS = {"mlp": 15, "cnn": 40}  # epochs
ON_IMAGES = {"thin_resnet": 10, "cnn_quick": 8}
EPOCHS = ON_DIGITS | ON_IMAGES
IMAGES, QUERIES, BATCH = 3000, 200, 64
TRAINING = "--worker_weights samples --batches equal --batch_norm local --logit_adjustment 0"
FLAGS = f"{TRAINING} --threads 1 --audit --audit_fraction 0.5 --resume --quiet --no-plots"


class Options(OwnOptions):
    images: str = option("", "folder of CIFAR-10 with train/ and test/")
    networks: tuple[str, ...] = option(tuple(EPOCHS), "settings", names=EPOCHS)
    seed: int = option(11, "of the scored runs")
    halves: int = option(16, "random halves, each trained twice", POSITIVE)
    checkpoints: tuple[int, ...] = option((4,), "further values of --kfac_checkpoints", POSITIVE)
    results_dir: str = option("results/benchmarks/against_kronfluence", "where the trainings are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print each method's LDS and seconds in each setting, and their means."""
    if not importlib.util.find_spec("kronfluence"):
        raise UsageError("this benchmark needs pip install kronfluence.")
    importlib.import_module("kronfluence")  # before any time is taken
    NETWORKS["thin_resnet"] = "decentralized.benchmarks.scores.halves:build_thin_resnet"
    scorers: dict[str, Callable[[Stage1, Tensor], Tensor]] = {
        "kronfluence, as it comes": partial(score_by_kronfluence, tuned_loss=None),
        "kronfluence, tuned": partial(score_by_kronfluence, tuned_loss=kfac.compute_tempered_losses),
        "kfac": partial(score_by_kfac, checkpoints=1),
        **{f"kfac, {count} checkpoints": partial(score_by_kfac, checkpoints=count) for count in options.checkpoints},
    }
    results: dict[str, list[tuple[float, float]]] = {name: [] for name in scorers}
    yield Table(["network", "method", "LDS", "processor seconds"])
    for network in options.networks:
        stage1 = open_setting(options, network)
        ids_Q = select_tests(stage1)[:QUERIES]
        margins_RMQ = load_margins(stage1, ids_Q)
        for name, score in scorers.items():
            start = time.process_time()
            scores_Qn = score(stage1, ids_Q)
            seconds = time.process_time() - start
            lds = float(np.mean(correlate_queries(scores_Qn, draw_groups(stage1), -margins_RMQ.mean(0))))
            results[name].append((lds, seconds))
            yield [network, name, f"{lds:.3f}", f"{seconds:.1f}"]
        yield [network, "ceiling", f"{measure_ceiling(margins_RMQ):.3f}", ""]
    for name, pairs in results.items():
        lds, seconds = np.mean(pairs, axis=0)
        yield ["mean", name, f"{lds:.3f}", f"{seconds:.1f}"]


def open_setting(options: Options, network: str) -> Stage1:
    """Return the run that is scored. It keeps its snapshots, as any stage 1 for an audit does."""
    words = f"{FLAGS} --model {network} --epochs {EPOCHS[network]} --seed {options.seed}".split()
    words += ["--audit_groups", str(options.halves)]
    words += ["--results_dir", options.results_dir, "--run_name", f"{network}-{options.seed}"]
    if network in ON_IMAGES:
        folder = link_subset(options.images, Path(options.results_dir), IMAGES)
        words += ["--dataset_path", str(folder), "--num_workers", "4"]
    return open_stage1(parse(PruningConfig, words, ""))


def load_margins(stage1: Stage1, ids_Q: Tensor) -> np.ndarray:
    """Return the margins [R, M, Q] of the first stored test samples without each half."""
    outputs_RMQC = load_outputs(stage1)[:, :, : len(ids_Q)]
    labels_RMQ = stage1.job.dataset.test_targets_m[ids_Q].expand(outputs_RMQC.shape[:3])
    return kfac.compute_margins(outputs_RMQC.flatten(0, 2), labels_RMQ.flatten()).view(labels_RMQ.shape).numpy()


def score_by_kfac(stage1: Stage1, ids_Q: Tensor, checkpoints: int) -> Tensor:
    """Return the scores [Q, n] that ``--explain`` uses."""
    stage1 = dataclasses.replace(stage1, config=dataclasses.replace(stage1.config, kfac_checkpoints=checkpoints))
    return score_predictions(stage1, "kfac", select_test_samples(stage1.job, ids_Q.tolist()))


def score_by_kronfluence(stage1: Stage1, ids_Q: Tensor, tuned_loss: kfac.Loss | None) -> Tensor:
    """Return the scores [Q, n] of kronfluence's EKFAC at the final model."""
    library: Any = importlib.import_module("kronfluence")
    job = stage1.job
    loss = tuned_loss or partial(F.cross_entropy, reduction="none")

    class MarginTask(library.Task):
        def compute_train_loss(self, batch: list[Tensor], model: nn.Module, sample: bool = False) -> Tensor:
            outputs, labels = model(batch[0]), batch[1]
            if sample:
                labels = torch.multinomial(outputs.detach().softmax(1), 1)[:, 0]
            return loss(outputs, labels).sum()

        def compute_measurement(self, batch: list[Tensor], model: nn.Module) -> Tensor:
            return kfac.negate_margins(model(batch[0]), batch[1]).sum()

    module = copy.deepcopy(job.model).eval()
    module.load_state_dict(job.engine.layout.state_dict(find_final_model(stage1.run, "consensus")[0]), strict=False)
    train = TensorDataset(*job.samples.plain(job.train_ids))
    queries = TensorDataset(*job.test_samples.plain(ids_Q))
    torch.manual_seed(0)
    drawn = Subset(train, torch.randperm(len(train))[: kfac.FACTOR_SAMPLES].tolist()) if tuned_loss else train
    task = MarginTask()
    with tempfile.TemporaryDirectory() as folder:
        prepared = library.prepare_model(module, task)
        analyzer = library.Analyzer("benchmark", prepared, task, cpu=True, disable_tqdm=True, output_dir=folder)
        analyzer.fit_all_factors("factors", drawn, per_device_batch_size=BATCH)
        analyzer.compute_pairwise_scores(
            "scores",
            "factors",
            queries,
            train,
            per_device_query_batch_size=len(queries),
            per_device_train_batch_size=BATCH,
            score_args=library.ScoreArguments(damping_factor=None),
        )
        scores = analyzer.load_pairwise_scores("scores")["all_modules"]
    return torch.zeros(len(ids_Q), len(job.sample_weights_n)).index_copy_(1, job.train_ids, scores)


if __name__ == "__main__":
    raise SystemExit(main())
