"""The adapted last layer on images or texts that are divided among simulated workers.

    python -m benchmarks.learning.personal_layers --dataset_path IMAGES --alpha 0.3

Each worker is measured on the common test set, with the classes weighted as in its own samples. Results are means over
workers and seeds. Further flags are those of main.py.

Legend: m test samples, C classes.
"""

from __future__ import annotations

import time
from pathlib import Path

import pandas as pd
import torch

from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.learning.personal_models import train_fleet
from decentralized.benchmarks.tables import Table
from decentralized.extras.personal.owner_fit import compute_personal_outputs, fit_personal_model
from decentralized.extras.personal.owners import list_owners
from decentralized.training.protocols import load_protocol
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.workers.evaluation import compute_outputs


class Options(FurtherOptions):
    runs: int = option(3, "seeds", POSITIVE)
    runs_dir: str | None = option(None, "folder that keeps the runs, so that a second command does not train again")
    out: str | None = option(None, "JSON file to write")


def measure_workers(words: list[str], folder: Path) -> list[dict[str, float]]:
    """Train a run, and return for each worker the results of the common and of its personal model."""
    job, fleet = train_fleet(words, folder)
    task, targets_m = job.dataset.task, job.dataset.test_targets_m
    if not task.one_class:
        raise UsageError("this benchmark weights the test samples by class: use data with one class for each sample.")
    model_1D = load_protocol(job.config).model(fleet)
    ids_m = torch.arange(len(targets_m))
    common_mC = compute_outputs(job.engine, model_1D, job.test_samples, ids_m)[0].cpu()
    results = []
    for owner in list_owners(job):
        begun = time.process_time()
        personal = fit_personal_model(job, model_1D, owner.ids).model
        result = {"seconds": time.process_time() - begun}
        count_C = job.dataset.targets_n[owner.ids].bincount(minlength=task.num_outputs)
        weights_m = count_C[targets_m] / targets_m.bincount()[targets_m]
        weights_m /= weights_m.sum()
        personal_mC = compute_personal_outputs(job, model_1D, personal, ids_m).personal_mC
        for model, outputs_mC in (("together", common_mC), ("personal", personal_mC)):
            result[f"loss {model}"] = float(weights_m @ task.losses(outputs_mC, targets_m))
            result[f"accuracy {model}"] = float(weights_m @ (outputs_mC.argmax(1) == targets_m).float())
        results.append(result)
    return results


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train with each seed."""
    first_seed = options.parse_further(Config).seed
    folder = Path(options.runs_dir or options.folder)
    results = []
    for seed in range(first_seed, first_seed + options.runs):
        results += measure_workers([*options.further, "--seed", str(seed)], folder / f"run-{seed}")
    workers = pd.DataFrame(results)
    mean = workers.mean()
    lower = int((workers["loss personal"] < workers["loss together"]).sum())
    yield Table(["loss together", "personal", "accuracy together", "personal", "workers that gain", "CPU seconds"])
    losses = [f"{mean[f'loss {model}']:.3f}" for model in ("together", "personal")]
    accuracies = [f"{100 * mean[f'accuracy {model}']:.1f} %" for model in ("together", "personal")]
    yield [*losses, *accuracies, f"{lower} of {len(workers)}", f"{workers['seconds'].max():.1f}"]
    yield {"workers": results}


if __name__ == "__main__":
    raise SystemExit(main())
