"""Games of rewards on a chain, which need packages of their own, and small runs with a ledger."""

import contextlib
import shutil
from importlib.util import find_spec
from pathlib import Path

import pytest

# These import the ledger, which needs requirements/ledger.txt.
SIGNED = ["test_ledger.py", "test_ledger_judges.py", "test_ledger_records.py"]
collect_ignore = [] if find_spec("cryptography") and find_spec("securesystemslib") else SIGNED

CHAINS = ("embedded", pytest.param("anvil", marks=pytest.mark.anvil))


@pytest.fixture(scope="module", params=CHAINS)
def new_chain(request):
    """Makes chains of one kind: those who meet a game in another part of it have a chain of their own."""
    from decentralized.ledger.payment.chain import Chain
    from tests.ledger.ledger_game import anvil

    with contextlib.ExitStack() as running:
        yield lambda: Chain.embedded() if request.param == "embedded" else Chain.connect(running.enter_context(anvil()))


@pytest.fixture(scope="module")
def games(new_chain):
    """Games by how far they are, each with its right list: "new", before the deposit; "evaluated", a list can be
    posted; "final", workers can claim."""
    from tests.ledger.ledger_game import Game

    made: dict = {}

    def game_at(part: str):
        if part not in made:
            game = Game(new_chain())
            payout = game.payout()
            if part != "new":
                getattr(game, part)(payout)
            made[part] = (game, payout)
        return made[part]

    return game_at


@contextlib.contextmanager
def _undone(chain):
    """What happens inside has not happened afterwards."""
    before = chain._test_call("evm_snapshot")
    yield
    chain._test_call("evm_revert", before)


@pytest.fixture
def game(games):
    with _undone(games("new")[0].chain):
        yield games("new")[0]


@pytest.fixture
def evaluated(games):
    with _undone(games("evaluated")[0].chain):
        yield games("evaluated")


@pytest.fixture
def final(games):
    with _undone(games("final")[0].chain):
        yield games("final")


@pytest.fixture
def hostile(games):
    """A game in a token that can be told to misbehave."""
    from tests.ledger.ledger_game import Game

    chain = games("new")[0].chain
    with _undone(chain):
        yield Game(chain, "Hostile")

# --- small runs with a ledger (ledger_runs.py)


@pytest.fixture(scope="module")
def honest(tmp_path_factory):
    """The ledger of an honest run of ten rounds; its keys lie beside it."""
    from tests.ledger.ledger_runs import signed_run

    return signed_run(tmp_path_factory.mktemp("honest"))


@pytest.fixture
def copied(honest, tmp_path):
    """A copy of it that a test may change."""
    return Path(shutil.copytree(honest, tmp_path / "ledger"))
