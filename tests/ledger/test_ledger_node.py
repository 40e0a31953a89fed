"""A hosted node may limit, refuse and fail, and the key in its URL is never shown."""

import base64
import json

import pytest

from decentralized.ledger.__main__ import main
from decentralized.ledger.payment import payout
from decentralized.ledger.payment.chain import Chain, NodeFailure
from decentralized.ledger.payment.transactions import TIP, raise_fees
from decentralized.utils.errors import UsageError
from tests.ledger.ledger_game import WORKERS, refused
from tests.ledger.mock_node import KEY, REFUSALS, serve_node


@pytest.fixture
def node(monkeypatch):
    with serve_node(monkeypatch) as node:
        yield node


@pytest.fixture
def chain(node):
    return Chain.connect(node.url, node.keys[:1])


@pytest.fixture
def token(node, chain):
    return chain.at("VNX", node.chain.deploy("VNX", 1000, sender=chain.accounts[0])[0].address)


def transfer(chain, token, amount=1):
    return chain.send(token, "transfer", WORKERS[0], amount, sender=chain.accounts[0])


def list_causes(error):
    """Return the text of an error with all its causes, also the suppressed ones."""
    return f"{error!r} {list_causes(error.__cause__)} {list_causes(error.__context__)}" if error else ""


@pytest.mark.slow
def test_refused_ranges_are_halved_and_no_block_is_read_twice(node, chain, token):
    node.most_blocks = 3
    node.tester.mine_blocks(5)
    transfer(chain, token)
    for node.refusal in REFUSALS:
        reader = Chain.connect(node.url)
        events = reader.read_events(reader.at("VNX", token.address), "Transfer", 0)
        assert len(events) == 2 and reader.read_events(token, "Transfer", 0) == events
    assert node.read_blocks == list(range(8)) * len(REFUSALS)


@pytest.mark.slow
def test_events_of_a_replaced_block_are_forgotten(node, chain, token):
    snapshot = node.tester.take_snapshot()
    for amount in (5, 7):
        node.tester.revert_to_snapshot(snapshot)
        transfer(chain, token, amount)
        _, event = chain.read_events(token, "Transfer", 0)
        assert amount in event.values()


@pytest.mark.slow
def test_waiting_outlasts_unknown_methods_and_outages(node, chain):
    node.on_sleep = lambda seconds: node.faults or node.chain.wait_until(moment)
    for node.refusal in REFUSALS:
        moment = chain.now + 3600
        node.faults = {"eth_getBlockByNumber": [None, None, *[node.refusal] * 6]}
        chain.wait_until(moment)
        assert chain.is_time_real and chain.now >= moment and not node.faults


@pytest.mark.slow
@pytest.mark.parametrize("fate", ["stuck", "dropped", "interrupted"])
def test_a_pending_transaction_is_sent_again_with_a_higher_fee(node, chain, token, tmp_path, fate):
    def interrupt(seconds):
        node.on_sleep = lambda seconds: None
        raise KeyboardInterrupt

    chain.pending_file = tmp_path / "pending"
    node.held_offers = 2
    node.faults = {"eth_getTransactionReceipt": list(REFUSALS)}
    if fate == "dropped":
        node.on_sleep = lambda seconds: node.pool.clear()
    if fate == "interrupted":
        node.on_sleep = interrupt
        with pytest.raises(KeyboardInterrupt):
            transfer(chain, token)
        chain.settle()
    else:
        transfer(chain, token)
    first, second, third = node.offers
    assert all(third[fee] > 1.2 * second[fee] > 1.44 * first[fee] for fee in ("maxFeePerGas", TIP))
    assert chain.call(token, "balanceOf", WORKERS[0]) == 1 and not chain.pending_file.exists()


@pytest.mark.slow
@pytest.mark.parametrize("winner", ["first offer", "other transaction"])
def test_the_last_offer_need_not_be_the_one_that_counts(node, chain, token, winner):
    def mine_winner(seconds):
        if len(node.offers) == 2 and node.pool:
            node.pool.clear()
            if winner == "first offer":
                node.chain.web3.eth.send_raw_transaction(node.offers[0]["raw"])
            else:
                transfer(node.chain, node.chain.at("VNX", token.address))

    node.held_offers = 2
    node.on_sleep = mine_winner
    if winner == "first offer":
        assert transfer(chain, token)
    else:
        with pytest.raises(NodeFailure, match="took its place"):
            transfer(chain, token)
    assert chain.call(token, "balanceOf", WORKERS[0]) == 1


@pytest.mark.slow
def test_a_lost_answer_sends_nothing_twice_and_a_revert_keeps_its_reason(node, chain, token):
    node.faults = {"eth_sendRawTransaction": [429, "lose"]}
    assert transfer(chain, token) and chain.call(token, "balanceOf", WORKERS[0]) == 1
    with pytest.raises(UsageError, match="the contract refused") as direct:
        transfer(node.chain, node.chain.at("VNX", token.address), 5000)
    with refused(direct.value.reason):
        transfer(chain, token, 5000)


@pytest.mark.slow
def test_an_account_that_cannot_pay_for_gas_is_named(node, token):
    chain = Chain.connect(node.url, ["42" * 32])
    with pytest.raises(NodeFailure, match=f"{chain.accounts[0]} has insufficient funds for the gas of transfer"):
        transfer(chain, chain.at("VNX", token.address), 0)


@pytest.mark.slow
def test_a_revert_of_a_lagging_node_is_not_final(node, chain):
    owner, sender = node.chain.accounts[1], chain.accounts[0]
    token, _ = node.chain.deploy("VNX", 1000, sender=owner)
    node.on_sleep = lambda seconds: node.chain.send(token, "transfer", sender, 1, sender=owner)
    assert transfer(chain, chain.at("VNX", token.address))


@pytest.mark.slow
def test_a_payment_outlasts_a_stale_deposit_and_repeats_no_lost_transaction(node, monkeypatch):
    chain = node.chain
    token, rewards, _ = payout.deploy(chain, chain.accounts[0])
    stale = {"panel": chain.call(rewards, "panel", bytes(32))}
    sent = []

    def call_stale(contract, function, *arguments):
        return stale.pop(function, None) or Chain.call(chain, contract, function, *arguments)

    def lose_answer(contract, function, *arguments, sender):
        assert (function, sender) not in sent
        sent.append((function, sender))
        gas = Chain.send(chain, contract, function, *arguments, sender=sender)
        if ("deposit", chain.accounts[0]) in sent:
            raise NodeFailure(function, "HTTP 502")
        return gas

    monkeypatch.setattr(chain, "call", call_stale)
    monkeypatch.setattr(chain, "send", lose_answer)
    payout.pay(chain, rewards, token, 100, [1.0, 2.0], WORKERS[:2], bytes(32))
    assert sent[-1][0] == "release_poster"


def test_fees_follow_the_market_up_to_a_limit():
    assert raise_fees({"gasPrice": 100}, {"gasPrice": 900}) == {"gasPrice": 900}
    assert raise_fees({"gasPrice": 100}, {"gasPrice": 100}) == {"gasPrice": 126}
    assert raise_fees({"gasPrice": 350}, {"gasPrice": 100}) == {}
    assert raise_fees({"maxFeePerGas": 800, TIP: 1}, {"maxFeePerGas": 100, TIP: 9}) == {"maxFeePerGas": 1001, TIP: 9}


@pytest.mark.slow
@pytest.mark.parametrize("form", ["{host}/v2/{key}", "{host}?key=a%2F{key}", "me:{key}@{host}"])
def test_no_failure_shows_the_key(node, caplog, form):
    caplog.set_level("DEBUG")
    for refusal in REFUSALS:
        node.faults = {"eth_chainId": [refusal] * 5}
        with pytest.raises(UsageError, match=f"no Ethereum node answers at {node.host}") as error:
            Chain.connect("http://" + form.format(host=node.host, key=KEY))
        text = list_causes(error.value) + caplog.text
        assert KEY[:8].lower() not in text.lower() and base64.b64encode(f"me:{KEY}".encode()).decode()[:16] not in text


def test_no_malformed_url_or_mistyped_command_shows_the_key(node, tmp_path, capsys):
    host = node.host
    urls = [KEY, f"{host}/{KEY}", f"wss://{host}/{KEY}", f"http://{host}{KEY}", f"http://[{KEY}]", f"http:///{KEY}"]
    urls += [f"http://{host}/{KEY}@{host}", f"http://{host}\\{KEY}", f"{node.url}\n", f"http://me:{KEY}\u20ac@{host}"]
    for url in urls:
        with pytest.raises(UsageError, match="--rpc") as error:
            Chain.connect(url)
        assert KEY not in list_causes(error.value)

    (tmp_path / "payout.json").write_text(json.dumps({"list": {}, "simulated": False}))
    claim = ["claim", str(tmp_path), "--worker", "0"]
    pay = ["pay", str(tmp_path), "--budget", "1"]
    mistakes = [[node.url], [f"{host}/{KEY}"], [f"--rcp={node.url}"], [f"--r={node.url}"], [f"--rpc{node.url}"]]
    mistakes.append(["--rpc", f"http://{host}/", KEY])
    for words in ([*claim, "--rpc", urls[3]], ["--rpc", node.url, *claim], *(pay + words for words in mistakes)):
        assert main(words) == 2
        [line] = capsys.readouterr().err.splitlines()
        assert KEY not in line
