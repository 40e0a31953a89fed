"""Somebody who was given exports: a program that cannot import the project, in a folder of its own."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests import ROOT

BEGINNING = """
import json, sys
import numpy as np
sys.modules["decentralized"] = None  # also where it is installed
for name in ("decentralized", "training", "networks"):
    try:
        __import__(name)
    except ImportError:
        continue
    raise SystemExit(f"{name} can be imported")
sys.path.append(".")
"""


def run_consumer(folder: Path, code: str) -> dict:
    """Run a program without the hub, and return its variable ``found``. It may import ``torchvision_shim``."""
    shutil.copy(ROOT / "utils" / "torchvision_shim.py", folder)
    program = f"{BEGINNING}{code}\njson.dump(found, open('found.json', 'w'))"
    environment = {**os.environ, "HF_HUB_OFFLINE": "1", "HF_HOME": str(folder / "cache"), "TQDM_DISABLE": "1"}
    words = [sys.executable, "-I", "-c", program]
    done = subprocess.run(words, cwd=folder, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return json.loads((folder / "found.json").read_text())
