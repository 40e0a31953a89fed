"""``dl.influence``: the scores of kfac for a module that was trained elsewhere.

Legend: Q queries, n training samples, m tried samples, B batch, C outputs.
"""

from __future__ import annotations

import warnings
from collections.abc import Iterator, Mapping
from typing import Any

import pandas as pd
import torch
from torch import Tensor, nn

from decentralized.api.call_scope import enter_call
from decentralized.api.inputs.query_labels import renumber_queries
from decentralized.api.inputs.sample_records import keep_random_state
from decentralized.api.inputs.streamed_samples import Stream, align_columns, open_stream
from decentralized.api.modules.foreign_network import ForeignNetwork
from decentralized.api.modules.guessed_task import (
    GuessedTask,
    follow_loss,
    guess_task,
    is_cross_entropy,
    is_distribution,
)
from decentralized.api.modules.sample_losses import Positions, match_tokens
from decentralized.api.modules.scoring_mode import enter_evaluation, expose_layers, lend_statistics
from decentralized.attribution import kfac
from decentralized.attribution.kfac import Batches, Resources, compute_influence, count_ticks
from decentralized.networks.kernels import avoid_nnpack
from decentralized.networks.trial_pass import MIXED, RANDOM_OUTPUTS, are_apart, warn_of_mixed_samples
from decentralized.training.core.free_memory import limit_to_device
from decentralized.utils.errors import UsageError
from decentralized.utils.process.devices import suspend_autocast
from decentralized.utils.process.progress import bar, say
from decentralized.utils.wording import count_noun

TRIED, TRIED_AT_ONCE = 64, 4  # samples that show the task
NORMALIZED, NORMALIZED_AT_ONCE = 512, 64  # samples that give BatchNorm its statistics


def influence(
    model: nn.Module, train: Any, queries: Any, *, loss: Any = None, memory_gb: float = 4.0, quiet: bool = False
) -> pd.DataFrame:
    """Return the influence of each training sample on each query, for a model that was trained elsewhere.

    The table has a row for each query and a column for each sample. A positive score means that the sample supports the
    query's label. The method is kfac. Nothing is trained, scaled or written, and the module stays as it was.

    - ``model``: a trained ``nn.Module``. It runs on its own device.
    - ``train``: the training samples as the model takes them. Pass arrays as ``(inputs, targets)``, a Dataset, or a
      DataLoader that does not shuffle. They are read batch by batch.
    - ``queries``: the samples to explain, in the same forms. Without labels, a classifier's predictions are explained.
    - ``loss``: a function of outputs and targets. By default the task is guessed, and a line names it. A causal
      language model of transformers needs only its ``labels``.
    - ``memory_gb``: the memory for gradients. With less, more passes over the training samples are needed.
    """
    if not isinstance(model, nn.Module) or next(model.parameters(), None) is None:
        raise UsageError(f"model is a {type(model).__name__}: pass a trained nn.Module with parameters.")
    if isinstance(model, torch.jit.ScriptModule) or hasattr(model, "range_constraints"):  # from torch.export
        raise UsageError("a scripted or exported model hides its layers: pass the original nn.Module.")
    if not isinstance(memory_gb, int | float) or not memory_gb > 0:
        raise UsageError(f"memory_gb is {memory_gb!r}: it must be a number above 0.")
    network = ForeignNetwork(model)
    with enter_call(), keep_random_state(), suspend_autocast(), enter_evaluation(model), expose_layers(model):
        train_stream = open_stream(train, "train")
        query_stream = renumber_queries(train, queries, open_stream(align_columns(train, queries), "queries"))
        if train_stream.read([0])[1] is None:
            raise UsageError("train has no targets: pass (inputs, targets), or samples with the key 'labels'.")

        def predict(positions_B: Tensor) -> Tensor:
            return network(network.read_batch(train_stream, positions_B)[0])

        with avoid_nnpack(), lend_statistics(model, predict, draw_batches(len(train_stream.names))):
            scores_Qn = score_streams(network, train_stream, query_stream, loss, memory_gb * 1e9, quiet)
    if empty_rows := int(scores_Qn.eq(0).all(1).sum()):
        empty = count_noun(empty_rows, "query", "queries")
        warnings.warn(f"all scores of {empty} are 0: check for ignored labels", stacklevel=2)
    return pd.DataFrame(scores_Qn.numpy(), index=query_stream.names, columns=train_stream.names)


def score_streams(
    network: ForeignNetwork, train: Stream, queries: Stream, loss: Any, memory: float, quiet: bool
) -> Tensor:
    """Return the scores [Q, n]."""
    # 1. The loss of each sample.
    task = try_task(network, train, loss)
    if queries.read([0])[1] is None and not task.has_classes:
        raise UsageError("queries has no targets, which a loss needs: pass them as for train.")
    network.convert = task.convert
    network.positions = task.positions
    train_batches = network.batch_stream(train, task.train_loss)
    query_batches = network.batch_stream(queries, task.query_loss)

    # 2. Trials, so that a misfit shows before the long passes.
    kfac.trace_losses(network, query_batches, query_batches.ids[:1])
    check_steady_outputs(network, train_batches)
    if loss is not None and task.positions is None:
        check_padded_labels(train_batches)
    if not quiet:
        advice = " (loss= changes that)" if loss is None else ""
        say(f"kfac scores {describe_layers(network, train_batches)}; {task.description}{advice}")

    # 3. The scores.
    resources = Resources(limit_to_device(memory, next(network.parameters()).device))
    with bar(count_ticks(len(train.names)), "scoring with kfac", "sample", quiet) as ticks:
        return compute_influence(network, train_batches, query_batches, None, resources, ticks.update)


def draw_batches(n: int) -> list[Tensor]:
    """Return random batches of some of n samples, which may be sorted by class."""
    positions_m = torch.randperm(n, generator=torch.Generator().manual_seed(0))[:NORMALIZED]
    return [batch.sort().values for batch in positions_m.tensor_split(-(-len(positions_m) // NORMALIZED_AT_ONCE))]


def spread_positions(n: int, count: int) -> Tensor:
    """Return up to so many positions that are spread over n samples."""
    return torch.linspace(0, n - 1, count, dtype=torch.float64).long().unique()


@torch.no_grad()
def try_task(network: ForeignNetwork, train: Stream, loss: Any = None) -> GuessedTask:
    """Return the task of a given loss. Without one, guess it from some outputs and from all targets."""
    n = len(train.names)
    inputs, targets_1 = network.read_batch(train, torch.arange(1))
    has_decoder_inputs = isinstance(inputs[0], Mapping) and "decoder_input_ids" in inputs[0]
    if network.is_generative and network.has_encoder and not has_decoder_inputs:
        raise UsageError("an encoder-decoder such as T5 is not supported, unless each sample has decoder_input_ids.")
    outputs_1C = network(inputs)
    if loss is None or is_cross_entropy(loss):
        if positions := find_positions(network, train, has_loss=loss is not None):
            return follow_loss(nn.CrossEntropyLoss() if loss is None else loss, positions)
    if loss is not None:
        return follow_loss(loss)

    def read_targets() -> Iterator[Tensor]:
        for positions_B in torch.arange(n).split(TRIED):
            if (targets_B := train.read(positions_B.tolist())[1]) is not None:
                yield targets_B.cpu()

    if outputs_1C.dim() > 2:  # they are large, and the next sample may have another length
        return guess_task(outputs_1C.cpu(), targets_1.cpu(), read_targets(), list(train.names))
    outputs, targets = [], []
    for positions_B in spread_positions(n, TRIED).split(TRIED_AT_ONCE):
        inputs, targets_B = network.read_batch(train, positions_B)
        outputs.append(network(inputs).cpu())
        targets.append(targets_B.cpu())
    if len({outputs_BC.shape[1] for outputs_BC in outputs}) > 1:
        raise UsageError("the number of outputs varies between batches: pass loss=, which must ignore the padding.")
    return guess_task(torch.cat(outputs), torch.cat(targets), read_targets(), list(train.names))


def find_positions(network: ForeignNetwork, train: Stream, has_loss: bool) -> Positions | None:
    """Return where the classes lie if each token or pixel of a sample has a label."""
    for position_1 in spread_positions(len(train.names), TRIED).split(1):
        inputs, labels = network.read_batch(train, position_1)
        outputs = network(inputs)
        if outputs.dim() < 3 or labels.is_floating_point() or outputs.numel() == labels.numel():
            return None
        axes = [axis for axis in (1, -1) if outputs.select(axis, 0).shape == labels.shape]
        if network.is_of_transformers and outputs.dim() == 3:
            axes = axes[-1:]
        if len(axes) < 2:  # or this sample has as many tokens as there are classes
            break
    if not axes:
        return None
    if not has_loss and (len(axes) > 1 or is_distribution(outputs.movedim(axes[0], 1))):
        return None
    is_causal = network.is_generative and not network.has_encoder
    wraps_causal = any(getattr(module, "can_generate", bool)() for module in network.modules())
    has_text_as_labels = bool(match_tokens(inputs[0], labels, offset=0) | match_tokens(inputs[0], labels, offset=1))
    return Positions(axes[0], is_causal or (wraps_causal and has_text_as_labels and not network.has_encoder))


@torch.no_grad()
def check_steady_outputs(network: ForeignNetwork, train: Batches) -> None:
    """Warn, as ``dl.train`` does, if the counted outputs of a sample depend on chance or on its batch."""

    def predict_first(positions_B: Tensor) -> Tensor:
        inputs, targets = train.read(positions_B)
        outputs_1C = network(inputs)[:1]
        return outputs_1C[kfac.find_counted(train.loss, outputs_1C, targets[:1])]

    is_rough = network.autocasts or next(network.parameters()).element_size() < 4
    tolerance = 10 * MIXED if is_rough else MIXED
    alone = predict_first(train.ids[:1])
    if not len(alone):
        return
    if are_apart(predict_first(train.ids[:1]), alone, tolerance):
        warnings.warn(f"the model {RANDOM_OUTPUTS}", stacklevel=4)
    else:
        warn_of_mixed_samples("the model", alone, predict_first(spread_positions(len(train.ids), 2)), tolerance)


def check_padded_labels(train: Batches) -> None:
    """Warn if the padding of texts has its token as a label, which a program's own loss may count."""
    (inputs, _), labels = train.read(spread_positions(len(train.ids), TRIED_AT_ONCE))
    if isinstance(inputs, Mapping) and "attention_mask" in inputs and match_tokens(inputs, labels, offset=0).all():
        if (labels[inputs["attention_mask"] == 0] >= 0).any():
            warnings.warn("the padding has labels, which your loss may count: set them to -100", stacklevel=4)


def describe_layers(network: ForeignNetwork, train: Batches) -> str:
    """Return how many of the layers with a matrix of weights are scored."""
    tracer, _ = kfac.trace_losses(network, train, train.ids[:1])
    weights = [parameter for parameter in network.parameters() if parameter.dim() > 1]
    line = f"{len({call.layer for call in tracer.calls}):,} of {count_noun(len(weights), 'layer')}"
    frozen = sum(id(weight) not in tracer.names for weight in weights)
    return f"{line} ({frozen:,} frozen)" if frozen else line
