"""BatchNorm with the statistics of all workers (--batch_norm shared).

A batch of few classes loses these classes when it is normalized by its own mean. So each worker keeps two running means
and variances: its own, and a pair that is gossiped with the parameters. The gossiped pair is the layer's ordinary one,
which predictions use. A step normalizes by the batch, and corrects the result before the layer's scale and shift:

    y = normalized * r + d
    r = own deviation / gossiped deviation,   d = (own mean - gossiped mean) / gossiped deviation

The gradient takes r and d as constants. So far this is batch renormalization (Ioffe 2017), with the worker's running
statistics in the place of the batch's.

BatchNorm's backward pass also removes the batch's mean gradient, which under skew is the signal of the worker's
classes. So that gradient, dL/dd, has an own and a gossiped running mean too. A share of their difference is put back:

    gradient of the layer's input += share * (own - gossiped) / gossiped deviation / values of the channel

That is the gradient of a linear term in the input's mean, which is added to the loss.

A server averages only after many steps, in which a running mean would forget the other workers. So the common
statistics, in the place of the gossiped ones, move along with the worker's own during a round. The correction then
stays about as it was. After its last step a worker sends its term of their mixture, as FedAvg sends running statistics.
Only the second half of the rounds is corrected. Before that, the workers' statistics differ mostly because their models
drift apart in a round, and correcting that cost 3 to 8 points on skewed CIFAR-10.

If a step calls a layer several times, the batch's statistics are the mean over the calls. If it skips a layer, they are
the gossiped ones, so that a correction fades while it is not measured.

All of this state lies in the worker's row, so checkpoints, replays and adjoints carry it. A step maps the row's
statistics to new ones by differentiable operations, and ``cascade`` differentiates that map.

Legend: N workers, n workers of a chunk, K channels of all layers, S floats of a row behind its parameters, U those
that a step updates, B batch, C outputs.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import NamedTuple

import torch
from torch import Tensor, nn

from decentralized.networks.shared_norms import list_shared_norms
from decentralized.workers.engines.row_layout import RowLayout
from decentralized.workers.engines.step_batch import Batch

MOMENTUM = 0.1  # of all running means; with more, the gossiped ones follow a worker's own classes
BACKWARD_SHARE = 0.25  # only a part, because the gossiped gradient is late on a sparse graph
LARGEST = 3.0  # of r, 1 / r and |d|
FIRST_STEP, LAST_STEP = 10, 20  # the corrections are faded in between these, once the running means have settled
CUDNN_ALIGNMENT = 4  # floats: its BatchNorm reads 16 bytes at once (pytorch issue 195186)

Tensors = dict[str, Tensor]
# A worker's forward pass in training. It returns the outputs, and the batch's statistics by the names of their buffers.
Measure = Callable[[Tensors, Tensor], tuple[Tensor, Tensors]]
# A function of one worker's tensors and inputs, and what applies it to a chunk whose workers have further tensors.
OfWorker = Callable[[Tensors, Tensor], tuple[Tensor, list[Tensor]]]
EachWorker = Callable[[OfWorker, Tensors], tuple[Tensor, list[Tensor]]]
# From a loss to the gradients of a chunk's parameters, and the new values [n, U] of its statistics.
Finish = Callable[[Tensor], tuple[Sequence[Tensor], Tensor]]


class ServerRounds(NamedTuple):
    """Hold each worker's local steps in a round [N], and the number of rounds in which a worker expects to train."""

    steps_N: Tensor
    rounds: float

    def locate(self, step_N: Tensor) -> tuple[Tensor, Tensor]:
        """Return whether each worker's step is the last one of a round [N], and whether it is corrected [N]."""
        return (step_N + 1) % self.steps_N == 0, step_N // self.steps_N >= self.rounds / 2


class SharedStatistics:
    """Make the steps of a network whose layers of BatchNorm share their statistics."""

    def __init__(self, model: nn.Module, layout: RowLayout):
        layers = list_shared_norms(model)
        self.names = list(layers)
        self.backward_share = vars(layers[self.names[0]])["backward_share"]
        self.skipped_backward = {name for name, layer in layers.items() if "is_skipped_backward" in vars(layer)}
        offsets = {entry.name: entry.offset - layout.P for entry in layout.buffers}
        self.sizes = [len(layer.get_buffer("running_mean")) for layer in layers.values()]
        places = [
            offsets[f"{name}.{kind}"] + torch.arange(size)
            for kind in ("running_mean", "running_var")
            for name, size in zip(self.names, self.sizes, strict=True)
        ]
        places += [entry.offset - layout.P + torch.arange(entry.numel) for entry in layout.sharing]
        eps_K = torch.tensor([layer.eps for layer in layers.values()]).repeat_interleave(torch.tensor(self.sizes))
        self._constants = {torch.device("cpu"): (torch.cat(places), eps_K)}

    def locate(self, device: torch.device) -> tuple[Tensor, Tensor]:
        """Return the places [U] of the gossiped means, the own means and the count of steps, and each channel's eps."""
        if device not in self._constants:
            places_U, eps_K = self._constants[torch.device("cpu")]
            self._constants[device] = places_U.to(device), eps_K.to(device)
        return self._constants[device]

    def trust_statistics(self, rows_nD: Tensor, P: int) -> None:
        """Let rows with trained statistics begin with these as their own, instead of with those of the first batch."""
        places_U, eps_K = self.locate(rows_nD.device)
        K = len(eps_K)
        values_nU = rows_nD.new_zeros(len(rows_nD), len(places_U))
        values_nU[:, : 2 * K] = values_nU[:, 3 * K : 5 * K] = rows_nD[:, P + places_U[: 2 * K]]
        values_nU[:, -1] = FIRST_STEP
        rows_nD[:, P + places_U] = values_nU

    def forward(
        self, each_worker: EachWorker, measure: Measure, parameters: Sequence[Tensor], statistics_nS: Tensor,
        batch: Batch, create_graph: bool = False,
    ) -> tuple[Tensor, Finish]:  # fmt: skip
        """Return the outputs [n, B, C] of a step, and the function that finishes it."""
        assert batch.worker_weights is not None
        places_U, eps_K = self.locate(statistics_nS.device)
        means_nU, steps_n1 = statistics_nS.index_select(1, places_U).split([6 * len(eps_K), 1], 1)
        means_n23K = means_nU.unflatten(1, (2, 3, -1))  # gossiped and own; of the input, its variance and the gradient
        gossiped_n3K, own_n3K = means_n23K.unbind(1)
        weights_n1 = batch.worker_weights[:, None]

        # 1. The corrections.
        fade_n1 = ((steps_n1 - FIRST_STEP) / (LAST_STEP - FIRST_STEP)).clamp(0, 1)
        if batch.is_corrected is not None:
            fade_n1 = fade_n1 * batch.is_corrected[:, None]
        deviation_nK, own_deviation_nK = (means_n23K[:, :, 1] + eps_K).sqrt().unbind(1)
        d_nK, _, push_nK = ((own_n3K - gossiped_n3K) / deviation_nK[:, None]).unbind(1)
        r_nK = 1 + fade_n1 * ((own_deviation_nK / deviation_nK).clamp(1 / LARGEST, LARGEST) - 1)
        d_nK = (fade_n1 * d_nK.clamp(-LARGEST, LARGEST)).requires_grad_()
        push_nK = self.backward_share * fade_n1 * weights_n1 * push_nK

        # 2. The forward pass.
        def run_worker(tensors: Tensors, inputs_B: Tensor) -> tuple[Tensor, list[Tensor]]:
            outputs_BC, of_batch = measure(self.correct_layers(tensors), inputs_B)
            kinds = ("running_mean", "running_var")
            return outputs_BC, [torch.cat([of_batch[f"{name}.{kind}"] for name in self.names]) for kind in kinds]

        outputs_nBC, (mean_nK, variance_nK) = each_worker(run_worker, {"/r": r_nK, "/d": d_nK})

        def finish(loss: Tensor) -> tuple[Sequence[Tensor], Tensor]:
            # 3. The gradients.
            total = loss + (push_nK * mean_nK).sum()
            *gradients, gradient_nK = torch.autograd.grad(
                total, [*parameters, d_nK], create_graph=create_graph, materialize_grads=True
            )

            # 4. The running means.
            with torch.set_grad_enabled(create_graph):
                batch_n3K = torch.stack([mean_nK, variance_nK, gradient_nK / weights_n1], 1)
                return gradients, update_means(means_n23K, steps_n1 + 1, batch_n3K, weights_n1, batch.ends_round, eps_K)

        return outputs_nBC, finish

    def correct_layers(self, tensors: Tensors) -> Tensors:
        """Return a worker's tensors with r and d in the scale and the shift of each layer."""
        tensors = dict(tensors)
        r_K, d_K = tensors.pop("/r"), tensors.pop("/d")

        def join(kind: str, missing: float) -> Tensor:
            found = zip([tensors.get(f"{name}.{kind}") for name in self.names], self.sizes, strict=True)
            return torch.cat([r_K.new_full([size], missing) if tensor is None else tensor for tensor, size in found])

        scale_K, shift_K = join("weight", 1.0), join("bias", 0.0)
        corrected = self.split_by_layer(scale_K * r_K), self.split_by_layer(torch.addcmul(shift_K, scale_K, d_K))
        for name, scale, shift in zip(self.names, *corrected, strict=True):
            if name in self.skipped_backward:
                scale, shift = scale.detach(), shift.detach()
            tensors[f"{name}.weight"], tensors[f"{name}.bias"] = scale, shift
        return tensors

    def split_by_layer(self, values_K: Tensor) -> list[Tensor]:
        """Return each layer's values. A piece that cuDNN could not read where it lies is copied."""
        pieces = zip(accumulate(self.sizes, initial=0), values_K.split(self.sizes), strict=False)
        return [piece.clone() if start % CUDNN_ALIGNMENT else piece for start, piece in pieces]


def update_means(
    means_n23K: Tensor, steps_n1: Tensor, batch_n3K: Tensor, weights_n1: Tensor, is_last_n: Tensor | None, eps_K: Tensor
) -> Tensor:
    """Return the statistics [n, U] after a step. They begin as plain means, and a worker moves the gossiped ones by its
    weight. ``is_last_n``: under a server, whether the step is the last one of its round."""
    rate_n1 = steps_n1.reciprocal().clamp(min=MOMENTUM)
    rates_n21 = torch.stack([(rate_n1 * weights_n1).clamp(max=1), rate_n1], 1)
    batch_n13K = batch_n3K[:, None]
    new_n23K = torch.lerp(means_n23K, batch_n13K.to(means_n23K.dtype), rates_n21[..., None])
    shift_n2K = batch_n13K[:, :, 0] - means_n23K[:, :, 0]
    new_n23K[:, :, 1] += rates_n21 * (1 - rates_n21) * shift_n2K.square()  # as in the variance of a mixture
    if is_last_n is not None:
        own_n3K = new_n23K[:, 1]
        common_n3K = follow_own_means(means_n23K, own_n3K, steps_n1 == 1, is_last_n, eps_K)
        new_n23K = torch.stack([common_n3K, own_n3K], 1)
    return torch.cat([new_n23K.flatten(1), steps_n1.clamp(max=LAST_STEP)], 1)


def follow_own_means(
    old_n23K: Tensor, own_n3K: Tensor, is_first_n1: Tensor, is_last_n: Tensor, eps_K: Tensor
) -> Tensor:
    """Return the common means [n, 3, K] after a step under a server, from the own means after that step.

    ``is_first_n1``: the step is a worker's first one of all. ``is_last_n``: it is the last one of its round."""
    # 1. Keep the distance to the own means. For a variance that is a ratio, so that it stays positive.
    old_common_n3K, old_own_n3K = old_n23K.unbind(1)
    mean_nK, _, gradient_nK = (old_common_n3K + own_n3K - old_own_n3K).unbind(1)
    variance_nK = old_common_n3K[:, 1] * (own_n3K[:, 1] + eps_K) / (old_own_n3K[:, 1] + eps_K)
    common_n3K = torch.where(is_first_n1[..., None], own_n3K, torch.stack([mean_nK, variance_nK, gradient_nK], 1))

    # 2. Send this worker's term of the mixture of all.
    own_mean_nK, own_variance_nK, own_gradient_nK = own_n3K.unbind(1)
    spread_nK = own_variance_nK + (own_mean_nK - common_n3K[:, 0]).square()
    return torch.where(is_last_n[:, None, None], torch.stack([own_mean_nK, spread_nK, own_gradient_nK], 1), common_n3K)
