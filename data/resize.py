"""Write smaller copies of all images in a folder to another folder, under the same names.

The shorter side becomes --side pixels, and the proportions stay. Images are never enlarged: an image that is small
enough is copied unchanged if it keeps its format. The others are stored as main.py would read them: upright, greyscale
or RGB, without transparency and metadata, with 8 bits per channel (scaled to the range of the whole folder if the
originals have more).

--format same keeps .jpg, .png, .bmp, .tif and .webp files; images in other formats become .png.
JPEG and WebP files have quality 95.

FOLDER/manifest.csv is copied with the new names and, if it has these columns, the new sha256, width and height. Other
files are not copied, so write the table first (python -m data.index). Damaged images are left out of the table and
listed at the end.

After an interruption the same command continues: finished images are skipped, unless their originals have changed.

examples:
  python -m data.resize IMAGES SMALL --side 256
  python -m data.resize NIH NIH-256 --side 256 --format jpg --workers 8
"""

from __future__ import annotations

import argparse
import hashlib
import io
import os
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from decentralized.data.core.file_search import displayable
from decentralized.extras.image_collections.folder_command import LeftOut, given_folder, in_threads, parser_of, run, say
from decentralized.utils.config.parser import Parser
from decentralized.utils.errors import UsageError
from decentralized.utils.files import HALF_WRITTEN, check_text
from decentralized.utils.process.command import command, leave
from decentralized.utils.process.progress import bar

if TYPE_CHECKING:
    from PIL import Image

    from decentralized.data.readers.image_files import Reading

FORMATS = {
    ".jpg": "JPEG", ".jpeg": "JPEG", ".png": "PNG", ".bmp": "BMP", ".tif": "TIFF", ".tiff": "TIFF", ".webp": "WEBP",
}  # fmt: skip
ASKED = {"png": ".png", "jpg": ".jpg"}  # --format, and the suffix that it gives
SAVED_WITH = {"JPEG": {"quality": 95}, "WEBP": {"quality": 95}, "TIFF": {"compression": "tiff_lzw"}}
DONE = ("images resized", "copied", "already there")
SETTINGS = ".resize.json"  # in OUT, hidden from readers of pictures: what made it


@dataclass(frozen=True)
class Stored:
    """What became of a picture (one of :data:`DONE`); and its file in OUT, where that was asked."""

    how: str
    sha256: str = ""
    width: int = 0
    height: int = 0


@command
def main(argv: list[str]) -> int:
    """Store the pictures, and return the exit code: 2 where the user has to change something."""
    return run(_parser(), resize, argv, "the same command continues with the images that are not finished")


def _parser() -> Parser:
    parser = parser_of("decentralized.data.resize", __doc__)
    parser.add_argument(
        "out", metavar="OUT", help="output folder. It must be new, or written by an earlier call of the same command"
    )
    parser.add_argument("--side", type=int, default=256, metavar="N", help="length of the shorter side in pixels [256]")
    parser.add_argument(
        "--format",
        choices=("same", *ASKED),
        default="same",
        help="file format of the resized images; same keeps each image's format where possible [same]",
    )
    return parser


def resize(arguments: argparse.Namespace) -> int:
    """From the arguments to the folder."""
    from decentralized.data.readers.image_files import Reading, common_ground, common_levels, find_pictures, say_levels
    from decentralized.utils.process.lock import locked

    if arguments.side < 1:
        raise UsageError(f"--side {arguments.side}: the side needs at least one pixel.")
    folder = given_folder(arguments.folder)
    out = _out(arguments.out, folder)
    table = _Table.of(folder)
    pictures, _ = find_pictures(folder)
    folders = map(os.path.realpath, set(map(os.path.dirname, pictures)))
    if any(Path(real).is_relative_to(os.path.realpath(out)) for real in folders):
        raise UsageError(f"a link in {folder} leads to {out}: use another output folder.")
    files = sorted({os.path.relpath(file, folder) for file in pictures} | table.present(folder))
    if not files:
        raise UsageError(f"{folder} contains no images.")
    targets = _targets(files, arguments.format)
    levels = common_levels([str(folder / file) for file in files])
    reading = Reading(ground=common_ground([str(folder / file) for file in files]), levels=levels)
    with locked(out, "choose another folder"):
        settings = {"folder": os.path.realpath(folder), "side": arguments.side, "format": arguments.format}
        _claim(out, settings | ({"levels": list(levels)} if levels else {}))
        left_out, stored = LeftOut(), {}
        _store(folder, out, targets, arguments, reading, left_out, stored, measured=table.named)
        if table.header:
            table.write(out, targets, stored, left_out)
    say([*([say_levels(*levels)] if levels else []), *left_out.lines()])
    if not stored:
        raise UsageError(f"none of the images in {folder} could be written.")
    count = Counter(one.how for one in stored.values())
    print(f"{displayable(str(out))}: {', '.join(f'{count[how]:,} {how}' for how in DONE if count[how])}")
    return 0


# ---- the two folders ---------------------------------------------------------------------------------------------


def _out(name: str, folder: Path) -> Path:
    """OUT. Raises UsageError where it is FOLDER, or one lies in the other: pictures would be found, or replaced, that
    this command has made."""
    check_text("the folder OUT", name)
    out = Path(os.path.abspath(os.path.expanduser(name)))
    real, source = (Path(os.path.realpath(path)) for path in (out, folder))
    if real == source or source in real.parents or real in source.parents:
        what = "is the folder of the images" if real == source else "is inside the folder of the images, or contains it"
        raise UsageError(f"{out} {what}: choose a folder outside it.")
    if os.path.lexists(out) and not out.is_dir():
        raise UsageError(f"{out} is not a folder: choose another.")
    return out


def _claim(out: Path, settings: dict[str, object]) -> None:
    """Bind the folder to the command; what a kill has left half written goes. Raises UsageError where the folder holds
    anything else than what this very command has made."""
    from decentralized.storage.run_files import read_json, write_json
    from decentralized.utils.process.lock import NAME

    if (out / SETTINGS).exists():
        then = read_json(out / SETTINGS)
        if other := [key for key, value in settings.items() if then.get(key) != value]:
            raise UsageError(
                f"{out} was written with other {' and '.join(other)} "
                f"({', '.join(str(then.get(k)) for k in other)}): choose another folder."
            )
    elif any(entry.name != NAME and not HALF_WRITTEN.fullmatch(entry.name) for entry in os.scandir(out)):
        raise UsageError(f"{out} contains files that this command did not write: choose a new folder.")
    else:
        write_json(out / SETTINGS, settings)
    for here, _, names in os.walk(out):
        for name in filter(HALF_WRITTEN.fullmatch, names):
            os.unlink(os.path.join(here, name))


def _targets(files: list[str], form: str) -> dict[str, str]:
    """The new name of each file. Raises UsageError where two would have the same."""
    targets, source_of = {}, {}
    for file in files:
        stem, suffix = os.path.splitext(file)
        kept = FORMATS.get(suffix.lower())
        if kept is None or (form != "same" and kept != FORMATS[ASKED[form]]):
            suffix = ASKED.get(form, ".png")
        targets[file] = stem + suffix
        if (other := source_of.setdefault(stem + suffix, file)) != file:
            raise UsageError(
                f"{displayable(other)} and {displayable(file)} would both be written to {displayable(stem + suffix)}: "
                + ("rename one." if form == "same" else "use --format same, or rename one.")
            )
    return targets


# ---- the pictures ------------------------------------------------------------------------------------------------


def _store(
    folder: Path, out: Path, targets: dict[str, str], arguments: argparse.Namespace, reading: Reading,
    left_out: LeftOut, stored: dict[str, Stored], measured: Callable[[str], bool],
) -> None:  # fmt: skip
    """Make what is not there, into ``stored``. ``measured``: whether a file's sha256 and size are wanted."""

    def work(file: str) -> Stored | str:
        return store(folder / file, out / targets[file], arguments.side, reading, measured(file))

    with bar(len(targets), f"resizing to {arguments.side} pixels", "image", arguments.quiet) as ticks:
        for file, one in zip(targets, in_threads(work, targets, arguments.workers), strict=True):
            ticks.update(1)
            if isinstance(one, str):
                left_out.add(one, file)
            else:
                stored[file] = one


def store(source: Path, target: Path, side: int, reading: Reading, measured: bool) -> Stored | str:
    """Store one picture, atomically; or say why not (then nothing stays there of an earlier version).

    A finished one has the time of its original. (Older ones than this command may take its place, from an archive say:
    so a later time says nothing.)
    """
    from decentralized.data.readers.image_files import read_picture
    from decentralized.utils.files import replaced

    try:
        written = os.stat(source)
        if target.is_file() and target.stat().st_mtime_ns in _times(written):
            return _measured("already there", target.read_bytes()) if measured else Stored("already there")
        picture = read_picture(str(source), 2 * side, reading)
    except (UsageError, FileNotFoundError):
        target.unlink(missing_ok=True)
        return "damaged, or too large to decode"
    form = FORMATS[target.suffix.lower()]
    if min(picture.size) <= side and picture.format == form and not (picture.deep or picture.transparent):
        content, how = picture.content, "copied"
    else:
        try:
            content, how = _encoded(_smaller(picture.image, picture.size, side), form), "images resized"
        except (OSError, ValueError, SystemError):  # PIL's words for a side that the format does not have
            target.unlink(missing_ok=True)
            return f"too long for {form}"
    with replaced(target) as temporary:
        temporary.write_bytes(content)
        os.utime(temporary, ns=(written.st_atime_ns, written.st_mtime_ns))
    return _measured(how, content) if measured else Stored(how)


def _times(written: os.stat_result) -> tuple[int, int]:
    """How a file system keeps a time: in nanoseconds, or in seconds."""
    return written.st_mtime_ns, written.st_mtime_ns // 10**9 * 10**9


def _smaller(image: Image.Image, size: tuple[int, int], side: int) -> Image.Image:
    """The picture with a shorter side of ``side`` pixels, or as it is. ``size``: of the file, which the pixels here may
    be fewer than."""
    from PIL import Image

    shorter = min(size)
    if shorter <= side:
        return image
    width, height = (side if n == shorter else max(side, round(n * side / shorter)) for n in size)
    return image.resize((width, height), Image.Resampling.BILINEAR)


def _encoded(image: Image.Image, form: str) -> bytes:
    image.info = {}  # what the original's file said of itself
    file = io.BytesIO()
    image.save(file, form, **SAVED_WITH.get(form, {}))
    return file.getvalue()


def _measured(how: str, content: bytes) -> Stored:
    """Of the file's own header: what is copied may lie on its side."""
    from decentralized.data.readers.image_files import upright_size

    return Stored(how, hashlib.sha256(content).hexdigest(), *upright_size(content))


# ---- the table ---------------------------------------------------------------------------------------------------


class _Table:
    """manifest.csv as it is, cell by cell; no header: there is none."""

    def __init__(self, header: list[str], rows: list[list[str]]) -> None:
        self.header, self.rows = header, rows
        self.column = header.index("file") if header else 0
        self.files = {self.file(row) for row in rows}
        self.measures = bool({"sha256", "width", "height"} & set(header))

    @classmethod
    def of(cls, folder: Path) -> _Table:
        """Read it. Raises UsageError where it is damaged, or names what lies elsewhere."""
        from decentralized.data.labelling.sample_list import MANIFEST
        from decentralized.extras.file_tables.manifest_table import checked_rows, manifest_of

        if not os.path.lexists(folder / MANIFEST):
            return cls([], [])
        table = manifest_of(folder / MANIFEST)
        checked_rows(table)
        return cls(list(table.cells.columns), table.cells.to_numpy(dtype=object).tolist())

    def file(self, row: list[str]) -> str:
        """The picture of a row."""
        return os.path.normpath(row[self.column])

    def named(self, file: str) -> bool:
        """Whether the picture's sha256 or size is in the table."""
        return self.measures and file in self.files

    def present(self, folder: Path) -> set[str]:
        """The pictures that it names and that are there, whatever their suffix."""
        return {file for file in self.files if os.path.isfile(folder / file)}

    def write(self, out: Path, targets: dict[str, str], stored: dict[str, Stored], left_out: LeftOut) -> None:
        """The table of what is stored."""
        from decentralized.data.labelling.sample_list import MANIFEST
        from decentralized.extras.file_tables.manifest_table import write_table

        rows = []
        for row in self.rows:
            file = self.file(row)
            if file not in targets:
                left_out.add("listed in manifest.csv, but not in the folder", file)
            if file not in stored:
                continue
            new = {"file": targets[file], **{key: getattr(stored[file], key) for key in ("sha256", "width", "height")}}
            rows.append([new.get(name, cell) for name, cell in zip(self.header, row, strict=True)])
        write_table(out / MANIFEST, rows, self.header)


if __name__ == "__main__":
    leave(main())
