"""Let a small owner follow the guesses of the larger ones: what each column is, and whether labels are classes.

Among twelve rows nearly every diagnosis occurs once, so it looks like an identifier, and six prices look like classes.
Such an owner reads its data again, as the others have read theirs.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from decentralized.extras.tables.columns import guesses
from decentralized.extras.tables.columns.cell_counts import SHORT, add_summaries, summarize_table
from decentralized.extras.tables.columns.description import FEATURES
from decentralized.extras.tables.columns.persons import PERSON
from decentralized.peers.agreement.common_columns import list_headings
from decentralized.peers.agreement.own_samples import OwnSamples, OwnTable, read_own_samples
from decentralized.peers.exchange.pools import Pool
from decentralized.storage.checked_json import Count
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import plain_name

LABEL_KINDS = {"classification": "classes", "regression": "value"}  # as --label_kind calls them


@dataclass(frozen=True)
class Guesses:
    """Say how many samples an owner has, and what it takes its labels and each of its columns for."""

    samples: Count
    task: str
    column_kinds: dict[str, str]


def follow_larger_owners(own: Sequence[OwnSamples], pool: Pool, classes: Sequence[str] | None) -> list[OwnSamples]:
    """Return the samples of each owner here; those of a small one as the larger owners would have read them."""
    all_guesses = pool.share([list_guesses(samples) for samples in own])
    most = max(one.samples for one in all_guesses.values())
    small_owners = [k for k, one in all_guesses.items() if one.samples < SHORT and 2 * one.samples <= most]
    larger = [one for k, one in all_guesses.items() if k not in small_owners]
    return [
        follow_guesses(samples, larger, classes) if k in small_owners else samples
        for k, samples in zip(pool.here, own, strict=True)
    ]


def list_guesses(own: OwnSamples) -> Guesses:
    """Return what an owner has guessed. It tells the others all of this during the agreement anyway."""
    headings = [] if own.table is None else list_headings(own.table).columns
    column_kinds = {plain_name(heading.name): heading.kind for heading in headings}
    return Guesses(len(own.used_ids) + len(own.arrays.test_targets_m), own.arrays.task.kind, column_kinds)


def follow_guesses(own: OwnSamples, larger: Sequence[Guesses], classes: Sequence[str] | None) -> OwnSamples:
    """Return the samples as they are read by the guesses that all larger owners share, as far as they can be."""
    config = own.config
    column_kinds = {} if own.table is None else choose_column_kinds(own.table, larger)
    changes = [f"{name} ({kind})" for name, kind in column_kinds.items()]
    task = find_common(one.task for one in larger)
    if task != own.arrays.task.kind and {task, own.arrays.task.kind} == set(LABEL_KINDS):
        config = replace(config, label_kind=LABEL_KINDS[task])
        changes.append(f"the label ({config.label_kind})")
    if not changes:
        return own
    try:
        again = read_own_samples(config, classes, lambda _: own.old_parts, column_kinds)
    except UsageError:
        return own  # the agreement then says in what the owners differ
    if again.arrays.skipped != own.arrays.skipped:  # some labels are no numbers
        return own
    note = f"you have too few samples to tell, so the larger owners decide how to read {', '.join(changes)}"
    return replace(again, arrays=replace(again.arrays, notes=(*again.arrays.notes, note)))


def choose_column_kinds(table: OwnTable, larger: Sequence[Guesses]) -> dict[str, str]:
    """Return the kind that the larger owners give to each column that was guessed otherwise, if its cells allow it."""
    summary = add_summaries(summarize_table(one, {}) for one in table.tables)
    column_kinds = {}
    for heading in list_headings(table).columns:
        their_kinds = (one.column_kinds.get(plain_name(heading.name), guesses.EMPTY) for one in larger)
        kind = find_common(kind for kind in their_kinds if kind != guesses.EMPTY)
        if kind not in FEATURES or heading.kind in (kind, guesses.EMPTY, PERSON):
            continue
        counts = summary[heading.name]
        readable = {"number": counts.numbers, "date": counts.dates.dates, "time": counts.hours}
        if 2 * readable.get(kind, counts.known) > counts.known:
            column_kinds[heading.name] = kind
    return column_kinds


def find_common(words: Iterable[str]) -> str:
    """Return the word that all of these are; '' where they differ."""
    distinct = set(words)
    return distinct.pop() if len(distinct) == 1 else ""
