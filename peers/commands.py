"""Run the commands of ``python -m peers``, and print their results. ``key`` and ``team`` load no PyTorch."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import sys
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

from decentralized.extras.hub.hub_files import stay_offline
from decentralized.peers.cleaning import clean_folder
from decentralized.peers.links.owner_keys import Key, make_key, read_card, read_key
from decentralized.peers.owner_folder import OTHER_USERS, keep_warnings
from decentralized.peers.owner_state import read_folder_owner
from decentralized.peers.team_file import Team, describe_team, list_files, make_next_team, make_team, read_team
from decentralized.peers.upgrade import check_team_goes_on, list_simulation_notes
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.args import Config
from decentralized.utils.config.fields import check_run_name
from decentralized.utils.errors import UsageError, show_text
from decentralized.utils.files import make_flushed_folder
from decentralized.utils.process.command import explain_interrupt
from decentralized.utils.process.progress import say
from decentralized.utils.process.shell_words import join_words, quote_word
from decentralized.utils.registry import spell_names
from decentralized.utils.user_code import allow, is_own

if TYPE_CHECKING:
    from decentralized.peers.owner_run import Choices, OwnerRun
    from decentralized.peers.private_run import Outcome
    from decentralized.visualization.reading.sample_scores import Row

KEYS = Path("keys")
AGAIN = "nothing is lost: the same command continues"
BY_JUDGE = "--wrong_labels relabel --check_with hf:facebook/dinov2-small --stage2_from stage1"
SHOWN = 5  # samples with the lowest scores
SHOWN_LETTERS = 80  # of their texts


def write_key(asked: Namespace) -> None:
    """Make an owner's key and card."""
    from decentralized.peers.private.budget import BudgetFile

    path = asked.out / asked.name
    key_path = asked.out / f"{asked.name}.key"
    is_new = not os.path.lexists(key_path)
    key = make_key(asked.name, asked.address, asked.out)
    if is_new:  # so a key without a budget file has been parted from it
        BudgetFile(key_path).begin()
    print(f"{path}.key is your private key, and stays on this machine")
    reached = f"the others reach you at {key.card.address}" if key.card.address else "you only connect outwards"
    print(f"{path}.card has your public key: send it to the owner who makes the team file ({reached})")


def write_team(asked: Namespace) -> None:
    """Make the team file."""
    given = select_team_flags(asked)
    check_new_file(asked.out)
    cards = [read_card(find_card(path)) for path in asked.cards]
    say_new_team(make_team(asked.out, cards, given, **select_terms(asked)))


def write_next_team(asked: Namespace) -> None:
    """Make the team file for the run that follows an earlier one."""
    old = read_team(asked.team)
    path = asked.out or name_next_file(asked.team)
    check_new_file(path)
    cards = [read_card(find_card(card_path)) for card_path in asked.cards]
    given = select_team_flags(asked)
    say_new_team(make_next_team(path, old, cards, asked.without, given, **select_terms(asked)))
    old_certificates = {card.name: card.certificate for card in old.cards}
    for card in cards:
        if old.terms.privacy and old_certificates.get(card.name, card.certificate) != card.certificate:
            print(f"{card.name} has a new key, and must carry its privacy budget over: see 'budget --carry_from'")
    if old.terms.privacy is None:
        print("each owner then trains with it, on its old and new data together, in the folder where it trained before")
    else:
        print("another private run costs privacy budget, so each owner may first have to raise its 'budget --limit'")


def select_terms(asked: Namespace) -> dict[str, Any]:
    """Return the terms of a team file that are not flags of main.py."""
    return {
        "classes": asked.classes,
        "skip_after": asked.skip_after,
        "has_scores": not asked.no_scores,
        "secure_aggregation": asked.secure_aggregation,
        "epsilon": asked.epsilon,
    }


def write_codebook(asked: Namespace) -> None:
    """Draft the codebook of a private team."""
    from decentralized.peers.private.codebook_draft import draft_codebook

    columns = asked.label_column, asked.group_column, asked.ignore_columns, asked.category_columns
    print("\n".join(draft_codebook(asked.table, asked.out, *columns)))


def manage_budget(asked: Namespace) -> None:
    """Change an owner's privacy budget as the flags say, and print it."""
    from decentralized.peers.private.budget import BudgetFile, describe_budget, list_runs

    read_key(asked.key)  # refuses any other file
    budget_file = BudgetFile(asked.key)
    if asked.carry_from is not None:
        budget_file.carry_from(asked.carry_from)
    if asked.limit is not None:
        budget_file.set_limit(asked.limit)
    budget = budget_file.read()
    print(f"{budget_file.path}: {describe_budget(budget)}")
    for team, owners, epsilon in list_runs(budget):
        print(f"  {team}: epsilon {epsilon}, owners {owners}")


def name_next_file(path: Path) -> Path:
    """Return team-2.json for team.json, and team-3.json for team-2.json."""
    stem, _, number = path.stem.rpartition("-")
    return path.with_stem(f"{stem}-{int(number) + 1}" if stem and number.isdecimal() else f"{path.stem}-2")


def select_team_flags(asked: Namespace) -> dict[str, Any]:
    """Return the flags of main.py for a team file, and allow the code that they name."""
    given = spell_names(select_main_flags(asked))
    for value in filter(is_own, given.values()):
        allow(value)
    return given


def check_new_file(path: Path) -> None:
    """Raise UsageError where a team file would replace another."""
    if path.exists():
        raise UsageError(f"{path} exists, and its run cannot continue without it: choose --out, or delete it.")


def say_new_team(team: Team) -> None:
    """Print a new team, and what its maker sends to the owners."""
    files = [
        str(value).rpartition(":")[0] if is_own(value) else value for value in list_files(team.terms.config).values()
    ]
    print("\n".join(describe_team(team)))
    print(f"send {', '.join([str(team.path), *dict.fromkeys(files)])} to all owners")


def check_owner(asked: Namespace) -> None:
    """Read, greet and agree."""
    if not asked.offline:
        check_run_goes_on(asked)
    team, choices = open_team(asked)
    if team.terms.privacy is not None:
        check_private_owner(team, choices, asked)
        return
    from decentralized.extras.tables.described_columns import say_columns
    from decentralized.peers import disclosure
    from decentralized.peers.agreement.common_columns import check_no_persons, list_headings
    from decentralized.peers.owner_run import read_owner

    if asked.offline:
        name = find_returning_owner(team, asked)
        with stay_offline():
            config, own = read_owner(team, choices, name, find_folder(team, name, asked) if name else None)
        say("\n".join(disclosure.describe_reading(config, own) + disclosure.describe_leaving(config, own, team)))
        if own.table is not None:
            check_no_persons(own.table.columns, {0: list_headings(own.table)})
        return
    key = find_key(team, asked.key, asked.listen)
    with join_privately(team, key, find_folder(team, key.name, asked), choices) as owner:
        owner.say_agreement()
        say_columns(owner.job)
        print(f"all owners agree, and nothing was trained; next: {spell_command('train', asked)}")


def check_private_owner(team: Team, choices: Choices, asked: Namespace) -> None:
    """Greet the owners of a private team, or write the page for a data-protection officer and read the data."""
    from decentralized.peers import private_run
    from decentralized.peers.officer_page import describe_guarantee, write_officer_page
    from decentralized.peers.private.budget import BudgetFile, describe_budget, describe_next_run

    if not asked.offline:
        join_private_team(team, choices, asked, is_trained=False)
        print(f"all owners agree, and no budget was spent; next: {spell_command('train', asked)}")
        return
    say(f"privacy   {describe_guarantee(team)}")
    owner = None
    budget = None
    try:
        key_path, key = locate_key(team, asked.key, asked.listen)
    except UsageError as error:
        say(f"your budget is not known: {error}")
    else:
        owner = key.name
        budget = BudgetFile(key_path).read()
        say(f"budget    {describe_budget(budget)}")
        if all(run.team != team.digest for run in budget.runs):
            say(f"          {describe_next_run(budget, private_run.get_privacy(team).epsilon)}")
    if choices.dataset_path is not None:
        with stay_offline():
            config, form = private_run.configure_private_owner(team, choices)
            samples = private_run.read_samples(team, config, form, choices.dataset_path, secret=b"")
        say("\n".join(private_run.describe_samples(samples, choices.dataset_path, has_coins=False)))
    folder = find_folder(team, owner or "owner", asked)
    page_path = write_officer_page(team, owner, budget, folder.with_name(f"{folder.name}-privacy.html"))
    print(f"page for your data-protection officer: {page_path}")


def train_private_owner(team: Team, choices: Choices, asked: Namespace) -> None:
    """Train with the owners of a private team, and print the result."""
    from decentralized.peers.learning.own_results import digest_model
    from decentralized.peers.page import describe_noisy_accuracy, describe_result

    run, outcome = join_private_team(team, choices, asked, is_trained=True)
    assert outcome is not None
    if run.stage1.is_finished:
        with keep_files_private():
            print("\n".join([*describe_result(run)[0], publish_report(run, outcome.job.config)]))
        return
    print("you have too few samples for a result of your own, a personal model or a label check")
    print(describe_noisy_accuracy(outcome.test.accuracy, round(outcome.test.persons), outcome.test.deviation))
    print(f"model {digest_model(run.stage1)}: {run.stage1.model_path}")


def join_private_team(
    team: Team, choices: Choices, asked: Namespace, is_trained: bool
) -> tuple[RunFolder, Outcome | None]:
    """Take part in a private run, and return the owner's folder and the team's outcome."""
    from decentralized.peers.private.budget import BudgetFile
    from decentralized.peers.private_run import run_private_owner

    key_path, key = locate_key(team, asked.key, asked.listen)
    folder = find_folder(team, key.name, asked)
    make_results_folder(folder)
    with keep_files_private(), explain_interrupt(AGAIN), keep_warnings(folder):
        return RunFolder(folder), run_private_owner(team, key, BudgetFile(key_path), folder, choices, is_trained)


def find_returning_owner(team: Team, asked: Namespace) -> str:
    """Return whose previous run an offline check looks for; '' in a team's first run, and without a key."""
    if team.terms.previous is None:
        return ""
    try:
        return find_key(team, asked.key, asked.listen).name
    except UsageError as error:
        say(f"your previous run is not looked for, so 'train' may hold out other samples: {error}")
        return ""


def train_owner(asked: Namespace) -> None:
    """Train with the others, and print the result."""
    check_run_goes_on(asked)
    team, choices = open_team(asked)
    if team.terms.privacy is not None:
        train_private_owner(team, choices, asked)
        return
    key = find_key(team, asked.key, asked.listen)
    from decentralized.peers.owner_pruning import may_use_judge
    from decentralized.peers.page import describe_result

    with join_privately(team, key, find_folder(team, key.name, asked), choices) as owner:
        owner.train()
        lines, absences = describe_result(owner.run)
        if owner.is_scored:
            lines.append(f"for the scores of your samples, all owners run: {spell_command('score', asked)}")
        if may_use_judge(owner):
            command = f"{spell_command('prune', asked)} {BY_JUDGE}"
            lines.append(f"to let a judge correct the labels, all owners run: {command}")
        print("\n".join([*lines, publish_report(owner.run, owner.job.config), *absences]), flush=True)


def find_run_to_score(team: Team, asked: Namespace, needs_scores: bool = True) -> tuple[Key, RunFolder]:
    """Return an owner's key and its run. Raise UsageError unless that is finished, and its team allows scores."""
    if team.terms.privacy is not None:
        raise UsageError("a team with --epsilon has no scores and no stage 2: their messages would have no noise.")
    key = find_key(team, asked.key, asked.listen)
    run = RunFolder(find_folder(team, key.name, asked))
    if needs_scores and not team.terms.has_scores:
        raise UsageError(f"{team.path} was made with --no_scores, so the owners have not kept what scores need.")
    if not run.stage1.is_finished:
        raise UsageError(f"there is no finished run in {run}: first run {spell_command('train', asked)}.")
    return key, run


def score_owner(asked: Namespace) -> None:
    """Score the own samples with the others, and print the lowest."""
    check_run_goes_on(asked)
    team, choices = open_team(asked)
    key, run = find_run_to_score(team, asked)
    from decentralized.peers.owner_pruning import find_pruning_obstacle
    from decentralized.peers.page import describe_result, describe_scores
    from decentralized.visualization import samples

    with join_privately(team, key, run.path, choices) as owner:
        owner.score()
        lowest = samples.choose(samples.load_rows(run.path, "cascade"), SHOWN, None)
        lines = [describe_scores(run), samples.table(shorten_texts(lowest, run))]
        lines.append(f"all scores: python -m decentralized samples {quote_word(run)} --all --csv scores.csv")
        if find_pruning_obstacle(owner) is None:
            lines.append(f"to remove harmful samples, all owners run: {spell_command('prune', asked)}")
        print("\n".join([*lines, publish_report(run, owner.job.config), *describe_result(run)[1]]), flush=True)


def prune_owner(asked: Namespace) -> None:
    """Prune with the others, and print the team's verdict."""
    from decentralized.peers.pruning.pruning_request import read_pruning

    check_run_goes_on(asked)
    pruning = read_pruning(
        asked.pruning_algorithm,
        asked.train_ratio,
        wrong_labels=asked.wrong_labels,
        check_with=asked.check_with,
        is_continued=asked.stage2_from == "stage1",
        epochs=asked.stage2_epochs,
    )
    key, run = find_run_to_score(read_team(asked.team), asked, needs_scores=not pruning.is_cleaning)
    team, choices = open_team(asked)
    from decentralized.peers.owner_pruning import prune_together, publish_pruning

    with join_privately(team, key, run.path, choices) as owner:
        pruning = prune_together(owner, pruning)
        print("\n".join([*publish_pruning(owner, pruning), publish_report(run, owner.job.config)]), flush=True)


def clean_owner(asked: Namespace) -> None:
    """Delete the journal and the mailboxes of a run that is over. It needs no key, which may be lost."""
    team = read_team(asked.team)
    names = [read_key(asked.key).name] if asked.key else team.names
    folders = {name: find_folder(team, name, asked) for name in names}
    owners = [name for name in names if read_folder_owner(folders[name], team.digest) == name]
    if not owners:
        raise UsageError(
            f"{folders[names[0]].parent} has no owner's run of {team.path}: give the --results_dir and --run_name of "
            "your training."
        )
    if len(owners) > 1:
        raise UsageError(f"the runs of {', '.join(owners)} are here: say which is yours with --key or --run_name.")
    print("\n".join(clean_folder(team, owners[0], folders[owners[0]], asked.force)))


def simulate_owners(asked: Namespace) -> None:
    """Train and score in one process."""
    team, choices = open_team(asked)
    paths = {}
    for word in asked.data:
        name, _, path = word.partition("=")
        paths[team.find_owner(name, "the data of")] = path
    if len(asked.data) != len(team.names) or not all(paths.get(k) for k in range(len(team.names))):
        raise UsageError(f"give the data of each owner once: {' '.join(f'{name}=PATH' for name in team.names)}")
    for note in list_simulation_notes(team.terms.format):
        say(note)
    if team.terms.privacy is not None:
        simulate_private_owners(team, [paths[k] for k in sorted(paths)], choices, find_folder(team, "", asked))
        return
    from decentralized.peers.agreement.previous_run import name_digest_file
    from decentralized.peers.learning.own_results import digest_model
    from decentralized.peers.simulation import SCORES, simulate_team, write_all_digests, write_simulation

    folder = find_folder(team, "", asked)
    found = simulate_team(team, [paths[k] for k in sorted(paths)], choices, folder)
    old_digests = set(folder.glob(name_digest_file("*", "*")))
    if any(path.name not in (SCORES, RunFolder.model_path.name) for path in set(folder.glob("*")) - old_digests):
        raise UsageError(f"{folder} holds something other than a simulation: choose another --run_name.")
    for digest_path in old_digests:
        digest_path.unlink()
    write_simulation(team, found, folder)
    write_all_digests(team, found.job, folder)
    metric, ending = found.job.dataset.task.metric, found.ending
    values = ", ".join(f"{name} {metric.format(one)}" for name, one in zip(team.names, ending.own_values, strict=True))
    print(f"test {metric.words}: {metric.format(ending.team_value)} ({values})")
    print(f"model {digest_model(RunFolder(folder))}: {RunFolder(folder).model_path}")
    for line in found.old_model:
        print(line)
    if found.scores_n is not None:
        print(f"scores: {folder / SCORES}")


def simulate_private_owners(team: Team, paths: list[str], choices: Choices, folder: Path) -> None:
    """Train a private team in one process, to see what its epsilon costs."""
    from decentralized.peers.page import describe_noisy_accuracy
    from decentralized.peers.private_run import simulate_private_team, write_simulated_model

    model_path = RunFolder(folder).model_path
    if any(path != model_path for path in folder.glob("*")):
        raise UsageError(f"{folder} holds something other than a simulation: choose another --run_name.")
    outcome, _ = simulate_private_team(team, paths, choices)
    write_simulated_model(team, outcome, model_path)
    print(describe_noisy_accuracy(outcome.test.accuracy, round(outcome.test.persons), outcome.test.deviation))
    print(f"model {model_path} is NOT private: a simulation draws its noise from the seed")


def show_demo(asked: Namespace) -> None:
    """Run three owners on this machine."""
    from decentralized.peers.demo import run_demo

    run_demo(asked.results_dir)


def select_main_flags(asked: Namespace) -> dict[str, Any]:
    """Return the flags of main.py that a command line gives."""
    return {field.name: getattr(asked, field.name) for field in dataclasses.fields(Config) if field.name in asked}


def check_run_goes_on(asked: Namespace) -> None:
    """Raise UsageError where the run of an older team cannot go on. That needs neither a key nor data."""
    team = read_team(asked.team)
    folders = [find_folder(team, name, asked) for name in team.names]
    check_team_goes_on(team, next(filter(Path.is_dir, folders), None))


def open_team(asked: Namespace) -> tuple[Team, Choices]:
    """Read the team file, say what it says, and return it with the owner's own choices."""
    team, flags = read_team(asked.team), select_main_flags(asked)
    if odd := [word for word in asked.code if not is_own(word)]:
        raise UsageError(f"--code {odd[0]}: use FILE.py:FUNCTION.")
    say("\n".join(describe_team(team)))
    from decentralized.peers.owner_run import Choices

    path = flags.pop("dataset_path", None)
    listen = getattr(asked, "listen", None)
    without = getattr(asked, "without", ())
    return team, Choices(path, asked.code, listen, without, flags, is_check=asked.command == "check")


@contextlib.contextmanager
def join_privately(team: Team, key: Key, folder: Path, choices: Choices) -> Iterator[OwnerRun]:
    """Yield the run of an owner that has agreed. Files that are written meanwhile are for this user alone."""
    from decentralized.peers.owner_run import join_team

    make_results_folder(folder)
    with keep_files_private(), explain_interrupt(AGAIN), keep_warnings(folder):
        with join_team(team, key, folder, choices) as owner:
            yield owner


def make_results_folder(folder: Path) -> None:
    """Make the folder above a run with the usual permissions, since other users may have runs there."""
    with contextlib.suppress(OSError):  # joining will tell
        make_flushed_folder(folder.parent)


@contextlib.contextmanager
def keep_files_private() -> Iterator[None]:
    """Let only this user read the files that are written meanwhile."""
    former_mask = os.umask(OTHER_USERS)
    try:
        yield
    finally:
        os.umask(former_mask)


def find_card(path: Path) -> Path:
    """Return the path of a card. A file name alone may also mean the card that 'key' has written to keys/."""
    is_name_alone = len(path.parts) == 1
    return KEYS / path if is_name_alone and not path.exists() and (KEYS / path).exists() else path


def find_key(team: Team, path: Path | None, listen: str | None) -> Key:
    """Return the key that :func:`locate_key` finds."""
    return locate_key(team, path, listen)[1]


def locate_key(team: Team, path: Path | None, listen: str | None) -> tuple[Path, Key]:
    """Return the path and the key that a flag names, or else the only key in keys/ that is of this team.

    Raise UsageError where the team file would open a port that its owner has not named."""
    paths = [path] if path else [file for name in team.names if (file := KEYS / f"{name}.key").exists()]
    certificates = {card.certificate for card in team.cards}
    keys_by_path = {file: key for file in paths if (key := read_key(file)).card.certificate in certificates}
    keys = list(keys_by_path.values())
    if len(keys) > 1:
        raise UsageError(f"{KEYS} has the keys of {', '.join(key.name for key in keys)}: say who you are with --key.")
    if not keys and paths:
        raise UsageError(f"the card of {paths[0]} is not in {team.path}: send it to the owner who makes that file.")
    if not keys:
        raise UsageError(f"{KEYS.resolve()} has no key of {', '.join(team.names)}: name yours with --key FILE.")
    [key], addresses = keys, {card.name: card.address for card in team.cards}
    if listen is None and addresses[key.name] not in (None, key.card.address):
        raise UsageError(
            f"{team.path} lets you listen at {addresses[key.name]}, which your card does not say: if that is right, "
            f"run 'key {key.name} --address' with it, or add --listen."
        )
    return next(iter(keys_by_path)), key


def find_folder(team: Team, owner: str, asked: Namespace) -> Path:
    """Return the run folder of an owner, or of a simulation."""
    name = getattr(asked, "run_name", f"team-{team.digest[:8]}-{owner or 'simulated'}")
    check_run_name(name)
    return Path(getattr(asked, "results_dir", Config.results_dir)).expanduser() / name


def spell_command(name: str, asked: Namespace) -> str:
    """Return another command of the same owner, with the flags that it has to repeat."""
    words = [name, str(asked.team), *(["--code", *asked.code] if asked.code else [])]
    for flag in ("key", "listen", "results_dir", "run_name", "device"):
        words += [f"--{flag}", str(value)] if (value := getattr(asked, flag, None)) else []
    program = "peers" if sys.orig_argv[1:3] == ["-m", "peers"] else "decentralized peers"
    return f"python -m {program} {join_words(words)}"


def shorten_texts(rows: list[Row], run: RunFolder) -> list[Row]:
    """Return samples as a terminal shows them: with the beginning of a text, and without the cells of a table."""
    has_texts = run.stage1.texts_path.is_file()
    return [dataclasses.replace(row, text=show_text(row.text, SHOWN_LETTERS) if has_texts else "") for row in rows]


def publish_report(run: RunFolder, config: Config) -> str:
    """Write the report unless plots are off, and return where the results are."""
    from decentralized.visualization.report import write_report

    return f"report: {write_report(run.path)}" if config.plots else f"results: {run}"


COMMANDS = {
    "key": write_key, "team": write_team, "check": check_owner, "train": train_owner, "score": score_owner,
    "clean": clean_owner, "next": write_next_team, "simulate": simulate_owners, "demo": show_demo,
    "codebook": write_codebook, "budget": manage_budget, "prune": prune_owner,
}  # fmt: skip
