"""Small private teams for tests, with their owners as threads of this process."""

import contextlib
import dataclasses
import shutil
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

from decentralized.peers.owner_run import Choices
from decentralized.peers.private.budget import BudgetFile
from decentralized.peers.private_run import run_private_owner
from decentralized.utils.process.command import restore_settings
from tests.peers.memory_links import Aborted, make_memory_links
from tests.peers.teams import QUIET, Killed, SmallTeam, Turns, make_patients

CODEBOOK = """column,kind,low,high,values
patient,group,,,
age,number,18,100,
pain,category,,,none at all|mild|severe
pulse,number,30,200,
label,classes,,,sick|well
"""
OWNER = threading.local()  # its number is that of the thread's owner


def make_visits(k, rows=60):
    """Return the table of owner k, in which each patient has three rows."""
    return make_patients(k, rows).assign(patient=[f"p{row // 3}" for row in range(rows)])


def make_table_team(folder, tables=None, codebook=CODEBOOK, epsilon=3):
    """Return a private team of three owners with tables."""
    (folder / "codebook.csv").write_text(codebook)
    tables = [make_visits(k) for k in range(3)] if tables is None else tables
    return PrivateTeam(folder, tables, f"--columns {folder / 'codebook.csv'}", epsilon=epsilon)


class PrivateTeam(SmallTeam):
    """Run private owners. ``sent``: for each owner, place and receiver, all different messages that were sent."""

    def __init__(self, *arguments, **terms):
        super().__init__(*arguments, **terms)
        self.budgets = [BudgetFile(self.folder / "keys" / f"{name}.key") for name in self.names]
        for budget in self.budgets:
            budget.begin()
        self.sent = defaultdict(set)

    def run(self, watch=None, owners=None, is_trained=True, flags=None):
        """Run each owner, who starts again when it is killed. Return each one's outcome, or its error."""
        lock = threading.Lock()

        def run_owner(k):
            def record(moment, place, messages, senders):
                if moment == "before":
                    for receiver, message in messages.items():
                        self.sent[k, place, receiver].add(message)
                if watch:
                    watch(k, moment, place)

            def open_links(cards, key, team, folder, position, **_):
                return Turns(self.links[k], lock, record)

            OWNER.number = k
            choices = Choices(dataset_path=str(self.paths[k]), flags=QUIET | {"personal": False} | (flags or {}))
            arguments = self.team, self.keys[k], self.budgets[k], self.runs[k].path, choices, is_trained, open_links
            while True:
                with lock, contextlib.suppress(Killed):
                    try:
                        return run_private_owner(*arguments)
                    except Exception as error:
                        self.links[k].abort()
                        return error

        owners = range(len(self.names)) if owners is None else owners
        with restore_settings(), ThreadPoolExecutor(len(owners)) as threads:
            results = list(threads.map(run_owner, owners))
        if any(isinstance(result, Exception) for result in results):
            self.links = make_memory_links(len(self.names))
        return results

    def finish(self, **options):
        """Run as :meth:`run` does, and raise the first error."""
        results = self.run(**options)
        for result in sorted(results, key=lambda result: isinstance(result, Aborted)):
            if isinstance(result, Exception):
                raise result
        return results

    def read_models(self):
        """Return the different model files of the owners."""
        return {run.stage1.model_path.read_bytes() for run in self.runs}

    def forget_run(self):
        """Delete the runs, the budgets and the record of the messages."""
        self.begin_anew()
        self.sent = defaultdict(set)
        for budget in self.budgets:
            budget.path.unlink()
            budget.begin()

    def make_next_run(self):
        """Give the same owners a new team file."""
        shutil.rmtree(self.folder / "results")
        terms = dataclasses.replace(self.team.terms, id=f"{self.team.terms.id}0")
        self.team = dataclasses.replace(self.team, terms=terms)
        self.links = make_memory_links(len(self.names))
        self.sent = defaultdict(set)
