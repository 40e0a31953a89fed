"""Give a run its name, from a random number of each owner. The run's masks and seals are derived from that name."""

from __future__ import annotations

from dataclasses import dataclass

from decentralized.peers.exchange.pools import Pool
from decentralized.utils.digest import digest_json


@dataclass(frozen=True)
class Greeting:
    """Contribute to the name of a run, from which its masks are drawn."""

    nonce: str


@dataclass(frozen=True)
class RunName:
    """Say what name an owner has made of the greetings."""

    name: str


def greet_owners(pool: Pool, team_digest: str, nonce: str) -> None:
    """Exchange the nonces, and give the pool the name of the run."""
    nonces = [greeting.nonce for greeting in pool.share([Greeting(nonce)]).values()]
    pool.run = digest_json([team_digest, nonces])


def compare_run_names(pool: Pool) -> None:
    """Raise Disagreement unless all owners have the same name. Messages under different names would look forged."""
    names = {k: record.name[:16] for k, record in pool.share([RunName(pool.run)]).items()}
    pool.require_equal(names, "the run, since one has begun in a new folder", "let all repeat their command")
