"""Write the page of a private team for a data-protection officer. It depends on no sample, so it may be handed on."""

from __future__ import annotations

import tomllib
from pathlib import Path

from decentralized.peers.private.accounting import (
    DELTA,
    find_change_epsilon,
    find_epsilons,
    find_hit_rate,
    format_epsilon,
)
from decentralized.peers.private.budget import Budget, describe_budget, describe_next_run, list_runs
from decentralized.peers.private.codebook import Codebook
from decentralized.peers.private.noisy_rounds import FEWEST_ROUNDS, MOST_ROUNDS
from decentralized.peers.private.noisy_scaling import SCALING_SHARE
from decentralized.peers.team_file import Team, get_privacy
from decentralized.utils.errors import show_text
from decentralized.visualization.report.checked_labels import make_sentence
from decentralized.visualization.report.html_page import Headline, Report, Section, Table, Text, write

FALSE_ALARMS = 0.01
NO_DATA = "No."

NOT_COVERED = tomllib.loads(Path(__file__).with_name("not_covered.toml").read_text(encoding="utf-8"))


def name_unit(team: Team) -> tuple[str, bool]:
    """Return what the guarantee protects, and whether that is a person with several samples."""
    codebook = get_privacy(team).codebook
    group = codebook.group if codebook else team.terms.config.get("group_column")
    if group:
        return f"person (all samples with the same {show_text(group)})", True
    return {"table": "row", "text": "text", "imagefolder": "image"}[team.terms.config["dataset_name"]], False


def describe_guarantee(team: Team) -> str:
    """Return the guarantee in one line."""
    unit, _ = name_unit(team)
    epsilon = get_privacy(team).epsilon
    change = f"that is added or removed ({format_epsilon(find_change_epsilon(epsilon))} if changed)"
    return f"epsilon {epsilon:g} (delta {DELTA:g}) for each {unit} {change}, against any one other owner"


def write_officer_page(team: Team, owner: str | None, budget: Budget | None, path: Path) -> Path:
    """Write the page. ``owner`` and ``budget`` are None where the owner's key was not found."""
    epsilon = get_privacy(team).epsilon
    unit, _ = name_unit(team)
    summary = [
        Text(
            f"The owners {', '.join(team.names)} train one model together, with differential privacy. No sample leaves "
            "an owner's machine. Every number that depends on samples leaves only as part of a sum with random noise."
        ),
        Text(f"The noise limits what anyone can learn about whether one {unit} was used."),
        Text(
            f"Suppose that another owner tests whether someone took part, and its test wrongly accuses "
            f"{FALSE_ALARMS:.0%} of those who did not. Then the test finds at most {format_hit_rate(epsilon)} of those "
            f"who did. Guessing finds {FALSE_ALARMS:.0%}."
        ),
        Text("This page describes a technical guarantee. It does not say that the model is anonymous in law.", "note"),
    ]
    headlines = [
        Headline("epsilon", f"{epsilon:g}", "for adding or removing a person, against any one other owner"),
        Headline("epsilon of a change", format_epsilon(find_change_epsilon(epsilon)), "for changing a person's data"),
        Headline("delta", f"1 in {1 / DELTA:,.0f}"),
    ]
    sections = [
        Section("Who is protected against whom", describe_observers(team)),
        Section("Every message", describe_messages(team)),
        Section("The budget so far", describe_spending(team, owner, budget)),
        Section("What is not covered", [Table("Limits of the guarantee", ["case", "why"], list(NOT_COVERED.items()))]),
        Section("What is public", describe_public_terms(team)),
    ]
    return write(Report(f"Privacy of team-{team.digest[:8]}", summary, sections, headlines=headlines), path)


def format_hit_rate(epsilon: float) -> str:
    """Return the share of participants that a test can find, rounded up."""
    tenths_of_percent = -(-1000 * find_hit_rate(epsilon, FALSE_ALARMS) // 1)
    return f"{tenths_of_percent / 10:.1f}%"


def describe_observers(team: Team) -> list[Text | Table]:
    """Return the unit of the guarantee, and its epsilon against each observer."""
    epsilons = find_epsilons(get_privacy(team).epsilon, len(team.names))
    observers = {
        "outsiders who get the model": epsilons.outsider,
        "any one other owner, who reads all that it receives": epsilons.one_owner,
        "all other owners together": epsilons.all_other_owners,
    }
    rows = [
        (observer, format_epsilon(epsilon), format_epsilon(find_change_epsilon(epsilon)), format_hit_rate(epsilon))
        for observer, epsilon in observers.items()
    ]
    unit, has_groups = name_unit(team)
    twice = format_epsilon(find_change_epsilon(epsilons.one_owner))  # two shares double mu, as a change does
    unit_sentence = (
        f"The guarantee protects one {unit} at one owner. A person with data at two owners has epsilon {twice}."
    )
    if not has_groups:
        unit_sentence = (
            f"The guarantee protects one {unit}. A person with two {unit}s has epsilon {twice}, and more {unit}s give "
            "a larger epsilon. If persons have several samples, the team must name them with --group_column."
        )
    hits = f"participants found at most, with {FALSE_ALARMS:.0%} false accusations"
    return [
        Text(unit_sentence),
        Text(
            "Epsilon bounds how much adding or removing one person can change what an observer sees. Changing a "
            f"person's data, such as the label, counts as both, and has epsilon {twice}. Smaller is safer. Delta is "
            "a small allowance on top of that bound. Each owner adds a share of the noise and can subtract that "
            "share again. So the epsilon is larger against owners than against outsiders."
        ),
        Table("Epsilon of this run", ["observer", "adding or removing a person", "changing a person", hits], rows),
    ]


def describe_messages(team: Team) -> list[Text | Table]:
    """Return everything that leaves an owner's machine."""
    is_table = team.terms.config["dataset_name"] == "table"
    scaling = (
        "The number of persons, the mean and spread of each number, and how often each category or missing cell occurs"
        if is_table
        else "The number of persons, and the mean direction and size of the network's features"
    )
    rows = [
        ("Connection", "The owner's certificate, its version, its progress, and the sizes of messages", NO_DATA),
        ("Greeting", "A random number, and the name of the run that is made of these numbers", NO_DATA),
        ("Settings", "The version, the kind of data, and the flags with their defaults", NO_DATA),
        ("Network", "The version of PyTorch, and checksums of the starting network on made-up inputs", NO_DATA),
        ("Scaling", scaling, f"Yes. Noisy masked sums, for {SCALING_SHARE:.0%} of the budget."),
        (
            "Rounds",
            f"The clipped gradients of the last layer, in {FEWEST_ROUNDS} to {MOST_ROUNDS} rounds",
            f"Yes. Noisy masked sums, for {1 - SCALING_SHARE:.0%} of the budget.",
        ),
        (
            "Test",
            "The numbers of right and wrong predictions for the test persons",
            "Yes. One noisy masked sum. Test persons are in no other sum, so they have the same epsilon.",
        ),
    ]
    explanation = (
        "All messages go to all other owners, encrypted. In a masked sum they can read only the total of all owners. "
        "The noise is drawn by the library OpenDP from the system's secure generator. The model file is made of the "
        "noisy totals and the public terms below, and no message carries it."
    )
    if not is_table:
        explanation += " A published network is downloaded once from its publisher, who receives no data."
    return [Text(explanation), Table("Messages, in their order", ["message", "content", "depends on samples"], rows)]


def describe_spending(team: Team, owner: str | None, budget: Budget | None) -> list[Text | Table]:
    """Return the owner's runs so far, and whether this run fits its limit."""
    if budget is None:
        return [
            Text("No key of this team was found, so the budget is not known: repeat the command with --key.", "bad")
        ]
    epsilon = get_privacy(team).epsilon
    parts: list[Text | Table] = [
        Text("Each private run on the same persons weakens their protection, even if the run is given up."),
        Text(f"The budget of {owner}: {describe_budget(budget)}."),
    ]
    if any(run.team == team.digest for run in budget.runs):
        parts.append(Text("This team file is among those runs. Continuing its run costs nothing more."))
    else:
        parts.append(
            Text(make_sentence(describe_next_run(budget, epsilon)), "" if budget.has_room_for(epsilon) else "bad")
        )
    if budget.runs:
        parts.append(Table("Private runs of this owner", ["team", "owners", "epsilon"], list_runs(budget)))
    return parts


def describe_public_terms(team: Team) -> list[Table]:
    """Return what all owners know without any noise."""
    facts = [
        ("fingerprint of the team file", team.fingerprint),
        ("owners", ", ".join(team.names)),
        ("network", show_text(team.terms.config["model"], 200)),
        ("classes", show_text(", ".join(team.terms.classes or ()), 2000)),
    ]
    tables = [Table("The team file", ["term", "value"], facts)]
    if codebook := get_privacy(team).codebook:
        tables.append(Table("The codebook", ["column", "range or categories"], list_columns(codebook)))
    return tables


def list_columns(codebook: Codebook) -> list[tuple[str, str]]:
    """Return each column with its range or its categories."""
    rows = []
    for column in codebook.columns:
        content = ", ".join(column.values) if column.kind == "category" else f"{column.low:g} to {column.high:g}"
        rows.append((show_text(column.name, 200), show_text(content, 2000)))
    return rows
