"""Prepare the process that tests are forked from: import once what each of its children would import."""

import gc
import importlib

SLOW_IMPORTS = [
    "decentralized.main",
    "decentralized.main_pruned",
    "decentralized.peers.page",
    "decentralized.experiments.pruning_grid",
    "decentralized.utils.torchvision_shim",
    "distributed",
    "sklearn.datasets",
    "tests.forked_python",
    "tests.gpu.device_runs",
    "torch._dynamo",
]

gc.set_threshold(20_000, 10, 10)  # as in conftest.py
for name in SLOW_IMPORTS:
    try:
        importlib.import_module(name)
    except ImportError as error:  # multiprocessing would ignore it
        raise RuntimeError(f"the fork server cannot import {name}") from error
gc.freeze()  # a collection in a child would copy all pages of this process
