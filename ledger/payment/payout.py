"""Make a payment on a chain, from the deposit to the claims.

The contracts are ledger/contracts/; their README has the rules.

Legend: N workers, E evaluators.
"""

from __future__ import annotations

import hashlib
import json
import secrets
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from decentralized.ledger.payment.amounts import FRACTION_BITS, MAX_WORKERS, fixed_point, lower_median
from decentralized.ledger.payment.contract_trees import hashed
from decentralized.ledger.payment.defence import Defence, describe_stakes
from decentralized.ledger.payment.failures import LackOfFunds, NodeFailure, Refused, outlast_failures
from decentralized.ledger.payment.payout_list import STAKE, ZERO, Payout, Periods, Run
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say

if TYPE_CHECKING:
    from web3.contract import Contract

    from decentralized.ledger.payment.chain import Chain

ANOTHER = "choose another --nonce to pay it again"


def run_id(requester: str, nonce: int, config: bytes) -> bytes:
    """The id that a deposit of ``requester`` for the configuration with that digest has, before it is made."""
    return hashed(requester, nonce, config)


def commitment(run: Run, sender: str, root: bytes, salt: bytes) -> bytes:
    """What an evaluator commits to."""
    return hashed(run.chain_id, run.contract, run.id, sender, root, salt)


def no_store(content: bytes) -> str:
    """Keeps nothing; names content by its SHA-256."""
    return hashlib.sha256(content).hexdigest()


def deploy(
    chain: Chain, owner: str, bond: int = 10**18, periods: Periods | None = None, supply: int = 10**27
) -> tuple[Contract, Contract, dict[str, int]]:
    """A token whose whole supply is ``owner``'s and the contract of rewards in it, with the gas of both."""
    token, token_gas = chain.deploy("VNX", supply, sender=owner)
    rewards, rewards_gas = chain.deploy("Rewards", token.address, bond, tuple(periods or Periods()), sender=owner)
    return token, rewards, {"deploy VNX": token_gas, "deploy Rewards": rewards_gas}


@dataclass(frozen=True)
class Paid:
    """A run that has been paid out as far as the chain's time has come.

    payout: the list. gas: of each kind of transaction, of the dearest one where there were several.
    claims: the gas of each worker's claim; None for one that has none, was made before, or whose turn has not come.
    """

    payout: Payout
    gas: dict[str, int]
    claims: list[int | None]

    def table(self) -> list[dict[str, Any]]:
        """One row a worker: worker, account, value (the median), amount (integer units), gas."""
        medians = [lower_median(values) / 2**FRACTION_BITS for values in zip(*self.payout.values_EN, strict=True)]
        columns = zip(self.payout.accounts, medians, self.payout.split.amounts, self.claims, strict=True)
        return [
            {"worker": worker, "account": account, "value": value, "amount": amount, "gas": gas}
            for worker, (account, value, amount, gas) in enumerate(columns)
        ]


def pay(
    chain: Chain,
    rewards: Contract,
    token: Contract,
    budget: int,
    values: Sequence[float] | Sequence[Sequence[float]],
    accounts: Sequence[str],
    config: bytes,
    nonce: int = 0,
    requester: str | None = None,
    evaluators: Sequence[str] | None = None,
    secret: bytes | None = None,
    put: Callable[[bytes], str] = no_store,
) -> Paid:
    """Plays every part but the workers': deposit, commitments, revealed values, and the list posted and defended.

    values: one evaluator's, [N], or several', [E, N]. accounts: of workers, [N]. config: digest of config.json, 32
    bytes.
    requester, evaluators: accounts that ``chain`` can send from; by default its first, which must own the token's
        supply and the contract, and those after it. One process that plays all parties proves nothing about them.
    secret: 32 bytes that commitments are salted from. Called again with the same arguments it goes on where it was
        killed; a secret that was not kept cannot be revealed by, and the bonds are lost. By default a new one.
    put: stores a list of values, or the payout list, as JSON, and returns its CID.
    Raises UsageError for input that cannot be paid, before anything is sent, and where this run was paid otherwise.
    """
    lists = [values] if isinstance(values[0], int | float) else values
    requester = requester or chain.accounts[0]
    evaluators = list(evaluators or chain.accounts[1 : 1 + len(lists)])
    accounts = [chain.address(account) for account in accounts]
    checked(lists, accounts, evaluators, config)
    seated = sorted(zip(evaluators, lists, strict=True), key=lambda seat: int(seat[0], 16))
    panel, values_EN = [account for account, _ in seated], [fixed_point(values_N) for _, values_N in seated]
    run = Run(chain.chain_id, rewards.address, run_id(requester, nonce, config), budget)
    payout = Payout.of(run, accounts, values_EN)
    periods, bond = Periods(*chain.call(rewards, "periods")), chain.call(rewards, "BOND")
    secret = secret or secrets.token_bytes(32)
    gas: dict[str, int] = {}

    def send(contract: Contract, function: str, *arguments: Any, sender: str = requester) -> None:
        try:
            used = chain.send(contract, function, *arguments, sender=sender)
        except Refused as refused:
            if refused.reason == "late" and function not in ("answer", "challenge"):
                raise given_back() from refused
            raise
        gas[function] = max(used, gas.get(function, 0))

    def given_back() -> UsageError:
        """What is left where this was stopped for too long: the deposit goes back."""
        chain.wait_until(chain.call(rewards, "panel", run.id)[-1])
        send(rewards, "refund", run.id)
        return UsageError(f"this run was not evaluated in time, and its deposit was returned: {ANOTHER}.")

    there, owed, _, _, _, roster, _, _, closed = chain.call(rewards, "runs", run.id)
    if there != ZERO and (owed, roster) != (budget, payout.roster.root):
        raise UsageError(f"this run already has a deposit of {owed}, or one for other addresses: {ANOTHER}.")
    if closed and payout.split.total:
        raise UsageError(f"the deposit of this run was returned: {ANOTHER}.")
    say(describe_stakes(payout, bond))
    if there == ZERO:
        check_events(chain, rewards)
        for account in panel:
            if not chain.call(rewards, "is_evaluator", account):
                send(rewards, "set_evaluator", account, True)
        send(token, "approve", rewards.address, budget + (STAKE + len(panel)) * bond)
        commit_by = chain.now + periods.reveal  # as long as revealing takes
        deposit = (nonce, config, payout.roster.root, len(accounts), panel, len(panel) // 2 + 1, commit_by, budget)
        try:
            send(rewards, "deposit", *deposit)
        except NodeFailure as failure:  # perhaps only the answer was lost
            outlast_failures(chain.settle)
            if outlast_failures(lambda: chain.call(rewards, "runs", run.id))[0] == ZERO:
                if isinstance(failure, LackOfFunds):
                    raise
                raise UsageError(f"{failure}. The deposit may still arrive, so repeat the command soon.") from None

    # From here on, giving up would cost bonds or the budget, so every step outlasts the node's failures.
    commit_by, check_by = outlast_failures(lambda: read_deadlines(chain, rewards, run))
    salts = [hashed(secret, run.id, seat) for seat in range(len(panel))]

    def commit_values(seat: int, account: str) -> None:
        if not any(chain.call(rewards, "values", run.id, seat)[0]):
            if account != requester and chain.call(token, "balanceOf", account) < bond:
                send(token, "transfer", account, bond)
            if account != requester and chain.call(token, "allowance", account, rewards.address) < bond:
                send(token, "approve", rewards.address, bond, sender=account)
            sealed = commitment(run, account, payout.lists[seat].root, salts[seat])
            send(rewards, "commit", run.id, seat, sealed, sender=account)

    def reveal_values(seat: int, account: str) -> None:
        revealed = chain.call(rewards, "values", run.id, seat)[1]
        if any(revealed) and revealed != payout.lists[seat].root:  # else the right list would be challenged
            raise UsageError(f"a different list of values was already posted for this run: {ANOTHER}.")
        if not any(revealed):
            cid = put(json.dumps([str(value) for value in values_EN[seat]]).encode())
            send(rewards, "reveal", run.id, seat, payout.lists[seat].root, salts[seat], cid, sender=account)

    def release_bond(seat: int) -> None:
        if not chain.call(rewards, "values", run.id, seat)[3]:
            send(rewards, "release_evaluator", run.id, seat)

    def refund_unused_budget() -> None:
        if payout.split.total == 0 and not chain.call(rewards, "runs", run.id)[8]:
            send(rewards, "refund", run.id)

    for seat, account in enumerate(panel):
        chain.finish_step(partial(commit_values, seat, account))
    chain.wait_until(commit_by)
    for seat, account in enumerate(panel):
        chain.finish_step(partial(reveal_values, seat, account))
    chain.wait_until(check_by)
    for seat in range(len(panel)):
        chain.finish_step(partial(release_bond, seat))

    cid = put(json.dumps(payout.to_json()).encode())
    Defence(chain, rewards, token, payout, cid, requester, send, periods, bond).finish_dispute()
    chain.finish_step(refund_unused_budget)
    return Paid(payout, gas, [None] * len(accounts))


def read_deadlines(chain: Chain, rewards: Contract, run: Run) -> tuple[int, int]:
    """Return when the evaluators of a deposit must have committed to their values, and checked them."""
    *_, commit_by, _, check_by = chain.call(rewards, "panel", run.id)
    if not commit_by:
        raise NodeFailure("eth_call", "it does not show the deposit yet")
    return commit_by, check_by


def check_events(chain: Chain, rewards: Contract) -> None:
    """Raise UsageError if the node gives no events. Otherwise only a dispute would show that, when it is too late."""
    try:
        chain.read_events(rewards, "Challenged", chain.now)
    except NodeFailure as failure:
        raise UsageError(
            f"{failure}. A payment cannot be defended without events, so nothing was deposited: use another --rpc."
        ) from None


def checked(
    lists: Sequence[Sequence[float]], accounts: Sequence[str], evaluators: Sequence[str], config: bytes
) -> None:
    """Raises UsageError where a run cannot be put to a chain."""
    if len(config) != 32:
        raise UsageError(f"a digest has {len(config)} bytes, but that of config.json needs 32.")
    if not 0 < len(accounts) <= MAX_WORKERS:
        raise UsageError(f"a payment needs 1 to {MAX_WORKERS:,} workers, not {len(accounts):,}.")
    if any(len(values_N) != len(accounts) for values_N in lists):
        raise UsageError(
            f"there are {len(accounts)} addresses for {[len(values_N) for values_N in lists]} values: give one per "
            "worker."
        )
    if not 0 < len(lists) <= 15 or len(set(evaluators)) != len(lists):
        raise UsageError(
            f"there are {len(lists)} lists of values from {len(set(evaluators))} evaluators: use one per evaluator, 1 "
            "to 15 in total."
        )
    if ZERO in accounts:
        raise UsageError(f"worker {list(accounts).index(ZERO)} has the payment address 0: give a valid address.")


def claim(chain: Chain, rewards: Contract, payout: Payout, worker: int, sender: str | None = None) -> int:
    """Claims one worker's amount, for its account whoever sends it; returns the gas.

    Raises Refused where the contract does not pay: too early, too late, paid already, nothing owed.
    """
    return chain.send(rewards, "claim", *payout.claim(worker), sender=sender or chain.accounts[0])


def claim_all(chain: Chain, rewards: Contract, paid: Paid) -> Paid:
    """``paid`` with the claims of all workers that are owed something and have not got it."""

    def claim_amount(worker: int, amount: int) -> int | None:
        if not amount or chain.call(rewards, "is_claimed", paid.payout.run.id, worker):
            return None
        return claim(chain, rewards, paid.payout, worker)

    amounts = enumerate(paid.payout.split.amounts)
    gas = [chain.finish_step(partial(claim_amount, worker, amount)) for worker, amount in amounts]
    used = {"claim": max(found)} if (found := [cost for cost in gas if cost is not None]) else {}
    return Paid(paid.payout, paid.gas | used, gas)
