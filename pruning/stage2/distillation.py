"""``--distill``: stage 2 also learns the probabilities of stage 1's averaged model (Hinton et al. 2015).

The teacher sees each training sample once, without augmentation. The loss is in data/tasks/classification.py.

Legend: m training samples, k kept samples, C classes.
"""

from __future__ import annotations

import torch
from torch import Tensor

from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.tensor_files import load_tensor
from decentralized.training.core.soft_labels import format_soft_labels
from decentralized.training.protocols import load_protocol
from decentralized.training.storage import checkpoint
from decentralized.utils.errors import UsageError
from decentralized.workers.evaluation import compute_outputs


def list_soft_labels(stage1: Stage1, ids_k: Tensor) -> bytes:
    """Return the file for ``--soft_labels`` of the kept samples."""
    path = RunFolder(stage1.folder).influence_path / f"teacher-{stage1.final_state[:12]}.safetensors"
    logits_mC = load_tensor(path, "logits", lambda: compute_teacher_logits(stage1))
    return format_soft_labels(ids_k, logits_mC[torch.searchsorted(stage1.job.train_ids, ids_k)])


def compute_teacher_logits(stage1: Stage1) -> Tensor:
    """Return the outputs [m, C] of stage 1's model."""
    job = stage1.job
    protocol = load_protocol(job.config)
    if not protocol.has_consensus(job):
        raise UsageError("--distill needs workers that average their models: remove the flag.")
    fleet = job.make_fleet(job.sample_weights_n[None])
    protocol.start(fleet, job)
    checkpoint.restore(fleet, stage1.read_final().tensors)
    return compute_outputs(job.engine, protocol.model(fleet), job.samples, job.train_ids)[0].float().cpu()
