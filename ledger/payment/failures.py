"""Tell a contract's refusal, which is final, from a node's failure, which may pass."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Iterator
from typing import TypeVar

from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say

T = TypeVar("T")
LONGEST_DELAY = 30.0  # seconds before a failing node is asked again


class Refused(UsageError):
    """A transaction or call that the contract refused; ``reason`` is the contract's word for it."""

    def __init__(self, action: str, reason: str) -> None:
        super().__init__(f"the contract refused {action}: {reason}")
        self.reason = reason


class NodeFailure(Refused):
    """A request that the node refused or did not answer, as under a rate limit. It may succeed later."""

    advice = "If this lasts, restart the command with another --rpc."

    def __init__(self, action: str, reason: str, node: str = "the node") -> None:
        UsageError.__init__(self, f"{node} failed on {action} ({reason})")
        self.reason = reason


class LackOfFunds(NodeFailure):
    """A transaction whose sender cannot pay for its gas."""

    WORDS = re.compile(r"insufficient ?funds|enough balance|cannot afford", re.IGNORECASE)  # there is no error code
    advice = "Add funds to that account now, because the deadlines still apply."

    def __init__(self, action: str, sender: str) -> None:
        self.reason = f"{sender} has insufficient funds for the gas of {action}"
        UsageError.__init__(self, self.reason)


def outlast_failures(step: Callable[[], T], recover: Callable[[], None] = lambda: None) -> T:
    """Repeat a step until the node lets it finish. Call ``recover`` before each repetition."""
    delay = 1.0
    last_reason = None
    while True:
        try:
            return step()
        except NodeFailure as failure:
            if failure.reason != last_reason:
                say(f"{failure}: trying again. {failure.advice}")
            last_reason = failure.reason
        time.sleep(delay)
        delay = min(2 * delay, LONGEST_DELAY)
        recover()


@contextlib.contextmanager
def translate_errors(action: str) -> Iterator[None]:
    """Turn the errors of web3 and eth-tester into Refused or NodeFailure."""
    from web3.exceptions import BadFunctionCallOutput, ContractLogicError, Web3RPCError

    try:
        yield
    except (BadFunctionCallOutput, ContractLogicError, Web3RPCError) as error:
        is_reverted = isinstance(error, ContractLogicError) or "revert" in str(error)
        raise (Refused if is_reverted else NodeFailure)(action, _read_reason(error)) from None
    except Exception as error:
        if type(error).__name__ != "TransactionFailed":  # eth-tester's, which need not be installed
            raise
        raise Refused(action, _read_reason(error)) from None


def _read_reason(error: Exception) -> str:
    text = str(getattr(error, "message", None) or error).removeprefix("execution reverted").strip(": ")
    return text if text and text != "b''" else "no reason given"
