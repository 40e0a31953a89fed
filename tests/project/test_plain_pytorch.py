"""examples/plain_pytorch.py shares no code with the product, and gives its numbers."""

import re
import runpy
from types import SimpleNamespace

import pytest
import torch
from safetensors.torch import load_file

from decentralized import main_pruned
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage.run_files import read_partition
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.random import derive_seed
from tests import ROOT

plain = SimpleNamespace(**runpy.run_path(str(ROOT / "examples" / "plain_pytorch.py")))


def sort_shards(shards):
    return [sorted(shard.tolist()) for shard in shards]


def train_as(job, inputs, run_dir):
    """Train the example from the start and the batches of a job, and compare it with the stored model."""
    batches = [[ids[ids >= 0] for ids in job.batches.ids(torch.full((plain.N,), step))] for step in range(plain.STEPS)]
    history = plain.train(job.initial_ND[0], inputs, job.dataset.targets_n, batches)
    stored = load_file(run_dir / "model.safetensors")
    model = torch.cat([stored[name].flatten() for name, _ in job.model.named_parameters()])
    torch.testing.assert_close(history[-1].mean(0), model, rtol=0, atol=1e-10)
    return history


def test_the_example_gives_the_shards_models_scores_and_kept_samples_of_its_command(tmp_path):
    flags = re.search(r"python main_pruned.py (.*)", plain.__doc__)[1].split()
    flags += ["--dtype", "float64", "--no-control", "--no-plots", "--quiet", "--results_dir", str(tmp_path)]
    assert main_pruned.main(flags) == 0
    stage1 = open_stage1(parse(PruningConfig, flags, ""))
    [stage2_dir] = stage1.folder.glob("stage2_*")
    job = stage1.job
    images, labels = job.samples.plain(torch.arange(len(job.dataset.targets_n)))
    inputs = images.flatten(1)

    shards = plain.draw_shards(job.train_ids, labels, derive_seed(job.config.seed, "partition") % 2**32)
    assert sort_shards(shards) == sort_shards(read_partition(stage1.run_dir))
    history = train_as(job, inputs, stage1.run_dir)
    scores = plain.score_by_delete(history, inputs, labels, shards, job.val_ids)
    torch.testing.assert_close(scores, stage1.scores("delete")[0], rtol=1e-7, atol=1e-14)
    kept = plain.prune(shards, scores)
    assert sort_shards(kept) == sort_shards(read_partition(stage2_dir))
    train_as(stage1.job_on(torch.cat(kept)), inputs, stage2_dir)


@pytest.mark.slow
def test_the_example_learns_the_digits(capsys):
    with torch.random.fork_rng(devices=[]):
        runpy.run_path(plain.__file__, run_name="__main__")
    accuracies = [float(number) for number in re.findall(r"([\d.]+)%", capsys.readouterr().out)]
    assert len(accuracies) == 2 and min(accuracies) > 90
