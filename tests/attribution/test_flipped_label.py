"""The sign of IF: a sample that harms gets a negative score."""

import warnings

import torch

from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import arguments


def test_a_flipped_label_gets_a_negative_influence(tmp_path):
    flags = "--epochs 15 --flip_labels 0.05 --pruning_algorithm if".split()
    with warnings.catch_warnings(action="ignore"):  # that the last layer has not converged
        stage1 = open_stage1(parse(PruningConfig, arguments(tmp_path, *flags), ""))
        scores_n, _ = stage1.scores("if")
    train_ids = stage1.job.train_ids
    is_flipped = torch.isin(train_ids, torch.tensor(stage1.job.corruption["flipped"]))
    assert (scores_n[train_ids[is_flipped]] < 0).double().mean() >= 0.8
    assert scores_n[train_ids[~is_flipped]].median() > 0
