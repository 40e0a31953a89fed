"""--amp: what follows it, what it warns of, and that it repeats. No test depends on the processor."""

import dataclasses
import os
import subprocess
import sys
import warnings

import pytest
import torch
from scipy.stats import spearmanr
from torch import nn

import decentralized as dl
from decentralized import main
from decentralized.data.cache_space import list_features
from decentralized.networks import head
from decentralized.training.core.final_pass import attach_network, compute_pass
from decentralized.training.run_start import describe_slow_training, introduce_run
from decentralized.training.setup.build import build
from decentralized.training.setup.mixed_precision import avoid_missing_kernels
from decentralized.utils.args import Config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.process import bfloat16
from decentralized.utils.process.bfloat16 import Processor, Support
from decentralized.utils.process.command import restore_settings
from decentralized.utils.process.devices import keep_products_exact
from decentralized.utils.registry import NETWORKS
from tests import ROOT
from tests.command import LONGER, arguments, load, prune, same_tensors, train, train_until_killed
from tests.runs import recorded

SMALL = dict(max_train=100, num_workers=2, quiet=True)
RECURRENT = '''
from torch import nn

class Reader(nn.Module):
    def __init__(self, outputs, kind):
        super().__init__()
        self.recurrence, self.head = kind(8, 16, batch_first=True), nn.Linear(16, outputs)

    def forward(self, images):
        return self.head(self.recurrence(images[:, 0])[0][:, -1])

def gru(outputs, shape):
    return Reader(outputs, nn.GRU)

def lstm(outputs, shape):
    return Reader(outputs, nn.LSTM)
'''


@pytest.fixture
def processor(monkeypatch):
    """Return a function that sets what the processor seems to support."""
    return lambda support: monkeypatch.setattr(bfloat16, "find_support", lambda: support)


@pytest.fixture
def recurrent(tmp_path):
    (tmp_path / "recurrent.py").write_text(RECURRENT)
    return tmp_path / "recurrent.py"


def list_warnings(config):
    with restore_settings(), warnings.catch_warnings(record=True, action="always") as caught:
        build(config)
    return [str(warning.message) for warning in caught]


# ---- what follows the flag ------------------------------------------------------------------------------------------


def pass_samples(**settings):
    job = build(Config(model="mlp", **SMALL, **settings))
    network = attach_network(job, job.initial_ND[0])
    return network, compute_pass(job, network, job.samples, job.train_ids)


def test_the_final_pass_has_mixed_features_and_an_exact_last_layer():
    _, plain = pass_samples()
    network, mixed = pass_samples(amp=True)
    assert mixed.features_mF.dtype == mixed.outputs_mC.dtype == torch.float32
    assert not torch.equal(mixed.features_mF, plain.features_mF)
    torch.testing.assert_close(mixed.features_mF, plain.features_mF, atol=0.01, rtol=0.02)
    torch.testing.assert_close(mixed.outputs_mC, head(network)(mixed.features_mF))
    with torch.autocast("cpu", torch.bfloat16):
        assert head(network)(mixed.features_mF).dtype == torch.bfloat16  # it is as before


class Scaled(nn.Linear):
    def forward(self, features, scale=1.0):
        return scale * super().forward(features)


class OddEnd(nn.Module):
    def __init__(self, end):
        super().__init__()
        self.body, self.head, self.end = nn.Linear(64, 16), Scaled(16, 10), end

    def forward(self, images):
        return self.end(self.head, self.body(images.flatten(1)))


def assign_outputs(layer, features):
    outputs, rows = features.new_zeros(len(features), 10), torch.arange(len(features))
    outputs[rows] = layer(features)
    return outputs


def scatter_outputs(layer, features):
    return features.new_zeros(len(features), 10).scatter(1, torch.arange(10).expand(len(features), 10), layer(features))


@pytest.mark.parametrize("end", [lambda f, x: f(x, 4.0), lambda f, x: f(x, scale=4.0), assign_outputs, scatter_outputs])
def test_the_final_pass_follows_any_use_of_the_last_layer(end):
    job = build(Config(model="mlp", amp=True, **SMALL))
    torch.manual_seed(0)
    network = OddEnd(end)
    expected = network(job.samples.plain(job.train_ids)[0]).detach()
    outputs = compute_pass(job, network, job.samples, job.train_ids).outputs_mC
    torch.testing.assert_close(outputs, expected, atol=0.1, rtol=0.02)


def test_the_final_pass_swallows_no_other_error():
    def fail_in_bfloat16(layer, features):
        if features.dtype == torch.bfloat16:
            raise RuntimeError("could not create a primitive")
        return layer(features)

    job = build(Config(model="mlp", amp=True, **SMALL))
    with pytest.raises(RuntimeError, match="primitive"):
        compute_pass(job, OddEnd(fail_in_bfloat16), job.samples, job.train_ids)


@pytest.mark.parametrize("precision", ["high", "medium", "only the newer switch"])
def test_products_are_exact_in_a_run_whatever_the_program_has_set(precision):
    switches = torch.backends.cuda.matmul, torch.backends.mkldnn.matmul
    with restore_settings():
        keep_products_exact()  # which restores the defaults for other tests
        if precision in ("high", "medium"):
            torch.set_float32_matmul_precision(precision)
        else:
            switches[0].fp32_precision = "tf32"
        before = [switch.fp32_precision for switch in switches]
        with restore_settings():
            build(Config(model="mlp", **SMALL))
            assert [switch.fp32_precision for switch in switches] == ["ieee", "ieee"]
            assert not switches[0].allow_tf32 and torch.backends.cudnn.allow_tf32
        assert [switch.fp32_precision for switch in switches] == before


def test_frozen_features_follow_the_flag_and_have_their_own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    plain, mixed, plain_again = (
        build(Config(model="cnn", trainable="head", **SMALL, **settings))
        for settings in ({}, {"amp": True}, {})
    )
    assert len(list_features()) == 2
    assert torch.equal(plain.samples.inputs_n, plain_again.samples.inputs_n)
    assert not torch.equal(plain.samples.inputs_n, mixed.samples.inputs_n)
    assert mixed.engine.autocast is None
    new_features = mixed.take_samples(mixed.dataset.test_inputs_m, mixed.test_samples.targets_n).inputs_n
    assert torch.equal(new_features, mixed.test_samples.inputs_n)


@pytest.mark.slow
def test_if_ranks_alike_and_checked_labels_are_refitted(tmp_path):
    flags = "--model cnn_quick --engine loop --amp --num_workers 2 --epochs 2 --flip_labels 0.2".split()
    flags += "--checked_labels val --wrong_labels relabel --stage2_from stage1 --stage2_epochs 0.2 --no-control".split()
    folder = prune(tmp_path, *flags)
    assert load(folder / "refit_stage1/summary.json")["test_accuracy"] > 0.7

    mixed = dl.open(folder).scores("if").dropna()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Config, "has_bfloat16_features", False)
        (folder / "influence").rename(tmp_path / "mixed")
        plain = dl.open(folder).scores("if").dropna()
    assert not mixed.equals(plain) and spearmanr(mixed, plain).statistic > 0.98


# ---- equal bits -----------------------------------------------------------------------------------------------------


class Looped(nn.Module):
    """Use one weight many times, and note whether autocast caches it."""

    has_cache = set()

    def __init__(self, outputs, shape):
        super().__init__()
        self.loop, self.head = nn.Linear(64, 64), nn.Linear(64, outputs)

    def forward(self, images):
        if torch.is_autocast_enabled("cpu"):
            self.has_cache.add(torch.is_autocast_cache_enabled())
        states = images.flatten(1)
        for _ in range(8):
            states = self.loop(states).tanh()
        return self.head(states)


def test_threads_share_no_cache_of_casts(monkeypatch):
    monkeypatch.setitem(NETWORKS, "looped", Looped)
    monkeypatch.setattr(Looped, "has_cache", set())
    recorded(build(Config(model="looped", amp=True, epochs=1, **SMALL))).final()
    assert Looped.has_cache == {False}


@pytest.mark.slow
def test_a_reused_weight_gives_equal_bits_on_any_threads_and_after_a_kill(recurrent, tmp_path):
    flags = "--model", f"{recurrent}:gru", "--amp", "--engine", "threads"
    whole = train(tmp_path, *LONGER, *flags, "--threads", 1, name="whole")
    train_until_killed(tmp_path, 9, *flags, "--threads", 4)
    resumed = train(tmp_path, *LONGER, *flags, "--threads", 4, "--resume")
    assert same_tensors(whole / "model.safetensors", resumed / "model.safetensors")


@pytest.mark.slow
def test_an_lstm_trains_and_is_scored_on_a_laptop(recurrent, tmp_path):
    flags = arguments(tmp_path, "--model", f"{recurrent}:lstm", "--amp", "--engine", "threads")
    flags += "--pruning_algorithm if --train_ratio 0.8 --no-control".split()
    laptop = os.environ | {"ONEDNN_MAX_CPU_ISA": "AVX2"}  # which oneDNN reads once in a process
    command = [sys.executable, "main_pruned.py", *flags]
    finished = subprocess.run(command, cwd=ROOT, env=laptop, capture_output=True, text=True, check=False)
    assert finished.returncode == 0, finished.stderr
    assert finished.stderr.count("warning: --amp") == 1


@pytest.mark.parametrize(
    ("layer", "support", "stays_on"),
    [
        (nn.LSTM, Support.FALLBACK, False),
        (nn.LSTM, Support.EMULATED, True),
        (nn.GRU, Support.FALLBACK, True),
        (nn.Conv2d, Support.FORWARD_ONLY, False),
        (nn.Conv2d, Support.FALLBACK, True),
    ],
)
def test_onednn_is_off_only_for_a_layer_that_it_cannot_compute(layer, support, stays_on, processor):
    processor(support)
    with restore_settings():
        avoid_missing_kernels(Config(), nn.Sequential(layer(2, 2, 1)))
        assert torch.backends.mkldnn.enabled
        avoid_missing_kernels(Config(amp=True), nn.Sequential(layer(2, 2, 1)))
        assert torch.backends.mkldnn.enabled == stays_on
    assert torch.backends.mkldnn.enabled


# ---- warnings and advice --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("has_kernels", "capabilities", "limit", "expected"),
    [
        (True, Processor(True, True), "", Support.AMX),
        (True, Processor(True, True), "avx512_core_amx", Support.AMX),
        (True, Processor(True, True), "AVX512_CORE_BF16", Support.NATIVE),
        (True, Processor(True, True), "AVX512_CORE", Support.EMULATED),
        (True, Processor(has_instructions=True), "", Support.NATIVE),
        (True, Processor(has_instructions=True, is_amd=True), "", Support.AMD),
        (True, Processor(has_instructions=True, is_amd=True), "AVX512_CORE", Support.EMULATED),
        (False, Processor(is_amd=True, is_avx2_only=True), "", Support.FALLBACK),
        (True, Processor(is_avx2_only=True), "", Support.FORWARD_ONLY),
        (True, Processor(True, True), "AVX2_VNNI_2", Support.FORWARD_ONLY),
        (True, Processor(), "ALL", Support.EMULATED),
        (False, Processor(True, True), "AVX2", Support.FALLBACK),
    ],
)
def test_the_support_follows_the_processor_and_the_limit(has_kernels, capabilities, limit, expected, monkeypatch):
    monkeypatch.setattr(torch.backends.mkldnn, "is_available", lambda: True)
    monkeypatch.setattr(torch.ops.mkldnn, "_is_mkldnn_bf16_supported", lambda: has_kernels, raising=False)
    monkeypatch.setattr(bfloat16, "read_processor", lambda: capabilities)
    monkeypatch.setenv("ONEDNN_MAX_CPU_ISA", limit)
    monkeypatch.delenv("DNNL_MAX_CPU_ISA", raising=False)
    assert bfloat16.find_support() is expected


@pytest.mark.parametrize(
    ("capabilities", "expected"),
    [
        ({"cpu_name": "AMD Ryzen 9", "avx2": True, "avx512_f": True, "avx512_bf16": True}, (False, True, True, False)),
        ({"cpu_name": "Intel Core Ultra 7 258V", "avx2": True, "avx512_f": False}, (False, False, False, True)),
        ({"cpu_name": "Neoverse V2", "bf16": True}, (False, True, False, False)),
    ],
)
def test_a_processor_is_known_by_its_capabilities(capabilities, expected, monkeypatch):
    monkeypatch.setattr(torch.cpu, "get_capabilities", lambda: capabilities)
    assert bfloat16.read_processor() == expected


@pytest.mark.parametrize(
    ("support", "settings", "reason"),
    [
        (Support.FALLBACK, {"model": "cnn"}, "ten times as long"),
        (Support.EMULATED, {"model": "cnn"}, "only emulates"),
        (Support.NATIVE, {"model": "cnn"}, "no AMX"),
        (Support.AMX, {"model": "mlp"}, "too small"),
        (Support.AMX, {"model": "cnn"}, None),
        (Support.AMD, {"model": "cnn"}, None),
        (Support.AMD, {"model": "mlp"}, "too small"),
        (Support.AMX, {"model": "mlp", "check_with": "hf:judge", "wrong_labels": "drop"}, None),
        (Support.FALLBACK, {"model": "cnn", "amp": False}, None),
        (Support.FALLBACK, {"model": "cnn", "dtype": "float64"}, None),
    ],
)
def test_it_warns_only_where_it_is_slower(support, settings, reason, processor):
    processor(support)
    warned = list_warnings(PruningConfig(**{"amp": True, **SMALL, **settings}))
    assert [reason in warning for warning in warned] == ([True] if reason else [])


@pytest.mark.parametrize(
    ("support", "settings", "stage", "is_suggested"),
    [
        (Support.AMX, {}, "stage1", True),
        (Support.AMD, {}, "stage1", True),
        (Support.NATIVE, {}, "stage1", False),
        (Support.AMX, {}, "stage2_if_0.5", False),
        (Support.AMX, {"amp": True}, "stage1", False),
        (Support.AMX, {"model": "mlp"}, "stage1", False),
        (Support.AMX, {"max_rounds": 1}, "stage1", False),
        (Support.AMX, {"dtype": "float64"}, "stage1", False),
    ],
)
def test_amx_suggests_it_for_long_convolutions(support, settings, stage, is_suggested, processor, tmp_path, capsys):
    processor(support)
    with restore_settings():
        job = build(dataclasses.replace(Config(model="cnn", threads=1), **settings))
        job.sample_products = 10**8
        introduce_run(job, 240, tmp_path / stage)
    assert "".join(capsys.readouterr()).count("a new run with --amp") == is_suggested
    assert job.config.amp == settings.get("amp", False)


def test_the_estimate_of_a_long_training_follows_the_precision(processor):
    job = build(Config(model="resnet_quick", amp=True, threads=1, epochs=10))
    job.sample_products = 2_500_000_000  # 1.2 hours in float32
    processor(Support.AMX)
    assert describe_slow_training(job, 60) is None
    processor(Support.FALLBACK)
    assert "10 hours on 1 CPU core: --model cnn_quick is faster" in describe_slow_training(job, 60)


# ---- without oneDNN -------------------------------------------------------------------------------------------------


def test_runs_avoid_nnpack_and_restore_it(tmp_path, monkeypatch):
    seen = set()

    def make_network(outputs, shape):
        network = nn.Sequential(nn.Conv2d(1, 2, 3), nn.Flatten(), nn.Linear(72, outputs))
        network.register_forward_pre_hook(lambda module, _: seen.add((module.training, torch._C._get_nnpack_enabled())))
        return network

    monkeypatch.setitem(NETWORKS, "watched", make_network)
    with torch.backends.nnpack.flags(enabled=True):
        assert main.main(arguments(tmp_path, "--model", "watched", "--engine", "loop")) == 0
        assert torch._C._get_nnpack_enabled()
    assert {is_enabled for is_training, is_enabled in seen if is_training} == {False}
