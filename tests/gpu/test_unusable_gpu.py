"""A GPU that PyTorch lists but cannot use, and one that only emulates bfloat16. The stand-in gets each fault."""

import contextlib
import os
import warnings
from types import SimpleNamespace
from unittest import mock

import pytest
import torch

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.training.setup.execution import find_device, warn_of_emulated_amp
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.workers.parallel import distributed
from tests.gpu import stand_in as device
from tests.gpu.stand_in import stand_in
from tests.gpu.test_first_run import call, read_execution
from tests.own_process import in_own_process

pytestmark = pytest.mark.slow

CAUSES = {
    "card": "CUDA error: no kernel image is available for execution on the device",
    "driver": "The NVIDIA driver on your system is too old (found version 12040)",
    "busy": "CUDA error: CUDA-capable device(s) is/are busy or unavailable",
}


@contextlib.contextmanager
def break_gpu(fault):
    """Let the stand-in fail as CUDA does. An old card still gives memory, and an old driver is not available."""
    launch = device.launch

    def fail(func, name, *arguments):
        if fault == "card" and name in device.ALLOCATES:
            return launch(func, name, *arguments)
        warnings.warn("Found GPU0.\nThe following list shows what PyTorch was built for", stacklevel=1)
        raise RuntimeError(CAUSES[fault] + (". Please update it." if fault == "driver" else "\nFor debugging, ..."))

    with stand_in(), mock.patch.object(device, "launch", fail):
        with mock.patch("torch.cuda.is_available", return_value=fault != "driver"):
            yield


@pytest.mark.parametrize(("fault", "script"), [("card", "main"), ("driver", "main"), ("busy", "main_pruned")])
@in_own_process
def test_auto_warns_once_and_trains_on_the_cpu(tmp_path, fault, script):
    with break_gpu(fault):
        code, output = call({"main": main, "main_pruned": main_pruned}[script], tmp_path / "run")
    assert code == 0
    assert output.count(f"warning: using the CPU, because PyTorch cannot use the GPU ({CAUSES[fault]}).") == 1
    assert "GPU0" not in output
    assert read_execution(tmp_path / "run")[0] == "cpu"


@pytest.mark.parametrize("fault", ["card", "driver"])
@in_own_process
def test_cuda_is_refused_in_one_line(tmp_path, fault):
    for script, name in [(main, "cuda"), (main, "cuda:0"), (main_pruned, "cuda")]:
        with break_gpu(fault):
            code, output = call(script, tmp_path / "run", f"--device {name}")
        assert code == 2
        [line] = [line for line in output.splitlines() if not line.startswith("training the model")]
        assert line.startswith(f"error: PyTorch cannot use the GPU '{name}' ({CAUSES[fault]}): use --device cpu.")


@in_own_process
def test_the_python_api_follows_the_same_rule(tmp_path):
    settings = dict(model="mlp", workers=2, max_train=100, epochs=1, results_dir=tmp_path, plots=False, quiet=True)
    with break_gpu("card"):
        with pytest.raises(UsageError, match="no kernel image"):
            dl.train("digits", device="cuda", **settings)
        with pytest.warns(UserWarning, match="using the CPU.*no kernel image"):
            run = dl.train("digits", **settings)
    assert run.record["execution"]["device"] == "cpu"


@in_own_process
def test_a_run_of_a_gpu_continues_on_the_cpu(tmp_path):
    with stand_in():
        assert call(main, tmp_path / "run", "--engine loop")[0] == 0
    assert read_execution(tmp_path / "run")[0] == "cuda"
    with break_gpu("driver"):
        code, output = call(main, tmp_path / "run", "--resume --epochs 2")
    assert code == 0
    assert CAUSES["driver"] in output
    assert read_execution(tmp_path / "run")[0] == "cpu"


@in_own_process
def test_more_processes_than_faulty_gpus_all_take_the_cpu():
    with break_gpu("card"), mock.patch.dict(os.environ, LOCAL_RANK="3"):
        with pytest.warns(UserWarning, match="using the CPU"):
            assert find_device("auto").type == "cpu"


def test_processes_with_and_without_a_gpu_are_refused(monkeypatch):
    monkeypatch.setattr(distributed, "gather_tensors", lambda own: [own, own, 1 - own])
    with pytest.raises(UsageError, match="process 0 uses a GPU, but process 2 does not"):
        distributed.check_same_device_type(torch.device("cuda"))


@in_own_process
def test_amp_warns_only_where_bfloat16_is_emulated(tmp_path):
    def list_warnings(name, is_mixed):
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            warn_of_emulated_amp(Config(amp=is_mixed), torch.device(name))
        return caught

    with stand_in():
        assert not list_warnings("cuda", is_mixed=True)
        with mock.patch("torch.cuda.get_device_properties", return_value=SimpleNamespace(major=7, minor=5)):
            assert not list_warnings("cuda", is_mixed=False)
            assert not list_warnings("cpu", is_mixed=True)
            with mock.patch("torch.autocast", lambda *_, **__: contextlib.nullcontext()):  # the stand-in has none
                code, output = call(main, tmp_path / "run", "--amp --engine loop")
    assert code == 0
    assert output.count("warning: --amp probably slows the run down") == 1


@pytest.mark.parametrize(("ci", "outcome"), [("true", pytest.fail.Exception), ("", pytest.skip.Exception)])
def test_ci_fails_where_the_stand_in_would_be_skipped(monkeypatch, ci, outcome):
    monkeypatch.setenv("CI", ci)
    monkeypatch.setattr(torch.version, "cuda", "13.0")
    outcomes = (pytest.fail.Exception, pytest.skip.Exception)  # so that a wrong skip does not skip this test
    with pytest.raises(outcomes, match="built without CUDA") as caught, stand_in():
        pass
    assert caught.type is outcome
