"""No protocol holds more than it says: so many retrainings share a fleet as fit into ``--memory_gb``. A run that does
not fit is refused before it takes anything."""

import re
import weakref
from unittest import mock

import psutil
import pytest
import torch
from torch import nn
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

from decentralized import main
from decentralized.scoring.retrain import count_replica_bytes
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.memory_check import check_memory
from decentralized.utils.errors import UsageError
from decentralized.utils.process import command, machine
from decentralized.utils.registry import PROTOCOLS
from tests.gpu.device_runs import a_job
from tests.gpu.stand_in import stand_in
from tests.runs import digits_job

MOST = {  # the settings with which a protocol holds most
    "gossip": dict(order="cta"),
    "choco": dict(compression="sign"),
    "relay": dict(mode="star"),
    "fedavg": dict(server_momentum=0.5),
    "fedprox": dict(server_momentum=0.5),
}

FREE_MEMORY = "decentralized.training.core.free_memory.free_memory"


class Held(TorchDispatchMode):
    """The bytes of all tensors that were made since it began and are still there, and the most that there were."""

    def __init__(self):
        super().__init__()
        self.now = self.most = 0
        self._known = weakref.WeakSet()

    def __torch_dispatch__(self, function, types, args=(), kwargs=None):
        result = function(*args, **(kwargs or {}))
        for tensor in tree_leaves(result):
            if isinstance(tensor, torch.Tensor) and (storage := tensor.untyped_storage()) not in self._known:
                self._known.add(storage)
                self.now += storage.nbytes()
                self.most = max(self.most, self.now)
                weakref.finalize(storage, self._gone, storage.nbytes())
        return result

    def _gone(self, size):
        self.now -= size


@pytest.mark.ci_every(3)
@pytest.mark.slow
@pytest.mark.parametrize("engine", ["loop", "vmap"])
@pytest.mark.parametrize("protocol", [name for name in PROTOCOLS if name != "ridge"])  # it trains none
@pytest.mark.filterwarnings("ignore:--protocol d2 adjusts the weights")
def test_a_retraining_takes_no_more_than_is_reserved(protocol, engine):
    """What a fleet of four holds at any time of two rounds, over one of two."""
    network = nn.Sequential(nn.Flatten(), nn.Linear(64, 600), nn.Tanh(), nn.Linear(600, 10)).double()
    job = digits_job(network, protocol=protocol, engine=engine, batch_size=4, max_train=64,
                     partition="iid", **MOST.get(protocol, {}))  # fmt: skip
    most = []
    for replicas in (2, 4):
        with Held() as held:
            fleet = job.make_fleet(job.sample_weights_n.repeat(replicas, 1))
            for event in load_protocol(protocol).run(fleet, job):
                if event.done == 2:
                    break
        del fleet
        most.append(held.most)
    a_row = 8 * job.engine.layout.P * 8
    assert 1.5 * a_row < (most[1] - most[0]) / 2 <= count_replica_bytes(job)


def limited(free, *words):
    """``main.py`` where so many bytes are free."""
    flags = ("--model", "mlp", "--epochs", 1, "--no-dirichlet", "--quiet", "--no-plots")
    with mock.patch(FREE_MEMORY, return_value=free):
        return main.main(list(map(str, (*flags, *words))))


@pytest.mark.slow
def test_more_workers_than_memory_holds_are_refused_before_anything_is_replaced(tmp_path, capsys):
    """And as many as the line names are trained."""
    words = ("--results_dir", tmp_path, "--run_name", "run", "--overwrite", "--num_workers")
    assert limited(1 << 40, *words, 4) == 0
    before = (tmp_path / "run" / "stage1" / "summary.json").read_bytes()
    capsys.readouterr()
    assert limited(2_000_000, *words, 40) == 2
    said = capsys.readouterr().err
    assert said.count("\n") == 1 and "40 workers" in said and "0.002 GB are free" in said
    assert (tmp_path / "run" / "stage1" / "summary.json").read_bytes() == before
    fitting = int(re.search(r"--num_workers (\d+) fits", said)[1])
    assert 3 < fitting < 40 and limited(2_000_000, *words, fitting) == 0
    assert "memory" not in capsys.readouterr().err
    assert limited(2_000_000, *words, 40, "--init", "per_worker") == 2
    assert limited(1000, *words, 40) == 2
    assert "use a smaller --model" in capsys.readouterr().err


def test_a_limit_of_the_process_counts(monkeypatch):
    resource = pytest.importorskip("resource")
    whole = machine.memory()  # which may be less than the addresses that this process has taken
    taken = psutil.Process().memory_info().vms
    monkeypatch.setattr(resource, "getrlimit", lambda kind: (taken + (1 << 20), resource.RLIM_INFINITY))
    assert machine.memory() == min(whole, taken + (1 << 20))
    assert machine.free_memory() <= 2 << 20


@pytest.mark.parametrize("error", [MemoryError("Unable to allocate"), torch.OutOfMemoryError("CUDA out of memory")])
def test_full_memory_is_a_line(error, capsys):
    @command.command
    def fails(argv):
        raise error

    assert fails([]) == 2
    assert re.fullmatch(r"error: not enough memory: use fewer workers.*\n", capsys.readouterr().err)


@pytest.mark.slow
def test_the_memory_of_a_gpu_counts():
    with stand_in():
        job = a_job("cuda", engine="loop", model="mlp")
        size = job.engine.layout.D * 4 * job.config.num_workers
        with mock.patch("torch.cuda.mem_get_info", return_value=(6 * size, 1 << 40)):
            check_memory(job)
        with mock.patch("torch.cuda.mem_get_info", return_value=(2 * size, 1 << 40)):
            with pytest.raises(UsageError, match=r"of the GPU's memory.*--num_workers \d fits"):
                check_memory(job)
        with mock.patch(FREE_MEMORY, return_value=size), pytest.raises(UsageError, match="of memory"):
            check_memory(job)  # a checkpoint has no room
