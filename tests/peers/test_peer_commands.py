"""The commands of real owners as people type them, on loopback and between network namespaces."""

import contextlib
import io
import re
import socket
import time

import pandas as pd
import pytest

import decentralized as dl
from decentralized import check_labels, main_pruned
from decentralized.benchmarks.namespaces import can_make_namespaces, make_namespaces
from decentralized.peers import demo
from decentralized.peers.__main__ import main
from decentralized.peers.page import describe_result
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.score_files import read_scores
from decentralized.training import predict
from decentralized.visualization import plot_command, runs, samples
from decentralized.visualization.report import write_report
from tests.command import refused
from tests.forked_python import ForkedPython
from tests.peers.teams import NAMES, SmallTeam, make_patients

PATIENCE = 300  # seconds; only a test that fails waits so long


@pytest.mark.slow
def test_an_owner_gets_a_report_a_check_of_its_labels_and_a_model_that_predicts(tmp_path, capsys):
    tables = [
        make_patients(k, 160).assign(label=lambda table: (table.age > 53).map({True: "<b>old", False: "young"}))
        for k in range(2)
    ]
    flipped = tables[0].age.nlargest(4).index
    tables[0].loc[flipped, "label"] = "young"
    team = SmallTeam(tmp_path, tables, "--epochs 8")
    team.finish("train", "score", flags={"compare_alone": None})
    run = team.runs[0]
    assert re.match(
        r"accuracy on your 32 test samples: [\d.]+ % together, [\d.]+ % alone: ", describe_result(run)[0][0]
    )
    suspects = pd.read_csv(run.label_table_path).source[:6]
    assert {f"bonn.csv, line {row + 2}" for row in flipped} <= set(suspects)
    page = write_report(run.path).read_text()
    assert all(part in page for part in ("accuracy alone", "The samples that harmed most", "What left this machine"))
    assert "<b>old" not in page and "graz.csv" not in page

    assert (dl.open(run.path).predict(tables[1]) == tables[1].label).mean() > 0.85
    with contextlib.redirect_stdout(io.StringIO()) as said:
        assert predict.main([run.path, team.paths[1]]) == samples.main([run.path]) == runs.main([run.path.parent]) == 0
    assert "bonn.csv, line" in said.getvalue()
    assert "one owner's part of a team's run" in refused(capsys, main_pruned.main(["--stage1_dir", run.path]))
    assert "one owner's part of a team's run" in refused(capsys, check_labels.main([run.path]))
    assert "one owner's part of a team's run" in refused(capsys, plot_command.main([run.path]))


def test_check_says_what_will_leave_before_anything_does(tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    SmallTeam(tmp_path, [make_patients(0), make_patients(1)], "--ignore_columns pulse")
    assert main("check team.json --dataset_path bonn.csv --offline") == 0
    said = capsys.readouterr().err
    assert "32 training, 4 validation and 9 test samples" in said and "your classes: sick, well" in said
    assert "categories of pain that you have at least 5 times: mild, none at all, severe" in said
    assert (
        "your columns: age (number), pain (category)\n" in said
        and "with only two owners, masks hide nothing" in said
        and not (tmp_path / "results").exists()
    )


def wait_for(is_done, processes):
    ends = time.monotonic() + PATIENCE
    while not is_done():
        assert time.monotonic() < ends and not any(process.poll() for process in processes)
        time.sleep(0.02)


@pytest.mark.slow
def test_three_machines_with_a_kill_and_a_cut_link_end_as_the_simulation(tmp_path, monkeypatch):
    """Only bonn listens. Without the rights for namespaces the owners share the loopback, and no link is cut."""
    monkeypatch.chdir(tmp_path)
    with contextlib.ExitStack() as stack:
        machines = stack.enter_context(make_namespaces(3)) if can_make_namespaces() else None
        with socket.create_server(("127.0.0.1", 0)) as probe:
            address = f"{machines.get_address(0) if machines else '127.0.0.1'}:{probe.getsockname()[1]}"
        for k, name in enumerate(NAMES[:3]):
            assert main(["key", name, "--out", f"{name}/keys", *["--address", address] * (k == 0)]) == 0
            make_patients(k).to_csv(f"{name}/patients.csv", index=False)
        cards = [f"{name}/keys/{name}.card" for name in NAMES[:3]]
        assert main(["team", *cards, "--epochs", "25", "--model", "mlp"]) == 0
        folders, processes = [tmp_path / name / "results" / "run" for name in NAMES[:3]], {}

        def start(k, command):
            words = f"{command} ../team.json --dataset_path patients.csv --run_name run --no-plots --no-compare_alone"
            namespace = machines.names[k] if machines else None
            process = ForkedPython(["-m", "decentralized.peers", *words.split()], cwd=NAMES[k], namespace=namespace)
            processes[k] = stack.enter_context(process)

        def kill_at(k, entries, command):
            wait_for(lambda: any(folders[k].glob(f"journal/{entries}")), processes.values())
            processes[k].kill()
            assert processes[k].wait() == -9
            start(k, command)

        for k in range(3):
            start(k, "train")
        kill_at(0, "1/00000021-0", "train")
        if machines:
            wait_for(lambda: any(folders[1].glob("journal/1/00000061-0")), processes.values())
            machines.cut(1)
            time.sleep(2)
            assert not RunFolder(folders[0]).stage1.is_finished
            machines.join(1)
        assert [process.wait(PATIENCE) for process in processes.values()] == [0] * 3
        for k in range(3):
            start(k, "score")
        kill_at(2, "3/00000010-0", "score")
        assert [process.wait(PATIENCE) for process in processes.values()] == [0] * 3

    assert (
        main(["simulate", "team.json", *(f"{name}={name}/patients.csv" for name in NAMES[:3]), "--run_name", "all"])
        == 0
    )
    simulated = pd.read_csv("results/all/scores.csv", float_precision="round_trip")
    for name, run in zip(NAMES, map(RunFolder, folders), strict=False):
        assert run.stage1.model_path.read_bytes() == (tmp_path / "results" / "all" / "model.safetensors").read_bytes()
        assert (
            read_scores(run.locate_scores("cascade"))["scores"].tolist()
            == simulated.score[simulated.owner == name].tolist()
        )


FAINT = """
import torch
class Faint(torch.nn.Module):
    def forward(self, rows):
        return torch.cat([rows, 1e-8 * rows.sin()], -1).flatten(1)
def build(outputs, shape):
    return torch.nn.Sequential(Faint(), torch.nn.Linear(2 * shape[1], outputs))
build.takes = "sequences"
"""


@pytest.mark.slow
def test_ridge_checks_labels_by_the_sums_of_all_although_features_are_all_but_constant(tmp_path):
    """Pretrained networks have such features, of which masked sums would keep only the rounding."""
    (tmp_path / "net.py").write_text(FAINT)
    tables = [make_patients(k, 120).assign(label=lambda table: table.age > 52) for k in range(2)]
    tables[0].loc[row := tables[0].age.idxmax(), "label"] = False
    code = [f"{tmp_path}/net.py:build"]
    team = SmallTeam(tmp_path, tables, f"--protocol ridge --model {code[0]}")
    job = team.finish("train", code=code)[0].job
    assert not job.samples.inputs_n[:, 6:].any() and job.samples.inputs_n[:, :5].any(0).all()
    assert pd.read_csv(team.runs[0].label_table_path).source[0] == f"bonn.csv, line {row + 2}"


@pytest.mark.release
def test_the_demo_ends_with_one_model_file(tmp_path, capfd, monkeypatch):
    """Graz's commands start as in the demo, and the others are forked."""
    start_command = demo.start_command

    def start_or_fork(folder, words, is_shown):
        if folder.name == "graz":
            return start_command(folder, words, is_shown)
        return ForkedPython(["-m", "decentralized.peers", *words.split()], cwd=folder)

    monkeypatch.setattr(demo, "start_command", start_or_fork)
    monkeypatch.setattr("decentralized.peers.demo.FLAGS", "--model mlp_smooth --epochs 5 --local_steps 2")
    monkeypatch.setattr("decentralized.peers.demo.KILLED_AFTER", 5)
    assert main(["demo", "--results_dir", tmp_path]) == 0
    said = capfd.readouterr().out
    assert "graz is killed" in said and "have the same model file" in said
    assert len(list(tmp_path.glob("peers-demo/*/results/*/influence/cascade.zarr"))) == 3
