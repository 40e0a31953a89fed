"""Fit the personal model of one owner from the common model and the owner's own samples.

Nothing but these samples is read of a job, so a real owner and a simulation of its team compute the same bits.

Legend: n samples of the owner, m test samples, C outputs, H inputs of the last layer, D floats of a row.
"""

from __future__ import annotations

import copy
import dataclasses
from dataclasses import dataclass

import torch
from torch import Tensor, nn

from decentralized.data.core.batches import Samples
from decentralized.extras.personal.adapted_layer import Layer, adapt_layer
from decentralized.extras.personal.personal_model import PersonalModel, blend_outputs
from decentralized.extras.personal.simple_fit import fit_simple_model
from decentralized.networks import find_head
from decentralized.training.core.prepared_job import Job
from decentralized.training.prediction.trained_model import BATCH, avoid_fused_attention
from decentralized.utils.errors import UsageError
from decentralized.utils.process.devices import halve_until_fit

FULLY_TRUSTED = 30  # samples; with fewer, the personal model lies nearer to the common one
SIMPLE_SHARE = 0.5
MOST_ADAPTING = 20_000  # samples: enough for the few hundred coefficients of the adapted layer
ROUNDING = 1e-2  # by which the outputs of the last layer may differ from those of the network
NO_LAST_LAYER = "the network does not end in a linear layer with one input per sample"


class NoPersonalModel(UsageError):
    """Say why no owner of a run can have a personal model."""


@dataclass(frozen=True)
class PersonalFit:
    """Hold a personal model, whose layer takes what the last layer of the job's network takes.

    samples: the number of samples that it was fitted to
    simple_loss: the mean loss of its simple model on those samples, each held out in turn; None without that model.
        It is in the unit of the run's loss, so it compares with the validation loss of a network.
    """

    model: PersonalModel
    samples: int
    simple_loss: float | None


@dataclass(frozen=True)
class PersonalOutputs:
    """Hold outputs like those of the network, in float32 on the CPU: logits, or standardized regression targets."""

    personal_mC: Tensor
    simple_mC: Tensor | None


def check_personal_task(job: Job) -> None:
    """Raise NoPersonalModel where the data or the task of a job allow none."""
    data, task = job.dataset, job.samples.task
    if task.kind == "language":
        raise NoPersonalModel("they are not available for language models")
    if data.reading.get("kind") == "series" or data.order_n is not None:
        raise NoPersonalModel("they are not available for time series")
    if task.kind not in ("classification", "regression"):
        raise NoPersonalModel(f"they are not available for {task.kind.replace('multilabel', 'multi-label')} targets")
    if task.kind == "regression" and task.has_own_loss:
        raise NoPersonalModel("they would minimize the squared error instead of --loss")


def is_table(job: Job) -> bool:
    """Return whether each sample is one row of numbers."""
    inputs_n = job.dataset.inputs_n
    return inputs_n.dim() == 3 and inputs_n.shape[1] == 1 and job.dataset.reading.get("kind") != "audio"


def fit_personal_model(job: Job, model_1D: Tensor, ids_n: Tensor) -> PersonalFit:
    """Return the personal model of the owner of these training and validation samples.

    Raise NoPersonalModel where the task or the network allows none.
    """
    check_personal_task(job)
    ids_n = ids_n[job.sample_weights_n[ids_n] > 0].sort().values  # without --drop_samples
    network = load_network(job, model_1D)
    common = read_last_layer(network)
    if not len(ids_n):
        return PersonalFit(PersonalModel(common), 0, None)
    targets_n, weights_n = read_targets(job.samples, ids_n)
    trust = measure_trust(targets_n)

    layer = common
    if trust:
        chosen_n = torch.randperm(len(ids_n), generator=torch.Generator().manual_seed(0))[:MOST_ADAPTING].sort().values
        hidden_nH = compute_hidden(network, job.samples, ids_n[chosen_n])
        widened = widen_layer(common, job.dataset.task.num_outputs)
        adapted = adapt_layer(widened, hidden_nH, targets_n[chosen_n], weights_n[chosen_n], trust)
        layer = narrow_layer(adapted, len(common.bias_C))

    simple = None
    if is_table(job):
        rows_n = read_rows(job, job.dataset.inputs_n[ids_n])
        simple = fit_simple_model(rows_n, targets_n, weights_n, job.dataset.task.num_outputs)
    if simple is None:
        return PersonalFit(PersonalModel(layer), len(ids_n), None)
    return PersonalFit(PersonalModel(layer, simple.model, SIMPLE_SHARE * trust), len(ids_n), simple.held_out_loss)


@torch.no_grad()
def compute_personal_outputs(job: Job, model_1D: Tensor, personal: PersonalModel, ids_m: Tensor) -> PersonalOutputs:
    """Return the outputs of a personal model, and of its simple model, for these test samples of the job."""
    task = job.dataset.task
    if not len(ids_m):
        empty_mC = torch.zeros(0, task.num_outputs)
        return PersonalOutputs(empty_mC, None if personal.simple is None else empty_mC)
    hidden_mH = compute_hidden(load_network(job, model_1D), job.test_samples, ids_m)
    adapted_mC = widen_layer(personal.layer, task.num_outputs).apply(hidden_mH).float()
    if personal.simple is None:
        return PersonalOutputs(adapted_mC, None)
    rows_m = read_rows(job, job.dataset.test_inputs_m[ids_m])
    simple_mC = torch.cat([personal.simple(rows_B) for rows_B in rows_m.split(BATCH)])
    return PersonalOutputs(blend_outputs(adapted_mC, simple_mC, personal.simple_share, task.one_class), simple_mC)


def measure_trust(targets_n: Tensor) -> float:
    """Return how far the personal model moves away from the common one, from 0 to 1.

    Samples that all have one target would teach it to give that answer to any input.
    """
    if len(targets_n.nan_to_num().unique(dim=0)) < 2:
        return 0.0
    return min(1.0, len(targets_n) / FULLY_TRUSTED)


# ---- samples ------------------------------------------------------------------------------------------


def read_targets(samples: Samples, ids_n: Tensor) -> tuple[Tensor, Tensor]:
    """Return the classes [n] or the standardized regression targets [n, C], and the weights of ``--class_weights``
    [n], scaled to a mean of 1."""
    targets_n = samples.targets_n[ids_n.to(samples.targets_n.device)]
    weights_n = samples.task.weights(targets_n).cpu()
    targets_n = targets_n.cpu() if samples.task.one_class else targets_n[:, 0].cpu().double()
    return targets_n, weights_n / weights_n.mean()


def read_rows(job: Job, inputs_n: Tensor) -> Tensor:
    """Return rows of the data set as the whole network takes them, on the CPU."""
    samples = job.samples if job.frozen is None else job.frozen.samples
    ids_n = torch.arange(len(inputs_n))
    rows = dataclasses.replace(
        samples, inputs_n=inputs_n, targets_n=ids_n, mean_C=samples.mean_C.cpu(), std_C=samples.std_C.cpu()
    )
    return rows.plain(ids_n)[0]


# ---- the common network -------------------------------------------------------------------------------


def load_network(job: Job, model_1D: Tensor) -> nn.Module:
    """Return a copy of the job's network with the weights of this row, in evaluation mode."""
    network = copy.deepcopy(job.model).to(model_1D.device).eval()
    return job.engine.layout.attach(network, model_1D[0].detach())


def read_last_layer(network: nn.Module) -> Layer:
    """Return the last linear layer, in float64 on the CPU."""
    try:
        head = find_head(network)[1]
    except UsageError as error:
        raise NoPersonalModel(NO_LAST_LAYER) from error
    weight_CH = head.weight.detach().cpu().double()
    bias_C = weight_CH.new_zeros(len(weight_CH)) if head.bias is None else head.bias.detach().cpu().double()
    return Layer(weight_CH, bias_C)


def widen_layer(layer: Layer, num_outputs: int) -> Layer:
    """Return the layer with a logit of 0 for the first class, where it has one logit for two classes."""
    if (len(layer.bias_C), num_outputs) != (1, 2):
        return layer
    return Layer(nn.functional.pad(layer.weight_CH, (0, 0, 1, 0)), nn.functional.pad(layer.bias_C, (1, 0)))


def narrow_layer(layer: Layer, num_outputs: int) -> Layer:
    """Undo :func:`widen_layer`, for a network whose last layer has this many outputs."""
    if len(layer.bias_C) == num_outputs:
        return layer
    return Layer(layer.weight_CH.diff(dim=0), layer.bias_C.diff())


@torch.no_grad()
def compute_hidden(network: nn.Module, samples: Samples, ids_n: Tensor) -> Tensor:
    """Return the inputs [n, H] of the last layer on the CPU. Raise NoPersonalModel unless it ends the network."""
    return halve_until_fit(lambda size: _collect_hidden(network, samples, ids_n, size), BATCH)


def _collect_hidden(network: nn.Module, samples: Samples, ids_n: Tensor, batch_size: int) -> Tensor:
    layer = widen_layer(read_last_layer(network), samples.task.num_outputs)
    seen: list[Tensor] = []
    batches = []
    with find_head(network)[1].register_forward_pre_hook(lambda _, inputs: seen.append(inputs[0])):
        for ids_B in ids_n.to(samples.targets_n.device).split(batch_size):
            seen.clear()
            with avoid_fused_attention():
                outputs_BC = network(samples.plain(ids_B)[0]).cpu().double()
            if len(seen) != 1 or seen[0].numel() != len(ids_B) * layer.weight_CH.shape[1]:
                raise NoPersonalModel(NO_LAST_LAYER)
            hidden_BH = seen[0].reshape(len(ids_B), -1).cpu()
            check_last_layer(layer.apply(hidden_BH), outputs_BC, samples.task.one_class)
            batches.append(hidden_BH)
    return torch.cat(batches)


def check_last_layer(of_layer_BC: Tensor, of_network_BC: Tensor, has_classes: bool) -> None:
    """Raise NoPersonalModel unless the last layer answers as the network does. A log-softmax may follow it."""
    if not of_network_BC.isfinite().all():
        raise NoPersonalModel("the outputs of the averaged model are not finite")
    if has_classes:
        of_layer_BC, of_network_BC = of_layer_BC.log_softmax(1), of_network_BC.log_softmax(1)
    tolerance = ROUNDING * max(1.0, float(of_network_BC.abs().max()))
    if of_layer_BC.shape != of_network_BC.shape or (of_layer_BC - of_network_BC).abs().max() > tolerance:
        raise NoPersonalModel(NO_LAST_LAYER)
