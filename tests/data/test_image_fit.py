"""Images that a reader gives as tensors are padded where files are."""

import torch

from decentralized.data.core.arrays import Arrays
from decentralized.data.dataset_loader import load_dataset
from decentralized.data.tasks.classification import Classification
from decentralized.utils.registry import DATASETS


def test_an_odd_margin_is_divided_as_for_files(monkeypatch, tmp_path):
    images = torch.arange(100, 104, dtype=torch.uint8)[:, None, None, None].repeat(1, 1, 18, 32)
    labels = torch.tensor([0, 1, 0, 1])
    arrays = Arrays(images, labels, images + 50, labels, Classification("ab"))
    monkeypatch.setitem(DATASETS, "wide", lambda path, options: arrays)
    data = load_dataset("wide", tmp_path / "none", image_size=16, image_fit="pad")
    assert data.inputs_n[0, 0, :, 0].nonzero().flatten().tolist() == list(range(4, 13))
