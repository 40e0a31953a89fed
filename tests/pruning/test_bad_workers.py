"""The samples of a worker with wrong labels can go."""

import re

import numpy as np
import pandas as pd
import pytest
import torch

from decentralized.pruning.choosing import kept_samples, sample_table
from decentralized.storage.run_files import read_partition
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from tests.command import load, prune

BAD = "--bad_data 1:label_flip --num_workers 8 --max_train 1200 --epochs 8 --train_ratio 0.7".split()


@pytest.mark.slow
def test_the_output_counts_the_labels_that_stay_and_its_advice_removes_them(tmp_path, capsys):
    flags = *BAD, "--pruning_algorithm", "if", "random"
    prune(tmp_path, *flags)
    printed = capsys.readouterr().out
    staying, advice = re.search(r"keeps (\d+) of the .*, because each worker.*use (.*)", printed).groups()
    folder = prune(tmp_path, *flags, *advice.split())
    kept = pd.read_csv(folder / "scores.csv").query("is_flipped").filter(like="kept_if").sum()
    assert int(staying) == pytest.approx(kept["kept_if_0.7"], rel=0.25)
    assert kept["kept_if_auto"] < kept["kept_if_0.7"] / 4
    assert pd.read_csv(folder / "experiment/table.csv")["IF (triage) flipped"][0] == kept["kept_if_0.7"]


@pytest.mark.slow
@pytest.mark.parametrize(("protocol", "least"), [("gossip", 0), ("fedavg", 1)])
def test_the_kept_share_is_divided_by_the_sound_samples(tmp_path, monkeypatch, protocol, least):
    for module in sample_table, kept_samples:
        monkeypatch.setattr(module, "suspect_labels", lambda stage1: (stage1.run.worker_of_n == 1).double().numpy())
    flags = "--pruning_algorithm if --train_ratio 0.4 --prune_scope global --selection cover --no-control"
    folder = prune(tmp_path, *flags.split(), "--protocol", protocol, "--plots", str(least == 0))
    [stage] = folder.glob("stage2_*")
    before, after = (np.array([len(ids) for ids in read_partition(path)]) for path in (folder / "stage1", stage))
    assert after[1] == least and after.sum() == 120 and np.ptp(np.delete(after / before, 1)) < 0.15
    assert (load(stage / "config.json")["config"]["worker_weights"] == "samples") == (protocol == "gossip")


def test_a_worker_without_samples_takes_no_step_but_averages():
    config = Config(model="mlp", num_workers=3, max_train=200, wd=0.1, worker_weights="samples", quiet=True)
    job = build(config, kept_ids=torch.cat(build(config).shards[1:]))
    fleet = job.make_fleet()
    next(load_protocol(config).run(fleet, job))
    assert not fleet.state_RS[0].any() and fleet.state_RS[1].any()
    assert torch.allclose(fleet.rows_RD[0], fleet.rows_RD[1]) and not torch.equal(fleet.rows_RD[0], job.initial_ND[0])
