"""Keep the runs of each released commit as one archive. The tests unpack them beside it, where git ignores them.

    python tests/released/archives.py COMMIT     packs tests/released/COMMIT/
"""

import hashlib
import shutil
import sys
import tarfile
from pathlib import Path

from filelock import FileLock

HOME = Path(__file__).parent
STAMP = ".unpacked"  # holds the digest of the archive that a folder came from


def unpack_archives():
    """Unpack each archive that is new or has changed. The records name their data by these paths."""
    with FileLock(HOME / ".lock"):  # two lanes of CI may start at once
        for path in sorted(HOME.glob("*.tar.xz")):
            folder = HOME / path.name.removesuffix(".tar.xz")
            digest = hashlib.sha256(path.read_bytes()).hexdigest()
            if (folder / STAMP).is_file() and (folder / STAMP).read_text() == digest:
                continue
            shutil.rmtree(folder, ignore_errors=True)
            with tarfile.open(path) as archive:
                for member in archive:
                    (folder / member.name).parent.mkdir(parents=True, exist_ok=True)
                    (folder / member.name).write_bytes(archive.extractfile(member).read())
            (folder / STAMP).write_text(digest)


def pack_folder(folder):
    """Write the files of a folder as an archive, without their owners and times."""
    with tarfile.open(f"{folder}.tar.xz", "w:xz") as archive:
        for path in sorted(folder.rglob("*")):
            if path.is_file() and path.name != STAMP:
                member = tarfile.TarInfo(path.relative_to(folder).as_posix())
                member.size = path.stat().st_size
                with path.open("rb") as file:
                    archive.addfile(member, file)


if __name__ == "__main__":
    for commit in sys.argv[1:]:
        pack_folder(HOME / commit)
