"""Each sample gets the score that a user's method has meant for it."""

import errno
import os
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
import torch

import decentralized as dl
from decentralized.attribution.own_scores import accept_rows, read_own_scores
from decentralized.utils.errors import UsageError

TRAJECTORY = SimpleNamespace(worker_of_n=torch.tensor([0, 1, -1, 0]))
BY_ID = pd.Series([3.0, 1.0, np.nan, 2.0])
DRAWN = SimpleNamespace(index=pd.RangeIndex(6), rows=np.array([1, 2, 4, 5]))
NAMED = SimpleNamespace(index=pd.Index(list("abcdef")), rows=DRAWN.rows)
SHUFFLED = SimpleNamespace(index=pd.Index([3, 0, 2, 1]), rows=np.arange(4))
REPEATED = SimpleNamespace(index=pd.Index(list("aabb")), rows=np.arange(4))
BY_ROW = pd.Series([9.0, 3.0, 1.0, 9.0, np.nan, 2.0])


def read(scores, data):
    with accept_rows(lambda trajectory: data):
        return read_own_scores(scores, TRAJECTORY, "mine", is_batched=False).tolist()


@pytest.mark.parametrize(
    ("scores", "data"),
    [
        (BY_ID.to_numpy(), SHUFFLED),
        (BY_ID.sort_values().dropna(), None),
        (BY_ID.sort_values(), DRAWN),
        (BY_ROW.to_numpy(), NAMED),
        (BY_ROW.sort_values(), DRAWN),
        (BY_ROW.set_axis(NAMED.index).sort_values().dropna(), NAMED),
        (BY_ID.set_axis(SHUFFLED.index), SHUFFLED),
        (BY_ID.sort_values().rename_axis("sample_id"), SHUFFLED),
        (BY_ID.set_axis(REPEATED.index), REPEATED),
    ],
)
def test_scores_reach_their_samples(scores, data):
    assert read(scores, data) == [3, 1, 0, 2]


def test_the_pieces_of_a_text_share_its_score():
    assert read([4.0, 1.0], SimpleNamespace(index=pd.RangeIndex(2), rows=np.array([0, 0, 0, 1]))) == [2, 2, 0, 1]


@pytest.mark.parametrize(
    ("scores", "data", "words"),
    [
        (BY_ID.sort_values(), SHUFFLED, "may hold sample ids or labels"),
        (BY_ID.set_axis(list("wxyz")), NAMED, "must name each training sample once"),
        (BY_ID.set_axis([0, 1, 3, 3]), None, "must name each training sample once"),
        (BY_ID[1:], None, "must name each training sample once"),
    ],
)
def test_an_unclear_index_is_refused(scores, data, words):
    with pytest.raises(UsageError, match=words):
        read(scores, data)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::UserWarning")  # of the tiny run
def test_scores_by_rows_come_back_unchanged_also_from_a_read_only_run(tmp_path, monkeypatch):
    generator = np.random.default_rng(0)
    table = pd.DataFrame(generator.random((120, 3)), [f"row {i}" for i in range(120)], list("abc"))
    data, flags = (table, table.a > 0.5), {"workers": 2, "epochs": 1, "results_dir": tmp_path, "quiet": True}
    known = table.b.sort_values()

    def ranked(trajectory):
        return known

    run = dl.train(data, "mlp", **flags)
    scores = run.scores(ranked)
    assert len(scores) == 120 and (scores - known).abs().max() == 0
    dl.experiment(data, "mlp", methods=[ranked], keep=0.8, selection="top", control=False, **flags)

    def refuse_lock(path, *arguments, open_file=os.open, **keywords):
        if str(path).endswith(".lock"):
            raise OSError(errno.EROFS, "Read-only file system")
        return open_file(path, *arguments, **keywords)

    monkeypatch.setattr(os, "open", refuse_lock)
    assert run.scores(ranked).equals(scores)
    with pytest.raises(UsageError, match="has no stored scores of dice"):
        run.scores("dice")
