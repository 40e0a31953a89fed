"""The initial weights of the ResNets."""

import pytest
import torch

from decentralized import networks
from decentralized.networks import features, load_model
from decentralized.networks.architectures.torchvision_models import zero_residual_branches
from decentralized.networks.fine_tuning import RESNETS
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from tests.small_networks import shrink_networks

pytestmark = pytest.mark.slow


@pytest.mark.ci_every(3)
@pytest.mark.parametrize("name", RESNETS)
def test_the_layers_stay_and_all_learn_from_the_first_step(name):
    plain, new = (load_model(name, 10, (3, 16, 16), seed=0, is_from_scratch=is_new) for is_new in (False, True))
    assert repr(new) == repr(plain)  # which has the momentum of BatchNorm
    plain.load_state_dict(new.state_dict())

    images = torch.randn(8, 3, 16, 16, generator=torch.Generator().manual_seed(0))
    for is_training in (False, True):  # the initial statistics fit the weights, and the length suits one rate
        assert 0.5 < features(new.train(is_training), images).norm(dim=1).mean() < 10
    new(images).square().sum().backward()
    assert all(parameter.grad.any() for parameter in new.parameters())


@pytest.mark.filterwarnings("ignore:--weights", "ignore:--trainable")
@pytest.mark.parametrize("flags", [
    "", "--pretrained", "--smooth_layers", "--weights part.pt", "--trainable head --no-pretrained",
])  # fmt: skip
def test_only_a_training_from_scratch_gets_these_weights(flags, publish, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    if flags == "--pretrained":
        publish("resnet18")
    else:
        shrink_networks(monkeypatch)
    state = load_model("resnet18", 10, (1, 8, 8), seed=1).state_dict()
    torch.save({key: tensor for key, tensor in state.items() if not key.startswith("fc")}, "part.pt")
    words = f"--model resnet18 --num_workers 1 --max_train 40 --quiet {flags}".split()
    initial_ND = build(parse(Config, words, "")).initial_ND
    monkeypatch.setattr(networks, "initialize_resnet", zero_residual_branches)
    assert torch.equal(build(parse(Config, words, "")).initial_ND, initial_ND) == bool(flags)
