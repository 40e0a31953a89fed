"""Write the reference's section on defaults from the table of presets."""

from __future__ import annotations

import re

from decentralized.utils.config.preset_loop import Computed, Preset
from decentralized.utils.config.presets import PRESETS
from docs.tools.markdown_text import format_table, quote

INTRODUCTION = """\
## Defaults that depend on other flags

Presets replace the defaults in the tables above. A flag that you give always wins. A preset applies if its condition
holds, unless one of the listed flags switches all of it off. This also happens if the flag merely repeats a default.
A later preset replaces the values of an earlier one, unless that one is final. `--model_B` goes through the same table.

A run names its presets when it starts, and its `config.json` has the origin of each setting. A command that
continues or scores a [named run](../manual/runs.md#resume) takes its stored settings instead."""
OF_PRUNE = """\
On images, this command has the [preset](train.md#defaults-that-depend-on-other-flags) "reliable scores", and so trains
with other defaults than `train`."""


def describe_presets() -> list[str]:
    """Return the blocks of the section."""
    head = ["preset", "applies with", "switched off by", "defaults"]
    return [INTRODUCTION, format_table(head, [describe_preset(preset) for preset in PRESETS])]


def describe_preset(preset: Preset) -> list[str]:
    """Return the cells of a preset's row."""
    name = f"{preset.name} (final)" if preset.is_final else preset.name
    switches = ", ".join(f"--{flag} {switch.text}".strip() for flag, switch in preset.unless.items())
    values = ", ".join(spell_default(flag, value) for flag, value in preset.values.items())
    return [name, quote_flags(preset.when.text), quote_flags(switches), values]


def spell_default(flag: str, value: object) -> str:
    """Return a flag with its value."""
    if value is None:
        return f"`--{flag}` from the size of the data"
    if isinstance(value, Computed):
        return f"`--{flag}` {quote_flags(value.text)}"
    return quote(f"--{flag}" if value is True else f"--{flag} {value}")


def quote_flags(text: str) -> str:
    """Put the flags and the names with an underscore or a colon into backticks."""
    return re.sub(r"--\w+|[\w.]*\w[_:]\w[\w.]*", lambda match: quote(match[0]), text)
