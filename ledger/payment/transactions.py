"""Get a transaction into a block, although fees rise and the node fails.

All offers of a transaction have the same nonce, so at most one of them counts. web3's ``replace_transaction`` is not
used, because it cannot replace a transaction that the node has dropped.
"""

from __future__ import annotations

import contextlib
import re
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from decentralized.ledger.payment.failures import NodeFailure, Refused, outlast_failures, translate_errors
from decentralized.utils.files import replaced
from decentralized.utils.process.progress import say

if TYPE_CHECKING:
    from eth_account.signers.local import LocalAccount
    from web3 import Web3

POLL = 2.0  # seconds between two looks at a real chain
LOOKS = 60  # after so many, a transaction counts as stuck
FEE_LIMIT = 4  # times the current fee; a transaction that offers so much is stuck for another reason
TIP = "maxPriorityFeePerGas"
AGAIN = "If this command is interrupted, run it again: it continues, and nothing is paid twice."


@dataclass
class Transaction:
    """Hold the fields of a transaction, and the hashes of its offers.

    signer: None if the node signs. file: keeps the hashes until one is in a block, for a command that is restarted.
    """

    web3: Web3
    fields: Any
    signer: LocalAccount | None
    file: Path | None
    hashes: list[str] = field(default_factory=list)

    def send_offer(self) -> None:
        """Send the transaction with its present fees."""
        if self.signer is None:
            self._keep_hash(self.web3.eth.send_transaction(self.fields).to_0x_hex())
            return
        signed = self.signer.sign_transaction(self.fields)
        self._keep_hash(signed.hash.to_0x_hex())
        try:
            self.web3.eth.send_raw_transaction(signed.raw_transaction)
        except NodeFailure:  # perhaps only the answer was lost
            with contextlib.suppress(NodeFailure):
                if look_up(self.web3.eth.get_transaction, [signed.hash.to_0x_hex()]):
                    return
            raise

    def await_receipt(self, action: str) -> Any:
        """Return the receipt of the offer that gets into a block, however long that takes."""
        is_nonce_used = False
        last_line = ""
        while not (receipt := self._poll_receipt()):
            if is_nonce_used:  # and the node has had time to find the receipt
                raise NodeFailure(action, "another transaction of the account took its place: repeat the command")
            count = outlast_failures(lambda: self.web3.eth.get_transaction_count(self.fields["from"], "latest"))
            is_nonce_used = count > self.fields["nonce"]
            if not is_nonce_used:
                line = f"{action}: transaction {self.hashes[0]} is still pending; {self._renew_offer(action)}. {AGAIN}"
                if line != last_line:
                    say(line)
                last_line = line
        if self.file:
            with contextlib.suppress(OSError):
                self.file.unlink()
        return receipt

    def _poll_receipt(self) -> Any:
        """Return a receipt, or None if the transaction is stuck. Older offers are looked up once, to save requests."""
        for _ in range(LOOKS):
            if receipt := self._find_receipt(self.hashes[-1:]):
                return receipt
            time.sleep(POLL)
        return self._find_receipt(self.hashes)

    def _find_receipt(self, hashes: list[str]) -> Any:
        return outlast_failures(lambda: look_up(self.web3.eth.get_transaction_receipt, hashes))

    def _renew_offer(self, action: str) -> str:
        """Send the transaction again, and return what to tell the user."""
        try:
            with translate_errors(action):
                fees = raise_fees(self.fields, estimate_fees(self.web3))
                self.fields |= fees
                self.send_offer()
        except Refused as refusal:  # an earlier offer may still get into a block
            return f"sending it again failed ({refusal.reason})"
        return "sent it again with a higher fee" if fees else "its fee is high enough, so waiting for it"

    def _keep_hash(self, offer: str) -> None:
        if offer not in self.hashes:
            self.hashes.append(offer)
        if self.file:
            with contextlib.suppress(OSError, ValueError), replaced(self.file) as temporary:  # it may be read-only
                temporary.write_text("\n".join(self.hashes), encoding="ascii")


def look_up(request: Any, hashes: list[str]) -> Any:
    """Return the node's answer about the newest of these transactions that it knows, or None."""
    from web3.exceptions import TransactionNotFound

    for offer in reversed(hashes):
        with contextlib.suppress(TransactionNotFound):
            return request(offer)
    return None


def find_pending(web3: Web3, file: Path, sender: str, signer: LocalAccount | None) -> Transaction | None:
    """Return the sender's pending transaction that a file names. Its fields come from the node, so somebody else's
    file cannot make the sender sign something new."""
    try:
        hashes = re.findall(r"0x[0-9a-f]{64}", file.read_text(encoding="ascii"))
    except (OSError, ValueError):
        return None
    sent = look_up(web3.eth.get_transaction, hashes)
    if not sent or sent["from"] != sender or sent.get("blockNumber") is not None:
        return None
    fee_names = ["maxFeePerGas", TIP] if sent.get("maxFeePerGas") is not None else ["gasPrice"]
    fields = {name: sent[name] for name in ("from", "nonce", "gas", "value", *fee_names)}
    fields |= {"data": sent["input"], "chainId": web3.eth.chain_id}
    if sent.get("to"):
        fields["to"] = sent["to"]
    return Transaction(web3, fields, signer, file, hashes)


def estimate_fees(web3: Web3) -> dict[str, int]:
    """Return the fees to offer now: twice the base fee plus a tip, or a plain price on a chain without a base fee."""
    base_fee = web3.eth.get_block("latest").get("baseFeePerGas")
    if base_fee is None:
        return {"gasPrice": web3.eth.gas_price}
    try:
        tip: int = web3.eth.max_priority_fee
    except NodeFailure:  # not every node has this method
        tip = max(1, web3.eth.gas_price - base_fee)
    return {"maxFeePerGas": 2 * base_fee + tip, TIP: tip}


def raise_fees(offer: dict[str, Any], current_fees: dict[str, int]) -> dict[str, int]:
    """Return the fees of the next offer, or none at the limit. A node replaces an offer only if all its fees rise."""
    names = [name for name in ("gasPrice", "maxFeePerGas", TIP) if name in offer]
    fees = {name: max(offer[name] * 5 // 4 + 1, current_fees.get(name, 0)) for name in names}
    is_too_low = any(offer[name] < current_fees.get(name, 0) for name in names)
    is_within_limit = max(fees.values()) <= FEE_LIMIT * max(current_fees.values())
    return fees if is_too_low or is_within_limit else {}
