"""A colour and a mark for each method of pruning, the same in every figure.

Where a figure has several shares of a method, marks name the shares. Where it has several runs, dashes name the runs.
Controls are grey.
"""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from typing import Any

from decentralized.visualization.drawing.style import (
    BLACK,
    DASHES,
    MARKS,
    METHODS,
    ORANGE,
    OTHER,
    PINK,
    PURPLE,
    SKY,
    category,
)

Look = dict[str, Any]  # arguments of a line

ALL_SAMPLES: Look = {"color": BLACK, "marker": "o", "linestyle": ":", "zorder": 3}  # visible on other curves
UNSCORED: dict[str, Look] = {
    "noprune": {"color": "#B8B8B8", "marker": "D"},
    "drop": OTHER,
    "relabel": {"color": "#8C510A", "marker": "P"},
}
CONTROLS = ("random", "random_scores", "noprune")
OWN_COLOURS = ("#882255", "#999933", "#8C510A")  # wine, olive and brown, for users' methods
OWN_MARKS = ("<", ">", "p", "d")
SPARE_COLOURS = (PURPLE, SKY, ORANGE, PINK, *OWN_COLOURS)  # for a curve whose own colour is taken
FILLS = ("full", "left", "none")
MARK_SPACING = 0.2  # between the marks on a curve, in diagonals of the panel


def style_method(method: str | None) -> Look:
    """Return the colour and the mark of a method; None stands for training on all samples.

    Those of a user's method follow from its name, so that they do not depend on the other methods in a figure.
    """
    if method is None:
        return dict(ALL_SAMPLES)
    if look := _find_built_in(method):
        return dict(look)
    number = zlib.crc32(method.encode(errors="replace"))
    return {"color": OWN_COLOURS[number % len(OWN_COLOURS)], "marker": OWN_MARKS[number % len(OWN_MARKS)]}


def _find_built_in(method: str) -> Look | None:
    """Return the look of a built-in method. A run with both formulas of a method adds one of them to its name."""
    return (METHODS | UNSCORED).get(method.removesuffix("_published").removesuffix("_centred"))


def style_methods(methods: Sequence[str | None]) -> list[Look]:
    """Return a look for each line of a figure. A colour or a mark that would come again is replaced by a free one."""
    looks = [{"linestyle": "-"} | style_method(method) for method in methods]
    for name, spare in ("color", SPARE_COLOURS), ("marker", (*OWN_MARKS, *MARKS)):
        values = [look[name] for look in looks]
        free = [value for value in spare if value not in values]
        for look, repeat in zip(looks, _count_repeats(values), strict=True):
            if repeat and free:
                look[name] = free.pop(0)
            elif repeat:
                look |= {"linestyle": DASHES[repeat % len(DASHES)], "markerfacecolor": "white"}
    return looks


def style_series(k: int) -> Look:
    """Return the look of the k-th run or setting of a figure. Its mark tells it from the others in a grey print."""
    return {**category(k), "marker": MARKS[k % len(MARKS)]}


def style_curve(method: str | None) -> Look:
    """Return the look of a method's curve over the epochs."""
    return {"linestyle": "-"} | {name: value for name, value in style_method(method).items() if name != "marker"}


def style_stages_of_run(methods: Sequence[str | None], shares: Sequence[float]) -> list[Look]:
    """Return a look for each stage of one run. Curves that would look alike get the mark of their share."""
    looks = [style_curve(method) for method in methods]
    colours = [look["color"] for look in looks]
    taken = set()
    for place, (look, share) in enumerate(zip(looks, shares, strict=True)):
        if colours.count(look["color"]) > 1:
            number = round(20 * share)  # each multiple of 5 % has its own mark
            while (look["color"], number) in taken:  # another selection, or nearly the same share
                number += 1
            taken.add((look["color"], number))
            fill, mark = divmod(number, len(MARKS))
            look |= {"marker": MARKS[mark], "fillstyle": FILLS[fill % len(FILLS)]} | space_marks(place, len(looks))
    return looks


def style_stages(methods: Sequence[str | None], runs: Sequence[object], shares: Sequence[float] = ()) -> list[Look]:
    """Return a look for the curve of each stage, given its method (None for a stage 1), its run and its share.

    The colour names the method; dashes and marks name the run. Without any pruning the colour names the run.
    """
    if list(methods) == [None]:
        return [category(0)]
    if all(method is None for method in methods):
        return [style_series(k) | space_marks(k, len(methods)) for k in range(len(methods))]
    if len(set(runs)) == 1:
        return style_stages_of_run(methods, shares or [1.0] * len(methods))
    colours = [style_method(method)["color"] for method in methods]
    repeats = _count_repeats(list(zip(colours, runs, strict=True)))
    kinds = list(zip(repeats, runs, strict=True))
    distinct_kinds = sorted(dict.fromkeys(kinds), key=lambda kind: kind[0])
    looks = []
    for place, (colour, kind) in enumerate(zip(colours, kinds, strict=True)):
        number = distinct_kinds.index(kind)
        look: Look = {"color": colour, "linestyle": DASHES[number % len(DASHES)]}
        look["marker"] = MARKS[number % len(MARKS)]  # dashes alone vanish on top of a solid line of the same colour
        look["markerfacecolor"] = "white" if number % 2 else colour
        looks.append(look | space_marks(place, len(methods)))
    return looks


def space_marks(place: int, curves: int) -> Look:
    """Return where one of several curves has its marks, so that they do not hide those of the others."""
    return {"markevery": (MARK_SPACING * (place + 1) / (curves + 1), MARK_SPACING), "markersize": 5}


def _count_repeats(keys: Sequence[object]) -> list[int]:
    """Return for each key how often it came before."""
    return [keys[:place].count(key) for place, key in enumerate(keys)]
