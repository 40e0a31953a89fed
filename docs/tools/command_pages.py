"""Write the pages of the reference that list the commands and their flags."""

from __future__ import annotations

import ast
import re
from collections.abc import Sequence

from decentralized.commands import COMMANDS
from decentralized.utils.config.fields import GROUPS
from decentralized.utils.config.pruning_flags import PruningConfig
from docs.tools import ROOT
from docs.tools.command_flags import Command, Flag, find_command, find_subcommands, read_flags, read_train_flags
from docs.tools.markdown_text import (
    capitalize,
    fence,
    format_line,
    format_page,
    format_table,
    format_text,
    make_anchor,
    make_sentence,
    quote,
    quote_all,
    wrap,
)

OWN_PAGES = ("train", "prune", "peers", "valuation", "homogeneous", "ledger")  # the other commands are in tools.md
MOST_NAMED = 30  # a command that shares more flags with main.py than this does not list their names
FLAG_AND_WORD = re.compile(r"`--(?P<name>\w+)` (?P<value>`\w+`|\w+(?:[.:]\w+)*)")

INTRODUCTION = """\
This reference lists every command with all its flags. Use it to look up a flag. To learn how to do a job, start with
the [tutorial](../manual/tutorial.md). For programs, see the [Python API](python.md) and its
[building blocks](building-blocks.md).

In a clone of the repository, `python -m decentralized COMMAND` runs a command. After `pip install .`, you can type
`decentralized COMMAND` in any folder. Most commands also have a direct form, which the manual uses."""

HOW_TO_READ = """\
## How to read the tables of flags

| in a table | meaning |
| --- | --- |
| `N`, `X`, `NAME` | The flag takes a whole number, any number, or a name. |
| `NAME ...` | The flag takes one or more values, separated by spaces. |
| `[NAME]` | You may leave out the value. |
| `--flag`, `--no-flag` | The flag is a switch. The first form turns it on, and the second form turns it off. You can also write `--flag True` or `--flag False`. |
| `--flag NAME`, `--no-flag` | The second form cancels a value that `--config` has read from a recorded run. |
| not set | The flag has no value unless you give one. |
| *Condition* | The flag has an effect only in some runs. Elsewhere it is refused, or gets a warning if it does not describe the training. |

You may write dashes instead of underscores in the name of a flag. An unknown flag is an error.

Every command prints its flags with `--help` or `-h`. The commands `train`, `prune`, `grid`, `valuation` and
`homogeneous` show only their common flags there, and all flags with `--help_all`.

## Exit codes

| Code | Meaning |
| --- | --- |
| 0 | The command succeeded. |
| 1 | A check failed, such as the verification of a ledger. |
| 2 | You must change a flag or a file. |
| 75 | You must first run the command's [job files](tools.md#job). |
| 130 | You pressed Ctrl-C. |"""  # noqa: E501


def write_command_pages() -> dict[str, str]:
    """Return the text of each page by the name of its file."""
    commands = {name: find_command(name) for name in COMMANDS}
    sections = {name: describe_command(commands[name], "##") for name in OWN_PAGES if name != "train"}
    sections["train"] = describe_train(commands["train"])
    sections["homogeneous"] += describe_paper_flags(commands["homogeneous"])

    pages = {"commands.md": write_overview(), "federated.md": write_federated_page()}
    for name in OWN_PAGES:
        pages[f"{name}.md"] = format_page(f"Flags of {name}", [format_call(name), *sections[name]])

    tools = ["This page lists the smaller commands. See also [how to read the tables](commands.md)."]
    for name, command in commands.items():
        if name not in OWN_PAGES:
            tools += [f"## {name}", format_call(name), *describe_command(command, "###")]
    pages["tools.md"] = format_page("Flags of the other commands", tools)
    return pages


def write_overview() -> str:
    """Return the page that lists all commands."""
    rows = []
    for name, (_, job) in COMMANDS.items():
        target = f"{name}.md" if name in OWN_PAGES else f"tools.md#{name}"
        rows.append([f"[{quote(name)}]({target})", format_line(job), quote(format_direct_form(name))])
    table = format_table(["command", "job", "direct form"], rows)
    flower = "The [commands for Flower](federated.md) run in a separate environment."
    return format_page("Commands", [INTRODUCTION, table, flower, HOW_TO_READ])


def format_direct_form(name: str) -> str:
    """Return how a command is typed as a script or as a module of its own, if it can be run so."""
    module = "visualization.plot_utils" if name == "plot" else COMMANDS[name][0]  # it starts plot_command
    source = ROOT / f"{module.replace('.', '/')}.py"
    if not source.is_file() or '__name__ == "__main__"' not in source.read_text(encoding="utf-8"):
        return f"python -m decentralized {name}"
    return f"python {source.name}" if source.parent == ROOT else f"python -m {module.removesuffix('.__main__')}"


def format_call(name: str) -> str:
    """Return the sentence that says how to run a command."""
    forms = dict.fromkeys([format_direct_form(name), f"python -m decentralized {name}"])
    return wrap(f"Run this command as {' or '.join(map(quote, forms))}.")


# ---- commands -------------------------------------------------------------------------------------------------------


def describe_train(command: Command) -> list[str]:
    """Return the blocks of the page on main.py."""
    hint = (
        "The [list of commands](commands.md#how-to-read-the-tables-of-flags) explains the tables. Some defaults "
        "[depend on other flags](../manual/runs.md#which-defaults-a-run-takes)."
    )
    blocks = [*format_description(command.parser.description), wrap(hint)]
    return [*blocks, *format_groups(list(read_train_flags().values()), "##")]


def describe_command(command: Command, level: str) -> list[str]:
    """Return the blocks on a command and its subcommands. Flags that are the same as in main.py get no row."""
    blocks = format_description(command.parser.description)
    train_flags = read_train_flags()
    flags = read_flags(command)
    shared_flags = [flag for flag in flags if flag == train_flags.get(flag.name)]
    own_flags = [flag for flag in flags if flag not in shared_flags]

    if command.config_class is None:
        blocks += [format_flags(own_flags)] if own_flags else []
        blocks += describe_shared_flags(shared_flags)
        blocks += format_description(command.parser.epilog)
    else:
        changed_flags = [flag for flag in own_flags if flag.name in train_flags]
        blocks += describe_shared_flags(shared_flags)
        blocks += format_groups([flag for flag in own_flags if flag not in changed_flags], level)
        if changed_flags:
            blocks += [f"{level} Flags that differ from train", format_flags(changed_flags)]

    for name, subcommand in find_subcommands(command).items():
        subcommand.parser.description = make_sentence(capitalize(subcommand.parser.description or ""))
        blocks += [f"{level} {name}", *describe_command(subcommand, f"{level}#")]
    return blocks


def describe_shared_flags(flags: Sequence[Flag]) -> list[str]:
    """Return a paragraph on the flags that a command shares with main.py, or nothing if it shares none."""
    if not flags:
        return []
    if len(flags) > MOST_NAMED:
        return ["This command also takes the [flags of `train`](train.md), as far as they apply to its job."]
    links = [f"[{quote('--' + flag.name)}](train.md#{make_anchor(flag.group)})" for flag in flags]
    return [wrap(f"This command also takes these flags of `train`: {', '.join(links)}.")]


def describe_paper_flags(command: Command) -> list[str]:
    """Return the section on the flags that `homogeneous --paper` adds or changes."""
    usual_flags = read_flags(command)
    paper_flags = [flag for flag in read_flags(find_command("homogeneous", ["--paper"])) if flag not in usual_flags]
    return ["## Flags with the setup of the paper", "`--paper` adds or changes these flags.", format_flags(paper_flags)]


def write_federated_page() -> str:
    """Return the page on the two commands for Flower. They have no parser, and importing them would need Flower."""
    demo = ast.parse((ROOT / "federated" / "demo.py").read_text(encoding="utf-8"))
    superlink = ast.parse((ROOT / "federated" / "superlink.py").read_text(encoding="utf-8"))
    assignments = {ast.unparse(node.targets[0]): node.value for node in demo.body if isinstance(node, ast.Assign)}
    defaults = " ".join(ast.literal_eval(assignments["DEFAULTS"]))
    secure = Flag("secure", ("--secure",), "not set", "use TLS, and authenticate the SuperNodes")
    blocks = [
        wrap("These commands need the environment that `make federated` creates. The "
             "[manual](../manual/distributing.md) shows how to use them."),
        "## demo",
        *format_description(ast.get_docstring(demo)),
        format_flags([secure]),
        "The demo takes the [flags of `train`](train.md), with these defaults:",
        fence(f"--protocol fedavg {defaults}", "text"),
        "## superlink",
        *format_description(ast.get_docstring(superlink)),
    ]  # fmt: skip
    return format_page("Commands for Flower", blocks)


# ---- tables ---------------------------------------------------------------------------------------------------------


def group_flags(flags: Sequence[Flag]) -> dict[str, list[Flag]]:
    """Return flags by their groups, in the order of --help_all."""
    groups: dict[str, list[Flag]] = {}
    for flag in sorted(flags, key=lambda flag: GROUPS.index(flag.group) if flag.group in GROUPS else -1):
        groups.setdefault(flag.group, []).append(flag)
    return groups


def format_groups(flags: Sequence[Flag], level: str) -> list[str]:
    """Return a heading and a table for each group of flags. A single group needs no heading."""
    groups = group_flags(flags)
    blocks = []
    for group, members in groups.items():
        if len(groups) > 1:
            blocks.append(f"{level} {capitalize(group)}")
        blocks.append(format_flags(members))
    return blocks


def format_flags(flags: Sequence[Flag]) -> str:
    """Return a table with a row for each flag."""
    rows = [[quote_all(flag.spellings), join_values(flag.default), describe_flag(flag)] for flag in flags]
    return format_table(["flag", "default", "meaning"], rows)


def describe_flag(flag: Flag) -> str:
    """Return the meaning of a flag with its choices, its limits and its conditions."""
    sentences = [capitalize(format_help(flag.meaning))]
    if flag.choices:
        sentences.append(f"*Choices:* {quote_all(flag.choices)}")
    if flag.limits:
        subject = "Each value" if flag.spellings[0].endswith("...") else "The value"
        sentences.append(f"{subject} {format_line(flag.limits)}")
    if flag.conditions:
        sentences.append(f"*Condition:* {describe_conditions(flag.conditions)}")
    return " ".join(make_sentence(sentence) for sentence in sentences if sentence)


def describe_conditions(warnings: Sequence[str]) -> str:
    """Return the warnings about a flag without effect as sentences that hold for every run."""
    sentences = []
    exceptions = []
    for warning in warnings:
        text = re.sub(r", not \{\w+\}|; [^;]*\{\w+\}.*| here\b", "", warning)  # these parts speak of one run
        text = re.sub(r"(?:--\w+ )?\{(\w+)\}", r"the chosen --\1", text)
        if text.startswith("it "):
            sentences.append(f"{capitalize(text)}.")
        else:
            exceptions.append(f"where {text}")
    if exceptions:
        sentences.append(f"It has no effect {', or '.join(exceptions)}.")
    return format_help(" ".join(dict.fromkeys(sentences)))


def format_help(text: str) -> str:
    """Return the help text of a flag as Markdown. A word in single quotes is a value."""
    text = re.sub(r"(?<![\w'])'([\w:.-]+)'(?!\w)", r"`\1`", text)
    return join_values(format_line(text))


def format_description(text: str | None) -> list[str]:
    """Return the description of a command as blocks of Markdown."""
    return [join_values(block) for block in format_text(text)]


def join_values(markdown: str) -> str:
    """Put each flag and the value that follows it into one pair of backticks."""

    def join_value(match: re.Match[str]) -> str:
        name = match["name"]
        value = match["value"].strip("`")
        field = PruningConfig.__dataclass_fields__.get(name)
        is_choice = field is not None and value in (field.metadata["choices"] or ())
        is_value = is_choice or value[0].isdecimal() or value.isupper()
        return quote(f"--{name} {value}") if is_value else match[0]

    return FLAG_AND_WORD.sub(join_value, markdown)
