"""A simulation and a team get the same bad inputs, and say the same of them."""

import numpy as np
import pandas as pd
import pytest

from decentralized import main_pruned
from decentralized.peers.owner_pruning import prune_together, publish_pruning
from decentralized.peers.page import describe_result
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.storage.pruning_sentences import NO_VERDICT, PICKED, STILL_IN_WEIGHTS
from tests.command import load
from tests.peers.pruning.test_team_pruning import make_animals
from tests.peers.teams import SmallTeam

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore")]
RELABEL = Pruning("relabel", "auto", is_continued=True, epochs=1)


def make_claims(k, is_picked):
    """Return a table with 10 % wrong labels. Its checked rows are those with the least likely labels, or random."""
    rng = np.random.default_rng(k)
    truth = rng.random(900) < 0.15
    table = pd.DataFrame(rng.normal(size=(900, 3)).round(3), columns=list("xyz"))
    table["x"] += 2 * truth
    labels = truth ^ (rng.random(900) < 0.1)
    log_odds = (2 * table["x"] - 3.7) * np.where(labels, 1, -1)
    is_checked = (log_odds if is_picked else table["z"]).rank() <= 160
    names = np.array(["fair", "fraud"])
    return table.assign(label=names[+labels.astype(int)], checked=np.where(is_checked, names[truth.astype(int)], ""))


def make_noise(k):
    table = make_animals(k, is_confused=False)
    return table.assign(x=1.0, y=(np.arange(len(table)) // 3) % 2, z=(np.arange(len(table)) // 3) % 5)


def prune_both(folder, capsys, tables, flags, pruning, checked=None):
    """Return the team, what each owner has printed, and what a simulation prints of the first owner's table."""
    team = SmallTeam(folder, tables, flags)
    team.finish("train", flags={"personal": False, "checked_labels": checked})
    owners = team.finish(lambda owner: prune_together(owner, pruning))
    lines = ["\n".join(publish_pruning(owner, pruning)) for owner in owners]
    words = f"{flags} {pruning.flags} --num_workers 3 --partition iid --no-plots --quiet".split()
    words += ["--dataset_path", str(team.paths[0]), "--results_dir", str(folder / "simulated")]
    capsys.readouterr()
    assert main_pruned.main([*words, *(["--checked_labels", checked] if checked else [])]) == 0
    return team, lines, "".join(capsys.readouterr())


def test_one_owners_picked_rows_teach_nothing_and_withhold_every_verdict(tmp_path, capsys):
    tables = [make_claims(k, is_picked=k == 0) for k in range(3)]
    team, lines, simulated = prune_both(tmp_path, capsys, tables, "--epochs 4", RELABEL, "checked")
    for output in *lines, simulated:
        assert PICKED in output and "better than" not in output and "worse than" not in output
    assert ["warning: the trusted samples seem picked" in output for output in (simulated, *lines)] == [1, 1, 0, 0]
    assert len(load(team.runs[0].path / RELABEL.name / "selection.json")["corrected"]) < 40
    assert ["another owner's" in output for output in lines] == [False, True, True]
    assert [PICKED in describe_result(run)[0][0] for run in team.runs] == [True, False, False]
    assert "seem picked" in team.runs[0].label_check_path.read_text()

    owners = team.finish(lambda owner: prune_together(owner, Pruning("if", "0.8")))
    lines = ["\n".join(publish_pruning(owner, Pruning("if", "0.8"))) for owner in owners]
    assert all(PICKED in output and "no sample counts as harmful" in output for output in lines)


def test_random_rows_get_a_verdict(tmp_path, capsys):
    tables = [make_claims(k, is_picked=False) for k in range(3)]
    _, lines, simulated = prune_both(tmp_path, capsys, tables, "--epochs 4", RELABEL, "checked")
    assert all("picked" not in output.replace(str(tmp_path), "") for output in (*lines, simulated))
    assert all("95 % intervals" in output for output in (*lines, simulated))


FLAGS = "--model mlp_smooth --epochs 4 --lr 0.1"
ANIMALS = [make_animals(k, is_confused=False) for k in range(3)]


@pytest.mark.parametrize("tables, pruning, sentences", [
    (list(map(make_noise, range(3))), Pruning("if", "0.5"), [NO_VERDICT]),
    (ANIMALS, Pruning("if", "0.016"), ["the shards are too small for 1.6 %"]),
    (ANIMALS, Pruning("if", "0.5", True), [STILL_IN_WEIGHTS, "after so few steps", "that ignore the scores"]),
    (ANIMALS, Pruning("if", "0.5", epochs=0.01), ["significantly worse than stage 1", "than with all samples: class"]),
], ids=["guessing", "tiny share", "continued", "worse"])  # fmt: skip
def test_both_give_the_same_caveats(tables, pruning, sentences, tmp_path, capsys):
    _, lines, simulated = prune_both(tmp_path, capsys, tables, FLAGS, pruning)
    for sentence in sentences:
        assert sentence in simulated and sentence in lines[0]
