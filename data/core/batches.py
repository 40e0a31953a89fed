"""Which samples a worker trains on at which step, and the tensors it gets.

A batch is a pure function of (seed, worker, the worker's own step): a permutation of the shard for
each pass, walked through and wrapped, or a draw for each sample, so resuming and replaying need no
generator state.

Legend: N workers, B batch, L longest shard, n samples of the data set, C channels, H, W pixels.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, NamedTuple

import torch
from torch import Tensor

from decentralized.data.core import transforms
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.task import Task
from decentralized.utils.random import hash64, integers, permutations

PADDING = -1


class Batches:
    """The batch schedule of N workers.

    Worker k, with a shard of n_k samples, takes min(B_k, n_k) samples a step: positions
    ``step * size .. (step + 1) * size - 1`` of an endless row of permutations of its shard.
    ``batch_size``: one for all workers, or one for each [N].
    ``poisson``: instead every sample of the shard is in every batch with a chance of size / n_k, whatever
    others are and were, which is what the epsilon of private runs counts on; the size is the expected one.
    """

    def __init__(self, shards: list[Tensor], batch_size: int | Tensor, seed: int, poisson: bool = False):
        self.shards, self.seed, self.poisson = shards, seed, poisson
        self.lengths_N = torch.tensor([len(s) for s in shards])
        self.sizes_N = self.lengths_N.clamp(max=batch_size)
        self.ragged = poisson or bool((self.sizes_N != self.sizes_N[0]).any())
        self._shards_NL = torch.nn.utils.rnn.pad_sequence(list(shards), batch_first=True, padding_value=PADDING)
        self._keys_2N = torch.stack([torch.full((len(shards),), seed), torch.arange(len(shards))])  # seeds, workers
        # The permutations of two passes are kept a worker: a batch may reach into the next pass.
        self._passes_2N = torch.full((2, len(shards)), -1)
        self._orders_2NL = torch.zeros((2, *self._shards_NL.shape), dtype=torch.int64)

    @property
    def width(self) -> int:
        """Samples of the largest batch; of Poisson batches, on average."""
        return int(self.sizes_N.max())

    @property
    def workers_N(self) -> Tensor:
        """Whose order of batches each follows: its own number."""
        return self._keys_2N[1]

    @property
    def reach(self) -> int:
        """Return for how many consecutive steps :meth:`ids` can be asked at once. They touch two passes at most."""
        return 1 if self.poisson else int((self.lengths_N // self.sizes_N).min())

    def ids(self, steps_N: Tensor) -> Tensor:
        """Sample ids [N, B] (int64, padded with -1) of worker k's step ``steps_N[k]``. Consecutive steps [K, N] give
        [K, N, B]."""
        if self.poisson:
            return self._drawn(steps_N)
        size_N1, length_N1 = self.sizes_N[:, None], self.lengths_N[:, None]
        slot_B = torch.arange(self.width)
        position_NB = steps_N[..., None] * size_N1 + torch.minimum(slot_B, size_N1 - 1)
        pass_NB, offset_NB = position_NB // length_N1, position_NB % length_N1
        pass_KNB = pass_NB.view(-1, *pass_NB.shape[-2:])
        for needed_N in (pass_KNB[0, :, 0], pass_KNB[-1, :, -1]):
            self._permute(needed_N)
        worker_N1 = torch.arange(len(self.lengths_N))[:, None]
        order_NB = self._orders_2NL[pass_NB % 2, worker_N1, offset_NB]
        ids_NB = self._shards_NL[worker_N1, order_NB]
        return ids_NB.masked_fill(slot_B >= size_N1, PADDING) if self.ragged else ids_NB

    def _drawn(self, steps_N: Tensor) -> Tensor:
        """The same of Poisson batches. B is that of the largest draw, 1 at least: a width that is fixed beforehand
        would have to leave samples out now and then, which delta would have to count, and private steps, which are
        never recorded as a graph, take any width."""
        seed_N1, worker_N1 = self._keys_2N[..., None]
        place_NL = integers(self.lengths_N[:, None], seed_N1, "poisson", worker_N1, steps_N[:, None], self._shards_NL)
        drawn_NL = (place_NL < self.sizes_N[:, None]) & (self._shards_NL != PADDING)
        counts_N1 = drawn_NL.sum(1, keepdim=True)
        ids_NB = torch.full((len(counts_N1), max(1, int(counts_N1.max()))), PADDING)
        ids_NB[torch.arange(ids_NB.shape[1]) < counts_N1] = self._shards_NL[drawn_NL]
        return ids_NB

    def _permute(self, needed_N: Tensor) -> None:
        """See to it that the permutation of pass ``needed_N[k]`` is at hand for every worker k."""
        slot_N = needed_N % 2
        workers = (self._passes_2N[slot_N, torch.arange(len(slot_N))] != needed_N).nonzero()[:, 0]
        if len(workers) == 0:
            return
        needed, slot = needed_N[workers], slot_N[workers]
        seed_n1, worker_n1 = self._keys_2N[:, workers, None]
        order = permutations(self.lengths_N[workers], seed_n1, "batch", worker_n1, needed[:, None])
        self._orders_2NL[slot, workers, : order.shape[1]] = order
        self._passes_2N[slot, workers] = needed


class Visits(Batches):
    """The batch schedule of M models that walk over nodes: model m trains on the shard of the node that it is at, in
    the order of its own seed. ``shards``: those of the N nodes; what :class:`Batches` has for each worker it has here
    for each model, as of the last :meth:`move`."""

    def __init__(self, shards: list[Tensor], batch_size: int, seeds_M: list[int]):
        nodes = Batches(shards, batch_size, 0)
        super().__init__([shards[0]] * len(seeds_M), batch_size, 0)
        self.ragged = nodes.ragged
        self._width = nodes.width
        self._of_nodes = nodes.lengths_N, nodes.sizes_N, nodes._shards_NL
        self._keys_2N = torch.stack([torch.tensor(seeds_M), torch.full((len(seeds_M),), -1)])
        self._orders_2NL = torch.zeros((2, len(seeds_M), nodes._shards_NL.shape[1]), dtype=torch.int64)

    @property
    def width(self) -> int:
        """Samples of the largest batch of any node."""
        return self._width

    @property
    def reach(self) -> int:
        """Return 1, because a model may move before its next step."""
        return 1

    @property
    def seeds_M(self) -> Tensor:
        """Each model's."""
        return self._keys_2N[0]

    def seed_walk(self, m: int, seed: int) -> None:
        """Model m takes its batches in the order of another seed."""
        self._keys_2N[0, m] = seed
        self._passes_2N[:, m] = -1

    def move(self, node_M: Tensor) -> None:
        """Each model to a node."""
        self.lengths_N, self.sizes_N, self._shards_NL = (values_N[node_M] for values_N in self._of_nodes)
        self._passes_2N[:, self._keys_2N[1] != node_M] = -1
        self._keys_2N[1] = node_M


class Adjustment(NamedTuple):
    """Hold what is added to the logits in training: a row of ``offsets`` for each sample (training/core/skew.py)."""

    row_n: Tensor
    offsets: Tensor


@dataclass
class Samples:
    """The data set on the device, decoded once; batches are gathered from it.

    ``inputs_n``: pictures, uint8 [n, C, H, W] (for others see :class:`SequenceSamples`); ``targets_n``: as the task
    encodes them. ``augmentation``: 'none', or one of transforms.PHOTO_AUGMENTATIONS.
    """

    augmentations: ClassVar = ("none", *transforms.PHOTO_AUGMENTATIONS)

    inputs_n: Tensor
    targets_n: Tensor
    mean_C: Tensor
    std_C: Tensor
    augmentation: str = "none"
    dtype: torch.dtype = torch.float32
    channels_last: bool = False
    task: Task = Classification(())
    places: list[int] | None = None  # of sequences: the feature at each input of a network that has other columns
    is_clipped: bool = False  # of sequences: scaled features are clipped smoothly
    linear: Sequence[Sequence[float]] = ()  # the features that are not
    soft_targets_n: Tensor | None = None  # what steps learn instead of ``targets_n`` (training/core/soft_labels.py)
    adjustment: Adjustment | None = None
    is_trained: bool = False  # then scores differentiate the training's loss, and else that of the task

    def __post_init__(self) -> None:
        self._affine = transforms.normalization(self.mean_C, self.std_C, self.dtype)

    def to(self, device: torch.device) -> Samples:
        """The same samples on another device."""
        tensors = ("inputs_n", "targets_n", "mean_C", "std_C")
        return replace(self, task=self.task.to(device), **{name: getattr(self, name).to(device) for name in tensors})

    @property
    def shape(self) -> tuple[int, ...]:
        """Of what networks get: [C, H, W]."""
        return tuple(self.inputs_n.shape[1:])

    def training_losses(self, outputs_nBC: Tensor, targets_nB: Tensor, ids_nB: Tensor) -> Tensor:
        """Return the loss [n, B] that the workers minimize, for each sample.

        This is its one definition: the step and the scores call it. Validation and tests keep the loss of the task."""
        return self.task.losses(self.adjust(outputs_nBC, ids_nB), targets_nB)

    def losses(self, outputs_nBC: Tensor, targets_nB: Tensor, ids_nB: Tensor) -> Tensor:
        """Return the losses [n, B]: as the workers have trained on these samples, or as they measure a model."""
        if self.is_trained:
            return self.training_losses(outputs_nBC, targets_nB, ids_nB)
        return self.task.losses(outputs_nBC, targets_nB)

    def adjust(self, outputs: Tensor, ids: Tensor) -> Tensor:
        """Return the outputs [..., *ids, C] with the logit adjustment of these samples."""
        return outputs if self.adjustment is None else outputs + self.adjustment.offsets[self.adjustment.row_n[ids]]

    def _gather(self, ids: Tensor) -> Tensor:
        if not self.channels_last:
            return self.inputs_n[ids]
        return self.inputs_n.movedim(1, -1)[ids].contiguous().movedim(-1, -3)  # only the batch is copied

    def plain(self, ids_B: Tensor) -> tuple[Tensor, Tensor]:
        """Normalized images [*ids, C, H, W] and labels, as evaluation sees them."""
        return transforms.scale_and_shift(self._gather(ids_B), *self._affine, self.dtype), self.targets_n[ids_B]

    def training(self, ids_nB: Tensor, keys_nB: Tensor | None) -> tuple[Tensor, Tensor]:
        """Normalized and, where the run augments, augmented images [n, B, C, H, W] and labels [n, B].
        ``keys_nB``: 64-bit hashes that determine each sample's crop and flip."""
        images = self._gather(ids_nB)
        if self.augmentation != "none" and keys_nB is not None:
            options = transforms.PHOTO_AUGMENTATIONS[self.augmentation]
            flat = transforms.augment(images.flatten(0, -4), keys_nB.flatten(), **options)
            images = flat.unflatten(0, ids_nB.shape)
        return transforms.scale_and_shift(images, *self._affine, self.dtype), self.targets_n[ids_nB]


class SequenceSamples(Samples):
    """Sequences, float32 [n, T, F] with NaN where nothing is known. Networks get [T, F + 1]: standardized features, 0
    where unknown, and a last column that is 1 at steps of which anything is known. ``augmentation``: 'none',
    'noise' or 'mask'."""

    augmentations: ClassVar = ("none", "noise", "mask")

    def __post_init__(self) -> None:
        selected_nTF = transforms.select_features(self.inputs_n, self.places)
        scaled_nTF = transforms.standardize(selected_nTF, self.mean_C, self.std_C, self.is_clipped, self.linear)
        self._stored = scaled_nTF.to(self.dtype)

    @property
    def shape(self) -> tuple[int, ...]:
        """Of what networks get."""
        return tuple(self._stored.shape[1:])

    def plain(self, ids_B: Tensor) -> tuple[Tensor, Tensor]:
        """Sequences [*ids, T, F + 1] and targets."""
        return self._stored[ids_B], self.targets_n[ids_B]

    def training(self, ids_nB: Tensor, keys_nB: Tensor | None) -> tuple[Tensor, Tensor]:
        """The same, augmented where the run augments."""
        inputs, targets = self.plain(ids_nB)
        if self.augmentation != "none" and keys_nB is not None:
            inputs = transforms.augment_sequences(inputs, keys_nB, self.augmentation)
        return inputs, targets


class UnchangedSamples(SequenceSamples):
    """Hold inputs as a program gave them (data/core/given_form.py). Networks get [T, F + 1], with a column of 1."""

    augmentations: ClassVar = ("none",)

    def __post_init__(self) -> None:
        self._stored = torch.nn.functional.pad(self.inputs_n.to(self.dtype), (0, 1), value=1.0)


class TokenSamples(Samples):
    """Texts, int32 [n, T]. Networks get their tokens as int64."""

    augmentations: ClassVar = ("none",)

    def __post_init__(self) -> None:
        pass  # nothing is scaled

    def plain(self, ids_B: Tensor) -> tuple[Tensor, Tensor]:
        """Tokens [*ids, T] and targets."""
        return self.inputs_n[ids_B].long(), self.targets_n[ids_B]

    def training(self, ids_nB: Tensor, keys_nB: Tensor | None) -> tuple[Tensor, Tensor]:
        """The same."""
        return self.plain(ids_nB)


class FeatureSamples(Samples):
    """Features that a frozen network has computed, float32 [n, F]."""

    augmentations: ClassVar = ("none",)

    def __post_init__(self) -> None:
        pass  # they are standardized already

    def plain(self, ids_B: Tensor) -> tuple[Tensor, Tensor]:
        """Features [*ids, F] and targets."""
        return self.inputs_n[ids_B].to(self.dtype), self.targets_n[ids_B]

    def training(self, ids_nB: Tensor, keys_nB: Tensor | None) -> tuple[Tensor, Tensor]:
        """The same."""
        return self.plain(ids_nB)


def augmentation_keys(seed: int, workers_n: Tensor, steps_n: Tensor, size: int) -> Tensor:
    """Hashes [n, B] for the augmentation of worker k's step: a function of (seed, worker, step, slot)."""
    slot_B = torch.arange(size, device=workers_n.device)
    return hash64(seed, "augment", workers_n[:, None], steps_n[..., None], slot_B)
