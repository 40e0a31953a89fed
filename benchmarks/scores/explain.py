"""What an explained prediction costs, in retrainings of the audit's fleet (processor time, one thread).

    python -m benchmarks.scores.explain                                       100 predictions of the MLP on the digits
    python -m benchmarks.scores.explain --model cnn_smooth_group --queries 32 --epochs 2
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections.abc import Callable

os.environ.setdefault("OMP_NUM_THREADS", "1")  # before torch loads


def seconds(work: Callable[[], object]) -> float:
    """Processor time of some work."""
    start = time.process_time()
    work()
    return time.process_time() - start


def main(argv: list[str] | None = None) -> int:
    """Measure both, a few times in turn, and print the median ratio."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.scores.explain", description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--model", default="mlp", help="network [mlp]")
    parser.add_argument("--queries", type=int, default=100, help="predictions that are explained together [100]")
    parser.add_argument("--epochs", type=float, default=12, help="length of the run [12]")
    parser.add_argument("--turns", type=int, default=3, help="measurements of each [3]")
    asked = parser.parse_args(argv)

    import torch

    from decentralized.attribution.cascade import differentiate_run
    from decentralized.training.protocols import load_protocol
    from decentralized.training.scoring.recorded_run import RecordedRun
    from decentralized.training.scoring.retrain import choose_fleet_size, train_replicas
    from decentralized.training.setup.build import build
    from decentralized.utils.config import Config

    job = build(Config(model=asked.model, num_workers=6, epochs=asked.epochs, quiet=True, threads=1))
    run = RecordedRun(job, load_protocol(job.config.protocol).rounds(job))
    mean_1D, ids_Q = run.final().mean(0, keepdim=True), torch.arange(asked.queries)
    M = choose_fleet_size(job, 40, 4e9)

    def explained() -> object:
        gradient_QD = run.derivatives.gradients_of(mean_1D, job.test_samples, ids_Q)[1]
        return -differentiate_run(run, (gradient_QD[:, None] / 6).expand(-1, 6, -1).contiguous())

    ratios = []
    for _ in range(asked.turns):
        retraining = seconds(lambda: train_replicas(job, run.rounds, job.sample_weights_n.repeat(M, 1))) / M
        ratios.append(seconds(explained) / asked.queries / retraining)
    middle = sorted(ratios)[len(ratios) // 2]
    print(f"{asked.model}: a prediction costs {middle:.2f} retrainings ({job.execution.engine})")
    return 0


if __name__ == "__main__":
    sys.exit(main())
