"""Fine-tune image networks of the hub at their default rates, beside the frozen network.

    python -m benchmarks.learning.hub_rates --cifar FOLDER    it needs pip install ".[pretrained]"

benchmarks/cifar_arrays.py describes FOLDER. Each result is stored, so the same command continues.
"""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path

from decentralized.benchmarks.cifar_arrays import register_images
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.scoring.stage1 import open_finished_run
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig

DINO, SWIN = "facebook/dinov2-small", "microsoft/swin-tiny-patch4-window7-224"
SMALL_IMAGES = {"size": {"shortest_edge": 56}, "crop_size": {"height": 56, "width": 56}}  # for DINO
IMAGES = {DINO: (600, 300), SWIN: (160, 100)}  # to train on, and to test; Swin needs its 224 pixels
TRAINING = "--num_workers 2 --epochs 3 --eval_every 1000 --seed 62 --threads 1 --quiet"
SETTINGS = {
    "frozen": "--trainable head",
    "SGD": "--trainable all",
    "AdamW": "--trainable all --optimizer adamw",
}


class Options(OwnOptions):
    cifar: str = option("", "folder with cifar10.npz")
    results_dir: str = option("results/benchmarks/hub_rates", "folder of the runs")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print the test accuracy of each network in each setting."""
    folder = Path(options.results_dir)
    yield Table(["network", "training", "accuracy in %"])
    for network, (trained, tested) in IMAGES.items():
        data = f"cifar10_first{trained}"  # a process remembers a data set by its name
        register_images(options.cifar, data, range(20_000, 20_000 + trained), range(-tested, 0), checked=10)
        for setting in SETTINGS:
            name = f"{Path(network).name} {setting}".replace(" ", "_")
            accuracy = load_result(folder, name, partial(measure_accuracy, folder / name, network, setting, data))
            yield [network, setting, f"{100 * accuracy:.1f}"]


def measure_accuracy(run: Path, network: str, setting: str, data: str) -> float:
    """Train a copy of the network, and return its test accuracy."""
    from huggingface_hub import hf_hub_download

    copy = run.parent / network
    for name in ("config.json", "model.safetensors", "preprocessor_config.json"):
        hf_hub_download(network, name, local_dir=copy)
    if network == DINO:
        path = copy / "preprocessor_config.json"
        path.write_text(json.dumps(json.loads(path.read_bytes()) | SMALL_IMAGES), encoding="utf-8")

    flags = f"{TRAINING} {SETTINGS[setting]} --dataset_name {data} --pruning_algorithm if --resume".split()
    flags += ["--model", f"hf:{copy}", "--results_dir", str(run.parent), "--run_name", run.name]
    return open_finished_run(parse(PruningConfig, flags, "")).summary["test_accuracy"]


if __name__ == "__main__":
    raise SystemExit(main())
