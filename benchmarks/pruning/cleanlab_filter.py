"""Compare the default pruning with cleanlab's filter, on the images that full_size.py has linked to people's labels.

    python -m benchmarks.pruning.cleanlab_filter --dataset_path results/benchmarks/full_size/images/worst_of_three

It needs pip install cleanlab. cleanlab gets the probabilities of a three-fold cross-validation of the same training,
and removes as many samples as it finds wrong. Further flags are those of main_pruned.py. The same command continues.
"""

from __future__ import annotations

import dataclasses
import importlib
import importlib.util
from pathlib import Path

import torch
from torch import Tensor

from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark
from decentralized.benchmarks.pruning.people_labels import has_wrong_label
from decentralized.benchmarks.tables import Table
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.pruning.jobs.prune import run_stage2
from decentralized.pruning.stage2.placed_plan import resolve_plan
from decentralized.pruning.stage2.stage2_record import Origin, Stage2
from decentralized.pruning.stage2.stage2_run import train_by_plan
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.storage.run_files import read_sources
from decentralized.storage.tensor_files import load_tensor
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import RANDOM_SCORES
from decentralized.workers.evaluation import compute_outputs

FOLDS = 3
SHARE = 0.6
DEFAULTS = "--model cnn_quick --num_workers 10 --max_train 15000 --val_fraction 0.05 --epochs 8 --resume".split()


@benchmark(FurtherOptions, __doc__)
def main(options: FurtherOptions) -> Report:
    """Print the accuracy of each choice, and how many wrong labels it keeps."""
    config = options.parse_further(PruningConfig, *DEFAULTS, "--results_dir", "results/benchmarks/cleanlab_filter")
    if not config.dataset_path or not importlib.util.find_spec("cleanlab"):
        raise UsageError("this benchmark needs --dataset_path, and pip install cleanlab.")
    stage1 = open_stage1(config)
    sources = read_sources(stage1.run_dir) or ()
    is_wrong_n = torch.tensor([has_wrong_label(Path(config.dataset_path, source)) for source in sources])

    def format_row(name: str, ids: Tensor, summary: dict[str, float]) -> list[str]:
        return [name, f"{len(ids):,}", f"{int(is_wrong_n[ids].sum()):,}", f"{100 * summary['test_accuracy']:.1f}"]

    yield Table(["choice", "samples", "wrong labels", "accuracy"])
    yield format_row("all samples", stage1.job.train_ids, stage1.summary)
    for method in ("random", RANDOM_SCORES, "if"):
        summary, _ = run_stage2(stage1, method, SHARE, reuse=True)
        yield format_row(method, select_kept_samples(stage1, method, SHARE), summary)
    ids = load_tensor(stage1.folder / "influence" / "cleanlab.safetensors", "ids", lambda: filter_samples(stage1))
    plan = resolve_plan(stage1, Stage2(Origin("if", len(ids) / len(stage1.job.train_ids)), ids))
    plan = dataclasses.replace(plan, run_dir=stage1.folder / "stage2_cleanlab")
    summary, _ = train_by_plan(stage1, plan, reuse=True)
    yield format_row("cleanlab", ids, summary)


def filter_samples(stage1: Stage1) -> Tensor:
    """Return the ids of the training samples that cleanlab keeps."""
    find_label_issues = importlib.import_module("cleanlab.filter").find_label_issues
    job, ids_m = stage1.job, stage1.job.train_ids
    probabilities_mC = torch.zeros(len(ids_m), job.dataset.task.num_outputs)
    for fold in range(FOLDS):
        is_held_m = torch.arange(len(ids_m)) % FOLDS == fold
        model_1D = stage1.retrain_on(ids_m[~is_held_m]).run.final().mean(0, keepdim=True)
        outputs_kC = compute_outputs(job.engine, model_1D, job.samples, ids_m[is_held_m])[0]
        probabilities_mC[is_held_m] = outputs_kC.float().softmax(1).cpu()
    is_issue_m = find_label_issues(job.dataset.targets_n[ids_m].numpy(), probabilities_mC.numpy(), n_jobs=1)
    return ids_m[~torch.from_numpy(is_issue_m)]


if __name__ == "__main__":
    raise SystemExit(main())
