"""Run job files. Each is a part of a larger computation, such as the training of one coalition of owners, or some
retrainings of an audit.

    python -m training.job JOB.json              one job, for example to debug it
    python -m training.job FOLDER                all jobs in a folder, one after another
    python -m training.job FOLDER --part 3/16    the fourth of sixteen equal parts, for a job array
    sbatch --array=0-15 --wrap 'python -m training.job FOLDER --part $SLURM_ARRAY_TASK_ID/16'

python -m valuation and main_pruned.py --audit write job files with --cluster recipes; run the same command again to
collect the results, a valuation with --resume.

Each result is written beside its job file, as NAME.result.json. Jobs with a result are skipped, so an array that was
cancelled or preempted can be started again. A job file is plain JSON and needs this project's code and the data of the
run, which are checked by a digest; if the data are elsewhere, edit dataset_path in the file. A job uses one thread.
"""

from __future__ import annotations

import argparse
import re
from collections.abc import Iterable
from pathlib import Path

from decentralized.utils.config.parser import Help, Parser
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import command, explain_interrupt, leave
from decentralized.utils.user_code import CODE, allow_all


@command
def main(argv: list[str]) -> None:
    """Run the job files that have no result."""
    parser = Parser(
        prog="python -m training.job", description=__doc__, formatter_class=Help, allow_abbrev=False,
        usage="%(prog)s JOB ... [--part K/N] [--quiet] [--code FILE.py:FUNCTION ...]",
    )  # fmt: skip
    parser.add_argument("recipes", nargs="+", metavar="JOB", help="job files, or folders of job files")
    parser.add_argument(
        "--part", metavar="K/N", help="divide the jobs into N parts and run only part K, with K from 0 to N - 1"
    )
    parser.add_argument("--quiet", action="store_true", help="show no progress bar")
    parser.add_argument("--code", nargs="+", default=[], metavar="FILE.py:FUNCTION", help=CODE)
    asked = parser.parse_args(argv)
    allow_all(asked.code)
    run(asked)


def run(asked: argparse.Namespace) -> None:
    """All recipes are read before the first is run, so that what is wrong with one is said at once."""
    part = part_of(asked.part)
    from decentralized.extras.clusters.job_files import read_recipe, result_path, result_there
    from decentralized.storage.run_files import write_json
    from decentralized.utils.process.progress import bar

    files = recipe_files(asked.recipes)[part]
    recipes = {path: read_recipe(path) for path in files}
    missing = [path for path, recipe in recipes.items() if not result_there(recipe, path)]
    alone, before, job = len(missing) == 1, None, None
    ticks = bar(len(files), "jobs", "job", asked.quiet or alone, len(files) - len(missing))
    with explain_interrupt("results are kept; run the same command to continue"), ticks:
        for path in missing:
            recipe = recipes[path]
            if not result_there(recipe, path):  # another process may have been faster
                try:
                    if before is None or not recipe.same_run(before):
                        job, before = recipe.job(asked.quiet or not alone), recipe
                    result = recipe.result(job)
                except UsageError as error:
                    raise UsageError(f"{path}: {error}") from error
                write_json(result_path(path), result)
            ticks.update(1)
    there = len(files) - len(missing)
    print(f"{len(missing)} done" + (f", {there} already done" if there else ""))


def part_of(text: str | None) -> slice:
    """Which recipes K/N are: K, K + N, K + 2 N, ..."""
    if text is None:
        return slice(None)
    found = re.fullmatch(r"([0-9]{1,6})/([0-9]{1,6})", text)
    if found is None or int(found[1]) >= int(found[2]):
        raise UsageError(f"--part {text}: use K/N with K from 0 to N - 1, as in --part 0/4.")
    return slice(int(found[1]), None, int(found[2]))


def recipe_files(names: Iterable[str]) -> list[Path]:
    """The files that are named and those in the folders that are named, each once; files of results are no recipes."""
    from decentralized.extras.clusters.job_files import RESULT, recipes_in
    from decentralized.utils.files import check_text

    files: dict[Path, None] = {}
    for name in names:
        check_text("JOB", name)
        path = Path(name)
        if not path.exists():
            raise UsageError(f"the job file {path} does not exist: check the path.")
        found = recipes_in(path) if path.is_dir() else [] if name.endswith(RESULT) else [path]
        if path.is_dir() and not found:
            raise UsageError(f"{path} contains no job files: create them by adding --cluster recipes to a command.")
        files |= dict.fromkeys(found)
    if not files:
        raise UsageError("only result files were given: give job files, or their folder.")
    return list(files)


if __name__ == "__main__":
    leave(main())
