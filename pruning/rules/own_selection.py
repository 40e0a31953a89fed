"""``--selection FILE.py:FUNCTION``: call a user's rule for each worker, and check what it returns.

Legend: n samples of the data set, k samples of a worker.
"""

from __future__ import annotations

import reprlib
from collections.abc import Sequence
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.pruning.choosing.selections import load_rule
from decentralized.pruning.rules.request import Request
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.tensor_files import load_tensor
from decentralized.training.core.prepared_job import Job
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.user_code import short


def keep_by_own_rule(request: Request) -> Tensor:
    """Return the ids of the samples to keep. They are stored, since the rule may draw at random."""
    stage1, scored, scores_n = request.stage1, request.scored, request.scores_n
    rule = stage1.describe_rule()
    digest = digest_json([scored.final_state, digest_tensors({"scores": scores_n}), request.share, rule])
    path = RunFolder(stage1.folder).locate_choice(digest[:12])
    selection = str(stage1.config.selection)
    return load_tensor(path, "ids", lambda: keep_by_rule(selection, scored.job, request.counts_N, scores_n.numpy()))


def keep_by_rule(selection: str, job: Job, counts: Sequence[int], scores_n: np.ndarray) -> Tensor:
    """Return the ids that the rule keeps, so many of each shard."""
    rule = load_rule(selection)
    classes_n = job.dataset.task.strata(job.dataset.targets_n).numpy()
    kept = []
    for worker, (shard, count) in enumerate(zip(job.shards, counts, strict=True)):
        ids_k = np.sort(shard.numpy())
        columns = {"score": scores_n[ids_k], "label": classes_n[ids_k], "worker": worker}
        result = rule(pd.DataFrame(columns, index=pd.Index(ids_k, name="id")), count)
        try:
            kept.append(read_ids(result, ids_k, count))
        except (TypeError, ValueError) as error:
            raise UsageError(
                f"the selection {short(selection)} must return {count:,} different ids from samples.index for worker "
                f"{worker}, but {error}."
            ) from error
    return torch.from_numpy(np.sort(np.concatenate(kept)))


def read_ids(result: Any, offered_k: np.ndarray, count: int) -> np.ndarray:
    """Return the result of a rule as ids. Raise ValueError unless they are ``count`` different offered ones."""
    if isinstance(result, pd.DataFrame):
        result = result.index
    ids = np.asarray(list(result) if isinstance(result, set) else result)
    if ids.ndim != 1 or (len(ids) and ids.dtype.kind not in "iu"):
        raise ValueError(f"it returned {reprlib.repr(ids.tolist())}")
    if len(unknown := np.setdiff1d(ids, offered_k)):
        raise ValueError(f"the id {unknown[0]} is unknown there")
    different, repeats = np.unique(ids, return_counts=True)
    if len(different) < len(ids):
        raise ValueError(f"the id {different[repeats.argmax()]} is repeated")
    if len(ids) != count:
        raise ValueError(f"it returned {len(ids):,}")
    return ids.astype(np.int64)
