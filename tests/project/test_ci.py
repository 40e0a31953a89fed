"""The lanes of .ci/run are all of CI, and the workflow runs each. A stand-in for make prints what it is asked for."""

import os
import re
import shutil
import subprocess

import pytest

from tests import ROOT

WORKFLOW = (ROOT / ".github" / "workflows" / "ci.yml").read_text()
LANES = re.search(r"lane: \[(.*)\]", WORKFLOW)[1].split(", ")


@pytest.fixture
def run_ci(tmp_path):
    """Return a function that runs .ci/run, with a make that fails for the target ``failing``."""

    def run(*words, failing="none"):
        programs = {"make": f'echo "$*"; test "$1" != {failing}', "chromium": "", "ip": "", "micromamba": ""}
        for name, script in programs.items():
            (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
            (tmp_path / name).chmod(0o755)
        environment = {**os.environ, "PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}"}
        return subprocess.run(["bash", ROOT / ".ci" / "run", *words], env=environment, capture_output=True, text=True)

    return run


def test_the_lanes_of_the_workflow_make_every_target_and_run_every_test_once(run_ci):
    calls = [line for lane in LANES for line in run_ci(lane).stdout.splitlines() if not line.startswith(".venv/")]
    whole = [line for line in run_ci().stdout.splitlines() if line and not line.startswith(("==", ".venv/"))]
    assert sorted({call.split()[0] for call in calls}) == sorted(call.split()[0] for call in whole)
    assert "test-all SKIP=fast" in whole

    slow_calls = [call for call in calls if call.startswith("test-all")]
    words = " ".join(call.removeprefix("test-all SKIP=fast TESTS=") for call in slow_calls).split()
    ignored = sorted(word.removeprefix("--ignore=") for word in words if word.startswith("--ignore="))
    named = sorted(word for word in words if not word.startswith("--ignore="))
    assert named == ["tests", *ignored]
    assert all((ROOT / folder).is_dir() for folder in ignored)


@pytest.mark.parametrize("target", ["demo", "lint", "docs", "test-fast", "test-numpy1", "test-report", "test-all"])
def test_any_failure_fails_the_whole_run(run_ci, target):
    assert run_ci(failing=target).returncode != 0


@pytest.mark.parametrize("lane,package", [("checks", "chromium"), ("applications", "iproute2")])
def test_a_failed_installation_fails_its_lane(tmp_path, lane, package):
    for name, program in {"bash": "bash", "dirname": "dirname", "make": "echo", "apt-get": "false"}.items():
        (tmp_path / name).symlink_to(shutil.which(program))
    environment = {"PATH": str(tmp_path)}
    process = subprocess.run(["bash", ROOT / ".ci" / "run", lane], env=environment, capture_output=True, text=True)
    assert process.returncode == 1
    assert f"install the package {package}" in process.stderr
    assert "test-" not in process.stdout


def test_an_unknown_lane_is_refused(run_ci):
    process = run_ci("fast")
    assert process.returncode == 2
    assert process.stderr == f"error: unknown lane 'fast'. Choose one of: {' '.join(LANES)}.\n"


def test_a_bare_make_lists_its_targets_and_clean_keeps_the_runs(tmp_path):
    makefile = (ROOT / "Makefile").read_text()
    (tmp_path / "Makefile").write_text(makefile)
    for name in ("results", "datasets", ".venv"):
        (tmp_path / name).mkdir()
    listing = subprocess.run(["make"], cwd=tmp_path, check=True, capture_output=True, text=True).stdout
    assert set(re.findall(r"(?m)^make (\S+)", listing)) == set(re.search(r"\.PHONY: (.*)", makefile)[1].split())
    subprocess.run(["make", "clean"], cwd=tmp_path, check=True, capture_output=True)
    assert {path.name for path in tmp_path.iterdir()} == {"Makefile", "results", "datasets"}


def test_the_workflow_installs_the_build_that_the_simulated_gpu_needs():
    assert "vars.PIP_EXTRA_INDEX_URL || 'https://download.pytorch.org/whl/cpu'" in WORKFLOW
