"""Run a federation on this machine: a Flower server and its nodes, each in its own process, on 127.0.0.1.

    .venv-federated/bin/python -m federated.demo                          2 nodes, digits, 3 rounds
    .venv-federated/bin/python -m federated.demo --secure                 with TLS and node authentication
    .venv-federated/bin/python -m federated.demo --num_workers 3 --model cnn --epochs 5 --alpha 0.1

All other flags are those of main.py. The run folder is that of main.py --protocol fedavg, with the same plots and the
same --resume. Flower's logs are in results/NAME/flower.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from pathlib import Path

os.environ.setdefault("OMP_NUM_THREADS", "1")

from decentralized.federated.exchange import configuration
from decentralized.federated.processes import HOST, ROOT, Loopback
from decentralized.training.storage.run_folder import find_run_folder
from decentralized.utils.errors import UsageError

DEFAULTS = ["--num_workers", "2", "--model", "mlp", "--epochs", "3"]


def main(argv: list[str]) -> int:
    """Start everything, train, stop everything. Returns the exit code."""
    secure = "--secure" in argv
    given = DEFAULTS + [word for word in argv if word != "--secure"]
    try:
        config = configuration(shlex.join(given))
        folder = find_run_folder(config).resolve()
        # The server's process is Flower's: it must not depend on the folder it runs in.
        flags = shlex.join([*given, "--results_dir", str(Path(config.results_dir).resolve())])
        demonstrate(flags, config.num_workers, folder / "flower", secure)
    except UsageError as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        print("interrupted; add --resume to the same command to continue from the last round", file=sys.stderr)
        return 130
    return 0


def demonstrate(flags: str, nodes: int, folder: Path, secure: bool) -> None:
    """One run with ``nodes`` nodes; Flower's files and logs go to ``folder``."""
    keys = folder / "keys" if secure else None
    if keys:
        subprocess.run([ROOT / "federated" / "certificates.sh", str(keys), HOST, str(nodes)], check=True)
    with Loopback(folder, keys) as flower:
        for worker in range(nodes):
            if keys:
                flower.register(keys / f"node-{worker}")
            flower.start_node(worker, nodes)
        print(f"a server and {nodes} nodes run on {HOST}; training (logs in {folder})", flush=True)
        flower.run(flags)
        print(next(line for line in reversed(flower.log("run")) if line.startswith(("test accuracy", "the run"))))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
