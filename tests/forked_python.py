"""Run Python programs in forked processes, which saves each of them the seconds of importing PyTorch.

A test of start-up, of the exit, or of what a program imports needs ``subprocess`` instead. So does a test that
processes agree whatever the order of their sets, because forks share one hash seed.
"""

import contextlib
import ctypes
import os
import runpy
import sys
import tempfile
import time
from pathlib import Path

import numpy as np
import torch
from torch.distributed import TCPStore

from tests.own_process import PROCESSES, start_fork_server

PATIENCE = 800  # seconds; only a test that fails waits so long


class ForkedPython:
    """Stand for ``Popen([python, *words])``. The words begin with a script, with -m or with -c.

    ``namespace`` names the network namespace to run in. The end of the ``with`` block kills the process and prints its
    output, which pytest shows if the test fails.
    """

    def __init__(self, words, cwd=".", env=None, namespace=None):
        start_fork_server()
        descriptor, self._log = tempfile.mkstemp(suffix=".log")
        os.close(descriptor)
        environment = dict(os.environ if env is None else env)
        arguments = list(map(str, words)), os.path.abspath(cwd), environment, namespace, self._log
        self._process = PROCESSES.Process(target=_run_program, args=arguments)
        self._process.start()
        self.pid = self._process.pid

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        self.wait()
        print(self.read_output())
        os.remove(self._log)

    @property
    def returncode(self):
        return self._process.exitcode

    def poll(self):
        return self.returncode

    def wait(self, timeout=PATIENCE):
        self._process.join(timeout)
        assert self.returncode is not None, f"the process still runs after {timeout} s"
        return self.returncode

    def kill(self):
        if self.returncode is None:
            self._process.kill()

    def read_output(self):
        """Return what the program has written to stdout and stderr."""
        return Path(self._log).read_text(errors="replace")


def run_python(words, cwd="."):
    """Run a program that must succeed, and return its output."""
    with ForkedPython(words, cwd) as process:
        assert process.wait() == 0
        return process.read_output()


def run_ranks(count, words, exit_code=0):
    """Run a program ``count`` times with the store and the variables that torchrun provides. Return all output.

    torchrun kills the other processes when one fails. Here each must end by itself with ``exit_code``.
    """
    store = TCPStore("127.0.0.1", 0, is_master=True, wait_for_workers=False)
    shared = os.environ | {
        "MASTER_ADDR": "127.0.0.1",
        "MASTER_PORT": str(store.port),
        "TORCHELASTIC_USE_AGENT_STORE": "True",
        "WORLD_SIZE": str(count),
        "LOCAL_WORLD_SIZE": str(count),
        "GROUP_WORLD_SIZE": "1",
        "CUDA_VISIBLE_DEVICES": "",
    }
    with contextlib.ExitStack() as running:
        environments = [shared | {"RANK": str(rank), "LOCAL_RANK": str(rank)} for rank in range(count)]
        processes = [running.enter_context(ForkedPython(words, env=environment)) for environment in environments]
        deadline = time.monotonic() + PATIENCE
        while (exit_codes := [process.poll() for process in processes]) != [exit_code] * count:
            assert set(exit_codes) <= {None, exit_code}, exit_codes
            assert time.monotonic() < deadline, exit_codes
            time.sleep(0.02)
        return "".join(process.read_output() for process in processes)


def _run_program(words, cwd, environment, namespace, log):
    with open(log, "a") as file:
        os.dup2(file.fileno(), 1)
        os.dup2(file.fileno(), 2)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environment)
    if namespace:
        _enter_namespace(namespace)
    torch.seed()  # otherwise all forks would agree on a draw that lacks its seed
    np.random.seed()

    if words[0] == "-m":
        sys.argv = words[1:]
        runpy.run_module(words[1], run_name="__main__", alter_sys=True)
    elif words[0] == "-c":
        sys.argv = ["-c", *words[2:]]
        exec(words[1], {"__name__": "__main__"})
    else:
        sys.argv = words
        runpy.run_path(words[0], run_name="__main__")


def _enter_namespace(name):
    """Do what ``ip netns exec`` does for the network. Python has ``os.setns`` only from 3.12."""
    with open(f"/var/run/netns/{name}") as file:
        if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0) != 0:
            raise OSError(ctypes.get_errno(), f"cannot enter the network namespace {name}")
