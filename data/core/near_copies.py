"""Find images that are copies of each other: equal, or resized, compressed again or slightly changed.

Each image is reduced to a sketch of 16x16 grey values and 4x4 colours. The distance of two sketches is 1 minus their
correlation. A small distance does not prove a copy, because two different shirts are more alike than a photograph and
its thumbnail. So an image and its copies must also be much closer to each other than to all other images.

Comparing all pairs would take quadratic time. Instead the sketches are halved along fixed random directions until each
block is small, and compared within their block. That is repeated with other directions. Sketches are whole numbers
whose products are exact in float32, so every machine finds the same groups and draws the same test set.

Legend: k images, d distinct images, b images of a block, p pairs, C channels, H height, W width, S cells along a side,
F values of a sketch, O values of its outline (the grey values at half the resolution), K neighbours,
A principal axes, c candidates of a block.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.digests import digest_samples
from decentralized.utils.process.progress import Progress, bar
from decentralized.utils.random import hash64

SIDE = 16  # cells along a side of the grey sketch
COLOUR_SIDE = 4
LENGTH = 2048  # of a sketch: its square is below 2**24
NEAR = 0.06  # the largest distance of a copy; less for images with fewer pixels than a sketch has cells
NEAR_OUTLINE = 0.015  # the same at half the resolution: blur hardly changes that, but another view does
GAP = 5  # all other images are this many times as far away as the copies
CROWD = 0.07  # an image is in a crowd where all its K neighbours are within this share of NEAR
MOST_SHIFT = 48  # levels by which the mean of a channel may differ in a copy
MOST_CONTRAST = 2  # factor by which the contrast may differ
NEIGHBOURS = 64  # K: the largest group of images that differ from each other
BLOCK = 2048
REPEATS = 4
AXES = 40  # principal ones, along which a quick comparison finds the sketches that may have a copy
PIXELS_AT_ONCE = 2**19
MANY = 20_000  # images from which the search takes seconds, and shows its progress
PAIRS_AT_ONCE = 2**16


@dataclass(frozen=True, eq=False)
class SimilarImages:
    """The group of each image, which it shares with its copies and with no other image.

    ``is_crowded_k``: the image is nearly equal to so many others that copies cannot be told from similar images.
    """

    group_k: np.ndarray
    is_crowded_k: np.ndarray


@dataclass(frozen=True, eq=False)
class Sketches:
    """Sketches of equal length, with the brightness and the contrast that were taken out of them."""

    values_dF: Tensor
    outline_dO: Tensor
    mean_dC: Tensor
    contrast_d: Tensor


# The last search, by a digest of its images. A reader searches before it draws a test set, and the run asks again.
_last_search: dict[bytes, SimilarImages] = {}


def group_images(parts: Sequence[Tensor], digest_k: np.ndarray | None = None, progress: bool = False) -> SimilarImages:
    """Group the images of all parts, each uint8 [., C, H, W]. The groups do not depend on the order of the images.

    ``digest_k``: the result of :func:`digest_samples`, if the caller has it already.
    """
    if digest_k is None:
        digest_k = np.concatenate([digest_samples(part) for part in parts])
    digest_d, first_d, distinct_k = np.unique(digest_k, return_index=True, return_inverse=True)
    key = hashlib.sha256(repr(parts[0].shape[1:]).encode() + digest_d.tobytes()).digest()
    similar = _last_search.get(key)
    if similar is None:
        height, width = parts[0].shape[2:]
        limit = NEAR * math.sqrt(min(height, SIDE) * min(width, SIDE)) / SIDE
        is_quiet = not progress or len(digest_k) < MANY
        with bar(len(digest_k) + REPEATS * len(digest_d), "looking for copies", "step", is_quiet) as ticks:
            sketches = _sketch_images(parts, torch.from_numpy(first_d), ticks.update)
            similar = _group_sketches(sketches, limit, ticks.update)
        _last_search.clear()
        _last_search[key] = similar
    return SimilarImages(similar.group_k[distinct_k], similar.is_crowded_k[distinct_k])


def group_if_images(samples_k: Tensor, progress: bool = False) -> np.ndarray | None:
    """Return the group of each image; None for other samples, whose copies all have the same digest."""
    return group_images([samples_k], progress=progress).group_k if samples_k.dim() == 4 else None


def _sketch_images(parts: Sequence[Tensor], ids_d: Tensor, progress: Progress) -> Sketches:
    """Return the sketches of the images with these ids, which count through all parts."""
    channels, height, width = parts[0].shape[1:]
    count = max(1, PIXELS_AT_ONCE // (channels * height * width))
    values = []
    outlines = []
    means = []
    contrasts = []
    for images_bCHW in (chunk for part in parts for chunk in part.split(count)):
        small_bCSS = _shrink(images_bCHW, SIDE)
        mean_bC = small_bCSS.mean((2, 3)).round()
        small_bCSS = small_bCSS - mean_bC[:, :, None, None]
        grey_b1SS = small_bCSS.mean(1, keepdim=True).round()
        values_bF = grey_b1SS.flatten(1)
        if channels > 1:
            colours_bCSS = _shrink(small_bCSS - grey_b1SS, COLOUR_SIDE)
            values_bF = torch.cat([values_bF, 2 * colours_bCSS.flatten(1)], 1)
        values.append(_scale_to_length(values_bF))
        outline_side = max(1, min(SIDE, max(height, width)) // 2)
        outlines.append(_scale_to_length(_shrink(16 * grey_b1SS, outline_side).flatten(1)))
        means.append(mean_bC)
        contrasts.append(values_bF.square().sum(1).sqrt())
        progress(len(images_bCHW))
    return Sketches(*(torch.cat(chunks)[ids_d] for chunks in (values, outlines, means, contrasts)))


def _scale_to_length(values_bF: Tensor) -> Tensor:
    """Return rows of the length LENGTH, or of zeros: whole numbers in float32."""
    length_b1 = values_bF.square().sum(1, keepdim=True).sqrt()
    return (LENGTH * values_bF / length_b1.clamp(min=1)).round().float()


def _shrink(images_bCHW: Tensor, side: int) -> Tensor:
    """Return images with at most ``side`` cells a side, each a weighted mean of pixels: whole numbers in float64."""
    rows_SH = _weigh_pixels(images_bCHW.shape[2], side)
    columns_SW = _weigh_pixels(images_bCHW.shape[3], side)
    is_exact = images_bCHW.dtype == torch.uint8 and 255 * rows_SH.sum(1).max() < 2**24  # in float32, which is faster
    dtype = torch.float32 if is_exact else torch.float64
    sums_bCSS = (rows_SH.to(dtype) @ images_bCHW.to(dtype)).double() @ columns_SW.T
    return (sums_bCSS / torch.outer(rows_SH.sum(1), columns_SW.sum(1))).round()


@cache
def _weigh_pixels(length: int, side: int) -> Tensor:
    """Return the weight of each pixel in each cell: triangles of whole numbers, float64 [S, length]."""
    side = min(side, length)
    pixel_centres = (2 * torch.arange(length) + 1) * side
    cell_centres = (2 * torch.arange(side) + 1) * length
    return (2 * length - (pixel_centres - cell_centres[:, None]).abs()).clamp(min=0).double()


def _group_sketches(sketches: Sketches, limit: float, progress: Progress) -> SimilarImages:
    """Join the sketches that are within ``limit`` of each other, and far from all others."""
    d = len(sketches.values_dF)
    farthest = 2 * limit * LENGTH**2  # the squared difference of two sketches is twice their distance
    distance_dK, neighbour_dK = _find_neighbours(sketches, farthest, progress)
    is_before_gap_dK = np.zeros(distance_dK.shape, bool)
    is_before_gap_dK[:, :-1] = GAP * distance_dK[:, :-1] < distance_dK[:, 1:]
    is_before_gap_dK &= distance_dK <= farthest
    is_copy_dK = np.logical_or.accumulate(is_before_gap_dK[:, ::-1], axis=1)[:, ::-1]  # all before the last gap

    first_p, second_p = np.nonzero(is_copy_dK)[0], neighbour_dK[is_copy_dK]
    is_mutual_p = np.isin(first_p * d + second_p, second_p * d + first_p)
    pairs_2p = torch.from_numpy(np.stack([first_p, second_p]))
    is_slight_p = torch.cat([_is_slight_change(sketches, *pairs) for pairs in pairs_2p.split(PAIRS_AT_ONCE, 1)])
    is_pair_p = is_mutual_p & is_slight_p.numpy()
    group_d = join_pairs(first_p[is_pair_p], second_p[is_pair_p], d)
    return SimilarImages(group_d, distance_dK[:, -1] <= CROWD * farthest)


def _is_slight_change(sketches: Sketches, first_p: Tensor, second_p: Tensor) -> Tensor:
    """Return whether the images of each pair are alike in brightness, contrast and outline: bool [p]."""
    shift_p = (sketches.mean_dC[first_p] - sketches.mean_dC[second_p]).abs().amax(1)
    contrast_p = sketches.contrast_d[first_p] / sketches.contrast_d[second_p]
    outline_p = (sketches.outline_dO[first_p] - sketches.outline_dO[second_p]).square().sum(1)
    has_same_contrast_p = (contrast_p <= MOST_CONTRAST) & (contrast_p >= 1 / MOST_CONTRAST)
    return (shift_p <= MOST_SHIFT) & has_same_contrast_p & (outline_p <= 2 * NEAR_OUTLINE * LENGTH**2)


def _find_neighbours(sketches: Sketches, farthest: float, progress: Progress) -> tuple[np.ndarray, np.ndarray]:
    """Return the squared differences to the nearest sketches in ascending order, and their ids: int64 [d, K] each.

    Only sketches with a neighbour within ``farthest`` get any. Places without a neighbour have a huge difference.
    """
    values_dF = sketches.values_dF
    d, F = values_dF.shape
    nobody = 8 * LENGTH**2 * d
    ranked_dK = np.full((d, NEIGHBOURS), nobody)  # difference * d + id, so that one sort orders both
    ids = sketches.contrast_d.nonzero().squeeze(1)  # a blank image has no sketch
    shadow_dA = _project(values_dF)
    for repeat in range(REPEATS if len(ids) > BLOCK else 1):
        directions = [hash64("near copies", repeat, depth, torch.arange(F)).sign() for depth in range(d.bit_length())]
        for ids_b in _divide_into_blocks(values_dF @ torch.stack(directions, 1).float(), ids):
            progress(len(ids_b))
            if len(ids_b) < 2:
                continue
            bound_b = _measure_distances(shadow_dA[ids_b], torch.arange(len(ids_b))).amin(1)
            places_c = (bound_b <= 1.01 * farthest).nonzero().squeeze(1)  # with a margin for rounding
            distance_cb = _measure_distances(values_dF[ids_b], places_c)
            is_near_c = distance_cb.amin(1) <= farthest
            distances, places = distance_cb[is_near_c].topk(min(NEIGHBOURS, len(ids_b) - 1), largest=False)
            rows = ids_b[places_c[is_near_c]].numpy()
            merged = np.sort(np.hstack([ranked_dK[rows], (distances.long() * d + ids_b[places]).numpy()]))
            merged[:, 1:][merged[:, 1:] == merged[:, :-1]] = nobody  # found in an earlier repeat
            ranked_dK[rows] = np.sort(merged)[:, :NEIGHBOURS]
    return ranked_dK // d, ranked_dK % d


def _project(values_dF: Tensor) -> Tensor:
    """Return the sketches along their principal axes [d, A]. That brings no two of them further apart."""
    some_bF = values_dF[:: max(1, len(values_dF) // BLOCK)].double()
    axes_FA = torch.linalg.eigh(some_bF.T @ some_bF).eigenvectors[:, -AXES:]
    return values_dF @ axes_FA.float()


def _measure_distances(values_bF: Tensor, places_c: Tensor) -> Tensor:
    """Return the squared differences [c, b] of some rows to all others; to itself, a row has an infinite one."""
    square_b = values_bF.square().sum(1)
    distance_cb = torch.addmm(square_b, values_bF[places_c], values_bF.T, alpha=-2).add_(square_b[places_c, None])
    return distance_cb.scatter_(1, places_c[:, None], torch.inf)


def _divide_into_blocks(along: Tensor, ids: Tensor) -> Iterator[Tensor]:
    """Halve the sketches until each block is small, by their places ``along`` one direction after another.

    The directions are fixed, so a new image changes few blocks."""
    if len(ids) <= BLOCK:
        yield ids
        return
    for half in ids[along[ids, 0].argsort(stable=True)].chunk(2):
        yield from _divide_into_blocks(along[:, 1:], half)


def join_pairs(first_p: np.ndarray, second_p: np.ndarray, d: int) -> np.ndarray:
    """Return a number for each of d images that it shares with all that a chain of pairs leads to."""
    if len(first_p) == 0:
        return np.arange(d)
    from scipy.sparse import coo_array, csgraph  # takes a while to load

    pairs = coo_array((np.ones(len(first_p), bool), (first_p.astype(np.int32), second_p.astype(np.int32))), (d, d))
    return np.asarray(csgraph.connected_components(pairs, directed=False)[1], np.int64)
