"""A payment survives challenges, strangers' lists and interruptions."""

from dataclasses import replace

import pytest

from decentralized.ledger.payment.amounts import fixed_point
from decentralized.ledger.payment.chain import NodeFailure, Refused
from decentralized.ledger.payment.payout import claim_all, pay
from decentralized.utils.errors import UsageError
from tests.ledger.ledger_game import BOND, BUDGET, CONFIG, PERIODS, WORKERS

VALUES = [0.75, 0.5, 0.0, 0.25, 1.5]


class Payment:
    """Let a stranger move whenever the payer has waited."""

    def __init__(self, game, monkeypatch):
        self.game = game
        self.right = game.payout([fixed_point(VALUES)], requester=game.owner)
        self.id = self.right.run.id
        self.moves = []
        self.wait = game.chain.wait_until
        self.balance = game.held(game.owner)
        monkeypatch.setattr(game.chain, "wait_until", self.wait_and_move)

    def wait_and_move(self, moment):
        self.wait(moment)
        while self.moves:
            function, *arguments = move = self.moves.pop(0)
            if function == "interrupt":
                raise KeyboardInterrupt
            try:
                self.game.do(function, *arguments, by=self.game.stranger)
            except Refused:  # its time has not come
                self.moves.insert(0, move)
                return

    def steal(self, worker):
        """Let the stranger post a list with its own address for one worker."""
        accounts = [self.game.stranger if k == worker else account for k, account in enumerate(WORKERS)]
        wrong = replace(self.right, accounts=accounts)
        vars(wrong)["roster"] = self.right.roster
        self.moves.append(("post", self.id, *wrong.posting(), "kept back"))
        return wrong

    def pay(self):
        game = self.game
        return pay(game.chain, game.rewards, game.token, BUDGET, VALUES, WORKERS, CONFIG, secret=bytes(32))

    def interrupt(self, seconds):
        self.moves.append(("interrupt",))
        with pytest.raises(KeyboardInterrupt):
            self.pay()
        self.wait(self.game.chain.now + seconds)

    def finish(self):
        """Return how many bonds the payer has won."""
        claim_all(self.game.chain, self.game.rewards, self.pay())
        assert not self.moves
        assert list(map(self.game.held, WORKERS)) == self.right.split.amounts
        return (self.game.held(self.game.owner) + BUDGET - self.balance) / BOND


@pytest.fixture
def payment(game, monkeypatch):
    return Payment(game, monkeypatch)


@pytest.mark.slow
def test_challenges_of_the_right_list_are_answered(payment, capsys):
    payment.moves += [("challenge", payment.id, 0, 1), ("challenge", payment.id, 0, 4)]
    assert payment.finish() == 1
    assert "at most 41 bonds" in capsys.readouterr().err


@pytest.mark.slow
def test_a_hidden_wrong_leaf_is_found_across_an_interruption(payment):
    wrong = payment.steal(3)
    payment.moves += [("answer", *wrong.evidence(0)), ("answer", *wrong.evidence(2))]
    payment.interrupt(10)
    assert payment.finish() == 41 / 2 - 2


@pytest.mark.slow
def test_a_list_is_posted_again_after_a_missed_challenge(payment):
    payment.moves.append(("challenge", payment.id, 0, 0))
    payment.interrupt(2 * PERIODS.response)
    assert payment.finish() == -40


@pytest.mark.slow
def test_a_bond_returns_if_the_stranger_convicts_its_own_list(payment):
    payment.steal(0)
    payment.moves += [("challenge", payment.id, 0, 2), ("convict", payment.id, 2)]
    payment.steal(0)
    assert payment.finish() == 20


@pytest.mark.slow
def test_a_lost_budget_is_said_without_advice_to_pay_again(payment):
    payment.steal(0)
    payment.interrupt(PERIODS.dispute)
    with pytest.raises(UsageError, match="can no longer be challenged") as error:
        payment.pay()
    assert "nonce" not in str(error.value)


@pytest.mark.slow
def test_a_node_that_fails_or_omits_events_is_asked_again(payment, monkeypatch):
    eth = payment.game.chain.web3.eth
    get_logs = eth.get_logs
    faults = ["fail"] * 8 + ["omit"] * 4

    def get_faulty_logs(request):
        logs = get_logs(request)
        if not logs or not faults:
            return logs
        if faults.pop() == "fail":
            raise NodeFailure("eth_getLogs", "rate limit")
        return []

    monkeypatch.setitem(vars(eth), "get_logs", get_faulty_logs)
    monkeypatch.setattr("time.sleep", lambda seconds: None)
    payment.moves.append(("challenge", payment.id, 0, 1))
    assert payment.finish() == 0.5 and not faults
