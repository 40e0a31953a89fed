"""Winograd's convolution for 3 x 3 filters with stride 1 (Lavin and Gray 2016, arXiv 1509.09308), for CPUs.

oneDNN has none there. F(m) cuts the output into tiles of m x m pixels. It computes each from a = m + 2 input pixels a
side, by a² multiplications instead of 9 m²:

    tile = Aᵀ [ sum over the channels of (G filter Gᵀ) * (Bᵀ input B) ] A

In the layout channels_last, an image is a matrix with a row for each pixel. Padding it, cutting it into tiles and
transforming these is one product with a sparse matrix, which ``embedding_bag`` computes without a copy. The sum over
the channels is a dense product for each of the a² positions of a tile. The backward pass transposes these steps.

Legend: B images, C input channels, K filters, H height, W width, T tiles, Q = a² positions, R rows.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import lru_cache, reduce
from typing import Any, NamedTuple

import numpy as np
import torch
from scipy import sparse
from torch import Tensor, nn
from torch._C import _functorch
from torch.nn.grad import conv2d_input, conv2d_weight

# Where the polynomials are evaluated. Symmetric points make the transforms sparse, and these round the least.
POINTS = {2: (0, 1, -1), 4: (0, 2 / 3, -2 / 3, 3 / 2, -3 / 2)}
MOST_TILES = 1024  # of an image: the sparse matrices take 13 kB for each
PIECE = 384  # the most tiles that are computed at a time, so that they stay in the cache


class BlockDiagonal:
    """Multiply by a sparse matrix, repeated along the diagonal for up to ``blocks`` images or filters."""

    def __init__(self, block: sparse.csr_array, blocks: int, dtype: torch.dtype):
        whole = sparse.kron(sparse.eye_array(blocks), block, format="csr")
        self.rows: int = block.shape[0]
        self.columns: int = block.shape[1]
        self.entries: int = block.nnz
        self.starts = torch.tensor(whole.indptr, dtype=torch.int32, device="cpu")
        self.places = torch.tensor(whole.indices, dtype=torch.int32, device="cpu")
        self.values = torch.tensor(whole.data, dtype=dtype, device="cpu")

    def __matmul__(self, rows_RC: Tensor) -> Tensor:
        blocks = len(rows_RC) // self.columns
        starts, end = self.starts[: blocks * self.rows + 1], blocks * self.entries
        return nn.functional.embedding_bag(
            self.places[:end], rows_RC, starts, mode="sum", per_sample_weights=self.values[:end],
            include_last_offset=True,
        )  # fmt: skip


class Transform(NamedTuple):
    """Hold a map from pixels to the positions of tiles, and its transpose."""

    there: BlockDiagonal
    back: BlockDiagonal
    Q: int
    sides: tuple[int, int]

    def to_tiles(self, images_BCHW: Tensor) -> Tensor:
        """Return the transformed tiles [Q, T, C]."""
        C = images_BCHW.shape[1]
        return (self.there @ images_BCHW.movedim(1, -1).reshape(-1, C)).view(-1, self.Q, C).transpose(0, 1)

    def to_pixels(self, tiles_QTC: Tensor) -> Tensor:
        """Return the images [B, C, H, W] to which the tiles add up."""
        pixels_RC = self.back @ tiles_QTC.transpose(0, 1).flatten(0, 1)
        return pixels_RC.unflatten(0, (-1, *self.sides)).movedim(-1, 1)


def make_transform(
    matrix: np.ndarray, sides: tuple[int, int], counts: tuple[int, int], padding: int, blocks: int, dtype: torch.dtype
) -> Transform:
    """Return the map that applies ``matrix`` along both sides of so many tiles, in each of ``blocks`` images."""
    a, width = matrix.shape
    m = a - 2

    def place_tiles(side: int, count: int) -> sparse.coo_array:
        band = np.zeros((count, a, max(count * m + 2, side)))
        for tile in range(count):
            band[tile, :, tile * m : tile * m + width] = matrix
        return sparse.coo_array(band[:, :, padding : padding + side].reshape(count * a, side))

    both = sparse.kron(*map(place_tiles, sides, counts), format="csr")
    tile_by_tile = np.arange(both.shape[0]).reshape(counts[0], a, counts[1], a).swapaxes(1, 2).ravel()
    block = both[tile_by_tile]
    block.eliminate_zeros()
    return Transform(BlockDiagonal(block, blocks, dtype), BlockDiagonal(block.T.tocsr(), blocks, dtype), a * a, sides)


class Plan(NamedTuple):
    """Hold the transforms of a layer, and the most images that are computed at a time."""

    m: int
    inputs: Transform
    filters: Transform
    outputs: Transform
    piece: int

    def cut(self, B: int) -> list[slice]:
        """Return even pieces of a batch."""
        size = math.ceil(B / math.ceil(B / self.piece))
        return [slice(first, first + size) for first in range(0, B, size)]


@lru_cache(64)
def make_plan(m: int, H: int, W: int, K: int, dtype: torch.dtype) -> Plan:
    """Return F(m) for images of this size. The last row of each matrix is the point at infinity."""

    def evaluate(terms: int) -> np.ndarray:
        return np.vstack([np.vander(POINTS[m], terms, increasing=True), np.eye(terms)[-1]])

    interpolation = np.linalg.inv(evaluate(m + 2)).T
    interpolation[abs(interpolation) < 1e-12] = 0
    counts = math.ceil(H / m), math.ceil(W / m)
    piece = max(1, PIECE // math.prod(counts))
    return Plan(
        m,
        make_transform(interpolation, (H, W), counts, 1, piece, dtype),
        make_transform(evaluate(3), (3, 3), (1, 1), 0, K, dtype),
        make_transform(evaluate(m), (H, W), counts, 0, piece, dtype),
        piece,
    )


def multiply(left_QXY: Tensor, right_QYZ: Tensor) -> Tensor:
    """Return the product at each position [Q, X, Z], with the positions side by side in memory, as tiles have them."""
    Q, X, _ = left_QXY.shape
    product_QXZ = left_QXY.new_empty(X, Q, right_QYZ.shape[2]).transpose(0, 1)
    return torch.bmm(left_QXY, right_QYZ, out=product_QXZ)


def convolve(images_BCHW: Tensor, filters_KC33: Tensor, plan: Plan) -> Tensor:
    """Return the outputs [B, K, H, W], in the layout channels_last."""
    B, _, H, W = images_BCHW.shape
    filters_QCK = plan.filters.to_tiles(filters_KC33).mT
    K = len(filters_KC33)
    outputs_BKHW = images_BCHW.new_empty_strided((B, K, H, W), (H * W * K, 1, W * K, K))
    for piece in plan.cut(B):
        tiles_QTC = plan.inputs.to_tiles(images_BCHW[piece])
        outputs_BKHW[piece] = plan.outputs.to_pixels(multiply(tiles_QTC, filters_QCK))
    return outputs_BKHW


def differentiate(
    gradient_BKHW: Tensor, images_BCHW: Tensor, filters_KC33: Tensor, plan: Plan, is_needed: Sequence[bool]
) -> tuple[Tensor | None, Tensor | None]:
    """Return the gradients of the images and of the filters, where they are needed.

    Transforming both again takes no longer than reading the transforms from memory, so the forward pass keeps none."""
    needs_images, needs_filters = is_needed
    of_images_BCHW = of_filters_QKC = None
    if needs_images:
        filters_QKC = plan.filters.to_tiles(filters_KC33)
        of_images_BCHW = torch.empty_like(images_BCHW)
    for piece in plan.cut(len(images_BCHW)):
        tiles_QTK = plan.outputs.to_tiles(gradient_BKHW[piece])
        if of_images_BCHW is not None:
            of_images_BCHW[piece] = plan.inputs.to_pixels(multiply(tiles_QTK, filters_QKC))
        if not needs_filters:
            continue
        tiles_QTC = plan.inputs.to_tiles(images_BCHW[piece])
        if of_filters_QKC is None:
            of_filters_QKC = multiply(tiles_QTK.mT, tiles_QTC)
        else:
            of_filters_QKC.baddbmm_(tiles_QTK.mT, tiles_QTC)
    return of_images_BCHW, None if of_filters_QKC is None else plan.filters.to_pixels(of_filters_QKC)


class Winograd(torch.autograd.Function):
    """Convolve images [B, C, H, W] with filters [K, C, 3, 3] and a padding of 1, by F(m)."""

    @staticmethod
    def forward(ctx: Any, images: Tensor, filters: Tensor, m: int) -> Tensor:
        ctx.plan = make_plan(m, *images.shape[2:], len(filters), images.dtype)
        ctx.set_materialize_grads(False)
        ctx.save_for_backward(images, filters)
        ctx.save_for_forward(images, filters)
        return convolve(images.detach(), filters.detach(), ctx.plan)

    @staticmethod
    def backward(ctx: Any, gradient: Tensor | None) -> tuple[Tensor | None, Tensor | None, None]:
        if gradient is None:
            return None, None, None
        images, filters = ctx.saved_tensors
        is_batched = _functorch.is_legacy_batchedtensor(gradient) or _functorch.is_batchedtensor(gradient)
        if is_batched or torch.is_grad_enabled():  # only PyTorch's own gradients can be batched or differentiated
            of_images = conv2d_input(images.shape, filters, gradient, padding=1)
            return of_images, conv2d_weight(images, filters.shape, gradient, padding=1), None
        return *differentiate(gradient, images.detach(), filters.detach(), ctx.plan, ctx.needs_input_grad[:2]), None

    @staticmethod
    def jvp(ctx: Any, *tangents: Tensor | None) -> Tensor:
        images, filters = ctx.saved_tensors
        pairs = (tangents[0], filters), (images, tangents[1])
        terms = [Winograd.apply(x, w, ctx.plan.m) for x, w in pairs if x is not None and w is not None]
        return reduce(torch.add, terms)


def choose_tile(B: int, C: int, K: int, H: int, W: int, is_trained: bool) -> int | None:
    """Return the m of the fastest F(m) for a layer, or None if the direct convolution is about as fast."""
    width = C * K / (C + K)  # the products grow with C K, but the transforms of the images with C + K
    tiles = math.ceil(H / 4) * math.ceil(W / 4)
    narrowest = 20 if is_trained else 32  # a narrow layer gains only in the backward pass
    if width < narrowest or tiles > MOST_TILES:
        return None
    if width < 64:
        fewest_tiles = 64 if is_trained else 256  # of a batch; with fewer, the calls cost more than they save
    elif width <= 128:
        fewest_tiles = 32
    else:
        fewest_tiles = 128  # transforming these filters costs as much as many tiles do
    is_filled = H * W >= 0.75 * 16 * tiles
    if is_filled and B * tiles >= fewest_tiles:
        return 4
    return 2 if width >= 64 and B * H * W >= 128 else None


def compute_layer(images: Tensor, filters: Tensor, bias: Tensor | None) -> Tensor:
    """Return the outputs of a suitable layer, by Winograd's convolution where that is faster."""
    m = None
    if is_suitable(images):
        B, C, H, W = images.shape
        m = choose_tile(B, C, len(filters), H, W, is_trained=torch.is_grad_enabled() and filters.requires_grad)
    if m is None:
        return nn.functional.conv2d(images, filters, bias, padding=1)
    outputs_BKHW: Tensor = Winograd.apply(images, filters, m)
    return outputs_BKHW if bias is None else outputs_BKHW.add_(bias[:, None, None])


def is_suitable(images: Tensor) -> bool:
    """Return whether these are plain float32 images on a CPU, in the layout channels_last."""
    if not images.is_cpu or images.dtype != torch.float32 or torch.is_autocast_enabled("cpu"):
        return False
    is_under_vmap = torch._C._are_functorch_transforms_active()
    return not is_under_vmap and images.is_contiguous(memory_format=torch.channels_last)


def list_suitable_layers(model: nn.Module) -> list[nn.Conv2d]:
    """Return the plain layers that keep the size of an image. A subclass, or a user's function, may do anything."""
    layers = [layer for layer in model.modules() if type(layer) is nn.Conv2d and keeps_size(layer)]
    return [layer for layer in layers if vars(layer).get("_conv_forward", compute_layer) is compute_layer]


def keeps_size(layer: nn.Conv2d) -> bool:
    """Return whether a layer has 3 x 3 filters, and pads an image with one row of zeros."""
    return (
        (layer.kernel_size, layer.stride, layer.dilation) == ((3, 3), (1, 1), (1, 1))
        and layer.padding in ((1, 1), "same")
        and (layer.groups, layer.padding_mode) == (1, "zeros")
    )


def use_winograd(model: nn.Module) -> nn.Module:
    """Let a network compute by Winograd's convolution, in place. Call it only on a copy that no user gets."""
    for layer in list_suitable_layers(model):
        layer.register_forward_pre_hook(choose_convolution)
    return model


def choose_convolution(layer: nn.Conv2d, _: object) -> None:
    """Choose before each call, because a network may change the settings of a layer between its calls."""
    if keeps_size(layer):
        vars(layer)["_conv_forward"] = compute_layer  # its class stays, since a user's code may ask for that
    else:
        vars(layer).pop("_conv_forward", None)


def is_faster_here() -> bool:
    """Return whether the gain is measured on this kind of processor (docs/measurements/performance.md)."""
    vectors = torch.backends.cpu.get_cpu_capability()
    is_intel = "Intel" in torch.cpu.get_capabilities().get("cpu_name", "")  # with AVX-512 of AMD, it is a fifth slower
    return torch.backends.mkl.is_available() and (vectors == "AVX2" or (vectors == "AVX512" and is_intel))
