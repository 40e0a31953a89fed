"""Train one model with other owners, each on its own machine and with its own data, without a server.

    python -m peers key bonn --address bonn.example.org:7400    each owner, once; send keys/bonn.card to the others
    python -m peers key graz                                    no address: this owner only dials out
    python -m peers team keys/bonn.card keys/graz.card          one owner; send team.json to the others
    python -m peers check team.json --dataset_path DATA         optional: what is read, agreed and sent
    python -m peers train team.json --dataset_path DATA         each owner, in any order; again after a crash
    python -m peers score team.json                             each owner: the scores of its own samples
    python -m peers clean team.json                             each owner, at the end: delete what the others sent
    python -m peers next team.json oslo.card                    one owner: the next run, with more data or owners
    python -m peers simulate team.json bonn=A graz=B            the same run in one process, if you have all data
    python -m peers demo                                        all of this, with three owners on this machine

docs/manual/peers.md walks through it, and says what messages reveal. docs/manual/peers-it.md is for IT departments.
"""

from __future__ import annotations

import argparse
import dataclasses
from collections.abc import Collection
from pathlib import Path
from typing import Any

from decentralized.utils.process.command import command, leave

TEAM = "team.json"
OF_FOLDER = ("results_dir", "run_name")  # flags of main.py
OF_SIMULATION = (*OF_FOLDER, "device", "threads", "deterministic", "quiet")
OF_OWNER = (
    "dataset_path", "corrections", *OF_SIMULATION, "checkpoint_every", "plots", "compare_alone", "log", "personal",
)
OF_TEAM = (  # those that --help shows
    "model pretrained weights trainable protocol mode local_steps epochs batch_size lr optimizer class_weights seed "
    "val_fraction image_size label_column label_kind ignore_columns category_columns missing_values text_column "
    "tokenizer"
).split()
HELP = {
    "dataset_path": "your own folder of images, table, or texts (default: as in your last command)",
    "run_name": "the run's folder in --results_dir (default: from the team file and your name)",
    "compare_alone": "also train on your own samples alone, for the report [True]",
    "personal": "end with a personal model, fitted to your own samples [True]",
}


@command
def main(argv: list[str]) -> None:
    """Parse the command line, and run the command that it names."""
    from decentralized.utils.errors import check_installed

    asked = make_parser().parse_args(argv)
    check_installed(["cryptography", "grpc"], "peers", "a team")
    from decentralized.peers.commands import COMMANDS

    COMMANDS[asked.command](asked)


def make_parser() -> argparse.ArgumentParser:
    """Return the parser of all commands."""
    from decentralized.utils.config.parser import Help, Parser
    from decentralized.utils.user_code import CODE

    parser = Parser(prog="python -m peers", description=__doc__, formatter_class=Help)
    commands = parser.add_subparsers(required=True, dest="command", metavar="COMMAND", parser_class=Parser)

    def add_command(name: str, what: str, more: str = "") -> Any:
        return commands.add_parser(name, help=what, description=what + more, formatter_class=Help, allow_abbrev=False)

    key = add_command("key", "make your private key, and the card that you send to the others")
    key.add_argument("name", metavar="NAME", help="what the team calls you")
    key.add_argument("--address", metavar="HOST:PORT", help="where the others reach you; one owner needs one")
    key.add_argument("--out", type=Path, default=Path("keys"), metavar="FOLDER", help="for both files [keys]")

    team = add_command("team", "write the file that all owners share", "; it takes further flags of main.py too")
    team.usage = "%(prog)s CARD CARD ... [--flag value ...]"
    team.add_argument("cards", nargs="+", type=Path, metavar="CARD", help="the cards, in the order of the graph")
    team.add_argument("--out", type=Path, default=Path(TEAM), metavar="FILE", help=f"the file to write [{TEAM}]")
    add_team_flags(team)

    again = add_command("next", "write the team's file for another run", "; given flags replace the old ones")
    again.add_argument("team", type=Path, metavar="TEAM", help="the file of the previous run")
    again.add_argument("cards", nargs="*", type=Path, metavar="CARD", help="of new owners, or new cards of old ones")
    again.add_argument("--without", nargs="+", default=[], metavar="OWNER", help="owners that leave")
    again.add_argument("--out", type=Path, metavar="FILE", help="the file to write (default: team-2.json, and so on)")
    add_team_flags(again)

    for name, what in (
        ("check", "say what is read and what will be sent, and agree with the others; train nothing"),
        ("train", "train with the others; the same command continues after any interruption"),
        ("score", "compute with the others what each of your samples did to the models"),
        ("simulate", "train and score the same run in one process, with the data of all owners"),
    ):
        one = add_command(name, what)
        one.add_argument("team", type=Path, metavar="TEAM", help="the team's file")
        one.add_argument("--code", nargs="+", default=[], metavar="FILE.py:FUNCTION", help=CODE)
        if name == "simulate":
            one.add_argument("data", nargs="+", metavar="OWNER=PATH", help="the data of each owner")
            add_main_flags(one, OF_SIMULATION, OF_SIMULATION)
            continue
        one.add_argument("--key", type=Path, metavar="FILE", help="your key (default: the team's one in keys/)")
        one.add_argument("--listen", metavar="HOST:PORT", help="the address to bind, behind a forwarded port")
        if name == "check":
            one.add_argument("--offline", action="store_true", help="only read the data; open no connection")
        else:
            one.add_argument("--without", nargs="+", default=[], metavar="OWNER", help="finish without owners that "
                             "will not return; all others must say the same")  # fmt: skip
        add_main_flags(one, OF_OWNER, OF_OWNER)

    clean = add_command("clean", "delete your journal and mailboxes once the run is over; the results stay")
    clean.add_argument("team", type=Path, metavar="TEAM", help="the team's file")
    clean.add_argument("--key", type=Path, metavar="FILE", help="your key, where several owners share a folder")
    clean.add_argument("--force", action="store_true", help="also if the run is not finished or not scored")
    add_main_flags(clean, OF_FOLDER, OF_FOLDER)

    demo = add_command("demo", "train and score three owners of digits on this machine, and kill one on the way")
    demo.add_argument("--results_dir", type=Path, default=Path("results"), metavar="FOLDER", help="[results]")
    return parser


def add_team_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags that a team's file records."""
    parser.add_argument("--classes", nargs="+", metavar="NAME", help="all classes; then owners do not name their own")
    parser.add_argument(
        "--skip_after", type=float, metavar="SECONDS", help="go on without a neighbour that is silent for so long "
        "(default: wait, so that faults change nothing)",
    )  # fmt: skip
    parser.add_argument("--no_scores", action="store_true", help="keep little on the disk; samples cannot be scored")
    add_main_flags(parser, None, OF_TEAM)


def add_main_flags(parser: argparse.ArgumentParser, names: Collection[str] | None, shown: Collection[str]) -> None:
    """Add these flags of main.py (None: all), of which --help lists some."""
    from decentralized.utils.config import Config
    from decentralized.utils.config.fields import read_type_hints
    from decentralized.utils.config.parser import add_flag

    group = parser.add_argument_group("flags of main.py")
    for field in dataclasses.fields(Config):
        if names is None or field.name in names:
            add_flag(group, field, read_type_hints(Config)[field.name])
    for action in group._group_actions:
        action.help = HELP.get(action.dest, action.help) if action.dest in shown else argparse.SUPPRESS


if __name__ == "__main__":
    leave(main())
