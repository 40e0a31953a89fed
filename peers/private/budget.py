"""Keep an owner's privacy budget across runs, in the file NAME.budget beside its key.

The file lists every private run that has sent a sum, finished or not. It belongs to the key and not to the data,
because a digest of the data changes with every new row.

It also records the last sum that each run has drawn noise for. So a run folder that was restored from a backup is
refused before it sends a sum again with other noise.
"""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from filelock import FileLock

from decentralized.peers.private.accounting import add_epsilons, format_epsilon
from decentralized.peers.private.private_terms import LARGEST_EPSILON, SMALLEST_EPSILON
from decentralized.storage.checked_json import Count, Record, read_json
from decentralized.storage.formats import FORMAT, check_format
from decentralized.storage.run_files import write_json
from decentralized.utils.errors import DamagedFile, UsageError, show_text
from decentralized.utils.files import flush_folder
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.wording import count_noun

ROUNDING = 1e-6  # of an epsilon that was converted to mu and back
LARGEST_LIMIT = 1000.0
LARGEST_FIRST_RUN = 10.0  # of an owner who has set no limit; a larger epsilon protects little


@dataclass
class Expense:
    """Record one private run.

    team: the digest of its team file
    nonce: the owner's part of the run's name; a second run of the same team file has another
    sums: how many noisy sums the owner has released
    last_sum: the SHA-256 of the owner's part of the last of them
    """

    team: str
    nonce: str
    owners: list[str]
    epsilon: float
    sums: Count = 0
    last_sum: str = ""


@dataclass
class Budget:
    """Hold the limit on the epsilon of all runs together, and the runs. Without a limit, the first run sets it."""

    limit: float | None
    runs: list[Expense]

    @property
    def spent(self) -> float:
        """Return the epsilon of all runs together."""
        return add_epsilons(run.epsilon for run in self.runs)

    def find_run(self, run: Expense) -> Expense | None:
        """Return the entry of this run, if it has been charged."""
        return next((entry for entry in self.runs if (entry.team, entry.nonce) == (run.team, run.nonce)), None)

    def add_up_with(self, epsilon: float) -> float:
        """Return the epsilon of all runs and one more."""
        return add_epsilons([*(run.epsilon for run in self.runs), epsilon])

    def has_room_for(self, epsilon: float) -> bool:
        """Return whether one more run stays within the limit."""
        limit = LARGEST_FIRST_RUN if self.limit is None else self.limit
        return self.add_up_with(epsilon) <= limit + ROUNDING


class BudgetFile:
    """Read and change the budget of the key at ``key_path``."""

    def __init__(self, key_path: Path):
        self.key_path = key_path
        real_path = key_path.resolve() if key_path.is_symlink() else key_path
        self.path = real_path.with_suffix(".budget")

    def read(self) -> Budget:
        """Return the budget. Raise UsageError without its file: the key may have been copied or renamed without it."""
        if not self.path.exists():
            raise UsageError(
                f"{self.path} is missing, so it is not known what your private runs have spent: put the budget file "
                f"beside its key. If this key has never trained privately, begin a budget: {self._spell_limit()}"
            )
        return read_budget(self.path)

    def begin(self) -> None:
        """Write an empty budget, unless there is one."""
        with self._change(may_be_missing=True):
            pass

    def set_limit(self, limit: float) -> None:
        """Set the limit on the epsilon of all runs together."""
        if not 0 <= limit <= LARGEST_LIMIT:
            raise UsageError(f"--limit is {limit:g}: give an epsilon from 0 to {LARGEST_LIMIT:g}.")
        with self._change(may_be_missing=True) as budget:
            budget.limit = limit

    def carry_from(self, path: Path) -> None:
        """Add the runs of another budget file, and take its limit if this budget has none."""
        if not path.is_file() or path.suffix != ".budget":
            raise UsageError(f"--carry_from {path} is not a budget file: give the NAME.budget beside your old key.")
        old_budget = read_budget(path)
        with self._change(may_be_missing=True) as budget:
            for old_run in old_budget.runs:
                run = budget.find_run(old_run)
                if run is None:
                    budget.runs.append(old_run)
                elif old_run.sums > run.sums:
                    run.sums = old_run.sums
                    run.last_sum = old_run.last_sum
            if budget.limit is None:
                budget.limit = old_budget.limit

    def check_run(self, run: Expense, finished_sums: int) -> None:
        """Raise UsageError unless this run may begin or continue. ``finished_sums``: those in its journal."""
        with self._lock():  # which also shows that the folder can be written
            self._admit_run(self.read(), run, finished_sums)

    def record_sum(self, run: Expense, number: int, words: bytes) -> None:
        """Record that these words are about to be sent as the sum of this number, counted from 0.

        The first sum charges the whole run. Raise UsageError where other words were recorded for this sum."""
        digest = hashlib.sha256(words).hexdigest()
        with self._change() as budget:
            entry = self._admit_run(budget, run, number)
            if entry.sums == number + 1 and entry.last_sum != digest:
                raise self._refuse_restored_folder()
            entry.sums = number + 1
            entry.last_sum = digest

    def _admit_run(self, budget: Budget, run: Expense, finished_sums: int) -> Expense:
        """Return the entry of a run, which is added to the budget if the run is new."""
        entry = budget.find_run(run)
        if entry is not None:
            if entry.sums > finished_sums + 1:
                raise self._refuse_restored_folder()
            return entry
        if finished_sums:
            raise UsageError(
                f"{self.path} does not list this run, although it has spent budget: put the budget file that you "
                "trained with beside your key."
            )
        if not budget.has_room_for(run.epsilon):
            raise self._refuse_run(budget, run)
        if budget.limit is None:
            budget.limit = run.epsilon
        budget.runs.append(dataclasses.replace(run))
        return budget.runs[-1]

    def _refuse_run(self, budget: Budget, run: Expense) -> UsageError:
        """Return the error for a new run that exceeds the limit."""
        total = format_epsilon(budget.add_up_with(run.epsilon))
        if budget.limit is None:
            cause = f"an epsilon of {total} protects little, so you must allow it yourself"
        else:
            spent = format_epsilon(budget.spent)
            cause = f"this run would raise your epsilon from {spent} to {total}, above your limit of {budget.limit:g}"
        if any(entry.team == run.team for entry in budget.runs):
            return UsageError(
                "you have begun a run of this team file in another folder, and a second one would exceed your limit "
                f"of {budget.limit:g}: continue with the --results_dir and --run_name of the first."
            )
        return UsageError(f"{cause}. To allow the run: {self._spell_limit(total)}")

    def _spell_limit(self, limit: str = "EPSILON") -> str:
        return f"python -m decentralized peers budget {quote_word(self.key_path)} --limit {limit}"

    def _refuse_restored_folder(self) -> UsageError:
        return UsageError(
            f"the run's folder is older than {self.path} says, as after a restore from a backup, and a sum must not be "
            "sent twice with different noise: continue with the newest folder, or start a new run with a new team file."
        )

    @contextlib.contextmanager
    def _change(self, may_be_missing: bool = False) -> Iterator[Budget]:
        """Yield the budget, and write it to the disk if the block ends without an error."""
        with self._lock():
            budget = Budget(None, []) if may_be_missing and not self.path.exists() else self.read()
            yield budget
            write_json(self.path, {"format": FORMAT, **dataclasses.asdict(budget)})
            flush_folder(self.path.parent)

    @contextlib.contextmanager
    def _lock(self) -> Iterator[None]:
        """Let the owner's other runs wait."""
        try:
            with FileLock(self.path.with_name(f".{self.path.name}.lock")):
                yield
        except OSError as error:
            message = f"cannot write {self.path}: {error.strerror}. A private run must record its cost beside your key."
            raise UsageError(message) from None


def read_budget(path: Path) -> Budget:
    """Read a budget file. Raise UsageError where it is damaged: an empty budget would understate what was spent."""
    damaged = f"the budget file {path} is damaged: restore its newest copy, since it lists what your runs have spent."
    try:
        values = read_json(path)
        record = Record(path, values)
        check_format(path, {"format": record.get("format", Count)})
        budget = record.convert(Budget)
    except DamagedFile as error:
        raise UsageError(damaged) from error
    has_valid_runs = all(SMALLEST_EPSILON <= run.epsilon <= LARGEST_EPSILON for run in budget.runs)
    has_valid_limit = not budget.runs if budget.limit is None else 0 <= budget.limit <= LARGEST_LIMIT
    if not (has_valid_runs and has_valid_limit):
        raise UsageError(damaged)
    return budget


def describe_budget(budget: Budget) -> str:
    """Return what has been spent, and the limit."""
    limit = "no limit is set, so the first private run sets it to its own epsilon"
    if budget.limit is not None:
        limit = f"the limit is {budget.limit:g}"
    if not budget.runs:
        return f"nothing is spent; {limit}"
    return f"epsilon {format_epsilon(budget.spent)} is spent in {count_noun(len(budget.runs), 'run')}; {limit}"


def describe_next_run(budget: Budget, epsilon: float) -> str:
    """Return the total after one more run, and whether the limit allows it."""
    total = format_epsilon(budget.add_up_with(epsilon))
    if budget.has_room_for(epsilon):
        return f"with this run, the total epsilon will be {total}"
    return f"this run would raise the total epsilon to {total}, so it will be refused until the limit is raised"


def list_runs(budget: Budget) -> list[tuple[str, str, str]]:
    """Return the team, the owners and the epsilon of each run."""
    return [
        (f"team-{show_text(run.team[:8])}", show_text(", ".join(run.owners), 200), f"{run.epsilon:g}")
        for run in budget.runs
    ]
