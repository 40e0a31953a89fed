"""Networks whose fused kernels on a GPU would lose steps, draws or derivatives: on the stand-in accelerator, which has
these kernels (:mod:`tests.gpu.stand_in_kernels`), they train and are scored as on the CPU."""

import contextlib
import copy
import io
from unittest import mock

import pytest
import torch
from torch import nn

from decentralized import main
from decentralized.attribution.method import Options, score_samples
from decentralized.networks import load_model
from decentralized.networks.kernels import keep_weights_in_rows
from decentralized.utils.registry import NETWORKS
from tests.gpu.device_runs import a_job, rounds_of
from tests.gpu.stand_in import stand_in
from tests.own_process import in_own_process
from tests.runs import recorded


class Rows(nn.Module):
    """A layer over three rows of a picture, and a linear one."""

    def __init__(self, layer):
        super().__init__()
        self.layer, self.head = layer, nn.Linear(8, 10)

    def forward(self, images):
        rows_BTF = images[:, 0, 2:5]
        if isinstance(self.layer, nn.RNNBase):
            self.layer.flatten_parameters()  # as many published networks do
            return self.head(self.layer(rows_BTF)[0][:, -1])
        if isinstance(self.layer, nn.RNNCellBase):
            state = None
            for row_BF in rows_BTF.unbind(1):
                state = self.layer(row_BF, state)
            return self.head(state[0] if isinstance(state, tuple) else state)
        return self.head(self.layer(rows_BTF).mean(1))


LAYERS = {
    "LSTM": lambda: nn.LSTM(8, 8, batch_first=True),
    "GRU": lambda: nn.GRU(8, 8, batch_first=True),
    "RNN": lambda: nn.RNN(8, 8, batch_first=True),
    "LSTMCell": lambda: nn.LSTMCell(8, 8),
    "GRUCell": lambda: nn.GRUCell(8, 8),
    "LSTM that drops": lambda: nn.LSTM(8, 8, 2, batch_first=True, dropout=0.2),
    "attention that drops": lambda: nn.TransformerEncoderLayer(8, 2, 16, dropout=0.2, batch_first=True),
}


def job_of(name, device, **settings):
    defaults = dict(model="rows", dtype="float64", engine="loop", num_workers=2, max_train=40, batch_size=8)
    with mock.patch.dict(NETWORKS, rows=lambda outputs, shape: Rows(LAYERS[name]())):
        return a_job(device, **defaults | settings)


def on_both(compute, name, **settings):
    """Equal but for rounding: a GPU adds in another order."""
    expected = compute(job_of(name, "cpu", **settings))
    with stand_in() as log:
        result = compute(job_of(name, "cuda", **settings)).cpu()
    assert log.errors == []
    torch.testing.assert_close(result, expected, rtol=1e-6, atol=1e-9)


def trained_rows(job):
    fleet = job.make_fleet()
    rounds_of(job, fleet)
    return fleet.layout.canonical(fleet.rows_RD)


@pytest.mark.ci_every(2)
@pytest.mark.parametrize("engine", ["loop", pytest.param("graph", marks=pytest.mark.slow)])
@pytest.mark.parametrize("name", LAYERS)
@in_own_process
def test_they_train_as_on_the_cpu(name, engine):
    on_both(trained_rows, name, engine=engine)


SCORED = [(name, method) for name in LAYERS for method in ("cascade", "dice", "delete")]
FAST = {("RNN", "delete"), ("LSTMCell", "delete")}


@pytest.mark.ci_every(2)
@pytest.mark.parametrize(
    "name,method", [case if case in FAST else pytest.param(*case, marks=pytest.mark.slow) for case in SCORED]
)
@in_own_process
def test_they_are_scored_as_on_the_cpu(name, method):
    on_both(lambda job: score_samples(method, recorded(job), Options(dice_rounds=1, delete_checkpoints=1)), name)


@pytest.mark.parametrize("sizes", [(2, 3, 8), (8,)], ids=["done", "failed"])
def test_cudnn_is_off_within_the_layer_only(monkeypatch, sizes):
    """Convolutions beside it may use cuDNN, and TensorFloat-32 stays as it was."""
    cudnn, seen = torch.backends.cudnn, []

    class Layer(nn.LSTM):
        def forward(self, x):
            seen.append((cudnn.enabled, cudnn.allow_tf32))
            return super().forward(x)

    monkeypatch.setattr(cudnn, "allow_tf32", False)
    layer = keep_weights_in_rows(keep_weights_in_rows(Layer(8, 8)))
    for part in (layer, copy.deepcopy(layer)):
        with contextlib.suppress(ValueError):  # an LSTM does not take a vector
            part(torch.zeros(sizes))
        seen.append((cudnn.enabled, cudnn.allow_tf32))
    assert seen == [(False, False), (True, False)] * 2


@pytest.mark.parametrize("name", ["lstm", "gru"])
@in_own_process
def test_built_in_recurrent_networks_are_deterministic(name):
    torch.use_deterministic_algorithms(True)
    network = load_model(name, 3, (5, 4), seed=0)
    with stand_in() as log:
        network.to("cuda")(torch.ones(2, 5, 4).to("cuda")).sum().backward()
    assert log.errors == []


SUMS = """
from torch import nn

class Sums(nn.Module):
    def __init__(self, outputs):
        super().__init__()
        self.head = nn.Linear(64, outputs)

    def forward(self, images):
        return self.head(images.flatten(1).cumsum(1))

def build(outputs, shape):
    return Sums(outputs)
"""


@in_own_process
def test_a_network_that_is_not_deterministic_is_refused_in_a_line(tmp_path):
    (tmp_path / "sums.py").write_text(SUMS)
    flags = ["--model", f"{tmp_path}/sums.py:build", "--device", "cuda", "--deterministic", "--num_workers", 2,
             "--max_train", 40, "--results_dir", tmp_path]  # fmt: skip
    said = io.StringIO()
    with stand_in(), contextlib.redirect_stderr(said):
        assert main.main(flags) == 2
    assert "error: the results of cumsum_cuda may differ from run to run: remove --deterministic" in said.getvalue()
