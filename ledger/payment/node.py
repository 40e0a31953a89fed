"""Send web3's requests to a node over HTTP, and turn every kind of failure into NodeFailure.

web3's own provider puts the URL, with its key, into logs and exceptions. Here web3 never learns the URL, and sees an
answer only after the key is removed from it. Import this module only when it is needed, because it imports web3.
"""

from __future__ import annotations

import contextlib
import logging
import re
import time
from collections.abc import Iterator
from typing import Any

from decentralized.ledger.payment.compiler import same_recursion_limit
from decentralized.ledger.payment.failures import NodeFailure
from decentralized.ledger.payment.node_url import NodeUrl
from decentralized.utils.errors import show_text
from decentralized.utils.files import parse_json

with same_recursion_limit():
    import requests
    from web3.providers import JSONBaseProvider
    from web3.types import RPCEndpoint, RPCResponse

TIMEOUT = 30.0  # seconds
DELAYS = (0.25, 0.5, 1.0, 2.0)  # seconds before each repetition of a failed request
UNKNOWN_METHOD = -32601  # JSON-RPC's error code
MAY_REVERT = ("eth_call", "eth_estimateGas", "eth_sendTransaction", "eth_sendRawTransaction")
MAY_FIND_NOTHING = ("eth_getTransactionReceipt", "eth_getTransactionByHash")
RESULT_TYPES = {"eth_accounts": list, "eth_getLogs": list, "eth_getBlockByNumber": dict}
HEXADECIMAL = re.compile(r"0x[\da-fA-F]*")


class Node(JSONBaseProvider):
    """Provide web3 with the node at a URL."""

    def __init__(self, url: str) -> None:
        super().__init__()
        self.url = NodeUrl(url)
        self._secret_url = url
        self._session = requests.Session()
        self._session.headers["Content-Type"] = "application/json"

    def make_request(self, method: RPCEndpoint, params: Any) -> RPCResponse:
        """Return a result, or the error of a contract that reverts. Raise NodeFailure for everything else."""
        delays = list(DELAYS) if is_worth_repeating(method, params) else []
        while True:
            answer = self._post(self.encode_rpc_request(method, params))
            error = answer.get("error") or {}
            if not error and is_result(method, answer["result"]):
                return {"jsonrpc": "2.0", "id": 0, "result": self._hide_key(answer["result"])}
            if not isinstance(error, dict):
                error = {"message": error}
            message = self.url.hide_key(str(error.get("message") or "no valid answer"))
            if method in MAY_FIND_NOTHING and message == "transaction not found":
                return {"jsonrpc": "2.0", "id": 0, "result": None}
            # A provider's servers may lag behind our last transaction, so ask again before giving up the next one.
            is_doubtful = method == "eth_estimateGas" and bool(delays)
            if method in MAY_REVERT and "revert" in str(error).lower() and not is_doubtful:
                data = self._hide_key(str(error.get("data")))
                return {"jsonrpc": "2.0", "id": 0, "error": {"code": 3, "message": message, "data": data}}
            if not delays or error.get("code") == UNKNOWN_METHOD:
                raise NodeFailure(method, show_text(message, 200), f"the node at {self.url.host}")
            time.sleep(delays.pop(0))

    def _post(self, request: bytes) -> dict[str, Any]:
        """Return an answer with a result or an error. An exception raised here would have the URL in its context."""
        try:
            with mute_http_logs():
                response = self._session.post(self._secret_url, data=request, timeout=TIMEOUT)
        except Exception as error:  # requests lets some errors of urllib3 and of codecs through
            return {"error": type(error).__name__}
        with contextlib.suppress(ValueError, RecursionError):
            answer = parse_json(response.content.decode())
            if isinstance(answer, dict) and answer.get("error"):
                return {"error": answer["error"]}
            if isinstance(answer, dict) and "result" in answer and response.ok:
                return {"result": answer["result"]}
        return {"error": "no valid answer" if response.ok else f"HTTP {response.status_code}"}

    def _hide_key(self, value: Any) -> Any:
        """Remove the key from all texts in an answer. The data of the chain, which is hexadecimal, stays as it is."""
        if isinstance(value, dict):
            return {name: self._hide_key(entry) for name, entry in value.items()}
        if isinstance(value, list):
            return [self._hide_key(entry) for entry in value]
        if isinstance(value, str) and not HEXADECIMAL.fullmatch(value):
            return self.url.hide_key(value)
        return value


def is_worth_repeating(method: str, params: Any) -> bool:
    """Return whether a failed request is sent again. A transaction may be: its nonce lets it count only once."""
    if method == "eth_getLogs":
        return params[0].get("fromBlock") == params[0].get("toBlock")  # a longer range is halved instead
    return method.startswith("eth_") and method != "eth_maxPriorityFeePerGas"  # many nodes lack the others


def is_result(method: str, result: Any) -> bool:
    """Return whether a result is of the kind that the method gives. A node that lags behind gives null for a block."""
    if not method.startswith("eth_"):
        return True
    if method in MAY_FIND_NOTHING:
        return result is None or isinstance(result, dict)
    if method in RESULT_TYPES:
        return isinstance(result, RESULT_TYPES[method])
    return bool(HEXADECIMAL.fullmatch(result)) if isinstance(result, str) else isinstance(result, int)


@contextlib.contextmanager
def mute_http_logs() -> Iterator[None]:
    """Drop urllib3's records in the block. They quote the path and the query, even at the level of warnings."""

    def is_kept(record: logging.LogRecord) -> bool:
        return False

    names = [name for name in list(logging.root.manager.loggerDict) if name.startswith("urllib3")]
    with contextlib.ExitStack() as filters:
        for logger in map(logging.getLogger, names):
            logger.addFilter(is_kept)
            filters.callback(logger.removeFilter, is_kept)
        yield
