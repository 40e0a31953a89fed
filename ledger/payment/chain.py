"""An Ethereum chain, behind the few things that the ledger does with one.

``Chain.embedded()`` is one in this process (eth-tester on py-evm): it ends with the process, and its time is moved at
will. ``Chain.connect(url)`` is any node that speaks JSON-RPC: anvil, or a real one, on which time passes by itself.
Nothing else in the project knows of either.
"""

from __future__ import annotations

import contextlib
import logging
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from decentralized.ledger.payment.compiler import CONTRACTS, INSTALL, compiled, same_recursion_limit
from decentralized.ledger.payment.events import EventReader
from decentralized.ledger.payment.failures import LackOfFunds, NodeFailure, Refused, outlast_failures, translate_errors
from decentralized.ledger.payment.transactions import AGAIN, POLL, Transaction, estimate_fees, find_pending
from decentralized.utils.errors import UsageError

if TYPE_CHECKING:
    from web3 import Web3
    from web3.contract import Contract

T = TypeVar("T")
EMBEDDED_GAS = 15_000_000  # the limit of each transaction on the embedded chain: nobody pays for it
MNEMONIC = "test test test test test test test test test test test junk"  # of the accounts of test chains, anvil's too
PAUSE = 30.0  # seconds between two looks at a dispute on a real chain
SPARE_GAS = 100_000  # beyond the estimate, because the state may change before a transaction gets into a block


class Chain:
    """One chain, and the accounts that transactions can be sent from here.

    accounts: addresses; those of ``keys`` come first, then those that the node signs for.
    pending_file: where the hashes of a pending transaction are kept, so that a restarted command can raise its fee.
    """

    def __init__(self, web3: Web3, keys: Sequence[str] = (), gas: int | None = None) -> None:
        self.web3, self.gas = web3, gas
        self.chain_id = web3.eth.chain_id
        signers = [_account(web3, number, key) for number, key in enumerate(keys, start=1)]
        self._signers = {signer.address: signer for signer in signers}
        self.accounts = [signer.address for signer in signers]
        with contextlib.suppress(NodeFailure), translate_errors("eth_accounts"):  # hosted nodes may disable it
            self.accounts += web3.eth.accounts
        self._tester = getattr(web3.provider, "ethereum_tester", None)
        self.events = EventReader(web3)
        self.pending_file: Path | None = None
        self.is_time_real = False  # known after the first wait

    @classmethod
    @same_recursion_limit()
    def embedded(cls, accounts: int = 24) -> Chain:
        """A new chain in this process, with that many rich accounts. Raises UsageError where a package is missing."""
        try:
            from eth_tester import EthereumTester, PyEVMBackend
            from web3 import EthereumTesterProvider, Web3
        except ImportError as error:
            raise UsageError(f"a chain needs the missing package '{error.name}': {INSTALL}.") from None
        for name in ("eth", "eth_tester"):
            logging.getLogger(name).setLevel(logging.ERROR)
        backend = PyEVMBackend.from_mnemonic(MNEMONIC, num_accounts=accounts)
        return cls(Web3(EthereumTesterProvider(EthereumTester(backend))), gas=EMBEDDED_GAS)

    @classmethod
    @same_recursion_limit()
    def connect(cls, url: str, keys: Sequence[str] = ()) -> Chain:
        """The chain of the node at ``url`` (http, https); ``keys``: private keys, in hexadecimal, to sign with here.

        Raises UsageError where a package is missing or nothing answers.
        """
        try:
            from web3 import Web3
            from web3.middleware import ExtraDataToPOAMiddleware

            from decentralized.ledger.payment.node import Node
        except ImportError as error:
            raise UsageError(f"a chain needs the missing package '{error.name}': {INSTALL}.") from None
        node = Node(url)
        web3 = Web3(node)
        web3.middleware_onion.inject(ExtraDataToPOAMiddleware, layer=0)  # Polygon and BNB Chain have long extraData
        try:
            return cls(web3, keys)
        except NodeFailure as failure:
            raise UsageError(f"--rpc: no Ethereum node answers at {node.url.host} ({failure.reason}).") from None

    def deploy(self, name: str, *arguments: Any, sender: str, folder: Path = CONTRACTS) -> tuple[Contract, int]:
        """A new contract of ``folder/NAME.vy``, and the gas that it used."""
        code = compiled(name, folder)
        factory = self.web3.eth.contract(abi=code["abi"], bytecode=code["bytecode"])
        address, gas = self._transact(f"deploying {name}", factory.constructor(*arguments), sender)
        return self.web3.eth.contract(address, abi=code["abi"]), gas

    def at(self, name: str, address: str) -> Contract:
        """The contract NAME that is already on the chain at ``address``. Raises UsageError where none is."""
        if not self.web3.is_address(address) or not self.web3.eth.get_code(self.web3.to_checksum_address(address)):
            raise UsageError(f"there is no contract at {address} on this chain.")
        return self.web3.eth.contract(self.web3.to_checksum_address(address), abi=compiled(name)["abi"])

    def send(self, contract: Contract, function: str, *arguments: Any, sender: str) -> int:
        """Calls a function in a transaction; its gas. Raises Refused, with the contract's reason, where it reverts."""
        call = contract.functions[function](*self._arguments(arguments))
        return self._transact(function, call, sender)[1]

    def call(self, contract: Contract, function: str, *arguments: Any) -> Any:
        """What a function returns, as of the last block. Raises Refused where it reverts."""
        with translate_errors(function):
            return contract.functions[function](*self._arguments(arguments)).call()

    def address(self, text: str) -> str:
        """The address in the mixed case that carries its checksum (EIP-55). Raises UsageError for what is no address,
        and for
        mixed case whose checksum is another's: a digit is wrong."""
        digits = text[2:] if self.web3.is_address(text) else ""
        if not digits or (digits not in (digits.lower(), digits.upper()) and not self.web3.is_checksum_address(text)):
            raise UsageError(
                f"{text!r} is not a valid address: use 0x and 40 hexadecimal digits, in one case or with a valid "
                "checksum."
            )
        return self.web3.to_checksum_address(text)

    def _arguments(self, arguments: Sequence[Any]) -> list[Any]:
        """Arguments with every address as the library wants it."""
        return [
            self._arguments(value) if isinstance(value, list | tuple)
            else self.address(value) if isinstance(value, str) and value.startswith("0x") and len(value) == 42
            else value
            for value in arguments
        ]  # fmt: skip

    def _transact(self, action: str, call: Any, sender: str) -> tuple[str, int]:
        options = {"from": sender} | ({"gas": self.gas} if self.gas else {})
        with translate_errors(action):
            try:
                receipt = self._send_transaction(call, options).await_receipt(action)
            except NodeFailure as failure:
                if LackOfFunds.WORDS.search(failure.reason):
                    raise LackOfFunds(action, sender) from None
                raise
            if not receipt["status"]:
                getattr(call, "call", call.estimate_gas)(options)  # to hear why; a constructor has no call
                raise Refused(action, "")
        return receipt["contractAddress"], receipt["gasUsed"]

    def _send_transaction(self, call: Any, options: dict[str, Any]) -> Transaction:
        sender = options["from"]
        signer = self._signers.get(sender)
        if self._tester and not signer:  # it mines at once, so save the requests for fees and the nonce
            return Transaction(self.web3, options, signer=None, file=None, hashes=[call.transact(options).to_0x_hex()])
        gas = self.gas or call.estimate_gas(options) + SPARE_GAS  # the node tries it, and refuses what reverts
        nonce = self.web3.eth.get_transaction_count(sender, "pending")
        fields = {"from": sender, "gas": gas, "nonce": nonce, "chainId": self.chain_id}
        fields = call.build_transaction(fields | estimate_fees(self.web3))
        if not fields["to"]:  # a new contract
            del fields["to"]
        transaction = Transaction(self.web3, fields, signer, self.pending_file)
        transaction.send_offer()
        return transaction

    def settle(self) -> None:
        """Returns when no transaction from our accounts waits for a block, such as one of a command that was stopped:
        what is on the chain then says what is left to do."""
        for account in self.accounts:
            self._settle_account(account)

    def _settle_account(self, account: str) -> None:
        count = partial(self.web3.eth.get_transaction_count, account)

        def has_pending() -> bool:
            return count("pending") > count("latest")

        if not has_pending():
            return
        print(f"an earlier transaction of {account} is still pending; waiting for it. {AGAIN}", file=sys.stderr)
        if self.pending_file:
            transaction = find_pending(self.web3, self.pending_file, account, self._signers.get(account))
            if transaction:
                transaction.await_receipt("resuming")
        while outlast_failures(has_pending):
            time.sleep(POLL)

    def finish_step(self, step: Callable[[], T]) -> T:
        """Repeat a step until the node lets it finish. The step must read from the chain what is left to send."""
        return outlast_failures(step, recover=partial(outlast_failures, self.settle))

    @property
    def now(self) -> int:
        """The time of the last block, in seconds since 1970."""
        return self.web3.eth.get_block("latest")["timestamp"]

    def wait_until(self, moment: int) -> None:
        """Returns when a block's time is ``moment`` or later: at once on a chain for tests, whose time is moved."""
        seconds = self._count_seconds_until(moment)
        if seconds <= 0:
            return
        if self._test_call("evm_increaseTime", seconds) or self._travel(moment):
            self._test_call("evm_mine")
        seconds = self._count_seconds_until(moment)
        if seconds > 0:
            self.is_time_real = True
            print(f"waiting {seconds:,} s for the time of the chain", file=sys.stderr)
        while self._count_seconds_until(moment) > 0:
            time.sleep(POLL)

    def _count_seconds_until(self, moment: int) -> int:
        return moment - outlast_failures(lambda: self.now)

    def pause(self, moment: int) -> None:
        """Wait until a moment, but only briefly where time passes by itself."""
        if self.is_time_real:
            time.sleep(min(PAUSE, max(POLL, self._count_seconds_until(moment))))
        else:
            self.wait_until(moment)

    def read_events(self, contract: Contract, name: str, since: int) -> list[dict[str, Any]]:
        """Return the arguments of a contract's events of this name: at least all from a moment on."""
        return self.events.read_events(contract, name, since)

    def _travel(self, moment: int) -> bool:
        if self._tester is not None:
            self._tester.time_travel(moment)
        return self._tester is not None

    def _test_call(self, method: str, *arguments: Any) -> Any:
        """Return the answer of a test chain. Return None after any failure, since real nodes refuse in many ways."""
        with contextlib.suppress(NotImplementedError, NodeFailure):
            return self.web3.provider.make_request(method, list(arguments)).get("result")
        return None


def _account(web3: Web3, number: int, key: str) -> Any:
    """The account of a private key; the key itself is in no message."""
    try:
        return web3.eth.account.from_key(key)
    except Exception as error:  # ValueError, binascii.Error, a ValidationError of eth-keys
        raise UsageError(
            f"LEDGER_ACCOUNTS: entry {number} is not a private key (64 hexadecimal digits; separate keys by spaces)."
        ) from error
