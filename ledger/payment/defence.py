"""Watch a payment until its list is final: post the list, answer challenges of it, and convict wrong lists.

Each move follows from what is on the chain, so an interrupted defence continues without a file of its own.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from decentralized.ledger.payment import watch
from decentralized.ledger.payment.chain import Chain
from decentralized.ledger.payment.failures import NodeFailure, Refused, outlast_failures
from decentralized.ledger.payment.payout_list import STAKE, ZERO, Payout, Periods, Posting
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say

if TYPE_CHECKING:
    from web3.contract import Contract

# The contract's reasons for refusing a move that somebody else has just made, or whose time has just passed.
OVERTAKEN = ("posted", "posting", "challenged", "challenge", "settled", "released", "late")


class Challenge(NamedTuple):
    """Hold a challenge as Rewards.vy has it."""

    challenger: str
    deadline: int
    is_settled: bool


def describe_stakes(payout: Payout, bond: int) -> str:
    """Return the most that the stakes of a payment can cost."""
    challenges = len(payout.tree.proof(0)) + 1
    return (
        f"beside the budget and gas, stakes can cost at most {STAKE + len(payout.values_EN)} bonds for each "
        f"interruption that misses a deadline, and {challenges} for each wrong list that a stranger posts "
        f"(a bond is {bond:,} units)"
    )


@dataclass
class Defence:
    """Defend the right list. ``send`` makes a transaction from ``account``. ``cid`` names the stored list."""

    chain: Chain
    rewards: Contract
    token: Contract
    payout: Payout
    cid: str
    account: str
    send: Callable[..., None]
    periods: Periods
    bond: int
    round: int = 0

    def finish_dispute(self) -> None:
        """Return when the right list is final, and the stakes are released."""
        while True:
            try:
                if self.chain.finish_step(self.make_move):
                    return
            except Refused as refusal:
                if refusal.reason not in OVERTAKEN:
                    raise
                if refusal.reason == "challenged":  # the node may have omitted the answer to that challenge
                    self.chain.events.forget_events()
                self.chain.pause(outlast_failures(lambda: self.chain.now) + 2)

    def make_move(self) -> bool:
        """Do what the current round needs, or wait a while. Return whether the dispute is over."""
        now = self.chain.now  # first, so that no challenge before this moment is missed
        posted = Posting(*self.read("postings", self.round))
        if not any(posted.root):
            self.stake(STAKE, "post", *self.payout.posting(), self.cid)
            return False
        challenges = self.list_open_challenges(posted, now)
        own = [index for index, challenge in challenges.items() if challenge.challenger == self.account]
        if posted.void:
            for index in own:
                self.act("release_challenger", self.round, index)
            self.round += 1
            return False

        is_right = posted[:4] == self.payout.posting() or watch.wrong_leaf(self.payout, posted) is None
        expired = [index for index in (*own, *challenges) if now >= challenges[index].deadline]
        final_at = posted.at + self.periods.dispute + self.periods.response
        if expired:  # even a right list can no longer become final
            self.act("convict", expired[0])
            say("a challenge was not answered in time: posting again" if is_right else "the wrong list is void")
        elif is_right and challenges:
            for index in challenges:
                self.send(self.rewards, "answer", *self.payout.evidence(index))
                say(f"answered a challenge of the amount of worker {index}")
        elif is_right and now >= final_at:
            if posted.stake:
                self.act("release_poster")
            return True
        elif is_right or not self.challenge_list(posted, challenges, now):
            deadlines = [challenge.deadline for challenge in challenges.values()]
            self.chain.pause(min(now + max(1, self.periods.response // 2), final_at, *deadlines))
        return False

    def challenge_list(self, posted: Posting, challenges: dict[int, Challenge], now: int) -> bool:
        """Challenge the next leaf of a wrong list. Return False if an open challenge has to be awaited instead."""
        proofs = {event["index"]: event["proof"] for event in self.read_events("Answered", posted.at)}
        index = watch.wrong_leaf(self.payout, posted)
        while index is not None and index in proofs:
            index = watch.next_leaf(self.payout, posted, index, proofs.pop(index))
        if index is not None and index not in challenges and now < posted.at + self.periods.dispute:
            self.stake(1, "challenge", self.round, index)
            say(f"{posted.poster} has posted a wrong list: challenged the amount of worker {index}")
            return True
        if not challenges and posted.total == 0:
            self.chain.wait_until(posted.at + self.periods.dispute + self.periods.response)
            self.act("refund")
            raise UsageError(f"a wrong list of {posted.poster} became final: what was left of the budget was returned.")
        if not challenges:
            raise UsageError(
                f"{posted.poster} has posted a different list of payments, which can no longer be challenged: the "
                "budget goes to the accounts of that list."
            )
        return False

    def list_open_challenges(self, posted: Posting, now: int) -> dict[int, Challenge]:
        """Return the unsettled challenges of the current round by their leaves, oldest first."""
        if not posted.open:
            return {}
        if posted.void:  # the contract no longer counts them
            return self.read_challenges(posted.at)
        # Reading days of blocks can take hours, so begin with the challenges that can still be answered. If the
        # contract counts more, the node has omitted an event, or a challenge is older.
        recent = max(posted.at, now - self.periods.response)
        for since in (recent, recent, posted.at):
            challenges = self.read_challenges(since)
            if len(challenges) >= posted.open or len(challenges) >= Posting(*self.read("postings", self.round)).open:
                return challenges
            self.chain.events.forget_events()
        if not challenges:
            raise NodeFailure("eth_getLogs", "it omits an open challenge")
        return challenges

    def read_challenges(self, since: int) -> dict[int, Challenge]:
        """Return at least the unsettled challenges from a moment on."""
        challenges = {}
        for event in self.read_events("Challenged", since):
            challenge = Challenge(*self.read("challenges", self.round, event["index"]))
            if challenge.challenger != ZERO and not challenge.is_settled:
                challenges[event["index"]] = challenge
        return challenges

    def read_events(self, name: str, since: int) -> list[dict[str, Any]]:
        """Return at least the events of the current round from a moment on."""
        events = outlast_failures(lambda: self.chain.read_events(self.rewards, name, since))
        return [event for event in events if (event["run"], event["round"]) == (self.payout.run.id, self.round)]

    def read(self, function: str, *arguments: Any) -> Any:
        """Ask the contract about this payment."""
        return self.chain.call(self.rewards, function, self.payout.run.id, *arguments)

    def act(self, function: str, *arguments: Any) -> None:
        """Make a transaction about this payment."""
        self.send(self.rewards, function, self.payout.run.id, *arguments)

    def stake(self, bonds: int, function: str, *arguments: Any) -> None:
        """Make a transaction that takes so many bonds."""
        amount = bonds * self.bond
        if self.chain.call(self.token, "balanceOf", self.account) < amount:
            raise UsageError(f"{self.account} needs {amount:,} units to {function} a list: add them, and repeat now.")
        if self.chain.call(self.token, "allowance", self.account, self.rewards.address) < amount:
            self.send(self.token, "approve", self.rewards.address, amount)
        self.act(function, *arguments)
