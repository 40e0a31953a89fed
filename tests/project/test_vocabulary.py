"""The manual and the help of the commands use one word for one thing (docs/manual/glossary.md)."""

from __future__ import annotations

import re

import pytest

from decentralized.commands import COMMANDS
from docs.tools.command_flags import find_command, find_subcommands
from tests import ROOT

# Each retired word, with the words to write instead. Words that also have a right meaning, such as "figure" for a plot,
# cannot be listed here.
RETIRED = {
    "findings": "multi-label targets",
    "institutions?": "owner",
    "(?<!Ethereum )nodes?": "worker or owner",
    "clients?": "worker",
    "protocols?": "algorithm",
    "topolog(?:y|ies)": "graph",
    "(?:consensus|common) models?": "averaged model",
    "near copies|near copy": "near duplicates",
}
FOREIGN_TERMS = {"docs/manual/glossary.md": {"client", "node"}}  # it names the terms of other projects
PAGES = ["README.md", *sorted(path.relative_to(ROOT).as_posix() for path in ROOT.glob("docs/manual/*.md"))]
# Code, the targets of links, flags, and a flag's 'choices' and [default] keep their spelling.
LITERAL = re.compile(r"^```.*?^```|`[^`]+`|\]\([^)]+\)|--[\w-]+|'\w+'|\[\w+\](?!\()", re.DOTALL | re.MULTILINE)


def find_retired_words(text: str) -> dict[str, str]:
    """Return the retired words in the prose of a text, each with its replacement."""
    prose = " ".join(LITERAL.sub(" ", text).split())
    return {
        word.lower(): replacement
        for pattern, replacement in RETIRED.items()
        for word in re.findall(rf"\b(?:{pattern})\b", prose, re.IGNORECASE)
    }


def test_retired_words_are_found_in_prose_only():
    text = "Each Node has\nthe common\nmodel. Set --protocol, `--target nodes` or 'nodes' ([graphs](topology.md))."
    assert find_retired_words(text) == {"node": "worker or owner", "common model": "averaged model"}


@pytest.mark.parametrize("page", PAGES)
def test_a_page_has_no_retired_word(page):
    words = find_retired_words((ROOT / page).read_text(encoding="utf-8"))
    assert {word: words[word] for word in words.keys() - FOREIGN_TERMS.get(page, set())} == {}


@pytest.mark.parametrize("name", COMMANDS)
def test_the_help_of_a_command_has_no_retired_word(name):
    command = find_command(name)
    help_texts = [one.parser.format_help() for one in (command, *find_subcommands(command).values())]
    assert find_retired_words("\n".join([COMMANDS[name][1], *help_texts])) == {}
