"""dl.experiment and its object."""

import networkx as nx
import pytest
from sklearn.datasets import load_digits
from torch import nn

import decentralized as dl
from decentralized.utils.errors import UsageError


def hardness(trajectory):
    return trajectory.sample_losses(trajectory.final())


def lowest(samples, count):
    return samples.score.nsmallest(count).index


@pytest.mark.slow
def test_an_experiment_with_own_arrays_network_graph_score_and_rule(tmp_path):
    X, y = load_digits(return_X_y=True)
    network = nn.Linear(64, 10)
    result = dl.experiment(
        (X, y), network, graph=["ring", nx.path_graph(4)], methods=[hardness], keep=[0.3, 0.7], selection=lowest,
        epochs=1, results_dir=tmp_path, quiet=True,
    )  # fmt: skip
    table = result.table
    counts = {"all samples": 2, "random": 4, "random_scores": 4, "hardness": 4}
    assert table.method.value_counts().to_dict() == counts and table.graph.nunique() == 2
    assert dl.open(result.folder).table.equals(table) and "random scores under the same selection" in repr(result)
    run = dl.open(table.folder[0], data=(X, y), model=network)
    assert run.summary["test_accuracy"] == table.test_accuracy[0] and len(run.predict(X[:3])) == 3

    ring, _ = result.plot(names={"hardness": "Ours"}, width=3.4).axes
    [line] = [line for line in ring.lines if line.get_label() == "Ours"]
    rows = table.query("graph == 'ring' and method == 'hardness'")
    assert line.get_xydata().tolist() == rows[["keep", "test_accuracy"]].values.tolist()


@pytest.mark.parametrize(
    ("keywords", "cause"),
    [({"train_ratio": [0.3]}, "keep="), ({"epoch": 3}, "epochs"), ({"audit": True}, "audit"), ({"keep": []}, "empty"),
     ({"seeds": [1, 2]}, "their number"), ({"methods": hardness, "cluster": "local:2"}, "Python objects")],
)  # fmt: skip
def test_bad_keywords_are_refused(tmp_path, keywords, cause):
    with pytest.raises(UsageError, match=cause):
        dl.experiment("digits", "mlp", results_dir=tmp_path, **keywords)


def test_keywords_without_effect_are_named(finished_run, copy_run, tmp_path):
    with pytest.warns(UserWarning, match="audit= has no effect here: use run.audit"):
        dl.open(copy_run(finished_run)).prune("random", audit=True, quiet=True)
    with pytest.warns(UserWarning, match="dice_hops.* has no effect"):
        dl.experiment("digits", "mlp", methods="random", dice_hops=2, epochs=2, results_dir=tmp_path, quiet=True)


@pytest.mark.slow
def test_each_own_method_gets_its_option_and_the_last_experiment_opens(tmp_path):
    def el2n(trajectory):
        return hardness(trajectory)

    def scaled(trajectory, factor=1):
        return factor * hardness(trajectory)

    flags = {"selection": "ccs", "epochs": 2, "option": {"factor": 2}, "results_dir": tmp_path, "quiet": True}
    for methods in ([el2n, "el2n", scaled], [scaled], [el2n, "el2n", scaled]):
        folder = dl.experiment("digits", "mlp", methods=methods, control=False, **flags).folder
    names = ["el2n_own", "el2n", "scaled_factor=2"]
    assert dl.open(folder).table.method.tolist()[1:] == names
    assert all(f"score_{name}," in (folder / "scores.csv").read_text() for name in names)
