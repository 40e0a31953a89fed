"""The part of a report that compares each owner's models on its own test samples."""

from __future__ import annotations

import math

from decentralized.storage.owner_results import format_figure
from decentralized.visualization.reading import own_table
from decentralized.visualization.reading.alone_comparison import AloneComparison
from decentralized.visualization.reading.own_table import OwnRow, OwnTable
from decentralized.visualization.report.html_page import Cell, Headline, Table, Text

EXPLANATION = (
    "Alone: a model trained on the owner's samples only. This is the network or, for tables, a simple model if that is "
    "better (chosen without the test samples). Together: the averaged model. Personal: the averaged model adapted to "
    "the owner. Brackets are paired 95 % intervals over the test samples. The advice follows the intervals of the "
    "loss. A dash means that the number is not known."
)


def _name_own_samples(table: OwnTable) -> str:
    return "each owner's own test samples" if table.has_named_owners else "test samples like each worker's own"


def list_own_headlines(table: OwnTable) -> list[Headline]:
    """Return what the personal models reach on the own test samples, beside the others."""
    value = table.total.values["personal"]
    if not math.isfinite(value):
        return []
    note = f"on {_name_own_samples(table)}: {own_table.describe_total(table)}"
    return [Headline(f"personal {table.metric.words}", table.metric.format(value), note)]


def summarize_own_table(table: OwnTable) -> list[Text]:
    """Return which model each owner should use."""
    total = f"On {_name_own_samples(table)}, the {table.metric.words} is {own_table.describe_total(table)}."
    return [Text(total, details=[f"{line}." for line in own_table.list_advice(table)])]


def tabulate_own_models(table: AloneComparison) -> list[Table | Text]:
    """Return a table of the results, one of the personal models' gains with the advice, and what they mean."""
    if not isinstance(table, OwnTable):
        return []
    title = own_table.title_table(table)
    noun = "owner" if table.has_named_owners else "worker"
    metric_heads = [f"{table.metric.words} {model}" for model in own_table.MODELS]
    results = Table(
        f"{title[0].upper()}{title[1:]}",
        [noun, "test samples", *metric_heads, *(f"loss {model}" for model in own_table.MODELS), "trained alone"],
        [list_result_cells(table, row) for row in table.rows],
    )
    gain_heads = [f"loss saved over {model}" for model in own_table.BASELINES]
    if table.metric.is_share:
        gain_heads += [f"{table.metric.words} gained over {model}" for model in own_table.BASELINES]
    gains = Table(
        "What the personal model gains, and which model to use",
        [noun, *gain_heads, "advice"],
        [list_gain_cells(table, row) for row in table.rows],
    )
    parts: list[Table | Text] = [results, gains, Text(EXPLANATION, "note")]
    if missing := own_table.describe_missing_networks(table):
        parts.append(Text(f"{missing.capitalize()}.", "note"))
    return parts


def list_result_cells(table: OwnTable, row: OwnRow) -> list[Cell]:
    """Return an owner's line in the table of results."""
    cells = [Cell(row.name), Cell(f"{row.samples:,}", row.samples)]
    cells += [Cell(format_figure(table.metric, row.values[model]), row.values[model]) for model in own_table.MODELS]
    cells += [Cell(own_table.format_loss(row.losses[model]), row.losses[model]) for model in own_table.MODELS]
    return [*cells, Cell(row.alone_model)]


def list_gain_cells(table: OwnTable, row: OwnRow) -> list[Cell]:
    """Return an owner's line in the table of gains."""
    cells = [Cell(row.name), *(Cell(own_table.format_loss_gain(gain), gain[0]) for gain in row.loss_gains.values())]
    if table.metric.is_share:
        cells += [Cell(table.metric.format_change(gain), gain[0]) for gain in row.accuracy_gains.values()]
    return [*cells, Cell("" if row is table.total else own_table.advise_owner(row).sentence)]
