"""Train one model with other owners, each on its own machine and with its own data, without a server.

    python -m peers key bonn --address bonn.example.org:7400    each owner, once; send keys/bonn.card to the others
    python -m peers key graz                                    no address: only outgoing connections
    python -m peers team keys/bonn.card keys/graz.card          one owner; send team.json to the others
    python -m peers check team.json --dataset_path DATA         optional: what is read, agreed and sent
    python -m peers train team.json --dataset_path DATA         each owner, in any order; again after a crash
    python -m peers score team.json                             each owner: the scores of its own samples
    python -m peers prune team.json                             each owner: prune or correct labels, and train again
    python -m peers clean team.json                             each owner, at the end: delete what the others sent
    python -m peers next team.json oslo.card                    one owner: the next run, with more data or owners
    python -m peers simulate team.json bonn=A graz=B            the same run in one process, if you have all data
    python -m peers codebook made_up.csv                        for team --epsilon: describe a table in public
    python -m peers budget keys/bonn.key                        what your private runs have spent, and your limit
    python -m peers demo                                        all of this, with three owners on this machine

docs/manual/peers.md walks through these steps, and says what messages reveal. docs/manual/peers-private.md explains
training with differential privacy. docs/manual/peers-it.md is for IT departments.
"""

from __future__ import annotations

import argparse
import dataclasses
from collections.abc import Collection
from pathlib import Path
from typing import Any

from decentralized.utils.process.command import command, leave

TEAM = "team.json"
CODEBOOK = "codebook.csv"
OF_FOLDER = ("results_dir", "run_name")  # flags of main.py
OF_SIMULATION = (*OF_FOLDER, "device", "threads", "deterministic", "quiet")
OF_OWNER = (
    "dataset_path", "corrections", "checked_labels", *OF_SIMULATION, "checkpoint_every", "plots", "compare_alone",
    "log", "personal", "all_simple_models",
)  # fmt: skip
OF_PRUNING = ("dataset_path", *OF_SIMULATION, "checkpoint_every", "plots")  # those that --help shows
OF_TEAM = (  # those that --help shows
    "model pretrained weights trainable protocol mode local_steps epochs batch_size lr optimizer class_weights seed "
    "val_fraction image_size label_column label_kind ignore_columns category_columns missing_values text_column "
    "tokenizer columns group_column"
).split()
HELP = {
    "columns": "table: a file that says how to read each column; with --epsilon, the codebook",
    "dataset_path": "your own folder of images, table, or texts (default: as in your last command)",
    "run_name": "the run's folder in --results_dir (default: from the team file and your name)",
    "compare_alone": "also train on your own samples alone, as a baseline for the report [True]",
    "personal": "end with a personal model, fitted to your own samples [True]",
}


@command
def main(argv: list[str]) -> None:
    """Parse the command line, and run the command that it names."""
    from decentralized.utils.errors import UsageError, check_installed

    if argv[:1] != ["prune"] and any(word.partition("=")[0] in ("--check_with", "--check-with") for word in argv):
        raise UsageError("--check_with belongs to the command 'prune': give it there, after the training.")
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
    key.add_argument("name", metavar="NAME", help="your name in the team, in small letters")
    key.add_argument("--address", metavar="HOST:PORT", help="where others reach you; one owner must have this")
    key.add_argument("--out", type=Path, default=Path("keys"), metavar="FOLDER", help="for the key and the card [keys]")

    team = add_command("team", "write the file that all owners share", "; it takes further flags of main.py too")
    team.usage = "%(prog)s CARD CARD ... [--flag value ...]"
    team.add_argument("cards", nargs="+", type=Path, metavar="CARD", help="the cards, in the order of the graph")
    team.add_argument("--out", type=Path, default=Path(TEAM), metavar="FILE", help=f"the file to write [{TEAM}]")
    add_team_flags(team)

    again = add_command("next", "write the team file for another run", "; given flags replace the old ones")
    again.add_argument("team", type=Path, metavar="TEAM", help="the file of the previous run")
    again.add_argument("cards", nargs="*", type=Path, metavar="CARD", help="cards of new owners, or new cards")
    again.add_argument("--without", nargs="+", default=[], metavar="OWNER", help="owners that leave")
    again.add_argument("--out", type=Path, metavar="FILE", help="the file to write (default: team-2.json, and so on)")
    add_team_flags(again)

    for name, what in (
        ("check", "say what is read and what will be sent, and agree with the others; train nothing"),
        ("train", "train with the others; the same command continues after any interruption"),
        ("score", "compute with the others what each of your samples did to the models"),
        ("prune", "remove harmful samples or correct wrong labels with the others, train again, and compare"),
        ("simulate", "train and score the same run in one process, with the data of all owners"),
    ):
        one = add_command(name, what)
        one.add_argument("team", type=Path, metavar="TEAM", help="the team file")
        one.add_argument("--code", nargs="+", default=[], metavar="FILE.py:FUNCTION", help=CODE)
        if name == "simulate":
            one.add_argument("data", nargs="+", metavar="OWNER=PATH", help="the data of each owner")
            add_main_flags(one, OF_SIMULATION, OF_SIMULATION)
            continue
        one.add_argument("--key", type=Path, metavar="FILE", help="your key (default: your key in keys/)")
        one.add_argument("--listen", metavar="HOST:PORT", help="the address to bind, behind a forwarded port")
        if name == "check":
            one.add_argument("--offline", action="store_true", help="only read the data, without a connection; "
                             "with --epsilon, also write a page for a data-protection officer")  # fmt: skip
        elif name == "prune":
            add_pruning_flags(one)
        else:
            one.add_argument("--without", nargs="+", default=[], metavar="OWNER", help="finish without owners that "
                             "will not return; all others must add this flag too")  # fmt: skip
        add_main_flags(one, OF_OWNER, OF_PRUNING if name == "prune" else OF_OWNER)

    clean = add_command("clean", "delete your journal and mailboxes once the run is over; the results stay")
    clean.add_argument("team", type=Path, metavar="TEAM", help="the team file")
    clean.add_argument("--key", type=Path, metavar="FILE", help="your key, where several owners share a folder")
    clean.add_argument("--force", action="store_true", help="delete even if the run is not finished or not scored")
    add_main_flags(clean, OF_FOLDER, OF_FOLDER)

    demo = add_command("demo", "train and score three owners of digits on this machine, and kill one on the way")
    demo.add_argument("--results_dir", type=Path, default=Path("results"), metavar="FOLDER",
                      help="where the owners' data and runs are written [results]")  # fmt: skip

    add_codebook_flags(add_command("codebook", "draft the public codebook that team --epsilon needs for a table"))
    add_budget_flags(add_command("budget", "show what your private runs have spent, and set your limit"))
    return parser


def add_pruning_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags that all owners of a pruning must give alike."""
    parser.add_argument("--pruning_algorithm", default="if", metavar="METHOD", help="the scores: if or cascade [if]")
    parser.add_argument(
        "--train_ratio",
        default="auto",
        metavar="SHARE",
        help="the share that each owner keeps; auto removes just the harmful samples and the wrong labels [auto]",
    )
    parser.add_argument(
        "--wrong_labels",
        choices=("drop", "relabel"),
        help="use no scores, but leave out the samples whose label seems wrong, or give them the suggested labels",
    )
    parser.add_argument(
        "--check_with",
        metavar="NAME",
        help="for images: let a pretrained network judge the labels, such as hf:facebook/dinov2-small",
    )
    parser.add_argument(
        "--stage2_from",
        default="initial",
        choices=("initial", "stage1"),
        help="retrain from the initial weights, or continue briefly near the team's model [initial]",
    )
    parser.add_argument(
        "--stage2_epochs",
        type=float,
        metavar="X",
        help="epochs of stage 2 (default: as many as stage 1, or usually a quarter with --stage2_from stage1)",
    )


def add_codebook_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags of the command that drafts a codebook."""
    parser.add_argument("table", type=Path, metavar="TABLE", help="made-up or public rows; never use real rows")
    parser.add_argument("--label_column", metavar="NAME", help="the column to predict (default: label, or similar)")
    parser.add_argument("--group_column", metavar="NAME", help="the column that says which person a row is about")
    for flag, meaning in (("--ignore_columns", "to leave out"), ("--category_columns", "whose numbers are categories")):
        parser.add_argument(flag, nargs="+", default=[], metavar="NAME", help=f"columns {meaning}")
    parser.add_argument(
        "--out", type=Path, default=Path(CODEBOOK), metavar="FILE", help=f"the file to write [{CODEBOOK}]"
    )


def add_budget_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags of the command that shows and changes a privacy budget."""
    parser.add_argument("key", type=Path, metavar="KEY", help="your key file; the budget is NAME.budget beside it")
    parser.add_argument(
        "--limit",
        type=float,
        metavar="EPSILON",
        help="the largest epsilon of all your private runs together (default: the epsilon of your first private run)",
    )
    parser.add_argument("--carry_from", type=Path, metavar="FILE", help="add the runs in the budget file of an old key")


def add_team_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags that a team file records."""
    parser.add_argument("--classes", nargs="+", metavar="NAME", help="all classes, so that owners send no class names")
    parser.add_argument(
        "--skip_after", type=float, metavar="SECONDS", help="continue without a neighbour that makes no progress for "
        "this long; excludes masks (default: wait, so that faults change nothing)",
    )  # fmt: skip
    parser.add_argument("--no_scores", action="store_true", help="store less on the disk, and give up the scores")
    parser.add_argument(
        "--secure_aggregation",
        action=argparse.BooleanOptionalAction,
        help="make each round one masked sum, so that no owner sees another's update. This is no guarantee about a "
        "person (default: from three owners on, unless other flags or the traffic exclude it)",
    )
    parser.add_argument(
        "--epsilon",
        type=float,
        metavar="X",
        help="train with differential privacy: everything that depends on data leaves an owner only in noisy sums; "
        "smaller is safer, and 3 is a usual choice",
    )
    add_main_flags(parser, None, OF_TEAM)


def add_main_flags(parser: argparse.ArgumentParser, names: Collection[str] | None, shown: Collection[str]) -> None:
    """Add these flags of main.py (None: all), of which --help lists some."""
    from decentralized.utils.args import Config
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
