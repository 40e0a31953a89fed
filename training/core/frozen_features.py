"""``--trainable head``: the network stays as it is, and workers train its last layer on the features that enter it.

The features of all samples are computed once and take the place of the data, so that rows, checkpoints, messages,
retrainings and scores hold the last layer alone. They are standardized for the training; the model file has one
ordinary network again, whose last layer takes them as they are.

Legend: n samples, B a whole batch, p probes, F features, C outputs, D floats a row.
"""

from __future__ import annotations

import copy
import dataclasses
import os
import time
import warnings
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import torch
from torch import Tensor, nn

from decentralized.data.cache_space import read_limit
from decentralized.data.core.batches import FeatureSamples, Samples
from decentralized.data.core.kinds import describe_samples
from decentralized.networks import find_head
from decentralized.networks.pretrained import is_counter
from decentralized.training.core.feature_cache import make_cache_key, read_features, write_features
from decentralized.training.core.text_batches import choose_batch_size, measure_lengths
from decentralized.utils.errors import UsageError, in_short
from decentralized.utils.process.devices import mix_precision
from decentralized.utils.process.machine import cores, memory
from decentralized.utils.process.progress import bar
from decentralized.workers.parallel import distributed

BATCH = 32  # samples whose features are computed at once, at most
SECONDS_BETWEEN_WRITES = 60  # of features, while others are computed
SHARE_OF_MEMORY = 0.6  # that features may take
CONSTANT = 1e-6  # deviation below which a feature is not scaled
CPU = torch.device("cpu")


@dataclass
class FrozenNetwork:
    """A network without its last layer, in evaluation mode, and the samples as it takes them.

    place: name of the last layer in the network
    mean_F, std_F: of the features of the training data, which standardize them
    device: where features are computed. The network and the samples stay on the CPU.
    is_one_by_one: each sample passes through the network alone, so that no other can change a bit of its features
    padding: the token that is cut from the end of each text; None where samples keep their shape
    is_mixed: it computes in bfloat16 (``--amp``)
    """

    body: nn.Module
    place: str
    samples: Samples
    mean_F: Tensor
    std_F: Tensor
    device: torch.device = CPU
    is_one_by_one: bool = False
    padding: int | None = None
    is_mixed: bool = False

    def split_batches(self, samples: Samples, ids_m: Tensor) -> list[Tensor]:
        """Return the ids of each batch. They keep their order, except that texts without padding go by length."""
        if self.padding is None:
            return list(ids_m.split(BATCH))
        lengths_m = measure_lengths(samples.inputs_n[ids_m], self.padding)
        batches: list[Tensor] = []
        for length in lengths_m.unique().tolist():
            batches += ids_m[lengths_m == length].split(self._choose_batch_size(length))
        return batches

    def _choose_batch_size(self, length: int) -> int:
        return min(choose_batch_size(length), BATCH) if self.device == CPU else BATCH

    def compute_features(self, samples: Samples, ids_m: Tensor, threads: int = 1) -> Iterator[Tensor]:
        """Yield the features [b, F] of each batch of :meth:`split_batches`, in float32 on the CPU.

        Each thread computes whole batches, which copies fill up, so that the bits of a sample's features depend neither
        on the number of threads nor on the other samples that are asked for. A GPU holds a copy of the network until
        the last batch."""
        body = self.body if self.device == CPU else copy.deepcopy(self.body).to(self.device)

        @torch.no_grad()
        def apply_body(ids_b: Tensor, length: int | None) -> Tensor:
            inputs_b = samples.plain(ids_b)[0]
            if length is not None:
                inputs_b = inputs_b[:, :length]
            with mix_precision(self.device, self.is_mixed):
                return body(inputs_b.to(self.device)).float().cpu()

        def compute_batch(ids_b: Tensor) -> Tensor:
            size = BATCH
            length = None
            if self.padding is not None:
                length = int(measure_lengths(samples.inputs_n[ids_b[:1]], self.padding))
                size = self._choose_batch_size(length)
            if self.is_one_by_one:
                return torch.cat([apply_body(id_1, length) for id_1 in ids_b.split(1)])
            ids_B = ids_b[torch.arange(size) % len(ids_b)]
            return apply_body(ids_B, length)[: len(ids_b)]

        batches = self.split_batches(samples, ids_m)
        if self.device != CPU:  # one thread feeds it
            yield from map(compute_batch, batches)
            return
        with ThreadPoolExecutor(threads) as pool:
            yield from pool.map(compute_batch, batches)  # an interrupt cancels those that wait

    def compute_inputs(self, inputs_k: Tensor) -> Tensor:
        """Return the features [k, F] of inputs as data sets hold them."""
        samples = dataclasses.replace(self.samples, inputs_n=inputs_k, targets_n=torch.zeros(len(inputs_k)))
        ids_k = torch.arange(len(inputs_k))
        order_k = torch.cat(self.split_batches(samples, ids_k))
        features_kF = torch.cat(list(self.compute_features(samples, ids_k)))
        return features_kF[order_k.argsort()]

    def transform(self, inputs_k: Tensor) -> Tensor:
        """Return the standardized features [k, F] of inputs as data sets hold them."""
        return (self.compute_inputs(inputs_k) - self.mean_F) / self.std_F

    def join(self, state: Mapping[str, Tensor]) -> dict[str, Tensor]:
        """Return the state of the whole network from that of the last layer, which was trained on standardized
        features."""
        tensors = {**dict(self.body.named_parameters()), **dict(self.body.named_buffers())}
        whole = {name: tensor for name, tensor in tensors.items() if not is_counter(name)}
        prefix, layer = f"{self.place}." if self.place else "", take_raw_features(state, self.mean_F, self.std_F)
        return whole | {f"{prefix}{name}": tensor for name, tensor in layer.items()}


def freeze_network(
    model: nn.Module,
    samples: Samples,
    test_samples: Samples,
    used_ids: Tensor,
    threads: int,
    quiet: bool,
    device: torch.device | None = None,
    measure: Callable[[Tensor], tuple[Tensor, Tensor]] | None = None,
    is_mixed: bool = False,
) -> tuple[FrozenNetwork, FeatureSamples, FeatureSamples]:
    """Return the frozen part of a network, and the features of the ``used_ids`` and of the test samples in the place of
    the samples. ``device``: that of the run. ``measure``: what finds their mean and deviation, if not these samples
    alone. Raises UsageError where the last layer is not the end of the network, or where the features do not fit into
    the memory."""
    if samples.augmentation != "none":
        warnings.warn("--trainable head computes features once, so it does not augment samples", stacklevel=2)
        samples = dataclasses.replace(samples, augmentation="none")
    frozen, parts = cut_network(model, samples), {"train": samples, "test": test_samples}
    frozen.is_mixed = is_mixed
    if device is not None and device.type == "cuda":
        frozen.device = device
    frozen.padding = describe_samples(samples.shape, reading={}).find_ignored_padding(frozen.body)
    if distributed.started():  # the processes of a machine share its cores
        threads = min(threads, max(1, cores() // int(os.environ.get("LOCAL_WORLD_SIZE", "1"))))
    wanted = {"train": used_ids, "test": torch.arange(len(test_samples.targets_n))}
    features = collect_features(frozen, parts, wanted, threads, quiet)
    used_mF = features["train"][used_ids]
    frozen.mean_F, frozen.std_F = measure(features["train"]) if measure else (used_mF.mean(0), used_mF.std(0))
    frozen.std_F[frozen.std_F < CONSTANT] = 1.0
    found = [
        FeatureSamples(
            features[name].sub_(frozen.mean_F).div_(frozen.std_F).nan_to_num_(0.0),  # padding takes any sample
            part.targets_n, torch.zeros(1), torch.ones(1), dtype=part.dtype, task=part.task,
        )
        for name, part in parts.items()
    ]  # fmt: skip
    return frozen, found[0], found[1]


def cut_network(model: nn.Module, samples: Samples) -> FrozenNetwork:
    """Return a copy of a network without its last layer. Raises UsageError where that is not its end."""
    whole = copy.deepcopy(model).eval().requires_grad_(False).to(samples.dtype)
    place, last = find_head(whole)
    inputs_2 = samples.plain(torch.tensor([0, -1], device=samples.targets_n.device))[0]
    outputs_2C = whole(inputs_2)
    if place:
        parent, _, leaf = place.rpartition(".")
        setattr(whole.get_submodule(parent), leaf, nn.Identity())
    frozen = FrozenNetwork(whole if place else nn.Identity(), place, samples, torch.zeros(0), torch.ones(0))
    try:
        features_2F = frozen.body(inputs_2)
    except RuntimeError as error:  # it adds the features to the outputs of another head
        raise UsageError(
            "a network with several heads, such as a distilled DeiT, cannot be frozen: use its version in timm, as "
            "timm:NAME."
        ) from error
    with torch.no_grad():
        is_end = features_2F.shape == (2, last.in_features) and torch.allclose(last(features_2F), outputs_2C, atol=1e-4)
    if not is_end:
        raise UsageError(
            "--trainable head needs a network that ends in a linear layer with one input per sample: remove what "
            "follows that layer, such as log_softmax or a factor."
        )
    return frozen


def collect_features(
    frozen: FrozenNetwork, parts: Mapping[str, Samples], wanted: Mapping[str, Tensor], threads: int, quiet: bool
) -> dict[str, Tensor]:
    """Return the features [n, F] of each part of the data, with NaN for samples that are not ``wanted``. They are read
    from the cache as far as they were computed before, for the same network and the same inputs. Of several processes
    the first one keeps the cache, and all share the work."""
    read_limit()  # a bad one is refused before the work
    probes_pF = compute_probes(frozen, parts)
    count, F = sum(len(part.targets_n) for part in parts.values()), probes_pF.shape[1]
    if 4 * count * F > SHARE_OF_MEMORY * memory():
        raise UsageError(f"{F:,} features of {count:,} samples do not fit into the memory: use a smaller network.")
    is_unpadded = frozen.padding is not None
    key = make_cache_key(frozen.body, parts, frozen.device, is_unpadded, frozen.is_mixed)
    distributed.check_same_on_all_ranks({"frozen": key}, "frozen parts of the network")
    is_kept = distributed.rank() == 0
    features = read_features(key, probes_pF) if is_kept else None
    if features is None:
        features = {name: torch.full((len(part.targets_n), F), torch.nan) for name, part in parts.items()}
        features["probes"] = probes_pF
    for name in parts:
        distributed.share_tensor(features[name])
    missing = {name: ids[features[name][ids, 0].isnan()] for name, ids in wanted.items()}
    if not sum(map(len, missing.values())):
        return features
    features = {name: tensor.clone() for name, tensor in features.items()}  # Windows cannot replace a mapped file
    written = time.monotonic()
    try:
        with bar(sum(map(len, missing.values())), "features", "sample", quiet or not is_kept) as ticks:
            for name, ids_b, features_bF in compute_parts(frozen, parts, missing, F, threads):
                features[name][ids_b] = features_bF
                ticks.update(len(ids_b))
                if is_kept and time.monotonic() - written > SECONDS_BETWEEN_WRITES:
                    is_kept, written = write_features(key, features), time.monotonic()
    finally:  # an interrupt loses nothing
        if is_kept:
            write_features(key, features)
    return features


def compute_probes(frozen: FrozenNetwork, parts: Mapping[str, Samples]) -> Tensor:
    """Return the features [p, F] of one batch of samples that are spread over all parts, whatever the seed. A network
    that fails on the GPU stays on the CPU from here on."""
    places_p = torch.arange(BATCH // len(parts))
    inputs_p = torch.cat([part.inputs_n[places_p * len(part.inputs_n) // len(places_p)] for part in parts.values()])
    if frozen.padding is not None and frozen.device == CPU:  # each length would fill a batch, and rounding is tolerated
        return dataclasses.replace(frozen, is_one_by_one=True).compute_inputs(inputs_p)
    try:
        return frozen.compute_inputs(inputs_p)
    except RuntimeError as error:  # it is too large, or holds tensors that are neither parameters nor buffers
        if frozen.device == CPU:
            raise
        warnings.warn(f"features are computed on the CPU: the GPU failed ({in_short(error)})", stacklevel=2)
    frozen.device = CPU
    return frozen.compute_inputs(inputs_p)


def compute_parts(
    frozen: FrozenNetwork, parts: Mapping[str, Samples], wanted: Mapping[str, Tensor], F: int, threads: int
) -> Iterator[tuple[str, Tensor, Tensor]]:
    """Yield the name of a part, some of its wanted ids [b], and their features [b, F]. Texts of all parts share their
    batches, so that each length fills up only one."""
    if frozen.padding is None:
        for name, ids in wanted.items():
            for ids_b, features_bF in compute_together(frozen, parts[name], ids, F, threads):
                yield name, ids_b, features_bF
        return
    ids_m = torch.cat(list(wanted.values()))
    part_m = torch.cat([torch.full_like(ids, k) for k, ids in enumerate(wanted.values())])
    tokens_mT = torch.cat([parts[name].inputs_n[ids] for name, ids in wanted.items()])
    texts = dataclasses.replace(frozen.samples, inputs_n=tokens_mT, targets_n=torch.zeros(len(ids_m)))
    for places_b, features_bF in compute_together(frozen, texts, torch.arange(len(ids_m)), F, threads):
        for k, name in enumerate(wanted):
            is_in_part_b = part_m[places_b] == k
            yield name, ids_m[places_b[is_in_part_b]], features_bF[is_in_part_b]


def compute_together(
    frozen: FrozenNetwork, samples: Samples, ids_m: Tensor, F: int, threads: int
) -> Iterator[tuple[Tensor, Tensor]]:
    """Yield the ids [b] and the features [b, F] of these samples, a batch after the other. Processes take a batch each
    and then exchange them, so that none waits for longer than a batch takes."""
    rank, world = distributed.rank(), distributed.world()
    batches = frozen.split_batches(samples, ids_m) if len(ids_m) else []
    own = batches[rank::world]
    computed = frozen.compute_features(samples, torch.cat(own), threads) if own else iter(())
    for first in range(0, len(batches), world):
        turn, own_BF = batches[first : first + world], torch.zeros(BATCH, F)
        if rank < len(turn):
            own_BF[: len(turn[rank])] = next(computed)
        with distributed.report_lost_peer("a process that computes features"):
            gathered = distributed.gather_tensors(own_BF)
        for ids_b, features_BF in zip(turn, gathered, strict=False):
            yield ids_b, features_BF[: len(ids_b)]


def take_raw_features(state: Mapping[str, Tensor], mean_F: Tensor, std_F: Tensor) -> dict[str, Tensor]:
    """Return the weight and the bias of a linear layer that takes features as they are, from those of one that takes
    them standardized."""
    weight_CF = state["weight"].double().cpu() / std_F.double()
    bias_C = state["bias"].double().cpu() - weight_CF @ mean_F.double()
    return {"weight": weight_CF.to(state["weight"].dtype), "bias": bias_C.to(state["weight"].dtype)}


def make_last_layer(model: nn.Module, frozen: FrozenNetwork) -> nn.Module:
    """Return the last layer of a network, for standardized features. It always has a bias. One that a published network
    has got for these data begins at zero."""
    last = find_head(model)[1]
    if getattr(model, "has_new_head", False):
        last = copy.deepcopy(last).requires_grad_(False)
        for parameter in last.parameters():
            parameter.zero_()
    layer = nn.Linear(last.in_features, last.out_features, dtype=last.weight.dtype)
    with torch.no_grad():
        layer.weight.copy_(last.weight * frozen.std_F)
        layer.bias.copy_((0.0 if last.bias is None else last.bias) + last.weight @ frozen.mean_F.to(last.weight.dtype))
    return layer
