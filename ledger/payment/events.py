"""Read a contract's events from a node that limits the blocks of a request, and read no block twice."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from decentralized.ledger.payment.failures import NodeFailure, translate_errors

if TYPE_CHECKING:
    from web3 import Web3
    from web3.contract import Contract
    from web3.types import BlockData

LOG_BLOCKS = 500  # the most blocks in one request
WIDEN_AFTER = 50  # full ranges; what looked like a limit may have been a passing failure


@dataclass
class Reading:
    """Hold the events from the moment ``since`` to before ``next_block``, on the chain that leads to ``head``."""

    since: int
    next_block: int
    head: BlockData
    events: list[dict[str, Any]] = field(default_factory=list)


class EventReader:
    """Remember the events of one chain, and how many blocks its node accepts in a request."""

    def __init__(self, web3: Web3) -> None:
        self.web3 = web3
        self.width = LOG_BLOCKS
        self.full_ranges = 0
        self.readings: dict[tuple[str, str], Reading] = {}

    def read_events(self, contract: Contract, name: str, since: int) -> list[dict[str, Any]]:
        """Return the arguments of at least all events from a moment on. After a NodeFailure, a new call continues."""
        head = self.web3.eth.get_block("latest")
        reading = self.readings.get((contract.address, name))
        if reading is None or not self._is_usable(reading, since, head):
            reading = Reading(since, self._find_block_before(since, head["number"]), head)
            self.readings[contract.address, name] = reading
        reading.head = head
        while reading.next_block <= head["number"]:
            self._read_range(contract, name, reading)
        return list(reading.events)

    def forget_events(self) -> None:
        """Let the next call read its blocks again. A node that lags behind omits events without an error."""
        self.readings.clear()

    def _is_usable(self, reading: Reading, since: int, head: BlockData) -> bool:
        """Return whether a reading covers a moment, and the chain has not replaced its blocks."""
        if not reading.since <= since <= reading.head["timestamp"] or head["number"] < reading.head["number"]:
            return False
        return self.web3.eth.get_block(reading.head["number"])["hash"] == reading.head["hash"]

    def _find_block_before(self, moment: int, last: int) -> int:
        """Search backwards, because nodes forget old blocks."""
        span = 1
        while span < last and self.web3.eth.get_block(last - span)["timestamp"] >= moment:
            span *= 2
        return max(0, last - span)

    def _read_range(self, contract: Contract, name: str, reading: Reading) -> None:
        """Read the next blocks. Any failure halves the range, because each provider refuses in its own way."""
        first = reading.next_block
        count = min(self.width, reading.head["number"] - first + 1)
        width = self.width
        while True:
            try:
                with translate_errors("eth_getLogs"):
                    logs = contract.events[name]().get_logs(from_block=first, to_block=first + count - 1)
                break
            except NodeFailure:
                if count == 1:
                    raise
                count //= 2
                width = count
        reading.events += [dict(log["args"]) for log in logs]
        reading.next_block += count
        self.width = width
        if count == width:
            self.full_ranges += 1
            if self.full_ranges % WIDEN_AFTER == 0:
                self.width = min(2 * width, LOG_BLOCKS)
