"""Pass samples through a finished model once. IF, the test of harm, the label check and the refit share the result.

Legend: m samples, b of them, F inputs of the last linear layer, C outputs, D floats a row.
"""

from __future__ import annotations

import contextlib
import copy
import re
import threading
from collections.abc import Iterator
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

from decentralized.data.core.batches import Samples
from decentralized.networks import head
from decentralized.networks.kernels import avoid_fused_attention
from decentralized.training.core.prepared_job import Job
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.devices import halve_until_fit, mix_precision, send, suspend_autocast
from decentralized.utils.process.progress import say_once
from decentralized.workers.derivatives import piece_size

KEPT_PASSES = "passes of the final model"
# How PyTorch says that a network has joined the last layer's float32 with bfloat16. It has no type for that error.
MIXED_TYPES = re.compile(r"BFloat16.*\b[Ff]loat\b|\b[Ff]loat\b.*BFloat16|dtype to be equal")


class Pass(NamedTuple):
    """Hold what a model makes of some samples. The features are None if no last linear layer was called."""

    features_mF: Tensor | None
    outputs_mC: Tensor


def load_pass(
    job: Job,
    model_D: Tensor,
    samples: Samples,
    ids_m: Tensor,
    has_features: bool = True,
    network: nn.Module | None = None,
) -> Pass:
    """Return :func:`compute_pass`, which callers must not change. Those of the run's own samples are kept.
    ``network``: of :func:`attach_network`, if the caller has it."""

    def compute() -> Pass:
        attached = attach_network(job, model_D) if network is None else network
        return compute_pass(job, attached, samples, ids_m, has_features)

    is_test = samples.inputs_n is job.test_samples.inputs_n
    if not is_test and samples.inputs_n is not job.samples.inputs_n:
        return compute()
    by_model: dict[str, dict[tuple[bool, str], Pass]] = job.once(KEPT_PASSES, dict)
    model_digest = digest_tensors({"model": model_D.cpu()})
    if model_digest not in by_model:
        by_model.clear()  # the features of one model take enough memory
    passes = by_model.setdefault(model_digest, {})
    key = is_test, digest_tensors({"ids": ids_m.cpu()})
    if key not in passes or (has_features and passes[key].features_mF is None):
        passes[key] = compute()
    return passes[key]


def compute_pass(job: Job, network: nn.Module, samples: Samples, ids_m: Tensor, has_features: bool = True) -> Pass:
    """Return the inputs of a model's last linear layer on the CPU, and its outputs on its device.

    Under ``--amp``, the layers before the last one compute in bfloat16. Both results are in float32."""
    if job.config.has_bfloat16_features and job.frozen is None:
        try:
            with keep_head_in_float32(network):
                features_mF, outputs_mC = pass_samples(job, network, samples, ids_m, has_features, is_mixed=True)
            return Pass(None if features_mF is None else features_mF.float(), outputs_mC.float())
        except RuntimeError as error:
            if not MIXED_TYPES.search(str(error)):
                raise
        if not job.config.quiet:
            say_once("the final features are computed in float32, because the network needs one precision throughout")
    return pass_samples(job, network, samples, ids_m, has_features, is_mixed=False)


def pass_samples(
    job: Job, network: nn.Module, samples: Samples, ids_m: Tensor, has_features: bool, is_mixed: bool
) -> Pass:
    """Make the pass of :func:`compute_pass` in one precision."""
    seen = threading.local()  # threads share the network
    hook: contextlib.AbstractContextManager[object] = contextlib.nullcontext()
    with contextlib.suppress(UsageError):
        hook = head(network).register_forward_pre_hook(lambda _, inputs: setattr(seen, "inputs", inputs[0].detach()))

    @torch.no_grad()
    def pass_piece(ids_b: Tensor) -> Pass:
        seen.inputs = None
        inputs_b = samples.plain(ids_b)[0]
        with mix_precision(inputs_b.device, is_mixed):
            outputs_bC = network(inputs_b).detach()  # it may switch gradients on itself
        return Pass(seen.inputs.cpu() if has_features and seen.inputs is not None else None, outputs_bC)

    ids_m = send(ids_m, samples.targets_n.device)
    with hook, avoid_fused_attention():
        pieces = halve_until_fit(
            lambda size: job.engine.map(pass_piece, ids_m.split(size)), piece_size(samples, network)
        )
    features, outputs = zip(*pieces, strict=True)
    has_features = all(piece is not None and piece.shape[1:] == features[0].shape[1:] for piece in features)
    return Pass(torch.cat(features) if has_features else None, torch.cat(outputs))


@contextlib.contextmanager
def keep_head_in_float32(network: nn.Module) -> Iterator[None]:
    """Let the last linear layer ignore autocast. IF and the refit need outputs that follow from its inputs."""
    try:
        layer = head(network)
    except UsageError:  # there is no such layer
        yield
        return
    forward = layer.forward

    def forward_in_float32(features: Tensor, *arguments: Any, **keywords: Any) -> Tensor:
        with suspend_autocast():
            return forward(features.float(), *arguments, **keywords)

    layer.forward = forward_in_float32  # type: ignore[method-assign, assignment]
    try:
        yield
    finally:
        layer.forward = forward  # type: ignore[method-assign]


def attach_network(job: Job, model_D: Tensor) -> nn.Module:
    """Return a copy of the job's network in evaluation mode, whose tensors are views of this row."""
    network = copy.deepcopy(job.model).to(job.samples.dtype).to(model_D.device).eval()
    return job.engine.layout.attach(job.engine.speed_up(network), model_D.detach())
