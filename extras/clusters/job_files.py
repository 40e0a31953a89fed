"""Jobs as recipes: a piece of work on a run, in plain JSON, that any machine with this code and the run's data can do
alone; and its result, which says whose it is.

    {"kind": "coalitions", "run": DIGEST, "execution": {...}, "decisions": {}, "work": {"members": [[0, 2]]},
     "digest": OF ALL THIS, "config": {...}}
    {"recipe": ITS DIGEST, "value": [...], "digest": OF BOTH}

The configuration only says how to come to the run, and ``run`` (:mod:`training.core.run_identity`) whether one has: so
its paths may be edited where data lie elsewhere. A recipe is a file NAME.json, its result NAME.result.json beside it;
both have their names from the digest, so the same work has the same name whoever asks for it, and a result is found
again. The file of an older version has another name and digest, and its result names that digest.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, NoReturn

from decentralized.storage.formats import FORMAT, check_format
from decentralized.storage.run_files import write_json
from decentralized.storage.upgrade import is_older, upgrade_record
from decentralized.training.core.prepared_job import Execution, Job
from decentralized.training.core.run_identity import list_changed_settings
from decentralized.training.setup.build import build
from decentralized.training.storage.same_run import CannotGoOn, is_trained_alike
from decentralized.utils.args import Config
from decentralized.utils.config.fields import marked
from decentralized.utils.config.from_record import absolute, recorded_fields
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError, choose
from decentralized.utils.files import parse_json, read_bytes
from decentralized.utils.process.pending_results import ResultsMissing
from decentralized.utils.registry import JOBS, load
from decentralized.utils.user_code import allow_all

RESULT = ".result.json"
DIRECTIONS = marked(Config, "job")
KINDS = {"kind": str, "run": str, "execution": dict, "decisions": dict, "work": dict}


@dataclass(frozen=True)
class Recipe:
    """``kind``: one of ``JOBS``; ``work``: what that function takes, in JSON's own types; ``run``: the digest of the
    run; ``decisions``: those of its job; ``older_digest``: the digest in its file, if an older version wrote that."""

    kind: str
    run: str
    execution: Execution
    decisions: dict[str, list]
    work: dict[str, Any]
    config: Config
    older_digest: str | None = None

    @classmethod
    def of(cls, kind: str, job: Job, work: dict[str, Any]) -> Recipe:
        """Work on a run that is built here. One thread: recipes run side by side, and threads change no bits."""
        execution = dataclasses.replace(job.execution, threads=1)
        names = [f.name for f in dataclasses.fields(Config) if f.metadata["changes_results"]]
        config = Config(**{name: getattr(job.config, name) for name in (*names, *DIRECTIONS)})
        config = dataclasses.replace(config, **absolute(config))
        # An older run keeps its stored digest, but another machine comes to that of this version.
        parts = job.identity | {"settings": digest_json(list_changed_settings(config))}
        del parts["digest"]
        return cls(kind, digest_json(parts), execution, job.decisions, work, config)

    @cached_property
    def essence(self) -> dict[str, Any]:
        """All that the result depends on."""
        return {name: getattr(self, name) for name in KINDS} | {"execution": self.execution.to_json()}

    @cached_property
    def digest(self) -> str:
        """What the recipe is recognized by."""
        return digest_json(self.essence)

    @property
    def name(self) -> str:
        """Of its file."""
        return f"{self.kind}-{self.digest[:16]}.json"

    def to_json(self) -> dict[str, Any]:
        """What its file holds."""
        directions = {name: getattr(self.config, name) for name in DIRECTIONS}
        config = self.config.changing_results() | directions
        return {"format": FORMAT, **self.essence, "digest": self.digest, "config": config}

    def same_run(self, other: Recipe) -> bool:
        """Whether both can work on one :meth:`job`."""
        return all(getattr(self, name) == getattr(other, name) for name in ("run", "execution", "decisions", "config"))

    def job(self, quiet: bool = True) -> Job:
        """The run, built anew. Raises :class:`UsageError` where it comes out as another."""
        job = build(dataclasses.replace(self.config, quiet=quiet), self.execution)
        if job.identity["digest"] != self.run:
            raise UsageError(
                "the data, files or settings on this machine differ from those of the job: use the same code and data "
                "everywhere."
            )
        job.decisions.update(self.decisions)
        return job

    def result(self, job: Job) -> dict[str, Any]:
        """Do the work; what the file of its result holds."""
        value = load(JOBS, self.kind, "kind of job")(job, self.work)
        digest = self.older_digest or self.digest
        return {"recipe": digest, "value": value, "digest": digest_json([digest, value])}

    def value_of(self, text: str | bytes, source: str) -> Any:
        """The value of this recipe's result. Raises :class:`UsageError` where the text is damaged, or the result of
        another recipe; ``source`` says where it comes from."""
        try:
            record = parse_json(text)
            whole = record["digest"] == digest_json([record["recipe"], record["value"]])
        except (ValueError, KeyError, TypeError):
            whole = False
        if not whole:
            raise UsageError(f"{source} is not a result file, or it is damaged")
        if record["recipe"] != (self.older_digest or self.digest):
            raise UsageError(f"{source} is the result of a different job file")
        return record["value"]


def parse_recipe(text: str | bytes, source: str) -> Recipe:
    """The recipe in a text. Raises :class:`UsageError` where it is damaged or none; nothing in it is executed, and all
    values are checked as those of ``--config`` are."""
    try:
        record = parse_json(text)
        check_format(source, record)
        parts = {name: record[name] for name in KINDS}
        record = upgrade_record(record)  # the digest covers the stored parts
        fields, execution = dict(record["config"]), Execution(**record["execution"])
        whole = digest_json(parts) == record["digest"] and all(type(parts[k]) is kind for k, kind in KINDS.items())
    except UsageError:
        raise
    except json.JSONDecodeError as error:
        raise UsageError(f"{source} is not valid JSON: {error} (a backslash is written twice there)") from error
    except (ValueError, KeyError, TypeError, AttributeError):
        whole = False
    if not whole:
        raise UsageError(f"{source} is not a job file, or it is damaged: write it again with the original command.")
    if not is_trained_alike(record):
        raise CannotGoOn(
            f"{source} is of an older version, and this version may train differently: write the job files again with "
            "the original command, or run them with the version that wrote them."
        )
    older_digest = record["digest"] if is_older(record) else None
    fields = recorded_fields(source, {"config": fields, "execution": {}}, Config)
    try:
        choose(JOBS, parts["kind"], "kind of job")
        return Recipe(**parts | {"execution": execution}, config=Config(**fields), older_digest=older_digest)
    except UsageError as error:
        raise UsageError(f"{source}: {error}") from error


def read_recipe(path: Path) -> Recipe:
    """The recipe in a file; :class:`UsageError` as of :func:`parse_recipe`."""
    return parse_recipe(read_bytes(path, "recipe"), str(path))


def done(text: str, code: Sequence[str] = ()) -> str:
    """A result's text from a recipe's: what another process is sent and sends back.

    ``code``: the user's functions that the sending command has allowed. A recipe itself allows none."""
    allow_all(code)
    recipe = parse_recipe(text, "the job file")
    return json.dumps(recipe.result(recipe.job()), allow_nan=False)


# ---- a folder of recipes -----------------------------------------------------------------------------------


def result_path(path: Path) -> Path:
    """Where the result of the recipe in a file goes."""
    return path.with_name(path.stem + RESULT)


def recipes_in(folder: Path) -> list[Path]:
    """The files of its recipes, in order."""
    return sorted(path for path in folder.glob("*.json") if not path.name.endswith(RESULT))


def result_there(recipe: Recipe, path: Path) -> list[Any]:
    """[value] of the recipe in a file where its result is there, else []. Raises :class:`UsageError` where what is
    there is damaged or the result of another recipe."""
    result = result_path(path)
    if not result.exists():
        return []
    try:
        return [recipe.value_of(read_bytes(result, "result"), str(result))]
    except UsageError as error:
        raise UsageError(f"{error}: delete it, then run the same command to continue.") from error


def find_older_results(recipes: Sequence[Recipe], folder: Path) -> dict[str, tuple[Recipe, Path]]:
    """Return the finished job files of an older version that this one may use, by this version's digest."""
    names = {recipe.name for recipe in recipes}
    finished = {}
    for path in recipes_in(folder):
        if path.name not in names and result_path(path).exists():
            with contextlib.suppress(UsageError):  # its work is done again
                recipe = read_recipe(path)
                if recipe.older_digest:
                    finished[recipe.digest] = recipe, path
    return finished


def hand_out(recipes: Sequence[Recipe], folder: Path) -> NoReturn:
    """Write recipes for others to run, and say so by :class:`ResultsMissing`. The folder then holds these, and those
    that are done; one that nobody needs any more goes."""
    wanted = {recipe.name: recipe for recipe in recipes}
    for path in recipes_in(folder):
        if path.name not in wanted and not result_path(path).exists():
            path.unlink()
    for name, recipe in wanted.items():
        if not _holds(folder / name, recipe):
            write_json(folder / name, recipe.to_json())
    raise ResultsMissing({folder: (len(wanted), len(recipes_in(folder)))})


def _holds(path: Path, recipe: Recipe) -> bool:
    """Whether the recipe is in the file already (with paths that somebody edited, perhaps)."""
    try:
        return path.exists() and read_recipe(path).digest == recipe.digest
    except UsageError:
        return False
