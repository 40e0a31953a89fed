"""A hosted node on loopback. It limits ranges of events, refuses unknown methods, has long extraData, signs nothing,
and echoes the key of its URL in every refusal."""

import contextlib
import json
import socket
import threading
from collections.abc import Mapping
from http.server import BaseHTTPRequestHandler, HTTPServer

from decentralized.ledger.payment.chain import Chain

KEY = "Zq7xK2mW9vTb4RnY8cLp"
REFUSALS = (400, 413, 429, 503, 200, "drop", "page", "text", "header")
METHODS = """chainId blockNumber getBlockByNumber getCode call estimateGas gasPrice getLogs getTransactionCount
    getTransactionReceipt getTransactionByHash sendRawTransaction""".split()


def encode(value):
    """Return a value as JSON-RPC has it."""
    if isinstance(value, Mapping):
        return {name: encode(entry) for name, entry in value.items()}
    if isinstance(value, list | tuple):
        return [encode(entry) for entry in value]
    if isinstance(value, bytes):
        return "0x" + bytes(value).hex()
    return hex(value) if type(value) is int else value


class MockNode(HTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.host = f"127.0.0.1:{self.server_port}"
        self.url = f"http://{self.host}/v2/{KEY}"
        self.chain = Chain.embedded(3)
        self.tester = self.chain.web3.provider.ethereum_tester
        self.keys = [key.to_hex() for key in self.tester.backend.account_keys]
        self.refusal = 400  # of unknown methods and long ranges
        self.most_blocks = 10
        self.faults = {}  # how the next requests of a method fail; "lose" executes one, and drops the answer
        self.held_offers = 0  # so many of the next transactions stay in the pool
        self.pool = {}
        self.offers = []
        self.read_blocks = []
        self.on_sleep = lambda seconds: None
        self.sleeps = 0
        self.is_open = True

    def sleep(self, seconds):
        self.sleeps += 1
        assert self.sleeps < 1000, "the client waits for ever"
        self.on_sleep(seconds)

    def serve_requests(self):
        while self.is_open:
            self.handle_request()

    def choose_fault(self, method, params):
        if method in self.faults:
            fault = self.faults[method].pop(0)
            if not self.faults[method]:
                del self.faults[method]
            return fault
        if method == "eth_getLogs":
            blocks = range(int(params[0]["fromBlock"], 16), int(params[0]["toBlock"], 16) + 1)
            if len(blocks) > self.most_blocks:
                return self.refusal
            self.read_blocks += blocks
        return None if method.removeprefix("eth_") in METHODS else self.refusal

    def execute(self, method, params):
        from eth_account.typed_transactions import TypedTransaction
        from hexbytes import HexBytes

        web3 = self.chain.web3
        if method == "eth_sendRawTransaction":
            fields = TypedTransaction.from_bytes(HexBytes(params[0])).as_dict()
            fields |= {"from": web3.eth.account.recover_transaction(params[0]), "input": fields["data"]}
            fields["raw"] = params[0]
            self.offers.append(fields)
            self.pool = {}
            if self.held_offers:
                self.held_offers -= 1
                offer = web3.keccak(hexstr=params[0]).to_0x_hex()
                self.pool[offer] = fields
                return offer
        if method == "eth_getTransactionByHash" and params[0] in self.pool:
            return self.pool[params[0]]
        if method == "eth_getTransactionCount" and params[1] == "pending":
            return web3.eth.get_transaction_count(params[0]) + len(self.pool)
        if method == "eth_estimateGas":  # one execution, where eth-tester would search with many
            self.execute("eth_call", [params[0], "latest"])
            return 8_000_000
        result = web3.manager._make_request(method, params)["result"]
        return {**result, "extraData": bytes(97)} if method == "eth_getBlockByNumber" else result


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        fault = self.server.choose_fault(request["method"], request["params"])
        echo = f"refused {self.path} {self.headers['Authorization']} {KEY} {KEY[:10].upper()}..."
        answer = {"error": {"code": -32600, "message": echo, "data": {"url": echo}}}
        if request["method"] in ("eth_accounts", "eth_maxPriorityFeePerGas"):
            answer["error"]["code"] = -32601
        if fault in (None, "lose"):
            try:
                answer = {"result": encode(self.server.execute(request["method"], request["params"]))}
            except Exception as error:
                answer = {"error": {"code": -32000, "message": str(error)}}
        if fault in ("drop", "lose"):
            return
        if fault == "text" and request["method"].startswith("eth_"):
            answer = {"result": echo}
        body = echo if fault in (413, 503, "page") else json.dumps({"jsonrpc": "2.0", "id": request["id"], **answer})
        status = fault if isinstance(fault, int) else 200
        header = f"{echo}\r\n" if fault == "header" else ""  # urllib3 warns of it
        self.wfile.write(f"HTTP/1.0 {status} {echo}\r\n{header}\r\n{body}".encode())


@contextlib.contextmanager
def serve_node(monkeypatch):
    """Yield a running node. The client does not sleep, but calls the node's ``on_sleep``."""
    with MockNode() as node:
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        monkeypatch.delenv("LEDGER_ACCOUNTS", raising=False)
        monkeypatch.setattr("time.sleep", node.sleep)
        monkeypatch.setattr("decentralized.ledger.payment.transactions.LOOKS", 2)
        thread = threading.Thread(target=node.serve_requests)
        thread.start()
        try:
            yield node
        finally:
            node.is_open = False
            socket.create_connection(node.server_address).close()
            thread.join()
