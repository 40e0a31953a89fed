"""Runs that 5cf48c2 made from objects: the same objects find, score and continue them (tests/released/objects.py)."""

import shutil

import numpy as np
import pytest

import decentralized as dl
from decentralized.utils.stored.score_files import read_scores
from tests import ROOT
from tests.command import load, read_files
from tests.released.objects import FLAGS, PROGRAMS

STORED = ROOT / "tests" / "released" / "5cf48c2" / "objects"


@pytest.fixture(params=PROGRAMS)
def stored(request, tmp_path):
    """Return the copy of a stored run, and the objects that it was made from."""
    results = shutil.copytree(STORED, tmp_path / "results")
    [folder] = results.glob(f"*_{request.param}[-_]*")
    return folder, PROGRAMS[request.param](results)


@pytest.mark.fast_cases(2)
def test_the_same_objects_return_the_stored_run(stored):
    folder, objects = stored
    before = read_files(folder.parent)
    assert dl.train(**objects, **FLAGS, results_dir=folder.parent).folder == folder
    assert read_files(folder.parent) == before


@pytest.mark.fast_cases(1)
def test_the_same_objects_finish_an_interrupted_run(stored):
    folder, objects = stored
    then = load(folder / "stage1" / "summary.json")
    (folder / "stage1" / "summary.json").unlink()
    shutil.rmtree(folder / "stage1" / "checkpoints")
    run = dl.train(**objects, **FLAGS, results_dir=folder.parent)
    assert run.folder == folder and run.summary["test_loss"] == pytest.approx(then["test_loss"], abs=1e-5)


@pytest.mark.filterwarnings("ignore:only .* validation samples")
@pytest.mark.fast_cases(1)
def test_the_same_objects_give_the_stored_scores(stored):
    folder, objects = stored
    then = read_scores(folder / "influence" / "cascade.zarr")["scores"]
    shutil.rmtree(folder / "influence")
    scores = dl.open(folder, **objects).scores("cascade", quiet=True)
    np.testing.assert_allclose(scores.dropna(), then, rtol=0, atol=1e-4 * np.abs(then).max())


def test_the_stored_model_predicts_as_it_was_tested(stored):
    folder, objects = stored
    run, data = dl.open(folder, **objects), objects["data"]
    if isinstance(data, tuple):
        inputs, labels = (part[run.test_samples] for part in data)
    else:
        inputs, labels = data.loc[run.test_samples], data.loc[run.test_samples, objects["label_column"]]
    assert np.mean(run.predict(inputs) == labels) == pytest.approx(run.summary["test_accuracy"])
