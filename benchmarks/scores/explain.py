"""What an explained prediction costs, in retrainings of the audit's fleet (processor time, one thread).

    python -m benchmarks.scores.explain                                       100 predictions of the MLP on the digits
    python -m benchmarks.scores.explain --model cnn_smooth_group --queries 32 --epochs 2
"""

from __future__ import annotations

import statistics
import time
from functools import partial

import torch

from decentralized.attribution.cascade import differentiate_run
from decentralized.benchmarks.common import time_calls
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.scoring.retrain import choose_fleet_size, train_replicas
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build
from decentralized.utils.args import Config


class Options(OwnOptions):
    model: str = option("mlp", "network")
    queries: int = option(100, "predictions that are explained together", POSITIVE)
    epochs: float = option(12, "length of the run")
    turns: int = option(3, "measurements of each", POSITIVE)


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure both, a few times in turn, and report the median ratio."""
    job = build(Config(model=options.model, num_workers=6, epochs=options.epochs, quiet=True, threads=1))
    run = RecordedRun(job, load_protocol(job.config).rounds(job))
    mean_1D, ids_Q = run.final().mean(0, keepdim=True), torch.arange(options.queries)
    M = choose_fleet_size(job, 40, 4e9)

    def explained() -> object:
        gradient_QD = run.derivatives.gradients_of(mean_1D, job.test_samples, ids_Q)[1]
        return -differentiate_run(run, (gradient_QD[:, None] / 6).expand(-1, 6, -1).contiguous())

    seconds, ratios = partial(time_calls, clock=time.process_time), []
    for _ in range(options.turns):
        retraining = seconds(lambda: train_replicas(job, run.rounds, job.sample_weights_n.repeat(M, 1))) / M
        ratios.append(seconds(explained) / options.queries / retraining)
    middle = statistics.median_high(ratios)
    yield f"{options.model}: a prediction costs {middle:.2f} retrainings ({job.execution.engine})"


if __name__ == "__main__":
    raise SystemExit(main())
