"""Copy the teams that released versions have stored: those in tests/released/, and two of format 18 beside this file.

tests/released/interrupted_team.py and masked_teams.py have written these two.
"""

import shutil
import tarfile
from pathlib import Path

from tests import ROOT

RELEASED = ROOT / "tests" / "released"
OF_FORMAT_18 = Path(__file__).with_name("teams_of_9291de0.tar.xz")


def copy_team(name, parent):
    """Return a copy of a team's folder, which is named like '88569aa/masked'. Its keys become private again."""
    commit, kind = name.split("/")
    if commit == "9291de0":
        with tarfile.open(OF_FORMAT_18) as archive:
            archive.extractall(parent, [one for one in archive if one.name.startswith(f"{kind}/")], filter="data")
    else:
        shutil.copytree(RELEASED / name, parent / kind)
    for key in (parent / kind).glob("keys/*.key"):
        key.chmod(0o600)
    return parent / kind
