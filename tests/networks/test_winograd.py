"""Winograd's convolution: its arithmetic, where it acts, and that a run keeps its choice."""

import json
from unittest import mock

import pytest
import torch
import torch.nn.functional as F
from hypothesis import given, settings, strategies as st
from torch import nn

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.attribution.method import Options, score_samples
from decentralized.networks import winograd
from decentralized.networks.winograd import Winograd, use_winograd
from decentralized.storage.upgrade import upgrade_record
from decentralized.training.core.prepared_job import Execution
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from tests.runs import recorded

QUICK = "--model cnn_quick --num_workers 2 --batch_size 64 --max_train 256 --threads 1 --quiet".split()
BRIEFLY = ["--no-plots", "--no-compare_alone"]


def draw(*shape, dtype=torch.float32):
    return torch.randn(*shape, dtype=dtype).contiguous(memory_format=torch.channels_last).requires_grad_()


def distance(ours, theirs):
    return ((ours - theirs).norm() / theirs.norm()).item()


@pytest.fixture
def calls():
    with mock.patch.object(winograd, "convolve", wraps=winograd.convolve) as convolve:
        yield convolve


def make_job(*flags):
    return build(parse(Config, [*QUICK, *flags], ""))


BATCHES, CHANNELS, SIDES = st.sampled_from([1, 1, 2, 7, 13]), st.integers(2, 70), st.integers(1, 33)


@settings(max_examples=40, derandomize=True, deadline=None)
@given(B=BATCHES, C=CHANNELS, K=CHANNELS, H=SIDES, W=SIDES, m=st.sampled_from([2, 4]))
def test_outputs_and_gradients_are_those_of_pytorch(B, C, K, H, W, m):
    torch.manual_seed(0)
    images, filters, slope = draw(B, C, H, W), draw(K, C, 3, 3), torch.randn(B, K, H, W)
    results = []
    for outputs in (Winograd.apply(images, filters, m), F.conv2d(images, filters, padding=1)):
        results.append([outputs, *torch.autograd.grad(outputs, (images, filters), slope)])
    assert max(map(distance, *results)) < 1e-5


@pytest.mark.filterwarnings("ignore:`torch.jit.script` is")
def test_forward_mode_and_second_derivatives_are_right():
    torch.manual_seed(0)
    inputs = draw(2, 2, 5, 3, dtype=torch.float64), draw(3, 2, 3, 3, dtype=torch.float64), 4
    assert torch.autograd.gradcheck(Winograd.apply, inputs, check_forward_ad=True, fast_mode=True)
    assert torch.autograd.gradgradcheck(Winograd.apply, inputs, fast_mode=True)


def test_the_backward_pass_keeps_no_more_than_that_of_the_direct_convolution():
    """So the memory check, which measures the plain network, holds."""
    images, filters = draw(4, 8, 8, 8), draw(8, 8, 3, 3)
    outputs = Winograd.apply(images, filters, 4)
    assert [tensor.data_ptr() for tensor in outputs.grad_fn.saved_tensors] == [images.data_ptr(), filters.data_ptr()]


@pytest.mark.parametrize("padding", [1, "same"])
def test_a_layer_with_a_bias_and_a_relu_in_place_is_served(calls, padding):
    torch.manual_seed(0)
    network, images = nn.Sequential(nn.Conv2d(48, 64, 3, padding=padding), nn.ReLU(inplace=True)), draw(16, 48, 8, 8)

    def differentiate():
        return torch.autograd.grad(network(images).square().sum(), [images, *network.parameters()])

    expected = differentiate()
    use_winograd(network)
    assert max(map(distance, differentiate(), expected)) < 1e-5
    assert calls.call_count == 1 and type(network[0]) is nn.Conv2d


class Standardized(nn.Conv2d):
    def forward(self, images):
        return self._conv_forward(images, self.weight - self.weight.mean(), self.bias)


@pytest.mark.parametrize(
    "options", [{"stride": 2}, {"dilation": 2}, {"groups": 2}, {"padding": 0}, {"padding_mode": "reflect"}, {}]
)
def test_other_layers_are_left_alone(options):
    layer = (nn.Conv2d if options else Standardized)(4, 4, 3, **{"padding": 1} | options)
    assert not use_winograd(layer)._forward_pre_hooks


def test_it_does_not_act_where_it_would_be_slower_or_change_the_layout(calls):
    layer, images = use_winograd(nn.Conv2d(64, 64, 3, padding=1)), draw(16, 64, 8, 8)
    layer(images[:1])
    layer(images.contiguous())
    torch.no_grad()(layer)(images)
    torch.vmap(layer)(images[None])
    with torch.autocast("cpu"):
        layer(images[:2].repeat(1, 1, 4, 4).contiguous(memory_format=torch.channels_last))
    use_winograd(nn.Conv2d(3, 64, 3, padding=1))(draw(16, 3, 8, 8))
    assert calls.call_count == 0
    layer(images)
    assert calls.call_count == 1


@pytest.mark.parametrize(("processor", "flags", "is_used"), [
    ("AVX2", "", True), ("AVX2", "--no-winograd", False), ("AVX2", "--dtype float64", False),
    ("AVX2", "--no-channels_last", False), ("AVX512 Intel Xeon", "", True),
    ("AVX512 AMD EPYC", "", False), ("DEFAULT", "", False), ("DEFAULT", "--winograd", True),
])  # fmt: skip
def test_the_processor_and_the_flags_decide(processor, flags, is_used):
    vectors, _, name = processor.partition(" ")
    with (
        mock.patch("torch.backends.cpu.get_cpu_capability", return_value=vectors),
        mock.patch("torch.cpu.get_capabilities", return_value={**torch.cpu.get_capabilities(), "cpu_name": name}),
        mock.patch("torch.backends.mkl.is_available", return_value=True),
    ):
        assert make_job(*flags.split()).execution.winograd is is_used


def test_an_older_run_goes_on_with_the_direct_convolution():
    execution = {"device": "cpu", "engine": "threads", "threads": 1, "channels_last": True}
    record = upgrade_record({"format": 19, "config": {"model": "resnet18"}, "execution": execution})
    assert record["config"]["winograd"] is False  # which --config and a second network follow
    assert not Execution(**record["execution"]).winograd


def test_the_backward_pass_may_end_before_the_whitening():
    def train(job):
        fleet = job.make_fleet()
        for step in range(13):  # statistics correct the steps after the tenth
            fleet.step(torch.full((2,), step), 0.1)
            fleet.mix(job.topology.mixing(0))
        return fleet.rows_RD

    job = make_job("--batch_size", "4")
    older = build(job.config, Execution(**job.execution.to_json() | {"skips_whitening": False}))
    rows_RD, older_RD = train(job), train(older)
    P = job.engine.layout.P
    assert torch.equal(rows_RD[:, :P], older_RD[:, :P]) and not torch.equal(rows_RD, older_RD)


@pytest.mark.slow
@pytest.mark.parametrize("method", ["if", "dice", "delete", "cascade", "kfac"])
def test_scores_agree_with_those_of_the_direct_convolution(calls, method):
    flags = ["--epochs", "1", "--lr", "0.01"]
    direct = score_samples(method, recorded(make_job(*flags, "--no-winograd")), Options())
    assert calls.call_count == 0
    assert distance(score_samples(method, recorded(make_job(*flags, "--winograd")), Options()), direct) < 0.01
    assert calls.call_count > 0


@pytest.mark.slow
def test_stage_2_and_a_repetition_keep_the_choice_on_another_processor(tmp_path):
    run, again = tmp_path / "first", tmp_path / "again"
    place = ["--results_dir", str(tmp_path), "--run_name"]
    with mock.patch.object(winograd, "is_faster_here", return_value=True):
        assert main.main([*QUICK, *BRIEFLY, "--epochs", "2", *place, run.name]) == 0
    with mock.patch.object(winograd, "is_faster_here", return_value=False):
        assert main.main(["--config", str(run / "stage1" / "config.json"), *BRIEFLY, *place, again.name]) == 0
        pruning = ["--pruning_algorithm", "delete", "--train_ratio", "0.5", "--no-plots", "--quiet"]
        assert main_pruned.main(["--stage1_dir", str(run), *pruning]) == 0
    records = [json.loads(path.read_text()) for path in tmp_path.rglob("config.json")]
    assert len(records) > 3 and all(record["execution"]["winograd"] for record in records)
    first, second = ((folder / "stage1" / "model.safetensors").read_bytes() for folder in (run, again))
    assert first == second


@pytest.mark.slow
def test_a_user_gets_an_ordinary_network(calls, tmp_path):
    torch.manual_seed(0)
    convolutions = nn.Conv2d(1, 48, 3, padding=1), nn.ReLU(), nn.Conv2d(48, 48, 3, padding=1), nn.AvgPool2d(4)
    network = nn.Sequential(*convolutions, nn.Flatten(), nn.Linear(192, 10))
    run = dl.train(model=network, workers=2, epochs=1, max_train=128, winograd=True, results_dir=tmp_path, quiet=True)
    assert calls.call_count > 0
    hooks = [hook for layer in (*run.model.modules(), *network) for hook in layer._forward_pre_hooks.values()]
    assert winograd.choose_convolution not in hooks


def test_a_batch_of_gradients_passes_backwards():
    images, layer = draw(16, 64, 8, 8), use_winograd(nn.Conv2d(64, 64, 3, padding=1, bias=False))
    outputs, plain = layer(images), F.conv2d(images, layer.weight, padding=1)
    assert "Winograd" in outputs.grad_fn.name()
    gradients = torch.stack([plain.detach(), images.detach()])
    found, expected = (
        torch.autograd.grad(one, [images, layer.weight], gradients, is_grads_batched=True) for one in (outputs, plain)
    )
    torch.testing.assert_close(found, expected, rtol=1e-4, atol=1e-3)


def test_a_layer_follows_its_present_settings_and_keeps_a_function_of_the_user():
    images, layer = draw(32, 64, 8, 8), use_winograd(nn.Conv2d(64, 64, 3, padding=1, bias=False))
    for size in (1, 2, 1):
        layer.dilation = layer.padding = (size, size)
        outputs = layer(images)
        expected = F.conv2d(images, layer.weight, padding=size, dilation=size)
        assert (outputs - expected).norm() < 1e-4 * expected.norm()
        assert ("Winograd" in outputs.grad_fn.name()) == (size == 1)
    own = nn.Conv2d(64, 64, 3, padding=1)
    own._conv_forward = lambda images, filters, bias: images
    assert use_winograd(own)(images) is images
