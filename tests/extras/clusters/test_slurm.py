"""Coalitions and a sweep as jobs of a real SLURM of one node: the same bits as here, also where a job is killed."""

import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import pandas as pd
import pytest

from decentralized import main_pruned
from decentralized.utils.process.pending_results import AWAITS
from decentralized.valuation.__main__ import main
from tests import ROOT
from tests.command import refused
from tests.experiments.test_job_array import list_models, read_table
from tests.extras.clusters.slurm_node import missing, run, slurm, wait_for

pytestmark = pytest.mark.slurm

FLAGS = ("--quiet", "--no-plots", "--engine", "threads", "--threads", "1", "--num_workers", "4", "--epochs", "12",
         "--valuations", "equal", "--partition", "dirichlet")  # fmt: skip


@pytest.fixture(scope="module")
def node():
    if missing():
        pytest.skip(f"not installed: {', '.join(missing())}")
    pytest.importorskip("dask_jobqueue")
    with tempfile.TemporaryDirectory(prefix="sl") as folder, slurm(Path(folder)):
        yield Path(folder)


def coalitions(folder: Path) -> list:
    lines = [json.loads(line) for line in folder.joinpath("valuation/coalitions.jsonl").read_text().splitlines()]
    return sorted((line["members"], line["utility"], line["by_test"], line["rounds"]) for line in lines)


def test_a_job_that_is_killed_is_made_again_and_the_bits_are_those_of_here(node, tmp_path):
    options = tmp_path / "options.yaml"
    options.write_text("queue: here\nmemory: 1GB\n")
    flags = [*FLAGS, "--results_dir", str(tmp_path)]
    killed = []

    def kill() -> None:
        path = tmp_path / "there/valuation/coalitions.jsonl"
        while not killed:
            running = run("squeue", "-h", "-t", "R", "-o", "%i").split()
            if running and path.exists() and path.read_text().count("\n") >= 2:
                run("scancel", running[0])
                killed.append(running[0])
            time.sleep(0.1)

    killer = threading.Thread(target=kill, daemon=True)
    killer.start()
    elsewhere = ["--cluster", "slurm:2", "--cluster_options", str(options)]
    assert main([*flags, "--run_name", "there", *elsewhere]) == 0
    assert killed
    assert main([*flags, "--run_name", "here"]) == 0
    assert coalitions(tmp_path / "there") == coalitions(tmp_path / "here") and len(coalitions(tmp_path / "here")) == 15
    wait_for(lambda: not run("squeue", "-h").split())  # nothing is left in the queue


def test_recipes_as_an_array_that_is_cancelled_and_started_again(node, tmp_path, capsys):
    """The line that is printed, as it is."""
    flags = [*FLAGS, "--num_workers", "2", "--results_dir", str(tmp_path)]
    there = [*flags, "--run_name", "there", "--cluster", "recipes"]
    assert main(there) == AWAITS
    [line] = [line for line in capsys.readouterr().out.splitlines() if line.startswith("  sbatch ")]
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    jobs = tmp_path / "there/valuation/jobs"

    def start() -> None:
        subprocess.run(line, shell=True, cwd=ROOT, env=environment, check=True, capture_output=True, timeout=60)

    start()
    wait_for(lambda: list(jobs.glob("*.result.json")), 300)
    run("scancel", *run("squeue", "-h", "-o", "%i").split())
    wait_for(lambda: not run("squeue", "-h").split())
    first = {path: path.read_bytes() for path in jobs.glob("*.result.json")}
    assert 0 < len(first) < 3 and main([*there, "--resume"]) == AWAITS
    start()
    wait_for(lambda: not run("squeue", "-h").split(), 300)
    assert first.items() <= {path: path.read_bytes() for path in jobs.glob("*.result.json")}.items()
    assert main([*there, "--resume"]) == main([*flags, "--run_name", "here"]) == 0
    assert coalitions(tmp_path / "there") == coalitions(tmp_path / "here") and len(coalitions(tmp_path / "here")) == 3


def test_the_job_array_of_the_manual_is_cancelled_and_submitted_again(node, tmp_path, monkeypatch):
    """Its two lines as they are, but without the GPU and with fewer epochs."""
    manual = (ROOT / "docs/manual/distributing.md").read_text()
    listing, submitting = re.search(r"```bash\n(.*--list > jobs.txt)\n(sbatch .*)\n", manual).groups()
    listing = listing.replace("--list", "--epochs 3 --threads 1 --list")
    submitting = submitting.replace("--gres=gpu:1", "")
    (tmp_path / "main_pruned.py").symlink_to(ROOT / "main_pruned.py")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")

    subprocess.run(f"{listing} && {submitting}", shell=True, check=True)
    wait_for(lambda: list(tmp_path.glob("results/*/*/*/stage2_*/model.safetensors")), 300)
    run("scancel", *run("squeue", "-h", "-o", "%F").split())
    wait_for(lambda: not run("squeue", "-h").split())
    trained_first = len(list_models(tmp_path))
    subprocess.run(submitting, shell=True, check=True)
    wait_for(lambda: not run("squeue", "-h").split(), 900)
    models = list_models(tmp_path)
    assert 0 < trained_first < len(models) == 54

    words = shlex.split(listing.partition(" --list")[0])[2:]
    assert main_pruned.main(words) == 0 and list_models(tmp_path) == models
    assert main_pruned.main([*words, "--no-plots", "--results_dir", "whole"]) == 0
    [by_jobs], [whole] = tmp_path.glob("results/*"), tmp_path.glob("whole/*")
    pd.testing.assert_frame_equal(read_table(by_jobs), read_table(whole))


@pytest.mark.parametrize("text,words", [("queue: [", "YAML"), ("- a\n", "NAME: VALUE"), ("colour: red\n", "colour")])
def test_options_that_are_none_are_refused(node, tmp_path, capsys, text, words):
    options = tmp_path / "options.yaml"
    options.write_text(text)
    flags = [*FLAGS, "--results_dir", str(tmp_path), "--cluster", "slurm:1", "--cluster_options", str(options)]
    assert words in refused(capsys, main(flags))
