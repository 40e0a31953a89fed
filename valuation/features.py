"""Features of samples: what the model of all institutions makes of them, by which methods compare samples.

Legend: n samples, F features.
"""

from __future__ import annotations

import copy

import torch
from torch import Tensor, nn

from decentralized.data.core.batches import Samples
from decentralized.networks import features
from decentralized.training.core.prepared_job import Job
from decentralized.utils.errors import UsageError
from decentralized.utils.process.devices import halve_until_fit
from decentralized.utils.process.machine import memory
from decentralized.workers.derivatives import piece_size

PIECE = 256  # samples whose features are computed at once, at most
SHARE_OF_MEMORY = 0.6  # that features may take


@torch.no_grad()
def features_of(model: nn.Module, samples: Samples, ids_n: Tensor, layer: str | None = None) -> Tensor:
    """What enters the model's last linear layer [n, F], or the output of a layer, flattened, in small pieces."""
    largest = min(PIECE, piece_size(samples, model))
    return halve_until_fit(lambda piece: _collect_features(model, samples, ids_n, layer, piece), largest)


def _collect_features(model: nn.Module, samples: Samples, ids_n: Tensor, layer: str | None, piece: int) -> Tensor:
    rows_nF = torch.empty(0)
    for first in range(0, len(ids_n), piece):
        rows_bF = features(model, samples.plain(ids_n[first : first + piece])[0], layer).cpu()
        if first == 0:  # all room at once: to put pieces together takes twice as much
            rows_nF = rows_bF.new_empty(len(ids_n), rows_bF.shape[1])
        rows_nF[first : first + piece] = rows_bF
    return rows_nF


@torch.no_grad()
def check_layer(job: Job, layer: str | None) -> None:
    """Raises :class:`UsageError` where the network has no such layer, or it gives no features, or so many that those of
    all samples do not fit into the memory."""
    model = copy.deepcopy(job.model).to(job.samples.dtype).to(job.initial_ND.device).eval()
    row_F = features(model, job.samples.plain(job.train_ids[:2])[0], layer)[0]
    count = len(job.train_ids) + len(job.dataset.test_targets_m)
    needed, there = count * row_F.numel() * row_F.element_size(), memory()
    if needed > SHARE_OF_MEMORY * there:
        raise UsageError(
            f"{row_F.numel():,} features of {count:,} samples need {needed / 1e9:.0f} GB, but this machine has "
            f"{there / 1e9:.0f} GB: use a smaller --max_train or --image_size, or a --feature_layer with fewer outputs."
        )
