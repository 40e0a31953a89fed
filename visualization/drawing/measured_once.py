"""Let matplotlib measure each text and place the ticks of each axis once while it draws a figure.

Its layout asks seven times for the size of every number at an axis, and as often where the ticks are. Neither changes
between the questions, unless a panel is resized. matplotlib has no public way to keep the answers, so two private
methods are wrapped, on the artists of one figure and for one draw. A version without them is slower and draws the same.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from matplotlib.artist import Artist
from matplotlib.axis import Axis, Tick
from matplotlib.figure import Figure
from matplotlib.text import Text

from decentralized.visualization.drawing.fonts import find_texts


@contextmanager
def measure_once(figure: Figure) -> Iterator[None]:
    """Keep sizes of texts and places of ticks inside the block, in which nobody may change the figure."""
    with ExitStack() as undo:
        for text in find_texts(figure):
            _keep_size(text, undo)
        for axes in figure.axes:
            _keep_ticks(axes.xaxis, undo)
            _keep_ticks(axes.yaxis, undo)
        yield


def _keep_size(text: Text, undo: ExitStack) -> None:
    if not text.get_wrap():  # the lines of a wrapped text depend on its place
        _keep_last_result(text, "_get_layout", text.get_text, undo)


def _keep_ticks(axis: Axis, undo: ExitStack) -> None:
    def describe_room() -> Hashable:
        return tuple(axis.get_view_interval()), axis.axes.bbox.bounds

    def keep_sizes(ticks: list[Tick]) -> None:
        for tick in ticks:  # most ticks come into being during the layout
            _keep_size(tick.label1, undo)

    _keep_last_result(axis, "_update_ticks", describe_room, undo, keep_sizes)


def _keep_last_result(
    artist: Artist,
    name: str,
    describe_state: Callable[[], Hashable],
    undo: ExitStack,
    on_result: Callable[[Any], None] | None = None,
) -> None:
    """Let a method of an artist return its last result as long as ``describe_state`` returns the same."""
    if not hasattr(artist, name) or name in vars(artist):
        return
    compute = getattr(artist, name)
    last: dict[Hashable, Any] = {}

    def recall(*args: Any, **kwargs: Any) -> Any:
        state = describe_state()
        if state not in last:
            last.clear()
            last[state] = compute(*args, **kwargs)
            if on_result:
                on_result(last[state])
        return last[state]

    setattr(artist, name, recall)
    undo.callback(delattr, artist, name)
