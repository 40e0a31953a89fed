"""Keep what a figure's caption says outside the picture, since a paper sets its own captions.

The caption is the label of the figure. It is saved in a text file beside the picture, where reports find it.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from matplotlib.figure import Figure

from decentralized.storage.run_files import write_atomically


def add_caption(figure: Figure, notes: Sequence[str], is_first: bool = False) -> Figure:
    """Add each note as a sentence to the caption of a figure, and return the figure."""
    sentences = [f"{note[0].upper()}{note[1:]}." for note in dict.fromkeys(notes) if note]
    earlier = [str(figure.get_label())] if figure.get_label() else []
    figure.set_label(" ".join([*sentences, *earlier] if is_first else [*earlier, *sentences]))
    return figure


def locate_caption(picture: Path) -> Path:
    """Return the file with the caption of a picture."""
    return picture.with_name(f"{picture.name}.caption.txt")


def save_caption(figure: Figure, picture: Path) -> None:
    """Write the caption beside a picture. Without one, remove that of a figure which the picture replaces."""
    if caption := figure.get_label():
        write_atomically(locate_caption(picture), lambda file: file.write(f"{caption}\n".encode(errors="replace")))
    else:
        locate_caption(picture).unlink(missing_ok=True)
