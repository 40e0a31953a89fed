"""Runs as objects: decentralized.train and decentralized.open."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys

import numpy as np
import pandas as pd
import pytest
import torch
from sklearn.datasets import load_digits, load_iris
from torch import nn

import decentralized as dl
from decentralized import main_pruned
from decentralized.api.inputs.user_data import register_data, store_inputs
from decentralized.api.modules.code_digest import digest_code
from decentralized.arrays.given_inputs import take_columns
from decentralized.arrays.given_labels import read_names
from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS, TOPOLOGIES
from tests import ROOT

X, y = load_digits(return_X_y=True)
IMAGES = load_digits().images[:, None] / 16


def small_network(seed: int = 0) -> nn.Module:
    torch.manual_seed(seed)
    return nn.Sequential(nn.Linear(64, 10))


@pytest.fixture(scope="module")
def run(tmp_path_factory) -> dl.Run:
    settings = {"epochs": 3, "results_dir": tmp_path_factory.mktemp("runs"), "quiet": True}
    return dl.train(data=(X, y), model=small_network(), workers=4, graph="ring", **settings)


def test_importing_the_package_loads_no_torch():
    code = "import sys, decentralized as dl; dir(dl); assert not {'torch', 'numpy', 'pandas'} & sys.modules.keys()"
    subprocess.run([sys.executable, "-c", code], check=True, env={**os.environ, "PYTHONPATH": str(ROOT)})


@pytest.mark.slow
def test_a_run_draws_itself(run):
    assert run.plot("training").axes and run.report().is_file() and "<img" in run._repr_html_()


def test_models_take_raw_inputs_and_have_gradients(run):
    inputs = torch.tensor(X[:20], requires_grad=True)
    outputs = run.model(inputs)
    outputs.sum().backward()
    assert inputs.grad.abs().sum() > 0
    assert (outputs.softmax(1).detach().numpy() == pytest.approx(run.predict_proba(X[:20]), abs=1e-5))
    assert run.predict(X[3]).tolist() == run.predict(X[3:4]).tolist() == run.predict(pd.DataFrame(X[3:4])).tolist()


def test_the_model_of_all_workers_is_the_mean_of_theirs(run):
    weights = [worker.model.state_dict()["network.network.0.weight"] for worker in run.workers]
    torch.testing.assert_close(torch.stack(weights).mean(0), run.model.state_dict()["network.network.0.weight"])
    assert run.workers[2].history["val_loss"].iloc[-1] == pytest.approx(run.history["val_loss"].iloc[-1], rel=0.2)


@pytest.mark.slow
def test_scores_are_of_the_rows_that_were_given(run):
    """Rows that no worker trained on have none, and the others that of their sample in the commands' files."""
    scores = run.scores("if")
    trained = np.concatenate([worker.samples for worker in run.workers])
    assert set(scores.index[scores.notna()]) == set(trained)
    from decentralized.storage.score_files import read_scores

    kept = read_scores(run.folder / "influence" / "if.zarr")
    sources = (run.stage / "sources.txt").read_text().splitlines()
    rows = [int(sources[i].removeprefix("row ")) for i in kept["sample_id"]]
    assert scores.loc[rows].tolist() == kept["scores"].tolist()


@pytest.mark.slow
def test_a_run_is_returned_where_nothing_has_changed(run):
    settings = {"workers": 4, "graph": "ring", "epochs": 3, "results_dir": run.folder.parent, "quiet": True}
    before = (run.stage / "summary.json").stat().st_mtime_ns
    assert dl.train((X, y), small_network(), **settings).folder == run.folder
    assert (run.stage / "summary.json").stat().st_mtime_ns == before
    assert dl.train((X, y), small_network(seed=1), **settings | {"epochs": 1}).folder != run.folder


@pytest.mark.slow
def test_a_run_is_opened_in_another_process(run):
    """A module of the same layers will do: the run keeps the weights that it started from."""
    code = f"""
import decentralized as dl
from sklearn.datasets import load_digits
from torch import nn
X, y = load_digits(return_X_y=True)
run = dl.open({str(run.folder)!r}, data=(X, y), model=nn.Sequential(nn.Linear(64, 10)))
print(run.scores("cascade").sum(), run.predict(X).sum())
"""
    done = subprocess.run([sys.executable, "-c", code], env={**os.environ, "PYTHONPATH": str(ROOT)},
                          capture_output=True, text=True)  # fmt: skip
    assert done.returncode == 0, done.stderr
    total, predicted = map(float, done.stdout.split())
    assert total == run.scores("cascade").sum() and predicted == run.predict(X).sum()


@pytest.mark.slow
def test_runs_of_several_seeds_and_pruned_runs_are_opened(tmp_path):
    table = pd.DataFrame(X[:200]).assign(digit=y[:200])
    settings = {"workers": 2, "epochs": 1, "results_dir": tmp_path, "quiet": True}
    run = dl.train(table, small_network(), label_column="digit", seeds=2, **settings)
    again = dl.open(run.folder, data=table, label_column="digit", model=small_network(1))
    pruned = again.seeds[1].prune("random", keep=0.8)
    twice = pruned.prune("random", keep=0.5)
    counts = [one.scores("random").count() for one in (again.seeds[1], pruned, twice)]
    assert counts == pytest.approx([counts[0], 0.8 * counts[0], 0.4 * counts[0]], abs=1)
    assert dl.open(twice.folder).scores("random").count() == counts[2]


@pytest.mark.slow
@pytest.mark.parametrize("job", ["--pruning_algorithm random --train_ratio 0.6", "--stage 1", "--methods if"])
def test_the_finished_seeds_of_a_pruning_are_not_called_interrupted(tmp_path, job):
    flags = f"--model mlp --num_workers 2 --max_train 100 --epochs 1 --seeds 2 --no-plots --run_name both {job}"
    assert main_pruned.main([*flags.split(), "--results_dir", str(tmp_path)]) == 0
    run = dl.open(tmp_path / "both")
    assert "test accuracy" in repr(run) and "test accuracy" in run._repr_html_()
    assert run.summary["test_accuracy"] == pytest.approx(np.mean([seed.summary["test_accuracy"] for seed in run.seeds]))
    (run.seeds[1].stage / "summary.json").unlink()
    assert "interrupted, continue" in repr(dl.open(run.folder))


def test_a_run_of_objects_asks_for_them(run, monkeypatch):
    monkeypatch.delitem(NETWORKS, run.config["model"])
    with pytest.raises(UsageError, match="model=") as caught:
        dl.open(run.folder, data=(X, y)).scores()
    assert "data=" not in str(caught.value)


def test_another_network_of_the_same_layers_is_refused(tmp_path, monkeypatch):
    def build(activation):
        return nn.Sequential(nn.Linear(64, 8), activation, nn.Linear(8, 10))

    run = dl.train((X[:200], y[:200]), build(nn.Tanh()), workers=2, epochs=1, results_dir=tmp_path, quiet=True)
    dl.open(run.folder, model=build(nn.Tanh()))
    with pytest.raises(UsageError, match="has changed since the run was trained"):
        dl.open(run.folder, model=build(nn.ReLU()))
    monkeypatch.setattr("platform.python_version", lambda: "3.99.0")  # which may describe the same code differently
    with pytest.warns(UserWarning, match="cannot be compared"), pytest.raises(UsageError, match="other predictions"):
        dl.open(run.folder, model=build(nn.ReLU()))


def test_other_objects_than_those_of_the_run_are_refused(run):
    with pytest.raises(UsageError, match="different data"):
        dl.open(run.folder, data=(X[1:], y[1:]))
    with pytest.raises(UsageError, match="does not match"):
        dl.open(run.folder, model=nn.Linear(64, 10))


@pytest.mark.parametrize(
    ("labels", "kind", "names"),
    [
        (load_iris().target_names[load_iris().target], "classification", ("setosa", "versicolor", "virginica")),
        (load_iris().target.astype(float), "classification", ("0", "1", "2")),
        (load_iris().target == 2, "classification", ("False", "True")),
        (load_iris().target.astype(str), "classification", ("0", "1", "2")),
        (load_iris().target * 2 - 1, "classification", ("-1", "1", "3")),
        (np.eye(3)[load_iris().target], "classification", ("0", "1", "2")),
        (load_iris().data[:, 0], "regression", ("value",)),
        (load_iris().data[:, :2], "regression", ("0", "1")),
        (np.stack([load_iris().target > 0, load_iris().target > 1], 1), "multilabel", ("0", "1")),
    ],
)
def test_labels_say_what_is_learned(labels, kind, names):
    given = register_data((load_iris().data, labels))
    task = given.arrays.task
    assert (task.kind, task.names) == (kind, names) and 29 < len(given.arrays.test_targets_m) < 32
    stored = given.arrays.targets_n.numpy()
    if kind == "classification" and labels.ndim == 1:
        written = labels.astype(int) if labels.dtype == float else labels
        assert [names[k] for k in stored] == [str(label) for label in written[given.rows]]
        assert (read_names(names, given.arrays.reading["labels"])[stored] == written[given.rows]).all()
    elif kind != "classification":
        assert (stored == labels[given.rows].astype(stored.dtype)).all()


@pytest.mark.parametrize(("shape", "model"), [((6,), "mlp"), ((6, 3), "gru"), ((9, 8), None), ((1, 8, 8), None)])
def test_the_network_fits_the_samples(shape, model):
    """Where nobody chooses one."""
    given = register_data((np.random.default_rng(0).random((20, *shape)), np.arange(20) % 2))
    assert given.usual_model == model


def test_tables_keep_the_names_of_their_rows():
    table = load_iris(as_frame=True).frame.rename(columns={"target": "species"}).set_index("species", append=True)
    table = table.reset_index("species").rename(index="flower {}".format)
    given = register_data(table, "species")
    assert given.index[3] == "flower 3" and given.arrays.sources[0] == f"row {given.index[given.rows[0]]}"
    with pytest.raises(UsageError, match="the label column is not clear"):
        register_data(table.rename(columns={"species": "flower"}))
    with pytest.raises(UsageError, match=r"not numeric \(colour\)"):
        register_data(table.assign(colour="blue"), "species")


def test_labels_that_cannot_be_learned_are_refused():
    """They would be values to predict, or classes of one sample each."""
    for labels, message in ((np.where(y == 3, np.nan, y), "have no label"), (np.arange(len(y)), "to floats")):
        with pytest.raises(UsageError, match=message):
            register_data((X, labels))


def test_columns_are_found_by_their_names():
    """In another order, or beside others, they would be read as one another."""
    table = load_iris(as_frame=True).data
    given = register_data((table, y[:150] > 4, table.iloc[:, ::-1], y[:150] > 4))
    assert (given.arrays.test_inputs_m == given.arrays.inputs_n).all()
    assert take_columns(table.iloc[:, ::-1].assign(more=1), given.arrays.reading).equals(table)
    with pytest.raises(UsageError, match="lacks columns that the training samples have: petal width"):
        take_columns(table.iloc[:, :3], given.arrays.reading)


def test_rows_in_another_order_are_noticed():
    table = load_iris(as_frame=True).frame
    shuffled = table.sample(frac=1, random_state=0)
    with pytest.raises(UsageError, match="in a different order"):
        register_data((shuffled.drop(columns="target"), table["target"]))
    register_data((shuffled.drop(columns="target"), shuffled["target"]))


def test_arrays_of_a_reader_are_taken():
    """With all that the tuple does not say, such as owners."""
    arrays = Arrays(X[:1000], y[:1000], X[1000:], y[1000:], Classification([str(k) for k in range(10)]))
    assert register_data(arrays).arrays.inputs_n.shape == (1000, 1, 64)


def test_new_images_are_read_in_the_range_of_the_run():
    in_bytes = (IMAGES * 255).round().astype(np.uint8)
    given = register_data((in_bytes, y)).arrays
    for same in (in_bytes, in_bytes.astype(float), in_bytes.astype(int), np.moveaxis(in_bytes, 1, -1)):
        assert (store_inputs(same, (1, 8, 8), given.reading).numpy() == in_bytes).all()
    with pytest.raises(UsageError, match="from 0 to 255"):
        store_inputs(IMAGES, (1, 8, 8), given.reading)
    slightly_more = register_data((IMAGES * 1.01, y)).arrays  # as after resizing
    assert len(slightly_more.inputs_n.unique()) == 17


@pytest.mark.slow
def test_models_of_a_regression_give_values(tmp_path):
    values = X.sum(1) + 0.5
    run = dl.train((X, values), epochs=1, workers=2, results_dir=tmp_path, quiet=True)
    assert run.model(torch.tensor(X[:9]))[:, 0].tolist() == pytest.approx(run.predict(X[:9]).tolist(), rel=1e-4)


def test_images_of_any_range_are_the_same_images():
    """Such as those of ToTensor() and Normalize()."""
    of_bytes = register_data(((IMAGES * 255).round().astype(np.uint8), y)).arrays.inputs_n
    for images in (IMAGES, IMAGES * 2 - 1, np.moveaxis(IMAGES, 1, -1)):
        stored = register_data((torch.tensor(images).float(), y)).arrays.inputs_n
        assert torch.equal(stored.reshape(of_bytes.shape), of_bytes)


@pytest.mark.slow
def test_test_samples_are_those_that_no_worker_sees(run):
    """In the order of their numbers, by which they are explained."""
    from decentralized.storage.run_files import read_predictions

    assert not run.scores("random")[run.test_samples].notna().any()
    truth, predicted = read_predictions(run.stage)
    assert truth.tolist() == y[run.test_samples].tolist()
    assert predicted.tolist() == run.predict(X[run.test_samples]).tolist()
    with pytest.raises(UsageError, match="needs input"):
        run.explain([])


@pytest.mark.slow
def test_a_graph_may_be_an_object(tmp_path):
    """Its workers are counted, and the run knows it in another process."""
    import networkx

    settings = {"epochs": 1, "model": "mlp", "results_dir": tmp_path, "quiet": True}
    run = dl.train(graph=networkx.petersen_graph(), **settings)
    assert run.config["num_workers"] == 10
    del TOPOLOGIES[run.config["mode"]]
    assert dl.open(run.folder).scores("random").notna().any()
    with pytest.raises(UsageError, match="has 10 workers, but workers is 4"):
        dl.train(graph=networkx.petersen_graph(), workers=4, **settings)


def test_an_interrupted_run_says_so(run, tmp_path):
    shutil.copytree(run.folder, tmp_path / "half")
    (tmp_path / "half" / "stage1" / "summary.json").unlink()
    half = dl.open(tmp_path / "half")
    assert "interrupted" in repr(half) and "interrupted" in half._repr_html_()
    assert half.history.equals(run.history)


@pytest.mark.parametrize(
    ("settings", "message"),
    [(dict(graph="rng"), "unknown graph 'rng'"), (dict(workers=900), "^workers is 900"), (dict(lr="high"), "'high'$")],
)
def test_messages_have_the_words_of_the_caller(settings, message, tmp_path):
    with pytest.raises(UsageError, match=message):
        dl.train((X[:200], y[:200]), results_dir=tmp_path, **settings)


def test_words_of_other_tools_are_answered():
    with pytest.raises(TypeError, match="unknown keyword learning_rate. Did you mean lr?"):
        dl.train(learning_rate=0.1)


@pytest.mark.parametrize("bad", [dict(data=3), dict(data="digit"), dict(data=(X, y[:5])), dict(model=3), dict(lr=-1)])
def test_bad_input_is_an_error_that_names_the_keyword(bad, tmp_path):
    with pytest.raises(UsageError) as caught:
        dl.train(**{"epochs": 1, "results_dir": tmp_path, **bad})
    [name] = bad
    assert name in str(caught.value) or name == "data" and "X has" in str(caught.value)
    assert "--" not in str(caught.value) and not list(tmp_path.iterdir())


def test_code_is_known_by_what_it_does():
    def define(text: str):
        names: dict = {"__name__": "__main__", "nn": nn}
        exec(text, names)  # noqa: S102
        return names["build"]

    text = """
WIDTH = 8
class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.layer = nn.Linear(64, WIDTH)
    def forward(self, inputs):
        return self.layer(inputs).relu()
def helper():
    return Net()
def build(outputs, shape):
    return helper()
"""
    digest = digest_code(define(text))
    assert digest == digest_code(define(text + "\nOTHER = 3\n"))
    for old, new in (("WIDTH = 8", "WIDTH = 9"), ("relu", "tanh"), ("return Net()", "return Net().double()")):
        assert digest != digest_code(define(text.replace(old, new)))


class Scaled(nn.Module):
    def __init__(self, factor, activation=torch.tanh):
        super().__init__()
        self.factor, self.activation, self.layer = factor, activation, nn.Linear(2, 2)
        nn.init.ones_(self.layer.weight), nn.init.zeros_(self.layer.bias)


def test_attributes_of_networks_and_arrays_of_functions_count():
    """They are in neither the weights nor the description of a module."""

    def remember(value):
        return lambda: Scaled(value)

    networks = [Scaled(1.0), Scaled(2.0), Scaled(1.0, torch.relu), Scaled(torch.ones(2)), Scaled(torch.zeros(2))]
    functions = [remember(value) for value in (torch.ones(2), torch.zeros(2), np.ones(2), np.zeros(2), torch.float16)]
    assert len({digest_code(value) for value in networks + functions}) == 10
    assert digest_code(Scaled(1.0)) == digest_code(networks[0])


@pytest.mark.slow
@pytest.mark.parametrize(
    "model",
    [
        nn.Sequential(nn.LazyLinear(8), nn.Tanh(), nn.Linear(8, 10)),
        lambda outputs, shape: nn.Linear(*shape, outputs),
        lambda inputs=64, outputs=10: nn.Linear(inputs, outputs),
    ],
    ids=["lazy layers", "sizes of the data", "defaults"],
)
def test_networks_get_their_sizes(model, tmp_path):
    run = dl.train((X[:200], y[:200]), model, workers=2, epochs=1, results_dir=tmp_path, quiet=True)
    assert run.model(torch.tensor(X[:3])).shape == (3, 10)
    assert dl.open(run.folder, model=model).scores("random").notna().any()


@pytest.mark.slow
@pytest.mark.parametrize("model", ["mlp", small_network()], ids=["named", "given"])
def test_the_model_of_a_run_trains_on_in_another_one(model, tmp_path):
    """Its inputs are normalized once."""
    settings = {"workers": 2, "lr": 1e-9, "results_dir": tmp_path, "quiet": True}
    data = X[:500], y[:500]
    run = dl.train(data, model, epochs=2, **settings | {"lr": 0.1})
    more = dl.train(data, run.model, epochs=1, **settings)
    assert more.summary["test_loss"] == pytest.approx(run.summary["test_loss"], rel=1e-4)
    assert dl.open(more.folder, data=data, model=run.model).scores("random").notna().any()


def test_networks_that_do_not_fit_are_told_the_shape_of_a_sample(tmp_path):
    for model, message in ((nn.Linear(60, 10), "samples of shape 64 "), (lambda: None, "returns a NoneType")):
        with pytest.raises(UsageError, match=message):
            dl.train((X, y), model, epochs=1, results_dir=tmp_path)
