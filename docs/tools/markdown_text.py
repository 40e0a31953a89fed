"""Turn help texts and docstrings into Markdown that GitHub and the site render alike."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Iterable, Sequence

WIDTH = 120  # of a line of prose
ROLE = re.compile(r":(?:class|func|meth|mod|data|attr):`[.~]?")  # of Sphinx, as in :class:`Run`
# What a text has in backticks, a page of the docs, and what is code although it has no backticks: a flag, or a name
# with an underscore.
MARKED = re.compile(
    r"(?P<code>`[^`]+`)"
    r"|(?<![\w/])docs/(?P<page>[\w/-]+\.md)"
    r"|(?<![\w-])(?P<name>--[a-zA-Z][\w-]*|[\w./:-]*\w_\w(?:[\w./-]*\w)?)"
)
SPECIAL = re.compile(r"[\\*\[\]_]")
BLOCK_START = re.compile(r"[-+>#=]+( |$)|\d+[.)]( |$)")  # at the start of a line, these end a paragraph


def quote(code: object) -> str:
    """Return something in backticks."""
    return f"`{code}`"


def quote_all(codes: Iterable[object]) -> str:
    """Return a list of things in backticks, with commas."""
    return ", ".join(map(quote, codes))


def escape(text: str) -> str:
    """Return plain text with no character that Markdown would take for markup."""
    return SPECIAL.sub(r"\\\g<0>", text).replace("<", "&lt;")


def format_line(text: str) -> str:
    """Return prose as one line of Markdown, with its flags in backticks and its pages as links."""
    text = " ".join(text.split())
    text = ROLE.sub("`", text).replace("``", "`")
    parts = []
    end = 0
    for match in MARKED.finditer(text):
        parts.append(escape(text[end : match.start()]))
        if match["page"]:
            parts.append(f"[docs/{match['page']}](../{match['page']})")
        else:
            parts.append(match["code"] or quote(match["name"]))
        end = match.end()
    return "".join(parts) + escape(text[end:])


def make_sentence(text: str) -> str:
    """Return a line of Markdown that ends with a full stop."""
    return text if not text or text.endswith((".", "?", "!", ":")) else f"{text}."


def capitalize(text: str) -> str:
    """Return a text with a capital first letter, and its other letters unchanged."""
    return text[:1].upper() + text[1:]


def wrap(paragraph: str) -> str:
    """Break a paragraph of Markdown into lines."""
    lines: list[str] = []
    for word in re.findall(r"(?:`[^`]*`|\S)+", paragraph):
        if lines and (len(lines[-1]) + len(word) < WIDTH or BLOCK_START.match(word)):
            lines[-1] += f" {word}"
        else:
            lines.append(word)
    return "\n".join(lines)


def fence(code: str, language: str) -> str:
    """Return a block of code."""
    return f"```{language}\n{code}\n```"


def format_text(text: str | None) -> list[str]:
    """Return a docstring or a description as blocks of Markdown. Lines that are laid out by hand keep their layout."""
    # Python 3.13 removes the indentation of docstrings. After cleandoc every version has the same text.
    blocks: list[str] = []
    laid_out: list[str] = []
    for block in filter(None, inspect.cleandoc(text or "").rstrip().split("\n\n")):
        if block.startswith("- "):
            items = re.split(r"^- ", block, flags=re.MULTILINE)[1:]
            formatted = "\n".join(f"- {format_line(item)}" for item in items)
        elif block.startswith((" ", "python ")) or "\n " in block or "   " in block:
            laid_out.append(block)
            continue
        else:
            formatted = wrap(format_line(block))
        blocks += [*format_laid_out(laid_out), formatted]
        laid_out = []
    return blocks + format_laid_out(laid_out)


def format_laid_out(blocks: Sequence[str]) -> list[str]:
    """Return neighbouring blocks of examples as one block of code, or nothing if there are none."""
    return [fence(textwrap.dedent("\n\n".join(blocks)), "text")] if blocks else []


def format_table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table whose cells are lines of Markdown."""
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(f"| {' | '.join(map(escape_bars, cells))} |" for cells in lines)


def escape_bars(cell: str) -> str:
    """Return a cell whose bars do not end it. Between backticks, the site would show the backslash before a bar."""
    cell = re.sub(r"`[^`]*`", lambda code: code[0].replace("|", "`|`").replace("``", ""), cell)
    return cell.replace("|", "\\|")


def make_anchor(heading: str) -> str:
    """Return the anchor of a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def format_page(title: str, blocks: Iterable[str]) -> str:
    """Return a whole page of the reference."""
    note = "*`make reference` generates this page from the source. To change the page, change the source.*"
    return "\n\n".join([f"# {title}", *blocks, note]) + "\n"
