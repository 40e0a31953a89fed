"""What the commands of ``python -m ledger`` do; each returns its exit code."""

from __future__ import annotations

import argparse
import os
import secrets
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

from decentralized.ledger.checking.dispute import judge, most_comparisons
from decentralized.ledger.checking.opening import judge_opening, open_round, read_opening
from decentralized.ledger.checking.replay import CannotJudge, Replay, chosen, job_of, shards_fit
from decentralized.ledger.checking.verify import Wrong, check_store, read_anchors, verify
from decentralized.ledger.demo import demo
from decentralized.ledger.payment import paying
from decentralized.ledger.payment.amounts import MAX_BUDGET
from decentralized.ledger.payment.audited_values import METHODS, audited
from decentralized.ledger.payment.paying import claim
from decentralized.ledger.plots import plot_payout
from decentralized.ledger.signing.keys import make_keys, read_keys, read_public
from decentralized.ledger.signing.signed_records import Ledger
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.process.progress import bar
from decentralized.visualization.report import write_report

WRONG = 1


def make(arguments: argparse.Namespace) -> int:
    """``keys``"""
    if not 1 <= arguments.workers <= 100_000:
        raise UsageError(f"--workers {arguments.workers}: use a number from 1 to 100000.")
    make_keys(Path(arguments.out), arguments.workers, os.environ.get("LEDGER_PASSPHRASE"), arguments.addresses)
    print(f"{arguments.workers} private keys, and keys.json with the public keys, written to {arguments.out}")
    return 0


def run_check(check: Callable[[argparse.Namespace], int], arguments: argparse.Namespace) -> int:
    """Run a command that checks a ledger. The first thing that is wrong, or cannot be judged, ends it with a line."""
    try:
        return check(arguments)
    except (CannotJudge, Wrong) as error:
        print(error)
        return WRONG


def check_ledger(arguments: argparse.Namespace) -> int:
    """``verify``"""
    folder = Path(arguments.ledger)
    anchors = read_anchors(Path(arguments.anchor)) if arguments.anchor else []
    known = read_public(Path(arguments.keys))[0] if arguments.keys else None
    checked = verify(folder, known, anchors)
    said = [f"{checked.describe_size()}: signatures, hash chains and roots are valid"]
    said.append(f"all {check_store(folder)} stored objects are intact")
    job = job_of(checked, arguments.dataset_path) if arguments.replay or arguments.private else None
    if job is not None and arguments.private:
        N = range(checked.workers)
        keys = read_keys(Path(arguments.private), N, os.environ.get("LEDGER_PASSPHRASE"))
        shards_fit(checked, job, {k: keys.salt(k) for k in N})
        said.append("the commitments of all workers match the samples of their shards")
    if job is not None and arguments.replay:
        rounds = chosen(arguments.replay, checked, seed=secrets.randbits(31))  # a cheater must not foresee them
        replay = Replay(checked, job)
        with bar(len(rounds), "replay", "round", arguments.quiet) as ticks:
            compared = replay.check(rounds, ticks.update)
        said.append(f"{len(rounds)} rounds recomputed: {compared} records are bitwise identical")
    if not checked.ended:
        said.append("there is no closing record: the run has not ended, or records are missing")
    print("; ".join(said))
    return 0


def anchors(arguments: argparse.Namespace) -> int:
    """``anchor``"""
    for line in Ledger(Path(arguments.ledger)).rounds():
        print(line["round"], line["chain"])
    return 0


def show(arguments: argparse.Namespace) -> int:
    """``open``"""
    checked = verify(Path(arguments.ledger))
    k = arguments.worker
    if not 0 <= k < checked.workers:
        raise UsageError(f"--worker {k}: the run has workers 0 to {checked.workers - 1}.")
    keys = read_keys(Path(arguments.keys), [k], os.environ.get("LEDGER_PASSPHRASE"))
    job = job_of(checked, arguments.dataset_path)
    opening = open_round(checked, job, k, arguments.round, keys)
    write_json(arguments.out, opening)
    print(
        f"{len(opening['samples'])} samples of worker {k} in round {arguments.round} and their proofs written to "
        f"{arguments.out}"
    )
    return 0


def decide(arguments: argparse.Namespace) -> int:
    """``judge``"""
    checked = verify(Path(arguments.ledger))
    if arguments.deadline_passed and not Path(arguments.opening).exists():
        if checked.is_older:
            job_of(checked, arguments.dataset_path)  # where this cannot be judged, the worker could not open it either
        print(
            f"{arguments.opening} does not exist and the deadline has passed: the worker that should have written it "
            "is convicted"
        )
        return WRONG
    opening = read_opening(Path(arguments.opening))
    print(judge_opening(checked, job_of(checked, arguments.dataset_path), opening))
    return 0


def pay_run(arguments: argparse.Namespace) -> int:
    """``pay``"""
    if arguments.method not in METHODS:
        raise unknown_name("--method", arguments.method, METHODS)
    if not 0 < arguments.budget <= MAX_BUDGET:
        raise UsageError(f"--budget {arguments.budget}: use a number from 1 to {MAX_BUDGET}.")
    if not 0 <= arguments.nonce < 2**64:
        raise UsageError(f"--nonce {arguments.nonce}: use a number from 0 to 2^64 - 1.")
    folder = Path(arguments.run)
    bounds = {"min_lds": arguments.min_lds, "max_l1": arguments.max_l1, "force": arguments.force}
    known = read_public(Path(arguments.keys))[0] if arguments.keys else None
    ledger = arguments.ledger and Path(arguments.ledger)
    is_begun = paying.locate_contract(folder, arguments.nonce).exists()
    found = audited(folder, arguments.method, **bounds, ledger=ledger, keys=known, is_begun=is_begun)
    for doubt in found.doubts:
        print(f"warning: --force pays although {doubt}", file=sys.stderr)
    where = {"rpc": arguments.rpc, "rewards": arguments.rewards, "accounts": arguments.addresses}
    record = paying.pay(folder, found, arguments.budget, **where, nonce=arguments.nonce)
    print(paying.table(record))
    print(f"{folder / paying.PAYOUT}, {plot_payout(folder)}"
          + ("; simulation only: nothing was paid (--rpc URL pays)" if arguments.rpc is None else ""))  # fmt: skip
    if RunFolder(folder).report_path.is_file():
        print(f"report: {write_report(folder)}")
    return 0


def claim_one(arguments: argparse.Namespace) -> int:
    """``claim``"""
    gas = claim(Path(arguments.run), arguments.worker, arguments.rpc)
    print(f"worker {arguments.worker} was " + (f"paid ({gas:,} gas)" if gas else "already paid"))
    return 0


def demonstrate(arguments: argparse.Namespace) -> int:
    """``demo``"""
    demo(arguments.results_dir, arguments.overwrite, arguments.quiet)
    return 0


def settle(arguments: argparse.Namespace) -> int:
    """``dispute``"""
    mine, theirs = (verify(Path(folder)) for folder in (arguments.ledger, arguments.theirs))
    found = judge(mine, theirs, job_of(mine, arguments.dataset_path))
    if found.round is None:
        print(f"{found.verdict}: {found.why}")
        return 0
    print(f"the ledgers differ from round {found.round} on ({found.comparisons} of at most "
          f"{most_comparisons(len(mine.rounds))} comparisons): {found.verdict}: {found.why}")  # fmt: skip
    return WRONG


COMMANDS: dict[str, Callable[..., int]] = {
    "keys": make,
    "verify": partial(run_check, check_ledger),
    "anchor": anchors,
    "open": partial(run_check, show),
    "judge": partial(run_check, decide),
    "pay": pay_run,
    "claim": claim_one,
    "demo": demonstrate,
    "dispute": partial(run_check, settle),
}
