"""Benchmarks register one name again and again, with other data."""

import torch

from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification
from decentralized.training.core.data_split import load_data
from decentralized.utils.args import Config
from decentralized.utils.process.command import command
from decentralized.utils.registry import DATASETS


def test_a_command_reads_a_name_again_if_it_has_another_reader(monkeypatch):
    sizes = []

    def read_both(argv):
        for n in (20, 30):
            inputs, labels = torch.rand(n + 4, 3), torch.arange(n + 4) % 2
            arrays = Arrays(inputs[:n], labels[:n], inputs[n:], labels[n:], Classification("ab"))
            monkeypatch.setitem(DATASETS, "changing", lambda *_, arrays=arrays: arrays)
            sizes.append(len(load_data(Config(dataset_name="changing")).targets_n))
        return 0

    assert command(read_both)([]) == 0 and sizes == [20, 30]
