"""Three unequal owners on machines of their own: one on the simulated GPU, and a small one behind a slow relay."""

import contextlib
import os

import pytest

from decentralized.benchmarks.namespaces import can_make_namespaces, make_namespaces
from decentralized.peers.__main__ import main
from tests.command import load
from tests.forked_python import ForkedPython
from tests.peers.teams import make_patients
from tests.released.interrupted_team import PATIENCE, find_free_address

ROWS = {"bonn": 120, "graz": 90, "lyon": 15}
BEGINNING = "import sys\nfrom decentralized.peers.__main__ import main\n"
ON_CPU = "sys.exit(main([*sys.argv[1:], '--device', 'cpu']))"
ON_GPU = """
from tests.gpu.stand_in import stand_in
with stand_in():
    sys.exit(main([*sys.argv[1:], "--device", "cuda"]))
"""
BEHIND_RELAY = """
from pathlib import Path
from tests.peers.links.relays import Relay
with Relay("{address}", rate=100_000) as relay:
    Path("team.json").write_text(Path("team.json").read_text().replace("{address}", relay.address))
    code = main([*sys.argv[1:], "--device", "cpu"])
    assert relay.connections
sys.exit(code)
"""


@pytest.mark.release
def test_unequal_owners_end_with_one_model(tmp_path, monkeypatch):
    """Without the rights for namespaces the owners share the loopback."""
    monkeypatch.chdir(tmp_path)
    with contextlib.ExitStack() as stack:
        machines = stack.enter_context(make_namespaces(3)) if can_make_namespaces() else None
        address = f"{machines.get_address(0)}:7400" if machines else find_free_address()
        for k, (name, rows) in enumerate(ROWS.items()):
            address_flags = ["--address", address] if name == "bonn" else []
            assert main(["key", name, "--out", f"{name}/keys", *address_flags]) == 0
            make_patients(k, rows).to_csv(f"{name}/patients.csv", index=False)
        assert main(["team", *(f"{name}/keys/{name}.card" for name in ROWS), "--epochs", "2"]) == 0

        words = "train team.json --dataset_path patients.csv --run_name run --no-plots --no-compare_alone".split()
        programs = ON_CPU, ON_GPU, BEHIND_RELAY.format(address=address)
        environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        processes = []
        for k, name in enumerate(ROWS):
            (tmp_path / name / "team.json").write_text((tmp_path / "team.json").read_text())
            namespace = machines.names[k] if machines else None
            process = ForkedPython(["-c", BEGINNING + programs[k], *words], name, environment, namespace)
            processes.append(stack.enter_context(process))
        assert [process.wait(PATIENCE) for process in processes] == [0, 0, 0]

    stages = {name: tmp_path / name / "results" / "run" / "stage1" for name in ROWS}
    assert len({(stage / "model.safetensors").read_bytes() for stage in stages.values()}) == 1
    assert load(stages["graz"] / "config.json")["config"]["device"] == "cuda"
