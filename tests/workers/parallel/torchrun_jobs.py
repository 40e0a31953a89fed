"""Started for each rank by test_distributed.py: several runs in one start of processes."""

import os
import sys
from pathlib import Path

os.environ["OMP_NUM_THREADS"] = "1"
sys.path.insert(0, str(Path(__file__).parents[3]))

ALGORITHMS = {  # (most of them over links that cross processes)
    "qg": dict(protocol="qg"),
    "skew": dict(
        model="cnn_quick", num_workers=5, batch_size=6, max_train=300, worker_weights="samples",
        batches="proportional", batch_norm="shared", logit_adjustment=0.5,
    ),
    "d2": dict(protocol="d2"),
    "tracking": dict(protocol="tracking", mode="exponential_one_peer"),
    "choco": dict(protocol="choco"),
    "quantized": dict(protocol="choco", compression="quantize"),
    "relay": dict(protocol="relay", mode="tree"),
    "hub": dict(protocol="relay", mode="star", num_workers=3),
    "base": dict(protocol="tracking", mode="base", num_workers=5),
    "pushsum": dict(protocol="pushsum", mode="exponential"),
    "cta": dict(order="cta", optimizer="nesterov"),
    "diloco": dict(protocol="diloco", optimizer="adamw", local_steps=3, lr=0.01),
    "scaffold": dict(protocol="scaffold", fraction_fit=0.5),
    "fedprox": dict(protocol="fedprox", server_momentum=0.5),
    "patience": dict(patience=9, min_delta=9.0, eval_every=2),  # the first evaluation is the best
    "ridge": dict(protocol="ridge", trainable="head", num_workers=5, max_rounds=2),  # workers still differ
    "averaged": dict(patience=9, min_delta=9.0, eval_every=2, final_average=True, num_workers=3, absent_workers=0.7),
}
MEAN = ("diloco", "scaffold", "fedprox", "averaged")  # of which processes add up their parts
MODES = ("ring", "exponential_one_peer", "random", "grid", "all", "star")


def config_of(name, folder, **settings):
    """A short run of one topology (by default that of its name), on the engine whose bits do not depend on how rows
    are grouped."""
    from decentralized.utils.args import Config

    defaults = dict(
        model="mlp", epochs=2, engine="threads", quiet=True, plots=False, max_train=500, threads=1, momentum=0.9
    )
    mode = {"mode": name if name in MODES else "ring"}
    return Config(results_dir=str(folder), run_name=name, **(mode | defaults | settings))


if __name__ == "__main__":
    import torch

    from decentralized.training.runner import train_run
    from decentralized.training.storage.run_folder import find_run_folder
    from decentralized.workers.parallel import distributed

    distributed.join(torch.device("cpu"))
    for mode in MODES:
        config = config_of(mode, sys.argv[1])
        train_run(config, find_run_folder(config) / "stage1")
    config = config_of("ring", sys.argv[1], protocol="fedavg", fraction_fit=0.5)
    train_run(config, find_run_folder(config).with_name("fedavg") / "stage1")
    for name, settings in ALGORITHMS.items():
        config = config_of(name, sys.argv[1], **settings)
        train_run(config, find_run_folder(config) / "stage1")
    distributed.leave()
