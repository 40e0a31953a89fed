"""Record the steps of all workers in a signed ledger, verify it, settle disputes, and pay workers by the value of their
data.

    python main.py --ledger audit/run1                                record a run in a signed ledger
    python -m ledger keys --workers 8 --out keys                      create a key for each worker
    python -m ledger verify audit/run1                                check signatures, hash chains and stored states
    python -m ledger verify audit/run1 --replay sample:5              also recompute five rounds, bitwise
    python -m ledger verify audit/run1 --anchor anchors.txt           also check that no record is missing
    python -m ledger anchor audit/run1                                print chain hashes, to store elsewhere
    python -m ledger dispute audit/run1 theirs/run1                   find the first difference between two ledgers
    python -m ledger open audit/run1 --worker 3 --round 7 --keys audit/run1-keys --out opening.json
    python -m ledger judge audit/run1 opening.json                    check the evidence of an accused worker
    python -m ledger pay results/run1 --method cascade --budget 1000000
    python -m ledger demo                                             all steps, on the digits data

Exit codes: 0: valid, 1: the ledger is invalid, 2: the command must be changed.
"""

from __future__ import annotations

import argparse

from decentralized.utils.process.command import command, explain_interrupt, leave


@command
def main(argv: list[str]) -> int:
    """Parse the command line and run the command that it names. Return the exit code."""
    from decentralized.utils.errors import LEDGER, check_installed

    arguments = _parse_flags(argv)
    check_installed(LEDGER, "ledger", "the ledger")
    from decentralized.ledger.commands import COMMANDS

    with explain_interrupt("what was recorded is kept"):
        return COMMANDS[arguments.command](arguments)


def _parse_flags(argv: list[str]) -> argparse.Namespace:
    from decentralized.ledger.payment.node_url import hide_urls
    from decentralized.utils.errors import UsageError

    try:
        return _parser().parse_args(argv)
    except UsageError as error:
        message = hide_urls(str(error), argv)
    raise UsageError(message)  # outside the handler, so that the first error is not its context


def _parser() -> argparse.ArgumentParser:
    from decentralized.utils.config.parser import Parser

    parser = Parser(prog="python -m ledger", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(required=True, dest="command", metavar="COMMAND", parser_class=Parser)

    def command(name: str, help: str) -> argparse.ArgumentParser:
        return commands.add_parser(name, help=help, description=help)

    keys = command("keys", "create a key for every worker. To encrypt the keys, set a passphrase in LEDGER_PASSPHRASE")
    keys.add_argument("--workers", type=int, required=True, metavar="N", help="number of workers")
    keys.add_argument("--out", required=True, metavar="FOLDER", help="new folder for the keys")
    keys.add_argument(
        "--addresses", nargs="+", metavar="0x...", help="payment address of each worker, signed with its key"
    )
    check = command("verify", "check a ledger, and report the first error")
    check.add_argument("ledger", metavar="LEDGER", help="folder of the ledger, as given to --ledger")
    check.add_argument(
        "--replay",
        metavar="WHAT",
        help="also recompute rounds and compare them with the ledger: all, sample:K (K random rounds), or the number "
        "of one round",
    )
    check.add_argument(
        "--anchor",
        metavar="FILE",
        help="file with chain hashes that 'anchor' printed earlier. They show whether records were deleted or changed "
        "since",
    )
    check.add_argument("--keys", metavar="FILE", help="keys.json with trusted public keys of the workers")
    check.add_argument("--private", metavar="FOLDER", help="folder with the private keys of all workers, to check "
                       "which samples they committed to")  # fmt: skip
    anchor = command("anchor", "print the chain hash of every round")
    anchor.add_argument("ledger", metavar="LEDGER", help="folder of the ledger, as given to --ledger")
    opened = command(
        "open", "export the evidence for one round of a worker, so that others can check it without the worker's data"
    )
    opened.add_argument("ledger", metavar="LEDGER", help="folder of the ledger, as given to --ledger")
    opened.add_argument("--worker", type=int, required=True, metavar="K", help="number of the accused worker")
    opened.add_argument("--round", type=int, required=True, metavar="R", help="number of the disputed round")
    opened.add_argument(
        "--keys",
        required=True,
        metavar="FOLDER",
        help="folder with the private key of the worker, which reveals its samples",
    )
    opened.add_argument("--out", required=True, metavar="FILE", help="file to write the evidence to")
    judged = command("judge", "check the evidence that 'open' wrote, and clear or convict the worker")
    judged.add_argument("ledger", metavar="LEDGER", help="folder of the ledger, as given to --ledger")
    judged.add_argument("opening", metavar="OPENING", help="file written by 'open'")
    judged.add_argument(
        "--deadline_passed", action="store_true", help="convict the worker if the file with its evidence does not exist"
    )
    parted = command(
        "dispute", "compare two ledgers of the same run: find the first round that differs, and the worker responsible"
    )
    parted.add_argument("ledger", metavar="LEDGER", help="folder of your ledger")
    parted.add_argument("theirs", metavar="THEIRS", help="folder of the ledger to compare with")
    paid = command(
        "pay",
        "pay the workers according to the audited value of their data, on a simulated blockchain or, with --rpc, on a "
        "real one",
    )
    paid.add_argument("run", metavar="RUN", help="folder of the run: results/NAME")
    paid.add_argument(
        "--method",
        default="cascade",
        metavar="NAME",
        help="method that values the data: cascade, dice, delete, if or ddval [cascade]",
    )
    paid.add_argument("--budget", type=int, required=True, metavar="N", help="total payment, in units of the token")
    paid.add_argument(
        "--min_lds",
        type=float,
        default=0.3,
        metavar="X",
        help="pay only if the audit's rank correlation (LDS) is above X, judged by the lower end of its interval [0.3]",
    )
    paid.add_argument(
        "--max_l1",
        type=float,
        default=0.2,
        metavar="X",
        help="with --method ddval: pay only if the relative L1 error is below X, judged by the upper end of its "
        "interval [0.2]",
    )
    paid.add_argument("--force", action="store_true", help="pay even if the audit fails")
    paid.add_argument("--ledger", metavar="LEDGER", help="ledger of the run (default: the one in its configuration)")
    paid.add_argument("--keys", metavar="FILE", help="keys.json with trusted public keys of the workers")
    paid.add_argument("--rpc", metavar="URL", help="URL of an Ethereum node (default: a simulated chain in this "
                      "process); private keys of accounts are read from LEDGER_ACCOUNTS")  # fmt: skip
    paid.add_argument("--rewards", metavar="0x...", help="address of an existing contract (default: deploy a new one)")
    paid.add_argument(
        "--addresses",
        nargs="+",
        metavar="0x...",
        help="payment addresses of the workers (default: the addresses that they signed)",
    )
    paid.add_argument(
        "--nonce",
        type=int,
        default=0,
        metavar="N",
        help="number that distinguishes payments for one run. Change it to pay the same run again [0]",
    )
    claimed = command("claim", "claim the payment of one worker")
    claimed.add_argument("run", metavar="RUN", help="folder of the run, which contains payout.json")
    claimed.add_argument("--worker", type=int, required=True, metavar="K", help="number of the worker")
    claimed.add_argument("--rpc", required=True, metavar="URL", help="URL of the Ethereum node")
    shown = command("demo", "run all steps on the digits data with two mislabelled workers (one minute)")
    shown.add_argument(
        "--results_dir", default="results", metavar="FOLDER", help="folder that holds all runs [results]"
    )
    shown.add_argument("--overwrite", action="store_true", help="replace an earlier demo")
    shown.add_argument("--quiet", action="store_true", help="show no progress bars")
    for one in (check, parted, opened, judged):
        one.add_argument("--dataset_path", metavar="FOLDER", help="folder that holds the run's data on this machine")
        one.add_argument("--quiet", action="store_true", help="show no progress bar")
    return parser


if __name__ == "__main__":
    leave(main())
