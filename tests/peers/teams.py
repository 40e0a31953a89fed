"""Small teams for tests: their data, and their owners as threads of this process."""

import contextlib
import dataclasses
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pandas as pd
from PIL import Image

from decentralized.peers.exchange.pools import Disagreement, TeamRefusal
from decentralized.peers.links.owner_keys import make_key, read_key
from decentralized.peers.owner_run import Choices, join_team
from decentralized.peers.simulation import simulate_team
from decentralized.peers.team_file import make_team, read_team
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.score_files import read_scores
from decentralized.utils.args import Config
from decentralized.utils.config.parser import read_flags
from decentralized.utils.process.command import restore_settings
from tests.peers.memory_links import Aborted, make_memory_links

NAMES = ("bonn", "graz", "lyon", "oslo", "riga")
FOUND_BY_ALL = (Disagreement, TeamRefusal)
QUIET = {"quiet": True, "plots": False, "compare_alone": False, "threads": 1}


def make_patients(k, rows=None):
    """Return the table of owner k: its size, its ages and its share of sick patients are its own."""
    rng, rows = np.random.default_rng(k), rows or 45 + 15 * k
    age, pain = rng.normal(50 + 3 * k, 9, rows).round(1), rng.choice(["none at all", "mild", "severe"], rows)
    risk = (age - 55) / 9 + (pain == "severe") + rng.normal(0, 0.5, rows)
    return pd.DataFrame(
        {
            "age": age,
            "pain": pain,
            "pulse": rng.normal(70, 8, rows).round(2),
            "label": np.where(risk > 0, "sick", "well"),
        }
    )


def write_images(folder, classes, count=12, size=8, seed=0, is_coloured=False):
    """Write images whose brightest row tells their class."""
    rng = np.random.default_rng(seed)
    for name in classes:
        (folder / name).mkdir(parents=True)
        for i in range(count):
            pixels = rng.integers(0, 100, (size, size, 3) if is_coloured else (size, size))
            pixels[ord(name[0]) % size] += 150
            Image.fromarray(pixels.astype("uint8")).save(folder / name / f"{i}.png")
    return folder


class Turns:
    """Let one owner compute at a time, as PyTorch's seeds need, and call a test's ``watch`` around each exchange."""

    def __init__(self, links, lock, watch):
        self.links, self.lock, self.watch, self.largest = links, lock, watch, 0
        self.sent_bytes = self.received_bytes = 0

    def exchange(self, place, messages, senders, limit, may_skip=False):
        messages, senders = dict(messages), list(senders)
        self.watch("before", place, messages, senders)
        self.sent_bytes += sum(map(len, messages.values()))
        self.lock.release()
        try:
            received = self.links.exchange(place, messages, senders, limit, may_skip)
        finally:
            self.lock.acquire()
        self.watch("received", place, received, senders)
        return received

    def advance(self, position):
        self.watch("written", position._replace(index=position.index - 1), {}, [])
        self.links.advance(position)

    def close(self, linger=False):
        pass


class Killed(BaseException):
    """Stand for kill -9."""


class SmallTeam:
    """Make keys and a team file in a folder, for owners with these tables or folders."""

    own_flags = {}  # of single owners, by their number

    def __init__(self, folder, data, flags="", **terms):
        self.folder, self.names = Path(folder), NAMES[: len(data)]
        self.keys = [
            make_key(name, None if k else "127.0.0.1:7400", self.folder / "keys") for k, name in enumerate(self.names)
        ]
        self.paths = [self.write(k, one) if isinstance(one, pd.DataFrame) else one for k, one in enumerate(data)]
        flags += " --dataset_name table" * all(isinstance(one, pd.DataFrame) for one in data)  # saves a reading
        given = read_flags(Config, flags.split(), "")
        self.team = make_team(self.folder / "team.json", [key.card for key in self.keys], given, **terms)
        self.runs = [RunFolder(self.folder / "results" / name) for name in self.names]
        self.links = make_memory_links(len(data))

    @classmethod
    def open_stored(cls, folder, team_file, names, run_prefix=""):
        """Return a team whose keys, tables and runs an earlier version has stored in a folder."""
        for key in folder.glob("keys/*.key"):
            key.chmod(0o600)
        stored = cls.__new__(cls)
        stored.team = read_team(folder / team_file)
        stored.names = names
        stored.keys = [read_key(folder / "keys" / f"{name}.key") for name in names]
        stored.paths = [folder / f"{name}.csv" for name in names]
        stored.runs = [RunFolder(folder / f"{run_prefix}{name}") for name in names]
        stored.links = make_memory_links(len(names))
        return stored

    def write(self, k, table):
        """Write the table of an owner, and return its path."""
        table.to_csv(path := self.folder / f"{NAMES[k]}.csv", index=False)
        return path

    def run(self, *commands, watch=None, owners=None, **choices):
        """Run methods of OwnerRun, or functions of it, at each owner, which starts again when it is killed. Return each
        OwnerRun, or its error. ``watch(k, moment, place, messages, senders)`` may change messages, or raise Killed."""
        lock = threading.Lock()
        chosen = Choices(**{**choices, "flags": QUIET | choices.get("flags", {})})

        def run_owner(k):
            def open_links(cards, key, team, folder, position, **_):
                self.links[k].advance(position)
                return Turns(self.links[k], lock, lambda *seen: watch and watch(k, *seen))

            own = dataclasses.replace(chosen, dataset_path=str(self.paths[k]))
            own = dataclasses.replace(own, flags=own.flags | self.own_flags.get(k, {}))
            while True:
                with lock, contextlib.suppress(Killed):
                    try:
                        with join_team(self.team, self.keys[k], self.runs[k].path, own, open_links) as owner:
                            for command in commands:
                                command(owner) if callable(command) else getattr(owner, command)()
                        return owner
                    except Exception as error:
                        if not isinstance(error, FOUND_BY_ALL):
                            self.links[k].abort()
                        return error

        owners = range(len(self.names)) if owners is None else owners
        with restore_settings(), ThreadPoolExecutor(len(owners)) as threads:
            found = list(threads.map(run_owner, owners))
        if any(isinstance(one, Exception) and not isinstance(one, FOUND_BY_ALL) for one in found):
            self.links = make_memory_links(len(self.names))
        return found

    def finish(self, *commands, **options):
        """Run as :meth:`run` does, and raise the first error."""
        found = self.run(*commands, **options)
        for one in sorted(found, key=lambda one: isinstance(one, Aborted)):
            if isinstance(one, Exception):
                raise one
        return found

    def simulate(self, code=()):
        """Return the simulation of the same run."""
        with restore_settings():
            return simulate_team(self.team, list(map(str, self.paths)), Choices(code=code, flags=QUIET))

    def read_scores(self, owners=None):
        """Return the scores of the owners' training samples, one owner after the other."""
        runs = self.runs if owners is None else [self.runs[k] for k in owners]
        return np.concatenate([read_scores(run.locate_scores("cascade"))["scores"] for run in runs])

    def read_models(self):
        """Return the different model files of the owners."""
        return {run.stage1.model_path.read_bytes() for run in self.runs if run.stage1.is_finished}

    def begin_anew(self):
        """Delete all runs."""
        shutil.rmtree(self.folder / "results")
        self.links = make_memory_links(len(self.names))
