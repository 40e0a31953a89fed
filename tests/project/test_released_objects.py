"""Runs that 5cf48c2 made from objects open with the same objects (tests/released/objects.py)."""

import shutil

import numpy as np
import pytest
from torch import nn

import decentralized as dl
from decentralized.storage.score_files import read_scores
from decentralized.utils.errors import UsageError
from tests import ROOT
from tests.command import read_files
from tests.released.objects import FLAGS, PROGRAMS

STORED = ROOT / "tests" / "released" / "5cf48c2" / "objects"


@pytest.fixture
def copied(tmp_path):
    """Return a function that copies a stored run, and returns it with the objects that it was made from."""

    def copy(name):
        results = shutil.copytree(STORED, tmp_path / "results")
        [folder] = results.glob(f"*_{name}[-_]*")
        return folder, PROGRAMS[name](results)

    return copy


@pytest.mark.parametrize("name", PROGRAMS)
def test_the_stored_model_predicts_as_it_was_tested(copied, name):
    folder, objects = copied(name)
    run, data = dl.open(folder, **objects), objects["data"]
    if isinstance(data, tuple):
        inputs, labels = (part[run.test_samples] for part in data)
    else:
        inputs, labels = data.loc[run.test_samples], data.loc[run.test_samples, objects["label_column"]]
    assert np.mean(run.predict(inputs) == labels) == pytest.approx(run.summary["test_accuracy"])


def test_the_same_objects_return_the_stored_run(copied):
    folder, objects = copied("Sequential")
    before = read_files(folder.parent)
    assert dl.train(**objects, **FLAGS, results_dir=folder.parent).folder == folder
    assert read_files(folder.parent) == before


def test_a_module_that_predicts_otherwise_is_refused(copied, monkeypatch):
    folder, objects = copied("Sequential")
    monkeypatch.setattr(nn.Tanh, "forward", lambda _, inputs: -inputs)
    with pytest.raises(UsageError, match="trained by other code"):
        dl.open(folder, **objects)


@pytest.mark.filterwarnings("ignore:only .* validation samples")
@pytest.mark.parametrize("name", ["mlp", "Sequential"])
def test_the_same_objects_give_the_stored_scores(copied, name):
    folder, objects = copied(name)
    then = read_scores(folder / "influence" / "cascade.zarr")["scores"]
    shutil.rmtree(folder / "influence")
    scores = dl.open(folder, **objects).scores("cascade", quiet=True)
    np.testing.assert_allclose(scores.dropna(), then, rtol=0, atol=1e-4 * np.abs(then).max())


def test_a_model_that_was_trained_further_in_another_way_keeps_only_its_stored_scores(copied):
    folder, objects = copied("Model")
    run = dl.open(folder, **objects)
    assert run.scores("cascade").tolist() == read_scores(folder / "influence" / "cascade.zarr")["scores"].tolist()
    with pytest.raises(UsageError, match="is of format 7, and this version trains it differently"):
        run.prune("cascade")
