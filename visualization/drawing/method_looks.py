"""One colour for each method of pruning, the same in every figure. Curves of one colour differ in dashes and marks."""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from typing import Any

from decentralized.visualization.drawing.style import BLACK, DASHES, MARKS, METHODS, OTHER, SKY, category

Look = dict[str, Any]  # arguments of a line

ALL_SAMPLES: Look = {"color": BLACK, "marker": "o"}
UNSCORED: dict[str, Look] = {
    "noprune": {"color": SKY, "marker": "D"},
    "drop": OTHER,
    "relabel": {"color": "#8C510A", "marker": "P"},
}
OWN_COLOURS = ("#332288", "#999933", "#882255", "#44AA99", "#AA4499")  # of Tol's muted palette, for users' methods
MARK_SPACING = 0.2  # between the marks on a curve, in diagonals of the panel


def style_method(method: str | None) -> Look:
    """Return the colour and the mark of a method; None stands for training on all samples.

    Those of a user's method follow from its name, so that they do not depend on the other methods in a figure.
    """
    if method is None:
        return dict(ALL_SAMPLES)
    if look := METHODS.get(method) or UNSCORED.get(method):
        return dict(look)
    number = zlib.crc32(method.encode(errors="replace"))
    return {"color": OWN_COLOURS[number % len(OWN_COLOURS)], "marker": MARKS[number % len(MARKS)]}


def style_methods(methods: Sequence[str]) -> list[Look]:
    """Return a look for each line of a sweep. A colour that comes again gets other dashes and another mark."""
    looks = [{"linestyle": "-"} | style_method(method) for method in methods]
    for look, repeat in zip(looks, _count_repeats([look["color"] for look in looks]), strict=True):
        if repeat:
            other_marks = [mark for mark in reversed(MARKS) if mark != look["marker"]]
            look["marker"] = other_marks[(repeat - 1) % len(other_marks)]
            look["markerfacecolor"] = "white"
            look["linestyle"] = DASHES[repeat % len(DASHES)]
    return looks


def style_stages(methods: Sequence[str | None], runs: Sequence[object]) -> list[Look]:
    """Return a look for the curve of each stage, given its method (None for a stage 1) and the run that it belongs to.

    The colour names the method; dashes and marks name the run. Without any pruning the colour names the run.
    """
    if all(method is None for method in methods):
        return [category(k) for k in range(len(methods))]
    colours = [style_method(method)["color"] for method in methods]
    repeats = _count_repeats(list(zip(colours, runs, strict=True)))
    kinds = list(zip(repeats, runs, strict=True))
    distinct_kinds = sorted(dict.fromkeys(kinds), key=lambda kind: kind[0])
    looks = []
    for place, (method, colour, kind) in enumerate(zip(methods, colours, kinds, strict=True)):
        number = distinct_kinds.index(kind)
        look: Look = {"color": colour, "linestyle": DASHES[number % len(DASHES)]}
        if len(distinct_kinds) > 1:  # dashes alone vanish on top of a solid line of the same colour
            first_mark = MARK_SPACING * (place + 1) / (len(methods) + 1)
            look |= {"marker": MARKS[number % len(MARKS)], "markevery": (first_mark, MARK_SPACING), "markersize": 5}
            look["markerfacecolor"] = "white" if number % 2 else colour
        elif method is None:  # it stays visible where stage 2 runs alike
            look |= {"linestyle": "--", "zorder": 3}
        looks.append(look)
    return looks


def _count_repeats(keys: Sequence[object]) -> list[int]:
    """Return for each key how often it came before."""
    return [keys[:place].count(key) for place, key in enumerate(keys)]
