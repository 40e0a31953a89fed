"""Nothing is paid on values that were not held against retraining, or of a run whose ledger does not hold."""

from __future__ import annotations

import json
import shutil
import sys
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import pytest

# Not by importing them, which would raise the recursion limit of this process.
if not all(map(find_spec, ("securesystemslib", "multiformats", "web3", "vyper", "eth_tester", "eth"))):
    pytest.skip("pip install -r requirements/ledger.txt", allow_module_level=True)

from decentralized.ledger.__main__ import main as ledger_main  # noqa: E402
from decentralized.ledger.payment.audited_values import NotAudited, audited  # noqa: E402
from decentralized.ledger.payment.transactions import Transaction  # noqa: E402
from decentralized.storage.run_files import write_json  # noqa: E402
from decentralized.storage.score_files import read_scores, write_scores  # noqa: E402
from decentralized.utils.errors import UsageError  # noqa: E402
from tests.command import prune, refused  # noqa: E402
from tests.ledger.mock_node import KEY, REFUSALS, serve_node  # noqa: E402


@pytest.fixture(scope="module")
def whole(tmp_path_factory):
    """A run with a ledger, one worker of wrong labels, scores and their audit."""
    folder = tmp_path_factory.mktemp("pay")
    flags = ("--ledger", folder / "ledger", "--worker_flips", "0", "0", "0", "0.6", "--epochs", "6")
    prune(folder, "--stage", "1", *flags)
    prune(folder, "--audit", "--audit_queries", "0", "--methods", "cascade", "if", "--audit_groups", "10", *flags)
    return folder


@pytest.fixture
def run(whole, tmp_path):
    """A copy that a test may change (its ledger is that of the first one)."""
    shutil.copytree(whole, tmp_path / "pay")
    return tmp_path / "pay" / "run"


def change(path: Path, **changes) -> None:
    write_json(path, json.loads(path.read_text()) | changes)


def test_a_chain_in_this_process_leaves_the_recursion_limit_as_it_is():
    """Where it is raised, JSON that is nested 100,000 deep ends the process instead of being refused."""
    from decentralized.ledger.payment.chain import Chain
    from decentralized.utils.files import parse_json

    limit = sys.getrecursionlimit()
    Chain.embedded(1)
    assert sys.getrecursionlimit() == limit
    with pytest.raises(ValueError, match="nested too deeply"):
        parse_json("[" * 100_000 + "]" * 100_000)


def test_values_are_scores_summed_by_worker(run, whole):
    found = audited(run, "cascade")
    scores = read_scores(run / "influence" / "cascade.zarr")
    for k in range(4):
        assert found.values_N[k] == pytest.approx(scores["scores"][scores["worker"] == k].sum(), abs=1e-12)
    assert not found.doubts and found.evidence["interval"][0] > 0.3
    assert found.values_N[3] < min(found.values_N[:3])


def test_pay_prints_a_table_whose_sum_is_the_budget(run, capsys):
    assert ledger_main(["pay", str(run), "--budget", "1000003"]) == 0
    said = capsys.readouterr().out
    record = json.loads((run / "payout.json").read_text())
    amounts = [row["amount"] for row in record["workers"]]
    assert sum(amounts) == 1000003 and min(amounts) == amounts[3] and record["simulated"] and not record["forced"]
    assert all((row["gas"] is not None) == (row["amount"] > 0) for row in record["workers"])
    assert "1,000,003" in said and "simulation only" in said and (run / "payout.png").exists()
    values = np.maximum([row["value"] for row in record["workers"]], 0)
    assert amounts == pytest.approx(1000003 * values / values.sum(), abs=1)


def not_paid(run: Path, match: str, **options) -> None:
    with pytest.raises(NotAudited, match=match):
        audited(run, "cascade", **options)
    forced = audited(run, "cascade", force=True, **options)
    assert len(forced.doubts) == 1 and len(forced.values_N) == 4


def test_scores_without_an_audit(run):
    (run / "audit.json").unlink()
    not_paid(run, "there is no audit of cascade for this run")


def test_an_audit_that_does_not_say_enough(run):
    not_paid(run, r"the lower end must be above 0.99 \(--min_lds\)", min_lds=0.99)


def test_an_audit_of_another_run(run):
    change(run / "audit.json", run="ab" * 32)
    not_paid(run, "does not belong to these scores of this run")


def test_scores_that_were_changed_after_the_audit(run):
    path = run / "influence" / "cascade.zarr"
    kept = read_scores(path)
    raised = kept["scores"] + (kept["worker"] == 3)  # with a digest that is right
    write_scores(path, {"scores": raised, "sample_id": kept["sample_id"], "worker": kept["worker"]}, kept["settings"])
    not_paid(run, "does not belong to these scores of this run")


def test_scores_that_were_given_to_another_worker(run):
    path = run / "influence" / "cascade.zarr"
    kept = read_scores(path)
    mine = kept["worker"] * 0 + 3
    write_scores(path, {"scores": kept["scores"], "sample_id": kept["sample_id"], "worker": mine}, kept["settings"])
    with pytest.raises(NotAudited, match="does not belong to these scores"):
        audited(run, "cascade")


def test_a_run_without_a_ledger(run):
    record = json.loads((run / "stage1" / "config.json").read_text())
    record["config"]["ledger"] = None
    write_json(run / "stage1" / "config.json", record)
    not_paid(run, "the run has no ledger")


def test_a_ledger_that_does_not_hold(run):
    ledger = run.parent / "ledger"
    text = (ledger / "records-0.jsonl").read_text()
    (ledger / "records-0.jsonl").write_text("".join(text.splitlines(keepends=True)[:-9]))
    not_paid(run, "the ledger of the run is invalid: .* is missing", ledger=ledger)


def test_a_ledger_that_is_not_closed(run):
    ledger = run.parent / "ledger"
    for name, last in (("records-0.jsonl", 4), ("rounds.jsonl", 1)):
        text = (ledger / name).read_text()
        (ledger / name).write_text("".join(text.splitlines(keepends=True)[:-last]))
    not_paid(run, "has no closing record", ledger=ledger)


def test_the_ledger_of_another_run(run, whole, tmp_path):
    other = tmp_path / "other"
    prune(other, "--stage", "1", "--ledger", other / "ledger", "--lr", "0.01")
    not_paid(run, "is the ledger of a different run", ledger=other / "ledger")


def test_a_ledger_of_other_keys_than_those_that_are_known(run):
    not_paid(run, "the ledger of the run is invalid: the key of worker 0 differs", keys=["ab" * 32] * 4)


def test_a_damaged_audit(run):
    change(run / "audit.json", methods={"cascade": [1]})
    with pytest.raises(UsageError, match="audit.json is damaged"):
        audited(run, "cascade", force=True)


def test_scores_of_another_run_are_never_paid(run):
    path = run / "influence" / "cascade.zarr"
    kept = read_scores(path)
    settings = kept["settings"] | {"run": "ab" * 32}
    write_scores(path, {name: kept[name] for name in ("scores", "sample_id", "worker")}, settings)
    with pytest.raises(UsageError, match="contains scores of a different run"):
        audited(run, "cascade", force=True)


def test_a_forced_payment_says_so(run, capsys):
    (run / "audit.json").unlink()
    assert ledger_main(["pay", str(run), "--budget", "10", "--force"]) == 0
    record = json.loads((run / "payout.json").read_text())
    assert record["forced"] and "there is no audit of cascade" in record["doubts"][0]
    assert "--force pays although there is no audit" in capsys.readouterr().err


def valuation_of(run: Path, interval: list[float], digest: str | None = None) -> None:
    """What python -m valuation --seeds would leave."""
    identity = json.loads((run / "stage1" / "config.json").read_text())["identity"]
    place = run / "valuation" / "seed-0"
    place.mkdir(parents=True)
    write_json(place / "config.json", {"identity": identity | ({"digest": digest} if digest else {})})
    write_json(place / "valuation.json", {"methods": {"ddval": {"values": [0.4, 0.3, 0.2, 0.1]}}})
    write_json(run / "valuation" / "summary.json", {"methods": {"ddval": {"relative_l1": interval}}})


def test_ddval_is_paid_where_it_comes_near_retrained_coalitions(run):
    valuation_of(run, [0.1, 0.05, 0.15])
    found = audited(run, "ddval")
    assert found.values_N.tolist() == [0.4, 0.3, 0.2, 0.1] and found.evidence["relative_l1"] == 0.1


def test_ddval_is_not_paid_where_it_does_not(run):
    valuation_of(run, [0.18, 0.02, 0.34])
    with pytest.raises(NotAudited, match=r"relative L1 error of ddval is 0.180 \[0.020, 0.340\]"):
        audited(run, "ddval")


def test_ddval_of_another_run_is_never_paid(run):
    valuation_of(run, [0.1, 0.05, 0.15], digest="ab" * 32)
    with pytest.raises(UsageError, match="has no values of this run"):
        audited(run, "ddval", force=True)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--budget", "0"], "--budget 0"),
        (["--budget", str(2**96 + 1)], "use a number from 1 to"),
        (["--budget", "many"], "invalid int"),
        (["--budget", "10", "--method", "cascad"], "Did you mean 'cascade'"),
        (["--budget", "10", "--method", "dice"], "no scores in"),
        (["--budget", "10", "--min_lds", "1.1"], "no payment"),
        (["--budget", "10", "--addresses", *["0x12"] * 4], "is not a valid address"),
        (["--budget", "10", "--rpc", "file:///etc/passwd"], "must begin with http"),
    ],
)
def test_what_pay_refuses(run, capsys, words, said):
    assert said in refused(capsys, ledger_main(["pay", str(run), *words]))
    assert not (run / "payout.json").exists()


def test_a_simulated_payment_cannot_be_claimed_elsewhere(run, capsys):
    assert ledger_main(["pay", str(run), "--budget", "10"]) == 0
    words = ["claim", str(run), "--worker", "0", "--rpc", "http://127.0.0.1:9"]
    assert "which cannot be claimed" in refused(capsys, ledger_main(words))


# ---- a chain that goes on by itself: --rpc


@pytest.fixture
def node(monkeypatch):
    """What --rpc connects to: a chain in this process."""
    from decentralized.ledger.payment.chain import Chain

    chain = Chain.embedded(3)
    monkeypatch.setattr(Chain, "connect", lambda url, keys: chain)
    return chain


WORKERS = [f"0x{0xA11CE + worker:040x}" for worker in range(4)]
PAY = ("--budget", "1000003", "--rpc", "http://127.0.0.1:9", "--addresses", *WORKERS)


def held(node, run: Path) -> dict[str, int]:
    """What workers and the contract have of the token."""
    contract = json.loads((run / "payout.json").read_text())["list"]["contract"]
    token = node.at("VNX", node.call(node.at("Rewards", contract), "TOKEN"))
    return {account: node.call(token, "balanceOf", account) for account in (*WORKERS, contract)}


@pytest.mark.slow
def test_a_disputed_payment_on_a_hosted_node(run, monkeypatch, capsys, caplog):
    caplog.set_level("DEBUG")
    for name in ("POLL", "PAUSE"):  # to tell the waits for the chain from those after a failure
        monkeypatch.setattr(f"decentralized.ledger.payment.chain.{name}", 99)
    with serve_node(monkeypatch) as node:
        chain = node.chain
        stranger = chain.accounts[2]
        challenged = []

        def pass_time(seconds):
            """Let each wait end with an outage. Challenge the list, and let the answer get stuck."""
            if seconds != 99:
                return
            rewards = chain.at("Rewards", json.loads((run / ".payout-contract-0.json").read_text())["rewards"])
            posted = chain.read_events(rewards, "Posted", 0)
            if posted and not challenged:
                token = chain.at("VNX", chain.call(rewards, "TOKEN"))
                chain.send(token, "transfer", stranger, 10**18, sender=chain.accounts[0])
                chain.send(token, "approve", rewards.address, 10**18, sender=stranger)
                chain.send(rewards, "challenge", posted[0]["run"], 0, 1, sender=stranger)
                challenged.append(rewards)
                node.tester.mine_blocks(12)
                node.held_offers = 1
                node.faults = {"eth_getLogs": list(REFUSALS) * 2}
            else:
                chain.wait_until(chain.now + (80 if challenged else 6) * 3600)
                node.faults = {method: list(REFUSALS) for method in ("eth_getBlockByNumber", "eth_call")}

        words = ["pay", str(run), *PAY, "--rpc", node.url]
        assert "LEDGER_ACCOUNTS" in refused(capsys, ledger_main([*words, "--rewards", WORKERS[0]]))
        monkeypatch.setenv("LEDGER_ACCOUNTS", node.keys[0])
        node.most_blocks = 0
        assert ledger_main(words) == 2 and "nothing was deposited" in capsys.readouterr().err
        assert chain.web3.eth.block_number == 2  # the two contracts
        node.most_blocks = 10
        node.on_sleep = pass_time
        # The deposit is the third transaction. It arrives, but the node does not say so.
        node.faults = {"eth_sendRawTransaction": [None, None, "lose"], "eth_getTransactionByHash": [503] * 5}
        assert ledger_main(words) == 0
        assert ledger_main(["claim", str(run), "--worker", "0", "--rpc", node.url]) == 0
    output = "".join(capsys.readouterr())
    assert "answered a challenge" in output and "answer: transaction" in output and "trying again" in output
    assert len(chain.read_events(challenged[0], "Posted", 0)) == 1
    assert sum(held(chain, run)[worker] for worker in WORKERS) == 1000003
    assert KEY not in output + caplog.text
    assert not any(KEY.encode() in path.read_bytes() for path in run.rglob("*") if path.is_file())


def test_a_payment_that_is_stopped_anywhere_goes_on_and_pays_nothing_twice(run, node, monkeypatch, capsys):
    """The n-th start is stopped while it waits for its n-th transaction, which gets into a block all the same."""
    sent, starts, receipt = [], 0, Transaction.await_receipt

    def stopped(transaction, action):
        sent.append(action)
        if len(sent) - before == starts:
            raise KeyboardInterrupt
        return receipt(transaction, action)

    monkeypatch.setattr(Transaction, "await_receipt", stopped)
    code = None
    while code != 0:
        before, starts = len(sent), starts + 1
        code = ledger_main(["pay", str(run), *PAY])
        assert code in (0, 130) and starts < 30
    record = json.loads((run / "payout.json").read_text())
    owed = [row["amount"] for row in record["workers"] if row["amount"]]
    assert starts > 3 and not record["simulated"] and sum(owed) == 1000003
    once = {name: sent.count(name) for name in ("deposit", "commit", "reveal", "post", "transfer", "claim")}
    assert once == {**dict.fromkeys(once, 1), "claim": len(owed)}
    assert list(held(node, run).values()) == [*(row["amount"] for row in record["workers"]), 0]

    monkeypatch.setattr(Transaction, "await_receipt", receipt)
    block = node.web3.eth.block_number
    assert ledger_main(["pay", str(run), *PAY]) == 0  # all is done: nothing is sent
    assert json.loads((run / "payout.json").read_text()) == record
    words = ["claim", str(run), "--worker", "0", "--rpc", "http://127.0.0.1:9"]
    assert ledger_main(words) == 0 and "worker 0 was already paid" in capsys.readouterr().out
    for other in (["--budget", "5"], ["--addresses", *WORKERS[::-1]]):
        assert "another --nonce" in refused(capsys, ledger_main(["pay", str(run), *PAY, *other]))
    assert "records a real payment" in refused(capsys, ledger_main(["pay", str(run), "--budget", "5"]))
    assert node.web3.eth.block_number == block


def test_a_payment_that_was_stopped_for_too_long_gives_the_deposit_back(run, node, monkeypatch, capsys):
    receipt = Transaction.await_receipt

    def stopped(transaction, action):
        if action == "commit":
            raise KeyboardInterrupt
        return receipt(transaction, action)

    with monkeypatch.context() as patched:
        patched.setattr(Transaction, "await_receipt", stopped)
        assert ledger_main(["pay", str(run), *PAY]) == 130
    node.wait_until(node.now + 7 * 86400)
    assert "its deposit was returned" in refused(capsys, ledger_main(["pay", str(run), *PAY]))
    assert "the deposit of this run was returned: choose another --nonce" in refused(
        capsys, ledger_main(["pay", str(run), *PAY])
    )
    assert ledger_main(["pay", str(run), *PAY, "--nonce", "1"]) == 0
    assert sum(held(node, run).values()) == 1000003  # the contract of the other nonce has nothing but a bond


def test_transactions_of_a_command_that_was_stopped_are_waited_for(monkeypatch, capsys):
    """What is on the chain then says what is left to do."""
    from decentralized.ledger.payment.chain import Chain

    chain, counts = Chain.embedded(1), {"latest": 3, "pending": 5}
    monkeypatch.setattr(chain.web3.eth, "get_transaction_count", lambda account, block: counts[block])
    monkeypatch.setattr("ledger.payment.chain.time.sleep", lambda seconds: counts.update(latest=counts["latest"] + 1))
    chain.settle()
    assert counts["latest"] == 5
    [line] = capsys.readouterr().err.splitlines()
    assert f"an earlier transaction of {chain.accounts[0]} is still pending" in line


@pytest.mark.release
def test_the_demonstration(tmp_path, capsys):
    assert ledger_main(["demo", "--results_dir", str(tmp_path), "--quiet"]) == 0
    record = json.loads((tmp_path / "ledger-demo" / "payout.json").read_text())
    amounts = [row["amount"] for row in record["workers"]]
    assert sum(amounts) == 1_000_000 and amounts[7] == 0 and max(amounts[6:]) < min(amounts[:6])
    assert "recomputed" in capsys.readouterr().out and (tmp_path / "ledger-demo" / "payout.png").exists()
    page = (tmp_path / "ledger-demo" / "report.html").read_text()
    assert "Payments" in page and all(row["account"] in page for row in record["workers"])
    assert ledger_main(["verify", str(tmp_path / "ledger-demo" / "ledger"), "--replay", "sample:2", "--quiet"]) == 0


def test_keys_of_accounts_that_are_none():
    from decentralized.ledger.payment.chain import Chain, _account

    web3 = Chain.embedded(1).web3
    for key in ("0x12", "no key", "0" * 64):
        with pytest.raises(UsageError, match="entry 2 is not a private key") as found:
            _account(web3, 2, key)
        assert key not in str(found.value)


def test_time_that_nobody_can_move_is_waited_for(monkeypatch, capsys):
    from decentralized.ledger.payment.chain import Chain

    chain = Chain.embedded(1)
    travel, moment = chain._travel, chain.now + 100
    monkeypatch.setattr(chain, "_travel", lambda moment: False)
    monkeypatch.setattr(chain, "_test_call", lambda method, *arguments: None)

    def sleep(seconds):
        travel(min(chain.now + 60, moment))
        chain.web3.provider.ethereum_tester.mine_block()

    monkeypatch.setattr("ledger.payment.chain.time.sleep", sleep)
    chain.wait_until(moment)
    assert chain.now >= moment and capsys.readouterr().err == "waiting 100 s for the time of the chain\n"


@pytest.mark.slow
@pytest.mark.parametrize("every", ["1", "3"])
def test_a_signed_but_invented_update_stops_the_payment(tmp_path, monkeypatch, capsys, every):
    from tests.ledger.ledger_runs import Between, dishonest

    dishonest(monkeypatch, Between)
    run = prune(tmp_path, "--stage", "1", "--ledger", tmp_path / "ledger", "--ledger_every", every)
    prune(tmp_path, "--stage", "2", "--pruning_algorithm", "if", "--no-control")
    found = audited(run, "if", force=True)
    assert found.evidence["replay"]["verdict"] == "wrong" and "do not follow" in found.doubts[-1]


def test_rounds_are_recomputed_once_and_no_verdict_is_a_warning(run, monkeypatch):
    from decentralized.ledger.checking.replay import CannotJudge, Replay

    def fail(*_):
        raise CannotJudge("another processor")

    with monkeypatch.context() as patch, pytest.warns(UserWarning, match="without recomputing.*another processor"):
        patch.setattr(Replay, "check", fail)
        assert audited(run, "cascade").evidence["replay"]["verdict"] is None
    assert audited(run, "cascade").evidence["replay"]["verdict"] == "right"
    monkeypatch.setattr(Replay, "check", fail)
    assert audited(run, "cascade").evidence["replay"]["verdict"] == "right"
