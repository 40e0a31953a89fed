"""What servers minimize: pictures that show nothing, so that the model is the share of a class that each worker counts
for. Two workers with 90 and 10 samples, 80 and 10 % of them of class 1."""

import pytest
import torch
from torch import nn

from decentralized.data.core.arrays import Arrays, Owners
from decentralized.data.tasks.classification import Classification
from decentralized.training.protocols import load_protocol
from decentralized.utils.registry import DATASETS, NETWORKS
from tests.runs import digits_job

BY_SAMPLES, BY_WORKERS = 0.73, 0.45


def blank(path, options):
    """100 training samples, and two that validate."""
    pictures, owner_n = torch.zeros(102, 1, 8, 8, dtype=torch.uint8), (torch.arange(102) >= 90).long()
    labels_n = torch.cat([(torch.arange(90) < 72).long(), (torch.arange(10) < 1).long(), torch.tensor([0, 1])])
    owners = Owners(owner_n, ("large", "small"))
    return Arrays(pictures, labels_n, pictures[:2], labels_n[-2:], Classification(("0", "1")), owners=owners,
                  val_n=torch.arange(102) >= 100)  # fmt: skip


def share(monkeypatch, **settings) -> float:
    """The probability of class 1 that the run ends with."""
    monkeypatch.setitem(DATASETS, "blank", blank)
    # That check refuses blank pictures.
    monkeypatch.setattr("decentralized.training.core.data_split.check_inputs_differ", lambda *_: None)
    monkeypatch.setitem(NETWORKS, "bias", lambda classes, shape: nn.Sequential(nn.Flatten(), nn.Linear(64, classes)))
    plain = dict(momentum=0.0, wd=0.0, batch_size=90, lr=1.0, epochs=60, scheduler="constant", max_train=None)
    job = digits_job(dataset_name="blank", model="bias", partition="natural", num_workers=2, **(plain | settings))
    fleet, protocol = job.make_fleet(), load_protocol(job.config.protocol)
    for _ in protocol.run(fleet, job):
        pass
    model = fleet.module(0, job.model)
    return model(torch.zeros(1, 1, 8, 8, dtype=torch.float64)).softmax(1)[0, 1].item()


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("weights", ["samples", "equal"])
@pytest.mark.parametrize(
    ("protocol", "settings"),
    [
        ("fedavg", {}),
        ("scaffold", {}),
        ("scaffold", dict(fraction_fit=0.5)),
        pytest.param("scaffold", dict(batch_size=10, lr=0.3, scheduler="cosine"), marks=pytest.mark.slow),  # 9 to 1
    ],
)
def test_the_loss_that_is_minimized_is_weighed_as_models_are(monkeypatch, protocol, weights, settings):
    found = share(monkeypatch, protocol=protocol, server_weights=weights, **settings)
    assert found == pytest.approx(BY_SAMPLES if weights == "samples" else BY_WORKERS, abs=5e-4)
