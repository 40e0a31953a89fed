"""Run the Python of api.md as it is printed, and the notebook with shorter trainings."""

from __future__ import annotations

import contextlib
import dataclasses
import json
from pathlib import Path
from unittest import mock

import pytest
import torch

from decentralized.utils import registry
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.visualization.plot_utils import draw_stage_losses
from tests import ROOT
from tests.pages import read_blocks

SHORTER = {  # the calls of the page, on less work
    'graph="ring", epochs=20': 'graph="ring", epochs=8, eval_every=100',
    "run.audit(audit_groups=8)": 'run.audit(audit_groups=3, audit_queries=2, methods=["cascade"])',
    "corrections=table)": "corrections=table, epochs=1)",
    "flip_labels=0.1)": "flip_labels=0.1, epochs=3)",
    "checked_labels=checked)": "checked_labels=checked, epochs=3)",
    'keep=[0.7, 0.9], selection="top", epochs=5': 'keep=[0.7], selection="top", epochs=2, eval_every=100',
    'run.influence("wrong")': "run.influence([0, 1])",
}
TUTORIAL = ROOT / "examples" / "tutorial.ipynb"


@pytest.fixture
def registries():
    """What a page registers is gone after it."""
    with contextlib.ExitStack() as stack:
        for names in (registry.DATASETS, registry.NETWORKS, registry.PROTOCOLS, registry.TOPOLOGIES):
            stack.enter_context(mock.patch.dict(names))
        yield


@pytest.fixture
def run_page(tmp_path, monkeypatch, registries):
    """Return a function that runs the Python blocks of a page in an empty folder, and returns their variables."""
    monkeypatch.chdir(tmp_path)

    def run_blocks(page):
        torch.manual_seed(0)  # the page builds its modules without a seed
        namespace: dict = {"__name__": "page"}
        for block in read_blocks(page):
            for full, short in SHORTER.items():
                block = block.replace(full, short)
            exec(compile(block, page, "exec"), namespace)  # noqa: S102
        return namespace

    return run_blocks


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:with .* validation samples")
@pytest.mark.filterwarnings("ignore:the model is right for only")
def test_the_first_page_trains_scores_and_prunes(run_page):
    page = run_page("docs/manual/api.md")
    assert page["run"].summary["test_accuracy"] > 0.8
    assert len(page["table"]) == len(page["scores"]) == len(page["X"])
    assert "95 %" in page["pruned"].verdict
    assert list(page["botanist"].classes) == ["setosa", "versicolor", "virginica"]
    assert [worker.name for worker in page["owned"].workers] == ["bonn", "graz"]
    [line] = draw_stage_losses(Path("results/observed"), kinds=["momentum_norm"]).axes[0].lines
    assert line.get_ydata()[0] == 0 < line.get_ydata()[-1]


def test_what_a_program_registers_is_a_choice_at_once(registries):
    with pytest.raises(UsageError, match="unknown --model"):
        Config(model="of_mine")
    registry.NETWORKS["of_mine"] = lambda outputs, shape: None
    assert Config(model="of_mine").model == "of_mine"


def test_data_of_a_program_are_read_anew(registries):
    """No cache knows whether they changed."""
    from decentralized.data.core.arrays import Arrays
    from decentralized.data.dataset_loader import load_dataset
    from decentralized.data.tasks.classification import Classification

    def of(value):
        pictures, labels = torch.full((20, 1, 4, 4), value, dtype=torch.uint8), torch.arange(20) % 2
        return lambda path, options: Arrays(pictures, labels, pictures, labels, Classification(("a", "b")))

    for value in (3, 5):
        registry.DATASETS["changing"] = of(value)
        assert load_dataset("changing").inputs_n.unique().tolist() == [value]


@pytest.mark.slow
def test_owners_are_counted_wherever_a_configuration_is_taken(registries, tmp_path):
    """``partition="natural"`` without ``num_workers``, as the commands take it."""
    from decentralized.data.core.arrays import Arrays, Owners
    from decentralized.data.tasks.classification import Classification
    from decentralized.training.runner import train_run, train_seeds
    from decentralized.training.setup.build import build

    pictures, labels = torch.randint(0, 255, (90, 1, 8, 8), dtype=torch.uint8), torch.arange(90) % 2
    owners = Owners(torch.arange(90) % 3, ("Kiel", "Bonn", "Jena"))
    owned = Arrays(pictures, labels, 255 - pictures, labels, Classification(("a", "b")), owners=owners)
    registry.DATASETS["owned"] = lambda path, options: owned
    config = Config(
        dataset_name="owned", partition="natural", model="mlp", epochs=1, min_shard=1, quiet=True, plots=False,
        results_dir=str(tmp_path),
    )  # fmt: skip
    assert build(config).config.num_workers == 3
    summary = train_run(config, tmp_path / "run")
    assert train_run(dataclasses.replace(config, resume=True), tmp_path / "run") == summary
    [folder] = train_seeds(config)[1]
    assert "ring3_natural" in str(folder)


@pytest.mark.slow
def test_the_notebook_runs_from_top_to_bottom(tmp_path):
    nbformat = pytest.importorskip("nbformat")
    from nbclient import NotebookClient

    tutorial = nbformat.read(TUTORIAL, 4)
    for cell in tutorial.cells:
        cell.source = cell.source.replace("epochs=20", "epochs=5")
        cell.source = cell.source.replace("audit_groups=20", "audit_groups=3, audit_queries=2, methods=['if']")
    (tmp_path / "kernel").mkdir()
    with mock.patch.dict("os.environ", PYTHONPATH=str(ROOT), OMP_NUM_THREADS="1", IPYTHONDIR=str(tmp_path / "kernel")):
        NotebookClient(tutorial, timeout=600, resources={"metadata": {"path": str(tmp_path)}}).execute()
    shown = json.dumps([cell.get("outputs") for cell in tutorial.cells])
    assert shown.count("image/png") == 3 and "test accuracy" in shown and list(tmp_path.glob("results/*/report.html"))


def test_a_folder_of_other_settings_is_called_so(tmp_path):
    """The data are the same, and are not to blame."""
    from decentralized.training.setup.build import build
    from decentralized.training.trainer import train

    config = Config(model="mlp", num_workers=2, epochs=1, max_train=60, min_shard=5, quiet=True, plots=False)
    train(build(config), tmp_path / "stage1")
    for other in ({"lr": 0.5}, {"seed": 1}):
        with pytest.raises(UsageError, match="has other settings"):
            train(build(dataclasses.replace(config, **other)), tmp_path / "stage1")
