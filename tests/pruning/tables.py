"""Tables of samples for the selections, without a training."""

import numpy as np
import pandas as pd
import torch

from decentralized.pruning.choosing import kept_samples
from decentralized.pruning.rules.request import Request, list_kept, select

IDS = np.arange(240)
FEATURES = np.random.default_rng(0).normal(size=(240, 3))
CLEAN = pd.DataFrame({"worker": IDS % 2, "label": IDS % 3, "has_weight": True, "score": 1.0}).assign(
    is_harmful=False, is_helpful=False, is_wrong=False, doubt=0.0, margin=1.0
)


def keep_top(scores_n, worker_n, share, scope="worker"):
    """Return the ids with the highest scores. Samples of worker -1 are not in the table."""
    samples = pd.DataFrame({"score": np.asarray(scores_n), "worker": np.asarray(worker_n)}).query("worker >= 0")
    request = Request(samples, share, np.bincount(samples.worker).tolist(), is_global=scope == "global")
    return torch.from_numpy(list_kept(select(request)))


def choose_for_auto(monkeypatch, list_ids):
    """Let ``auto`` keep the ids that a function of stage 1 returns."""
    make_request = kept_samples.make_request

    def make_with_ids(stage1, *arguments):
        request = make_request(stage1, *arguments)
        request.samples.attrs["ids"] = list_ids(stage1).tolist()
        return request

    def keep_these(request):
        return request.keep(request.samples.index.isin(request.samples.attrs["ids"]))

    monkeypatch.setattr(kept_samples, "make_request", make_with_ids)
    monkeypatch.setattr("decentralized.pruning.rules.triage.keep_by_triage", keep_these)
