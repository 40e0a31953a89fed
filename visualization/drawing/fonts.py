"""Users' texts (names of classes, runs and files) in figures: in any script, on one line, and never as a formula.

DejaVu Sans, which comes with matplotlib, has Latin, Greek, Cyrillic and Arabic letters. Other letters take another
installed font. Fonts are searched only for a letter that DejaVu Sans lacks, so ordinary figures do not wait for it.
"""

from __future__ import annotations

import functools
import re
import unicodedata
import zlib
from collections.abc import Iterator

import matplotlib
from matplotlib.artist import Artist
from matplotlib.axis import Axis
from matplotlib.figure import Figure
from matplotlib.font_manager import findfont, fontManager, get_font
from matplotlib.text import Text

LONGEST_NAME = 14  # letters of a class name that a tick has room for
DIGITS = 6  # that tell names apart whose letters no font has
DIRECTIONS = matplotlib.__version_info__ >= (3, 11)  # older ones draw from left to right alone, and isolates as boxes
PLACEHOLDERS = re.compile("last ?resort|adobe (blank|notdef)", re.IGNORECASE)  # fonts with a box for every letter


def plain(text: object, longest: int = LONGEST_NAME) -> str:
    """Return a user's text as matplotlib may draw it: on one line, never taken for a formula or for a label to hide.

    It has at most ``longest`` letters, of which Chinese, Japanese and Korean ones count twice. A letter that no
    installed font has becomes its code; where the codes are too long, a number tells such texts apart.
    """
    words = " ".join(str(text).split())
    letters = [letter for letter in words if unicodedata.category(letter) not in ("Cc", "Cf")] or list("(no name)")
    letters = ["\N{REPLACEMENT CHARACTER}" if "\ud800" <= letter <= "\udfff" else letter for letter in letters]
    drawn = [letter if find_family(letter) is not None else f"U+{ord(letter):X}" for letter in letters]
    if drawn != letters and sum(map(len, drawn)) > longest:
        visible = _number_text(drawn, words, longest)
    else:
        visible = _cut_middle("".join(drawn), longest)
    if DIRECTIONS and any(unicodedata.bidirectional(letter) in ("R", "AL") for letter in visible):
        visible = f"\N{FIRST STRONG ISOLATE}{visible}\N{POP DIRECTIONAL ISOLATE}"  # else it turns what stands around it
    is_hidden = visible.startswith("_")  # a legend leaves such labels out
    return " " * is_hidden + visible.replace("$", r"\$")


def _number_text(drawn: list[str], words: str, longest: int) -> str:
    """Return the first letters or codes that there is room for, and a number that is the same in every figure."""
    number = f"…{zlib.crc32(words.encode(errors='surrogatepass')) % 10**DIGITS:0{DIGITS}}"
    first = ""
    for letter in drawn:
        if len(first) + len(letter) + len(number) > longest:
            break
        first += letter
    return first + number


def _cut_middle(text: str, longest: int) -> str:
    """Return a text without its middle where it is too long: names often differ in their last letters."""
    if measure_text(text) <= longest:
        return text
    signs = _split_signs(text)
    end = _take_signs(signs[::-1], longest // 4)[::-1]
    start = _take_signs(signs, longest - 1 - longest // 4)
    return f"{''.join(start)}…{''.join(end)}"


def _split_signs(text: str) -> list[str]:
    """Return the letters of a text, each with the marks above, below and beside it."""
    signs: list[str] = []
    for letter in text:
        if signs and unicodedata.category(letter).startswith("M"):
            signs[-1] += letter
        else:
            signs.append(letter)
    return signs


def _take_signs(signs: list[str], room: int) -> list[str]:
    taken = []
    for sign in signs:
        room -= measure_text(sign)
        if room < 0:
            break
        taken.append(sign)
    return taken


def measure_text(text: str) -> int:
    """Return the width of a text in letters: those of East Asia are twice as wide, marks on letters take no room."""
    widths = (
        2 if unicodedata.east_asian_width(letter) in "WF" else unicodedata.category(letter) not in ("Mn", "Me", "Cf")
        for letter in text
    )
    return sum(map(int, widths))


# ---- fonts --------------------------------------------------------------------------------------


@functools.cache
def find_family(letter: str) -> str | None:
    """Return the family of a font that has a letter: DejaVu Sans if possible; None where no installed font has it."""
    if ord(letter) in _read_letters(findfont("DejaVu Sans")):
        return "DejaVu Sans"
    for family, path in _list_fonts().items():
        if ord(letter) in _read_letters(path) and _has_outline(path, letter):
            return family
    return None


@functools.cache
def _list_fonts() -> dict[str, str]:
    """Return the files of the installed fonts, a regular one for each family, those without serifs first."""
    fonts = sorted(fontManager.ttflist, key=lambda font: ("sans" not in font.name.lower(), font.name, str(font.fname)))
    return {
        font.name: str(font.fname)
        for font in fonts
        if font.style == "normal"
        and font.weight in (400, "normal", "regular", "book")
        and not getattr(font, "index", 0)  # further fonts of a file: the same letters in the shapes of another language
        and not PLACEHOLDERS.search(font.name)
    }


@functools.cache
def _read_letters(path: str) -> frozenset[int]:
    try:
        return frozenset(get_font(path).get_charmap())
    except (OSError, RuntimeError):  # a font that was removed, or a damaged one
        return frozenset()


def _has_outline(path: str, letter: str) -> bool:
    """Return whether matplotlib can draw a letter: fonts of coloured pictures have no outlines."""
    try:
        font = get_font(path)
        font.load_char(ord(letter))
        return len(font.get_path()[0]) > 0
    except RuntimeError:
        return False


def find_texts(artist: Artist) -> Iterator[Text]:
    """Find the texts that a figure has by now. ``findobj`` would first make the ticks of all axes, even hidden ones."""
    if isinstance(artist, Text):
        yield artist
    if isinstance(artist, Axis):
        children = [artist.label, artist.offsetText, *artist.majorTicks, *artist.minorTicks]
    else:
        children = artist.get_children()
    for child in children:
        yield from find_texts(child)


def add_fonts(figure: Figure) -> None:
    """Give each text of a figure the fonts that its letters need."""
    for text in find_texts(figure):
        if not text.get_text().isascii():
            families = dict.fromkeys(find_family(letter) for letter in text.get_text())
            if others := [family for family in families if family not in (None, "DejaVu Sans")]:
                text.set(fontfamily=["sans-serif", *others], fontweight="normal")  # few of these fonts have a bold one


def has_postscript_font(figure: Figure) -> bool:
    """Return whether a text needs a font with PostScript outlines, which a PDF file cannot hold as TrueType."""
    families = {family for text in figure.findobj(Text) for family in text.get_fontfamily()}
    return any(_is_postscript(path) for family, path in _list_fonts().items() if family in families)


@functools.cache
def _is_postscript(path: str) -> bool:
    with open(path, "rb") as file:
        head = file.read(16)
        if head[:4] == b"ttcf":  # several fonts in a file, the first at this place
            file.seek(int.from_bytes(head[12:16], "big"))
            head = file.read(4)
    return head[:4] == b"OTTO"
