"""What a program's Datasets, samplers and modules say is used, or a line says that it is not."""

import gc

import numpy as np
import pytest
import torch
from torch import nn
from torch.utils import data as torch_data
from torch.utils.data import DataLoader, Subset, WeightedRandomSampler

import decentralized as dl
from decentralized.api import take_data
from decentralized.api.inputs.containers import gather_data
from decentralized.arrays.given_parts import read_single_labels
from decentralized.utils.errors import UsageError
from tests.api.small_data import QUICK, make_blobs
from tests.peers.teams import write_images

X, y = make_blobs()
ANIMALS = ["ant", "bee", "cat", "dog"]
SMALL = {**QUICK, "workers": 2}

pytestmark = pytest.mark.filterwarnings("ignore:.*validation samples", "ignore:.*are matched by name")


class Folder(torch_data.Dataset):
    """Number its classes as an ImageFolder does. The largest feature is the place of the class in ANIMALS."""

    def __init__(self, names):
        self.classes = names.split()
        self.targets = list(range(len(self.classes))) * 12

    def __len__(self):
        return len(self.targets)

    def __getitem__(self, k):
        return torch.eye(4)[ANIMALS.index(self.classes[self.targets[k]].lower())] + k / 1000, self.targets[k]


class Wrapper(torch_data.Dataset):
    def __init__(self, inner, arrange):
        self.inner, self.arrange = inner, arrange

    def __len__(self):
        return len(self.inner)

    def __getitem__(self, k):
        return self.arrange(k, *self.inner[k])


def list_meanings(data, **flags):
    parts = gather_data(data, flags=flags).parts
    pairs = (pair for part in parts for pair in zip(part.inputs, read_single_labels(part).tolist(), strict=True))
    return sorted({(ANIMALS[row.argmax()], label) for row, label in pairs})


ALL, SOME = Folder("ant bee cat"), Folder("ant cat")
JOINS = {
    "three parts": {"train": ALL, "val": SOME, "test": Folder("bee")},
    "owners": {"bonn": SOME, "graz": (Folder("bee cat"), Folder("cat"))},
    "owners without a common class": {"bonn": Folder("bee"), "graz": SOME},
    "subsets": (Subset(ALL, range(9)), Subset(Subset(SOME, torch.tensor([[5], [2], [1]])), [2, 1])),
    "concatenation": Subset(SOME + ALL, [-1, 1, 25, 0, 26]),
    "loader": (ALL, DataLoader(SOME, sampler=[3, 0])),
    "wrapper": (ALL, Wrapper(Subset(SOME, [3, 0]), lambda k, row, label: (k, (2 * row, torch.tensor(label))))),
}


@pytest.mark.parametrize("name", JOINS)
def test_classes_are_matched_by_name(name):
    with pytest.warns(UserWarning, match="0 = ant, 1 = bee, 2 = cat"):
        assert list_meanings(JOINS[name]) == [("ant", 0), ("bee", 1), ("cat", 2)]


def test_the_training_data_keep_their_numbers():
    assert list_meanings((Folder("cat ant"), ALL)) == [("ant", 1), ("bee", 2), ("cat", 0)]


@pytest.mark.slow
def test_image_folders_are_matched_unless_the_program_has_regrouped_them(tmp_path):
    from decentralized.utils.torchvision_shim import torchvision

    train, test = (torchvision.datasets.ImageFolder(write_images(tmp_path / names, names)) for names in ("abc", "ac"))
    test.samples = test.samples[::12]
    assert gather_data((train, test)).parts[1].labels == [0, 2]
    train.samples = [(path, label // 2) for path, label in train.samples]
    with pytest.warns(UserWarning, match="not matched"):
        assert gather_data((train, test)).parts[1].labels == [0, 1]


def test_numbers_become_names_beside_labels_that_are_names():
    data = {"bonn": SOME, "graz": (torch.eye(4), ANIMALS)}
    assert list_meanings(data) == [(name, name) for name in ANIMALS]


def test_the_classes_of_texts_in_dictionaries_are_matched():
    texts = [Wrapper(folder, lambda k, row, label: {"text": f"no {k}", "label": label}) for folder in (ALL, SOME)]
    assert set(gather_data(texts).parts[1].inputs["label"]) == {0, 2}


@pytest.mark.parametrize(("test", "reason"), [
    (Wrapper(SOME, lambda k, row, label: (row, 2 * label)), "may not be the numbers"),
    (Folder("Ant bee cat"), "may be one class"),
    (Folder("dog"), "none of the names"),
])  # fmt: skip
def test_labels_that_cannot_be_matched_stay_with_a_warning(test, reason):
    with pytest.warns(UserWarning, match=f"the classes of the Datasets differ.*{reason}"):
        assert gather_data((ALL, test)).parts[1].labels == [label for _, label in test]


RARE = (np.arange(len(y)) % 5 == 0).astype(int)
SKEWED = torch_data.TensorDataset(torch.tensor(X), torch.tensor(RARE))
BALANCED = DataLoader(SKEWED, sampler=WeightedRandomSampler(7 / np.bincount(RARE)[RARE], 200))


@pytest.mark.parametrize("data", [BALANCED, {"bonn": BALANCED, "graz": BALANCED}, (BALANCED, SKEWED)])
def test_a_balancing_sampler_sets_the_class_weights_unless_the_user_does(data):
    given, settings = take_data(data, None, {})
    assert settings["class_weights"] == "balanced" and "the sampler balances" in " ".join(given.arrays.notes)
    assert take_data(data, None, {"class_weights": None})[1]["class_weights"] is None


@pytest.mark.parametrize(("data", "flags"), [
    (DataLoader(SKEWED, sampler=WeightedRandomSampler(1 + 20 * RARE, 60)), {}),
    (DataLoader(SKEWED, sampler=torch_data.DistributedSampler(SKEWED, 2, 0)), {}),
    (DataLoader(SKEWED, sampler=torch_data.RandomSampler(SKEWED, num_samples=9)), {}),
    (DataLoader(SKEWED, batch_sampler=[[0, 1], [2, 3]]), {}),
    ({"bonn": BALANCED, "graz": SKEWED}, {}),
    (BALANCED, {"dp_noise": 1.0}),
])  # fmt: skip
def test_a_sampler_that_cannot_be_followed_is_refused(data, flags):
    with pytest.raises(UsageError, match="sampler.* cannot be followed.*class_weights"):
        take_data(data, None, flags)


def test_a_note_says_how_scores_get_the_rows_of_a_sampler(tmp_path):
    rows = list(range(59, 9, -1))
    loader = DataLoader(SKEWED, sampler=torch_data.SubsetRandomSampler(rows))
    scores = dl.train(loader, "linear", results_dir=tmp_path, **SMALL).scores(lambda run: run.targets_n)
    assert "scores.set_axis(sampler.indices)" in gather_data(loader).notes[1]
    scores = scores.set_axis(loader.sampler.indices)
    assert scores.dropna().tolist() == RARE[scores.dropna().index].tolist()


@pytest.mark.parametrize("arrange", [
    lambda k, row, label: (k % 7, (row, label)),
    lambda k, row, label: (torch.tensor(k % 40), row, label),
    lambda k, row, label: ((row, label), k),
    lambda k, row, label: (k, {"x": row, "label": label}),
])  # fmt: skip
def test_an_index_is_left_out(arrange):
    gathered = gather_data(Wrapper(SKEWED, arrange))
    assert np.array_equal(gathered.parts[0].inputs, X) and np.array_equal(gathered.parts[0].labels, RARE)
    assert "index" in gathered.notes[0]


def test_new_inputs_may_have_an_index_or_not(tmp_path):
    numbered = Wrapper(SKEWED, lambda *items: items)
    run = dl.train(numbered, "linear", results_dir=tmp_path, **SMALL)
    for inputs in (numbered, SKEWED, Wrapper(SKEWED, lambda k, row, label: (k, row))):
        assert np.array_equal(run.predict_proba(inputs), run.predict_proba(X))


@pytest.mark.parametrize("weights", [[1, 10], {0: 1, 1: 10}, torch.tensor([1.0, 10.0])])
@pytest.mark.parametrize("call", [dl.train, dl.experiment])
def test_own_class_weights_are_referred_to_the_loss(call, weights, tmp_path):
    with pytest.raises(UsageError, match="pass loss=nn.CrossEntropyLoss"):
        call((X, y), class_weights=weights, results_dir=tmp_path)


@pytest.mark.slow
def test_the_api_works_where_gradients_are_off_and_leaves_them_off(tmp_path):
    expected = dl.train((X, y), results_dir=tmp_path / "on", **SMALL).scores()
    with torch.inference_mode():
        run = dl.train((torch.tensor(X), y), results_dir=tmp_path, **SMALL)
        assert np.allclose(run.scores(), expected, equal_nan=True) and len(run.explain(torch.tensor(X[0])))
        assert not any(parameter.is_inference() for parameter in run.model.parameters())
        assert torch.is_inference_mode_enabled() and not torch.is_grad_enabled()


def make_network(width=3):
    return nn.Sequential(nn.Linear(4, width), nn.Tanh(), nn.Linear(width, 2))


@pytest.mark.slow
def test_own_students_are_trained_apart_and_open_without_their_teacher(tmp_path):
    run = dl.train((X, y), make_network(16), results_dir=tmp_path, **SMALL)
    students = [make_network(2), make_network(5), make_network, run.model]
    pruned = [run.prune("random", keep=0.5, model_B=student, distill=True) for student in students]
    assert [len(next(small.model.parameters())) for small in pruned] == [2, 5, 3, 16]
    expected = {small.folder: small.predict_proba(X) for small in pruned}
    del run, pruned, students
    gc.collect()
    with pytest.raises(UsageError, match=r"dl.open\(folder, model="):
        dl.open(next(iter(expected))).predict(X)
    for folder, student in zip(expected, [make_network(2), make_network(5), make_network], strict=False):
        assert np.array_equal(dl.open(folder, model=student).predict_proba(X), expected[folder])


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model is no better")
def test_an_experiment_takes_an_own_student(tmp_path):
    flags = {"methods": "random", "workers": 2, "epochs": 1, "quiet": True, "results_dir": tmp_path}
    table = dl.experiment((X, y), model_B=make_network(), **flags).table
    gc.collect()
    small = dl.open(table["folder"][table["keep"] < 1].iloc[0], model=make_network())
    assert len(next(small.model.parameters())) == 3
    assert dl.open(small.folder.parent, data=(X, y)).scores("random").notna().any()


@pytest.mark.slow
def test_a_student_that_takes_ids_needs_an_unscaled_first_stage(tmp_path):
    ids = (X > 0) * 3 + y[:, None]
    flags = {"keep": 0.5, "model_B": nn.Sequential(nn.Embedding(5, 2), nn.Flatten(), nn.Linear(8, 2)), "distill": True}
    with pytest.raises(UsageError, match="train stage 1 with scale=False"):
        dl.train((ids, y), results_dir=tmp_path, **SMALL).prune("random", **flags)
    small = dl.train((ids, y), scale=False, results_dir=tmp_path, **SMALL).prune("random", **flags)
    assert small.predict(ids).shape == y.shape
