"""From audited values to money: ``python -m ledger pay``, ``claim`` and ``demo``.

Without ``--rpc`` the whole game is played on a chain in this process, which shows what would be paid and costs nothing;
with it on the chain of that node, by accounts that the node signs for or whose private keys are in LEDGER_ACCOUNTS.
What was paid lies in payout.json: the list, its evidence, and all that a claim needs.

Legend: N workers.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from decentralized.ledger.payment.audited_values import Audited
from decentralized.ledger.signing.store import Store, cid
from decentralized.storage.run_files import read_json, read_record, write_json
from decentralized.utils.errors import UsageError
from decentralized.utils.files import read_bytes, replaced

if TYPE_CHECKING:
    from web3.contract import Contract

    from decentralized.ledger.payment.chain import Chain
    from decentralized.ledger.payment.payout import Paid

ACCOUNTS = "LEDGER_ACCOUNTS"
PAYOUT = "payout.json"
PENDING = ".payout-pending"
EVALUATORS = 3  # of the chain in this process, who all compute the same: scores are pure functions of the run


def chain_at(rpc: str | None, accounts: int, pending_file: Path | None = None) -> Chain:
    """The chain of a node, or one in this process with so many accounts."""
    from decentralized.ledger.payment.chain import Chain

    if rpc is None:
        return Chain.embedded(accounts)
    keys = [word for word in re.split(r"[\s,]+", os.environ.get(ACCOUNTS, "")) if word]
    chain = Chain.connect(rpc, keys)
    chain.pending_file = pending_file
    chain.settle()
    return chain


def check_accounts(chain: Chain) -> None:
    """Raise UsageError if no account can send a transaction."""
    if not chain.accounts:
        raise UsageError(f"this node has no accounts that can sign: put private keys into {ACCOUNTS}.")


def contracts(chain: Chain, rewards: str | None) -> tuple[Contract, Contract, dict[str, int]]:
    """Token and rewards, with the gas of what was deployed: new ones, or those at an address."""
    from decentralized.ledger.payment.payout import deploy

    check_accounts(chain)
    if rewards is None:
        return deploy(chain, chain.accounts[0])
    found = chain.at("Rewards", rewards)
    return chain.at("VNX", chain.call(found, "TOKEN")), found, {}


def pay(
    folder: Path, found: Audited, budget: int, *, rpc: str | None = None, rewards: str | None = None,
    accounts: Sequence[str] | None = None, nonce: int = 0,
) -> dict[str, Any]:
    """Pay workers by their audited values; what payout.json holds. Called again it goes on where it was stopped, and
    pays nothing twice. Raises :class:`UsageError` where one has no address (on the chain in this process each gets
    one)."""
    from decentralized.ledger.payment import payout

    N = len(found.values_N)
    before = read_json(folder / PAYOUT) if (folder / PAYOUT).exists() else {}
    if rpc is None and before.get("simulated") is False:
        raise UsageError(
            f"{folder / PAYOUT} records a real payment, and claims need it: a simulation does not replace it."
        )
    chain = chain_at(rpc, 1 + EVALUATORS + N, folder / PENDING)
    where = list(accounts or found.addresses)
    if rpc is None:
        where = [address or chain.accounts[1 + EVALUATORS + k] for k, address in enumerate(where)]
    missing = [k for k, address in enumerate(where) if address is None]
    if missing:
        raise UsageError(f"worker {missing[0]} has no payment address: give one per worker with "
                         "--addresses.")  # fmt: skip
    known = locate_contract(folder, nonce)
    token, contract, gas = contracts(chain, rewards or (contract_of(known, chain) if rpc else None))
    if rpc:
        write_json(known, {"chain_id": chain.chain_id, "rewards": contract.address})
    evaluators = chain.accounts[1 : 1 + (EVALUATORS if rpc is None else 1)] or chain.accounts[:1]
    store = Store(folder / "payout")
    paid = payout.pay(
        chain, contract, token, budget, [found.values_N.tolist()] * len(evaluators), where,
        bytes.fromhex(found.run), nonce, evaluators=evaluators, secret=secret_of(folder, nonce),
        put=lambda content: cid(store.put(content)),
    )  # fmt: skip
    record = record_of(paid, found, gas, rpc, before)
    write_json(folder / PAYOUT, record)  # from now on everybody can claim
    record = record_of(payout.claim_all(chain, contract, paid), found, gas, rpc, before)
    write_json(folder / PAYOUT, record)
    return record


def locate_contract(folder: Path, nonce: int) -> Path:
    """Return the file that a real payment writes before its deposit."""
    return folder / f".payout-contract-{nonce}.json"


def contract_of(path: Path, chain: Chain) -> str | None:
    """The contract by which this was begun to be paid: another one would pay it again."""
    if not path.exists():
        return None
    record = read_record(path, "chain_id", "rewards")
    there = record["chain_id"] == chain.chain_id and chain.web3.eth.get_code(record["rewards"])
    return record["rewards"] if there else None  # a chain for tests forgets


def secret_of(folder: Path, nonce: int) -> bytes:
    """What commitments are salted from: kept, for a payment that goes on after a kill."""
    path = folder / f".payout-secret-{nonce}"
    if not path.exists():
        with replaced(path) as temporary:
            temporary.touch(0o600)
            temporary.write_bytes(os.urandom(32))
    return read_bytes(path, "the secret of commitments", limit=32)


def record_of(
    paid: Paid, found: Audited, gas: dict[str, int], rpc: str | None, before: dict[str, Any]
) -> dict[str, Any]:
    """What payout.json holds: the evidence, whether it was forced and over what doubts, the list, the gas. ``before``:
    what it held, with the gas of what need not be done again."""
    record: dict[str, Any] = {
        "evidence": found.evidence, "forced": bool(found.doubts), "doubts": found.doubts,
        "simulated": rpc is None, "list": paid.payout.to_json(), "workers": paid.table(), "gas": {**gas, **paid.gas},
    }  # fmt: skip
    if rpc and before.get("list") == record["list"]:
        record["gas"] = before["gas"] | record["gas"]
        for row, then in zip(record["workers"], before["workers"], strict=True):
            row["gas"] = row["gas"] or then["gas"]
    return record


def claim(folder: Path, worker: int, rpc: str) -> int:
    """Claim one worker's amount from payout.json; the gas, 0 where it has got it before."""
    from decentralized.ledger.payment.payout import Payout, claim as claimed

    record = read_record(folder / PAYOUT, "list", "simulated")
    if record["simulated"]:
        raise UsageError(f"{folder / PAYOUT} records a simulated payment, which cannot be claimed: pay with --rpc URL.")
    chain = chain_at(rpc, 0, folder / f"{PENDING}-{worker}")
    owed = Payout.from_json(record["list"])
    if not 0 <= worker < len(owed.accounts):
        raise UsageError(f"--worker {worker}: the payment has workers 0 to {len(owed.accounts) - 1}.")
    rewards = chain.at("Rewards", owed.run.contract)
    if chain.call(rewards, "is_claimed", owed.run.id, worker):
        return 0
    check_accounts(chain)
    return claimed(chain, rewards, owed, worker)


def table(record: dict[str, Any]) -> str:
    """What is printed: a line a worker."""
    lines = [f"{'worker':>6s}  {'value':>12s}  {'amount':>22s}  {'gas':>9s}  account"]
    for row in record["workers"]:
        gas = "-" if row["gas"] is None else f"{row['gas']:,}"
        lines.append(f"{row['worker']:6d}  {row['value']:12.6f}  {row['amount']:22,}  {gas:>9s}  {row['account']}")
    total = sum(row["amount"] for row in record["workers"])
    lines.append(f"{'sum':>6s}  {'':12s}  {total:22,}")
    return "\n".join(lines)
